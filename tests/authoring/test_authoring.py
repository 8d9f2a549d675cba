"""What a target made with `demi.services` and its like means where one could think otherwise."""

from __future__ import annotations

import asyncio
import logging
from types import SimpleNamespace
from typing import Any

import pytest

import demi
from demi.core.errors import TargetError


@pytest.mark.slow
def test_the_function_that_observes_is_not_asked_about_nodes_without_a_state() -> None:
    async def desk() -> object:
        return SimpleNamespace(sold=[1], file=open)

    async def silent() -> None:
        pass

    target = demi.services("desk", {"desk": desk, "silent": silent, "ann": None})

    @target.observe
    def sold(state: SimpleNamespace) -> dict[str, object]:
        return {"sold": tuple(state.sold)}

    @target.invariant
    def look(view: demi.View) -> str:
        return str((view["desk"] and view["desk"].sold, bool(view["silent"]), bool(view["ann"])))

    (found,) = demi.fuzz(target, runs=1, minimize=False).violations
    assert found.violation.detail.text == str(((1,), True, True))


@pytest.mark.slow
def test_what_ends_with_its_run_logs_nothing(caplog: pytest.LogCaptureFixture) -> None:
    async def waits() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            logging.getLogger("service").error("cancelled")

    before = list(logging.getLogger().handlers)
    assert not demi.fuzz(demi.services("waiting", {"waits": waits}), runs=2)
    assert caplog.records == []
    assert logging.getLogger().handlers == before


@pytest.mark.parametrize("premise", [3, lambda: True])
def test_a_premise_is_a_function_of_the_view(premise: Any) -> None:
    target = demi.actors("one", {"a": demi.Node})
    with pytest.raises(TargetError, match="the premise"):
        target.leads_to(premise)
    with pytest.raises(TargetError, match="the premise"):
        target.invariant(premise=premise)


def test_leads_to_without_a_premise_does_not_silently_check_nothing() -> None:
    target = demi.actors("one", {"a": demi.Node})

    @target.leads_to
    def answered(view: demi.View) -> str:
        return "no answer"

    with pytest.raises(
        TargetError, match=r"leads_to\(answered\) was called, but does not decorate"
    ):
        target.target  # noqa: B018


def test_the_kind_of_a_state_is_a_plain_value() -> None:
    target = demi.actors("one", {"a": demi.Node})
    with pytest.raises(TargetError, match="takes 0 positional arguments"):
        target.abstract(lambda: 1)  # type: ignore[misc, arg-type]
    target.abstract(lambda view: object())
    with pytest.raises(TargetError, match="but it is <object"):
        demi.fuzz(target, runs=1)


def test_an_invariant_can_ask_whether_a_node_has_a_field() -> None:
    """As for any object of Python: nodes of one target need not have the same fields."""

    class Leader(demi.Node):
        def __init__(self) -> None:
            self.leads = True

    target = demi.actors("two", {"a": Leader, "b": demi.Node})

    @target.invariant
    def asks(view: demi.View) -> str:
        return str([(hasattr(node, "leads"), getattr(node, "leads", None)) for node in view])

    (found,) = demi.fuzz(target, runs=1, minimize=False).violations
    assert found.violation.detail.text == str([(True, True), (False, None)])


@pytest.mark.parametrize("weight", [0, -1, "a", float("nan")])
def test_a_weight_is_a_positive_number(weight: Any) -> None:
    with pytest.raises(TargetError, match="weight="):
        demi.actors("one", {"a": demi.Node}, weights={"!retry": weight})


def test_a_fault_may_name_its_nodes_beside_the_others() -> None:
    """As a file of TOML has it."""
    nodes = dict.fromkeys("abc", demi.Node)
    made = demi.actors("t", nodes, faults={"crash_stop": ["b"], "duplicate": 0.5}).target
    stop, other = made.profile({}).choices
    drawn = {
        event.nodes for i in range(3) for event in stop.make(lambda bound: bound - 1, "abc", i)
    }
    assert (drawn, stop.weight, other.weight) == ({("b",)}, 1.0, 0.5)


def test_the_environment_of_a_node_has_one_name_for_all() -> None:
    assert demi.Server("run", environ={"A": "1"}) == demi.Server("run", environment={"A": "1"})
    program = demi.Program("m:f", environment={"A": "1"})
    assert program == demi.Program("m:f", environ={"A": "1"})
