"""The progress line while its caller waits for something else."""

from __future__ import annotations

import threading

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
