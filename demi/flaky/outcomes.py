"""Say how a run of a test has ended, and where, from the agent's report or from the program's output."""

from __future__ import annotations

import linecache
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import takewhile
from zlib import crc32

from demi.core.locations import CodePoint
from demi.interpose.processes.holds.breakpoints import Stack
from demi.interpose.processes.holds.model import is_in_project
from demi.interpose.processes.holds.program_lines import ProgramLines

_MAX_MESSAGE_LENGTH = 400
_GO_LOG = re.compile(r"\s+([\w.\-]+\.go):(\d+): ?(.*)")
_SKIPPED = re.compile(r"--- SKIP|test .* \.\.\. ignored|\[  SKIPPED \]")
_GO_FRAME = re.compile(r"\s+(/\S+\.go):(\d+)")
_GO_ASSERTS = re.compile(r"\.(Error|Fatal|Fail)|assert|require|[mM]ust|[eE]xpect")
_GO_CRASH = re.compile(r"(panic|fatal error): (.*)")
_RUST_PANIC = re.compile(r"thread '(.*)'.* panicked at (\S+\.rs):(\d+):\d+:")
_RUST_TEST = re.compile(r"test (\S+) .*?\.\.\. ")
_C_ASSERTION = re.compile(r"\S+: (\S+):(\d+): .*: (Assertion .* failed)\.")
_C_TEST_FAILURE = re.compile(r"(\S+\.(?:c|cc|cpp|cxx|h|hpp)):(\d+): (?:Failure|FAILED|ERROR):?")
GTEST_FAILURE = re.compile(r"\S+:\d+: Failure$")
_PYTHON_FRAME = re.compile(r'  File "(.+)", line (\d+), in (.+)')
_EXCEPTION = re.compile(r"\b((?:\w+\.)*\w*(?:Error|Exception))\b(?: \[\w+\])?:? ?(.*)")
_REPEATS_STATUS = re.compile(r"exit status \d+$")
"""The line by which `go run` only passes on that its program has failed."""
NO_NETWORK = re.compile(
    r"Name or service not known|failure in name resolution|no such host|dial tcp: lookup"
    r"|No address associated|getaddrinfo (ENOTFOUND|EAI_AGAIN)|UnknownHostException"
)
NO_SUBTEST = "it has no subtest that -run selects; check the pattern"
STILL_BUSY = "it is still busy after"


class Ending(StrEnum):
    """The ways in which a run of a test ends."""

    PASSED = "passed"
    SKIPPED = "skipped"
    FAILED = "failed"
    HANG = "hang"
    LEAK = "leak"
    UNFINISHED = "unfinished"
    """demi has given up on the run, which shows nothing."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a run has ended.

    Attributes:
        error: The kind of failure, such as the name of an exception.
        point: The line of the assertion, or the one at which the test is stuck.
        stacks: For a hang, every thread; for a leak, the goroutines that are left.
        doubt: An assumption of demi's, without which the run may not count as a failure.
        leaks: The functions of all goroutines that are left, also of those that are always left.
    """

    ending: Ending
    error: str = ""
    message: str = ""
    point: CodePoint | None = None
    stacks: tuple[Stack, ...] = ()
    doubt: str = ""
    leaks: tuple[str, ...] = ()

    @property
    def is_failure(self) -> bool:
        """Whether one of the oracles has objected."""
        return self.ending in (Ending.FAILED, Ending.HANG, Ending.LEAK)

    @property
    def key(self) -> str:
        """Identifies the failure. It has the text of its line, which survives edits elsewhere."""
        point = self.point
        place = ""
        if point is not None:
            text = source_line(point.path, point.line) or str(point.line)
            name = point.function or os.path.basename(point.path)
            place = f"@{name}:{crc32(text.encode(errors='replace')) & 0xFFFF:04x}"
        return f"{place}/{self.ending}" if self.ending is Ending.HANG else self.error + place

    @property
    def summary(self) -> str:
        """The failure in one line."""
        message = " ".join(self.message.split())[:_MAX_MESSAGE_LENGTH]
        return ": ".join(filter(None, (self.error, message)))


def source_line(path: str, line: int) -> str:
    """Return a line of a source file without its indentation, or "" if it cannot be read."""
    return linecache.getline(path, line).strip() if os.path.isfile(path) else ""


def innermost_own(points: Sequence[CodePoint], project: str) -> CodePoint | None:
    """Return the first frame that is in the project, or else the first of all."""
    own = (point for point in points if is_in_project(point.path, project))
    return next(own, points[0] if points else None)


def parse_report(fields: Sequence[str], project: str) -> Outcome:
    """Return the outcome that the agent of a Python program has reported."""
    word, error, message, *frames = fields
    points = [
        CodePoint(path, int(line), function)
        for path, line, function in zip(frames[::3], frames[1::3], frames[2::3], strict=True)
    ]
    ending = Ending.UNFINISHED if word == "missing" else Ending(word)
    return Outcome(ending, error, message, innermost_own(points[::-1], project))


