"""Search a small store for each of its textbook mistakes, beside a loop of faults on the real kernel.

    python benchmarks/clusters/mistakes.py --seconds 60 --seed 7001
    python benchmarks/clusters/mistakes.py --seconds 180 --target checked old_term_commit
    python benchmarks/clusters/mistakes.py --store paxos --native
    python benchmarks/clusters/mistakes.py --store snapshots

It needs Go. The search was tuned on `raft`, and `paxos` was written afterwards. `snapshots` is two stores
with mistakes in their files, each with its own threshold and limit (`stores/snapshots/mistakes.toml`). Those
are searched with `--each`, and their correct twins must hold in every row but "replicas agree".

Each search is `demi fuzz` on one core, and ends at its first finding or after so many CPU
seconds of all its processes. `POSSIBLE` counts only for a mistake that needs an assumption. The store without
a mistake, `none`, must not be blamed. The times end at the confirmed report. Report only seeds that were not
used for tuning. The target `checked` also declares two agreements of the servers' logs.

The native loop has the same clients and checks, and lasts for so many seconds of wall time. Every second or
two it kills, stops or cuts off a server, which is the leader half of the time.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).parents[1]))

from measuring import cpu_seconds_of_tree

STORES = Path(__file__).with_name("stores")
PYTHON_STORE = Path(__file__).parents[2] / "tests/fuzzer/relays/project"
SNAPSHOTS = "snapshots"
NO_MISTAKE = "none"
WITH_FIVE = {"match_kept"}
"""Of three servers, the leader and the one that has acknowledged are a majority, which hides this one."""
NEEDS_POWER_LOSS = {"no_sync"}
SECONDS = 60
POLL_SECONDS = 0.25
_FINDING = re.compile(r"^(VIOLATED|POSSIBLE).*?^id +(\S+)", re.MULTILINE | re.DOTALL)
_UNHELD_ROW = re.compile(r"^(?!replicas agree)(\w.*?)  +(?:not tested|(?:possibly )?broken)", re.M)
_ENDINGS = {"crash": "restart", "pause": "resume", "drop": "heal"}


class Result(NamedTuple):
    is_found: bool
    seconds: float
    text: str


class Case(NamedTuple):
    """One search. `every` is the threshold of a store that has that setting."""

    mistake: str
    target: str
    seconds: float
    every: int = 0
    needs_assumption: bool = False


def search(options: argparse.Namespace, folder: Path, name: str, case: Case) -> Result:
    output = folder / f"{name}.txt"
    command = [*shlex.split(options.demi), "fuzz", f"target.py:{case.target}", "-j", "1"]
    command += "--set", f"mistake={case.mistake}", "--seed", str(options.seed)
    command += "--no-minimize", "--out", name
    if case.every:
        command += "--each", "--set", f"every={case.every}"
    with output.open("w") as file:
        demi = subprocess.Popen(command, cwd=folder, stdout=file, stderr=file)
    seconds, counting, findings = 0.0, [], []
    needs_table = case.every and case.mistake == NO_MISTAKE
    try:
        while not counting and seconds < case.seconds and demi.poll() is None:
            time.sleep(POLL_SECONDS)
            seconds = max(seconds, cpu_seconds_of_tree(demi.pid))
            findings = _FINDING.findall(output.read_text())
            counting = [one for one in findings if one[0] == "VIOLATED" or case.needs_assumption]
        code = demi.poll()
    finally:
        demi.terminate()
        while not needs_table and demi.poll() is None:  # A further signal skips what is left to do.
            time.sleep(4 * POLL_SECONDS)
            demi.terminate()
        demi.wait()
    shown = ", ".join(map(" ".join, counting or findings)) or (f"exit {code}" if code else "")
    if needs_table and not shown:
        text = output.read_text()
        unheld = _UNHELD_ROW.findall(text) if " held in " in text else ["any row"]
        return Result(bool(unheld), seconds, f"not held: {', '.join(unheld)}" if unheld else "held")
    return Result(bool(counting), seconds, shown)


def build_store(options: argparse.Namespace, folder: Path) -> dict[str, Case]:
    """Copy a store to a new folder, compile it, and return its searches by name."""
    shutil.copytree(STORES / options.store, folder)
    if options.store == SNAPSHOTS:
        shutil.copytree(PYTHON_STORE, folder, dirs_exist_ok=True)
        subprocess.run(["go", "build", "-o", "server", "store.go"], cwd=folder, check=True)
        tables = tomllib.loads((folder / "mistakes.toml").read_text())
        cases = {name: Case(**{"mistake": name, **table}) for name, table in tables.items()}
    else:
        shutil.copytree(STORES / "common", folder, dirs_exist_ok=True)
        subprocess.run(["go", "build", "-o", "server"], cwd=folder, check=True)
        listed = subprocess.check_output([folder / "server", "-mistake", "list"], text=True)
        cases = {
            name: Case(name, options.target, SECONDS, needs_assumption=name in NEEDS_POWER_LOSS)
            for name in (*re.findall(r"(?m)^\S+", listed), NO_MISTAKE)
        }
    if unknown := {*options.mistakes} - cases.keys():
        sys.exit(f"unknown mistake {min(unknown)}; choose from {', '.join(cases)}")
    return {
        name: cases[name]._replace(seconds=options.seconds or cases[name].seconds)
        for name in options.mistakes or cases
    }


def loop_natively(options: argparse.Namespace, folder: Path, name: str, case: Case) -> Result:
    exported = folder / f"{name}-native"
    _export_loop(options, folder, case, exported)
    began, command = time.monotonic(), [sys.executable, "run.py", "-n", "1"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(command, cwd=exported, **pipes) as loop:
        line = loop.stdout.readline().strip()
        loop.terminate()  # Its control would follow.
    if not line.startswith("attempt"):
        sys.exit(line)
    _, verdict, text = line.split(": ", 2)
    is_found = verdict == "another failure"
    return Result(is_found, time.monotonic() - began, text[:70] if is_found else verdict)


def _export_loop(options: argparse.Namespace, folder: Path, case: Case, exported: Path) -> None:
    from demi.authoring.workloads.invariants import Consistency
    from demi.core.target import configure
    from demi.engine.clusters.native import list_agreements
    from demi.engine.loading.loader import load_target
    from demi.engine.loading.settings import read_configuration
    from demi.export.native.folder import write_nodes, write_plan
    from demi.scheduler.execute import Subject

    # A copy of its own is loaded anew, with the present number of servers.
    own = shutil.copyfile(folder / "target.py", folder / f"target_{case.mistake}.py")
    target = load_target(f"{own}:{case.target}", read_configuration(folder)).target
    exported.mkdir()
    with Subject(target, configure(target, "", {"mistake": case.mistake})) as subject:
        world, servers = subject.world, target.profile(subject.config).steady_clients.servers
        subject.session(options.seed)
        (check,) = (one for one in subject.invariants if isinstance(one, Consistency))
        nodes = write_nodes(exported, world.servers, world.beside, world.addresses(0))
        finding = {"invariant": "", "key": "", "crash": None, "text": "", "recovery": 40.0}
        finding |= {"seconds": case.seconds, "agreements": list_agreements(subject)}
        finding |= {"goes_past": [], "assumes_failover": False}
        faults = [*_draw_faults(servers, case.seconds, random.Random(options.seed))]
        write_plan(exported, nodes, faults, check.make_ledger().promises, finding)


def _draw_faults(servers: list[str], seconds: float, draws: random.Random) -> Iterator[object]:
    from demi.export.native.faults import TimedFault

    now, leader = 3.0, servers[0]
    while now < seconds:
        word = draws.choice([*_ENDINGS])
        victim = leader if draws.random() < 0.5 else draws.choice(servers[1:])
        links = [(victim, other) for other in servers if other != victim]
        places = links if word == "drop" else [(victim,)]
        # The first fault has the server that is then the busiest take the leader's part.
        yield TimedFault(now, word, places[0], busiest=leader)
        yield from (TimedFault(now, word, nodes) for nodes in places[1:])
        now += draws.uniform(0.1, 2.0)
        yield from (TimedFault(now, _ENDINGS[word], nodes) for nodes in places)
        now += draws.uniform(0.1, 1.0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mistakes", nargs="*", help="by default all, and none")
    parser.add_argument("--store", default="raft", choices=["raft", "paxos", SNAPSHOTS])
    parser.add_argument("--target", default="target", choices=["target", "checked"])
    parser.add_argument("--seconds", type=float, help=f"by default {SECONDS}")
    parser.add_argument("--seed", type=int, default=7001)
    parser.add_argument("--native", action="store_true", help="run the loop instead of demi")
    parser.add_argument("--demi", default=f"{sys.executable} -P -m demi", help="another release")
    parser.add_argument("--out", type=Path, help="a new folder that keeps the findings")
    options = parser.parse_args()
    if options.native and options.store == SNAPSHOTS:
        parser.error("the native loop makes too few writes for a snapshot")
    with tempfile.TemporaryDirectory() as scratch:
        folder = (options.out or Path(scratch, "store")).resolve()
        cases = build_store(options, folder)
        found = set()
        for name, case in cases.items():
            os.environ["SERVERS"] = "5" if name in WITH_FIVE else "3"
            result = (loop_natively if options.native else search)(options, folder, name, case)
            verdict = "found" if result.is_found else "not found"
            print(f"{name:22}{result.seconds:5.0f} s  {verdict:10}{result.text}", flush=True)
            found |= {name} if result.is_found else set()
    mistakes = {name for name, case in cases.items() if case.mistake != NO_MISTAKE}
    print(f"{len(found & mistakes)} of {len(mistakes)} mistakes were found")
    sys.exit("a correct store has not passed" if found - mistakes else 0)


if __name__ == "__main__":
    main()
