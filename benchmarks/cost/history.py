"""The history checkers: seconds of CPU for long histories, for many of the usual size, for transactions.

    python benchmarks/cost/history.py [--operations 10000] [--concurrency 5] [--seeds 5] [--usual 1000]

"usual": reads, writes and compare-and-sets as public Jepsen histories have them, 100 to 200 operations of 10
clients, up to 20 of unknown outcome, one read replaced in every second history.
"""

from __future__ import annotations

import argparse
import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterable

from histories import register_history, transactions
from rich.console import Console
from rich.table import Table

from demi.history.invariants import find_anomalies
from demi.history.linearizability import check_linearizable, combine_verdicts
from demi.history.models import Register
from demi.history.operations import Operation


def judged(operations: list[Operation]) -> str:
    """The verdict on a register."""
    return combine_verdicts(check_linearizable(Register(), operations)).value


def measured(
    histories: Iterable[list[Operation]], check: Callable[[list[Operation]], str]
) -> tuple[str, str]:
    """(what it says and how often, median and worst CPU seconds)"""
    seconds, said = [], Counter[str]()
    for operations in histories:
        began = time.process_time()
        said[check(operations)] += 1
        seconds.append(time.process_time() - began)
    verdicts = ", ".join(f"{count} {what}" for what, count in sorted(said.items()))
    return verdicts, f"{statistics.median(seconds):.3f} ({max(seconds):.3f})"


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--operations", type=int, default=10_000)
    parser.add_argument("--concurrency", type=int, default=5)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--usual", type=int, default=1000)
    options = parser.parse_args()
    size, clients, seeds = options.operations, options.concurrency, range(options.seeds)

    def long(unknown: int = 0, *, corrupt: bool = False) -> Iterable[list[Operation]]:
        return (
            register_history(
                seed, operations=size, clients=clients, unknown=unknown, corrupt=corrupt
            )
            for seed in seeds
        )

    usual = (register_history(seed, corrupt=bool(seed % 2)) for seed in range(options.usual))
    serial = (transactions(size, clients, seed) for seed in seeds)
    table = Table(title=f"{size:,} operations, concurrency {clients}")
    for column in ("history", "verdicts", "CPU s, median (worst)"):
        table.add_column(column)
    table.add_row("register", *measured(long(), judged))
    table.add_row("register, a read replaced", *measured(long(corrupt=True), judged))
    table.add_row("register, 1 % unknown", *measured(long(size // 100), judged))
    wide = (
        register_history(seed, operations=1000, clients=50, unknown=20, values=n, busy=True)
        for seed in range(10)
        for n in (3, 5, 10)
    )
    table.add_row("1,000 operations, 50 at a time", *measured(wide, judged))
    table.add_row(f"usual, {options.usual:,} of them", *measured(usual, judged))
    table.add_row(
        "list-append",
        *measured(serial, lambda found: "violated" if find_anomalies(found) else "holds"),
    )
    Console(width=90).print(table)


if __name__ == "__main__":
    main()
