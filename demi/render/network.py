"""Read the network of a trace, and trace a violation in it back to the message that has caused it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from msgspec.structs import replace

from demi.core.events import Kind
from demi.core.locations import RUNS, SENT
from demi.core.topology import Hop, Link, Way
from demi.faults.recognize import kind_of_entry
from demi.faults.sentences import describe
from demi.render.client_story import describe_message
from demi.render.sites import describe_frame, location_of
from demi.render.timeline import story_of
from demi.trace.deciding import DecidingStep
from demi.trace.locations import SourceLine, own_line
from demi.trace.model import TOPOLOGY, Entry, Trace, stored_in_footer
from demi.trace.topology import Topology

DRAWING = "drawing"
"""The footer key for the lines in which a target has drawn its system at the violation."""
GONE = "gone"
"""The value of a flow entry that has been removed."""
INPUTS_MAX = 5
_INPUT_VERBS = {
    "send": "sends to",
    "arp": "asks by ARP for",
    "migrate": "moves to",
    "ping": "pings",
}
SENT_MAX = 3
ENTRY_MAX = 60
LOG_MAX = 160
_DRAWN_WAY = re.compile(r"way +\S+ ─▶ (.+?)(?: ─✖ (.+?)| (↻))? +\((\S+) > (\S+)\)")


def topology_of(trace: Trace) -> Topology | None:
    """Return the network of a trace, or None if its system has no switches."""
    return stored_in_footer(trace.footer, TOPOLOGY, Topology) or _drawn_topology(trace)


def is_flow_entry(field: str) -> bool:
    """Return whether a field of a switch's state is a flow entry or a group, and not about a port."""
    return not field.startswith("port ")


def _drawn_topology(trace: Trace) -> Topology | None:
    """Return what the drawing in a trace of release 0.4.0 or earlier says about its network."""
    drawn = trace.footer.extra.get(DRAWING) if trace.footer else None
    lines = [str(line)[:200] for line in drawn] if isinstance(drawn, list) else []
    if not lines or not lines[0].startswith("network "):
        return None
    cables = [lines[0].removeprefix("network")]
    for line in lines[1:]:
        if not line.startswith(" "):
            break
        cables.append(line)
    words = [word.strip("()") for line in cables for word in line.split()]
    nodes = set(trace.header.nodes)
    links = tuple(
        Link(one, 0, other, 0)
        for one, symbol, other in zip(words, words[1:], words[2:], strict=False)
        if symbol in ("─", "╳") and {one, other} <= nodes
    )
    switches = tuple(node for node in trace.header.nodes if node in words)
    match = next(filter(None, map(_DRAWN_WAY.fullmatch, lines)), None)
    return Topology(switches, links, _drawn_way(trace, match, switches) if match else None)


def _drawn_way(trace: Trace, match: re.Match[str], switches: Sequence[str]) -> Way:
    """Return a drawn way. An entry counts as matched only if no other one of its switch names the hosts."""
    names, why, loop, source, destination = match.groups()
    state = story_of(trace).state_after(len(trace))
    for_pair = re.compile(rf"(\S+: )?({re.escape(source)}|\*)>{re.escape(destination)}( p\d+)?")
    hops = []
    for switch in (name for name in names.split(" ─▶ ") if name in switches):
        fields = state.node(switch).fields
        entries = [name for name in fields if for_pair.fullmatch(name) and fields[name] != GONE]
        hops.append(Hop(switch, tuple(entries) if len(entries) == 1 else ()))
    end = "lost" if why else "loop" if loop else "delivered"
    return Way(source, destination, tuple(hops), end, why or "")


def describe_ending(way: Way) -> str:
    """Say how the packets of a way end, as in `port 2 is down`."""
    if way.end != "lost":
        endings = {"loop": "and round again", "drop": "dropped", "delivered": way.why}
        return endings.get(way.end, way.end)
    if port := dead_port(way):
        return f"port {port} is down" if way.why.startswith("down") else f"there is no port {port}"
    reasons = {"miss": "no entry matches", "in_port": "sent back by the same port"}
    return reasons.get(way.why, way.why)


def dead_port(way: Way) -> str:
    """Return the port at which the packets of a way are lost, or ""."""
    return way.why.rpartition(" ")[2] if way.why.startswith(("down ", "no port ")) else ""


def way_links(way: Way) -> set[frozenset[str]]:
    """Return the pairs of switches between which the packets of a way pass."""
    return {frozenset((one.switch, other.switch)) for one, other in pairwise(way.hops)}


# ---- from the violation to a message


