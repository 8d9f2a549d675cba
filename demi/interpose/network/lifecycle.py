"""Share the external-event handling of the asyncio, thread and process worlds.

These worlds run unmodified programs, which cannot be checkpointed in the middle of a run.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import Event, External
from demi.core.world import Step
from demi.interpose.network.faults import Faults


class Lifecycle:
    """A mixin for worlds whose nodes are programs that external events start, stop and feed."""

    _outside: Faults

    def allowed(self, event: Event) -> bool:
        """Return whether the event is enabled."""
        raise NotImplementedError

    def take(self, event: Event) -> Step:
        """Execute an event that is known to be enabled."""
        raise NotImplementedError

    def step(self, event: Event) -> Step:
        """Execute an event if it is enabled, or else return a step that says that it did not happen."""
        return self.take(event) if self.allowed(event) else Step(event, False)

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Make external events available, and return their events in the same order."""
        return self._outside.offer(externals)

    def withdraw(self, event: Event) -> None:
        """Remove an external event that was offered and has not been taken."""
        self._outside.withdraw(event)

    def external(self, event: Event) -> External:
        """Return the input or fault that an event stands for."""
        return self._outside.external(event)

    def checkpoint(self) -> object:
        """Raise NotImplementedError, because running threads and coroutines cannot be copied."""
        raise NotImplementedError(
            "a running program cannot be checkpointed; run the schedule again instead"
        )

    def restore(self, saved: object) -> None:
        """Raise NotImplementedError, because this kind of world has no checkpoints."""
        self.checkpoint()
