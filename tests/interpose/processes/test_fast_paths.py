"""Each shortcut saves work, and gives the run that there would be without it."""

from __future__ import annotations

import sys
from collections import Counter
from contextlib import closing
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest

import demi
from demi.core.branching import SharedStart
from demi.core.errors import UsageError
from demi.core.events import External, Kind
from demi.core.invariant import View
from demi.core.target import configure
from demi.core.world import World
from demi.engine.loading.project import Project
from demi.engine.loading.settings import NOWHERE, RANDOM, Settings
from demi.engine.prepare import prepare_hunt
from demi.engine.searching.hunt import run_hunt
from demi.engine.searching.minimize import minimize_trace
from demi.faults.clusters.points import IO_ERROR, FailingCall
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import expect_replays, record_run
from demi.fuzzer.run import one_run
from demi.fuzzer.warm_up import SHARING_SEEDS, start_of
from demi.interpose.framing.base import value_of
from demi.interpose.notices import take_notices
from demi.interpose.processes.checkpoints import branching, view
from demi.interpose.processes.checkpoints.branching import BranchingWorld
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.supervisor import Supervisor
from demi.interpose.processes.world import ProcessWorld
from demi.linux.calls import NAMES
from demi.minimizer.model import Budget
from demi.scheduler.execute import Subject

from .conftest import without_machine_code

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SHELL = {"n1": Server("sh")}


def give(world: World, label: str, args: object = None) -> list[str]:
    """Give an input to the node n1, and return what it prints."""
    kind = Kind.RESTART if label == "restart" else Kind.INJECT
    (event,) = world.offer([External(kind, ("n1",), label * (kind == Kind.INJECT), args)])
    return [*world.take(event).log]


def shell_world() -> BranchingWorld:
    return BranchingWorld(ProcessWorld(SHELL, inputs={"run": str}))


def run_with_and_without_machine_code(
    command: str, programs: Path, monkeypatch: pytest.MonkeyPatch
) -> tuple[list[object], Counter[str]]:
    """Check that a program runs alike in both ways. Return its steps, and the stops saved for each call."""
    stops, dispatch = Counter[str](), Supervisor._dispatch

    def counted(kernel: Supervisor, thread: Thread) -> int | None:
        stops[NAMES[thread.tracee.number]] += 1
        return dispatch(kernel, thread)

    def run() -> tuple[list[object], Counter[str]]:
        stops.clear()
        real = ProcessWorld({"n1": Server(command, ends=True)}, beside=programs)
        with closing(BranchingWorld(real)) as world:
            world.expect_power_loss(False)
            seen: list[object] = [world.reset(1).log]
            while world.enabled():
                step = world.take(world.enabled()[0])
                seen.append((step.log, step.failure, world.now, world.count_system_calls()))
        return seen, stops.copy()

    monkeypatch.setattr(Supervisor, "_dispatch", counted)
    fast, few = run()
    without_machine_code(monkeypatch)
    slow, many = run()
    assert fast == slow
    return fast, many - few


