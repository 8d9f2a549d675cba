"""A name lowers a difference to a note, but never hides it, and the runs must bear the name out."""

from __future__ import annotations

import base64
import json
import zlib
from dataclasses import replace

import pytest

from demi.history.serial import HttpResult, Statement
from demi.racing.anomaly import Difference, Grade
from demi.racing.excuses import EXCUSES, EXCUSES_IN_TESTS, Evidence, find_excuse
from demi.racing.signed_values import signed_payload

from .test_grading import Service, once, optimistic


class Observed(Service):
    """A service that reports queries of some tables, and keeps the table `memory` in a variable."""

    def __init__(self, *handlers, reads=("main",), variable="", **options):
        super().__init__(*handlers, **options)
        self.reads, self.variable = reads, variable

    def run(self, *arguments):
        run = super().run(*arguments)
        statements = [Statement(0, f"SELECT 1 FROM {table}") for table in self.reads]
        state = [
            HttpResult(f"memory app.{self.variable}", 200, entry.body)
            if entry.operation == "table memory"
            else entry
            for entry in run.then
        ]
        return replace(run, statements=tuple(statements), then=tuple(state))


def adds_once(table, refusal=200):
    def add(c):
        if c.tables.get(table):
            return refusal, None
        yield
        c.row["n"] = 1
        c.insert(table, user="ann")
        return 200, None

    return add


def measures(c):
    c.row["n"] += 1
    before = c.row["n"]
    yield
    c.insert("calls", meta={"latency": 5 + 40 * (c.row["n"] - before)})
    return 200, None


def books_time(c):
    total = c.row.get("elapsed", 0)
    yield
    c.row["elapsed"] = total + 15
    return 200, None


def answers_from_cache(field):
    def fetch(c):
        is_there = bool(c.row["n"])
        yield
        c.row["n"] = 1
        return 200, {field: is_there}

    return fetch


class Redirecting(Service):
    """A service that reports an update for each request whose response says that it has saved."""

    def run(self, *arguments):
        run = super().run(*arguments)
        saved = (n for n, result in enumerate(run.at_once) if result and result.body == "saved")
        return replace(run, statements=tuple(Statement(n, "UPDATE main SET n = 1") for n in saved))


def redirects(*, checks_again):
    def accept(c):
        c.row["tries"] = c.row.get("tries", 0) + 1  # A rate limiter counts without a statement.
        if c.row["n"]:
            return 410, None
        yield
        if checks_again and c.row["n"]:
            c.insert("django_session", message="already accepted")
            return 302, None
        c.row["n"] = 1
        c.insert("members", user="ann")
        return 302, "saved"

    return accept


CASES = {
    "turned away": (
        Redirecting(redirects(checks_again=True)),
        Redirecting(redirects(checks_again=False)),
    ),
    "deletion": (Observed(once((404, None)), method="DELETE"), Observed(once((404, None)))),
    "history": (
        Observed(optimistic((409, None), audit=True)),
        Observed(optimistic((409, None), audit=True), reads=("main", "audit")),
    ),
    "session": (Observed(adds_once("django_session")), Observed(adds_once("django_session", 401))),
    "cache flag": (Observed(answers_from_cache("cached")), Observed(answers_from_cache("existed"))),
    "duration": (Observed(measures), Observed(books_time)),
    "bookkeeping": (
        Observed(adds_once("memory"), variable="page_cache"),
        Observed(adds_once("memory"), variable="winners"),
    ),
}
"""For each excuse, a service to which it applies, and a similar one that is wrong."""


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("excuse", EXCUSES, ids=lambda excuse: excuse.name)
def test_an_excuse_makes_a_note_of_what_would_fail_and_of_nothing_else(excuse):
    harmless, wrong = CASES[excuse.name]
    others = [other for other in EXCUSES if other is not excuse]
    assert harmless.anomalies()[0].grade is Grade.NOTE
    assert harmless.anomalies(excuses=others)[0].grade > Grade.NOTE
    assert wrong.anomalies()[0].grade > Grade.NOTE


def test_an_excused_table_does_not_excuse_another_one():
    def log_in(c):
        n = c.row["n"]
        yield from adds_once("sessions")(c)
        c.row["n"] = n + 1
        return 200, None

    worst = Observed(log_in).anomalies()[0]
    assert (worst.grade, worst.places[0]) == (Grade.STATE, "table main.n")


def encode(data, compress=False):
    text = json.dumps(data).encode()
    encoded = base64.urlsafe_b64encode(zlib.compress(text) if compress else text)
    return "." * compress + encoded.decode().rstrip("=")


@pytest.mark.parametrize(
    "form",
    ["{}:1stLqR:" + "s" * 43, "{}.ZqXy-g." + "s" * 27, "eyJhbGciOiJIUzI1NiJ9.{}." + "s" * 43],
)
def test_the_payload_of_a_signed_value(form):
    assert signed_payload(form.format(encode({"user": 1}))) == {"user": 1}
    assert signed_payload(form.format("eyJub3QganNvbg")) is None
    assert signed_payload(form.format(".bm90IHpsaWI")) is None


def test_signed_values_are_compared_by_their_payload():
    def signs(loses):
        def add(c):
            items = signed_payload(c.row["data"])["items"]
            yield
            items = items if loses else signed_payload(c.row["data"])["items"]
            stamp = f"{c.now:.3f}".replace(".", "")[-8:]
            c.row["data"] = f"{encode({'items': items + 1}, compress=True)}:{stamp}:{stamp * 5}"
            return 200, None

        empty = f"{encode({'items': 0})}:1stLqR:{'s' * 43}"
        return Service(add, tables={"main": [{"id": 1, "data": empty}]})

    assert signs(loses=False).anomalies() == []
    assert signs(loses=True).anomalies()[0].places == ["table main.data"]


@pytest.mark.parametrize(
    ("operation", "grade", "excuses", "is_excused"),
    [
        ("POST /auth/token/logout/", Grade.SUCCESSES, EXCUSES_IN_TESTS, True),
        ("POST /users/sign_out", Grade.SUCCESSES, EXCUSES_IN_TESTS, True),
        ("POST /logout", Grade.STATE, EXCUSES_IN_TESTS, False),
        ("POST /catalog-outlet", Grade.SUCCESSES, EXCUSES_IN_TESTS, False),
        ("POST /logout", Grade.SUCCESSES, EXCUSES, False),
    ],
)
def test_only_the_status_of_a_double_logout_is_excused(operation, grade, excuses, is_excused):
    difference = Difference(grade, f"status of {operation}", "", request=1)
    excuse = find_excuse(difference, Evidence([operation] * 2, False, None), excuses)
    assert (excuse is not None) == is_excused
