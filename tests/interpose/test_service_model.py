"""Models in the place of services: fewer runs, outcomes as choices, and what is said of a wrong model."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

pytest.importorskip("aiohttp")
sys.path.append(str(Path(__file__).parent.parent.parent / "examples"))
import checkout

import demi
from demi.core.errors import TargetError
from demi.core.events import External, Kind, Program, Wait, number
from demi.core.target import configure
from demi.dpor.explore import explore
from demi.fuzzer.fault_injection import inject
from demi.scheduler.confirm import CONFIRMED, SPURIOUS, confirm
from demi.scheduler.execute import Subject, execute, record
from demi.scheduler.strategies.published import FifoOrder
from demi.targets.aiohttp_shop import TARGET as SHOP

BUYS = number(External(Kind.INJECT, ("buyer",), "buy", {"order": f"o{i}"}) for i in (1, 2, 3))


class Left(NamedTuple):
    left: int = 1


def target_with(models: dict[str, demi.ServiceModel]) -> demi.Target:
    """The services of the example, one of them modeled here."""
    settings = {"keyed": True, "refunds": True}
    made = demi.services(
        "checkout", checkout.NODES, settings=settings, timers="free", life=10.0, models=models
    )

    @made.input("buyer", order=["o1"])
    async def buy(order: str) -> None:
        await checkout.buy(order)

    @made.calls
    def everybody_gets_a_book(calls: demi.Calls) -> str | None:
        return calls("shop POST /buy").answered(502).never()

    @made.calls
    def nobody_is_sent_away(calls: demi.Calls) -> str | None:
        return calls("shop POST /buy").answered(409).never()

    return made.target


def subject(target: demi.Target, modeled: str = "") -> Subject:
    return Subject(target, configure(target, "", {"modeled": modeled}))


def stock(*, sold_out: bool) -> demi.ServiceModel:
    """One book; without `sold_out` the model does not know what happens then."""
    model = demi.ServiceModel(Left())

    @model.answers("POST /reserve")
    def reserve(books: Left, request: demi.Call) -> Iterator[Any]:
        if books.left:
            yield 200, None, Left(books.left - 1)
        if not books.left or not sold_out:
            yield (409 if sold_out else 200), None, books

    return model


def test_a_model_that_lacks_an_outcome_is_too_small() -> None:
    for sold_out, expected in ((True, "nobody_is_sent_away"), (False, "ModelTooSmall")):
        real = subject(target_with({"stock": stock(sold_out=sold_out)}))
        real.invariants = tuple(
            sorted(real.invariants, key=lambda one: one.name != "ModelTooSmall")
        )
        (run,), _ = inject(real, Program(BUYS[:2]), 0, 0.0)
        real.world.close()
        assert run.violation is not None
        assert run.violation.invariant == expected
    assert run.violation.detail.text == (
        "stock answered POST /reserve with 409 {'error': 'sold out'}; its model allows 200: "
        "buyer > shop POST /buy > stock POST /reserve (buyer/2/1)"
    )


def test_a_service_that_starts_again_is_as_its_model_at_the_start() -> None:
    real = subject(target_with({"stock": stock(sold_out=True)}))
    again = number([External(kind, ("stock",)) for kind in (Kind.CRASH, Kind.RESTART)])
    program = Program((BUYS[0], Wait(), *again, Wait(), BUYS[1]))
    assert execute(real, FifoOrder(), 0, program=program, steps=300).violation is None
    assert [call.status for call in real.world.observe().calls("stock")] == [200, 200]
    real.world.close()


def test_a_violation_with_a_model_is_confirmed_by_the_service() -> None:
    target = target_with({"stock": stock(sold_out=True)})
    modeled, real = subject(target, "stock"), subject(target)
    (run,), _ = inject(modeled, Program(BUYS[:2]), 0, 0.0)
    trace = record(modeled, run.choices, 0, strategy="by hand")
    assert not [entry.id for entry in trace if "stock" in entry.id]  # it answers at once
    found = confirm(modeled, trace, real)
    assert found.verdict == CONFIRMED
    again = record(real, found.choices, 0, strategy="by hand")
    assert again.violation is not None
    assert again.violation.fingerprint == "nobody_is_sent_away"
    assert [entry.id for entry in again if entry.id.startswith("stock>shop:409")]
    modeled.world.close()
    real.world.close()


def test_an_outcome_is_a_choice_and_one_that_never_happens_is_spurious() -> None:
    payment = demi.ServiceModel()

    @payment.answers("POST")
    def charge(state: None, request: demi.Call) -> Iterator[Any]:
        yield 200, None, state
        yield 402, None, state

    target = target_with({"payment": payment})
    modeled, real = subject(target, "payment"), subject(target)
    result = explore(modeled, Program(BUYS[:1]), algorithm="source", keep=1)
    ((violation, choices),) = result.violations
    assert violation.fingerprint == "everybody_gets_a_book"
    trace = record(modeled, choices, 0, strategy="by hand")
    assert "payment>shop:402 POST /charge#1" in [entry.id for entry in trace]
    found = confirm(modeled, trace, real)
    assert found.verdict == SPURIOUS
    assert found.text == (
        "the violation does not occur with the real payment; at step 4, "
        "the model answers POST /charge with 402, "
        "but payment answers with 200"
    )
    modeled.world.close()
    real.world.close()


@pytest.mark.slow
def test_a_model_makes_the_search_smaller_by_a_factor_of_four() -> None:
    buys = number(External(Kind.INJECT, ("buyers",), "buy", {"order": f"o{i}"}) for i in (1, 2))
    counts = {}
    for modeled in ("", "payment"):
        settings = {"variant": "fixed", "stock": 2, "modeled": modeled}
        shop = Subject(SHOP, configure(SHOP, "", settings))
        result = explore(shop, Program(buys), algorithm="source")
        shop.world.close()
        assert result.complete and not result.violations
        counts[modeled] = result.executions
    assert counts == {"": 854, "payment": 170}


def test_wrong_models_are_named_with_their_place() -> None:
    with pytest.raises(TargetError, match="must be immutable"):
        demi.ServiceModel({"left": 1})
    silent = demi.ServiceModel()

    @silent.answers("POST /release")
    def release(state: None, request: demi.Call) -> Any:
        raise KeyError("order")

    for which, why in (("reserve", "has no handler for POST /reserve"), ("release", "KeyError")):
        if which == "release":

            @silent.answers("POST /reserve")
            def reserve(state: None, request: demi.Call) -> Any:
                return 500, None, state

        modeled = subject(target_with({"stock": silent}), "stock")
        with pytest.raises(TargetError, match=why) as caught:
            inject(modeled, Program(BUYS[:1]), 0, 0.0)
        assert "test_service_model.py" in caught.value.where
        modeled.world.close()
    with pytest.raises(TargetError, match="no model of 'bank'"):
        subject(target_with({"stock": silent}), "bank")
