"""Switch off the checks whose violations a run goes past; see the setting `goes_past`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from demi.core.invariant import Detail, Invariant, Memory, View
from demi.core.target import GOES_PAST


class _Unchecked(NamedTuple):
    """Takes the place of an invariant, so that the others keep their positions."""

    name: str
    doc: str = "It is not checked."

    def start(self) -> Memory:
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        return None, None


def label_of(check: Invariant) -> str:
    """Return the word for a check in the setting. Two checks of registers have the same name."""
    return str(getattr(check, "label", "") or check.name)


def list_passed(config: Mapping[str, object]) -> list[str]:
    """Return the labels of the checks that some settings switch off."""
    return [label for label in str(config.get(GOES_PAST, "")).split(",") if label]


def switch_off(check: Invariant) -> Invariant:
    """Return a check that reports nothing. One that has other duties says how, by a method `silence`."""
    silence = getattr(check, "silence", None)
    return silence() if silence else _Unchecked(check.name)
