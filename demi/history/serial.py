"""Is what a service answered to requests at once what some order of them, one after the other, gives?

A service is its own specification.  Line-Up (Burckhardt, Dern, Musuvathi, Tan, PLDI 2010)
asks this of classes: each answer, and what reads say afterwards, must be those of one serial run of the same
requests, in which nothing comes before what it was answered after (linearizability, Herlihy and Wing 1990).

Serial runs are made when they are asked for, the likeliest order first, and kept.  What differs between two
orders without being a defect:

- *generated values* (tokens, times, uuids): the places where two equal serial runs with other seeds and dates
  differ.  Numbers and times there say nothing; texts are names, and must correspond one to one.
- *numbers of rows*, in fields that are called so: names, each kind of thing with its own.
- *the order of a list*.
- *a refused request* (409, 429, 503, ...): it may have done nothing.
- *the answer to a DELETE*: that something is deleted, or that it is gone.

Nothing is said where the service is no specification: equal serial runs give other statuses, or the
comparison has too many ways.  Not here: who runs the service (a `SerialRun`), what is asked (`demi/imports`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, permutations
from typing import Any, ClassVar, NamedTuple

from demi.core.invariant import Detail, View, as_columns

ServiceRequest = Mapping[str, Any]
"""`operation` (`POST /items/{id}/buy`), `method`, `path`, and where it has them `body`, `form`, `auth`."""

PLAIN, BACK_TO_BACK = 0, -1
"""How a serial run is made; numbers from 1 on: as the plain one, with another seed and some days later.

