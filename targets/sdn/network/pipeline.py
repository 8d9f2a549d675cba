"""The OpenFlow pipeline of a switch (specification 1.3.5, section 5).

It works on header tuples and records rewrites as edits, so it serves both real packets and the
checker's header classes. A packet that is not output gets a reason: `drop` (by an entry), `miss` (no
entry), `in_port` (sent back to its ingress port), `no port N` or `down N`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from demi.targets.sdn.network.table import Entry, Table
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import NO_GOTO, Action
from demi.targets.sdn.openflow.messages import (
    BY_ACTION,
    NO_FLOOD,
    NO_FORWARD,
    NO_MATCH,
    NO_PACKET_IN,
    NO_RECEIVE,
    PORT_DOWN,
    Bucket,
    GroupMod,
)
from demi.targets.sdn.openflow.oxm import ABSENT, VLAN_PRESENT, Headers
from demi.targets.sdn.openflow.wire import Port
from demi.targets.sdn.packets import VLAN, Packet, parse, pop_vlan, push_vlan, set_field

Edits = tuple[Action, ...]
DEPTH_MAX = 8  # groups inside groups: more is a loop
SELECT_FIELDS = (oxm.ETH_SRC, oxm.ETH_DST, oxm.IPV4_SRC, oxm.IPV4_DST, oxm.UDP_DST, oxm.TCP_DST)
"""The header fields from which a select group chooses its bucket."""
_EMPTY = Table()

_LAST_PORT = int(Port.MAX)


class Output(NamedTuple):
    """A copy of a packet that leaves by `port`, with its final headers and the edits that produced them."""

    port: int
    headers: Headers
    edits: Edits


class ToController(NamedTuple):
    """A copy of a packet for the controller.

    `entry` is the flow entry that sent it; None for a packet-out.
    """

    reason: int
    table: int
    entry: Entry | None
    edits: Edits
    metadata: int = 0


class Result(NamedTuple):
    """The result of a pipeline for one packet: its copies, reasons for loss and the entries matched."""

    outputs: tuple[Output, ...]
    controller: tuple[ToController, ...]
    lost: tuple[str, ...]
    entries: tuple[Entry, ...]


class Forwarding:
    """The forwarding state of one switch: its tables, groups and the link state of its ports.

    Call `changed` or `note_new_entry` after every modification.
    """

    __slots__ = (
        "_cache",
        "_earlier",
        "config",
        "groups",
        "is_1_0",
        "ports",
        "tables",
        "version",
    )

    def __init__(self, tables: int, ports: Mapping[int, bool]) -> None:
        """Create `tables` empty flow tables. `ports` says whether each port number has a link."""
        self.tables: list[Table] = [_EMPTY] * tables
        self.groups: dict[int, GroupMod] = {}
        self.ports: dict[int, bool] = dict(ports)
        self.config: dict[int, int] = {}
        """The configuration bits of each port that a controller has modified."""
        self.is_1_0 = False
        """Whether the switch behaves as OpenFlow 1.0 specifies where that differs from 1.3."""
        self.version = 0
        self._cache: dict[Headers, Result] = {}
        self._earlier: dict[Headers, Result] = {}
        """The results since which entries have been added, and nothing else has changed."""

    def table(self, number: int) -> Table:
        """Return a table for modification. Unused tables share one empty object until then."""
        if self.tables[number] is _EMPTY:
            self.tables[number] = Table()
        return self.tables[number]

    def extend_tables(self, last: int) -> None:
        """Let the tables up to a number exist. A switch has many, but most controllers use a few."""
        self.tables += [_EMPTY] * (last + 1 - len(self.tables))

    def forbids(self, port: int, bits: int) -> bool:
        """Return whether a port is administratively down, or has one of these configuration bits."""
        return bool(self.config.get(port, 0) & (bits | PORT_DOWN))

    def flooded(self, reserved: int, came: int) -> list[int]:
        """Return the ports that FLOOD or ALL stands for, for a packet that came in by a port."""
        bits = NO_FORWARD | (NO_FLOOD if reserved == Port.FLOOD and self.is_1_0 else 0)
        ports = [number for number, up in sorted(self.ports.items()) if up and number != came]
        return [number for number in ports if not self.forbids(number, bits)]

    def changed(self) -> None:
        """Increase the version and clear the result cache, after the forwarding state was modified."""
        self.version += 1
        self._cache.clear()
        self._earlier.clear()

    def note_new_entry(self) -> None:
        """Increase the version after an entry was added, which leaves most packets their results."""
        self.version += 1
        self._earlier.update(self._cache)
        self._cache.clear()

    def _recall(self, headers: Headers) -> Result | None:
        """Return an earlier result if the one entry that made it still gets these headers."""
        result = self._earlier.get(headers)
        if result is None or len(result.entries) != 1:
            return None
        (entry,) = result.entries
        if entry.instructions.goto != NO_GOTO or self.tables[0].lookup(headers) is not entry:
            return None
        self._cache[headers] = result
        return result

    def process(self, headers: Headers) -> Result:
        """Run a packet's headers through the flow tables, and return the (cached) result."""
        result = self._cache.get(headers) or self._recall(headers)
        if result is None:
            run = _Run(self, headers)
            if self.forbids(headers[oxm.IN_PORT], NO_RECEIVE):
                run.lost.append("drop")
            else:
                run.tables()
            result = self._cache[headers] = run.result()
        return result

    def execute(self, headers: Headers, actions: Sequence[Action]) -> Result:
        """Apply a packet-out's actions directly to a packet's headers, and return the result."""
        run = _Run(self, headers)
        if not actions:
            run.lost.append("drop")
        run.apply(actions, BY_ACTION, 0)
        return run.result()


