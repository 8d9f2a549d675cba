"""Replay a minimizer's candidates speculatively in worker processes.

Most candidates do not fail, so usually the whole list that a pass proposes is replayed (`engine.py`).
Each worker takes the next candidate. Results are consumed in order, and those after the first failing
candidate are discarded, so the number of workers affects only the time taken. Replays that are faster
than the hand-over stay in the main process.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from pickle import PickleError
from typing import NamedTuple

from demi.core.branching import shared_start_of
from demi.core.errors import DemiError
from demi.minimizer.model import ReplayAnswer, is_rejection, reason
from demi.minimizer.problem import Problem, failing_run, observed_states
from demi.scheduler.execute import Subject
from demi.scheduler.lenient import Lenient
from demi.scheduler.prefix_cache import Prefixes
from demi.scheduler.workers import Killed, RemoteError, Workers

SLOW_SECONDS = 0.05  # of a replay; others are not worth the hand-over
TICK_SECONDS = 0.05
UNSENT = (RemoteError, DemiError, PickleError, TypeError, AttributeError, ImportError, ValueError)
MASK = "_mask"  # a function of the target: each process has its own


class ReplayQuestion(NamedTuple):
    """A picklable description of one replay.

    Attributes:
        kind: The class of the strategy.
        fields: The strategy's attributes before it began.
        masked: Whether it also uses the target's mask.
    """

    kind: type[Lenient]
    fields: dict[str, object]
    masked: bool


Task = tuple[int, ReplayQuestion]
"""A replay question with its sequence number."""


class Replayers:
    """A pool of worker processes that replay upcoming candidates in advance."""

    def __init__(self, problem: Problem, workers: int) -> None:
        self._problem = problem
        self._count = workers
        self._subject = problem.subject
        self._slow = False
        self._workers: Workers[Task, ReplayAnswer] | None = None
        self._coming: Iterator[Lenient] = iter(())
        self._handed: deque[Task] = deque()  # those whose turn has not come
        self._answers: dict[int, ReplayAnswer | Killed] = {}
        self._number = 0

    def record_duration(self, seconds: float) -> None:
        """Record how long a replay took in the main process, which decides whether workers are used."""
        self._slow = seconds >= SLOW_SECONDS

    def expect(self, strategies: Iterator[Lenient]) -> None:
        """Announce the strategies that will be requested next, in order, so that workers can start
        on them.
        """
        if self._problem.subject is not self._subject:  # a smaller system
            self._subject = self._problem.subject
            self.close()
        self._coming = strategies
        self._handed.clear()
        self._answers.clear()

    def answer(self, strategy: Lenient) -> ReplayAnswer | None:
        """Return a worker's result for a strategy, or None if the caller must replay it itself."""
        if not self._slow or self._count < 2 or self._problem.subject is not self._subject:
            return None
        question = _question(strategy)
        if question is None:
            return None
        try:
            self._hand_out()
            if all(task[1] != question for task in self._handed):
                return None  # nobody expected it
            while self._handed[0][1] != question:
                self._answers.pop(self._handed.popleft()[0], None)
            number = self._handed[0][0]
            while number not in self._answers:
                self._problem.check_time()
                self._hand_out(TICK_SECONDS)
            self._handed.popleft()
            found = self._answers.pop(number)
        except UNSENT as error:
            # An error of the target is raised again, once this process makes that replay.
            self._problem.worker_error = f"{type(error).__name__}: {error}"
            self.close()
            self._count = 0
            return None
        return None if isinstance(found, Killed) else found

    def close(self) -> None:
        self._handed.clear()
        if self._workers is not None:
            self._workers.__exit__()
            self._workers = None

    def _hand_out(self, seconds: float = 0.0) -> None:
        """Collect results for up to `seconds`, then give each idle worker the next candidate."""
        if self._workers is None:
            self._workers = Workers(self._count, self._worker)
        if self._workers.tasks:
            waiting = {number for number, _ in self._handed}
            for (number, _), found in self._workers.answers(seconds):
                if number in waiting:
                    self._answers[number] = found
        while len(self._workers.tasks) < self._workers.slots:
            strategy = next(self._coming, None)
            if strategy is None:
                break
            question = _question(strategy)
            if question is not None:
                self._number += 1
                self._handed.append((self._number, question))
                self._workers.submit(self._handed[-1])

    def _worker(self) -> Callable[[Task], ReplayAnswer]:
        """Set up a worker's own copy of the system, and return its function for replaying a task."""
        subject = self._subject
        if subject.world.capabilities.how != "in process":  # Its processes are the coordinator's.
            start = shared_start_of(subject.world)
            subject = Subject(replace(subject.target, shared_start=start), subject.config)
        prefixes = Prefixes()

        def work(task: Task) -> ReplayAnswer:
            kind, fields, masked = task[1]
            strategy = object.__new__(kind)
            vars(strategy).update(fields, **{MASK: subject.target.mask if masked else None})
            try:
                run = failing_run(subject, strategy, self._problem.seed, prefixes, None)
                states = observed_states(subject.world)
            except Exception as error:
                if not is_rejection(error):
                    raise
                return ReplayAnswer(None, {}, reason(error), {})
            results = {name: vars(strategy)[name] for name in strategy.results}
            return ReplayAnswer(run, results, "", states)

        return work


def _question(strategy: Lenient) -> ReplayQuestion | None:
    """Describe a strategy for a worker, or return None if its fields do not determine its replay."""
    if not vars(type(strategy)).get("alone"):
        return None
    if hasattr(
        strategy, "session"
    ):  # It has run here, while the workers were busy or not yet wanted.
        return None
    fields = dict(vars(strategy))
    return ReplayQuestion(type(strategy), fields, fields.pop(MASK) is not None)
