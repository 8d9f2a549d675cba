"""Record which source lines of its servers a whole search has executed."""

from __future__ import annotations

from typing import NamedTuple

import msgspec


class FirstHit(NamedTuple):
    """The run that has first executed a line, and whether it had had a fault by then."""

    run: int
    is_after_fault: bool


class FileReach(msgspec.Struct):
    """The lines of one source file."""

    functions: dict[int, str] = {}
    """For each line that has code, the name of its function, or "" if that exists only inlined."""
    hits: dict[int, FirstHit] = {}
    unmeasured: set[int] = set()
    """Lines that have lost their breakpoints before they ran."""

    def list_lines(self) -> list[int]:
        """Return the lines of which it is known whether they have run."""
        return sorted(self.functions.keys() - (self.unmeasured - self.hits.keys()))


class Reach(msgspec.Struct):
    """What some runs have executed. A worker sends only what is new to it, and the parts are merged."""

    files: dict[str, FileReach] = {}
    limits: set[str] = set()
    """A sentence for each program that could not be measured."""

    def get_file(self, path: str) -> FileReach:
        """Return the record of a file, which is created if necessary."""
        if path not in self.files:
            self.files[path] = FileReach()
        return self.files[path]

    def merge(self, other: Reach) -> None:
        """Add another record. The order of merging does not matter."""
        self.limits |= other.limits
        for path, theirs in other.files.items():
            own = self.get_file(path)
            own.functions |= theirs.functions
            own.unmeasured |= theirs.unmeasured
            for line, hit in theirs.hits.items():
                own.hits[line] = min(hit, own.hits.get(line, hit))

    def up_to(self, runs: int) -> Reach:
        """Return the record of the first runs alone."""
        files = {
            path: FileReach(
                file.functions,
                {line: hit for line, hit in file.hits.items() if hit.run < runs},
                file.unmeasured,
            )
            for path, file in sorted(self.files.items())
        }
        return Reach(files, self.limits)
