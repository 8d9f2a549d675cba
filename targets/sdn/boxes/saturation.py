"""Compute all packets that can ever arrive, as a fixed point in which middleboxes never forget.

If each packet meets each box both before and after the box has learned a fact, packet order is
irrelevant. One growing set of packets and facts then covers every run. A packet that was dropped for
lack of a fact is retried when that fact is learned. Packets follow the switches' real flow tables.

"Never arrives" is always correct. "Can arrive" is a proposal that a run must confirm, because boxes
that forget or ban may allow no such order (see `orders.py`). For the complexity, see Velner et al.,
"Some complexity results for stateful network verification", TACAS'16.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from demi.core.errors import TargetError
from demi.targets.sdn.boxes.kinds import Fact, Packet, answer, question
from demi.targets.sdn.boxes.plan import Plan
from demi.targets.sdn.check.classes import Traffic, deciding
from demi.targets.sdn.network.pipeline import Output
from demi.targets.sdn.network.wiring import Host, Port, Wiring
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.oxm import Headers

PACKETS_MAX = 2_000_000  # different packets at different places: some gigabytes


class Place(NamedTuple):
    """Where a packet arrives: a host, a switch port, or one end of a middlebox's link."""

    name: str
    port: int = 0


@dataclass(slots=True)
class Step:
    """A packet at a place, with its predecessor step (`before`, or -1) and the facts that step `used`."""

    place: Place
    packet: Packet
    before: int
    used: tuple[Fact, ...] = ()


class Outcome(NamedTuple):
    """One possible result of processing a packet: the facts assumed, those learned, and the packets
    emitted.
    """

    known: tuple[Fact, ...]
    unknown: tuple[Fact, ...]
    learned: tuple[Fact, ...]
    out: tuple[tuple[Place, Packet], ...]


