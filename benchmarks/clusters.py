"""What a run of a real cluster costs, in this version of demi and another one, measured in alternation.

    python benchmarks/clusters.py OTHER_PYTHON [TARGET ...] [--rounds 3] [--runs 2] [--seed 1]
    python benchmarks/clusters.py --hashes 20 [TARGET ...]

OTHER_PYTHON is the interpreter of an environment in which the other version is installed. Each round makes
the first runs of `demi fuzz TARGET` with both versions, from a seed of its own. Two versions may take other
schedules for one seed, so compare the figures for each virtual second and each event.

`--hashes N` makes N runs with and without the fast paths (`DEMI_MACHINE_CODE=0`), and compares their events.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import resource
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

TARGETS = "hashicorp_raft", "etcd_kv", "nats_cluster"
Figures = Counter[str]
COLUMNS = {
    "events": lambda sums: f"{sums['events']:.0f}",
    "CPU s": lambda sums: f"{sums['cpu']:.1f}",
    "ms/virtual s": lambda sums: f"{1000 * sums['cpu'] / sums['seconds']:.1f}",
    "ms/event": lambda sums: f"{1000 * sums['cpu'] / sums['events']:.2f}",
    "stops/event": lambda sums: f"{sums['stops'] / sums['events']:.1f}",
    "CPU/own user": lambda sums: f"{sums['cpu'] / sums['own user']:.1f}",
}


def read_usage() -> Figures:
    """Return what this process and the programs that have ended have used so far."""
    demi, programs = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    cpu = demi.ru_utime + demi.ru_stime + programs.ru_utime + programs.ru_stime
    # A traced thread gives up its core only to stop for the tracer.
    return Counter({"cpu": cpu, "own user": programs.ru_utime, "stops": programs.ru_nvcsw})


def measure(name: str, seed: int, runs: int) -> tuple[Figures, list[str]]:
    """Make runs of a search with the demi of this interpreter; return their costs and their hashes."""
    from demi.core.target import configure
    from demi.engine.loader import load_target
    from demi.engine.settings import read_configuration
    from demi.fuzzer.plan import make_plan
    from demi.fuzzer.run import hunt
    from demi.interpose.processes.world import ProcessWorld
    from demi.scheduler.execute import Subject

    sums, digest, hashes, take = Counter[str](), hashlib.sha256(), [], ProcessWorld._take

    def counted(world: ProcessWorld, event: Any) -> Any:
        before = world.now
        step = take(world, event)
        sums["events"] += 1
        sums["seconds"] += world.now - before
        if "HASH" in os.environ:
            sent = [world.packet(one).data for one in step.sent if one in world.links.flight]
            digest.update(repr((event, sent, step.log, world.now)).encode())
        return step

    ProcessWorld._take = counted
    target = load_target(name, read_configuration(Path.cwd())).target
    config = configure(target)
    plan = make_plan(target, config, (), "", 3, 0, seed=seed)
    with Subject(target, config) as subject:
        before = read_usage()
        for _ in hunt(subject, plan, range(runs)):
            hashes.append(digest.hexdigest()[:12])
    sums.update(read_usage() - before)
    return sums, hashes


def measure_with(python: str, name: str, seed: int, runs: int, variables: Mapping[str, str]) -> Any:
    """Call `measure` in a new process of an interpreter."""
    command = [python, __file__, "--measure", name, "--seed", str(seed), "--runs", str(runs)]
    done = subprocess.run(
        command, env={**os.environ, **variables}, stdout=subprocess.PIPE, check=True
    )
    return json.loads(done.stdout)


def compare_costs(other: str, names: list[str], options: argparse.Namespace) -> None:
    print(f"{'':22}" + "".join(f"{title:>14}" for title in COLUMNS))
    for name in names:
        sums = {"other": Counter[str](), "this": Counter[str]()}
        for number in range(options.rounds):
            seed = options.seed + 1000 * number
            for version, python in (("other", other), ("this", sys.executable)):
                sums[version].update(measure_with(python, name, seed, options.runs, {})[0])
        for version, figures in sums.items():
            cells = "".join(f"{cell(figures):>14}" for cell in COLUMNS.values())
            print(f"{name:16}{version:6}{cells}", flush=True)


def compare_hashes(names: list[str], seed: int, runs: int) -> bool:
    are_equal = True
    for name in names:
        fast, slow = (
            measure_with(sys.executable, name, seed, runs, {"HASH": "", "DEMI_MACHINE_CODE": on})[1]
            for on in "10"
        )
        equal = sum(one == other for one, other in zip(fast, slow, strict=True))
        print(
            f"{name}: {equal} of {runs} runs are equal with and without the fast paths", flush=True
        )
        are_equal &= equal == runs
    return are_equal


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", metavar="OTHER_PYTHON TARGET")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--runs", type=int, default=2, help="in each round")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--hashes", type=int, metavar="N")
    parser.add_argument("--measure", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.measure:
        print(json.dumps(measure(options.measure, options.seed, options.runs)))
    elif options.hashes:
        sys.exit(not compare_hashes(options.words or [*TARGETS], options.seed, options.hashes))
    elif options.words:
        compare_costs(options.words[0], options.words[1:] or [*TARGETS], options)
    else:
        parser.error("name the other version's interpreter, or pass --hashes")


if __name__ == "__main__":
    main()
