"""Store which variations of a finding have failed while its bug was there.

A list of steps has up to two *forms*: with its listed operations, and beside the steady clients. A bug may
show in only one of them, and the passes of the other would then say nothing about a fix.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from demi.history.clusters.steps import StepList
from demi.trace.model import VARIATIONS, Trace, stored_in_footer, with_footer_key

NEEDED_FAILURES = 2
"""So many variations must have failed on the faulty program for later passes to be evidence."""


class TriedVariation(NamedTuple):
    """`number` is None if today's variations have no such run."""

    number: int | None
    has_steady_clients: bool
    has_failed: bool


@dataclass(frozen=True, slots=True)
class Calibration:
    """The variations that were run on the faulty program."""

    tried: tuple[TriedVariation, ...] = ()

    @property
    def failed(self) -> list[TriedVariation]:
        return [variation for variation in self.tried if variation.has_failed]

    def has_failed(self, steps: StepList) -> bool:
        """Return whether the form of a list was seen to fail."""
        return any(one.has_steady_clients == steps.has_steady_clients for one in self.failed)

    def count_runs(self, steps: StepList) -> int:
        """Return how often the form of a list was tried."""
        return sum(one.has_steady_clients == steps.has_steady_clients for one in self.tried)

    @property
    def runs(self) -> int:
        """How many were of a form that counts towards a verdict. If none has failed, all forms do."""
        forms = {variation.has_steady_clients for variation in self.failed or self.tried}
        return sum(variation.has_steady_clients in forms for variation in self.tried)

    @property
    def can_fail(self) -> bool:
        return len(self.failed) >= NEEDED_FAILURES

    @property
    def needs_timing(self) -> bool:
        """Whether the variations can fail, but most of them have passed on the faulty program."""
        return self.can_fail and 2 * len(self.failed) < self.runs

    def __str__(self) -> str:
        if not self.tried:
            return "No variation is known to have failed before the change"
        return f"Before the change, {len(self.failed)} of {self.runs} variations failed"


class _Stored(msgspec.Struct):
    """`listed` and `steady` have the numbers that were tried in each form. Release 0.11.0 lacks them."""

    runs: int
    failed: list[int]
    listed: list[int] | None = None
    steady: list[int] | None = None


def with_calibration(trace: Trace, calibration: Calibration) -> Trace:
    def list_numbers(variations: Sequence[TriedVariation]) -> list[int]:
        return [variation.number for variation in variations if variation.number is not None]

    tried = calibration.tried
    listed = list_numbers([variation for variation in tried if not variation.has_steady_clients])
    steady = list_numbers([variation for variation in tried if variation.has_steady_clients])
    stored = _Stored(len(tried), list_numbers(calibration.failed), listed, steady)
    return with_footer_key(trace, VARIATIONS, stored)


def read_calibration(trace: Trace, listed: StepList | None = None) -> Calibration:
    """Return the calibration of a trace. `listed` is its form with listed operations, if it has one."""
    stored = stored_in_footer(trace.footer, VARIATIONS, _Stored)
    if stored is None:
        return Calibration()
    if stored.listed is None or stored.steady is None:
        return _migrate(stored.runs, stored.failed, listed)
    numbers = sorted([*stored.listed, *stored.steady])
    return Calibration(
        tuple(TriedVariation(n, n in stored.steady, n in stored.failed) for n in numbers)
    )


def _migrate(runs: int, failed: Collection[int], listed: StepList | None) -> Calibration:
    """Releases up to 0.11.0 tried the numbers from 1 to at most 16, and the number decided the form.

    Every fifth had steady clients. Of the others, every third followed the list, and all did for a chain.
    """

    def is_listed(number: int) -> bool:
        return listed is not None and number % 5 != 0 and (listed.follows_steps or number % 3 == 0)

    numbers = range(1, min(runs, 16) + 1)
    return Calibration(tuple(TriedVariation(None, not is_listed(n), n in failed) for n in numbers))
