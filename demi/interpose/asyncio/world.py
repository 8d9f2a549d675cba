"""Define `AsyncioWorld`, which runs asyncio services on simulated event loops."""

from __future__ import annotations

import asyncio
import atexit
import sys
from bisect import bisect_left
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from math import inf
from typing import Any

from demi.confinement.scope import confine_target
from demi.core.calls import CallTree
from demi.core.errors import ContractError, TargetError
from demi.core.events import Event, External, Kind
from demi.core.invariant import Severity, Violation
from demi.core.real_time import SLOWDOWN
from demi.core.target import TRIED
from demi.core.world import LOOP, Capabilities, LoopTurn, RunDiagnostics, Step, node_names
from demi.faults.kinds import Runtime
from demi.faults.recognize import is_supported, resolve_name, supported_labels
from demi.interpose.asyncio import substitutes
from demi.interpose.asyncio.faults import FaultyHosts, HostFaults
from demi.interpose.asyncio.host import CALL, Host, HostClock, Input, Service
from demi.interpose.asyncio.inspection import AsyncioInside
from demi.interpose.asyncio.isolation import Absent, HostGuard, KeptModule, Logs, Modules
from demi.interpose.asyncio.loop import make_loop
from demi.interpose.asyncio.modeled import Modeled
from demi.interpose.asyncio.observation import Reading, ServicesView, decode_message
from demi.interpose.asyncio.ports import ServicePorts
from demi.interpose.asyncio.timers import TIMER, Timers, Turns
from demi.interpose.asyncio.watchdog import Watchdog
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.framing.recognize import Codec, check_formats
from demi.interpose.network.exchanges import LongExchanges
from demi.interpose.network.faults import without_paused_nodes
from demi.interpose.network.model import DELIVERY_SECONDS, parse_policy
from demi.interpose.network.streams import WirePacket
from demi.interpose.node_view import UNREAD
from demi.interpose.notices import Notices
from demi.interpose.payload import Freezer
from demi.interpose.python import process_setup
from demi.interpose.python.output import release_streams, route_streams
from demi.interpose.python.process_setup import import_late
from demi.interpose.python.sandbox import watch
from demi.machine.disk import Disk, forget_descriptors
from demi.machine.lanes import DELIVER, MODEL, LaneNet
from demi.machine.version import MACHINE_VERSION

BOOT: Event = (int(Kind.START), -1, -1, 0)

CLOCK_STEP = 0.001  # seconds; passing time is given in milliseconds

DEFAULT_TIMERS = "bounded(1)"

LIFE_SECONDS = 60.0

STEP_SECONDS = 10.0 * SLOWDOWN

RUN_SECONDS = 300.0 * SLOWDOWN  # of wall time

TIMEOUT_ECHO_SECONDS = 0.1  # within which the error of a timeout follows its timer

_FIRST_TIMER: Event = (TIMER, -1, -1, -1)


def _check_latency(latency: str) -> None:
    """Raise TargetError if `latency` has an unknown value."""
    if latency not in ("", "true", "false", TRIED):
        raise TargetError(f"latency={latency!r}"[:200], remedy="give true or false")


