"""Reduce the sightings of a value on one server to the few changes that its row shows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from demi.core.clusters import sightings as kinds
from demi.core.clusters.sightings import Files, Sighting
from demi.trace.clusters.copies import Change

GETS = "gets it from"
WRITES = "writes it to"
SYNCS = "it is synced"
UNSYNCS = "has it only unsynced in"
LOSES = "loses it from"
LOSES_SIGHT = "no longer shows it in"
_ONCE_PER_START = {
    kinds.GETS: GETS,
    kinds.READS: "reads it from",
    kinds.WRITES_DELETED: "writes it to the deleted",
    kinds.SERVES: "serves it",
    kinds.ACKNOWLEDGES: "acknowledges it",
}


def list_changes(
    sightings: Iterable[Sighting], *, is_returned: bool, trusts_files: bool
) -> Iterator[Change]:
    """Yield the first sighting of each kind after a start, and each change in the safety of the best copy."""
    told: set[str] = set()
    before = Files()
    first_file = ""
    for one in sightings:
        when = one.at.step, round(one.at.seconds, 3)
        if one.kind in _ONCE_PER_START and one.kind not in told:
            told.add(one.kind)
            yield Change(*when, _ONCE_PER_START[one.kind], one.other)
        elif one.kind == kinds.STARTS and before.written:
            yield Change(*when, "restarts")
        elif one.kind == kinds.ANSWERS:
            yield Change(*when, "answers with it" if is_returned else "answers without it")
        elif one.kind in (kinds.STORES, kinds.STOPS):
            now = one.files
            if now.written and not before.written:
                first_file = now.written[0]
                yield Change(*when, WRITES, first_file)
            if now.synced and not before.synced:
                yield Change(*when, SYNCS)
            elif before.written and not now.written:
                is_gone = trusts_files and (now.keeps_older or not now.hidden)
                file = first_file if first_file in before.written else before.written[0]
                yield Change(*when, LOSES if is_gone else LOSES_SIGHT, file, one.other)
            elif before.synced and not now.synced and trusts_files and not now.hidden:
                yield Change(*when, UNSYNCS, now.written[0], one.other)
            elif one.kind == kinds.STOPS and told and not now.written:
                yield Change(*when, "stops")
            before = now
            if one.kind == kinds.STOPS:
                told.clear()
