"""Define `Script`, which offers a run's inputs and faults to the world at the right steps."""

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
    """Feeds a `Program` to a world during a run: it offers the inputs and faults, pauses at each `Wait`,
    and forces the event that each `Nudge` selects.

    The main loop only has to compare the step number with `due`, so a long run pays almost nothing
    for it.

    Attributes:
        due: The step at which `advance` must be called next.
        condition: A predicate on the view. If it becomes true, `advance` must be called earlier.
    """

    __slots__ = ("_conditions", "_items", "_position", "_selectors", "_world", "condition", "due")

    def __init__(self, program: Program, world: World, target: Target) -> None:
        self._items = program.items
        self._position = 0
        self._world = world
        self._conditions = target.conditions
        self._selectors = target.selectors
        self.due = 0 if program.items else NEVER
        self.condition: Callable[[View], bool] | None = None

    def advance(self, now: int) -> Event | None:
        """Offer the program's next inputs and faults, up to the next `Wait`; `now` is the step number.
        Return the event that a `Nudge` forces to come next, or None.
        """
        self.condition = None
        self.due = NEVER
        offered: list[External] = []
        event = None
        while self._position < len(self._items):
            item = self._items[self._position]
            if isinstance(item, Nudge) and offered:
                break
            self._position += 1
            if isinstance(item, External):
                offered.append(item)
            elif isinstance(item, Wait):
                self._wait(item, now)
                break
            else:
                event = _lookup(self._selectors, item.selector, "selector")(self._world)
                if event is not None and not self._world.allowed(event):
                    raise TargetError(
                        f"selector {item.selector!r} chose an event that is not enabled",
                        remedy="return one of world.enabled(), or None",
                    )
                self.due = now + 1
                break
        else:
            self.due = NEVER
        if self._position < len(self._items) and self.due == NEVER and self.condition is None:
            self.due = now  # a nudge follows the offer
        if offered:
            self._world.offer(offered)
        return event

    def _wait(self, wait: Wait, now: int) -> None:
        """Set the step or condition at which a `Wait` item ends."""
        self.due = now + wait.steps if wait.steps else NEVER - 1
        if wait.condition:
            self.condition = _lookup(self._conditions, wait.condition, "condition")
        if wait.seconds:
            self.condition = _elapsed_condition(self._world, wait.seconds, self.condition)

    @property
    def finished(self) -> bool:
        """Whether the whole program has been offered."""
        return self._position >= len(self._items)


def _elapsed_condition(
    world: World, seconds: float, sooner: Callable[[View], bool] | None
) -> Callable[[View], bool]:
    """Return a condition that holds once `seconds` have passed, or as soon as `sooner` holds."""
    if not supports(world, SupportsSharedClock):
        raise TargetError(
            "demi.Wait(seconds=...) only works for native processes, which share one clock",
            remedy="use demi.Wait(steps=...) to wait for a number of events",
        )
    clock = world
    until = clock.now + seconds
    return lambda view: clock.now >= until or (sooner is not None and sooner(view))


def _lookup(table: Mapping[str, Callable[..., object]], name: str, what: str) -> Callable[..., Any]:
    """Return the condition or selector with this name; raise TargetError if the target has none."""
    if name not in table:
        raise TargetError(f"the target has no {what} {name!r}", remedy=nearest(name, list(table)))
    return table[name]
