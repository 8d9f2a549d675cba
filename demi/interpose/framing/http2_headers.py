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
    """Return whether the first request of HTTP/2 between two nodes is named after its frames.

    Later messages prove nothing, since the response to a cancelled request always has such a name.
    """
    with_settings: set[frozenset[str]] = set()
    with_path: set[frozenset[str]] = set()
    relevant = (one for one in event_ids if "/" in one or "settings" in one or "headers" in one)
    for name in map(parse_id, relevant):
        if name.kind != Kind.DELIVER:
            continue
        link = frozenset((name.peer, name.node))
        frames = name.label.split("+")
        if "/" in name.label:
            with_path.add(link)
        if "settings" in frames:
            with_settings.add(link)
        if "headers" in frames and link in with_settings - with_path:
            return True
    return False
