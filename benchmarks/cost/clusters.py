"""What real clusters cost, in this version of demi and another one, measured in alternation.

    python benchmarks/cost/clusters.py [OTHER_PYTHON] [TARGET ...] [--rounds 3] [--runs 2] [--seed 1]
    python benchmarks/cost/clusters.py OTHER_PYTHON TARGET ... --command "--no-minimize"
    python benchmarks/cost/clusters.py [OTHER_PYTHON] [TARGET ...] --hashes 20
    python benchmarks/cost/clusters.py --scale
    python benchmarks/cost/clusters.py [OTHER_PYTHON] --idle

OTHER_PYTHON is the interpreter of an environment in which the other version is installed. Each round makes
the first runs of `demi fuzz TARGET` with both versions, from a seed of its own. Two versions may take other
schedules for one seed, so compare the figures for each virtual second and each event. What a search does
only once (the start, the survey and the search for links) has a column of its own.

`--command` measures all of `demi fuzz TARGET -j 1`, with these further arguments.
`--hashes N` makes N runs with and without the fast paths, and compares their events. With `--each`, it also
switches them off one by one. With OTHER_PYTHON, it compares the two versions instead. It prints a digest of
the events of all runs, and their CPU time.
`--scale` makes runs of HashiCorp's Raft library that are ten times as long, or have three times the members.
`--idle` counts the stops of servers that have nothing to do.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import resource
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).parents[1]))

from measuring import adopt_orphans, adopt_restored_processes, load

TARGETS = "hashicorp_raft", "etcd_kv", "nats_cluster", "patroni", "rabbitmq"
Figures = Counter[str]
COLUMNS = {
    "once, CPU s": lambda sums: f"{sums['once']:.1f}",
    "events": lambda sums: f"{sums['events']:.0f}",
    "CPU s": lambda sums: f"{sums['cpu']:.1f}",
    "ms/virtual s": lambda sums: f"{1000 * sums['cpu'] / sums['seconds']:.1f}",
    "ms/event": lambda sums: f"{1000 * sums['cpu'] / sums['events']:.2f}",
    "stops/event": lambda sums: f"{sums['stops'] / sums['events']:.1f}",
    "CPU/own user": lambda sums: f"{sums['cpu'] / sums['own user']:.1f}",
}
IDLE_SECONDS = 20


def read_usage() -> Figures:
    """Return what this process and the programs that have ended have used so far."""
    # A stopped process is a checkpoint, which `waitpid` would not leave alone.
    with suppress(ChildProcessError):
        while (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) and (
            ended.si_code != os.CLD_TRAPPED
        ):
            os.waitpid(ended.si_pid, 0)
    demi, programs = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    cpu = demi.ru_utime + demi.ru_stime + programs.ru_utime + programs.ru_stime
    # A traced thread gives up its core only to stop for the tracer.
    return Counter({"cpu": cpu, "own user": programs.ru_utime, "stops": programs.ru_nvcsw})


def measure(name: str, seed: int, runs: int, steps: int = 0) -> tuple[Figures, list[str]]:
    """Make runs of a search with the demi of this interpreter; return their costs and their hashes."""
    from demi.core.target import configure
    from demi.fuzzer import plan as plans
    from demi.fuzzer import survey
    from demi.fuzzer.run import one_run
    from demi.fuzzer.warm_up import start_of
    from demi.interpose.processes.world import ProcessWorld
    from demi.scheduler.execute import Subject

    sums, hashes, take = Counter[str](), [], ProcessWorld._take
    digest, worlds, is_hashed = hashlib.sha256(), set(), "HASH" in os.environ

    def counted(world: ProcessWorld, event: Any) -> Any:
        before = world.now
        step = take(world, event)
        sums["events"] += 1
        sums["seconds"] += world.now - before
        worlds.add(world)
        if is_hashed:
            sent = [world.packet(one).data for one in step.sent if one in world.links.flight]
            digest.update(repr((event, sent, step.log, world.now)).encode())
        return step

    ProcessWorld._take = counted
    adopt_orphans()
    adopt_restored_processes()
    target = load(name)
    config = configure(target)
    plan = plans.make_plan(target, config, (), "", 3, steps, seed=seed)
    with Subject(target, config) as subject:
        before = read_usage()
        start_of(subject)
        for number in range(runs):  # The plan keeps what these find out.
            program = plans.program_of(subject, plan, number)
            if hasattr(survey, "prepare_run"):
                survey.prepare_run(subject, plan, number)
            elif not plans.runs_in_episodes(subject, plan, number):
                survey.shape_for_run(subject, plan, number, program)
        for world in worlds:  # The time of a program counts when it ends.
            world.kernel.reset(0)
        sums.clear()
        sums["once"] = (prepared := read_usage())["cpu"] - before["cpu"]
        for number in range(runs):
            digest = hashlib.sha256()
            one_run(subject, plan, number)
            hashes.append(digest.hexdigest()[:12])
        for world in worlds:
            sums["programs MB"] = count_megabytes(world)
            world.kernel.reset(0)
        sums.update(read_usage() - prepared)
    sums["demi MB"] = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    return sums, hashes


def count_megabytes(world: Any) -> float:
    """Return the memory of a world's processes, in which pages that they share count once."""
    kilobytes = 0
    for node in world.kernel.hosts:
        for process in node.processes:
            text = Path(f"/proc/{process.pid}/smaps_rollup").read_text("utf-8")
            kilobytes += int(text.partition("Pss:")[2].split()[0])
    return kilobytes / 1024


