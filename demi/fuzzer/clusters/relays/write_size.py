"""Measure the size of a workload's writes, since a fill of large values costs far more than its calls."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from demi.core.clusters.client_lines import BEGINS, is_read_only
from demi.core.clusters.operations import parse_events
from demi.core.events import Event
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.world import Step, SupportsCalls, World, supports


class WriteSize:
    """An observer of what the client sends. Read it before the first fill, whose messages it cannot see."""

    def __init__(self, world: World) -> None:
        self._client = world.names.index(WORKLOAD_CLIENT)
        self._bytes = 0
        self._writes = 0
        assert supports(world, SupportsCalls)  # Only real processes get relays.
        self._world = world

    @property
    def mean_bytes(self) -> float:
        return self._bytes / max(1, self._writes)

    def began(self, boot: Step) -> None: ...

    def before(self, event: Event, enabled: Sequence[Event]) -> None: ...

    def after(self, step: Step) -> None:
        if step.event[1] != self._client:
            return
        for event in step.sent:
            with suppress(KeyError):  # The message was lost in the step that sent it.
                self._bytes += len(self._world.packet(event).data)
        begun = (call for call in parse_events(step.log) if call.status == BEGINS)
        self._writes += sum(not is_read_only(call.name) for call in begun)
