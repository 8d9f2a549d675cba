"""Two traces on shared lanes, and other runs that a step could have led to.

An id says what an event is, so an event of both traces is one row; an event of both that
happens at another moment is a row in each, and where two such events of one node changed places, that is a
race with the other outcome: the first thing to look at.

Another run is a trace like any other, so seeing its consequences is comparing two traces, and going on from
it is asking the same question there.  A comparison is another model over the same facts, so going back is
keeping the first one.

Aligning is `demi/render/differences.py`.  Not here: drawing (`lanes.py`), asking the user (`app.py`),
running another run (`target_process.py`).
"""

from __future__ import annotations

import shlex
from pathlib import Path

from demi.core.errors import TraceError, UsageError
from demi.core.events import EventName
from demi.export.steps import Reversal, original_of, reversals
from demi.render.differences import Pair, Race, align_ids, differences, races
from demi.render.timeline import Story
from demi.trace.codec import beside
from demi.trace.model import RunHeader, Trace
from demi.trace.reader import TraceFile
from demi.viewer.model import ViewerModel
from demi.viewer.search import CHANGED, SAME, RowRef
from demi.viewer.target_process import KnownBefore, Live, OtherRun

STEPS_MAX = 400_000  # of both traces together: a few seconds and 100 MB; beyond, minimize first
REMOVED, ADDED, MOVED, REVERSED = "-", "+", "<>", "!"  # with SAME and CHANGED all marks
WORDS = {
    SAME: "in both", CHANGED: "in both, with another effect", REMOVED: "only in the first",
    ADDED: "only in the second", MOVED: "in both, at another moment",
    REVERSED: "in both, in the other order at its node: a race with the other outcome",
}  # fmt: skip


class Pairs:
    """Rows of two traces.  races: those whose outcome differs, in the order of the first trace."""

    def __init__(self, left: Story[TraceFile], right: Story[TraceFile]) -> None:
        self._sides = left, right
        names = [_names(facts) for facts in self._sides]
        ids = [[event for event, _ in side] for side in names]
        self._pairs: list[Pair] = align_ids(ids[0], ids[1])
        self._rows: tuple[list[int], list[int]] = [0] * len(ids[0]), [0] * len(ids[1])
        for row, pair in enumerate(self._pairs):
            if pair.left is not None:
                self._rows[0][pair.left] = row
            if pair.right is not None:
                self._rows[1][pair.right] = row
        self.races = races(names[0], ids[1])
        self._raced = {event for race in self.races for event in (race.first, race.second)}
        self._marks: dict[int, str] = {}

    def __len__(self) -> int:
        return len(self._pairs)

    def spot(self, row: int) -> RowRef:
        pair = self._pairs[row]
        mark = self.mark(row)
        if pair.left is not None:
            other = pair.right if pair.right is not None else pair.moved
            return RowRef(0, pair.left + 1, mark, 0 if other is None else other + 1)
        assert pair.right is not None  # a pair is in at least one trace
        return RowRef(1, pair.right + 1, mark, 0 if pair.moved is None else pair.moved + 1)

    def row(self, step: int, side: int = 0) -> int:
        rows = self._rows[side]
        return rows[max(0, min(step, len(rows)) - 1)] if rows else 0

    def has(self, step: int, side: int = 0) -> bool:
        return 0 < step <= len(self._rows[side])

    def mark(self, row: int) -> str:
        """How the traces differ there."""
        found = self._marks.get(row)
        if found is None:
            found = self._marks[row] = self._compared(self._pairs[row])
        return found

    def _compared(self, pair: Pair) -> str:
        if pair.moved is not None:
            return REVERSED if pair.id in self._raced else MOVED
        if pair.right is None or pair.left is None:
            return REMOVED if pair.right is None else ADDED
        return CHANGED if self.differences(pair.left + 1, pair.right + 1) else SAME

    def differences(self, left: int, right: int) -> list[str]:
        """What an event did otherwise; steps from 1."""
        return differences(self._sides[0].entry(left), self._sides[1].entry(right))

    def kind(self, row: int) -> str:
        """Rows of a run that may be folded: those of only one trace."""
        pair = self._pairs[row]
        if pair.moved is not None or (pair.left is not None and pair.right is not None):
            return ""
        return REMOVED if pair.right is None else ADDED

    def races_of(self, event: str) -> list[Race]:
        """The races in which an event takes part."""
        return [race for race in self.races if event in (race.first, race.second)]


def _names(facts: Story[TraceFile]) -> list[tuple[str, EventName]]:
    source = facts.source
    return [((entry := source.entry(at)).id, entry.name) for at in range(len(source))]


def check(left: Story[TraceFile], right: Story[TraceFile]) -> None:
    """Raises UsageError for two traces that cannot stand side by side."""
    one, other = left.source.header, right.source.header
    if len(left.source) + len(right.source) > STEPS_MAX:
        raise UsageError(
            f"together they have more than {STEPS_MAX} steps",
            where=str(right.source.path),
            remedy="minimize one first; demi diff prints them",
        )
    if not set(one.nodes) & set(other.nodes):
        raise UsageError(
            f"no node is in both: {', '.join(one.nodes[:5])} and {', '.join(other.nodes[:5])}",
            where=str(right.source.path),
            remedy="compare traces of one target",
        )


def nodes_of(left: RunHeader, right: RunHeader) -> tuple[str, ...]:
    """The lanes: the nodes of the first, then those that only the second has."""
    return tuple(dict.fromkeys([*left.nodes, *right.nodes]))


