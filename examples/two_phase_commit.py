"""Two-phase commit in which a participant times out and aborts after it has voted yes.

demi fuzz examples/two_phase_commit.py                           # finds the disagreement
demi fuzz examples/two_phase_commit.py --set patient=true        # participants wait: no violation
"""

import demi

# The protocol.


class Coordinator(demi.Node):
    def __init__(self) -> None:
        self.yes: tuple[str, ...] = ()
        self.decision = ""

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "transfer":
            for participant in ctx.peers:
                ctx.send(participant, "prepare")
        elif msg == "no":
            self.decide(ctx, "abort")
        else:
            self.yes += (sender,)
            if len(self.yes) == len(ctx.peers):
                self.decide(ctx, "commit")

    def decide(self, ctx: demi.Context, decision: str) -> None:
        if not self.decision:
            self.decision = decision
            for participant in ctx.peers:
                ctx.send(participant, decision)


class Participant(demi.Node):
    def __init__(self, patient: bool) -> None:
        self.patient = patient
        self.decision = ""

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "prepare":
            ctx.send(sender, "no" if self.decision else "yes")
            if not self.patient:
                ctx.set_timer("timeout", 5.0)
        else:
            self.decision = self.decision or msg

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        self.decision = self.decision or "abort"


# The target.

NODES = {"c": Coordinator, "p1": Participant, "p2": Participant}
commit = demi.actors("two_phase_commit", NODES, settings={"patient": False}, items=(1, 1))


@commit.input("c")
def transfer() -> str:
    return "transfer"


@commit.invariant
def agreement(view: demi.View) -> str | None:
    """No node commits what another node aborts."""
    commits = [node.name for node in view if node.decision == "commit"]
    aborts = [node.name for node in view if node.decision == "abort"]
    return f"{commits[0]} commits and {aborts[0]} aborts" if commits and aborts else None
