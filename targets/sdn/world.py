"""The world of an OpenFlow network with real controllers, in which every message and hop is an event.

A step delivers one item to one node, runs it until it is quiescent, and puts its output in flight.
Channels are FIFO per ordered pair of nodes. The initial handshakes happen before a run starts; later
ones are events. The base classes are in `flight.py`, `reading.py` and `channels.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind
from demi.core.invariant import Violation
from demi.core.locations import SENT, Suspension
from demi.core.target import Config
from demi.core.topology import NetworkReport
from demi.core.world import Capabilities, RunDiagnostics, Step, Traffic
from demi.interpose.network.model import TIMER, Fifo, parse_policy, timer_slot
from demi.interpose.notices import Notices
from demi.machine.disk import forget_descriptors
from demi.targets.sdn.causes import Causes
from demi.targets.sdn.channels import Channels
from demi.targets.sdn.clock import EXPIRE, RECONNECT, STREAM, Clock
from demi.targets.sdn.controllers.call_sites import Stack, is_simulator_file
from demi.targets.sdn.controllers.interface import Between, Controller, Talks
from demi.targets.sdn.flight import DELIVER, Frame, Item
from demi.targets.sdn.network.parts import parts_of_frame, parts_of_message
from demi.targets.sdn.network.switch import TABLE_SIZE, Effect, Switch, ToWire
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.network.wiring import Host, MakeSwitch, Wiring, address_of
from demi.targets.sdn.openflow import oxm, readable, v1_0
from demi.targets.sdn.openflow.wire import Type
from demi.targets.sdn.outside import Inputs
from demi.targets.sdn.packets import ARP_REQUEST, LLDP, NUMBERED, Hosts, Packet, arp_frame, parse
from demi.targets.sdn.store import Store
from demi.targets.sdn.traffic import HostTraffic
from demi.targets.sdn.view import NetworkView

BOOT: Event = (int(Kind.START), -1, -1, 0)
HANDSHAKE_MAX = 20_000  # deliveries before a run starts; a controller that talks on is refused


class NetworkWorld(Channels):
    """A simulated network with its controllers.

    Attributes:
        settle: The virtual seconds that may pass after each input.
        announce: Whether every host sends a gratuitous ARP before a run starts.
        store: The controllers' shared folder.
        switches: Returns the switch factory for each run.
        domains: The switches that each controller reaches; by default, all.
        in_band: Whether control traffic uses the data links, each controller being at its first switch.
        places: Whether hosts have location-based addresses, which they announce when plugged in.
        real_hosts: Whether hosts resolve addresses, and answer pings and TCP connections.
        forwards: Whether any packet is meant to arrive.
        demands_delivery: Whether that holds for every protocol, so that the controller is no firewall.
        buffers: Whether switches buffer packets under OpenFlow 1.0.
    """

    def __init__(
        self,
        topology: Topology,
        controllers: Sequence[Controller],
        *,
        settle: float = 0.0,
        timers: str = "ordered",
        table_size: int = TABLE_SIZE,
        handshake: bool = True,
        announce: bool = False,
        store: Store | None = None,
        switches: Callable[[], MakeSwitch] = lambda: Switch,
        domains: Sequence[Sequence[str]] = (),
        places: bool = False,
        in_band: bool = False,
        real_hosts: bool = False,
        forwards: bool = True,
        exceptions: str = "fail",
        buffers: bool = False,
        demands_delivery: bool = False,
    ) -> None:
        """Number the controllers, switches and hosts as nodes, and wire up the topology. `reset` starts a
        run.

        `timers` names the timer policy, and `handshake` completes the OpenFlow handshakes before the
        first step. The class describes the other options.
        """
        self.topology = topology
        self.controllers = controllers
        owners = [controller.name for controller in controllers]
        self.names: Sequence[str] = (*owners, *topology.switches, *topology.hosts)
        self.index: dict[str, int] = {name: i for i, name in enumerate(self.names)}
        self.hosts = {mac: name for name, mac in topology.macs.items()}
        # Among real hosts, a small address without a host is a router's. Among plain ones, it is
        # named like a host.
        self.mac_names: Hosts = self.hosts if real_hosts else {**NUMBERED, **self.hosts}
        self.by_dpid = {dpid: self.index[name] for name, dpid in topology.dpids.items()}
        talkers = [(node, it) for node, it in enumerate(controllers) if isinstance(it, Talks)]
        self.talkers = dict(talkers) if len(controllers) > 1 else {}
        exact = all(controller.exact for controller in controllers)
        tier = "T0" if exact else "T2"
        how = ", ".join(dict.fromkeys(controller.how for controller in controllers))
        self.capabilities = Capabilities("fifo", timers, exact=exact, tier=tier, how=how)
        self.notices = Notices()
        self.seed = 0
        self._policy = parse_policy(timers)
        self._settle = settle
        self._table_size = table_size
        self._handshake = handshake
        self._announce = announce
        self._store = store
        self._switches = switches
        self._domains = domains
        self.places = places
        self.in_band = in_band
        self._real_hosts = real_hosts
        self._forwards = forwards
        self.exceptions = exceptions
        self.has_buffers = buffers
        self._demands_delivery = demands_delivery
        for remark in topology.remarks:
            self.notices.add(remark)
        every = topology.switches
        reached = [frozenset(domain) for domain in domains] or [frozenset(every)] * len(controllers)
        self.absent = frozenset(
            (node, self.index[name])
            for node, domain in enumerate(reached)
            for name in every
            if name not in domain
        )
        self.homes = [
            next((name for name in every if name in domain), every[0]) for domain in reached
        ]
        self._shared = store is not None and store.used
        self.events: list[Event] = []
        self.open: set[tuple[int, int]] = set()
        self.wiring: Wiring = Wiring(topology, table_size)
        self.traffic = HostTraffic(self, real_hosts)
        self._has_connected = False
        self._derived_settings: Mapping[str, str] = {}

    def fall_back(self, obstacle: str) -> None:
        """Note that the controllers are black boxes only because no process can be intercepted here."""
        self._derived_settings = {"controller": "black-box"}
        self.notices.add(
            f"{obstacle}; the controller therefore runs as a black box, in real time, where runs may"
            " not repeat"
        )

    def derived_settings(self) -> Mapping[str, str]:
        return self._derived_settings

    def keep_defaults(self) -> None:
        """Do nothing, since the derived settings depend on the host and not on a run."""

    def kind(self, name: str) -> str:
        """Return a node's kind: `c` for a controller, `s` for a switch, `h` for a host."""
        return "s" if name in self.topology.dpids else "h" if name in self.topology.macs else "c"

    def smaller(self, topology: Topology) -> NetworkWorld:
        """Return a world with the same controllers and another topology. Only one may be in use at a time."""
        return type(self)(
            topology,
            self.controllers,
            settle=self._settle,
            timers=self.capabilities.timers,
            table_size=self._table_size,
            handshake=self._handshake,
            announce=self._announce,
            store=self._store,
            switches=self._switches,
            domains=self._domains,
            places=self.places,
            in_band=self.in_band,
            real_hosts=self._real_hosts,
            forwards=self._forwards,
            exceptions=self.exceptions,
            buffers=self.has_buffers,
            demands_delivery=self._demands_delivery,
        )

    # ---- the life of a run

    def reset(self, seed: int) -> Step:
        """Start a new run, with fresh controllers connected to empty switches."""
        self.seed = seed
        forget_descriptors()
        self.events = []
        self.current = step = Step(BOOT)
        self.network = Fifo(self.events, len(self.names), False)
        self.wiring = Wiring(
            self.topology, self._table_size, partial(self._make_switch, self._switches())
        )
        self.causes = Causes()
        self.hang_ups = {}
        self.redialling = set()
        self.traffic = HostTraffic(self, self._real_hosts)
        self.translators = {}
        self.senders = {}
        self.initial_flow_mods: list[tuple[str, bytes, Stack]] = []
        self._has_connected = False
        self.clock = Clock(self.events, self._policy, self._settle)
        self.open = set()  # (controller, switch) with a connection
        self.half_open = {}
        self.parted = set(self.absent)
        self.held: set[tuple[int, int]] = set()  # both directions of a blocked connection
        self.paused: set[int] = set()
        self._rest: dict[tuple[int, int], bytes] = {}
        self._last: tuple[Event, Item] | None = None
        self.probed: dict[tuple[str, int], float] = {}  # port -> when it last sent an LLDP frame
        self.view = NetworkView(self)
        self.outside = Inputs(self)
        if self.in_band:
            self.follow_cables()
        if self._store is not None:
            self._store.clear()
        for node, controller in enumerate(self.controllers):
            controller.start(seed)
            self.collect(node)
        for node in range(len(self.controllers)):
            for name in self.topology.switches:
                self.connect(node, self.index[name])
        if self._handshake:
            self._finish_handshake()
        for host in self.wiring.hosts.values() if self._announce or self.places else ():
            self.announce(host)
        if (self._announce or self.places) and self._handshake:
            self._finish_handshake()
        if self._handshake:
            self._note_silence()
        self.clock.refresh()
        self.view.update(self.events)
        return step

    def _make_switch(
        self, make: MakeSwitch, dpid: int, ports: Mapping[int, bool], size: int
    ) -> Switch:
        """Create a switch with the name that the topology gives it."""
        switch = make(dpid, ports, size)
        switch.name = self.topology.switch(dpid)
        return switch

    def _note_silence(self) -> None:
        """Add a notice for each controller that answered no switch, which would otherwise look like
        packet loss.
        """
        for node, controller in enumerate(self.controllers):
            links = [(node, switch) for switch in self.by_dpid.values()]
            answered = any(link in self.open and link in self._rest for link in links)
            if controller.alive and not answered and not self.parted.issuperset(links):
                log = [f" ({line})" for line in self.current.log if " hangs up: " in line]
                self.notices.add(
                    f"{controller.name} answers no switch: does it speak OpenFlow 1.0 or 1.3?"
                    f"{''.join(log[:1])}"
                )

    def _finish_handshake(self) -> None:
        """Deliver all handshake messages as part of the boot step. Raises TargetError if they never end."""
        boot = self.current
        failure = boot.failure
        for _ in range(HANDSHAKE_MAX):
            if not self.events or self.events[0][0] != DELIVER:
                break
            step = self.take(self.events[0])
            self._note_initial_flow_mod(step.event)
            boot.armed = [e for e in (*boot.armed, *step.armed) if e not in step.cancelled]
            boot.log = (*boot.log, *step.log)
            failure = failure or step.failure
        else:
            raise TargetError(
                f"the controller has not finished its handshake after {HANDSHAKE_MAX} messages",
                remedy="check whether the application floods packets or responds to its own messages",
            )
        boot.sent = []
        boot.armed = sorted((TIMER, *key, n) for key, (n, _, _) in self.clock.armed.items())
        boot.failure = failure
        self.current = boot

    def _note_initial_flow_mod(self, event: Event) -> None:
        """Keep the sender of a flow-mod that has just been delivered, since no step will show it."""
        item = self._last[1] if self._last else None
        if isinstance(item, bytes) and item[1] == Type.FLOW_MOD and self.senders.get(event):
            self.initial_flow_mods.append((self.names[event[1]], item, self.senders[event]))

    def enabled(self) -> Sequence[Event]:
        """Return the events that can happen next, sorted."""
        return self.events

    def is_empty(self) -> bool:
        """Return whether nothing is in flight, and nothing is held back."""
        has_deliveries = bool(self.events) and self.events[0][0] == DELIVER
        return not (has_deliveries or self.held or self.paused)

    def step(self, event: Event) -> Step:
        """Execute an event if it is enabled, and return the resulting step."""
        return self.take(event) if self.allowed(event) else Step(event, False)

    def take(self, event: Event) -> Step:
        """Execute an event that is known to be enabled."""
        self.current = step = Step(event)
        kind, node, peer, _ = event
        self.view.touch(node)
        is_forwarder = self.names[node] not in self.wiring.hosts
        self.causes.begin_step(event if kind == DELIVER else None, kind == DELIVER and is_forwarder)
        if kind == DELIVER:
            item: Item = self.network.take(event, [])
            self._last = (event, item)
            self._deliver(node, peer, item)
            step.wide |= self._shared and node < len(self.controllers)
        elif kind == TIMER:
            self._fire(node, event)
            step.wide = True  # time is one for all
        else:
            self.outside.take(event)
            if self.in_band:
                self.follow_cables()
            step.wide = True  # a cable has two ends, a host two places
        self._end_event(event)
        self.clock.refresh()
        self.outside.refresh()
        self.view.update(self.events)
        return step

    def _end_event(self, event: Event) -> None:
        """Let a subclass complete the current step, before the enabled events are updated."""

    def is_contained(self, step: Step) -> bool:
        """Return whether a step that is not `wide` shared nothing.

        The network's time stands still while anything can be delivered, so deliveries see the same time in
        every order. A controller that reads the clock advances only its own, unless it runs in real time.
        """
        return step.event[0] == DELIVER and self.capabilities.exact and not self.in_band

    def parts_touched(self, step: Step) -> tuple[int, int] | None:
        """Return the parts of a switch that a delivery has read and written, or None for all of its node."""
        if self._last is None or self._last[0] != step.event or step.armed or step.cancelled:
            return None
        switch = self.wiring.switches.get(self.names[step.event[1]])
        if type(switch) is not Switch:  # A subclass, such as SCL's agent, has more state.
            return None
        item = self._last[1]
        if isinstance(item, Frame):
            return parts_of_frame(switch, item.packet)
        return parts_of_message(switch, item) if isinstance(item, bytes) else None

    def observe(self) -> NetworkView:
        """Return the read-only view of the network for invariants."""
        return self.view

    def diagnostics(self) -> RunDiagnostics:
        """Say whether a switch has connected in this run, and what has become of the hosts' packets."""
        traffic = self.traffic
        pings = {" > ".join(ends): ends in traffic.answered for ends in sorted(traffic.tried)}
        return RunDiagnostics(
            traffic=Traffic(
                self._has_connected,
                traffic.sent,
                traffic.delivered,
                self._forwards,
                pings,
                traffic.by_protocol() if self._demands_delivery else {},
                traffic.lacks_buffers,
            )
        )

    def close(self) -> None:
        """Shut down all controllers."""
        for controller in self.controllers:
            controller.close()

    # ---- what a recorder and a debugger ask

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        """Return the lines of the application that have sent a message."""
        stack = self.senders.get(event)
        return [Suspension(SENT, event[2], "", stack)] if stack else []

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        """Return nothing, since a controller always runs until it is quiescent."""
        return ()

    def locate_unfinished(self) -> Sequence[Suspension]:
        """Return nothing, since a controller's threads only wait for events."""
        return ()

    @property
    def network_time(self) -> float:
        """The virtual time in seconds."""
        return self.clock.now

    def describe_topology(self, config: Config, violation: Violation | None) -> NetworkReport:
        """Return the cables, the way of the failing packets, and the senders of the first entries."""
        from demi.targets.sdn.ways import describe_topology

        return describe_topology(config, self, violation)

    def is_simulator_file(self, path: str) -> bool:
        """Return whether a source file belongs to the network or to a controller's framework."""
        return is_simulator_file(path)

    # ---- one node runs

    def _deliver(self, node: int, peer: int, item: Item) -> None:
        """Deliver a frame, control message or datagram from `peer` to `node`."""
        name = self.names[node]
        if isinstance(item, Between):
            self.hear(node, peer, item)
        elif node < len(self.controllers):
            assert isinstance(item, bytes)
            controller = self.controllers[node]
            self.catch_up(controller)
            self._has_connected |= item[1] == Type.FEATURES_REPLY
            translator = self.translators.get((node, peer))
            data = translator.to_controller(item) if translator else item
            if data:
                controller.feed(self.topology.dpids[self.names[peer]], data)
            self.run(node)
        elif isinstance(item, bytes):
            switch = self.wiring.switches[name]
            assert switch is not None  # a crash loses what is in flight to the switch
            self._has_connected |= item[1] in (Type.FLOW_MOD, Type.PACKET_OUT)
            self.causes.current.messages += 1
            self.emit(name, switch.message(item, peer, self.clock.now))
            if item[1] == Type.PORT_MOD:
                self.current.wide = True  # The port at the far end of its link may go up or down.
                self.spread(self.wiring.update())
            # A translator has reported its own problems, which it passes on with another version.
            is_reported = item[0] == v1_0.VERSION and (peer, node) in self.translators
            if switch.refusal is not None and not is_reported:
                self.note_refusal(node, f"a {readable.label(item)}", switch.refusal)
        elif name in self.wiring.hosts:
            self.causes.current.hops += 1
            self._hear(self.wiring.hosts[name], item.packet)
        else:
            self.causes.note_arrival(name, item.port, item.packet.data)
            switch = self.wiring.switches[name]
            assert switch is not None
            effects = switch.packet(item.port, item.packet, self.clock.now)
            self.emit(name, effects)
            self.traffic.note_hop(name, switch, item.packet, is_passed_on=bool(effects))
            if switch.lost == ("drop",):
                self.traffic.note_drop(item.packet)

    def _hear(self, host: Host, packet: Packet) -> None:
        """Deliver a frame to a host."""
        self.traffic.hear(host, packet)

    def announce(self, host: Host) -> None:
        """Make a host send a gratuitous ARP request, as it does when plugged in."""
        if self.places:
            host.ip = address_of(self.topology.dpids[host.at[0]], host.at[1])
        self.host_sends(host, arp_frame(ARP_REQUEST, host.ends, (0, host.ip)))

    def host_sends(self, host: Host, data: bytes) -> None:
        """Put a host's frame in flight to its switch, or drop it if the host is disconnected."""
        where, port = host.at
        if self.wiring.switches[where] is not None and host.at not in self.wiring.out:
            packet = parse(data)
            self.traffic.note_frame(host, packet)
            self.push(self.index[host.name], self.index[where], Frame(packet, port))

    def _fire(self, node: int, event: Event) -> None:
        """Fire a timer: run a controller's due timers, repeat a host's ping, or expire flow entries."""
        now = self.clock.fire(event)
        if node < len(self.controllers):
            self._wake(node, now)
            return
        name = self.names[node]
        if event[2] == timer_slot(STREAM):
            self.traffic.continue_stream(self.wiring.hosts[name])
            return
        if event[2] == timer_slot(RECONNECT):
            self.redial(node)
            return
        if name in self.wiring.hosts:
            self.traffic.repeat_final_ping()
            return
        switch = self.wiring.switches[name]
        assert switch is not None
        self.emit(name, switch.expire(now))

    def _wake(self, node: int, now: float) -> None:
        """Run a controller whose timer is due."""
        self.catch_up(self.controllers[node], now)
        self.run(node)

    # ---- what is put in flight

    def emit(self, name: str, effects: Iterable[Effect]) -> None:
        """Put a switch's outgoing packets and control messages in flight, and update its expiry timer."""
        node = self.index[name]
        self.view.also(node)
        for effect in effects:
            if isinstance(effect, ToWire):
                self._onto(node, name, effect)
                continue
            for who in range(len(self.controllers)) if effect.who < 0 else (effect.who,):
                if effect.who < 0 and self.secondary(name, who, effect.data):
                    continue
                if (who, node) in self.open:
                    self.push(node, who, effect.data)
        switch = self.wiring.switches[name]
        if switch is not None and (
            switch.expiring or (node, timer_slot(EXPIRE)) in self.clock.armed
        ):
            self.clock.set(node, EXPIRE, switch.deadline(), self.current)

    def secondary(self, name: str, who: int, data: bytes) -> bool:
        """Return whether a message is withheld from the controller `who`, by its role or its wish."""
        switch = self.wiring.switches[name]
        return switch is not None and switch.withholds(who, data)

    def _onto(self, node: int, name: str, effect: ToWire) -> None:
        """Put a packet that leaves a switch port in flight to the other end of its link."""
        end = self.wiring.far_end((name, effect.port))
        if effect.packet.headers[oxm.ETH_TYPE] == LLDP:
            self.probed[name, effect.port] = self.clock.now
        self.traffic.arrivals.note_departure(name, effect.packet.headers)
        if isinstance(end, Host):
            self.push(node, self.index[end.name], Frame(effect.packet, 0))
        elif end is not None:
            self.push(node, self.index[end[0]], Frame(effect.packet, end[1]))

    def spread(self, told: Iterable[tuple[str, Effect]]) -> None:
        """Emit the (switch, effect) notifications that a wiring change has caused."""
        for name, effect in told:
            self.emit(name, (effect,))

    # ---- what the outside offers

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Offer external inputs, and return their events."""
        return self.outside.offer(externals)

    def withdraw(self, event: Event) -> None:
        """Withdraw an external input that was offered and not yet executed."""
        self.outside.withdraw(event)

    def checkpoint(self) -> object:
        """Raise NotImplementedError: controllers cannot be checkpointed."""
        raise NotImplementedError(
            "SDN controllers cannot be checkpointed; run the schedule again instead"
        )

    def restore(self, saved: object) -> None:
        """Raise NotImplementedError: controllers cannot be restored from a checkpoint."""
        raise NotImplementedError(
            "SDN controllers cannot be checkpointed; run the schedule again instead"
        )
