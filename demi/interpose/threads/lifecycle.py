"""Start, crash and observe the nodes of a `ThreadsWorld`, and give them their inputs.

Whatever happens to a node as a whole is added to its history, and its peers learn of it by messages.
So the end of a node is a single step of that node.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from demi.core.calls import CallTree
from demi.core.errors import DemiError, TargetError
from demi.core.events import (
    INPUT_RAISED_PREFIX,
    INTERRUPT,
    Event,
    External,
    remove_sorted,
)
from demi.core.invariant import Failure, View, is_quiescent
from demi.faults import kinds
from demi.faults.arguments import check_interrupt, duration_of, seconds_of, turns_of
from demi.faults.kinds import FaultKind, Runtime
from demi.faults.recognize import (
    is_interrupt,
    is_supported,
    kind_of,
    resolve_name,
    supported_labels,
)
from demi.interpose.canonical import canonical
from demi.interpose.network.model import DELIVER, TIMER
from demi.interpose.network.world import ConnectedWorld
from demi.interpose.payload import Freezer
from demi.interpose.power_losses import read_power_loss
from demi.interpose.python.call_sites import failure_of, without_addresses
from demi.interpose.threads.collector import LockedCollector, collects_in_locks
from demi.interpose.threads.descriptors import unread_of
from demi.interpose.threads.host import CURRENT, Task, ThreadHost
from demi.interpose.threads.interpreter_state import InterpreterState
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.program import Image
from demi.machine.disk import Disk

_new: Any = object.__new__  # an object without running Python code
Observe = Callable[[Any, Mapping[str, Any]], Any]
MAX_IMPORT_SWITCHES = 1000
"""How often the threads of a node take turns at its start, while its main thread imports the program."""


class ThreadsView(View):
    """What invariants see of threaded programs: the result of `observe` for each node that is up.

    A step does not touch a node that still shows the same immutable object or an equal tuple. `fixed`
    holds the current states that are known to be immutable, and `unchanged` the value of `touched`
    after such a step.
    """

    def __init__(self, world: ThreadLifecycle) -> None:
        self.names = world.names
        self.touched: Sequence[int] = range(len(world.names))
        self._world = world
        self._seen: list[Any] = [self] * len(world.names)  # itself: not looked at yet
        self.fixed = self._seen[:]
        self._each = [(i,) for i in range(len(world.names))]
        self.unchanged: list[Sequence[int]] = [()] * len(world.names)

    def state(self, node: int) -> Any:
        """Return a node's observed state, computing it on first use, or None while it is down."""
        found = self._seen[node]
        if found is self:
            found = self._seen[node] = self._world.observe_node(node)
        return found

    @property
    def calls(self) -> CallTree:
        """The calls between services so far."""
        return self._world.calls.now()

    def quiescent(self) -> bool:
        """Return whether no message can arrive and no timer can fire."""
        return is_quiescent(self._world.enabled())

    def unfinished_threads(self, must_end: Collection[str]) -> tuple[str, str] | None:
        """Return a node and a description of its threads that are deadlocked or, for the nodes in
        `must_end`, of its main thread if that has not ended. Return None if there are none.
        """
        for host in self._world.kernel.hosts:
            if len(cycle := find_deadlock(host)) > 1:
                names = " and ".join(task.name for task in cycle)
                return host.name, f"the threads {names} of {host.name} wait for each other"
            if host.name in must_end and host.main_thread() is not None:
                return host.name, f"the main function of {host.name} has not returned"
        return None

    def logged_error(self) -> Failure | None:
        """Return the first programming error that a node has logged, or None."""
        return next(filter(None, (host.logged_error for host in self._world.kernel.hosts)), None)

    def ask_every_step(self) -> None:
        """From now on, check invariants even after steps that change no observed state."""
        self.unchanged = [*self._each]

    def update(self, node: int, now: Any) -> None:
        """Store `now` as a node's observed state after a step, and mark the node as changed unless the
        state is immutable and equal to the previous one.
        """
        before = self._seen[node]
        same = now is before or (
            type(now) is type(before) and isinstance(now, tuple) and now == before
        )
        if same and self._world.freezer.immutable(before):
            self.fixed[node] = before
            self.touched = self.unchanged[node]
        else:
            self._seen[node], self.fixed[node] = now, self
            self.touched = self._each[node]


