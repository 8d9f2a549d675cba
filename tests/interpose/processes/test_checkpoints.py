"""Runs that branch from checkpoints equal those that start cold, and nothing of a checkpoint is left."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
from collections import Counter, OrderedDict
from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random

import psutil
import pytest

import demi
from demi.confinement.syscalls import syscall
from demi.core.branching import AFTER_BOOT, SharedStart, starting_cold
from demi.core.errors import DivergenceError, UsageError
from demi.core.events import Event, External, Kind
from demi.core.world import Step
from demi.fuzzer import warm_up
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import record_run
from demi.interpose.processes.checkpoints import branching
from demi.interpose.processes.checkpoints.branching import MEMORY_VARIABLE, BranchingWorld
from demi.interpose.processes.checkpoints.errors import CheckpointError
from demi.interpose.processes.checkpoints.injection import Injector
from demi.interpose.processes.checkpoints.objects import ObjectSnapshot
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.trace.codec import load, save

pytestmark = pytest.mark.needs("ptrace")
HERE = Path(__file__).parent
PYTHON = [sys.executable, "-S", "-u"]
COMMANDS = ["write", "sync", "signal_itself", "delete", "end_child", "show"]
FAULTS = {
    "crash": External(Kind.CRASH, ("n1",)),
    "restart": External(Kind.RESTART, ("n1",)),
    "power_loss": External(Kind.INJECT, ("n1",), "power_loss"),
}
WATCHES = """
import ctypes, os
libc = ctypes.CDLL(None)
os.mkdir("conf")
watch = libc.inotify_init1(os.O_NONBLOCK)
libc.inotify_rm_watch(watch, libc.inotify_add_watch(watch, b".", 0x100))
libc.inotify_add_watch(watch, b"conf", 0x100)
"""


def world_of(*arguments: str) -> BranchingWorld:
    server = Server([*PYTHON, *(arguments or ["stateful.py"])])
    inputs = {name: lambda args, name=name: name for name in COMMANDS}
    world = BranchingWorld(ProcessWorld({"n1": server}, inputs=inputs, beside=HERE))
    world.shared_start = SharedStart(0, 100)
    return world


def run(world: BranchingWorld, prefix: list[str], rest: list[str], seed: int = 0) -> list[object]:
    """Return all that can be seen in a run with a checkpoint after its prefix."""
    seen: list[object] = [world.reset(seed).log]
    for index, name in enumerate([*prefix, *rest]):
        if index == len(prefix):
            world.mark_branch_point()
        (event,) = world.offer([FAULTS.get(name) or External(Kind.INJECT, ("n1",), name)])
        step = world.step(event)
        seen.append((step.log, step.failure, world.now, world.node_digest(0)))
    return seen


def run_cold(
    world: BranchingWorld, prefix: list[str], rest: list[str], seed: int = 0
) -> list[object]:
    with starting_cold(world):
        return run(world, prefix, rest, seed)


@pytest.mark.slow
@pytest.mark.usefixtures("only_required_checkpoints")
def test_every_branch_equals_a_cold_run_whatever_the_one_before_has_destroyed() -> None:
    prefix = ["write", "sync", "write", "signal_itself"]
    branches = [
        ["write", "write", "show", "delete"],
        ["show", "write", "end_child", "show"],
        ["power_loss", "restart", "show"],
        ["crash", "restart", "show"],
        ["write", "sync", "power_loss", "restart", "show"],
    ]
    with closing(world_of()) as world:
        expected = [run_cold(world, prefix, rest) for rest in branches]
        assert "SIGCHLD" in expected[1][-2][0]
        assert [run(world, prefix, rest) for rest in branches] == expected
        assert (world.cold_starts, world.restores) == (len(branches) + 1, len(branches))
        run_cold(world, [], ["delete"])  # This replaces every file.
        assert run(world, prefix, branches[1]) == expected[1]
        assert world.cold_starts == len(branches) + 2
        assert not world.notices.take()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_random_runs_with_checkpoints_everywhere(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("BRANCH_SECONDS", "BRANCH_COST_FACTOR"):
        monkeypatch.setattr(branching, name, 0)
    rng, names, runs = Random(seed), [*COMMANDS, "write", "show", *FAULTS, "restart"], [[]]
    for _ in range(12):
        earlier = rng.choice(runs)
        runs.append([*earlier[: rng.randint(0, len(earlier))], *rng.choices(names, k=3), "show"])
    with closing(world_of()) as world:
        expected = [run_cold(world, steps, []) for steps in runs]
        assert [run(world, steps, []) for steps in runs * 2] == expected * 2
        assert world.restores > len(runs)


def test_a_later_offer_changes_no_list_of_enabled_events() -> None:
    def enabled_before_offer(world: BranchingWorld) -> list[object]:
        world.reset(0)
        enabled = world.enabled()
        world.offer([FAULTS["crash"]])
        return [*enabled]

    with closing(world_of("-c", "input()")) as world:
        assert enabled_before_offer(world) == []
        with starting_cold(world):
            assert enabled_before_offer(world) == []


def test_seeds_share_the_start_and_differ_after_it() -> None:
    script = "import os\nwhile True: print(os.urandom(8)); input()"
    with closing(world_of("-c", script)) as world:
        world.shared_start = SharedStart(32, AFTER_BOOT)
        runs = [run(world, [], ["show"], seed) for seed in (0, 1, 32)]
        assert runs[0][0] == runs[1][0] != runs[2][0]
        assert len({line for seen in runs[:2] for line in (*seen[0], *seen[1][0])}) == 3
        assert world.cold_starts == 2
        assert run_cold(world, [], ["show"], 1) == runs[1]


@pytest.mark.parametrize(
    ("megabytes", "script", "resource"),
    [
        ("100", f"{WATCHES}\nos.rename('conf', 'other')", "watches"),
        ("1", "data = b'x' * 2_000_000", MEMORY_VARIABLE),
    ],
)
def test_what_prevents_a_checkpoint_is_named_once(
    megabytes: str, script: str, resource: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(MEMORY_VARIABLE, megabytes)
    with closing(world_of("-c", f"{script}\nwhile True: print(input())")) as world:
        runs = [run(world, [], ["show"], seed) for seed in range(4)]
        assert runs == runs[:1] * 4
        (note,) = world.notices.take()
        assert resource in note
        assert (world.cold_starts, world.restores) == (4, 0)


@pytest.mark.slow
def test_the_oldest_checkpoint_gives_way_at_the_memory_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(MEMORY_VARIABLE, "40")
    with closing(world_of("-c", "data = b'x' * 25_000_000\nwhile True: input()")) as world:
        for seed, prefix in enumerate((["write"], ["sync"], ["sync"], ["write"])):
            run(world, prefix, ["show"], seed)
        assert world.cold_starts == 3


def test_a_memory_limit_must_be_a_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(MEMORY_VARIABLE, "2G")
    with pytest.raises(UsageError):
        world_of()


def traced_by(pid: int) -> list[int]:
    """Return a pidfd of each process that another one traces."""
    found = []
    for other in psutil.pids():
        try:
            if f"TracerPid:\t{pid}\n" in Path(f"/proc/{other}/status").read_text():
                found.append(syscall("pidfd_open", other))
        except OSError:
            continue
    return found


@pytest.mark.slow
@pytest.mark.parametrize("how", ["kill", "close"])
def test_no_frozen_process_outlives_its_world(how: str) -> None:
    script = (
        f"import sys; sys.path.insert(0, {str(HERE)!r}); from test_checkpoints import *\n"
        "world = world_of(); run(world, [], ['write']); print(flush=True); input(); world.close(); input()"
    )
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [sys.executable, "-c", script], stdin=pipe, stdout=pipe, bufsize=0
    ) as owner:
        owner.stdout.readline()
        traced = traced_by(owner.pid)
        assert len(traced) == 4  # the program and its child, each frozen and restored
        if how == "kill":
            owner.send_signal(signal.SIGKILL)
        else:
            owner.stdin.write(b"\n")
        for descriptor in traced:
            assert select.select([descriptor], [], [], 60)[0]
            os.close(descriptor)
        owner.kill()


SLOW_SERVER = """
import os, time
for second in range(3):
    time.sleep(1)
    print("phase", "abc"[second], [os.getppid() for _ in range(50)][0])
