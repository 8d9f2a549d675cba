"""Recognize the runner in a test command, build what it would build, and say how to run one test."""

from __future__ import annotations

import filecmp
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

from demi.confinement.scratch import ScratchFolder
from demi.core.errors import TargetError, UsageError
from demi.flaky import go_names
from demi.flaky.captured import read_captured, write_recorder
from demi.flaky.go_rules import read_timeout
from demi.flaky.stand_ins import with_stand_ins
from demi.interpose.processes.agent import loading
from demi.interpose.processes.agent.demi_isolated import admit_agents
from demi.interpose.processes.holds.node import ToolStart
from demi.interpose.processes.holds.program_lines import USE_KNOWN_GO, ProgramLines, read_program
from demi.interpose.processes.programs.program import (
    LEFT_OUT_VARIABLES,
    command_of,
    read_user_environment,
    search_path,
)
from demi.interpose.processes.programs.workspace import own_folder
from demi.interpose.processes.tracer.processor import abi

_PYTHON = re.compile(r"python[\d.]*t?")
_GO_KEPT = "short", "skip", "parallel", "count", "cpu"
"""The flags of a test binary that it applies itself."""
_GO_RULES = "timeout", "paniconexit0"
"""Those that demi applies, since its own delays must not count, and it keeps the program from exiting."""
_GO_IDLE = re.compile(
    r"v|failfast|fullpath|artifacts|trace|outputdir|testlogfile|gocoverdir|\w+profile\w*"
    r"|bench(mem|time)|fuzz(time|minimizetime|cachedir)"
)
"""Those that change no verdict of a test that runs alone."""
_GO_SWITCHES = "short", "paniconexit0", "v", "failfast", "fullpath", "artifacts", "benchmem"
_GO_REFUSED = re.compile(r"--?(exec|fuzz)(=.*)?")
_GO_WRITES = re.compile(r"--?(c|cover|(o|trace|outputdir|cover\w+|\w+profile)(=.*)?)")
"""These flags make `go test` write into the project, or change what it builds."""
_CARGO_RUNNERS = [
    f"CARGO_TARGET_{abi.MACHINE.upper()}_UNKNOWN_LINUX_{libc}_RUNNER" for libc in ("GNU", "MUSL")
]
_ELF_MACHINE = abi.ELF_MACHINE.to_bytes(2, "little")  # It ends the first 20 bytes of an ELF file
_RUST_HARNESS = b"RUST_TEST_THREADS"
_GTEST_HARNESS = b"GTEST_SHARD_INDEX"
_SHOWN_LINES = 12


class Harness(StrEnum):
    """How a program's tests are listed and chosen."""

    PYTHON = "python"
    """The agent lists them, and runs share one start."""
    GO = "go"
    RUST = "rust"
    GTEST = "gtest"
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
        wrapper: The command as it was given, if it may start test runners of its own.
        runner: Which of the runners that it starts is meant, counted from 1, or 0 for the command itself.
        variables: Those that a wrapper has set for its build tool.
        rules: The flags of a Go test that demi applies for it.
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
    wrapper: tuple[str, ...] = ()
    runner: int = 0
    variables: Mapping[str, str] = field(default_factory=dict)
    rules: tuple[str, ...] = ()

    def with_runner(self, number: int, prefix: str = "") -> Program:
        """Return the program for one of a wrapper's runners. With 0, all only list their tests."""
        words = self.wrapper or self.words
        environment = with_stand_ins(loading.with_agent(self.environment, loading.RUNNERS))
        started, environment = admit_agents(words, environment) or (words, environment)
        return Program(
            Harness.PYTHON if number else Harness.LISTING,
            (*started,),
            self.folder,
            self.title,
            environment,
            prefix=prefix,
            runner=number,
        )

    def listing(self) -> Program:
        """Return the command that prints the names of the chosen tests of a compiled program."""
        if self.harness is Harness.RUST:
            arguments = "--list", *self.selection
        elif self.harness is Harness.GTEST:
            arguments = ("--gtest_list_tests",)
        else:
            arguments = (f"-test.list={go_names.top_level(''.join(self.selection))}",)
        return replace(self, harness=Harness.LISTING, words=(*self.words, *arguments))

    def parse_listing(self, lines: Sequence[str]) -> list[str]:
        """Return the names of the tests in the output of `listing`."""
        if self.harness is Harness.GTEST:
            return _parse_gtest_listing(lines)
        if self.harness is Harness.GO:
            program = read_program(self.words[0], self.folder)
            names = go_names.listed_tests(lines, program.symbols if program else ())
            return [self.prefix + name for name in names]
        return [
            self.prefix + line.removesuffix(": test") for line in lines if line.endswith(": test")
        ]

    def choosing(self, test: str) -> Program:
        """Return the program that runs only one test, if that is chosen on its command line."""
        name = test.removeprefix(self.prefix)
        if self.harness is Harness.GO:
            pattern = go_names.only(name, "".join(self.selection))
            # With a timeout pending, the runtime leaves it to demi to report a deadlock.
            arguments = [f"-test.run={pattern}", "-test.v", "-test.timeout=1000h"]
        elif self.harness is Harness.RUST:
            ignored = [word for word in self.selection if word.endswith("-ignored")]
            arguments = ["--exact", name, "--test-threads=1", "--nocapture", *ignored]
        elif self.harness is Harness.GTEST and name:
            arguments = [f"--gtest_filter={name}"]
        else:
            return self
        return replace(self, words=(*self.words, *arguments))


