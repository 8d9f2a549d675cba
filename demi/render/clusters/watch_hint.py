"""Give the options with which `demi watch` shows the code that a cluster's report names."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from demi.render.cause import find_sites_and_step
from demi.render.clusters.chart.model import chart_of
from demi.trace.clusters.copies import copies_of
from demi.trace.locations import SourceLine, bare_function
from demi.trace.model import Trace

_WATCHABLE_FILE = re.compile(r"[^\s:'\"]+\.(?:go|rs|py|c|cc|cpp|cxx)")
_FUNCTION = re.compile(r"[A-Za-z_][\w.]*", re.ASCII)


def suggest_watch_options(trace: Trace) -> list[str]:
    """Return the options for the place to look at, or if that is missing or long, for the lead."""
    if chart_of(trace) is None:
        return []
    lead = find_sites_and_step(trace).deciding
    if lead and lead.basis == "unusual" and lead.line:
        return _list_options(lead.node, lead.step, lead.line)
    places = (place for copies in copies_of(trace)[:1] for place in copies.places[:1])
    for place in (place for place in places if place.frames):
        frame = place.frames[0]
        ran = (one.lines for one in place.functions if one.first.function == frame.function)
        return _list_options(place.node, place.step, frame, next(ran, ()))
    return []


def _list_options(node: str, step: int, frame: SourceLine, ran: tuple[int, ...] = ()) -> list[str]:
    if not frame.line or not _WATCHABLE_FILE.fullmatch(frame.file):
        return []
    # Go's libraries often have files of one name. The folders of other programs may be a node's own.
    parts = PurePosixPath(frame.file).parts
    file = "/".join(parts[-2:] if frame.file.endswith(".go") else parts[-1:]).lstrip("/")
    lines = bare_function(frame)
    if ran:
        lines = f"{ran[0]}-{ran[-1]}"
    elif not _FUNCTION.fullmatch(lines):
        lines = str(frame.line)
    return ["--node", node, "--from", str(step), "--to", str(step), "--line", f"{file}:{lines}"]
