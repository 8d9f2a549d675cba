"""Keep the minimizer from turning one bug into an easier one with the same symptom.

Removing faults in place seldom does that, but moving and replacing them often does. So the two results are
compared by the lines that their servers execute. Where the easier bug is a known finding, each candidate is.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.clusters.run_code import RunCode
from demi.minimizer.model import ShorterRun
from demi.scheduler.execute import Subject
from demi.scheduler.run_code import watch_schedule

MAX_READABLE_FAULTS = 4
"""A run with more is so hard to read that a simpler one wins, with a caution. The number is a guess."""


def is_another_cause(subject: Subject, seed: int, larger: ShorterRun, smaller: ShorterRun) -> bool:
    """Return whether the servers are seen to execute other lines in the smaller of two failing runs."""
    before = _watch(subject, seed, larger)
    after = before and _watch(subject, seed, smaller)
    if before is None or after is None:
        return False
    return not (before.covers(after) and before.is_same_bug(after))


def shows_any(subject: Subject, seed: int, bugs: Sequence[RunCode], run: ShorterRun) -> bool:
    """Return whether a failing run executes the lines of one of some minimized runs."""
    code = _watch(subject, seed, run) if bugs else None
    return code is not None and any(map(code.may_show, bugs))


def _watch(subject: Subject, seed: int, run: ShorterRun) -> RunCode | None:
    return watch_schedule(subject, [event.choice for event in run.plan], seed, run.violation)
