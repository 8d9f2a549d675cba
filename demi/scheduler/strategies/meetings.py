"""Let two events meet in an event loop: the second arrives between two turns of the first one's step.

Most races of asyncio programs have this form. A task has been woken but has not run yet, or has run up
to some `await`, when a timeout, a cancellation, a hang-up or a second request arrives. Left to chance,
the two events are rarely pending at the same time, and the turn is rarely the right one. So
`MeetingRecorder` lists the meetings that ordinary runs make possible, and `MeetingArranger` brings one
of them about.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import filterfalse
from typing import NamedTuple, cast

from demi.core.events import FIRST_EXTERNAL, INTERRUPT, Event, Kind
from demi.core.world import (
    SAME_TURN,
    SECONDS,
    TURNS,
    LoopTurn,
    Step,
    SupportsLoopTurns,
    World,
    due_of,
    node_time_of,
)
from demi.faults.recognize import is_disturbance, is_interrupt, is_request
from demi.interpose.network.model import is_continuation
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.interruptions import MARGIN_SECONDS, MAX_TURNS
from demi.scheduler.strategies.shape import (
    KindStats,
    Meeting,
    RunShape,
    ShapeRecorder,
    StepKind,
    kind_of,
    timer_kind,
    track_timers,
)
from demi.scheduler.strategies.wrappers import InputNumbers, Inserter, Wrapper

MAX_AIMED_TURN = 40
"""No step is interrupted after more turns."""
MAX_MEETINGS = 8
"""A run arranges its meeting at most so often."""
MIN_HOLDING_STEPS = 64
"""Events wait for a meeting for at least so many steps, or for as long as an ordinary run takes."""
LAST_INPUT_SECONDS = 10.0
"""The input that is kept for the end does not wait for timers that are due later than this."""
MAX_BATCHED_TIMERS = 8
"""At most so many timers expire in one turn."""


def _runs_program(world: World, event: Event) -> bool:
    """Return whether an event begins a step of the program, unlike a fault or an interruption."""
    if event[0] < FIRST_EXTERNAL:
        return True
    external = world.external(event)
    return not (is_disturbance(external) or is_interrupt(external))


def _pending_at(world: World, node: int, enabled: Sequence[Event]) -> list[Event]:
    """Return a node's enabled events, and the messages that are queued behind them."""
    found = [event for event in enabled if event[1] == node and _runs_program(world, event)]
    senders = dict.fromkeys(event[2] for event in found if event[0] == Kind.DELIVER)
    return [*dict.fromkeys([*found, *(e for src in senders for e in world.in_flight(node, src))])]


