"""Define `World`, the interface through which the scheduler drives a system one event at a time.

Every world has the methods of `World`. Features that only some worlds have are optional protocols
named `Supports...`, and the functions at the end of this module read them with a default.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol, TypeGuard, cast, runtime_checkable

import msgspec

from demi.core.calls import CallTree
from demi.core.errors import TargetError
from demi.core.events import Event, External, valid_node_name
from demi.core.invariant import Failure, View, Violation

LOOP = "turns of the event loop"
STATEMENTS = "statements"
CALLS = "system calls"
"""The values of `Capabilities.turns`. Traces store them."""


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The guarantees of a world. They are written into every trace and report."""

    network: str = "fifo"
    """The order of delivery: `fifo`, `bag`, `causal` or `mailbox`."""
    timers: str = "free"
    """The timer policy: `ordered`, `bounded(h)` or `free`."""
    lossy: bool = False
    """A later message of a FIFO channel may be delivered first; the messages before it are lost."""
    checkpoint: bool = False
    """`World.checkpoint` and `World.restore` are implemented."""
    exact: bool = True
    """The same choices give the same bytes in any process."""
    tier: str = "T0"
    """The fidelity tier for reports. T0 is an exact run inside demi's own process."""
    how: str = "in process"
    """How the system is run, for reports: `in process` or as a `black box`."""
    turns: str = ""
    """Where a node can be preempted within a step: `LOOP`, `STATEMENTS`, `CALLS`, or "" for nowhere."""
    clocks: bool = False
    """Each node has a clock of its own, which can fall behind the others."""
    given: str = ""
    """Which orders inside a node are fixed rather than searched, as a phrase for verdicts."""
    machine: int = 1
    """The version of the simulated machine. A trace that states a lower one was recorded under other
    rules."""
    fatal_lines: bool = False
    """Some lines of output count as a crash, so a run checks something even without invariants."""
    loop_threads: bool = False
    """Nodes have threads beside their event loop, which run only between two of its turns."""


def node_names(given: Collection[str]) -> tuple[str, ...]:
    """Return the node names as a tuple. Raise TargetError for one that cannot be part of an event id."""
    for name in given:
        if not valid_node_name(name):
            raise TargetError(
                f"{name!r} cannot be a node name", remedy="use letters, digits, _ . -"
            )
    return tuple(given)


Events = list[Event] | tuple[()]
"""Events of a step. Most steps have none, and the empty tuple saves an allocation."""


class Step(msgspec.Struct, eq=False):
    """The effects of one event. It is a Struct because one is allocated for every step."""

    event: Event
    enabled: bool = True
    """False if the event could not happen. Nothing changed then, and the other fields are empty."""
    received: bool = True
    """False if a message ran no handler, because its receiver is down or the link is cut."""
    sent: Events = ()
    """The deliveries that the step created, in the order in which they were sent."""
    armed: Events = ()
    """The timers that the step started."""
    cancelled: Events = ()
    """The timers that the step cancelled."""
    lost: Events = ()
    """The deliveries that can no longer happen: overtaken, dropped or sent to a crashed node."""
    failure: Failure | None = None
    """The exception that the handler raised."""
    log: Sequence[str] = ()
    """The lines that the node logged."""
    involved: Sequence[int] = ()
    """The indexes of other nodes that the step read or changed."""
    wide: bool = False
    """The step read or changed other nodes in a way that the fields above do not show."""
    stopped: bool = False
    """The node was preempted and has more to do."""
    hurried: bool = False
    """The node ran until it was quiescent, because its preemptions were used up."""
    # Plug-ins may pass the fields by position, so new ones go at the end.
    boot_logs: Sequence[Sequence[str]] = ()
    """In a step in which all nodes run, as at the start: the lines of `log`, by node."""
    preempted: Events = ()
    """Those of `armed` that resume a thread which the step has preempted."""
    remarks: Sequence[str] = ()
    """The lines of `log` that demi has added, and that no program has printed."""
    cut_off: Sequence[tuple[int, int, Any]] = ()
    """The sender, receiver and packet of each datagram that it sent over a cut link. None is an event."""
    unfinished: Sequence[str] = ()
    """The lines of `log` that a server had not finished when its process ended."""


