"""What every command promises, for every kind of finding: a row is a test, and a column is in `columns.py`.

CI always runs the first row, and rotates the others. A row goes through several promises, since each search
costs seconds.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

import pytest

from demi.engine.loading.budget import USED_SETTINGS
from demi.engine.loading.settings import KEYS

from .columns import COLUMNS, ENVIRONMENT, SERVICES, Column, Project

QUICK = "actors", "test-python", "races-pytest"
"""`make test` has one end-to-end test of each command."""
STORES = tuple(name for name, column in COLUMNS.items() if column.file == "store.c")
"""Their later rows take minutes together, so only the soak has those."""


def columns(has=lambda column: True, quick=(), soak=STORES, **more):
    """Parametrize a row with the columns to which it applies."""
    return pytest.mark.parametrize(
        "project",
        [
            pytest.param(
                column,
                id=name,
                marks=[
                    pytest.mark.needs(*column.needs),
                    *([] if name in quick else [pytest.mark.slow]),
                    *([pytest.mark.soak] if name in soak else []),
                ],
            )
            for name, column in (COLUMNS | more).items()
            if has(column)
        ],
        indirect=True,
    )


@pytest.fixture
def project(request: pytest.FixtureRequest, tmp_path: Path) -> Project:
    return Project(request.param, tmp_path)


def exported_lines(project: Project, trace: object) -> tuple[tuple[str, int], tuple[str, int]]:
    """Return the file and the line that SARIF names, and those that JUnit names."""
    (sarif,) = project.demi(f"export {trace} --to sarif").of("export")
    (result,) = json.loads(sarif["text"])["runs"][0]["results"]
    place = result["locations"][0]["physicalLocation"]
    (junit,) = project.demi(f"export {trace} --to junit").of("export")
    case = ElementTree.fromstring(junit["text"]).find("testsuite/testcase")
    return (
        (place["artifactLocation"]["uri"], place["region"]["startLine"]),
        (case.get("file"), int(case.get("line", 0))),
    )


def reported_lines(finding: dict) -> set[tuple[str, int]]:
    """Return the source lines of the report in the terminal."""
    frames = [
        frame for site in finding.get("cause", {}).get("sites", ()) for frame in site["frames"]
    ]
    return {(place["file"], place["line"]) for place in finding.get("holds") or frames}


@pytest.mark.always
@columns(lambda column: not column.search.startswith("explore"), quick=QUICK, soak=())
def test_exports_name_the_line_that_the_terminal_names(project: Project) -> None:
    found = project.search("--out found")
    assert found.code == 1, found
    sarif, junit = exported_lines(project, found.number)
    assert sarif == junit
    assert sarif in reported_lines(found.findings[0])
    assert exported_lines(project, "found")[0] == sarif
    if project.column.line and sarif[0] == project.column.file:
        assert project.column.line in project.source.splitlines()[sarif[1] - 1]
    check_follow_ups(project, found.number, *sarif)


@pytest.mark.always
@pytest.mark.needs("gdb")
@columns(lambda column: column.search.startswith("explore"), soak=())
def test_exports_and_the_debugger_name_the_call_of_a_fault_point(project: Project) -> None:
    number = project.search().number
    for form in ("text", "html", "mermaid", "junit", "sarif"):
        assert "draft" in project.demi(f"export {number} --to {form}").of("export")[0]["text"], form
    line = project.source.partition(project.column.line)[0].count("\n") + 1
    assert exported_lines(project, number) == (("store.c", line),) * 2
    text = project.demi(f"debug {number} --do bt --do c --do c").of("debug")[0]["text"]
    assert f"store.c:{line}" in text and "the run has ended: nothing_lost" in text, text


def check_follow_ups(project: Project, number: int, file: str, line: int) -> None:
    """The view, the page, Mermaid and the debugger begin at the same line, or the command is refused."""
    for form in ("text", "html", "mermaid"):
        (export,) = project.demi(f"export {number} --to {form}").of("export")
        assert f"{file}:{line}" in export["text"].replace("#58;", ":"), form
    debugged = project.demi(f"debug {number}" + (" --do where" if file.endswith(".py") else ""))
    if project.column.file.endswith(".js"):
        assert debugged.code == 2 and debugged.of("error"), debugged
        shell = project.demi(f"shell {number} --do ls")
        assert shell.code == 2, shell
        assert shell.of("error")[0]["remedy"] == debugged.of("error")[0]["remedy"]
    elif file.endswith(".py") or shutil.which("gdb"):
        text = debugged.of("debug")[0]["text"]
        assert f"{file}({line})" in text or f"{file}:{line}" in text, text


@columns()
def test_a_finding_keeps_its_number_and_its_commands_work(project: Project) -> None:
    """Also after lines were added above the defect, and under another spelling of the command."""
    assert project.find().number == 1
    project.move_lines()
    answer = project.demi(project.column.spelling)
    assert (answer.code, answer.number) == (1, 1), answer
    for line in answer.commands:
        verb = shlex.split(line)[1]
        if verb in ("view", "replay"):
            done = project.demi(line.removeprefix("demi "))
            assert done.code == {"view": 0, "replay": 1}[verb], (line, done)
    assert project.demi("findings").of("summary")[0]["findings"] == 1


@columns(lambda column: column.second)
def test_a_known_finding_fails_nothing_and_hides_nothing(project: Project) -> None:
    column: Column = project.column
    written = project.demi(column.accept) if column.accept else project.search("--baseline")
    assert written.code == 0, written
    project.edit(column.rename)
    known = project.find("--out found")
    assert known.code == 0, known
    assert known.findings
    assert all(one["known"] for one in known.findings)
    # Scripts written against the releases expect this type for a known race, and for no other known finding.
    is_race = column.search.startswith("races")
    assert {one["type"] == "violation" for one in known.findings} == {is_race}
    again = project.demi("again")
    assert again.code == 0, again
    assert {(one["outcome"], one["known"]) for one in again.of("again")} == {("still", True)}
    assert "no new violation" in project.demi("report found --brief").of("report")[0]["text"]
    project.edit(column.second)
    new = project.find()
    assert new.code == 1, new
    assert not all(one["known"] for one in new.findings)


def edit_and_check(project: Project, minimizing: str, check: Callable[[], int]) -> None:
    """A check must fail after an edit that changes messages and timing, and pass after the fix."""
    assert project.find().code == 1
    # A cluster's finding gets the result, since each variation of its original would repeat ten faults.
    out = "" if project.column.file in ("my_cluster_program.py", "store.c") else "-o small.jsonl"
    assert project.demi(f"minimize 1 {out} {minimizing}").code == 0
    project.edit(project.column.retime)
    if project.column.rename:
        project.edit(project.column.rename)
    assert check() == 1
    if project.column.rename and project.column.rename[0] in project.column.fix[0]:
        project.edit(project.column.rename[::-1])
    project.edit(project.column.fix)
    assert check() == 0


@columns(services=SERVICES, soak={*STORES, "cluster"})
def test_a_fix_is_gone_and_a_rename_is_not(project: Project) -> None:
    """A cluster's `gone` costs more than a slice of CI has. Its emitted test gets the same edits."""

    def check_again() -> int:
        again = project.demi("again")
        assert again.of("summary")[0]["gone"] == int(again.code == 0), again
        return again.code

    edit_and_check(project, "", check_again)


