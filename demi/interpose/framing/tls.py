"""Decrypt and encrypt the records of TLS 1.2 and 1.3, given a secret of their connection.

Only the AEAD cipher suites are known, which current software prefers. Sources: RFC 8446, sections 5 and 7;
RFC 5246, sections 5 and 6; RFC 5288; RFC 7905.
"""

from __future__ import annotations

import hmac
from functools import cache, lru_cache
from importlib import import_module
from typing import Any, NamedTuple

CHANGE_CIPHER_SPEC = 20
ALERT = 21
HANDSHAKE = 22
APPLICATION_DATA = 23
CLIENT_HELLO = 1
SERVER_HELLO = 2
KEY_UPDATE = 24
HEADER_BYTES = 5
TAG_BYTES = 16
MAX_PLAINTEXT_BYTES = 1 << 14
_EXPLICIT_NONCE_BYTES = 8
_NONCE_BYTES = 12
_MASTER_SECRET_BYTES = 48


class Suite(NamedTuple):
    """A cipher suite."""

    is_tls_13: bool
    cipher: str
    key_bytes: int
    digest: str

    @property
    def digest_bytes(self) -> int:
        """The size of the suite's hash in bytes."""
        return 48 if self.digest == "sha384" else 32

    @property
    def secret_bytes(self) -> int:
        """The size of what both ends keep in memory: a traffic secret, or in TLS 1.2 the master secret."""
        return self.digest_bytes if self.is_tls_13 else _MASTER_SECRET_BYTES

    @property
    def has_explicit_nonce(self) -> bool:
        """Whether each record carries part of its nonce, as with AES-GCM in TLS 1.2."""
        return not self.is_tls_13 and self.cipher == "AESGCM"


_AES_128 = ("AESGCM", 16, "sha256")
_AES_256 = ("AESGCM", 32, "sha384")
_CHACHA = "ChaCha20Poly1305", 32, "sha256"
SUITES = {
    0x1301: Suite(True, *_AES_128),
    0x1302: Suite(True, *_AES_256),
    0x1303: Suite(True, *_CHACHA),
    **dict.fromkeys((0x009C, 0x009E, 0xC02B, 0xC02F), Suite(False, *_AES_128)),
    **dict.fromkeys((0x009D, 0x009F, 0xC02C, 0xC030), Suite(False, *_AES_256)),
    **dict.fromkeys((0xCCA8, 0xCCA9, 0xCCAA), Suite(False, *_CHACHA)),
}


def is_client_hello(data: bytes) -> bool:
    """Return whether data begins a TLS connection."""
    return data.startswith(b"\x16\x03") and data[5:7] == b"\x01\x00" and data[9:10] == b"\x03"


def take_record(buffer: bytearray) -> bytes:
    """Remove and return the first record of a buffer, or nothing if it is incomplete."""
    size = HEADER_BYTES + int.from_bytes(buffer[3:HEADER_BYTES], "big")
    if len(buffer) < size:
        return b""
    record = bytes(buffer[:size])
    del buffer[:size]
    return record


@cache
def can_decrypt() -> bool:
    """Return whether the optional package `cryptography` is installed."""
    try:
        _cipher("AESGCM", bytes(16))
    except ImportError:
        return False
    return True


@cache
def _cipher_class(name: str) -> Any:
    """Import and return the named AEAD cipher class of the `cryptography` package."""
    return getattr(import_module("cryptography.hazmat.primitives.ciphers.aead"), name)


@lru_cache(256)
def _cipher(name: str, key: bytes) -> Any:
    """Return an AEAD cipher of the named class for a key."""
    return _cipher_class(name)(key)


@cache
def _invalid_tag() -> type[Exception]:
    """Return the exception class that `cryptography` raises when decryption fails."""
    return import_module("cryptography.exceptions").InvalidTag  # type: ignore[no-any-return]


def _expand_label(suite: Suite, secret: bytes, label: bytes, size: int) -> bytes:
    """Compute HKDF-Expand-Label without a context, for at most one block of output."""
    info = b"\0%c%ctls13 %b\0\1" % (size, len(label) + 6, label)
    return hmac.digest(secret, info, suite.digest)[:size]


