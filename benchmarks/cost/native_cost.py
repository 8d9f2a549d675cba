"""Compare the cost of a cluster's run under demi with that of the same cluster on the real kernel.

    python benchmarks/cost/native_cost.py TRACE [--target TARGET] [--rounds 3]

TRACE is a finding of `demi.replicated`. Each round runs `demi replay`, and then one attempt of the trace's
native export, with the same servers, clients, pace and faults. Both include the start of Python and of the
servers. The native run may recover where the recorded one fails, so compare the figures for each second of
the cluster's own time. CPU time is that of all processes. Wall time needs an idle machine.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

sys.path.append(str(Path(__file__).parents[1]))

from measuring import cpu_seconds_of_tree

from demi.trace.codec import load

POLL_SECONDS = 0.1
ATTEMPT = (
    "import pathlib, sys; from demi.export.native.run import _attempt;"
    " _attempt(pathlib.Path(sys.argv[1]), 'native', pace=1.0, number=0, has_faults=True)"
)


def measure(*arguments: str, exit_codes: tuple[int, ...] = (0,)) -> tuple[float, float]:
    """Run Python, and return the CPU seconds and the wall seconds."""
    began, cpu = time.monotonic(), 0.0
    with subprocess.Popen([sys.executable, *arguments], stdout=sys.stderr) as process:
        # Nobody inherits the time of the processes that end with their namespace, so it is sampled.
        while process.poll() is None:
            cpu = max(cpu, cpu_seconds_of_tree(process.pid))
            time.sleep(POLL_SECONDS)
    if process.returncode not in exit_codes:
        sys.exit(f"{' '.join(arguments)} has ended with the exit code {process.returncode}")
    return cpu, time.monotonic() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trace")
    parser.add_argument("--target")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    given = [options.trace, *(["--target", options.target] if options.target else [])]
    virtual = max(entry.time or 0 for entry in load(Path(options.trace)))
    runs: dict[str, list[tuple[float, float, float]]] = {"Under demi": [], "Native": []}
    with tempfile.TemporaryDirectory() as folder:
        measure("-m", "demi", "export", *given, "--to", "native", "-o", f"{folder}/native")
        for _ in range(options.rounds):
            runs["Under demi"].append(
                (virtual, *measure("-m", "demi", "replay", *given, exit_codes=(0, 1)))
            )
            cpu, wall = measure("-c", ATTEMPT, f"{folder}/native")
            runs["Native"].append((wall, cpu, wall))
    print("| Median | Cluster's s | CPU s | Wall s | CPU ms for each s | Wall ms for each s |")
    print("|---" * 6 + "|")
    for name, rows in runs.items():
        figures = [(own, cpu, wall, 1000 * cpu / own, 1000 * wall / own) for own, cpu, wall in rows]
        print("|", name, *(f"| {median(column):.1f}" for column in zip(*figures, strict=True)), "|")


if __name__ == "__main__":
    main()
