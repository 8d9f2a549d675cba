"""Define what a trace of a simulated network stores beside its events, so that views can draw it."""

from __future__ import annotations

import msgspec

from demi.core.topology import Link, NetworkReport, Way
from demi.trace.locations import FRAMES_MAX, SourceFiles, SourceLine


class InitialEntry(msgspec.Struct, frozen=True):
    """A flow entry that was installed before the first step, with the stack that has sent it."""

    switch: str
    entry: str
    frames: tuple[SourceLine, ...]


class Topology(msgspec.Struct, frozen=True, omit_defaults=True):
    """The switches of a run and their cables. Ports, entries and hosts are in the nodes' states."""

    switches: tuple[str, ...]
    links: tuple[Link, ...] = ()
    way: Way | None = None
    initial_entries: tuple[InitialEntry, ...] = ()


def topology_from(report: NetworkReport) -> Topology:
    """Convert a world's report into what a trace stores."""
    files = SourceFiles()
    entries = tuple(
        InitialEntry(switch, name, tuple(map(files.source_line, stack[:FRAMES_MAX])))
        for switch, name, stack in report.initial_entries
    )
    return Topology(report.switches, report.links, report.way, entries)
