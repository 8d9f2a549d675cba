"""Stands for demi in an exported folder, so that the target's file can be imported for its operations."""

from __future__ import annotations

from demi.authoring.workloads.client import Inert


class Refused(Exception):
    """An operation certainly had no effect."""


def __getattr__(name: str) -> Inert:
    if name.startswith("__"):
        raise AttributeError(name)
    return Inert()
