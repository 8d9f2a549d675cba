"""Compare all lines that a failure has run with those that the runs of a recheck reach.

A true fix can leave correct code unused too, such as the handler of a conflict that no longer arises. So
the comparison is made only if the change may be a threshold or a delay: either it brings a line with a
large number, or it has changed nothing but numbers in the files that ran and in the servers' commands. The
lines after the last fault include the consequences of the bug, so they are owed only if both hold.

The text of a line may hold a secret, so a trace has only checksums.
"""

from __future__ import annotations

import os
import re
import struct
import zlib
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from demi.core.locations import WORKLOAD_CLIENT, CodePoint
from demi.engine.clusters.source_files import SourceFiles
from demi.interpose.processes.world import processes
from demi.scheduler.clusters.new_lines import RanCode
from demi.scheduler.execute import Subject
from demi.trace.model import RAN_LINES, Trace, stored_in_footer, with_footer_key

_NUMBER = re.compile(rb"\b\d[\w.]*")
_LARGE_NUMBER = re.compile(rb"(?<![\w.])\d[\d_e]+")
"""One digit mostly belongs to an algorithm, as in `index + 1`."""
_LINE = struct.Struct("<IHH")
_CHECKSUM = struct.Struct("<I")
_MAX_COUNT = 0xFFFF

Place = tuple[str, int]
"""The name of a source file, and the number of a line."""


class _RanFunction(NamedTuple):
    name: str
    file: str
    lines: bytes
    """For each line that ran: its checksum, how many lines of the file had it, and its rank in time."""
    is_after_fault: bool = False


class _RanLines(NamedTuple):
    """What the footer of a finding holds.

    Attributes:
        shape: A checksum of the files of those functions, without their numbers and their layout.
        arguments: The checksums of the arguments of the servers' commands, without their numbers.
        large_numbers: Those of the lines and arguments that have a large number, also in files nearby.
    """

    functions: list[_RanFunction]
    shape: int
    arguments: bytes
    large_numbers: bytes


class OwedLine(NamedTuple):
    """An unedited line that a failure has run. `numbers` are those of all lines with its text."""

    rank: int
    function: str
    file: str
    numbers: list[int]

    def is_in(self, reached: Collection[Place]) -> bool:
        return any((self.file, number) in reached for number in self.numbers)

    def __str__(self) -> str:
        return f"{self.function} ({self.file}:{self.numbers[0]})"


def with_ran_lines(subject: Subject, sources: SourceFiles, trace: Trace, ran: RanCode) -> Trace:
    """Return a finding with what `list_owed_lines` needs to know about today's source."""
    functions = _pack_functions(sources, ran.lines)
    later = _pack_functions(sources, ran.later_lines, len(ran.lines))
    functions += (function._replace(is_after_fault=True) for function in later)
    if not functions:
        return trace
    return with_footer_key(trace, RAN_LINES, _describe_program(subject, sources, functions))


def _pack_functions(
    sources: SourceFiles, ran: Sequence[CodePoint], first_rank: int = 0
) -> list[_RanFunction]:
    files = {os.path.basename(line.path) for line in ran}
    checksums = {file: sources.list_checksums(file) for file in files}
    copies = {file: Counter(own) for file, own in checksums.items()}
    packed = defaultdict[tuple[str, str], bytes](bytes)
    for rank, line in enumerate(ran, first_rank):
        file = os.path.basename(line.path)
        if 0 < line.line <= len(checksums[file]):
            text = checksums[file][line.line - 1]
            counts = min(copies[file][text], _MAX_COUNT), min(rank, _MAX_COUNT)
            packed[line.function, file] += _LINE.pack(text, *counts)
    return [_RanFunction(name, file, lines) for (name, file), lines in packed.items()]


def has_ran_lines(trace: Trace) -> bool:
    return stored_in_footer(trace.footer, RAN_LINES, _RanLines) is not None