@columns(services=SERVICES)
def test_an_emitted_test_passes_only_after_the_fix(project: Project) -> None:
    edit_and_check(project, "--emit-test check_it.py", lambda: project.pytest("check_it.py"))


@columns(
    lambda column: (
        column.file not in ("app.py", "my_cluster_program.py")
        and not column.search.startswith("races")
    ),
    soak=COLUMNS.keys() - {"actors"},
)
def test_a_file_that_diverges_is_found_again(project: Project) -> None:
    """Races are not found again, and the columns of `store.c` stand for the costlier cluster."""
    assert project.find("--out found").code == 1
    trace = min(project.folder.glob("found/*.jsonl"))
    recorded = trace.read_bytes()
    project.edit(project.column.retime)
    assert project.demi(f"again {trace} -j 1").code == 1
    lines = [f"minimize {trace} -o small.jsonl --max-replays 5"]
    if shutil.which("gdb"):
        lines.append(f"debug {trace} --do where")
    if "ptrace" in project.column.needs:
        lines.append(f"shell {trace} --do ls")
    for line in lines:
        done = project.demi(line)
        assert done.code == 0, (line, done)
    assert project.demi("replay small.jsonl").code == 1
    assert trace.read_bytes() == recorded


@columns()
def test_an_unwritable_folder_and_a_damaged_store_lose_no_report(project: Project) -> None:
    (project.folder / ".demi").mkdir()
    (project.folder / ".demi" / "demi.db").write_text("This is no database.")
    found = project.find(f"--out {project.column.file}/found")
    assert found.code != 0
    assert found.findings, found


