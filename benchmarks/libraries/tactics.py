"""Measure what each tactic finds, and what is lost without it.

    python benchmarks/libraries/tactics.py [NAME ...] [--seeds 4] [--seconds 8] [--packages DIR] [--save FILE]
    python benchmarks/libraries/tactics.py --load FILE

The bugs are those of `reported_bugs.py`, `client_bugs.py`, `beside_frontrun.py` and the targets that come
with demi, as far as what they need is installed. Each gets `--seconds` of CPU time, divided among searches
from several seeds, which do not stop at a find. Runs are independent of each other, so a search without a
tactic is the same search with that tactic's runs left out, and one measurement gives the figures of all.

Real clusters get `CLUSTER_FACTOR` times as long. Their runs in episodes count as `random_episodes` or
`plain_script`. "Share of runs" is what a tactic takes from the others, where it applies.

"finds" counts the bugs that a run with the tactic has shown. "only" names those that no run without it has
shown, and "best" those for which its runs have at least twice the rate of the others, in three finds or more.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).parents[1] / "models"))

import beside_frontrun
import client_bugs
import reported_bugs
from find import SEED_STRIDE, shipped

from demi.core.errors import ContractError
from demi.engine.loading.project import Project
from demi.engine.loading.settings import Settings
from demi.engine.prepare import ViolationFilter, prepare_hunt
from demi.fuzzer.clusters.run_kinds import KINDS
from demi.fuzzer.instrumentation import drawn
from demi.fuzzer.plan import matches
from demi.fuzzer.recipe_run import execute_recipe
from demi.fuzzer.survey import prepare_run
from demi.fuzzer.tactics import TACTICS

UNPREPARED = 'import demi\ntarget = demi.programs("race", {"app": "scenario.py:main"})\n'
Runs = list[tuple[list[str], bool]]
"""The tactics of each run, and whether it showed the bug."""


class Case(NamedTuple):
    """One bug, and how to search for it."""

    name: str
    target: str
    bug: str = ""
    expect: str = ""
    requirements: str = ""


JETSTREAM = Path(__file__).resolve().parents[2] / "examples" / "jetstream.py"
CLUSTERS = (
    Case("jetstream", str(JETSTREAM), expect="nothing_lost"),
    *(
        Case(f"hashicorp_raft:{invariant}", "hashicorp_raft", expect=invariant)
        for invariant in ("agreement", "commits", "catches_up")
    ),
)
CLUSTER_FACTOR = 15


def cases(folder: Path, packages: Path) -> Iterator[Case]:
    """Yield all bugs. The targets that have to be written go into a folder."""
    for name, releases in reported_bugs.REPORTS.items():
        path = str(reported_bugs.TARGETS / f"{name}.py")
        yield Case(name, path, "", releases.symptom, releases.affected)
    for name, scenario in beside_frontrun.SCENARIOS.items():
        (folder / name).mkdir()
        (folder / name / "scenario.py").write_text(scenario + beside_frontrun.MAIN)
        (folder / name / "target.py").write_text(UNPREPARED)
        yield Case(name, str(folder / name / "target.py"), "", "crash", beside_frontrun.PACKAGES)
    for name, report in client_bugs.ALL_REPORTS.items():
        own, _, _ = client_bugs.prepare(name, report.affected, packages.resolve())
        yield Case(name, str(own / "target.py"))
    for target in shipped():
        yield from (Case(f"{target.name}:{bug}", target.name, bug) for bug in target.bugs)
    yield from CLUSTERS


def measure(case: Case, seeds: int, seconds: float) -> Runs:
    """Make runs of several searches in turn, until the CPU time is used up. Starts and surveys are free."""
    project, runs = Project(), []
    wanted = ViolationFilter(case.expect)
    prepared = prepare_hunt(
        project, project.load(case.target), Settings(seed=1), bug=case.bug, wanted=wanted
    )
    numbers = (number + seed * SEED_STRIDE for number in count() for seed in range(seeds))
    with prepared.subject as subject:
        left = seconds * CLUSTER_FACTOR if case in CLUSTERS else seconds
        while left > 0:
            with drawn(subject, prepared.plan, number := next(numbers)) as (own, plan):
                recipe, terrain = prepare_run(own, plan, number)
                began = cpu_seconds()
                try:
                    is_found = matches(plan, execute_recipe(own, recipe, terrain))
                except ContractError:
                    continue
                finally:
                    left -= cpu_seconds() - began
                tactics = [recipe.variant, recipe.disturbance.tactic.name, *recipe.tactics]
                tactics = recipe.tactics if recipe.cluster else tactics
            runs.append((tactics, is_found))
    return runs


def cpu_seconds() -> float:
    """Return the CPU time of this process and of the programs that it runs."""
    return max(reported_bugs.cpu_seconds_of_tree(os.getpid()), time.process_time())


def measure_apart(case: Case, options: argparse.Namespace) -> Runs:
    """Measure a bug in a process of its own, which has its packages. Return no runs if that fails."""
    environment = {**os.environ}
    if case.requirements:
        libraries = reported_bugs.install(case.requirements, options.packages.resolve())
        environment["PYTHONPATH"] = str(libraries)
    command = [sys.executable, os.path.abspath(__file__), "--case", json.dumps(case)]
    command += ["--seeds", str(options.seeds), "--seconds", str(options.seconds)]
    with tempfile.TemporaryDirectory() as folder:
        done = subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, check=False
        )
    if done.returncode:
        print(f"{case.name}: left out: {done.stderr.strip().splitlines()[-1:]}", flush=True)
        return []
    runs: Runs = json.loads(done.stdout.splitlines()[-1])
    print(f"{case.name}: {sum(found for _, found in runs)} of {len(runs)} runs", flush=True)
    return runs


def print_table(results: dict[str, Runs]) -> None:
    """Print one row for each tactic."""
    print("| Tactic | Applies to | Share of runs | Finds | Only | Best |\n" + "|---" * 6 + "|")
    for tactic in (*TACTICS, *KINDS):
        shares = []
        applies, finds, only, best = 0, 0, [], []
        for name, runs in results.items():
            with_it = [found for tactics, found in runs if tactic in tactics]
            without = [found for tactics, found in runs if tactic not in tactics]
            if not (with_it and without):
                continue
            applies, finds = applies + 1, finds + any(with_it)
            shares.append(len(with_it) / len(runs))
            if any(with_it) and not any(without):
                only.append(f"{name} ({sum(with_it)})")
            elif sum(with_it) >= 3 and sum(with_it) * len(without) >= 2 * sum(without) * len(
                with_it
            ):
                best.append(name)
        share = f"{sum(shares) / len(shares):.0%}" if shares else ""
        print(
            f"| {tactic} | {applies} | {share} | {finds} | {', '.join(only)} | {', '.join(best)} |"
        )
    missed = [
        name for name, runs in results.items() if runs and not any(found for _, found in runs)
    ]
    print(f"\nNot found by any run: {', '.join(missed) or 'none'}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="bugs or targets; default: all")
    parser.add_argument("--seeds", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=8, help="of CPU time for each bug")
    parser.add_argument("--packages", type=Path, default=Path.home() / ".cache" / "demi-reports")
    parser.add_argument("--save", type=Path, help="append the runs of each bug to this file")
    parser.add_argument("--load", type=Path, help="print the table of such a file")
    parser.add_argument("--case", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.case:
        print(json.dumps(measure(Case(*json.loads(options.case)), options.seeds, options.seconds)))
        return
    if options.load:
        print_table(dict(map(json.loads, options.load.read_text().splitlines())))
        return
    results = {}
    with tempfile.TemporaryDirectory() as folder:
        for case in cases(Path(folder), options.packages):
            if not options.names or {case.name, case.target} & {*options.names}:
                results[case.name] = measure_apart(case, options)
                if options.save:
                    with options.save.open("a") as file:
                        print(json.dumps([case.name, results[case.name]]), file=file)
    print_table(results)


if __name__ == "__main__":
    main()
