"""Recognize the runner in a test command, build what it would build, and say how to run one test."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from hashlib import blake2b
from pathlib import Path

from demi.core.errors import TargetError, UsageError
from demi.interpose.processes.agent import loading
from demi.interpose.processes.holds.program_lines import read_program
from demi.interpose.processes.program import search_path
from demi.interpose.processes.workspace import own_folder

_PYTHON = re.compile(r"python[\d.]*t?")
_LEFT_OUT_VARIABLES = frozenset(
    {"_", "OLDPWD", "SHLVL", "TMPDIR", "GOMAXPROCS", "PYTEST_CURRENT_TEST", "COLUMNS", "LINES"}
)
"""These describe the shell, or would undo what demi sets."""
_GO_TEST_VALUES = {"run", "skip", "timeout", "count", "parallel", "cpu", "shuffle", "bench", "list"}
_GO_TEST_FLAGS = {"v", "short", "failfast", "json", "fullpath"}
_GO_BUILD_VALUES = {"tags", "mod", "modfile", "ldflags", "gcflags", "asmflags", "overlay", "p"}
_GO_BUILD_VALUES |= {"vet", "covermode", "coverpkg", "coverprofile", "buildmode", "pgo"}
_GO_KEPT = {"short", "skip", "parallel"}
_RUST_HARNESS = b"RUST_TEST_THREADS"
_SHOWN_LINES = 12


class Harness(StrEnum):
    """How a program's tests are listed and chosen."""

    PYTHON = "python"
    """The agent lists them, and runs share one start."""
    GO = "go"
    RUST = "rust"
    COMMAND = "command"
    """The whole command is one test."""
    LISTING = "listing"
    """The command only prints the names of tests."""


@dataclass(frozen=True, slots=True)
class Program:
    """A built program with tests.

    Attributes:
        words: Its command line, without the choice of tests.
        folder: Where it runs.
        title: What reports call it.
        selection: The arguments by which the user has chosen tests.
        prefix: Begins the names of its tests, if the command has several programs.
        limit: What demi cannot schedule in it, or "".
        remedy: How to lift that limit. If there is a way, no test of it counts as passed.
    """

    harness: Harness
    words: tuple[str, ...]
    folder: str
    title: str
    environment: Mapping[str, str] = field(default_factory=dict)
    selection: tuple[str, ...] = ()
    prefix: str = ""
    limit: str = ""
    remedy: str = ""

    def listing(self) -> Program:
        """Return the command that prints the names of the chosen tests of a Go or Rust program."""
        if self.harness is Harness.RUST:
            arguments = "--list", *self.selection
        else:
            arguments = (f"-test.list={''.join(self.selection).partition('/')[0] or '.'}",)
        return replace(self, harness=Harness.LISTING, words=(*self.words, *arguments))

    def parse_listing(self, lines: Sequence[str]) -> list[str]:
        """Return the names of the tests in the output of `listing`."""
        pattern = r"(.+): test" if self.harness is Harness.RUST else r"((?:Test|Example|Fuzz)\w*)"
        return [self.prefix + match[1] for line in lines if (match := re.fullmatch(pattern, line))]

    def choosing(self, test: str) -> Program:
        """Return the program that runs only one test, if that is chosen on its command line."""
        name = test.removeprefix(self.prefix)
        if self.harness is Harness.GO:
            _, slash, subtests = "".join(self.selection).partition("/")
            # With a timeout pending, the runtime leaves it to demi to report a deadlock.
            arguments = [f"-test.run=^{name}${slash}{subtests}", "-test.v", "-test.timeout=1000h"]
        elif self.harness is Harness.RUST:
            ignored = [word for word in self.selection if word.endswith("-ignored")]
            arguments = ["--exact", name, "--test-threads=1", "--nocapture", *ignored]
        else:
            return self
        return replace(self, words=(*self.words, *arguments))


def prepare_programs(words: Sequence[str], folder: Path) -> list[Program]:
    """Return the programs of a test command, which are built outside the simulation if necessary.

    Raises UsageError or TargetError if the command is not found or does not build.
    """
    if not words:
        raise UsageError("no test command was given", remedy="as in demi test -- pytest tests/")
    environment = {
        name: value for name, value in os.environ.items() if name not in _LEFT_OUT_VARIABLES
    }
    environment = {**loading.with_agent(environment, loading.TESTS), "PWD": str(folder)}
    whole = Program(
        Harness.COMMAND,
        (_find_program(words[0], folder), *words[1:]),
        str(folder),
        shlex.join(words),
        environment,
    )
    name = os.path.basename(words[0])
    if [name, *words[1:2]] == ["go", "test"]:
        return _build_go(whole)
    if [name, *words[1:2]] == ["cargo", "test"]:
        return _build_rust(whole)
    return [_recognize_python(whole) or _recognize_binary(whole, is_named_by_path="/" in words[0])]


