"""Where somebody looks into a recorded run: a step, and a node.

Not here: getting there, which is a replay with `before` and `after` (`demi/scheduler/replay.py`).
"""

from __future__ import annotations

from typing import NamedTuple

from demi.core.errors import UsageError, nearest
from demi.core.quoting import spoken
from demi.render.cells import brief
from demi.trace.model import Trace

TEXT_MAX = 60  # cells of a message in the title of a step


class Visit(NamedTuple):
    """step: from 1; what is looked at happens in it, or is at rest before it.  node: by name."""

    step: int
    node: str


def visit_of(trace: Trace, at: str = "", node: str = "") -> Visit:
    """at: the number of a step or the id of its event; "" for the step that violates, or the last.

    node: "" for the one that the step touches.  Raises UsageError for what the trace does not have.
    """
    if not len(trace):
        raise UsageError("the trace has no step", remedy="its nodes fail when they start: run them")
    ids = [entry.id for entry in trace.entries]
    if not at:
        step = trace.violation.step + 1 if trace.violation else len(trace)
    elif at in ids:
        step = ids.index(at) + 1
    elif at.isascii() and at.isdigit() and 1 <= int(at[:18]) <= len(trace):
        step = int(at)
    else:
        remedy = f"give a number from 1 to {len(ids)} or the id of an event"
        raise UsageError(f"the trace has no step {at!r}", where="--at", remedy=remedy)
    names = trace.header.nodes
    if node and node not in names:
        raise UsageError(
            f"the trace has no node {node!r}", where="--node", remedy=nearest(node, names)
        )
    return Visit(step, node or trace.entries[step - 1].name.node)


def title(trace: Trace, step: int) -> str:
    """`step 11 of 12  n1>n2:ok#1  ok`."""
    if not step:
        return "the start"
    entry = trace.entries[step - 1]
    said = "" if entry.msg is None else f"  {brief(spoken(entry.msg), TEXT_MAX)}"
    return f"step {step} of {len(trace)}  {entry.id}{said}"
