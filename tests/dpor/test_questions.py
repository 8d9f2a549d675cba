"""What `explore` says of random systems is what plain enumeration in `truth.py` says."""

from __future__ import annotations

import pytest

from .questions import Question, differences, question, truth_of
from .truth import Limits, Outside, Property, Rules, System

CLASSES = ("source", "optimal", "classic")
EVERY = (*CLASSES, "auto", "naive", "stateful")


def right(seeds: range) -> int:
    """How many of the questions are small enough; all of those are answered rightly."""
    asked = 0
    for seed in seeds:
        one = question(seed)
        truth = truth_of(one)
        if truth is not None:
            asked += 1
            assert list(differences(one, truth)) == [], f"seed {seed}: {one}"
    return asked


@pytest.mark.slow
@pytest.mark.parametrize("part", range(3))
def test_random_questions(part: int) -> None:
    assert right(range(part * 60, part * 60 + 60)) > 45


@pytest.mark.slow
@pytest.mark.parametrize("part", range(100))
@pytest.mark.soak_after(1)
def test_random_questions_at_length(part: int) -> None:
    assert right(range(1_000 + part * 1_500, 2_500 + part * 1_500)) > 1_200


PASSES_ON: Rules = {("a", "*"): (None, (("send", "2", "c"),))}
REMEMBERS: Rules = {(label, "*"): (label, ()) for label in "abc"}
INPUTS = (Outside("inject", (0,), "a"), Outside("inject", (1,), "a"))
AT_REST = {
    "a node without a state is asked": System(
        (PASSES_ON, REMEMBERS, REMEMBERS), INPUTS, "fifo", (Property("rest", (1, 2), ("a", "")),)
    ),
    "a message is dropped": System(
        ({("a", "*"): ("a", (("send", "1", "c"),))}, REMEMBERS),
        (*INPUTS, Outside("drop", (0, 1))),
        "fifo",
        (Property("rest", (0, 1), ("a", "")),),
    ),
    "the last message leaves no trace": System(
        ({("^", "*"): ("", (("send", "1", "c"), ("send", "2", "c")))}, {}, REMEMBERS),
        (),
        "fifo",
        (Property("busy", (2,), ("c",)),),
    ),
    "two messages of one node go to two others over a causal network": System(
        ({("^", "*"): ("", (("send", "1", "c"), ("send", "2", "c")))}, {}, REMEMBERS),
        (),
        "causal",
        (Property("busy", (2,), ("c",)),),
    ),
}


@pytest.mark.parametrize("algorithm", EVERY)
@pytest.mark.parametrize("name", AT_REST)
def test_what_is_on_its_way_counts_for_properties_that_ask(name: str, algorithm: str) -> None:
    """One order of independent steps has another moment of rest than the other."""
    asked = Question(AT_REST[name], Limits(), None, algorithm, each=True, whole=True)
    truth = truth_of(asked)
    assert truth is not None
    assert truth.broken == {"0"}
    assert list(differences(asked, truth)) == []


HIDDEN = {
    "one order stands for both": System(
        (REMEMBERS, REMEMBERS),
        INPUTS,
        "fifo",
        (Property("local", (0,), ("a",)), Property("local", (1,), ("a",))),
    ),
    "what is remembered of two nodes ends runs that need one of them": System(
        (REMEMBERS, {("a", "*"): ("a", (("send", "2", "c"),))}, REMEMBERS),
        INPUTS,
        "fifo",
        (Property("ever", (0, 1), ("a", "a")), Property("local", (2,), ("c",))),
    ),
    "one step breaks both, but one of them only after a step of another node": System(
        (REMEMBERS, REMEMBERS),
        INPUTS,
        "fifo",
        (Property("ever", (0, 1), ("a", "a")), Property("local", (0,), ("a",))),
    ),
    "and an order that only a race shows": System(
        (REMEMBERS, REMEMBERS),
        (*INPUTS, Outside("inject", (1,), "b")),
        "fifo",
        (Property("local", (0,), ("a",)), Property("change", (1,), ("b", "a"))),
    ),
}


@pytest.mark.parametrize("algorithm", EVERY)
@pytest.mark.parametrize("name", HIDDEN)
def test_each_violation_of_a_class_is_found(name: str, algorithm: str) -> None:
    """Two nodes that have nothing to do with each other: what one breaks first hides the other."""
    asked = Question(HIDDEN[name], Limits(), None, algorithm, each=True, whole=False)
    truth = truth_of(asked)
    assert truth is not None
    assert truth.broken == {"0", "1"}
    assert list(differences(asked, truth)) == []
