"""Calls that programs answer themselves give what demi would have answered."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from demi.events import External, Kind
from demi.interpose.processes import ProcessWorld, Server, own_answers

CLIENT = "bash -c 'exec 3<>/dev/tcp/{n1}/700; echo hello world >&3; sleep 1; echo again >&3'"


def test_the_code_is_that_of_its_source(tmp_path: Path) -> None:
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        pytest.skip("no compiler")
    source, made = Path(own_answers.__file__).with_suffix(".S"), tmp_path / "own_answers.o"
    subprocess.run([compiler, "-c", str(source), "-o", str(made)], check=True)
    assert own_answers.CODE in made.read_bytes()


def test_the_same_with_and_without(programs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def run() -> tuple[list[object], int, int]:
        world = ProcessWorld(
            {"n1": Server("./asking"), "c1": Server()},
            inputs={"say": lambda args: CLIENT},
            beside=programs,
        )
        seen: list[object] = [world.reset(1).log]
        world.offer([External(Kind.INJECT, ("c1",), "say")])
        stops = 0
        node = world.kernel.hosts[0]
        while world.enabled():
            step = world.take(world.enabled()[0])
            seen.append((step.event, step.log, step.sent))
            stops = max(stops, *(len(one.sites) for one in node.processes), 0)
        seen.append((world.now, world.kernel.traps))
        world.close()
        return seen, stops

    with_them, changed = run()
    monkeypatch.setattr(own_answers, "OFF", True)
    without, unchanged = run()
    assert with_them == without
    assert changed == 10 and not unchanged  # five places (two of wait4), and where each is now
    assert "wrong child" not in str(with_them)
    assert "b 66" in str(with_them)
