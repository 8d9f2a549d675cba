"""Use z3 to decide whether some packet order violates a rule, when middleboxes forget facts or ban hosts.

Hosts may resend and the network may delay, so a packet that was possible once stays possible. An order
then only needs a time for each event: after its causes, and before a box learns a fact that forbids it.
If z3 finds no such times, the rule holds. Otherwise it searches for the fewest packets that violate it,
modelling each box's memory exactly, and a run confirms that proposal.

If z3 gives up, the result is unknown. This module needs the package z3-solver.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from demi.core.errors import TargetError
from demi.targets.sdn.boxes.kinds import Fact, Packet, question
from demi.targets.sdn.boxes.plan import Rule
from demi.targets.sdn.boxes.saturation import Place, Saturation

EVENTS_MAX = 2_000  # packets at boxes that matter for one rule; z3 would need minutes for more
LENGTH_MAX = 12  # packets at boxes in the order that is looked for
SECONDS = 10  # for each question to z3
INSTALL = "pip install 'demi-debugger[solver]'"

Known = tuple[str, Fact]
"""The name of a middlebox, and a fact that it knows."""
Visit = tuple[Place, Packet]
"""A packet arriving at a middlebox."""
Questions = dict[Visit, tuple[str, str]]
"""The first middlebox visit of each request, mapped to the request's source and destination."""


class Order(NamedTuple):
    """The solver's answer to whether a rule can be violated.

    Attributes:
        possible: Whether it can, or None if that is unknown.
        asked: The requests to send, as (source, destination).
        text: A description of the violation.
    """

    possible: bool | None
    asked: tuple[tuple[str, str], ...] = ()
    text: str = ""


@dataclass(frozen=True, slots=True)
class Event:
    """A middlebox processing a packet while it knows the `known` facts and not the `unknown` ones.

    Attributes:
        makes: The visits that become possible as a result.
        breaks: A description of the resulting violation, or "".
    """

    visit: Visit
    known: tuple[Known, ...]
    unknown: tuple[Known, ...]
    learned: tuple[Known, ...]
    makes: tuple[Visit, ...]
    breaks: str


def find_order(every: Saturation, rule: Rule) -> Order:
    """Search a saturated network for a packet order that violates `rule`. Raises TargetError without z3."""
    z3 = _import_z3()
    asked: Questions = {}
    for src, dst in every.asked:
        visits, breaks = _next_visits(every, rule, [(every.entrance(src), question(src, dst))])
        if breaks:
            return Order(True, ((src, dst),), breaks)  # no box is on the way
        asked |= dict.fromkeys(visits, (src, dst))
    sizes = {box.name: box.size for box in every.plan.boxes.values()}
    events = _relevant_events(_events(every, rule), sizes)
    if len(events) > EVENTS_MAX:
        return Order(None)
    if _is_impossible(z3, events, asked, sizes):
        return Order(False)
    return _find_shortest_order(z3, events, asked, sizes)


def _import_z3() -> Any:
    """Import z3, or raise TargetError with the command that installs it."""
    try:
        import z3
    except ImportError:
        raise TargetError(
            "middleboxes that forget state or ban hosts need the z3 solver", remedy=INSTALL
        ) from None
    return z3


# ---- what can happen at boxes


def _next_visits(
    every: Saturation, rule: Rule, out: Iterable[Visit]
) -> tuple[tuple[Visit, ...], str]:
    """Follow packets to the next middleboxes. Also return any violation that they cause on the way."""
    todo = list(out)
    visits = dict[Visit, None]()
    breaks = ""
    while todo:
        place, packet = todo.pop()
        if place.name in every.plan.boxes:
            visits[place, packet] = None
            continue
        if place.name == packet.dst:
            breaks = breaks or rule.broken(place.name, packet)
        todo += [emitted for outcome in every.outcomes(place, packet) for emitted in outcome.out]
    return tuple(visits), breaks


def _events(every: Saturation, rule: Rule) -> list[Event]:
    """List every outcome of every middlebox visit as an `Event`."""
    visits = dict.fromkeys(
        (step.place, step.packet) for step in every.steps if step.place.name in every.plan.boxes
    )
    found = []
    for visit in visits:
        name = visit[0].name
        for outcome in every.outcomes(*visit):
            known, unknown, learned = (
                tuple([(name, fact) for fact in some])
                for some in (outcome.known, outcome.unknown, outcome.learned)
            )
            makes, breaks = _next_visits(every, rule, outcome.out)
            found.append(Event(visit, known, unknown, learned, makes, breaks))
    return found