def list_owed_lines(subject: Subject, sources: SourceFiles, trace: Trace) -> list[OwedLine]:
    """Return the lines that a recheck must reach, the earliest first, since that is nearest to the cause."""
    recorded = stored_in_footer(trace.footer, RAN_LINES, _RanLines)
    if recorded is None:
        return []
    has_new_number, is_same_code = _compare_program(subject, sources, recorded)
    if not (has_new_number or is_same_code):
        return []
    owed = recorded.functions
    if not (has_new_number and is_same_code):
        owed = [function for function in owed if not function.is_after_fault]
    files = {function.file for function in owed}
    numbers = {file: _number_lines(sources.list_checksums(file)) for file in files}
    return sorted(
        line for function in owed for line in _list_unedited(function, numbers[function.file])
    )


def has_new_large_number(subject: Subject, trace: Trace) -> bool:
    """Return whether an edit has brought a large number into the code that a finding has run, or near it."""
    recorded = stored_in_footer(trace.footer, RAN_LINES, _RanLines)
    if recorded is None:
        return False
    has_new_number, _ = _compare_program(subject, SourceFiles(subject), recorded)
    return has_new_number


def _compare_program(
    subject: Subject, sources: SourceFiles, recorded: _RanLines
) -> tuple[bool, bool]:
    """Return whether today's program has a new large number, and whether it is the same but for numbers."""
    today = _describe_program(subject, sources, recorded.functions)
    has_lost_argument = _has_more(recorded.arguments, today.arguments)
    is_same_code = today.shape == recorded.shape and not has_lost_argument
    return _has_more(today.large_numbers, recorded.large_numbers), is_same_code


def _number_lines(checksums: Iterable[int]) -> dict[int, list[int]]:
    numbers: dict[int, list[int]] = {}
    for number, checksum in enumerate(checksums, 1):
        numbers.setdefault(checksum, []).append(number)
    return numbers


def _list_unedited(function: _RanFunction, numbers: Mapping[int, list[int]]) -> list[OwedLine]:
    return [
        OwedLine(rank, function.name, function.file, numbers[checksum])
        for checksum, copies, rank in _unpack(_LINE, function.lines)
        # With fewer copies, the one that ran may be the one that was edited.
        if len(numbers.get(checksum, ())) >= max(1, copies)
    ]


def _has_more(checksums: bytes, others: bytes) -> bool:
    return bool(_unpack(_CHECKSUM, checksums) - _unpack(_CHECKSUM, others))


def _describe_program(
    subject: Subject, sources: SourceFiles, functions: list[_RanFunction]
) -> _RanLines:
    files = sorted({function.file for function in functions})
    code = b"".join(line for file in files for line in sources.read_lines(file))
    arguments = _list_arguments(subject)
    nearby = *sources.list_nearby_lines(files), *arguments
    return _RanLines(
        functions,
        zlib.crc32(b"".join(_NUMBER.sub(b"", code).split())),
        _pack(_NUMBER.sub(b"", argument) for argument in arguments),
        _pack(line for line in nearby if _LARGE_NUMBER.search(line)),
    )


def _list_arguments(subject: Subject) -> list[bytes]:
    """Return the arguments and variables of the servers, without the folders in which the project lies."""
    world = processes(subject.world)
    servers = world.servers if world else {}
    arguments: list[str] = []
    for name, first in servers.items():
        if name != WORKLOAD_CLIENT:
            for server in first.releases:
                arguments += server.words
                arguments += (f"{key}={value}" for key, value in server.environment.items())
    words = (word for argument in arguments for word in argument.split())
    return [os.fsencode(os.path.basename(word)) for word in words]


def _pack(texts: Iterable[bytes]) -> bytes:
    return b"".join(map(_CHECKSUM.pack, sorted({zlib.crc32(text) for text in texts})))


def _unpack(form: struct.Struct, packed: bytes) -> set[tuple[int, ...]]:
    whole = len(packed) - len(packed) % form.size  # A damaged footer must not end the check.
    return set(form.iter_unpack(packed[:whole]))
