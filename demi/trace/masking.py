"""Make a copy of a trace with its secrets masked for display."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import msgspec

from demi.core.invariant import Violation
from demi.core.secrets import MARKERS, Masker, secrets_in_rows
from demi.trace.model import DECODED, UNDELIVERED, Entry, Footer, RunHeader, Trace

_MAY_HOLD_SECRET = re.compile(MARKERS.pattern.encode())
"""It is searched in lower-case text, which is several times faster than ignoring the case."""


def learn_secrets(masker: Masker, header: RunHeader, entries: Sequence[Entry]) -> None:
    """Teach a masker the secret settings of a run and the tokens in its messages."""
    masker.learn_config(header.config)
    messages = [entry.msg for entry in entries]
    extras = (entry.extra for entry in entries if entry.extra)
    messages += [extra[key] for extra in extras for key in (DECODED, UNDELIVERED) if key in extra]
    if _mentions_secret(messages):
        masker.learn_data(messages)


def masker_for(header: RunHeader, entries: Sequence[Entry]) -> Masker:
    """Return a masker that knows the secrets of one run."""
    masker = Masker()
    learn_secrets(masker, header, entries)
    return masker


def mask_trace(trace: Trace) -> Trace:
    """Return a trace with its passwords, tokens and cookies masked."""
    # The report of a race quotes responses and rows that no event holds.
    report = trace.violation and (trace.violation.detail.text, trace.violation.detail.rows)
    extra = trace.footer and trace.footer.extra
    header = trace.header
    contents = report, header.config, header.original, header.boot, trace.entries, extra
    rows = trace.violation.detail.rows if trace.violation else ()
    has_secrets = Masker(trace.header.config).has_secrets or any(secrets_in_rows(rows))
    if not has_secrets and not _mentions_secret(contents):
        return trace  # the usual case, which must stay cheap for a million events
    masker = masker_for(trace.header, trace.entries)
    masker.learn_data(report)
    masker.learn_rows(rows)
    return Trace(
        mask_header(masker, trace.header),
        tuple(mask_entry(masker, entry) for entry in trace.entries),
        mask_footer(masker, trace.footer),
    )


def mask_header(masker: Masker, header: RunHeader) -> RunHeader:
    """Mask the settings and the initial state in a header."""
    return replace(
        header,
        config=masker.data({"config": header.config})["config"],
        original=masker.text(header.original),
        boot=masker.data(header.boot),
    )


def mask_entry(masker: Masker, entry: Entry) -> Entry:
    """Mask the contents of an event. Its ids stay, because other events refer to them."""
    if not masker.has_secrets and not _mentions_secret(entry):
        return entry
    fields = ("msg", "fail", "delta", "log", "extra")
    return msgspec.structs.replace(
        entry, **{name: masker.data(getattr(entry, name)) for name in fields}
    )


def mask_footer(masker: Masker, footer: Footer | None) -> Footer | None:
    """Mask the violation in a footer."""
    if footer is None:
        return None
    violation = footer.violation and mask_violation(masker, footer.violation)
    return replace(footer, violation=violation, extra=masker.data(footer.extra))


def mask_violation(masker: Masker, violation: Violation) -> Violation:
    """Mask the texts of a violation, before anything shortens them in the middle of a secret."""
    detail = violation.detail
    masker.learn_data([detail.text, detail.rows])
    masker.learn_rows(detail.rows)
    masked = replace(detail, text=masker.text(detail.text), rows=masker.data(detail.rows))
    return replace(violation, detail=masked)


def _mentions_secret(data: object) -> bool:
    """Return whether data may contain a secret, by a quick search for sensitive header and field names."""
    try:
        return _MAY_HOLD_SECRET.search(msgspec.json.encode(data).lower()) is not None
    except TypeError, ValueError, RecursionError:  # such as a lone surrogate: look closely
        return True
