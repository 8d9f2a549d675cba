"""Connect the runs of a search to the meter of its servers' lines."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from demi.core.events import FIRST_EXTERNAL, Event
from demi.core.world import Step, World
from demi.faults.recognize import is_fault
from demi.fuzzer.results import Block


@contextmanager
def measuring_run(block: Block, number: int) -> Iterator[None]:
    """Add to a block the lines that are first reached within this context."""
    from demi.interpose.processes.coverage.reach import meter  # Only Linux has it.

    try:
        with meter.measuring(number):
            yield
    finally:
        if (news := meter.take_news()) is not None:
            block.reach.append(news)


class FaultNotifier:
    """An observer that tells the meter when the faults of a run begin."""

    def __init__(self, world: World) -> None:
        self._world = world

    def began(self, boot: Step) -> None:
        pass

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        if event[0] >= FIRST_EXTERNAL and is_fault(self._world.external(event)):
            from demi.interpose.processes.coverage.reach import meter

            meter.note_fault()

    def after(self, step: Step) -> None:
        pass
