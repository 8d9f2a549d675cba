"""Properties over the tree of calls, on real services: what a fault breaks, and what holds without one."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

pytest.importorskip("aiohttp")
sys.path.append(str(Path(__file__).parents[2] / "examples"))
from checkout import target

import demi
from demi.authoring.call_properties import Rule
from demi.core.calls import ARRIVED, REQUEST, RESPONSE, SENT, CallTree
from demi.core.errors import TargetError
from demi.core.events import External, Kind, Program
from demi.core.target import configure
from demi.fuzzer.fault_injection import FaultTrial, inject
from demi.render.call_tree import CallPicture, RecordedCall, RecordedCalls
from demi.scheduler.execute import Subject, record
from demi.trace.model import Trace

BUY = External(Kind.INJECT, ("buyer",), "buy", {"order": "o1"}, 1)


@pytest.fixture(scope="module")
def twice() -> Iterator[Subject]:
    """The shop whose charges have no key."""
    subject = Subject(target.target, configure(target.target, "twice"))
    yield subject
    subject.world.close()


@pytest.fixture(scope="module")
def runs(twice: Subject) -> dict[str, FaultTrial]:
    """Every fault at every call of one purchase."""
    tried, _ = inject(twice, Program((BUY,)), 1, 0.0)
    return {" ".join(f"{f.call.server} {f.word}" for f in one.faults): one for one in tried}


def broken(subject: Subject, one: FaultTrial) -> Trace:
    return record(subject, one.choices, 0, strategy="faults")


@pytest.mark.slow
def test_the_tree_of_a_run_can_be_asked(twice: Subject, runs: dict[str, FaultTrial]) -> None:
    record(twice, runs[""].choices, 0, strategy="faults")
    calls = twice.world.observe().calls
    assert [call.way for call in calls] == [
        "buyer > shop POST /buy (buyer/1)",
        "buyer > shop POST /buy > stock POST /reserve (buyer/1/1)",
        "buyer > shop POST /buy > payment POST /charge (buyer/1/2)",
    ]
    (purchase,) = calls("shop").answered(200)
    assert (purchase["order"], purchase.body, purchase["nothing"]) == ("o1", {"order": "o1"}, None)
    assert len(calls("POST").within(purchase)) == len(calls("/*e").within(purchase)) == 2
    assert not calls("shop POST /buy", order="o2") and not calls.answered(500)
    reserve, charge = calls("stock"), calls("payment")
    assert reserve.before(charge) is None
    assert charge.before(reserve) == f"this call was sent too early: {reserve[0].way}"
    assert reserve.never() == f"this call must never happen: {reserve[0].way}"
    assert calls.each(lambda call: call.status == 200) is None


def test_each_property_is_broken_by_the_fault_that_it_is_about(runs: dict[str, FaultTrial]) -> None:
    found = {name: one.violation.fingerprint for name, one in runs.items() if one.violation}
    assert found == {"payment fail_after": "one_effect"}


def test_a_violation_names_the_call_and_the_picture_marks_it(
    twice: Subject, runs: dict[str, FaultTrial]
) -> None:
    trace = broken(twice, runs["payment fail_after"])
    assert trace.violation is not None
    assert trace.violation.detail.text == (
        "POST /charge with order 'o1' had another effect after buyer/1/2: "
        "buyer > shop POST /buy > payment POST /charge (buyer/1/3)"
    )
    assert [row.text for row in CallPicture(trace).rows(80)] == [
        "asked  answered  call",
        "    2         -  POST /buy  buyer → shop  no answer",
        "    3         4    POST /reserve  shop → stock  200",
        "    5         7    POST /charge  shop → payment  504 (fail_after)",
        "    8         -    POST /charge  shop → payment  VIOLATED",
    ]


def test_a_recorded_run_has_the_same_tree(twice: Subject, runs: dict[str, FaultTrial]) -> None:
    """Also where a request never arrived, which no entry of the trace says."""
    for fault in (
        "",
        "stock refuse",
        "payment refuse",
        "payment fail_before",
        "payment fail_after",
    ):
        trace = broken(twice, runs[fault])
        live, recorded = twice.world.observe().calls, RecordedCalls(trace)
        assert {(one.way, one.status, len(one.served)) for one in live} == {
            (one.way, one.status, len(one.served)) for one in recorded
        }, fault


def tree(*notes: tuple[str, str, str, str, str]) -> CallTree:
    """Calls as (what, sender, receiver, label, id)."""
    names = ("web", "a", "b", "c")
    calls = CallTree(names, lambda message: message.said)
    for what, sender, receiver, label, call in notes:
        kind = RESPONSE if label[0].isdigit() else REQUEST
        message = RecordedCall(label, call, kind, {"path": label.split(" ")[-1]})
        calls.notes.append((what, names.index(sender), names.index(receiver), message))
    return calls.now()


def said(rule: Rule, calls: CallTree) -> str:
    detail = rule.check_calls(calls)
    return detail.text if detail is not None else ""


def test_a_circle_a_storm_and_an_error_without_a_cause() -> None:
    asked = [
        (ARRIVED, "web", "a", "GET /x", "web/1"),
        (ARRIVED, "a", "b", "GET /y", "web/1/1"),
        (ARRIVED, "a", "b", "GET /y", "web/1/2"),
    ]
    assert not said(demi.no_call_cycle(), tree(*asked))
    assert "a is called again" in said(
        demi.no_call_cycle(), tree(*asked, (SENT, "b", "a", "GET /z", "web/1/2/1"))
    )
    assert not said(demi.tried_at_most(2), tree(*asked))
    assert "tried 2 times" in said(demi.tried_at_most(1), tree(*asked))
    answered = [(ARRIVED, "b", "a", "200 GET /y", f"web/1/{n}") for n in (1, 2)]
    failed = (ARRIVED, "a", "web", "500 GET /x", "web/1")
    assert not said(demi.errors_have_causes(), tree(*asked, *answered[:1], failed))
    assert "answered 500" in said(demi.errors_have_causes(), tree(*asked, *answered, failed))


def test_what_is_conserved_is_the_same_at_rest() -> None:
    """The target's own law as an object; its name is that of the violation."""
    law = demi.conserved(lambda view: len(view["stock"].sold) + view["stock"].left, "books")
    subject = Subject(target.target, configure(target.target))
    subject.invariants = (law, demi.conserved(lambda view: view["stock"].left, "left"))
    tried, _ = inject(subject, Program((BUY,)), 0, 0.0)
    subject.world.close()
    assert tried[0].violation is not None
    assert tried[0].violation.detail.text == "left: 1 at the start, now 0"


@pytest.mark.slow
def test_wrong_questions_are_answered_in_words() -> None:
    with pytest.raises(TargetError, match="write server, method and path"):
        tree()("shop stock")
    with pytest.raises(TargetError, match="list of calls"):
        demi.compensated("stock POST /reserve", by="stock POST /release")
    with pytest.raises(TargetError, match="most=0"):
        demi.tried_at_most(0)
