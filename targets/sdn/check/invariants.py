"""The forwarding invariants: no loops or black holes, and reachability, isolation and waypoints.

Each is checked for every pair of hosts when the network is quiescent, so a violation is persistent.
With `transient`, they are checked after every table change, and the report says so. Reachability is judged
by a datagram, and the others by every class of IPv4 packets. Isolation and waypoints also apply to each
packet that arrives.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from demi.core.invariant import Detail, Invariant, Memory, View
from demi.targets.sdn.arrivals import Arrival
from demi.targets.sdn.check.fates import Broken, Fates, Pair, Question
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.check.routes import describe_duration, find_route
from demi.targets.sdn.check.transport import COMBINATIONS_MAX, class_of
from demi.targets.sdn.check.walk import End, Fate
from demi.targets.sdn.view import NetworkView

DEAD = "dead port"  # held against a controller even where hosts are parted: the entry must go
# control messages that may follow an input: all, and per switch
CHATTER = 2000
CHATTER_EACH = 200


@dataclass(slots=True)
class PairInvariant:
    """An invariant that applies one check to every pair of hosts, and reports the first failure.

    Attributes:
        transient: Check after every change, not only when the network is quiescent.
        after: The number of inputs before checking starts.
    """

    name: str
    doc: str
    fates: Fates
    policy: Policy
    transient: bool = False
    after: int = 0

    def start(self) -> Memory:
        """Return the initial memory: no flow tables, links or arrivals have been checked yet."""
        return (), 0

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check the tables, and the packets that have arrived since the last check."""
        assert isinstance(view, NetworkView) and isinstance(memory, tuple)
        stamp, judged = memory
        arrivals = view.world.traffic.arrivals.log
        stamp, detail = self._check_tables(view, stamp)
        if detail is None and judged < len(arrivals):
            detail = self._check_arrivals(view, arrivals[judged:])
        return (stamp, len(arrivals)), detail

    def _check_arrivals(self, view: NetworkView, arrivals: Sequence[Arrival]) -> Detail | None:
        """Report the first packet that has arrived against the policy."""
        world = view.world
        question = _OF_ARRIVALS.get(self.name)
        if not question or world.outside.taken < self.after:
            return None
        return next(filter(None, (question(self.policy, arrival) for arrival in arrivals)), None)

    def _check_tables(self, view: NetworkView, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check all pairs of hosts, if the tables or links have changed since the last check."""
        if not (view.settled or self.transient) or view.world.outside.taken < self.after:
            return memory, None
        wiring = view.world.wiring
        stamp = (wiring.version, view.world.tables_version())
        if stamp == memory:
            return memory, None
        self.fates.update(wiring, by_class=True)
        if not self.fates.is_complete:
            view.world.notices.add(
                "entries for source and destination ports overlap in too many ways: each entry"
                f" was checked, but only {COMBINATIONS_MAX} of their combinations"
            )
        found = self.fates.first(self.name)
        if found is None:
            return stamp, None
        text = f"{found.text} ({'persistent' if view.settled else 'transient'})"
        if view.settled and self.name == "BlackHole":
            pair = self.fates.pairs[self.fates.position(self.name) or 0]
            route = find_route(pair.walker, pair, "lost", found.nodes[0])
            if route and (duration := describe_duration(wiring, route)):
                text += f", {duration}"
        return stamp, Detail(found.nodes, text, found.role)


def _loop(policy: Policy, pair: Pair, fate: Fate) -> Broken | None:
    """Report a forwarding loop on the path between a pair of hosts."""
    loops = fate.of("loop")
    if not loops:
        return None
    text = f"packets {_pair_label(pair)} loop at {loops[0].at} (way: {' '.join(fate.path)})"
    return Broken("", (loops[0].at,), text)


def _check_black_hole(policy: Policy, pair: Pair, fate: Fate) -> Broken | None:
    """Report packets between a pair of hosts that are lost although they should arrive."""
    lost = fate.of("lost")
    if not lost or _is_acceptable(policy, pair, fate):
        return None
    end = next((end for end in lost if _dead_port(end)), lost[0])
    dead = _dead_port(end)
    if not dead and not pair.connected:
        return None
    why = f"its entry names port {dead}, where nothing is" if dead else _WORDS.get(end.why, end.why)
    text = f"packets {_pair_label(pair)} vanish at {end.at}: {why} (way: {' '.join(fate.path)})"
    return Broken(DEAD if dead else end.why, (end.at,), text)


def _is_acceptable(policy: Policy, pair: Pair, fate: Fate) -> bool:
    """Return whether the packets arrive, go to the controller, or are not required to arrive."""
    return (
        fate.reaches(pair.dst.name)
        or fate.undecided()
        or not policy.must_reach(pair.src.name, pair.dst.name)
        # A policy names hosts, so it does not forbid filtering some of their ports or protocols.
        or ((policy.allows_drops or not pair.is_datagram) and _is_filtered(pair, fate))
    )


def _is_filtered(pair: Pair, fate: Fate) -> bool:
    """Return whether packets end as a firewall would end them, or are meant for a router."""
    if pair.src.next_hop(pair.dst.ip) != pair.dst.ip:
        return True  # They would carry the gateway's MAC address, which only the controller knows.
    return any(end.kind == "drop" or end.why == "miss" for end in fate.ends)


def _pair_label(pair: Pair) -> str:
    """Format a pair of hosts as `h1 > h2`, or `h1 > h2 (TCP port 80)` if entries tell protocols apart."""
    label = f"{pair.src.name} > {pair.dst.name}"
    return f"{label} ({pair.kind.describe()})" if pair.kind else label


def _dead_port(end: End) -> str:
    """Return the down or missing port at which packets are lost, or "" for any other ending."""
    return end.why.rpartition(" ")[2] if end.why.startswith(("down ", "no port")) else ""


_WORDS = {"in_port": "an entry sends them back where they came from", "miss": "no entry matches"}


def _check_reachability(policy: Policy, pair: Pair, fate: Fate) -> Broken | None:
    """Report a connected pair whose packets are dropped or misdelivered against the policy."""
    if (
        not pair.connected
        or not pair.is_datagram
        or _is_acceptable(policy, pair, fate)
        or fate.of("lost")
        or fate.of("loop")
    ):
        return None
    src = pair.src.name
    dst = pair.dst.name
    ends = ", ".join(f"{end.kind} at {end.at}" for end in fate.ends) or "nowhere"
    role = "astray" if fate.of("delivered") else "dropped"
    nodes = tuple(dict.fromkeys(end.at for end in fate.ends))
    return Broken(role, nodes, f"{dst} should be reachable from {src}; packets end: {ends}")


def _check_isolation(policy: Policy, pair: Pair, fate: Fate) -> Broken | None:
    """Report packets that arrive although the policy isolates the two hosts."""
    src = pair.src.name
    dst = pair.dst.name
    if (src, dst) not in policy.isolate or not fate.reaches(dst):
        return None
    if pair.kind and pair.kind.may_be_reply and (dst, src) not in policy.isolate:
        return None  # The other host may begin a conversation, which needs replies.
    how = f" with {pair.kind.describe()}" if pair.kind else ""
    return Broken("", (dst,), f"{src} must not reach {dst}, and does{how} ({' '.join(fate.path)})")


def _check_waypoint(policy: Policy, pair: Pair, fate: Fate) -> Broken | None:
    """Report packets that arrive without passing the switch that the policy requires."""
    src = pair.src.name
    dst = pair.dst.name
    point = (policy.waypoint or {}).get((src, dst))
    if point is None or not (bypass := pair.walker.find_bypass(pair.start, dst, point)):
        return None
    return Broken(
        "", (point,), f"packets {_pair_label(pair)} do not pass {point} ({' '.join(bypass)})"
    )


def _check_isolation_of_arrival(policy: Policy, arrival: Arrival) -> Detail | None:
    """Report a packet that has arrived although the policy isolates the two hosts."""
    if (arrival.src, arrival.dst) not in policy.isolate:
        return None
    kind = class_of(arrival.headers).describe()
    text = f"{arrival.src} must not reach {arrival.dst}, and a packet has arrived ({kind})"
    return Detail((arrival.dst,), text)


def _check_waypoint_of_arrival(policy: Policy, arrival: Arrival) -> Detail | None:
    """Report a packet that has arrived without passing the switch that the policy requires."""
    point = (policy.waypoint or {}).get((arrival.src, arrival.dst))
    if point is None or point in arrival.switches:
        return None
    label = f"{arrival.src} > {arrival.dst} ({class_of(arrival.headers).describe()})"
    return Detail((point,), f"a packet {label} has arrived without passing {point}")


_OF_ARRIVALS: dict[str, Callable[[Policy, Arrival], Detail | None]] = {
    "Isolation": _check_isolation_of_arrival,
    "Waypoint": _check_waypoint_of_arrival,
}
QUESTIONS: dict[str, Question] = {
    "ForwardingLoop": _loop,
    "BlackHole": _check_black_hole,
    "Reachability": _check_reachability,
    "Isolation": _check_isolation,
    "Waypoint": _check_waypoint,
}
_DOCS = {
    "ForwardingLoop": "no packet is forwarded in a loop",
    "BlackHole": "no flow entry sends packets into a black hole",
    "Reachability": "hosts reach one another if cables connect them and the policy allows it",
    "Isolation": "hosts that the policy isolates do not reach one another",
    "Waypoint": "packets pass the switch that the policy names",
}


@dataclass(slots=True)
class Storm:
    """The invariant that no packet causes a broadcast storm or an endless exchange of control messages."""

    limit: int
    name: str = "BroadcastStorm"
    doc: str = "no packet makes more than a bounded number of hops"

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report too many packet hops or control messages that have one cause."""
        assert isinstance(view, NetworkView)
        world = view.world
        topology = view.world.topology
        caused = world.causes.current
        # A flood may cross each link in both directions, and reach each host.
        if caused.hops > self.limit + 2 * len(topology.links) + len(topology.hosts):
            return memory, Detail((), f"one packet has made {caused.hops} hops: packets multiply")
        repeated = world.causes.repeated_hops
        if repeated > self.limit:
            return memory, Detail((), f"packets have repeated {repeated} hops: packets multiply")
        if caused.messages > CHATTER + CHATTER_EACH * len(topology.switches):
            text = f"one event has caused {caused.messages} control messages, and no end"
            return memory, Detail((view.names[0],), text, "control")
        return memory, None


@dataclass(slots=True)
class PingsAnswered:
    """The invariant that the final pings of a run are answered.

    Without a policy, it applies only to hosts that have had an answer before, unless an entry drops the ping.
    """

    policy: Policy
    name: str = "Ping"
    doc: str = "once the network has settled, connected hosts answer each other's pings"

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report a final ping that has been given up although it should have been answered."""
        assert isinstance(view, NetworkView)
        traffic = view.world.traffic
        policy = self.policy
        ping = traffic.failed
        if ping is None:
            return memory, None
        src = ping.src.name
        dst = ping.dst.name
        has_worked = (src, dst) in traffic.answered
        if policy.allows_drops and (ping.was_dropped or not has_worked):
            return memory, None
        if not (policy.must_reach(src, dst) and policy.must_reach(dst, src)):
            return memory, None
        text = f"{dst} answers none of {ping.attempts} pings of {src}, although links connect them"
        if has_worked:
            return memory, Detail((src, dst), f"{text} and it has answered before", "no longer")
        return memory, Detail((src, dst), text, "never")


def pair_invariants(policy: Policy, transient: bool, after: int = 0) -> Sequence[Invariant]:
    """Return the invariants about pairs of hosts, which share one forwarding analysis."""
    shared = Fates(policy, QUESTIONS)
    return [
        PairInvariant(name, doc, shared, policy, transient, after) for name, doc in _DOCS.items()
    ]