@columns(lambda column: not column.search.startswith("fuzz") and column.file.endswith(".py"))
def test_a_setting_is_obeyed_or_named_and_shards_make_a_whole(project: Project) -> None:
    command = project.column.search.split()[0]
    values = {"strategy": "pct", "on": "nowhere:1", "minimize": "false", "max_time": "0.000001s"}
    given = {key: values.get(key, "7") for key in KEYS if key not in ("out", "store", "strict")}
    late = project.search(**{f"DEMI_{key.upper()}": value for key, value in given.items()})
    assert (late.code, late.findings) == (5, []), late
    (text,) = [one["text"] for one in late.of("note") if "does not use" in one["text"]]
    named = text.partition("settings ")[2].partition(";")[0].split(", ")
    assert {*named} == given.keys() - USED_SETTINGS[command]
    codes = [project.search(f"--shard {part}/2 --out part{part}").code for part in (1, 2)]
    assert sorted(codes) == [0, 1]
    (report,) = project.demi("report part1 part2 --brief").of("report")
    assert "1 violation" in report["text"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("actors", "--max-violations 1000000 -n unlimited --each"),
        pytest.param("test-python", "", marks=pytest.mark.needs("ptrace")),
        ("races-pytest", ""),
    ],
)
def test_ctrl_c_loses_no_report(tmp_path: Path, name: str, options: str) -> None:
    project = Project(COLUMNS[name], tmp_path)
    busy = "def test_busy():\n    print('reached', flush=True)\n    while True:\n        pass\n"
    (tmp_path / "test_zz.py").write_text(busy)
    command, _, rest = project.column.search.partition(" ")
    words = [*shlex.split(f"{command} {options} {rest}"), *(["-s"] if command == "races" else [])]
    with subprocess.Popen(
        [sys.executable, "-m", "demi", *words],
        cwd=tmp_path,
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        # The search has no limit, so a line that never comes would make this test hang.
        watchdog = threading.Timer(600, os.killpg, (process.pid, signal.SIGKILL))
        watchdog.start()
        try:
            text = ""
            while not any(word in text for word in ("reached", "FLAKY", "unconfirmed")):
                line = process.stdout.readline()
                assert line, text
                text += line
            os.killpg(process.pid, signal.SIGINT)
            text += process.stdout.read()
        finally:
            watchdog.cancel()
            watchdog.join()
    assert process.returncode == 130, text
    assert "VIOLATED" in text or "FLAKY" in text
    assert project.demi("findings").of("summary")[0]["findings"] == 1


@columns(
    lambda column: column.search.startswith(("test", "races")) and column.file.endswith("app.py")
)
def test_a_newer_baseline_is_refused_with_its_version(project: Project) -> None:
    (project.folder / "demi-baseline.toml").write_text("version = 99\n")
    for line in "races -- pytest -q", "test -- pytest", "fuzz app:app":
        refused = project.demi(line)
        assert refused.code == 2
        assert "version 99" in refused.of("error")[0]["what"]
