"""Processes of a search that are killed: the answer is that of an undisturbed search, and nothing hangs.

The system itself kills its process once, in the middle of a step, so the moment is the same every time; the
slow tests kill from outside at any moment.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import pytest
from systems import subject_of

from demi.core.errors import TargetError
from demi.core.events import Program
from demi.core.target import Profile
from demi.dpor.explore import explore_processes
from demi.fuzzer import run as making
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import drain_events, search
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Killed, RemoteError, Workers, forking

PARENT = os.getpid()
MOMENTS = (1, 17, 90)  # messages that a process has handled


def fragile(mark: Path, at: int) -> Callable[[], Subject]:
    """Five nodes that send their names to n0, which fails when the last comes first; one process dies."""
    handled = [0]

    class First(Node):
        def __init__(self) -> None:
            self.got: tuple[str, ...] = ()

        def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
            handled[0] += os.getpid() != PARENT
            if handled[0] == at and not mark.exists():
                mark.touch()
                os.kill(os.getpid(), signal.SIGKILL)
            self.got += (sender,)
            if self.got == ("n5", "n4", "n3", "n2", "n1"):
                raise ValueError

    class Sender(Node):
        def on_start(self, ctx: Context) -> None:
            ctx.send("n0", ctx.name)

    nodes = {"n0": First, **dict.fromkeys(("n1", "n2", "n3", "n4", "n5"), Sender)}
    return lambda: subject_of(lambda: ActorWorld(nodes))


@pytest.mark.slow
@pytest.mark.parametrize("at", MOMENTS)
def test_a_hunt_gives_the_same_answer_when_a_worker_is_killed(
    at: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(making, "BLOCK_RUNS", 70)
    plan = FuzzPlan(Profile(), "random", seed=9)
    quiet, killed = (
        drain_events(
            search(
                fragile(tmp_path / "mark", moment), plan, runs=300, seconds=0, keep=300, workers=2
            )
        )
        for moment in (-1, at)
    )
    assert (tmp_path / "mark").exists()
    assert killed == quiet
    assert (quiet.runs, bool(quiet.found)) == (300, True)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("at", MOMENTS)
def test_an_exploration_gives_the_same_answer_when_a_worker_is_killed(
    at: int, tmp_path: Path
) -> None:
    quiet, killed = (
        explore_processes(fragile(tmp_path / "mark", moment), Program(), workers=2, keep=0)
        for moment in (-1, at)
    )
    assert (tmp_path / "mark").exists()
    assert (killed.executions, killed.violations, killed.complete) == (120, quiet.violations, True)
    assert len(quiet.violations) == 1


def test_a_subtree_that_kills_its_process_each_time_is_an_error() -> None:
    class Deadly(Node):
        def on_start(self, ctx: Context) -> None:
            ctx.send(ctx.name, 0)

        def on_message(self, ctx: Context, sender: str, msg: int) -> None:
            if os.getpid() != PARENT:
                os._exit(9)

    with pytest.raises(TargetError, match="kills its worker process every time: exit code 9"):
        explore_processes(
            lambda: subject_of(lambda: ActorWorld({"a": Deadly})), Program(), workers=2
        )


def test_what_a_task_raises_keeps_its_traceback() -> None:
    def work(task: int) -> int:
        return 1 // task

    with Workers(2, lambda: work) as workers:
        workers.submit(0)
        with pytest.raises(RemoteError, match="ZeroDivisionError") as caught:
            while workers.tasks:
                workers.answers(1.0)
    assert "in work" in caught.value.tb


def parent_unless_three() -> Callable[[], Callable[[int], int]]:
    def work(task: int) -> int:
        if task == 3:
            os._exit(task)
        return os.getppid()

    return lambda: work


@pytest.mark.slow
def test_a_spawned_process_outlives_the_forks_that_do_its_tasks() -> None:
    found = []
    with Workers(1, partial(forking, parent_unless_three), "spawn") as workers:
        for task in (1, 3, 1):
            workers.submit(task)
            while workers.tasks:
                found += workers.answers(1.0)
    (_, before), killed, (_, after) = found
    assert killed == (3, Killed(3))
    assert before == after


COMMANDS = {
    "fuzz": ("fuzz", "raft", "--bug", "none", "-n", "200", "--steps", "100", "--seed", "1"),
    "explore": (
        "explore",
        "raft",
        "--bug",
        "none",
        "--set",
        "nodes=3",
        "--bound",
        "steps=9",
        "--bound",
        "timers=4",
        "--algorithm",
        "source",
    ),
}


def answer(words: list[str], moment: int) -> tuple[list[str], bool]:
    """What a command says, and whether a worker of it was killed; moment 0: none is."""
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as running:
        command, killed = psutil.Process(running.pid), False
        while moment and not killed and running.poll() is None:
            # The command's own child is the confined search, which has the workers.
            workers = command.children(recursive=True)[1:]
            for child in workers[moment % 2 :][:1]:
                time.sleep(0.04 * moment)
                with suppress(psutil.NoSuchProcess):  # it was no worker, but a short command
                    child.kill()
                    killed = True
        said = running.communicate(timeout=600)[0].splitlines()
    return [str(running.returncode), *(line.split('"seconds"')[0] for line in said)], killed


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    "moments", [(1, 10), pytest.param((2, 5), marks=pytest.mark.soak)], ids=["ends", "between"]
)
def test_workers_killed_from_outside_early_and_late(command: str, moments: tuple[int, int]) -> None:
    words = [sys.executable, "-m", "demi", *COMMANDS[command], "-j", "2", "--json"]
    quiet, _ = answer(words, 0)
    assert [answer(words, moment) for moment in moments] == [(quiet, True)] * 2
