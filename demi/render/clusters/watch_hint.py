"""Choose the code, the server and the steps at which `demi watch` first looks into a cluster's finding."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from demi.render.cause import find_sites_and_step
from demi.render.clusters.chart.model import Chart, chart_of
from demi.render.clusters.chart.story import tell_story
from demi.render.clusters.messages.observed_steps import find_call_steps
from demi.render.clusters.sequence import find_responding_frame
from demi.render.headline import has_earned_place
from demi.trace.clusters.sequence import sequence_of
from demi.trace.locations import SourceLine, bare_function
from demi.trace.model import Trace

_WATCHABLE_FILE = re.compile(r"[^\s:'\"]+\.(?:go|rs|py|c|cc|cpp|cxx)")
_FUNCTION = re.compile(r"[A-Za-z_][\w.]*", re.ASCII)


def suggest_watch_options(trace: Trace) -> list[str]:
    """Return the options that show the function of the lead, or else of the wrong response, if any."""
    chart = chart_of(trace)
    if chart is None:
        return []
    lead = find_sites_and_step(trace).deciding
    frame = lead.line if lead and lead.basis == "unusual" else None
    if (
        lead
        and has_earned_place(lead)
        and (options := _describe(chart, lead.node, lead.step, frame))
    ):
        return options
    if chart.wrong is not None:
        call = chart.wrong.operation
        answer = find_call_steps(chart, call).answer
        responding = find_responding_frame(trace.entries[call.step - 1])
        if answer and (options := _describe(chart, chart.find_responder(call), answer, responding)):
            return options
    # A library may send the response, as that of HTTP does. Then the last unusual code is a place to start.
    sequence = sequence_of(trace)
    servers = [chart.wrong.operation.server] if chart.wrong else chart.failing_servers
    for row in reversed(sequence.rows if sequence else ()):
        server = trace.entries[row.step - 1].name.node
        is_relevant = (
            row.code and row.step <= chart.failing_step and (not servers or server in servers)
        )
        if is_relevant and (options := _describe(chart, server, row.step, row.code[0].frames[0])):
            return options
    return []


def _describe(chart: Chart, server: str, step: int, frame: SourceLine | None) -> list[str]:
    place = _name_place(frame)
    return ["--node", server, *_name_steps(chart, step), "--line", place] if place else []


def _name_place(frame: SourceLine | None) -> str:
    if frame is None or not frame.line or not _WATCHABLE_FILE.fullmatch(frame.file):
        return ""
    # Go's libraries often have files of one name. The folders of other programs may be a node's own.
    parts = PurePosixPath(frame.file).parts
    file = "/".join(parts[-2:] if frame.file.endswith(".go") else parts[-1:]).lstrip("/")
    function = bare_function(frame)
    return f"{file}:{function if _FUNCTION.fullmatch(function) else frame.line}"


def _name_steps(chart: Chart, step: int) -> list[str]:
    """Return the options for the story's steps before and after an event, or else for that event."""
    numbered = [event for event in tell_story(chart) if event.number]
    earlier = [event.number for event in numbered if event.step <= step]
    if not earlier:
        return ["--from", str(step), "--to", str(step)]
    last = min(earlier[-1] + 1, len(numbered))
    return ["--steps", f"{earlier[-1]}-{last}" if last > earlier[-1] else str(last)]