class MeetingRecorder(ShapeRecorder):
    """An observer that adds one run of event loops to a `RunShape`, with the meetings that it allows."""

    def __init__(self, world: World, shape: RunShape) -> None:
        super().__init__(world, shape)
        self._turns: list[LoopTurn] = []
        self._rivals: list[tuple[StepKind, bool]] = []  # The flag says that it could go first.
        self._is_program_step = False
        self._interrupted: set[int] = set()
        self._origins: dict[Event, str] = {}  # the input that has led to each message and timer
        self._origin = ""

    def began(self, boot: Step) -> None:
        """Start recording the turns of a run."""
        super().began(boot)
        loops = cast(SupportsLoopTurns, self._world)
        loops.record_turns(self._turns)
        self._starting = [*filterfalse(loops.has_state, range(len(self._world.names)))]

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Note which other events wait for the node of the chosen one."""
        super().before(event, enabled)
        world = self._world
        # The step of an interrupted node also does what was left of the one before.
        is_whole = event[1] not in self._interrupted and not is_continuation(event)
        self._is_program_step = is_whole and _runs_program(world, event)
        is_input = event[0] >= FIRST_EXTERNAL and is_request(world.external(event))
        origin = world.label(event) if is_input else self._origins.get(event, "")
        self._origin = origin if is_whole else ""
        pending = _pending_at(world, event[1], enabled) if self._is_program_step else ()
        if self._is_program_step:
            pending = [*pending, *sorted(timer for timer in self._timers if timer[1] == event[1])]
        self._rivals = [
            (kind_of(world, other), other in enabled or other[0] == Kind.TIMER != event[0])
            for other in pending
            if other != event and not is_continuation(other)
        ]

    def after(self, step: Step) -> None:
        """Add the turns of a finished step, and the events that could have arrived between them."""
        super().after(step)
        kind = self._kind
        shape = self._shape
        turns = self._turns
        self._origins.update(dict.fromkeys((*step.sent, *step.armed), self._origin))
        if kind is not None and self._is_program_step:
            stats = shape.kinds[kind]
            if self._origin:
                stats.origins.add(self._origin)
            stats.cancels |= any(turn.cancels for turn in turns)
            stats.loop_turns = max(stats.loop_turns, min(len(turns) - 1, MAX_AIMED_TURN))
            for rival, could_go_first in self._rivals:
                shape.meetings.setdefault(Meeting(kind, rival))
                if could_go_first:
                    shape.meetings.setdefault(Meeting(rival, kind))
            for name in dict.fromkeys(name for turn in turns[:-1] for name in turn.timers):
                shape.meetings.setdefault(Meeting(kind, timer_kind(kind[1], name)))
        node = step.event[1]
        if node in self._starting and cast(SupportsLoopTurns, self._world).has_state(node):
            shape.late_starters.add(node)
        if step.stopped:
            self._interrupted.add(step.event[1])
        elif turns:
            self._interrupted.discard(step.event[1])
        turns.clear()


class _Manner(NamedTuple):
    """How one run goes about its meeting."""

    piles_up: bool
    """All inputs and messages come before the meeting and before any timer, so that queues are long."""
    takes_any: bool
    """Other meetings that cancel a task are arranged, too, if they happen to be possible."""
    adds_cancellation: bool
    """What cancels a task is held back, too, and arrives as the third event of a meeting."""
    keeps_input: bool
    """One input comes last, to show what damage the meetings have done."""
    holds_all: bool
    """All events of the second kind are held back, rather than one."""
    probability: float
    """How likely a chance for the meeting is taken."""
    passes: int
    """So many messages of the second kind arrive before one is held back."""


def _draw_manner(meeting: Meeting, shape: RunShape, draws: Draws) -> _Manner:
    """Draw how a run goes about a meeting. Most runs that pile up take the first chance for it."""
    piles_up = bool(draws.below(2))
    is_prompt = piles_up and draws.below(4)
    chances = max(4, shape.kinds.get(meeting.first, KindStats()).count)
    second = shape.kinds.get(meeting.second) if meeting.second[0] == Kind.DELIVER else None
    return _Manner(
        piles_up,
        takes_any=not piles_up and bool(draws.below(4)),
        adds_cancellation=not shape.may_cancel(meeting) and bool(draws.below(2)),
        keeps_input=not draws.below(4 if piles_up else 2),
        holds_all=bool(draws.below(4 if piles_up else 2)),
        probability=1.0 if is_prompt else 1 / (1 + draws.below(1 + draws.below(chances))),
        passes=draws.below(second.count) if second and not is_prompt and draws.below(2) else 0,
    )


class MeetingArranger(Inserter):
    """A strategy that holds two kinds of events back until one can arrive inside a step of the other.

    It does so again whenever the run offers another chance, at the same turn or at a drawn one.

    Args:
        turn: After how many turns the first step is interrupted.
        shape: What ordinary runs look like.
        horizon: How many seconds the timer policy lets a timer overtake other events.
        max_seconds: How many seconds a timer may overtake them in this search.
    """

    def __init__(
        self,
        inner: Strategy,
        meeting: Meeting,
        turn: int,
        shape: RunShape,
        horizon: float,
        max_seconds: float,
        draws: Draws,
        numbers: InputNumbers,
    ) -> None:
        super().__init__(inner, MAX_MEETINGS * MAX_BATCHED_TIMERS, draws, numbers)
        self._meeting = meeting
        self._turn = turn
        self._node = meeting.first[1]
        self._shape = shape
        self._second: StepKind | None = meeting.second
        """The kind of event that is to arrive in the step which is being interrupted."""
        self._horizon = horizon
        self._max_seconds = max_seconds
        self._meetings_left = MAX_MEETINGS
        self._patience = self._max_patience = max(shape.length, MIN_HOLDING_STEPS)
        """For how many more steps events are held back without a meeting."""
        self._manner = manner = _draw_manner(meeting, shape, draws)
        self._takes_any = manner.takes_any
        self._keeps_input = manner.keeps_input
        self._last_input: Event | None = None
        self._kinds: dict[Event, StepKind] = {}
        self._held: list[Event] = []
        self._seen: dict[Event, int] = {}
        self._chain = 0
        """So many further events are to arrive after the second, before its node is idle again."""
        self._overtakes_until = 0.0
        self._is_aiming = False  # The last step was to be interrupted.
        self._timers: set[Event] = set()

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and note the timers that the start-up has armed."""
        track_timers(self._timers, boot)
        return super().begin(world, seed, boot)

    def _timers_of(self, node: int) -> list[Event]:
        """Return the armed timers of a node, the earliest first."""
        world = self._world
        timers = [timer for timer in self._timers if timer[1] == node]
        return sorted(timers, key=lambda timer: (due_of(world, timer), timer[3], timer))

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the second event after an interruption, or else the next step towards a meeting."""
        if last is not None:
            track_timers(self._timers, last)
        if self._is_aiming and not self._planned:
            self._is_aiming = False
            resumes = [e for e in enabled if e[1] == self._node and is_continuation(e)]
            if resumes:
                return self._intrude(enabled) or resumes[0]
        if not self._planned and (self._patience <= 0 or not self._meetings_left):
            self._budget = 0
        self._patience -= 1
        if self._budget and not self._planned and (overtaking := self._unblock_first(enabled)):
            return overtaking
        return super().choose(enabled, last)

    def _kind(self, event: Event) -> StepKind:
        """Return the kind of an event's step."""
        if event not in self._kinds:
            self._kinds[event] = kind_of(self._world, event)
        return self._kinds[event]

    def _pending(self, kind: StepKind, enabled: Sequence[Event]) -> list[Event]:
        """Return the events of one kind that wait for the meeting's node."""
        node = self._node
        pending = _pending_at(self._world, node, enabled)
        if kind[0] == Kind.TIMER:
            pending = [*dict.fromkeys([*self._timers_of(node), *pending])]
        return [event for event in pending if self._kind(event) == kind]

    def _seconds_to_hold(self, enabled: Sequence[Event]) -> list[Event]:
        """Return the pending events of the meeting's second kind, except those that may pass."""
        seen = self._seen
        pending = self._pending(self._meeting.second, enabled)
        return [
            event for event in pending if seen.setdefault(event, len(seen)) >= self._manner.passes
        ]

    def _unblock_first(self, enabled: Sequence[Event]) -> Event | None:
        """If the first event is a timeout that the policy keeps from expiring while the second one waits,
        return the input that allows this.
        """
        first, second = self._meeting
        if first[0] != Kind.TIMER or first == second:
            return None
        seconds = self._seconds_to_hold(enabled)
        timers = [timer for timer in self._timers_of(self._node) if self._kind(timer) == first]
        is_blocked = (
            timers and timers[0] not in enabled and seconds and seconds[0] not in self._timers
        )
        return self._let_overtake(timers[0]) if is_blocked else None

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Hide the second event, and the first until it can be met. Piling up also hides timers."""
        if not self._budget:
            return enabled
        world = self._world
        first = self._meeting.first
        enabled = self._without_last_input(enabled)
        seconds = self._seconds_to_hold(enabled)
        firsts = [e for e in enabled if e[1] == self._node and self._kind(e) == first]
        self._held = [event for event in self._held if event in seconds]
        if self._manner.holds_all and (firsts or self._draws.below(8)):
            self._held = seconds
        elif seconds and len(self._held) != 1:
            self._held = [self._draws.choice(seconds)]
        others = [event for event in enabled if event not in self._held and event not in firsts]
        if self._manner.adds_cancellation:
            others = [event for event in others if not self._is_cancellation(event)]
        urgent = [
            event
            for event in others
            if event[0] != Kind.TIMER or due_of(world, event) <= node_time_of(world, event[1])
        ]
        can_meet = firsts and any(firsts != [second] for second in seconds)
        if self._manner.piles_up:
            inputs = [e for e in urgent if e[0] == Kind.INJECT and _runs_program(world, e)]
            return inputs or urgent or firsts or others or enabled
        if firsts and not can_meet and urgent and self._draws.below(4):
            return urgent
        return sorted([*others, *firsts]) or enabled

    def _is_cancellation(self, event: Event) -> bool:
        """Return whether an event is a message or an input that may cancel a task of the meeting's node."""
        is_candidate = event[1] == self._node and event[0] != Kind.TIMER
        return is_candidate and self._shape.cancels(self._kind(event))

    def _without_last_input(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Hide the input that is kept for the end, unless nothing else can happen soon."""
        world = self._world
        if self._keeps_input:
            inputs = [e for e in enabled if e[0] == Kind.INJECT and _runs_program(world, e)]
            harmless = [e for e in inputs if not self._shape.cancels(self._kind(e))]
            if len(harmless) > 1:
                self._keeps_input, self._last_input = False, self._draws.choice(harmless)
        others = [event for event in enabled if event != self._last_input]
        # Heartbeats would otherwise keep it waiting until the run has no time left to show a hang.
        is_busy = any(e[0] != Kind.TIMER or due_of(world, e) < LAST_INPUT_SECONDS for e in others)
        if not is_busy and self._last_input is not None and self._last_input in enabled:
            return [self._last_input]
        return others or enabled

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """With some probability, interrupt the chosen step if it is the first of a possible meeting."""
        draws = self._draws
        shape = self._shape
        kind = self._kind(event)
        if event[1] != self._node or not (turns := shape.turns_of(kind)):
            return event
        turn = 1 + draws.below(turns) if draws.below(4) else 1
        if kind == self._meeting.first and self._can_meet(event, self._meeting.second, enabled):
            if draws.unit() >= self._manner.probability:
                return event
            is_first = self._meetings_left == MAX_MEETINGS
            turn = self._turn if is_first or draws.below(2) else turn
            self._second = self._meeting.second
            self._takes_any = True
        else:
            others = [
                meeting.second
                for meeting in (shape.meetings if self._takes_any else ())
                if meeting.first == kind
                and shape.may_cancel(meeting)
                and self._can_meet(event, meeting.second, enabled)
            ]
            if not others or draws.below(2):
                return event
            self._second = draws.choice(others)
        self._meetings_left -= 1
        self._chain = int(self._manner.adds_cancellation or not draws.below(4))
        self._patience = self._max_patience
        self._is_aiming = True
        is_input_after_timer = (event[0], self._second[0]) == (Kind.TIMER, Kind.INJECT)
        if is_input_after_timer and turn == 1 and draws.below(2):
            return self._insert(INTERRUPT, {TURNS: turn, SAME_TURN: True}, event)
        return self._insert(INTERRUPT, {TURNS: turn}, event)

    def _can_meet(self, event: Event, kind: StepKind, enabled: Sequence[Event]) -> bool:
        """Return whether another event of some kind may be able to arrive inside an event's step."""
        # The step itself may arm the timer that is to expire in it.
        return kind[0] == Kind.TIMER or any(e != event for e in self._pending(kind, enabled))

    def _intrude(self, enabled: Sequence[Event]) -> Event | None:
        """Return the next event for the node that has stopped between two turns, or None if it has none."""
        draws = self._draws
        second = self._second
        if second is None:  # The third event of a meeting is of any kind.
            pending = _pending_at(self._world, self._node, enabled)
            seconds = [event for event in pending if not is_continuation(event)]
            if self._manner.adds_cancellation:
                seconds = [*filter(self._is_cancellation, seconds)] or seconds
        else:
            seconds = self._pending(second, enabled)
        possible = [event for event in seconds if event in enabled]
        has_third = self._chain and len(_pending_at(self._world, self._node, enabled)) > 2
        if possible and has_third and self._budget > 0:
            self._chain = self._chain - 1
            self._second = None
            self._is_aiming = True
            turns = 1 + draws.below(1 + draws.below(MAX_TURNS))
            return self._insert(INTERRUPT, {TURNS: turns}, draws.choice(possible))
        if possible:
            return draws.choice(possible)
        timers = [event for event in seconds if event in self._timers]
        return self._approach(timers[0], enabled) if timers and self._budget > 0 else None

    def _approach(self, timer: Event, enabled: Sequence[Event]) -> Event | None:
        """Return the next event that lets a timer expire in this turn, or None if it cannot.

        That is an earlier timer of its node, or else the input that lets it overtake other events.
        """
        world = self._world
        node = self._node
        due = due_of(world, timer)
        timers = self._timers_of(node)
        wait = due - node_time_of(world, node)
        if wait > self._max_seconds or timers.index(timer) >= MAX_BATCHED_TIMERS:
            return None
        earlier = next((event for event in timers if event in enabled), None)
        if earlier is not None:
            self._is_aiming = True
            return self._insert(INTERRUPT, {TURNS: 1}, earlier)
        overtaking = self._let_overtake(timer)
        self._is_aiming = overtaking is not None
        return overtaking

    def _let_overtake(self, timer: Event) -> Event | None:
        """Return the input that lets a timer overtake other events, or None if it would not help."""
        due = due_of(self._world, timer)
        wait = due - node_time_of(self._world, self._node)
        if not self._horizon < self._max_seconds >= wait or due <= self._overtakes_until:
            return None
        self._overtakes_until = due
        seconds = round(max(wait, self._horizon) + MARGIN_SECONDS, 4)
        return self._offer(self._node, INTERRUPT, {SECONDS: seconds})


class StartAwaiter(Wrapper):
    """A strategy that holds inputs back until their node has set its state, which most of them use."""

    def __init__(self, inner: Strategy, nodes: Collection[int]) -> None:
        super().__init__(inner)
        self._nodes = nodes

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Let the inner strategy choose without the inputs of starting nodes, unless nothing else is left."""
        world = self._world
        starting = [*filterfalse(cast(SupportsLoopTurns, world).has_state, self._nodes)]
        if starting:
            enabled = [
                event
                for event in enabled
                if not (
                    event[0] == Kind.INJECT and event[1] in starting and _runs_program(world, event)
                )
            ] or enabled
        return self._inner.choose(enabled, last)
