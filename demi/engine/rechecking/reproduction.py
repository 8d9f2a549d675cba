"""Define the answer of a recheck, and how the process that makes its runs reports it."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from demi.core.errors import TraceError
from demi.core.identity import Identity, identify
from demi.core.invariant import Severity
from demi.engine.rechecking.recheck_request import (
    RecheckState,
)
from demi.store.findings import GONE, PROBABLY_GONE, STILL, Finding
from demi.trace.codec import load

MORE_TIME = "raise --max-time"
NEW_SEARCH = "search again with demi fuzz"
"""The remedies for a check that has left its answer unclear."""
REPORT = "recheck"
"""The type of the JSON line that has a `RecheckReport`, and its key there."""


@dataclass(frozen=True, slots=True)
class Reproduction:
    """The result of checking one finding: whether it is still there, and why demi thinks so."""

    verdict: str
    """`GONE`, `STILL` or `UNCLEAR`, as the store records them."""
    reason: str
    remedy: str = ""
    """What to do about an error that left the result unclear."""
    recorded: str = ""
    """The settings of the trace that differ from today's defaults."""
    today: tuple[str, ...] = ()
    """The options that select today's defaults instead."""
    severity: Severity = Severity.FAILURE
    """The severity of the violation that still occurs."""
    other: str = ""
    """The name of another failure that appeared in a check that was otherwise complete."""
    saved: str = ""
    """The path of a new run that fails."""
    counts: Mapping[str, int] = field(default_factory=dict, hash=False)
    """For a cluster, how many runs of each kind have passed, and how many failed before the change."""
    remarks: tuple[str, ...] = ()
    is_sample: bool = False
    """The fixed number of variations that was asked for has passed, which is too few for `GONE`."""
    suggests_fix: bool = False
    """The check is unfinished, but runs that failed before have passed."""
    early_answer: str = ""
    """What the first runs of an unfinished check have shown."""

    @property
    def can_continue(self) -> bool:
        """Whether the time has ended the check of a cluster, whose runs the next one need not repeat."""
        return bool(self.counts) and self.remedy == MORE_TIME

    @property
    def stored_verdict(self) -> str:
        """The verdict for `store_recheck_result`."""
        return PROBABLY_GONE if self.suggests_fix else self.verdict

    @property
    def passes(self) -> bool:
        """Whether a regression test should pass."""
        return self.is_gone or self.is_sample

    @property
    def is_gone(self) -> bool:
        """Whether the check was conclusive, and did not show the violation."""
        return self.verdict == GONE

    def identity_of(self, finding: Finding) -> Identity:
        """Return the identity of a stored finding, with the severity that it has now."""
        return self.identify_trace(finding.trace, finding.fingerprint)

    def identify_trace(self, trace: Path, fingerprint: str) -> Identity:
        """Do the same for a trace file. `fingerprint` stands in if that cannot be read."""
        identity = Identity(fingerprint, self.severity)
        with suppress(TraceError):
            violation = load(trace).violation
            identity = identify(violation) if violation else identity
        return identity._replace(severity=self.severity) if self.verdict == STILL else identity


@dataclass(frozen=True, slots=True)
class RecheckReport:
    """One message of the process that checks a finding to the one that has started it.

    Attributes:
        first_replay: What the first replay has shown, if it has passed and other orders follow.
    """

    state: RecheckState | None = None
    first_replay: Reproduction | None = None
    verdict: Reproduction | None = None
