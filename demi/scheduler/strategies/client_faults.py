"""Notice the moments at which a client's connection can fail, and inject planned faults at them."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from enum import StrEnum
from typing import NamedTuple

from demi.core.connection_effects import CONNECTION_FAULT, FAULT_IS_OVER, Effect
from demi.core.events import Event, External, Kind
from demi.core.world import Step, World, due_of, now_of
from demi.faults import kinds
from demi.interpose.network.model import is_continuation
from demi.machine.lanes import LANE_BITS
from demi.machine.tcp import ACCEPTED, WITHOUT_DATA
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.wrappers import Wrapper

_UNDECODED = "chunk", "line"
_FIRST_WORD = re.compile(rb"[A-Za-z]{3,16}\b")
_NUMBERS = re.compile(r"\d+")


class Phase(StrEnum):
    """What a client is about to learn, or that it is about to learn nothing."""

    CONNECTING = "connecting"
    """The server has accepted its connection."""
    RESPONSE = "response"
    """The server has executed its request, and the response is the next to arrive."""
    WAITING = "waiting"
    """Time is about to pass while its request has no response."""
    IDLE = "idle"
    """Time is about to pass after a response."""


_WHEN = {
    Phase.CONNECTING: "while the client connects",
    Phase.RESPONSE: "after it has executed {}",
    Phase.WAITING: "while the client waits for the response to {}",
    Phase.IDLE: "while the client is idle after {}",
}


class Exchange(NamedTuple):
    """A kind of moment. `request` is the client's latest, without anything that varies between two."""

    client: str
    server: str
    phase: Phase
    request: str


class Moment(NamedTuple):
    """A moment of a run.

    Attributes:
        nth: How many of its kind have come since the last fault ended, or else since the start.
        seconds: Its virtual time.
        timeout: The seconds until the client's next timer, or 0 if it has none.
    """

    exchange: Exchange
    nth: int
    seconds: float
    timeout: float


class ClientFault(NamedTuple):
    """An effect at the `nth` moment of a kind. Without a kind, all count at which something arrives."""

    effect: Effect
    exchange: Exchange | None
    nth: int = 0
    seconds: float = 0.0

    def describe(self) -> str:
        """Say in a sentence what happens, and when."""
        if self.exchange is None:
            return self.effect.describe("the server", f"{self.seconds:g}")
        _, server, phase, request = self.exchange
        when = _WHEN[phase].format(request or "its greeting")
        return f"{self.effect.describe(server, f'{self.seconds:g}')}, {when}"