def parse_output(
    status: str, lines: Sequence[str], project: str, program: ProgramLines | None
) -> Outcome:
    """Return the outcome of a program that has exited with a status such as `exit 1` or `SIGABRT`."""
    if status == "exit 0":
        if any(line.startswith("testing: warning: no tests to run") for line in lines):
            return Outcome(Ending.UNFINISHED, message=NO_SUBTEST)
        subtests = {match[1] for line in lines if (match := re.match(r" +--- (\w+):", line))}
        is_skipped = subtests == {"SKIP"} or any(map(_SKIPPED.match, lines))
        logged = [match[3] for line in lines if (match := _GO_LOG.fullmatch(line))]
        if is_skipped:
            return Outcome(Ending.SKIPPED, message=logged[-1] if logged else "")
        return Outcome(Ending.PASSED)
    found = _parse_go(lines, program) if program and program.is_go else None
    found = found or _parse_other(lines, project, program)
    said = [line for line in lines if line.strip()]
    last = ([line for line in said if not _REPEATS_STATUS.match(line)] or said or [""])[-1]
    return Outcome(Ending.FAILED, *(found or (status, last, None)))


_Parsed = tuple[str, str, CodePoint | None]


def _find_source(name: str, line: str, program: ProgramLines | None) -> CodePoint:
    """Return the line that a message names by the end of its path."""
    end = "/" + re.sub(r"^(\.*/)+", "", name)
    sites = [site for site in program.sites.values() if site.path.endswith(end)] if program else []
    exact = (site for site in sites if site.place.line == int(line))
    site = next(exact, sites[0] if sites else None)
    function = site.place.function if site and site.place.line == int(line) else ""
    return CodePoint(site.path if site else name, int(line), function)


def _parse_go(lines: Sequence[str], program: ProgramLines) -> _Parsed | None:
    """Find the data race, the panic or the failed check in the output of a Go program."""
    for index, line in enumerate(lines):
        crash = _GO_CRASH.match(line)
        if crash or line == "WARNING: DATA RACE":
            frames = filter(None, map(_GO_FRAME.match, lines[index:]))
            own = next((frame for frame in frames if program.is_own(frame[1])), None)
            point = _find_source(own[1], own[2], program) if own else None
            if crash:
                return crash[1], re.sub(r" \[recovered.*\]$", "", crash[2]), point
            return "data race", " ".join(lines[index + 1 : index + 3]), point
    logged = [
        # Libraries of assertions put their message on the following lines.
        (match[3] or _go_message(lines[index + 1 : index + 16]), match)
        for index, line in enumerate(lines)
        if (match := _GO_LOG.fullmatch(line))
    ]
    found = None
    for message, match in logged:  # The output does not tell `t.Log` from `t.Error`.
        point = _find_source(match[1], match[2], program)
        found = "FAIL", message, point
        if _GO_ASSERTS.search(source_line(point.path, point.line)):
            break
    return found


def _go_message(lines: Sequence[str]) -> str:
    """Return the message in the lines that follow a failed check, without the stack that testify adds."""
    text = " ".join(takewhile(lambda line: line.startswith(" " * 8), lines))
    return re.sub(r"Error Trace:.*?\sError:|\sTest:\s+\S+", "", text).strip()


def _list_rust_test_threads(lines: Sequence[str]) -> set[str]:
    return {"main", *(match[1] for line in lines if (match := _RUST_TEST.match(line)))}


def has_unexpected_panic(lines: Sequence[str]) -> bool:
    """Return whether the own thread of a Rust test has panicked, although it is not `should_panic`."""
    if any(_RUST_TEST.match(line) and " - should panic" in line for line in lines):
        return False
    own = _list_rust_test_threads(lines)
    return any(match[1] in own for line in lines if (match := _RUST_PANIC.search(line)))


def _from_deciding_panic(lines: Sequence[str]) -> Sequence[str]:
    """Skip the output before the last panic of a Rust test's own thread. Others may panic on purpose.

    If that thread only passes on the panic of one that it has joined, the earlier one says more.
    """
    own = _list_rust_test_threads(lines)
    for index in reversed(range(len(lines))):
        if (match := _RUST_PANIC.search(lines[index])) and match[1] in own:
            return lines if "Any { .. }" in "".join(lines[index : index + 2]) else lines[index:]
    return lines


def _parse_other(
    lines: Sequence[str], project: str, program: ProgramLines | None
) -> _Parsed | None:
    """Find a failed assertion of C, C++ or Rust, or an uncaught exception."""
    for index, line in enumerate(lines := _from_deciding_panic(lines)):
        following = " ".join(lines[index + 1 : index + 4]).partition("note: run with")[0]
        if match := _C_ASSERTION.fullmatch(line):
            return "SIGABRT", match[3], _find_source(match[1], match[2], program)
        if match := _RUST_PANIC.search(line):
            return "panic", following, _find_source(match[2], match[3], program)
        if match := _C_TEST_FAILURE.match(line):
            return "FAIL", following, _find_source(match[1], match[2], program)
    frames = [match for line in lines if (match := _PYTHON_FRAME.fullmatch(line))]
    points = [CodePoint(match[1], int(match[2]), match[3]) for match in reversed(frames)]
    thrown = [match for line in lines if (match := _EXCEPTION.search(line))]
    if not thrown:
        return None
    match = thrown[-1 if frames else 0]
    return match[1], match[2], innermost_own(points, project)
