"""Is there an order in which a service gives the answers that several clients have recorded?

The recording is cut where no request was under way.  Of each part, the requests at once are judged by a
`SerialJudge`, behind one order of all that came earlier; where a later part does not fit, the other
orders of the earlier ones are tried, as what they left behind may differ.  Requests that only read change
nothing for later ones, so their places among the others are not told apart.

Not here: reading recordings (`demi/importers/har.py`), who runs the service (a `SerialRun`).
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
    """A recorded request, which has its number among all under `at`, and its answer."""

    request: ServiceRequest
    answer: HttpResult


Requests = tuple[AnsweredRequest, ...]


@dataclass(frozen=True, slots=True)
class HistoryPart:
    """at_once: requests of which each overlaps another.  then: those that came alone after them."""

    at_once: Requests
    then: Requests


def parts_of(history: Sequence[AnsweredRequest]) -> list[HistoryPart]:
    """Cut where no request was under way.  The first part may begin with requests that came alone.

    history: in the order in which they were sent.
    """
    groups: list[list[AnsweredRequest]] = []
    until = 0
    for one in history:
        if not groups or 0 < until < one.answer.sent:
            groups.append([])
            until = one.answer.answered
        elif until:
            until = max(until, one.answer.answered) if one.answer.answered else 0
        groups[-1].append(one)
    parts: list[HistoryPart] = []
    for group in groups:
        if len(group) > 1 or not parts:
            alone = len(group) == 1
            parts.append(HistoryPart(() if alone else tuple(group), tuple(group) if alone else ()))
        else:
            parts[-1] = replace(parts[-1], then=(*parts[-1].then, *group))
    return parts


class HistoryLimit(Exception):
    """The answer would take more requests than were allowed."""


class UnsteadyService(Exception):
    """Equal requests in the same order get other answers, so nothing can be said."""


@dataclass(frozen=True, slots=True)
class HistoryFault:
    """No order gives what part `part` was answered.

    unheard: a request that the service answers otherwise in every order, and alone.  Then it has other data
    than when the recording began, or is another version: that is no race.
    """

    part: int
    why: SerialViolation
    unheard: AnsweredRequest | None = None


class _Repeating:
    """Serial runs in which each request can name things by what any earlier answer made up.

    requests_max: how many may be sent in all.
    """

    def __init__(self, run: SerialRun, requests_max: int) -> None:
        self._run, self._left = run, requests_max
        self._known: dict[tuple[tuple[int, ...], int], tuple[HttpResult, ...]] = {}

    def __call__(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        asked = (*program.first, *(program.at_once[at] for at in order), *program.then)
        key = tuple(one["at"] for one in asked), how
        if key not in self._known:
            self._left -= len(asked)
            if self._left < 0:
                raise HistoryLimit
            self._known[key] = self._run(Scenario(asked, ()), (), how).first
        answers = self._known[key]
        first, last = len(program.first), len(program.first) + len(order)
        at_once: list[HttpResult | None] = [None] * len(program.at_once)
        for at, answer in zip(order, answers[first:last], strict=True):
            at_once[at] = answer
        return ServiceRun(answers[:first], tuple(at_once), answers[last:])


class HistoryJudge:
    """Asks serial runs of a service whether they explain a recording.

    run: makes them.  requests_max: how many requests they may send in all.
    """

    def __init__(self, run: SerialRun, requests_max: int) -> None:
        self._run = _Repeating(run, requests_max)
        self._judge = SerialChecker(self._run)

    def explain(self, parts: Sequence[HistoryPart]) -> HistoryFault | None:
        """None where some order of all requests gives the recorded answers; else where none does.

        Raises HistoryLimit, and UnsteadyService where nothing can be said.  A part has at most
        `AT_ONCE_MAX` requests at once.
        """
        assert all(len(part.at_once) <= AT_ONCE_MAX for part in parts)
        worst: tuple[int, Requests, SerialViolation] | None = None
        ways: list[Iterator[Requests]] = [iter([()])]  # for each part, orders of all before it
        while ways:
            at, before = len(ways) - 1, next(ways[-1], None)
            if before is None:
                ways.pop()
                continue
            why = self._asked(before, parts[at].at_once, parts[at].then)
            if why is not None:
                if worst is None or at > worst[0]:
                    worst = at, before, why
            elif at + 1 == len(parts):
                return None
            else:
                ways.append(self._ways(before, parts[at]))
        assert worst is not None  # a way that ends has raised, or has a part that does not fit
        at, before, why = worst
        return HistoryFault(at, why, self._unheard(before, parts[at]))

    def _ways(self, before: Requests, part: HistoryPart) -> Iterator[Requests]:
        """Orders of a part that explain it, one for each order of the requests that may change something."""
        if not part.at_once:
            yield (*before, *part.then)
            return
        known = set()
        for order in _orders(part.at_once):
            changes = tuple(
                one.request["at"] for one in order if one.request["method"] not in READS
            )
            whole = (*before, *order, *part.then)
            if changes not in known and self._asked(whole, (), ()) is None:
                known.add(changes)
                yield whole
        if not known:  # it was explained, but by nothing that can be repeated
            raise UnsteadyService

    def _unheard(self, before: Requests, part: HistoryPart) -> AnsweredRequest | None:
        program, seen = _program(before, part.at_once, part.then)
        statuses: dict[int, set[int]] = {}
        for order in [(), *possible_orders(seen, ())]:
            run = self._run(program, order, PLAIN)
            for one, answer in zip(
                (*part.at_once, *part.then), (*run.at_once, *run.then), strict=True
            ):
                if answer is not None:
                    statuses.setdefault(one.request["at"], set()).add(answer.status)
        return next(
            (
                one
                for one in (*part.at_once, *part.then)
                if one.answer.status < SERVER_ERROR
                and one.answer.status not in statuses[one.request["at"]]
            ),
            None,
        )

    def _asked(self, first: Requests, at_once: Requests, then: Requests) -> SerialViolation | None:
        why = self._judge.explain(*_program(first, at_once, then))
        if why is None and self._judge.unsteady:
            raise UnsteadyService
        return why


def _program(*parts: Requests) -> tuple[Scenario, ServiceRun]:
    first, at_once, then = (tuple(one.request for one in part) for part in parts)
    told = [tuple(one.answer for one in part) for part in parts]
    return Scenario(first, at_once, then), ServiceRun(told[0], told[1], told[2])


def _orders(at_once: Requests) -> Iterator[Requests]:
    """Those that respect real time; then those without requests that were refused."""
    _, seen = _program((), at_once, ())
    refused = [at for at, one in enumerate(at_once) if one.answer.status in REFUSALS]
    for count in range(len(refused) + 1):
        for out in combinations(refused, count):
            for order in possible_orders(seen, out):
                yield tuple(at_once[at] for at in order)