class _Run:
    """The state of one packet while it passes through a switch's pipeline."""

    __slots__ = (
        "controller",
        "edits",
        "entries",
        "entry",
        "forwarding",
        "headers",
        "lost",
        "outputs",
    )

    def __init__(self, forwarding: Forwarding, headers: Headers) -> None:
        self.forwarding = forwarding
        self.headers = headers
        self.edits: list[Action] = []
        self.outputs: list[Output] = []
        self.controller: list[ToController] = []
        self.lost: list[str] = []
        self.entries: list[Entry] = []
        self.entry: Entry | None = None

    def result(self) -> Result:
        """Return the outputs, losses and matched entries collected so far."""
        return Result(
            tuple(self.outputs), tuple(self.controller), tuple(self.lost), tuple(self.entries)
        )

    def tables(self) -> None:
        """Match the packet against the tables from table 0 on, then execute its action set."""
        table = 0
        written: dict[Action, Action] = {}
        tables = self.forwarding.tables
        while True:
            entry = self.entry = tables[table].lookup(self.headers)
            if entry is None and self.forwarding.is_1_0:
                self._output(Port.CONTROLLER, NO_MATCH, table)
                return
            if entry is None:
                self.lost.append("miss")
                return
            self.entries.append(entry)
            todo = entry.instructions
            miss = entry.priority == 0 and not entry.match and not self.forwarding.is_1_0
            self.apply(todo.apply, NO_MATCH if miss else BY_ACTION, table)
            if todo.clear:
                written = {}
            written.update(by_kind(todo.write))
            value, mask = todo.metadata
            if mask:
                old = max(self.headers[oxm.METADATA], 0)
                self._replace_header(oxm.METADATA, old & ~mask | value & mask)
            if not table < todo.goto < len(tables):
                break
            table = todo.goto
        if written:
            self._execute_action_set(list(written.values()), table)
        elif not self.outputs and not self.controller and not self.lost:
            self.lost.append("drop")

    def _execute_action_set(self, actions: list[Action], table: int) -> None:
        """Execute the accumulated action set, and record a drop if the packet went nowhere."""
        self.apply(ordered(actions), BY_ACTION, table)
        if not self.outputs and not self.controller and not self.lost:
            self.lost.append("drop")

    def apply(self, actions: Sequence[Action], reason: int, table: int, depth: int = 0) -> None:
        """Apply a list of OpenFlow actions to the packet, in order."""
        for action in actions:
            match action:
                case ("output", int(port), _):
                    self._output(port, reason, table)
                case ("group", int(group)):
                    self._group(group, table, depth)
                case ("set", int(index), int(value)):
                    self._set_field(index, value)
                case ("push_vlan", _):
                    vid = self.headers[oxm.VLAN_VID]
                    if self.headers[oxm.INNER] != ABSENT:
                        self._replace_header(oxm.INNER, oxm.pushed(self.headers))
                    self._replace_header(oxm.VLAN_VID, vid if vid > 0 else VLAN_PRESENT)
                    self._replace_header(oxm.VLAN_PCP, max(self.headers[oxm.VLAN_PCP], 0))
                    self.edits.append(action)
                case ("pop_vlan",):
                    vid, pcp, inner = oxm.popped(self.headers[oxm.INNER])
                    self._replace_header(oxm.VLAN_VID, vid)
                    self._replace_header(oxm.VLAN_PCP, pcp)
                    self._replace_header(oxm.INNER, inner)
                    self.edits.append(action)

    def _set_field(self, index: int, value: int) -> None:
        """Execute a set-field action, if the packet has that field. In 1.0, a missing tag is added."""
        is_tag = index in (oxm.VLAN_VID, oxm.VLAN_PCP)
        if is_tag and self.forwarding.is_1_0 and not self.headers[oxm.VLAN_VID]:
            self.apply((("push_vlan", VLAN),), BY_ACTION, 0)
        if self.headers[index] != ABSENT:
            self._replace_header(index, value)
            self.edits.append(("set", index, value))

    def _replace_header(self, index: int, value: int) -> None:
        """Replace one value in the packet's header tuple."""
        headers = self.headers
        if headers[index] != value:
            self.headers = (*headers[:index], value, *headers[index + 1 :])

    def _is_forbidden(self, port: int, reason: int) -> bool:
        """Return whether the configuration of a port keeps the packet from an output."""
        came = self.headers[oxm.IN_PORT]
        # As in Open vSwitch, NO_PACKET_IN leaves alone what an entry sends to the controller.
        may_be_muted = reason == NO_MATCH and self.entry is None
        return self.forwarding.forbids(came if port == Port.IN_PORT else port, NO_FORWARD) or (
            port == Port.CONTROLLER and may_be_muted and self.forwarding.forbids(came, NO_PACKET_IN)
        )

    def _output(self, port: int, reason: int, table: int) -> None:
        """Execute an output action, including flooding and the other reserved ports."""
        ports = self.forwarding.ports
        came = self.headers[oxm.IN_PORT]
        if self.forwarding.config and self._is_forbidden(port, reason):
            self.lost.append("drop")
        elif port <= _LAST_PORT:
            if port == came:
                self.lost.append("in_port")
            elif ports.get(port):
                self.outputs.append(Output(port, self.headers, tuple(self.edits)))
            else:
                self.lost.append(f"down {port}" if port in ports else f"no port {port}")
        elif port in (Port.FLOOD, Port.ALL):
            everywhere = self.forwarding.flooded(port, came)
            for number in everywhere:
                self.outputs.append(Output(number, self.headers, tuple(self.edits)))
            if not everywhere:
                self.lost.append("drop")
        elif port == Port.CONTROLLER:
            edits = tuple(self.edits)
            metadata = self.headers[oxm.METADATA]
            self.controller.append(ToController(reason, table, self.entry, edits, metadata))
        elif port == Port.IN_PORT and ports.get(came):
            self.outputs.append(Output(came, self.headers, tuple(self.edits)))
        elif port == Port.TABLE and not self.entries:
            self.tables()
        else:
            self.lost.append(f"no port {port:#x}")

    def _group(self, group: int, table: int, depth: int) -> None:
        """Execute a group: all of its buckets, a selected one, or the first live one."""
        mod = self.forwarding.groups.get(group)
        if mod is None or depth >= DEPTH_MAX:
            self.lost.append(f"no group {group}" if mod is None else "group loop")
            return
        chosen = mod.buckets
        if mod.kind == 1:
            chosen = self._select(mod)
        elif mod.kind == 3:
            ports = self.forwarding.ports
            live = [b for b in mod.buckets if b.watch_port == Port.ANY or ports.get(b.watch_port)]
            chosen = tuple(live[:1])
        if not chosen:
            self.lost.append("drop")
        for bucket in chosen:
            headers = self.headers
            edits = list(self.edits)
            todo = ordered(list(by_kind(bucket.actions).values()))  # a bucket is an action set too
            self.apply(todo, BY_ACTION, table, depth + 1)
            self.headers = headers
            self.edits = edits

    def _select(self, mod: GroupMod) -> tuple[Bucket, ...]:
        """Choose one bucket of a select group, by weight and by the packet's addresses."""
        total = sum(bucket.weight for bucket in mod.buckets)
        remainder = sum(max(0, self.headers[index]) for index in SELECT_FIELDS) % max(1, total)
        for bucket in mod.buckets:
            remainder -= bucket.weight
            if remainder < 0:
                return (bucket,)
        return ()


