"""Attribute the work of a web application to the request that caused it.

A client names its request in the header `x-demi-request`. The server stores the name in a context
variable, which tasks, worker threads and background jobs inherit. Each named request draws from a
random stream of its own, so it generates the same identifiers in whatever order requests run.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import NamedTuple

from demi.interpose.random_stream import Stream, stream_seed

REQUEST_HEADER = "x-demi-request"


class RequestScope(NamedTuple):
    """The request that the running code serves."""

    label: str
    random: Stream
    """The request's random stream. It depends on the label only, not on the seed of the run."""


CURRENT_REQUEST: ContextVar[RequestScope | None] = ContextVar("demi_request", default=None)


def enter_request(label: str | None) -> None:
    """Attribute what runs in this context from now on to a request, or to none."""
    scope = RequestScope(label, Stream(stream_seed(1, label))) if label else None
    CURRENT_REQUEST.set(scope)


def request_label() -> str:
    """Return the label of the request that is being served, or ""."""
    scope = CURRENT_REQUEST.get()
    return "" if scope is None else scope.label
