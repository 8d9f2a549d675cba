"""Compare two traces on shared lanes, and explore alternative runs from a step.

Events are matched by id. An event of both traces is one row, unless it happens at a different moment.
If two such events at one node changed order, that is a race with the other outcome.

An alternative run is an ordinary trace, so showing it means comparing two traces. A comparison is a
second model over the same facts, and going back restores the first. `demi/render/differences.py` aligns
the traces, and `target_process.py` makes the alternative runs.
"""

from __future__ import annotations

import shlex
import tempfile
from pathlib import Path

from demi.core.errors import TraceError, UsageError
from demi.core.events import EventName
from demi.export.steps import Reversal, original_of, reversals
from demi.render.differences import Pair, Race, align_ids, describe_experiment, differences, races
from demi.render.origin import is_race_of_tests
from demi.render.threads import thread_trace
from demi.render.timeline import Story
from demi.trace.codec import encode, sibling_path
from demi.trace.model import RunHeader, Trace
from demi.trace.reader import TraceFile
from demi.viewer.model import ViewerModel
from demi.viewer.search import CHANGED, SAME, RowRef
from demi.viewer.target_process import KnownBefore, NoTarget, OtherRun, ReplaySource

STEPS_MAX = 400_000  # of both traces together: a few seconds and 100 MB; beyond, minimize first
# with SAME and CHANGED all marks
REMOVED = "-"
ADDED = "+"
MOVED = "<>"
REVERSED = "!"
WORDS = {
    SAME: "in both",
    CHANGED: "in both, with another effect",
    REMOVED: "only in the first",
    ADDED: "only in the second",
    MOVED: "in both, at another moment",
    REVERSED: (
        "happens in both runs, but in a different order at its node, so this race has the"
        " other outcome"
    ),
}


class Pairs:
    """The aligned rows of two traces.

    Attributes:
        races: The races whose outcome differs, in the order of the first trace.
    """

    def __init__(self, left: Story[TraceFile], right: Story[TraceFile]) -> None:
        """Align the events of two traces by id, and find the races that they order differently."""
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

    def ref_at(self, row: int) -> RowRef:
        """Return the steps that a row shows, and how they differ."""
        pair = self._pairs[row]
        mark = self.mark(row)
        if pair.left is not None:
            other = pair.right if pair.right is not None else pair.moved
            return RowRef(0, pair.left + 1, mark, 0 if other is None else other + 1)
        assert pair.right is not None  # a pair is in at least one trace
        return RowRef(1, pair.right + 1, mark, 0 if pair.moved is None else pair.moved + 1)

    def row(self, step: int, side: int = 0) -> int:
        """Return the row of a step of the trace `side`."""
        rows = self._rows[side]
        return rows[max(0, min(step, len(rows)) - 1)] if rows else 0

    def has_step(self, step: int, side: int = 0) -> bool:
        """Return whether the trace `side` has this step."""
        return 0 < step <= len(self._rows[side])

    def mark(self, row: int) -> str:
        """Return the mark that says how the traces differ in a row."""
        found = self._marks.get(row)
        if found is None:
            found = self._marks[row] = self._classify_pair(self._pairs[row])
        return found

    def _classify_pair(self, pair: Pair) -> str:
        """Classify an aligned pair as same, changed, moved, reversed, removed or added."""
        if pair.moved is not None:
            return REVERSED if pair.id in self._raced else MOVED
        if pair.right is None or pair.left is None:
            return REMOVED if pair.right is None else ADDED
        return CHANGED if self.differences(pair.left + 1, pair.right + 1) else SAME

    def differences(self, left: int, right: int) -> list[str]:
        """Describe how an event's effects differ between step `left` and step `right`, counted from 1."""
        return differences(self._sides[0].entry(left), self._sides[1].entry(right))

    def kind(self, row: int) -> str:
        """Return REMOVED or ADDED for a row that only one trace has and that may be folded, else ""."""
        pair = self._pairs[row]
        if pair.moved is not None or (pair.left is not None and pair.right is not None):
            return ""
        return REMOVED if pair.right is None else ADDED

    def races_of(self, event: str) -> list[Race]:
        """Return the races in which an event takes part."""
        return [race for race in self.races if event in (race.first, race.second)]


