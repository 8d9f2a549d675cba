"""Search HashiCorp's Raft library until three different violations are found, and minimize them.

    python benchmarks/clusters/hashicorp_raft.py SEED... [--minutes 60] [--minimize] [--out DIR]

The runs are those of `demi fuzz hashicorp_raft --each --seed SEED`. That command makes all its runs,
whereas this one stops at the third kind of violation and prints the CPU time of each find, including
that of the members. Run i uses the seed SEED + i, so seeds should lie some thousands apart.
"""

from __future__ import annotations

import argparse
import itertools
import resource
from collections import Counter
from pathlib import Path

import demi
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject
from demi.targets.hashicorp_raft import target
from demi.trace.codec import save
from demi.trace.model import Trace

WANTED = {"agreement", "catches_up", "commits"}
"""The properties of the target. Each of the three published bugs violates one of them."""
REPLAYS = 20


def read_cpu_minutes() -> float:
    """Return the CPU time of this process and of the programs that have ended."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages) / 60


def search(seed: int, minutes: float, out: Path) -> list[Trace]:
    """Return the first trace of each fingerprint, after all properties or all minutes are used up."""
    plan, began = make_plan(target.target, {}, (), "", 3, 0, seed=seed), read_cpu_minutes()
    counts, violated, traces = Counter[str](), set[str](), []
    with Subject(target.target, {}) as subject:
        for number in itertools.count():
            outcome = one_run(subject, plan, number)
            spent = read_cpu_minutes() - began
            if violation := outcome.violation:
                violated.add(violation.invariant)
                counts[name := violation.fingerprint] += 1
                if counts[name] == 1:
                    print(f"seed {seed}: {name} in run {number + 1}, after {spent:.1f} CPU minutes")
                    traces.append(record_run(subject, plan, number))
                    save(traces[-1], out / f"{seed}-{name.replace('/', '-')}.jsonl")
            if violated >= WANTED or spent >= minutes:
                print(f"seed {seed}: {number + 1} runs in {spent:.1f} CPU minutes: {dict(counts)}")
                break
    return traces


def minimize(trace: Trace) -> None:
    """Minimize a trace, replay the result, and print both figures."""
    began = read_cpu_minutes()
    found = demi.minimize(trace)
    spent = read_cpu_minutes() - began
    before, after = (
        sum(entry.is_external for entry in run.trace) for run in (found.run, found.best)
    )
    same = sum(not demi.replay(found.best).divergence for _ in range(REPLAYS))
    print(
        f"  {before} -> {after} inputs and faults in {spent:.1f} CPU minutes; {same} of {REPLAYS} replays"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=int, nargs="+")
    parser.add_argument("--minutes", type=float, default=60, help="the CPU minutes for each seed")
    parser.add_argument("--minimize", action="store_true", help="minimize and replay each finding")
    parser.add_argument("--out", type=Path, default=Path("build"), help="the folder for traces")
    options = parser.parse_args()
    options.out.mkdir(parents=True, exist_ok=True)
    for seed in options.seeds:
        traces = search(seed, options.minutes, options.out)
        for trace in traces if options.minimize else ():
            minimize(trace)


if __name__ == "__main__":
    main()
