"""Define `ThreadsWorld`, which runs threaded Python programs on greenlets."""

from __future__ import annotations

import sys
import weakref
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from math import inf
from typing import Any

from demi.confinement.scope import confine_target
from demi.core.assumptions import PREEMPTS_STATEMENTS
from demi.core.events import THREAD_STOPPED_PREFIX, Event, Kind, remove_sorted
from demi.core.invariant import Failure, Severity, Violation
from demi.core.redaction import declare_secrets
from demi.core.secrets import secret_variables
from demi.core.world import STATEMENTS, Capabilities, PlaceVisit, RunDiagnostics, Step, node_names
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.framing.recognize import decode_for_display
from demi.interpose.network.connection_faults import ConnectionFaults
from demi.interpose.network.faults import DURATIONS_MAX, without_paused_nodes
from demi.interpose.network.model import (
    DELIVERY_SECONDS,
    TIMER,
    parse_policy,
    turn_slot,
)
from demi.interpose.network.streams import WirePacket
from demi.interpose.notices import Notices
from demi.interpose.payload import Freezer
from demi.interpose.python import process_setup, sqlite
from demi.interpose.python.output import release_streams, route_streams
from demi.interpose.python.patching import install, remove
from demi.interpose.python.process_setup import SilentFinalizers, should_collect_garbage, sweep
from demi.interpose.threads.collector import collects_in_locks
from demi.interpose.threads.host import CURRENT, LONG, STOPPED, Task, ThreadHost
from demi.interpose.threads.import_races import MODULE_LOCKS
from demi.interpose.threads.inspection import ThreadsInside
from demi.interpose.threads.interpreter_state import read_globals, write_globals
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.lifecycle import Observe, ThreadLifecycle, ThreadsView
from demi.interpose.threads.program import Program, load_image
from demi.interpose.threads.stdlib.os import entropy
from demi.interpose.threads.stdlib.sqlite import WorldDatabases
from demi.interpose.threads.stdlib.threading import ASYNC_EXCEPTIONS
from demi.interpose.threads.stdlib.time import date
from demi.interpose.threads.visits import VisitRecorder
from demi.interpose.threads.watchdog import (
    WALL_SECONDS,
    StuckError,
    WallBudget,
    interrupt_now,
    release_signals,
    start_alarm,
)
from demi.machine.disk import Disk, forget_descriptors
from demi.machine.lanes import MODEL
from demi.machine.version import MACHINE_VERSION

DELIVER = int(Kind.DELIVER)

BOOT: Event = (int(Kind.START), -1, -1, 0)

DOUBLINGS = 6  # a step is taken to have 2, 4, 8 ... 64 statements

MAX_FOLDED_EVENTS = 100_000  # in one `time_passes`; threads can wake each other for ever

INSTRUMENTED_SLOWDOWN = 5
"""A step may take so many times longer if demi has added preemption points that nobody asked for."""

_TURN = "its turn to resume"
_COLLECTED = "the garbage collector runs in a thread that holds a lock"
_SLOWED = "the preemption points between statements do not just slow the thread down"
_IMPORTING = "threads are the first to import a package, and at the same time"
_SLICED = "a thread that never waits is preempted, and time passes meanwhile"


def _is_timeout(failure: Failure) -> bool:
    """Return whether an exception reports a timeout, judging by its name and text."""
    words = f"{failure.error} {failure.message}".lower()
    return "timeout" in words or "timed out" in words or failure.error in ("Empty", "Full")


def _close_for_runs() -> None:
    """Undo what a world has changed in this process."""
    remove(ASYNC_EXCEPTIONS, MODULE_LOCKS, sqlite.PATCHES)
    process_setup.close_for_runs()


