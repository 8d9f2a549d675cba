"""Run the timers with which Linux gives up a connection whose peer does not answer.

A connection is *silent* while a partition drops either of its directions, since each direction carries the
acknowledgements of the other, and while its peer has no power. It is *half-open* once its peer has
forgotten it without a word. On any other connection the timers would change nothing, so none are armed.

Sources: tcp(7), and `tcp_write_timeout` and `tcp_keepalive_timer` in `net/ipv4/tcp_timer.c`.
`tests/interpose/processes/test_silent_links.py` compares the outcomes with those of the real kernel.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from demi.interpose.network.ports import Ports
from demi.interpose.network.streams import StreamSocket, WirePacket
from demi.interpose.processes.kernel.node import Delay, ProcessNode
from demi.interpose.processes.syscalls.sockets import Socket
from demi.machine.lanes import Lane
from demi.machine.tcp import CONNECT, DATA, FIN, FIN_WAIT, RESET, SYN_SENT

_SECOND = 10**9
_MILLISECOND = 10**6
_KEEPALIVE = 1, 9
_KEEPIDLE = (6, 4)
_KEEPINTVL = (6, 5)
_KEEPCNT = (6, 6)
_SYNCNT = (6, 7)
_USER_TIMEOUT = (6, 18)
_DEFAULTS = {_KEEPINTVL: 75, _KEEPCNT: 9, _SYNCNT: 6}
"""Linux's default idle time of two hours outlasts any run, so only a socket that sets one is probed."""
RETRANSMISSION_LIMIT = 924_600 * _MILLISECOND
"""How long Linux retransmits with the default `tcp_retries2` of 15."""


@dataclass(slots=True)
class _Wait:
    """What is known of a socket that hears nothing from its peer. Times are in nanoseconds."""

    since: int
    unacknowledged_since: int | None = None
    is_half_open: bool = False
    reachable_since: int | None = None
    """From when on a packet of a half-open socket gets a reset in reply."""


