"""The forwarding invariants: no loops or black holes, and reachability, isolation and waypoints.

Each is checked for every pair of hosts when the network is quiescent, so a violation is persistent.
With `transient`, they are checked after every table change, and the report says so.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from demi.core.invariant import Detail, Invariant, Memory, View
from demi.targets.sdn.causes import COUNTS_REPEATED_HOPS
from demi.targets.sdn.check.fates import Broken, Fates, Pair, Question
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.check.walk import End, Fate
from demi.targets.sdn.network.switch import AS_OPEN_VSWITCH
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
    transient: bool = False
    after: int = 0

    def start(self) -> Memory:
        """Return the initial memory: no flow tables or links have been checked yet."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check all pairs of hosts, if the tables or links have changed since the last check."""
        assert isinstance(view, NetworkView)
        if not (view.settled or self.transient) or view.world.outside.taken < self.after:
            return memory, None
        wiring = view.world.wiring
        stamp = (wiring.version, view.world.tables_version())
        if stamp == memory:
            return memory, None
        self.fates.update(wiring)
        found = self.fates.first(self.name)
        if found is None:
            return stamp, None
        how = "persistent" if view.settled else "transient"
        return stamp, Detail(found.nodes, f"{found.text} ({how})", found.role)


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
        or (policy.allows_drops and _is_filtered(pair, fate))
    )


def _is_filtered(pair: Pair, fate: Fate) -> bool:
    """Return whether packets end as a firewall would end them, or are meant for a router."""
    if pair.src.next_hop(pair.dst.ip) != pair.dst.ip:
        return True  # They would carry the gateway's MAC address, which only the controller knows.
    return any(end.kind == "drop" or end.why == "miss" for end in fate.ends)


def _pair_label(pair: Pair) -> str:
    """Format a pair of hosts as `h1 > h2`."""
    return f"{pair.src.name} > {pair.dst.name}"


def _dead_port(end: End) -> str:
    """Return the down or missing port at which packets are lost, or "" for any other ending."""
    return end.why.rpartition(" ")[2] if end.why.startswith(("down ", "no port")) else ""


_WORDS = {"in_port": "an entry sends them back where they came from", "miss": "no entry matches"}


def _check_reachability(policy: Policy, pair: Pair, fate: Fate) -> Broken | None:
    """Report a connected pair whose packets are dropped or misdelivered against the policy."""
    if (
        not pair.connected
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
    return Broken("", (dst,), f"{src} must not reach {dst}, and does ({' '.join(fate.path)})")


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
        if world.model < AS_OPEN_VSWITCH:
            return memory, self._check_totals(view)
        caused = world.causes.current
        # A flood may cross each link in both directions, and reach each host.
        if caused.hops > self.limit + 2 * len(topology.links) + len(topology.hosts):
            return memory, Detail((), f"one packet has made {caused.hops} hops: packets multiply")
        repeated = world.causes.repeated_hops
        if world.model >= COUNTS_REPEATED_HOPS and repeated > self.limit:
            return memory, Detail((), f"packets have repeated {repeated} hops: packets multiply")
        if caused.messages > CHATTER + CHATTER_EACH * len(topology.switches):
            text = f"one event has caused {caused.messages} control messages, and no end"
            return memory, Detail((view.names[0],), text, "control")
        return memory, None

    def _check_totals(self, view: NetworkView) -> Detail | None:
        """Count everything since the last input together, as earlier versions of the model did."""
        world = view.world
        if world.frames > self.limit:
            text = f"{world.frames} hops since the last input: packets multiply"
            return Detail((), text)
        if world.chatter > CHATTER + CHATTER_EACH * len(world.topology.switches):
            text = f"{world.chatter} control messages since the last input or timer, and no end"
            return Detail((view.names[0],), text, "control")
        return None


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
    return [PairInvariant(name, doc, shared, transient, after) for name, doc in _DOCS.items()]
