"""What all commands share: help, completion, JSON, quick start; and `demi config`, `demi report`."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest

from demi.cli.app import COMMANDS, make_app
from demi.core.errors import Verdicts, outcome_of
from demi.engine.loading.settings import KEYS
from demi.trace.codec import load
from demi.webapp.config import SETTINGS as WEB_SETTINGS

from .conftest import ENVIRONMENT, ROOT, Demi

every_command = pytest.mark.parametrize("name", COMMANDS)
HELP_LINES_MAX = 75  # `demi fuzz` also lists the options of web applications
WEB_OPTIONS = {f"--{name}" for name in (*WEB_SETTINGS, "with")}
RAFT = ROOT / "traces/raft/raft-45.min.jsonl"


# ---- help


@cache
def parsers() -> dict[str, Any]:
    from typer.main import get_command

    return get_command(make_app()).commands


@every_command
def test_the_help_fits_a_screen_and_has_an_example_that_parses(demi: Demi, name: str) -> None:
    said = demi.here(name, "--help").out
    assert len(said.splitlines()) < HELP_LINES_MAX
    assert max(map(len, said.splitlines())) <= 80
    if name == "view":  # the viewer's own help is written with the viewer
        return
    examples = re.findall(r"^ +((?:[A-Z_]+=\S+ )?demi .*)$", said, re.M)
    assert examples
    commands = parsers()
    for example in examples:
        words = shlex.split(example.split(" | ")[0])
        inner = commands[next(word for word in words if word in commands)]
        known = {option for one in inner.params for option in (*one.opts, *one.secondary_opts)}
        # What follows a target with options of its own, or a test command, is not demi's.
        options = takewhile(lambda word: word not in ("sdn", "--"), words)
        used = {word for word in options if word.startswith("-")}
        assert used <= known | WEB_OPTIONS | {"--json", "--profile"}, example


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("demi re", {"replay", "report"}),
        ("demi fuzz r", {"raft"}),
        ("demi export x.jsonl --to m", {"mermaid"}),
        ("demi export x.jsonl --orig", {"--original"}),
    ],
)
def test_the_shell_completes(demi: Demi, line: str, expected: set[str]) -> None:
    words = len(line.split()) - 1
    done = demi(_DEMI_COMPLETE="complete_bash", COMP_WORDS=line, COMP_CWORD=str(words))
    assert expected <= set(done.out.split())


# ---- a quick start


@pytest.mark.slow
@pytest.mark.parametrize(
    "words",
    [
        ("--version",),
        ("--help",),
        ("config",),
        ("view", RAFT, "--plain"),
        ("diff", RAFT, RAFT),
        ("export", RAFT, "--to", "html"),
        ("report", RAFT),
    ],
)
def test_a_command_without_a_target_imports_nothing_heavy(words: tuple[object, ...]) -> None:
    """What makes a command slow to start is what it imports; a clock would measure the machine."""
    probe = (
        "import sys; from demi.cli.main import perform; code = perform(sys.argv[1:]);"
        "print(code, *sorted({n.split('.')[0] for n in sys.modules}), *sys.modules, file=sys.stderr)"
    )
    done = subprocess.run(
        [sys.executable, "-c", probe, *map(str, words)],
        cwd=ROOT,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        check=False,
    )
    code, *loaded = done.stderr.split()
    assert code == "0", done.stderr[:400]
    heavy = {
        "textual",
        "networkx",
        "asyncio",
        "multiprocessing",
        "hypothesis",
        "pytest",
        "greenlet",
        "psutil",
        "targets",
        "pysyncobj",
        "demi.fuzzer",
        "demi.dpor",
    }
    if words[0] in ("--version", "--help"):
        heavy |= {"demi.scheduler", "demi.trace", "demi.cli.commands.fuzz"}
    assert heavy & set(loaded) == set()


# ---- JSON


@pytest.mark.slow_after(4)
@pytest.mark.parametrize(
    ("words", "kinds"),
    [
        (("init", "actor", "made.py"), {"written", "summary"}),
        (("demo",), {"summary"}),
        (("targets",), {"target", "summary"}),
        (("targets", "toy.py"), {"target", "summary"}),
        (("fuzz", "toy.py", "--seed", 1, "-n", 3, "-j", 1), {"run", "summary"}),
        (("run", "toy.py", "--seed", 1), {"trace", "event", "summary"}),
        (("explore", "toy.py", "--items", 1, "--bound", "steps=4"), {"summary"}),
        (("replay", "T", "--target", "toy.py"), {"violation", "summary"}),
        (("minimize", "T", "--target", "toy.py", "--explain"), {"stage", "why", "summary"}),
        (("view", "T"), {"trace", "event", "summary"}),
        (("watch", "T", "server.holder"), {"watch", "summary"}),
        (("what-if", "T", "--target", "toy.py", "--at", 2), {"choices", "summary"}),
        (("export", "T", "--to", "otlp"), {"export"}),
        (("report", "T"), {"report"}),
        (("diff", "T", "T"), {"row", "summary"}),
        (("check", "toy.py", "--hash-seeds", 1, "--steps", 20), {"summary"}),
        (("check-history", ROOT / "examples" / "stale.jsonl"), {"summary"}),
        (("config",), {"setting", "summary"}),
        (("induct", "ring.py"), {"summary"}),
        (("decide", "boxes"), {"decision", "summary"}),
        (("resilience", "ring:3", "--to", "h1"), {"summary"}),
    ],
)
def test_every_command_speaks_json(
    demi: Demi, recorded: Path, words: tuple[object, ...], kinds: set[str]
) -> None:
    ring = (ROOT / "examples" / "ring.py").read_text("utf-8")
    demi.write("ring.py", ring.replace("range(len(flights) + 1)", "range(2)"))  # 480 states
    done = demi.here("--json", *(recorded.name if word == "T" else word for word in words))
    assert done.code in (0, 1), done.text
    assert kinds <= {line["type"] for line in done.json}
    assert all(line.keys() - {"type", "schema"} for line in done.json), "a line that says nothing"
    assert {line["schema"] for line in done.json} == {1}
    assert [line["type"] for line in done.json].index("summary") == len(done.json) - 1
    assert done.json[-1]["exit"] == done.code


def test_traces_are_given_as_data(demi: Demi, recorded: Path) -> None:
    whole = load(recorded)
    header, *events, last = demi.here("--json", "view", recorded.name).json
    assert (header["target"], header["nodes"]) == ("toy", list(whole.header.nodes))
    assert [event["id"] for event in events] == [entry.id for entry in whole]
    assert [event["step"] for event in events] == list(range(1, len(whole) + 1))
    assert last["violation"]["invariant"] == "MutualExclusion"
    spans = demi.here("--json", "export", recorded.name, "--to", "chrome").last("export")["data"]
    assert spans["traceEvents"]


def test_a_failure_ends_with_its_summary_too(demi: Demi) -> None:
    done = demi.here("--json", "view", "nothing.jsonl")
    assert [line["type"] for line in done.json] == ["error", "summary"]
    assert done.json[-1]["exit"] == done.code == 2


ELSEWHERE = {
    "debug": "cli/test_debug.py",
    "why": "debugger/test_futures.py",
    "serve": "dashboard/test_web_browser.py",
    "import": "cli/test_import.py",
    "again": "cli/test_findings.py",
    "findings": "cli/test_findings.py",
    "bisect": "cli/test_bisect.py",
    "cluster": "test_cluster.py",
    "learn": "cli/test_import.py",
    "shell": "debugger/test_shell.py",
    "mcp": "cli/test_mcp.py",
    "races": "webapp/wire/test_commands.py",
    "test": "flaky/conftest.py",
}
"""Commands that need findings, releases, a scheduler or the terminal, and where their JSON is tested."""


def test_each_command_is_among_those() -> None:
    source = Path(__file__).read_text("utf-8")
    missing = {name for name in COMMANDS if f'(("{name}",' not in source} - set(ELSEWHERE)
    assert all(
        "--json" in (ROOT / "tests" / file).read_text("utf-8") for file in ELSEWHERE.values()
    )
    assert not missing, "give it a row in test_every_command_speaks_json"


# ---- config


def origins(demi: Demi, *words: object, **environment: str) -> dict[str, tuple[object, str]]:
    done = demi("--json", *words, **environment)
    assert done.code == 0, done.text
    return {
        one["key"]: (one["value"], one["origin"]) for one in done.json if one["type"] == "setting"
    }


@pytest.mark.slow
def test_config_names_the_strongest_origin_of_each_value(demi: Demi) -> None:
    demi.write(
        "pyproject.toml",
        "[tool.demi]\nruns = 10\ndepth = 4\nsteps = 5\nout = 'kept'\n"
        "[tool.demi.targets.toy]\npath = 'toy.py'\nruns = 20\ndepth = 5\nsteps = 6\n"
        "[tool.demi.profiles.ci]\nruns = 30\nseed = 1\n",
    )
    plain = origins(demi, "config")
    assert list(plain) == list(KEYS)
    assert plain["runs"] == (10, "pyproject.toml [tool.demi]")
    assert plain["max_violations"] == (1, "default")
    found = origins(demi, "--profile", "ci", "config", "toy", DEMI_STEPS="7")
    assert found["runs"] == (30, "pyproject.toml [tool.demi.profiles.ci]")
    assert found["depth"] == (5, "pyproject.toml [tool.demi.targets.toy]")
    assert found["steps"] == (7, "DEMI_STEPS")
    assert found["out"] == ("kept", "pyproject.toml [tool.demi]")
    said = demi.here("config").out
    assert re.search(r"^seed +random +default$", said, re.M)
    assert "profiles  ci\n" in said
    assert demi.here("fuzz", "toy", "--profile", "ci", "-j", 1).out.startswith(
        "fuzz      toy 1.0: 30"
    )


def test_config_refuses_what_is_not_there(demi: Demi) -> None:
    done = demi.here("--profile", "ci", "config")
    assert (done.code, "none is configured" in done.err) == (2, True)
    demi.write("pyproject.toml", "[tool.demi.profiles.ci]\nrun = 3\n")
    done = demi.here("config")
    assert done.code == 2
    assert "pyproject.toml:2" in done.err
    assert "did you mean 'runs'" in done.err


# ---- report


def test_a_report_is_printed_or_saved(demi: Demi, recorded: Path) -> None:
    printed = demi.here("report", recorded.name, recorded.name)
    assert printed.out.startswith("# 2 traces\n")
    assert f"$ demi minimize {recorded.name}\n" in printed.out
    saved = demi.here("report", recorded.name, "-o", "bug.md")
    assert (saved.code, saved.out) == (0, "saved     bug.md\n")
    assert (demi.folder / "bug.md").read_text("utf-8").startswith("# `")
    assert demi.here("report", recorded.name, "-o", recorded.name).code == 2


# ---- a folder


def test_a_folder_is_shown_as_a_list_of_its_traces(demi: Demi, tmp_path: Path) -> None:
    for name in ("raft-45.min.jsonl", "raft-45.jsonl.gz", "raft-46.min.jsonl"):
        (tmp_path / name).write_bytes((ROOT / "traces/raft" / name).read_bytes())
    (tmp_path / "torn.jsonl").write_text("{", "utf-8")
    said = demi.here("view", str(tmp_path))
    assert said.code == 0
    assert [line.split()[:4] for line in said.out.splitlines()[:3]] == [
        ["trace", "target", "steps", "violation"],
        ["raft-45.min.jsonl", "raft", "22", "ElectionSafety"],
        [
            "raft-46.min.jsonl",
            "raft",
            str(len(load(tmp_path / "raft-46.min.jsonl"))),
            "ElectionSafety",
        ],
    ]
    assert said.out.splitlines()[3].startswith("torn.jsonl  ")
    data = demi.here("--json", "view", str(tmp_path)).json
    assert [one.get("file") for one in data] == [
        "raft-45.min.jsonl",
        "raft-46.min.jsonl",
        "torn.jsonl",
        None,
    ]
    assert demi.here("view", str(tmp_path / "none")).code == 2


@pytest.mark.parametrize(
    ("verdict", "code", "complete", "word"),
    [
        ("violated", 1, False, "violated"),
        ("violated", 0, False, "violated"),  # as `replay --expect` wanted
        ("not found", 1, False, "not found"),  # and did not get
        ("not found", 0, False, "not found"),
        ("not found within the budget", 0, False, "not found"),
        ("exhausted", 0, True, "holds"),
        ("exhausted", 0, False, "not found"),  # within a bound
        ("exhausted", 5, False, "unknown"),  # and all was required
        ("inductive", 0, False, "holds"),
        ("not inductive", 1, False, "violated"),
        ("diverged", 4, False, "diverged"),
        ("not found", 130, False, "interrupted"),
        ("error", 2, False, "error"),
        ("error", 3, False, "error"),
        ("listed", 0, False, "done"),
    ],
)
def test_programs_get_one_word_of_a_closed_list(
    verdict: str, code: int, complete: bool, word: str
) -> None:
    assert outcome_of(verdict, code, complete) == word
    assert word in list(Verdicts)


def test_the_summary_has_that_word(demi: Demi) -> None:
    assert demi.here("--json", "view", RAFT).json[-1]["outcome"] == "violated"
    assert demi.here("--json", "targets").json[-1]["outcome"] == "done"
    assert demi.here("--json", "view", "nothing.jsonl").json[-1]["outcome"] == "error"
