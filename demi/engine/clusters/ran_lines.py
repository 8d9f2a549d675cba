"""Compare all lines that a failure has run before its last fault with those that the runs of a recheck reach.

A true fix can leave correct code unused too, such as the handler of a conflict that no longer arises. So
the comparison is made only if the change may be a threshold or a delay: either it brings a line with a
large number, or it has changed nothing but numbers in the files that ran and in the servers' commands.

The text of a line may hold a secret, so a trace has only checksums.
"""

from __future__ import annotations

import os
import re
import struct
import zlib
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from demi.core.locations import WORKLOAD_CLIENT, CodePoint
from demi.engine.clusters.source_files import SourceFiles
from demi.interpose.processes.world import processes
from demi.scheduler.execute import Subject
from demi.trace.model import RAN_LINES, Trace, stored_in_footer, with_footer_key

_NUMBER = re.compile(rb"\b\d[\w.]*")
_LARGE_NUMBER = re.compile(rb"(?<![\w.])\d[\d_e]+")
"""One digit mostly belongs to an algorithm, as in `index + 1`."""
_PAIR = struct.Struct("<IH")
_CHECKSUM = struct.Struct("<I")
_MAX_COPIES = 0xFFFF

Place = tuple[str, int]
"""The name of a source file, and the number of a line."""


class _RanFunction(NamedTuple):
    name: str
    file: str
    lines: bytes
    """For each line that ran: its checksum, and how many lines of the file had that text."""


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


class IdleFunction(NamedTuple):
    """The unedited lines of a function that a failure has run. Equal lines of a file count as one."""

    name: str
    file: str
    lines: list[list[int]]

    def without(self, reached: Collection[Place]) -> IdleFunction:
        lines = [
            copies
            for copies in self.lines
            if not any((self.file, number) in reached for number in copies)
        ]
        return self._replace(lines=lines)

    def __str__(self) -> str:
        first = min(self.lines, key=lambda copies: (len(copies), copies))
        return f"{self.name} ({self.file}:{first[0]})"


def with_ran_lines(
    subject: Subject, sources: SourceFiles, trace: Trace, ran: Iterable[CodePoint]
) -> Trace:
    """Return a finding with what `list_owed_functions` needs to know about today's source."""
    numbers = defaultdict[tuple[str, str], set[int]](set)
    for line in ran:
        numbers[os.path.basename(line.path), line.function].add(line.line)
    copies = {file: Counter(sources.list_checksums(file)) for file, _ in numbers}
    functions = []
    for (file, name), own in sorted(numbers.items()):
        checksums = sources.list_checksums(file)
        pairs = (
            _PAIR.pack(checksum, min(copies[file][checksum], _MAX_COPIES))
            for checksum in sorted({checksums[at - 1] for at in own if 0 < at <= len(checksums)})
        )
        if lines := b"".join(pairs):
            functions.append(_RanFunction(name, file, lines))
    if not functions:
        return trace
    return with_footer_key(trace, RAN_LINES, _describe_program(subject, sources, functions))


def has_ran_lines(trace: Trace) -> bool:
    return stored_in_footer(trace.footer, RAN_LINES, _RanLines) is not None


def list_owed_functions(subject: Subject, sources: SourceFiles, trace: Trace) -> list[IdleFunction]:
    """Return the code that a recheck must reach, which is none after an edit that is no threshold."""
    recorded = stored_in_footer(trace.footer, RAN_LINES, _RanLines)
    if recorded is None:
        return []
    if not _may_be_threshold(recorded, _describe_program(subject, sources, recorded.functions)):
        return []
    files = {function.file for function in recorded.functions}
    numbers = {file: _number_lines(sources.list_checksums(file)) for file in files}
    return [_find_unedited(function, numbers[function.file]) for function in recorded.functions]


def _number_lines(checksums: Iterable[int]) -> dict[int, list[int]]:
    numbers: dict[int, list[int]] = {}
    for number, checksum in enumerate(checksums, 1):
        numbers.setdefault(checksum, []).append(number)
    return numbers


def _find_unedited(function: _RanFunction, numbers: Mapping[int, list[int]]) -> IdleFunction:
    lines = [
        numbers[checksum]
        for checksum, copies in _unpack(_PAIR, function.lines)
        # With fewer copies, the one that ran may be the one that was edited.
        if len(numbers.get(checksum, ())) >= max(1, copies)
    ]
    return IdleFunction(function.name, function.file, lines)


def _may_be_threshold(recorded: _RanLines, today: _RanLines) -> bool:
    if _unpack(_CHECKSUM, today.large_numbers) - _unpack(_CHECKSUM, recorded.large_numbers):
        return True
    lost_arguments = _unpack(_CHECKSUM, recorded.arguments) - _unpack(_CHECKSUM, today.arguments)
    return today.shape == recorded.shape and not lost_arguments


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
