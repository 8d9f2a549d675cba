"""Speed of asyncio programs under demi and under its peers, one core, CPU time, medians.

    python benchmarks/cost/asyncio_programs.py [--quick] [--no-peers]

(Not asyncio.py: run as a script, a module of that name would hide asyncio itself.)
The first table holds the same programs under every tool, each run under another random schedule: a token
that three nodes pass on through queues, and over TCP; tasks that are always ready; an aiohttp server and
four concurrent clients that lose updates, with the outcomes that were seen.  The peers are installed from
PyPI into an environment of their own, made for the run, for the interpreter that runs this; those that do
not install or cannot run a program say so.  The tools take turns, and a ratio is that of one round.

The second is demi alone, with three hosts whose every message is an event that waits for permission: bare,
and recorded with causes, payloads and digests.  (Queues between tasks of one host are no events: a run of
the queue ring is one step, recorded or not.)  Not a test: nothing here passes or fails.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import subprocess
import sys
import tempfile
import venv
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any

from rich.console import Console
from rich.table import Table

sys.path.insert(0, str(Path(__file__).parents[2]))

from asyncio_workloads import PORT, PROGRAMS, Main, rate, streams_ring

from demi.core.world import World
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.framing.base import Lines
from demi.interpose.framing.recognize import Framing
from demi.scheduler.record import Recorder

PEERS = ("detangle", "simloom", "simloop")
HERE = Path(__file__).parent
AIOHTTP = "aiohttp, 4 clients"
STEPS = 3000  # messages of a ring of hosts
TURNS = 3  # measurements of a program in one round
Speeds = dict[str, list[float]]


# ---- the same programs under every tool


def world_of(main: Main) -> AsyncioWorld:
    """One host that runs a program."""

    async def run(host: Host) -> None:
        host.state = await main()

    framing = {PORT + i: Framing(Lines()) for i in range(3)} if main is streams_ring else {}
    return AsyncioWorld({"node": Service(run)}, framing=framing)


def walk(world: World, seed: int) -> None:
    """One run under a random schedule."""
    world.reset(seed)
    draw = random.Random(seed)
    while events := world.enabled():
        world.take(draw.choice(events))


def tools(folder: str) -> dict[str, str]:
    """Tool -> the interpreter that has it.  Peers are installed into an environment in this folder."""
    venv.create(folder, with_pip=True)
    python = str(Path(folder) / "bin" / "python")
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "aiohttp"], capture_output=True, check=False)
    found = {"demi": sys.executable, "asyncio": python}
    for peer in PEERS:
        if subprocess.run([*pip, peer], capture_output=True, check=False).returncode:
            print(f"{peer} does not install on Python {sys.version.split()[0]}")
        else:
            found[peer] = python
    return found


def measured(found: dict[str, str], rounds: int) -> tuple[dict[str, Speeds], dict[str, set[Any]]]:
    """(tool -> program -> its speed in each round, tool -> outcomes of the lost update).

    The tools take turns, so what else the machine does in a round is the same for all.
    """
    speeds: dict[str, Speeds] = {tool: {} for tool in found}
    seen: dict[str, set[Any]] = {tool: set() for tool in found}
    for number in range(rounds):
        for tool, python in found.items():
            command = [python, str(HERE / "asyncio_peers.py"), tool, str(TURNS)]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            for line in done.stdout.splitlines():
                told = json.loads(line)
                if "why" not in told:
                    speeds[tool].setdefault(told["program"], []).append(told["rate"])
                elif not number:
                    print(f"{tool} cannot run {told['program']}: {told['why']}")
                seen[tool] |= {*told.get("seen", ())}
    return speeds, seen


def compared(found: dict[str, str], rounds: int) -> Table:
    """The programs under each tool, and how much faster demi is than the fastest that tries orders."""
    speeds, seen = measured(found, rounds)
    table = Table(title=f"units per CPU second, Python {sys.version.split()[0]}")
    for column in (
        "program",
        "unit",
        *found,
        *(["demi / detangle"] if "detangle" in found else []),
    ):
        table.add_column(column, justify="left" if column in ("program", "unit") else "right")
    units = {**{name: unit for name, (_, _, _, unit) in PROGRAMS.items()}, AIOHTTP: "runs"}
    for name, unit in units.items():
        cells = []
        for tool in found:
            rates = speeds[tool].get(name)
            outcomes = f" {{{','.join(map(str, sorted(seen[tool])))}}}" if name == AIOHTTP else ""
            cells.append(f"{median(rates):,.0f}{outcomes}" if rates else "fails")
        if "detangle" in found:
            pairs = zip(speeds["demi"][name], speeds["detangle"].get(name, ()), strict=False)
            ratios = [ours / theirs for ours, theirs in pairs]
            cells.append(f"{median(ratios):.1f}" if ratios else "")
        table.add_row(name, unit, *cells)
    return table


# ---- demi alone: hosts, and messages as events


async def streams(host: Host) -> None:
    """Passes on what arrives over TCP."""
    ready = host.loop.create_future()

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        out = await ready
        while data := await reader.read(64):
            out.write(data)

    await asyncio.start_server(handle, "0.0.0.0", PORT)
    host.state = await asyncio.open_connection(f"n{(host.index + 1) % 3}", PORT)
    ready.set_result(host.state[1])
    if host.index == 0:
        host.state[1].write(b"x\n")


async def datagrams(host: Host) -> None:
    """Passes on what arrives over UDP."""
    to = (f"n{(host.index + 1) % 3}", PORT)

    class Pass(asyncio.DatagramProtocol):
        def datagram_received(self, data: bytes, addr: Any) -> None:
            host.state.sendto(data, to)

    host.state, _ = await host.loop.create_datagram_endpoint(Pass, local_addr=("0.0.0.0", PORT))
    if host.index == 0:
        host.state.sendto(b"x", to)


def ring(main: Callable[[Host], Any], recorded: bool, rounds: int) -> float:
    """Messages a second around three hosts."""
    world = AsyncioWorld({f"n{i}": Service(main, lambda state: None) for i in range(3)})

    def work() -> int:
        boot = world.reset(1)
        recorder = Recorder(world, lambda entry: None)
        if recorded:
            recorder.began(boot)
        for _ in range(STEPS):
            events = world.enabled()
            if recorded:
                recorder.before(events[0], events)
            step = world.take(events[0])
            if recorded:
                recorder.after(step)
        return STEPS

    try:
        return rate(work, rounds)
    finally:
        world.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--no-peers", action="store_true")
    options = parser.parse_args()
    rounds = 3 if options.quick else 7
    with tempfile.TemporaryDirectory(prefix="demi-peers-") as folder:
        found = {"demi": sys.executable} if options.no_peers else tools(folder)
        table = compared(found, rounds)
    hosts = Table(title="three hosts, every message an event: messages per CPU second")
    for column in ("program", "bare", "recorded"):
        hosts.add_column(column, justify="left" if column == "program" else "right")
    for name, program in {"datagrams": datagrams, "streams": streams}.items():
        row = [f"{ring(program, recorded, rounds):,.0f}" for recorded in (False, True)]
        hosts.add_row(f"ring over {name}", *row)
    Console(width=100).print(table, hosts)


if __name__ == "__main__":
    main()
