"""Random calls on TCP sockets give the same results, errors and poll bits on Linux and under demi."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from needs import require

from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

CALLS = Path(__file__).with_name("socket_calls.py")
SEEDS = 200
SETTLES = "0.0003"  # seconds that the loopback device of Linux is given after each call


@pytest.fixture(scope="module")
def linux() -> list[str]:
    """A line for each seed."""
    command = [sys.executable, "-S", str(CALLS), "0", str(SEEDS), SETTLES]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=600)
    return done.stdout.splitlines()


def by_threads() -> list[str]:
    world = ThreadsWorld(
        {"n1": Program(f"{CALLS}:main")},
        observe=lambda threads, modules: list(modules["socket_calls"].OUT),
    )
    try:
        while world.enabled():
            world.take(world.enabled()[0])
        found: list[str] = world.observe().state(0)
        return found
    finally:
        world.close()


def by_processes() -> list[str]:
    require("ptrace")
    command = [sys.executable, "-S", str(CALLS), "0", str(SEEDS), "0"]
    world = ProcessWorld({"n1": Server(command, ends=True), "n2": Server()})
    try:
        world.reset(0)
        while not world.finished and world.enabled():  # So many calls take virtual time.
            world.take(world.enabled()[0])
        return list(world.outputs[0].lines)
    finally:
        world.close()


@pytest.mark.slow
@pytest.mark.parametrize("run", [by_threads, by_processes])
def test_random_calls_give_what_they_give_on_linux(
    run: Callable[[], list[str]], linux: list[str]
) -> None:
    found = run()
    assert len(linux) == SEEDS
    for seed, (one, other) in enumerate(zip(linux, found, strict=True)):
        assert one.split("|") == other.split("|"), f"seed {seed}"
