"""The monitor of Go wakes late only while nobody needs it."""

from __future__ import annotations

import subprocess
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest
from needs import require

from demi.authoring.faults import pause, resume
from demi.core.events import External, Kind
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.languages import go_monitor
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.supervisor import Supervisor
from demi.interpose.processes.world import ProcessWorld
from demi.linux.calls import NAMES

from .conftest import without_machine_code


def _run(folder: Path) -> tuple[list[str], int, list[object]]:
    """What the program prints, its calls, and all steps."""
    world = ProcessWorld({"n1": Server("./ticking", ends=True)}, beside=folder)
    printed, steps = [*world.reset(1).log], []
    while world.enabled():
        step = world.take(world.enabled()[0])
        printed += step.log
        steps.append((repr(step), world.now, world.kernel.traps))
    world.close()
    return printed, world.kernel.traps, steps


@pytest.fixture(scope="module")
def ticking(programs: Path) -> None:
    require("go")
    source = Path(__file__).with_name("ticking.go")
    subprocess.run(["go", "build", "-o", programs / "ticking", source], check=True)


def _run_with_pause(folder: Path) -> list[object]:
    """Return the steps of a program that is paused until after its monitor was due, at 10 s."""
    servers = {"n1": Server("./ticking"), "n2": Server("sleep 12", ends=True)}
    world, steps = ProcessWorld(servers, beside=folder), []
    world.reset(1)
    for fault, until in ((None, 1), (pause("n1"), 12), (resume("n1"), 13)):
        if fault is not None:
            world.take(*world.offer([fault]))
        while world.now < until:
            steps.append((repr(world.take(world.enabled()[0])), world.now, world.kernel.traps))
    world.close()
    return steps


@pytest.mark.slow
@pytest.mark.usefixtures("ticking")
def test_an_overdue_monitor_wakes_with_and_without_machine_code(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps = _run_with_pause(programs)
    without_machine_code(monkeypatch)
    assert _run_with_pause(programs) == steps


@pytest.mark.usefixtures("ticking")
def test_goroutines_go_on_beside_one_that_waits_in_a_call(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    printed, calls, steps = _run(programs)
    assert printed[0] == "waited" and int(printed[1].split()[1]) <= 20  # milliseconds
    without_machine_code(monkeypatch)
    assert _run(programs)[2] == steps
    monkeypatch.setattr(go_monitor, "_has_no_work", lambda monitor: False)
    assert calls < _run(programs)[1] * 0.7
    monkeypatch.setattr(go_monitor, "_has_no_work", lambda monitor: True)
    assert int(_run(programs)[0][1].split()[1]) > 500


def _serve(folder: Path) -> tuple[list[str], list[object], Counter[str]]:
    """Give a ticking program a line every ten seconds; return its output, its steps, and its stops."""
    servers = {"n1": Server("./ticking serve", ends=True)}
    printed, steps, stops, dispatch = [], [], Counter[str](), Supervisor._dispatch

    def counted(kernel: Supervisor, thread: Thread) -> int | None:
        is_monitor = thread.process.monitor is thread
        stops["monitor" if is_monitor else NAMES[thread.tracee.number]] += 1
        return dispatch(kernel, thread)

    world = ProcessWorld(servers, inputs={"say": lambda _: "line"}, beside=folder)
    with closing(world), pytest.MonkeyPatch.context() as patch:
        patch.setattr(Supervisor, "_dispatch", counted)
        world.reset(1)
        lines = 0
        while world.enabled():
            event = world.enabled()[0]
            if world.now > 5 + 10 * lines:
                (event,) = world.offer([External(Kind.INJECT, ("n1",), "say", nth=lines)])
                lines += 1
            step = world.take(event)
            printed += step.log
            steps.append((repr(step), world.now, world.kernel.traps))
    return printed, steps, stops


@pytest.mark.usefixtures("ticking")
def test_a_goroutine_that_reads_the_input_needs_the_monitor_only_once(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    printed, steps, stops = _serve(programs)
    assert [line for line in printed if "line" in line] == [f"line {200 * n}" for n in (1, 2, 3, 4)]
    assert int(printed[-2].removeprefix("late ")) <= 20  # milliseconds
    assert stops["monitor"] < 170  # It stops 86 times; without parking, over twice as often.
    without_machine_code(monkeypatch)
    _, slow_steps, slow_stops = _serve(programs)
    assert slow_steps == steps
    assert stops["futex"] < slow_stops["futex"] * 0.7