def _names(facts: Story[TraceFile]) -> list[tuple[str, EventName]]:
    """Return the id and parsed name of each event of a trace."""
    source = facts.source
    return [((entry := source.entry(index)).id, entry.name) for index in range(len(source))]


def check(left: Story[TraceFile], right: Story[TraceFile]) -> None:
    """Raise UsageError if two traces are too long to compare or have no node in common."""
    first = left.source.header
    other = right.source.header
    if len(left.source) + len(right.source) > STEPS_MAX:
        raise UsageError(
            f"the two traces have more than {STEPS_MAX} steps together",
            where=str(right.source.path),
            remedy="minimize one of them first, or print the differences with demi diff",
        )
    if not set(first.nodes) & set(other.nodes):
        raise UsageError(
            "the two traces have no node in common:"
            f" {', '.join(first.nodes[:5])} and {', '.join(other.nodes[:5])}",
            where=str(right.source.path),
            remedy="compare traces of one target",
        )


def nodes_of(left: RunHeader, right: RunHeader) -> tuple[str, ...]:
    """Return the nodes of the first trace, followed by those that only the second has."""
    return tuple(dict.fromkeys([*left.nodes, *right.nodes]))


AT_ONCE = 3000  # steps that are folded before the first screen; more are read between keys


def open_trace(path: Path) -> Story[TraceFile]:
    """Open a trace file with its secrets masked, and analyse it at once if it is short; raises TraceError."""
    source = TraceFile(path)
    source.mask_secrets()
    facts = Story(source)
    if len(facts.source) <= AT_ONCE:
        facts.advance(AT_ONCE)
    return facts


def make_comparison_model(
    left: Story[TraceFile], right: Story[TraceFile], plain: bool, live: ReplaySource | None = None
) -> ViewerModel:
    """Return a model that shows two traces side by side; raise UsageError if they cannot be compared."""
    check(left, right)
    return ViewerModel(left, right, plain=plain, live=live, pairs=Pairs(left, right))


INPUTS_MAX = 20  # later inputs of the trace that are offered
LOOKED_MAX = 2000  # steps in which they are looked for


def choices(facts: Story[TraceFile], step: int, known: KnownBefore) -> dict[str, object]:
    """Return the events that could replace a step, each with its args if it is an input.

    These are the other enabled events, followed by inputs that occur later in the trace.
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


def find_deciding_race(facts: Story[TraceFile], event: str) -> Reversal | None:
    """Return a deciding race that involves `event`, else the nearest one, or None if none is recorded."""
    told = reversals(Trace(facts.source.header, (), facts.source.footer))
    mine = [race for race in told if event in (race.first, race.second)]
    return next(iter([*mine, *told]), None)


def suggest_branch_path(path: Path, step: int) -> Path:
    """Return an unused file name beside a trace, for a run that branches off at `step`."""
    names = [f"step-{step}", *(f"step-{step}-{number}" for number in range(2, 1000))]
    free = (made for name in names if not (made := sibling_path(path, name)).exists())
    return next(free, sibling_path(path, f"step-{step}-more"))


def keep(made: Path, path: Path) -> None:
    """Copy an alternative run's trace to `path` without overwriting anything; raises TraceError."""
    try:
        data = made.read_bytes()
        with path.open("xb") as file:
            file.write(data)
    except OSError as error:
        raise TraceError(
            f"cannot save: {error.strerror or error}",
            where=str(path),
            remedy="press s to choose another name",
        ) from error


def _thread_model(steps: ViewerModel) -> ViewerModel | None:
    """Return a model of the lines of a flaky test's threads, or None for any other trace."""
    recorded = steps.explanation.trace
    if (lines := thread_trace(recorded)) is None:
        return None
    with tempfile.NamedTemporaryFile(prefix="demi-view-") as file:
        file.write(encode(lines))
        file.flush()
        facts = open_trace(Path(file.name))
    live = NoTarget("press t for the steps of the run")
    return ViewerModel(facts, plain=steps.plain, live=live, recorded=recorded)


