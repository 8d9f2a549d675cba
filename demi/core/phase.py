"""Say which phase a search is in, so that its progress line can name it.

The text lies in memory that forked workers share with their parent. It is only ever shown, so it does
no harm that the last of several workers wins.
"""

from __future__ import annotations

import mmap
from collections.abc import Iterator
from contextlib import contextmanager

_SIZE = 64
_shared = mmap.mmap(-1, _SIZE)


def current_phase() -> str:
    """Return what the search is doing, or "" if it is making its runs."""
    return _shared[:].rstrip(b"\0").decode(errors="ignore")


def set_phase(text: str) -> None:
    """Name the phase that begins now."""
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
