"""Name a cluster's failure more exactly than its fingerprint does, which several bugs may share."""

from __future__ import annotations

import re
from collections.abc import Iterable

from demi.core.clusters.evidence import LAST_CALL, WRONG_RESULT
from demi.core.invariant import HANG, Violation
from demi.trace.model import Trace, stored_in_footer, with_footer_key

HANDLERS = "handlers"
"""The footer key for the functions of workers that the faults of a finding interrupt."""
_VALUES = re.compile(r"""\[.*\]|\{.*\}|\(.*\)|'[^']*'|"[^"]*"|\S*\d\S*|\b(?:None|True|False)\b""")


def handlers_of(trace: Trace | None) -> tuple[str, ...]:
    """Return the functions of workers that the faults of a finding interrupt, if they are known."""
    return tuple((trace and stored_in_footer(trace.footer, HANDLERS, list[str])) or ())


def with_handlers(trace: Trace, handlers: Iterable[str]) -> Trace:
    names = sorted(handlers)
    return with_footer_key(trace, HANDLERS, names) if names else trace


def sentence_of(violation: Violation) -> str:
    """Return what a user's own checker has said, without its values, or "" for any other violation."""
    detail = violation.detail
    labels = [label for label, _, _ in detail.rows]
    is_wrong_result = detail.evidence is not None and detail.evidence.symptom == WRONG_RESULT
    if not is_wrong_result or labels != [LAST_CALL] or detail.key not in ("", HANG):
        return ""
    return " ".join(_VALUES.sub("", detail.text).split())


def name_failure(violation: Violation, handlers: Iterable[str] = ()) -> str:
    """Return the fingerprint, with the sentence of an own checker and the interrupted functions."""
    name = violation.fingerprint
    if sentence := sentence_of(violation):
        name += f" ({sentence})"
    return f"{name} in {functions}" if (functions := " and ".join(handlers)) else name
