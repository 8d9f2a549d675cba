"""A stall holds one thread or goroutine at a function, and a search knows which functions never ran."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from needs import require

import demi
from demi.core.errors import TargetError
from demi.core.events import Program, Wait
from demi.core.exercise import ANY_FAULT, FUNCTION
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.replay import replay
from demi.scheduler.strategies.deviate import Deviate


def target_of(program: Path, functions: str = "") -> demi.Target:
    target = demi.processes(
        "steps", {"n1": demi.Server([str(program)], functions=functions)}, steps=40
    )
    target.input("n1")(write)
    return target.target


def write():
    return "commit"


def lines_after(program: Path, stall: demi.External, delay: float = 0.1) -> list[str]:
    """Return what the program prints around one input that follows a stall, after checking a replay."""
    items = Wait(seconds=0.9), stall, Wait(steps=1), Wait(seconds=delay), demi.input("n1", "write")
    with Subject(target_of(program), {}) as subject:
        recording = Recording(subject)
        outcome = execute(
            subject, Deviate(0, 1), 0, program=Program(items), steps=30, observer=recording
        )
        lines = [*subject.world.outputs[0].lines]
        assert replay(subject, recording.trace(outcome, 0, "test"), exact=True).divergence is None
    return lines[lines.index("announced") : lines.index("committed") + 1]


def test_a_thread_waits_while_the_others_go_on(programs):
    lines = lines_after(programs / "two_steps", demi.stall("n1", "commit", seconds=3.5))
    assert lines == ["announced", "tick", "tick", "committed"]


def test_a_stall_that_nobody_enters_in_time_has_no_effect(programs):
    lines = lines_after(programs / "two_steps", demi.stall("n1", "commit", seconds=1.5), delay=3)
    assert lines == ["announced", "committed"]


@pytest.mark.slow
@pytest.mark.parametrize(("function", "hits"), [("commit", True), ("never_called", False)])
def test_a_stall_counts_once_it_holds_a_thread_and_prints_nothing(programs, function, hits):
    stall = demi.stall("n1", function, seconds=3.5)
    prefix = [stall, Wait(steps=1), demi.input("n1", "write")]
    nodes = {"n1": demi.Server([str(programs / "two_steps")])}
    target = demi.processes("steps", nodes, steps=20, prefix=prefix, items=(0, 0))
    target.input("n1")(write)

    @target.invariant
    def only_own_lines(view):
        return ", ".join({*view.printed("n1")} - {"tick", "announced", "committed"}) or None

    hunt = demi.fuzz(target, seed=1, runs=1, workers=1, minimize=False)
    assert not hunt.violations and (ANY_FAULT in hunt.activity.reached) == hits


def compile_go(source: Path, folder: Path, mode: str = "exe", linking: str = "") -> Path:
    require("go")
    program = folder / "steps"
    settings = {"GO111MODULE": "off", "CGO_ENABLED": "1" if linking else "0"}
    command = ["go", "build", f"-buildmode={mode}", f"-ldflags=-s {linking}", "-o", program, source]
    subprocess.run(command, env=os.environ | settings, check=True)
    return program


@pytest.mark.slow
@pytest.mark.needs("cc")
@pytest.mark.parametrize("mode", ["exe", "pie"])
def test_go_code_is_found_behind_that_of_a_c_linker(programs, tmp_path, mode):
    source = Path(__file__).with_name("two_steps.go")
    program = compile_go(source, tmp_path, mode, "-linkmode=external")
    lines = lines_after(program, demi.stall("n1", "main.commit", seconds=3.5))
    assert lines[1:-1] in (["tick"] * 2, ["tick"] * 3)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["exe", pytest.param("pie", marks=pytest.mark.slow)])
def test_a_goroutine_waits_while_the_others_go_on(programs, tmp_path, mode):
    program = compile_go(Path(__file__).with_name("two_steps.go"), tmp_path, mode)
    lines = lines_after(program, demi.stall("n1", "main.commit", seconds=3.5))
    assert lines[1:-1] in (["tick"] * 2, ["tick"] * 3)


MOVING = """package main

import ("bufio"; "os"; "runtime"; "time")

//go:noinline
func commit(text *string, index int) {
	var room [FRAME]string
	room[index] = *text
	println(room[len(*text)-9])
}

//go:noinline
func descend(depth int) { if depth > 0 { descend(depth - 1) } }

func main() {
	go func() { for { time.Sleep(time.Second); runtime.GC(); runtime.Gosched(); println("tick") } }()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		go func() { descend(DEPTH); text := lines.Text() + "ted"; println("announced"); commit(&text, 0) }()
	}
}
"""


@pytest.mark.slow
@pytest.mark.parametrize(("frame", "depth"), [(2, 5000), (220, 0)], ids=["shrinks", "grows"])
def test_the_stack_of_a_stalled_goroutine_may_move(programs, tmp_path, frame, depth):
    source = tmp_path / "moving.go"
    source.write_text(MOVING.replace("FRAME", str(frame)).replace("DEPTH", str(depth)))
    lines = lines_after(compile_go(source, tmp_path), demi.stall("n1", "main.commit", seconds=3.5))
    assert lines[1:-1] in (["tick"] * 2, ["tick"] * 3)


def test_an_unknown_function_is_named_with_a_similar_one(programs):
    with pytest.raises(TargetError) as raised:
        lines_after(programs / "two_steps", demi.stall("n1", "comit", seconds=1))
    assert "'comit'" in raised.value.what and "commit" in raised.value.remedy


def test_a_program_without_symbols_is_refused(programs, tmp_path):
    subprocess.run(["strip", "-o", tmp_path / "stripped", programs / "two_steps"], check=True)
    with pytest.raises(TargetError, match="no function symbols"):
        lines_after(tmp_path / "stripped", demi.stall("n1", seconds=1))


@pytest.mark.slow
def test_a_search_lists_the_functions_that_never_ran(programs):
    hunt = demi.fuzz(target_of(programs / "two_steps", "^(main|commit|never_called)$"), runs=3)
    assert hunt.activity.never_reached(FUNCTION) == ["never_called"]
    assert not hunt.activity.never


SYNCING = """package main

import ("bufio"; "os")

//go:noinline
func save(file *os.File) { file.WriteString("x"); file.Sync() }

//go:noinline
func greet() { os.Stdout.WriteString("hello\\n") }

func main() {
	file, _ := os.Create("data")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); { greet(); save(file) }
}
"""


@pytest.mark.slow
def test_functions_that_lead_to_a_durable_write_are_told_from_others(tmp_path):
    source = tmp_path / "syncing.go"
    source.write_text(SYNCING)
    with Subject(target_of(compile_go(source, tmp_path)), {}) as subject:
        world = subject.world
        world.reset(0)
        world.watch_functions()
        world.take(*world.offer((demi.input("n1", "write"),)))
        assert world.recent_functions(0) == {"main.greet": False, "main.save": True}
