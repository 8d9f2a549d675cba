"""Write a pytest file that replays a trace as a regression test."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

import msgspec

from demi.trace.codec import encode
from demi.trace.model import JUDGED, Entry, Trace

# ---- a run as a test


@dataclass(frozen=True, slots=True)
class Import:
    """How a generated regression test imports its target.

    Attributes:
        module: The target's module.
        attribute: The target's name in that module.
        folder: A folder to add to `sys.path`, relative to the test file, or "".
    """

    module: str
    attribute: str
    folder: str = ""


def regression_test(trace: Trace, where: Import) -> str:
    """Return the source of a pytest file that fails as long as a trace still shows its violation."""
    violation = trace.violation
    assert violation is not None  # the minimizer verified it
    header = trace.header
    name = "".join(c if c.isalnum() else "_" for c in f"{header.target}_{violation.invariant}")
    top, _, rest = where.attribute.partition(".")
    reach = _REACH.format(folder=where.folder) if where.folder else ""
    return _FILE.format(
        title=_sanitize(f"{violation.fingerprint} in {header.target}: {violation.detail.text}"),
        count=len(trace),
        imports="import sys\nfrom pathlib import Path\n\n" if where.folder else "",
        reach=reach,
        module=where.module,
        top=top,
        bind=f"TARGET = {top}{'.' + rest if rest else ''}\n" if where.attribute != "TARGET" else "",
        noqa="  # noqa: E402" if where.folder else "",
        config=_dict(header.config),
        lines="".join(f"    {line!r},\n" for line in minimal_trace_lines(trace)),
        name=name.lower(),
    )


def minimal_trace_lines(trace: Trace) -> list[str]:
    """Return the lines of a trace file, reduced to what lenient replay needs: ids, payloads and groups."""
    judged = trace.header.judged
    extra = {} if judged is None else {JUDGED: list(judged)}
    header = replace(trace.header, boot={}, parent="", original="", extra=extra)
    entries = tuple(Entry(e.id, msg=e.msg, group=e.group) for e in trace.entries)
    return encode(Trace(header, entries)).decode().splitlines()


def _dict(config: Mapping[str, object]) -> str:
    """Format a configuration as a Python dict literal."""
    plain = msgspec.json.decode(msgspec.json.encode(dict(config)))
    rows = "".join(f"    {key!r}: {value!r},\n" for key, value in plain.items())
    return "{\n" + rows + "}" if rows else "{}"


def _sanitize(text: str) -> str:
    """Make untrusted text safe and short enough to stand in a docstring."""
    kept = "".join(c if c.isprintable() and c not in '\\"' else "'" for c in text)
    return kept[:300]


_FILE = '''"""{title}

The {count} events below are a minimal causal sequence.  This test fails while they still break the target,
and passes when it is corrected.  Made by `demi minimize --emit-test`; needs demi and the target.
"""

# fmt: off
{imports}import demi

{reach}from {module} import {top}{noqa}

{bind}CONFIG = {config}
EVENTS = [
{lines}]


def test_{name}_is_gone():
    again = demi.replay(EVENTS, TARGET, settings=CONFIG, lenient=True)
    assert not again.violation, f"these events still show {{again.violation.fingerprint}}"
'''

_REACH = """sys.path.insert(0, str((Path(__file__).parent / {folder!r}).resolve()))

"""