class AsyncioWorld(FaultyHosts, Reading, AsyncioInside):
    """A world of asyncio services, given by host name.

    Args:
        inputs: The function that handles each input label.
        framing: The decoder for each port. Known protocols are recognized without one.
        codec: Labels and decodes datagrams.
        timers: The timer policy; `bounded(1)` by default.
        life: The virtual seconds after which no timer fires.
        isolate: The packages of which each host has its own copy.
        packages: The program's packages, which are checked for clocks that were bound too early.
        prepare: Runs in each host before its packages are imported.
        escapes: The real resources that are allowed: socket, subprocess, thread or file.
        step_seconds: The wall time after which a step counts as blocked.
        run_seconds: The wall time after which a run ends with an error.
        threads: Give hosts simulated threads and SQLite files.
        databases: The initial content of SQLite files, by path.
        clients: The hosts that need no copies of the isolated packages.
        latency: `true` lets connecting, name lookups, executor jobs and the start of a host take time.
            So does `tried`, which makes that a condition of violations.

    Raises:
        TargetError: A name is invalid.
        EscapeError: The program holds a reference to a real clock.
    """

    def __init__(
        self,
        services: Mapping[str, Service],
        *,
        inputs: Mapping[str, Input] | None = None,
        framing: Mapping[int, MakeDecoder] | None = None,
        codec: Codec | None = None,
        timers: str = "",
        life: float = LIFE_SECONDS,
        isolate: Sequence[str] = (),
        packages: Sequence[str] = (),
        prepare: Callable[[Host], None] | None = None,
        escapes: Sequence[str] = (),
        step_seconds: float = STEP_SECONDS,
        run_seconds: float = RUN_SECONDS,
        threads: bool = False,
        databases: Mapping[str, bytes] | None = None,
        clients: Sequence[str] = (),
        latency: str = "",
    ) -> None:
        """Validate the services and options, and set up the simulation. The class docstring describes the
        arguments.
        """
        _check_latency(latency)
        check_formats(framing, codec)
        self.names: Sequence[str] = node_names(services)
        self.index = {name: i for i, name in enumerate(self.names)}
        self.models = {
            name: service.model for name, service in services.items() if service.model is not None
        }
        given = ", ".join(["one event per turn", *(f"{name} as its model" for name in self.models)])
        timers = timers or DEFAULT_TIMERS
        self._policy = parse_policy(timers)
        self.capabilities = Capabilities(
            MODEL,
            timers,
            turns=LOOP,
            clocks=timers == "free",
            given=given,
            machine=MACHINE_VERSION,
            loop_threads=threads,
        )
        self._services = tuple(services.values())
        self._peers = [tuple(peer for peer in services if peer != name) for name in services]
        self._models = {self.index[name]: model for name, model in self.models.items()}
        self._inputs = dict(inputs or {})
        self._framing = dict(framing or {})
        self._codec = codec
        self._life = life
        self._latency = latency
        self._prepare = prepare
        confine_target(escapes)
        self.notices = Notices()
        self._guard = HostGuard(escapes, self.notices)
        self._watch = Watchdog(step_seconds, run_seconds, self._report_slow_run)
        self._run_seconds = run_seconds
        # `closes_too` closes helper worlds, such as that of an application's sequential runs.
        self._closed = False
        self.closes_too = list[Callable[[], None]]()
        own = [module for module in self._program_modules() if module.split(".")[0] != "demi"]
        self._own_modules = {"", "__main__", *own}
        for name in own:
            if name in sys.modules:  # it is missing if the program loaded the file itself
                import_late(sys.modules[name])
        watch()
        substitutes.install_patches()
        process_setup.open_for_runs()
        self._threaded: Any = None
        if threads:  # few services need them, so they are imported late
            from demi.interpose.asyncio.sqlite import ThreadedHosts

            self._threaded = ThreadedHosts(databases or {})
        kind = KeptModule if self._threaded is None else self._threaded.modules
        self._modules = Modules(isolate, clients, kind, own, self.notices)
        self._logs = Logs()
        self._absent = Absent()
        self.hosts: list[Host | None] = []
        self._dead: list[Host] = []
        self._graves: list[object] = []
        self._freezer = Freezer()
        atexit.register(self.close)  # or else the final collection would run dead programs
        try:
            substitutes.bound_deeper((*packages, *isolate, *own))
            self.reset(0)
        except BaseException:
            self.close()
            raise

    def _program_modules(self) -> list[str]:
        """Return the modules that define the services and inputs."""
        functions = [*(service.main for service in self._services), *self._inputs.values()]
        return sorted(
            {function.__module__ for function in functions if hasattr(function, "__module__")}
            - {"__main__"}
        )

    # ---- the life of a run

    def reset(self, seed: int) -> Step:
        """Start a new run, and return the effects of starting all hosts."""
        count = len(self.names)
        self._bury(False)
        self.hosts = [None] * count
        self.seed = seed
        self._watch.start()
        route_streams(self)
        process_setup.seed_numpy(seed)
        forget_descriptors()
        self.events: list[Event] = []
        free = self._policy.word == "free"
        clocks = [HostClock() for _ in range(count)] if free else [HostClock()] * count
        self.clocks = clocks
        self.calls = CallTree(self.names, decode_message, self._working)
        aged = self._policy.word == "bounded"
        time_of = (lambda node: clocks[node].now) if free else None
        self.net = LaneNet(self.events, self.calls.notes, time_of)
        self._exchanges = LongExchanges()
        self._follows_exchanges = self._policy.word == "ordered"
        if aged:
            self.net.now = partial(getattr, clocks[0], "now")
        modeled = Modeled(self._models, self.net, self.calls, self._up, self._touch)
        self.wires = ServicePorts(
            self.net, self.hosts.__getitem__, self._framing, self._codec, modeled
        )
        self.wires.whole = seed % 2 == 1
        timers = Timers if self._threaded is None else self._threaded.timers
        self.timers: Timers = timers(self._policy, self._life, count)
        self.paused = self.timers.paused
        self.loop = self.wires.loop = make_loop(self.timers, self.wires, self.index, self.notices)
        self.loop.has_latency = self.wires.has_latency = self._latency in ("true", TRIED)
        if self._threaded is not None:
            self.loop.threads = self._threaded.begin()
        self._mains: list[asyncio.Task[object] | None] = [None] * count
        self._interruptions = ()
        self._turn_records = None
        self._disks = [Disk() for _ in range(count)]
        self._starts = [0] * count
        self._passed: set[int] = set()  # other hosts that the step changed
        self._last: tuple[Event, WirePacket] | None = None
        self._contents = {}
        self._view = ServicesView(
            self.calls,
            self.net,
            self.timers,
            self.names,
            self.hosts,
            self._observed,
            self.enabled,
        )
        self._outside = HostFaults(self, "a service", self.wires)
        self._begin(BOOT)
        step = self.current
        for node in range(count):
            known = len(step.log)
            self.boot(node)
            self._finish(node)
            step.boot_logs = [*step.boot_logs, step.log[known:]]
        self._view.touched = range(count)
        return self.current

    def continue_in_fork(self) -> None:
        """Prepare a forked copy of this process to continue with the current run."""
        self._watch.start_after_fork()

    def by_turns(self, interruptions: Sequence[int]) -> None:
        """Make each iteration of a host's event loop a separate event, until host `i` has been
        interrupted `interruptions[i]` times.
        """
        self._interruptions = interruptions
        for host in self.hosts:
            if host is not None:
                host.turns = Turns(host, interruptions[host.index])

    def record_turns(self, turns: list[LoopTurn]) -> None:
        """For the rest of the run, append a record to `turns` after each turn of an event loop."""
        self._turn_records = turns
        self.loop.has_cancelled = False
        for host in self.hosts:
            if host is not None:
                host.turns = host.turns or Turns(host)
                host.turns.records = turns

    def _begin(self, event: Event) -> Step:
        """Create the step for an event, and make it the current one."""
        step = Step(event)
        self.current = self.net.step = self.timers.step = step
        if not self.timers.turns:  # the step of a preempted host is not over yet
            self.loop.steps += 1
            if self.loop.ran:
                self.loop.ran = []
        return step

    def _working(self, node: int) -> list[tuple[str, int]]:
        """Return the calls that the callbacks of this step have served; see `CallTree`.

        Tracking their contexts costs time, so it begins with the first call of this method.
        """
        ran = self.loop.ran
        if ran is None:
            ran = self.loop.ran = []
        served = [call for context in ran if (call := context.get(CALL)) is not None]
        return [
            (call.id, call.since)
            for call in dict.fromkeys(served)
            if call.id and call.until in (0, self.loop.steps)
        ]

    def enabled(self) -> Sequence[Event]:
        """Return the events that can happen next, excluding those of paused hosts."""
        events = self.events
        if self.paused:
            events = without_paused_nodes(events, self.paused)
        if not self.timers.armed:
            return events
        if self._exchanges.arrivals:
            due = min(map(self.due, self.timers.enabled(self.clocks, False)), default=inf)
            events = self._exchanges.without_later(events, self.clocks[0].now, due)
        middle = bisect_left(events, _FIRST_TIMER)
        since = self.net.waiting_since(self.paused)
        timers = self.timers.enabled(self.clocks, middle > 0, since)
        return events[:middle] + timers + events[middle:] if timers else events

    def due(self, event: Event) -> float:
        """Return the virtual time in seconds at which an armed timer is due."""
        return self.timers.armed[event].due

    def ready_threads(self) -> Collection[Event]:
        """Return the events that resume threads."""
        return self.timers.runnable

    def qualify(self, violation: Violation) -> Violation:
        """Return the violation with the assumptions about timers and latency under which it occurred."""
        conditions = [self.timers.condition]
        if self._latency == TRIED and self.loop.has_waited:
            conditions.append("connecting, name lookups, executor jobs and start-up take time")
        if self.loop.was_busy and violation.detail.error != "NeverRests":
            conditions.append("time passes while an event loop is busy")
        if not any(conditions):
            return violation
        is_timeout = "Timeout" in violation.detail.error
        if is_timeout and self.clocks[0].now <= self.timers.forced_at + TIMEOUT_ECHO_SECONDS:
            # That a timeout expires when the search makes it expire is no news.
            violation = replace(violation, detail=replace(violation.detail, severity=Severity.NOTE))
        known = filter(None, (violation.detail.condition, *conditions))
        return violation.with_condition(", and ".join(known))

    def allowed(self, event: Event) -> bool:
        """Return whether an event is currently enabled."""
        may_wait = event[0] == TIMER or self.paused or self._exchanges.arrivals
        events = self.enabled() if may_wait else self.events
        index = bisect_left(events, event)
        return index < len(events) and events[index] == event

    def late(self, node: int, seconds: float | None) -> None:
        """Advance the clock of a host that was paused: by some seconds, or for None to the latest
        clock.
        """
        self.net.wakes(node)
        clock = self.clocks[node]
        latest = max(other.now for other in self.clocks)
        clock.now = latest if seconds is None else clock.now + seconds

    def durations(self) -> Sequence[float]:
        """Return the delays that timers have been given so far, in seconds, sorted."""
        return sorted(self.timers.durations)

    def take(self, event: Event) -> Step:
        """Execute an event that is known to be enabled."""
        step = self._begin(event)
        kind, node, _, _ = event
        if kind == TIMER:
            self._fire(event)
            self._finish(node)
            idle = not (step.sent or step.log or step.cancelled)
            self.timers.fired(event, idle and all(armed[1:3] == event[1:3] for armed in step.armed))
        else:
            if self.timers.calm:
                self.timers.calm.clear()
            if kind == DELIVER:
                net = self.net
                clock = self.clocks[node]
                lane, packet = net.take(event)
                self._last = (event, packet)
                if net.sent_at and (sent_at := net.sent_at.pop(event, 0.0)) > clock.now:
                    clock.now = sent_at  # a clock is never behind the sender of a message
                clock.now += DELIVERY_SECONDS
                if self.run(node, self.wires.arrive, lane, packet) is False:
                    step.received = False
            else:
                self._outside.take(event)
            self._finish(node)
        if self._follows_exchanges:
            self._exchanges.note(step, self.clocks[0].now)
        if self._passed:
            self._view.touched = tuple(sorted({node, *self._passed}))
            self._passed = set()
        if self._outside.watching:
            self._outside.refresh()
        return step

    def _fire(self, event: Event) -> None:
        """Fire a timer: advance its host's clock, and run its callback."""
        timer = self.timers.take(event)
        clock = self.clocks[event[1]]
        turns = timer.host.turns
        if turns is not None or timer.due <= self.timers.overtakes_until:
            self.timers.note_lateness(timer, self.net.waiting_since(self.paused))
            if turns is not None and timer.delay > 0:
                turns.has_fired_timer = True
        if self.loop.ran is not None:
            self.loop.ran.append(timer.context)
        clock.now = max(clock.now, timer.due)
        callback = timer.callback
        timer.callback = None
        self.run(event[1], timer.context.run, callback, *timer.args)

    def node_time(self, node: int) -> float:
        """Return the virtual time of a host in seconds."""
        return self.clocks[node].now

    def pass_time(self, node: int, seconds: float) -> None:
        """Fire the timers that are due within some seconds, in order, as far as the policy allows.

        If the hosts share a clock, this includes the timers of all hosts. It stops early if a message
        must be delivered first, or if a program fails.
        """
        step = self.current
        until = self.clocks[node].now + seconds + CLOCK_STEP
        step.wide = True
        whose = node if self._policy.word == "free" else None
        while step.failure is None:
            due = self.timers.next_due(whose)
            if due is None or due[0] > until or not self.allowed(due[2]):
                return
            event = due[2]
            if event in step.armed:  # armed in this very step, so it leaves no trace
                step.armed = [armed for armed in step.armed if armed != event]
            else:
                step.cancelled = [*step.cancelled, event]
            effects = len(step.sent) + len(step.log)
            self._fire(event)
            self._passed.add(event[1])
            self._finish(event[1])
            self.timers.fired(event, effects == len(step.sent) + len(step.log))

    def _finish(self, node: int) -> None:
        """Complete a step: send partial messages, and sort the step's effects into canonical order."""
        wires = self.wires
        if wires.unfinished or wires.opening:
            wires.flush()
        main = self._mains[node]
        step = self.current
        if main is not None and main.done():
            self._mains[node] = None
            error = None if main.cancelled() else main.exception()
            if error is not None:
                self._fail(node, error)
            elif not main.cancelled():
                self._returned(node, main.result())
        host = self.hosts[node]
        if host is not None:
            if host.outgoing:
                host.settle()
            if host.log:
                step.log = [*step.log, *host.log]
                host.log = []
        if step.sent:  # the program's sets may have decided the order among channels
            step.sent.sort()
        if step.armed:
            step.armed.sort()
        if step.cancelled:
            step.cancelled.sort()
        if host is not None and host.turns is not None and host.between_turns:
            self._view.touched = ()  # invariants see a preempted host only if it has sent something
            if host.state is not None and host.turns.has_sent(step):
                self._view.forget(node)
            return
        view = self._view
        view.touched = (node,)
        view._cache[node] = UNREAD

    def _touch(self, node: int) -> None:
        """Record that a step of another host has changed this one."""
        self._passed.add(node)
        self._view.forget(node)

    def _returned(self, node: int, result: object) -> None:
        """Use the result of a service's main function as its state, unless it has set one."""
        host = self.hosts[node]
        if host is not None and host.state is None:
            host.state = result

    def _report_slow_run(self, place: str) -> None:
        """End the run after this step, because it has taken too much wall time."""
        self.loop.refusals.append(
            ContractError(
                f"a run takes more than {self._run_seconds:g} s",
                where=place,
                remedy=(
                    "shorten the runs with --steps or fewer inputs, or raise the limit with"
                    " AsyncioWorld(run_seconds=...)"
                ),
            )
        )

    def _observed(self, host: Host) -> object:
        """Return a host's observed state, or None while it is still starting."""
        service = self._services[host.index]
        if service.model is not None:
            return host.state
        return None if self._starting(host) else service.observe(host.state)

    def has_state(self, node: int) -> bool:
        """Return whether a host is up and has set its state."""
        host = self.hosts[node]
        return host is not None and host.state is not None

    def _starting(self, host: Host) -> bool:
        """Return whether a host has no state yet and its main function is still running."""
        return host.state is None and self._mains[host.index] is not None

    def diagnostics(self) -> RunDiagnostics:
        """Return facts that may explain an uneventful run: unseen task errors, timers past the time
        limit, nodes that are still starting, and listeners bound only to loopback.
        """
        starting = {host.name for host in self.hosts if host is not None and self._starting(host)}
        return RunDiagnostics(
            listening_nodes=self.wires.listening_nodes(self.names),
            unseen_errors=self.unseen_errors(),
            timers_past_horizon=self.timers.cut_off(),
            unobserved_nodes=sorted(starting.intersection(self._view.asked)),
            loopback_only_listeners=[*self.wires.out_of_reach],
            blocked_directions=sorted(self.wires.blocked),
        )

    def close(self) -> None:
        """Free all hosts and remove the patches."""
        if not self._closed:
            self._closed = True
            for close in self.closes_too:
                close()
            atexit.unregister(self.close)
            self._watch.stop()
            self._bury(True)
            self._modules.close()
            self._logs.close()
            release_streams(self)
            self._absent.close()
            if self._threaded is not None:
                self._threaded.close()
            process_setup.close_for_runs()
            substitutes.remove_patches()

    # ---- external events

    def resolve_name(self, external: External) -> External:
        """Tell an input from a fault of the same name."""
        return resolve_name(external, Runtime.ASYNCIO, self._inputs)

    def input(self, external: External) -> Any:
        """Return an input's arguments. Raises TargetError if the target has no such input."""
        label = external.label
        if label not in self._inputs and not is_supported(external, Runtime.ASYNCIO):
            known = ", ".join([*sorted(self._inputs), *supported_labels(Runtime.ASYNCIO)])
            raise TargetError(
                f"the target has no input {label!r}", where=external.id, remedy="known: " + known
            )
        return external.args
