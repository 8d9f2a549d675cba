"""What it takes to break each mechanism of docs/project/papers.md: the size of each bug's minimized run.

    python benchmarks/networks/papers.py

Each bug has up to 300 runs, from seed 1.  Not here: `ddc`, whose table is that of connectivity.py.
"""

from __future__ import annotations

import csv
from pathlib import Path

import demi
from demi.authoring.builder import TargetBuilder
from demi.targets.networks.bazaar import bazaar
from demi.targets.networks.bess import bess
from demi.targets.networks.blinkdb import blinkdb
from demi.targets.networks.carrier import carrier
from demi.targets.networks.e2 import e2
from demi.targets.networks.ftmb import ftmb
from demi.targets.networks.maglev import maglev
from demi.targets.networks.secret_routes import secret_routes
from demi.targets.spark.drizzle import drizzle

TABLE = Path(__file__).parents[2] / "docs" / "measurements" / "papers.csv"
HEAD = ["target", "bug", "what is wrong", "events", "inputs"]
BUILDERS = {
    one.name: one
    for one in (maglev, e2, ftmb, drizzle, bazaar, secret_routes, blinkdb, bess, carrier)
}


def smallest(builder: TargetBuilder, bug: str) -> tuple[str, int, int]:
    """What the bug breaks, and the events and inputs of its minimized run."""
    (found,) = demi.fuzz(builder, bug=bug, runs=3000, seed=1).violations
    inputs = [event for event in found.best.events if event.startswith("ext:")]
    return found.violation.fingerprint, len(found.best), len(inputs)


def row(name: str, bug: str, events: int, inputs: int) -> list[str]:
    """A line of the table."""
    return [name, bug, BUILDERS[name].target.bugs[bug].doc, str(events), str(inputs)]


def main() -> None:
    """Write the table."""
    with TABLE.open("w", newline="") as file:
        table = csv.writer(file, lineterminator="\n")
        table.writerow(HEAD)
        for name, builder in BUILDERS.items():
            for bug in builder.target.bugs:
                _, events, inputs = smallest(builder, bug)
                table.writerow(row(name, bug, events, inputs))
    print(TABLE.read_text())


if __name__ == "__main__":
    main()
