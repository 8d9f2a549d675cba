"""Work out what the code that a search has never executed says about that search.

Most of a server has nothing to do with faults. The files that do are found by experiment: they have most of
the lines that first ran after one.
"""

from __future__ import annotations

import math
import os
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from demi.core.reach import FileReach, Reach

SETTLED_SHARE = 0.99
"""The code has stopped growing once this share of the finally reached lines has run."""
MIN_SETTLED_RUNS = 10
"""Fewer runs have not tried every kind of fault, so they cannot show that the code has stopped growing."""
FAULT_FILES_SHARE = 2 / 3
MAX_PARTS = 4
MAX_THRESHOLDS = 2
MIN_THRESHOLD = 100
_CONDITION = re.compile(r"\b(?:if|elif|while)\b")
_FURTHER_CONDITION = re.compile(r"&&|!\s*\(|\b(?:and|not)\b")
_UPPER_LIMIT = re.compile(r"(?<![-=>])>=?\s*(?:\w+\.)*(\d[\d_]*(?:\s*(?:\*|<<)\s*\d+)*|\w+)")
_PRODUCT = r"\d[\d_]{0,18}(?:\s*\*\s*\d{1,12})*(?:\s*<<\s*\d\d?)?"


class UnreachedFunction(NamedTuple):
    """A function of which no line, or hardly any, has run."""

    function: str
    path: str
    line: int
    lines: int
    reached: int


class Threshold(NamedTuple):
    """A comparison with a large number, behind which lies code that has never run."""

    limit: int
    path: str
    line: int
    source: str


@dataclass(frozen=True, slots=True)
class ReachSummary:
    """The figures of a search's coverage."""

    lines: int
    reached: int
    settled_run: int
    """The number of runs after which `SETTLED_SHARE` of the reached lines had run."""
    is_growing: bool
    fault_files: tuple[str, ...]
    fault_file_lines: int
    fault_file_reached: int
    unreached: tuple[UnreachedFunction, ...]
    thresholds: tuple[Threshold, ...]


def summarize_reach(reach: Reach, runs: int, folder: Path) -> ReachSummary | None:
    """Return the summary, or None if no line was measured. Relative paths lie in `folder`."""
    first_runs = sorted(hit.run for file in reach.files.values() for hit in file.hits.values())
    if not first_runs:
        return None
    settled_run = first_runs[math.ceil(SETTLED_SHARE * len(first_runs)) - 1] + 1
    fault_files = _find_fault_files(reach)
    searched = fault_files or tuple(path for path, file in reach.files.items() if file.hits)
    unreached = [one for path in searched for one in _find_unreached(path, reach.files[path])]
    unreached.sort(key=lambda one: (one.reached - one.lines, one.path, one.line))
    thresholds = [
        one for path in searched for one in _find_thresholds(path, reach.files[path], folder)
    ]
    return ReachSummary(
        lines=sum(len(file.list_lines()) for file in reach.files.values()),
        reached=len(first_runs),
        settled_run=settled_run,
        is_growing=runs < max(2 * settled_run, MIN_SETTLED_RUNS),
        fault_files=fault_files,
        fault_file_lines=sum(len(reach.files[path].list_lines()) for path in fault_files),
        fault_file_reached=sum(len(reach.files[path].hits) for path in fault_files),
        unreached=tuple(unreached[:MAX_PARTS]),
        thresholds=tuple(thresholds[:MAX_THRESHOLDS]),
    )


def _find_fault_files(reach: Reach) -> tuple[str, ...]:
    counts = Counter(
        path
        for path, file in sorted(reach.files.items())
        for hit in file.hits.values()
        if hit.is_after_fault
    )
    files = []
    lacking = FAULT_FILES_SHARE * counts.total()
    for path, lines in counts.most_common():
        if lacking > 0:
            files.append(path)
            lacking -= lines
    return tuple(files)


def _lines_by_function(file: FileReach) -> dict[str, list[int]]:
    found: defaultdict[str, list[int]] = defaultdict(list)
    for line in file.list_lines():
        name = file.functions[line]
        if name and not name.startswith("<"):
            found[name].append(line)
    return found


def _find_unreached(path: str, file: FileReach) -> Iterator[UnreachedFunction]:
    for name, lines in _lines_by_function(file).items():
        reached = len(file.hits.keys() & lines)
        if 10 * reached <= len(lines):
            yield UnreachedFunction(name, path, lines[0], len(lines), reached)


def _find_thresholds(path: str, file: FileReach, folder: Path) -> Iterator[Threshold]:
    try:
        text = (folder / path).read_text("utf-8-sig", "replace")
    except OSError:
        return
    source = text.split("\n")
    for line, following in pairwise(file.list_lines()):
        if line not in file.hits or following in file.hits or line > len(source):
            continue
        condition = source[line - 1].strip()
        if _FURTHER_CONDITION.search(
            " ".join(source[line - 1 : following - 1])
        ) or _FURTHER_CONDITION.match("".join(source[line : line + 1]).lstrip()):
            continue  # The number may have been passed, while another part of the condition was false.
        operands = _UPPER_LIMIT.findall(condition) if _CONDITION.search(condition) else ()
        limit = max((_evaluate(operand, text) for operand in operands), default=0)
        if limit >= MIN_THRESHOLD:
            yield Threshold(limit, path, line, condition)


def _evaluate(operand: str, source: str) -> int:
    """Return the value of a number, or of a constant that its file defines, or else 0."""
    if not operand[0].isdigit():
        pattern = rf"(?:#define\s+{operand}\s+\(?|\b{operand}(?:: \w+)?\s*:?=\s*)({_PRODUCT})"
        defined = re.search(pattern, source)
        operand = defined[1] if defined else ""
    if not re.fullmatch(_PRODUCT, operand):
        return 0
    factors, _, shift = operand.replace("_", "").partition("<<")
    return math.prod(map(int, factors.split("*"))) << int(shift or 0)


def format_lcov(reach: Reach, folder: Path) -> str:
    """Return a tracefile of lcov, in which a line has run once or never."""
    rows = ["TN:"]
    for path, file in sorted(reach.files.items()):
        if path.isprintable():
            # Unlike `Path.is_file`, this does not raise for a folder that may not be searched.
            source = (folder / path).resolve() if os.path.isfile(folder / path) else path
            rows += f"SF:{source}", *_format_record(file), "end_of_record"
    return "\n".join(rows) + "\n"


def _format_record(file: FileReach) -> Sequence[str]:
    functions = _lines_by_function(file)
    entered = {name for name, lines in functions.items() if file.hits.keys() & lines}
    lines = file.list_lines()
    return [
        *(f"FN:{own[0]},{name}" for name, own in functions.items()),
        *(f"FNDA:{1 if name in entered else 0},{name}" for name in functions),
        f"FNF:{len(functions)}",
        f"FNH:{len(entered)}",
        *(f"DA:{line},{1 if line in file.hits else 0}" for line in lines),
        f"LF:{len(lines)}",
        f"LH:{len(file.hits)}",
    ]
