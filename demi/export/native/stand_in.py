"""Stands for demi in an exported folder, so that the target's file can be imported for its operations."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from demi.authoring.workloads.client.functions import Inert
from demi.authoring.workloads.client.marks import reconnects
from demi.authoring.workloads.workload import Workload

__all__ = ["Action", "Refused", "Workload", "reconnects"]


class Refused(Exception):
    """An operation certainly had no effect."""


class Action:
    """Keeps the function of an administrative action."""

    def __init__(self, run: object, **options: object) -> None:
        self.run = run


@dataclass(init=False, eq=False)
class _Description(Inert):
    """Stands for any other part of demi, such as a server that a file changes with `dataclasses.replace`."""

    def __init__(self, **changes: object) -> None:
        pass

    def __iter__(self) -> Iterator[object]:
        return iter(())


def __getattr__(name: str) -> Inert:
    if name.startswith("__"):
        raise AttributeError(name)
    return _Description()
