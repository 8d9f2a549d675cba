"""Write a pytest file that checks a trace as `demi again` does."""

from __future__ import annotations

import re
from dataclasses import dataclass

from demi.trace.codec import encode
from demi.trace.model import Trace
from demi.trace.redaction import redact_trace


@dataclass(frozen=True, slots=True)
class Import:
    """Where a generated regression test finds its target.

    Attributes:
        module: The value of `--target`, or its part before the colon, or "" if the trace identifies it.
        attribute: The part after the colon, if that is given apart.
        folder: The project's folder, relative to the test file.
    """

    module: str
    attribute: str = ""
    folder: str = "."


def regression_test(trace: Trace, where: Import) -> str:
    """Return the source of a pytest file that fails until the violation of a trace is gone."""
    trace = redact_trace(trace)
    return _FILE.format(
        title=write_title(trace),
        count=len(trace),
        folder=where.folder or ".",
        target=f"{where.module}:{where.attribute}" if where.attribute else where.module,
        lines="".join(f"    {line!r},\n" for line in encode(trace).decode().split("\n") if line),
        name=_name_test(trace),
    )


def write_title(trace: Trace) -> str:
    """Return the first line of the docstring of a generated file."""
    violation = trace.violation
    target = trace.header.target
    if violation is None:
        return _sanitize(f"A run of {target}.")
    return _sanitize(f"{violation.fingerprint} in {target}: {violation.detail.text}")


def _name_test(trace: Trace) -> str:
    assert trace.violation is not None  # the minimizer verified it
    words = re.findall(r"[A-Za-z0-9]+", f"{trace.header.target} {trace.violation.invariant}")
    return "_".join(words).lower()[:80]


def _sanitize(text: str) -> str:
    """Make untrusted text safe and short enough to stand in a docstring."""
    kept = "".join(c if c.isprintable() and c not in '\\"' else "'" for c in text)
    return kept[:300]


_FILE = '''"""{title}

The {count} events below are the smallest failing run that was found. This test replays them, and then
tries their inputs and faults with other timing. It passes once neither fails. It was made by
`demi minimize --emit-test`, and needs demi.
"""

# fmt: off
from pathlib import Path

import demi

PROJECT = Path(__file__).parent / {folder!r}
TARGET = {target!r}
TRACE = [
{lines}]


def test_{name}_is_gone():
    result = demi.recheck(TRACE, TARGET, folder=PROJECT, variations=12)
    assert result.passes, f"{{result.verdict}}: {{result.reason}}"
'''