while True:
    print(input(), os.urandom(2).hex())
"""


@pytest.mark.parametrize("prefix", [[], [demi.Wait(seconds=2.5)]])
def test_a_search_shares_a_slow_start_and_its_traces_replay_cold(
    prefix: list[demi.Wait], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(warm_up, "EXPENSIVE_START_CALLS", 100)
    builder = demi.processes(
        "slow", {"n1": [*PYTHON, "-c", SLOW_SERVER]}, prefix=prefix, items=(2, 2)
    )

    @builder.input("n1")
    def ask() -> str:
        return "asked"

    target = builder.target
    with Subject(target, {}) as subject:
        plan = make_plan(target, {}, (), "", 3, 0)
        traces = [record_run(subject, plan, number) for number in (5, 70)]
        assert subject.world.cold_starts == 1 + len(traces)  # Each trace is verified cold.
    assert traces[0].entries[:3] == traces[1].entries[:3]
    assert [entry.is_external for entry in traces[0].entries[:3]] == [False] * 3
    assert traces[0].entries[-1].log != traces[1].entries[-1].log
    save(traces[1], tmp_path / "trace.jsonl")
    with Subject(target, {}) as subject:
        again = replay(subject, load(tmp_path / "trace.jsonl"), exact=True)
    assert again.divergence is None


class Slotted:
    __slots__ = ("late", "next_number", "value")


def test_objects_are_restored_in_place() -> None:
    item, inner = Slotted(), bytearray(b"a")
    item.value, item.next_number = (inner, Counter("aab"), OrderedDict(x={1})), count(5).__next__
    snapshot = ObjectSnapshot([item], [], ())
    for _ in range(2):
        assert item.next_number() == 5
        inner += b"b"
        item.value[1].update("c")
        item.value[2]["x"].add(2)
        item.value = item.late = None
        snapshot.restore()
        assert item.value == (b"a", Counter("aab"), OrderedDict(x={1}))
        assert item.value[0] is inner
        assert not hasattr(item, "late")


def test_an_object_with_hidden_state_is_refused() -> None:
    with pytest.raises(CheckpointError):
        ObjectSnapshot([{"random": Random(1)}], [], ())


@pytest.mark.slow
def test_a_watch_keeps_its_number_and_its_unread_events_in_every_branch() -> None:
    script = f"{WATCHES}\nwhile True: os.mkdir('conf/' + input()); print(os.read(watch, 999))"
    branches = [["show"], ["write", "crash"], ["show", "power_loss"], ["write"]]
    with closing(world_of("-c", script)) as world:
        expected = [run_cold(world, [], rest) for rest in branches]
        events = eval(expected[0][1][0][0])
        assert (events[0], events[16], events[32:36]) == (1, 2, b"show")
        assert [run(world, [], rest) for rest in branches] == expected
        assert world.restores == len(branches)


def test_a_repeated_step_may_find_other_locations_but_have_no_other_effects(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    looks = count()
    monkeypatch.setattr(ProcessWorld, "locate_before", lambda self, event: [next(looks)])
    with closing(world_of()) as world:
        run(world, ["write", "sync"], ["show"])
        # This run leaves the path before its checkpoint, and so repeats the first input from a cold start.
        assert run(world, ["write"], ["show"]) == run_cold(world, ["write"], ["show"])

    with closing(world_of()) as world:
        run(world, ["write", "sync"], ["show"])
        take = ProcessWorld.take

        def take_with_other_log(self: ProcessWorld, event: Event) -> Step:
            step = take(self, event)
            step.log = ("another line",)
            return step

        monkeypatch.setattr(ProcessWorld, "take", take_with_other_log)
        with pytest.raises(DivergenceError, match="does not repeat"):
            run(world, ["write"], ["show"])


def test_a_ctrl_c_just_after_a_thread_is_restored_ends_its_process(monkeypatch):
    script = "import _thread, time; _thread.start_new_thread(time.sleep, (99,)); input(); input()"
    clone, made = Injector.clone, []

    def interrupt_after_second_clone(self, *arguments):
        made.append(clone(self, *arguments))
        if len(made) == 2:  # The first is the process, and the second its other thread.
            raise KeyboardInterrupt
        return made[-1]

    with closing(world_of("-c", script)) as world:
        run(world, [], ["show"])
        monkeypatch.setattr(Injector, "clone", interrupt_after_second_clone)
        with pytest.raises(KeyboardInterrupt):
            run(world, [], ["write"])
        assert not psutil.pid_exists(made[1].tid)


def test_only_the_latest_starts_keep_their_checkpoints() -> None:
    with closing(world_of()) as world:
        world.shared_start, starts = SharedStart(2, 100), []
        for seed in 0, 2, 4, 5, 3, 1:
            run(world, ["write"], ["show"], seed)
            starts.append(world.cold_starts)
    assert starts == [1, 2, 3, 3, 3, 4]


def test_repeating_another_run_keeps_only_the_checkpoint_of_the_start() -> None:
    with closing(world_of()) as world:
        world.shared_start = SharedStart(0, 1)
        world.expect_repeats(1)
        run(world, ["write"], ["show"], 1)
        run(world, ["write", "sync"], ["show"], 1)
        before = len(world._kept)
        world.expect_repeats(2)
        assert 0 < len(world._kept) < before
        run(world, ["write"], ["show"], 2)
        assert world.cold_starts == 1


ATTRIBUTES = """
import os, sys
os.mkdir("folder")
for name in "file", "replaced", "read-only":
    open(name, "w").close()
places = [".", "folder", "file", "replaced", "read-only", os.open(".", os.O_TMPFILE | os.O_RDWR)]
for place in places:
    os.setxattr(place, "user.kept", b"old")
os.chmod("read-only", 0o444)
for line in sys.stdin:
    if line == "write\\n":
        os.chmod("read-only", 0o644)
        for place in places:
            os.setxattr(place, "user.kept", b"new")
            os.setxattr(place, "user.added", b"new")
        os.chmod("read-only", 0o444)
        os.remove("replaced")
        open("replaced", "w").close()
    print([{name: os.getxattr(one, name) for name in sorted(os.listxattr(one))} for one in places])
"""


@pytest.mark.slow
@pytest.mark.usefixtures("only_required_checkpoints")
def test_a_branch_has_the_extended_attributes_of_its_checkpoint() -> None:
    branches = ["write"], ["show"]
    with closing(world_of("-c", ATTRIBUTES)) as world:
        expected = [run_cold(world, ["show"], rest) for rest in branches]
        assert "user.added" in expected[0][-1][0][0]
        assert [run(world, ["show"], rest) for rest in branches] == expected
        assert world.restores == len(branches)
