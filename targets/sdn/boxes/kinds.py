"""Middlebox models, each a function of a packet and of the facts that the box remembers.

A box queries one fact at a time ("does this flow exist?"). The same function therefore serves the
simulation, where memory is bounded, and the decision procedure, where facts only accumulate.

    firewall  "deny": [["outside", "office"]] or "allow": [...]; responses to allowed flows always pass
              "ban": [["guests", "trap"]]: a guest who contacts the trap is blocked in both directions
    nat       "address": HOST; packets from the first end of its link appear to come from that host
    cache     responds for servers whose data it has seen, except for "deny": [["guests", "db"]]
    balancer  sits on a host's link and forwards its requests to one of "servers", chosen by sender
    ids       diverts packets from "suspect" to the host "scrubber", towards the second end of its link
    scrubber  sits on a host's link and forwards diverted packets to their original destination

With "size": N, a box remembers N facts and evicts the oldest. The models follow Panda et al.,
"Verifying reachability in networks with mutable datapaths", NSDI'17.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

ECHO = 7
CLIENT = 1000
"""The UDP ports of requests: hosts serve the first and send from the second."""
TRANSLATED = 20_000  # and above: ports of a box that speaks for a host, one for each host
Pairs = tuple[tuple[frozenset[str], frozenset[str]], ...]
Fact = tuple[str, ...]
Knows = Callable[[Fact], bool]


class Packet(NamedTuple):
    """An abstract UDP packet, with the history that the policy is checked against.

    Attributes:
        src, sport, dst, dport: The header that switches and boxes see, with hosts by name.
        asks: Whether it is a request rather than a response.
        by: The host that really sent it.
        origin: The host whose data a response holds.
        asker: The host that a response is for.
        via: The middleboxes that it has passed.
        goal: Its destination after a scrubber.
        back: The senders that boxes have rewritten on the way, for translating the response.
    """

    src: str
    sport: int
    dst: str
    dport: int
    asks: bool
    by: str
    origin: str = ""
    asker: str = ""
    via: tuple[str, ...] = ()
    goal: str = ""
    back: tuple[tuple[str, int], ...] = ()


def question(src: str, dst: str) -> Packet:
    """Return a request packet from `src` to `dst`."""
    return Packet(src, CLIENT, dst, ECHO, True, src)


def answer(packet: Packet, by: str) -> Packet:
    """Return the response that `by` sends to a request. Its source address is the request's destination."""
    return Packet(
        packet.dst,
        packet.dport,
        packet.src,
        packet.sport,
        False,
        by,
        packet.dst,
        packet.by,
        back=packet.back,
    )


class Done(NamedTuple):
    """The result of a middlebox: the packets it emits, each with its link end (0 or 1), and new facts."""

    out: tuple[tuple[int, Packet], ...] = ()
    learned: tuple[Fact, ...] = ()


DROPPED = Done()


@dataclass(frozen=True, slots=True)
class Box:
    """A stateful middlebox, such as a firewall or NAT, modelled as a packet handler that queries and
    learns facts.

    Attributes:
        take: Processes a packet, given the link end it enters by and a way to query facts.
        size: How many facts it remembers, or 0 for no limit.
        bans: Whether learning a fact can block packets that passed before.
        tells: Returns the features by which the box distinguishes a host.
    """

    name: str
    kind: str
    take: Callable[[Packet, int, Knows], Done]
    size: int = 0
    bans: bool = False
    tells: Callable[[str], object] = lambda host: None

    def handle(self, packet: Packet, end: int, knows: Knows) -> Done:
        """Process a packet, and add this box to the `via` field of every packet emitted."""
        done = self.take(packet, end, knows)
        out = [
            (to, emitted._replace(via=tuple(sorted({*emitted.via, self.name}))))
            for to, emitted in done.out
        ]
        return Done(tuple(out), done.learned)


@dataclass(frozen=True, slots=True)
class Settings:
    """The validated settings of one middlebox. `numbers` gives each host's index."""

    name: str
    numbers: Mapping[str, int]
    deny: Pairs = ()
    allow: Pairs | None = None
    address: str = ""
    servers: tuple[str, ...] = ()
    suspect: frozenset[str] = frozenset()
    scrubber: str = ""
    size: int = 0
    ban: Pairs = ()


def among(pairs: Pairs, src: str, dst: str) -> bool:
    """Return whether any of the (sources, destinations) pairs covers packets from `src` to `dst`."""
    return any(src in sources and dst in destinations for sources, destinations in pairs)


def _firewall(given: Settings) -> Callable[[Packet, int, Knows], Done]:
    """Return the packet handler of a stateful firewall."""
    watched = frozenset[str]().union(*(sources for sources, _ in given.ban))

    def take(packet: Packet, end: int, knows: Knows) -> Done:
        """Pass allowed packets and responses to known flows; drop the rest, and all traffic of banned
        hosts.
        """
        src = packet.src
        dst = packet.dst
        if any(host in watched and knows(ban_of(host)) for host in (src, dst)):
            return DROPPED
        banned = (ban_of(src),) if among(given.ban, src, dst) else ()
        allowed = given.allow is None or among(given.allow, src, dst)
        if allowed and not among(given.deny, src, dst):
            flow = _flow_fact(src, packet.sport, dst, packet.dport)
            return Done(((1 - end, packet),), (*banned, flow))
        if knows(_flow_fact(dst, packet.dport, src, packet.sport)):
            return Done(((1 - end, packet),))
        return DROPPED

    return take


