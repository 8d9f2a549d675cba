"""Run a schedule of two requests in a scene, and read the schedule off an explored run."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import Event
from demi.core.world import Step, World
from demi.racing.schedules import Schedule, Stop
from demi.webapp.scenes.world import SceneWorld


class Preemptions:
    """A strategy that stays with one request until it is preempted, blocks, ends, or polls for a lock."""

    name = "preemptions"
    offers = False

    def __init__(self, schedule: Schedule) -> None:
        self._first, self._preemptions = schedule

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run with the first request and all preemptions still to come."""
        assert isinstance(world, SceneWorld)
        self._world, self._current, self._remaining = world, self._first, list(self._preemptions)
        self._sent: set[tuple[int, str]] = set()
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Continue the current request, or switch to the other at a preemption or if it polls."""
        by_request = {event[2]: event for event in enabled}
        event = by_request.get(self._current, enabled[0])
        access = self._world.access_of(event)
        due = [
            stop
            for stop in self._remaining[:1]
            if stop[0] == access.request and stop[1] <= access.ordinal
        ]
        is_polling = access.call.has_slept and (access.request, access.statement.text) in self._sent
        if due or is_polling:
            del self._remaining[: len(due)]
            event = by_request.get(1 - access.request, event)
        self._current = event[2]
        self._sent.add((self._current, self._world.access_of(event).statement.text))
        return event

    def draw(self, kind: str, bound: int) -> int:
        """Return 0 for every random choice."""
        return 0


def find_schedule(world: SceneWorld, events: Sequence[Event]) -> Schedule:
    """Run some events, and return the schedule that stops wherever they leave a request that could go on."""
    world.reset(0)
    found = list[Stop]()
    current = events[0][2]
    for event in events:
        left = [other for other in world.enabled() if other[2] == current != event[2]]
        found += [(current, world.access_of(other).ordinal) for other in left]
        current = event[2]
        world.take(event)
    return Schedule(events[0][2], tuple(found))