def _relevant_events(events: Sequence[Event], sizes: dict[str, int]) -> list[Event]:
    """Return the events that can contribute to a violation of the rule."""
    chosen = {index for index, event in enumerate(events) if event.breaks}
    while True:
        visits = {events[index].visit for index in chosen}
        facts = {fact for index in chosen for fact in events[index].known}
        forgets = {box for index in chosen for box, _ in events[index].unknown if sizes[box]}
        more = {
            index
            for index, event in enumerate(events)
            if not visits.isdisjoint(event.makes)
            or any(fact in facts or fact[0] in forgets for fact in event.learned)
        }
        if more <= chosen:
            return [events[index] for index in sorted(chosen)]
        chosen |= more


# ---- z3


def _is_impossible(
    z3: Any, events: Sequence[Event], asked: Questions, sizes: dict[str, int]
) -> bool:
    """Return whether z3 proves that no order violates the rule.

    A box with bounded memory may forget anything at any time here. Each event is needed at most once,
    because what it enables stays enabled.
    """
    solver = z3.Solver()
    solver.set("timeout", SECONDS * 1000)
    happens = [z3.Bool(f"e{index}") for index in range(len(events))]
    moment = [z3.Int(f"t{index}") for index in range(len(events))]
    makers: dict[object, list[int]] = {}
    for index, event in enumerate(events):
        for thing in (*event.makes, *event.learned):
            makers.setdefault(thing, []).append(index)
    for index, event in enumerate(events):
        for thing in (*([] if event.visit in asked else [event.visit]), *event.known):
            before = [z3.And(happens[m], moment[m] < moment[index]) for m in makers.get(thing, ())]
            solver.add(z3.Implies(happens[index], z3.Or(before)))
        for fact in event.unknown:
            for other in makers.get(fact, ()) if not sizes[fact[0]] else ():
                if other != index:
                    both = z3.And(happens[index], happens[other])
                    solver.add(z3.Implies(both, moment[index] < moment[other]))
    solver.add(z3.Or([happens[index] for index, event in enumerate(events) if event.breaks]))
    return bool(solver.check() == z3.unsat)


def _find_shortest_order(
    z3: Any, events: Sequence[Event], asked: Questions, sizes: dict[str, int]
) -> Order:
    """Find the fewest events that violate the rule, by bounded model checking with one event per step."""
    solver = z3.Solver()
    solver.set("timeout", SECONDS * 1000)
    facts = dict.fromkeys(
        fact for event in events for fact in (*event.known, *event.unknown, *event.learned)
    )
    since: dict[Known, Any] = dict.fromkeys(facts, z3.IntVal(0))  # 0: never
    possible = {event.visit: z3.BoolVal(event.visit in asked) for event in events}
    width = 1 + max((len(event.learned) for event in events), default=0)
    taken: list[list[object]] = []

    def knows(fact: Known) -> object:
        """Return the z3 formula that a fact was learned and has not been evicted since."""
        size = sizes[fact[0]]
        newer = [z3.If(since[other] > since[fact], 1, 0) for other in facts if other[0] == fact[0]]
        return z3.And(since[fact] > 0, z3.Sum(newer) < size) if size else since[fact] > 0

    for moment in range(1, LENGTH_MAX + 1):
        now = [z3.Bool(f"e{moment}.{index}") for index in range(len(events))]
        taken.append(now)
        solver.add(z3.PbEq([(variable, 1) for variable in now], 1))
        known = {fact: z3.Bool(f"k{moment}.{index}") for index, fact in enumerate(facts)}
        solver.add(*[known[fact] == knows(fact) for fact in facts])
        after = dict(since)
        makes = dict(possible)
        for is_taken, event in zip(now, events, strict=True):
            needs = [possible[event.visit], *(known[fact] for fact in event.known)]
            solver.add(
                z3.Implies(is_taken, z3.And(*needs, *(z3.Not(known[f]) for f in event.unknown)))
            )
            for index, fact in enumerate(event.learned):
                after[fact] = z3.If(is_taken, moment * width + index, after[fact])
            for visit in event.makes:
                makes[visit] = z3.Or(is_taken, makes.get(visit, False))
        wrong = z3.Or(*[o for o, e in zip(now, events, strict=True) if e.breaks])
        answer = solver.check(wrong)
        found = None
        while answer == z3.sat:  # of the orders of this length, one with the fewest questions
            model = solver.model()
            order = [
                event
                for row in taken
                for taken, event in zip(row, events, strict=True)
                if model[taken]
            ]
            questions = tuple([asked[event.visit] for event in order if event.visit in asked])
            found = Order(True, questions, order[-1].breaks)
            asking = [
                o for row in taken for o, e in zip(row, events, strict=True) if e.visit in asked
            ]
            fewer = z3.PbLe([(variable, 1) for variable in asking], len(questions) - 1)
            answer = solver.check(wrong, fewer)
        if found is not None:
            return found
        if answer != z3.unsat:
            break
        since = after
        possible = makes
    return Order(None)
