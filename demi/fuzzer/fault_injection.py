"""Try every combination of up to a given number of faults at the calls between services.

This follows Filibuster (Meiklejohn et al., SoCC 2021). A passing run reveals the calls, each of which
can fail in a few ways. A fault may cause new calls, such as a retry or a fallback, so the combinations
form a tree that is discovered run by run.

Two calls are equivalent if they are the same request at the same position of the call tree, the earlier
calls of their ancestors ended in the same way, and all nodes are in the same state. Only one of them is
tried, so a fault that a service hides from its caller is not combined with later ones. This is
Filibuster's dynamic reduction with an added comparison of states. A node's state is what it exposes to
invariants or, if it exposes nothing, its digest.

Apart from the faults, runs follow the default schedule with one input at a time. Other orders are left
to `demi fuzz` and `demi explore`.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from demi.core.calls import REQUEST, RESPONSE, CallTree
from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind, Program
from demi.core.exercise import ANY_FAULT, Exercise
from demi.core.formatting import plural
from demi.core.invariant import Violation
from demi.core.world import LOOP, Step, SupportsCalls, World, due_of, supports
from demi.faults import kinds
from demi.fuzzer.diagnostics import ActivityWatch
from demi.fuzzer.goals import goal_of
from demi.interpose.payload import to_json
from demi.scheduler.execute import Choices, Subject, execute
from demi.scheduler.outcome import Observer, Observers
from demi.scheduler.record import Taken
from demi.scheduler.strategies.deviate import OrdinaryOrder

WORDS = kinds.REFUSE.name, kinds.FAIL_BEFORE.name, kinds.FAIL_AFTER.name, kinds.DELAY.name
DELAY_SECONDS = 60.0  # longer than the patience of most clients
STEPS = 20_000  # servers that look around ten times a second do so during a delay, too
# of timers alone: then servers only look around, for ever
REST_SECONDS = 300.0
REST_STEPS = 500
_TIMERS: Event = (int(Kind.TIMER), -1, -1, -1)
_OUTSIDE: Event = (int(Kind.START), -1, -1, -1)

# Why no fault may have been tried, each with its remedy.
NO_REQUEST = "no request was sent", "declare an input with @target.input, and pass --items 1"
NO_TIME = "the time ran out before the first fault was tried", "raise --max-time"
OWN_PROTOCOL = (
    "no call between services was recognized, and faults are injected only into calls",
    (
        "demi recognizes calls over HTTP/1.1 and HTTP/2; for another"
        " protocol, use demi fuzz and list the faults in the target, as in faults=['delay', 'cut']"
    ),
)


@dataclass(frozen=True, slots=True)
class FaultPlace:
    """A call between two services, at which a fault can be injected.

    `path` is its causal id: `bob/1/2` is the second call caused by bob's first. Calls with equal
    `alike` are equivalent, so only one of them is tried.
    """

    path: str
    caller: str
    server: str
    label: str
    alike: tuple[object, ...] = ()

    @property
    def text(self) -> str:
        """The call for display, such as `shop > bank POST /pay/1`."""
        return f"{self.caller} > {self.server} {self.label}"


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault at one call. `word` is the kind of fault, one of `WORDS`."""

    call: FaultPlace
    word: str

    @property
    def text(self) -> str:
        """The fault for display, such as `shop > bank POST /pay/1 refuse`."""
        return f"{self.call.text} {self.word}"


@dataclass(frozen=True, slots=True)
class FaultTrial:
    """The outcome of one run with a combination of faults.

    `answers` maps the path of each client call to its response. `choices` are the events that replay
    the run.
    """

    faults: tuple[Fault, ...]
    calls: tuple[FaultPlace, ...]
    answers: dict[str, str]
    violation: Violation | None
    choices: tuple[Taken, ...]


@dataclass(slots=True)
class FaultTally:
    """The combinations that were not run: `alike` as equivalent to another, and `left` for lack of time."""

    alike: int = 0
    left: int = 0
    record: Exercise = field(default_factory=Exercise, compare=False)
    """What the run without faults has exercised, and whether any fault followed."""


