"""Notice that the code of a finding is still in the program, and has merely not run in a recheck.

An edit that raises a threshold or a delay makes every run pass, and has fixed nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from demi.core.branching import starting_cold
from demi.faults.points import read_fact
from demi.interpose.processes.faults.callers import MAX_FRAMES
from demi.interpose.processes.used_files import list_used_files
from demi.interpose.processes.world import processes
from demi.scheduler.execute import Subject
from demi.scheduler.sources import recorded_versions
from demi.trace.model import Trace

_COMPILED_SOURCES = ".go", ".rs", ".c", ".cc", ".cpp", ".cxx", ".h", ".hpp"
_FRAME = re.compile(r"(.+?)(?:\+\d+)? \((\S+?)(?::\d+)?\)|((\S+)\+0x\w+)")
"""A function and its source file or binary, or else an address in a binary without symbols."""


def _read_frames(stack: Iterable[str]) -> list[tuple[str, str]]:
    frames = filter(None, map(_FRAME.fullmatch, stack))
    return [(frame[1] or frame[3], frame[2] or frame[4]) for frame in frames]


def _list_program_files(subject: Subject) -> list[Path]:
    if (world := processes(subject.world)) is None:
        return []
    with starting_cold(world):
        world.reset(0)
    return list_used_files(world)


def can_still_log(subject: Subject, line: str) -> bool:
    """Return whether the longest phrase of a log line is in one of the files of a target's programs."""
    phrase = max(re.findall(r"[A-Za-z]+(?: [A-Za-z]+)*", line), key=len, default="").encode()
    return any(phrase in path.read_bytes() for path in _list_program_files(subject))


def find_idle_caller(subject: Subject, trace: Trace, stacks: Iterable[Sequence[str]]) -> str:
    """Return a caller of a trace's fault point that still exists but is in none of the `stacks`, or ""."""
    advice = trace.violation.detail.advice if trace.violation else ""
    callers = dict(filter(None, map(read_fact, advice.splitlines()))).get("callers", "")
    active = {name for name, _ in _read_frames({frame for stack in stacks for frame in stack})}
    # A fix that adds calls pushes the outer frames out of the stacks.
    recorded = _read_frames(callers.split(" < ")[: MAX_FRAMES // 2])
    idle = [(name, file) for name, file in recorded if name not in active]
    if not idle:
        return ""
    name, file = idle[-1]  # The others may be helpers that the fix no longer needs.
    return name if _still_exists(subject, trace, name, file) else ""


def _still_exists(subject: Subject, trace: Trace, name: str, file: str) -> bool:
    if name.startswith(f"{file}+0x"):  # An address means the same only in the same build.
        build = recorded_versions(subject.target, subject.world).get(file)
        return build == trace.header.versions.get(file)
    # A compiled program that gives lines has the names of its functions, and of their files.
    is_go, is_compiled = file.endswith(".go"), file.endswith(_COMPILED_SOURCES)
    paths = (path for path in _list_program_files(subject) if is_compiled or path.name == file)
    contents = [
        one for one in map(Path.read_bytes, paths) if not is_compiled or file.encode() in one
    ]
    word = name if is_go else re.split(r"\.|::", name.partition("(")[0])[-1]
    pattern = re.compile(rb"(?<![A-Za-z_])%s(?![a-z_])" % re.escape(word.encode()))
    # What cannot be inspected, such as a class in an archive, may well be there.
    return not contents or any(map(pattern.search, contents))
