"""A server that joins later, and does not get the earlier values."""
import demi

COMMAND = "python3 -S gossip.py 'sends no history'"
target = demi.replicated(
    "spare",
    {"n1": COMMAND + " {spare}", "spare": COMMAND + " {n1}"},
    add="gossip.py:add",
    read="gossip.py:read",
    admin={"admit": demi.Action("gossip.py:admit", adds="spare")},
    spares=["spare"],
    faults=["crash"],
    recovery=10,
)