def _key_block(suite: Suite, master_secret: bytes, randoms: bytes, size: int) -> bytes:
    """Compute the pseudo-random function of TLS 1.2 for the keys."""
    seed = chained = b"key expansion" + randoms
    block = b""
    while len(block) < size:
        chained = hmac.digest(master_secret, chained, suite.digest)
        block += hmac.digest(master_secret, chained + seed, suite.digest)
    return block


class Keys(NamedTuple):
    """The keys of one direction of a connection."""

    suite: Suite
    secret: bytes
    key: bytes
    iv: bytes

    @classmethod
    def derive(cls, suite: Suite, secret: bytes, randoms: bytes, of_server: bool) -> Keys:
        """Derive the keys from a secret. `randoms` are those of the server's and the client's hello."""
        size = suite.key_bytes
        if suite.is_tls_13:
            key = _expand_label(suite, secret, b"key", size)
            return cls(suite, secret, key, _expand_label(suite, secret, b"iv", _NONCE_BYTES))
        iv_size = _NONCE_BYTES - suite.has_explicit_nonce * _EXPLICIT_NONCE_BYTES
        block = _key_block(suite, secret, randoms, 2 * (size + iv_size))
        key = block[of_server * size :]
        iv = block[2 * size + of_server * iv_size :]
        return cls(suite, secret, key[:size], iv[:iv_size])

    def after(self, content_type: int, content: bytes) -> Keys:
        """Return the keys for the records that follow one, which differ after a KeyUpdate."""
        suite = self.suite
        if not (
            suite.is_tls_13 and content_type == HANDSHAKE and content[:1] == bytes([KEY_UPDATE])
        ):
            return self
        secret = _expand_label(suite, self.secret, b"traffic upd", suite.digest_bytes)
        return Keys.derive(suite, secret, b"", of_server=False)

    def _implicit_nonce(self, number: int) -> bytes:
        """Return a record's nonce: the initialization vector XOR its sequence number."""
        return (int.from_bytes(self.iv, "big") ^ number).to_bytes(_NONCE_BYTES, "big")

    def decrypt(self, record: bytes, number: int) -> tuple[int, bytes] | None:
        """Return the type and content of the record with a sequence number, or None for wrong keys."""
        suite = self.suite
        header = record[:HEADER_BYTES]
        body = record[HEADER_BYTES:]
        if suite.has_explicit_nonce:
            nonce = self.iv + body[:_EXPLICIT_NONCE_BYTES]
            body = body[_EXPLICIT_NONCE_BYTES:]
        else:
            nonce = self._implicit_nonce(number)
        if len(body) < TAG_BYTES:
            return None
        if not suite.is_tls_13:
            header = number.to_bytes(8, "big") + _header(record[0], len(body) - TAG_BYTES)
        try:
            content: bytes = _cipher(suite.cipher, self.key).decrypt(nonce, body, header)
        except _invalid_tag():
            return None
        if not suite.is_tls_13:
            return record[0], content
        content = content.rstrip(b"\0")  # the padding, which follows the real type
        return (content[-1], content[:-1]) if content else None

    def encrypt(self, content_type: int, content: bytes, number: int) -> bytes:
        """Return the record with a sequence number for content of at most `MAX_PLAINTEXT_BYTES`."""
        suite = self.suite
        cipher = _cipher(self.suite.cipher, self.key)
        if suite.is_tls_13:
            header = _header(APPLICATION_DATA, len(content) + 1 + TAG_BYTES)
            inner = content + bytes([content_type])
            return header + bytes(cipher.encrypt(self._implicit_nonce(number), inner, header))
        counter = number.to_bytes(8, "big")
        explicit = counter if suite.has_explicit_nonce else b""
        nonce = self.iv + explicit if explicit else self._implicit_nonce(number)
        sealed: bytes = cipher.encrypt(
            nonce, content, counter + _header(content_type, len(content))
        )
        return _header(content_type, len(explicit) + len(sealed)) + explicit + sealed


def _header(content_type: int, size: int) -> bytes:
    """Encode the five-byte header of a TLS record with this content type and size."""
    return b"%c\x03\x03%b" % (content_type, size.to_bytes(2, "big"))
