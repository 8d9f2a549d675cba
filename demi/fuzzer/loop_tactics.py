"""Choose what each run of asyncio services does beyond its strategy.

Three runs of five arrange a meeting: one event arrives between two turns of another one's step. They
rotate through the kinds of both events and the turns, and two thirds go to the meetings in which a
task is cancelled. The other runs rotate through delays, timers that expire together, uneven reads,
blind interruptions and no disturbance. A run depends only on its seed and on the survey.
"""

from __future__ import annotations

from enum import Enum, auto

from demi.core.events import Kind, Program
from demi.core.world import World
from demi.fuzzer.aiming import (
    INTERRUPTION_STREAM,
    draw_anchor,
    is_drawn_fault,
    pick_in_turn,
    place_faults,
    take_turn,
)
from demi.fuzzer.latency import has_latency, rank_in_variant
from demi.fuzzer.plan import AIMING_PERIOD, AIMING_RUNS, FuzzPlan, arranges_meeting
from demi.interpose.network.model import parse_policy
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.delays import MAX_DELAY_SECONDS, Delayer, ThreadDelayer
from demi.scheduler.strategies.interruptions import LoopInterrupter
from demi.scheduler.strategies.meetings import (
    MAX_BATCHED_TIMERS,
    MAX_MEETINGS,
    MeetingArranger,
    StartAwaiter,
    TimerBatcher,
)
from demi.scheduler.strategies.reads import ReadJoiner, ReadSplitter
from demi.scheduler.strategies.shape import RunShape, StepKind
from demi.scheduler.strategies.wrappers import InputNumbers

PLAIN_RUN_INTERVAL = 4
"""Without a survey, one in so many runs has no interruption."""
EARLY_INPUT_INTERVAL = 4
"""In one of so many runs, inputs may reach a service before it has set its state."""
MAX_SKIPPED_OPPORTUNITIES = 64
"""Some runs interrupt an event loop only after up to so many opportunities. Fewer are likelier."""
SKIPPING_BLOCK_RUNS = 32
"""Of three blocks of so many seeds, two skip opportunities."""
_FAVOURED_TURNS = (1, 1)
"""Further tries for two events in the same turn, which is how a busy loop usually meets them."""


class LoopTactic(Enum):
    """The kind of disturbance in a run of event loops that arranges no meeting."""

    NONE = auto()
    BLIND = auto()
    """Interrupt steps wherever a second event happens to wait, which also reaches what no survey has."""
    BATCH = auto()
    """Fire the timers that have the same deadline in one turn."""
    DELAY = auto()
    """Delay a message until no other is left."""
    TIMEOUT = auto()
    """Delay a message until a timer has fired."""
    SPLIT = auto()
    """Let a library read a message in two parts."""
    JOIN = auto()
    """Let a library read two messages together."""
    SLOW_THREAD = auto()
    """Delay a ready thread until a timer has fired."""


_ROTATION = (
    *(LoopTactic.NONE, LoopTactic.BLIND, LoopTactic.TIMEOUT, LoopTactic.BATCH, LoopTactic.NONE),
    *(LoopTactic.SLOW_THREAD, LoopTactic.BLIND, LoopTactic.DELAY, LoopTactic.TIMEOUT),
    *(LoopTactic.JOIN, LoopTactic.SPLIT),
)


def max_delay(world: World, plan: FuzzPlan) -> float:
    """Return by how many seconds a search lets a timer overtake a message or a thread."""
    policy = parse_policy(world.capabilities.timers)
    is_free = policy.word == "free" or (plan.profile.race_timers and plan.strategy == "mixed")
    return MAX_DELAY_SECONDS if is_free else policy.horizon


