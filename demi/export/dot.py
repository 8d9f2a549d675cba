"""Write the happens-before graph of a trace in Graphviz's DOT language."""

from __future__ import annotations

from itertools import groupby

from demi.core.events import Kind
from demi.core.quoting import dot
from demi.export.steps import Source, lanes, legend, steps, telling_steps, title, violation_line
from demi.trace.causality import Causality

_SHAPES = {Kind.DELIVER: "box", Kind.TIMER: "ellipse", Kind.INJECT: "cds"}


def write_dot(source: Source) -> str:
    """Return a trace's happens-before graph in DOT: one cluster per node, with dashed edges between nodes."""
    trace = source.drawn
    order = Causality(trace)
    shown = steps(trace, order)
    edges = sorted((cause, index) for index, causes in enumerate(order.edges) for cause in causes)
    telling = telling_steps(shown)
    if len(telling) < len(shown):
        edges = _connect({step.number - 1 for step in telling}, order)
    head = [part for part in (title(source), violation_line(trace), *legend(trace)) if part]
    rows = [
        "digraph happens_before {",
        f"    graph [rankdir=TB, label={dot(*head)}]",
        '    node [shape=octagon, fontname="monospace", fontsize=10]',
    ]
    place = {name: index for index, name in enumerate(lanes(trace))}
    for node, group in groupby(sorted(telling, key=lambda s: place[s.node]), lambda s: s.node):
        rows += [f"    subgraph cluster_{place[node]} {{", f"        label={dot(node)}"]
        for step in group:
            shape = f", shape={_SHAPES[step.kind]}" if step.kind in _SHAPES else ""
            bad = ", color=red, penwidth=3" if step.violates else ""
            text = dot(f"{step.number}. {step.note or step.words}", *step.changes)
            rows.append(f"        e{step.number} [label={text}{shape}{bad}]")
        rows.append("    }")
    for cause, effect in edges:
        between = "" if shown[cause].node == shown[effect].node else " [style=dashed]"
        rows.append(f"    e{cause + 1} -> e{effect + 1}{between}")
    return "\n".join([*rows, "}"]) + "\n"


def _connect(kept: set[int], order: Causality) -> list[tuple[int, int]]:
    """Return the fewest edges between some steps that imply which of them happen before which."""
    pasts: list[frozenset[int]] = []
    for causes in order.edges:
        direct = frozenset(kept.intersection(causes))
        pasts.append(direct.union(*(pasts[cause] for cause in causes)))
    return sorted(
        (cause, effect)
        for effect in kept
        for cause in pasts[effect].difference(*(pasts[other] for other in pasts[effect]))
    )
