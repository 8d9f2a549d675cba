"""Notice that the code of a finding is still in the program, and has merely not run in a recheck.

An edit that raises a threshold or a delay makes every run pass, and has fixed nothing.
"""

from __future__ import annotations

import glob
import re
import zlib
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from demi.core.branching import starting_cold
from demi.core.locations import CodePoint
from demi.faults.clusters.points import read_fact
from demi.interpose.processes.faults.callers import MAX_FRAMES
from demi.interpose.processes.used_files import list_used_files
from demi.interpose.processes.world import processes
from demi.scheduler.clusters.new_lines import find_last_new_line, watch_lines
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer
from demi.scheduler.sources import recorded_versions
from demi.trace.model import Trace, stored_in_footer, with_footer_key

CALLER_LINES = "caller_lines"
"""The footer key by which a later check tells whether the lines that led to a fault have been edited."""
_COMPILED_SOURCES = ".go", ".rs", ".c", ".cc", ".cpp", ".cxx", ".h", ".hpp"
_FRAME = re.compile(r"(.+?)(?:\+\d+)? \((\S+?)(?::\d+)?\)|((\S+)\+0x\w+)")
"""A function and its source file or binary, or else an address in a binary without symbols."""
_LINE = re.compile(r"(.+) \((\S+):(\d+)\)")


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


class _CallerLine(NamedTuple):
    """A line of a fault point's stack. Its text may hold a secret, so a trace has only a checksum."""

    function: str
    file: str
    checksum: int
    copies: int
    """How many lines of the file had that text."""


def _list_callers(trace: Trace) -> list[str]:
    """Return the inner frames of a trace's fault point. A fix that adds calls pushes the others out."""
    advice = trace.violation.detail.advice if trace.violation else ""
    callers = dict(filter(None, map(read_fact, advice.splitlines()))).get("callers", "")
    return callers.split(" < ")[: MAX_FRAMES // 2]


def _read_checksums(subject: Subject, names: Collection[str]) -> dict[str, list[int]]:
    """Return a checksum for each line of those source files whose names are unambiguous."""
    world = processes(subject.world)
    if world is None or not names:
        return {}
    used = _list_program_files(subject)
    checksums = {}
    for name in names:
        paths = [path for path in used if path.name == name]
        if not paths and name.endswith(_COMPILED_SOURCES):
            paths = [*islice(world.beside.rglob(glob.escape(name)), 2)]
        if len(paths) == 1:
            with suppress(OSError):
                lines = paths[0].read_bytes().split(b"\n")
                checksums[name] = [zlib.crc32(line.strip()) for line in lines]
    return checksums


def with_caller_lines(subject: Subject, trace: Trace) -> Trace:
    """Return a new finding with what `find_idle_caller` needs to know about today's source."""
    return _with_lines(subject, trace, _list_callers(trace))


def with_last_new_line(subject: Subject, trace: Trace) -> Trace:
    """Return a finding without a fault point, with what `find_idle_line` needs. This makes one run."""
    line = find_last_new_line(subject, trace)
    return _with_lines(subject, trace, [_format_line(line)]) if line else trace


def _format_line(line: CodePoint) -> str:
    return f"{line.function} ({Path(line.path).name}:{line.line})"


def _read_recorded_lines(trace: Trace) -> list[_CallerLine]:
    return stored_in_footer(trace.footer, CALLER_LINES, list[_CallerLine]) or []


def find_idle_line(
    subject: Subject, trace: Trace, runs: Iterable[Callable[[Observer], object]]
) -> str:
    """Return the line that `with_last_new_line` has noted, if it is unedited and no run reaches it."""
    if not (recorded := _read_recorded_lines(trace)):
        return ""
    file = recorded[0].file
    frames = set[str]()
    # A line that no file has stands for a run that has executed nothing yet.
    idle = _find_idle_line(subject, trace, [f"- ({file}:0)"])
    for run in runs if idle else ():
        if (lines := watch_lines(subject, file, run)) is None:
            return ""
        frames.update(map(_format_line, lines))
        if lines and not _find_idle_line(subject, trace, frames):
            return ""
    return idle


def _with_lines(subject: Subject, trace: Trace, stack: Iterable[str]) -> Trace:
    frames = [*filter(None, map(_LINE.fullmatch, stack))]
    checksums = _read_checksums(subject, {frame[2] for frame in frames})
    lines = []
    for function, file, number in (frame.groups() for frame in frames):
        if 0 < int(number) <= len(own := checksums.get(file, [])):
            checksum = own[int(number) - 1]
            lines.append(_CallerLine(function, file, checksum, own.count(checksum)))
    return with_footer_key(trace, CALLER_LINES, lines) if lines else trace


def _find_idle_line(subject: Subject, trace: Trace, frames: Collection[str]) -> str:
    """Return the outermost line of a fault point that has neither been edited nor run, or ""."""
    recorded = _read_recorded_lines(trace)
    active = {(one[2], int(one[3])) for one in map(_LINE.fullmatch, frames) if one}
    # The stacks of C and Rust have no lines in a survey.
    checksums = _read_checksums(
        subject, {file for file, _ in active} & {one.file for one in recorded}
    )
    for line in reversed(recorded):
        own = checksums.get(line.file, [])
        numbers = [number for number, one in enumerate(own, 1) if one == line.checksum]
        if own and len(numbers) < line.copies:
            return ""  # It was edited, and may no longer need the lines that it called.
        if numbers and active.isdisjoint((line.file, number) for number in numbers):
            return f"{line.function} ({line.file}:{numbers[0]})"
    return ""


def find_idle_caller(subject: Subject, trace: Trace, stacks: Iterable[Sequence[str]]) -> str:
    """Return a caller of a trace's fault point that still exists but is in none of the `stacks`, or ""."""
    frames = {frame for stack in stacks for frame in stack}
    active = {name for name, _ in _read_frames(frames)}
    idle = [(name, file) for name, file in _read_frames(_list_callers(trace)) if name not in active]
    if not idle:
        return _find_idle_line(subject, trace, frames)
    name, file = idle[-1]  # The others may be helpers that the fix no longer needs.
    is_idle = _still_exists(subject, trace, name, file)
    return name if is_idle else _find_idle_line(subject, trace, frames)


def _still_exists(subject: Subject, trace: Trace, name: str, file: str) -> bool:
    if name.startswith(f"{file}+0x"):  # An address means the same only in the same build.
        build = recorded_versions(subject.target, subject.world).get(file)
        return build == trace.header.versions.get(file)
    # A compiled program that gives lines has the names of its functions, and of their files.
    is_go = file.endswith(".go")
    is_compiled = file.endswith(_COMPILED_SOURCES)
    paths = (path for path in _list_program_files(subject) if is_compiled or path.name == file)
    contents = [
        one for one in map(Path.read_bytes, paths) if not is_compiled or file.encode() in one
    ]
    word = name if is_go else re.split(r"\.|::", name.partition("(")[0])[-1]
    pattern = re.compile(rb"(?<![A-Za-z_])%s(?![a-z_])" % re.escape(word.encode()))
    # What cannot be inspected, such as a class in an archive, may well be there.
    return not contents or any(map(pattern.search, contents))
