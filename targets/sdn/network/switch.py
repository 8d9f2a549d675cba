"""An OpenFlow 1.3 switch without I/O: it takes a message or a packet, and returns effects.

It never acts by itself; its owner asks for the next flow entry deadline. It has no packet buffers or
meters, and answers such requests with errors. Several controllers may be connected, and a secondary one
may not change anything (specification 1.3.5, section 6). Where the specification leaves a choice or Open
vSwitch departs from it, the model follows Open vSwitch; tests compare the two.
"""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from demi.targets.sdn.network import validation
from demi.targets.sdn.network.multiparts import answer
from demi.targets.sdn.network.pipeline import Forwarding, Result, edited, entering
from demi.targets.sdn.network.table import Entry, Table, meant, overlap
from demi.targets.sdn.openflow import messages
from demi.targets.sdn.openflow.actions import Action
from demi.targets.sdn.openflow.messages import FlowMod, PortInfo
from demi.targets.sdn.openflow.oxm import IN_PORT, METADATA, Match
from demi.targets.sdn.openflow.wire import (
    NO_BUFFER,
    Malformed,
    Message,
    NotSimulated,
    Port,
    Type,
    pack,
    unpack,
)
from demi.targets.sdn.packets import Packet, parse

TABLES = 12
ALL_TABLES = 254
"""A switch begins with the first number of tables. Like Open vSwitch, it may use the second."""
TABLE_SIZE = 4096
EVERYBODY = -1
_SECONDARY = 3
_REASON_AT = {Type.PACKET_IN: 14, Type.PORT_STATUS: 8, Type.FLOW_REMOVED: 18}
"""The offset of the reason in each asynchronous message, in the order of the masks of SET_ASYNC."""
_ALL_GROUPS = 0xFFFFFFFC


class ToWire(NamedTuple):
    """The effect of sending a packet out of a port."""

    port: int
    packet: Packet


class ToChannel(NamedTuple):
    """The effect of sending a message to one controller, or to all if `who` is EVERYBODY."""

    who: int
    data: bytes


Effect = ToWire | ToChannel


@dataclass(slots=True)
class PortCounters:
    """What a port has received and sent, in the order of a reply with statistics."""

    packets_in: int = 0
    packets_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0


