"""The database of a project, `.demi/demi.db`: what hunts found, across hunts, machines' restarts and commits.

Only the process that the user started writes, in short transactions that wait for one
another, so two hunts at once lose nothing, and a killed one leaves what it had told.  Runs are not kept,
only what they found, so a hunt of a day takes no more room than its findings.

A hunt is known by its target, its configuration and its plan, and what it found by a seed; so a later hunt
of the same kind can try the seeds that failed, or go on where a killed one was.

SQLite is in the standard library.  Its ordinary journal needs no other file while the database is read, so
findings can be listed on a full disk, and in a folder that is read-only.  The database may come from somebody
else: what is read from it is data, never code, a path or an import, and whoever shows its texts escapes them.

Not here: the tables of findings (`findings.py`), and the clock: the callers say when.
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
