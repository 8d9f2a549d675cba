"""Rounds in machine code are those of Python: every wait, its time and its place in the order."""

from __future__ import annotations

import sys
from contextlib import closing
from pathlib import Path

import pytest

from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.shortcuts import syscall_buffer
from demi.interpose.processes.syscalls import transfer
from demi.interpose.processes.tracer.generate import is_current
from demi.interpose.processes.tracer.machine_code import FOLDER
from demi.interpose.processes.world import ProcessWorld

from .conftest import SHARES_CALL_SITE, without_machine_code


def _run(programs: Path) -> tuple[list[object], int]:
    """All that a run shows, and how many calls were answered in machine code."""
    world = ProcessWorld({"n1": Server("./waiting", ends=True)}, beside=programs)
    seen: list[object] = [world.reset(1).log]
    answered = places = 0
    while world.enabled():
        step = world.take(world.enabled()[0])
        answered += world.kernel.loop.traps
        places = max([places, *(len(one.sites) for one in world.kernel.hosts[0].processes)])
        seen.append((repr(step), world.now, world.kernel.traps))
    world.close()
    # waits that may be over without a stop
    assert places == (0 if syscall_buffer.OFF else 4 if SHARES_CALL_SITE else 8)
    return seen, answered


def test_the_same_with_and_without(programs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert is_current(FOLDER / "rounds.c"), "this would test old code; run `make machine-code`"
    shipped, answered = _run(programs)
    assert answered > 50
    assert "c 110" in str(shipped)  # ETIMEDOUT
    without_machine_code(monkeypatch)
    assert _run(programs) == (shipped, 0)


@pytest.mark.slow
def test_what_is_written_in_a_round_ends_its_event(monkeypatch: pytest.MonkeyPatch) -> None:
    command = [sys.executable, "-S", "beating.py"]
    servers = {"a": Server(command, ends=True), "b": Server([*command, "{a}"], ends=True)}

    def run() -> tuple[list[object], int]:
        world = ProcessWorld(servers, beside=Path(__file__).parent)
        seen: list[object] = [world.reset(1).log]
        while world.enabled():
            seen.append((repr(world.take(world.enabled()[0])), world.now, world.kernel.traps))
        world.close()
        return seen, len(asked)

    asked, send = [], transfer.send
    monkeypatch.setattr(transfer, "send", lambda *given: asked.append(1) or send(*given))
    with_them, few = run()
    without_machine_code(monkeypatch)
    without, more = run()
    assert with_them == without
    assert few < more - few - 30


def test_a_last_timeout_arms_no_clock():
    code = "import _thread; a = _thread.allocate_lock(); a.acquire(); a.acquire(timeout=1); a.acquire()"
    with closing(ProcessWorld({"n1": Server([sys.executable, "-Sc", code])})) as world:
        world.reset(1)
        step = world.take(*world.enabled())
        assert not (step.armed or step.cancelled or world.enabled())