Hurried: each request is sent as soon as the one before is answered, and not when the service is at rest."""
OTHERS = (1, 2)  # equal runs but for seed and date, from which is learnt what is generated
AT_ONCE_MAX = 5  # requests at once whose orders are searched: 120 serial runs at most
TRIES_MAX = 50_000  # values that are compared for one order; more is an answer with too many ways
REFUSALS = (409, 423, 425, 429, 503)  # statuses that say: nothing was done, try again
_TIME = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)?)?")
_NUMBERED = re.compile(r"(^|_)(id|pk)s?$|[a-z]I[dD]$")
_LINK = re.compile(r"(https?://[^/\s]+)?(/[\w.~%-]*)+(\?\S*)?")


@dataclass(frozen=True, slots=True)
class Scenario:
    """What clients ask.  first: one after the other.  at_once: each by a client of its own.  then: reads."""

    first: tuple[ServiceRequest, ...]
    at_once: tuple[ServiceRequest, ...]
    then: tuple[ServiceRequest, ...] = ()

    def as_data(self) -> dict[str, Any]:
        """For JSON."""
        return {name: [dict(one) for one in getattr(self, name)] for name in self.__slots__}

    @classmethod
    def of(cls, data: Mapping[str, Any]) -> Scenario:
        """The inverse of `as_data`."""
        return cls(*(tuple(data.get(name, ())) for name in cls.__slots__))


@dataclass(frozen=True, slots=True)
class HttpResult:
    """What one request was answered, or what a table has (status 200, the rows as body).

    operation: of the request, or `table NAME`.  body: JSON, or a text.  sent, answered: moments of any
    counter that grows; answered 0, with status 0: never.  asked: the request as it was sent, for people.
    """

    operation: str
    status: int
    body: Any = None
    sent: int = 0
    answered: int = 0
    asked: str = ""


@dataclass(frozen=True, slots=True)
class ServiceRun:
    """The answers to a `RequestProgram`.

    at_once: by position in the program, None for a request that was left out.  then: to the reads, and then
    what the tables have; of a run that has none of either, only the answers are judged.
    """

    first: tuple[HttpResult, ...]
    at_once: tuple[HttpResult | None, ...]
    then: tuple[HttpResult, ...]

    def as_data(self) -> list[Any]:
        """For JSON."""
        return [[_fields(one) for one in getattr(self, name)] for name in self.__slots__]

    @classmethod
    def of(cls, data: Sequence[Any]) -> ServiceRun:
        """The inverse of `as_data`."""
        first, at_once, then = ([one and HttpResult(*one) for one in part] for part in data)
        return cls(tuple(first), tuple(at_once), tuple(then))


def _fields(answer: HttpResult | None) -> list[Any] | None:
    return None if answer is None else [getattr(answer, name) for name in answer.__slots__]


SerialRun = Callable[[Scenario, tuple[int, ...], int], ServiceRun]
"""run(program, order, how): the first requests, those at once at these positions one after the other, and the
reads, of a service that begins anew.  how: see `PLAIN`."""


class OrderMismatch(NamedTuple):
    """Why an order does not explain a run.

    seen, serial: the first answers that differ, None where there is none.  in_state: they are no answers to
    requests at once, but what is found then.  depth: how many answers did not.
    """

    order: tuple[int, ...]
    seen: HttpResult | None
    serial: HttpResult | None
    in_state: bool
    depth: int


STATE, ERROR, ANSWERS = "wrong state", "error", "answers"


@dataclass(frozen=True, slots=True)
class SerialViolation:
    """No order gives what was seen.  why: the first difference of each order, the nearest miss first."""

    program: Scenario
    seen: ServiceRun
    why: tuple[OrderMismatch, ...]
    kind: str

    @property
    def key(self) -> str:
        """What tells it from other defects of the service: its kind and the operations at once."""
        return (
            f"{self.kind}: {' + '.join(sorted({one['operation'] for one in self.program.at_once}))}"
        )

    @property
    def text(self) -> str:
        """One line."""
        told = [one for one in self.seen.at_once if one is not None]
        if self.kind == ERROR:
            worst = max(told, key=_badness)
            said = f"is answered {worst.status} only" if worst.status else "gets no answer"
            return f"{worst.operation} {said} beside another request"
        if self.kind == STATE:
            return "what is there afterwards comes from no order of the requests"
        return "no order of the requests gives these answers"

    def lines(self, width: int = 0) -> list[str]:
        """The rows as lines; see `as_columns`."""
        return as_columns(self.rows, width)

    @property
    def rows(self) -> list[tuple[str, str, str]]:
        """What came first, at once and then, and what orders give instead."""
        rows = [("first", *_told(one)) for one in self.seen.first]
        rows += [("at once", *_told(one)) for one in self.seen.at_once if one is not None]
        shown = next((one for one in self.why if one.in_state == (self.kind == STATE)), self.why[0])
        if shown.in_state and shown.seen is not None:
            asked, _ = _told(shown.seen)
            rows.append(("then", asked, _said(shown.seen, shown.serial)))
        asked_at_once = self.program.at_once
        two = len(asked_at_once) == len({one["operation"] for one in asked_at_once}) == 2
        orders: dict[tuple[str, str], str] = {}  # what is found instead -> after which order
        for one in self.why:
            if one.serial is not None and one.depth == self.why[0].depth:
                told = _told(one.serial)[0], _said(one.serial, one.seen)
                names = (asked_at_once[at]["operation"] for at in one.order)
                orders.setdefault(told, ", then ".join(names))
        for (asked, answer), order in list(orders.items())[: ORDERS_SHOWN if two else 1]:
            rows.append(("but", asked, answer))
            if two and len(orders) > 1:
                rows.append(("", f"after {order}", ""))
        return [(word, asked[:TEXT_MAX], told[:TEXT_MAX]) for word, asked, told in rows]


TEXT_MAX = 500  # characters of a request or an answer that a trace tells of
ORDERS_SHOWN = 2  # two requests have no more


def _badness(answer: HttpResult) -> int:
    return answer.status or 1000


def _is_error(answer: HttpResult | None) -> bool:
    return answer is not None and not 0 < answer.status < 500


def _told(answer: HttpResult) -> tuple[str, str]:
    """The request and its answer, for people."""
    return answer.asked or answer.operation, _said(answer, None)


def _said(answer: HttpResult, other: HttpResult | None) -> str:
    """An answer, without the parts that another one has as well."""
    body = answer.body
    if other is not None and other.status == answer.status:
        body = _unlike(body, other.body)
    said = (
        ""
        if body is None
        else " ".join((body if isinstance(body, str) else json.dumps(body)).split())
    )
    if answer.operation.startswith(TABLE):
        return said
    return f"{answer.status} {said}".rstrip() if answer.status else "no answer"


def _unlike(one: Any, other: Any) -> Any:
    """The rows and fields that differ; all of it where none does."""
    if isinstance(one, dict) and isinstance(other, dict):
        differ = {
            name: _unlike(value, other.get(name))
            for name, value in one.items()
            if value != other.get(name)
        }
        return differ or one
    if isinstance(one, list) and isinstance(other, list):
        new = [value for value in one if value not in other]
        old = [value for value in other if value not in one]
        if len(new) == len(old) == 1:
            return _unlike(new[0], old[0])
        return new or one
    return one


TABLE = "table "
"""How the operation of what a table has begins."""


class SerialChecker:
    """Asks serial runs of a service what a run may give.

    run: makes them; each is made once.  known: what `evidence` of an earlier judge said, which then needs no
    runs.  runs: made so far.  unsteady: programs about which nothing can be said, as equal serial runs of
    them gave other statuses.
    """

    def __init__(self, run: SerialRun | None, known: Mapping[str, Any] | None = None) -> None:
        self.run = run
        self._known: dict[str, dict[str, ServiceRun]] = {}
        self._generated: dict[str, set[str]] = {}
        for program, runs in (known or {}).items():
            self._known[program] = {how: ServiceRun.of(data) for how, data in runs.items()}
        self.runs = 0
        self.unsteady: set[str] = set()

    def knows_nothing(self, program: Scenario) -> bool:
        """Is it one about which nothing can be said?"""
        return program_key(program) in self.unsteady

    def explain(self, program: Scenario, seen: ServiceRun) -> SerialViolation | None:
        """None where some order gives what was seen, or nothing can be said; else why none does."""
        key = program_key(program)
        if key in self.unsteady or len(program.at_once) > AT_ONCE_MAX:
            return None
        why = self._search(program, seen, ())
        while why:  # only now is it worth to learn of each order what is generated in it
            learnt = self._learn(program, {one.order for one in why})
            if learnt is None:
                self.unsteady.add(key)
                return None
            if not learnt:
                break
            why = self._search(program, seen, ())
        if why is None or self._hurried(program, seen) or self._refused(program, seen):
            return None
        why.sort(key=lambda one: -one.depth)
        return SerialViolation(program, seen, tuple(why), self._kind(program, seen, why))

    def _kind(self, program: Scenario, seen: ServiceRun, why: Sequence[OrderMismatch]) -> str:
        """What is worst: an error that no order gives, a wrong state, or answers that exclude each other."""
        serial = [self.serial(program, one.order, PLAIN) for one in why]
        for at, one in enumerate(seen.at_once):
            if _is_error(one) and not any(_is_error(run.at_once[at]) for run in serial):
                return ERROR
        return STATE if any(one.in_state for one in why) else ANSWERS

    def evidence(self, program: Scenario) -> dict[str, Any]:
        """The serial runs of a program so far, for JSON; a judge that knows them needs no more."""
        key = program_key(program)
        return {key: {how: one.as_data() for how, one in self._known.get(key, {}).items()}}

    # ---- serial runs

    def serial(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        """The serial run of a program in that order, which is made once."""
        runs = self._known.setdefault(program_key(program), {})
        name = f"{','.join(map(str, order))}/{how}"
        if name not in runs:
            if self.run is None:
                raise KeyError(f"no serial run {name}")
            runs[name] = self.run(program, order, how)
            self.runs += 1
        return runs[name]

    def _learn(self, program: Scenario, orders: Iterable[tuple[int, ...]]) -> bool | None:
        """Look for generated values in these orders: were there more?  None: statuses differ as well."""
        places = self._generated.setdefault(program_key(program), set())
        before = len(places)
        for order in sorted(orders):
            plain = self.serial(program, order, PLAIN)
            for how in OTHERS:
                other = self.serial(program, order, how)
                for one, same in _pairs(plain, other, order):
                    if one is None or same is None or one.status != same.status:
                        return None
                    _differences(one.body, same.body, one.operation, places)
        return len(places) > before

    # ---- orders

    def _search(
        self, program: Scenario, seen: ServiceRun, out: Sequence[int], how: int = PLAIN
    ) -> list[OrderMismatch] | None:
        """None if an order without the requests `out` explains the run; else why each does not."""
        generated = self._generated.setdefault(program_key(program), set())
        wrong: list[tuple[int, ...]] = []  # how orders begin that differ before their end
        why = []
        for order in possible_orders(seen, out):
            if any(order[: len(one)] == one for one in wrong):
                continue
            gave = self.serial(program, order, how)
            match = _Match(generated)
            for at, (one, other) in enumerate(_pairs(seen, gave, order)):
                if one is None and other is None:
                    continue
                if one is None or other is None or not match.also(one, other):
                    asked = at - len(seen.first)
                    in_state = asked >= len(order)
                    why.append(OrderMismatch(order, one, other, in_state, at))
                    if not in_state:
                        wrong.append(order[: max(0, asked) + 1])
                    break
            else:
                return None
        return why

    def _hurried(self, program: Scenario, seen: ServiceRun) -> bool:
        """Does it fit where work that goes on behind an answer is overtaken by the next request?"""
        return self._search(program, seen, (), BACK_TO_BACK) is None

    def _refused(self, program: Scenario, seen: ServiceRun) -> bool:
        """Does it fit if requests that were refused have done nothing?"""
        refused = [i for i, one in enumerate(seen.at_once) if one and one.status in REFUSALS]
        return any(
            self._search(program, seen, out) is None
            for count in range(1, len(refused) + 1)
            for out in combinations(refused, count)
        )


def program_key(program: Scenario) -> str:
    """What tells one from all others."""
    return json.dumps(program.as_data(), sort_keys=True)


def possible_orders(seen: ServiceRun, out: Sequence[int]) -> Iterator[tuple[int, ...]]:
    """Those that respect real time, first that in which the answers came."""
    at = {i: one for i, one in enumerate(seen.at_once) if one is not None and i not in out}
    late = 1 << 62

    def possible(order: tuple[int, ...]) -> bool:
        return not any(
            0 < at[after].answered < at[before].sent
            for place, before in enumerate(order)
            for after in order[place + 1 :]
        )

    likely = sorted(at, key=lambda i: (at[i].answered or late, at[i].sent))
    return filter(possible, permutations(likely))


def _pairs(
    one: ServiceRun, other: ServiceRun, order: Sequence[int]
) -> Iterator[tuple[HttpResult | None, HttpResult | None]]:
    """The answers of two runs beside each other: what came first, in this order, what was found then."""
    yield from _beside(one.first, other.first)
    yield from ((one.at_once[at], other.at_once[at]) for at in order)
    if not one.then:
        return
    tables = [answer for answer in one.then if answer.operation.startswith(TABLE)]
    there = {
        answer.operation: answer for answer in other.then if answer.operation.startswith(TABLE)
    }
    yield from _beside(
        one.then[: len(one.then) - len(tables)], other.then[: len(other.then) - len(there)]
    )
    for answer in tables:  # one that is made at first use may be missing, which is as good as empty
        yield answer, there.pop(answer.operation, replace(answer, body=[]))
    yield from ((replace(answer, body=[]), answer) for answer in there.values())


def _beside(
    some: Sequence[HttpResult], others: Sequence[HttpResult]
) -> Iterator[tuple[HttpResult | None, HttpResult | None]]:
    for at in range(max(len(some), len(others))):
        yield some[at] if at < len(some) else None, others[at] if at < len(others) else None


# ---- comparing


def _differences(one: Any, other: Any, place: str, found: set[str]) -> None:
    """Places where two answers to the same requests differ.  A table whose keys do is `PLACE{}`."""
    if isinstance(one, dict) and isinstance(other, dict):
        if one.keys() != other.keys():
            found.add(place + "{}")
        for name in one.keys() & other.keys():
            _differences(one[name], other[name], f"{place}.{name}", found)
    elif isinstance(one, list) and isinstance(other, list):
        for x, y in zip(one, other, strict=False):
            _differences(x, y, place + "[]", found)
    elif one != other or type(one) is not type(other):
        found.add(place)


Goals = tuple[Any, ...]
"""What is left to compare: (seen, serial, place, other goals), or () for nothing.

