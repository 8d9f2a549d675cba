"""Measure what `demi test` loses without each tactic of holds.

    python benchmarks/libraries/hold_tactics.py [CASE | PROGRAM ...] [--seed 1] [--runs 150]

A case is one of `flaky.py`, and a program is a compiled test that is known to be flaky, such as a kernel of
GoKer. Each is searched with all tactics, and again without each one that ran before the failure was found.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from flaky import CASES, SOURCES, run_demi

from demi.fuzzer.plan import TACTICS_VARIABLE
from demi.fuzzer.recipe import HOLDING


def measure(name: str, options: argparse.Namespace) -> dict[str, int]:
    """Return the run that fails, or 0 if none does: under "" with all tactics, and else without one."""
    with tempfile.TemporaryDirectory() as folder:
        source = SOURCES / name if name in CASES else Path(name)
        shutil.copy(source, folder)
        build, command = (
            text.format(source.name).split() for text in CASES.get(name, ("", "./{}"))
        )
        if build:
            subprocess.run(build, cwd=folder, check=True)
        words = f"test --seed {options.seed} -j 1 -n {options.runs} --leaks all --max-time 30s --"
        runs, left_out = {}, [""]
        for tactic in left_out:
            shutil.rmtree(Path(folder, ".demi"), ignore_errors=True)
            os.environ[TACTICS_VARIABLE] = tactic and f"-{tactic}"
            answer = run_demi(folder, *words.split(), *command)
            runs[tactic] = answer.get("flaky", {}).get("run", 0)
            if not tactic and runs[tactic]:
                left_out += answer["summary"]["tactics"]
    return runs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=[*CASES])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--runs", type=int, default=150)
    options = parser.parse_args()
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    results = {}
    for name in options.names:
        results[name] = measure(name, options)
        print(name, results[name], flush=True)
    print(
        "| Tactic | Ran in | Lost without it | At least twice the runs without it |\n|---|---|---|---|"
    )
    for tactic in (tactic.name for tactic in HOLDING):
        pairs = {name: (runs[""], runs[tactic]) for name, runs in results.items() if tactic in runs}
        lost = [name for name, (_, without) in pairs.items() if not without]
        slower = [name for name, (before, without) in pairs.items() if without >= 2 * before]
        print(f"| {tactic} | {len(pairs)} | {', '.join(lost)} | {', '.join(slower)} |")


if __name__ == "__main__":
    main()