def find_deciding_message(trace: Trace, topology: Topology) -> DecidingStep | None:
    """Return the step at which the controller has made the network fail, if the trace shows one."""
    assert trace.violation is not None
    if topology.way is not None and (found := _blame_entry(trace, topology, topology.way)):
        return found
    if trace.violation.invariant == "BroadcastStorm":
        return _blame_repetition(trace, topology)
    return _blame_packet_in(trace) if trace.violation.invariant == "Ping" else None


def _changes_at(entry: Entry, node: str) -> Mapping[str, object]:
    return entry.delta if entry.name.node == node else entry.also.get(node, {})


def _last_change(trace: Trace, node: str, field: str, other_than: str) -> int:
    """Return the last step that has set a field of a node to anything but one value, or 0."""
    for step in range(len(trace), 0, -1):
        if _changes_at(trace.entries[step - 1], node).get(field, other_than) != other_than:
            return step
    return 0


def _blame_entry(trace: Trace, topology: Topology, way: Way) -> DecidingStep | None:
    """Return the step that has installed the entry which loses the packets, or else the newest of the way."""
    used = [(hop.switch, name) for hop in way.hops for name in hop.entries]
    if dead_port(way) or way.end == "drop" or way.why == "in_port":
        used = [(hop.switch, name) for hop in way.hops[-1:] for name in hop.entries[-1:]]
    if not used:
        return None
    step, switch, name = max((_last_change(trace, *one, GONE), *one) for one in used)
    initial = trace.header.boot.get("state", {}).get(switch, {})
    action = (_changes_at(trace.entries[step - 1], switch) if step else initial).get(name)
    events = [*_describe_dead_port(trace, way)]
    prelude = tuple(f"step {when}: {text}" for when, text in events if when < step)
    sequel = tuple(f"step {when}: {text}" for when, text in events if when >= step)
    if step:
        lifetime = _describe_timeouts(trace.entries[step - 1].msg)
        what = f"installs `{_shorten_entry(name)}` with `{action}` on {switch}{lifetime}"
        return replace(_blame_message(trace, topology, step, what), prelude=prelude, sequel=sequel)
    first = [one for one in topology.initial_entries if (one.switch, one.entry) == (switch, name)]
    frames = first[-1].frames if first else ()
    what = f"the controller installs `{_shorten_entry(name)}` with `{action}` on {switch}"
    helpers = _count_helpers(trace, topology, frames)
    return DecidingStep(0, "", "entry", what, "", frames, helpers, sequel)


def _shorten_entry(name: str) -> str:
    return name if len(name) <= ENTRY_MAX else f"{name[:ENTRY_MAX].rpartition(' ')[0]} ..."


def _describe_timeouts(flow_mod: object) -> str:
    """Return the end of a sentence that says when the entry of a flow-mod expires."""
    if not isinstance(flow_mod, dict) or flow_mod.get("do") != "add":
        return ""
    given = [f"{kind} timeout {flow_mod[kind]} s" for kind in ("idle", "hard") if kind in flow_mod]
    return f" ({', '.join(given) or 'no timeout'})"


def _blame_message(trace: Trace, topology: Topology, step: int, what: str) -> DecidingStep:
    entry = trace.entries[step - 1]
    sender = location_of(entry, SENT)
    node = entry.name.peer or entry.name.node
    frames = sender.frames if sender else ()
    helpers = _count_helpers(trace, topology, frames)
    return DecidingStep(step, entry.id, "entry", f"{node} {what}", node, frames, helpers)


def _count_helpers(trace: Trace, topology: Topology, frames: Sequence[SourceLine]) -> int:
    """Return 1 if other lines, too, send their messages through the innermost frame, as with `add_flow`."""
    senders = (location_of(entry, SENT) for entry in trace.entries)
    stacks = [one.frames for one in (*senders, *topology.initial_entries) if one is not None]
    callers = {stack[1] for stack in stacks if len(stack) > 1 and stack[:1] == tuple(frames[:1])}
    return int(len(frames) > 1 and len(callers) > 1)


def _describe_dead_port(trace: Trace, way: Way) -> Iterator[tuple[int, str]]:
    """Say when the port of a lost packet went down, and what the controller did about that."""
    port = dead_port(way)
    down = _last_change(trace, way.hops[-1].switch, f"port {port}", "up") if port else 0
    if not down:
        return
    switch = way.hops[-1].switch
    yield down, f"port {port} of {switch} goes down"
    for step, entry in enumerate(trace.entries[down:], down + 1):
        if (entry.name.peer, entry.name.label) == (switch, "port_status"):
            yield step, f"{entry.name.node} gets that port_status{_describe_reaction(trace, entry)}"
            return


