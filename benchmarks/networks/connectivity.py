"""Do packets arrive after every set of failures? The table of the target `ddc` in docs/project/papers.md.

    python benchmarks/networks/connectivity.py [--packets 1]

A case is a network, a set of links that are down, and the switches at which packets begin; all that still
have a way to s0 are tried.  Each case is searched to the end, so it counts as broken if something goes wrong
in some order.  Three packets are tried in the smaller networks only.
"""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations, combinations_with_replacement
from typing import Any

from rich.console import Console
from rich.table import Table

from demi.core.events import Program
from demi.core.target import configure
from demi.dpor.explore import explore
from demi.scheduler.execute import Subject
from demi.targets.networks.ddc import GRAPHS, ddc

SMALL = ("triangle", "ring4", "diamond")
ROWS: Mapping[str, tuple[str, Mapping[str, Any]]] = {
    "as designed": ("", {}),
    "--bug no-bounce": ("no-bounce", {}),
    "--bug no-sequence": ("no-sequence", {}),
    "--set partial=false": ("", {"partial": False}),
    "--set network=bag": ("", {"network": "bag"}),
}


def connected(graph: str, failed: tuple[str, ...]) -> list[str]:
    """Switches with a way to s0."""
    found, links = {"0"}, [set(link) for link in GRAPHS[graph].split() if link not in failed]
    for _ in links:
        found |= {end for link in links if link & found for end in link}
    return sorted(found - {"0"})


def cases(packets: int) -> Iterator[dict[str, Any]]:
    """Every set of failures, with every choice of switches at which the packets begin."""
    for graph in SMALL if packets > 2 else GRAPHS:
        links = GRAPHS[graph].split()
        for failed in [some for n in range(len(links) + 1) for some in combinations(links, n)]:
            for begin in combinations_with_replacement(connected(graph, failed), packets):
                yield {"graph": graph, "failed": " ".join(failed), "packets": " ".join(begin)}


def outcomes(among: Iterable[Mapping[str, Any]], bug: str = "") -> Counter[str]:
    """How cases end, each searched to the end: as fingerprints, "" where every packet arrives."""
    ends: Counter[str] = Counter()
    for case in among:
        subject = Subject(ddc.target, configure(ddc.target, bug, case))
        found = explore(subject, Program(()), algorithm="stateful", verify=False)
        assert found.violations or found.complete
        ends[found.violations[0][0].fingerprint if found.violations else ""] += 1
    return ends


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--packets", type=int, choices=(1, 2, 3), help="default: all three columns")
    chosen = parser.parse_args().packets
    counts = (chosen,) if chosen else (1, 2, 3)
    table = Table("ddc", *(f"{count} packet{'s' * (count > 1)}" for count in counts))
    for name, (bug, settings) in ROWS.items():
        cells = []
        for count in counts:
            ends = outcomes(({**case, **settings} for case in cases(count)), bug)
            cells.append(f"{ends.total() - ends['']} of {ends.total()}")
        table.add_row(name, *cells)
    Console(width=80).print(table)


if __name__ == "__main__":
    main()
