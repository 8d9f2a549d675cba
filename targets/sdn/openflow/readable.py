"""Render OpenFlow messages as labels, as JSON and as keys for comparing runs.

The rendering omits transaction ids, cookies and buffer ids, which differ between equivalent runs (STS's
functional equivalence). Undecodable messages are rendered as `malformed`, never raised.
"""

from __future__ import annotations

import json
import struct
from typing import Any

from demi.targets.sdn.openflow.actions import Action, Instructions
from demi.targets.sdn.openflow.messages import (
    decode_extension,
    decode_flow_mod,
    decode_group_mod,
    decode_packet_out,
    split_buffered,
)
from demi.targets.sdn.openflow.oxm import (
    ETH_DST,
    ETH_SRC,
    ETH_TYPE,
    FIELDS,
    Match,
    decode_match,
    full_mask,
)
from demi.targets.sdn.openflow.wire import Malformed, Message, Port, Type, unpack
from demi.targets.sdn.packets import NO_NAMES, Hosts, brief_frame

_COMMANDS = ("add", "modify", "modify strict", "delete", "delete strict")
_REASONS = ("no match", "action", "invalid ttl")
_LABELS = {int(kind): kind.name.lower() for kind in Type}
_PORTS = {int(port): port.name.lower() for port in Port}
_PORT_CONFIG = ("down", "no_stp", "no_recv", "no_recv_stp", "no_flood", "no_fwd", "no_packet_in")
_MACS = (ETH_DST, ETH_SRC)


def label(data: bytes) -> str:
    """Return a message's type name, such as `flow_mod`, or `malformed` if it has no valid type."""
    if len(data) < 8:
        return "malformed"
    return (
        _LABELS.get(data[1], "malformed")
        if data[1] != Type.EXPERIMENTER
        else _extension_label(data)
    )


def _extension_label(data: bytes) -> str:
    """Return the label of an experimenter message: the first key of its JSON."""
    try:
        return str(next(iter(decode_extension(data))))
    except (Malformed, StopIteration, TypeError):
        return "experimenter"


def readable(data: bytes, hosts: Hosts = NO_NAMES) -> dict[str, object]:
    """Return the JSON form of an OpenFlow message, naming MAC addresses by `hosts`."""
    message, buffered = split_buffered(data)
    try:
        fields = _READ.get(data[1], _no_fields)(unpack(message), hosts)
        if buffered:
            fields["packet"] = _packet_out(unpack(buffered), hosts)["packet"]
        return fields
    except (Malformed, struct.error, IndexError) as problem:
        return {"malformed": str(problem), "bytes": data[:64].hex()}


def equal_in(data: bytes, hosts: Hosts = NO_NAMES) -> object:
    """Return a key that is equal for equivalent messages, ignoring transaction and sequence numbers."""
    said = readable(data, hosts)
    links = said.get("links", said.get("state"))
    if data[1] == Type.EXPERIMENTER and isinstance(links, dict):
        said = {**said, "links": {port: up for port, (_, up) in links.items()}, "state": None}
    return tuple((key, repr(value)) for key, value in sorted(said.items()))


def datagram(data: bytes, port: int) -> dict[str, Any]:
    """Return the JSON form of a datagram between controllers: its parsed JSON, or else its text."""
    try:
        content = json.loads(data)
    except ValueError:
        content = data.decode("ascii", "backslashreplace")
    return {"to": port, "says": content} if port else {"says": content}


def port_name(port: int) -> str:
    """Format a port number, using names such as `flood` for reserved ports."""
    return _PORTS.get(port, str(port))


def port_config_text(bits: int) -> str:
    """Name the configuration bits of a port, as in `no_flood no_fwd`."""
    return " ".join(name for bit, name in enumerate(_PORT_CONFIG) if bits >> bit & 1) or "default"


def match_text(match: Match) -> str:
    """Format a match, as in `in_port=1 eth_dst=00:..:01`, or as `*` if it matches everything."""
    return " ".join(_term_text(*term) for term in match) or "*"


def _term_text(index: int, value: int, mask: int) -> str:
    """Format one field of a match as `name=value`, with its mask if it has one."""
    text = value_text(index, value)
    return f"{FIELDS[index].name}={text}" + (f"/{mask:#x}" if mask != full_mask(index) else "")


def value_text(index: int, value: int) -> str:
    """Format a field's value in its usual notation, such as a MAC or IPv4 address."""
    name = FIELDS[index].name
    size = FIELDS[index].size
    if size == 6:
        return ":".join(f"{byte:02x}" for byte in value.to_bytes(6, "big"))
    if name in ("ipv4_src", "ipv4_dst", "arp_spa", "arp_tpa"):
        return ".".join(str(byte) for byte in value.to_bytes(4, "big"))
    if index == ETH_TYPE or size == 16:
        return f"{value:#x}"
    return port_name(value) if name == "in_port" else str(value)


