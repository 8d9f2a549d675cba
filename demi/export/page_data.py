"""Build the data that the script of an HTML page reads, for one run or two side by side.

Steps and nodes are referred to by index, so two runs are simply joined into one: the second has its own
nodes, and an event of both runs is two steps that share a row. The scripts in `page/` insert all of it
as text, never as markup.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from demi.core.events import Kind
from demi.core.formatting import plural
from demi.export.steps import ExportedStep, lanes
from demi.faults import kinds
from demi.faults.recognize import kind_of_entry
from demi.render.call_tree import CallPicture
from demi.render.cells import UNICODE, AbbreviatedValue, brief, safe
from demi.render.clusters.messages.content import dump_bytes
from demi.render.differences import Pair, Race, align, differences, races
from demi.render.explanation import Explanation
from demi.render.fact_rows import TEXT_MAX
from demi.render.outline import Outline, least_folded, outline, with_messages
from demi.render.payloads import shorten_sql, sql_of, summarize_binary
from demi.render.summary import drawing
from demi.render.timeline import Fold, story_of
from demi.trace.message_details import content_of, list_undelivered
from demi.trace.model import Entry, Trace
from demi.trace.threads import caption_of

EXACT = 2**53  # larger whole numbers change in JavaScript, so they are written as text
_KINDS = {
    Kind.DELIVER: 0,
    Kind.TIMER: 1,
    Kind.INJECT: 2,
}  # of `page/diagram.js`; all others are faults
_FAULT = 3
PLACES = ("kind", "node", "from", "sent", "causes")
PLACED = (*PLACES, "second", "wide", "differs")
"""The fields that the script reads for all steps at once; the others are read when a step is shown."""
Data = dict[str, Any]


def one_run(explanation: Explanation, shown: Sequence[ExportedStep]) -> Data:
    """Return the page data for one run: its nodes, steps, faults, calls and violation."""
    trace = explanation.trace
    names = lanes(trace)
    place = {name: index for index, name in enumerate(names)}
    found = trace.violation
    story = story_of(trace)
    first = {place[node]: _fields(story.state_after(0), node) for node in trace.header.nodes}
    down = _Spans()
    paused = _Spans()
    cuts = _Spans()
    rows = []
    were_down = story.state_after(0).down
    down.record(-1, {(place[node],) for node in were_down if node in place})
    for step, entry in zip(shown, trace.entries, strict=True):
        fold = story.state_after(step.number)
        touched = tuple(dict.fromkeys((entry.name.node, *entry.also)))
        state = {
            place[node]: fields
            for node in touched
            if node in place
            and (fields := _fields(fold, node, 0 if node in were_down else fold.steps))
        }
        were_down = fold.down
        down.record(step.number - 1, {(place[node],) for node in fold.down if node in place})
        paused.record(step.number - 1, {(place[node],) for node in fold.paused if node in place})
        cuts.record(step.number - 1, _links(fold, place))
        row = _row(step, place, state, len(touched) > 1) | _step_details(step, entry)
        if sql := sql_of(entry.msg):
            row["said"] = "; ".join(filter(None, (safe(shorten_sql(sql)), row["said"])))
        if fold.seconds:
            row["time"] = fold.seconds
        if entry.decides:
            row["said"] = "; ".join(filter(None, (f"decides: {entry.decides} fail", row["said"])))
        kind = kind_of_entry(entry)
        is_fault = step.kind == Kind.INJECT and kind not in (None, kinds.TIME_PASSES)
        if is_fault and not caption_of(entry.extra):
            between = " → ".join(safe(node) for node in entry.name.nodes[1:])
            label = f"{step.label} → {between}" if between else step.label
            row |= {"kind": _FAULT, "label": label, "words": f"fault {label}"}
        if caption_of(entry.extra):
            row["kind"] = _FAULT if is_fault else _KINDS[Kind.DELIVER]
            row["said"] = " · ".join(
                filter(None, step.locations)
            )  # A semicolon would read as code.
        rows.append(row)
    bad = [step.number - 1 for step in shown if step.violates]
    telling = outline(trace)
    messages = _describe_messages(trace, telling, place)
    return {
        "nodes": names,
        "guilty": [place[node] for node in (found.detail.nodes if found else ()) if node in place],
        "named": [place[node] for node in explanation.named_nodes],
        "violations": bad,
        "verdicts": [safe(explanation.verdict, scan=TEXT_MAX)] * len(bad),
        "start": first,
        "steps": rows,
        "down": list(down.all(len(shown))),
        "paused": list(paused.all(len(shown))),
        "cuts": list(cuts.all(len(shown))),
        "drawing": drawing(trace),
        "essential": sorted(step - 1 for step in telling.steps),
        "repeated": {step - 1: text for step, text in telling.repeated.items()},
        "notes": {step - 1: safe(_join_lines(lines)) for step, lines in telling.notes.items()},
        **messages,
        # The calls between the servers of a cluster are mostly endless streams.
        "calls": [] if messages else _calls(trace),
        **({"isStory": True} if telling.reproducer else {}),
        "leastFolded": least_folded(telling, len(trace)),
        "deciding": next((step.number - 1 for step in shown if step.decides), -1),
        **({"opening": telling.opening - 1} if telling.opening else {}),
    }


def _describe_messages(trace: Trace, telling: Outline, place: Mapping[str, int]) -> Data:
    """Return the page data for the chosen messages between servers, if the run has any."""
    shown = with_messages(telling, trace)
    lines = {
        step - 1: [
            {
                "text": safe(line.text.strip()),
                "from": place.get(line.sender, -1),
                "to": [[place[node], node in line.missed] for node in line.receivers],
            }
            for line in shown.list_lines(step)
        ]
        for step in shown.messages.lines
    }
    about = {"description": shown.messages.description, "isShown": bool(trace.header.parent)}
    return {"messages": {"lines": lines, **about}} if lines else {}


def _row(
    step: ExportedStep, place: Mapping[str, int], state: Mapping[int, Data], wide: bool
) -> Data:
    """Return the page data for one step; `wide` says whether it also changed other nodes."""
    same = f"{UNICODE.same} {step.repeats}" if step.repeats else ""
    return {
        "id": step.id,
        "kind": _KINDS.get(step.kind, _FAULT),
        "node": place[step.node],
        "from": place.get(step.sender, -1),
        "sent": -1 if step.sent is None else step.sent,
        "causes": sorted({*step.causes, *([] if step.sent is None else [step.sent])}),
        "label": step.label or step.words,
        "words": step.words,
        "said": _join_clauses((step.trouble, same, *step.locations, *step.changes, *step.sent_at)),
        "lost": step.trouble.startswith("lost:"),
        "wide": wide,
        "state": msgspec.Raw(msgspec.json.encode(state)) if state else None,
    }


def _join_lines(lines: Iterable[str]) -> str:
    return "; ".join(line.strip() for line in lines)


def _join_clauses(parts: Iterable[str]) -> str:
    """Join some texts with semicolons, of which a line of C has its own."""
    *others, last = [*filter(None, parts)] or [""]
    return "; ".join([*(part.removesuffix(";") for part in others), last])


def _step_details(step: ExportedStep, entry: Entry) -> Data:
    """Return the details of a step that the page shows only when it is selected."""
    more: Data = {
        name: value
        for name, value in {
            "trouble": step.trouble,
            "repeats": step.repeats,
            "changes": step.changes,
            "locations": step.locations,
            "log": step.log,
            "why": step.why,
        }.items()
        if value
    }
    if step.payload:
        more["payload"] = _value(content_of(entry), has_bytes=True)
    if undelivered := list_undelivered(entry):
        more["undelivered"] = {
            one.id: _value(content_of(one), has_bytes=True) for one in undelivered
        }
    return {"more": msgspec.Raw(msgspec.json.encode(more)) if more else None}


def lines(data: Data) -> Iterator[bytes]:
    """Yield the page data as JSON lines: first the run with its step columns, then one line per step."""
    steps = data["steps"]
    columns = {name: [step.get(name) for step in steps] for name in PLACED}
    columns = {name: column for name, column in columns.items() if name in PLACES or any(column)}
    yield msgspec.json.encode(data | {"steps": len(steps), "columns": columns})
    for step in steps:
        told = {name: value for name, value in step.items() if value and name not in PLACED}
        yield msgspec.json.encode({**told, "said": step.get("said", "")})


def _fields(fold: Fold, node: str, since: int = 0) -> Data:
    """Return a node's observed fields that were set at or after step `since`."""
    seen = fold.node(node)
    return {
        field: _value(value)
        for field, value in seen.fields.items()
        if seen.since.get(field, 0) >= since
    }