class World(Protocol):
    """A system under test in which nothing happens until the scheduler chooses an event."""

    names: Sequence[str]
    """The node names in canonical order. An `Event` refers to a node by its index here."""
    capabilities: Capabilities

    def reset(self, seed: int) -> Step:
        """Start a new run whose random streams derive from `seed`; return the effects of start-up."""

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Make external events available, and return their events in the same order.

        Each is enabled while its precondition holds, until it is taken.
        Raises TargetError for a node or input that does not exist.
        """

    def withdraw(self, event: Event) -> None:
        """Remove an external event that was offered and has not been taken."""

    def enabled(self) -> Sequence[Event]:
        """Return the events that may happen now, sorted. The next step may change the sequence."""

    def allowed(self, event: Event) -> bool:
        """Return whether an event may happen now. A lossy channel allows more than `enabled` lists."""

    def step(self, event: Event) -> Step:
        """Execute an event, if it is allowed, and run its node until it is quiescent."""

    def take(self, event: Event) -> Step:
        """Execute an event that is known to be enabled, without the check of `step`."""

    def observe(self) -> View:
        """Return the view that invariants read. It is the same object until the next `reset`."""

    def digest(self) -> bytes:
        """Return a stable 16-byte digest of the nodes, messages in flight, timers and links."""

    def node_digest(self, node: int) -> str:
        """Return a short hexadecimal digest of one node's state."""

    def external(self, event: Event) -> External:
        """Return the `External` for which `offer` made an event."""

    def label(self, event: Event) -> str:
        """Return the message type, timer name or input label of a pending event."""

    def fingerprint(self, event: Event) -> object:
        """Return the hashable content of a pending delivery, or None for other events.

        It is equal in equivalent runs.
        """

    def payload(self, event: Event) -> Any:
        """Return the content of a pending or just executed event as JSON data."""

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Return the undelivered messages of one channel, oldest first."""

    def channels(self) -> Sequence[tuple[int, int]]:
        """Return (receiver, sender) of every channel that has a message in flight, sorted."""

    def checkpoint(self) -> object:
        """Return an immutable copy of the state. Raise NotImplementedError without the capability."""

    def restore(self, saved: object) -> None:
        """Return to a checkpoint of this world. Checkpoints can be restored repeatedly, in any order."""

    def close(self) -> None:
        """Release the world's files, processes and patches."""


# ---- what a world reports at the end of a run

BY_INPUT = "input"
BY_STATE = "state"
"""The values of `Reply.cause`."""


class Reply(NamedTuple):
    """A program's response to an operation that it read from its standard input."""

    operation: str
    well: bool
    """Whether the operation succeeded."""
    why: str = ""
    """The error message of an operation that failed."""
    cause: str = ""
    """For an operation that should have succeeded: `BY_INPUT` if it never can, `BY_STATE` if it
    might at another time."""


class Traffic(NamedTuple):
    """What has become of the packets that the hosts of a simulated OpenFlow network have sent."""

    has_switch: bool
    """A switch has completed its handshake with a controller."""
    sent: int
    delivered: int
    should_arrive: bool
    """The policy lets some host reach another."""
    pings: Mapping[str, bool]
    """For each pair of hosts with a final ping: whether any of its pings was answered."""
    protocols: Mapping[str, tuple[int, int]] = {}
    """For each protocol that must arrive: how many of its packets were sent, and how many delivered."""
    lacks_buffers: bool = False
    """The controller has relied on packet buffers, which the switches do not have."""


class RefusedCall(NamedTuple):
    """A connection to a port at which nobody listened."""

    caller: str
    node: str
    port: int


