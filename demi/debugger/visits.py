"""Resolve the step and the node that the user wants to inspect."""

from __future__ import annotations

from typing import NamedTuple

from demi.core.errors import UsageError, nearest
from demi.core.quoting import decode_length_prefixed
from demi.render.cause import racing_statements
from demi.render.cells import brief
from demi.trace.locations import locations_in
from demi.trace.model import Trace

TEXT_MAX = 60  # cells of a message in the title of a step


class Visit(NamedTuple):
    """A step, counted from 1, and the name of a node that runs in it or waits during it."""

    step: int
    node: str


def visit_of(trace: Trace, at: str = "", node: str = "") -> Visit:
    """Resolve the options `--at` and `--node`. Raise UsageError if the trace has no such step or node.

    `at` is a step's number or its event's id, and defaults to the violating or the last step. `node`
    defaults to the node of that step.
    """
    if not len(trace):
        raise UsageError(
            "the trace has no steps to debug",
            remedy="its nodes fail when they start; run their programs by hand",
        )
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


def racing_write(trace: Trace) -> str:
    """Return, as a string, the number of the first step that runs a write statement involved in a web
    application's race condition, or "" if there is none.

    The violating step of such a run only belongs to demi's client, where there is nothing to debug.
    """
    writes = [site.frames[0] for site in racing_statements(trace) if site.is_write and site.frames]
    lines = {(frame.file, frame.line) for frame in writes}
    for step, entry in enumerate(trace.entries, 1):
        frames = (location.frames[0] for location in locations_in(entry.extra))
        if any((frame.file, frame.line) in lines for frame in frames):
            return str(step)
    return ""


def title(trace: Trace, step: int) -> str:
    """Return the description of a step, such as `step 11 of 12  n1>n2:ok#1  ok`."""
    if not step:
        return "the start"
    entry = trace.entries[step - 1]
    said = "" if entry.msg is None else f"  {brief(decode_length_prefixed(entry.msg), TEXT_MAX)}"
    return f"step {step} of {len(trace)}  {entry.id}{said}"
