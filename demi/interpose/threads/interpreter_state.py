"""Give each node its own values of the interpreter's global variables that programs replace.

All nodes share `sys` and `warnings`. Without this, a thread that is suspended inside
`contextlib.redirect_stdout` or `warnings.catch_warnings` would change the other nodes, the next run, and
demi itself.
"""

from __future__ import annotations

import sys
import warnings
from typing import Any

_warnings: Any = warnings
_Values = tuple[Any, ...]


def read_globals() -> _Values:
    """Return the current values of the variables."""
    return (
        sys.stdout,
        sys.stderr,
        sys.argv,
        _warnings.filters,
        _warnings.showwarning,
        _warnings._showwarnmsg_impl,
    )


def write_globals(values: _Values) -> None:
    """Assign values that `read_globals` has returned."""
    sys.stdout, sys.stderr, sys.argv = values[:3]
    _warnings.filters, _warnings.showwarning, _warnings._showwarnmsg_impl = values[3:]


class InterpreterState:
    """The values that one node has in one run. `arguments` replaces `sys.argv` unless it is None."""

    __slots__ = ("_outer", "_own")

    def __init__(self, arguments: list[str] | None = None) -> None:
        self._outer = stdout, stderr, argv, filters, *hooks = read_globals()
        self._own = stdout, stderr, [*(arguments or argv)], [*filters], *hooks

    def enter(self) -> None:
        """Put the node's values in place."""
        self._outer = read_globals()
        write_globals(self._own)

    def leave(self) -> None:
        """Keep the node's values, and put back those that `enter` has found."""
        self._own = read_globals()
        write_globals(self._outer)
