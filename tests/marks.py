"""Which examples of a test the default run takes: few of each kind; the others are in the slow one."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest


def mostly_slow(names: Iterable[str], *quick: str) -> list[Any]:
    """Parameters of a test, all marked slow but `quick`, which must be among them."""
    all_names = list(names)
    assert set(quick) <= set(all_names), "a test's quick example is gone"
    return [
        pytest.param(name, marks=[pytest.mark.slow] * (name not in quick)) for name in all_names
    ]


def one_in(count: int, names: Iterable[Any]) -> list[Any]:
    """Parameters where each example is as good as the next: all marked slow but the first of every `count`.

    An example is a value, a tuple with the values of several names, or a `pytest.param`.
    """
    examples = []
    for place, name in enumerate(names):
        slow = [pytest.mark.slow] * (place % count != 0)
        if isinstance(name, type(pytest.param())):
            examples.append(pytest.param(*name.values, marks=[*name.marks, *slow], id=name.id))
        else:
            examples.append(
                pytest.param(*(name if isinstance(name, tuple) else (name,)), marks=slow)
            )
    return examples


def short_and_long(short: int, long: int) -> list[Any]:
    """Parameters of a sweep or a search: its usual size, and its long form for the soak."""
    return [short, pytest.param(long, marks=pytest.mark.soak)]
