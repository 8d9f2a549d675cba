"""Network models by name: which of the messages in flight may arrive next.

fifo (`model.py`): the oldest message of every ordered pair (sender, receiver).  bag: every message.
mailbox: the head of one inbox per receiver, in send order.  causal: a message whose causal predecessors
to the same receiver have arrived; it carries what its sender knew to be under way, by matrix clocks
(Birman, Schiper, Stephenson, TOCS 1991), so readiness is a comparison of counts.

Not here: cut links and nodes that are down (a message that reaches them is lost by the world).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
