"""What all worlds of unmodified programs have in common: asyncio services, threads and processes.

Such a program begins and ends as a whole, and cannot be copied in between.  Not here: what the outside may do
to it (`faults.py`), what lies between nodes (`world.py`, `ports.py`).
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import Event, External
from demi.core.world import Step
from demi.interpose.network.faults import Faults


class Lifecycle:
    """The part of a world whose nodes are programs that the outside starts, stops and gives inputs."""

    _outside: Faults

    def allowed(self, event: Event) -> bool:
        """May it happen now?"""
        raise NotImplementedError

    def take(self, event: Event) -> Step:
        """`step` for an event known to be enabled."""
        raise NotImplementedError

    def step(self, event: Event) -> Step:
        return self.take(event) if self.allowed(event) else Step(event, False)

    def offer(self, externals: Sequence[External]) -> list[Event]:
        return self._outside.offer(externals)

    def withdraw(self, event: Event) -> None:
        self._outside.withdraw(event)

    def external(self, event: Event) -> External:
        return self._outside.external(event)

    def checkpoint(self) -> object:
        """None: re-execution is exact, and a copy of running threads or coroutines is not."""
        raise NotImplementedError("running programs cannot be copied; run the schedule again")

    def restore(self, saved: object) -> None:
        self.checkpoint()
