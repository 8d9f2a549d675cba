"""The progress line while its caller waits for something else."""

from __future__ import annotations

import threading
from types import SimpleNamespace

from demi.console import progress


def test_a_ticking_line_appears_by_itself_and_leaves_no_thread(monkeypatch):
    monkeypatch.setattr(progress, "TICK_SECONDS", 0.001)
    line, texts, is_shown = progress.ProgressLine(), [], threading.Event()
    monkeypatch.setattr(line, "update", lambda text: (texts.append(text), is_shown.set()))
    before = set(threading.enumerate())
    with line.ticking("building"):
        assert is_shown.wait(60)
    assert texts[0].startswith("building  ")
    assert set(threading.enumerate()) <= before


def test_a_line_that_is_often_reopened_still_appears(monkeypatch, capsys):
    now = [0.0]
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: now[0]))
    line = progress.ProgressLine()
    for half in range(1, 26):
        now[0] = half / 2
        earlier, line = line, progress.ProgressLine()
        line.take_over(earlier)
        line.update(f"after {now[0]} s")
    assert capsys.readouterr().err.splitlines() == ["after 1.0 s", "after 11.0 s"]
