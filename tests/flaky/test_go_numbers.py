"""Go's random numbers differ between runs that share their start."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

import demi
from demi.core.branching import AFTER_BOOT, SharedStart
from demi.core.target import configure
from demi.scheduler.execute import Subject

from .conftest import Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace", "go")]

SERVER = """package main
import ("fmt"; "math/rand"; "time")
func main() { for { time.Sleep(time.Second); fmt.Println("drew", rand.Int63()) } }
"""
SELECTING_SERVER = """package main
import ("fmt"; "time")
func main() {
    ready := make(chan int); close(ready)
    for {
        time.Sleep(time.Second)
        bits := ""
        for len(bits) < 40 { select { case <-ready: bits += "0"; case <-ready: bits += "1" } }
        fmt.Println("drew", bits)
    }
}
"""
OLD_GO = Path("/usr/lib/go-1.19/bin/go")


@pytest.mark.needs("synctest")  # Early releases do not seed `math/rand`.
@pytest.mark.parametrize(
    ("linker", "stripped", "different"),
    [("", 1, 3), ("-s -w", 1, 3), ("-s -w", 0, 1)],
    ids=["plain", "stripped", "older"],
)
def test_a_server_draws_by_the_seed_of_its_run(
    project: Project, monkeypatch: pytest.MonkeyPatch, linker: str, stripped: int, different: int
) -> None:
    project.add("main.go", SERVER)
    project.environment["GO111MODULE"] = "on"
    project.add("go.mod", "module example\n\ngo 1.25\n")
    project.natively("go", "build", f"-ldflags={linker}", "-o", "server")
    monkeypatch.chdir(project.folder)
    check_draws(project, stripped, different)


def check_draws(project: Project, stripped: int, different: int) -> None:
    target = demi.processes("draws", {"a": str(project.folder / "server")}).target
    target = replace(target, shared_start=SharedStart(0, AFTER_BOOT, stripped=stripped))

    with Subject(target, configure(target)) as subject:

        def draw(seed: int) -> str:
            world = subject.world
            subject.session(seed).start()
            while not (log := world.take(world.enabled()[0]).log):
                pass
            return log[0]

        drawn = [draw(seed) for seed in (1, 3, 5, 1)]
    assert all("drew" in line for line in drawn)
    assert (len({*drawn}), drawn[0]) == (different, drawn[3])


@pytest.mark.skipif(not OLD_GO.exists(), reason="Debian's Go 1.19 is not installed")
@pytest.mark.parametrize(("stripped", "different"), [(1, 3), (0, 1)], ids=["stripped", "older"])
def test_a_stripped_server_of_an_early_release_draws_by_the_seed_too(
    project: Project, monkeypatch: pytest.MonkeyPatch, stripped: int, different: int
) -> None:
    project.add("main.go", SELECTING_SERVER)
    project.natively(str(OLD_GO), "build", "-ldflags=-s -w", "-o", "server", "main.go")
    monkeypatch.chdir(project.folder)
    check_draws(project, stripped, different)


@pytest.mark.needs("synctest")
def test_a_long_test_begins_with_other_random_numbers(project: Project) -> None:
    project.add("placement_test.go")
    answer = project.search("go", "test", "-run", "Drawn|Shuffled", options="-n 150 --no-delays")
    assert answer.statuses == {"TestDrawn": "flaky", "TestShuffled": "passed"}
    assert (answer.finding["holds"], answer.finding["other_random_numbers"]) == ([], True)
    assert [test["tactics"] for test in answer.of("test") if test["status"] == "flaky"] == [{}]
    # Two other lines draw before and after this one, and decide nothing.
    assert answer.finding["draw"][0].startswith("placement_test.go:14 ")
    project.assert_replays(answer)


@pytest.mark.needs("synctest")
def test_no_draw_is_named_if_two_lines_decide_together(project: Project) -> None:
    project.add("placement_test.go")
    finding = project.search("go", "test", "-run", "Collision", options="-n 150").finding
    assert (finding["holds"], finding["draw"]) == ([], [])


def test_the_order_of_maps_varies(project: Project) -> None:
    project.add("placement_test.go")
    answer = project.search("go", "test", "-run", "MapOrder", options="-n 300")
    assert (answer.code, answer.finding["message"]) == (1, "b comes first")
