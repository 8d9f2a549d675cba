"""What came of a hunt: the answer over its blocks of runs, when it is settled, and how a file keeps it.

A block says of each of its runs what became of it, so the answer over runs 0..n-1 is the
same in whatever order blocks come back; and a run that the program itself made impossible (it opened a real
socket, it broke the rules of its adapter) is an outcome like any other, counted and reported at the end.

Not here: making the runs (`run.py`), what happened there (`activity.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
