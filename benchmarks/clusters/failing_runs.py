"""Count how many runs of a search fail, to see whether a change of its shares has diluted it.

    python benchmarks/clusters/failing_runs.py hashicorp_raft --runs 300 --seed 9300000
    OTHER_PYTHON benchmarks/clusters/failing_runs.py examples/jetstream.py --runs 64 --seed 9300000

The runs are those of `demi fuzz TARGET --each`, but nothing is recorded, and a slow recovery is not followed
beyond its limit. What is only possible is counted apart. `sentinel.py` is a further target for it.
The manual's figures for NATS are those of `examples/jetstream.py` with the seeds 14100000 and 10100000.
"""

from __future__ import annotations

import argparse
import math
import os
import sys
from collections import Counter
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1]))

from measuring import adopt_orphans, adopt_restored_processes, cpu_seconds_of_tree, load

from demi.core.target import configure
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target")
    parser.add_argument("--runs", type=int, default=64)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--cpu-seconds", type=float, default=math.inf, help="begin no run after so many"
    )
    options = parser.parse_args()
    adopt_orphans()
    adopt_restored_processes()
    target, counts, steps = load(options.target), Counter[str](), 0
    config = configure(target)
    plan = make_plan(target, config, (), "", 3, 0, seed=options.seed)
    with Subject(target, config) as subject:
        for number in range(options.runs):
            outcome = one_run(subject, plan, number)
            steps += outcome.steps
            if (violation := outcome.violation) is not None:
                counts[f"{violation.fingerprint} ({violation.severity.value})"] += 1
            seconds, made = cpu_seconds_of_tree(os.getpid()), number + 1
            if seconds >= options.cpu_seconds:
                break
    print(f"{target.name}: {made} runs with {steps} steps in {seconds:.0f} CPU seconds")
    for name, runs in sorted(counts.items()):
        print(f"{runs:6} {name}, {60 * runs / seconds:.1f} in a CPU minute")


if __name__ == "__main__":
    main()
