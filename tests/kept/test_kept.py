"""demi keeps its two promises to the users of each release, of which a folder has the programs and files.

A program that follows the manual keeps working, and what a release has stored opens whole. A trace replays
event for event unless demi says that its rules have changed, and then its failure is found again. The traces
were recorded on an older Python, with older libraries, so a lenient replay may have to give the verdict.

A stored file is never edited or recorded again to make a later demi pass: that would be the break.
Only the public interface is used here, so the same file judges a wheel in an environment of its own.
"""

from __future__ import annotations

import gzip
import importlib.util
import json
import os
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
from kept_servers import server_variables
from promised import breaks, keys, look

import demi

RELEASES = {
    file.parent: tomllib.loads(file.read_text("utf-8"))
    for file in sorted(Path(__file__).parent.glob("*/answers.toml"))
}
TRACES = [file for folder in RELEASES for file in sorted(folder.glob("traces/**/*.jsonl.gz"))]
NEEDS = {"boxes": "dd", "raftos": "raftos", "sdn": "os_ken", "my_openflow": "os_ken"}
"""Extras that a small environment lacks."""
DIVERGED = 4
INCONCLUSIVE = 5
OLDER_RULES = "demi's rules have changed"
INTERFACES = [file for folder in RELEASES if (file := folder / "interface.json").is_file()]
"""The manual of 0.10.0 is the first that is promised."""
ACCEPTED = {
    *(f"demi.Target: has no argument {name}" for name in ("machine", "earlier", "has_raw_http2")),
    *(f"demi.Target.{name} is gone" for name in ("machine", "earlier", "has_raw_http2")),
    *(
        f"demi.Target: the argument {name} has another place"
        for name in ("started", "since", "scope", "shared_start", "beyond", "is_recorded")
    ),
    "demi.plugins.Problem.return_to_confirmed is gone",
    "demi replay --inexact-times is gone",
}
"""No manual has shown any of these. Three fields only selected the rules of old traces, and no program gives
the later ones by their position. The method undid an unconfirmed best run, and there are none. The hidden
option served only `demi again`."""


def program(folder: Path, name: str) -> Any:
    """The target in a program of that time; None where it is no program, but comes with demi."""
    file = folder / "programs" / f"{name}.py"
    if not file.is_file():
        return None
    spec = importlib.util.spec_from_file_location(f"kept_{folder.name}_{name}", file)
    assert spec is not None and spec.loader is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    made = [
        one
        for one in vars(module).values()
        if isinstance(one, demi.Target) or hasattr(one, "__demi_target__")
    ]
    return made[0]


@pytest.mark.parametrize("folder", RELEASES, ids=lambda folder: folder.name)
def test_all_traces_are_there(folder: Path) -> None:
    assert len([file for file in TRACES if folder in file.parents]) == RELEASES[folder]["traces"]


def read_lines(data: bytes) -> list[dict[str, Any]]:
    return [json.loads(line) for line in data.splitlines()]


def is_kept(stored: object, saved: object) -> bool:
    """Return whether a value of a file is still there. An empty one may be left out."""
    if isinstance(stored, dict) and isinstance(saved, dict):
        return all(is_kept(value, saved.get(key)) for key, value in stored.items())
    return stored == saved or not (stored or saved)


@pytest.mark.parametrize("release", RELEASES, ids=lambda folder: folder.name)
def test_each_trace_opens_whole(release: Path, tmp_path: Path) -> None:
    anything = demi.actors("anything", {"node": demi.Node})  # Reading does not run the target.
    for file in (file for file in TRACES if release in file.parents):
        stored = read_lines(gzip.decompress(file.read_bytes()))
        saved = read_lines(demi.load(file, anything).save(tmp_path / "saved.jsonl").read_bytes())
        assert len(saved) == len(stored) and all(map(is_kept, stored, saved, strict=False)), (
            file.name
        )


@pytest.mark.parametrize("file", TRACES, ids=lambda file: file.name.removesuffix(".jsonl.gz"))
def test_a_trace_replays_or_its_failure_is_found_again(file: Path) -> None:
    with gzip.open(file) as lines:
        header = json.loads(lines.readline())
    name = header["target"]
    folder = next(folder for folder in RELEASES if folder in file.parents)
    by_command = RELEASES[folder].get("named_by_command", ())
    is_test_command = name.startswith("tests: ")
    if is_test_command or name in by_command or (folder / "programs" / f"{name}.toml").is_file():
        return  # only a command can name it; there is one in answers.toml
    if name in NEEDS:
        pytest.importorskip(NEEDS[name])
    target = program(folder, name) or name
    recorded = read_lines(gzip.decompress(file.read_bytes()))[-1].get("violation")
    try:
        replayed = demi.replay(file, target)
    except demi.DemiError as error:
        # Only a run without a failure may be lost to other rules.
        assert error.exit_code == INCONCLUSIVE and not recorded, error
        return
    if replayed.divergence and OLDER_RULES not in replayed.divergence:
        replayed = demi.replay(file, target, lenient=True)
    seen = replayed.violation
    assert (seen and seen.invariant) == (recorded and recorded["invariant"])


