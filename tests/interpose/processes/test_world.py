"""Unmodified programs in C under a World: messages, time, crashes, cuts, repeats, ends."""

from __future__ import annotations

import errno
import fcntl
import os
import platform
import re
import select
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import demi
from demi.confinement.syscalls import syscall
from demi.core.events import External, Kind, Program
from demi.interpose.framing.base import Lines
from demi.interpose.processes.kernel import node
from demi.interpose.processes.nodes import commands
from demi.interpose.processes.preemption import floods, spinning
from demi.interpose.processes.programs import launch, mounts
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.syscalls import stops
from demi.interpose.processes.world import ProcessWorld
from demi.scheduler.execute import Subject, execute, record
from demi.scheduler.strategies.published import RandomWalk

ADD = [External(Kind.INJECT, (name,), "add", None, n) for n in (1, 2) for name in ("c1", "c2")]


def counter(programs: Path) -> ProcessWorld:
    client = Server("./counter add {server} 700", shows={"added": r"added (\d+)"})
    return ProcessWorld(
        {
            "server": Server("./counter serve 700", shows={"value": r"value (\d+)"}),
            "c1": client,
            "c2": client,
        },
        inputs={"add": lambda args: "add"},
        decoder=lambda port: Lines(),
        beside=programs,
    )


def target(programs: Path) -> demi.Target:
    def lost(view: Any) -> demi.Detail | None:
        if not (view.quiescent() and all(view)):
            return None
        added = int(view["c1"].added or 0) + int(view["c2"].added or 0)
        value = int(view["server"].value or 0)
        return (
            None if value == added else demi.Detail(("server",), f"{value} after {added} additions")
        )

    return demi.Target(
        "counter",
        "a counter whose clients lose updates",
        lambda config: counter(programs),
        lambda config: [demi.StateInvariant("EveryAdditionCounts", "none is lost", lost)],
        lambda config: demi.Profile(prefix=tuple(ADD), steps=200),
    )


def walk(world: ProcessWorld, steps: int = 200) -> list[tuple[Any, ...]]:
    """Take the first enabled event again and again; what happened."""
    seen = []
    for _ in range(steps):
        enabled = world.enabled()
        if not enabled:
            break
        event = enabled[0]
        label = world.label(event)
        step = world.take(event)
        seen.append((event, label, tuple(step.log), tuple(step.sent), world.digest()))
    return seen


def test_two_clients_count_and_the_same_schedule_gives_the_same_trace(programs: Path) -> None:
    world = counter(programs)
    try:
        runs = []
        for _ in range(5):
            world.reset(3)
            world.offer(ADD)
            runs.append(walk(world))
        labels = [label for _, label, *_ in runs[0]]
        assert labels.count("get") == labels.count("set") == 4
        assert world.observe()["server"].value == "4"
        assert [run == runs[0] for run in runs] == [True] * 5
    finally:
        world.close()


def test_the_lost_update_is_found_and_its_schedule_repeats_it(programs: Path) -> None:
    subject = Subject(target(programs), {})
    try:
        program = Program(tuple(ADD))
        runs = (execute(subject, RandomWalk(), n, program=program, steps=200) for n in range(20))
        violation = next((run.violation for run in runs if run.violation is not None), None)
        assert violation is not None, "20 random orders lose no update"
        assert violation.fingerprint == "EveryAdditionCounts"
    finally:
        subject.world.close()


def ask(world: ProcessWorld) -> None:
    """Begin a run in which c1 has asked for the number and waits."""
    world.reset(0)
    walk(world)
    world.take(world.offer([ADD[0]])[0])


def test_a_client_that_aborts_when_its_server_crashes_is_a_violation(programs: Path) -> None:
    world = counter(programs)
    try:
        ask(world)
        world.take(world.offer([External(Kind.CRASH, ("server",))])[0])
        assert not world.observe()["server"]
        reset = next(event for event in world.enabled() if event[1] == world.index["c1"])
        step = world.take(reset)
        assert step.failure is not None
        assert step.failure.detail().key == "SIGABRT@counter"
        assert step.failure.message == "added 0"
    finally:
        world.close()


