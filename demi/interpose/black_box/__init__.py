"""A world of programs that run as they always do, in real time, with proxies between them.

Where no system call can be intercepted, messages still can, and nodes can be killed and
suspended; so this is a `ProcessWorld` with another kernel under it, the real one, and the same target runs on
both.

What is lost is that a run repeats: threads and clocks are real.  So a finding is a rate of runs, the
minimizer decides by majorities, and reports say that it is no proof.  Of the faults only those are here that
the outside can do: crashes, cuts and pauses.

`n1!clock#3` lets time pass until a program says something.  When none does for a while, the run is over.
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
