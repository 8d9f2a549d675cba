"""Fill the record of an exploration from a few of the orders that it has covered.

The exploring algorithms jump between states, so there is no run to observe. Mostly the default schedule
alone shows that the inputs test something. Only if it does not, random orders follow.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from demi.core.events import FIRST_EXTERNAL, Event, External, Kind, Program
from demi.core.exercise import MIN_RUNS_FOR_VERDICT, Exercise
from demi.core.world import Step, World, due_of
from demi.fuzzer.diagnostics import ActivityWatch
from demi.fuzzer.goals import goal_of
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.outcome import ExitReason, Observer, Outcome
from demi.scheduler.record import Taken
from demi.scheduler.session import Session
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.deviate import OrdinaryOrder

MAX_CHEAP_SAMPLES = 200
"""For a system inside demi's process. Enough to make it unlikely that a short order is missed."""


def sample_orders(
    subject: Subject,
    prefix: Sequence[Taken],
    program: Program,
    seed: int,
    depth: int,
    step_limit: int = 0,
) -> Exercise:
    """Run some orders of a program after a fixed prefix, until they leave no doubt, and return their record.

    Args:
        depth: The length of the longest run of the exploration.
        step_limit: The bound on steps, if it has cut off every run of the exploration.
    """
    world = subject.world
    steps = max(depth, subject.target.profile(subject.config).steps)
    externals = [*(item for item in prefix if isinstance(item, External)), *program.externals()]
    record = Exercise(is_systematic=True, goals=set(filter(None, map(goal_of, externals))))
    is_cheap = world.capabilities.how == "in process"
    ends = set()
    for number in range(MAX_CHEAP_SAMPLES if is_cheap else MIN_RUNS_FOR_VERDICT):
        watch = ActivityWatch(subject, program, number)
        outcome = _run(subject, prefix, program, seed, number, step_limit or steps, watch)
        record.add(watch.ended())
        ends.add(outcome.reason)
        record.step_limit = step_limit if ends == {ExitReason.STEPS} else 0
        if record.doubt is None:
            break
    return record


def _run(
    subject: Subject,
    prefix: Sequence[Taken],
    program: Program,
    seed: int,
    number: int,
    steps: int,
    observer: Observer | None,
) -> Outcome:
    """Execute one order without invariants, which the exploration has checked already."""
    strategy = _Order(prefix, program, Draws(number) if number else None)
    session = Session(subject.world, (), seed)
    return execute(
        subject, strategy, seed, steps=len(prefix) + steps, observer=observer, session=session
    )


class _Order:
    """A strategy that takes a prefix, offers all inputs, and goes on at random or in the default schedule."""

    name = "sample"
    offers = True

    def __init__(self, prefix: Sequence[Taken], program: Program, draws: Draws | None) -> None:
        self._prefix = Scripted(prefix)
        self._draws = draws
        self._waiting = [*program.externals()]

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start at the first event of the prefix."""
        self._world, self._order = world, OrdinaryOrder(world, boot)
        return self._prefix.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the next event, or None if there is none."""
        if last is not None:
            self._order.note(last)
        if self._prefix.left:
            return self._prefix.choose(enabled, last)
        if self._waiting:
            self._world.offer(self._waiting)
            enabled = self._world.enabled()
            self._waiting = []
        if self._draws is not None:
            return self._draws.choice(enabled) if enabled else None
        timers = bisect_left(enabled, (int(Kind.TIMER),))
        externals = bisect_left(enabled, (FIRST_EXTERNAL,))
        ready = [timer for timer in enabled[timers:externals] if not due_of(self._world, timer)]
        # An input comes when the system has nothing left to do but to wait for its timers.
        event = self._order.first(enabled[:timers], ready if self._world.capabilities.turns else ())
        event = event or min(enabled[externals:], key=lambda offered: offered[2], default=None)
        return event or self._order.first((), enabled[timers:externals])

    def draw(self, kind: str, bound: int) -> int:
        """Return 0, as an exploration does."""
        return 0
