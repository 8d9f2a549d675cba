"""A view keeps the steps that conflict, and names a pattern only where the trace shows it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from demi.core.invariant import Detail, Verdict, Violation
from demi.export.sarif import write_sarif
from demi.export.steps import Source, steps
from demi.history.patterns import (
    CHECK_THEN_INSERT,
    LOST_UPDATE,
    RETRY_AFTER_LOST_RESPONSE,
    WRITE_SKEW,
    recognize_race,
)
from demi.render.cause import find_cause, racing_statements
from demi.render.outline import count_shown, outline
from demi.render.payloads import summarize
from demi.trace.codec import load
from demi.trace.model import Entry, Footer, RunHeader, Trace, with_footer_key

READ, WRITE = "SELECT likes FROM posts WHERE id = ?", "UPDATE posts SET likes = ? WHERE id = ?"


def trace_of(entries, rows=(), key="", guilty=("db",)):
    violation = Violation(
        "Serial", Detail(guilty, "wrong", key, rows=tuple(rows)), len(entries) - 1
    )
    footer = Footer(Verdict.VIOLATED, "violation", len(entries), violation)
    return Trace(RunHeader("t", {}, ("A", "B", "db")), tuple(entries), footer)


@pytest.mark.slow
def test_a_race_with_a_worker_shows_both_sides():
    trace = load(Path(__file__).with_name("cases") / "worker-race.jsonl.gz")
    shown = {trace.entries[step - 1].id for step in outline(trace).steps}
    assert shown >= {
        "redis>worker:array#1",
        "worker>db:SELECT#4",
        "db>worker:ok SELECT#4",
        "worker>payments:POST /v1/authorizations/pay_1/capture#1",
        "ann>api:POST /orders/1/cancel#1",
        "api>db:UPDATE#2",
        "api>db:COMMIT#3",
        "payments!clock#1",
    }
    assert not shown & {"worker>db:SELECT#1", "api>db:UPDATE#3", "db>api:ok COMMIT#1"}
    assert count_shown(trace) == len(shown) < 25
    assert not any(change.startswith("says") for step in steps(trace) for change in step.changes)


def test_statements_on_other_tables_are_folded_and_the_racing_lines_are_annotated():
    other = "SELECT name FROM users"
    sent = [("A", other), ("A", READ), ("B", other), ("B", READ), ("B", WRITE), ("B", "COMMIT")]
    sent += [("A", other), ("A", WRITE)]
    entries = [
        Entry(f"{who}>db:sql#{nth}", msg={"sql": sql}) for nth, (who, sql) in enumerate(sent, 1)
    ]
    lines = {READ: "app.py:3 like < urls.py:9 route", WRITE: "app.py:5 like"}
    rows = [("race", f"{who}: {lines[sql]}", sql) for who, sql in sent if sql in lines]
    trace = trace_of(entries, rows, "wrong state: table posts")
    assert outline(trace).steps == {2, 4, 5, 6, 8}
    assert find_cause(trace).pattern == LOST_UPDATE
    assert find_cause(trace_of(entries, rows, "error: database is locked")).pattern is None
    assert find_cause(trace_of(entries, rows, "wrong state: table mails")).pattern is None
    (result,) = json.loads(write_sarif(Source(trace)))["runs"][0]["results"]
    places = [one["physicalLocation"] for one in result["locations"] + result["relatedLocations"]]
    assert [place["region"]["startLine"] for place in places] == [5, 5, 3, 3]
    assert {place["artifactLocation"]["uri"] for place in places} == {"app.py"}


def test_a_racing_line_above_the_working_folder_has_its_text():
    rows = [("race", "A: ../src/shop/app.py:5 like", WRITE)]
    trace = trace_of([Entry("A>db:sql#1", msg={"sql": WRITE})], rows, "wrong state: table posts")
    frame = {"file": "shop/app.py", "line": 5, "text": "post.save()", "external": True}
    cited = [{"kind": "cited", "node": "A", "task": "", "frames": [frame]}]
    (site,) = racing_statements(with_footer_key(trace, "locations", cited))
    assert site.frames[0].text == "post.save()"


@pytest.mark.parametrize(
    ("read", "write", "pattern"),
    [
        (READ, WRITE, LOST_UPDATE),
        ("SELECT … FROM posts WHERE id = ?", WRITE, LOST_UPDATE),
        ("SELECT … FROM lists WHERE lists.owner_id = ?", "INSERT INTO lists VALUES (?)", None),
        (
            "SELECT ? AS a FROM settings LIMIT ?",
            "INSERT INTO settings VALUES (?)",
            CHECK_THEN_INSERT,
        ),
        (
            'SELECT * FROM "p" WHERE "id" = %s',
            'UPDATE "p" SET "n" = %(n)s WHERE "id" = %s',
            LOST_UPDATE,
        ),
        (READ, "UPDATE posts SET likes = likes + 1 WHERE id = ?", None),
        (READ, f"{WRITE} AND likes = ?", None),
        (READ, "UPDATE posts SET title = ? WHERE id = ?", None),
        (f"{READ} FOR UPDATE", WRITE, None),
        (READ, "DELETE FROM posts WHERE id = ?", None),
        ("SELECT * FROM posts WHERE title = 'FOR UPDATE'", WRITE, LOST_UPDATE),
        (READ, "UPDATE posts SET likes = ?, title = 'a WHERE likes' WHERE id = ?", LOST_UPDATE),
        (READ, "UPDATE [posts] SET [likes] = $1 WHERE [id] = $2", LOST_UPDATE),
        (READ, "UPDATE posts SET likes = ?, a = ?, b … = ?, order = ? WHERE id = ?", LOST_UPDATE),
        (READ, "UPDATE posts SET likes = (SELECT n FROM t WHERE k = ?) + likes WHERE id = ?", None),
        ("SELECT 1 FROM users WHERE name = ?", "INSERT INTO users VALUES (?)", CHECK_THEN_INSERT),
        (
            "SELECT 1 FROM users WHERE name = ?",
            "INSERT INTO users VALUES (?) ON CONFLICT DO NOTHING",
            None,
        ),
        ("SELECT max(n) FROM bills WHERE year = ?", "INSERT INTO bills VALUES (?)", None),
        (
            "SELECT count(*) FROM staff WHERE on_call",
            "UPDATE staff SET on_call = 0 WHERE id = ?",
            WRITE_SKEW,
        ),
        ("SELECT * FROM staff WHERE on_call", "UPDATE staff SET on_call = 0 WHERE id = ?", None),
    ],
)
def test_a_pattern_needs_all_of_its_parts(read, write, pattern):
    assert recognize_race([("A", read), ("B", read), ("B", write), ("A", write)]) == pattern
    assert recognize_race([("A", read), ("A", write), ("B", read), ("B", write)]) is None


def test_a_retry_is_named_only_if_the_response_was_lost():
    request = {"method": "POST", "path": "/pay", "body": 5}
    first = Entry("A>db:POST#1", "ext:buy(A)#1", {**request, "call": "A/1"})
    response = Entry("db>A:200#1", first.id, {"call": "A/1", "status": 200})
    timeout = Entry("A!timeout#1", "ext:buy(A)#1")
    second = Entry("A>db:POST#2", timeout.id, {**request, "call": "A/2"})

    def pattern(*entries, guilty=("db",)):
        return find_cause(trace_of([Entry("ext:buy(A)#1"), first, *entries], guilty=guilty)).pattern

    assert pattern(replace(response, fell=True), timeout, second) == RETRY_AFTER_LOST_RESPONSE
    assert pattern(response, timeout, second) is None
    assert pattern(timeout, second, guilty=("B",)) is None
    assert pattern(replace(second, cause="ext:buy(A)#1")) is None
    assert pattern(Entry("ext:buy(A)#2"), replace(second, cause="ext:buy(A)#2")) is None


def test_binary_data_is_summarized_but_a_hash_is_not():
    assert summarize((b"\0\1" * 20 + b"SELECT 1\0").hex()) == '<49 bytes: "SELECT 1">'
    assert summarize("ab" * 32) == "ab" * 32


def test_the_cause_of_a_race_with_a_worker_is_its_stale_read_and_its_call():
    trace = load(Path(__file__).with_name("cases") / "worker-race.jsonl.gz")
    assert [trace.entries[site.step - 1].id for site in find_cause(trace).sites] == [
        "worker>db:SELECT#4",
        "worker>payments:POST /v1/authorizations/pay_1/capture#1",
        "api>db:SELECT#5",
        "api>db:UPDATE#2",
    ]


def test_the_cause_names_the_call_that_the_overtaking_job_makes():
    trace = load(Path(__file__).with_name("cases") / "shop-worker.jsonl.gz")
    sites = [(site.statement.split()[0], site.frames[0].file) for site in find_cause(trace).sites]
    assert sites == [
        ("SELECT", "app/db.py"),
        ("SELECT", "app/db.py"),
        ("POST", "app/payments.py"),
        ("UPDATE", "app/worker.py"),
        ("UPDATE", "app/main.py"),
    ]
    assert find_cause(trace).sites[2].statement.endswith("/capture to an outside service")
