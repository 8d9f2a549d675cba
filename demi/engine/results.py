"""What `fuzz`, `explore`, `replay` and `minimize` return.

Whatever was found is a recorded run, which can be printed, saved, and passed to `replay` and
`minimize` as it is.  Not here: how it is found (`workflow.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.invariant import Verdict, Violation
from demi.core.target import Target
from demi.trace.model import Trace

if TYPE_CHECKING:
    from demi.dpor.result import Result
    from demi.fuzzer.diagnostics import RunStats


@dataclass(frozen=True, slots=True)
class Run:
    """A recorded run: one that violates an invariant, or one that does not.

    trace: the run.  target: what it ran.
    """

    trace: Trace
    target: Target

    @property
    def violation(self) -> Violation | None:
        """What broke, None if nothing did."""
        return self.trace.violation

    @property
    def events(self) -> list[str]:
        """The ids of its events, in order."""
        return [entry.id for entry in self.trace.entries]

    def __len__(self) -> int:
        return len(self.trace)

    def __str__(self) -> str:
        from demi.render.lanes import render
        from demi.trace.masking import mask_trace

        return "\n".join(row.rstrip() for row in render(mask_trace(self.trace), 100))

    def save(self, path: str | Path) -> Path:
        """Write the trace as a file (`.jsonl` or `.jsonl.gz`).  Raises TraceError where that fails."""
        from demi.trace.codec import save

        save(self.trace, Path(path))
        return Path(path)


@dataclass(frozen=True, slots=True)
class Found:
    """One violation.  run: as it was found.  minimized: the smallest run that shows the same, or None.

    seed: of the run.  minimality: what is known of the minimized run, in words.
    """

    run: Run
    minimized: Run | None
    seed: int
    minimality: str = ""

    @property
    def violation(self) -> Violation:
        assert self.run.violation is not None  # a Found is made of violating runs only
        return self.run.violation

    @property
    def best(self) -> Run:
        """The minimized run where there is one."""
        return self.minimized or self.run


@dataclass(frozen=True, slots=True)
class Hunt:
    """The outcome of `fuzz`.  runs, steps: how many were made.  violations: by number of their run.

    others: fingerprints that were not asked for -> how often.  impossible: runs that the program ended by
    something that cannot be intercepted, with the first reason.  interrupted: Ctrl-C ended the search.
    ends: why runs ended -> how many.  activity: what happened in a sample of them, and what never did.
    unrepeatable: why further violations are missing here: they did not show again.
    blind: why more runs like these cannot find anything, "" where they may.
    advisories: possible violations and notes, which count as violations only with `strict`.
    No violation is no proof: see `explore`.
    """

    runs: int
    steps: int
    violations: tuple[Found, ...]
    others: Mapping[str, int]
    impossible: tuple[int, str]
    interrupted: bool
    timed_out: bool
    ends: Mapping[str, int]
    activity: RunStats
    unrepeatable: tuple[str, ...] = ()
    blind: str = ""
    advisories: tuple[Found, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.violations)


@dataclass(frozen=True, slots=True)
class Exploration:
    """The outcome of `explore`.  verdict: violated, exhausted, or not found.

    complete: every class of executions was explored and no bound limited anything.  limit: which bound
    did, or what ended the search.  executions, states: how many were explored; one of them is 0.
    sound: no invariant can fail in an order that was left out.  notes: what was not done.
    """

    verdict: Verdict
    complete: bool
    limit: str
    executions: int
    states: int
    violations: tuple[Found, ...]
    sound: bool
    notes: tuple[str, ...]
    result: Result

    def __bool__(self) -> bool:
        return bool(self.violations)


@dataclass(frozen=True, slots=True)
class Replay:
    """The outcome of `replay`.  run: what happened.  divergence: the first difference, "" if none.

    absent: events of the trace that found no match, in a lenient replay.
    """

    run: Run
    divergence: str = ""
    absent: tuple[str, ...] = ()

    @property
    def violation(self) -> Violation | None:
        return self.run.violation