def _packet_of(entry: Entry) -> str:
    """Return the packet that a step's message carries, such as `ping h1>h2`, or ""."""
    return str(entry.msg.get("packet", "")) if isinstance(entry.msg, dict) else ""


def _describe_reaction(trace: Trace, entry: Entry) -> str:
    """Return the end of a sentence that says which handler a step has run, and what that has sent."""
    probes = {one.id for one in trace.entries if one.id in entry.out and _packet_of(one) == "lldp"}
    # Link discovery probes ports whatever the application does.
    messages = [*dict.fromkeys(describe_message(one) for one in entry.out if one not in probes)]
    sent = ", ".join(messages[:SENT_MAX]) + (" and more" if len(messages) > SENT_MAX else "")
    handler = location_of(entry, RUNS)
    if handler is not None and (line := own_line(handler.frames[::-1])):
        return f" at {describe_frame(line)}, and sends {sent or 'nothing'}"
    if not sent and any(location_of(other, RUNS) for other in trace.entries):
        return ", for which the application has no handler"
    return f", and sends {sent or 'nothing'}"


def _blame_repetition(trace: Trace, topology: Topology) -> DecidingStep | None:
    """Return the first packet-out since the last input that floods what a switch has flooded before."""
    first = max((step for step, entry in enumerate(trace, 1) if entry.is_external), default=0)
    flooded: dict[tuple[str, str], int] = {}
    for step, entry in enumerate(trace.entries[first:], first + 1):
        if entry.name.label == "packet_out" and isinstance(entry.msg, dict) and len(entry.out) > 1:
            packet = str(entry.msg.get("packet"))
            switch = entry.name.node
            if (earlier := flooded.setdefault((switch, packet), step)) < step:
                what = f"makes {switch} flood `{packet}` again, as in step {earlier}"
                return _blame_message(trace, topology, step, what)
    return None


def _blame_packet_in(trace: Trace) -> DecidingStep | None:
    """Return a lead for a ping whose last attempt has ended at the controller."""
    assert trace.violation is not None
    hosts = trace.violation.detail.nodes

    def is_of_ping(entry: Entry) -> bool:
        words = re.split(r"[ >]", _packet_of(entry))
        return entry.name.kind == Kind.DELIVER and any(host in words for host in hosts)

    steps = [step for step, entry in enumerate(trace, 1) if is_of_ping(entry)]
    asked = [step for step in steps if trace.entries[step - 1].name.label == "packet_in"]
    if not asked:
        return None
    entry = trace.entries[asked[-1] - 1]
    later = [trace.entries[step - 1] for step in steps if step > asked[-1]]
    if any(other.name.label != "packet_out" for other in later):
        return None  # The controller has passed it on.
    sent = ", ".join(dict.fromkeys(map(describe_message, entry.out))) or "nothing"
    node = entry.name.node
    what = f"{node} gets `{_packet_of(entry)}` from {entry.name.peer} and sends {sent}"
    what += f"; it logs `{entry.log[-1][:LOG_MAX]}`" if entry.log else ""
    # A minimized run needs its faults, and the controller's state has been wrong since it handled one.
    for step in range(asked[-1] - 1, 0, -1) if trace.header.parent else ():
        fault = trace.entries[step - 1]
        handler = location_of(fault, RUNS)
        if handler is not None and (fault.is_external or fault.name.label == "port_status"):
            event = f"{fault.name.label}({fault.name.peer or fault.name.node})"
            reaction = f"{node} handles {event}, the last fault before the pings fail"
            sequel = (f"step {asked[-1]}: {what}",)
            return DecidingStep(
                step, fault.id, "unrouted", reaction, node, handler.frames, sequel=sequel
            )
    handler = location_of(entry, RUNS)
    return DecidingStep(
        asked[-1], entry.id, "unrouted", what, node, handler.frames if handler else ()
    )


def describe_inputs(trace: Trace) -> list[str]:
    """Return the last inputs of a network, such as `step 18: h3 moves to s1`."""
    inputs = [(step, entry) for step, entry in enumerate(trace, 1) if entry.is_external]
    return [f"step {step}: {_describe_input(entry)}" for step, entry in inputs[-INPUTS_MAX:]]


def _describe_input(entry: Entry) -> str:
    name = entry.name
    given = entry.msg if isinstance(entry.msg, dict) else {}
    if (kind := kind_of_entry(entry)) and (sentence := describe(kind, entry.external())):
        return sentence
    if name.label in _INPUT_VERBS and "to" in given:
        return f"{name.node} {_INPUT_VERBS[name.label]} {given['to']}"
    if name.label == "wait" and "seconds" in given:
        return f"{given['seconds']} s pass"
    return entry.id.removeprefix("ext:").rpartition("#")[0]
