"""Check a register or a text without any search, if each value tells which writes have made it.

That is so if no value is written twice. A write begins a *chain* of versions, which each compare-and-set or
append continues. Any linearization keeps the operations of a chain together and in that order, so a chain
has one zone, as a single value has in `zones.py`. An append that nobody has read counts as a write: no read
can follow either of them before the next write.

The returns are taken in order, so the first contradiction ends the shortest failing prefix.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, NamedTuple

from demi.history.models import KeyValue, Register
from demi.history.operations import Operation, brief, list_by_return
from demi.history.zones import Zones

_START = -1  # the position of the initial value, before all events


class Contradiction(NamedTuple):
    """The first operation whose return no order explains, and the reason."""

    operation: Operation
    reason: str


@dataclass(eq=False, slots=True)
class _Version:
    """What one write has made. It is in a chain from the moment when it must have taken effect."""

    f: str
    argument: Any
    call: int
    deadline: int = _START
    """The position by which it has taken effect."""
    chain: _Chain | None = None
    previous: _Version | None = None
    following: _Version | None = None


@dataclass(eq=False, slots=True)
class _Chain:
    first: _Version
    last: _Version
    last_call: int
    """The latest invocation among its writes and their reads."""


class _RuledOut(Exception):
    """No order explains the operation that has just returned. The argument says why."""


class Versions:
    """The versions of one key. `operations` must not contain any that have failed."""

    def __init__(self, model: Register | KeyValue, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self._is_text = isinstance(model, KeyValue)
        writes = [operation for operation in operations if operation.f not in model.pure]
        self._initial = _Version("write", self._normalize(model.initial), _START)
        self._initial.chain = _Chain(self._initial, self._initial, _START)
        self._written: dict[Hashable, _Version] = {self._initial.argument: self._initial}
        for write in writes:
            self._written[self._value_of(write)] = _Version(write.f, write.argument, write.call)
        self._has_appends = any(write.f == "append" for write in writes)
        self._is_unique = len(self._written) == len(writes) + 1 and all(
            write.f != "delete" for write in writes
        )
        self._lengths: list[int] = []
        self._zones = Zones(self._initial.chain)
        self._texts: dict[_Chain, tuple[str, _Version]] = {}  # the longest read of each chain
        self._read: dict[Hashable, _Version] = {}

    def can_decide(self) -> bool:
        """Return whether each value tells its writes. Appended texts must split in only one way."""
        if not self._is_unique or not self._has_appends:
            return self._is_unique
        values = [*self._written]
        if self._initial.argument is None:
            values.remove(None)
        texts = sorted(value for value in values if isinstance(value, str))
        self._lengths = sorted({len(text) for text in texts})
        is_ambiguous = any(longer.startswith(text) for text, longer in pairwise(texts))
        return len(texts) == len(values) and not is_ambiguous

    def find_contradiction(self) -> Contradiction | None:
        """Return None if the history is linearizable. `can_decide` must have returned True."""
        for now, operation in list_by_return(self._operations):
            try:
                if operation.f in ("read", "get"):
                    self._note_read(operation, now)
                else:
                    self._note_write(self._written[self._value_of(operation)], now)
            except _RuledOut as reason:
                return Contradiction(operation, str(reason))
        return None

    def _normalize(self, value: Hashable) -> Hashable:
        return None if self._is_text and value == "" else value

    def _value_of(self, write: Operation) -> Hashable:
        if write.f != "cas":
            return self._normalize(write.argument)
        pair: tuple[Hashable, Hashable] = write.argument
        _, new = pair
        return new

    def _find_write(self, value: Hashable, now: int) -> _Version:
        version = self._written.get(value)
        if version is None or version.call > now:
            if value is None:
                raise _RuledOut("the key has a value from the start")
            raise _RuledOut(f"no client has written {brief(value)}")
        return version

    def _note_write(self, version: _Version, now: int) -> _Chain:
        """Note that a write has taken effect by now, as have those that a compare-and-set builds on."""
        swaps: dict[_Version, None] = {}
        while version.chain is None and version.f == "cas":
            if version in swaps:
                raise _RuledOut(f"no client has written {brief(version.argument[0])}")
            swaps[version] = None
            version = self._find_write(version.argument[0], now)
        chain = version.chain
        if chain is None:
            chain = _Chain(version, version, version.call)
            version.chain = chain
            version.deadline = now
        elif not swaps:
            return chain
        for swap in reversed(swaps):
            self._extend(chain, version, swap, now)
            version = swap
        self._note_zone(chain, now)
        return chain

    def _note_read(self, read: Operation, now: int) -> None:
        value = self._normalize(read.result)
        if self._has_appends and value is not None:
            version = self._read.get(value) or self._follow_text(value, now)
        else:
            version = self._find_write(value, now)
        chain = version.chain or self._note_write(version, now)
        while version.following is not None and version.following.deadline < read.call:
            version = version.following
            if version.following is None or version.following.deadline > read.call:
                raise self._rule_out(version)
        chain.last_call = max(chain.last_call, read.call)
        self._note_zone(chain, now)

    def _follow_text(self, text: Hashable, now: int) -> _Version:
        """Return the version that a text shows, after linking the appends of which it consists."""
        if not isinstance(text, str):
            raise _RuledOut(f"no client has written {brief(text)}")
        version = self._find_piece(text, 0, now)
        if version.f != "append":
            chain = version.chain or self._note_write(version, now)
            offset = len(version.argument)
        elif self._initial.argument is None and self._initial.chain is not None:
            version = self._initial
            chain = self._initial.chain
            offset = 0
        else:
            raise self._rule_out(self._initial)
        longest, newest = self._texts.get(chain, ("", version))
        # Splitting each read from its start would take quadratic time.
        if longest and (text.startswith(longest) or longest.startswith(text)):
            version = newest
            offset = len(longest)
            while offset > len(text) and version.previous is not None:
                offset -= len(version.argument)
                version = version.previous
        while offset < len(text):
            piece = self._find_piece(text, offset, now)
            if piece.previous is not version:
                self._link_append(chain, version, piece, now)
            version = piece
            offset += len(piece.argument)
        if len(text) > len(longest):
            self._texts[chain] = (text, version)
        self._read[text] = version
        return version

    def _find_piece(self, text: str, offset: int, now: int) -> _Version:
        for length in self._lengths:
            piece = text[offset : offset + length]
            if piece in self._written:
                return self._find_write(piece, now)
        raise _RuledOut(f"no client has written {brief(text[offset:])}")

    def _link_append(self, chain: _Chain, previous: _Version, append: _Version, now: int) -> None:
        if append.f != "append":
            raise _RuledOut(f"no client has appended {brief(append.argument)}")
        if append.previous is not None:
            raise _RuledOut(f"{brief(append.argument)} has been read at another place")
        if append.chain is not None:  # It has counted as a write so far.
            self._zones.remove(append.chain)
        self._extend(chain, previous, append, now if append.chain is None else append.deadline)

    def _extend(self, chain: _Chain, previous: _Version, version: _Version, deadline: int) -> None:
        """Put a version after `previous`, which must be the end of its chain."""
        if previous is not chain.last:
            raise self._rule_out(chain.last)
        if deadline < chain.last_call:
            raise _RuledOut(
                f"the append of {brief(version.argument)} ended before the value was"
                f" {self._describe(previous)}"
            )
        previous.following = version
        version.previous = previous
        version.chain = chain
        version.deadline = deadline
        chain.last = version
        chain.last_call = max(chain.last_call, version.call)
        earlier: _Version | None = previous
        while earlier is not None and earlier.deadline > deadline:
            earlier.deadline = deadline
            earlier = earlier.previous

    def _note_zone(self, chain: _Chain, now: int) -> None:
        other = self._zones.add(chain, chain.last_call + 1, now + 1, chain.first.deadline + 1)
        if other is not None:
            assert isinstance(other.value, _Chain)
            raise self._rule_out(other.value.last)

    def _rule_out(self, current: _Version) -> _RuledOut:
        if current.f == "append" and current.previous is None:
            return _RuledOut(f"before it {brief(current.argument)} is appended")
        return _RuledOut(f"before it the value is {self._describe(current)}")

    def _describe(self, version: _Version) -> str:
        if version.f == "cas":
            return brief(version.argument[1])
        pieces = [version.argument]
        while version.f == "append" and version.previous is not None:
            version = version.previous
            pieces.append(version.argument)
        if len(pieces) == 1:
            return brief(version.argument)
        return brief("".join(piece for piece in reversed(pieces) if piece is not None))
