"""Unique values and growing sets are decided without a search, exactly as a search decides them."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace
from typing import Any

import pytest
from histories import draw_events, spoil_late_read

from demi.history import effort
from demi.history.effort import Effort
from demi.history.linearizability import (
    Judgement,
    PartFinding,
    check_linearizable,
    infer_initial_value,
    search,
)
from demi.history.models import KeyValue, Model, Register, Set
from demi.history.operations import FAIL, INFO, OK, ClientEvent, Operation, hashable, pair
from tests.history.test_linearizability import brute, history

MODELS = {"unique values": Register(), "appends": KeyValue(), "set": Set()}


def to_operations(events: list[dict[str, Any]]) -> list[Operation]:
    return pair(
        [
            ClientEvent(str(one["process"]), one["type"], one["f"], hashable(one["value"]))
            for one in events
        ]
    )


def draw_history(model: Model, size: int, draw: random.Random) -> list[Operation]:
    """Run operations in one order, but report each around a time that may be a little off, or wrongly."""
    functions = sorted(model.functions - {"delete", "remove"})
    states = [model.initial]
    operations = []
    for number in range(size):
        f = draw.choice([*functions, *model.pure])
        state = states[-1] if draw.random() < 0.85 else draw.choice(states)
        argument: Any = f"{number}." if model.name == "kv" else number
        if f == "add":
            argument = draw.randrange(size)
        elif f == "cas":
            argument = (state if draw.random() < 0.95 else draw.randrange(size), number)
            state = argument[0]
        after, result = model.apply(state, f, argument)
        if f in model.pure and draw.random() < 0.1:
            some = draw.sample(range(size), draw.randrange(3))
            text = "".join(f"{part}." for part in some)[: draw.choice([3, 9, 9])]
            result = {"kv": text, "set": tuple(some)}.get(model.name, draw.randrange(size))
        status = draw.choices([OK, INFO, FAIL], [16, 4, 1])[0]
        if f not in model.pure and (status == OK or draw.random() < 0.6):
            states.append(after)
        middle = number + 10 + draw.choice([0, 0, 0, 0, -2, 2])
        call = int((middle - draw.random() * draw.choice([1, 4])) * 1000) * 100 + number
        back = int((middle + draw.random() * draw.choice([1, 4])) * 1000) * 100 + number + 50
        operations.append(
            Operation(
                str(number),
                f,
                None if f in model.pure else argument,
                result if status == OK else None,
                status,
                call,
                None if status == INFO else back,
            )
        )
    return sorted(operations, key=lambda operation: operation.call)


def decide(model: Model, operations: list[Operation]) -> PartFinding:
    """Check one key with no budget for a search."""
    (finding,) = check_linearizable(model, operations, seconds=0)
    assert finding.answer is not Judgement.UNKNOWN, operations
    return finding


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "model", [KeyValue(), KeyValue(initial="a."), Register(), Register(initial=-1), Set()]
)
def test_the_verdict_is_that_of_brute_force_and_ends_where_a_search_does(model: Model) -> None:
    draw = random.Random(1)
    verdicts = Counter[bool]()
    for size in [4, 5, 7, 9, 12] * 100:
        operations = draw_history(model, size, draw)
        finding = decide(model, operations)
        holds = finding.answer is Judgement.YES
        verdicts[holds] += 1
        happened = [operation for operation in operations if operation.status != FAIL]
        found = search(model, happened, Effort(1_000_000))
        assert (found.holds, found.last) == (holds, finding.last), operations
        assert size > 5 or brute(model, operations) is holds, operations
    assert min(verdicts[True], verdicts[False]) > 100, verdicts


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("kind", MODELS)
def test_a_long_history_with_unknown_outcomes_and_its_twin_with_a_stale_read(kind: str) -> None:
    events = draw_events(kind, 2000, clients=30, unknown=0.05)
    right = to_operations(events)
    assert decide(MODELS[kind], right).answer is Judgement.YES
    spoil_late_read(kind, events)
    wrong = to_operations(events)
    finding = decide(MODELS[kind], wrong)
    assert [finding.last] == [read for read, twin in zip(wrong, right, strict=True) if read != twin]


def test_appends_that_split_in_several_ways_are_left_to_the_search() -> None:
    operations = [
        Operation("a", "append", "1", None, INFO, 0, None),
        Operation("b", "append", "2", None, INFO, 1, None),
        Operation("c", "append", "12", None, OK, 2, 3),
        Operation("d", "get", None, "12", OK, 4, 5),
    ]
    assert check_linearizable(KeyValue(), operations)[0].answer is Judgement.YES
    operations[-1] = replace(operations[-1], result="21")
    assert check_linearizable(KeyValue(), operations)[0].answer is Judgement.NO


def test_a_value_can_be_the_initial_one_although_it_is_written_later() -> None:
    operations = history("a invoke read", "a ok read 7", "a invoke write 7", "a ok write")
    findings = check_linearizable(Register(), operations)
    assert infer_initial_value(Register(), operations, findings, 1) == 7


def test_a_search_ends_at_the_limit_on_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(effort, "MEGABYTES_MAX", 1)
    adds = [Operation(str(n), "add", n, None, OK, n, 100 + n) for n in range(30)]
    removal = Operation("r", "remove", 0, None, OK, 40, 41)
    read = Operation("r", "read", None, (99,), OK, 42, 43)
    (finding,) = check_linearizable(Set(), [*adds, removal, read], seconds=1000)
    assert (finding.answer, finding.lacks_memory) == (Judgement.UNKNOWN, True)
    assert finding.text.endswith(" MB")
