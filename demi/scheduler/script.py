"""Define `Script`, a fixed sequence of events that a run follows."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from demi.core.errors import TargetError, nearest
from demi.core.events import Event, External, Nudge, Program, Wait
from demi.core.invariant import View
from demi.core.target import Target
from demi.core.world import SupportsSharedClock, World, supports

NEVER = 1 << 62


class Script:
    """Walks a program.  due: the step at which `advance` must be called next.

    condition: a predicate that also calls for `advance` when it holds.
    """

    __slots__ = ("_at", "_conditions", "_items", "_selectors", "_world", "condition", "due")

    def __init__(self, program: Program, world: World, target: Target) -> None:
        self._items = program.items
        self._at = 0
        self._world = world
        self._conditions = target.conditions
        self._selectors = target.selectors
        self.due = 0 if program.items else NEVER
        self.condition: Callable[[View], bool] | None = None

    def advance(self, now: int) -> Event | None:
        """Offer externals up to the next wait; a nudge's event is returned, to be taken at once."""
        self.condition = None
        self.due = NEVER
        offered: list[External] = []
        event = None
        while self._at < len(self._items):
            item = self._items[self._at]
            if isinstance(item, Nudge) and offered:
                break
            self._at += 1
            if isinstance(item, External):
                offered.append(item)
            elif isinstance(item, Wait):
                self._wait(item, now)
                break
            else:
                event = _named(self._selectors, item.selector, "selector")(self._world)
                if event is not None and not self._world.allowed(event):
                    raise TargetError(
                        f"selector {item.selector!r} chose an event that is not enabled",
                        remedy="return one of world.enabled(), or None",
                    )
                self.due = now + 1
                break
        else:
            self.due = NEVER
        if self._at < len(self._items) and self.due == NEVER and self.condition is None:
            self.due = now  # a nudge follows the offer
        if offered:
            self._world.offer(offered)
        return event

    def _wait(self, wait: Wait, now: int) -> None:
        self.due = now + wait.steps if wait.steps else NEVER - 1
        if wait.condition:
            self.condition = _named(self._conditions, wait.condition, "condition")
        if wait.seconds:
            self.condition = _after(self._world, wait.seconds, self.condition)

    @property
    def finished(self) -> bool:
        """Nothing further will be offered."""
        return self._at >= len(self._items)


def _after(
    world: World, seconds: float, sooner: Callable[[View], bool] | None
) -> Callable[[View], bool]:
    """The condition that so much time has passed, or that `sooner` holds."""
    if not supports(world, SupportsSharedClock):
        raise TargetError(
            "demi.Wait(seconds=...) needs a target of processes, whose programs share a clock",
            remedy="demi.Wait(steps=...) counts events",
        )
    clock = world
    until = clock.now + seconds
    return lambda view: clock.now >= until or (sooner is not None and sooner(view))


def _named(table: Mapping[str, Callable[..., Any]], name: str, what: str) -> Callable[..., Any]:
    if name not in table:
        raise TargetError(f"the target has no {what} {name!r}", remedy=nearest(name, list(table)))
    return table[name]
