"""Runs and seconds to the first violation, per bug and strategy, over many seeds: medians and worst.

    python benchmarks/models/find.py [--seeds 10] [--steps 150000] [--bug NAME ...] [--none RUNS]
                              [--strategy NAME ...] [--untuned] [--protocols] [--first-seed 0]
    python benchmarks/models/find.py --all [--seeds 3] [--steps 30000] [--beside PYTHON] [--strategy NAME ...]
                              [--targets PATTERN] [--first-seed 0]

A seed is a hunt of its own, with runs numbered from seed * 100,000.  "-" = not found in that budget, which
is counted in steps, so all figures but seconds are the same on every machine.  own: the target's strategy.
Steps per find are all steps of all hunts by how many found it, which is fair to those that did not.
They include the steps of the ordinary runs from which a hunt learns the shape of the target.
--untuned: without the weights of events that the target has for its bugs.
--protocols: the bugs of benchmarks/models/protocols, which are kept out of the tuning of strategies.
With exactly two strategies, the geometric mean of their ratio follows, over the bugs that both have found.
--all: each named bug of each target that comes with demi and runs in this process; only runs are shown.
--beside: the Python of an environment with another release of demi, whose figures stand beside these.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from importlib import import_module
from itertools import count

from protocols import TARGETS as PROTOCOLS
from rich.console import Console
from rich.table import Table

from demi.core.errors import TargetError
from demi.core.target import Target, as_target, configure
from demi.fuzzer.plan import FuzzPlan, matches
from demi.fuzzer.run import drain_events, one_run, search
from demi.scheduler.execute import Subject
from demi.targets.pysyncobj import TARGET as PYSYNCOBJ
from demi.targets.raft import TARGET as RAFT
from demi.targets.spark import TARGET as SPARK

OWN = "own"
STRATEGIES = (
    OWN,
    "mixed",
    "alternating",
    "swarm",
    "random",
    "srcdstfifo",
    "pct",
    "phases",
    "splits",
    "pos",
    "deviate",
)
TARGETS = {bug: target for target in (RAFT, PYSYNCOBJ, SPARK, *PROTOCOLS) for bug in target.bugs}
SEED_STRIDE = 100_000


@dataclass(frozen=True, slots=True)
class Hunts:
    """found of tried hunts, in `steps` steps; runs and seconds of those that found."""

    found: int
    tried: int
    steps: int
    runs: tuple[int, ...]
    seconds: tuple[float, ...]

    def cells(self) -> tuple[str, ...]:
        """found, steps per find, runs (median, worst), seconds (median, worst)."""
        score = f"{self.found}/{self.tried}"
        if not self.runs:
            return score, "-", "-", "-"
        return (
            score,
            f"{self.steps / self.found:,.0f}",
            f"{statistics.median(self.runs):,.0f} ({max(self.runs):,})",
            f"{statistics.median(self.seconds):.2f} ({max(self.seconds):.1f})",
        )


def hunts(bug: str, strategy: str, seeds: range, most: int, untuned: bool = False) -> Hunts:
    """Hunt one bug from several seeds, beginning no run after `most` steps of a hunt."""
    target = TARGETS[bug]
    config = configure(target, bug)
    profile = target.profile(config)
    if untuned:
        profile = replace(profile, weights={})
    name = profile.strategy if strategy == OWN else strategy
    steps = 0
    numbers: list[int] = []
    seconds: list[float] = []
    for seed in seeds:
        plan = FuzzPlan(
            profile,
            name,
            seed=seed * SEED_STRIDE,
            steps=profile.steps,
            wanted=target.bugs[bug].finds,
        )
        started = time.perf_counter()
        spent = 0
        with Subject(target, config) as subject:
            for number in count():
                outcome = one_run(subject, plan, number)
                spent += outcome.steps
                if matches(plan, outcome):
                    numbers.append(number + 1)
                    seconds.append(time.perf_counter() - started)
                    break
                if spent >= most:
                    break
        steps += spent + sum(shape.events for shape in plan.shapes.values())
    return Hunts(len(numbers), len(seeds), steps, tuple(numbers), tuple(seconds))


def nothing(runs: int) -> str:
    """The fixed node over many runs."""
    config = configure(RAFT, "none")
    profile = RAFT.profile(config)
    plan = FuzzPlan(profile, profile.strategy, seed=0, steps=profile.steps)
    started = time.perf_counter()
    result = drain_events(
        search(lambda: Subject(RAFT, config), plan, runs=runs, seconds=0, workers=2)
    )
    found = result.found[0].violation.fingerprint if result.found else "not found"
    return f"raft, no bug: {found} in {result.runs:,} runs, {time.perf_counter() - started:.0f} s"


def shipped() -> Iterator[Target]:
    """The targets that come with demi and whose packages are here."""
    listed = [sys.executable, "-m", "demi", "targets", "--json"]
    done = subprocess.run(listed, capture_output=True, text=True, check=True, env=_alone())
    for line in map(json.loads, done.stdout.splitlines()):
        if line["type"] == "target" and line["source"].startswith("demi.") and not line["needs"]:
            module, _, name = line["source"].partition(":")
            yield as_target(getattr(import_module(module), name))


def _alone() -> dict[str, str]:
    """The environment, for another demi than that of the current folder."""
    return {**{k: v for k, v in os.environ.items() if k != "PYTHONPATH"}, "PYTHONSAFEPATH": "1"}


def firsts(
    strategies: Sequence[str], seeds: range, most: int, pattern: str
) -> Iterator[tuple[str, list[int]]]:
    """(bug and strategy, in how many runs each hunt found it, 0 for not at all)."""
    for target in shipped():
        for bug in target.bugs.values() if re.fullmatch(pattern, target.name) else ():
            config = configure(target, bug.name)
            profile = target.profile(config)
            try:
                subject = Subject(target, config)
            except (
                TargetError
            ):  # A server that is not installed, which would not run in this process.
                continue
            how = subject.world.capabilities.how
            subject.world.close()
            if how != "in process":
                continue
            for strategy in strategies:
                name = profile.strategy if strategy == OWN else strategy
                numbers = []
                for seed in seeds:
                    plan = FuzzPlan(
                        profile,
                        name,
                        seed=seed * SEED_STRIDE,
                        steps=profile.steps,
                        wanted=bug.finds,
                    )
                    result = drain_events(
                        search(
                            lambda target=target, config=config: Subject(target, config),
                            plan,
                            runs=max(1, most // profile.steps),
                            seconds=0,
                        )
                    )
                    numbers.append(result.found[0].number + 1 if result.found else 0)
                yield f"{target.name} {bug.name} {strategy}", numbers


def beside(python: str, words: Sequence[str]) -> dict[str, list[int]]:
    """The same by another release."""
    given = [python, os.path.abspath(__file__), "--all", "--json", *words]
    # A safe path leaves out the script's own folder, from which it imports.
    environment = {**_alone(), "PYTHONPATH": os.path.dirname(os.path.abspath(__file__))}
    done = subprocess.run(given, capture_output=True, text=True, check=True, env=environment)
    return dict(map(json.loads, done.stdout.splitlines()))


def compare(options: argparse.Namespace, seeds: range) -> None:
    """Runs to the first violation of all bugs, beside another release's if there is one."""
    strategies = options.strategy or [OWN]
    mine = firsts(strategies, seeds, options.steps, options.targets)
    if options.json:
        for row in mine:
            print(json.dumps(row), flush=True)
        return
    words = [word for name in strategies for word in ("--strategy", name)]
    words += ["--seeds", str(options.seeds), "--steps", str(options.steps)]
    words += ["--targets", options.targets, "--first-seed", str(options.first_seed)]
    other = beside(options.beside, words) if options.beside else {}
    table = Table(title="runs to the first violation, -: none")
    for column in ("bug, strategy", "here", *(["beside"] if other else [])):
        table.add_column(column)
    for name, numbers in mine:
        shown = [numbers, *([other.get(name, [])] if other else [])]
        table.add_row(name, *(" ".join(str(one or "-") for one in row) for row in shown))
    Console(width=100).print(table)


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--steps", type=int, default=150_000, help="per hunt")
    parser.add_argument(
        "--bug", action="append", choices=list(TARGETS), help="default: those of raft, and 84"
    )
    parser.add_argument("--strategy", action="append", choices=STRATEGIES, help="default: all")
    parser.add_argument("--untuned", action="store_true")
    parser.add_argument("--protocols", action="store_true", help="the held-out bugs")
    parser.add_argument("--none", type=int, default=0, help="also: runs of the fixed node")
    parser.add_argument("--all", action="store_true", help="each bug of each target of demi")
    parser.add_argument("--targets", default=".*", help="with --all: a pattern for their names")
    parser.add_argument("--beside", default="", help="the Python of another release")
    parser.add_argument("--json", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    seeds = range(options.first_seed, options.first_seed + options.seeds)
    if options.all:
        compare(options, seeds)
        return
    table = Table(title=f"first violation, {options.seeds} seeds; median (worst)")
    for column in ("bug", "strategy", "found", "steps per find", "runs", "seconds"):
        table.add_column(column, justify="left" if column in ("bug", "strategy") else "right")
    strategies, ratios = options.strategy or STRATEGIES, []
    held_out = [bug for target in PROTOCOLS for bug in target.bugs] if options.protocols else []
    for bug in [*(options.bug or ()), *held_out] or [*RAFT.bugs, "84"]:
        costs = []
        for strategy in strategies:
            got = hunts(bug, strategy, seeds, options.steps, options.untuned)
            table.add_row(bug, strategy, *got.cells())
            costs += [got.steps / got.found] if got.found else []
        if len(costs) == len(strategies) == 2:
            ratios.append(costs[1] / costs[0])
    console = Console(width=80)
    console.print(table)
    if ratios:
        console.print(
            f"{strategies[1]} needs {statistics.geometric_mean(ratios):.1f} times the steps of"
            f" {strategies[0]} (geometric mean of {len(ratios)} bugs)"
        )
    if options.none:
        console.print(nothing(options.none))


if __name__ == "__main__":
    main()