@pytest.mark.parametrize(
    ("folder", "name"),
    [(folder, name) for folder, said in RELEASES.items() for name in said["found"]],
)
def test_a_program_finds_its_bug(folder: Path, name: str) -> None:
    if name in NEEDS:
        pytest.importorskip(NEEDS[name])
    bug, seed = RELEASES[folder]["found"][name]
    (found,) = demi.fuzz(program(folder, name), runs=400, seed=seed, minimize=False).violations
    assert found.violation.fingerprint == bug


@pytest.fixture(scope="module")
def projects(tmp_path_factory: pytest.TempPathFactory) -> dict[Path, Path]:
    """For each release the folder of a user who has worked with it."""
    made = {}
    for release in RELEASES:
        made[release] = folder = tmp_path_factory.mktemp("projects") / release.name
        shutil.copytree(release, folder)
        shutil.copytree(release / "programs", folder, dirs_exist_ok=True)
        (folder / "store").rename(folder / ".demi")  # which Git would ignore
    return made


@pytest.mark.parametrize(
    ("release", "asked"),
    [(folder, asked) for folder, said in RELEASES.items() for asked in said["commands"]],
    ids=lambda part: (
        part["line"][:40] + " server" * ("server" in part) if isinstance(part, dict) else part.name
    ),
)
def test_a_command_answers_as_it_did(
    projects: dict[Path, Path], release: Path, asked: dict[str, Any]
) -> None:
    line, wanted = asked["line"], asked["says"]
    if "needs" in asked and shutil.which(asked["needs"]) is None:
        pytest.skip(f"{asked['needs']} is not installed")
    environment = {k: v for k, v in os.environ.items() if not k.startswith("DEMI_")}
    environment["PYTHONPATH"] = "plugin"  # as if it were installed
    environment["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    if "imports" in asked:
        pytest.importorskip(asked["imports"])
    if "build" in asked:
        subprocess.run(shlex.split(asked["build"]), cwd=projects[release], check=True)

    def run(*options: str) -> subprocess.CompletedProcess[str]:
        with server_variables(asked.get("server", "")) as variables:
            return subprocess.run(
                [sys.executable, "-m", "demi", "--json", *shlex.split(line), *options],
                cwd=projects[release] / asked.get("folder", ""),
                env=environment | variables,
                capture_output=True,
                text=True,
                timeout=600,
                check=False,
            )

    done = run()
    if line.startswith("replay") and done.returncode == DIVERGED != asked.get("exit", 0):
        lenient = run("--lenient")
        assert lenient.returncode == asked.get("exit", 0), lenient.stdout + lenient.stderr
        return
    said: list[dict[str, Any]] = [json.loads(one) for one in done.stdout.splitlines()]
    assert done.returncode == asked.get("exit", 0), done.stdout + done.stderr
    assert any(wanted.items() <= one.items() for one in said), done.stdout
    if OLDER_RULES in done.stdout:
        return  # Which keys there are depends on the run, and this is another.
    file, now = release / "keys.json", keys(said)
    if os.environ.get("RECORD") == release.name:  # see record.py
        known = json.loads(file.read_text("utf-8")) if file.is_file() else {}
        file.write_text(json.dumps(known | {line: now}, indent=0, sort_keys=True), "utf-8")
    for kind, then in json.loads(file.read_text("utf-8"))[line].items():
        assert then.keys() <= now[kind].keys(), kind
        for key in then:
            assert set(now[kind][key]) <= {*then[key], "NoneType"}, f"{kind}: {key}"


@pytest.mark.parametrize("file", INTERFACES, ids=lambda file: file.parent.name)
def test_every_name_argument_and_option_works(file: Path) -> None:
    old = json.loads(file.read_text("utf-8"))
    assert set(breaks(old, look())) <= ACCEPTED


def test_the_check_of_the_interface_can_fail() -> None:
    old = look()
    new = json.loads(json.dumps(old))
    new["names"]["fuzz"]["call"][1][0] = "count"
    new["names"]["Node"]["members"].pop("on_timer")
    new["names"]["explore"]["call"].append(["depth", "KEYWORD_ONLY", None])
    new["commands"]["fuzz"].remove("--runs")
    new["names"]["minimize"]["call"][2][2] = "'fast'"
    del new["names"]["crash"]
    del new["names"]["AsyncioWorld"]["members"]["take"]
    del new["names"]["conformance.check_target"]
    new["lists"]["target"].remove("raft")
    new["lists"]["pytest option"].remove("--demi-races")
    assert set(breaks(old, new)) == {
        "demi.fuzz: has no argument runs",
        "demi.explore: needs a new argument depth",
        "demi.crash is gone",
        "demi.AsyncioWorld.take is gone",
        "demi.conformance.check_target is gone",
        "the target raft is gone",
        "the pytest option --demi-races is gone",
        "demi.Node.on_timer is gone",
        "demi fuzz --runs is gone",
        "demi.minimize: pipeline was 'default' by default, and is 'fast'",
    }
