"""Find and minimize every known bug of the target `sdn` from one seed, and print the size of each result.

    python benchmarks/networks/known_bugs.py [--seed 0] [BUG ...]

Run it with the Python of another installation of demi to compare two releases.
"""

from __future__ import annotations

import argparse

from sdn import measured

from demi.core.target import configure
from demi.scheduler.execute import Subject
from demi.targets.sdn import TARGET


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("bugs", nargs="*", metavar="BUG")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    print(f"{'bug':24} {'runs':>5} {'inputs':>6} {'events':>6} {'CPU s':>6}")
    for bug in options.bugs or TARGET.bugs:
        with Subject(TARGET, configure(TARGET, bug)) as subject:
            row = measured(subject, bug, options.seed)
        if row is None:
            print(f"{bug:24} not found", flush=True)
            continue
        runs, _, inputs, _, events, _, seconds = row
        print(f"{bug:24} {runs:5} {inputs:6} {events:6} {seconds:6.1f}", flush=True)


if __name__ == "__main__":
    main()
