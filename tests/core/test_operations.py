"""A client's lines are parsed once, and a verdict cites the calls that prove it."""

import json

import pytest

from demi.core.clusters.evidence import MISSING, WRONG_RESULT, CitedCall
from demi.core.clusters.operations import History, parse_event, parse_events
from demi.core.invariant import Violation, violation_from_json, violation_to_json
from demi.history.workloads.checker import Promises
from demi.history.workloads.registers import RegisterChecker
from demi.history.workloads.sets import SetChecker


@pytest.mark.parametrize(
    ("client", "is_of_workload"),
    [("db-1", True), ("db-1+", True), ("db-1+12", True), ("db-1!", False), ("db-1~", False)],
)
def test_each_kind_of_client_names_its_server(client, is_of_workload):
    event = parse_event(f"{client} add(7) unknown: read() ok: 3")
    assert (event.server, event.client, event.is_of_workload) == ("db-1", client, is_of_workload)
    assert (event.arguments, event.status, event.detail) == ("7", "unknown", "read() ok: 3")


def test_overlapping_calls_are_paired_by_client_and_damaged_lines_stay_text():
    history = History()
    lines = (
        "n1 add(1) begins",
        "noise",
        "n1+ read(***) begins",
        "n1+ read(***) ok: [1,",
        "n1 add(1) ok",
    )
    for event in parse_events(lines):
        history.add_event(event)
    assert [(one.began, one.ended, one.arguments, one.result) for one in history.calls] == [
        (1, 4, [1], None),
        (2, 3, ["***"], "[1,"),
    ]


def check(kind, *calls):
    checker = kind(["n1"], Promises())
    for call in calls:
        checker.add_line(f"n1 {call.partition(' ok')[0]} begins")
        checker.add_line(f"n1 {call}")
    return checker


def test_a_loss_cites_its_write_and_its_read_whatever_the_value_looks_like():
    loss = check(SetChecker, "add(1) ok", "add(2) ok", *['read() ok: "1"'] * 2).find_loss()
    assert loss.evidence[:4] == (MISSING, ("n1", 4, "read"), (("n1", 2, "add"),), (2,))
    stored = json.loads(json.dumps(violation_to_json(Violation("nothing_lost", loss, 0))))
    assert violation_from_json(stored).detail.evidence == loss.evidence


def test_a_stale_read_cites_both_writes_and_the_right_value():
    calls = 'write("a", 1) ok', 'write("b", 2) ok', 'write("a", 3) ok', 'read("a") ok: 1'
    evidence = check(RegisterChecker, *calls).anomaly.evidence
    assert (evidence.symptom, evidence.expected) == (WRONG_RESULT, "3")
    assert evidence.causes == (CitedCall("n1", 1, "write"), CitedCall("n1", 3, "write"))
