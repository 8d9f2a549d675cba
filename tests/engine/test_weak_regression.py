"""A regression test whose variations seldom failed passes after the fix, with a plain warning."""

import importlib
from pathlib import Path

import pytest

from demi.store.findings import UNCLEAR
from demi.trace.codec import load, save
from demi.trace.model import VARIATIONS, with_footer_key

rechecks = importlib.import_module("demi.engine.rechecking.recheck")
STORED = Path(__file__).parents[1] / "kept/7c226c17/store/traces/49c138f737ef7c29.jsonl"


@pytest.mark.parametrize(("failed", "categories"), [([3], [UserWarning]), ([3, 4], [])])
def test_only_a_weak_test_warns(tmp_path, monkeypatch, recwarn, failed, categories):
    passed = rechecks.Reproduction(UNCLEAR, "it did not occur", is_sample=True)
    monkeypatch.setattr(rechecks, "recheck_finding", lambda *arguments, **options: passed)
    trace = with_footer_key(load(STORED), VARIATIONS, {"runs": 16, "failed": failed})
    save(trace, tmp_path / "trace.jsonl")
    assert rechecks.recheck(tmp_path / "trace.jsonl", variations=12).passes
    # The plug-in for pytest turns the subclass `NothingTested` into an error.
    assert [one.category for one in recwarn if "proves" in str(one.message)] == categories