class Switch:
    """A simulated OpenFlow 1.3 switch.

    Attributes:
        dpid: Its datapath id.
        ports: Whether each port has a link.
        table_size: The capacity of each flow table.
        lost: Why packets were not output in the last call.
        matched: The flow entries that the last packet has matched.
        refusal: Why the last message was not carried out, or None.
        name: Its name in Mininet, after which its ports are named.
        counters: Those of each port.
    """

    def __init__(self, dpid: int, ports: Mapping[int, bool], table_size: int = TABLE_SIZE) -> None:
        """Create a switch with empty flow tables of capacity `table_size`. `ports` says whether each port
        number has a link.
        """
        self.dpid = dpid
        self.forwarding = Forwarding(TABLES, ports)
        self.table_size = table_size
        self.roles: dict[int, int] = {}
        self.async_masks: dict[int, tuple[int, ...]] = {}
        self.generation = -1
        self.lost: tuple[str, ...] = ()
        self.matched: Sequence[Entry] = ()
        self.refusal: Malformed | None = None
        self.name = f"s{dpid}"
        self.counters: defaultdict[int, PortCounters] = defaultdict(PortCounters)
        self._configuration = struct.pack("!HH", 0, 128)
        self.expiring = 0  # entries with a timeout: most switches have none

    def withholds(self, who: int, data: bytes) -> bool:
        """Return whether a controller's role or its SET_ASYNC keeps a message for all from it."""
        is_secondary = self.roles.get(who) == _SECONDARY
        masks = self.async_masks.get(who)
        for index, (kind, offset) in enumerate(_REASON_AT.items()):
            if masks and data[1] == kind:
                for_primary, for_secondary = masks[2 * index : 2 * index + 2]
                return not (for_secondary if is_secondary else for_primary) >> data[offset] & 1
        return is_secondary and data[1] != Type.PORT_STATUS

    def is_shut(self, port: int) -> bool:
        """Return whether a controller has taken a port down, so that its link is down at both ends."""
        return self.forwarding.forbids(port, 0)

    # ---- packets

    def packet(self, port: int, packet: Packet, now: float) -> list[Effect]:
        """Process a packet that arrives at a port, and return the effects."""
        if not self.forwarding.ports.get(port):
            self.lost = (f"down {port}",)
            self.matched = ()
            return []
        if not self.is_shut(port):
            self.counters[port].packets_in += 1
            self.counters[port].bytes_in += len(packet.data)
        headers = entering(packet, port)
        return self._emit(self.forwarding.process(headers), packet, port, now)

    def _emit(self, result: Result, packet: Packet, port: int, now: float) -> list[Effect]:
        """Turn a pipeline result into outgoing frames and packet-in messages, and update entry counters."""
        self.lost = result.lost
        self.matched = result.entries
        for entry in result.entries:
            entry.count(len(packet.data), now)
        effects: list[Effect] = []
        for out in result.outputs:
            sent = edited(packet, out.edits) if out.edits else packet
            effects.append(ToWire(out.port, sent))
            self.counters[out.port].packets_out += 1
            self.counters[out.port].bytes_out += len(sent.data)
        for reason, table, sender, edits, metadata in result.controller:
            data = edited(packet, edits).data if edits else packet.data
            match: Match = ((IN_PORT, port, 0xFFFFFFFF),)
            if metadata > 0:
                match = (*match, (METADATA, metadata, (1 << 64) - 1))
            cookie = sender.mod.cookie if sender else (1 << 64) - 1
            told = messages.packet_in(data, match, reason=reason, table=table, cookie=cookie)
            effects.append(ToChannel(EVERYBODY, told))
        return effects

    # ---- messages

    def message(self, data: bytes, who: int, now: float) -> list[Effect]:
        """Process a message from the controller `who`.

        An invalid one yields an OpenFlow error, never an exception.
        """
        self.lost = ()
        self.refusal = None
        message, buffered = messages.split_buffered(data)
        effects = self._process(message, who, now)
        if not buffered:
            return effects
        if self.refusal is None:
            self._count_buffered(message, buffered, now)
        return effects + self._process(buffered, who, now)

    def _count_buffered(self, flow_mod: bytes, packet_out: bytes, now: float) -> None:
        """Let the entry of a flow-mod count the buffered packet to which its actions are applied."""
        mod = messages.decode_flow_mod(unpack(flow_mod))
        entry = self.forwarding.table(mod.table).entries.get((mod.priority, mod.match))
        if entry is not None and (data := messages.decode_packet_out(unpack(packet_out)).data):
            entry.count(len(data), now)

    def _process(self, data: bytes, who: int, now: float) -> list[Effect]:
        try:
            return list(self._handle(unpack(data), who, now))
        except Malformed as problem:
            self.refusal = problem
        except struct.error:
            self.refusal = Malformed("it is cut short")
        return [ToChannel(who, messages.error(self.refusal.code, data, _xid(data)))]

    def _handle(self, message: Message, who: int, now: float) -> Iterator[Effect]:
        """Dispatch a decoded controller message by its type, and yield the effects."""
        kind = message.type
        if kind in _CHANGES and self.roles.get(who) == _SECONDARY:
            raise Malformed("a secondary controller may not change anything", (1, 10))
        if kind == Type.FLOW_MOD:
            yield from self._flow_mod(messages.decode_flow_mod(message, refuses_repeats=True), now)
        elif kind == Type.PACKET_OUT:
            yield from self._packet_out(message, now)
        elif kind == Type.GROUP_MOD:
            yield from self._group_mod(messages.decode_group_mod(message), now)
        elif kind == Type.PORT_MOD:
            yield from self._port_mod(message)
        elif kind == Type.SET_CONFIG:
            self._configuration = struct.unpack_from("4s", message.data, 8)[0]
        elif kind == Type.SET_ASYNC:
            self.async_masks[who] = struct.unpack_from("!6I", message.data, 8)
        elif message.data == messages.AS_1_0:
            self.forwarding.is_1_0 = True
            self.forwarding.changed()
        else:
            yield from self._answer(message, who, now)

    def _answer(self, message: Message, who: int, now: float) -> Iterator[Effect]:
        """Yield the reply to a message that does not change the forwarding, if it has one."""
        kind = message.type
        xid = message.xid
        if kind == Type.ECHO_REQUEST:
            yield ToChannel(who, pack(Type.ECHO_REPLY, message.body, xid))
        elif kind == Type.BARRIER_REQUEST:
            yield ToChannel(who, pack(Type.BARRIER_REPLY, b"", xid))
        elif kind == Type.FEATURES_REQUEST:
            ports = tuple(self.infos()) if self.forwarding.is_1_0 else ()
            yield ToChannel(who, messages.features_reply(self.dpid, ALL_TABLES, xid, ports))
        elif kind == Type.MULTIPART_REQUEST:
            yield from (ToChannel(who, part) for part in answer(self, message, now))
        elif kind == Type.ROLE_REQUEST:
            yield ToChannel(who, self._role(message, who))
        elif kind == Type.GET_CONFIG_REQUEST:
            yield ToChannel(who, pack(Type.GET_CONFIG_REPLY, self._configuration, xid))
        elif kind == Type.GET_ASYNC_REQUEST:
            yield ToChannel(
                who,
                pack(
                    Type.GET_ASYNC_REPLY,
                    struct.pack("!6I", *self.async_masks.get(who, (7, 7, 7, 7, 15, 15))),
                    xid,
                ),
            )
        elif kind not in _SILENT:
            raise Malformed(
                f"the switch does not support messages of type {kind}", (1, 1)
            )  # BAD_TYPE

    def _packet_out(self, message: Message, now: float) -> list[Effect]:
        """Execute a packet-out message."""
        out = messages.decode_packet_out(message)
        if out.buffer != NO_BUFFER:
            raise Malformed("it names a buffer that holds no packet", (1, 8))  # BUFFER_UNKNOWN
        if len(out.data) < 14:
            # Open vSwitch sends no error, but the user should know.
            self.refusal = Malformed("it has neither a packet nor a buffer", (1, 12))  # BAD_PACKET
            return []
        self._check_actions(out.actions)
        self._check_groups(out.actions)
        packet = parse(out.data)
        result = self.forwarding.execute(entering(packet, out.in_port), out.actions)
        return self._emit(result, packet, out.in_port, now)

    def _check_actions(self, actions: Sequence[Action]) -> None:
        """Raise Malformed for a bad value, or NotSimulated for an output to the switch's own bridge."""
        if not self.forwarding.is_1_0:
            validation.check_values(actions)
        if any(action[:2] == ("output", Port.NORMAL) for action in actions):
            raise NotSimulated("the switch has no port NORMAL", (2, 4))  # BAD_OUT_PORT

    def _check_groups(self, actions: Sequence[Action]) -> None:
        """Raise Malformed if an action names a group that does not exist."""
        validation.check_groups(actions, self.forwarding.groups)

    def _port_mod(self, message: Message) -> Iterator[Effect]:
        """Change the configuration bits of a port, and report it if the port goes down or up."""
        number, mac, bits, mask = struct.unpack_from("!I4x6s2xII", message.data, 8)
        if number not in self.forwarding.ports:
            raise Malformed(f"no port {number}", (7, 0))  # PORT_MOD_FAILED, BAD_PORT
        info = self.info(number, True)
        if int.from_bytes(mac) != info.mac:
            raise Malformed(f"port {number} has another address", (7, 1))  # BAD_HW_ADDR
        self.forwarding.config[number] = info.config & ~mask | bits & mask
        self.forwarding.changed()
        if (self.forwarding.config[number] ^ info.config) & messages.PORT_DOWN:
            changed = self.info(number, self.forwarding.ports[number])
            yield ToChannel(EVERYBODY, messages.port_status(changed, messages.PORT_MODIFIED))

    def _role(self, message: Message, who: int) -> bytes:
        """Process a controller's role request, and return the reply."""
        role, generation = struct.unpack_from("!I4xQ", message.data, 8)
        if role > _SECONDARY:
            raise Malformed(f"role {role}", (11, 2))  # ROLE_REQUEST_FAILED, BAD_ROLE
        if role in (2, 3):
            if generation < self.generation:
                raise Malformed("a stale role request", (11, 0))
            self.generation = generation
        if role == 2:
            for other, its in self.roles.items():
                self.roles[other] = _SECONDARY if its == 2 else its
        if role:
            self.roles[who] = role
        now = self.roles.get(who, 1)
        return pack(Type.ROLE_REPLY, struct.pack("!I4xQ", now, generation), message.xid)

    def _group_mod(self, mod: messages.GroupMod, now: float) -> list[Effect]:
        """Add, modify or delete a group. The entries that use a deleted one go with it."""
        groups = self.forwarding.groups
        if mod.command != 2:
            validation.check_buckets(mod)
        if mod.command == 0 and mod.group in groups:
            raise Malformed(f"group {mod.group} exists", (6, 0))
        if mod.command == 1 and mod.group not in groups:
            raise Malformed(f"no group {mod.group}", (6, 8))
        self.forwarding.changed()
        if mod.command != 2:
            groups[mod.group] = mod
            return []
        gone = [("group", number) for number in groups if mod.group in (number, _ALL_GROUPS)]
        for _, number in gone:
            del groups[number]
        users = [
            (table, entry)
            for table in self.forwarding.tables
            for entry in table
            if any(one in gone for one in (*entry.instructions.apply, *entry.instructions.write))
        ]
        return self.remove(users, messages.GROUP_DELETED, now)

    # ---- flow entries

    def _flow_mod(self, mod: FlowMod, now: float) -> list[Effect]:
        """Add, modify or delete flow entries, and return any flow-removed messages."""
        if mod.table >= ALL_TABLES and not (mod.table == messages.TABLE_ALL and mod.command >= 3):
            raise Malformed(f"no table {mod.table}", (5, 2))  # BAD_TABLE_ID
        self._prepare_flow_mod(mod)
        if mod.buffer != NO_BUFFER and mod.command < 3:
            raise Malformed("it names a buffer, but the switch has none", (1, 8))
        actions = (*mod.instructions.apply, *mod.instructions.write)
        self._check_actions(actions)
        if mod.command == messages.ADD:
            self._check_groups(actions)
            self._add(mod, now)
            return []
        tables: Sequence[Table] = self.forwarding.tables
        chosen = tables if mod.table == messages.TABLE_ALL else [tables[mod.table]]
        found = [(index, e) for index, table in enumerate(chosen) for e in table if meant(mod, e)]
        if mod.command in (messages.MODIFY, messages.MODIFY_STRICT):
            self._check_groups(actions if found else ())
            for _, entry in found:
                entry.instructions = mod.instructions
                entry.mod = entry.mod._replace(instructions=mod.instructions)
                if self.forwarding.is_1_0:
                    entry.mod = entry.mod._replace(cookie=mod.cookie)
                elif mod.flags & messages.RESET_COUNTS:
                    entry.packets = entry.bytes = 0
            if found:
                self.forwarding.changed()
            elif self.forwarding.is_1_0:
                self._add(mod._replace(command=messages.ADD), now)
            return []
        return self.remove([(chosen[index], e) for index, e in found], messages.DELETED, now)

    def _prepare_flow_mod(self, mod: FlowMod) -> None:
        """Raise Malformed if a flow-mod is inconsistent, and let the tables exist that it names."""
        if not self.forwarding.is_1_0:
            validation.check_match(mod.match)
            validation.check_instructions(mod)
        named = mod.table, mod.instructions.goto
        self.forwarding.extend_tables(max((n for n in named if n < ALL_TABLES), default=0))

    def _add(self, mod: FlowMod, now: float) -> None:
        """Add a flow entry. Raises Malformed if the table is full or a forbidden overlap exists."""
        table = self.forwarding.table(mod.table)
        same = table.entries.get((mod.priority, mod.match))
        if mod.flags & messages.CHECK_OVERLAP:
            rivals = [e for e in table if e.priority == mod.priority and e is not same]
            if any(overlap(e.match, mod.match) for e in rivals):
                raise Malformed("an entry overlaps", (5, 3))  # OVERLAP
        if same is None and len(table) >= self.table_size:
            raise Malformed("the table is full", (5, 1))  # TABLE_FULL
        if same is not None:
            self.expiring -= bool(same.mod.idle or same.mod.hard)
        entry = Entry(mod, now)
        keeps_counts = not (self.forwarding.is_1_0 or mod.flags & messages.RESET_COUNTS)
        if same is not None and keeps_counts:
            entry.packets = same.packets
            entry.bytes = same.bytes
        table.add(entry)
        self.expiring += bool(mod.idle or mod.hard)
        self.forwarding.note_new_entry()

    def remove(self, gone: list[tuple[Table, Entry]], reason: int, now: float) -> list[Effect]:
        """Remove flow entries, and return flow-removed messages for those that requested one."""
        effects: list[Effect] = []
        for table, entry in gone:
            table.remove(entry)
            self.expiring -= bool(entry.mod.idle or entry.mod.hard)
            if entry.mod.flags & messages.SEND_FLOW_REMOVED:
                told = messages.flow_removed(
                    entry.mod, reason, now - entry.created, entry.packets, entry.bytes
                )
                effects.append(ToChannel(EVERYBODY, told))
        if gone:
            self.forwarding.changed()
        return effects

    # ---- time

    def deadline(self) -> float | None:
        """Return when the next flow entry expires unless it is used before, or None."""
        if not self.expiring:
            return None
        times = [entry.deadline() for table in self.forwarding.tables for entry in table]
        return min([time for time in times if time is not None], default=None)

    def expire(self, now: float) -> list[Effect]:
        """Remove the flow entries whose idle or hard timeout has passed."""
        effects: list[Effect] = []
        for table in self.forwarding.tables:
            for entry in [e for e in table if (e.deadline() or now + 1) <= now]:
                hard = entry.mod.hard and entry.created + entry.mod.hard <= now
                reason = messages.HARD if hard else messages.IDLE
                effects += self.remove([(table, entry)], reason, now)
        return effects

    # ---- ports

    def port(self, number: int, state: bool | None) -> list[Effect]:
        """Set a port's link up (True) or down (False), or remove it (None), and notify the controllers."""
        ports = self.forwarding.ports
        known = number in ports
        if state is None:
            reason = messages.PORT_DELETED
            ports.pop(number, None)
            self.forwarding.config.pop(number, None)
        else:
            reason = messages.PORT_MODIFIED if known else messages.PORT_ADDED
            ports[number] = state
        self.forwarding.changed()
        told = messages.port_status(self.info(number, bool(state)), reason)
        return [ToChannel(EVERYBODY, told)]

    def info(self, number: int, up: bool) -> PortInfo:
        """Return the description of a port that controllers receive."""
        return PortInfo(
            number,
            ((self.dpid & 0xFFFFFF) << 16) + (1 << 41) + number,
            f"{self.name}-eth{number}",
            up and not self.is_shut(number),
            self.forwarding.config.get(number, 0),
            messages.LIVE,
        )

    def infos(self) -> tuple[PortInfo, ...]:
        """Return the descriptions of all ports, in order. Mininet leaves the port LOCAL down."""
        infos = [self.info(n, up) for n, up in sorted(self.forwarding.ports.items())]
        mac = self.info(0, False).mac
        infos.append(PortInfo(Port.LOCAL, mac, self.name, False, messages.PORT_DOWN))
        return tuple(infos)


def _xid(data: bytes) -> int:
    """Return the transaction id of a raw message, or 0 if its header is incomplete."""
    return int.from_bytes(data[4:8], "big") if len(data) >= 8 else 0


_CHANGES = frozenset(
    (Type.FLOW_MOD, Type.GROUP_MOD, Type.PACKET_OUT, Type.PORT_MOD, Type.TABLE_MOD)
)
_SILENT = frozenset(
    (
        Type.HELLO,
        Type.ECHO_REPLY,
        Type.ERROR,
        Type.SET_CONFIG,
        Type.SET_ASYNC,
        Type.PORT_MOD,
        Type.TABLE_MOD,
    )
)