def test_what_a_server_sent_before_its_crash_arrives_and_then_the_end(programs: Path) -> None:
    world = counter(programs)
    try:
        ask(world)
        world.take(world.enabled()[0])  # the server answers
        world.take(world.offer([External(Kind.CRASH, ("server",))])[0])
        to = world.index["c1"]
        assert [label for event, label, *_ in walk(world) if event[1] == to] == ["0", "fin"]
    finally:
        world.close()


def test_a_server_that_comes_back_listens_again_and_a_cut_link_refuses(programs: Path) -> None:
    world = counter(programs)
    try:
        world.reset(0)
        walk(world)
        for kind in (Kind.CRASH, Kind.RESTART):
            world.take(world.offer([External(kind, ("server",))])[0])
        assert world.observe()["server"].value == "0"
        cut = world.offer([External(Kind.CUT, ("server", "c1"))])[0]
        assert cut in world.enabled()
        world.take(cut)
        assert (0, 1) in world.cut
    finally:
        world.close()


def test_a_schedule_of_processes_can_be_recorded_twice_with_the_same_bytes(programs: Path) -> None:
    subject = Subject(target(programs), {})
    try:
        world = subject.world
        assert isinstance(world, ProcessWorld)
        world.reset(5)
        taken: list[Any] = []
        for _ in range(4):
            taken.append(world.enabled()[0])
            world.take(taken[-1])
        first, second = (record(subject, taken, 5, strategy="first") for _ in range(2))
        assert first == second
        assert first.entries[0].id == "c1>server:connect#1"
    finally:
        subject.world.close()


