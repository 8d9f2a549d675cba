"""Two versions of demi side by side: the same work in turns, CPU time, the best of many rounds.

    python benchmarks/beside.py SOURCE [--rounds 25] [--only WORD ...]
    python benchmarks/beside.py SOURCE --minimize 20 [--only raft-58a ...]
    python benchmarks/beside.py SOURCE --ticking 5 [--only jobs ...]

SOURCE is the tree of the other version.  Each version has a process that does what it is asked for, one after
the other, so that both meet the same load; both use the packages of this environment, and each the benchmarks
of its own tree.

The first form measures pieces of `engine.py`, `dpor.py` and `asyncio_programs.py`, and a thousand of each
of `messages.py`.  The others minimize the same runs with both: originals of `minimize.py`, which the
other version finds, and services of `ticking.py`.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
KEPT = HERE.parent / "build" / "beside"
STEPS = 20_000  # of a run of the engine: a fifth of a second
Work = Callable[[], list[float]]


# ---- in the process of a version


def pieces() -> dict[str, Work]:
    """name -> what measures it, as CPU seconds."""
    import asyncio_programs as programs
    import asyncio_workloads as workloads
    import dpor
    import engine

    engine.ROUNDS = 1
    found: dict[str, Work] = {
        "engine: bare": lambda: [STEPS / engine.bare(STEPS, False)],
        "engine: invariants": lambda: [STEPS / engine.bare(STEPS, True)],
        "engine: trace and invariants": lambda: [STEPS / engine.traced(STEPS)],
        "engine: empty runs": lambda: [1_000 / engine.empty_runs(1_000)],
        "engine: 1,000 pending, fifo": lambda: [STEPS / engine.pending(1_000, STEPS, "fifo")],
        "engine: 1,000 pending, bag": lambda: [STEPS / engine.pending(1_000, STEPS, "bag")],
    }
    for name, made, algorithm in (
        ("readers(8)", dpor.readers(8), "source"),
        ("readers(8)", dpor.readers(8), "optimal"),
        ("lastzero(6)", dpor.lastzero(6), "auto"),
        ("nsend_any(5)", dpor.nsend_any(5), "source"),
        ("nsend_any(5)", dpor.nsend_any(5), "optimal"),
        ("raft(3,2)", dpor.raft(3, 2), "source"),
        ("paxos(2,2)", dpor.paxos(2, 2), "source"),
        ("ring(4)", dpor.ring(4), "source"),
        ("tpc(4)", dpor.tpc(4), "source"),
    ):
        found[f"dpor: {name}, {algorithm}"] = lambda made=made, algorithm=algorithm: [
            dpor.timed(made, algorithm, 1)[1]
        ]
    workloads.HOST[0] = "node"  # the first release has no loopback between tasks of a host

    def runs_of(main: Any, runs: int) -> list[float]:
        world = programs.world_of(main)
        try:
            programs.walk(world, 0)
            began = time.process_time()
            for seed in range(runs):
                programs.walk(world, seed)
            return [time.process_time() - began]
        finally:
            world.close()

    for name, (main, _, most, _) in workloads.PROGRAMS.items():
        found[f"asyncio: {name}"] = partial(runs_of, main, max(1, most // 4))
    found[f"asyncio: {programs.AIOHTTP}"] = partial(runs_of, workloads.lost_update, 20)
    for name, main in {"datagrams": programs.datagrams, "streams": programs.streams}.items():
        for recorded in (False, True):
            label = f"asyncio: ring over {name}" + ", recorded" * recorded
            found[label] = lambda main=main, recorded=recorded: [
                programs.STEPS / programs.ring(main, recorded, 1)
            ]
    sys.path.append(str(HERE))
    import messages

    return found | {
        name: lambda cost=cost: [cost() * 1e3] for name, cost in messages.PIECES.items()
    }


def originals(seeds: int) -> dict[str, Work]:
    """bug and seed -> seconds, events left, replays."""
    import minimize_rows as rows
    import originals

    originals.CACHE = KEPT / "originals"

    def work(bug: str, seed: int) -> list[float]:
        trace = originals.original(bug, seed)
        if trace is None:
            return []
        started = time.process_time()
        report = rows.minimized(bug, trace, "default", 0)
        return [time.process_time() - started, report.trace.deliveries, report.replays]

    return {
        f"{bug} {seed}": lambda bug=bug, seed=seed: work(bug, seed)
        for bug in rows.BUGS
        for seed in range(seeds)
    }


def services(seeds: int) -> dict[str, Work]:
    """service and seed -> seconds, events left, replays."""
    sys.path.append(str(HERE))
    import ticking

    def work(name: str, seed: int) -> list[float]:
        row = ticking.measured(name, seed, KEPT / "ticking")
        return [row.seconds, row.after, row.replays]

    return {
        f"{name} {seed}": lambda name=name, seed=seed: work(name, seed)
        for name in ticking.SERVICES
        for seed in range(seeds)
    }


KINDS = {"originals": originals, "services": services}


def serve(source: str, kind: str, seeds: int) -> None:
    """Measure what each line of the input names; the first line of the output names all there is."""
    sys.path[:0] = [source, f"{source}/benchmarks"]
    out, sys.stdout = sys.stdout, sys.stderr
    known = pieces() if kind == "pieces" else KINDS[kind](seeds)
    print(json.dumps(list(known)), file=out, flush=True)
    for line in sys.stdin:
        print(json.dumps(known[line.strip()]()), file=out, flush=True)


# ---- beside both


class Version:
    """The process of one version."""

    def __init__(self, source: Path, kind: str, seeds: int) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-P", __file__, "--serve", kind, str(seeds), str(source)],
            cwd=source,
            env={"PYTHONHASHSEED": "0", "PATH": "/usr/bin:/bin", "PYTHONDONTWRITEBYTECODE": "1"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.known: list[str] = self._answer()

    def _answer(self) -> Any:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            sys.exit(f"{self._process.args}: ended with {self._process.wait()}")
        return json.loads(line)

    def measure(self, name: str) -> list[float]:
        assert self._process.stdin is not None
        print(name, file=self._process.stdin, flush=True)
        answer: list[float] = self._answer()
        return answer

    def close(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._process.wait()


def chosen(versions: Sequence[Version], words: Sequence[str]) -> list[str]:
    """What both can measure, and one of the words names."""
    both = [name for name in versions[0].known if name in versions[1].known]
    return [name for name in both if not words or any(word in name for word in words)]


def speeds(versions: Sequence[Version], names: Sequence[str], rounds: int) -> None:
    """A line for each piece: the best of each version, and their ratio."""
    best = {name: [float("inf")] * 2 for name in names}
    for _ in range(rounds):
        for name in names:
            for at, version in enumerate(versions):
                best[name][at] = min(best[name][at], *version.measure(name))
    print(f"{'best of ' + str(rounds):44}{'other, ms':>12}{'this, ms':>12}{'change':>9}")
    for name, (old, new) in best.items():
        print(f"{name:44}{old * 1e3:12.2f}{new * 1e3:12.2f}{new / old - 1:+9.1%}")


def sizes(versions: Sequence[Version], names: Sequence[str]) -> None:
    """A line for each run as it comes, and one for all of a kind."""
    for kind, rows in _by_kind(versions, names):
        if rows:
            columns = [list(zip(*part, strict=True)) for part in zip(*rows, strict=True)]
            (old_s, old, old_n), (new_s, new, new_n) = columns
            print(
                f"{kind}: {len(rows)} runs, events left {statistics.median(old):g} ({max(old)}) -> "
                f"{statistics.median(new):g} ({max(new)}), mean {statistics.mean(old):.1f} -> "
                f"{statistics.mean(new):.1f}; replays {sum(old_n)} -> {sum(new_n)}; "
                f"{sum(old_s):.1f} -> {sum(new_s):.1f} s",
                flush=True,
            )


def _by_kind(
    versions: Sequence[Version], names: Sequence[str]
) -> Iterator[tuple[str, list[list[list[float]]]]]:
    kinds: dict[str, list[str]] = {}
    for name in names:
        kinds.setdefault(name.split()[0], []).append(name)
    for kind, members in kinds.items():
        rows = []
        for name in members:
            row = [version.measure(name) for version in versions]
            if all(row):
                rows.append(row)
                (old_s, old, _), (new_s, new, _) = row
                print(f"  {name}: {old} -> {new} events, {old_s:.1f} -> {new_s:.1f} s", flush=True)
        yield kind, rows


def main() -> None:
    """Measure and print."""
    if sys.argv[1:2] == ["--serve"]:
        return serve(sys.argv[4], sys.argv[2], int(sys.argv[3]))
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("source", type=Path, help="the tree of the other version")
    parser.add_argument("--rounds", type=int, default=25)
    parser.add_argument("--minimize", type=int, default=0, metavar="SEEDS")
    parser.add_argument("--ticking", type=int, default=0, metavar="SEEDS")
    parser.add_argument("--only", action="append", default=[], metavar="WORD")
    options = parser.parse_args()
    kind = "originals" if options.minimize else "services" if options.ticking else "pieces"
    seeds = options.minimize or options.ticking
    versions = [Version(source, kind, seeds) for source in (options.source.absolute(), HERE.parent)]
    names = chosen(versions, options.only)
    if kind == "pieces":
        speeds(versions, names, options.rounds)
    else:
        sizes(versions, names)
    for version in versions:
        version.close()


if __name__ == "__main__":
    main()
