"""One run: judged the same whoever drives it, taken back to any place, written down whole."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import pytest
from systems import Relay, fault, inject, never, program, relays, subject_of

from demi.core.events import Drawn, Kind
from demi.core.invariant import View
from demi.interpose.actors.node import Context
from demi.interpose.actors.world import ActorWorld
from demi.scheduler.execute import Choices, Subject, execute, record
from demi.scheduler.replay import Driver
from demi.scheduler.strategies.published import FifoOrder


class Fragile(Relay):
    """Raises for the message `bad`, and at the start if it is told to."""

    def on_start(self, ctx: Context) -> None:
        super().on_start(ctx)
        assert "at the start" not in self.then

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        super().on_message(ctx, sender, msg)
        assert msg != "bad"


def got(count: int) -> Callable[[View], bool]:
    return lambda view: len(view["b"].got) >= count if view["b"] else False


def talk(words: Sequence[str], broken_at: int, then: dict[str, Any]) -> Subject:
    """a sends words to b, which may break when it has got so many."""
    sends = [("b", word) for word in words]
    return subject_of(
        lambda: ActorWorld({"a": lambda: Relay(sends), "b": lambda: Fragile((), then)}),
        never(got(broken_at), "Full"),
    )


JUDGED: list[tuple[Subject, str, int, int]] = [  # what breaks, at which step (from 0), steps taken
    (talk(["x", "y", "z"], 2, {}), "Full", 1, 2),
    (talk(["x", "bad", "z"], 3, {}), "crash", 1, 2),
    (talk(["x", "bad", "z"], 2, {}), "crash", 1, 2),  # nobody is asked about a step that failed
    (talk(["x"], 0, {}), "Full", 0, 0),
    (talk(["x"], 0, {"at the start": ()}), "crash", 0, 0),
    (talk(["x", "y"], 3, {}), "", 0, 2),
]


@pytest.mark.parametrize(("subject", "broken", "step", "steps"), JUDGED)
def test_a_run_breaks_the_same_by_whomever_it_is_driven(
    subject: Subject, broken: str, step: int, steps: int
) -> None:
    expected = (broken, step) if broken else None

    outcome = execute(subject, FifoOrder(), 0)
    found = outcome.violation
    assert (found and (found.invariant, found.step), outcome.steps) == (expected, steps)

    driver = Driver(subject)
    while driver.violation is None and driver.enabled:
        driver.take(driver.enabled[0])
    assert (driver.violation, len(driver.entries)) == (found, steps)

    session = subject.session(0)
    session.start()
    while session.violation is None and session.world.enabled():
        session.take(session.world.enabled()[0])
    assert (session.violation, session.steps) == (found, steps)


@pytest.mark.parametrize("checkpoints", [True, False])
def test_a_run_goes_on_from_a_mark_as_it_did_the_first_time(checkpoints: bool) -> None:
    subject = talk(["x", "y", "z"], 3, {})
    world = subject.world
    world.capabilities = replace(world.capabilities, checkpoint=checkpoints)
    session = subject.session(0)
    session.start()
    first = world.enabled()[0]
    session.take(first)
    mark = session.mark()
    ends = []
    for _ in range(2):
        while session.violation is None:
            session.take(world.enabled()[0])
        ends.append((session.violation, session.steps, world.digest()))

        def again() -> None:
            session.start()
            session.take(first)

        session.back(mark, again)
        assert (session.violation, session.steps) == (None, 1)
    assert ends[0] == ends[1]
    assert ends[0][1] == 3


def test_what_cannot_happen_changes_nothing() -> None:
    session = subject_of(lambda: relays({"a": (), "b": ()})).session(0)
    session.start()
    before = session.world.digest()
    assert session.offered(fault(Kind.RESTART, "a")) is None  # it is up
    assert session.world.digest() == before
    assert session.offered(fault(Kind.CRASH, "a")) is not None


def test_the_steps_of_a_trace_keep_their_groups_and_draws() -> None:
    """A restart that lost the group of its crash could be left out without it."""
    subject = subject_of(lambda: relays({"a": (), "b": ()}))
    said = replace(inject("a", "say", 7), drawn=Drawn("say", 0, (7,)))
    items = program(
        fault(Kind.CRASH, "b", group="crash#1"), fault(Kind.RESTART, "b", group="crash#1"), said
    )
    choices = Choices(subject.world)
    execute(subject, FifoOrder(), 0, program=items, observer=choices)
    trace = record(subject, choices.taken, 0, strategy="fifo")
    driver = Driver(subject)
    for entry in trace.entries:
        driver.repeat(entry)
    assert driver.trace().entries == trace.entries
    again = {one.id: one.external() for one in driver.entries}
    assert [again[f"ext:{kind}(b)#1"].group for kind in ("crash", "restart")] == ["crash#1"] * 2
    assert again["ext:say(a)#1"].drawn == said.drawn
