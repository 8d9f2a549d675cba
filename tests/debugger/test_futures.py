"""`demi why`: the step that decided a failure, from random futures of each."""

from __future__ import annotations

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from starter import run_demi

from demi.core.target import configure
from demi.debugger import futures
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.minimizer.oracles import Rate
from demi.scheduler.execute import Subject
from demi.scheduler.replay import follow
from demi.trace.codec import digest, load, save

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trace", "target", "said"),
    [
        ("raft/raft-46", (), "only by the last steps"),
        ("threads/bank", ("--target", "examples/bank.py"), "by no particular step: 24 of 24"),
    ],
)
def test_it_speaks_where_it_says_more_than_the_trace(trace, target, said, tmp_path) -> None:
    copy = tmp_path / "trace.jsonl"
    shutil.copy(ROOT / "traces" / f"{trace}.min.jsonl", copy)
    before = copy.read_bytes()
    done = run_demi(["why", str(copy), *target], ROOT, dict(os.environ), 120)
    assert done.returncode == 0, done.stderr
    assert said in done.stdout and "fails " not in done.stdout
    assert copy.read_bytes() == before


@pytest.mark.parametrize(
    ("chances", "steps"),
    [
        ([0.875] * 4 + [1] * 5, [4]),  # a small change, but no order avoids it any more
        ([0.75] * 4 + [0.875] * 5, []),
        ([0, 0, 0.5, 0.5, 1, 1, 1, 1, 1], [2, 4]),
        ([1] * 9, []),
    ],
)
def test_a_step_decides_by_a_large_change_or_for_certain(chances, steps, monkeypatch) -> None:
    class Sampled(futures.Sampler):
        def __init__(self, subject, trace) -> None:
            self.found = futures.Futures(0)

        def sample(self, at, count) -> Rate:
            new, old = Rate(round(chances[at] * count), count), self.rate(at)
            self.found.rates[at] = Rate(old.hits + new.hits, old.tries + count)
            return new

    monkeypatch.setattr(futures, "Sampler", Sampled)
    run = load(ROOT / "traces/raft/raft-46.min.jsonl")
    run = replace(run, entries=run.entries[: len(chances) - 1])
    target = load_target("raft", read_configuration(ROOT)).target
    with Subject(target, configure(target, "", run.header.config)) as subject:
        found = futures.explain(subject, run, 60, str)
    assert [one.step for one in found.turns] == steps


@pytest.mark.slow
def test_the_step_that_decided_is_marked(tmp_path) -> None:
    """Whatever the order, the payment is charged and the stock not sold once the answer is lost."""
    pytest.importorskip("aiohttp", reason="aiohttp is an extra")
    copy = tmp_path / "checkout.jsonl"
    found = load_target(str(ROOT / "examples/checkout.py"), read_configuration(ROOT)).target
    recorded = load(ROOT / "traces/services/checkout.min.jsonl")
    with Subject(found, configure(found, "", recorded.header.config)) as subject:
        today, _ = follow(subject, recorded)  # another Python sends other headers
    save(today, copy)
    words = ["--json", "why", str(copy), "--target", "examples/checkout.py"]
    done = run_demi(words, ROOT, dict(os.environ), 120)
    lines = [json.loads(line) for line in done.stdout.splitlines()]
    (decided,) = [line for line in lines if line["type"] == "decided"]
    assert (decided["step"], decided["event"]) == (8, "ext:fail_after(shop,payment)#5")
    assert decided["before"][1] < 0.1 and decided["after"][0] > 0.9
    marked = load(copy)
    assert [entry.decides for entry in marked if entry.decides] == ["0 → 100 %"]
    assert digest(marked) == digest(today)
    for form, text in (("text", "DECIDES 0 → 100 %"), ("html", "decides: 0 \\u2192 100 % fail")):
        assert text in FORMATS[form].write(Source(marked, "checkout"))
