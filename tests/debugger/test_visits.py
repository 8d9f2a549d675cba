"""Which moment of a trace is meant, and a replay that somebody watches."""

from __future__ import annotations

from pathlib import Path

import pytest
from systems import lock

from demi.core.errors import UsageError
from demi.core.events import Program, Wait, parse_external
from demi.debugger.visits import title, visit_of
from demi.scheduler.execute import Choices, execute, record
from demi.scheduler.replay import replay
from demi.scheduler.strategies.published import RandomWalk
from demi.trace.codec import load

TRACE = load(Path(__file__).parents[2] / "traces/raft/raft-45.min.jsonl")


@pytest.mark.parametrize(
    ("at", "node", "expected"),
    [
        ("", "", (len(TRACE), TRACE.entries[-1].name.node)),
        ("1", "", (1, TRACE.entries[0].name.node)),
        ("1", "n2", (1, "n2")),
        (TRACE.entries[4].id, "", (5, TRACE.entries[4].name.node)),
    ],
)
def test_a_visit_is_named_by_step_or_event(at, node, expected):
    assert visit_of(TRACE, at, node)[:2] == expected


@pytest.mark.parametrize(
    ("at", "node", "said"),
    [
        ("0", "", f"--at: the trace has no step '0' (give a number from 1 to {len(TRACE)} or"),
        ("9999999", "", "the trace has no step '9999999'"),
        ("n1!nothing#1", "", "the trace has no step 'n1!nothing#1'"),
        ("1", "n11", "--node: the trace has no node 'n11' (did you mean 'n1'? known: n1, n2"),
    ],
)
def test_what_the_trace_does_not_have_is_named(at, node, said):
    with pytest.raises(UsageError) as caught:
        visit_of(TRACE, at, node)
    assert said in str(caught.value)


def test_the_title_of_a_step_names_its_event():
    entry = TRACE.entries[4]
    assert title(TRACE, 5).startswith(f"step 5 of {len(TRACE)}  {entry.id}")
    assert title(TRACE, 0) == "the start"


def test_a_watched_replay_calls_around_each_step_and_gives_the_record():
    subject = lock()
    choices = Choices(subject.world)
    asked = Program((parse_external("ext:ask(c1)#1"), Wait(0)))
    execute(subject, RandomWalk(), 3, program=asked, steps=12, observer=choices)
    trace = record(subject, choices.taken, 3, strategy="random")
    told = []
    again = replay(
        subject,
        trace,
        until=4,
        before=lambda step: told.append((step, subject.world.node_digest(0))),
        after=lambda step: told.append((step, subject.world.node_digest(0))),
    )
    assert again.divergence is None and again.entries == trace.entries[:4]
    assert [step for step, _ in told] == [1, 1, 2, 2, 3, 3, 4, 4]
    assert told[1][1] == told[2][1] and told[0][1] != told[-1][1]
