"""Say which phase a search is in, so that its progress line can name it.

The text lies in memory that forked workers share with their parent. It is only ever shown, so it does
no harm that the last of several workers wins.
"""

from __future__ import annotations

import mmap
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_SIZE = 256
_shared = mmap.mmap(-1, _SIZE)
_costs = mmap.mmap(-1, _SIZE)
_NOTICE_BYTES = 1024
_urgent_notice = mmap.mmap(-1, _NOTICE_BYTES)
CONTROL = "erasing all data, to test the checks"
"""The phase that follows the runs of a search, and so their progress line."""
STARTING = "starting"
"""The phase in which a system starts. What it still lacks may follow after a semicolon."""
NOTICEABLE_CPU_SECONDS = 1


def current_phase() -> str:
    """Return what the search is doing, or "" if it is making its runs."""
    phase = _read(_shared)
    costs = current_costs()
    is_start = costs and phase.partition(";")[0] == STARTING
    return phase.replace(STARTING, f"{STARTING}, {costs}", 1) if is_start else phase


def current_costs() -> str:
    """Return the latest text of `note_costs`, or "" for a world that notes none."""
    return _read(_costs)


def _read(memory: mmap.mmap) -> str:
    return memory[:].rstrip(b"\0").decode(errors="ignore")


def note_costs(virtual_seconds: float, node: str, cpu_seconds: float) -> None:
    """Say how far the current run has come, and which node has cost most, if that is noticeable."""
    text = f"{virtual_seconds:.0f} s simulated"
    if cpu_seconds >= NOTICEABLE_CPU_SECONDS:
        text += f", {node} used {cpu_seconds:.0f} s of CPU"
    _costs[:] = text.encode()[:_SIZE].ljust(_SIZE, b"\0")
    if current_phase() == CONTROL:
        report_work(f"{CONTROL}, {text}")


def post_urgent_notice(text: str) -> None:
    """Have a search show a notice now, since the step that gives it may not end for a long time."""
    _urgent_notice[:] = text.encode(errors="replace")[:_NOTICE_BYTES].ljust(_NOTICE_BYTES, b"\0")


def take_urgent_notices() -> list[str]:
    """Return the notice that was posted last, if there is a new one."""
    text = _read(_urgent_notice)
    if not text:
        return []
    _urgent_notice[:] = bytes(_NOTICE_BYTES)
    return [text]


def set_phase(text: str) -> None:
    """Name the phase that begins now."""
    if text and not _shared[0]:  # The costs are still those of the previous run.
        _costs[:] = bytes(_SIZE)
    _shared[:] = text.encode()[:_SIZE].ljust(_SIZE, b"\0")


@contextmanager
def in_phase(text: str) -> Iterator[None]:
    """Name a phase for the duration of a `with` block."""
    set_phase(text)
    try:
        yield
    finally:
        # Restoring the earlier text could bring back the phase of another worker, long after its end.
        set_phase("")


work_listeners: list[Callable[[str], None]] = []
"""They are told of long work before or after the runs, which no other progress line shows."""


def report_work(text: str) -> None:
    """Say how far such work has come. This may be called very often."""
    for listener in work_listeners:
        listener(text)
