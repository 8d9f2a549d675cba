"""Recognize the loopback and wildcard addresses, which mean the same on every machine (ip(7))."""

from __future__ import annotations

EVERYWHERE = frozenset(("", "0.0.0.0", "::"))


def is_local(address: str) -> bool:
    """Return whether an address or host name refers to the loopback interface."""
    return address in ("localhost", "::1") or address.startswith("127.")


def local_address(name: str) -> str:
    """Return the IPv4 loopback address for a local name such as `localhost`."""
    return name if name.startswith("127.") else "127.0.0.1"
