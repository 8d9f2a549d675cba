"""Name a cluster's failure more exactly than its fingerprint does, which several bugs may share."""

from __future__ import annotations

from collections.abc import Iterable

from demi.core.invariant import Violation
from demi.trace.model import Trace, stored_in_footer, with_footer_key

HANDLERS = "handlers"
"""The footer key for the functions of workers that the faults of a finding interrupt."""


def handlers_of(trace: Trace | None) -> tuple[str, ...]:
    """Return the functions of workers that the faults of a finding interrupt, if they are known."""
    return tuple((trace and stored_in_footer(trace.footer, HANDLERS, list[str])) or ())


def with_handlers(trace: Trace, handlers: Iterable[str]) -> Trace:
    names = sorted(handlers)
    return with_footer_key(trace, HANDLERS, names) if names else trace


def name_failure(violation: Violation, handlers: Iterable[str] = ()) -> str:
    """Return the fingerprint, with the interrupted functions."""
    name = violation.fingerprint
    return f"{name} in {functions}" if (functions := " and ".join(handlers)) else name
