"""A finding's number stands for its trace and its target in every command."""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import pytest

from demi.engine.loading.references import rebase_target_path
from demi.engine.searching import findings

from .front_ends import run_json

FUZZ = ("fuzz", "locks/service.py", "--bug", "forgetful", "--seed", 37, "-j", 1)


@pytest.fixture(autouse=True)
def service(project_folder: Path) -> None:
    """The target `toy` lives in another file than toy.py, which is broken."""
    Path("locks").mkdir()
    shutil.move("toy.py", "locks/service.py")
    Path("toy.py").write_text("raise SystemExit('the wrong file')", "utf-8")


@pytest.mark.slow
def test_every_command_takes_a_number_or_defaults_to_the_latest_finding() -> None:
    assert run_json(*FUZZ).code == 1
    commands = {
        "view": 0,
        "replay": 1,
        "minimize": 0,
        "report": 0,
        "export --to text": 0,
        "what-if": 0,
        "why --max-time 0.01": 0,
    }
    for line, code in commands.items():
        verb, *options = line.split()
        assert run_json(verb, 1, *options).code == run_json(verb, *options).code == code, line
    assert run_json("watch", "c1.holding").all("watch") == run_json("watch", 1, "c1.holding").all(
        "watch"
    )
    assert run_json("replay", "--forgetful", "false", "--lenient").code == 0
    assert run_json("diff", 1, 1).summary["equal"] == 8
    assert run_json("explore", 1, "--around", 7, "--no-minimize").code == 1
    assert len(list(Path(".demi/traces").iterdir())) == 1


@pytest.mark.slow
def test_printed_commands_work_from_another_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    commands = run_json(*FUZZ).summary["next"]
    monkeypatch.chdir("locks")
    commands += run_json("replay").all("violation")[0]["next"]
    for command in commands:
        if not command.startswith("demi debug"):  # which would wait at its prompt
            assert run_json(*shlex.split(command)[1:]).code in (0, 1), command


@pytest.mark.slow
def test_a_trace_file_is_replayed_with_the_stored_target() -> None:
    (violation,) = run_json(*FUZZ).all("violation")
    assert run_json("replay", violation["saved"]).code == 1


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("arguments", [("view",), ("view", 7), ("view", "9" * 40)])
def test_a_missing_finding_is_a_usage_error(arguments: tuple[object, ...]) -> None:
    assert run_json(*arguments).code == 2
    run_json(*FUZZ)
    assert run_json(*arguments).code == (2 if arguments[1:] else 0)


@pytest.mark.slow
def test_a_trace_is_listed_while_its_minimization_has_not_finished(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    listed = []
    minimize = findings._minimize

    def list_then_minimize(*arguments: object) -> object:
        listed.append(run_json("findings"))  # what a user would see after `kill -9`
        return minimize(*arguments)

    monkeypatch.setattr(findings, "_minimize", list_then_minimize)
    run_json(*FUZZ)
    (early,), (final,) = listed[0].all("finding"), run_json("findings").all("finding")
    assert early["id"] == final["id"] == 1
    assert early["events"] > final["events"] == 8


def test_only_file_paths_are_rebased() -> None:
    for spec in ("app.main:app", "raft", "python server.py"):
        assert rebase_target_path(spec, Path("a"), Path("b")) == spec
    assert rebase_target_path("compose.yaml", Path("a"), Path("b")) == "../a/compose.yaml"