def _value(value: object, *, has_bytes: bool = False) -> object:
    """Convert a value to one that JavaScript reads exactly, falling back to a short text.

    `has_bytes` is true for a message, whose binary parts the trace has in hexadecimal.
    """
    if isinstance(value, AbbreviatedValue):
        return str(value)
    if isinstance(value, int) and not isinstance(value, bool):
        return value if abs(value) < EXACT else str(value)
    if isinstance(value, dict):
        return {str(key): _value(part, has_bytes=has_bytes) for key, part in value.items()}
    if isinstance(value, (list, tuple)):
        return [_value(part, has_bytes=has_bytes) for part in value]
    if has_bytes and isinstance(value, str) and summarize_binary(value) is not value:
        return f"<{plural(len(value) // 2, 'byte')}: {dump_bytes(bytes.fromhex(value), has_zeros=True)}>"
    return value if value is None or isinstance(value, (bool, float, str)) else brief(value, 400)


def _links(fold: Fold, place: Mapping[str, int]) -> set[tuple[int, ...]]:
    """Return the partitioned links as sorted pairs of node indexes."""
    return {
        tuple(sorted((place[node], place[other])))
        for node, other in fold.cut
        if node in place and other in place
    }


def _calls(trace: Trace) -> list[Data]:
    """Return the page data for the requests between services, each before those that it caused."""
    tree = CallPicture(trace)
    told: list[Data] = [
        {
            "text": f"{safe(call.label)}  {safe(call.caller)} → {safe(call.server)}",
            "depth": call.id.count("/") - 1,
            "asked": (tree.request_steps(call) or [0])[0] - 1,
            "answered": (tree.response_steps(call) or [0])[0] - 1,
            "status": tree.status(call)[0],
        }
        for call in tree.calls
    ]
    return told if any(call["asked"] >= 0 for call in told) else []


