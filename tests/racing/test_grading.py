"""The graded checker, on services whose handlers are generators: each `yield` is a context switch."""

from __future__ import annotations

import copy
import itertools
import json
import uuid
from random import Random

import pytest

from demi.history.serial import (
    CLOCK_SHIFT_SECONDS,
    RESEEDED,
    HttpResult,
    Scenario,
    ServiceRun,
)
from demi.racing.anomaly import Grade
from demi.racing.cause import name_sources
from demi.racing.grading import GradedChecker


class Context:
    """What a handler gets: the tables, its argument, a random stream and the time."""

    def __init__(self, tables, value, random, now):
        self.tables, self.value, self.random, self.now = tables, value, random, now

    def insert(self, table, **row):
        rows = self.tables.setdefault(table, [])
        rows.append({"id": len(rows) + 1, **row})
        return len(rows)

    @property
    def row(self):
        return self.tables["main"][0]

    def token(self):
        return str(uuid.UUID(int=self.random.getrandbits(128)))


class Service:
    def __init__(self, *handlers, tables=None, method="POST", seeded=True, references=None):
        self.handlers = handlers if len(handlers) > 1 else handlers * 2
        self.tables = tables or {"main": [{"id": 1, "n": 0}]}
        self.seeded, self.references = seeded, references or {}
        requests = (
            {"operation": f"{method} /{handler.__name__}", "method": method}
            for handler in self.handlers
        )
        self.scenario = Scenario((), tuple(requests))
        self.runs = 0

    def run(self, positions, schedule, variant=0):
        self.runs += 1
        tables, now = copy.deepcopy(self.tables), 1.7e9 + max(variant, 0) * CLOCK_SHIFT_SECONDS
        salt = variant == RESEEDED if self.seeded else self.runs
        running = {
            at: self.handlers[at](
                Context(tables, at + 1, Random(f"{at}/{salt}"), now + len(schedule) / 9)
            )
            for at in positions
        }
        results = {}
        for at in [*schedule, *(at for at in positions for _ in range(50))]:
            if at not in results:
                try:
                    next(running[at])
                except StopIteration as end:
                    results[at] = HttpResult(
                        self.scenario.at_once[at]["operation"], *end.value, 1, 2
                    )
        state = tuple(HttpResult(f"table {name}", 200, rows) for name, rows in tables.items())
        at_once = tuple(results.get(at) for at in range(len(self.handlers)))
        return ServiceRun((), at_once, state, (), self.references, (now, now + 1))

    def checker(self, **options):
        return GradedChecker(
            lambda scenario, order, variant: self.run(order, (), variant),
            seeded=self.seeded,
            **options,
        )

    def anomalies(self, steps=4, **options):
        """Return the anomalies of all schedules with so many steps, the worst first."""
        checker, everyone = self.checker(**options), range(len(self.handlers))
        runs = (
            self.run(everyone, schedule) for schedule in itertools.product(everyone, repeat=steps)
        )
        found = (checker.check(self.scenario, run) for run in runs)
        return sorted(
            filter(None, found), key=lambda anomaly: (anomaly.is_accepted, -anomaly.grade)
        )


def lost_update(c):
    n = c.row["n"]
    yield
    c.row["n"] = n + 1
    return 200, {"n": n + 1}


def commit_and_refresh(c):
    c.row["n"] += 1
    yield
    return 200, dict(c.row)


def optimistic(refusal, audit=False):
    def add(c):
        n = c.row["n"]
        yield
        if c.row["n"] != n:
            if audit:
                c.insert("audit", what="conflict")
            return refusal
        c.row["n"] = n + 1
        return 200, {"ok": True}

    return add


def once(second):
    def claim(c):
        if c.row["n"]:
            return second
        yield
        c.row["n"] = 1
        return 200, {"price": 5}

    return claim


def ignores_conflict(c):
    n = c.row["n"]
    yield
    if c.row["n"] == n:
        c.row["n"] = n + 1
    return 200, {"ok": True}


def latest_id(c):
    c.insert("files", name=c.value)
    yield
    return 201, {"location": f"/files/{len(c.tables['files'])}"}


def random_prize(c):
    prize, n = c.random.randint(1, 100), c.row["n"]
    yield
    c.row["n"] = n + prize
    return 200, None


def two_inserts(c):
    order = c.insert("orders", user=c.value, made=c.now, token=c.token())
    yield
    token = c.token()
    c.insert("lines", order_id=order, data=json.dumps({"text": f"Your link {token} is ready"}))
    return 201, {"id": order, "token": token}