def _find_program(word: str, folder: Path) -> str:
    """Return the absolute path of a command's program."""
    path = os.pathsep.join([*os.get_exec_path(), search_path()])
    found = str(folder / word) if "/" in word else shutil.which(word, path=path)
    if found is not None and os.path.isfile(found) and os.access(found, os.X_OK):
        return os.path.abspath(found)
    remedy = "install it, activate its environment, or name it by its path"
    if (folder / word).is_file():
        is_script = word.endswith(".py")
        remedy = f"write python {word}" if is_script else f"chmod +x {word}, and write it with a /"
    raise UsageError(f"the command {word!r} was not found, or is not executable", remedy=remedy)


def _recognize_python(whole: Program) -> Program | None:
    """Return the program for pytest, unittest or a script, or None for any other command."""
    words, names = whole.words, [os.path.basename(word) for word in whole.words]
    is_python = _PYTHON.fullmatch(names[0])
    index = 1
    while is_python and index < len(words) and re.fullmatch(r"-[^mc-].*", words[index]):
        index += 2 if words[index] in ("-W", "-X") else 1
    python, rest = words[:index], words[index:]
    is_launcher = names[0] in ("uv", "poetry", "pdm", "hatch", "pipenv", "env", "coverage")
    is_pytest = names[0] in ("pytest", "py.test") or (is_python and rest[:2] == ("-m", "pytest"))
    if is_python and any(re.fullmatch(r"-[a-z]*[IES]\w*", option) for option in python[1:]):
        return None  # Such an interpreter does not load the agent.
    if is_pytest or (is_launcher and "pytest" in names):
        at = next(at for at, name in enumerate(names) if name in ("pytest", "py.test")) + 1
        words = *words[:at], "-p", "demi_pytest", *words[at:]
    elif is_python and rest[:2] == ("-m", "unittest"):
        words = *python, f"{loading.FOLDER}/demi_unittest.py", *rest[2:]
    elif is_python and rest and rest[0].endswith(".py"):
        if not Path(whole.folder, rest[0]).is_file():
            raise UsageError(f"the script {rest[0]} does not exist", remedy="correct its path")
        words = *python, f"{loading.FOLDER}/demi_script.py", *rest
    else:
        return whole if is_python else None
    return replace(whole, harness=Harness.PYTHON, words=words)


def _recognize_binary(whole: Program, is_named_by_path: bool) -> Program:
    """Return the program for a test binary of Go or Rust, or else one that is a single test."""
    path, name = whole.words[0], os.path.basename(whole.words[0])
    is_own = is_named_by_path and not re.fullmatch(r"java|node|(ba|da)?sh|python[\d.]*t?", name)
    lines = read_program(path, whole.folder) if is_own else None
    if lines is None:
        limit = (
            f"{name} is scheduled only from outside: its threads are held at system calls such as"
            " futex, and its loopback data can be late. Races between two such calls are not searched,"
            " except in Python and in the project's compiled programs that it starts"
        )
        return replace(whole, limit=limit)
    if lines.is_go and "testing.tRunner" in lines.symbols:
        _, chosen, kept = _split_go_arguments(whole.words[1:])
        return replace(whole, harness=Harness.GO, words=(path, *kept), selection=chosen)
    if not lines.sites:
        whole = replace(
            whole,
            limit=f"{name} has no debug information, so its threads are held only at system calls",
            remedy="build it with -g (in Rust, debug = true), and do not strip it",
        )
    if _RUST_HARNESS in lines.elf.section(".rodata"):
        chosen = tuple(
            word for word in whole.words[1:] if not re.match(r"--(test-threads=|no-?capture)", word)
        )
        return replace(whole, harness=Harness.RUST, words=(path,), selection=chosen)
    return whole


