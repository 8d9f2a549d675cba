"""Each switch of versions 6 to 9 keeps a trace of its release replaying, which diverges without it."""

import runpy
import shutil
from dataclasses import asdict, replace
from pathlib import Path

import pytest

import demi
from demi.cli.main import perform
from demi.core.errors import ExitCode
from demi.core.service_lines import IGNORED_SIGNAL
from demi.machine import rules

FOLDER = Path(__file__).with_name("legacy")
SWITCHES = [name for name, value in asdict(rules.rules_of(6)).items() if value is True]
HOLDS = "holds_keep_wait_reasons"
SIGNALS = "hides_ignored_signals"
SURVEYS = "surveys_less"
"""It decides which fault points a saved exploration has, and `tests/verdicts/test_guesses.py` tests it."""
GO_NUMBERS = "go_keeps_random_numbers"
"""The numbers depend on the release of Go, so `tests/flaky/test_go_numbers.py` tests it without a file."""


def test_every_switch_is_off_in_a_new_run():
    assert not [name for name, value in asdict(rules.NEWEST).items() if value is True]


@pytest.mark.needs("ptrace", "cc")
@pytest.mark.slow
@pytest.mark.parametrize(
    "switch", [name for name in SWITCHES if name not in (HOLDS, SIGNALS, SURVEYS, GO_NUMBERS)]
)
def test_an_old_trace_needs_its_switch(switch, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    target = runpy.run_path(str(FOLDER / "cases.py"))["CASES"][switch]()
    trace = FOLDER / f"{switch}.jsonl.gz"
    assert not demi.replay(trace, target).divergence
    version = max(one for one in (6, 7, 8, 9) if getattr(rules.rules_of(one), switch))
    monkeypatch.setitem(rules._RULES, version, replace(rules.rules_of(version), **{switch: False}))
    assert demi.replay(trace, target).divergence


@pytest.mark.needs("ptrace")
@pytest.mark.slow
def test_an_old_trace_keeps_its_log_only_with_its_switch(monkeypatch, tmp_path):
    """This switch changes only a line of the log, which a replay does not compare."""
    monkeypatch.chdir(tmp_path)
    target = runpy.run_path(str(FOLDER / "cases.py"))["CASES"][SIGNALS]()

    def replay_log_of_signal():
        replayed = demi.replay(FOLDER / f"{SIGNALS}.jsonl.gz", target)
        assert not replayed.divergence
        return [line for entry in replayed.run.trace if entry.is_external for line in entry.log]

    assert IGNORED_SIGNAL not in replay_log_of_signal()
    monkeypatch.setitem(rules._RULES, 8, replace(rules.rules_of(8), **{SIGNALS: False}))
    assert IGNORED_SIGNAL in replay_log_of_signal()


@pytest.mark.needs("ptrace", "synctest")
@pytest.mark.slow
def test_an_old_trace_of_a_go_test_needs_its_switch(monkeypatch, tmp_path):
    """`demi test -- go test -run TestSum` of release 0.6.0 took this correct test for a flaky one."""
    monkeypatch.chdir(tmp_path)
    shutil.copy(FOLDER.parents[1] / "flaky" / "cases" / "bubble_test.go", tmp_path)
    Path("go.mod").write_text("module example\n\ngo 1.25\n")
    replay = [
        "replay",
        str(FOLDER / f"{HOLDS}.jsonl.gz"),
        "--strict",
        "--target",
        "tests: go test -run TestSum",
    ]
    assert perform(replay) == ExitCode.VIOLATION
    monkeypatch.setitem(rules._RULES, 6, replace(rules.rules_of(6), **{HOLDS: False}))
    assert perform(replay) == ExitCode.DIVERGED
