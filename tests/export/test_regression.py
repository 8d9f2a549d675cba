"""Emitted tests fail before the fix and pass after it, in a pytest of their own."""

from __future__ import annotations

import ast
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

import demi
from demi.core.invariant import same_bug
from demi.core.target import configure
from demi.export.regression import Import, regression_test
from demi.targets.raft import TARGET as RAFT
from demi.trace.codec import encode, load
from demi.trace.model import JUDGED, Entry, Trace

ROOT = Path(__file__).parent.parent.parent
TRACES = ROOT / "traces" / "raft"
BUGS = sorted(RAFT.bugs)


def minimal_trace_lines(trace: Trace) -> list[str]:
    """Return the lines of a trace file, reduced to what lenient replay needs: ids, payloads and groups."""
    judged = trace.header.judged
    extra = {} if judged is None else {JUDGED: list(judged)}
    header = replace(trace.header, boot={}, parent="", original="", extra=extra)
    entries = tuple(Entry(e.id, msg=e.msg, group=e.group) for e in trace.entries)
    return encode(Trace(header, entries)).decode().splitlines()


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("bug", BUGS)
def test_the_bare_events_still_fail_and_the_fixed_node_passes(bug: str) -> None:
    trace = load(TRACES / f"{bug}.min.jsonl")
    assert trace.violation is not None
    broken = demi.replay(minimal_trace_lines(trace), RAFT, lenient=True)
    assert broken.violation is not None
    assert same_bug(trace.violation.fingerprint, broken.violation.fingerprint)
    settings = configure(RAFT, "none", {"network": trace.header.config["network"]})
    assert (
        demi.replay(minimal_trace_lines(trace), RAFT, settings=settings, lenient=True).violation
        is None
    )


def pytest_of(file: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", file.name],
        cwd=file.parent,
        capture_output=True,
        text=True,
        check=False,
        timeout=600,
    )


@pytest.mark.slow
def test_the_emitted_file_fails_before_the_fix_and_passes_after(tmp_path: Path) -> None:
    trace = load(TRACES / "raft-45.min.jsonl")
    file = tmp_path / "test_raft_45.py"
    source = regression_test(trace, Import("demi.targets.raft", "TARGET"))
    file.write_text(source, "utf-8")
    before = pytest_of(file)
    assert before.returncode == 1, before.stdout
    assert "still there: its minimized run fails" in before.stdout
    fixed = source.replace('"variant":"raft-45"', '"variant":"fixed"', 1)
    assert fixed != source
    file.write_text(fixed, "utf-8")
    after = pytest_of(file)
    assert after.returncode == 0, after.stdout


def test_a_replay_that_finds_nothing_of_the_run_warns() -> None:
    trace = load(TRACES / "raft-45.min.jsonl")
    lines = [
        line.replace("election", "gone").replace("Vote", "Gone")
        for line in minimal_trace_lines(trace)
    ]
    with pytest.warns(UserWarning, match=r"of 22 events could happen on raft"):
        assert demi.replay(lines, RAFT, lenient=True).violation is None


@pytest.mark.parametrize(
    "where", [Import("m", "TARGET"), Import("m", "mine", "../x"), Import("m", "A.b.c", 'q"\\')]
)
def test_whatever_the_target_said_the_file_is_python(where: Import) -> None:
    from dataclasses import replace

    from demi.core.invariant import Detail

    trace = load(TRACES / "raft-45.min.jsonl")
    assert trace.footer is not None and trace.violation is not None
    nasty = replace(trace.violation, detail=Detail(("n1",), '"""\\ \n{x} \x00 \u202e é' * 30))
    changed = replace(trace, footer=replace(trace.footer, violation=nasty))
    ast.parse(regression_test(changed, where))
