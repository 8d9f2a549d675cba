"""Compare the source lines that failing runs execute, to tell bugs with one symptom apart."""

from __future__ import annotations

from collections.abc import Iterable, Sized
from typing import NamedTuple

EXACT_LINES = 50
NOISE_SHARE = 0.3
"""In a small program every line counts. Two runs of one bug in a real server differ by hundreds of lines,
since its timers and elections fall differently. So of the lines beyond `EXACT_LINES`, this share may differ.
Both were chosen on NATS and on a store with three planted defects."""


def _is_noise(differing: Sized, compared: Sized) -> bool:
    return len(differing) <= NOISE_SHARE * max(0, len(compared) - EXACT_LINES)


class RunLine(NamedTuple):
    """A line, named so that an edit elsewhere in its file leaves it the same."""

    file: str
    function: str
    shape: int
    """A checksum of the function's lines, which changes when the function is edited."""
    offset: int
    """The distance from the function's first line."""


class RunCode(NamedTuple):
    """The lines that the servers execute in one run."""

    lines: frozenset[RunLine]
    reaction: frozenset[RunLine]
    """Those that no server has run before the first fault, except where a client closes a connection."""
    has_restart: bool = False

    def covers(self, other: RunCode) -> bool:
        """Return whether this run executes what the faults of another have set off, apart from noise."""
        return _is_noise(self.find_missing(other.reaction), other.reaction)

    def is_same_bug(self, other: RunCode) -> bool:
        """Return whether two minimized runs with one symptom seem to fail for the same reason."""
        if self.has_restart == other.has_restart:
            return self.covers(other) and other.covers(self)
        # A crash that stands in for a pause or a cut adds the code of a start.
        return self.covers(other) if self.has_restart else other.covers(self)

    def may_show(self, minimized: RunCode) -> bool:
        """Return whether this run may fail through the bug of a minimized one, whatever else it executes."""
        return self.covers(minimized) or self.is_same_bug(minimized)

    def find_missing(self, wanted: Iterable[RunLine]) -> set[RunLine]:
        """Return the wanted lines that this run lacks, except in functions that were edited since."""
        shapes = {(line.file, line.function): line.shape for line in self.lines}
        return {
            line
            for line in wanted
            if line not in self.lines
            and shapes.get((line.file, line.function), line.shape) == line.shape
        }


MAX_MINIMIZED_RUNS = 4


class FindingCode(NamedTuple):
    """What is known about the lines of one finding's runs."""

    minimized: tuple[RunCode, ...]
    """Its latest minimized runs."""
    seen_once: frozenset[RunLine] = frozenset()
    incidental: frozenset[RunLine] = frozenset()
    """The lines of one original, and those of several. In one alone, a second bug may have gone unnoticed."""

    def is_same_bug(self, other: FindingCode) -> bool:
        return any(own.is_same_bug(theirs) for own in self.minimized for theirs in other.minimized)

    def distance_to(self, run: RunCode) -> int:
        """Return the number of lines in which a run differs from the nearest minimized one."""
        return min(
            len(run.find_missing(own.reaction)) + len(own.find_missing(run.reaction))
            for own in self.minimized
        )

    def explains(self, original: RunCode) -> bool:
        """Return whether a run executes the lines of this bug, and little that its runs have not."""
        return not has_new_lines(original, [self]) and any(map(original.covers, self.minimized))

    def joined(self, later: FindingCode) -> FindingCode:
        """Return what is known after a further run has been minimized to this bug."""
        minimized = tuple(dict.fromkeys((*self.minimized, *later.minimized)))
        incidental = self.incidental | (self.seen_once & later.seen_once)
        seen_once = (self.seen_once | later.seen_once) - incidental
        return FindingCode(minimized[-MAX_MINIMIZED_RUNS:], seen_once, incidental)


def has_new_lines(run: RunCode, findings: Iterable[FindingCode]) -> bool:
    """Return whether the faults of a run set off lines that the runs of some findings lack, beyond noise."""
    new = run.reaction
    for finding in findings:
        new = new.difference(finding.incidental, *(own.lines for own in finding.minimized))
    return not _is_noise(new, run.reaction)
