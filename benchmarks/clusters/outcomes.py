"""Check and measure `demi explore --scenario`, in CPU seconds of demi and the programs.

    python benchmarks/clusters/outcomes.py table
    python benchmarks/clusters/outcomes.py compare TARGET SCENARIO

`table` explores the ten anomalies of Martin Kleppmann's Hermitage at each isolation level of PostgreSQL and
MariaDB, and compares the 70 cells with what those servers are known to allow. Each server starts once, and
no trace is recorded. It needs both servers, psycopg2 and pymysql. Each cell is a pair of transactions that
was written for this benchmark.

`compare` explores a scenario with DPOR and then without any reduction, and compares their histories.
"""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1]))

from measuring import adopt_orphans, adopt_restored_processes, cpu_seconds_of_tree, load

from demi.engine.clusters.outcome_exploration import OutcomeExploration, ScenarioOutcomes
from demi.engine.explore import Procedure
from demi.operation_orders.search import Method
from demi.scheduler.execute import Subject

TARGETS = Path(__file__).parent / "isolation"
AT_READ_COMMITTED = {"PMP", "P4", "Gsingle", "G2item", "G2"}
POSSIBLE = {
    "on_postgres": {"rc": AT_READ_COMMITTED, "rr": {"G2item", "G2"}, "s": set()},
    "on_mariadb": {
        "ru": {"G1a", "G1b", "G1c", "OTV", *AT_READ_COMMITTED},
        "rc": AT_READ_COMMITTED,
        "rr": {"P4", "G2item", "G2"},
        "s": set(),
    },
}
"""The anomalies that each level allows."""


def explore(name: str, pattern: str, algorithm: str = "auto") -> list[ScenarioOutcomes]:
    target, began = load(name), cpu_seconds_of_tree(os.getpid())
    with (
        Subject(target, dict(target.defaults)) as subject,
        OutcomeExploration(
            subject, pattern, 0, Procedure(keep=0), Method(algorithm)
        ) as exploration,
    ):
        explored = [*exploration.explore()]
        seconds = cpu_seconds_of_tree(os.getpid()) - began
    print(f"{Path(name).stem}, {algorithm}: {exploration.runs} runs, {seconds:.0f} s", flush=True)
    return explored


def check_table() -> bool:
    cells = right = 0
    for name, levels in POSSIBLE.items():
        for explored in explore(str(TARGETS / f"{name}.py"), "*"):
            level, anomaly = explored.name.split("_")
            found = {
                one.ending.fingerprint.split("/")[0] for one in explored.search.list_failures()
            }
            expected = {"no_anomaly"} if anomaly in levels[level] else set()
            is_right = found == expected and explored.is_complete and not explored.find_gap()
            cells, right = cells + 1, right + is_right
            if not is_right:
                print(f"  wrong: {explored.name} shows {sorted(found)} {explored.find_gap()}")
    print(f"{right} of {cells} cells are right and complete")
    return right == cells


def compare(name: str, pattern: str) -> bool:
    is_same = True
    both = explore(name, pattern, "source"), explore(name, pattern, "naive")
    for reduced, whole in zip(*both, strict=True):
        agrees = reduced.search.histories == whole.search.histories
        is_same &= agrees and reduced.is_complete and whole.is_complete
        print(
            f"{whole.name}: DPOR has {len(reduced.search.histories)} histories in"
            f" {reduced.search.orders} orders, and all {whole.search.orders} orders have"
            f" {'the same' if agrees else len(whole.search.histories)}"
        )
    return is_same


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("table")
    comparison = commands.add_parser("compare")
    comparison.add_argument("target")
    comparison.add_argument("scenario")
    given = parser.parse_args()
    adopt_orphans()
    adopt_restored_processes()
    passes = check_table() if given.command == "table" else compare(given.target, given.scenario)
    return 0 if passes else 1


if __name__ == "__main__":
    sys.exit(main())