def idle_servers(folder: Path) -> Iterator[tuple[str, Any]]:
    """Yield a server of each installed runtime."""
    from demi import Server
    from demi.targets.sql import postgres

    (folder / "Idle.java").write_text(
        "class Idle { public static void main(String[] words) throws Exception {"
        " new java.net.ServerSocket(7000).accept(); } }"
    )
    if shutil.which("javac"):
        subprocess.run(["javac", str(folder / "Idle.java")], check=True)
        yield "JVM", Server(["java", "-cp", str(folder), "Idle"])
    if shutil.which("erl"):
        loop = "gen_tcp:listen(7000, []), timer:send_interval(1000, tick), timer:sleep(infinity)."
        yield "Erlang", Server(["erl", "-noshell", "-eval", loop])
    if shutil.which("node"):
        script = "require('http').createServer().listen(7000); setInterval(Math.random, 1000)"
        yield "Node", Server(["node", "-e", script])
    if shutil.which("redis-server"):
        yield "Redis", Server("redis-server")
    with suppress(Exception):  # It is not installed.
        yield "PostgreSQL", postgres.server("")


def measure_idle() -> dict[str, tuple[float, float, float]]:
    """Return the calls, stops and CPU milliseconds of idle servers, for each virtual second."""
    from demi import Server
    from demi.interpose.processes.world import ProcessWorld

    def count(world: ProcessWorld) -> tuple[float, ...]:
        processes = world.kernel.hosts[0].processes
        # The kernel lists each thread's nanoseconds on a core, and how often it got one.
        rows = [
            Path(f"/proc/{tid}/schedstat").read_text("utf-8").split()
            for process in processes
            for tid in process.threads
        ]
        cpu = sum(int(row[0]) for row in rows) / 1e6 + 1000 * sum(os.times()[:2])
        return world.now, world.count_system_calls(), sum(int(row[2]) for row in rows), cpu

    found = {}
    with tempfile.TemporaryDirectory() as folder:
        for name, server in idle_servers(Path(folder)):
            # The second node keeps the time going if the first has no timeouts at all.
            servers = {"n1": server, "clock": Server(["perl", "-e", "sleep 5 while 1"])}
            with closing(ProcessWorld(servers)) as world, world.batch():
                world.reset(1)
                counts = []
                for until in (IDLE_SECONDS, 2 * IDLE_SECONDS):
                    while world.now < until:
                        world.take(world.enabled()[0])
                    counts.append(count(world))
            seconds, calls, stops, cpu = (new - old for old, new in zip(*counts, strict=True))
            found[name] = calls / seconds, stops / seconds, cpu / seconds
    return found


def call_with(python: str, variables: Mapping[str, str], function: str, *arguments: object) -> Any:
    """Call a function of this file in a new process of an interpreter."""
    command = [python, __file__, "--call", json.dumps([function, *arguments])]
    done = subprocess.run(
        command, env={**os.environ, **variables}, stdout=subprocess.PIPE, check=True
    )
    return json.loads(done.stdout)


def print_row(title: str, cells: Any) -> None:
    print(f"{title:28}" + "".join(f"{cell:>14}" for cell in cells), flush=True)


def compare_costs(pythons: Mapping[str, str], names: list[str], options: Any) -> None:
    print_row("", COLUMNS)
    for name in names:
        sums = {version: Counter[str]() for version in pythons}
        for number in range(options.rounds):
            seed = options.seed + 1000 * number
            for version, python in pythons.items():
                sums[version].update(call_with(python, {}, "measure", name, seed, options.runs)[0])
        for version, figures in sums.items():
            print_row(f"{name[-22:]} {version}", [cell(figures) for cell in COLUMNS.values()])