class _Spans:
    """Records the ranges of steps during which conditions, such as a node being down, held."""

    def __init__(self) -> None:
        self._open: dict[tuple[int, ...], int] = {}
        self._done: list[list[int]] = []
        self._last: set[tuple[int, ...]] = set()

    def record(self, step: int, held: set[tuple[int, ...]]) -> None:
        """Record the set of conditions that hold at `step`."""
        if held == self._last:
            return
        for key in sorted(held - self._last):
            self._open[key] = step
        for key in sorted(self._last - held):
            self._done.append([*key, self._open.pop(key), step])
        self._last = held

    def all(self, count: int) -> Iterator[list[int]]:
        """Yield `[*condition, first step, end step]` for each range; an open range ends at `count`."""
        yield from self._done
        yield from ([*key, since, count] for key, since in self._open.items())


# ---- two runs

DIFFERS = {
    "first": "only in the first run",
    "second": "only in the second run",
    "effect": "in both, with another effect",
    "moved": "in both, at another moment",
    "race": "happens in both runs, but in a different order at its node",
}
"""The description of each way in which an event can differ between two runs."""
SIGNS = {"first": "◁", "second": "▷", "effect": "≠", "moved": "↕", "race": "⇄"}
"""These stand at the rows, so that colour is not the only signal."""


def two_runs(traces: tuple[Trace, Trace], runs: tuple[Data, Data], changed_step: int = 0) -> Data:
    """Merge the page data of two runs; a step marked `second` shares the row of the step before it.

    If the second run is an experiment, the page opens at its `changed_step`.
    """
    left, right = traces
    raced = {event for race in reversed_races(traces) for event in (race.first, race.second)}
    places: tuple[list[int], list[int]] = [0] * len(left), [0] * len(right)
    steps: list[Data] = []
    for pair in align(left, right):
        mark, changed = _compare_event(pair, traces, raced)
        here = [
            (side, step_index)
            for side, step_index in enumerate((pair.left, pair.right))
            if step_index is not None
        ]
        said = [runs[side]["steps"][step_index]["said"] for side, step_index in here]
        whole = _join_sides(said)
        for side, index in here:
            places[side][index] = len(steps)
            added = {"number": index + 1, "differs": mark, "changed": changed, "said": whole}
            second = {"second": True, "said": ""} if side and len(here) > 1 else {}
            steps.append(runs[side]["steps"][index] | added | second)
    joined = _join_runs(runs, places, steps)
    if 0 < changed_step <= len(right):
        joined["opening"] = places[1][changed_step - 1]
    return joined | _join_notes(runs, places, steps)


