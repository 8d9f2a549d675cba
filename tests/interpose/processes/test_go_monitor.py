"""The monitor of Go wakes late only while nobody needs it."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from demi.authoring.faults import pause, resume
from demi.interpose.processes import go_monitor, own_answers
from demi.interpose.processes.program import Server
from demi.interpose.processes.world import ProcessWorld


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
    if shutil.which("go") is None:
        pytest.skip("Go is not installed")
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


@pytest.mark.usefixtures("ticking")
def test_an_overdue_monitor_wakes_with_and_without_machine_code(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps = _run_with_pause(programs)
    monkeypatch.setattr(own_answers, "OFF", True)
    assert _run_with_pause(programs) == steps


@pytest.mark.usefixtures("ticking")
def test_goroutines_go_on_beside_one_that_waits_in_a_call(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    printed, calls, steps = _run(programs)
    assert printed[0] == "waited" and int(printed[1].split()[1]) <= 20  # milliseconds
    monkeypatch.setattr(own_answers, "OFF", True)
    assert _run(programs)[2] == steps
    monkeypatch.setattr(go_monitor, "_has_no_work", lambda monitor: False)
    assert calls < _run(programs)[1] * 0.7
    monkeypatch.setattr(go_monitor, "_has_no_work", lambda monitor: True)
    assert int(_run(programs)[0][1].split()[1]) > 500