class Waits(Mapping[str, str]):
    """Maps each thread's name to what it waits for. It is computed lazily, as few observers ask."""

    __slots__ = ("_found", "_host")
    _found: dict[str, str] | None
    _host: ThreadHost

    def _compute(self) -> dict[str, str]:
        """Return what each thread waits for, marking those in a deadlock. It is computed once."""
        if self._found is None:
            self._found = {task.name: task.waits for task in self._host.tasks}
            for task in find_deadlock(self._host):
                self._found[task.name] = "a lock, in a deadlock"
        return self._found

    def __getitem__(self, name: str) -> str:
        return self._compute()[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._compute())

    def __len__(self) -> int:
        return len(self._compute())


class ThreadLifecycle(ConnectedWorld):
    """The part of `ThreadsWorld` that starts, stops and observes nodes."""

    index: Mapping[str, int]
    kernel: Kernel
    _free: bool
    _images: list[Image]
    _labels: dict[int, str]
    _last_observed: dict[int, object]
    _observe: Observe
    freezer: Freezer
    seed: int
    _inputs: dict[str, Callable[[Mapping[str, Any], Any], None]]
    _resumes: dict[Event, Task]

    def observe(self) -> ThreadsView:
        """Return the view for invariants."""
        raise NotImplementedError

    def observe_node(self, node: int) -> Any:
        """Return what invariants see of a node, or None while it is down."""
        host = self.kernel.hosts[node]
        image = self._images[node]
        if not host.up or image.is_importing:
            return None
        current = CURRENT
        kernel = self.kernel
        kept = current.host
        current.kernel = kernel
        current.host = host
        current.now = kernel.clocks[host.clock]
        try:
            threads = _new(Waits)
            threads._host = host
            threads._found = None
            state = self._last_observed[node] = self._observe(threads, image.modules)
            return state
        except DemiError:
            raise
        except Exception as error:
            if image.is_undefined(error):
                return None
            if image.program.tentative_switches and self._condition:
                # The target has not allowed for the states that only such a preemption exposes.
                return self._last_observed.get(node)
            what = f"observe raised {type(error).__name__}: {error}"
            raise TargetError(what, where=self.names[node]) from error
        finally:
            current.host = kept
            if kept is None:
                current.kernel = None
                current.now = 0.0
            else:
                current.now = kernel.clocks[kept.clock]

    def label(self, event: Event) -> str:
        """Return an event's short name: its message label, timer name or input label."""
        kind = event[0]
        if kind == DELIVER:
            return str(self.packet(event).label)
        return self._labels[event[2]] if kind == TIMER else self.external(event).label

    def _text(self, node: int) -> str:
        """Return a node's history, observed state, threads and unread bytes as text, for its digest."""
        host = self.kernel.hosts[node]
        threads = sorted((task.name, task.waits) for task in host.tasks)
        buffers = [unread_of(thing) for _, thing in sorted(host.fds.items())]
        return canonical([host.history(), self.observe().state(node), threads, buffers])

    def _waiting(self) -> object:
        """Return (node, name, seconds left) of all armed timers, sorted.

        Under free timers the time is 0.
        """
        now = self.kernel.clocks[0]
        return sorted(
            (node, name, 0.0 if self._free else round(deadline - now, 9))
            for (node, _), (_, name, deadline) in self.kernel.armed().items()
        )

    def _run(
        self, host: ThreadHost, first: Callable[[], Any] | None, task: Task | None = None
    ) -> None:
        """Call the optional function `first` on a node. Then run the thread `task`, or all woken threads
        if it is None, until they block.
        """
        raise NotImplementedError

    def boot(self, node: int) -> None:
        """Start the program of a node. After a crash it gets a new random stream."""
        host, image = self.kernel.hosts[node], self._images[node]
        if not host.up or host.tasks:
            host.epoch += 1
            host.reset(self.seed)
        host.up = True
        self.net.begins(host)
        host.past.append("boot")
        image.reset()
        host.interpreter = InterpreterState(image.arguments)
        if collects_in_locks(image.program, self.seed):
            host.collector = LockedCollector(host, self.seed)

        def start() -> None:
            """Start the main thread. If it has to import the program, let it finish that at once."""
            self.kernel.spawn(host, image.main, image.main_arguments(), name="main")
            for _ in range(MAX_IMPORT_SWITCHES):
                if not (image.is_importing and host.runnable) or host.ended:
                    break
                self.kernel.run(host.runnable[0])

        with image.placed():
            self._run(host, start)

    def disk_of(self, node: int) -> Disk | None:
        """Return the in-memory disk of a node, or None if it uses the real file system."""
        return self.kernel.hosts[node].disk

    def stop(self, node: int, fault: External | None = None) -> None:
        """Crash a node and reset its connections. The fault says whether it also loses power."""
        host = self.kernel.hosts[node]
        loss = read_power_loss(fault, host.random.randrange) if fault else None
        kind = kind_of(fault) if fault else None
        host.past.append(f"stop {kind.disk if kind and loss else 'process'}")
        if host.disk is not None:
            condition = host.disk.crash(loss, host.random.randrange)
            self._condition = self._condition or condition
        for event, task in sorted(self._resumes.items()):
            if task.host is host:
                del self._resumes[event]
                remove_sorted(self.events, event)
                self.current.cancelled = sorted([*self.current.cancelled, event])
        self.kernel.crash(host)
        if host.databases is not None:
            host.databases.disconnect(node)
        self._isolate(node, off=loss is not None)

    def inject(self, node: int, external: External) -> None:
        """Apply an input to a node. Crashes, preemptions and the passing of time are handled directly;
        any other input runs its function in a new thread.
        """
        if (kind := kind_of(external)) is not None:
            self._apply_fault(node, kind, external)
            return
        func, image = self.input(external), self._images[node]
        host = self.kernel.hosts[node]
        modules = image.modules
        host.past.append((external.label, canonical(external.args)))
        host.serving = ""

        def ask() -> None:
            """Call the input's function in its thread, logging any OSError that it raises."""
            try:
                func(modules, external.args)
            except OSError as error:  # clients fail all the time, where a server is down
                self.kernel.spun.append(f"{INPUT_RAISED_PREFIX}{type(error).__name__}: {error}")

        self._run(host, lambda: self.kernel.spawn(host, ask, name=external.label))

    def _apply_fault(self, node: int, kind: FaultKind, fault: External) -> None:
        if kind.stops_node:
            self.stop(node, fault)
            self._outside.refresh()
        elif kind is kinds.TIME_PASSES:
            self.pass_time(node, seconds_of(fault))
        else:
            self._interrupt(self.kernel.hosts[node], kind, fault)

    def _interrupt(self, host: ThreadHost, kind: FaultKind, interrupt: External) -> None:
        """Apply an `interrupt` input. Depending on its arguments, it sets a breakpoint, lets timers race
        with other events, stalls an event loop, or preempts a coming step after a number of
        preemption points.
        """
        seconds = duration_of(interrupt)
        if kind is kinds.BREAKPOINT:
            host.breakpoints.add(interrupt)
        elif seconds is not None and kind is kinds.LOOP_STALL:
            host.turns_until_stall = turns_of(interrupt)
            host.stall_seconds = seconds
        elif seconds is not None:
            self.let_timers_race(seconds)
        else:
            host.stops.append(turns_of(interrupt))
            host.past.append((INTERRUPT, host.stops[-1]))
            return
        host.past.append((INTERRUPT, canonical(interrupt.args)))

    def pass_time(self, node: int, seconds: float) -> None:
        """Fire the timers that are due within some seconds, as one event."""
        raise NotImplementedError

    def resolve_name(self, external: External) -> External:
        """Tell an input from a fault of the same name."""
        return resolve_name(external, Runtime.THREADS, self._inputs)

    def input(self, external: External) -> Any:
        """Return the function of an input. Raise TargetError for an unknown one."""
        if is_interrupt(external):
            check_interrupt(external)
        func = self._inputs.get(external.label, is_supported(external, Runtime.THREADS))
        if func is False:
            raise TargetError(
                f"the target has no input {external.label!r}",
                where=external.id,
                remedy="known: "
                + ", ".join([*sorted(self._inputs), *supported_labels(Runtime.THREADS)]),
            )
        return func

    def _account(self, node: int) -> None:
        """Collect a node's output after it has run, and report its failures, escapes or exit."""
        kernel = self.kernel
        image = self._images[node]
        name = self.names[node]
        lines = [*map(str, image.log), *image.output.take()]
        self._log += map(without_addresses, lines)
        self._log += kernel.spun
        image.log.clear()
        kernel.spun.clear()
        kernel.raise_own()
        if image.guard.seen:
            raise image.guard.seen[0]
        if kernel.failures:
            error = kernel.failures[0][1]
            kernel.failures.clear()
            self.stop(node)
            self._outside.refresh()
            self.current.failure = failure_of(name, error)
        host = kernel.hosts[node]
        if host.ended:
            self._log.append(f"ended its own process: {host.ended}")
            self.stop(node)
            self._outside.refresh()
        missed = image.missed()
        if missed:
            raise missed[0]


def find_deadlock(host: ThreadHost) -> list[Task]:
    """Return the threads of a host that wait for each other's locks in a cycle, if there are any."""
    for first in host.tasks:
        ring = []
        task = first
        while task is not None and task.lock is not None and task not in ring:
            if task.deadline is not None:  # it gives up in time
                break
            ring.append(task)
            task = task.lock.owner
        if task is not None and task in ring:
            return ring[ring.index(task) :]
    return []
