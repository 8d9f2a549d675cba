"""What a program reaches of the real machine: refused with its place, or allowed and told."""

from __future__ import annotations

import pytest
from marks import one_in

from .conftest import Demi

TARGET = """
import asyncio
import subprocess

from demi.core.events import External, Kind
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.asyncio.host import Service
from demi.core.invariant import Detail, StateInvariant
from demi.core.target import Choice, Profile, Target


async def serve(host):
    host.state = 0
    await asyncio.start_server(lambda reader, writer: None, "0.0.0.0", 7)


async def go(host, args):
    host.state += 1
    _, writer = await asyncio.open_connection("b", 7)
    writer.write(b"x")
    if host.state == 3:
        escapes()


def escapes():
    subprocess.run(["true"])


def one(view):
    return Detail(("b",), "one") if (view.state(0), view.state(1)) == (0, 1) else None


TARGET = Target(
    name="escaping",
    doc="",
    make=lambda config: AsyncioWorld({"a": Service(serve), "b": Service(serve)}, inputs={"go": go}),
    invariants=lambda config: [StateInvariant("One", "", one)] if config["judged"] else [],
    profile=lambda config: Profile(
        choices=(Choice("go", 1.0, lambda draw, names, i: [External(Kind.INJECT, (names[draw(2)],), "go")]),),
        items=(1, 5),
    ),
    defaults={"judged": False},
)
"""


@pytest.mark.slow
def test_an_escape_is_refused_or_allowed_and_told(demi: Demi) -> None:
    target = demi.write("escaping.py", TARGET)
    hunt = ("fuzz", target, "-n", 60, "--seed", 1, "--expect", "crash")
    refused = demi(*hunt)
    assert refused.code == 2
    said = " ".join(refused.err.split())
    assert "24 runs of 60 ended in: a real subprocess escaped: subprocess.Popen true" in said
    assert "escaping.escapes:" in refused.err
    assert "--allow-escape subprocess" in said
    assert "not found in 60 runs" in refused.out
    told = []
    for workers in (1, 2):
        done = demi(*hunt, "-j", workers, "--allow-escape", "subprocess", "--json")
        assert done.code == 0, done.text
        told.append([one["text"] for one in done.json if one["type"] == "note"])
    assert told[0] == told[1]
    assert "a real subprocess, allowed: subprocess.Popen true at escaping" in told[0][0]
    assert "port 7 has no known framing" in told[0][1]


@pytest.mark.slow
def test_an_escape_loses_nothing_that_was_found_before_or_after_it(demi: Demi) -> None:
    target = demi.write("escaping.py", TARGET)
    done = demi(
        "fuzz",
        target,
        "-n",
        200,
        "--seed",
        1,
        "--set",
        "judged=true",
        "--max-violations",
        200,
        "--no-minimize",
    )
    assert done.code == 1
    assert "id        One" in done.out
    assert len(demi.traces()) > 50
    assert "a real subprocess escaped" in done.err


STUBBORN = """
    if host.state == 3:
        while True:
            try:
                while True:
                    pass
            except BaseException:
                pass
"""


@pytest.mark.slow
def test_a_program_that_catches_what_stops_it_ends_its_worker(demi: Demi) -> None:
    text = TARGET.replace("\n    if host.state == 3:\n        escapes()\n", STUBBORN)
    text = text.replace('inputs={"go": go})', 'inputs={"go": go}, step_seconds=0.1)')
    target = demi.write("stubborn.py", text)
    done = demi("fuzz", target, "-n", 2, "--seed", 4, "-j", 2)
    assert done.code == 1, done.text
    assert "stubborn.go:" in done.err
    assert "re-raise in `except BaseException`" in done.err
    assert "id        crash/ProcessDied" in done.out


SUDDEN = """
import os

import demi


class Node(demi.Node):
    def on_start(self, ctx):
        self.seen = 0

    def on_message(self, ctx, sender, message):
        self.seen += 1
        if self.seen == 3:
            os._exit(7)


sudden = demi.actors("sudden", {"n": Node}, items=(4, 4))


@sudden.input
def go():
    return "go"
"""


@pytest.mark.slow
@pytest.mark.parametrize("workers", one_in(2, [1, 2]))
def test_a_run_that_ends_its_process_is_a_finding_with_its_seed(demi: Demi, workers: int) -> None:
    done = demi("fuzz", demi.write("sudden.py", SUDDEN), "-n", 20, "--seed", 1, "-j", workers)
    assert done.code == 1, done.text
    assert "VIOLATED the run ends its process each time: exit code 7" in done.out
    assert "seed 1, step 3 of 3" in done.out
    assert "\nnew       finding 1\n" in done.out
    again = demi("again")
    assert (again.code, "still     finding 1" in again.out) == (1, True), again.text


def test_an_unknown_kind_is_refused(demi: Demi) -> None:
    done = demi.here("targets", "--allow-escape", "sockets")
    assert done.code == 2
    assert "known: socket, subprocess, thread, file" in done.err