def _split_go_arguments(
    words: Sequence[str],
) -> tuple[list[str], tuple[str, ...], tuple[str, ...]]:
    """Return the flags of `go test` itself, the pattern of `-run`, and the other arguments.

    Flags that repeat, time or format tests are left out.
    """
    build: list[str] = []
    others: list[str] = []
    chosen: tuple[str, ...] = ()
    left = [*words]
    while left:
        word = left.pop(0)
        name, equals, value = word.lstrip("-").removeprefix("test.").partition("=")
        is_flag = word.startswith("-")
        if is_flag and not equals and left and name in _GO_TEST_VALUES | _GO_BUILD_VALUES:
            equals, value = "=", left.pop(0)
        if is_flag and name == "run":
            chosen = (value,)
        elif is_flag and name in _GO_KEPT:
            others.append(f"-test.{name}{equals}{value}")
        elif is_flag and name in _GO_BUILD_VALUES | {"race", "trimpath", "a", "cover"}:
            build += [] if name.startswith("cover") else [f"-{name}{equals}{value}"]
        elif not (is_flag and name in _GO_TEST_VALUES | _GO_TEST_FLAGS):
            others.append(word)
    return build, chosen, tuple(others)


def _run_tool(whole: Program, *arguments: str) -> str:
    """Run the command's own build tool, and return its output. Raises TargetError if it fails."""
    done = subprocess.run(
        [whole.words[0], *arguments],
        cwd=whole.folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    if done.returncode:
        raise TargetError(
            "the tests do not build",
            where=" / ".join(done.stderr.strip().splitlines()[-_SHOWN_LINES:]),
            remedy=f"correct that, so that {whole.title} builds without demi",
        )
    return done.stdout


def _build_go(whole: Program) -> list[Program]:
    """Build the test binary of each package, with the symbols that `go test` would leave out."""
    words = whole.words[2:]
    end = words.index("-args") if "-args" in words else len(words)
    flags, chosen, others = _split_go_arguments(words[:end])
    packages = [word for word in others if not word.startswith("-")]
    kept = *(word for word in others if word.startswith("-")), *words[end + 1 :]
    template = "{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}"
    selecting = [flag for flag in flags if flag.startswith(("-tags", "-mod", "-race", "-overlay"))]
    folders = _run_tool(whole, "list", *selecting, "-f", template, *packages).splitlines()
    files = [word for word in packages if word.endswith(".go")]
    programs = []
    for folder in filter(None, folders):
        key = blake2b(repr((whole.words[0], folder, flags, files)).encode(), digest_size=8)
        binary = own_folder(tempfile.gettempdir()) / "tests" / key.hexdigest() / "go.test"
        relative = os.path.relpath(folder, whole.folder)
        package = files or [relative if relative.startswith(".") else f"./{relative}"]
        _run_tool(whole, "test", "-c", *flags, "-trimpath=false", "-o", str(binary), *package)
        read_program(str(binary), whole.folder)  # This refuses an unknown release.
        programs.append(
            replace(
                whole,
                harness=Harness.GO,
                words=(str(binary), *kept),
                folder=folder,
                environment={**whole.environment, "PWD": folder},
                selection=chosen,
                prefix=f"{relative}:" if len(folders) > 1 else "",
            )
        )
    return programs


def _build_rust(whole: Program) -> list[Program]:
    """Build the test binaries of a Cargo project. Tests in its documentation are left out."""
    words = whole.words[2:]
    end = words.index("--") if "--" in words else len(words)
    takes_value = (
        "-p",
        "--package",
        "--test",
        "--bin",
        "--features",
        "-F",
        "--profile",
        "--target",
    )
    takes_value += ("--manifest-path", "--exclude", "--example", "-j")  # type: ignore[assignment]
    names = [
        word
        for before, word in zip(("", *words), words[:end], strict=False)
        if not word.startswith("-") and before not in takes_value
    ]
    output = _run_tool(
        whole, "test", *words[:end], "--no-run", "--message-format=json-render-diagnostics"
    )
    messages = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    built = [one for one in messages if one.get("executable") and one["profile"]["test"]]
    programs = []
    for one in sorted(built, key=lambda one: (one["target"]["name"], one["target"]["kind"])):
        binary = replace(whole, words=(one["executable"], *names, *words[end + 1 :]))
        folder, target = os.path.dirname(one["manifest_path"]), one["target"]
        programs.append(
            replace(
                _recognize_binary(binary, is_named_by_path=True),
                folder=folder,
                environment={**whole.environment, "PWD": folder, "CARGO_MANIFEST_DIR": folder},
                prefix=f"{target['kind'][0]} {target['name']}:" if len(built) > 1 else "",
            )
        )
    return programs
