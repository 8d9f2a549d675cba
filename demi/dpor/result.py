"""What an exploration says: a verdict together with all that it covers.

"Nothing found" is worth what was looked at, so the verdict travels with the bounds that
were reached, the relation in use, and whether the orders that were left out could matter.  Two searches of
parts of one space are one result, which is as good as the weaker of them.

Not here: where a search stood when it ended early (`resume.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from demi.authoring.liveness import Obligation
from demi.core.invariant import Local, Verdict, Violation
from demi.core.world import LOOP, World, has_workers
from demi.dpor.state_stack import Space
from demi.dpor.tally import ExecutionTally, SearchEnd
from demi.interpose.actors.world import actors
from demi.interpose.network.delivery import network_of
from demi.interpose.network.faults import PAUSE
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken

WAITS = "waits of the program are ignored: its externals may happen at any time"
MOMENTS = (
    "one run of each class was checked: an invariant that compares several nodes at one moment may fail in "
    "another run of the class; --global or --algorithm stateful checks every moment"
)
FAIR = (
    "obligations are judged for fair runs: a message or timer that stays possible happens in the end, and "
    "the restart or heal that belongs to a fault comes; other inputs and faults need not"
)
FIRST_WORKER = (
    "a server has several workers: hunts try which one gets a connection, and so does an exploration with"
    " demi.interrupt(NODE, workers=1) among its inputs"
)
AT_REST = (
    "obligations are judged where nothing more can happen: this world does not recognize loops"
)
LOOPS = "of loops, only those that one run goes round were found; --algorithm stateful finds all"
ONE_A_TURN = (
    "one event per turn: each event waits until its node has finished with the one before; --bound "
    "interruptions=2 also tries earlier moments, such as two messages in one turn of the event loop"
)
ONE_OF_A_SET = (
    "sets of tasks in two orders: where a program takes one of several, as with done.pop(), it is the "
    "first or the last in an order that the seed decides; demi fuzz tries others"
)
NO_PAUSES = (
    "no pauses: time passes at a node only as its timers and messages bring it; an input demi.pause(node, "
    "seconds=...) makes more time pass"
)
DRAWN = "random numbers that nodes draw are those of one seed; --seed chooses another"
EVERY_MOMENT = ("naive", "stateful", "delays")  # they see every moment of all that is within bounds


Saved = Mapping[str, Any]
"""Where a search stood, as plain JSON (`resume.py`)."""


@dataclass(frozen=True, slots=True)
class Result:
    """What an exploration says.

    verdict: exhausted means that every class within the bounds was explored.  complete: and that no
    bound limited anything.  limit: the bounds that did, and what ended the search early, "" if none.
    cut: runs that reached the bound on steps.  classes: explored classes.  depth: longest run.
    violations: first run per fingerprint, as a schedule for `scheduler.execute.record`.
    algorithm, why: what was used in the end.  model: network, timers and dependence.  notes: statements
    about what was not done.  states, transitions: of a stateful search, which has no executions.
    resume: for `explore(resume=...)`, as plain JSON, when the search ended early and can go on.
    sound: no invariant can fail in an order that was left out; see `explore.py`.
    given: what the model takes as given inside a node, "" for nothing: orders that differ there are left out.
    seeds: fingerprint of a violation -> the seed that shows it, where it is not the one that was given.
    """

    verdict: Verdict
    complete: bool
    limit: str
    executions: int
    blocked: int
    cut: int
    classes: int
    depth: int
    steps: int
    seconds: float
    violations: tuple[tuple[Violation, tuple[Taken, ...]], ...]
    algorithm: str
    why: str
    model: str
    bounds: str
    ended: SearchEnd
    notes: tuple[str, ...] = ()
    states: int = 0
    transitions: int = 0
    resume: Saved | None = None
    sound: bool = True
    given: str = ""
    seeds: Mapping[str, int] = field(default_factory=dict)


def all_local(subject: Subject) -> bool:
    """Does one order of independent steps show all that the invariants can see?"""
    return all(isinstance(one, Local) and one.local for one in subject.invariants)


def draws_numbers(world: World) -> bool:
    """Has a node ever drawn a random number?"""
    known = actors(world)
    contexts = known.anatomy().contexts if known is not None else ()
    return any(one.has_stream for one in contexts)


def _given(space: Space) -> tuple[str, list[str]]:
    """What is not explored inside of nodes, in a few words, and the notes that explain it."""
    can, interrupted = space.world.capabilities, space.setup.interruptions
    given, notes = [can.given], []
    if interrupted:
        given = [
            "sets of tasks in two orders"
            if can.turns == LOOP
            else "threads switch before system calls"
        ]
    if can.turns == LOOP:
        notes.append(ONE_OF_A_SET if interrupted else ONE_A_TURN)
    if can.clocks and not any(one.label == PAUSE for one in space.externals):
        given.append("no pauses")
        notes.append(NO_PAUSES)
    if has_workers(space.world):
        given.append("the first worker in line gets a connection")
        notes.append(FIRST_WORKER)
    if draws_numbers(space.world):
        given.append("random numbers of one seed")
        notes.append(DRAWN)
    return ", ".join(filter(None, given)), notes


def result_of(space: Space, tally: ExecutionTally, name: str, why: str) -> Result:
    """The result of a search that ended.  name: of the algorithm."""
    bit = sorted(space.gate.bit)
    early = [] if tally.ended in (SearchEnd.DONE, SearchEnd.VIOLATION) else [tally.ended.value]
    if tally.violations:
        verdict = Verdict.VIOLATED
    else:
        verdict = Verdict.EXHAUSTED if tally.ended is SearchEnd.DONE else Verdict.NOT_FOUND
    setup = space.setup
    sound = name in EVERY_MOMENT or setup.watched or all_local(setup.subject)
    notes = [] if sound else [MOMENTS]
    if any(isinstance(one, Obligation) for one in setup.subject.invariants):
        loops = space.world.observe().moment(whole=False) is not None
        notes.append(FAIR if loops else AT_REST)
        if loops and name != "stateful":
            notes.append(LOOPS)
    if space.ignored_waits:
        notes.append(WAITS)
    if space.relation.hook_ignored:
        notes.append("commutes is ignored: it is honoured for actors over fifo and bag only")
    if setup.watched:
        notes.append(
            "steps that change what invariants see are dependent (sound for global properties)"
        )
    if space.relation.clocked:
        notes.append("timers are not free: all nodes share one clock, so every order counts")
    can = space.world.capabilities
    given, about = _given(space)
    notes += about
    if space.world.capabilities.lossy:
        notes.append("lossy channels: losses happen by drop inputs only, not by overtaking")
    if tally.ended is SearchEnd.DONE and not tally.depth:
        notes.append("nothing is enabled in the initial state within the bounds")
    return Result(
        verdict=verdict,
        complete=tally.ended is SearchEnd.DONE and not bit,
        limit=", ".join(bit + early),
        executions=tally.executions,
        blocked=tally.blocked,
        cut=tally.cut,
        classes=tally.classes,
        depth=tally.depth,
        steps=space.total,
        seconds=tally.seconds(),
        violations=tuple(tally.violations.values()),
        algorithm=name,
        why=why,
        model=", ".join([network_of(can), f"timers {can.timers}", *([given] if given else [])]),
        bounds=str(setup.bounds),
        ended=tally.ended,
        notes=tuple(notes),
        sound=sound,
        given=given,
    )


def together(one: Result, other: Result) -> Result:
    """Two searches of parts of one space, the later one second; what both cover is counted twice."""
    both = (*other.violations, *one.violations)
    violations = {found[0].fingerprint: found for found in both}
    limits = sorted({word for part in (one, other) for word in part.limit.split(", ") if word})
    worst = (Verdict.VIOLATED, Verdict.NOT_FOUND, Verdict.EXHAUSTED)
    return replace(
        other,
        verdict=min(one.verdict, other.verdict, key=worst.index),
        complete=one.complete and other.complete,
        limit=", ".join(limits),
        executions=one.executions + other.executions,
        blocked=one.blocked + other.blocked,
        cut=one.cut + other.cut,
        classes=one.classes + other.classes,
        depth=max(one.depth, other.depth),
        steps=one.steps + other.steps,
        seconds=one.seconds + other.seconds,
        violations=tuple(violations.values()),
        notes=tuple(dict.fromkeys([*one.notes, *other.notes])),
        seeds={**other.seeds, **one.seeds},
        states=one.states + other.states,
        transitions=one.transitions + other.transitions,
    )