def by_kind(actions: Sequence[Action]) -> dict[Action, Action]:
    """Build an action set, which keeps the last action of each kind and for each field."""
    return {action[:2] if action[0] == "set" else action[:1]: action for action in actions}


_ORDER = ("pop_vlan", "push_vlan", "set", "queue", "group", "output")


def ordered(actions: list[Action]) -> list[Action]:
    """Sort an action set into execution order (section 5.10). A group action overrides an output action."""
    grouped = any(action[0] == "group" for action in actions)
    kept = [a for a in actions if a[0] in _ORDER and not (grouped and a[0] == "output")]
    return sorted(kept, key=lambda a: _ORDER.index(str(a[0])))


def entering(packet: Packet, port: int) -> Headers:
    """Return a packet's headers as it enters by `port`, with its metadata cleared."""
    return (port, 0, *packet.headers[2:])


def edited(packet: Packet, edits: Edits) -> Packet:
    """Return the packet with the edits applied to its bytes and its headers; see `set_field`."""
    for edit in edits:
        if edit[0] == "set":
            packet = set_field(packet, int(edit[1]), int(edit[2]))
        elif edit[0] == "push_vlan":
            packet = parse(push_vlan(packet.data, int(edit[1])))
        else:
            packet = parse(pop_vlan(packet.data))
    return packet
