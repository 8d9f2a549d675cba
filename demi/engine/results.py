"""The values that `demi.fuzz`, `demi.explore`, `demi.replay` and `demi.minimize` return.

Everything that is found is a recorded `Run`, which can be printed, saved, replayed and minimized.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.invariant import Verdict, Violation
from demi.core.target import Target
from demi.engine.verdict import completed_runs, decide
from demi.trace.model import Trace

if TYPE_CHECKING:
    from demi.core.exercise import Exercise
    from demi.dpor.result import Result


@dataclass(frozen=True, slots=True)
class Run:
    """A recorded run, with or without a violation. Printing it draws its steps.

    trace: the recorded events.
    target: the system that ran.
    """

    trace: Trace
    target: Target

    @property
    def violation(self) -> Violation | None:
        """The violation, or None if the run has none."""
        return self.trace.violation

    @property
    def events(self) -> list[str]:
        """The ids of the run's events, in order."""
        return [entry.id for entry in self.trace.entries]

    def __len__(self) -> int:
        return len(self.trace)

    def __str__(self) -> str:
        from demi.render.lanes import render
        from demi.trace.masking import mask_trace

        return "\n".join(row.rstrip() for row in render(mask_trace(self.trace), 100))

    def save(self, path: str | Path) -> Path:
        """Write the trace to a `.jsonl` or `.jsonl.gz` file. Raise TraceError if that fails."""
        from demi.trace.codec import save

        save(self.trace, Path(path))
        return Path(path)


@dataclass(frozen=True, slots=True)
class Found:
    """One violation that a search has found.

    run: the run as it was found.
    minimized: the smallest run that shows the same violation, or None if it was not minimized.
    seed: the seed of the run.
    minimality: what is known about the minimized run, such as "1-minimal".
    """

    run: Run
    minimized: Run | None
    seed: int
    minimality: str = ""

    @property
    def violation(self) -> Violation:
        """The violation of the original run."""
        assert self.run.violation is not None  # a Found is made of violating runs only
        return self.run.violation

    @property
    def best(self) -> Run:
        """The minimized run if there is one, and otherwise the original."""
        return self.minimized or self.run


@dataclass(frozen=True, slots=True)
class Hunt:
    """The result of `fuzz`. It is true if a violation was found; finding none is not a proof.

    runs, steps: how many were made.
    violations: the failures, the most severe first and otherwise in the order of their runs.
    others: how often each fingerprint occurred that was not looked for.
    impossible: the number of runs that did something demi cannot intercept, and the first reason.
    interrupted: whether Ctrl-C ended the search.
    timed_out: whether the time limit did.
    ends: the number of runs by the reason why they ended.
    activity: what happened in a sample of the runs, and what never did.
    unrepeatable: why further violations are missing, such as not recurring when recorded.
    blind: why the search is inconclusive, such as that no message was sent, or "" if it is not.
    advisories: possible violations and notes, which count as violations only with `strict`.
    exit_code: that of `demi fuzz`: 0 if something was tested and held, 1 for a violation, 5 if inconclusive.
    """

    runs: int
    steps: int
    violations: tuple[Found, ...]
    others: Mapping[str, int]
    impossible: tuple[int, str]
    interrupted: bool
    timed_out: bool
    ends: Mapping[str, int]
    activity: Exercise
    unrepeatable: tuple[str, ...] = ()
    blind: str = ""
    advisories: tuple[Found, ...] = ()
    exit_code: int = 0

    def __bool__(self) -> bool:
        """Return whether a violation was found."""
        return bool(self.violations)


@dataclass(frozen=True, slots=True)
class ScenarioOutcome:
    """One outcome of the concurrent operations at the end of a scenario.

    statuses: for each operation, in the scenario's order: "ok", "fails" or "unknown".
    results: what each has returned, or else its error.
    orders: how many of the explored orders have this outcome.
    delays: those of the simplest one.
    run: that order, with its violation if it has one.
    """

    scenario: str
    statuses: tuple[str, ...]
    results: tuple[object, ...]
    orders: int
    delays: int
    run: Run


@dataclass(frozen=True, slots=True)
class Exploration:
    """The result of `explore`. It is true if a violation was found.

    verdict: violated, exhausted or not found.
    complete: whether every class of executions was explored, with no bound limiting any.
    limit: the bound or budget that limited the exploration, if one did.
    executions, states: how many were explored; one of the two is 0, depending on the algorithm.
    violations: the violations that were found.
    sound: whether no invariant can fail in an order that was skipped as equivalent.
    notes: what was not covered.
    result: the explorer's full statistics.
    blind: why the exploration is inconclusive, such as that no message was sent, or "" if it is not.
    outcomes: those of a scenario, each with its `statuses`, `results`, `orders`, `delays` and `run`.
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
    blind: str = ""
    outcomes: tuple[ScenarioOutcome, ...] = ()

    @property
    def exit_code(self) -> int:
        """0 if something was tested and held, 1 for a violation, and 5 if the result is inconclusive."""
        unchecked = {"the target": self.blind} if self.blind else {}
        return int(decide(self.violations, completed_runs(1, unchecked)).exit_code)

    def __bool__(self) -> bool:
        """Return whether a violation was found."""
        return bool(self.violations)


@dataclass(frozen=True, slots=True)
class Replay:
    """The result of `replay`.

    run: what happened this time.
    divergence: the first difference from the recording, or "" if there is none.
    absent: the events of the trace that could not happen in a lenient replay.
    """

    run: Run
    divergence: str = ""
    absent: tuple[str, ...] = ()

    @property
    def violation(self) -> Violation | None:
        """The violation that appeared, or None."""
        return self.run.violation
