"""Tell between which writes a node has crashed, and mark the steps that show this."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi.core.locations import SENT
from demi.databases.statements import parse_sql
from demi.history.report_rows import RACE
from demi.racing.faults import Effect, EffectKind, describe_crash
from demi.trace.locations import locations_in
from demi.trace.model import CHOSEN, STORY, Entry, Trace
from demi.webapp.multiprocess.traffic import is_write


def _request_until_crash(trace: Trace) -> Sequence[Entry]:
    """Return the steps from the last request to the crash, or none if nothing has crashed."""
    entries = trace.entries
    end = next((n for n, entry in enumerate(entries) if entry.id.startswith("ext:crash")), -1)
    starts = [n for n, entry in enumerate(entries[: end + 1]) if entry.id.startswith("ext:ask(")]
    return entries[starts[-1] : end + 1] if starts else ()


def _fields(entry: Entry) -> dict[str, object]:
    """Return the content of a step's message. A Redis command is under `data`."""
    return entry.msg if isinstance(entry.msg, dict) else {"data": entry.msg}


def _is_write(entry: Entry) -> bool:
    """Return whether a step delivers a write or a commit. A reply of Redis can be a list as well."""
    fields = _fields(entry)
    words = fields.get("data")
    is_command = "sql" in fields or (
        isinstance(words, list) and str(words[:1]).upper() == str([entry.name.label])
    )
    return is_command and is_write({**fields, "to_server": True})


def _writes_of(node: str, entries: Sequence[Entry]) -> list[Effect]:
    """Return the writes and commits that a node has sent in some steps."""
    found = []
    for entry in entries:
        if entry.name.peer == node and _is_write(entry):
            message = _fields(entry)
            words = message.get("data")
            sql = str(message.get("sql", ""))
            name = (
                " ".join(map(str, words[:2])) if isinstance(words, list) else parse_sql(sql).label
            )
            stacks = [place.frames for place in locations_in(entry.extra) if place.kind == SENT]
            own = [frame for stack in stacks[:1] for frame in stack if not frame.external]
            frames = [f"{frame.file}:{frame.line} {frame.function}" for frame in own]
            found.append(Effect(EffectKind.COMMIT, name[:80], frames))
    return found


def tell_crash(trace: Trace, node: str, longer: Trace) -> Trace:
    """Add to the violation of a trace the story of its crash, and let views begin with its request.

    `longer` is the same run with the crash one write later, which shows what the node was about to do.
    """
    steps = _request_until_crash(trace)
    violation = trace.violation
    if not steps or violation is None or trace.footer is None:
        return trace
    done = _writes_of(node, steps)
    all_writes = _writes_of(node, _request_until_crash(longer))
    following = next(iter(all_writes[len(done) :]), None)
    story = (
        describe_crash(node, done[-1], following)
        if done
        else f"{node} crashed before its first write"
    )
    sites = [(node, effect.frames, effect.name) for effect in done[-1:]]
    sites += [(node, following.frames, f"{following.name} (never sent)")] if following else []
    shared = (
        set.intersection(*({*frames[:1]} for _, frames, _ in sites)) if len(sites) > 1 else set()
    )
    rows = [
        (RACE, f"{who}: {' < '.join([line for line in frames if line not in shared][:2])}", name)
        for who, frames, name in sites
    ]
    detail = violation.detail
    detail = replace(detail, text=f"{detail.text.rstrip('.')}: {story}", rows=(*detail.rows, *rows))
    footer = replace(trace.footer, violation=replace(violation, detail=detail))
    return _showing(replace(trace, footer=footer), steps)


def begin_with_request(trace: Trace, setup_count: int) -> Trace:
    """Let the views of a trace show what follows its setup requests."""
    asks = [n for n, entry in enumerate(trace.entries) if entry.id.startswith("ext:ask(")]
    return _showing(trace, trace.entries[asks[setup_count] :])


def _showing(trace: Trace, steps: Sequence[Entry]) -> Trace:
    """Let views show the requests, faults, calls and writes among some steps, and none of demi's queries."""
    assert trace.footer is not None
    shown = [
        entry.id
        for entry in steps
        if entry.is_external or "method" in _fields(entry) or _is_write(entry)
        if not entry.id.startswith("ext:look(")
    ]
    extra = {**trace.footer.extra, CHOSEN: shown, STORY: shown}
    return replace(trace, footer=replace(trace.footer, extra=extra))
