"""Framing: bytes of a stream cut into labelled messages, so that an event is a message, not a chunk.

What a scheduler may delay, reorder and name is a message, and where one ends is decided
at the *send*, so a decoder per direction is all that a byte stream needs to look like a mailbox.

A decoder is fed what was sent and gives back whole messages, in order; the concatenation of their bytes
is exactly what went in.  Some contents depend on what was said before (compressed headers and frames), so who
cuts a message is the one who can read it, and the bytes carry their reader along.  For the same reason the
two decoders of a protocol are made together.

Not here: which framing a connection has (`recognize.py`), JSON of other payloads (`payload.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
