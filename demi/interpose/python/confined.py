"""Confine a helper process in which a target runs a user's file only to read it."""

from __future__ import annotations

from demi.confinement.child import confine
from demi.confinement.policy import Policy


def confine_to_reading() -> None:
    """Continue in a child that can change no file and reach no server, where the kernel enforces that."""
    confine(Policy())
