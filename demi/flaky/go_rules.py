"""Fail a Go test for what `go test` fails it, although its program has exited with 0."""

from __future__ import annotations

import re
from collections.abc import Sequence

from demi.core.errors import UsageError
from demi.flaky.outcomes import Ending, Outcome

_UNITS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}
_PART = rf"(\d+\.?\d*|\.\d+)({'|'.join(_UNITS)})"
_VERDICT = re.compile(r"--- (PASS|SKIP): ")


def read_timeout(rules: Sequence[str]) -> float:
    """Return the seconds of `-test.timeout`, or 0 for no limit. Raises UsageError."""
    for flag, _, text in (rule.partition("=") for rule in rules):
        if flag == "-test.timeout" and text != "0" and not text.startswith("-"):
            if not re.fullmatch(f"(?:{_PART})+", text):
                raise UsageError(
                    f"{text!r} is no duration", where=flag, remedy="write it like 1m30s"
                )
            return sum(float(number) * _UNITS[unit] for number, unit in re.findall(_PART, text))
    return 0.0


def apply_rules(rules: Sequence[str], lines: Sequence[str], seconds: float) -> Outcome | None:
    """Return the failure of a test that has printed these lines and has taken so long, or None."""
    starts = [index for index, line in enumerate(lines) if line.startswith("=== RUN ")]
    is_cut_short = starts and not any(map(_VERDICT.search, lines[starts[-1] :]))
    if is_cut_short and "-test.paniconexit0" in rules:
        return Outcome(Ending.FAILED, "panic", "unexpected call to os.Exit(0) during test")
    if 0 < (limit := read_timeout(rules)) < seconds:
        return Outcome(Ending.FAILED, "panic", f"test timed out after {limit:g}s")
    return None
