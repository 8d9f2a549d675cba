"""Turn what a command has found and exercised into its verdict and its exit code.

`decide` is the only function that does so. It wants evidence for "not found": a search that brings no
record of its runs is inconclusive. So is one in which a run has failed under an assumption of demi's own,
until the user says whether that assumption holds, and one in which a counted failure was neither reported
nor excused.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Sized
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from demi.core.assumptions import find_denial
from demi.core.errors import ExitCode
from demi.core.exercise import Exercise, Gap, Inconclusive
from demi.core.identity import Identity, identify, is_covered
from demi.core.invariant import Severity, Violation
from demi.store.baseline import FILE_NAME, Baseline, KnownFinding

_NO_EVIDENCE = Inconclusive(
    "no run was finished and checked",
    "allow more runs or time, or select something to test",
    Gap.NO_CHECK,
)


class HuntVerdict(StrEnum):
    """How a search ended. The values are stored, and are the `verdict` of the JSON output."""

    VIOLATED = "violated"
    FAILED = "failed"
    """The project's tests fail by themselves."""
    NOT_FOUND = "not found"
    INTERRUPTED = "interrupted"
    NOTHING_RAN = "nothing ran"
    """No run finished, or each ended in a violation other than the one that was looked for."""
    NOTHING_TESTED = "nothing tested"
    """Runs were made, but they leave out something that could have shown a violation."""
    ERRORS = "errors"
    """Some runs ended because the program did something that demi cannot intercept."""

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of a command with this verdict."""
        return {
            HuntVerdict.VIOLATED: ExitCode.VIOLATION,
            HuntVerdict.FAILED: ExitCode.VIOLATION,
            HuntVerdict.NOT_FOUND: ExitCode.OK,
            HuntVerdict.INTERRUPTED: ExitCode.INTERRUPTED,
            HuntVerdict.ERRORS: ExitCode.USAGE,
        }.get(self, ExitCode.NOTHING)


class Decision(NamedTuple):
    """A verdict, and what keeps the runs from justifying "not found", if anything does."""

    verdict: HuntVerdict
    gap: Inconclusive | None = None

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of the command."""
        return self.verdict.exit_code


def decide(
    failures: Sized,
    evidence: Exercise,
    *,
    is_interrupted: bool = False,
    has_errors: bool = False,
    tests_fail: bool = False,
    is_nothing_selected: bool = False,
) -> Decision:
    """Return the verdict of a command.

    Args:
        failures: The findings that fail it, as `Ledger.fails` has judged them.
        evidence: The record of what its runs have exercised.
        is_interrupted: Whether Ctrl-C has ended it.
        has_errors: Whether an error has kept it from doing a part of its work.
        tests_fail: Whether the test command that it has wrapped has failed by itself.
        is_nothing_selected: Whether `--since` or `--shard` has left it nothing to search.
    """
    has_runs = bool(evidence.runs or evidence.pairs)
    gap = evidence.inconclusive
    if is_nothing_selected and not (
        evidence.unchecked or evidence.unconfirmed or any(evidence.unexcused)
    ):
        gap = None
    elif gap is None and not has_runs:
        gap = _NO_EVIDENCE
    if is_interrupted:
        return Decision(HuntVerdict.INTERRUPTED, gap)
    if len(failures):
        return Decision(HuntVerdict.VIOLATED, gap)
    if has_errors:
        return Decision(HuntVerdict.ERRORS, gap)
    if tests_fail:
        return Decision(HuntVerdict.FAILED, gap)
    gap = gap or _find_unreported(evidence)
    if gap is None:
        return Decision(HuntVerdict.NOT_FOUND)
    return Decision(HuntVerdict.NOTHING_TESTED if has_runs else HuntVerdict.NOTHING_RAN, gap)


def _find_unreported(evidence: Exercise) -> Inconclusive | None:
    """Return the gap of a failure that was counted, and that nothing has reported or excused since."""
    names = sorted(evidence.failure_names - evidence.excused_failures)
    if not names:
        return None
    why = f"{', '.join(names)} occurred in a run, but did not become a finding"
    remedy = "repeat the search with --each --strict, which reports every violation of a run"
    return Inconclusive(why, remedy, Gap.UNCONFIRMED, hopeless_after=None)


def find_unexcused(
    seen: Iterable[Violation | Identity], known: Sequence[Identity] | None = None, excuse: str = ""
) -> tuple[str, str]:
    """Return the value of `Exercise.unexcused` for a command that has no failure.

    Args:
        seen: All that the command has found.
        known: The findings that the user has excused. By default, they are those of the baseline.
        excuse: How this command accepts a finding, if it has an option for that.
    """
    for finding in seen:
        if finding.severity is not Severity.POSSIBLE:
            continue
        if known is None:
            known = Baseline.load(Path.cwd()).identities
        identity = finding if isinstance(finding, Identity) else identify(finding)
        if is_covered(identity, known):
            continue
        condition = "" if isinstance(finding, Identity) else finding.detail.condition
        why = f"{identity.fingerprint} has occurred, and is a bug if {condition or 'its assumption holds'}"
        entry = ", ".join(KnownFinding(identity).list_fields())
        excuse = excuse or find_denial(condition) or f"give {FILE_NAME} a [[finding]] with {entry}"
        return why, f"if that is so, fix it (--strict makes it a failure); if not, {excuse}"
    return "", ""


def completed_runs(count: int, unchecked: dict[str, str] | None = None) -> Exercise:
    """Return the evidence of runs that were chosen one by one, as a replay or a test's schedules are.

    `unchecked` has the reason for everything that should have been run, and was not.
    """
    return Exercise(runs=count, is_systematic=True, unchecked=unchecked or {})


def exit_code_of(is_violated: bool, is_answered: bool = True) -> ExitCode:
    """Return the exit code for a single question, such as whether a history is linearizable."""
    return decide([True] if is_violated else [], completed_runs(int(is_answered))).exit_code
