"""Find the secret of a TLS connection in the memory of the processes at its ends.

Both ends keep it as long as the connection lasts, and both are stopped whenever demi looks. So demi tries the
byte strings in their memory that look random until one decrypts a record. This needs neither a key log nor
knowledge of the TLS library. The caches here change only the order of the attempts, never their result.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from demi.interpose.framing.tls import can_decrypt
from demi.interpose.network.tls import SecretQuery
from demi.interpose.notices import Notices
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.kernel.resident_memory import resident_memory

CALLS_PER_SEARCH = 1000
"""A search costs about as much as so many system calls."""
MAX_FAILED_SEARCHES = 6
"""In one run, between two nodes. A library that discards its secrets would cost a scan per connection."""
_NEAR_BYTES = 2048
_CHUNK_BYTES = 1 << 15
_WORD_BYTES = 8
_MAX_CACHE_ENTRIES = 50_000
_HIGH_BITS = bytes(byte >> 7 for byte in range(256))
_MAX_REMEMBERED_CANDIDATES = 1_000_000

_first_tried: dict[bytes, int] = {}
"""The candidates of all searches so far, each with its position in the order of their first trial."""
_secrets_by_record: dict[bytes, bytes] = {}
_candidates_by_chunk: dict[tuple[int, int], list[bytes]] = {}


class SecretFinder:
    """Finds the secrets of TLS connections by searching the memory of the processes at both ends, so that
    demi can decrypt their messages.
    """

    def __init__(self, nodes: Sequence[ProcessNode], notices: Notices) -> None:
        self._nodes = nodes
        self._notices = notices
        self.searches = 0
        """How many secrets were asked for, whether or not a cache had them."""
        self._failures = Counter[tuple[int, int]]()

    def find(self, client: int, server: int, query: SecretQuery) -> bytes | None:
        """Return the secret of a connection between two nodes, or None if it cannot be found."""
        if not can_decrypt():
            self._notices.add("to see the messages inside TLS: pip install 'demi-debugger[tls]'")
            return None
        if self._failures[client, server] >= MAX_FAILED_SEARCHES:
            return None
        self.searches += 1
        ends = [self._nodes[client], self._nodes[server]]
        # A server often starts a process for each connection, so the newest ones come first.
        processes = [process for node in ends for process in reversed(node.processes)]
        secret = _secrets_by_record.get(query.record[-32:])
        secret = secret or next(filter(query.fits, _candidates(processes, query)), None)
        if secret is None:
            self._failures[client, server] += 1
            return None
        self._failures[client, server] = 0
        if len(_secrets_by_record) > _MAX_CACHE_ENTRIES:
            _secrets_by_record.clear()
        _secrets_by_record[query.record[-32:]] = secret
        return secret


def _candidates(processes: Sequence[Process], query: SecretQuery) -> Iterator[bytes]:
    """Yield the possible secrets in the memory of some processes, the likeliest ones first."""
    if len(_candidates_by_chunk) > _MAX_CACHE_ENTRIES:
        _candidates_by_chunk.clear()
    if len(_first_tried) > _MAX_REMEMBERED_CANDIDATES:
        _first_tried.clear()
    # A secret is as young as its connection, so strings that earlier searches have tried come last.
    known_before = len(_first_tried)
    older = set[bytes]()
    parts: list[bytes] = []
    for process in processes:
        for part in (data for _, data in resident_memory(process)):
            parts.append(part)
            yield from _near_client_random(part, query)
    for candidates in _candidates_by_chunks(parts, query.size):
        for candidate in candidates:
            if candidate not in _first_tried:
                _first_tried[candidate] = len(_first_tried)
                yield candidate
            elif _first_tried[candidate] < known_before:
                older.add(candidate)
    yield from sorted(older, key=_first_tried.__getitem__, reverse=True)


def _near_client_random(memory: bytes, query: SecretQuery) -> Iterator[bytes]:
    """Yield the candidates around the client's random, where OpenSSL keeps the secrets of TLS 1.3."""
    for found in re.finditer(re.escape(query.client_random), memory):
        start = max(0, found.start() - _NEAR_BYTES) // _WORD_BYTES * _WORD_BYTES
        for shift in (0, _WORD_BYTES // 2):
            yield from _random_strings(
                memory[start + shift : found.end() + _NEAR_BYTES], query.size
            )


def _candidates_by_chunks(parts: Sequence[bytes], size: int) -> Iterator[list[bytes]]:
    """Yield the random-looking strings of each chunk of memory, those of changed chunks first."""
    unchanged = []
    for part in parts:  # A new secret is usually in memory that has changed since the last search.
        for start in range(0, len(part), _CHUNK_BYTES):
            chunk = part[start : start + _CHUNK_BYTES + size]
            key = hash(chunk), size
            if key in _candidates_by_chunk:
                unchanged.append(_candidates_by_chunk[key])
            else:
                _candidates_by_chunk[key] = _random_strings(chunk, size)
                yield _candidates_by_chunk[key]
    yield from unchanged


def _random_strings(memory: bytes, size: int) -> list[bytes]:
    """Return the strings of a size that begin at a multiple of 8 and look random."""
    # Pointers and small numbers end in two zero bytes, which a random word hardly ever does.
    words = len(memory) // _WORD_BYTES
    ends = [int.from_bytes(memory[byte::_WORD_BYTES][:words], "little") for byte in (6, 7)]
    is_dense = (ends[0] | ends[1]).to_bytes(words, "little")
    found = []
    for run in re.finditer(rb"[^\0]{%d,}" % (size // _WORD_BYTES), is_dense):
        dense = memory[run.start() * _WORD_BYTES : run.end() * _WORD_BYTES]
        high_bits = b"" if dense.isascii() else dense.translate(_HIGH_BITS)
        for start in range(0, len(high_bits) - size + 1, _WORD_BYTES):
            if size // 8 < high_bits.count(1, start, start + size) < size - size // 8:
                candidate = dense[start : start + size]
                if len(set(candidate)) > size * 2 // 3:
                    found.append(candidate)
    return found
