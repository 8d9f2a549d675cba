"""Measure the CPU time of one operation of a workload, with demi, its client and one Redis together.

    python benchmarks/cost/operation_cost.py
    OTHER_PYTHON benchmarks/cost/operation_cost.py

The clients work without a fault, and the start is left out. It needs redis-server and `pip install redis`.
"""

from __future__ import annotations

import os
import statistics
import sys
from pathlib import Path

import redis

import demi

target = demi.replicated(
    "cost",
    {"n1": "redis-server --protected-mode no --hz 1"},
    connect=lambda host: redis.Redis(host, 6379),
    write=lambda client, key, value: client.set(key, value),
    read=lambda client, key: client.get(key),
    faults=[],
    period=0.1,
)


def measure(steps: int) -> tuple[float, int]:
    """Return the CPU seconds of so many steps after the start, and the operations that have ended in them."""
    # The client imports this file too, and needs none of these.
    sys.path.append(str(Path(__file__).parents[1]))
    from measuring import cpu_seconds_of_tree

    from demi.core.target import configure
    from demi.scheduler.clusters.executor import FixedInstructions
    from demi.scheduler.clusters.instructions import Proceed
    from demi.scheduler.clusters.roles import Cluster
    from demi.scheduler.execute import Subject, execute

    with Subject(target.target, configure(target.target)) as subject:
        session, marks = subject.session(1), []

        def mark() -> bool:
            if session.steps in (100, steps):
                lines = session.view.printed("client")
                marks.append(
                    (cpu_seconds_of_tree(os.getpid()), sum(") ok" in line for line in lines))
                )
            return session.steps == steps

        instructions = FixedInstructions(session, Cluster(frozenset()), [Proceed(until=mark)])
        execute(subject, instructions, 1, steps=2 * steps, session=session)
    (first, before), (last, after) = marks
    return last - first, after - before


if __name__ == "__main__":
    costs = [1000 * seconds / count for seconds, count in map(measure, [5000] * 3)]
    print(
        f"{statistics.median(costs):.2f} ms for each operation ({min(costs):.2f} to {max(costs):.2f})"
    )