class _FaultInjector:
    """A strategy that follows the default schedule and injects the given faults at their calls."""

    name = "faults"
    offers = False

    def __init__(self, faults: Sequence[Fault]) -> None:
        self._planned = {(fault.call.path, fault.word) for fault in faults}
        self.calls: dict[str, FaultPlace] = {}
        self.answers: dict[str, str] = {}
        self._delays = 0  # so far: they use up what time there is for the rest

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run in the default schedule, in a world that recognizes calls."""
        self._world = world
        self._order = OrdinaryOrder(world, boot)
        assert supports(world, SupportsCalls)  # the callers have checked it
        self._calling = world
        self._alone = 0  # timers that fired since the last message
        self._since = 0.0  # when the first of them was due
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the default schedule's next event, or the fault that is planned for its message."""
        if last is not None:
            self._order.note(last)
        timers = bisect_left(enabled, _TIMERS)
        outside = bisect_left(enabled, _OUTSIDE)
        waiting = enabled[timers:outside]
        ready = [
            timer for timer in waiting if not due_of(self._world, timer)
        ]  # threads that may go on
        event = self._order.first(enabled[:timers], ())
        if event is not None and not ready:
            self._alone = 0
            return self._fault(event) or event
        if ready:
            return self._order.first((), ready)
        if outside == len(enabled):
            timer = self._order.first((), waiting)
            return None if timer is None or self._is_idle(timer) else timer
        return enabled[outside]

    def _is_idle(self, timer: Event) -> bool:
        """Return whether only timers have fired for so long that the system counts as idle."""
        due = due_of(self._world, timer)
        if not self._alone:
            self._since = due
        self._alone += 1
        return self._alone > REST_STEPS and due - self._since > REST_SECONDS

    def _fault(self, event: Event) -> Event | None:
        """Return the event of the fault that is planned for this message, or None."""
        world = self._world
        packet = self._calling.packet(event)
        _, receiver, sender, _ = event
        if packet.kind == REQUEST and packet.call not in self.calls:
            self._note(packet, sender, receiver)
        possible, ends = (
            ((kinds.FAIL_AFTER,), (receiver, sender))
            if packet.kind == RESPONSE
            else ((kinds.REFUSE, kinds.FAIL_BEFORE, kinds.DELAY), (sender, receiver))
        )
        for kind in possible:
            if (packet.call, kind.name) in self._planned:
                self._planned.discard((packet.call, kind.name))
                args = {"seconds": DELAY_SECONDS} if kind is kinds.DELAY else None
                self._delays += kind is kinds.DELAY
                nodes = tuple(world.names[end] for end in ends)
                nth = 1 + len(self.calls)  # names differ
                found: Event = world.offer((kind.at(*nodes, args=args, nth=nth),))[0]
                if world.allowed(found):
                    return found
                world.withdraw(found)
        if packet.kind == RESPONSE and packet.call.count("/") == 1:  # to a client
            self.answers[packet.call] = packet.label
        return None

    def _note(self, packet: Any, sender: int, receiver: int) -> None:
        """Record a request as a call at which a fault can be injected."""
        world = self._world
        names = self._world.names
        states = [_state(world, node) for node in range(len(names))]
        alike = (*_reasons(self._calling.calls.now(), packet.call), *states, self._delays)
        self.calls[packet.call] = FaultPlace(
            packet.call, names[sender], names[receiver], packet.label, alike
        )

    def draw(self, kind: str, bound: int) -> int:
        """Return 0, since this strategy makes no random choices."""
        return 0


def _reasons(calls: CallTree, path: str) -> Iterator[object]:
    """Yield a description of a call and of each of its ancestors, with the outcomes of their
    earlier siblings.
    """
    call = calls.find(path)
    while call is not None:
        earlier = [
            (sibling.label, sibling.status)
            for sibling in calls
            if sibling.parent is call.parent
            and sibling.caller == call.caller
            and sibling.sent < call.sent
        ]
        yield call.id, call.server, call.label, repr(call.body), tuple(earlier)
        call = call.parent