@dataclass(frozen=True, slots=True)
class RunDiagnostics:
    """Facts about a finished run that help to explain why it tested little or nothing."""

    unseen_errors: Sequence[str] = ()
    """Errors of the program that nothing handled, such as those of tasks that nobody awaits."""
    timers_past_horizon: Sequence[str] = ()
    """Timers (`host!name`) that did not fire only because the run's time limit was reached."""
    unobserved_nodes: Sequence[str] = ()
    """Running nodes that an invariant asked for, but that have no state to show."""
    last_log_lines: Mapping[str, str] = field(default_factory=dict)
    """The last log line of each node that may explain why requests went unanswered."""
    loopback_only_listeners: Sequence[str] = ()
    """A sentence for each port that another node dialled although it is bound to loopback."""
    replies: Sequence[Reply] = ()
    """The responses of programs that read operations from their standard input."""
    matched_patterns: Mapping[str, bool] = field(default_factory=dict)
    """For each pattern of `Server.shows`, as `node.field`: whether a line has matched it."""
    reached_assertions: Mapping[str, bool] = field(default_factory=dict)
    """For each assertion of a program that should be reached or be true at some time: whether it was."""
    entered_functions: Mapping[str, bool] = field(default_factory=dict)
    """For each function that `Server.functions` selects: whether any node has entered it."""
    uninstrumented_modules: Mapping[str, int] = field(default_factory=dict)
    """The modules to name in `switches` if no program has any, with the bytes of their source."""
    executed_modules: Mapping[str, int] = field(default_factory=dict)
    """The single modules that ran while places were being recorded and can get preemption points, if no
    program has `switches`, with the bytes of their source."""
    contested_imports: Mapping[str, int] = field(default_factory=dict)
    """The packages from which several threads have imported, with the bytes of the source that is loaded
    only inside functions."""
    finished_programs: Sequence[str] = ()
    """The running nodes whose main function has returned, or whose program has exited as it should."""
    interrupted_threads: Collection[tuple[int, int]] = ()
    """The node and identity of each thread that has got a signal, or an exception from another thread."""
    refused_calls: Sequence[RefusedCall] = field(default=(), kw_only=True)
    listening_ports: Mapping[str, Sequence[int]] = field(default_factory=dict, kw_only=True)
    """The TCP ports of each running node."""
    has_finalized: bool = False
    """The garbage collector has run a finalizer of a threaded program, as other runs do at other times."""
    has_logged_error: bool = False
    """A threaded program has logged an exception that looks like a programming error."""
    needs_time_slices: bool = False
    """A thread never waited, and so kept another thread of its node from running."""
    starts_event_loop: bool = False
    """A threaded program has run an event loop before the first event."""
    unfinished_programs: Sequence[str] = ()
    """The nodes whose program is meant to exit, but is still running."""
    exit_series: Mapping[str, bool] = field(default_factory=dict, kw_only=True)
    """For each node whose program has exited several times in a row, whether it has since stayed up."""
    listening_nodes: Sequence[str] = ()
    """The nodes that wait for messages, or that another node has tried to connect to."""
    traffic: Traffic | None = None
    blocked_directions: Sequence[tuple[int, int]] = ()
    """Each sender and receiver between which a cut has refused a connection or dropped a datagram."""


# ---- optional protocols


@runtime_checkable
class SupportsDiagnostics(Protocol):
    """A world that can explain an uneventful run."""

    def diagnostics(self) -> RunDiagnostics:
        """Describe the run so far, without changing it."""


@runtime_checkable
class SupportsInputNames(Protocol):
    """A world whose inputs may have the names of faults."""

    def resolve_name(self, external: External) -> External:
        """Return an event that says whether it is one of those inputs; see `External.is_input`."""


@runtime_checkable
class SupportsTurns(Protocol):
    """A world whose nodes can be preempted between two turns of their event loop."""

    def by_turns(self, interruptions: Sequence[int]) -> None:
        """Make each iteration of a node's event loop a separate event, so that the node can be preempted.

        The argument says how often each node may be preempted.
        """


AT_PLACE = "at"
VISIT = "visit"
TURNS = "turns"
SECONDS = "seconds"
FUNCTION = "function"
"""The arguments of the input `interrupt`.

`at` and `visit` set a breakpoint. `seconds` lets the timers that are due within that time overtake
messages and ready threads. With `turns` in addition, a process or a threaded program loses that time
before that turn of its event loop.

`turns` alone preempts the node's next step after a count. `file`, `thread` or `function` make it a hold of
one thread of a process, as `processes/holds/model.py` describes.
"""


WORKERS = "workers"
"""Another argument of `interrupt`: the next connection passes over so many workers of a server."""

READ = "read"
"""Another argument of `interrupt`: an asyncio service reads only so many bytes of its next message at
first, or all but so many if the number is negative. With 0, the message waits to be read with the next.
No search uses it any longer, but stored traces do.
"""

SAME_TURN = "same_turn"
"""Another argument of `interrupt`, beside one turn: if a timer begins the step of an asyncio service, an
input follows it in the same turn, as if a second timer had called it.
"""

COLLECT = "collect"
LOG = "log"
FAIL = "fail"
"""Another argument of `interrupt`, and its values. An asyncio service collects its garbage, and so logs
the errors of tasks that nobody awaits. With `fail`, an unhandled error of the program then ends it.
"""

POLL_PLACE = "poll"
"""The place at which an event loop begins a turn. A process can lose time there."""


RUNNING_PLACE = "running"
"""No place in the code: its visit only says that a thread has run."""


UNKNOWN_OWNER = 0


class Access(NamedTuple):
    """A statement's use of an attribute or a shared variable."""

    name: str
    writes: bool
    is_own: bool = False
    """It is an attribute of the function's first argument, such as `self`."""
    assigns: bool = False
    """It assigns or deletes the attribute or variable, or one of the elements of its value."""