class ThreadsWorld(ThreadLifecycle, ThreadsInside):
    """A world whose nodes are threaded Python programs.

    Attributes:
        programs: The `Program` of each node, by name. A main function that takes one argument gets the
            node's name.
        observe: Takes a node's threads (name to what it waits for) and its modules by name, and returns
            what invariants see. By default they see the threads.
        inputs: For each input label, a function of (modules, args) that runs in a new thread of the
            node.
        decoder: Returns the decoder for connections to a port. By default known protocols are detected,
            and otherwise each send is one message.
        show: Converts a message for display.
        timers: The timer policy; see `demi/interpose/network/model.py`.
        step_limit: Unless it is 0, a violation after so many steps is only a possible one.
    """

    def __init__(
        self,
        programs: Mapping[str, Program],
        *,
        observe: Observe | None = None,
        inputs: Mapping[str, Callable[[Mapping[str, Any], Any], None]] | None = None,
        decoder: Callable[[int], MakeDecoder | None] = lambda port: None,
        show: Callable[[bytes], Any] | None = None,
        timers: str = "ordered",
        wall: float = WALL_SECONDS,
        step_limit: int = 0,
    ) -> None:
        """Validate the options, and import a copy of its program for each node. `wall` is the wall-time
        limit of one step in seconds; the class docstring describes the other arguments.
        """
        confine_target()
        process_setup.open_for_runs()
        install(ASYNC_EXCEPTIONS, MODULE_LOCKS, sqlite.PATCHES)
        self._process = weakref.finalize(self, _close_for_runs)
        self.names: Sequence[str] = node_names(programs)
        self.index = {name: i for i, name in enumerate(self.names)}
        for name, program in programs.items():
            declare_secrets(name, secret_variables(program.environ))
        self.capabilities = Capabilities(
            MODEL,
            timers,
            clocks=timers == "free",
            given="threads switch where they wait",
            turns=STATEMENTS,
            machine=MACHINE_VERSION,
        )
        self.seed = 0
        self._step_limit = step_limit
        self._policy = parse_policy(timers)
        self._free = self._policy.word == "free"
        self._observe = observe or (lambda threads, modules: dict(threads))
        self._inputs = dict(inputs or {})
        self._show = show or decode_for_display
        self._is_slowed = any(p.tentative_switches and not p.time_slices for p in programs.values())
        self._budget = WallBudget(wall * INSTRUMENTED_SLOWDOWN if self._is_slowed else wall)
        self.kernel = Kernel(self.names, shared=not self._free)
        self.kernel.on_arm, self.kernel.on_disarm = self._armed, self._disarmed
        self._decoder = decoder
        self._log = []
        self.notices = Notices()
        self._databases = WorldDatabases()
        self.freezer = Freezer()
        self._view: ThreadsView | None = None
        self._no_messages()
        self._begin(BOOT)
        try:
            self._load(programs.values())
            self.reset(0)
        except BaseException:
            self._process()
            raise

    def _load(self, programs: Iterable[Program]) -> None:
        """Import a separate copy of its program for each node."""
        for host in self.kernel.hosts:
            self.net.begins(host)
        self._images = [
            load_image(program, self.kernel, host)
            for program, host in zip(programs, self.kernel.hosts, strict=True)
        ]
        failures = self.kernel.failures
        spun = self.kernel.spun
        for image in self._images:
            image.host.signs = failures, spun, image.log, image.lines, image.guard.seen
            image.guard.notices = self.notices

    # ---- the life of a run

    def reset(self, seed: int) -> Step:
        """Start a new run, and run the main thread of each node until it waits."""
        self.seed = seed
        self._end_run(seed)
        start_alarm()
        route_streams()
        process_setup.seed_numpy(seed, entropy)
        self._no_messages()
        self._durations: set[float] = set()
        self._divided_at = ""  # where a thread was preempted inside an augmented assignment
        self._resumed: dict[tuple[int, int], int] = {}
        self._labels: dict[int, str] = {}
        self._last: tuple[Event, WirePacket] | None = None
        self._log.clear()
        self._last_observed = {}
        self._overtaking_step: Step | None = None  # the last one whose timer has fired early
        self._begin(BOOT)
        self._outside = ConnectionFaults(self, "a threaded program", self.net)
        forget_descriptors()
        for host, image in zip(self.kernel.hosts, self._images, strict=True):
            host.up, host.disk = True, None if image.program.files else Disk(date)
            host.databases = self._databases
        step = self.current
        step.boot_logs = self._boot_all()
        self.kernel.is_starting = False
        self._view = None
        step.log = tuple(self._log)
        self._log.clear()
        return step

    def _begin(self, event: Event) -> Step:
        """Create the record of a new step and make it the current one."""
        self.current = self.links.step = step = Step(event)
        return step

    def enabled(self) -> Sequence[Event]:
        """Return the events that may happen now, sorted, including the timers that the policy allows."""
        events = self.events
        paused = self.paused
        if paused:
            events = without_paused_nodes(events, paused)
        if self._free or not self.kernel.sleepers:
            return events
        kernel = self.kernel
        armed = kernel.armed()
        if paused:
            armed = {key: timer for key, timer in armed.items() if key[0] not in paused}
        if self._exchanges.arrivals and armed:
            due = min(deadline for _, _, deadline in armed.values())
            events = self._exchanges.without_later(events, self._seconds(), due)
        middle = bisect_left(events, (TIMER, -1, -1, -1))
        last = bisect_left(events, (TIMER + 1, -1, -1, -1))
        timers = self._may_fire(armed, last > 0)
        if not timers:
            return events
        return events[:middle] + sorted([*timers, *events[middle:last]]) + events[last:]

    def _seconds(self) -> float:
        """Return the first node's virtual time in seconds, which is everybody's if the clock is shared."""
        return self.kernel.clocks[0]

    def due(self, event: Event) -> float:
        """Return the virtual time at which a timer event is due, or 0 for a thread that is ready to
        resume.
        """
        task = self.kernel.sleepers.get((event[1], event[2]))
        return 0.0 if task is None or task.deadline is None else task.deadline

    def allowed(self, event: Event) -> bool:
        """Return whether an event is currently enabled."""
        may_wait = event[0] == TIMER or self.paused or self._exchanges.arrivals
        events = self.enabled() if may_wait else self.events
        index = bisect_left(events, event)
        return index < len(events) and events[index] == event

    def _working(self, node: int) -> list[tuple[str, int]]:
        """Return the call that a node is serving, for `CallTree`."""
        call = self.kernel.hosts[node].serving
        return [(call, 0)] if call else []

    def late(self, node: int, seconds: float | None) -> None:
        """Advance the clock of a paused node by some seconds, or to the latest clock if that is None."""
        self.links.wakes(node)
        host = self.kernel.hosts[node]
        clocks = self.kernel.clocks
        now = clocks[host.clock]
        clocks[host.clock] = max(clocks) if seconds is None else now + seconds
        host.past.append(clocks[host.clock])

    def turns(self, event: Event, draw: Callable[[int], int] = lambda bound: 0) -> int:
        """Estimate how many statements, or else lock acquisitions, the step of an event will have.

        The first request may be the one that matters, and its length is unknown. So half of the
        estimates are a random power of two. `draw(n)` returns a number below n.
        """
        host = self.kernel.hosts[event[1]]
        if host.switches:
            return 2 << draw(DOUBLINGS) if draw(2) else max(LONG, host.longest)
        known = 0 if event[0] > TIMER else host.lengths.get(event[2], 0)
        return known or max(LONG, host.statements)

    def durations(self) -> Sequence[float]:
        """Return the timeouts that threads have used so far, in seconds and sorted."""
        return sorted(self._durations)

    def take(self, event: Event) -> Step:  # noqa: PLR0912 - hot
        """Execute an event that is known to be enabled."""
        self.current = self.links.step = step = Step(event)
        kind, node, peer, _ = event
        kernel = self.kernel
        kernel.has_shown_time = False
        if kind == DELIVER:
            lane, packet = self.links.take(event)
            self._last = (event, packet)
            host = kernel.hosts[node]
            clocks = kernel.clocks
            clock = host.clock
            now = clocks[host.clock]
            host.past.append((peer, packet.label, packet.data))
            if self._free and (sent := self.links.sent_at.pop(event, 0.0)) > now:
                now += sent - now  # a clock is never behind what its causes have waited
                host.past.append(now)
            clocks[clock] = now + DELIVERY_SECONDS
            host.serving = ""
            if host.up:
                self._run(host, partial(self.net.arrive, lane, packet))
                host.lengths[peer] = host.statements
            else:
                self.net.arrive(lane, packet)
        elif kind == TIMER:
            self._wake(event)
        else:
            self._outside.take(event)
        if self._follows_exchanges:
            self._exchanges.note(step, kernel.clocks[0])
        if self._outside.watching:
            self._outside.refresh()
        if self._log:
            step.log = tuple(self._log)
            self._log.clear()
        if len(step.sent) > 1:  # the program's sets may have decided the order among channels
            step.sent.sort()
        view = self._view
        if view is not None and step.involved:
            for index in (node, *step.involved):
                view.update(index, self.observe_node(index))
            view.touched = sorted({node, *step.involved})
        elif view is not None:
            now = self.observe_node(node)
            if now is view.fixed[node]:
                view.touched = view.unchanged[node]
            else:
                view.update(node, now)
        return step

    def is_contained(self, step: Step) -> bool:
        """Return whether the last step shared nothing with other nodes; see `SupportsContainment`."""
        kernel = self.kernel
        if step.armed or step.cancelled or kernel.has_shown_time or self._timers_race_until >= 0:
            return False
        # All nodes see the same real files, and draw from numpy's one generator.
        if self._images[step.event[1]].program.files or "numpy.random" in sys.modules:
            return False
        return step.event[0] == DELIVER or not kernel.sleepers

    def _wake(self, event: Event) -> None:
        """Run the thread that an event resumes, or whose timeout it expires."""
        _, node, slot, _ = event
        task = self._resumes.pop(event, None) if self._resumes else None
        if task is not None or self._free:
            events = self.events
            del events[bisect_left(events, event)]
        elif self._timers_race_until >= 0:
            self._note_overtaking(event)
            self._overtaking_step = (
                self.current if any(e[0] <= TIMER for e in self.events) else None
            )
        task = task or self.kernel.fire(node, slot)
        host = task.host
        host.past.append(slot)
        host.serving = task.serving
        self._run(host, None, task)
        host.lengths[slot] = host.statements

    def node_time(self, node: int) -> float:
        """Return the virtual time of a node in seconds."""
        return self.kernel.now(self.kernel.hosts[node])

    def pass_time(self, node: int, seconds: float) -> None:
        """Fire the timers that are due within some seconds, in order, as one event.

        With a shared clock these are the timers of all nodes. Threads that they wake run, too. It
        ends early where the timer policy demands that something else happen first, or at a failure.
        """
        step = self.current
        until = self.node_time(node) + seconds + DELIVERY_SECONDS
        step.wide = True
        for _ in range(MAX_FOLDED_EVENTS):
            timers = [
                (deadline, (TIMER, index, slot, count))
                for (index, slot), (count, _, deadline) in self.kernel.armed().items()
                if index == node or not self._free
            ]
            woken = [(0.0, event) for event in step.armed if event in self._resumes]
            deadline, event = min(woken or timers, default=(inf, BOOT))
            if self._resumes and (event == BOOT or not self.allowed(event)):
                # Threads that were ready before hold back the timers, or have yet to set them.
                deadline = 0.0
                event = min(self._resumes)
            if step.failure or step.stopped or deadline > until or not self.allowed(event):
                return
            self._forget_timer(event)
            if event[1] != node:
                step.involved = sorted({*step.involved, event[1]})
            self._wake(event)

    def diagnostics(self) -> RunDiagnostics:
        """Describe the run so far; see `SupportsDiagnostics`."""
        hosts = self.kernel.hosts
        facts = replace(
            super().diagnostics(),
            finished_programs=[host.name for host in hosts if host.up and not host.main_thread()],
            starts_event_loop=self.kernel.starts_loop,
            interrupted_threads={(host.index, i) for host in hosts for i in host.interrupted},
            has_finalized=any(host.has_finalized for host in hosts),
            has_logged_error=any(host.logged_error for host in hosts),
            needs_time_slices=any(host.was_starved and not host.time_slices for host in hosts),
        )
        if any(image.program.switches for image in self._images):
            return facts
        executed = {}
        contested = {}
        for image in self._images:
            if image.host.recorder is not None:
                executed.update(image.modules_in(image.host.recorder.files))
                executed.update(dict.fromkeys(image.host.recorder.library_modules, 0))
                for package, threads in image.host.recorder.importers.items():
                    if len(threads) > 1 and (size := image.lazy_source_bytes(package)):
                        contested[package] = size
        facts = replace(facts, uninstrumented_modules=self._package_sizes)
        return replace(facts, executed_modules=executed, contested_imports=contested)

    @cached_property
    def _package_sizes(self) -> dict[str, int]:
        """Return the bytes of source that the nodes have imported from each of their own packages."""
        sizes = {
            name: image.source_bytes(name)
            for image in self._images
            for name in image.own_packages()
        }
        return dict(sorted(sizes.items()))

    def record_places(self, visits: list[PlaceVisit]) -> None:
        """Append each visit of a preemption point to a list, for the rest of the run."""
        for host in self.kernel.hosts:
            host.recorder = VisitRecorder(host.index, visits)

    def has_breakpoint(self, node: int, place: str) -> bool:
        """Return whether a breakpoint is set at a place of a node."""
        return place in self.kernel.hosts[node].breakpoints.visits_left

    def qualify(self, violation: Violation) -> Violation:
        """Return the violation with its conditions, such as a preemption that the GIL would prevent."""
        if self._divided_at:
            text = f"{violation.detail.text} (without the GIL: {self._divided_at})"
            violation = replace(violation, detail=replace(violation.detail, text=text))
        violation = super().qualify(violation)
        conditions = filter(None, (violation.detail.condition, *self._conditions_of(violation)))
        violation = violation.with_condition(", and ".join(conditions))
        failure = self.current.failure
        if failure is not None and self._overtaking_step is self.current and _is_timeout(failure):
            # It says only that the program does not catch a timeout which the search has forced.
            return replace(violation, detail=replace(violation.detail, severity=Severity.NOTE))
        return violation

    def _conditions_of(self, violation: Violation) -> Iterator[str]:
        """Yield what this run has done that its target has not asked for, apart from preemptions."""
        hosts = self.kernel.hosts
        if 0 < self._step_limit <= violation.step:
            yield f"a run has more than {self._step_limit} steps"
        if any(host.racing_imports for host in hosts):
            yield _IMPORTING
        if self._policy.word == "ordered":
            yield self.kernel.lost_time
        if any(host.collector and host.collector.has_finalized for host in hosts):
            yield _COLLECTED
        # A thread that loops for ever does so whether or not it is given time slices.
        if violation.detail.error == StuckError.__name__:
            yield _SLOWED if self._is_slowed else ""
        elif any(host.slices for host in hosts):
            yield _SLICED

    def observe(self) -> ThreadsView:
        """Return the view of the nodes that invariants read."""
        if self._view is None:  # until somebody asks, nodes are not read
            self._view = ThreadsView(self)
        return self._view

    def close(self) -> None:
        """End all threads."""
        self._end_run(0)
        self._databases.close()
        release_signals()
        release_streams()
        self._process()

    def _end_run(self, seed: int) -> None:
        """End the threads of the last run, and collect its garbage so that no finalizer runs later."""
        with SilentFinalizers():
            outer = read_globals()  # Threads that end put back what they have found.
            self.kernel.reset(seed)
            write_globals(outer)
            self._databases.end_run()
            self.events = []
            self._last = None
            self._view = None
            self._resumes = {}
            if should_collect_garbage() or any(
                image.finalizers.exist or collects_in_locks(image.program, seed)
                for image in self._images
            ):
                CURRENT.dying = True
                try:
                    sweep()
                finally:
                    CURRENT.dying = False

    # ---- a node runs

    def _run(
        self, host: ThreadHost, first: Callable[[], Any] | None, task: Task | None = None
    ) -> None:
        """Call `first` on a node, then run `task` or else the threads that woke up, until they wait."""
        kernel = self.kernel
        budget = self._budget
        modules = host.modules
        runnable = host.runnable
        host.statements = 0
        if host.stops or host.stop:
            host.next_stop()
        recorder = host.recorder
        is_watched = recorder is not None or host.collector is not None or host.breakpoints
        CURRENT.watching = host if is_watched else None
        modules.enter()
        interpreter = host.interpreter
        interpreter.enter()
        if recorder is not None and not host.switches:
            recorder.watch_files()
        budget.begin()
        locks = CURRENT.locks
        try:
            if first is not None:
                first()
            if task is not None:
                kernel.run(task)
            elif runnable:
                self._run_each([t for t in runnable if t.waits is not _TURN])
            if modules.finalizers.exist:
                self._finalize(host)
        finally:
            budget.end()
            if recorder is not None:
                recorder.stop_watching_files()
            interpreter.leave()
            modules.leave()
            CURRENT.stopping = CURRENT.watching = None
        interrupt_now()
        if not host.switches:
            host.statements = CURRENT.locks - locks
        elif host.statements > host.longest:
            host.longest = host.statements
        if runnable or self.net.unfinished or not self._free:
            self._rest(host)
        if host.ended or any(host.signs):
            self._account(host.index)

    def _run_each(self, woken: list[Task]) -> None:
        """Run each woken thread, unless its program has ended."""
        for task in woken:
            if not task.host.ended:
                self.kernel.run(task)

    def _finalize(self, host: ThreadHost) -> None:
        """Collect the garbage of a step, and run its finalizers in a thread."""
        finalizers = host.modules.finalizers
        if not host.ended and finalizers.collect():
            host.has_finalized = True
            self.kernel.run(self.kernel.spawn(host, finalizers.run, name="finalizers"))

    def _rest(self, host: ThreadHost) -> None:
        """Finish a step: turn ready threads into events, and send what has been written."""
        self.current.stopped = host.stop == STOPPED
        for woken in host.runnable:
            if woken.waits is not _TURN:
                self._resume(woken)
        if host.preempted:
            self._report_preemptions(host)
        if not host.runnable:
            self.net.flush()
        if not self._free and self.kernel.looked:  # all have one time, and now it is in this node
            self.kernel.looked = False
            host.past.append(self.kernel.clocks[0])

    def _report_preemptions(self, host: ThreadHost) -> None:
        """Record in the current step which events resume the host's preempted threads, and log where
        threads have stopped at a breakpoint.
        """
        resumes = [event for event, task in self._resumes.items() if task in host.preempted]
        self.current.preempted = sorted(resumes)
        if self._images[host.index].program.tentative_switches:
            self._condition = self._condition or PREEMPTS_STATEMENTS
        for place in host.stopped_at:
            self._log.append(THREAD_STOPPED_PREFIX + place.description)
            if place.needs_free_threading:
                self._divided_at = f"a thread is preempted before {place.description}"
        host.preempted.clear()
        host.stopped_at.clear()

    def _resume(self, task: Task) -> None:
        """Create the event that resumes a ready thread."""
        name = f"{task.name}:resume"
        slot = turn_slot(name)
        self._labels[slot] = name
        key = (task.host.index, slot)
        n = self._resumed.get(key, 0)
        self._resumed[key] = n + 1
        event = (TIMER, task.host.index, slot, n)
        task.waits, task.serving = _TURN, task.host.serving
        self._resumes[event] = task
        insort(self.events, event)
        self.current.armed = sorted([*self.current.armed, event])

    # ---- what the kernel and the network tell

    def _armed(self, task: Task, n: int) -> None:
        """Create the timer event for a thread that has begun a timed wait."""
        node, slot = task.key
        event = (TIMER, node, slot, n)
        task.serving = task.host.serving
        if not n:
            self._labels[slot] = task.name
        if self._free:
            insort(self.events, event)
            if len(self._durations) < DURATIONS_MAX and task.deadline is not None:
                self._durations.add(task.deadline - self.kernel.clocks[node])
        step = self.current
        step.armed = sorted([*step.armed, event]) if step.armed else [event]

    def _disarmed(self, task: Task, n: int) -> None:
        """Remove the timer event of a thread whose timed wait has ended."""
        node, slot = task.key
        event = (TIMER, node, slot, n)
        if self._free:
            remove_sorted(self.events, event)
        self._forget_timer(event)

    def _forget_timer(self, event: Event) -> None:
        """Record a timer as cancelled in the current step, or remove it from the step's armed timers if
        that same step armed it.
        """
        step = self.current
        if step.armed and event in step.armed:  # armed and cancelled in one step: it never was
            step.armed = [other for other in step.armed if other != event]
        else:
            step.cancelled = sorted([*step.cancelled, event]) if step.cancelled else [event]

    # ---- what faults ask for

    def work(self, node: int, function: Callable[[], None]) -> None:
        """Call a function on a node, and run the threads that it wakes until they wait."""
        self._run(self.kernel.hosts[node], function)

    def later(self, node: int, seconds: float, function: Callable[[], None]) -> None:
        """Call a function on a node after some virtual seconds, in a thread of its own."""
        kernel, host = self.kernel, self.kernel.hosts[node]

        def wait() -> None:
            """Wait for the delay to pass, and then call the function."""
            kernel.block(seconds, "the end of a delay")
            function()

        self._run(host, lambda: kernel.spawn(host, wait, name="delay"))
