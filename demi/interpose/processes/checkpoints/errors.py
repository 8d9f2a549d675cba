"""Define the error by which a part of a checkpoint says that it cannot be saved or restored."""

from __future__ import annotations


class CheckpointError(Exception):
    """A resource prevents a checkpoint. Users see its description in a note, never as an error.

    Args:
        resource: What it is, as a noun phrase such as `an inotify instance of n1`.
        is_transient: Whether it is likely to be gone a few steps later.
    """

    def __init__(self, resource: str, *, is_transient: bool = False) -> None:
        super().__init__(resource)
        self.resource = resource
        self.is_transient = is_transient
