"""Notice that the code of a finding is still in the program, and has merely not run in a recheck.

An edit that raises a threshold or a delay makes every run pass, and has fixed nothing.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from demi.core.locations import CodePoint
from demi.engine.clusters.ran_lines import Place, has_ran_lines, list_owed_lines, with_ran_lines
from demi.engine.clusters.source_files import COMPILED_SOURCES, SourceFiles
from demi.interpose.processes.faults.callers import MAX_FRAMES
from demi.scheduler.clusters.new_lines import find_ran_code, watch_lines
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer
from demi.scheduler.sources import recorded_versions
from demi.trace.clusters.explored import explored_order_of
from demi.trace.model import Trace, stored_in_footer, with_footer_key

CALLER_LINES = "caller_lines"
"""The footer key by which a later check tells whether the lines that led to a fault have been edited."""
_FRAME = re.compile(r"(.+?)(?:\+\d+)? \((\S+?)(?::\d+)?\)|((\S+)\+0x\w+)")
"""A function and its source file or binary, or else an address in a binary without symbols."""
_LINE = re.compile(r"(.+) \((\S+):(\d+)\)")


def _read_frames(stack: Iterable[str]) -> list[tuple[str, str]]:
    frames = filter(None, map(_FRAME.fullmatch, stack))
    return [(frame[1] or frame[3], frame[2] or frame[4]) for frame in frames]


def can_still_log(subject: Subject, line: str) -> bool:
    """Return whether the longest phrase of a log line is in one of the files of a target's programs."""
    phrase = max(re.findall(r"[A-Za-z]+(?: [A-Za-z]+)*", line), key=len, default="").encode()
    return any(phrase in path.read_bytes() for path in SourceFiles(subject).used)


class _CallerLine(NamedTuple):
    """A line of a fault point's stack. Its text may hold a secret, so a trace has only a checksum."""

    function: str
    file: str
    checksum: int
    copies: int
    """How many lines of the file had that text."""


def _list_callers(trace: Trace) -> list[str]:
    """Return the inner frames of a trace's fault point. A fix that adds calls pushes the others out."""
    point = trace.violation.detail.point if trace.violation else None
    return [*point.callers[: MAX_FRAMES // 2]] if point else []


def with_caller_lines(subject: Subject, trace: Trace) -> Trace:
    """Return a new finding with what `find_idle_caller` needs to know about today's source."""
    callers = _list_callers(trace)
    return _with_lines(SourceFiles(subject), trace, callers) if any(callers) else trace


def with_ran_code(subject: Subject, trace: Trace, *, is_minimal: bool = True) -> Trace:
    """Return a finding without a fault point, with what `find_idle_line` needs.

    Among the many faults of a run that is not minimal, the last one seldom matters, and the line before it
    is the rarest of the run. So that line is not owed after every edit.
    """
    sources = SourceFiles(subject)
    ran = find_ran_code(subject, trace)
    ran = ran._replace(
        lines=sources.list_own(ran.lines), later_lines=sources.list_own(ran.later_lines)
    )
    if ran.last_new and is_minimal and sources.list_own([ran.last_new]):
        trace = _with_lines(sources, trace, [_format_line(ran.last_new)])
    return with_ran_lines(subject, sources, trace, ran)


def _format_line(line: CodePoint) -> str:
    return f"{line.function} ({Path(line.path).name}:{line.line})"


def _read_recorded_lines(trace: Trace) -> list[_CallerLine]:
    return stored_in_footer(trace.footer, CALLER_LINES, list[_CallerLine]) or []


def describe_idle_line(line: str, runs: str) -> str:
    return (
        f"{line} ran in the failing run, and is still in the program, but did not run in {runs};"
        " lower the threshold at which it runs, or delete it if it is unused"
    )


def list_reached(subject: Subject, run: Callable[[Observer], object]) -> list[Place]:
    """Make a run, and return the lines that it executes."""
    lines = SourceFiles(subject).list_own(watch_lines(subject, run))
    return sorted({(Path(line.path).name, line.line) for line in lines})


def find_idle_line(subject: Subject, trace: Trace, runs: Iterable[Collection[Place]]) -> str:
    """Return a line that `with_ran_code` has noted, if it is unedited and none of some runs reaches it.

    The runs are asked for only while there is such a line.
    """
    # The recheck of a scenario watches only one order of each outcome, which may well lack that line.
    recorded = [] if explored_order_of(trace) else _read_recorded_lines(trace)
    if not (recorded or has_ran_lines(trace)):
        return ""
    sources = SourceFiles(subject)
    owed = list_owed_lines(subject, sources, trace)
    # A line that no file has stands for a run that has executed nothing yet.
    reached = {(line.file, 0) for line in recorded}

    def describe_idle() -> str:
        idle = [line for line in owed if not line.is_in(reached)]
        # A text that the file has several times does not say which line is meant.
        first = min(idle, key=lambda line: len(line.numbers) > 1, default="")
        last_new = _find_idle_line(sources, trace, reached) if recorded else ""
        return last_new or str(first)

    remaining = iter(runs)
    while (idle := describe_idle()) and (lines := next(remaining, None)) is not None:
        if not lines:
            return ""  # This build shows no lines, so it cannot be told.
        reached.update(lines)
    return idle


def _with_lines(sources: SourceFiles, trace: Trace, stack: Iterable[str]) -> Trace:
    frames = [*filter(None, map(_LINE.fullmatch, stack))]
    lines = []
    for function, file, number in (frame.groups() for frame in frames):
        own = sources.list_checksums(file)
        if 0 < int(number) <= len(own) and not sources.lacks_function(file, function):
            checksum = own[int(number) - 1]
            lines.append(_CallerLine(function, file, checksum, own.count(checksum)))
    return with_footer_key(trace, CALLER_LINES, lines) if lines else trace


def _find_idle_line(sources: SourceFiles, trace: Trace, active: set[Place]) -> str:
    """Return the outermost line of a fault point that has neither been edited nor run, or ""."""
    recorded = _read_recorded_lines(trace)
    files = {file for file, _ in active}  # The stacks of C and Rust have no lines in a survey.
    for line in reversed(recorded):
        own = sources.list_checksums(line.file) if line.file in files else []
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
    if not (idle or _read_recorded_lines(trace)):
        return ""
    sources = SourceFiles(subject)
    for name, file in idle[-1:]:  # The others may be helpers that the fix no longer needs.
        if _still_exists(subject, sources, trace, name, file):
            return name
    places = (frame.groups() for frame in map(_LINE.fullmatch, frames) if frame)
    lines = {(file, int(at)) for name, file, at in places if not sources.lacks_function(file, name)}
    return _find_idle_line(sources, trace, lines)


def _still_exists(
    subject: Subject, sources: SourceFiles, trace: Trace, name: str, file: str
) -> bool:
    if name.startswith(f"{file}+0x"):  # An address means the same only in the same build.
        build = recorded_versions(subject.target, subject.world).get(file)
        return build == trace.header.versions.get(file)
    # A compiled program that gives lines has the names of its functions, and of their files.
    is_go = file.endswith(".go")
    is_compiled = file.endswith(COMPILED_SOURCES)
    paths = (path for path in sources.used if is_compiled or path.name == file)
    contents = [
        one for one in map(Path.read_bytes, paths) if not is_compiled or file.encode() in one
    ]
    word = name if is_go else re.split(r"\.|::", name.partition("(")[0])[-1]
    pattern = re.compile(rb"(?<![A-Za-z_])%s(?![a-z_])" % re.escape(word.encode()))
    # What cannot be inspected, such as a class in an archive, may well be there.
    return not contents or any(map(pattern.search, contents))
