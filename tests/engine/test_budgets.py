"""`demi again` and `demi why` say no more than their budgets allow them to know."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.cli.commands.why import describe_undecided
from demi.debugger.futures import Futures
from demi.minimizer.oracles import Rate

from .front_ends import run_json


@pytest.mark.slow
@pytest.mark.usefixtures("project_folder")
def test_again_reports_its_first_replay_before_it_tries_other_orders() -> None:
    run_json("fuzz", "toy.py", "--bug", "forgetful", "--seed", 37, "-j", 1)
    toy = Path("toy.py")
    toy.write_text(toy.read_text("utf-8").replace("if self.forgetful", "if False"), "utf-8")
    done = run_json("again", "--max-time", "0.000001")
    (replayed,), (result,) = done.all("note"), done.all("again")
    # The fix leaves out some recorded events, so the answer needs more runs than that time allows.
    assert (replayed["about"], result["outcome"]) == ("replayed", "unclear")
    assert run_json("again").all("again")[0]["outcome"] == "gone"
    assert done.text.index('"replayed"') < done.text.index('"again"')
    limited = run_json("replay", "--lenient", "--orders", 200, "--max-time", "0.000001")
    orders = next(note for note in limited.all("note") if note["about"] == "orders")
    assert (orders["tried"], orders["timed_out"]) == (1, True)


@pytest.mark.parametrize(
    ("rates", "complete", "is_inconclusive"),
    [
        ({0: Rate(4, 4)}, True, True),
        ({0: Rate(1, 4), 5: Rate(2, 4)}, True, True),
        ({0: Rate(10, 24)}, False, True),
        ({}, False, True),
        ({0: Rate(24, 24)}, True, False),
        ({0: Rate(10, 24), 1: Rate(11, 24)}, True, False),
    ],
)
def test_why_is_inconclusive_on_too_few_samples(
    rates: dict[int, Rate], complete: bool, is_inconclusive: bool
) -> None:
    assert describe_undecided(Futures(10, rates, complete=complete))[1] == is_inconclusive