def wrong_parent(c):
    c.insert("orders", user=c.value)
    yield
    c.insert("lines", order_id=len(c.tables["orders"]), user=c.value)
    return 201, None


def retries_with_a_new_token(c):
    while True:
        n, token = c.row["n"], c.token()
        yield
        if c.row["n"] == n:
            c.row["n"] = n + 1
            c.insert("receipts", token=token)
            return 200, {"receipt": token}


def extends_by_a_day(c):
    until = c.row.get("expires", c.now)
    yield
    c.row["expires"] = until + 86_400
    return 200, None


def bid(c):
    if c.value > c.row["n"]:
        c.row["n"] = c.value
        yield
        c.row["winner_id"] = c.value
    return 200, None


@pytest.mark.slow_after(3)
@pytest.mark.parametrize(
    ("handler", "grade", "places"),
    [
        (lost_update, Grade.STATE, ["table main.n"]),
        (ignores_conflict, Grade.STATE, ["table main.n"]),
        (random_prize, Grade.STATE, ["table main.n"]),
        (extends_by_a_day, Grade.STATE, ["table main.expires"]),
        (bid, Grade.STATE, ["table main.winner_id"]),
        (wrong_parent, Grade.STATE, ["table lines", "table orders"]),
        (optimistic((409, "conflict"), audit=True), Grade.STATE, ["table audit"]),
        (once((410, "gone")), Grade.SUCCESSES, ["status of POST /claim"]),
        (once((200, {"price": 10})), Grade.SUCCESSES, ["response of POST /claim.price"]),
        (latest_id, Grade.SUCCESSES, ["response of POST /latest_id.location"]),
        (optimistic((503, "busy")), Grade.ERROR, ["status of POST /add"]),
        (commit_and_refresh, Grade.NOTE, ["response of POST /commit_and_refresh.n"]),
        (optimistic((412, "changed")), Grade.NOTE, ["status of POST /add"]),
        (optimistic((200, {"ok": False})), Grade.NOTE, ["status of POST /add"]),
        (optimistic((202, {"ok": True})), Grade.NOTE, ["status of POST /add"]),
    ],
)
def test_the_worst_anomaly_has_the_expected_grade_and_places(handler, grade, places):
    worst = Service(handler).anomalies()[0]
    assert (worst.grade, sorted(worst.places)) == (grade, places)


@pytest.mark.parametrize("seeded", [True, False])
@pytest.mark.parametrize("handler", [two_inserts, retries_with_a_new_token])
def test_new_ids_tokens_and_times_may_differ(handler, seeded):
    assert Service(handler, seeded=seeded).anomalies() == []


def test_numbers_that_cannot_be_compared_are_named():
    service = Service(random_prize, seeded=False)
    checker = service.checker()
    assert checker.check(service.scenario, service.run((0, 1), (0, 1))) is None
    assert checker.ignored == {"table main.n"}


def test_a_double_deletion_is_a_note():
    assert Service(once((400, "gone")), method="DELETE").anomalies()[0].grade is Grade.NOTE


def test_responses_are_the_evidence_when_the_state_is_hidden():
    def hidden(c):
        state = c.tables.setdefault("secret", [{"n": 0}])[0]
        n = state["n"]
        yield
        state["n"] = n + 1
        return 200, {"visits": n + 1}

    class Hiding(Service):
        def run(self, *arguments):
            run = super().run(*arguments)
            return ServiceRun((), run.at_once, ())

    assert Hiding(hidden).anomalies()[0].grade is Grade.SUCCESSES


def test_an_accepted_place_hides_no_other():
    def both(c):
        n, views = c.row["n"], c.row["views"]
        yield
        c.row["views"] = views + 1
        c.row["n"] = n + 1 if racy else c.row["n"] + 1
        return 200, None

    def accepts(difference, operations):
        return difference.place == "table main.views"

    service = Service(both, tables={"main": [{"id": 1, "n": 0, "views": 0}]})
    racy = False
    assert {anomaly.is_accepted for anomaly in service.anomalies(accepts=accepts)} == {True}
    racy = True
    worst = service.anomalies(accepts=accepts)[0]
    assert (worst.is_accepted, worst.places) == (False, ["table main.n"])


@pytest.mark.slow
def test_a_duplicate_is_found_behind_many_old_rows():
    def subscribe(c):
        if not any(row["name"] == "ann" for row in c.tables["people"]):
            yield
            c.insert("people", name="ann")
        return 200, None

    rows = [{"id": number, "name": f"old{number}"} for number in range(1, 1501)]
    worst = Service(subscribe, tables={"people": rows}).anomalies(steps=2)[0]
    assert worst.places == ["table people"]
    assert "old" not in json.dumps(worst.differences[0].values)