def _state(world: World, node: int) -> str:
    """Return a node's observed state as a string, or its digest if it exposes no state."""
    seen = world.observe().state(node) if world.capabilities.turns == LOOP else None
    return repr(to_json(seen)) if seen else str(world.node_digest(node))


def inject(
    subject: Subject,
    program: Program,
    most: int,
    seconds: float,
    seed: int = 0,
    progress: Callable[[int, int], None] | None = None,
) -> tuple[list[FaultTrial], FaultTally]:
    """Run without faults and then with every combination of up to `most` faults, smallest first.

    Returns the runs and a tally of the skipped combinations. `seconds` limits the wall-clock time; 0
    means no limit. Raises TargetError for a world without calls between services.
    """
    if not supports(subject.world, SupportsCalls):
        raise TargetError(
            f"{subject.target.name} has no calls that can fail",
            remedy=(
                "faults can be injected only into calls between services, programs or processes "
                "that use HTTP/1.1"
            ),
        )
    deadline = time.monotonic() + seconds if seconds else float("inf")
    waiting: deque[tuple[Fault, ...]] = deque([()])
    tried: list[FaultTrial] = []
    tally = FaultTally()
    known = set[tuple[object, ...]]()
    while waiting:
        if time.monotonic() >= deadline:
            tally.left = len(waiting)
            break
        faults = waiting.popleft()
        watch = None if faults else ActivityWatch(subject, program)
        trial = _run(subject, program, faults, seed, watch)
        if watch is not None:
            tally.record = watch.ended()
        tried.append(trial)
        if progress is not None:
            progress(len(tried), len(waiting))
        if trial.violation is not None or len(faults) >= most:
            continue
        for more in _next_faults(trial):
            key = (more.call.alike, more.word)
            if key in known:
                tally.alike += 1
            else:
                known.add(key)
                waiting.append((*faults, more))
    _complete_record(program, tried, tally)
    return tried, tally


def _complete_record(program: Program, tried: Sequence[FaultTrial], tally: FaultTally) -> None:
    """Note in the record of the run without faults which faults have followed it, or why none has."""
    record = tally.record
    record.is_systematic = True
    record.goals.add(ANY_FAULT)
    externals = (item for run in tried for item in run.choices if isinstance(item, External))
    record.injected = dict(Counter(item.label for item in externals if goal_of(item) == ANY_FAULT))
    if record.injected:
        record.reached.add(ANY_FAULT)
    if not program.items:
        record.no_fault = NO_REQUEST
    elif tally.left:
        record.no_fault = NO_TIME
    elif tried and not tried[0].calls:
        record.no_fault = OWN_PROTOCOL
    if tally.left:
        record.left_out[plural(tally.left, "combination")] = "the time ran out"


def _next_faults(run: FaultTrial) -> Iterator[Fault]:
    """Yield the faults that can be added to a run: those at calls after its last fault."""
    last = run.faults[-1].call.path if run.faults else None
    paths = [call.path for call in run.calls]
    begin = paths.index(last) + 1 if last in paths else 0
    for call in run.calls[begin:]:
        for word in WORDS:
            yield Fault(call, word)


def _run(
    subject: Subject, program: Program, faults: tuple[Fault, ...], seed: int, watch: Observer | None
) -> FaultTrial:
    """Execute one run with these faults, and return its outcome."""
    strategy = _FaultInjector(faults)
    choices = Choices(subject.world)
    observer = Observers(choices, *filter(None, [watch]))
    outcome = execute(subject, strategy, seed, program=program, steps=STEPS, observer=observer)
    calls = tuple(strategy.calls.values())
    return FaultTrial(faults, calls, strategy.answers, outcome.violation, tuple(choices.taken))
