"""Each switch of version 6 keeps a trace of release 0.6.0 replaying, which diverges without it."""

import runpy
from dataclasses import asdict, replace
from pathlib import Path

import pytest

import demi
from demi.machine import rules

FOLDER = Path(__file__).with_name("legacy")
SWITCHES = [name for name, value in asdict(rules.rules_of(6)).items() if value is True]
SWITCHES.remove("holds_keep_wait_reasons")  # Such a trace replays only with one build of Go.


def test_every_switch_is_off_in_a_new_run():
    assert not [name for name, value in asdict(rules.NEWEST).items() if value is True]


@pytest.mark.needs("ptrace")
@pytest.mark.slow
@pytest.mark.parametrize("switch", SWITCHES)
def test_an_old_trace_needs_its_switch(switch, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    target = runpy.run_path(str(FOLDER / "cases.py"))["CASES"][switch]()
    trace = FOLDER / f"{switch}.jsonl.gz"
    assert not demi.replay(trace, target).divergence
    monkeypatch.setitem(rules._RULES, 6, replace(rules.rules_of(6), **{switch: False}))
    assert demi.replay(trace, target).divergence
