"""Carry the plaintext of TLS connections between processes, so that its messages can be shown and faulted.

The programs make their own handshake, whose records pass unchanged. Afterwards each record is decrypted as
it is written, and each message is encrypted with the same keys as it arrives. In between it is an ordinary
message, which a fault may split or replace. Where the keys cannot be found, all records pass unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple

from demi.interpose.framing import tls
from demi.interpose.framing.tls import ALERT, APPLICATION_DATA, HANDSHAKE, Keys, Suite
from demi.interpose.network.streams import WirePacket
from demi.machine.tcp import DATA

VERBATIM = -1
WINDOW_FULL = -2
"""As `WirePacket.record_type`: the data are records already; and the sender waits for room."""
MAX_SEARCHES = 2
"""For the keys of one direction. The first record that is tried may still belong to the handshake."""
_MAX_TICKETS = 3  # records that may have used the keys before the first one that is tried
_FINISHED_OVERHEAD = tls.HEADER_BYTES + 4 + 1 + tls.TAG_BYTES
_ALERTS = {
    0: "close",
    40: "handshake failure",
    42: "bad certificate",
    45: "certificate expired",
    46: "certificate unknown",
    48: "unknown CA",
    70: "protocol version",
    116: "certificate required",
}


class SecretQuery(NamedTuple):
    """Describes a TLS secret to search for in process memory: its size, the client's random value, and a
    function `fits` that tests a candidate.
    """

    record: bytes
    """A record that it decrypts, which identifies the query."""
    client_random: bytes
    size: int
    fits: Callable[[bytes], bool]


FindSecret = Callable[[SecretQuery], bytes | None]


class TlsSession:
    """What the two directions of a connection share. `find_secret` searches the memory of both ends."""

    def __init__(self, find_secret: FindSecret) -> None:
        self.find_secret = find_secret
        self.client_random = self.server_random = b""
        self.suite: Suite | None = None
        self.has_client_finished = False
        self.master_secret: bytes | None = None
        """In TLS 1.2, the secret of both directions, once it has been found."""

    def read_hello(self, record: bytes) -> None:
        """Note the random number, and the chosen suite, if an unencrypted record is a hello."""
        if record[0] != HANDSHAKE or len(record) < 44:
            return
        if record[5] == tls.CLIENT_HELLO:
            self.client_random = record[11:43]
        elif record[5] == tls.SERVER_HELLO:
            suite_at = 44 + record[43]  # behind the session id
            self.server_random = record[11:43]
            self.suite = tls.SUITES.get(int.from_bytes(record[suite_at : suite_at + 2], "big"))


class _Counter:
    """The keys of one end of a direction, and the number of its next record."""

    def __init__(self, keys: Keys, number: int) -> None:
        """Store the keys and the sequence number of the next TLS record."""
        self.keys = keys
        self.number = number

    def advance(self, content_type: int, content: bytes) -> None:
        """Count one record. After a key update, switch to the new keys and start again from 0."""
        keys = self.keys.after(content_type, content)
        self.keys, self.number = keys, self.number + 1 if keys is self.keys else 0


class TlsDirection:
    """One direction of a TLS connection."""

    def __init__(self, session: TlsSession, is_of_server: bool) -> None:
        """Start the direction in which the server sends, or that in which the client does."""
        self._session = session
        self._is_of_server = is_of_server
        self._buffer = bytearray()
        self._has_changed_cipher = False
        self._encrypted_records = self._searches = 0
        self._last_encrypted = b""
        self._sender: _Counter | None = None
        self._receiver: _Counter | None = None

    def decrypt(self, data: bytes) -> list[bytes | WirePacket]:
        """Turn what the sender writes into plaintext of the application, and packets of TLS itself."""
        self._buffer += data
        parts: list[bytes | WirePacket] = []
        while record := tls.take_record(self._buffer):
            part = self._read_record(record)
            last = parts[-1] if parts else None
            if isinstance(last, bytes) and isinstance(part, bytes):
                parts[-1] = last + part
            elif _is_verbatim(last) and _is_verbatim(part) and last.label == part.label:  # type: ignore[union-attr]
                parts[-1] = _packet(part.label, last.data + record, VERBATIM)  # type: ignore[union-attr]
            else:
                parts.append(part)
        session = self._session
        if self._encrypted_records and not self._is_of_server:  # A client's flight is one write.
            session.has_client_finished = True
        return parts

    def _read_record(self, record: bytes) -> bytes | WirePacket:
        """Convert one TLS record into the application's plaintext, or into a packet of TLS itself."""
        session = self._session
        kind = record[0]
        is_tls_13 = session.suite is not None and session.suite.is_tls_13
        if not (kind == APPLICATION_DATA or (self._has_changed_cipher and not is_tls_13)):
            session.read_hello(record)
            self._has_changed_cipher |= kind == tls.CHANGE_CIPHER_SPEC
            label = _alert_label(record[5:]) if kind == ALERT else "tls handshake"
            return _packet(label, record, VERBATIM)
        is_handshake = not session.has_client_finished if is_tls_13 else kind == HANDSHAKE
        if self._sender is None and not is_handshake:
            self._find_keys(record, self._encrypted_records, has_passed=False)
        self._encrypted_records += 1
        self._last_encrypted = record
        sender = self._sender
        if sender is not None and (opened := sender.keys.decrypt(record, sender.number)):
            sender.advance(*opened)
            return _decrypted_part(*opened)
        if session.suite and len(record) == _FINISHED_OVERHEAD + session.suite.digest_bytes:
            session.has_client_finished |= not self._is_of_server  # Data may follow in this write.
        return _packet("tls handshake" if is_handshake else "tls data", record, VERBATIM)

    def _find_keys(self, record: bytes, earlier_records: int, *, has_passed: bool) -> None:
        """Look for the keys of a record, which may already have been forwarded undecrypted."""
        session = self._session
        suite = self._session.suite
        if suite is None or self._searches >= MAX_SEARCHES:
            return
        self._searches += 1
        # TLS 1.3 counts anew after the handshake, whose end cannot be seen.
        numbers = (
            range(min(earlier_records, _MAX_TICKETS) + 1) if suite.is_tls_13 else [earlier_records]
        )
        randoms = session.server_random + session.client_random
        derive = partial(Keys.derive, suite, randoms=randoms, of_server=self._is_of_server)

        def fits(secret: bytes) -> bool:
            """Return whether the keys that derive from a secret decrypt the record."""
            return _find_sequence_number(record, derive(secret), numbers) is not None

        query = SecretQuery(record, session.client_random, suite.secret_bytes, fits)
        secret = session.master_secret or session.find_secret(query)
        number = None if secret is None else _find_sequence_number(record, derive(secret), numbers)
        if secret is not None and number is not None:
            session.master_secret = None if suite.is_tls_13 else secret
            self._sender = _Counter(derive(secret), number + has_passed)
            self._receiver = _Counter(derive(secret), number + has_passed)

    def encrypt(self, packet: WirePacket) -> bytes:
        """Return the bytes that the receiver of a packet gets."""
        if packet.record_type < 0:
            return packet.data
        if self._receiver is None:  # A fault answers for a server that has sent no data yet.
            self._find_keys(self._last_encrypted, self._encrypted_records - 1, has_passed=True)
        receiver = self._receiver
        records = []
        if receiver is None:
            return packet.data  # The client takes this for a broken connection.
        content_type = packet.record_type or APPLICATION_DATA
        for start in range(0, len(packet.data), tls.MAX_PLAINTEXT_BYTES):
            content = packet.data[start : start + tls.MAX_PLAINTEXT_BYTES]
            records.append(receiver.keys.encrypt(content_type, content, receiver.number))
            receiver.advance(content_type, content)
        return b"".join(records)


