"""Decide whether a middlebox policy can be violated, with or without link failures.

Hosts that no table, middlebox or rule distinguishes are equivalent, so two of each class suffice and
the time does not depend on the number of hosts (slices and symmetry; Panda et al., NSDI'17, section 4).
`saturation.py` computes the reachable packets, and `demi decide` confirms each result with a run.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import combinations
from typing import cast

from demi.core.errors import TargetError
from demi.core.events import External, Kind, number
from demi.core.target import Config, Decision, Proposal
from demi.core.world import World
from demi.targets.sdn.boxes.kinds import ban_of
from demi.targets.sdn.boxes.orders import find_order
from demi.targets.sdn.boxes.plan import Plan, Rule
from demi.targets.sdn.boxes.saturation import Saturation
from demi.targets.sdn.boxes.world import BoxWorld
from demi.targets.sdn.check.fates import islands
from demi.targets.sdn.network.wiring import Host, Wiring
from demi.targets.sdn.openflow import oxm

EACH = 2  # hosts of one kind: a rule may be about two of them
CANDIDATES = 8  # ways to break a rule that are compared; the shortest is proposed
NAMED_MAX = 12  # hosts of a slice that are printed by name
CUTS_MAX = 300  # sets of failed links that are looked at: the controller deals with each
STEPS_MAX = 1_000_000  # until the network is at rest after a failure
ONLY_DESTINATIONS = frozenset((oxm.ETH_DST, oxm.IPV4_DST))
Link = tuple[str, str]


def decide(config: Config, world: World) -> Decision:
    """Find, for each policy rule, the shortest violating packet sequence with the fewest failed links."""
    network = cast(BoxWorld, world)
    if not network.plan.rules:
        raise TargetError(
            "the network has no policy, so there is nothing to decide",
            where=network.plan.topology.name,
            remedy='add "policy": {"isolate": [["guests", "db"]]}',
        )
    plan = network.plan
    found = dict[Rule, Proposal]()
    questions = 0
    hosts: Sequence[str] = ()
    limited = any(box.size or box.bans for box in plan.boxes.values())
    by = {"saturation": None}
    notes = dict[str, None]()
    cuts = list(_failure_sets(plan, config["failures"]))
    for cut in cuts:
        _fail_links(network, cut)
        every = Saturation(plan, network.wiring)
        hosts = hosts or representatives(every)
        every.run(hosts)
        questions += len(every.steps)
        for rule in plan.rules:
            broken = None if rule in found else _find_violation(rule, every, hosts)
            if broken is not None and limited and rule.invariant != "Reachability":
                broken = _refine_with_solver(rule, every, broken, by, notes)
            if broken is not None:
                asked, text = broken
                down = f" while {' and '.join(map('-'.join, cut))} is down" if cut else ""
                inputs = number(
                    [*(External(Kind.CUT, link) for link in cut), *map(_send_input, asked)]
                )
                found[rule] = Proposal(rule.invariant, inputs, text + down)
    about = {
        "decided": f"by {' and '.join(by)}; rules: {len(plan.rules)}, packets: {questions}",
        "slice": _describe_slice(hosts, len(plan.topology.hosts)),
    }
    if config["failures"]:
        about["failures"] = f"up to {config['failures']} at a time; sets of links: {len(cuts) - 1}"
    if notes:
        about["note"] = "; ".join(notes)
    return Decision(tuple(found.values()), about)


def _describe_slice(hosts: Sequence[str], total: int) -> str:
    """Describe which representative hosts were analysed, out of `total`."""
    if len(hosts) == total:
        return f"all {total} hosts"
    named = ", ".join(hosts) if len(hosts) <= NAMED_MAX else f"{len(hosts)} hosts"
    return f"{named} stand for all {total} hosts"


def _send_input(asked: tuple[str, str]) -> External:
    """Return the input event that sends a request from the first host to the second."""
    return External(Kind.INJECT, asked[:1], "send", {"to": asked[1]})


def _failure_sets(plan: Plan, most: int) -> Iterator[tuple[Link, ...]]:
    """Yield every set of at most `most` failed links, smallest first. Raises TargetError for too many."""
    links = [(a, b) for a, _, b, _ in plan.topology.links]
    sets = [cut for size in range(most + 1) for cut in combinations(links, size)]
    if len(sets) > CUTS_MAX:
        raise TargetError(
            f"{len(links)} links give {len(sets)} combinations of failures, which is too many",
            where=plan.topology.name,
            remedy=f"--failures {most - 1}",
        )
    yield from sets


def _fail_links(world: BoxWorld, cut: Iterable[Link]) -> None:
    """Reset the world, cut these links, and run until the controller has finished reacting."""
    world.reset(0)
    for link in cut:
        world.step(world.offer([External(Kind.CUT, link)])[0])
    for _ in range(STEPS_MAX):
        if not world.events:
            return
        world.take(world.events[0])
    raise TargetError("the network never becomes quiescent", where=world.topology.name)


# ---- which hosts stand for all


def representatives(every: Saturation) -> tuple[str, ...]:
    """Return the hosts that suffice for the analysis: two of each group that the network treats alike, or
    all hosts if the flow tables match on more than destinations.
    """
    plan = every.plan
    wiring = every.wiring
    if not every.fields <= ONLY_DESTINATIONS:
        return plan.topology.hosts
    kinds: dict[object, list[str]] = {}
    for host in wiring.hosts.values():
        kinds.setdefault(_host_class(plan, wiring, every, host), []).append(host.name)
    chosen = {name for kind in kinds.values() for name in kind[:EACH]}
    return tuple(name for name in plan.topology.hosts if name in chosen)


def _host_class(plan: Plan, wiring: Wiring, every: Saturation, host: Host) -> str:
    """Return a key that is equal for hosts that no table, middlebox or rule distinguishes."""
    headers = every.headers(host, host, 0)
    ways = []
    for name, switch in wiring.switches.items():
        for out in switch.forwarding.process(headers).outputs if switch is not None else ():
            ways.append((name, "here" if (name, out.port) == host.at else out.port))
    rules = [(host.name in rule.src, host.name in rule.dst) for rule in plan.rules]
    told = [box.tells(host.name) for box in plan.boxes.values()]
    return repr((host.at[0], plan.enters.get(host.name), ways, rules, told))


# ---- what breaks a rule


Broken = tuple[list[tuple[str, str]], str]
"""The (source, destination) requests to send, in order, and a description of the resulting violation."""


def _find_violation(rule: Rule, every: Saturation, hosts: Sequence[str]) -> Broken | None:
    """Return the shortest request sequence found that violates a rule, or None if there is none."""
    if rule.invariant == "Reachability":
        return _unreachable(rule, every, hosts)
    ways = []
    for step, host, packet in every.arrivals():
        text = rule.broken(host, packet)
        if text:
            ways.append((every.history(step), text))
            if len(ways) == CANDIDATES:
                break
    return min(ways, key=lambda way: len(way[0]), default=None)


def _refine_with_solver(
    rule: Rule, every: Saturation, broken: Broken, by: dict[str, None], notes: dict[str, None]
) -> Broken | None:
    """Refine a proposed violation with z3, for middleboxes that forget state or ban hosts.

    Returns None if no packet order causes it. If the solver gives up, the proposal is returned
    unchanged.
    """
    try:
        order = find_order(every, rule)
    except TargetError as error:
        notes[f"{error.what}: {error.remedy}"] = None
        return broken
    if order.possible is None:
        notes[f"the solver gave up on {rule.said}"] = None
        return broken
    by["z3"] = None
    return (list(order.asked), order.text) if order.possible else None


def _unreachable(
    rule: Rule, every: Saturation, hosts: Sequence[str]
) -> tuple[list[tuple[str, str]], str] | None:
    """Find a request that a reachability rule requires, but that never arrives or is blocked by a ban."""
    arrived: dict[tuple[str, str], int] = {}
    for at_step, host, packet in every.arrivals():
        arrived.setdefault((packet.by, host) if packet.asks else (host, packet.origin), at_step)
    parts = islands(every.wiring)
    locations = every.wiring.hosts
    for src in hosts:
        for dst in hosts if src in rule.src else ():
            if dst not in rule.dst or src == dst:
                continue
            if (src, dst) in arrived:
                before = _requests_causing_ban(every, arrived[src, dst], (src, dst))
                if before:
                    return [*before, (src, dst)], rule.unreachable(src, dst)
            elif parts.get(locations[src].at[0]) == parts.get(locations[dst].at[0]):
                return [(src, dst)], rule.unreachable(src, dst)
    return None


def _requests_causing_ban(
    every: Saturation, step: int, hosts: Iterable[str]
) -> list[tuple[str, str]]:
    """Return requests that make a middlebox on the path to `step` ban one of the hosts, if any."""
    while step >= 0:
        box = every.steps[step].place.name
        for host in hosts:
            if (box, ban_of(host)) in every.learned:
                return every.history(every.learned[box, ban_of(host)])
        step = every.steps[step].before
    return []
