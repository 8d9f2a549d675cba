"""Packets pass from stage to stage; a stage that keeps a packet and changes it later is told so.

    demi fuzz packets --bug use-after-send        # exit 2

Isolation needs no copies if who sends a packet gives it away, so the rule is checked where
packets are sent (zero-copy software isolation; Panda et al., "NetBricks: taking the V out of NFV", OSDI'16).
Rust's types forbid the mistake when a program is compiled; demi names it in the run that makes it.
"""

from __future__ import annotations

from typing import Any

from demi.authoring.nodes import actors
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node


class Count(Node):
    """A stage that numbers packets. With `keeps`, it modifies a packet that it has already sent."""

    def __init__(self, keeps: bool) -> None:
        self.keeps = keeps
        self.last: dict[str, object] = {}
        self.seen = 0

    def on_message(self, ctx: Context, sender: str, msg: dict[str, object]) -> None:
        """Number a packet, and pass it to the log stage."""
        self.seen += 1
        if self.keeps and self.last:
            self.last["number"] = self.seen
        self.last = {**msg, "number": self.seen}
        ctx.send("log", self.last)


class Log(Node):
    """The last stage, which records the packet numbers."""

    def __init__(self) -> None:
        self.numbers: tuple[int, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: dict[str, Any]) -> None:
        """Record the number of a packet."""
        self.numbers = (*self.numbers, msg["number"])


packets = actors(
    "packets",
    {"count": Count, "log": Log},
    settings={"keeps": False},
    bugs=[Bug("use-after-send", "a stage modifies a packet after sending it", {"keeps": True}, "")],
    items=(2, 4),
)


@packets.input("count", size=[64, 1500])
def packet(size: int) -> dict[str, int]:
    """Inject a packet of the given size."""
    return {"size": size}
