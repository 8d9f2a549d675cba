"""Build the part of a page's data that explains its steps: their source, their times and their network."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from demi.core.redaction import Redactor
from demi.core.secrets import Masker
from demi.render.cells import Row, join_rows, safe
from demi.render.explanation import Explanation
from demi.render.network_picture import draw_network, flow_table
from demi.render.sites import describe_frame
from demi.render.source import SourceReader, shared_indentation
from demi.render.timeline import story_of
from demi.trace.locations import SourceLine
from demi.trace.model import Entry

LINES_BEFORE = 9
LINES_AFTER = 5
EXCERPTS_MAX = 300
NETWORK_STEPS_MAX = 2000
NETWORK_CELLS = 56
ENTRIES_MAX = 30


def _pieces(row: Row) -> list[list[str]]:
    """Return a row as pairs of a text and its style."""
    pieces = []
    offset = 0
    for span in row.spans:
        pieces += [
            [row.text[offset : span.start], ""],
            [row.text[span.start : span.end], span.style],
        ]
        offset = span.end
    return [piece for piece in (*pieces, [row.text[offset:], ""]) if piece[0]]


def _excerpt(reader: SourceReader, frame: SourceLine) -> dict[str, Any]:
    listing = reader.listing(frame)
    rows = reader.highlight(
        listing, max(1, listing.line - LINES_BEFORE), listing.line + LINES_AFTER
    )
    indent = shared_indentation(rows)
    return {
        "place": safe(describe_frame(frame)),
        "status": listing.status,
        "line": listing.line,
        "rows": [[row.step, _pieces(join_rows(Row(""), row, skip=indent))] for row in rows],
    }


def source_data(explanation: Explanation, masker: Masker, homes: Redactor) -> dict[str, Any]:
    """Return the excerpts of the source, and for each step's frames an excerpt, a caption and a flag."""
    trace = explanation.trace
    reader = SourceReader(masker, homes=homes)
    effects: defaultdict[str, list[Entry]] = defaultdict(list)
    for entry in trace.entries:
        effects[entry.cause].append(entry)
    excerpts: dict[SourceLine, int] = {}
    frames: dict[int, list[tuple[int, str, bool]]] = {}
    deciding = [explanation.deciding.step] if explanation.deciding else []
    # The cause comes first, so that the limit never leaves out its source.
    for step in dict.fromkeys([*filter(None, deciding), *range(len(trace), 0, -1)]):
        entry = trace.entries[step - 1]
        for stack in explanation.stacks(step, entry, effects[entry.id]):
            for index, frame in enumerate(stack.frames):
                if frame in excerpts or len(excerpts) < EXCERPTS_MAX:
                    number = excerpts.setdefault(frame, len(excerpts))
                    caption = "caller" if index else safe(stack.what)
                    frames.setdefault(step - 1, []).append((number, caption, frame == stack.line))
    return {
        "excerpts": [_excerpt(reader, frame) for frame in excerpts],
        "frames": frames,
        "caveats": {index: text for index in frames if (text := explanation.caveat(index + 1))},
    }


def network_data(explanation: Explanation) -> dict[str, Any]:
    """Return the distinct drawings of the network, and by step its drawing and some flow tables.

    These are the tables of the step's switch, of those that the violation names, and of those on its way.
    """
    trace = explanation.trace
    topology = explanation.topology
    if topology is None:
        return {}
    story = story_of(trace)
    drawings: dict[tuple[Row, ...], int] = {}
    networks = {}
    on_way = [hop.switch for hop in topology.way.hops] if topology.way else []
    for step in range(max(1, len(trace) - NETWORK_STEPS_MAX), len(trace) + 1):
        state = story.state_after(step)
        name = trace.entries[step - 1].name
        rows = tuple(draw_network(topology, trace.header.nodes, state, NETWORK_CELLS, False))
        own = [node for node in (name.node, name.peer) if node in topology.switches][:1]
        tables = {
            switch: flow_table(state, switch, step)[-ENTRIES_MAX:]
            for switch in (*own, *explanation.named_nodes, *on_way)
            if switch in topology.switches
        }
        networks[step - 1] = drawings.setdefault(rows, len(drawings)), [*tables.items()]
    return {"drawings": [[_pieces(row) for row in rows] for rows in drawings], "networks": networks}