A place that ends with `*` is that of two lists whose parts may be in any order."""


class _Match:
    """One run against one serial run, answer by answer; names that correspond do so in all of them.

    Lists in another order may fit in many ways, so an answer that does not fit can be due to how an earlier
    one was fitted: then all are compared again together.
    """

    def __init__(self, generated: set[str]) -> None:
        self._generated = generated
        self._goals: list[tuple[Any, Any, str]] = []
        self._there: dict[tuple[str, Any], Any] = {}
        self._back: dict[tuple[str, Any], Any] = {}
        self._bound: list[tuple[tuple[str, Any], tuple[str, Any]]] = []
        self._tries = 0

    def also(self, seen: HttpResult, serial: HttpResult) -> bool:
        """Does this fit as well?  True also where it would take too long to find out."""
        if _says_gone(seen) and (_says_gone(serial) or serial.status == UNKNOWN):
            return True
        if seen.status != serial.status:
            return False
        goal = seen.body, serial.body, seen.operation
        self._goals.append(goal)
        self._tries = 0
        try:
            if self._solve((*goal, ())):
                return True
            if not self._alone(*goal):
                return False
            self._undo(0)
            goals: Goals = ()
            for one in reversed(self._goals):
                goals = (*one, goals)
            return self._solve(goals)
        except _TooManyWaysError:
            return True

    def _alone(self, seen: Any, serial: Any, place: str) -> bool:
        """Would it fit if nothing else had to?"""
        other = _Match(self._generated)
        other._tries = self._tries
        try:
            return other._solve((seen, serial, place, ()))
        finally:
            self._tries = other._tries

    def _solve(self, goals: Goals) -> bool:
        """Does everything fit?  What was bound on the way stays bound only if so."""
        begin = len(self._bound)
        while goals:
            self._tries += 1
            if self._tries > TRIES_MAX:
                raise _TooManyWaysError
            seen, serial, place, goals = goals
            if place[-1:] == "*":
                if self._any_order(seen, serial, place, goals):
                    return True
            elif isinstance(seen, dict) and isinstance(serial, dict):
                if seen.keys() == serial.keys():
                    for name, value in seen.items():
                        goals = (value, serial[name], f"{place}.{name}", goals)
                    continue
                if place + "{}" in self._generated:  # its keys are
                    both = [[[name, one[name]] for name in one] for one in (seen, serial)]
                    goals = (*both, place + "*", goals)
                    continue
            elif isinstance(seen, list | tuple) and isinstance(serial, list | tuple):
                goals = (list(seen), list(serial), place + "*", goals)
                continue
            elif self._same(seen, serial, place):
                continue
            self._undo(begin)
            return False
        return True

    def _any_order(self, seen: list[Any], serial: list[Any], place: str, goals: Goals) -> bool:
        if len(seen) != len(serial):
            return False
        left, unlike = list(serial), []
        for at, one in enumerate(seen):
            if one in left:
                left.remove(one)
            else:
                unlike.append(at)
        if not unlike and self._solve(goals):
            return True
        inside = place[:-1] + "[]"
        fits: dict[int, list[int]] = {}  # what has few ways to fit comes first
        for at in unlike:
            fits[at] = [n for n, one in enumerate(serial) if self._alone(seen[at], one, inside)]
            if not fits[at]:
                return False
        at = min(fits, key=lambda one: len(fits[one]), default=0)
        rest = seen[:at] + seen[at + 1 :]
        for n in fits.get(at, range(len(serial))):
            others = serial[:n] + serial[n + 1 :]
            if self._solve((seen[at], serial[n], inside, (rest, others, place, goals))):
                return True
        return False

    def _undo(self, begin: int) -> None:
        for there, back in self._bound[begin:]:
            del self._there[there], self._back[back]
        del self._bound[begin:]

    def _bind(self, kind: str, seen: Any, serial: Any) -> bool:
        """Let a name of one run stand for one of the other, from now on."""
        there, back = (kind, seen), (kind, serial)
        if there in self._there or back in self._back:
            return bool(self._there.get(there) == serial and self._back.get(back) == seen)
        self._there[there], self._back[back] = serial, seen
        self._bound.append((there, back))
        return True

    def _same(self, seen: Any, serial: Any, place: str) -> bool:
        """Two values that have no parts."""
        field = place.rpartition(".")[2]
        if place in self._generated:
            if isinstance(seen, str) and isinstance(serial, str):
                return self._same_text(seen, serial)
            return (seen is None) == (serial is None)
        if isinstance(seen, bool) or isinstance(serial, bool):
            return seen is serial
        if isinstance(seen, int) and isinstance(serial, int) and _NUMBERED.search(field):
            return self._bind(_thing(place, field), seen, serial)
        if isinstance(seen, str) and isinstance(serial, str) and _LINK.fullmatch(seen):
            one, other = re.split(r"(\d+)", seen), re.split(r"(\d+)", serial)
            return one[::2] == other[::2] and all(
                self._bind(place, x, y) for x, y in zip(one[1::2], other[1::2], strict=True)
            )
        return bool(seen == serial)

    def _same_text(self, seen: str, serial: str) -> bool:
        """Times say nothing.  In a sentence or page, only long words may have been generated."""
        seen, serial = (_TIME.sub("TIME", one) for one in (seen, serial))
        if seen == serial:
            return True
        if not re.search(r"\s\S+\s|<\w", seen):
            return self._bind("", seen, serial)
        one, other = (re.findall(r"\w+|[^\w\s]", text) for text in (seen, serial))
        return len(one) == len(other) and all(
            x == y or (min(len(x), len(y)) > SHORT_WORD and self._bind("", x, y))
            for x, y in zip(one, other, strict=True)
        )


def refused_since(rows: Sequence[tuple[str, str, str]], run: ServiceRun) -> str:
    """What the service does not take any more, so that its run says nothing of an earlier one; else "".

    rows: of the earlier run, as `Unexplained.rows`.
    """
    for part, answers in (("first", run.first), ("at once", run.at_once)):
        before = [told.partition(" ")[0] for word, _, told in rows if word == part]
        now = [one for one in answers if one is not None]
        taken = [one for one in before if one.isdecimal() and int(one) < REFUSED]
        if not taken or not now:
            continue
        refused = [one for one in now if one.status >= REFUSED]
        if len(refused) > len(now) - (len(taken) if part == "first" else 1):
            one = refused[0]
            asked = one.asked or one.operation
            return f"{asked[:200]} is answered {one.status} now, and was answered {taken[0]}"
    return ""


REFUSED = 400  # the least status that says so


UNKNOWN = 401  # what who has deleted himself is answered


def _says_gone(answer: HttpResult) -> bool:
    """Two that delete the same thing may both be told that they did."""
    return answer.operation.startswith("DELETE ") and (
        200 <= answer.status < 300 or answer.status in (404, 410)
    )


SHORT_WORD = 4  # letters: too short to be a token


class _TooManyWaysError(Exception):
    """The comparison is given up."""


def _thing(place: str, field: str) -> str:
    """Of what a number of a row is one.

    Columns name tables (`user_id`, `users`); in answers, each place has numbers of its own.
    """
    if not place.startswith(TABLE):
        return place
    word = re.sub(r"_?(ids?|pk|Id|ID)$", "", field)
    table = place[len(TABLE) :].partition("[")[0]
    return TABLE + (word or table).lower().rstrip("s")


Told = Callable[[View], "tuple[Scenario, ServiceRun] | None"]
"""What was asked in a run so far, and what was answered; None before there is anything to judge."""


@dataclass(frozen=True, slots=True)
class Serial:
    """What requests at once are answered, and what is there then, is what some order of them gives.

    `check(demi.Serial())` is all that a target made with `demi.application` needs: the application itself
    says what is right.  judge, told: who makes the serial runs, and what was seen in a run.
    """

    judge: SerialChecker | None = None
    told: Told = lambda view: None
    name: str = "Serial"
    doc: str = (
        "some order of the same requests, one after the other, gives the same answers and state"
    )
    local: bool = False
    at_rest: ClassVar[bool] = True

    @property
    def of_application(self) -> bool:
        """Does it wait for an application that makes its serial runs?"""
        return self.judge is None

    def premise(self, view: View) -> bool:
        """See `demi.invariant.Conditional`."""
        return view.quiescent() and self.told(view) is not None

    def start(self) -> None:
        """It remembers nothing."""

    def check(self, view: View, memory: None) -> tuple[None, Detail | None]:
        view.ask_every_step()
        told = self.told(view) if view.quiescent() else None
        wrong = None if told is None or self.judge is None else self.judge.explain(*told)
        return None, None if wrong is None else Detail(
            (), wrong.text, wrong.key, rows=tuple(wrong.rows)
        )
