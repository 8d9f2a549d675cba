"""Assertions of the Antithesis SDK, and folders of test commands, are searched without further set-up."""

from __future__ import annotations

import inspect
import json
import shlex
from pathlib import Path

import pytest

import demi
from demi.authoring.assertions import declared_assertions
from demi.authoring.command_folder import read_command_folder
from demi.authoring.programs import processes_in
from demi.core.errors import TargetError
from demi.core.events import External, Wait
from demi.core.exercise import ASSERTION
from demi.interpose.processes.assertions import OUTPUT_VARIABLE, AssertionLog

needs_processes = pytest.mark.needs("ptrace")

COUNTER = """
import sys
from antithesis import assertions, lifecycle
total = 0
lifecycle.setup_complete({})
for line in sys.stdin:
    total += 1
    assertions.sometimes(total > 1000, "the total becomes large", {})
    assertions.always(total < LIMIT, "the total stays small", {"total": total})
    if total > 1000:
        assertions.always(True, "a large total is fine", {})
"""


def record(kind: str, holds: bool, *, hit: bool = True, must_hit: bool = True) -> str:
    fields = {"assert_type": kind, "id": "it", "hit": hit, "must_hit": must_hit, "condition": holds}
    return json.dumps({"antithesis_assert": fields})


def log_of(folder: Path, *lines: str) -> AssertionLog:
    log = AssertionLog()
    Path(log.create_file("n1", f"{folder}/output")).write_text(
        "".join(f"{line}\n" for line in lines)
    )
    list(log.read("n1"))
    return log


@pytest.mark.slow_after(2)
@pytest.mark.parametrize(
    ("line", "fails", "goals"),
    [
        (record("always", True), False, {"it": True}),
        (record("always", False), True, {"it": True}),
        (record("always", False, hit=False), False, {"it": False}),
        (record("always", False, hit=False, must_hit=False), False, {}),
        (record("sometimes", False), False, {"it": False}),
        (record("sometimes", True), False, {"it": True}),
        (record("reachability", True), False, {"it": True}),
        (record("reachability", False, must_hit=False), True, {}),
        (record("reachability", False, hit=False, must_hit=False), False, {}),
        ('{"antithesis_sdk": {}}', False, {}),
    ],
)
def test_each_kind_of_record(tmp_path, line, fails, goals):
    log = log_of(tmp_path, line)
    assert (log.failure is not None, log.goals) == (fails, goals)


@pytest.mark.parametrize(
    "line", ["hello", "[1]", '{"antithesis_assert": {}}', record("often", True)]
)
def test_a_malformed_record_is_shown(tmp_path, line):
    with pytest.raises(TargetError) as raised:
        log_of(tmp_path, line)
    assert raised.value.where == line


def counter(folder: Path, limit: int) -> demi.Target:
    pytest.importorskip("antithesis")
    (folder / "counter.py").write_text(COUNTER.replace("LIMIT", str(limit)))
    target = processes_in(
        folder, "sdk", {"n1": "python3 counter.py"}, None, "ordered", {"items": (3, 3)}
    )

    @target.input("n1")
    def add():
        return "add"

    return target.target


@pytest.mark.slow
@needs_processes
def test_a_false_always_is_a_violation_with_its_line(tmp_path):
    (found,) = demi.fuzz(counter(tmp_path, 2), runs=1).violations
    violation = found.best.violation
    assert violation.fingerprint == "assertion/the total stays small"
    assert violation.detail.text.endswith('counter.py:9 {"total": 2}')
    assert sum(entry.is_external for entry in found.best.trace.entries) == 2


@pytest.mark.slow
@needs_processes
def test_assertions_that_were_never_met_are_reported(tmp_path):
    hunt = demi.fuzz(counter(tmp_path, 9), runs=1)
    assert not hunt.violations
    assert hunt.activity.never_reached(ASSERTION) == [
        "a large total is fine",
        "the total becomes large",
    ]


def folder_of(folder: Path, **scripts: str) -> demi.Target:
    for name, script in scripts.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o755)
    return read_command_folder(folder, folder)


def test_commands_run_in_the_order_of_their_stages(tmp_path):
    names = (
        "first_a parallel_driver_b serial_driver_c singleton_driver_d anytime_e finally_f helper_g"
    )
    target = folder_of(tmp_path, **dict.fromkeys(names.split(), "true"))
    draw, seen = target.profile(target.defaults).program, set()
    for seed in range(100):
        words = [item.label[-1] if isinstance(item, External) else " " for item in draw(seed).items]
        first, *rounds, last = "".join(words).split()
        assert (first, last) == ("a", "f") and isinstance(draw(seed).items[-1], Wait)
        assert len(rounds) == 1 or "d" not in "".join(rounds)
        seen |= {commands.removesuffix("e") for commands in rounds}
    assert seen == {"bb", "bbb", "c", "d"}


@pytest.mark.slow
@needs_processes
def test_the_minimizer_keeps_the_first_command(tmp_path):
    line = shlex.quote(record("always", False))
    target = folder_of(
        tmp_path, first_a="true", serial_driver_b=f'echo {line} > "${OUTPUT_VARIABLE}"'
    )
    (found,) = demi.fuzz(target, runs=1).violations
    assert [entry.name.label for entry in found.best.trace.entries] == [
        "first_a",
        "serial_driver_b",
    ]


@needs_processes
def test_a_command_that_always_fails_is_named(tmp_path):
    (found,) = demi.fuzz(
        folder_of(tmp_path, serial_driver_a="echo no server; exit 1"), runs=1
    ).violations
    detail = found.best.violation.detail
    assert (
        detail.key == "serial_driver_a"
        and "no server" in detail.text
        and "--serve" in detail.advice
    )


def test_a_command_that_is_not_executable_is_refused(tmp_path):
    (tmp_path / "serial_driver_a").write_text("#!/bin/sh\n")
    with pytest.raises(TargetError) as raised:
        read_command_folder(tmp_path, tmp_path)
    assert raised.value.remedy.startswith("chmod +x")


def test_every_assertion_of_the_sdk_that_must_be_reached_is_declared(tmp_path: Path) -> None:
    sdk = pytest.importorskip("antithesis.assertions")
    names = [name for name in vars(sdk) if name.startswith(("always", "sometimes", "reachable"))]
    lines = ["from antithesis import assertions"]
    for name in names:
        position = [*inspect.signature(getattr(sdk, name)).parameters].index("message")
        lines.append(f"assertions.{name}({'x, ' * position}{name!r})")
    (tmp_path / "program.py").write_text("\n".join(lines))
    declared = {*declared_assertions([tmp_path / "program.py"])}
    assert declared == {*names} - {"always_or_unreachable"} and "sometimes_all" in declared