AT_ONCE = 20_000  # steps that are folded before the first screen: half a second at most


def opened(path: Path) -> Story[TraceFile]:
    """A trace file.  Raises TraceError."""
    source = TraceFile(path)
    source.mask_secrets()
    facts = Story(source)
    if len(facts.source) <= AT_ONCE:
        facts.advance(AT_ONCE)
    return facts


def compared(
    left: Story[TraceFile], right: Story[TraceFile], plain: bool, live: Live | None = None
) -> ViewerModel:
    """Two traces side by side.  Raises UsageError when they cannot be."""
    check(left, right)
    return ViewerModel(left, right, plain=plain, live=live, pairs=Pairs(left, right))


INPUTS_MAX = 20  # later inputs of the trace that are offered
LOOKED_MAX = 2000  # steps in which they are looked for


def choices(facts: Story[TraceFile], step: int, known: KnownBefore) -> dict[str, object]:
    """Events that could happen in place of a step, with the content of those from outside.

    What is enabled, then inputs that the trace takes later: those the user may move forward.
    """
    here = facts.entry(step).id
    found: dict[str, object] = {event: None for event in known.enabled if event != here}
    inputs = 0
    for later in range(step + 1, min(len(facts.source), step + LOOKED_MAX) + 1):
        entry = facts.entry(later)
        if entry.is_external and inputs < INPUTS_MAX:
            found[entry.id] = facts.source.unmasked_entry(later - 1).msg
            inputs += 1
    return found


def deciding(facts: Story[TraceFile], event: str) -> Reversal | None:
    """The race to turn: one in which an event takes part, else the nearest; None where none is known."""
    told = reversals(Trace(facts.source.header, (), facts.source.footer))
    mine = [race for race in told if event in (race.first, race.second)]
    return next(iter([*mine, *told]), None)


def suggested(path: Path, step: int) -> Path:
    """A free name beside a trace for a run that leaves it at a step."""
    names = [f"step-{step}", *(f"step-{step}-{number}" for number in range(2, 1000))]
    free = (made for name in names if not (made := beside(path, name)).exists())
    return next(free, beside(path, f"step-{step}-more"))


def keep(made: Path, path: Path) -> None:
    """Copy a run to where the user wants it; nothing is overwritten.  Raises TraceError."""
    try:
        data = made.read_bytes()
        with path.open("xb") as file:
            file.write(data)
    except OSError as error:
        raise TraceError(
            f"cannot save: {error.strerror or error}", where=str(path), remedy="s: another name"
        ) from error


class WhatIf:
    """model: what is shown.  branch: the other run that was made last."""

    def __init__(self, model: ViewerModel) -> None:
        self.model = model
        self.branch: OtherRun | None = None
        self._first = model

    @property
    def path(self) -> Path:
        """The trace that was opened."""
        return self._first.sides[0].source.path

    def diff(self) -> None:
        """Compare with the original of a minimized trace, or go back to the trace alone."""
        first = self._first
        if self.model is not first:
            self.model = first
            return
        beside = original_of(self.path, first.sides[0].source.header.parent)
        if beside is None:
            first.note = "no trace to compare with: demi view TRACE OTHER"
            return
        self.model = compared(opened(beside), first.sides[0], first.plain, first.live)

    def choices(self) -> dict[str, object]:
        """What could have happened in place of the selected step; empty, with a note, for nothing."""
        model = self.model
        known = model.known() if model.step else None
        if known is None or known.problem:
            model.note = (
                known.problem if known else "the target is still working; try again in a moment"
            )
            return {}
        found = choices(model.facts, model.step, known)
        if not found:
            model.note = f"nothing else could happen in place of step {model.step}"
        return found

    def what_if(self, event: str, args: object) -> None:
        """Ask for the run with an event in place of the selected step."""
        model = self.model
        model.note = f"continuing with {event} ..."
        model.live.what_if(model.facts.source.path, model.step, event, args)

    def passing(self) -> None:
        """Ask for the run in which the race that decides turns: of the selected event, or the nearest."""
        first, model = self._first, self.model
        here = model.look(model.step).id if model.step else ""
        race = deciding(first.sides[0], here)
        if race is None:
            model.note = "the trace names no decisive race; demi minimize finds them"
            return
        model.note = f"running with {race.second} before {race.first} ..."
        first.live.reverse(self.path, race.first, race.second)

    def arrived(self) -> bool:
        """Has the other run come?  Then it is compared with."""
        branch = self._first.live.branch()
        if branch is None:
            return False
        if branch.problem:
            self.model.note = branch.problem
            return False
        first, right = self._first, opened(Path(branch.path))
        model = compared(first.sides[0], right, first.plain, first.live)
        footer = right.source.footer
        found = footer.violation if footer else None
        ends = f"still violates {found.fingerprint}" if found else "no violation"
        model.go(min(branch.step, len(right.source)), 1)
        lost = f"{branch.absent} event{'' if branch.absent == 1 else 's'} absent"
        model.note = f"B: {ends}, {lost}; s: save, d: back"
        self.branch, self.model = branch, model
        return True

    def suggested(self) -> str:
        """A name for the other run; "", with a note, when there is none to save."""
        if self.branch is None:
            self.model.note = "there is no other run to save; w or p makes one"
            return ""
        return str(suggested(self.path, self.branch.step))

    def keep(self, text: str) -> None:
        """Save the other run.  Raises TraceError."""
        if self.branch is not None:
            keep(Path(self.branch.path), Path(text))
            self.model.note = f"saved; demi replay {shlex.quote(text)}"
