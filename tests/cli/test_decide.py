"""`demi decide`: a proposal is confirmed by a run, and what no run shows is unknown, not safe."""

from __future__ import annotations

import pytest

from .conftest import Demi

GUESSING = """
from dataclasses import replace

import demi
from demi.core.target import Decision, Proposal


class Counter(demi.Node):
    def on_start(self, ctx):
        self.total = 0

    def on_message(self, ctx, sender, msg):
        self.total += 1


counter = demi.actors("counter", {"n": Counter}, settings={"guess": 2})


@counter.input("n")
def add():
    return "add"


@counter.invariant
def few(view):
    return "too many" if view["n"].total > 1 else None


def decide(config, world):
    inputs = tuple(demi.input("n", "add") for _ in range(config["guess"]))
    return Decision((Proposal("few", inputs, "two are added"),), {"decided": "by a guess"})


TARGET = replace(counter.target, decide=decide)
"""


@pytest.mark.parametrize(
    ("guess", "code", "said"),
    [
        (2, 1, "1 proposal confirmed by a run; the rest holds"),
        (1, 5, "0 of 1 proposal confirmed by a run; the other counterexamples were not confirmed"),
    ],
)
def test_only_a_run_confirms_a_proposal(demi: Demi, guess: int, code: int, said: str) -> None:
    demi.write("guessing.py", GUESSING)
    done = demi("decide", "guessing.py:TARGET", "--guess", guess, "--no-minimize")
    assert done.code == code, done.text
    text = " ".join(done.out.split())
    assert said in text
    assert ("spurious few: two are added" in text) == (code == 5)
