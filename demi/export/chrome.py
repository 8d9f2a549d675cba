"""Write a trace in the Chrome trace event format, which Perfetto opens."""

from __future__ import annotations

import msgspec

from demi.export.steps import ExportedStep, Source, lanes, steps, title, violation_line

STEP_US = 1000  # one step is one logical millisecond

SLICE_US = 900  # a gap, so that neighbours can be told apart


def write_chrome(source: Source) -> str:
    """Return a trace as Chrome trace event JSON, with one thread per node and 1 ms per step."""
    names = lanes(source.drawn)
    thread = {name: index + 1 for index, name in enumerate(names)}
    process = f"{title(source)} (logical time: 1 ms is 1 step)"
    events: list[dict[str, object]] = [_meta("process_name", 0, process)]
    events += [_meta("thread_name", thread[name], name) for name in names]
    shown = steps(source.drawn)
    for step in shown:
        events.append(_slice(step, thread, source))
        if step.sent is not None:
            events += _flow(shown[step.sent], step, thread)
    data = {"traceEvents": events, "displayTimeUnit": "ms", "otherData": {"time": "logical"}}
    return msgspec.json.encode(data).decode() + "\n"


def _meta(name: str, thread: int, value: str) -> dict[str, object]:
    """Return a metadata event that names the process or a thread."""
    return {"name": name, "ph": "M", "pid": 1, "tid": thread, "args": {"name": value}}


def _slice(step: ExportedStep, thread: dict[str, int], source: Source) -> dict[str, object]:
    """Return the duration event for one step."""
    args = {"id": step.id, "changes": list(step.changes), "payload": step.payload}
    args.update({key: value for key in ("trouble", "why") if (value := getattr(step, key))})
    if step.violates:
        args["violation"] = violation_line(source.drawn)
    return {
        "name": step.note or step.words,
        "cat": "violation" if step.violates else step.kind.name.lower(),
        "ph": "X",
        "ts": (step.number - 1) * STEP_US,
        "dur": SLICE_US,
        "pid": 1,
        "tid": thread[step.node],
        "args": args,
    }


def _flow(
    sent: ExportedStep, step: ExportedStep, thread: dict[str, int]
) -> list[dict[str, object]]:
    """Return the pair of flow events that draws an arrow from a step's cause to the step."""
    common = {"name": step.label, "cat": "cause", "id": step.number, "pid": 1}
    start = (sent.number - 1) * STEP_US
    end = (step.number - 1) * STEP_US
    return [
        {**common, "ph": "s", "ts": start, "tid": thread[sent.node]},
        {**common, "ph": "f", "bp": "e", "ts": end, "tid": thread[step.node]},
    ]