class PlaceVisit(NamedTuple):
    """A record that a thread has reached a place in the code where it could be preempted."""

    node: int
    place: str
    thread: int
    reads: Collection[Hashable] = ()
    """What the thread is about to read that other threads may share: names, locks or files."""
    writes: Collection[Hashable] = ()
    only_reads: bool = False
    """A preemption here cannot matter unless some thread writes what is read."""
    accesses: Collection[Access] = ()
    """What a Python statement is about to use, in more detail than `reads` and `writes`."""
    owner: int = UNKNOWN_OWNER
    """The number of the object that is the function's first argument."""
    locks: frozenset[int] = frozenset()
    """The numbers of the locks that the thread holds."""
    is_alone: bool = False
    """It is the main thread, and its node has no other."""
    has_lines: bool = False
    """The thread of a process runs source lines before which it could be held."""
    line: Any = None
    """If the place is such a line, the `Visit` of `processes/holds`, from which a hold is made."""


@runtime_checkable
class SupportsPlaces(Protocol):
    """A world whose threads can be preempted at named locations in the program's code; see `AT_PLACE`."""

    def record_places(self, visits: list[PlaceVisit]) -> None:
        """For the rest of the run, append a record to `visits` whenever a thread passes a preemption
        point.
        """


class LoopTurn(NamedTuple):
    """A record that an event loop has finished a turn."""

    timers: Collection[str]
    """The names of the timers that its node has armed."""
    cancels: bool
    """The turn has cancelled a task."""


@runtime_checkable
class SupportsLoopTurns(Protocol):
    """A world of event loops that can report their turns, their start-up and their unhandled errors."""

    def has_state(self, node: int) -> bool:
        """Return whether a node is up and has set its state."""

    def nodes_with_errors(self, also_logged: bool) -> Sequence[int]:
        """Return the idle nodes that have an error which nobody has retrieved, or which was only logged."""

    def record_turns(self, turns: list[LoopTurn]) -> None:
        """For the rest of the run, append a record to `turns` after each turn of an event loop."""


@runtime_checkable
class SupportsConditions(Protocol):
    """A world that can report which assumptions of the target a run has broken, such as timers firing in
    order.
    """

    def qualify(self, violation: Violation) -> Violation:
        """Return the violation, annotated with the target's assumptions that this run has broken."""


@runtime_checkable
class SupportsDerivedSettings(Protocol):
    """A world that chooses settings by itself where none are given. Traces record them like the others."""

    def derived_settings(self) -> Mapping[str, str]:
        """Return the settings that the world has chosen."""

    def keep_defaults(self) -> None:
        """Choose nothing anew. If a trace lacks such a setting, it was recorded with the default."""


@runtime_checkable
class SupportsNodeTime(Protocol):
    """A world whose nodes have virtual clocks."""

    def node_time(self, node: int) -> float:
        """Return the virtual time of a node in seconds."""


@runtime_checkable
class SupportsCalls(Protocol):
    """A world that recognizes requests and responses, so that calls can be made to fail."""

    @property
    def calls(self) -> CallTree:
        """The calls between services in this run."""

    def packet(self, event: Event) -> Any:
        """Return the message of a delivery, which has the id of its call."""


@runtime_checkable
class SupportsDueTimes(Protocol):
    """A world whose timers have deadlines."""

    def due(self, event: Event) -> float:
        """Return the virtual time in seconds at which an armed timer is due."""


@runtime_checkable
class SupportsTimeAdvance(Protocol):
    """A world in which time can pass for a node without an event."""

    def node_time(self, node: int) -> float:
        """Return the virtual time of a node in seconds."""

    def pass_time(self, node: int, seconds: float) -> None:
        """Advance the clock of a node, and fire the timers that become due."""


@runtime_checkable
class SupportsSharedClock(Protocol):
    """A world whose nodes share one clock."""

    @property
    def now(self) -> float:
        """The virtual time in seconds."""


@runtime_checkable
class SupportsFunctions(Protocol):
    """A world that sees which functions its programs enter."""

    def watch_functions(self) -> None:
        """Forget which functions were entered lately, and note those that are entered from now on."""

    def recent_functions(self, node: int) -> Mapping[str, bool]:
        """Return the functions that a node has entered since the last call of `watch_functions`, in the
        order of their first entries.

        The value says whether a function was seen to write to the disk durably.
        """

    def has_stalled_thread(self, node: str) -> bool:
        """Return whether a thread or goroutine of a node is waiting for the end of a stall."""


