"""Measure what fault points cost, in CPU seconds of demi and the programs.

    python benchmarks/clusters/fault_points.py share examples/jetstream.py --runs 64
    python benchmarks/clusters/fault_points.py trials examples/etcd_cluster.py --runs 20

`share` makes the runs of `demi fuzz TARGET --each`, and says which part of its time the points have taken.
The other runs are those of a search without points, so that is also the part by which their failures get
rarer. `trials` makes the survey and the first trials of `demi explore`, or all with `--runs 0`.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from statistics import mean, median

sys.path.append(str(Path(__file__).parents[1]))

from measuring import load

from demi.core.target import configure
from demi.engine.clusters.point_share import make_share
from demi.engine.prepare import HuntJob
from demi.fuzzer.clusters.points.selection import list_trials
from demi.fuzzer.clusters.points.trial import SurveyTask, TrialTask, perform
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import drain_events, search
from demi.scheduler.execute import Subject


def read_seconds() -> float:
    """Return the CPU time of this process and its descendants. Those of checkpoints are still alive."""
    rows = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, IndexError):
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            rows[int(pid)] = int(fields[1]), sum(map(int, fields[11:15]))

    def is_own(pid: int) -> bool:
        return pid == os.getpid() or (pid in rows and is_own(rows[pid][0]))

    return sum(ticks for pid, (_, ticks) in rows.items() if is_own(pid)) / os.sysconf("SC_CLK_TCK")


def measure_share(subject: Subject, runs: int, seed: int) -> None:
    target, config = subject.target, subject.config
    plan = make_plan(target, config, (), "", 3, 0, seed=seed, each=True)
    share = make_share(HuntJob(subject, plan, runs, 0, runs, 1))
    seconds = Counter[str]()

    def perform_timed(own: Subject, task: SurveyTask | TrialTask) -> object:
        began, answer = read_seconds(), perform(own, task)
        seconds["surveys" if isinstance(task, SurveyTask) else "trials"] += read_seconds() - began
        return answer

    share.relay.function = perform_timed
    began = read_seconds()
    result = drain_events(
        search(lambda: Subject(target, config), plan, runs=runs, seconds=0, keep=runs, share=share)
    )
    whole = read_seconds() - began
    print(f"{result.runs} runs in {whole:.0f} s, with {result.others}; {result.share}")
    print(f"surveys {seconds['surveys']:.1f} s, trials {seconds['trials']:.1f} s")
    counted = result.share.spent / (result.share.spent + result.work)
    print(f"points: {seconds.total() / whole:.0%} of the time, and {counted:.0%} by demi's count")


def measure_trials(subject: Subject, runs: int, seed: int) -> None:
    began, survey = read_seconds(), perform(subject, SurveyTask(seed))
    trials, costs = list_trials(survey), []
    print(f"survey: {read_seconds() - began:.1f} s, {len(trials)} trials", flush=True)
    for trial in trials[: runs or None]:
        began, result = read_seconds(), perform(subject, TrialTask(seed, survey.injections, trial))
        costs.append(read_seconds() - began)
        verdict = result.violation.fingerprint if result.violation else result.flaw
        print(f"{costs[-1]:6.2f} s  step {trial.step:6}  {trial}  {verdict}", flush=True)
    print(f"median {median(costs):.2f} s, mean {mean(costs):.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("what", choices=["share", "trials"])
    parser.add_argument("target")
    parser.add_argument("--runs", type=int, default=64)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    target = load(options.target)
    with Subject(target, configure(target)) as subject:
        measure = measure_share if options.what == "share" else measure_trials
        measure(subject, options.runs, options.seed)


if __name__ == "__main__":
    main()
