"""What the search for shorter runs costs grows with the run, and not with its square."""

from __future__ import annotations

import pytest

import demi
from demi.scheduler.session import Session


class Passes(demi.Node):
    """Gives a growing number back and forth."""

    def on_start(self, ctx: demi.Context) -> None:
        self.number = 0
        if ctx.name == "a":
            ctx.send("b", 1)

    def on_message(self, ctx: demi.Context, sender: str, msg: int) -> None:
        self.number = msg
        ctx.send(ctx.peers[0], msg + 1)


@pytest.mark.slow
def test_the_beginnings_of_a_run_cost_what_the_run_does(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing can be left out here, so the search asks what follows each beginning."""
    offered, asked = Session.offered, []

    def counted(self: Session, choice: object) -> object:
        asked.append(choice)
        return offered(self, choice)

    monkeypatch.setattr(Session, "offered", counted)
    steps = []
    for length in (40, 80):
        # Without a confinement the runs stay in this process, which counts them.
        nodes = {"a": Passes, "b": Passes}
        target = demi.actors("chain", nodes, steps=100, items=(0, 0), escapes=["file", "socket"])

        @target.invariant
        def below(view: demi.View, length: int = length) -> str | None:
            return "reached" if any(node.number >= length for node in view) else None

        (found,) = demi.fuzz(target, runs=1, minimize=False).violations
        asked.clear()
        assert len(demi.minimize(found.run, target).minimized) == length
        steps.append(len(asked))
    assert steps[1] < 2.5 * steps[0]
