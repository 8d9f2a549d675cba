"""Write a pytest file that checks a trace as `demi again` does."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from demi.trace.codec import encode
from demi.trace.model import JUDGED, Entry, Trace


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
    violation = trace.violation
    assert violation is not None  # the minimizer verified it
    header = trace.header
    words = re.findall(r"[A-Za-z0-9]+", f"{header.target} {violation.invariant}")
    return _FILE.format(
        title=_sanitize(f"{violation.fingerprint} in {header.target}: {violation.detail.text}"),
        count=len(trace),
        folder=where.folder or ".",
        target=f"{where.module}:{where.attribute}" if where.attribute else where.module,
        lines="".join(f"    {line!r},\n" for line in encode(trace).decode().split("\n") if line),
        name="_".join(words).lower()[:80],
    )


def minimal_trace_lines(trace: Trace) -> list[str]:
    """Return the lines of a trace file, reduced to what lenient replay needs: ids, payloads and groups."""
    judged = trace.header.judged
    extra = {} if judged is None else {JUDGED: list(judged)}
    header = replace(trace.header, boot={}, parent="", original="", extra=extra)
    entries = tuple(Entry(e.id, msg=e.msg, group=e.group) for e in trace.entries)
    return encode(Trace(header, entries)).decode().splitlines()


def _sanitize(text: str) -> str:
    """Make untrusted text safe and short enough to stand in a docstring."""
    kept = "".join(c if c.isprintable() and c not in '\\"' else "'" for c in text)
    return kept[:300]


_FILE = '''"""{title}

The {count} events below are a minimal causal sequence. This test replays them, and then searches their inputs
anew. It passes once neither fails. It was made by `demi minimize --emit-test`, and needs demi.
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