def action_text(action: Action) -> str:
    """Format an action, as in `output 3` or `set vlan_vid=4196`."""
    match action:
        case ("output", int(port), _):
            return f"output {port_name(port)}"
        case ("set", int(index), int(value)):
            return f"set {FIELDS[index].name}={value_text(index, value)}"
    return " ".join(str(part) for part in action)


def instructions_text(instructions: Instructions) -> str:
    """Format a flow entry's instructions, as in `output 1, goto 2`, or as `drop` if there are none."""
    parts = [action_text(action) for action in instructions.apply]
    parts += ["clear"] if instructions.clear else []
    parts += [f"write {action_text(action)}" for action in instructions.write]
    parts += [f"goto {instructions.goto}"] if instructions.goto >= 0 else []
    return ", ".join(parts) or "drop"


def _flow_mod(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a flow-mod message."""
    mod = decode_flow_mod(message)
    seen: dict[str, object] = {
        "do": _COMMANDS[mod.command],
        "match": match_text(mod.match),
        "then": instructions_text(mod.instructions),
        "priority": mod.priority,
    }
    extra = {"table": mod.table, "idle": mod.idle, "hard": mod.hard, "flags": mod.flags}
    return seen | {key: value for key, value in extra.items() if value}


def _packet_out(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a packet-out message."""
    out = decode_packet_out(message)
    actions = ", ".join(action_text(action) for action in out.actions) or "drop"
    return {"packet": brief_frame(out.data, hosts), "in": port_name(out.in_port), "then": actions}


def _packet_in(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a packet-in message."""
    _, length, reason, table = struct.unpack_from("!IHBB", message.data, 8)
    match, offset = decode_match(message.data, 24)
    seen = {
        "packet": brief_frame(message.data[offset + 2 : offset + 2 + length], hosts),
        "at": match_text(match),
    }
    return seen | {"why": _REASONS[reason] if reason < 3 else str(reason), "table": table}


def _flow_removed(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a flow-removed message."""
    priority, reason, table = struct.unpack_from("!HBB", message.data, 16)
    match, _ = decode_match(message.data, 48)
    why = ("idle", "hard", "deleted", "group deleted")[reason & 3]
    return {"match": match_text(match), "why": why, "priority": priority, "table": table}


def _port_status(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a port-status message."""
    reason = ("added", "deleted", "modified")[message.data[8] % 3]
    number, state = struct.unpack_from("!I32xI", message.data, 16)
    return {"port": number, "why": reason, "link": "down" if state & 1 else "up"}


def _group_mod(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a group-mod message."""
    mod = decode_group_mod(message)
    buckets = [", ".join(action_text(a) for a in bucket.actions) for bucket in mod.buckets]
    kind = ("all", "select", "indirect", "fast fail-over")[mod.kind]
    return {
        "do": _COMMANDS[(0, 1, 3)[mod.command]],
        "group": mod.group,
        "type": kind,
        "buckets": buckets,
    }


def _error(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of an error message."""
    kind, code = struct.unpack_from("!HH", message.data, 8)
    about = label(message.data[12:20]) if len(message.data) >= 20 else "nothing"
    return {"type": kind, "code": code, "about": about}


def _multipart(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a multipart request or reply, which is just its kind."""
    return {"part": struct.unpack_from("!H", message.data, 8)[0]}


def _features(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a features message, which is the datapath id of a reply."""
    return {"dpid": struct.unpack_from("!Q", message.data, 8)[0]} if len(message.data) > 8 else {}


def _role(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of a role request or reply."""
    role = struct.unpack_from("!I", message.data, 8)[0]
    return {"role": ("same", "equal", "primary", "secondary")[role & 3]}


def _extended(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the JSON form of an experimenter message, with lists replaced by their length."""
    content = decode_extension(message.data)
    return {
        str(word): len(said) if isinstance(said, list) else said for word, said in content.items()
    }


def _no_fields(message: Message, hosts: Hosts) -> dict[str, object]:
    """Return the empty JSON form, for message types whose body is not shown."""
    return {}


_READ = {
    int(Type.FLOW_MOD): _flow_mod,
    int(Type.PACKET_OUT): _packet_out,
    int(Type.PACKET_IN): _packet_in,
    int(Type.FLOW_REMOVED): _flow_removed,
    int(Type.PORT_STATUS): _port_status,
    int(Type.GROUP_MOD): _group_mod,
    int(Type.ERROR): _error,
    int(Type.MULTIPART_REQUEST): _multipart,
    int(Type.MULTIPART_REPLY): _multipart,
    int(Type.FEATURES_REPLY): _features,
    int(Type.EXPERIMENTER): _extended,
    int(Type.ROLE_REQUEST): _role,
    int(Type.ROLE_REPLY): _role,
}
