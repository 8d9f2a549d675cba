"""List the inputs and faults that a target declares, by trying each way in which a choice can draw them.

A sample would miss some: nine servers have 72 one-way links.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from functools import lru_cache
from random import Random

from demi.core.events import External
from demi.core.target import Choice, offer

Action = Sequence[External]
"""An input, or a fault together with its repair."""

MAX_ALTERNATIVES = 64
"""A draw among more is no node or link, but a number such as a place in a file. It gets one value."""
MAX_ACTIONS = 1024
"""The limit for one choice. It covers all cuts among 23 servers."""


def list_actions(choice: Choice, names: Sequence[str], seed: int = 0) -> Sequence[Action]:
    """Return what a choice can generate among some nodes. The seed gives the values of its wide draws."""
    return _enumerate(choice, tuple(names), seed)


def list_events(choices: Iterable[Choice], names: Sequence[str]) -> list[External]:
    """Return each input, fault and repair that some choices can generate."""
    actions = (action for choice in choices for action in list_actions(choice, names))
    return [event for action in actions for event in action]


@lru_cache(maxsize=256)
def _enumerate(choice: Choice, names: tuple[str, ...], seed: int) -> Sequence[Action]:
    """Begin with all draws at 0, and change ever more of them. So the limit never costs a whole node."""
    wide = Random(seed)
    actions: list[Action] = []
    prefixes = deque[tuple[int, ...]]([()])
    while prefixes and len(actions) < MAX_ACTIONS:
        prefix = prefixes.popleft()
        action, bounds = _generate(choice, names, prefix, wide)
        actions.append(action)
        for position in range(len(prefix), len(bounds)):
            unchanged = (0,) * (position - len(prefix))
            prefixes += ((*prefix, *unchanged, value) for value in range(1, bounds[position]))
    return actions


def _generate(
    choice: Choice, names: Sequence[str], prefix: Sequence[int], wide: Random
) -> tuple[Action, list[int]]:
    """Return the action whose narrow draws begin with `prefix` and go on with 0, and their bounds."""
    bounds: list[int] = []

    def draw_below(bound: int) -> int:
        if bound > MAX_ALTERNATIVES:
            return int(wide.random() * bound)
        position = len(bounds)
        bounds.append(bound)
        # A wide draw may have changed what follows it.
        return prefix[position] % bound if position < len(prefix) else 0

    return offer(choice, draw_below, names, 0), bounds
