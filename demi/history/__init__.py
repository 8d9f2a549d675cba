"""Histories: what clients asked and were told, the journal that notes it, and models of what they asked.

Only two orders count, that of one client's operations and "this one had ended before
that one began", so a history is a plain list of begins and ends and needs no clock.

    self.journal = Journal()            # in a client
    self.journal.invoke("write", 1)     # before the first message goes out
    self.journal.ok()                   # or ok(value), fail(), info()

A *model* says what one object would answer if operations came one after another: a pure function from
(state, operation) to (state, answer).  Whatever else a checker needs (what only reads, what may be left out)
follows from a few names.

Not here: judging (`linearizability.py`, `invariants.py`), files (`readers.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
