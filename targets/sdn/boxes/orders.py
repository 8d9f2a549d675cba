"""Is there an order of packets that breaks a rule, where boxes forget facts or ban hosts?  Decided by z3.

Hosts may ask again and the network may delay, so a packet that was possible once stays
possible, and all that an order needs is a moment for each thing that happens: after what makes it possible,
and before a box learns what forbids it.  If z3 finds no such moments, no order breaks the rule.  Otherwise it
looks for the fewest packets that do, with the exact memory of each box.

That order is a proposal, which a run confirms.  When z3 gives up, the answer is unknown.  Needs z3-solver.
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
"""A box, and what it knows."""
Visit = tuple[Place, Packet]
"""A packet at a box."""
Questions = dict[Visit, tuple[str, str]]
"""The first boxes that questions come to."""


class Order(NamedTuple):
    """possible: None is unknown.  asked: the questions, as (from, to).  text: what is wrong then."""

    possible: bool | None
    asked: tuple[tuple[str, str], ...] = ()
    text: str = ""


@dataclass(frozen=True, slots=True)
class Event:
    """A box deals with a packet while it knows some facts and does not know others.

    makes: visits that are possible from then on.  breaks: what is wrong by the rule, "" for nothing.
    """

    visit: Visit
    known: tuple[Known, ...]
    unknown: tuple[Known, ...]
    learned: tuple[Known, ...]
    makes: tuple[Visit, ...]
    breaks: str


def find_order(every: Saturation, rule: Rule) -> Order:
    """Can any order break the rule?  every: saturated.  Raises TargetError where z3 is not installed."""
    z3 = _z3()
    asked: Questions = {}
    for src, dst in every.asked:
        visits, breaks = _onward(every, rule, [(every.entrance(src), question(src, dst))])
        if breaks:
            return Order(True, ((src, dst),), breaks)  # no box is on the way
        asked |= dict.fromkeys(visits, (src, dst))
    sizes = {box.name: box.size for box in every.plan.boxes.values()}
    events = _relevant(_events(every, rule), sizes)
    if len(events) > EVENTS_MAX:
        return Order(None)
    if _never(z3, events, asked, sizes):
        return Order(False)
    return _shortest(z3, events, asked, sizes)


def _z3() -> Any:
    try:
        import z3
    except ImportError:
        raise TargetError("boxes that forget or ban need a solver", remedy=INSTALL) from None
    return z3


# ---- what can happen at boxes


def _onward(every: Saturation, rule: Rule, out: Iterable[Visit]) -> tuple[tuple[Visit, ...], str]:
    """The boxes that packets come to next, and how one breaks the rule before."""
    todo, visits, breaks = list(out), dict[Visit, None](), ""
    while todo:
        place, packet = todo.pop()
        if place.name in every.plan.boxes:
            visits[place, packet] = None
            continue
        if place.name == packet.dst:
            breaks = breaks or rule.broken(place.name, packet)
        todo += [one for outcome in every.outcomes(place, packet) for one in outcome.out]
    return tuple(visits), breaks


def _events(every: Saturation, rule: Rule) -> list[Event]:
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
            makes, breaks = _onward(every, rule, outcome.out)
            found.append(Event(visit, known, unknown, learned, makes, breaks))
    return found


def _relevant(events: Sequence[Event], sizes: dict[str, int]) -> list[Event]:
    """Those that can contribute to an event that breaks the rule."""
    chosen = {at for at, event in enumerate(events) if event.breaks}
    while True:
        visits = {events[at].visit for at in chosen}
        facts = {fact for at in chosen for fact in events[at].known}
        forgets = {box for at in chosen for box, _ in events[at].unknown if sizes[box]}
        more = {
            at
            for at, event in enumerate(events)
            if not visits.isdisjoint(event.makes)
            or any(fact in facts or fact[0] in forgets for fact in event.learned)
        }
        if more <= chosen:
            return [events[at] for at in sorted(chosen)]
        chosen |= more


# ---- z3


def _never(z3: Any, events: Sequence[Event], asked: Questions, sizes: dict[str, int]) -> bool:
    """Is there no order that breaks the rule?  A box with a size may forget anything at any time.

    Each event is needed once, since what it makes possible stays so.
    """
    solver = z3.Solver()
    solver.set("timeout", SECONDS * 1000)
    happens = [z3.Bool(f"e{at}") for at in range(len(events))]
    moment = [z3.Int(f"t{at}") for at in range(len(events))]
    makers: dict[object, list[int]] = {}
    for at, event in enumerate(events):
        for thing in (*event.makes, *event.learned):
            makers.setdefault(thing, []).append(at)
    for at, event in enumerate(events):
        for thing in (*([] if event.visit in asked else [event.visit]), *event.known):
            before = [z3.And(happens[m], moment[m] < moment[at]) for m in makers.get(thing, ())]
            solver.add(z3.Implies(happens[at], z3.Or(before)))
        for fact in event.unknown:
            for other in makers.get(fact, ()) if not sizes[fact[0]] else ():
                if other != at:
                    both = z3.And(happens[at], happens[other])
                    solver.add(z3.Implies(both, moment[at] < moment[other]))
    solver.add(z3.Or([happens[at] for at, event in enumerate(events) if event.breaks]))
    return bool(solver.check() == z3.unsat)


def _shortest(z3: Any, events: Sequence[Event], asked: Questions, sizes: dict[str, int]) -> Order:
    """The fewest events that break the rule, one a moment; a fact has the moment when it was learned."""
    solver = z3.Solver()
    solver.set("timeout", SECONDS * 1000)
    facts = dict.fromkeys(
        fact for event in events for fact in (*event.known, *event.unknown, *event.learned)
    )
    since: dict[Known, Any] = dict.fromkeys(facts, z3.IntVal(0))  # 0: never
    possible = {event.visit: z3.BoolVal(event.visit in asked) for event in events}
    width = 1 + max((len(event.learned) for event in events), default=0)
    taken: list[list[Any]] = []

    def knows(fact: Known) -> Any:
        """Fewer facts are newer than the box remembers."""
        size = sizes[fact[0]]
        newer = [z3.If(since[one] > since[fact], 1, 0) for one in facts if one[0] == fact[0]]
        return z3.And(since[fact] > 0, z3.Sum(newer) < size) if size else since[fact] > 0

    for moment in range(1, LENGTH_MAX + 1):
        now = [z3.Bool(f"e{moment}.{at}") for at in range(len(events))]
        taken.append(now)
        solver.add(z3.PbEq([(one, 1) for one in now], 1))
        known = {fact: z3.Bool(f"k{moment}.{at}") for at, fact in enumerate(facts)}
        solver.add(*[known[fact] == knows(fact) for fact in facts])
        after, makes = dict(since), dict(possible)
        for one, event in zip(now, events, strict=True):
            needs = [possible[event.visit], *(known[fact] for fact in event.known)]
            solver.add(z3.Implies(one, z3.And(*needs, *(z3.Not(known[f]) for f in event.unknown))))
            for at, fact in enumerate(event.learned):
                after[fact] = z3.If(one, moment * width + at, after[fact])
            for visit in event.makes:
                makes[visit] = z3.Or(one, makes.get(visit, False))
        wrong = z3.Or(*[o for o, e in zip(now, events, strict=True) if e.breaks])
        answer, found = solver.check(wrong), None
        while answer == z3.sat:  # of the orders of this length, one with the fewest questions
            model = solver.model()
            order = [
                event for row in taken for one, event in zip(row, events, strict=True) if model[one]
            ]
            questions = tuple([asked[event.visit] for event in order if event.visit in asked])
            found = Order(True, questions, order[-1].breaks)
            asking = [
                o for row in taken for o, e in zip(row, events, strict=True) if e.visit in asked
            ]
            fewer = z3.PbLe([(one, 1) for one in asking], len(questions) - 1)
            answer = solver.check(wrong, fewer)
        if found is not None:
            return found
        if answer != z3.unsat:
            break
        since, possible = after, makes
    return Order(None)
