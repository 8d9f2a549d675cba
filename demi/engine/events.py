"""The events by which the engine reports a search, and the results that they carry.

The engine prints nothing. It passes these events to a `Listener`: the console formats them, pytest
builds its failure from them, and `demi.fuzz` forwards the progress to its caller.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.errors import DemiError
from demi.core.invariant import Violation, worst_first

if TYPE_CHECKING:
    from demi.engine.prepare import HuntJob, PreparedHunt
    from demi.fuzzer.results import Advisory, FoundRun, HuntProgress, HuntResult
    from demi.minimizer.driver import Report
    from demi.minimizer.oracles import Rate
    from demi.store.findings import Finding
    from demi.trace.model import Trace


@dataclass(frozen=True, slots=True)
class Notice:
    """An informational message or warning for the user, which does not affect the verdict."""

    text: str
    topic: str = "note"
    is_warning: bool = False
    data: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FindingMatch:
    """The stored finding that a violation belongs to."""

    finding: Finding
    before: Finding | None
    """The finding as it was before this sighting, or None if it has just been created."""
    holds_trace: bool = False
    """Whether the finding's number now leads to this violation's trace."""

    @property
    def has_returned(self) -> bool:
        """Whether the finding seemed fixed when it was last checked."""
        return self.before is not None and self.before.seemed_fixed

    @property
    def is_new(self) -> bool:
        """Whether the finding was unknown, or has recurred after being found gone."""
        return self.before is None or self.has_returned


@dataclass(frozen=True, slots=True)
class MinimizedViolation:
    """A violation with its original trace and the smallest trace that is known to show it."""

    original_path: Path
    """Where the original is saved. It is `Path()` for a search that writes no files."""
    original: Trace
    path: Path
    trace: Trace
    """The minimized trace, or the original if it was not minimized."""
    interrupted: bool = False
    report: Report | None = None
    """The minimizer's report, or None if the minimizer did not run."""
    rate: Rate | None = None
    """How often the trace fails, if the target is not deterministic."""
    error: DemiError | None = None
    """The error that ended the minimization."""
    match: FindingMatch | None = None
    timer_assumption: str = ""
    """What the violation needs that the target's default timers rule out, if the user freed them."""
    stack: tuple[str, ...] = ()
    """The native stack of a crashed process, with the innermost function first."""
    confirmation: Notice | None = None
    """Whether the violation also occurs with real services in place of their models."""
    is_known: bool = False
    """Whether the baseline lists the violation."""
    is_unsorted: bool = False
    """Whether it has a known symptom, and minimizing has ended before it could be told from that finding."""
    may_be_another_bug: bool = False
    """Whether the minimized run executes code that the original does not."""
    original_match: FindingMatch | None = None
    """In that case, the finding that the original has become."""

    @property
    def violation(self) -> Violation:
        """The original's violation, graded by the more severe of the two traces.

        Minimization can remove the condition of a possible violation, which makes it a failure.
        """
        original = self.original.violation
        minimized = self.trace.violation
        assert original is not None  # the search found it, and the recording repeated it
        if minimized is None or worst_first(minimized)[0] > worst_first(original)[0]:
            return original
        grade = minimized.detail
        detail = replace(original.detail, severity=grade.severity, condition=grade.condition)
        return replace(original, detail=detail)


@dataclass(frozen=True, slots=True)
class HuntStarted:
    """The first event. For a resumed search, `prepared` has the seed of the interrupted one."""

    prepared: PreparedHunt


@dataclass(frozen=True, slots=True)
class SearchStarted:
    """The event that the search loop has started making runs. `HuntProgress` events follow."""

    job: HuntJob
    earlier_runs: int = 0
    """The runs that the search had made before it was paused or interrupted."""


@dataclass(frozen=True, slots=True)
class SearchStopped:
    """No more runs are made for now. The search may continue after its findings are reported."""

    job: HuntJob
    result: HuntResult


@dataclass(frozen=True, slots=True)
class OldFailuresRetried:
    """The seeds and minimized traces that failed in earlier searches have been tried."""

    seed_count: int
    trace_count: int
    failing_seed: int | None = None
    """The seed of the first one that failed again, or None if none did."""
    was_trace: bool = False
    """Whether it was a minimized trace that failed again, rather than a seed."""


@dataclass(frozen=True, slots=True)
class MinimizeProgress:
    """The minimizer has reduced a trace from `original_size` to `size` events so far."""

    stage: str
    original_size: int
    size: int
    replays: int


@dataclass(frozen=True, slots=True)
class CopiesFollowed:
    """The copies of a value explain a confirmed run, which is about to be minimized."""

    trace: Trace


@dataclass(frozen=True, slots=True)
class FirstStory:
    """A cluster's run is short, has passed the full check, and is saved. The minimizer goes on."""

    trace: Trace
    path: Path


@dataclass(frozen=True, slots=True)
class StoryConfirmed:
    """The events of a cluster's minimized run are final. Its lead and its variations take further time."""

    trace: Trace


@dataclass(frozen=True, slots=True)
class ViolationSeen:
    """A run has shown a violation, which is about to be recorded and confirmed."""

    found: FoundRun


@dataclass(frozen=True, slots=True)
class ConfirmProgress:
    """The replay that confirms a violation from a cold start has made `step` of `steps` steps."""

    step: int
    steps: int


@dataclass(frozen=True, slots=True)
class FindingNotSaved:
    """A violation did not recur when it was recorded, or its trace could not be written."""

    job: HuntJob
    found: FoundRun
    error: DemiError


@dataclass(frozen=True, slots=True)
class FindingReported:
    """A violation that fails the search has been saved and, if requested, minimized."""

    job: HuntJob
    finding: MinimizedViolation


@dataclass(frozen=True, slots=True)
class KnownFindingSkipped:
    """A violation matches a stored finding, and the search looks only for new ones."""

    finding: MinimizedViolation
    match: FindingMatch


@dataclass(frozen=True, slots=True)
class AdvisoryReported:
    """A possible violation or a note has been found. It does not fail the search."""

    job: HuntJob
    advisory: Advisory
    finding: MinimizedViolation | None
    """Its traces, or None if it was not recorded."""


type HuntEvent = (
    "Notice | HuntStarted | SearchStarted | HuntProgress | SearchStopped | OldFailuresRetried"
    " | MinimizeProgress | FindingNotSaved | FindingReported | KnownFindingSkipped"
    " | AdvisoryReported | ViolationSeen | ConfirmProgress | FirstStory | StoryConfirmed"
    " | CopiesFollowed"
)
type Listener = Callable[[HuntEvent], None]


def ignore_event(event: HuntEvent) -> None:
    """Ignore an event; this is the listener for callers that need only the result."""
