"""How soon `demi test` finds the defects in tests/flaky/cases, beside native repetition.

    python benchmarks/libraries/flaky.py [CASE ...] [--seeds 3] [--first-seed 1] [--replays 20]

Each case is searched with several seeds, and the first finding is replayed from a cold start. The command
is then repeated without demi for as much CPU time as the median search took, reduction included.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Any

SOURCES = Path(__file__).parents[2] / "tests" / "flaky" / "cases"
PYTEST = f"{sys.executable} -m pytest -q -p no:cacheprovider"
GO = "go test -c -o it {}"
CASES = {
    "lost_stop.py": ("", f"{PYTEST} {{}}"),
    "child_not_ready.py": ("", f"{PYTEST} {{}}"),
    "assumes_speed.py": ("", f"{PYTEST} {{}}"),
    "lock_order.py": ("", f"{sys.executable} {{}}"),
    "late_data.py": ("", f"{sys.executable} {{}}"),
    "ballot_test.go": (GO, "./it"),
    "lookup_test.go": (GO, "./it"),
    "order_test.go": (GO, "./it"),
    "deadlock.c": ("cc -g -pthread {} -o it", "./it"),
    "unconfigured.c": ("cc -g -pthread {} -o it", "./it"),
    "withdraw.c": ("cc -g -pthread {} -o it", "./it"),
    "publish.cpp": ("c++ -g -pthread {} -o it", "./it"),
    "tickets.rs": ("rustc --test -g {} -o it", "./it"),
}
"""For each source file, the command that builds it and the one that runs it."""
HANG_SECONDS = 10


def run_demi(folder: str, *words: str) -> dict[str, Any]:
    """Return the first JSON line of each type."""
    command = [sys.executable, "-m", "demi", "--json", "-q", *words]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    return {line["type"]: line for line in map(json.loads, reversed(done.stdout.splitlines()))}


def repeat_natively(folder: str, words: list[str], cpu_seconds: float) -> tuple[int, int]:
    """Return how often a command fails or hangs, and how often it has run."""

    def used() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    failures, runs, end = 0, 0, used() + cpu_seconds
    while not runs or (used() < end and not failures):
        runs, failures = runs + 1, failures + 1
        with suppress(subprocess.TimeoutExpired):
            done = subprocess.run(
                words, cwd=folder, capture_output=True, timeout=HANG_SECONDS, check=False
            )
            failures -= not done.returncode
    return failures, runs


def measure(name: str, seeds: range, replays: int) -> str:
    """Return the row of one case."""
    build, command = (text.format(name).split() for text in CASES[name])
    if build and shutil.which(build[0]) is None:
        return f"| {name} | {build[0]} is not installed |"
    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(SOURCES / name, folder)
        if build:
            subprocess.run(build, cwd=folder, check=True)
        answers = [
            run_demi(folder, "test", "--seed", str(seed), "-j", "1", "-n", "100", "--", *command)
            for seed in seeds
        ]
        found = [answer["flaky"] for answer in answers if "flaky" in answer]
        if not found:
            return f"| {name} | 0 of {len(seeds)} |"
        replayed = run_demi(folder, "replay", str(found[0]["id"]), "--times", str(replays))
        is_same = replayed["summary"].get("fingerprint") == found[0]["fingerprint"]
        seconds = median(answer["test"]["cpu_seconds"] for answer in answers)
        failures, runs = repeat_natively(folder, command, seconds)
    cells = [
        name,
        f"{len(found)} of {len(seeds)}",
        found[0]["severity"],
        f"{median(finding['run'] for finding in found):g}",
        str(max(len(finding["holds"]) for finding in found)),
        f"{seconds:.2f}",
        f"{replays} of {replays}" if is_same and "replay" in replayed else "DIVERGED",
        f"in run {runs}" if failures else f"not in {runs} runs",
    ]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", default=[*CASES])
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--replays", type=int, default=20)
    given = parser.parse_args()
    seeds = range(given.first_seed, given.first_seed + given.seeds)
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    print("| Case | Found | Grade | In run | Holds | CPU s | Replays | Fails natively |")
    print("|---" * 8 + "|")
    for name in given.cases:
        print(measure(name, seeds, given.replays), flush=True)


if __name__ == "__main__":
    main()
