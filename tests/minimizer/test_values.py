"""Arguments of inputs get simpler, and only to what the generator can draw; the violation stays."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import pytest
from systems import inject, program, subject_of

from demi.core.events import Drawn, External, Kind, Wait
from demi.core.invariant import Detail, StateInvariant, View
from demi.core.target import Choice, Profile, Target
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.minimizer import problem
from demi.minimizer.driver import first_run, minimize
from demi.minimizer.model import Budget
from demi.minimizer.problem import Problem
from demi.scheduler.execute import Subject
from demi.trace.codec import load, save
from demi.trace.model import Trace

from .test_minimize import recorded

Draw = Callable[[int], int]


class Till(Node):
    """Keeps the amounts that it gets."""

    def on_start(self, ctx: Context) -> None:
        self.got: tuple[Any, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        self.got = (*self.got, msg)


def make(config: Any = None) -> ActorWorld:
    return ActorWorld(
        {"till": Till}, inputs={"put": lambda args: args}, observe=lambda node: {"got": node.got}
    )


def till(
    drawn: Callable[[Draw, int], Any],
    wrong: Callable[[Sequence[Any]], object],
    items: tuple[int, int] = (1, 1),
) -> Subject:
    """One node; what it got so far is wrong when `wrong` says so."""

    def put(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        return [External(Kind.INJECT, ("till",), "put", drawn(draw, i))]

    def look(view: View) -> Detail | None:
        got = view.state(0)["got"]
        return Detail(("till",), f"got {got}") if wrong(got) else None

    target = Target(
        name="till",
        doc="amounts",
        make=make,
        invariants=lambda config: [StateInvariant("Right", "nothing is wrong", look)],
        profile=lambda config: Profile(
            choices=(Choice("put", 1.0, put),), items=items, spacing=(9, 9), strategy="random"
        ),
    )
    return Subject(target, {})


def found(subject: Subject) -> Trace:
    """The record of the first violating run."""
    plan = FuzzPlan(subject.target.profile({}), "random", seed=1, steps=200)
    number = next(n for n in range(500) if one_run(subject, plan, n).violation is not None)
    return record_run(subject, plan, number)


def test_a_number_goes_down_to_the_lowest_that_matters_and_never_below_what_is_drawn() -> None:
    subject = till(lambda draw, i: {"by": 3 + draw(100)}, lambda got: got and got[-1]["by"] > 20)
    assert [e.msg for e in minimize(subject, found(subject)).trace] == [{"by": 21}]
    subject = till(lambda draw, i: {"by": 3 + draw(100), "to": ("ann", "bob")[draw(2)]}, bool)
    assert [e.msg for e in minimize(subject, found(subject)).trace] == [{"by": 3, "to": "ann"}]


def test_numbers_that_have_to_be_equal_go_down_together() -> None:
    subject = till(lambda draw, i: 1 + draw(20), lambda got: len(set(got)) < len(got), (2, 2))
    original = found(subject)
    assert original.entries[0].msg > 1
    assert [entry.msg for entry in minimize(subject, original).trace] == [1, 1]


def test_a_list_keeps_the_elements_that_matter() -> None:
    def drawn(draw: Draw, i: int) -> list[int]:
        return [draw(50) for _ in range(draw(8))]

    subject = till(drawn, lambda got: any(sum(n > 9 for n in one) > 1 for one in got))
    assert [e.msg for e in minimize(subject, found(subject)).trace] == [[10, 10]]


@pytest.mark.slow
def test_what_depends_on_the_place_in_the_program_gets_the_place_among_what_is_left() -> None:
    subject = till(
        lambda draw, i: f"c{i + 1}", lambda got: len(got) > 9 and len(set(got)) > 1, (12, 12)
    )
    small = minimize(subject, found(subject)).trace
    assert [entry.msg for entry in small] == [f"c{i + 1}" for i in range(10)]


def test_an_input_that_no_client_sends_is_never_proposed() -> None:
    """Amounts of 0 and unknown receivers are refused, which breaks the same invariant."""

    def wrong(got: Sequence[Any]) -> bool:
        late = len(got) > 3 and got[-1]["amount"] > 5
        return late or any(one["amount"] < 1 or one["to"] not in ("ann", "bob") for one in got)

    subject = till(
        lambda draw, i: {"to": ("ann", "bob")[draw(2)], "amount": 1 + draw(50)}, wrong, (5, 20)
    )
    report = minimize(subject, found(subject))
    assert [entry.msg["amount"] for entry in report.trace] == [1, 1, 1, 6]
    assert {entry.msg["to"] for entry in report.trace} == {"ann"}


def test_without_draws_values_stay_as_they_are(tmp_path: Any) -> None:
    subject = till(lambda draw, i: {"by": draw(100)}, bool)
    by_hand = recorded(subject, 0, program(inject("till", "put", {"by": 77, "note": "c17"})))
    assert minimize(subject, by_hand).trace.entries[0].msg == {"by": 77, "note": "c17"}


def test_draws_are_kept_in_the_trace_and_come_back_from_a_file(tmp_path: Any) -> None:
    subject = till(lambda draw, i: {"by": draw(100)}, lambda got: got and got[-1]["by"] > 20)
    trace = found(subject)
    (entry,) = trace.entries
    assert entry.external().drawn == Drawn("put", 0, (entry.msg["by"],))
    save(trace, tmp_path / "a.jsonl")
    small = minimize(subject, load(tmp_path / "a.jsonl")).trace
    assert small.entries[0].external().drawn == Drawn("put", 0, (21,))


def test_a_target_that_draws_otherwise_by_now_leaves_values_alone() -> None:
    old = till(lambda draw, i: {"by": 50 + draw(50)}, bool)
    new = till(lambda draw, i: {"by": draw(50)}, bool)
    trace = found(old)
    assert minimize(new, trace).trace.entries[0].msg == trace.entries[0].msg


def full(view: View) -> Detail | None:
    """Written for runs that begin with 0; raises in all others."""
    order = {number: at for at, number in enumerate(view.state(0)["got"])}
    return Detail(("till",), "full") if order and order[0] == 0 and len(order) > 9 else None


def test_an_invariant_that_raises_on_a_candidate_rejects_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(problem, "REFUSALS_MAX", 6)
    subject = subject_of(make, StateInvariant("Full", "there is room", full))
    one_by_one = [item for n in range(10) for item in (inject("till", "put", n), Wait(steps=2))]
    original = recorded(subject, 0, program(*one_by_one))
    report = minimize(subject, original)
    assert (len(report.trace), report.exhausted) == (10, False)
    assert report.refusals[0] > 0
    assert report.refusals[1] == "KeyError: 0"

    asked = Problem(subject, original, first_run(subject, original), Budget())
    for at in range(2, 10):  # more in a row than a target that has broken down is asked
        assert asked.test(asked.best.plan[1:at]) is None