def test_the_recorded_runs_repeat_a_verdict_without_the_backend():
    service = Service(wrong_parent)
    checker, seen = service.checker(), service.run((0, 1), (0, 1))
    found = checker.check(service.scenario, seen)
    evidence = json.loads(json.dumps(checker.evidence(service.scenario)))
    repeated = GradedChecker(None, evidence, seeded=True).check(service.scenario, seen)
    assert repeated.differences == found.differences


def test_a_run_that_matches_its_likeliest_order_costs_one_sequential_run():
    service = Service(two_inserts)
    checker = service.checker()
    assert checker.check(service.scenario, service.run((0, 1), (0, 0))) is None
    assert checker.runs.count == 1


def test_statuses_that_depend_on_chance_leave_a_scenario_unchecked():
    def dice(c):
        yield
        return 400 + c.random.randrange(90), None

    service = Service(dice, seeded=False)
    checker = service.checker()
    assert checker.check(service.scenario, service.run((0, 1), (0, 1))) is None
    assert checker.is_unsteady(service.scenario)


def test_a_race_is_named_by_its_own_statements_wherever_they_move(tmp_path):
    code = "def spend():\n    if True:\n        update()\n"
    (tmp_path / "a.py").write_text(code)
    (tmp_path / "b.py").write_text("import os\n\n" + code)
    name = name_sources([f"{tmp_path}/a.py:3"])
    assert name.startswith("spend:")
    assert name == name_sources([f"{tmp_path}/b.py:5"]) != name_sources([f"{tmp_path}/a.py:2"])


@pytest.mark.parametrize(("shows", "kind"), [(True, "answers"), (False, "wrong state")])
def test_the_released_fingerprint_says_whether_responses_differ_too(shows, kind):
    def count(c):
        n = c.row["n"]
        yield
        c.row["n"] = n + 1
        return 200, {"n": n + 1} if shows else None

    assert Service(count).anomalies()[0].operations_key.partition(":")[0] == kind


# ---- which responses of no sequential order may hold another user's data


def is_unexplained(service):
    anomalies = service.anomalies()
    assert {anomaly.grade for anomaly in anomalies} == {Grade.NOTE}
    return any(entry.is_unexplained for anomaly in anomalies for entry in anomaly.differences)


@pytest.mark.parametrize(
    ("number", "leaks", "expected"),
    [(len, False, False), (len, True, True), (lambda rows: 50 * len(rows), False, True)],
    ids=["count", "count and a foreign row", "sum"],
)
def test_only_the_outdated_count_of_a_page_is_explained(number, leaks, expected):
    def create(c):
        c.row["n"] = "draft of another user"
        c.insert("main", n=7)
        yield
        c.row["n"] = 0
        return 201, {}

    def page(c):
        total = number(c.tables["main"])
        yield
        rows = [row["n"] for row in c.tables["main"] if leaks or type(row["n"]) is int]
        return 200, {"meta": {"total": total}, "items": rows[::-1][: 2 if leaks else total]}

    assert is_unexplained(Service(create, page, method="GET")) == expected


@pytest.mark.parametrize(("is_shared", "expected"), [(True, False), (False, True)])
def test_an_update_may_return_a_later_state_of_its_own_record_only(is_shared, expected):
    def rename(c):
        index = 0 if is_shared else c.value - 1
        c.tables["main"][index]["n"] = c.value
        c.tables["current"] = [{"index": index}]
        yield
        (current,) = c.tables["current"] or [{"index": index}]
        yield
        c.tables["current"] = []
        return 200, dict(c.tables["main"][current["index"]])

    def retitle(c):
        return (yield from rename(c))

    tables = {"main": [{"id": 1, "n": 0}, {"id": 2, "n": 0}]}
    assert is_unexplained(Service(rename, retitle, tables=tables, method="PUT")) == expected


@pytest.mark.parametrize(
    ("handler", "is_right"), [(commit_and_refresh, True), (lost_update, False)]
)
def test_a_duration_that_follows_the_clock_is_generated_as_a_whole(handler, is_right):
    def timed(c):
        yield from handler(c)
        is_concurrent = c.now % CLOCK_SHIFT_SECONDS != 1.7e9 % CLOCK_SHIFT_SECONDS
        return 200, {"age": f"2:07:{13 + is_concurrent}.{c.random.randrange(10**6)}"}

    assert (not Service(timed, seeded=False).anomalies()) == is_right
