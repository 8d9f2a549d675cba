"""Record a minimized run from a cold start, and watch the code of its servers while doing so."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from demi.core.branching import starting_cold
from demi.core.errors import DemiError
from demi.core.events import Event
from demi.core.locations import CodeWatch, LineQuery, SupportsCodeWatch, Suspension
from demi.core.world import Step, supports
from demi.minimizer.problem import Problem
from demi.scheduler.execute import Recording, execute
from demi.scheduler.outcome import Observers
from demi.scheduler.replay import StrictReplay
from demi.trace.model import Trace

WAIT_SAMPLES = 0.7, 0.85
"""A wait must also be seen at these shares of the steps after the last fault."""


class WatchedRecording(Recording):
    """A recording that watches the servers from the position `start` on.

    Attributes:
        found: The lines and stacks of each step, by its position.
        waits: For a hang, where the servers keep waiting until the end.
        limits: What would reveal more of their code.
    """

    def __init__(
        self, problem: Problem, query: LineQuery, start: int, writing: Collection[int]
    ) -> None:
        """`writing` are the positions of steps whose writes are located, even without an unusual line."""
        super().__init__(problem.subject)
        self._problem = problem
        self._query = query
        self._start = start
        self._writing = writing
        self._watch: CodeWatch | None = None
        self._position = 0
        self._is_hang = problem.best.violation.detail.is_hang
        calm = max(problem.best.chosen or (0,))
        end = len(problem.best.plan)
        self._sampled = {int(calm + share * (end - calm)) for share in WAIT_SAMPLES}
        self._samples: list[list[Suspension]] = []
        self.found: dict[int, Sequence[Suspension]] = {}
        self.waits: Sequence[Suspension] = ()
        self.limits: Sequence[str] = ()

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        world = self._subject.world
        if self._position == self._start and supports(world, SupportsCodeWatch):
            self._watch = world.watch_code(self._query)
        if self._watch is not None:
            self._watch.begin_step(event, self._position in self._writing)
        super().before(event, enabled)

    def after(self, step: Step) -> None:
        super().after(step)
        if self._watch is not None and (found := self._watch.take_stacks()):
            self.found[self._position] = found
        if self._watch is not None and self._is_hang and self._position in self._sampled:
            self._samples.append(self._watch.read_waits())
        self._position += 1

    def repeat(self, unwatched: Trace) -> Trace | None:
        """Replay the best run's trace strictly. Return it with locations, or None if the run differs."""
        problem = self._problem
        follower = StrictReplay(unwatched, problem.subject.world, len(unwatched), exact=True)
        try:
            with starting_cold(problem.subject.world):
                outcome = execute(
                    problem.subject, follower, problem.seed, observer=Observers(follower, self)
                )
        except DemiError:
            return None
        if self._watch is not None:
            waits = self._watch.read_waits() if self._is_hang else []
            self.waits = [wait for wait in waits if all(wait in seen for seen in self._samples)]
            self.limits = self._watch.list_limits()
        trace = self.trace(outcome, problem.seed, unwatched.header.strategy)
        is_same = follower.divergence is None and trace.violation == problem.best.violation
        return trace if is_same else None
