"""Minimize the same failing runs of real clusters with this release of demi and an earlier one.

    python benchmarks/findings/minimizer_cost.py FOLDER EARLIER_CHECKOUT "TARGET [OPTION ...]" ...
                                                 --seeds 81000 82000

The earlier release finds each run, since both can replay its traces. Each then minimizes that run with one
process, as `demi fuzz` does. The CPU time of demi and all programs is divided into reducing the faults,
testing the steps with the verification, and the variations that prepare `demi again`. Results stay in
FOLDER, and only missing ones are made; `--label` names another set of them for this release.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shlex
import subprocess
import sys
from collections import Counter
from itertools import product
from pathlib import Path
from statistics import median

sys.path.append(str(Path(__file__).parents[1]))

from causal_sequences import is_failure, list_originals, read_cpu_seconds
from measuring import adopt_orphans, cpu_seconds_of_tree

ROOT = Path(__file__).resolve().parents[2]
PARTS = "reducing", "steps", "variations"
PART_OF_STAGE = {"steps": "steps", "verify": "steps", "variations": "variations"}


def minimize_here(target: str, original: Path, label: str) -> None:
    """Minimize with the release that this process imports, and store what each part has cost."""
    from demi.engine.events import MinimizeProgress
    from demi.engine.loading.loader import load_target
    from demi.engine.loading.project import make_recorded_subject
    from demi.engine.loading.settings import Configuration
    from demi.engine.searching.minimize import minimize_trace
    from demi.minimizer.model import Budget
    from demi.scheduler.execute import as_recorded
    from demi.trace.codec import load

    adopt_orphans()
    seconds, part = Counter[str](), "reducing"

    def begin_part(name: str) -> None:
        nonlocal part
        seconds[part] += cpu_seconds_of_tree(os.getpid()) - seconds.total()
        part = name

    def listen(event: object) -> None:
        if isinstance(event, MinimizeProgress):
            begin_part(PART_OF_STAGE.get(event.stage, part))

    trace, path = load(original), original.parents[1] / f"{label}.min.jsonl"
    recorded = as_recorded(load_target(target, Configuration()).target, trace.header)
    with make_recorded_subject(recorded, trace, {}, str(original)) as subject:
        done = minimize_trace(
            subject, trace, path, Budget(), listen, records_others=False, tests_all_steps=False
        )
        begin_part("")
    row = {name: round(seconds[name]) for name in PARTS}
    row |= {"found": trace.externals, "left": done.report.trace.externals}
    row |= {"replays": done.report.replays}
    path.with_name(f"{label}.json").write_text(json.dumps(row), "utf-8")


def run_with(library: Path, folder: Path, *arguments: object) -> None:
    environment = {**os.environ, "PYTHONPATH": str(library.resolve())}
    with (folder / "output.txt").open("ab") as output:
        command = [sys.executable, *map(str, arguments)]
        subprocess.run(command, cwd=folder, env=environment, stdout=output, check=False)


def measure(search: str, seed: int, options: argparse.Namespace) -> list[dict[str, int]]:
    """Return the rows of the earlier release and of this one, or none if the search finds nothing."""
    target, *arguments = shlex.split(search)
    folder = options.folder.resolve() / re.sub(r"\W+", "-", f"{search} {seed}")[-100:]
    target = os.path.abspath(target) if os.path.isfile(target) else target
    if not folder.exists():
        folder.mkdir(parents=True)
        before = read_cpu_seconds()
        command = "fuzz", target, f"--seed={seed}", "-j1", "--no-minimize", *arguments
        run_with(options.earlier, folder, "-m", "demi", *command)
        print(f"{search} {seed}: found in {read_cpu_seconds() - before:.0f} s", file=sys.stderr)
    rows = []
    for original in [*filter(is_failure, list_originals(folder / "traces"))][:1]:
        for label, library in ("earlier", options.earlier), (options.label, ROOT):
            if not (file := folder / f"{label}.json").exists():
                run_with(library, folder, __file__, "--here", target, original, label)
            rows.append(json.loads(file.read_text("utf-8")))
    return rows


def main() -> None:
    if sys.argv[1:2] == ["--here"]:
        minimize_here(sys.argv[2], Path(sys.argv[3]), sys.argv[4])
        return
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("earlier", type=Path)
    parser.add_argument("searches", nargs="+", metavar="SEARCH", help="the arguments of demi fuzz")
    parser.add_argument("--seeds", type=int, nargs="+", default=[1])
    parser.add_argument("--label", default="this")
    options = parser.parse_args()
    adopt_orphans()
    columns = "found", "left", "replays", *PARTS
    print("| Search | Seed |", " | ".join(columns), "|\n" + "|---" * (2 + len(columns)) + "|")
    ratios: dict[str, list[float]] = {"Reducing": [], "All parts": []}
    for seed, search in product(options.seeds, options.searches):
        if not (rows := measure(search, seed, options)):
            print(f"| {search} | {seed} | Not found |")
            continue
        earlier, this = rows
        cells = (f"{earlier[name]}, {this[name]}" for name in columns)
        print(f"| {search} | {seed} |", " | ".join(cells), "|", flush=True)
        for name, parts in ("Reducing", PARTS[:1]), ("All parts", PARTS):
            ratios[name].append(sum(map(this.get, parts)) / max(1, sum(map(earlier.get, parts))))
    for name, values in ratios.items():
        print(f"{name}: {median(values or [0]):.2f} times the earlier CPU time, in the median")


if __name__ == "__main__":
    main()
