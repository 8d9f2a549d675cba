"""The judge against small services whose every step is known, and against brute force."""

from __future__ import annotations

import itertools
from random import Random

import pytest

from demi.history.serial import BACK_TO_BACK, HttpResult, Scenario, ServiceRun
from demi.history.serial_checker import SerialChecker
from demi.history.serial_report import ANSWERS, ERROR, STATE


class Shop:
    """Handlers are generators: each `yield` is where another request may come between.

    locked: the last purchase is made in one step.  seed: of what it generates.
    """

    def __init__(self, locked=False, seed=0):
        self.locked, self.items, self.orders = locked, {}, []
        self.random = Random(seed)

    def add(self, left):
        yield
        number = len(self.items) + 1
        self.items[number] = {"id": number, "left": left, "token": f"{self.random.random():.16f}x"}
        return 200, dict(self.items[number])

    def buy(self, number):
        if number not in self.items:
            return 404, None
        if self.items[number]["left"] < 1:
            return 410, "sold out"
        left = self.items[number]["left"]
        if not self.locked:
            yield
        self.items[number]["left"] = left - 1
        yield
        self.orders.append({"item": number})
        return 200, {"left": left - 1}

    def remove(self, number):
        if number not in self.items:
            return 404, None
        yield
        try:
            del self.items[number]
        except KeyError:
            return 500, "Internal Server Error"
        return 204, None

    def refuse(self, number):
        """Optimistic locking: whoever comes second may be refused."""
        before = self.items[number]["left"]
        yield
        if self.items[number]["left"] != before:
            return 409, "try again"
        self.items[number]["left"] = before - 1
        return 200, None

    def later(self, number):
        """The work is done behind the answer, in the run's own time."""
        self.items[number]["left"] += 1
        yield
        return 200, self.items[number]["left"]

    def look(self):
        return 200, list(self.items.values())
        yield


def request(name, *arguments):
    return {"operation": name, "method": "POST", "path": f"/{name}", "body": list(arguments)}


def finished(shop, one):
    running = getattr(shop, one["operation"])(*one["body"])
    while True:
        try:
            next(running)
        except StopIteration as end:
            return end.value
        except KeyError:
            return 500, None


def answer(one, said, sent=0, answered=0):
    return HttpResult(one["operation"], said[0], said[1], sent, answered)


def serial(locked):
    def run(program, order, how):
        shop = Shop(locked, max(how, 0))
        first = [answer(one, finished(shop, one)) for one in program.first]
        told = {
            at: answer(program.at_once[at], finished(shop, program.at_once[at])) for at in order
        }
        then = [answer(one, finished(shop, one)) for one in program.then]
        tables = [HttpResult("table orders", 200, list(shop.orders))]
        return ServiceRun(
            tuple(first),
            tuple(told.get(at) for at in range(len(program.at_once))),
            (*then, *tables),
        )

    return run


def at_once(program, schedule, locked):
    """schedule: whose step is next, by position."""
    shop = Shop(locked, 77)
    first = [answer(one, finished(shop, one)) for one in program.first]
    running = [getattr(shop, one["operation"])(*one["body"]) for one in program.at_once]
    told, moment, sent = {}, 1, {}
    for at in [*schedule, *[at for at in range(len(running)) for _ in range(9)]]:
        if at in told:
            continue
        moment += 1
        sent.setdefault(at, moment)
        try:
            next(running[at])
        except (StopIteration, KeyError) as end:
            moment += 1
            said = end.value if isinstance(end, StopIteration) else (500, None)
            told[at] = answer(program.at_once[at], said, sent[at], moment)
    then = [answer(one, finished(shop, one)) for one in program.then]
    tables = [HttpResult("table orders", 200, list(shop.orders))]
    return ServiceRun(tuple(first), tuple(told[at] for at in range(len(running))), (*then, *tables))


LOOK = (request("look"),)
TWO_BUY = Scenario((request("add", 1),), (request("buy", 1),) * 2, LOOK)


@pytest.mark.parametrize(
    ("program", "schedule", "kind", "last"),
    [
        (TWO_BUY, (0, 1), ANSWERS, "but       buy  410 sold out"),
        (TWO_BUY, (0, 0, 0, 1), None, ""),
        (
            Scenario((request("add", 1),), (request("remove", 1),) * 2, LOOK),
            (0, 1),
            ERROR,
            "but       remove  404",
        ),
        (
            Scenario((request("add", 5), request("add", 5)), (request("refuse", 1),) * 2, LOOK),
            (0, 1),
            None,
            "",
        ),
        (Scenario((), (request("add", 1), request("add", 2)), LOOK), (0, 1, 1, 0), None, ""),
    ],
)
def test_what_no_order_explains(program, schedule, kind, last):
    judge = SerialChecker(serial(locked=False))
    found = judge.explain(program, at_once(program, schedule, locked=False))
    assert (found and found.kind) == kind
    assert not found or found.lines()[-1] == last
    again = SerialChecker(None, judge.runs.evidence(program))
    repeated = again.explain(program, at_once(program, schedule, locked=False))
    assert (repeated and repeated.key) == (found and found.key)