def _parse_gtest_listing(lines: Sequence[str]) -> list[str]:
    """Return the names in GoogleTest's list, which has each suite followed by its indented tests."""
    names = []
    suite = ""
    for line in lines:
        if match := re.fullmatch(r"(\S+\.)(  #.*)?", line):
            suite = match[1]
        elif suite and (match := re.match(r"  (\S+)", line)):
            names.append(suite + match[1])
    return [name for name in names if "DISABLED_" not in name]


def prepare_programs(words: Sequence[str], folder: Path) -> list[Program]:
    """Return the programs of a test command, which are built outside the simulation if necessary.

    Raises UsageError or TargetError if the command is not found or does not build.
    """
    if not words:
        raise UsageError("no test command was given", remedy="as in demi test -- pytest tests/")
    environment = {**loading.with_agent(read_user_environment(), loading.TESTS), "PWD": str(folder)}
    whole = Program(
        Harness.COMMAND,
        (_find_program(words[0], folder), *words[1:]),
        str(folder),
        shlex.join(words),
        environment,
    )
    name = os.path.basename(words[0])
    if name in _BUILDERS and whole.words[1:2] == ("test",):
        return _BUILDERS[name](whole)
    found = _recognize_python(whole) or _recognize_binary(whole, is_named_by_path="/" in words[0])
    is_script = f"{loading.FOLDER}/demi_script.py" in found.words
    is_tool = bool(found.limit and not found.remedy) and name not in ("java", "node")
    is_foreign = is_tool or (found is whole and _PYTHON.fullmatch(name))
    return [replace(found, wrapper=whole.words) if is_script or is_foreign else found]


def prepare_tool(wrapper: Program, start: ToolStart, prefix: str) -> list[Program]:
    """Build the tests of a tool that a wrapper has started, and begin their names with a prefix.

    Raises UsageError or TargetError if they do not build.
    """
    listing = wrapper.with_runner(0)
    before = command_of(listing.words, Path(listing.folder), {}, listing.environment).environment
    variables = {
        name: value
        for name, value in start.environment.items()
        if before.get(name) != value
        and name not in (*LEFT_OUT_VARIABLES, "PATH", "PWD", "PYTHONPATH")
        and not name.startswith("DEMI_")
    }
    name = os.path.basename(start.words[0])
    whole = Program(
        Harness.COMMAND,
        start.words,
        start.folder,
        shlex.join([name, *start.words[1:]]),
        {**wrapper.environment, **variables},
        variables=variables,
    )
    return [replace(one, prefix=prefix + one.prefix) for one in _BUILDERS[name](whole)]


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
    words = whole.words
    names = [os.path.basename(word) for word in whole.words]
    is_python = _PYTHON.fullmatch(names[0])
    index = 1
    while is_python and index < len(words) and re.fullmatch(r"-[^mc-].*", words[index]):
        index += 2 if words[index] in ("-W", "-X") else 1
    python = words[:index]
    rest = words[index:]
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


