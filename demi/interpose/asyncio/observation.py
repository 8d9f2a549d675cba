"""Read a world of asyncio services: the labels and contents of events, and digests of its state.

Coroutines cannot be digested. A host's digest therefore covers what determines its state: everything
that it has received and sent, its random stream, its files, and what the target observes of it.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import marshal
from collections.abc import Sequence
from functools import lru_cache
from operator import is_
from typing import Any
from zlib import crc32

from demi.core.calls import CallTree
from demi.core.events import Event
from demi.core.invariant import NodeView
from demi.interpose.asyncio.host import CachedDigest, Host, HostClock
from demi.interpose.asyncio.lost_errors import failed_futures
from demi.interpose.asyncio.timers import TIMER, Timers
from demi.interpose.framing import http1
from demi.interpose.framing.base import text_of
from demi.interpose.network.datagrams import DATAGRAM
from demi.interpose.network.lifecycle import Lifecycle
from demi.interpose.network.streams import OUTCOME, WirePacket
from demi.interpose.node_view import CachingView
from demi.interpose.payload import Freezer, to_json
from demi.machine.disk import Disk
from demi.machine.lanes import DELIVER, LaneNet
from demi.machine.tcp import DATA

# the limits of the cache of decoded messages
_MAX_CACHED = 4096
_MAX_CACHED_BYTES = 2048


class ServicesView(CachingView):
    """The view of asyncio services, which also knows their calls and delayed messages.

    `asked` holds the nodes that an invariant has asked for while they had no state to show.
    """

    __slots__ = ("_calls", "_net", "_timers", "asked")

    def __init__(self, calls: CallTree, net: LaneNet, timers: Timers, *args: Any) -> None:
        super().__init__(*args)
        self._calls = calls
        self._net = net
        self._timers = timers
        self.asked: set[str] = set()

    def __getitem__(self, name: str) -> NodeView:
        """Return a node by name, and remember if it had no state to show."""
        node = super().__getitem__(name)
        if not node:
            self.asked.add(name)
        return node

    @property
    def calls(self) -> CallTree:
        """The calls between services so far."""
        return self._calls.now()

    def starts(self, node: int) -> None:
        """Mark a node as starting, so that invariants see no state for it until it is quiescent."""
        self._cache[node] = None

    def quiescent(self) -> bool:
        """Return whether nothing can happen, counting delayed messages and timers beyond the time limit."""
        return super().quiescent() and not (self._net.delayed or self._timers.cut_off())


def decode_message(packet: WirePacket) -> Any:
    """Return the content of a message as JSON data or text. The caller may modify it."""
    read = packet.read
    data = packet.data
    if read is None:
        return text_of(data, exact=True)
    if read is http1.read and len(data) <= _MAX_CACHED_BYTES:
        return marshal.loads(_decode_http(data))
    return to_json(read(data))


@lru_cache(maxsize=_MAX_CACHED)
def _decode_http(data: bytes) -> bytes:
    """Decode an HTTP message. The result is cached, since a search sees the same ones repeatedly."""
    return marshal.dumps(to_json(http1.read(data)))


class Reading(Lifecycle):
    """The mixin of `AsyncioWorld` with its read-only queries: the view for invariants, event labels,
    message contents and state digests.
    """

    names: Sequence[str]
    hosts: list[Host | None]
    clocks: list[HostClock]
    net: LaneNet
    paused: set[int]
    timers: Timers
    _disks: list[Disk]
    _last: tuple[Event, WirePacket] | None
    _view: ServicesView
    _freezer: Freezer
    _contents: dict[Event, tuple[str, str]]

    def observe(self) -> ServicesView:
        """Return the view of the services that invariants read."""
        return self._view

    def packet(self, event: Event) -> WirePacket:
        """Return a message that is in flight or has just arrived."""
        packet = self.net.flight.get(event)
        if packet is None:  # it has just arrived
            if self._last is None or self._last[0] != event:
                raise KeyError(event)
            packet = self._last[1]
        return packet

    def label(self, event: Event) -> str:
        """Return an event's short name: its message label, timer name or input label."""
        packet: WirePacket | None = self.net.flight.get(event)
        if packet is not None:
            return packet.label
        kind = event[0]
        if kind == DELIVER:
            return self.packet(event).label
        return self.timers.names[event[2]] if kind == TIMER else self.external(event).label

    def fingerprint(self, event: Event) -> object:
        """Return a pending message's label and normalized content, or None for other events."""
        if event[0] != DELIVER:
            return None
        known = self._contents.get(event)
        if known is None:  # cached, since both matching and recording need it
            packet = self.packet(event)
            known = self._contents[event] = packet.label, content(packet)
        return known

    def payload(self, event: Event) -> Any:
        """Return the JSON form of an event's message or arguments, with the id of its call."""
        if event[0] == DELIVER:
            packet = self.net.flight.get(event) or self.packet(event)
            if packet.op not in (DATA, OUTCOME, DATAGRAM):
                return {"port": packet.args.port} if packet.op == "connect" else None
            shown = decode_message(packet)
            if not packet.call:
                return shown
            return {"call": packet.call, **(shown if isinstance(shown, dict) else {"data": shown})}
        return None if event[0] == TIMER else self.external(event).args

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Return the messages in flight from `src` to `dst`, oldest first."""
        return self.net.channel(dst, src)

    def channels(self) -> Sequence[tuple[int, int]]:
        """Return (receiver, sender) of every channel with a message in flight."""
        return self.net.channels()

    def unseen_errors(self) -> list[str]:
        """Describe the tasks that failed and were never awaited, as asyncio does at exit."""
        hosts = [host for host in self.hosts if host is not None]
        failed = [future for host in hosts for future in failed_futures(host)]
        ended = [task for task in failed if isinstance(task, asyncio.Task)]
        # `task.exception()` would mark the error as seen.
        errors = [task._exception for task in ended]
        return [f"a task ended with {type(e).__name__}: {e}; nothing awaits it" for e in errors]

    def node_digest(self, node: int) -> str:
        """Return a short hash of one host's state and message history."""
        host = self.hosts[node]
        if host is None:
            return f"{crc32(self._node_text(node).encode()):08x}"
        found = crc32(self._encode_host(host), crc32(str(host.digest).encode()))
        if host.turns is not None:
            found = crc32(host.turns.text().encode(), found)
        return f"{found:08x}"

    def _node_text(self, node: int) -> str:
        """Return the text that represents one host in the world's digest."""
        host = self.hosts[node]
        disk = self._disks[node]
        if host is None:
            return f"down|{disk.text() if disk.files else ''}"
        turns = "" if host.turns is None else host.turns.text()
        return f"{host.digest}{turns}{self._encode_host(host).decode()}"

    def _encode_host(self, host: Host) -> bytes:
        """Encode the state of a host apart from its messages. Most steps leave it unchanged."""
        random = host.random.state
        disk = host.disk
        skew = (host.skew, host.ahead, host.least) if host.ahead else host.skew
        seen = self._view.state(host.index)
        known = host.rest
        if (
            known is not None
            and known.random == random
            and known.skew == skew
            and not disk.files
            and (seen is known.seen or _has_same_items(seen, known.seen))
        ):
            return known.text
        files = disk.text() if disk.files else ""
        text = f"|{random}|{skew}|{to_json(seen)!r}|{files}".encode()
        kept = not files and self._freezer.immutable(seen)
        host.rest = CachedDigest(random, skew, seen, text) if kept else None
        return text

    @property
    def hidden_state(self) -> str:
        """What `digest` leaves out."""
        return "the variables of its tasks"

    def digest(self) -> bytes:
        """Return a digest of the hosts, messages in flight, timers and faults."""
        flight = [
            (dst, src, [self.fingerprint(event) for event in self.in_flight(dst, src)])
            for dst, src in self.channels()
        ]
        whole = [
            [self._node_text(node) for node in range(len(self.names))],
            flight,
            self.timers.waiting(self.clocks),
            sorted(self.net.cut),
            sorted(self.net.held),
            self._outside.waiting(),
            *([sorted(self.paused)] if self.paused else []),
            *self.net.ages(),
        ]
        return hashlib.blake2b(repr(whole).encode(), digest_size=16).digest()


def _has_same_items(first: Any, other: Any) -> bool:
    """Return whether two immutable tuples consist of the same objects."""
    kind = type(first)
    alike = kind is type(other) and issubclass(kind, tuple) and len(first) == len(other)
    return alike and all(map(is_, first, other, strict=False))


def content(packet: WirePacket) -> str:
    """Return the content of a message as text that is equal in equivalent runs."""
    if packet.read is None:
        return packet.data.hex()
    return json.dumps(decode_message(packet), sort_keys=True)