@dataclass
class Saturation:
    """The fixed point of all packets and middlebox facts that requests between hosts can produce.

    Attributes:
        steps: Every reachable pair of a packet and a place.
        learned: For each (box, fact), the step that first established it.
    """

    plan: Plan
    wiring: Wiring
    steps: list[Step] = field(default_factory=list)
    learned: dict[tuple[str, Fact], int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Find the header fields that the flow tables match on, and set up the caches."""
        switches = self.wiring.switches.values()
        tables = [switch.forwarding for switch in switches if switch is not None]
        self.fields = frozenset[int]().union(*(deciding(table) for table in tables))
        self.asked: tuple[tuple[str, str], ...] = ()
        self._traffic = Traffic(self.fields)
        self._known: dict[tuple[Place, Packet], int] = {}
        self._waiting: dict[tuple[str, Fact], list[int]] = {}
        self._classes: dict[tuple[str, str], Headers] = {}
        self._ways: dict[tuple[Port, Headers], tuple[Place, ...]] = {}

    def run(self, hosts: Sequence[str]) -> None:
        """Send a request between every pair of hosts, and propagate packets until nothing new happens."""
        self.asked = tuple([(src, dst) for src in hosts for dst in hosts if src != dst])
        for src, dst in self.asked:
            self._add_step(self.entrance(src), question(src, dst), -1)
        done = 0
        while done < len(self.steps):
            step = self.steps[done]
            for outcome in self.outcomes(step.place, step.packet):
                for place, packet in outcome.out:
                    self._add_step(place, packet, done, outcome.known)
                for fact in outcome.unknown:
                    if (step.place.name, fact) not in self.learned:
                        self._waiting.setdefault((step.place.name, fact), []).append(done)
                for fact in outcome.learned:
                    self._add_fact(step.place.name, fact, done)
            done += 1
            if done > PACKETS_MAX:
                raise TargetError(
                    f"the network produces more than {PACKETS_MAX} distinct packets; the"
                    " middleboxes may be rewriting packets endlessly",
                    where=self.plan.topology.name,
                )

    def arrivals(self) -> Iterator[tuple[int, str, Packet]]:
        """Yield (step number, host, packet) for every packet that reaches its destination."""
        for number, step in enumerate(self.steps):
            if step.place.name == step.packet.dst:
                yield number, step.place.name, step.packet

    def history(self, number: int) -> list[tuple[str, str]]:
        """Return the (source, destination) requests that lead to a step, in dependency order."""
        found: list[tuple[str, str]] = []
        for fact, box in self._needed_facts(number):
            earlier = self.history(self.learned[box, fact])
            found += [request for request in earlier if request not in found]
        while self.steps[number].before >= 0:
            number = self.steps[number].before
        packet = self.steps[number].packet
        return [*found, (packet.src, packet.dst)]

    def _needed_facts(self, number: int) -> list[tuple[Fact, str]]:
        """Return the facts from other requests that boxes needed on the path to a step, earliest first."""
        needed: list[tuple[Fact, str]] = []
        way = {number}
        while number >= 0:
            step = self.steps[number]
            number = step.before
            needed += [(fact, self.steps[number].place.name) for fact in reversed(step.used)]
            way.add(number)
        return [(fact, box) for fact, box in reversed(needed) if self.learned[box, fact] not in way]

    # ---- places

    def _add_step(
        self, place: Place, packet: Packet, before: int, used: tuple[Fact, ...] = ()
    ) -> None:
        """Add a step for a packet at a place, unless it is already known."""
        if (place, packet) not in self._known:
            self._known[place, packet] = len(self.steps)
            self.steps.append(Step(place, packet, before, used))

    def _add_fact(self, box: str, fact: Fact, number: int) -> None:
        """Record that a box has learned a fact, and retry the packets that waited for it."""
        if (box, fact) not in self.learned:
            self.learned[box, fact] = number
            for waiting in self._waiting.pop((box, fact), ()):
                again = self.steps[waiting]  # as a step of its own: its first outcome stays
                self.steps.append(Step(again.place, again.packet, again.before, again.used))

    def entrance(self, host: str) -> Place:
        """Return the first place that a host's packets arrive at."""
        return Place(*self.plan.enters.get(host, self.wiring.hosts[host].at))

    def outcomes(self, place: Place, packet: Packet) -> Iterable[Outcome]:
        """Return every possible result for a packet at a place, given the facts learned so far."""
        if place.name in self.plan.boxes:
            return self._box_outcomes(place, packet)
        if place.name not in self.wiring.hosts:
            out = tuple([(to, packet) for to in self._through_switches(place, packet)])
            return (Outcome((), (), (), out),)
        if packet.dst != place.name or not packet.asks:
            return ()
        return (Outcome((), (), (), ((self.entrance(place.name), answer(packet, place.name)),)),)

    def _box_outcomes(self, place: Place, packet: Packet) -> Iterator[Outcome]:
        """Yield one outcome for each combination of facts that the middlebox may know."""
        todo: list[dict[Fact, bool]] = [{}]
        while todo:
            given = todo.pop()
            told = dict(given)
            yield self._run_box(place, packet, told)
            asked = list(told)
            for index in range(len(given), len(asked)):
                if (place.name, asked[index]) in self.learned:
                    todo.append(
                        {**{fact: told[fact] for fact in asked[:index]}, asked[index]: True}
                    )

    def _run_box(self, place: Place, packet: Packet, told: dict[Fact, bool]) -> Outcome:
        """Run a middlebox under the assumed facts. Other facts that it queries are added as unknown."""
        box = self.plan.boxes[place.name]
        done = box.handle(packet, place.port, lambda fact: told.setdefault(fact, False))
        out = []
        for end, emitted in done.out:
            if len(emitted.back) > 2 * len(
                self.plan.boxes
            ):  # spoken for more often than there are boxes
                raise TargetError(
                    f"middleboxes forward packets in a loop: {', '.join(emitted.via)}",
                    where=self.plan.topology.name,
                    remedy=(
                        "a balancer's servers must be hosts without a balancer or scrubber on "
                        "their link"
                    ),
                )
            arrives = self.plan.leaves[box.name, end]
            if isinstance(arrives, str):
                out.append((Place(arrives), emitted))
            elif self.wiring.linked(arrives):
                out.append((Place(*arrives), emitted))
        known = tuple([fact for fact, yes in told.items() if yes])
        unknown = tuple([fact for fact, yes in told.items() if not yes])
        return Outcome(known, unknown, done.learned, tuple(out))

    # ---- switches

    def _through_switches(self, place: Place, packet: Packet) -> tuple[Place, ...]:
        """Return the hosts and middleboxes that a packet reaches through the switches' flow tables."""
        start = (place.name, place.port)
        hosts = self.wiring.hosts
        headers = self.headers(hosts[packet.src], hosts[packet.dst], start[1])
        if oxm.UDP_DST in self.fields or oxm.UDP_SRC in self.fields:
            whole = list(headers)
            whole[oxm.UDP_SRC] = packet.sport
            whole[oxm.UDP_DST] = packet.dport
            headers = tuple(whole)
        found = self._ways.get((start, headers))
        if found is None:
            found = self._ways[start, headers] = tuple(dict.fromkeys(self._walk(start, headers)))
        return found

    def headers(self, src: Host, dst: Host, port: int) -> Headers:
        """Return the header class of datagrams from `src` to `dst` that enter by `port`."""
        between = self._classes.get((src.name, dst.name))
        if between is None:
            between = self._classes[src.name, dst.name] = self._traffic.between(src, dst)
        return (port, *between[1:])

    def _walk(self, start: Port, headers: Headers) -> Iterator[Place]:
        """Follow the flow tables from a port, and yield each host or middlebox reached."""
        todo = [(start[0], headers)]
        seen = set(todo)
        while todo:
            name, headers = todo.pop()
            switch = self.wiring.switches[name]
            for out in switch.forwarding.process(headers).outputs if switch is not None else ():
                for place in self._far_end(name, out):
                    if place.name not in self.wiring.switches:
                        yield place
                        continue
                    onward = (place.name, (place.port, 0, *out.headers[2:]))
                    if onward not in seen:
                        seen.add(onward)
                        todo.append(onward)

    def _far_end(self, name: str, out: Output) -> Iterator[Place]:
        """Yield the middlebox, host or switch port that an output leads to, if it is connected."""
        met = self.plan.enters.get((name, out.port))
        far = self.wiring.far_end((name, out.port))
        if far is None:
            return
        if met is not None:
            yield Place(*met)
        else:
            yield Place(far.name) if isinstance(far, Host) else Place(*far)
