"""Say whether the headers of HTTP/2 are decoded, which decides how its messages are cut and named.

Releases up to 0.6.0 decoded them only if the package `hpack` happened to be installed. A trace that was
recorded without it must replay without it.
"""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace

from demi.core.events import Kind, parse_id

DECODING = SimpleNamespace(is_on=True)
"""Each new subject sets this for its world."""


def has_raw_headers(event_ids: Iterable[str]) -> bool:
    """Return whether a client of HTTP/2 has sent a request that is named after its frames."""
    clients: set[tuple[str, str]] = set()
    for name in (parse_id(one) for one in event_ids if "preface" in one or "headers" in one):
        frames = name.label.split("+") if name.kind == Kind.DELIVER else []
        if "preface" in frames:
            clients.add((name.peer, name.node))
        if "headers" in frames and (name.peer, name.node) in clients:
            return True
    return False
