"""What a run writes down is the same, whenever it is written."""

from __future__ import annotations

import pytest
from systems import LOCK

from demi.core.target import Target, configure
from demi.fuzzer.plan import generate
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import Observers
from demi.scheduler.record import BLOCK, Recorder
from demi.scheduler.strategies.published import SrcDstFifo
from demi.targets.raft import TARGET as RAFT
from demi.trace.model import Entry


@pytest.mark.parametrize(
    ("target", "settings"), [(LOCK, {"careful": True, "lossy": True}), (RAFT, {"variant": "fixed"})]
)
def test_steps_written_later_are_those_written_at_once(
    target: Target, settings: dict[str, object]
) -> None:
    subject = Subject(target, configure(target, settings=settings))
    for seed in range(8):
        at_once: list[Entry] = []
        later: list[Entry] = []
        first = Recorder(subject.world, at_once.append, block=1)
        second = Recorder(subject.world, later.append)
        program = generate(target.profile(subject.config), subject.world.names, seed)
        ended = execute(
            subject,
            SrcDstFifo(),
            seed,
            program=program,
            steps=3 * BLOCK + 1,
            observer=Observers(first, second),
        )
        assert len(at_once) == ended.steps
        assert len(later) == ended.steps - ended.steps % BLOCK
        second.write()
        assert later == at_once