@runtime_checkable
class SupportsClockReads(Protocol):
    """A world that notices when a node reads its clock."""

    reads_clock: bool
    """A node has read its clock, so the time is now part of the state."""


@runtime_checkable
class SupportsClockNotes(Protocol):
    """A world that wants to know when an invariant reads the time."""

    def note_clock_read(self, now: float) -> None:
        """Make the time part of the state."""


@runtime_checkable
class SupportsHiddenState(Protocol):
    """A world whose digest may leave out a part of its state, so that equal digests prove nothing."""

    @property
    def hidden_state(self) -> str:
        """What the digest leaves out, as a phrase, or an empty string."""


@runtime_checkable
class SupportsPrograms(Protocol):
    """A world that is no world of processes itself, but whose first nodes run in one."""

    @property
    def programs(self) -> World:
        """That world. Only the outer one may reset it or make it take steps."""


@runtime_checkable
class SupportsWorkers(Protocol):
    """A world whose servers can have several workers that compete for connections."""

    has_workers: bool
    """In some run so far, more than one worker could have accepted a connection."""


@runtime_checkable
class SupportsBatching(Protocol):
    """A world whose steps are cheaper when it can keep resources between them."""

    def batch(self) -> AbstractContextManager[object]:
        """Return a context within which many steps follow one another."""


Facts = tuple[Any, Sequence[str], str]
"""What a trace records of a step: the event's payload, the labels of the messages that it sent,
and the digest of its node ("" if there is none)."""


@runtime_checkable
class SupportsDeferredRecording(Protocol):
    """A world whose steps can be recorded later and in batches, which is faster."""

    def noted(self, step: Step) -> object:
        """Return an immutable record of the step that just happened, which `facts` evaluates later."""

    def facts(self, noted: Sequence[Any]) -> Sequence[Facts]:
        """Convert records from `noted` into each step's JSON payload, the labels of its sent messages and
        its node's digest.
        """


# ---- reading the optional protocols

_SUPPORTED: dict[tuple[type, object], bool] = {}
_NO_DIAGNOSTICS = RunDiagnostics()


def supports[Part](world: World, protocol: Callable[..., Part]) -> TypeGuard[Part]:
    """Return whether a world implements an optional protocol.

    The answer is cached by class, since `isinstance` with a protocol takes longer than a step.
    `protocol` is typed as a callable because mypy accepts no protocol class for `type[...]`.
    """
    key = type(world), protocol
    if key not in _SUPPORTED:
        _SUPPORTED[key] = isinstance(world, cast(type, protocol))
    return _SUPPORTED[key]


def with_resolved_name(world: Any, external: External) -> External:
    """Return an event as a world understands it, which matters if an input has the name of a fault."""
    return world.resolve_name(external) if supports(world, SupportsInputNames) else external


def diagnostics_of(world: World) -> RunDiagnostics:
    """Return the world's diagnostics of the current run, or empty ones."""
    return world.diagnostics() if supports(world, SupportsDiagnostics) else _NO_DIAGNOSTICS


def batched_steps(world: World) -> AbstractContextManager[object]:
    """Return the context in which to execute many steps in a row."""
    return world.batch() if supports(world, SupportsBatching) else nullcontext()


def calls_of(world: World) -> CallTree | None:
    """Return the calls between services so far, or None if the world recognizes no calls."""
    return world.calls if supports(world, SupportsCalls) else None


def reads_clock(world: World) -> bool:
    """Return whether a node has read its clock, which makes the time part of the state."""
    return supports(world, SupportsClockReads) and world.reads_clock


def has_workers(world: World) -> bool:
    """Return whether several workers could have accepted one connection, in any run so far."""
    return supports(world, SupportsWorkers) and world.has_workers


def due_of(world: World, event: Event) -> float:
    """Return when an armed timer is due in virtual seconds, or 0 if timers have no deadlines."""
    return world.due(event) if supports(world, SupportsDueTimes) else 0.0


def node_time_of(world: World, node: int) -> float:
    """Return the virtual time of a node in seconds, or 0 if it has no clock."""
    return world.node_time(node) if supports(world, SupportsNodeTime) else 0.0


def list_digests(world: World) -> list[str]:
    """Return the digest of each node, as a trace has it after that node's steps."""
    return [world.node_digest(node) for node in range(len(world.names))]


def now_of(world: World) -> float:
    """Return the virtual time in seconds, or 0 if the nodes share no clock."""
    return world.now if supports(world, SupportsSharedClock) else 0.0
