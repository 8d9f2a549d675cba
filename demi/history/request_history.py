"""Check whether some sequential order of recorded HTTP requests gives the recorded responses.

The recording is split wherever no request was in progress. The concurrent requests of each part are
checked by a `SerialChecker`, after one valid order of all earlier parts. If a later part does not
fit, other orders of the earlier ones are tried, because they may leave a different state behind.
Read-only requests do not affect later ones, so orders that differ only in their positions count as
one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import combinations

from demi.history.serial import PLAIN, HttpResult, Scenario, SerialRun, ServiceRequest, ServiceRun
from demi.history.serial_checker import REFUSALS, SerialChecker
from demi.history.serial_report import SerialViolation
from demi.history.serial_runs import AT_ONCE_MAX, possible_orders

SERVER_ERROR = 500
READS = ("GET", "HEAD", "OPTIONS")


@dataclass(frozen=True, slots=True)
class AnsweredRequest:
    """A recorded request and its response. `request["at"]` is its position in the recording."""

    request: ServiceRequest
    answer: HttpResult


Requests = tuple[AnsweredRequest, ...]


@dataclass(frozen=True, slots=True)
class HistoryPart:
    """A group of overlapping requests (`at_once`), and the sequential requests that follow it (`then`)."""

    at_once: Requests
    then: Requests


def parts_of(history: Sequence[AnsweredRequest]) -> list[HistoryPart]:
    """Split a history, sorted by sending time, wherever no request was in progress.

    The first part has no concurrent requests if the history starts sequentially.
    """
    groups: list[list[AnsweredRequest]] = []
    until = 0
    for recorded in history:
        if not groups or 0 < until < recorded.answer.sent:
            groups.append([])
            until = recorded.answer.answered
        elif until:
            until = max(until, recorded.answer.answered) if recorded.answer.answered else 0
        groups[-1].append(recorded)
    parts: list[HistoryPart] = []
    for group in groups:
        if len(group) > 1 or not parts:
            alone = len(group) == 1
            parts.append(HistoryPart(() if alone else tuple(group), tuple(group) if alone else ()))
        else:
            parts[-1] = replace(parts[-1], then=(*parts[-1].then, *group))
    return parts


class HistoryLimit(Exception):
    """Checking the history would take more requests than were allowed."""


class UnsteadyService(Exception):
    """The service responds differently to the same sequence of requests, so nothing can be concluded."""


@dataclass(frozen=True, slots=True)
class HistoryFault:
    """A part of the history whose responses no order explains.

    Attributes:
        part: The index of that part.
        why: The checker's explanation.
        unheard: A request whose recorded status the service never returns, in any order. This is
            not a race: the service has other data than when it was recorded, or is another version.
    """

    part: int
    why: SerialViolation
    unheard: AnsweredRequest | None = None


class _CachedSequentialRuns:
    """Runs and caches whole sequences, so that a request can use values from any earlier response.

    Raises HistoryLimit once more than `requests_max` requests would have been sent.
    """

    def __init__(self, run: SerialRun, requests_max: int) -> None:
        """Wrap a function that makes sequential runs, with a budget of `requests_max` requests."""
        self._run = run
        self._left = requests_max
        self._known: dict[tuple[tuple[int, ...], int], tuple[HttpResult, ...]] = {}

    def __call__(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        """Run a scenario sequentially in the given order, or take the result from the cache."""
        requests = (*program.first, *(program.at_once[index] for index in order), *program.then)
        key = tuple(recorded["at"] for recorded in requests), how
        if key not in self._known:
            self._left -= len(requests)
            if self._left < 0:
                raise HistoryLimit
            self._known[key] = self._run(Scenario(requests, ()), (), how).first
        answers = self._known[key]
        first = len(program.first)
        last = len(program.first) + len(order)
        at_once: list[HttpResult | None] = [None] * len(program.at_once)
        for index, answer in zip(order, answers[first:last], strict=True):
            at_once[index] = answer
        return ServiceRun(answers[:first], tuple(at_once), answers[last:])


class HistoryJudge:
    """Checks a recording against sequential runs of the service, sending at most `requests_max` requests."""

    def __init__(self, run: SerialRun, requests_max: int) -> None:
        """Create a checker whose sequential runs send at most `requests_max` requests in total."""
        self._run = _CachedSequentialRuns(run, requests_max)
        self._judge = SerialChecker(self._run)

    def explain(self, parts: Sequence[HistoryPart]) -> HistoryFault | None:
        """Return None if some order of all requests gives the recorded responses, or else the failing part.

        A part may have at most `AT_ONCE_MAX` concurrent requests. Raises HistoryLimit or
        UnsteadyService if the question cannot be decided.
        """
        assert all(len(part.at_once) <= AT_ONCE_MAX for part in parts)
        worst: tuple[int, Requests, SerialViolation] | None = None
        prefixes: list[Iterator[Requests]] = [
            iter([()])
        ]  # for each part, the orders of the earlier ones
        while prefixes:
            index = len(prefixes) - 1
            before = next(prefixes[-1], None)
            if before is None:
                prefixes.pop()
                continue
            why = self._check(before, parts[index].at_once, parts[index].then)
            if why is not None:
                if worst is None or index > worst[0]:
                    worst = index, before, why
            elif index + 1 == len(parts):
                return None
            else:
                prefixes.append(self._valid_orders(before, parts[index]))
        assert worst is not None  # the search only backtracks after a part did not fit
        index, before, why = worst
        return HistoryFault(index, why, self._find_unreproducible(before, parts[index]))

    def _valid_orders(self, before: Requests, part: HistoryPart) -> Iterator[Requests]:
        """Yield the orders that explain a part, one for each order of its writing requests."""
        if not part.at_once:
            yield (*before, *part.then)
            return
        known = set()
        for order in _candidate_orders(part.at_once):
            changes = tuple(
                recorded.request["at"]
                for recorded in order
                if recorded.request["method"] not in READS
            )
            whole = (*before, *order, *part.then)
            if changes not in known and self._check(whole, (), ()) is None:
                known.add(changes)
                yield whole
        if not known:  # the order that explained it could not be reproduced
            raise UnsteadyService

    def _find_unreproducible(self, before: Requests, part: HistoryPart) -> AnsweredRequest | None:
        """Return a recorded request whose status no order reproduces, or None."""
        program, seen = _as_scenario(before, part.at_once, part.then)
        statuses: dict[int, set[int]] = {}
        for order in [(), *possible_orders(seen, ())]:
            run = self._run(program, order, PLAIN)
            for recorded, answer in zip(
                (*part.at_once, *part.then), (*run.at_once, *run.then), strict=True
            ):
                if answer is not None:
                    statuses.setdefault(recorded.request["at"], set()).add(answer.status)
        return next(
            (
                recorded
                for recorded in (*part.at_once, *part.then)
                if recorded.answer.status < SERVER_ERROR
                and recorded.answer.status not in statuses[recorded.request["at"]]
            ),
            None,
        )

    def _check(self, first: Requests, at_once: Requests, then: Requests) -> SerialViolation | None:
        """Return why no order explains these requests, or None. Raises UnsteadyService."""
        why = self._judge.explain(*_as_scenario(first, at_once, then))
        if why is None and self._judge.unsteady:
            raise UnsteadyService
        return why


def _as_scenario(*parts: Requests) -> tuple[Scenario, ServiceRun]:
    """Convert the setup, concurrent and final recorded requests to a scenario and its outcome."""
    first, at_once, then = (tuple(recorded.request for recorded in part) for part in parts)
    responses = [tuple(recorded.answer for recorded in part) for part in parts]
    return Scenario(first, at_once, then), ServiceRun(responses[0], responses[1], responses[2])


def _candidate_orders(at_once: Requests) -> Iterator[Requests]:
    """Yield the orders that respect real time, and then those that also omit refused requests."""
    _, seen = _as_scenario((), at_once, ())
    refused = [
        index for index, recorded in enumerate(at_once) if recorded.answer.status in REFUSALS
    ]
    for count in range(len(refused) + 1):
        for out in combinations(refused, count):
            for order in possible_orders(seen, out):
                yield tuple(at_once[index] for index in order)
