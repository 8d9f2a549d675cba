"""Write a trace as a Mermaid sequence diagram."""

from __future__ import annotations

from demi.core.events import Kind
from demi.core.quoting import mermaid
from demi.export.steps import (
    ExportedStep,
    Source,
    cause_line,
    lanes,
    legend,
    steps,
    telling_steps,
    title,
    violation_line,
)
from demi.render.cause import find_cause

MERMAID_MAX = 150  # renderers refuse or freeze beyond some hundred arrows

EARLY_MAX = 20

TEXT_MAX = 120  # characters beside an arrow


def write_mermaid(source: Source) -> str:
    """Return a Mermaid sequence diagram, with the violation as a note under the failing step."""
    trace = source.drawn
    shown = telling_steps(steps(trace))
    hidden = max(0, len(shown) - MERMAID_MAX)
    names = lanes(trace)
    column = {name: f"p{index}" for index, name in enumerate(names)}
    rows = [f"%% {_mermaid_text(title(source))}", "sequenceDiagram"]
    rows += [f"    participant {column[name]} as {_mermaid_text(name)}" for name in names]
    across = ",".join(dict.fromkeys((column[names[0]], column[names[-1]]))) if names else ""
    if any(step.decides for step in shown) and (deciding := find_cause(trace).deciding):
        rows.append(f"    Note over {across}: {deciding.label}: {mermaid(cause_line(trace))}")
    # Of the early steps that do not fit, the cause stays, with the inputs and faults.
    kept = [step for step in shown[:hidden] if step.id.startswith("ext:")][-EARLY_MAX:]
    kept = [step for step in shown[:hidden] if step.decides or step in kept]
    if hidden:
        rows.append(f"    Note over {across}: {hidden - len(kept)} earlier events are left out")
    for step in (*kept, *shown[hidden:]):
        row = _row(step, column)
        if step.decides and not step.violates:
            rows += ["    rect rgb(255, 243, 191)", f"        {row}", "    end"]
            continue
        if not step.violates:
            rows.append(f"    {row}")
            continue
        guilty = [column[node] for node in _violating_nodes(source, column)] or [column[step.node]]
        ends = ",".join(dict.fromkeys((guilty[0], guilty[-1])))
        rows += [
            "    rect rgb(255, 214, 214)",
            f"        {row}",
            f"        Note over {ends}: {_mermaid_text(violation_line(trace))}",
            "    end",
        ]
    rows += [f"    Note over {across}: {_mermaid_text(line)}" for line in legend(trace)]
    return "\n".join(rows) + "\n"


def _row(step: ExportedStep, column: dict[str, str]) -> str:
    """Return the Mermaid line for one step: an arrow for a delivery, and otherwise a note."""
    here = column[step.node]
    detail = "; ".join(step.changes)
    if step.kind == Kind.DELIVER:
        arrow = "--x" if step.trouble.startswith("lost:") else "->>"
        said = step.note or f"{step.label} {detail or step.payload}".strip()
        return f"{column[step.sender]}{arrow}{here}: {step.number}. {_mermaid_text(said)}"
    said = step.note or " ".join(
        part
        for part in (
            step.words,
            detail,
            step.trouble,
            *step.locations[: step.id.startswith("ext:")],
        )
        if part
    )
    return f"Note over {here}: {step.number}. {_mermaid_text(said)}"


def _violating_nodes(source: Source, column: dict[str, str]) -> list[str]:
    """Return the nodes named in the violation, in the order of their columns."""
    found = source.drawn.violation
    named = found.detail.nodes if found else ()
    return sorted((n for n in named if n in column), key=lambda name: int(column[name][1:]))


def _mermaid_text(text: str) -> str:
    """Shorten text and escape it for Mermaid."""
    short = text if len(text) <= TEXT_MAX else text[: TEXT_MAX - 1] + "…"
    return mermaid(short)
