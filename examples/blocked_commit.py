"""Two-phase commit with a coordinator that can crash, which may block the participants.

demi explore examples/blocked_commit.py                     # it forgets its decision: they block
demi explore examples/blocked_commit.py --set durable=true  # it remembers: no violation
"""

import demi


class Coordinator(demi.Node):
    def __init__(self, durable: bool) -> None:
        self.durable = durable
        self.yes: tuple[str, ...] = ()

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "transfer":
            ctx.durable["decision"] = "abort"  # until all have voted
            self.tell(ctx, "prepare")
        elif msg == "yes":
            self.yes += (sender,)
            if len(self.yes) == len(ctx.peers):
                ctx.durable["decision"] = "commit"
                self.tell(ctx, "commit")

    def on_restart(self, ctx: demi.Context) -> None:
        if self.durable and "decision" in ctx.durable:
            self.tell(ctx, ctx.durable["decision"])

    def tell(self, ctx: demi.Context, msg: str) -> None:
        for participant in ctx.peers:
            ctx.send(participant, msg)


class Participant(demi.Node):
    def __init__(self) -> None:
        self.state = "idle"

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "prepare" and self.state == "idle":
            self.state = "voted"
            ctx.send(sender, "yes")
        elif msg != "prepare":
            self.state = msg


NODES = {"c": Coordinator, "p1": Participant, "p2": Participant}
commit = demi.actors("blocked_commit", NODES, settings={"durable": False}, items=(2, 2))
commit.fault("crash", "c")


@commit.input("c")
def transfer() -> str:
    return "transfer"


@commit.eventually
def decided(view: demi.View) -> str | None:
    """Every participant that has voted learns the decision."""
    waiting = [node.name for node in view if node.name != "c" and node.state == "voted"]
    return f"{' and '.join(waiting)} voted and wait" if waiting else None