class WhatIf:
    """Manages comparisons and alternative runs for the viewer.

    Attributes:
        model: The model that is currently shown.
        branch: The alternative run that was made last.
        threads: For a flaky test, the model that shows the lines of its threads.
    """

    def __init__(self, model: ViewerModel) -> None:
        self.model = model
        self.branch: OtherRun | None = None
        self._first = model
        self.threads = _thread_model(model) if model.pairs is None else None

    @property
    def path(self) -> Path:
        """The path of the trace that was opened."""
        return self._first.sides[0].source.path

    def toggle_threads(self) -> None:
        """Switch between the steps of a flaky test and the lines of its threads."""
        self.model = self._first if self.model is self.threads else self.threads or self._first

    def close(self) -> None:
        """Release the files of all traces."""
        for model in filter(None, (self.model, self._first, self.threads)):
            for facts in model.sides:
                facts.source.close()

    def diff(self) -> None:
        """Compare with the original of a minimized trace, or go back to the trace alone."""
        first = self._first
        if self.model is not first:
            self.model = first
            return
        beside = original_of(self.path, first.sides[0].source.header.parent)
        if beside is None:
            first.note = "there is no trace to compare with; use demi view TRACE OTHER"
            return
        self.model = make_comparison_model(
            open_trace(beside), first.sides[0], first.plain, first.live
        )

    def choices(self) -> dict[str, object]:
        """Return the events that could replace the selected step; if there are none, set a note."""
        model = self.model
        known = model.known_before_step() if model.step else None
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
        """Request the run in which `event` replaces the selected step."""
        model = self.model
        model.note = f"continuing with {event} ..."
        model.live.what_if(model.facts.source.path, model.step, event, args)

    def request_passing_run(self) -> None:
        """Request the run in which the selected event's deciding race, or the nearest one, is reversed."""
        first = self._first
        model = self.model
        here = model.entry_at(model.step).id if model.step else ""
        race = find_deciding_race(first.sides[0], here)
        trace = first.explanation.trace
        is_reduced = trace.header.parent or is_race_of_tests(trace.header) or self.threads
        if race is None and is_reduced:
            model.note = "demi knows no pair of steps whose other order makes this run pass"
            return
        if race is None:
            model.note = (
                "the trace does not say which race decides the failure; run demi minimize to"
                " find out"
            )
            return
        model.note = f"running with {race.second} before {race.first} ..."
        first.live.reverse(self.path, race.first, race.second)

    def show_arrived_run(self) -> bool:
        """Show a comparison with the requested alternative run if it has arrived, and return
        whether it has.
        """
        branch = self._first.live.branch()
        if branch is None:
            return False
        if branch.problem:
            self.model.note = branch.problem
            return False
        first = self._first
        right = open_trace(Path(branch.path))
        model = make_comparison_model(first.sides[0], right, first.plain, first.live)
        footer = right.source.footer
        found = footer.violation if footer else None
        ends = f"violates {found.fingerprint}" if found else "no violation"
        model.go(min(branch.step, len(right.source)), 1)
        model.note = f"B: {describe_experiment(ends, branch.absent)}; s: save, d: back"
        self.branch = branch
        self.model = model
        return True

    def suggest_file_name(self) -> str:
        """Return a file name for the alternative run; if there is no such run, set a note and return ""."""
        if self.branch is None:
            self.model.note = "there is no new run to save; press w or p to make one"
            return ""
        return str(suggest_branch_path(self.path, self.branch.step))

    def keep(self, text: str) -> None:
        """Save the alternative run under the path `text`; raises TraceError."""
        if self.branch is not None:
            keep(Path(self.branch.path), Path(text))
            self.model.note = f"saved; demi replay {shlex.quote(text)}"
