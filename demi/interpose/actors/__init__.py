"""The actor adapter, user side: a node is a plain class, and its context is all it may touch.

When every effect goes through the context (send, timers, log, durable, random), one
handler call is one atomic step of one node, which is all that replay and search need.

    class Counter(Node):
        def on_start(self, ctx): self.seen = 0
        def on_message(self, ctx, sender, msg): self.seen += 1

What the outside does to actors (inputs, crashes, restarts, cuts, drops, duplicates) is each one change of
what the world holds, so the world offers the few changes (`Actors`) and knows nothing of faults.

Not here: offering and withdrawing (`network/faults.py`), when a timer may fire (`network/model.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
