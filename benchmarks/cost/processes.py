"""What a run of a search costs for intercepted processes, with checkpoints and from a cold start.

    python benchmarks/cost/processes.py [SYSTEM ...] [--seeds 20] [--cold 20] [-j 2] [--json]
                                   [--beside PYTHON] [--runs N]

Each system makes the runs that `demi fuzz` would make for some seeds: first with checkpoints, in `-j`
workers, and then the first `--cold` of them from a cold start. A hash of all events, bytes, log lines and
times must be equal in both ways, or the exit code is 1. Times are CPU seconds of demi and the programs
together. Systems that are not installed are left out. `DEMI_MACHINE_CODE=0` measures without that shortcut.

A program that restarts after a crash pays for its start in a branch, too, so the runs without a restart
are also listed apart. `--beside` repeats the measurement with the Python of another installation of demi
that has checkpoints. `--runs` instead shows what demi holds after that many branches, to reveal leaks.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from hashlib import sha256
from typing import Any, NamedTuple

import psutil
from rich.console import Console
from rich.table import Table

import demi
from demi.core.branching import starting_cold
from demi.core.errors import TargetError
from demi.core.events import Event, Kind
from demi.core.target import Target, configure
from demi.core.world import Step, World, now_of
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import one_run
from demi.fuzzer.survey import shape_of
from demi.fuzzer.warm_up import start_of
from demi.interpose.notices import take_notices
from demi.interpose.processes.checkpoints import frozen
from demi.interpose.processes.kernel import process
from demi.interpose.processes.tracer import ptrace
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Workers
from demi.servers.installed import require_program
from demi.targets import apache_spark, etcd, patroni, rabbitmq

UVICORN = """
async def app(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
        await send({"type": "http.response.body", "body": b"ok"})
"""
JAVA = """
import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;

public class Counter {
    public static void main(String[] arguments) throws Exception {
        var count = new AtomicInteger();
        var server = HttpServer.create(new InetSocketAddress(8000), 0);
        server.createContext("/", exchange -> {
            byte[] body = String.valueOf(count.incrementAndGet()).getBytes();
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
            exchange.close();
        });
        server.setExecutor(Executors.newFixedThreadPool(4));
        server.start();
    }
}
"""


def service(name: str, server: demi.Server) -> Target:
    """Return a target in which two clients send four requests to a web service."""
    nodes = {"server": server, "c1": None, "c2": None}
    builder = demi.processes(name, nodes, items=(4, 4), steps=80)

    @builder.input("c1", "c2")
    def get() -> str:
        return "curl -s http://{server}:8000/"

    return builder.target


def uvicorn_service() -> Target:
    command = [sys.executable, "-m", "uvicorn", "--host", "{server}", "hello:app"]
    return service("uvicorn", demi.Server(command, files={"hello.py": UVICORN}))


def jvm_service() -> Target:
    """Return a service that the JVM compiles from its source, with the JIT and no options."""
    command = [require_program("java"), "Counter.java"]
    return service("jvm", demi.Server(command, files={"Counter.java": JAVA}))


SYSTEMS: dict[str, Callable[[], Target]] = {
    "uvicorn": uvicorn_service,
    "jvm": jvm_service,
    "etcd": lambda: etcd.target.target,
    "patroni": lambda: patroni.target.target,
    "rabbitmq": lambda: rabbitmq.target.target,
    "spark": lambda: apache_spark.target,
}


class CpuMeter:
    """Adds up the CPU time of this process and of those that it traces.

    `getrusage` would miss restored processes, which are not children of this one.
    """

    def __init__(self) -> None:
        self._ended = 0.0
        process.reap = frozen.reap = self._reap  # type: ignore[attr-defined,assignment]

    def _reap(self, tid: int) -> None:
        with suppress(OSError):  # Only the first thread of a process has its clock.
            os.waitid(os.P_PID, tid, os.WEXITED | os.WSTOPPED | os.WNOWAIT | ptrace.WALL)
            self._ended += time.clock_gettime(~tid << 3 | 2)
        ptrace.reap(tid)

    def read(self, world: Any) -> float:
        """End the programs of a world's run, and return the seconds so far."""
        world.kernel.reset(0)
        return time.process_time() + self._ended


class RunHash:
    """An observer that hashes a run."""

    def __init__(self, world: World) -> None:
        self._world, self.hash, self.has_restart = world, sha256(), False

    def began(self, boot: Step) -> None:
        self.after(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        self.has_restart |= event[0] == Kind.RESTART
        self.hash.update(repr((event, [*enabled], self._world.fingerprint(event))).encode())

    def after(self, step: Step) -> None:
        self.hash.update(repr((step.sent, step.log, now_of(self._world))).encode())


class Run(NamedTuple):
    """The measurement of one run."""

    seconds: float
    digest: str
    events: int
    start_seconds: float
    """What the worker has spent on its first start, with the checkpoint."""
    has_restart: bool


def make_runner(target: Target) -> Callable[[tuple[int, bool]], Run]:
    """In a worker, prepare a search, and return the function that makes its run for (seed, is_cold)."""
    meter, config = CpuMeter(), configure(target)
    subject, plan = Subject(target, config), make_plan(target, config, (), "", 3, 0)
    began = time.process_time()
    start_of(subject)
    start_seconds = meter.read(subject.world) - began
    shape_of(subject, plan)

    def run(task: tuple[int, bool]) -> Run:
        (seed, is_cold), observer = task, RunHash(subject.world)
        before = meter.read(subject.world)
        with starting_cold(subject.world) if is_cold else nullcontext():
            outcome = one_run(subject, plan, seed, observer)
        seconds, digest = meter.read(subject.world) - before, observer.hash.hexdigest()[:12]
        summary = f"{task} {digest} {seconds:.2f} s" + ", with a restart" * observer.has_restart
        for line in (*take_notices(subject.world), summary):
            print(f"{target.name}: {line}", file=sys.stderr, flush=True)
        return Run(seconds, digest, outcome.steps, start_seconds, observer.has_restart)

    return run


def mean_seconds(runs: Sequence[Run]) -> float | None:
    """Return the mean CPU time of some runs, or None if there are none."""
    return round(statistics.mean(run.seconds for run in runs), 3) if runs else None


def measure(target: Target, seeds: int, cold_seeds: int, workers: int) -> dict[str, Any]:
    """Make the branches and the cold runs of a target, and return one row of the table."""
    tasks = [
        *((seed, False) for seed in range(seeds)),
        *((seed, True) for seed in range(cold_seeds)),
    ]
    runs: dict[tuple[int, bool], Any] = {}
    with Workers(workers, lambda: make_runner(target)) as pool:
        for task in tasks:
            pool.submit(task)
        while len(runs) < len(tasks):
            runs.update(pool.answers(1.0))
    compared = [(runs[seed, False], runs[seed, True]) for seed in range(cold_seeds)]
    branches, cold_runs = (
        [runs[seed, False] for seed in range(seeds)],
        [cold for _, cold in compared],
    )
    return {
        "start": round(runs[0, False].start_seconds, 2),
        "events": round(statistics.mean(run.events for run in runs.values())),
        "cold run": mean_seconds(cold_runs),
        "branch": mean_seconds(branches),
        "branches with a restart": sum(run.has_restart for run in branches),
        "cold run without": mean_seconds([run for run in cold_runs if not run.has_restart]),
        "branch without": mean_seconds([run for run in branches if not run.has_restart]),
        "equal hashes": sum(branch.digest == cold.digest for branch, cold in compared),
        "of": cold_seeds,
    }


def measure_growth(target: Target, runs: int) -> dict[str, Any]:
    """Return what this process holds after the tenth branch of a target, and after the last."""
    config, own = configure(target), psutil.Process()
    held: dict[str, list[int]] = {"memory, MB": [], "open files": [], "descendants": []}
    with Subject(target, config) as subject:
        plan = make_plan(target, config, (), "", 3, 0)
        for number in range(1, runs + 1):
            one_run(subject, plan, number)
            if number in (10, runs):
                held["memory, MB"].append(own.memory_info().rss >> 20)
                held["open files"].append(own.num_fds())
                held["descendants"].append(len(own.children(recursive=True)))
    return {name: " -> ".join(map(str, values)) for name, values in held.items()}


def measure_beside(python: str, name: str, given: argparse.Namespace) -> dict[str, Any]:
    """Return the row that this script prints for a system under another Python."""
    options = [f"--{option}={vars(given)[option]}" for option in ("seeds", "cold", "runs")]
    command = [python, __file__, name, *options, f"-j{given.j}", "--json"]
    printed = subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout
    if name not in (rows := json.loads(printed or "{}")):
        raise TargetError(f"{python} could not measure it")
    return dict(rows[name])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("systems", nargs="*", metavar="SYSTEM", help=", ".join(SYSTEMS))
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--cold", type=int, default=20)
    parser.add_argument("-j", type=int, default=1)
    parser.add_argument("--beside", default="", metavar="PYTHON")
    parser.add_argument("--runs", type=int, default=0)
    parser.add_argument("--json", action="store_true")
    given = parser.parse_args()
    if not SYSTEMS.keys() >= {*given.systems} or min(given.seeds, given.cold, given.j) < 1:
        parser.error(f"name some of {', '.join(SYSTEMS)}, and give positive numbers")
    results = {}
    for name in given.systems or SYSTEMS:
        try:
            target, cold_seeds = SYSTEMS[name](), min(given.cold, given.seeds)
            results[name] = (
                measure_growth(target, given.runs)
                if given.runs > 0
                else measure(target, given.seeds, cold_seeds, given.j)
            )
            if given.beside:
                results[f"{name}, beside"] = measure_beside(given.beside, name, given)
        except TargetError as error:
            print(f"{name} is left out: {error}", file=sys.stderr)
    if given.json:
        print(json.dumps(results))
    elif results:
        table = Table("system", *next(iter(results.values())))
        for name, result in results.items():
            table.add_row(name, *map(str, result.values()))
        Console().print(table)
    return any(result.get("equal hashes") != result.get("of") for result in results.values())


if __name__ == "__main__":
    sys.exit(main())
