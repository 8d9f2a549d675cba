"""A target whose runs end in a violation of a chosen severity, depending on their first input."""

from __future__ import annotations

from demi.core.events import External, Kind
from demi.core.invariant import Detail, Severity, StateInvariant, View
from demi.core.target import Choice, Config, Profile, Target
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld

DETAILS = {
    "failure": Detail(("n",), "wrong", "failure"),
    "worse": Detail(("n",), "very wrong", "worse", rank=1),
    "possible": Detail(("n",), "late", "possible", condition="the network is slow"),
    "note": Detail(("n",), "odd", "note", severity=Severity.NOTE, advice="[accept]\nwhy = 1"),
    "accepted": Detail(("n",), "intended", "accepted", severity=Severity.ACCEPTED),
    "conditional": Detail(("n",), "late", "failure", condition="the network is slow"),
    "fine": None,
}


class Recorder(Node):
    def __init__(self) -> None:
        self.last = "fine"

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        self.last = str(msg)


def check(view: View) -> Detail | None:
    return DETAILS[view["n"].last]


def make(config: Config) -> ActorWorld:
    inputs = {name: lambda args, name=name: name for name in DETAILS}
    return ActorWorld({"n": Recorder}, observe=lambda node: {"last": node.last}, inputs=inputs)


def profile(config: Config) -> Profile:
    """`kinds` lists the inputs to choose from; repeating one makes it more likely."""
    kinds = config["kinds"].split(",")

    def draw(below, names, index):
        return [External(Kind.INJECT, ("n",), kinds[below(len(kinds))], {})]

    return Profile(choices=(Choice("input", 1.0, draw),), items=(2, 2))


TARGET = Target(
    "graded",
    "violations of every severity",
    make,
    lambda config: [StateInvariant("Graded", "the last input is fine", check)],
    profile,
    defaults={"kinds": "fine"},
)
