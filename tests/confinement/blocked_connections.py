"""Collect the connections that the confinement refuses."""

import contextlib
from collections.abc import Iterator

from demi.confinement import blocked


@contextlib.contextmanager
def collect_blocked() -> Iterator[list[blocked.BlockedConnection]]:
    """Yield a list that receives the connections which this process is refused meanwhile."""
    found: list[blocked.BlockedConnection] = []
    listener = found.append
    blocked.add_listener(listener)
    try:
        yield found
    finally:
        blocked._listeners.remove(listener)
