"""Traces: what was chosen and what happened, as a header, one entry per event and a footer.

An entry is named by its event's structural id, so a subset of a trace is again
something that can be asked for, and a diff of two traces is a diff of two sets of names.

A file is input from a stranger, so every field of a line is checked here, once; whoever holds a `Trace` may
trust its shape, but not its strings, which are escaped by whoever shows them.  Not here: where lines come
from, and writing them (`codec.py`), causality (`demi/trace/causality.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