class LoopTactician:
    """Adds one kind of disturbance, such as interruptions or a delay, to a run of event loops."""

    def __init__(
        self, world: World, plan: FuzzPlan, seed: int, shape: RunShape, numbers: InputNumbers
    ) -> None:
        self._world, self._plan, self._seed, self._shape = world, plan, seed, shape
        self._draws, self._numbers = Draws(seed, INTERRUPTION_STREAM), numbers
        self._max_delay = max_delay(world, plan)

    def wrap(self, strategy: Strategy, program: Program) -> Strategy:
        """Wrap a strategy in the tactic of the run that has this program."""
        strategy, late = self._add_tactic(strategy, program), self._shape.late_starters
        # An input that comes too early mostly fails at once, but a few runs try that, too.
        is_early = not self._seed % EARLY_INPUT_INTERVAL and not has_latency(self._seed)
        return StartAwaiter(strategy, late) if late and not is_early else strategy

    def _add_tactic(self, strategy: Strategy, program: Program) -> Strategy:
        """Wrap a strategy in the placing of faults, and in a meeting or another disturbance."""
        world, shape, seed = self._world, self._shape, self._seed
        if not shape.runs or self._plan.strategy != "mixed":
            return self._disturb_blindly(strategy)
        if any(map(is_drawn_fault, program.externals())):
            kinds = [kind for kind in shape.kinds if kind[0] <= Kind.TIMER]
            strategy = place_faults(strategy, world, shape, kinds, seed)
        rounds, position = divmod(rank_in_variant(seed), AIMING_PERIOD)
        other_runs = AIMING_PERIOD - AIMING_RUNS
        turn = rounds * other_runs + position
        if arranges_meeting(world, self._plan, seed):
            turn = rounds * AIMING_RUNS + position - other_runs
            if arranger := self._arrange_meeting(strategy, turn):
                return arranger
        return self._apply(strategy, *take_turn([*filter(self._has_targets, _ROTATION)], turn))

    def _disturb_blindly(self, strategy: Strategy) -> Strategy:
        """Wrap a strategy in interruptions or a slow thread, without knowing what its runs look like."""
        draws = self._draws
        if draws.below(PLAIN_RUN_INTERVAL):
            return self._interrupt_blindly(strategy)
        # Generated web requests are compared with sequential runs, in which no thread is late.
        can_be_slow = self._has_targets(LoopTactic.SLOW_THREAD) and not self._plan.profile.program
        if can_be_slow and draws.below(2):
            return ThreadDelayer(strategy, self._max_delay, draws, self._numbers)
        return strategy

    def _interrupt_blindly(self, strategy: Strategy) -> Strategy:
        """Wrap a strategy so that it interrupts a few steps for which a second event happens to wait."""
        draws, profile = self._draws, self._plan.profile
        budget = 1 + draws.below(profile.interruptions)
        is_late = self._seed // SKIPPING_BLOCK_RUNS % 3 != 0 and profile.program is None
        skip = int(MAX_SKIPPED_OPPORTUNITIES ** draws.unit()) if is_late else 0
        return LoopInterrupter(strategy, budget, draws, self._numbers, profile.interrupted, skip)

    def _has_targets(self, tactic: LoopTactic) -> bool:
        """Return whether the target has any step to which a tactic applies."""
        if tactic is LoopTactic.SLOW_THREAD:
            return self._world.capabilities.loop_threads and self._max_delay > 0
        if tactic is LoopTactic.BATCH:
            return any(one[0] == other[0] == Kind.TIMER for one, other in self._shape.meetings)
        return tactic in (LoopTactic.NONE, LoopTactic.BLIND) or bool(self._messages_for(tactic))

    def _messages_for(self, tactic: LoopTactic) -> list[StepKind]:
        """Return the kinds of messages to which a tactic applies."""
        if tactic in (LoopTactic.SPLIT, LoopTactic.JOIN):
            return [kind for kind, stats in self._shape.kinds.items() if stats.is_read_by_library]
        return [
            kind
            for kind, stats in self._shape.kinds.items()
            if kind[0] == Kind.DELIVER
            and (tactic is LoopTactic.DELAY or (stats.races_timer and self._max_delay))
        ]

    def _apply(self, strategy: Strategy, tactic: LoopTactic, turn: int) -> Strategy:
        """Wrap a strategy in the one that carries out a tactic, which has had `turn` runs before."""
        draws, numbers = self._draws, self._numbers
        if tactic is LoopTactic.NONE:
            return strategy
        if tactic is LoopTactic.BLIND:
            return self._interrupt_blindly(strategy)
        if tactic is LoopTactic.BATCH:
            return TimerBatcher(strategy, MAX_MEETINGS * MAX_BATCHED_TIMERS, draws, numbers)
        if tactic is LoopTactic.SLOW_THREAD:
            return ThreadDelayer(strategy, self._max_delay, draws, numbers)
        kind = pick_in_turn(self._messages_for(tactic), turn)
        anchor = draw_anchor(self._shape, kind, draws.below)
        if tactic is LoopTactic.SPLIT:
            return ReadSplitter(strategy, anchor, draws, numbers)
        if tactic is LoopTactic.JOIN:
            return ReadJoiner(strategy, anchor, draws, numbers)
        if tactic is LoopTactic.DELAY:
            return Delayer(strategy, anchor, 0.0, False, draws, numbers)
        overrides_policy = self._plan.profile.race_timers
        return Delayer(strategy, anchor, self._max_delay, overrides_policy, draws, numbers)

    def _arrange_meeting(self, strategy: Strategy, turn: int) -> Strategy | None:
        """Wrap a strategy so that it arranges the meeting whose turn it is; None if there is no meeting."""
        shape, only = self._shape, self._plan.profile.interrupted
        meetings = [
            meeting
            for meeting in shape.meetings
            if shape.turns_of(meeting.first) and only in ("", self._world.names[meeting.first[1]])
        ]
        if not meetings:
            return None
        must_cancel, turn = take_turn((True, True, False), turn)
        if must_cancel:
            meetings = [*filter(shape.may_cancel, meetings)] or meetings
        aims = [
            (meeting, after)
            for meeting in meetings
            for after in (*_FAVOURED_TURNS, *range(1, 1 + shape.turns_of(meeting.first)))
        ]
        meeting, after = pick_in_turn(aims, turn)
        policy = parse_policy(self._world.capabilities.timers)
        horizon = self._max_delay if policy.word == "free" else policy.horizon
        return MeetingArranger(
            strategy, meeting, after, shape, horizon, self._max_delay, self._draws, self._numbers
        )
