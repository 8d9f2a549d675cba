"""SCL's proxy, which stands between one controller and the switch agents.

It logs the port changes that agents report, and presents them to the controller as switch messages. It
forwards the controller's table changes to the agents. Every 5 seconds, it queries the agents and
repairs their tables. The controller sees every switch ever reported, so it needs no modification.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from demi.targets.sdn.controllers.imagined import Imagined
from demi.targets.sdn.controllers.interface import Between, Controller
from demi.targets.sdn.controllers.wrapped import Wrapped
from demi.targets.sdn.network.switch import TABLE_SIZE
from demi.targets.sdn.network.tables import content, repair
from demi.targets.sdn.openflow.messages import decode_extension, extension
from demi.targets.sdn.openflow.wire import Type
from demi.targets.sdn.scl.gossip import Sharing
from demi.targets.sdn.scl.link_log import Change

PERIOD = 5.0  # seconds between two questions to an agent
ASK = extension({"ask": "state"})
FROM_SWITCHES = frozenset((Type.PACKET_IN, Type.FLOW_REMOVED))  # passed on to the controller


class Proxy(Wrapped):
    """A controller wrapped in an SCL proxy, which exchanges link changes with other proxies by `sharing`."""

    def __init__(self, inner: Controller, sharing: Sharing, table_size: int = TABLE_SIZE) -> None:
        """Wrap the controller `inner`. `table_size` is the capacity of the shadow switches that record
        the flow entries it wants.
        """
        super().__init__(inner)
        self._sharing = sharing
        self._table_size = table_size
        self._reset()

    def _reset(self) -> None:
        """Clear the proxy's shadow switches, connections and queues."""
        self._imagined = Imagined(self.inner, self._table_size)
        self._reached: set[int] = set()  # agents
        self._inbox: list[tuple[int | str, bytes]] = []
        self._out: list[tuple[int, bytes]] = []
        self._due = self.now + PERIOD

    # ---- the life of a run

    def start(self, seed: int) -> None:
        """Start the controller and the proxy for a new run."""
        super().start(seed)
        self._sharing.start(self.now, False)
        self._reset()

    def restart(self) -> None:
        """Restart the controller and the proxy after a crash."""
        super().restart()
        self._sharing.start(self.now, True)
        self._reset()

    def crash(self) -> None:
        """Crash the controller, and discard the proxy's volatile state."""
        super().crash()
        self._reset()

    # ---- agents and other proxies

    def connect(self, dpid: int) -> bool:
        """Mark a switch agent as reachable. Returns False if the controller is down."""
        if self.alive:
            self._reached.add(dpid)
        return self.alive

    def disconnect(self, dpid: int) -> None:
        """Mark a switch agent as unreachable, without telling the controller."""
        self._reached.discard(dpid)

    def leave(self, dpid: int) -> bool:
        """Return False: a proxy does not support half-open channels."""
        return False  # datagrams know no connection that could be half open

    def feed(self, dpid: int, data: bytes) -> None:
        """Queue a message from a switch agent until `quiesce`."""
        if self.alive:
            self._inbox.append((dpid, data))

    def hear(self, name: str, message: Between) -> None:
        """Queue a datagram from another proxy until `quiesce`."""
        if self.alive:
            self._inbox.append((name, message.data))

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the (datapath id, message) pairs for the agents since the last call."""
        found, self._out = self._out, []
        return found

    def closed(self) -> list[int]:
        """Return []: a proxy never closes a channel."""
        return []

    def said(self) -> list[tuple[str, Between]]:
        """Return the datagrams for other proxies since the last call."""
        found, self._sharing.sent = self._sharing.sent, []
        return found

    def quiesce(self) -> None:
        """Process all queued messages, running the controller after each."""
        inbox, self._inbox = self._inbox, []
        for sender, data in inbox:
            if isinstance(sender, str):
                self._sharing.hear(self.now, sender, json.loads(data))
            else:
                self._on_agent_message(sender, data)
            self._run_controller()
        self._run_controller()

    def _on_agent_message(self, dpid: int, data: bytes) -> None:
        """Handle an agent's message: log its link changes, and repair its table if it reports one."""
        if data[1] == Type.HELLO:
            self._out.append((dpid, ASK))
        elif data[1] in FROM_SWITCHES:
            self.inner.feed(dpid, data)
        elif data[1] == Type.EXPERIMENTER:
            said = decode_extension(data)
            links = (said.get("links") or said.get("state", {})).items()
            changes = [Change(dpid, int(port), number, up) for port, (number, up) in links]
            self._sharing.report(self.now, changes)
            if "table" in said and dpid in self._imagined.switches:
                has = frozenset(bytes.fromhex(entry) for entry in said["table"])
                self._out += [(dpid, change) for change in repair(has, self.wants(dpid))]

    # ---- the controller

    def _run_controller(self) -> None:
        """Pass new link changes to the controller, run it, and queue its changes for the reachable agents."""
        fresh, self._sharing.fresh = self._sharing.fresh, []
        news: dict[int, dict[int, bool]] = {}
        for change in fresh:
            news.setdefault(change.dpid, {})[change.port] = change.up
        for dpid, ports in news.items():
            self._imagined.ports(dpid, ports)
        changes = self._imagined.run()
        self._out += [(dpid, message) for dpid, message in changes if dpid in self._reached]

    # ---- time

    def deadline(self) -> float | None:
        """Return the time of the next timer of the proxy or its controller, or None if it is down."""
        if not self.alive:
            return None
        own = min(self._due, self._sharing.deadline())
        inner = self.inner.deadline()
        return own if inner is None else min(own, inner)

    def advance(self, seconds: float) -> None:
        """Advance time by `seconds`, firing the timers of the proxy and its controller in order."""
        end = self.now + seconds
        while (due := min(self._due, self._sharing.deadline())) <= end:
            self.inner.advance(max(0.0, due - self.now))
            self._run_controller()
            self._tick(due)
        self.inner.advance(max(0.0, end - self.now))
        self._run_controller()

    def _tick(self, now: float) -> None:
        """Do the periodic work that is due: share the log, and query the agents."""
        if self._sharing.deadline() <= now:
            self._sharing.tick(now)
        if self._due <= now:
            self._due = now + PERIOD
            self._out += [(dpid, ASK) for dpid in sorted(self._reached)]

    # ---- what it knows and wants

    def heard(self, dpid: int) -> Mapping[int, bool]:
        """Return a switch's port states according to the proxy's log."""
        return self._sharing.log.ports(dpid)

    def told(self, dpid: int) -> Mapping[int, bool]:
        """Return a switch's port states as the controller has been told them."""
        known = self._imagined.switches.get(dpid)
        return known.forwarding.ports if known is not None else {}

    def wants(self, dpid: int) -> frozenset[bytes]:
        """Return the flow entries and groups that the controller wants on a switch."""
        known = self._imagined.switches.get(dpid)
        return content(known) if known is not None else frozenset()
