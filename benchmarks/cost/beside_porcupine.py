"""Time `demi check-history` and Porcupine on the same long histories.

    python benchmarks/cost/beside_porcupine.py [--porcupine PROGRAM] [--demi PROGRAM] [--kind set] [--cap 10]

Each cell is one whole process, which reads a file of JSON Lines: its CPU seconds, its peak memory and its
verdict. A process is ended at the cap, or at 4 GB. A program that has not decided a history is not given the
longer ones of its row. An empty PROGRAM leaves that side out.

Porcupine is a library, so it needs a program that takes the file's name and prints `true` or `false`. Ours
drops failed operations and reads without a result, lets the other operations with an unknown outcome return
after all others, and calls `CheckOperations`. Its models have a `Hash`, and keep a set as a string of bits.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import subprocess
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from itertools import product
from pathlib import Path

from histories import FUNCTIONS, draw_events, spoil_late_read

BYTES_MAX = 4 << 30
VERDICTS = {
    "true": "right",
    "false": "wrong",
    "linearizable:": "right",
    "not linearizable": "wrong",
}


def write_history(
    path: Path, kind: str, size: int, clients: int, unknown: float, truth: str
) -> None:
    events = draw_events(kind, size, clients, unknown)
    if truth == "wrong":
        spoil_late_read(kind, events)
    path.write_text("".join(json.dumps(event) + "\n" for event in events))


def measure(command: list[str], cap: int) -> tuple[str, float, int]:
    """Return a command's verdict, or "none", with its CPU seconds and megabytes."""
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as process:
        resource.prlimit(process.pid, resource.RLIMIT_CPU, (cap, cap))
        resource.prlimit(process.pid, resource.RLIMIT_DATA, (BYTES_MAX, BYTES_MAX))
        output = process.stdout.read()
        usage = os.wait4(process.pid, 0)[2]
    verdict = next((VERDICTS[words] for words in VERDICTS if words in output), "none")
    return verdict, usage.ru_utime + usage.ru_stime, usage.ru_maxrss >> 10


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--porcupine", default="")
    parser.add_argument("--demi", default=str(Path(sys.executable).with_name("demi")))
    parser.add_argument("--kind", action="append", choices=FUNCTIONS)
    parser.add_argument("--sizes", type=int, nargs="+", default=[1_000, 10_000, 100_000])
    parser.add_argument("--cap", type=int, default=10)
    options = parser.parse_args()
    commands = {"demi": [options.demi, "check-history"], "Porcupine": [options.porcupine]}
    rows = product(options.kind or FUNCTIONS, (5, 30), (0, 0.05), ("right", "wrong"))
    # A child starts with its parent's peak memory, so another process draws the histories.
    with tempfile.TemporaryDirectory() as folder, ProcessPoolExecutor(1) as pool:
        path = Path(folder, "history.jsonl")
        for kind, clients, unknown, truth in rows:
            running = {name: command for name, command in commands.items() if command[0]}
            for size in options.sizes:
                if running:
                    pool.submit(write_history, path, kind, size, clients, unknown, truth).result()
                for name, command in [*running.items()]:
                    verdict, seconds, megabytes = measure([*command, str(path)], options.cap)
                    print(
                        f"{kind:13} {clients:2} clients {unknown:3.0%} unknown {truth} {size:7,}"
                        f"  {name:9} {verdict:5} {seconds:5.2f} s {megabytes:5} MB",
                        flush=True,
                    )
                    if verdict == "none":
                        del running[name]
                    elif verdict != truth:
                        sys.exit(f"{name} has given the wrong verdict")


if __name__ == "__main__":
    main()