def _join_notes(
    runs: tuple[Data, Data], places: tuple[list[int], list[int]], steps: list[Data]
) -> Data:
    """Return the rows that the stories of two clusters tell. Other runs are compared in all their events."""
    are_told = all(run["notes"] for run in runs)
    notes: dict[int, list[str]] = {}
    for side, run in enumerate(runs if are_told else ()):
        for index, note in run["notes"].items():
            position = places[side][index]
            first_of_row = position - bool(steps[position].get("second"))
            notes.setdefault(first_of_row, []).append(note)
    return {
        "notes": {row: _join_sides(texts) for row, texts in notes.items()},
        "repeated": {},
        "essential": sorted(notes),
        "leastFolded": len(steps) + 1,  # A fold could not say how many events of each run it hides.
    }


def _join_sides(texts: Sequence[str]) -> str:
    """Return what a row says about its event in one run, or in both."""
    return texts[0] if texts[0] == texts[-1] else f"first: {texts[0]}; second: {texts[-1]}"


def _compare_event(
    pair: Pair, traces: tuple[Trace, Trace], raced: set[str]
) -> tuple[str, list[str]]:
    """Return how an event differs between two runs (a key of `DIFFERS`, or "") and the details."""
    if pair.moved is not None:
        return "race" if pair.id in raced else "moved", []
    if pair.left is None or pair.right is None:
        return "first" if pair.right is None else "second", []
    changed = differences(traces[0].entries[pair.left], traces[1].entries[pair.right])
    return "effect" if changed else "", changed


def reversed_races(traces: tuple[Trace, Trace]) -> list[Race]:
    """Return the pairs of events at one node that happen in the other order in the second run."""
    left, right = traces
    return races([(e.id, e.name) for e in left.entries], [e.id for e in right.entries])


def _join_runs(
    runs: tuple[Data, Data], places: tuple[list[int], list[int]], steps: list[Data]
) -> Data:
    """Join the page data of two runs, renumbering their steps and nodes."""
    split = len(runs[0]["nodes"])
    count = len(steps)
    whole: Data = {
        "steps": steps,
        "split": split,
        "marks": DIFFERS,
        "signs": SIGNS,
        "named": [],
        "nodes": [],
        "guilty": [],
        "start": {},
    }
    whole |= {
        name: []
        for name in (
            "violations",
            "verdicts",
            "down",
            "paused",
            "cuts",
            "drawing",
            "calls",
        )
    }
    for side, run in enumerate(runs):
        place = places[side]
        shift = split * side

        def joined_index(index: int, place: list[int] = place) -> int:
            """Translate a step index of one run to its index in the joined data."""
            return index if index < 0 else place[index] if index < len(place) else count

        for position in place:
            step = steps[position]
            state = msgspec.json.decode(step["state"]) if step["state"] and side else {}
            steps[position] = step | {
                "node": step["node"] + shift,
                "from": step["from"] + shift if step["from"] >= 0 else -1,
                "sent": joined_index(step["sent"]),
                "causes": [joined_index(cause) for cause in step["causes"]],
                "state": {int(k) + shift: v for k, v in state.items()} or step["state"],
            }
        whole["nodes"] += run["nodes"]
        whole["guilty"] += [node + shift for node in run["guilty"]]
        whole["named"] += [node + shift for node in run["named"]]
        whole["start"] |= {node + shift: fields for node, fields in run["start"].items()}
        whole["violations"] += [joined_index(index) for index in run["violations"]]
        whole["verdicts"] += run["verdicts"]
        for name in ("down", "paused", "cuts"):
            whole[name] += [
                [*(node + shift for node in what), joined_index(since), joined_index(to)]
                for *what, since, to in run[name]
            ]
    return whole