class TcpTimers:
    """The TCP timers of all nodes during one run."""

    def __init__(self, ports: Ports) -> None:
        self._ports = ports
        self._waits: dict[StreamSocket, _Wait] = {}
        self._alarms: dict[int, Delay] = {}
        self.arrivals: dict[Lane, int] = {}
        """When each lane has last delivered a message. The world keeps this up to date."""

    @property
    def is_needed(self) -> bool:
        """Whether any connection may be silent or half-open."""
        return bool(self._waits or self._ports.net.held or self._ports.powered_off)

    def forget(self, end: StreamSocket) -> None:
        """Note that a socket is about to vanish without telling its peer, which is then half-open."""
        peer = end.out.end
        if peer is None or peer.lost:
            return
        wait = self._wait_of(peer)
        wait.is_half_open = True
        self._note_unacknowledged(peer, wait)

    def has_half_open(self, host: ProcessNode) -> bool:
        """Return whether a node has a connection that its peer has forgotten."""
        waits = self._waits.items()
        return any(wait.is_half_open and end.host is host and not end.lost for end, wait in waits)

    def update(self, host: ProcessNode) -> None:
        """Set a node's alarm to the time at which the first of its connections ends."""
        for end in [end for end in self._waits if end.lost]:
            self._drop_wait(end)
        deadlines = [self._deadline(opened, end) for opened, end in _connections_of(host)]
        due = min((deadline for deadline in deadlines if deadline is not None), default=None)
        alarm = self._alarms.get(host.index)
        if alarm in host.alarms:
            host.alarms.remove(alarm)
        if due is not None:
            alarm = Delay(max(due, host.time.now), partial(self._expire, host))
            self._alarms[host.index] = alarm
            host.alarms.append(alarm)

    def _wait_of(self, end: StreamSocket) -> _Wait:
        return self._waits.setdefault(end, _Wait(end.host.time.now))

    def _drop_wait(self, end: StreamSocket) -> None:
        """Stop watching a closed socket. A connection request that it has given up is not sent again."""
        del self._waits[end]
        net = self._ports.net
        if end.out.holds and any(net.peek(event).op == CONNECT for event in net.on(end.out)):
            net.clear(end.out)

    def _is_silent(self, end: StreamSocket) -> bool:
        own = end.out.src
        peer = end.out.dst
        is_dropped = not self._ports.net.held.isdisjoint([(own, peer), (peer, own)])
        return is_dropped or peer in self._ports.powered_off

    def _note_unacknowledged(self, end: StreamSocket, wait: _Wait) -> None:
        net = self._ports.net
        has_sent = any(net.peek(event).op in (DATA, FIN) for event in net.on(end.out))
        if wait.unacknowledged_since is None and (has_sent or end.state == SYN_SENT):
            wait.unacknowledged_since = end.host.time.now

    def _deadline(self, opened: Socket, end: StreamSocket) -> int | None:
        """Bring a socket's wait up to date, and return when its connection ends, if ever."""
        if self._is_silent(end):
            wait = self._wait_of(end)
            wait.reachable_since = None
            self._note_unacknowledged(end, wait)
            return self._timeout(opened, end, wait)
        if end not in self._waits or not self._waits[end].is_half_open:
            self._waits.pop(end, None)
            return None
        wait = self._waits[end]
        if wait.reachable_since is None:
            wait.reachable_since = end.host.time.now
        if wait.unacknowledged_since is not None or end.state == FIN_WAIT:
            return wait.reachable_since
        probe = self._first_lost_probe(opened, end, wait)
        interval = _option(opened, _KEEPINTVL) * _SECOND
        return probe and _round_up(wait.reachable_since, probe, interval)

    def _timeout(self, opened: Socket, end: StreamSocket, wait: _Wait) -> int | None:
        """Return when Linux gives up a silent connection."""
        user_timeout = _option(opened, _USER_TIMEOUT) * _MILLISECOND
        if wait.unacknowledged_since is not None:
            limit = user_timeout or RETRANSMISSION_LIMIT
            if end.state == SYN_SENT:  # The pause doubles from one second on.
                limit = min(limit, (2 ** (_option(opened, _SYNCNT) + 1) - 1) * _SECOND)
            return wait.unacknowledged_since + limit
        probe = self._first_lost_probe(opened, end, wait)
        if probe is None:
            return None
        interval = _option(opened, _KEEPINTVL) * _SECOND
        if not user_timeout:
            return probe + _option(opened, _KEEPCNT) * interval
        last_answer = probe - _option(opened, _KEEPIDLE) * _SECOND
        return _round_up(last_answer + user_timeout, probe + interval, interval)

    def _first_lost_probe(self, opened: Socket, end: StreamSocket, wait: _Wait) -> int | None:
        """Return when a socket sends its first keepalive probe after the wait has begun, if it sends any."""
        idle = _option(opened, _KEEPIDLE) * _SECOND
        if not (idle and _option(opened, _KEEPALIVE)):
            return None
        last_heard = max(self.arrivals.get(end.inn, 0), self.arrivals.get(end.out, 0))
        return _round_up(wait.since, last_heard + idle, idle)

    def _expire(self, host: ProcessNode) -> None:
        """End the connections of a node whose time is up."""
        net = self._ports.net
        for opened, end in [*_connections_of(host)]:
            deadline = self._deadline(opened, end)
            if deadline is None or deadline > host.time.now:
                continue
            wait = self._waits.pop(end)
            if not self._is_silent(end):
                net.push(end.inn, WirePacket(RESET, RESET))
                continue
            net.clear(end.out)
            self.forget(end)
            end.unanswered()
            end.time_out()
            end.wakes()
            # Only keepalive ends with a reset, which arrives if just the other direction is dropped.
            if wait.unacknowledged_since is None and not end.out.holds:
                end.push(WirePacket(RESET, RESET))


def _connections_of(host: ProcessNode) -> Iterator[tuple[Socket, StreamSocket]]:
    """Yield each open connection to another node, with the description that has its options."""
    for opened in dict.fromkeys(one for each in host.processes for one in each.files.values()):
        end = opened.pollable if isinstance(opened, Socket) else None
        if isinstance(end, StreamSocket) and end.joined and not end.lost:
            assert isinstance(opened, Socket)
            yield opened, end


def _option(opened: Socket, key: tuple[int, int]) -> int:
    return int.from_bytes(opened.options.get(key, b"")[:4], "little") or _DEFAULTS.get(key, 0)


def _round_up(moment: int, first: int, period: int) -> int:
    """Return the earliest of `first`, `first + period` and so on that is not before a moment."""
    return first + max(0, -((first - moment) // period)) * period