def _with_limit_of(lines: ProgramLines | None, program: Program) -> Program:
    """Return a program that says so if its runtime is too new for holds at its lines."""
    return (
        replace(program, limit=lines.limit, remedy=USE_KNOWN_GO)
        if lines and lines.limit
        else program
    )


def _recognize_binary(whole: Program, is_named_by_path: bool) -> Program:
    """Return the program for a test binary of Go or Rust, or else one that is a single test."""
    path = whole.words[0]
    name = os.path.basename(whole.words[0])
    is_own = is_named_by_path and not re.fullmatch(r"java|node|(ba|da)?sh|python[\d.]*t?", name)
    lines = read_program(path, whole.folder) if is_own else None
    if lines is None:
        limit = (
            f"{name} is scheduled only from outside: its threads are held at system calls such as"
            " futex, and its loopback data can be late. Races between two such calls are not searched,"
            " except in Python and in the project's compiled programs that it starts"
        )
        return replace(whole, limit=limit)
    whole = _with_limit_of(lines, whole)
    if lines.is_go and "testing.tRunner" in lines.symbols:
        return _with_go_arguments(whole, path, whole.words[1:])
    if not (lines.sites or lines.limit):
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
    if _GTEST_HARNESS in lines.elf.section(".rodata"):
        return replace(whole, harness=Harness.GTEST)
    return whole


def _with_go_arguments(whole: Program, binary: str, words: Sequence[str]) -> Program:
    """Return the program of a test binary. Raises UsageError for a flag that demi cannot apply."""
    others: list[str] = []
    rules: dict[str, str] = {}
    chosen: tuple[str, ...] = ()
    left = [*words]
    while left:
        word = left.pop(0)
        flag = re.fullmatch(r"--?test\.([\w.]+)(?:=(.*))?", word, re.S)
        if flag is None:
            others.append(word)
            continue
        name, value = flag.groups()
        if value is None and left and name not in _GO_SWITCHES:
            value = left.pop(0)
        spelled = f"-test.{name}" if value in (None, "true") else f"-test.{name}={value}"
        if name == "run":
            chosen = (value or "",)
        elif name in _GO_RULES:
            rules[name] = spelled
        elif name in _GO_KEPT and spelled != "-test.count=0":
            others += [spelled] * (spelled != "-test.count=1")
        elif not _GO_IDLE.fullmatch(name) and spelled != "-test.shuffle=off":
            raise _make_flag_error(f"-{name}", whole.title)
    read_timeout([*rules.values()])
    command = binary, *others
    return replace(
        whole, harness=Harness.GO, words=command, selection=chosen, rules=(*rules.values(),)
    )


def _make_flag_error(flag: str, command: str = "go test") -> UsageError:
    what = f"demi runs each test by itself, and cannot apply {flag}"
    return UsageError(what, where=command, remedy=f"leave out {flag}")


