"""The processes of the engine: replays that are begun before their turn.

Most candidates do not fail, so what a pass asks for is a list of which usually all are replayed
(`engine.py`).  Each process replays the next of the list; an answer is used when its question comes, and
those behind the first that fails are thrown away.  So the number of processes changes nothing but the time.

Not here: replays that take less time than the hand-over, which the minimizer makes itself.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from pickle import PickleError
from typing import Any, NamedTuple

from demi.core.branching import shared_start_of
from demi.core.errors import DemiError
from demi.minimizer.model import ReplayAnswer, reason, rejects
from demi.minimizer.problem import Problem, failing_run, shown_by
from demi.scheduler.execute import Subject
from demi.scheduler.lenient import Lenient
from demi.scheduler.prefix_cache import Prefixes
from demi.scheduler.workers import Killed, RemoteError, Workers

SLOW_SECONDS = 0.05  # of a replay; others are not worth the hand-over
TICK_SECONDS = 0.05
UNSENT = (RemoteError, DemiError, PickleError, TypeError, AttributeError, ImportError, ValueError)
MASK = "_mask"  # a function of the target: each process has its own


class ReplayQuestion(NamedTuple):
    """What decides a replay.  fields: of the strategy before it began.  masked: has it a mask besides?"""

    kind: type[Lenient]
    fields: dict[str, Any]
    masked: bool


Task = tuple[int, ReplayQuestion]
"""A question with its number."""


class Replayers:
    """See the module."""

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

    def took(self, seconds: float) -> None:
        """The minimizer has made a replay itself."""
        self._slow = seconds >= SLOW_SECONDS

    def expect(self, strategies: Iterator[Lenient]) -> None:
        """These will be asked for in this order, unless one of them fails; some may be left out."""
        if self._problem.subject is not self._subject:  # a smaller system
            self._subject = self._problem.subject
            self.close()
        self._coming = strategies
        self._handed.clear()
        self._answers.clear()

    def answer(self, strategy: Lenient) -> ReplayAnswer | None:
        """The replay of a strategy that has not begun; None: the minimizer has to make it."""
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
        except UNSENT:  # or an error that belongs to a later question, where it is raised again
            self.close()
            self._count = 0
            return None
        return None if isinstance(found, Killed) else found

    def close(self) -> None:
        """End all processes."""
        self._handed.clear()
        if self._workers is not None:
            self._workers.__exit__()
            self._workers = None

    def _hand_out(self, seconds: float = 0.0) -> None:
        """Take the answers of so many seconds; each worker gets the next question."""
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
        """In a worker: its own system, and how it replays."""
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
                states = shown_by(subject.world)
            except Exception as error:
                if not rejects(error):
                    raise
                return ReplayAnswer(None, {}, reason(error), {})
            results = {name: vars(strategy)[name] for name in strategy.results}
            return ReplayAnswer(run, results, "", states)

        return work


def _question(strategy: Lenient) -> ReplayQuestion | None:
    """None for a strategy whose replay depends on more than its fields."""
    if not vars(type(strategy)).get("alone"):
        return None
    fields = dict(vars(strategy))
    return ReplayQuestion(type(strategy), fields, fields.pop(MASK) is not None)