def window_full_packet() -> WirePacket:
    """Return the packet which tells a receiver that the sender has used up its window.

    The receiver cannot count this itself, since the records that it gets may have other sizes.
    """
    return _packet("tls window full", b"", WINDOW_FULL)


def _find_sequence_number(record: bytes, keys: Keys, numbers: Iterable[int]) -> int | None:
    """Return the first of the sequence numbers with which the keys decrypt a record, or None."""
    return next((number for number in numbers if keys.decrypt(record, number)), None)


def _decrypted_part(content_type: int, content: bytes) -> bytes | WirePacket:
    """Return decrypted application data as bytes, and an alert, key update or ticket as a packet."""
    if content_type == APPLICATION_DATA:
        return content
    if content_type == ALERT:
        return _packet(_alert_label(content), content, ALERT)
    label = "tls key update" if content[:1] == bytes([tls.KEY_UPDATE]) else "tls ticket"
    return _packet(label, content, content_type)


def _alert_label(alert: bytes) -> str:
    """Return the event label of a TLS alert, from its description code."""
    code = alert[1] if len(alert) > 1 else -1
    return f"tls {_ALERTS.get(code, f'alert {code}')}"


def _is_verbatim(part: bytes | WirePacket | None) -> bool:
    """Return whether a part is a TLS record that is forwarded without being decrypted."""
    return isinstance(part, WirePacket) and part.record_type == VERBATIM


def _packet(label: str, data: bytes, record_type: int) -> WirePacket:
    """Build the packet for a message of TLS itself, whose content is shown only by its size."""
    read = _describe_nothing if record_type == ALERT else _describe_size
    return WirePacket(DATA, label, data, read=read, record_type=record_type)


def _describe_size(data: bytes) -> str:
    """Describe data by its length, as in `32 bytes`."""
    return f"{len(data)} bytes"


def _describe_nothing(data: bytes) -> None:
    """Show no content, since the label says it all."""