def compare_commands(pythons: Mapping[str, str], names: list[str], options: Any) -> None:
    adopt_orphans()
    for name in names:
        for version, python in pythons.items():
            command = [python, "-m", "demi", "fuzz", name, "-j", "1", "--seed", str(options.seed)]
            before = read_usage()
            with tempfile.TemporaryDirectory() as folder:
                done = subprocess.run(
                    [*command, *shlex.split(options.command)], cwd=folder, check=False
                )
            seconds = read_usage()["cpu"] - before["cpu"]
            print(f"{name} {version}: {seconds:.0f} CPU s, exit code {done.returncode}", flush=True)


def hash_runs(title: str, python: str, given: tuple[Any, ...]) -> list[str]:
    """Make runs with an interpreter, print their digest and costs, and return the hash of each."""
    sums, hashes = call_with(python, {"HASH": ""}, *given)
    digest = hashlib.sha256(" ".join(hashes).encode()).hexdigest()[:12]
    print(f"{title}: digest {digest}, {sums['events']} events, {sums['cpu']:.2f} CPU s", flush=True)
    return hashes


def compare_versions(
    pythons: Mapping[str, str], names: list[str], seed: int, runs: int, steps: int
) -> bool:
    are_equal = True
    for name in names:
        given = "measure", name, seed, runs, steps
        other, this = (
            hash_runs(f"{name} {version}", pythons[version], given) for version in pythons
        )
        equal = sum(one == another for one, another in zip(other, this, strict=True))
        print(f"{name}: {equal} of {runs} runs are equal in both versions", flush=True)
        are_equal &= equal == runs
    return are_equal


def compare_hashes(names: list[str], seed: int, runs: int, steps: int, each: bool) -> bool:
    from demi.interpose.processes.fast_paths import FAST_PATHS, VARIABLE

    are_equal = True
    for name in names:
        given = "measure", name, seed, runs, steps
        fast = hash_runs(f"{name} this", sys.executable, given)
        for off in ("all", *(FAST_PATHS if each else ())):
            slow = call_with(sys.executable, {"HASH": "", VARIABLE: off}, *given)[1]
            equal = sum(one == other for one, other in zip(fast, slow, strict=True))
            print(f"{name}: {equal} of {runs} runs are equal without {off}", flush=True)
            are_equal &= equal == runs
    return are_equal


def compare_sizes(seed: int) -> None:
    print_row("", ["events", "virtual s", "CPU s", "ms/event", "demi MB", "programs MB"])
    for members, steps in ((3, 1_000), (3, 10_000), (9, 1_000)):
        sums = call_with(sys.executable, {}, "measure", f"raft*{members}", seed, 1, steps)[0]
        cells = [f"{sums[name]:.1f}" for name in ("seconds", "cpu", "demi MB", "programs MB")]
        cells.insert(2, COLUMNS["ms/event"](sums))
        print_row(f"{members} members", [sums["events"], *cells])


def compare_idle(pythons: Mapping[str, str]) -> None:
    print_row("for each virtual second", ["calls", "stops", "CPU ms"])
    found = {version: call_with(python, {}, "measure_idle") for version, python in pythons.items()}
    for name in found["this"]:
        for version, figures in found.items():
            print_row(f"{name} {version}", [f"{figure:.1f}" for figure in figures[name]])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", metavar="OTHER_PYTHON TARGET")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--runs", type=int, default=2, help="in each round")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--command", metavar="ARGUMENTS")
    parser.add_argument("--hashes", type=int, metavar="N")
    parser.add_argument("--steps", type=int, default=0, help="of a run, with --hashes")
    parser.add_argument("--each", action="store_true")
    parser.add_argument("--scale", action="store_true")
    parser.add_argument("--idle", action="store_true")
    parser.add_argument("--call", help=argparse.SUPPRESS)
    options = parser.parse_args()
    words = options.words
    has_other = words and Path(words[0]).name.startswith("python")
    pythons = {**({"other": words.pop(0)} if has_other else {}), "this": sys.executable}
    names = words or [*TARGETS]
    if options.call:
        function, *arguments = json.loads(options.call)
        print(json.dumps(globals()[function](*arguments)))
    elif options.hashes and has_other:
        sys.exit(not compare_versions(pythons, names, options.seed, options.hashes, options.steps))
    elif options.hashes:
        sys.exit(
            not compare_hashes(names, options.seed, options.hashes, options.steps, options.each)
        )
    elif options.scale:
        compare_sizes(options.seed)
    elif options.idle:
        compare_idle(pythons)
    elif options.command is not None:
        compare_commands(pythons, names, options)
    else:
        compare_costs(pythons, names, options)


if __name__ == "__main__":
    main()