def _run_tool(whole: Program, arguments: Sequence[str], variables: Mapping[str, str]) -> str:
    """Run the command's own build tool, and return its output. Raises TargetError if it fails."""
    done = subprocess.run(
        [whole.words[0], *arguments],
        cwd=whole.folder,
        env={**os.environ, **whole.variables, **variables},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    if done.returncode:
        said = (done.stderr or done.stdout).strip().splitlines()
        raise TargetError(
            "the tests do not build",
            where=" / ".join(said[-_SHOWN_LINES:]),
            remedy=f"correct that, so that {whole.title} builds without demi",
        )
    return done.stdout


def _go_build_arguments(words: Sequence[str], recorder: str) -> list[str]:
    """Return the arguments with which `go test` builds with symbols, and starts only the recorder."""
    end = words.index("-args") if "-args" in words else len(words)
    kept: list[str] = []
    linker = ""
    left = [*words[:end]]
    while left:
        word = left.pop(0)
        if word.lstrip("-").partition("=")[0] == "ldflags" and word.startswith("-"):
            linker = word.partition("=")[2] if "=" in word or not left else left.pop(0)
        elif refused := _GO_REFUSED.fullmatch(word):
            raise _make_flag_error(f"-{refused[1]}")
        elif not (writes := _GO_WRITES.fullmatch(word)):
            kept.append(word)
        elif writes[2] and not writes[3]:
            del left[:1]
    own = [
        f"-exec=sh '{recorder}'",
        "-ldflags=" + f"{linker} -s=false -w=false".strip(),
        "-trimpath=false",
        "-vet=off",
        "-count=1",  # A cached result would keep the recorder from running.
    ]
    return ["test", *own, *(word for word in kept if word.lstrip("-") != "trimpath"), *words[end:]]


def _build_go(whole: Program) -> list[Program]:
    """Build the test binary of each package, with the symbols that `go test` would leave out."""
    programs = []
    with ScratchFolder("demi-build-") as scratch:
        _run_tool(whole, _go_build_arguments(whole.words[2:], write_recorder(scratch)), {})
        starts = read_captured(scratch)
        for start in starts:
            key = blake2b(repr((whole.words, start.folder)).encode(), digest_size=8)
            binary = own_folder(tempfile.gettempdir()) / "tests" / key.hexdigest() / "go.test"
            binary.parent.mkdir(parents=True, exist_ok=True)
            # Another command may be running an equal binary, whose checkpoints refer to its file.
            if not (binary.is_file() and filecmp.cmp(binary, start.copy, shallow=False)):
                draft = binary.with_suffix(f".{os.getpid()}")
                shutil.copy(start.copy, draft)
                draft.replace(binary)
            lines = read_program(str(binary), whole.folder)  # This refuses a stripped program.
            relative = os.path.relpath(start.folder, whole.folder)
            programs.append(
                replace(
                    _with_go_arguments(_with_limit_of(lines, whole), str(binary), start.words[1:]),
                    folder=start.folder,
                    environment={**whole.environment, "PWD": start.folder},
                    prefix=f"{relative}:" if len(starts) > 1 else "",
                )
            )
    return programs


def _require_own_runner(whole: Program, executables: Sequence[str]) -> None:
    """Raise UsageError if Cargo would not start the recorder, but the tests themselves."""
    if any(word.startswith("--config") for word in whole.words):
        raise UsageError(
            "`cargo test --config` can replace the runner that demi sets",
            remedy="move that setting to .cargo/config.toml or to a variable",
        )
    for path in executables:
        with open(path, "rb") as file:
            header = file.read(20)
        if not (header.startswith(b"\x7fELF") and header.endswith(_ELF_MACHINE)):
            raise UsageError(
                f"{os.path.basename(path)} is not built for Linux on {abi.NAME}",
                remedy=f"pass --target {abi.MACHINE}-unknown-linux-gnu",
            )


def _build_rust(whole: Program) -> list[Program]:
    """Build the test binaries of a Cargo project. Tests in its documentation are left out."""
    arguments = "test", "--message-format=json-render-diagnostics", *whole.words[2:]
    output = _run_tool(whole, ["test", "--no-run", *arguments[1:]], {})
    messages = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    _require_own_runner(whole, [one["executable"] for one in messages if one.get("executable")])
    with ScratchFolder("demi-build-") as scratch:
        variables = dict.fromkeys(_CARGO_RUNNERS, f"sh {write_recorder(scratch)}")
        variables["RUSTDOC"] = "true"  # It would run its tests itself.
        _run_tool(whole, arguments, variables)
        starts = {os.path.join(one.folder, one.words[0]): one for one in read_captured(scratch)}
    built = [one for one in messages if one.get("executable") in starts]
    programs = []
    for one in sorted(built, key=lambda one: (one["target"]["name"], one["target"]["kind"])):
        start = starts[one["executable"]]
        target = one["target"]
        added = {
            name: value
            for name, value in start.environment.items()
            if os.environ.get(name) != value and name not in (*variables, *LEFT_OUT_VARIABLES)
        }
        binary = replace(whole, words=(one["executable"], *start.words[1:]))
        programs.append(
            replace(
                _recognize_binary(binary, is_named_by_path=True),
                folder=start.folder,
                environment={**whole.environment, **added, "PWD": start.folder},
                prefix=f"{target['kind'][0]} {target['name']}:" if len(built) > 1 else "",
            )
        )
    return programs


_BUILDERS = {"go": _build_go, "cargo": _build_rust}
