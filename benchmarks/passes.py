"""Measure which passes of the default minimizer pipeline still change a result.

    python benchmarks/passes.py [--seeds 2] [--without PASS ...]

The originals are the shipped traces and fresh findings of the ready targets. Each is minimized once, and the
table counts the originals in which a pass made the run smaller. That alone does not show that a pass is
needed, since a later one might have done the same. So each original is minimized again without every pass
that helped in it, and the table counts the results that then end up larger or smaller. `--without` leaves
out several passes together, on all originals.
"""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import demi
from demi.core.target import configure, configure_recorded
from demi.engine.loader import load_target
from demi.engine.settings import read_configuration
from demi.minimizer.driver import minimize
from demi.minimizer.model import Budget
from demi.minimizer.pipelines.default import DEFAULT
from demi.scheduler.execute import Subject
from demi.trace.codec import load
from demi.trace.model import Trace

ROOT = Path(__file__).parent.parent
FRESH_TARGETS = ("raft", "spark", "w0", "pysyncobj", "shop", "aiohttp_shop", "websockets_chat")
EXAMPLES = ("lock", "register", "counter", "bank", "http_counter")
FIRST_FRESH_SEED = 7_000_000


def target_named(name: str) -> demi.Target:
    """Return a ready target, or the target of an example file."""
    return load_target(name, read_configuration(ROOT)).target


def originals(seeds: int, shipped: bool) -> Iterator[tuple[str, Subject, Trace]]:
    """Yield the name, the system and the trace of each failing run that the default pipeline minimizes."""
    for file in sorted((ROOT / "traces").glob("*/*.jsonl.gz")) if shipped else ():
        trace = load(file)
        if ".min." not in file.name:
            target = target_named(trace.header.target)
            subject = Subject(target, configure_recorded(target, trace.header.config))
            yield f"{file.parent.name}/{file.name.partition('.')[0]}", subject, trace
    for name in (*FRESH_TARGETS, *(str(ROOT / "examples" / f"{name}.py") for name in EXAMPLES)):
        target = target_named(name)
        for bug in target.bugs or [None]:
            for index in range(1, seeds + 1):
                hunt = demi.fuzz(
                    target, bug=bug, seed=FIRST_FRESH_SEED * index, runs=300, minimize=False
                )
                for found in hunt.violations[:1]:
                    subject = Subject(target, configure(target, bug))
                    yield f"{target.name} {bug or ''} #{index}", subject, found.run.trace


def measure(subject: Subject, trace: Trace, without: Collection[str]) -> tuple[int, int, set[str]]:
    """Minimize without some passes. Return the events left, the replays and the passes that helped."""
    rounds = {name: work for name, work in DEFAULT.rounds.items() if name not in without}
    sizes: list[tuple[str, tuple[int, int]]] = []

    def watched(name: str, work):
        def run(problem, best):
            sizes.append((name, problem.best.size))
            return work(problem, best)

        return run

    pipeline = replace(
        DEFAULT,
        rounds={name: watched(name, work) for name, work in rounds.items()},
        last={name: watched("", work) for name, work in DEFAULT.last.items()},
    )
    report = minimize(subject, trace, pipeline=pipeline, budget=Budget())
    helped = {name for (name, size), (_, later) in pairwise(sizes) if later < size}
    return len(report.trace), report.replays, helped - {""}


def main() -> None:
    """Print one line for each original, and the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=2, help="fresh originals for each bug")
    parser.add_argument("--without", nargs="*", choices=list(DEFAULT.rounds), default=[])
    parser.add_argument("--fresh", action="store_true", help="leave out the shipped traces")
    parser.add_argument("--keep", nargs="*", default=[], help="passes that are never left out")
    options = parser.parse_args()
    helped_in, larger, smaller, more_replays = (Counter[str]() for _ in range(4))
    for name, subject, trace in originals(options.seeds, not options.fresh):
        with subject:
            if subject.target.pipeline_of(subject.config) not in ("default", "events"):
                continue
            try:
                events, replays, helped = measure(subject, trace, ())
            except demi.DivergenceError:  # recorded with another version of a library
                continue
            helped_in.update(helped)
            line = (
                f"{name}: {len(trace)} -> {events} in {replays} replays; {' '.join(sorted(helped))}"
            )
            singles = [[name] for name in sorted(helped - set(options.keep))]
            for without in [options.without] if options.without else singles:
                left, spent, _ = measure(subject, trace, without)
                key = " ".join(without)
                larger[key] += left > events
                smaller[key] += left < events
                more_replays[key] += spent - replays
                line += f" | without {key}: {left} in {spent}"
            print(line, flush=True)
    print("\n| pass | helped in | larger without | smaller without | more replays without |")
    print("|---|---|---|---|---|")
    for key in [" ".join(options.without)] if options.without else DEFAULT.rounds:
        print(
            f"| {key} | {helped_in[key]} | {larger[key]} | {smaller[key]} | {more_replays[key]} |"
        )


if __name__ == "__main__":
    main()