@pytest.mark.parametrize("locked", [False, True])
def test_as_brute_force_says(locked):
    """All schedules of three requests, against all serial orders compared field by field."""
    requests = request("buy", 1), request("buy", 1), request("remove", 1)
    program = Scenario((request("add", 2),), requests, LOOK)
    judge, run = SerialChecker(serial(locked)), serial(locked)

    def plain(one):
        return [
            [
                (
                    a.status,
                    [{**row, "token": 0} for row in a.body] if a.operation == "look" else a.body,
                )
                for a in part
            ]
            for part in (one.at_once, one.then)
        ]

    seen = set()
    for schedule in set(itertools.permutations((0, 0, 1, 1, 2))):
        told = at_once(program, schedule, locked)
        fits = False
        for order in itertools.permutations(range(3)):
            late = any(
                told.at_once[b].answered < told.at_once[a].sent
                for a, b in itertools.combinations(order, 2)
            )
            fits |= not late and plain(run(program, order, 0)) == plain(told)
        assert (judge.explain(program, told) is None) == fits, schedule
        seen.add(fits)
    assert seen == ({True} if locked else {True, False})


def test_numbers_and_tokens_are_names():
    """Two rows got their numbers the other way round; two that got one token did not."""
    one, two = {"id": 1, "token": "aaaaaaaa"}, {"id": 2, "token": "bbbbbbbb"}

    def run(program, order, how):
        names = ("cccccccc", "dddddddd") if how <= 0 else (f"eeeeeee{how}", f"fffffff{how}")
        rows = [{"id": n + 1, "token": names[n]} for n in range(2)]
        told = {at: HttpResult("add", 200, rows[place]) for place, at in enumerate(order)}
        return ServiceRun((), (told[0], told[1]), (HttpResult("look", 200, rows),))

    program = Scenario((), (request("add"), request("add")), LOOK)

    def seen(*rows):
        told = [HttpResult("add", 200, row, 1, 2) for row in rows]
        return ServiceRun((), tuple(told), (HttpResult("look", 200, [one, two]),))

    assert SerialChecker(run).explain(program, seen(two, one)) is None
    same = SerialChecker(run).explain(program, seen(one, {"id": 2, "token": "aaaaaaaa"}))
    assert same is not None
    assert same.kind == ANSWERS


def test_nothing_is_said_of_a_service_that_says_something_else_each_time():
    def run(program, order, how):
        told = HttpResult("roll", 200 if how <= 0 else 500, None)
        return ServiceRun((), (told, told), ())

    program = Scenario((), (request("roll"),) * 2)
    refused = HttpResult("roll", 404, None, 1, 2)
    judge = SerialChecker(run)
    assert judge.explain(program, ServiceRun((), (refused, refused), ())) is None
    assert len(judge.unsteady) == 1


def test_work_behind_an_answer_may_be_overtaken():
    """Serially at rest the second request sees the work of the first as done; sent at once it does not."""

    def run(program, order, how):
        done = "waits" if how == BACK_TO_BACK else "done"
        told = {0: HttpResult("begin", 202, None), 1: HttpResult("ask", 200, done)}
        if order == (1, 0):
            told[1] = HttpResult("ask", 404, None)
        return ServiceRun((), (told[0], told[1]), ())

    program = Scenario((), (request("begin"), request("ask")))
    seen = ServiceRun(
        (), (HttpResult("begin", 202, None, 1, 3), HttpResult("ask", 200, "waits", 2, 4)), ()
    )
    assert SerialChecker(run).explain(program, seen) is None
    lost = ServiceRun((), (seen.at_once[0], HttpResult("ask", 200, "lost", 2, 4)), ())
    found = SerialChecker(run).explain(program, lost)
    assert found is not None
    assert found.kind != STATE


def test_who_deletes_himself_twice_is_unknown_or_told_that_he_is_gone():
    gone = "DELETE /me"

    def run(program, order, how):
        told = {at: HttpResult(gone, 401 if nth else 204) for nth, at in enumerate(order)}
        return ServiceRun((), (told[0], told[1]), ())

    program = Scenario((), (request(gone),) * 2)
    for status, explained in ((404, True), (204, True), (500, False)):
        seen = (HttpResult(gone, 204, None, 1, 3), HttpResult(gone, status, None, 2, 4))
        found = SerialChecker(run).explain(program, ServiceRun((), seen, ()))
        assert (found is None) == explained
