"""Searches over several processes and over a cluster: how much faster they are, and that the answer stays.

    python benchmarks/scale.py [speed] [classes] [killed] [cluster] [resumed] [findings] [releases]

Without words, all of them.  `speed` needs an idle machine, `cluster` the package distributed, and `releases`
an index of packages.  A row that does not hold ends the program with an error.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil

sys.path.insert(0, str(Path(__file__).parent.parent))  # the small programs are those of the tests

from demi.core.target import configure
from demi.dpor.bounds import Bounds
from demi.dpor.parallel import explore_parallel
from demi.dpor.state_stack import Setup
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import hunt_parallel
from demi.scheduler.execute import Subject
from demi.targets.raft import TARGET as RAFT
from tests.dpor.programs import raft, subject

REPEAT = 3  # the median counts
RUNS = 600
SEEDS = range(0, 1000, 100)
MOMENTS = range(1, 11)
HUNT = ("fuzz", "raft", "--bug", "none", "-n", "150", "--steps", "300", "--seed", "1")
EXPLORE = (
    "explore",
    "raft",
    "--bug",
    "none",
    "--set",
    "nodes=3",
    "--bound",
    "steps=9",
    "--bound",
    "timers=4",
    "--algorithm",
    "source",
)
RELEASES = ("--releases", "pysyncobj", "--between", "0.3.10..0.3.17")
WHERE_AND_WHEN = ("seconds", "why", "next")  # of an answer: what may differ


def speed() -> str:
    """Wall time of one process and of two."""
    config = configure(RAFT, "none")
    profile = RAFT.profile(config)
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps)
    answers, taken = [], []
    for workers in (1, 2):
        seconds = []
        for _ in range(REPEAT):
            began = time.perf_counter()
            result = hunt_parallel(
                lambda: Subject(RAFT, config), plan, runs=RUNS, seconds=0, workers=workers
            )
            seconds.append(time.perf_counter() - began)
            answers.append((result.runs, result.steps))
        taken.append(statistics.median(seconds))
    same(answers)
    return f"{RUNS} runs of raft: 2 processes are {taken[0] / taken[1]:.2f} times as fast as one"


def classes() -> str:
    """An exploration over 1, 2 and 4 processes."""
    answers = []
    for workers in (1, 2, 4):
        whole, _ = explore_parallel(
            lambda: subject(raft(3, 2), network="bag")[0],
            lambda one: Setup(one, subject(raft(3, 2), network="bag")[1], Bounds()),
            workers=workers,
            keep=0,
            collect=True,
        )
        answers.append((whole.executions, whole.ids))
    same(answers)
    return f"raft(3,2) over a bag: {answers[0][0]:,} classes with 1, 2 and 4 processes"


def killed() -> str:
    """A worker process is killed (signal 9) at one moment of each search."""
    with tempfile.TemporaryDirectory() as folder:
        for words in (HUNT, EXPLORE):
            quiet = answer(folder, *words, "-j", "2")
            for moment in MOMENTS:
                same([quiet, answer(folder, *words, "-j", "2", kill=child_after(moment))])
    return f"a worker killed at {len(MOMENTS)} moments of a hunt and of an exploration: the same answers"


def cluster() -> str:
    """Local processes and Dask; then a worker of Dask is killed at one moment of each hunt."""
    with tempfile.TemporaryDirectory() as folder, dask(folder) as address:
        for seed in SEEDS:
            words = ("fuzz", "raft", "--bug", "46", "--seed", str(seed), "-n", "60")
            same([answer(folder, *words, *on) for on in (("-j", "2"), ("--on", address))])
        quiet = answer(folder, *HUNT, "-j", "2")
        for moment in MOMENTS:
            kill = worker_after(address, moment)
            same([quiet, answer(folder, *HUNT, "--on", address, kill=kill)])
    return (
        f"local and Dask on {len(SEEDS)} seeds, and a worker of Dask killed at {len(MOMENTS)} moments:"
        " the same answers"
    )


def resumed() -> str:
    """A hunt that is killed, and goes on."""
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryDirectory() as other:
        words = ("fuzz", "raft", "--bug", "none", "--seed", "1", "-n", str(RUNS), "-j", "1")
        undisturbed = answer(other, *words)
        answer(folder, *words, kill=when_it_has_saved)
        began = time.perf_counter()
        same([undisturbed, answer(folder, *words, "--resume")])
    return f"a hunt killed and resumed (for {time.perf_counter() - began:.0f} s): the same answer"


def findings() -> str:
    """One bug, seen six times."""
    with tempfile.TemporaryDirectory() as folder:
        words = ("fuzz", "raft", "--bug", "46", "--seed", "1", "-n", "200", "--max-violations", "6")
        answer(folder, *words)
        known = demi(folder, "findings").communicate()[0].splitlines()[:-1]
    seen = sum(json.loads(line)["seen"] for line in known)
    assert seen == 6, known
    assert len(known) <= 2, known
    return f"{seen} sightings of raft-46: {len(known)} findings"


def releases() -> str:
    """The releases of pysyncobj that fail."""
    lines = []
    with tempfile.TemporaryDirectory() as folder:
        for issue in ("84", "166"):
            trace = Path(__file__).parents[1] / f"traces/pysyncobj/{issue}.min.jsonl"
            process = demi(folder, "bisect", str(trace), *RELEASES, json_lines=False)
            lines.append(
                f"#{issue}: {process.communicate()[0].splitlines()[-1].split(maxsplit=1)[1]}"
            )
    return "; ".join(lines)


# ---- commands, and what is done to them

Kill = Callable[[psutil.Popen], object]


def demi(folder: str, *words: str, json_lines: bool = True) -> psutil.Popen:
    """A command of demi in a folder."""
    options = ("--json",) if json_lines else ()
    return psutil.Popen(
        [sys.executable, "-m", "demi", *options, *words],
        cwd=folder,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[1])},
    )


def answer(folder: str, *words: str, kill: Kill | None = None) -> dict[str, Any]:
    """The summary of a command, without what depends on the time and the place."""
    process = demi(folder, *words)
    if kill is not None:
        kill(process)
    last = json.loads((process.communicate()[0].splitlines() or ["{}"])[-1])
    return {name: value for name, value in last.items() if name not in WHERE_AND_WHEN}


def when_it_has_saved(process: psutil.Popen) -> None:
    """Kill a hunt, which writes down every 5 s how far it is."""
    process.stdout.readline()  # it has begun
    time.sleep(12)
    process.kill()


def child_after(moment: int) -> Kill:
    """Kill a worker process of the command."""

    def kill(process: psutil.Popen) -> None:
        while process.poll() is None:
            for child in process.children()[:1]:
                time.sleep(0.04 * moment)
                with suppress(psutil.NoSuchProcess):
                    child.kill()
                return

    return kill


def worker_after(address: str, moment: int) -> Kill:
    """Kill a worker of the cluster once the command is at work."""
    from distributed import Client

    def kill(process: psutil.Popen) -> None:
        with Client(address, set_as_default=False) as client:
            while not any(client.processing().values()):
                assert process.poll() is None
            time.sleep(0.1 * moment)
            os.kill(sorted(client.run(os.getpid).values())[0], signal.SIGKILL)

    return kill


@contextmanager
def dask(folder: str) -> Iterator[str]:
    """A scheduler with a worker, and one that joins over TCP with another hash seed."""
    began = demi(folder, "cluster", "start", "-j", "1", "--port", "0")
    address = re.findall(r"tcp://[\d.:]+", began.stdout.readline())[0]
    os.environ["PYTHONHASHSEED"] = "2"
    joined = demi(folder, "cluster", "worker", address, "-j", "1")
    del os.environ["PYTHONHASHSEED"]
    from distributed import Client

    with Client(address, set_as_default=False) as client:
        client.wait_for_workers(2)
    yield address
    for process in (joined, began):
        process.send_signal(signal.SIGINT)
        process.wait()


def same(answers: list[Any]) -> None:
    """Ends the program unless all are equal."""
    assert all(one == answers[0] for one in answers), answers


ROWS = {row.__name__: row for row in (speed, classes, killed, cluster, resumed, findings, releases)}


def main() -> None:
    """Print a line for each row."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", choices=[[], *ROWS], metavar="ROW")
    for name in parser.parse_args().rows or ROWS:
        print(f"{name:10}{ROWS[name]()}", flush=True)


if __name__ == "__main__":
    main()