def ban_of(host: str) -> Fact:
    """Return the fact that a firewall has banned this host."""
    return ("banned", host)


def _flow_fact(src: str, sport: int, dst: str, dport: int) -> Fact:
    """Return the fact that a firewall has let this flow through."""
    return ("flow", f"{src}:{sport}", f"{dst}:{dport}")


def _translate_source(packet: Packet, given: Settings, word: str) -> tuple[Packet, Fact]:
    """Rewrite a packet's source to the box's address. Also return the fact needed to translate back."""
    own = TRANSLATED + given.numbers[packet.src]
    sender = (packet.src, packet.sport)
    there = packet._replace(src=given.address, sport=own, back=(*packet.back, sender))
    return there, (word, f"{packet.src}:{packet.sport}")


def _translate_back(packet: Packet, word: str, knows: Knows) -> Packet | None:
    """Readdress a response to the original sender, or return None if the box knows no such sender."""
    if not packet.back:
        return None
    host, port = packet.back[-1]
    if not knows((word, f"{host}:{port}")):
        return None
    return packet._replace(dst=host, dport=port, back=packet.back[:-1])


def _nat(given: Settings) -> Callable[[Packet, int, Knows], Done]:
    """Return the packet handler of a NAT."""

    def take(packet: Packet, end: int, knows: Knows) -> Done:
        """Translate outgoing packets, and let in only the responses to them."""
        if end == 0:
            outside, fact = _translate_source(packet, given, "inside")
            return Done(((1, outside),), (fact,))
        inside = _translate_back(packet, "inside", knows) if packet.dst == given.address else None
        return DROPPED if inside is None else Done(((0, inside),))

    return take


def _cache(given: Settings) -> Callable[[Packet, int, Knows], Done]:
    """Return the packet handler of a cache."""

    def take(packet: Packet, end: int, knows: Knows) -> Done:
        """Remember passing responses, and answer permitted requests for data that is cached."""
        if not packet.asks:
            return Done(((1 - end, packet),), (("data", packet.origin),))
        if not among(given.deny, packet.src, packet.dst) and knows(("data", packet.dst)):
            return Done(((end, answer(packet, given.name)),))
        return Done(((1 - end, packet),))

    return take


def _balancer(given: Settings) -> Callable[[Packet, int, Knows], Done]:
    """Return the packet handler of a load balancer."""

    def take(packet: Packet, end: int, knows: Knows) -> Done:
        """Forward a request to the server chosen by its sender, or a response back to the client."""
        if packet.dst != given.address:
            return Done(((1 - end, packet),))
        if packet.asks:
            server = given.servers[given.numbers[packet.src] % len(given.servers)]
            there, fact = _translate_source(packet, given, "client")
            return Done(((1, there._replace(dst=server)),), (fact,))
        back = _translate_back(packet, "client", knows)
        if back is None:
            return DROPPED
        return Done(((1, back._replace(src=given.address, sport=ECHO)),))

    return take


def _ids(given: Settings) -> Callable[[Packet, int, Knows], Done]:
    """Return the packet handler of an intrusion detector."""

    def take(packet: Packet, end: int, knows: Knows) -> Done:
        """Divert packets from suspect hosts to the scrubber, unless they are already scrubbed."""
        if packet.src in given.suspect and not packet.goal and CLEAN not in packet.via:
            return Done(((1, packet._replace(dst=given.scrubber, goal=packet.dst)),))
        return Done(((1 - end, packet),))

    return take


CLEAN = "clean"
"""The marker in `Packet.via` for a packet that has passed a scrubber."""


def _scrubber(given: Settings) -> Callable[[Packet, int, Knows], Done]:
    """Return the packet handler of a scrubber."""

    def take(packet: Packet, end: int, knows: Knows) -> Done:
        """Mark a diverted packet as clean, and send it to its original destination."""
        if packet.dst != given.address or not packet.goal:
            return DROPPED
        clean = packet._replace(dst=packet.goal, goal="", via=(*packet.via, CLEAN))
        return Done(((1, clean),))

    return take


KINDS: Mapping[
    str, tuple[Callable[[Settings], Callable[[Packet, int, Knows], Done]], tuple[str, ...]]
] = {
    "firewall": (_firewall, ()),
    "nat": (_nat, ("address",)),
    "cache": (_cache, ()),
    "balancer": (_balancer, ("servers",)),
    "ids": (_ids, ("suspect", "scrubber")),
    "scrubber": (_scrubber, ()),
}
"""For each kind of middlebox, the factory of its packet handler and its required settings."""
ON_HOSTS = ("balancer", "scrubber")
"""The kinds of middlebox that sit on a host's link and use that host's address."""


def build(kind: str, given: Settings) -> Box:
    """Build a middlebox of the given kind from its settings."""
    rules = (*given.deny, *(given.allow or ()), *given.ban)

    def host_features(host: str) -> object:
        """Return everything in the settings that distinguishes this host from others."""
        turn = given.numbers[host] % len(given.servers) if given.servers else 0
        named = host in (given.address, given.scrubber, *given.servers) and host
        return turn, named, host in given.suspect, [(host in a, host in b) for a, b in rules]

    return Box(given.name, kind, KINDS[kind][0](given), given.size, bool(given.ban), host_features)


def said(fact: Fact) -> tuple[str, str]:
    """Format a fact for display, as its subject and its value."""
    return f"{fact[0]} {fact[1]}", fact[2] if len(fact) > 2 else "known"
