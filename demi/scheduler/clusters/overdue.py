"""Remember the moment from which a cluster has failed to recover, while its run waits for longer.

A target without `recovery` gets a lenient limit of minutes. A run that misses it is reported with a trace
that ends at the usual limit, since the rest adds only length. A run whose wait is given up is reported with
the outage that it has seen. Each such outcome has the setting under which a replay ends in its violation.
"""

from __future__ import annotations

from collections.abc import Callable
from math import floor
from typing import Any

from demi.core.invariant import AVAILABLE, NEVER_READ, Violation
from demi.core.target import ASSUMED_RECOVERY, OUTAGE_LIMIT
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.session import Session

LASTING_SECONDS = 10.0
"""A shorter series of failures is taken for occasional errors. It is a guess."""


class _Deadline:
    """The first step at which one of some debts has lasted for a time, as long as that debt remains."""

    def __init__(
        self, session: Session, setting: str, positions: list[int], seconds: float
    ) -> None:
        self._session = session
        self._setting = setting
        self._positions = positions
        self._seconds = seconds
        self._longest = 0.0
        self._position = 0
        self.missed: Outcome | None = None

    def _read_clock(self, position: int) -> float:
        stall = getattr(self._session.memory[position], "stall", None)
        return stall.seconds if stall else 0.0

    def note_step(self) -> bool:
        """Return whether the deadline has passed in the last step."""
        if self.missed is not None and self._read_clock(self._position) < self._seconds:
            self.missed = None
            # A replay must get past the debt that has now been paid.
            self._seconds = floor(self._longest) + 1
        is_new = False
        for position in self._positions:
            clock = self._read_clock(position)
            self._longest = max(self._longest, clock)
            if self.missed is None and clock >= self._seconds:
                self._position = position
                self.missed = self._describe(position)
                is_new = self.missed is not None
        return is_new

    def _describe(self, position: int) -> Outcome | None:
        session = self._session
        check: Any = session.invariants[position]
        _, detail = check.with_deadline(self._seconds).check(session.view, session.memory[position])
        if detail is None:
            return None
        violation = session.qualify(Violation(check.name, detail, session.steps - 1))
        checks = {self._setting: f"{self._seconds:g}"}
        return Outcome(ExitReason.VIOLATION, session.steps, violation, checks=checks)


class OverdueWatch:
    """Follows the debts of a workload's run.

    Attributes:
        on_missed: Gets an outage long before it is certain, so that an interrupted search can name it.
        lenient_seconds: The lenient limit, or 0 if the run has none.
        was_slow: Whether a debt has outlasted the usual limit.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        checks: list[Any] = [*session.invariants]
        self._lenient = [at for at, one in enumerate(checks) if getattr(one, "lenient_seconds", 0)]
        usual = max((checks[position].limit_seconds for position in self._lenient), default=0.0)
        self.lenient_seconds = max(
            (checks[at].lenient_seconds for at in self._lenient), default=0.0
        )
        self._usual = _Deadline(session, ASSUMED_RECOVERY, self._lenient, usual)
        outages = [
            position
            for position, check in enumerate(checks)
            if check.name == AVAILABLE and hasattr(check, "with_deadline")
        ]
        # A stated limit says that slow recoveries are usual for these servers.
        stated = [checks[at].limit_seconds / 2 for at in outages if at not in self._lenient]
        self._early = _Deadline(session, OUTAGE_LIMIT, outages, max([LASTING_SECONDS, *stated]))
        self.on_missed: Callable[[Outcome], None] = lambda outcome: None
        self.was_slow = False

    @property
    def missed(self) -> Outcome | None:
        """The end of the run under the usual limit, if the debt of that violation is still open."""
        return self._usual.missed

    @property
    def certain(self) -> Outcome | None:
        """What to report of a run that cannot go on."""
        return self._usual.missed or self._early.missed

    @property
    def misses_unread_value(self) -> bool:
        violation = self.missed.violation if self.missed else None
        return violation is not None and violation.detail.kind == NEVER_READ

    def note_step(self) -> None:
        for deadline in self._early, self._usual:
            if deadline.note_step() and deadline.missed is not None:
                self.was_slow |= deadline is self._usual
                self.on_missed(deadline.missed)

    def shorten(self, outcome: Outcome) -> Outcome:
        """Return the end of a run at the usual limit, if it has ended at the lenient one."""
        for position in self._lenient:
            stall = getattr(self._session.memory[position], "stall", None)
            if self.missed and stall and stall.seconds >= self.lenient_seconds:
                return self.missed
        return outcome
