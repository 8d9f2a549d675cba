"""Make a copy of a trace that lacks the values of secret variables, and replays with other values."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from demi.core.events import Kind, delivery_id, parse_id
from demi.core.invariant import Violation
from demi.core.redaction import Redactor, Secrets, gather_secrets, variable_of
from demi.trace.model import SECRETS, Entry, Footer, RunHeader, Trace


def redact_trace(trace: Trace) -> Trace:
    """Return a trace without the secrets that are known now. One that holds none is returned itself."""
    header = trace.header
    secrets = gather_secrets((header.target, *header.nodes))
    names = _find_suspects(secrets, trace) if secrets else []
    if not names:
        return trace
    masks = secrets.masks
    redacted = Trace(
        _redact_header(secrets, header),
        tuple(redact_entry(secrets, entry) for entry in trace.entries),
        trace.footer and redact_footer(masks, trace.footer),
    )
    if redacted == trace and repr(redacted.footer) == repr(trace.footer):  # Rows are not compared.
        return trace
    variables = sorted({*header.secrets, *map(variable_of, names)})
    header = replace(redacted.header, extra={**redacted.header.extra, SECRETS: variables})
    # The digest of a state would let anyone test a guess, and differs with another value.
    entries = tuple(msgspec.structs.replace(entry, st="") for entry in redacted.entries)
    return Trace(header, entries, redacted.footer)


def _find_suspects(secrets: Secrets, trace: Trace) -> list[str]:
    try:
        return secrets.find_in(
            msgspec.json.encode((trace.header, trace.entries, repr(trace.footer)))
        )
    except TypeError, ValueError, RecursionError:  # such as a lone surrogate
        return secrets.find_in(ascii(trace).encode())


def _redact_header(secrets: Secrets, header: RunHeader) -> RunHeader:
    config = {name: secrets.stand_ins.data(value) for name, value in header.config.items()}
    boot = secrets.masks.data(header.boot)
    return replace(header, config=config, boot=boot, original=secrets.masks.text(header.original))


def redact_entry(secrets: Secrets, entry: Entry) -> Entry:
    """Remove the secrets from an event. An input's arguments get stand-ins, since a replay needs them."""
    masks = secrets.masks
    return msgspec.structs.replace(
        redact_output(masks, entry),
        id=_redact_id(masks, entry.id),
        cause=entry.cause and _redact_id(masks, entry.cause),
        out=tuple(_redact_id(masks, name) for name in entry.out),
        lost=tuple(_redact_id(masks, name) for name in entry.lost),
        msg=(secrets.stand_ins if entry.is_external else masks).data(entry.msg),
    )


def _redact_id(masks: Redactor, event_id: str) -> str:
    """Redact the label of a message, as a recorder does. Those of other events are the program's code."""
    if masks.text(event_id) == event_id or (name := parse_id(event_id)).kind != Kind.DELIVER:
        return event_id
    return delivery_id(name.peer, name.node, masks.text(name.label), name.nth)


def redact_output(redactor: Redactor, entry: Entry) -> Entry:
    """Change what an event has shown. Its message and its ids stay."""
    parts = {name: getattr(entry, name) for name in ("fail", "delta", "log", "extra")}
    return msgspec.structs.replace(entry, **{name: redactor.data(parts[name]) for name in parts})


def redact_footer(redactor: Redactor, footer: Footer) -> Footer:
    violation = footer.violation and redact_violation(redactor, footer.violation)
    return replace(footer, violation=violation, extra=redactor.data(footer.extra))


def redact_violation(redactor: Redactor, violation: Violation) -> Violation:
    if not redactor:
        return violation
    texts = "key", "text", "rows", "advice", "sites", "group", "condition"
    changed = {name: redactor.data(getattr(violation.detail, name)) for name in texts}
    return replace(violation, detail=replace(violation.detail, **changed))
