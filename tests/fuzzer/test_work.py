"""A search of processes looks at the time in which their work happens, or says that it has not."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.exercise import FIRST_LOOK_RUNS, Gap
from demi.core.target import configure
from demi.engine.events import ConfirmProgress, HuntEvent, ViolationSeen
from demi.engine.loading.project import Project
from demi.engine.loading.settings import NOWHERE, Settings
from demi.engine.prepare import prepare_hunt
from demi.engine.searching.hunt import run_hunt
from demi.engine.searching.search import HuntFinished
from demi.fuzzer import warm_up
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import record_schedule
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay_cold
from demi.trace.codec import load

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
PROGRAMS = Path(__file__).parent / "programs"
TICKER = "import socket, time\nl = socket.create_server(('', 700))\nwhile True: time.sleep(0.1)"


def python(name: str, *words: str) -> list[str]:
    return [sys.executable, "-SI", str(PROGRAMS / name), *words]


def beside_tickers(script: str, **options: Any) -> Any:
    """Return a script beside two idle servers, whose ticks alternate and so cannot be merged."""
    ticker = [sys.executable, "-SI", "-c", TICKER]
    app = demi.Server(["sh", "-c", script], ends=True, fatal="WRONG")
    return demi.processes(
        "ticks", {"a": ticker, "b": ticker, "app": app}, timers="ordered", **options
    )


def search(target: Any, folder: Path, runs: int, listener: Any = bool) -> HuntFinished:
    """Search in a worker process, as the command does."""
    project = Project()
    settings = Settings(
        runs=runs, seed=1, workers=1, minimize=False, store=NOWHERE, out=str(folder)
    )
    prepared = prepare_hunt(project, project.load(target), settings)
    with prepared.subject:
        return run_hunt(prepared, listener)


def test_idle_ticks_use_up_only_a_step_limit_that_was_chosen() -> None:
    script = "sleep 30; echo WRONG"
    assert demi.fuzz(beside_tickers(script), runs=1, minimize=False).exit_code == 1
    gap = demi.fuzz(beside_tickers(script, steps=50), runs=1).activity.inconclusive
    assert gap is not None and (gap.gap, gap.steps) == (Gap.NO_END, 200)


def test_a_script_that_never_connects_ends_the_search_at_once(tmp_path: Path) -> None:
    result = search(beside_tickers("sleep 0.2", steps=20), tmp_path, 1000).result
    assert result.blind is not None
    assert (result.runs, result.blind.gap) == (FIRST_LOOK_RUNS, Gap.NO_MESSAGE)


def test_a_worker_records_a_violation_and_ctrl_c_in_its_confirmation_keeps_it(
    tmp_path: Path,
) -> None:
    events: list[HuntEvent] = []

    def listen(event: HuntEvent) -> None:
        events.append(event)
        if isinstance(event, ConfirmProgress) and event.step == 1:
            raise KeyboardInterrupt

    finished = search(beside_tickers("sleep 0.3; echo WRONG"), tmp_path, 5, listen)
    seen, *_ = (event for event in events if isinstance(event, ViolationSeen | ConfirmProgress))
    assert isinstance(seen, ViolationSeen) and seen.found.draft is not None
    assert finished.result.interrupted
    assert load(finished.findings[0].path).violation == seen.found.violation


def test_the_shared_start_ends_where_the_first_script_is_accepted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(warm_up, "EXPENSIVE_START_CALLS", 1)
    nodes = {
        "server": demi.Server(python("counter.py"), environment={"CALLS": "0"}, fatal="LOST"),
        "c1": demi.Server(python("counter.py", "{server}", "1"), ends=True),
        "c2": demi.Server(python("counter.py", "{server}", "1.1"), ends=True),
    }
    target = demi.processes("shared", nodes, framing={7000: demi.Lines()}).target
    with Subject(target, configure(target)) as subject:
        assert (
            warm_up.start_of(subject).found_steps == 2
        )  # the end of the sleep, and the connection
    hunt = demi.fuzz(
        target, runs=40, seed=1, expect="crash/a fatal line", strict=True, minimize=False
    )
    assert hunt.violations


def test_the_first_episode_falls_inside_the_work() -> None:
    nodes = {
        "relay": python("relay.py", "relay"),
        "worker": python("relay.py", "worker", "{relay}"),
        "app": demi.Server(python("relay.py", "app", "{relay}"), shows={"state": r"state (\w+)"}),
    }
    target = demi.processes("job", nodes, faults={"crash": ["worker"]}, steps=40)

    @target.eventually(within=30)
    def job_is_done(view: Any) -> str | None:
        return "the job is not done" if view["app"].state == "waiting" else None

    assert demi.fuzz(target, runs=12, seed=1, minimize=False).violations


def forgetful_cluster(**options: Any) -> Any:
    names = "n1", "n2", "n3"
    nodes = {name: python("member.py", *(f"{{{n}}}" for n in names if n != name)) for name in names}
    postfix = [demi.Wait(seconds=20), demi.input("n1", "read")]
    target = demi.processes("forgets", nodes, faults=["pause"], postfix=postfix, **options)
    target.input("n1", value=lambda draw: draw.number)(add)
    target.input("n1", weight=1e-9)(read)

    @target.history
    def nothing_lost(operations: Any) -> str | None:
        values = [one.result for one in operations if one.f == "add" and one.status == "ok"]
        assert len(values) == len(set(values))  # An episode repeats inputs, but not their numbers.
        is_read = any(one.f == "read" and one.status == "ok" for one in operations)
        return "a value is lost" if values and is_read else None

    return target


def add(value: int) -> dict[str, int]:
    return {"add": value}


def read() -> dict[str, None]:
    return {"read": None}


def test_the_final_read_runs_or_the_search_is_inconclusive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("demi.authoring.programs.EPISODE_STEPS", 600)
    (found,) = demi.fuzz(forgetful_cluster(), runs=1, seed=1, minimize=False).violations
    assert found.violation.invariant == "nothing_lost" and len(found.run) > 600
    gap = demi.fuzz(forgetful_cluster(steps=600), runs=1, seed=1).activity.inconclusive
    assert gap is not None and gap.gap is Gap.NO_FINAL_READS


def test_one_repetition_confirms_a_run_only_if_every_node_has_received_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("demi.authoring.programs.EPISODE_STEPS", 600)
    events: list[HuntEvent] = []
    builder = forgetful_cluster()
    finished = search(builder, tmp_path, 1, events.append)
    (found,) = (event.found for event in events if isinstance(event, ViolationSeen))
    assert found.draft is None
    target = builder.target
    with Subject(target, configure(target)) as subject:
        assert replay_cold(subject, load(finished.findings[0].path)) is None
        plan = make_plan(target, subject.config, (), "", 3, 0, seed=1)
        assert record_schedule(subject, plan, found, bool, is_minimized=False) is not None
        digests = [*found.schedule.digests[:-1], "another"]
        other = replace(found, schedule=replace(found.schedule, digests=digests))
        assert record_schedule(subject, plan, other, bool, is_minimized=False) is None