class FaultFollower(Wrapper):
    """Lets another strategy choose, and injects each fault after the one before it has ended.

    Attributes:
        moments: Those since the last fault has ended, or else since the start.
        injected: How many of the faults have begun.
    """

    def __init__(
        self,
        inner: Strategy,
        clients: Collection[str],
        servers: Collection[str],
        faults: Sequence[ClientFault] = (),
        is_ready: Callable[[], bool] | None = None,
    ) -> None:
        """Follow the exchanges between these nodes. Moments count only once `is_ready` has held."""
        super().__init__(inner)
        self._is_ready = is_ready
        self.offers = True
        self._client_names = clients
        self._server_names = servers
        self._faults = faults
        self.moments: list[Moment] = []
        self.injected = 0
        self._counts = Counter[Exchange | None]()
        self._numbers = Counter[str]()
        self._requests: dict[tuple[int, int, int], str] = {}
        """The latest request by client, server and the lane of its response."""
        self._latest: dict[tuple[int, int], tuple[Phase, str]] = {}
        """For each client and server that have talked since time last passed, how that has ended."""
        self._clocks: dict[int, Event] = {}
        self._next: list[External] = []
        self._repairs: list[External] = []
        self._is_in_force = False

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._clients = {world.names.index(name) for name in self._client_names}
        self._servers = {world.names.index(name) for name in self._server_names}
        self._note_timers(boot)
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        event = self._inner.choose(enabled, last)
        if last is not None:
            self._note_timers(last)
            self._is_in_force = self._is_in_force and FAULT_IS_OVER not in last.log
        if event is None and self._is_in_force:  # The run is over, or its end would be armed.
            return None
        if not (self._next or self._is_in_force):
            self._next = self._repairs
            self._repairs = []
        if not self._next and event is not None:
            for exchange, lane in self._exchanges_before(event):
                if not (self._is_in_force or self._next):
                    self._meet(exchange, lane)
        while self._next:
            if (offered := self._offer(self._next.pop(0))) is not None:
                return offered
        return event

    def _note_timers(self, step: Step) -> None:
        for timer in (step.event, *step.cancelled):
            if self._clocks.get(timer[1]) == timer:
                del self._clocks[timer[1]]
        self._clocks.update((timer[1], timer) for timer in step.armed if not is_continuation(timer))

    def _exchanges_before(self, event: Event) -> list[tuple[Exchange, int]]:
        """Return the moments just before an event, each with the lane that it concerns, or 0 for all."""
        kind, node, peer, number = event
        names = self._world.names
        lane = number >> LANE_BITS
        if kind == Kind.TIMER and not is_continuation(event):
            latest = self._latest
            self._latest = {}
            return [
                (Exchange(names[client], names[server], *state), 0)
                for (client, server), state in latest.items()
            ]
        if kind != Kind.DELIVER:
            return []
        label = self._world.label(event)
        if peer in self._clients and node in self._servers and label not in WITHOUT_DATA:
            request = self._requests[peer, node, lane + 1] = self._name_request(event, label)
            self._latest[peer, node] = Phase.WAITING, request
        elif node in self._clients and peer in self._servers:
            if label == ACCEPTED:
                return [(Exchange(names[node], names[peer], Phase.CONNECTING, ""), lane)]
            if label not in WITHOUT_DATA:
                request = self._requests.get((node, peer, lane), "")
                self._latest[node, peer] = Phase.IDLE, request
                return [(Exchange(names[node], names[peer], Phase.RESPONSE, request), lane)]
        return []

    def _name_request(self, event: Event, label: str) -> str:
        """Return the label of a request, or its first word if its protocol is not decoded."""
        fingerprint = self._world.fingerprint(event) if label in _UNDECODED else None
        word = _FIRST_WORD.match(fingerprint[1]) if isinstance(fingerprint, tuple) else None
        return word[0].decode() if word else _NUMBERS.sub("", label)

    def _meet(self, exchange: Exchange, lane: int) -> None:
        """Note a moment, and plan the events of the next fault if that is due at it."""
        if self._is_ready is not None and not self._is_ready():
            return
        self._is_ready = None
        world = self._world
        now = now_of(self._world)
        clock = self._clocks.get(world.names.index(exchange.client))
        timeout = max(0.0, due_of(world, clock) - now) if clock else 0.0
        self.moments.append(Moment(exchange, self._counts[exchange], now, timeout))
        kinds = [exchange, None] if lane else [exchange]
        fault = next(iter(self._faults[self.injected :]), None)
        if (
            fault and fault.exchange is None
        ):  # It belongs to the connections of the fault before it.
            first = self._faults[0].exchange
            kinds = kinds if first is None or first[:2] == exchange[:2] else [exchange]
        if fault and fault.exchange in kinds and self._counts[fault.exchange] == fault.nth:
            self._plan(fault, exchange, lane)
        else:
            self._counts.update(kinds)

    def _plan(self, fault: ClientFault, exchange: Exchange, lane: int) -> None:
        self.injected += 1
        self.moments.clear()
        self._counts.clear()
        self._is_in_force = fault.seconds > 0
        arguments: dict[str, object] = {"effect": fault.effect.value, "server": exchange.server}
        if lane and not fault.effect.stops_server and fault.effect is not Effect.SILENCE:
            arguments["lane"] = lane
        if fault.seconds:
            arguments["seconds"] = fault.seconds
        group = f"{CONNECTION_FAULT}#{self.injected}"
        begin = kinds.CONNECTION_FAULT.at(exchange.client, args=arguments, group=group)
        self._next = [begin]
        if fault.effect.stops_server:
            self._next.append(kinds.CRASH.at(exchange.server, group=group))
            self._repairs = [kinds.RESTART.at(exchange.server, group=group)]

    def _offer(self, external: External) -> Event | None:
        """Return the event of a fault or repair, or None if it is impossible now."""
        (event,) = self._world.offer([replace(external, nth=self._numbers[external.stem] + 1)])
        if not self._world.allowed(event):
            self._world.withdraw(event)
            return None
        self._numbers[external.stem] += 1
        return event
