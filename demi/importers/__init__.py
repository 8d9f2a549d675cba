"""Recordings of other tools, read into traces; one function a format, one row of a table each.

A file of a stranger is rarely whole, so every reader gives what it could read together with
what it could not, and only a file with nothing in it is an error.

Other packages add formats by entry points of `GROUP`.  Not here: the command (`cli/commands/imports.py`), a
target made from a recording (`skeleton.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
