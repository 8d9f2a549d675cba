"""The mark by which a target says that its client library recovers by itself."""

from __future__ import annotations

from collections.abc import Callable

KEEPS_LIBRARY = "demi_reconnects"


def reconnects[Connect: Callable[..., object]](connect: Connect) -> Connect:
    """Mark a `connect` whose result recovers by itself, so that a client keeps it across errors.

    If that object then keeps failing while a new one is served, the finding names the client.
    """
    try:
        setattr(connect, KEEPS_LIBRARY, True)
    except AttributeError, TypeError:
        raise TypeError(
            f"demi.reconnects cannot mark {connect!r}; give it a function that takes host"
        ) from None
    return connect
