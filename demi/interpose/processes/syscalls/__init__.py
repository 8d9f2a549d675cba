"""What the trapped calls do, one family a module; this one answers for time and for identity.

Every answer is a function of the thread and six numbers that gives a number as the kernel
would, or None while the thread has to wait; so a family is a table, and adding a call touches one file.  A
function that is asked again after a wait is asked from its beginning.

A clock that all nodes share and that only events move makes every timeout a choice.  Runtimes size
themselves by cores and memory and draw from the kernel's chance, so all of that is the same on every machine
and in every run.

Not here: who is asked when (`supervisor.py`, which has the table of all calls).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