def test_calls_on_pipes_timers_and_files_are_the_same(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps, saved = run_with_and_without_machine_code("./within", programs, monkeypatch)
    assert len(steps) == 101 and "without a reader -32" in str(steps[-1])
    for call in [
        "read",
        "write",
        "writev",
        "ioctl",
        "fsync",
        "close",
        "futex",
        "epoll_ctl",
        "timerfd_settime",
    ]:
        assert saved[call] > 50, (call, saved)


def test_calls_through_the_c_library_and_on_sockets_are_the_same(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps, saved = run_with_and_without_machine_code("./connecting", programs, monkeypatch)
    # The calls that the machine code must leave to demi: EEXIST, ENOENT and EBADF.
    assert str(steps).count("-17 -2 -9") == 10
    assert all(saved[call] > 50 for call in ("epoll_ctl", "write", "read")), saved


def test_the_status_of_an_old_file_follows_its_changes(tmp_path: Path) -> None:
    (file := tmp_path / "old").write_text("one")
    sizes = []
    with closing(shell_world()) as world:
        for _ in range(2):
            world.reset(1)
            sizes += give(world, "run", f"stat -c %s {file} {file} {file}")
            file.write_text("three")
    assert sizes == ["3"] * 3 + ["5"] * 3


def test_an_unexpected_power_loss_keeps_what_was_synced() -> None:
    def run(world: BranchingWorld) -> list[str]:
        world.reset(1)
        seen = give(world, "run", "echo one > a; sync a; echo two > a; echo b > b; stat -c %h a")
        give(world, "power_loss")
        give(world, "restart")
        return seen + give(world, "run", "cat a; ls")

    with closing(shell_world()) as prepared, closing(shell_world()) as unprepared:
        unprepared.expect_power_loss(False)
        assert run(unprepared) == run(prepared) == ["1", "one", "a"]
        assert (unprepared.cold_starts, prepared.cold_starts) == (2, 1)
        unprepared.expect_power_loss(False)
        assert run(unprepared) == ["1", "one", "a"] and unprepared.cold_starts == 3


def test_the_replay_of_a_failed_sync_starts_only_once() -> None:
    """A second start in the middle of a watched replay would leave its breakpoints without a watcher."""
    point = FailingCall("sync a", IO_ERROR).to_point().at("n1")
    trace = MagicMock(header=SimpleNamespace(seed=1))
    trace.__iter__.return_value = [SimpleNamespace(is_external=True, external=lambda: point)]
    with closing(shell_world()) as world:
        expect_replays(world, trace)
        world.reset(1)
        world.take(*world.offer([point]))
        assert world.cold_starts == 1


def test_runs_without_power_loss_copy_nothing() -> None:
    with closing(shell_world()) as world:
        world.expect_power_loss(False)
        world.reset(1)
        assert give(world, "run", "echo one > a; sync a; stat -c %h a") == ["1"]
        inode = (world.unwrap().folder_of("n1") / "a").stat().st_ino
        assert not world.unwrap().kernel.hosts[0].synced.has_link_to(inode)


def test_a_new_file_gets_a_new_number_although_it_reuses_an_inode() -> None:
    with closing(shell_world()) as world:
        world.reset(1)
        script = "for n in 1 2 3; do : > a; stat -c %i a a; rm a; done"
        numbers = give(world, "run", script)
    assert numbers[::2] == numbers[1::2] and len({*numbers}) == 3


@pytest.mark.parametrize(("argument", "starts"), [("", 3), ("early", 7)])
def test_a_costly_start_is_skipped_where_no_run_can_tell(
    programs: Path, monkeypatch: pytest.MonkeyPatch, argument: str, starts: int
) -> None:
    def run_all() -> tuple[list[list[str]], int]:
        servers = {"n1": Server(f"./computing 1000 {argument}")}
        real, seen = ProcessWorld(servers, inputs={"say": str}, beside=programs), []
        with closing(BranchingWorld(real)) as world:
            for seed in range(7):
                seen.append([*world.reset(seed).log, *give(world, "say", "")])
        return seen, world.cold_starts

    cold, _ = run_all()
    monkeypatch.setattr(branching, "COSTLY_BOOT_SECONDS", 0)
    assert run_all() == (cold, starts)
    assert len({lines[-1] for lines in cold}) == 7


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_costly_start_that_draws_is_shared_on_request(
    programs: Path, monkeypatch: pytest.MonkeyPatch, is_shared: bool
) -> None:
    monkeypatch.setattr(branching, "COSTLY_BOOT_SECONDS", 0)
    target = demi.processes("computing", {"n1": f"{programs}/computing 1000 early"}).target
    with Subject(
        target, configure(target, "", {"share_start": "true"} if is_shared else {})
    ) as subject:
        assert (start_of(subject).shared is not None) == is_shared
        assert any("share_start" in text for text in take_notices(subject.world)) != is_shared


@pytest.mark.parametrize("seed", [RANDOM, 7, SHARING_SEEDS[32]])
def test_a_search_that_may_choose_its_seeds_shares_a_costly_start(
    programs: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(branching, "COSTLY_BOOT_SECONDS", 0)
    project = Project()
    builder = demi.processes("computing", {"n1": f"{programs}/computing 1000 early"})
    settings = Settings(seed=seed, runs=6, workers=1, store=NOWHERE)
    prepared = prepare_hunt(project, project.load(builder), settings)
    with prepared.subject as subject:
        plan = run_hunt(prepared).job.plan
        assert plan.seed in SHARING_SEEDS if seed == RANDOM else plan.seed == seed
        # What a seed shares does not depend on what its start has cost.
        monkeypatch.setattr(branching, "COSTLY_BOOT_SECONDS", 1000)
        one_run(subject, plan, 0)
        starts = subject.world.cold_starts
        for number in range(1, 7):
            one_run(subject, plan, number)
        assert subject.world.cold_starts - starts in ((6,) if seed == 7 else (0, 1))


@pytest.mark.parametrize("is_recalled", [True, False])
def test_a_repeated_run_is_recalled_only_on_request(
    monkeypatch: pytest.MonkeyPatch, is_recalled: bool
) -> None:
    monkeypatch.setattr(branching, "INTERVAL_SECONDS", 1000)

    def run(*words: str) -> list[str]:
        world.reset(1)
        return [line for word in words for line in give(world, "run", f"n=$n'{word}'; echo $n")]

    with closing(shell_world()) as world:
        world.expect_repeats(1)
        world.recall_runs(is_recalled)
        assert run("a", "b") == run("a", "b") == ["a", "ab"]
        assert run("a", "b", "c") == ["a", "ab", "abc"]  # The processes are still there.
        assert world.cold_starts == (1 if is_recalled else 3)
        assert run("a") == ["a"]
        assert run("a", "d") == ["a", "ad"]


def test_recalled_runs_give_the_same_minimized_trace(
    monkeypatch: pytest.MonkeyPatch, seed: int = 1
) -> None:
    builder = demi.processes("adding", {"n1": Server("sh")}, items=(6, 9))

    @builder.input("n1", value=range(1, 9))
    def add(value: int) -> str:
        return f"n=$((n + {value})); echo $n"

    @builder.invariant
    def small(seen: View) -> str | None:
        return "large" if int(seen["n1"].says or 0) > 12 else None

    def minimize() -> tuple[object, int]:
        with Subject(builder.target, configure(builder.target)) as subject:
            plan = make_plan(subject.target, subject.config, (), "", 3, 0, seed=seed)
            number = next(number for number in count() if one_run(subject, plan, number).violation)
            trace, starts = record_run(subject, plan, number), subject.world.cold_starts
            report = minimize_trace(subject, trace, None, Budget()).report
            return (report.trace, report.replays), subject.world.cold_starts - starts

    monkeypatch.setattr(branching, "INTERVAL_SECONDS", 1000)
    monkeypatch.setattr(branching, "BRANCH_SECONDS", 1000)
    recalled, few = minimize()
    monkeypatch.setenv("DEMI_WITHOUT", "recall")
    executed, many = minimize()
    assert recalled == executed and few < many


def test_a_checkpoint_may_precede_the_start_of_a_node() -> None:
    real = ProcessWorld({**SHELL, "later": Server("sh")}, inputs={"run": str})
    real.starts_later = ["later"]
    with closing(BranchingWorld(real)) as world:
        world.expect_repeats(1)
        for _ in range(2):
            world.reset(1)
            give(world, "run", "echo one > a")
            world.mark_branch_point()
            assert give(world, "run", "cat a; rm a") == ["one"]
        assert (world.cold_starts, world.restores) == (1, 2)


def test_a_place_where_runs_often_part_gets_a_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    ticks = count()  # Every operation takes one second.
    monkeypatch.setattr(branching, "time", SimpleNamespace(perf_counter=lambda: next(ticks)))
    monkeypatch.setattr(branching, "INTERVAL_SECONDS", 1000)
    monkeypatch.setattr(branching, "BRANCH_COST_FACTOR", 1000)
    with closing(shell_world()) as world:
        world.expect_repeats(1)
        world._checkpoint_seconds = 4
        for number in range(8):
            world.reset(1)
            give(world, "run", "n=1")
            assert give(world, "run", f"echo $n {number}") == [f"1 {number}"]
        assert world.cold_starts == 3


def test_a_long_binary_message_is_stored_with_a_checksum() -> None:
    listens = "import socket; print(len(socket.create_server(('', 700)).accept()[0].recv(9)))"
    sends = "import socket; socket.create_connection(('{a}', 700)).sendall(bytes(70_000))"
    servers = {
        name: Server([sys.executable, "-S", "-c", code], ends=True)
        for name, code in (("a", listens), ("b", sends))
    }
    with closing(ProcessWorld(servers)) as world:
        world.reset(1)
        while len(world.packet(event := world.enabled()[0]).data) < 70_000:
            world.take(event)
        shown = world.payload(event)
    assert shown == value_of(bytes(70_000))


def test_invariants_run_only_when_what_they_read_has_changed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    calls = Counter[str]()
    ticking = ["sh", "-c", "for n in 1 2 3; do for m in $(seq 9); do sleep 2; done; echo $n; done"]
    builder = demi.processes("ticking", {"n1": Server(ticking, ends=True)})

    @builder.invariant
    def of_states(seen: View) -> str | None:
        calls["states"] += 1
        return "three" if seen["n1"].says == "3" else None

    @builder.invariant
    def of_time(seen: View) -> str | None:
        calls["time"] += 1
        return None if seen["n1"] and seen.now >= 0 else "never"

    @builder.eventually(within=100)
    def ends(seen: View) -> str | None:
        calls["obligation"] += 1
        return f"it says {seen['n1'].says}"

    def run() -> tuple[Any, int, dict[str, int]]:
        calls.clear()
        target = builder.target
        with Subject(target, configure(target)) as subject:
            session = subject.session(1)
            session.start()
            while session.violation is None:
                session.take(subject.world.enabled()[0])
        return session.violation, session.steps, dict(calls)

    violation, steps, few = run()
    monkeypatch.setattr(view, "OFF", True)
    same, _, many = run()
    assert violation == same and violation.invariant == "of_states"
    assert few["time"] == many["time"] == many["obligation"] == steps > 20
    assert few["states"] <= 6 and few["obligation"] <= 4


def test_an_unknown_shortcut_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DEMI_WITHOUT", "answer")
    with pytest.raises(UsageError) as raised:
        ProcessWorld(SHELL)
    assert raised.value.where == "DEMI_WITHOUT"


@pytest.mark.parametrize(("minimize", "starts"), [(False, 1), (True, 2)])
def test_confirming_and_minimizing_share_one_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, minimize: bool, starts: int
) -> None:
    """The second start verifies the minimized trace. The search itself has run in a worker."""
    monkeypatch.setattr(branching, "INTERVAL_SECONDS", 0)
    script = Server(["sh", "-c", "sleep 1; echo WRONG"], ends=True)
    project, builder = Project(), demi.processes("late", {"n1": script})

    @builder.invariant
    def right(seen: View) -> str | None:
        return "wrong" if seen["n1"].says == "WRONG" else None

    settings = Settings(seed=1, workers=1, minimize=minimize, store=NOWHERE, out=str(tmp_path))
    prepared = prepare_hunt(project, project.load(builder), settings)
    with prepared.subject as subject:
        (finding,) = run_hunt(prepared).findings
        assert (finding.report is not None, subject.world.cold_starts) == (minimize, starts)


def test_the_checkpoint_behind_a_slow_start_outlasts_later_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(branching, "MAX_CHECKPOINTS", 3)
    ticks = count()  # Every operation takes one second.
    monkeypatch.setattr(branching, "time", SimpleNamespace(perf_counter=lambda: next(ticks)))
    monkeypatch.setattr(branching, "INTERVAL_SECONDS", 1000)
    with closing(shell_world()) as world:
        world.shared_start = SharedStart(0, 100)
        for words in (["a", "b", "c", "d", "e"], ["other"]):
            world.expect_repeats(0)
            world.reset(0)
            for _ in range(20):
                give(world, "run", ":")
            for word in words:
                world.mark_branch_point()
                assert give(world, "run", f"echo {word}") == [word]
        assert world.cold_starts == 1