@pytest.mark.slow
def test_a_thread_that_spins_lets_another_one_go_on(
    programs: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    kept = tmp_path / "loops.txt"
    monkeypatch.setattr(spinning, "_cache_path", lambda: str(kept))
    spinning._known_loops.cache_clear()
    for module in (launch, stops):
        monkeypatch.setattr(module, "BUSY_SECONDS", 1)
    world = ProcessWorld({"n1": Server("./started")}, beside=programs)
    try:
        seen = [(world.reset(0).log, world.kernel.traps) for _ in range(3)]
    finally:
        world.close()
    calls = seen[0][1]
    assert seen == [
        (("1", "2", "3"), calls),
        (("1", "2", "3"), 2 * calls),
        (("1", "2", "3"), 3 * calls),
    ]
    size, place, code, name = kept.read_text().split()  # as another process finds it
    monkeypatch.setattr(stops, "leave_loop", None)
    spinning._known_loops.cache_clear()
    world = ProcessWorld({"n1": Server("./started")}, beside=programs)
    try:
        assert world.reset(0).log == ("1", "2", "3")
    finally:
        world.close()
    for other in (code, "00" + code[2:]):  # a program that was built anew
        kept.write_text(f"{size} {place} {other} {name}\n")
        spinning._known_loops.cache_clear()
        marked = SimpleNamespace(loops={}, read=lambda at, size: b"", write=lambda at, data: None)
        (tmp_path / other).symlink_to(programs / name)
        spinning.mark_loops(marked, str(tmp_path / other), 0x1000, 0, int(size))
        assert [*marked.loops] == ([0x1000 + int(place)] if other == code else [])


@pytest.mark.slow
def test_time_passes_while_a_program_only_runs(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The loop of an interpreter is known in no other run."""
    monkeypatch.setattr(spinning, "_cache_path", lambda: str(tmp_path / "loops.txt"))
    spinning._known_loops.cache_clear()
    for module in (launch, stops):
        monkeypatch.setattr(module, "BUSY_SECONDS", 1)
    script = "(while :; do :; done) & sleep 1; kill $!; wait $!; echo $?; sleep 99"
    world = ProcessWorld({"n1": Server(["sh", "-c", script])})
    try:
        world.reset(0)
        assert world.take(world.enabled()[0]).log[-1] == "143"
    finally:
        world.close()
    assert not (tmp_path / "loops.txt").exists()


@pytest.mark.slow
def test_a_program_that_never_rests_is_named(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (launch, stops):
        monkeypatch.setattr(module, "BUSY_SECONDS", 1)
    world = ProcessWorld({"n1": Server("./spin")}, beside=programs)
    with pytest.raises(demi.TargetError, match=r"n1 used .* and never became idle") as raised:
        world.reset(0)
    assert raised.value.where.startswith("main (spin) <")
    world.close()


KILLED = """
import sys
from pathlib import Path
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.processes.programs.program import Server
world = ProcessWorld({"n1": Server("./counter serve 700")}, beside=Path(sys.argv[1]))
world.reset(0)
print(world.kernel.hosts[0].main.pid, world._place.path, flush=True)
sys.stdin.read()
"""


@pytest.mark.slow
def test_nothing_is_left_when_demi_is_killed(programs: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", KILLED, str(programs)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        number, place = process.stdout.readline().split()
        server = syscall("pidfd_open", int(number))
        lock = os.open(os.path.join(os.path.dirname(place), place[-2:] + b".lock"), os.O_RDWR)
        process.send_signal(signal.SIGKILL)
        assert select.select([server], [], [], 20)[0], "the server outlives its supervisor"
        fcntl.flock(lock, fcntl.LOCK_EX)  # it is free when the folder is gone
        assert not os.path.exists(place)
        os.close(server)
        os.close(lock)


@pytest.mark.parametrize(
    ("does", "said", "where"),
    [
        (
            "refuse",
            "makes the system call mq_open, which is not supported",
            r"\bmain \(bad\) <.*; said last: a queue$",
        ),
        (
            "absent",
            "exited while starting: exit 1, without io_uring_setup",
            r"no ring \(it asked for io_uring_setup",
        ),
        ("terminal", "exited while starting: exit 1", r"no output \(it asked for a terminal"),
        (
            "asks",
            "exited while starting: exit 1",
            r"^bad: settings: Inappropriate ioctl for device$",
        ),
        ("forks", "n1 has started more than 8 processes", "^$"),
        ("exit", "exited while starting: exit 3", r"^bad: no configuration$"),
        (
            "background",
            "exited while starting: exit 0 .*must run in the foreground",
            r"^bad: no output$",
        ),
        ("flood", "made 1,000 system calls in one step", r"^getppid \(libc.* < main \(bad\) <"),
        ("talk", "wrote more than 1 MB in one step", r"^and another thing$"),
    ],
)
def test_a_program_that_cannot_be_served_is_named_with_its_place(
    does: str, said: str, where: str, programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(floods, "FLOOD", 1000)
    monkeypatch.setattr(node, "FLOOD", 1 << 20)
    monkeypatch.setattr(node, "PROCESSES", 8)
    world = ProcessWorld({"n1": Server(f"./bad {does}")}, beside=programs)
    try:
        with pytest.raises(demi.TargetError, match=said) as raised:
            world.reset(0)
        assert re.search(where, raised.value.where), raised.value.where
        left = [syscall("pidfd_open", process.pid) for process in world.kernel.hosts[0].processes]
    finally:
        world.close()
    for one in left:
        assert select.select([one], [], [], 10)[0]  # it was killed, and ends
        os.close(one)


READS = "n2 reads /sys/class/rtc/rtc0/time, which describes the real machine, so runs may differ"


POLLS = """
import select, sys, time
began = time.monotonic()
while time.monotonic() - began < float(sys.argv[2]):
    select.select([], [], [], float(sys.argv[1]))
print("now", round(time.monotonic() - began, 1), flush=True)
while True:
    select.select([], [], [], float(sys.argv[1]))
"""


def test_a_server_that_polls_comes_to_rest_in_few_events_and_overtakes_nobody() -> None:
    def polling(every: float, says: float) -> Server:
        return Server([sys.executable, "-S", "-c", POLLS, f"{every}", f"{says}"])

    world = ProcessWorld({"n1": polling(0.5, 100.2), "n2": polling(99.9, 1)})
    try:
        world.reset(0)
        steps = []
        while world.enabled():
            steps.append(world.take(world.enabled()[0]))
        assert [line for step in steps for line in step.log] == ["now 99.9", "now 100.5"]
        assert world.now > 400
        assert len(steps) < 70  # of 800 timeouts
    finally:
        world.close()


def outside(programs: Path) -> ProcessWorld:
    servers = {"n1": Server("./bad outside", ends=True), "n2": Server("./bad read", ends=True)}
    return ProcessWorld(servers, beside=programs)


def test_what_a_program_writes_outside_of_its_folder_is_of_its_run(programs: Path) -> None:
    world = outside(programs)
    try:
        world.reset(0)
        world.reset(0)  # the folder is not there, as in the first run
        assert world.notices.take() == (READS,)
        assert not os.path.exists("/var/tmp/demi-outside")
    finally:
        world.close()


def test_what_a_program_does_outside_of_its_folder_is_named(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mounts, "LAYERED", ())
    monkeypatch.setattr(commands, "allowed", lambda: {"file"})
    world = outside(programs)
    try:
        world.reset(0)
        assert world.notices.take() == (
            "n1 writes /var/tmp/demi-outside, which is outside its folder and persists from run to run",
            "n1 writes /var/tmp/demi-outside/x, which is outside its folder and persists from run to run",
            READS,
        )
        with pytest.raises(demi.TargetError):  # The folder of the first run is in its way.
            world.reset(0)
    finally:
        world.close()
        shutil.rmtree("/var/tmp/demi-outside", ignore_errors=True)


@pytest.mark.parametrize(
    ("text", "mode", "said"),
    [
        ("#!/usr/bin/nothing\n", 0o700, "its interpreter or loader is missing"),
        ("\x7fELF", 0o700, "it is not an executable for this machine"),
        ("#!/bin/sh\n", 0o600, "is not executable"),
    ],
)
def test_a_file_that_is_no_program_is_named_with_the_reason(
    text: str, mode: int, said: str, tmp_path: Path
) -> None:
    (tmp_path / "server").write_text(text)
    (tmp_path / "server").chmod(mode)
    world = ProcessWorld({"n1": Server("./server")}, beside=tmp_path)
    try:
        with pytest.raises(demi.TargetError, match=said):
            world.reset(0)
    finally:
        world.close()


def test_a_server_that_listens_elsewhere_is_named_when_the_run_is_over(programs: Path) -> None:
    servers = {
        "n1": Server("./counter serve 70"),
        "c1": Server("./counter add {n1} 700", ends=True),
    }
    world = ProcessWorld(servers, beside=programs)
    try:
        world.reset(0)
        walk(world)
        assert world.notices.take() == ()
        world.reset(0)
        said = "n1 does not listen at port 700, where c1 asked; it listens at 70"
        assert world.notices.take() == (said,)
    finally:
        world.close()


FORBIDDEN = """
import ctypes, struct
from demi.interpose.processes.programs import launch
from demi.linux.bpf import instruction as step
from demi.linux.calls import NUMBERS
program = [step(0x20, 0), step(0x15, NUMBERS["ptrace"], 0, 1), step(0x06, 0x50001), step(0x06, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(program))
given = ctypes.create_string_buffer(struct.pack("HxxxxxxQ", len(program), ctypes.addressof(code)))
ctypes.CDLL(None).prctl(38, 1, 0, 0, 0)
ctypes.CDLL(None).prctl(22, 2, given, 0, 0)
print(launch.missing()[0])
"""


def test_a_container_that_forbids_ptrace_is_recognized() -> None:
    done = subprocess.run(
        [sys.executable, "-c", FORBIDDEN], check=True, capture_output=True, text=True, timeout=60
    )
    assert "does not let a process be traced" in done.stdout, done.stderr


def refused(*given: Any) -> Any:
    """As `launch` where ptrace is forbidden."""
    raise OSError(errno.EPERM, "Operation not permitted")


@pytest.mark.parametrize(
    ("module", "name", "value", "said"),
    [
        (sys, "platform", "darwin", "only on Linux"),
        (platform, "machine", lambda: "riscv64", "but this machine is riscv64"),
        (platform, "release", lambda: "4.4.0-generic", "this kernel is 4.4.0-generic"),
        (launch, "launch", refused, "does not let a process be traced under a seccomp filter"),
    ],
)
def test_a_system_that_cannot_intercept_processes_says_why(
    module: Any, name: str, value: Any, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    launch._probe_tracing.cache_clear()
    monkeypatch.setattr(module, name, value)
    with pytest.raises(demi.TargetError, match=said) as raised:
        ProcessWorld({"n1": Server("true")})
    assert raised.value.remedy
    launch._probe_tracing.cache_clear()
