"""The result of an exploration: a verdict, with the bounds and assumptions that limit what it covers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from demi.authoring.liveness import Obligation
from demi.core.invariant import Local, OnHistory, Verdict, Violation
from demi.core.world import LOOP, World, has_workers
from demi.dpor.state_stack import Space
from demi.dpor.tally import ExecutionTally, SearchEnd
from demi.faults import kinds
from demi.faults.recognize import kind_of
from demi.interpose.actors.world import actors
from demi.interpose.network.delivery import network_of
from demi.render.origin import describe_models
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken

WAITS = "the waits between inputs are ignored, so each input and fault may happen at any time"
MOMENTS = (
    "of runs that differ only in the order of independent events, one was checked; an invariant"
    " that compares several nodes at one moment may fail in another of them; --global checks"
    " every moment"
)
FAIR = (
    "obligations are checked for fair runs only: a message or timer that stays enabled "
    "eventually happens, and so does the restart or heal of a fault; other inputs and faults "
    "need not"
)
FIRST_WORKER = (
    "a server has several workers: demi fuzz varies which one gets a connection, but an "
    "exploration does so only with demi.interrupt(NODE, workers=1) among its inputs"
)
AT_REST = "obligations are checked only at quiescence, because this world cannot recognize loops"
LOOPS = (
    "an endless loop is detected only if one run goes round it; --algorithm stateful detects all"
)
ONE_A_TURN = (
    "one event per turn: each event waits until its node has finished with the one before; --bound "
    "interruptions=2 also tries earlier moments, such as two messages in one turn of the event loop"
)
ONE_OF_A_SET = (
    "sets of tasks were tried in two orders only: a call such as done.pop() gets the first "
    "or the last task of an order that depends on the seed; demi fuzz tries others"
)
NO_PAUSES = (
    "no pauses were explored: a node's clock advances only with its timers and messages; add the"
    " input demi.pause(node, seconds=...) to let more time pass"
)
DRAWN = (
    "the nodes' random numbers come from one seed, and other values were not explored; use"
    " --seed to try others"
)
EVERY_MOMENT = ("naive", "stateful", "delays")  # they see every moment of all that is within bounds


Saved = Mapping[str, Any]
"""The position of an interrupted search, as plain JSON (see `resume.py`)."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of an exploration.

    Attributes:
        verdict: EXHAUSTED means that every class within the bounds was explored.
        complete: Whether, in addition, no bound limited the search.
        limit: The bounds that did, and whatever ended the search early, or "".
        cut: The runs that hit the step bound.
        classes: The equivalence classes explored.
        depth: The length of the longest run.
        violations: The first run for each fingerprint, as a schedule for `scheduler.execute.record`.
        algorithm, why: The algorithm finally used, and the reason.
        model: The network model, timer policy and dependence relation.
        notes: Statements about what was not covered.
        states, transitions: The counts of a stateful search, which has no executions.
        resume: Plain JSON for `explore(resume=...)`, if the search ended early and can continue.
        sound: Whether no invariant can fail only in an order that was skipped.
        given: The choices inside nodes that were not explored, or "".
        model_in_words: What the network and the timers may do, without the names of their models.
        seeds: The seed that reproduces a violation, by fingerprint, if it is not the given one.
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
    model_in_words: str = ""
    seeds: Mapping[str, int] = field(default_factory=dict)


def all_local(subject: Subject) -> bool:
    """Return whether all invariants are local, so that one execution per class suffices to check them."""
    return all(isinstance(invariant, Local) and invariant.local for invariant in subject.invariants)


def has_history(subject: Subject) -> bool:
    """Return whether an invariant depends on the order in which client operations begin and end."""
    return any(
        isinstance(one, OnHistory) and one.uses_real_time_order for one in subject.invariants
    )


def draws_numbers(world: World) -> bool:
    """Return whether any node has drawn a random number."""
    known = actors(world)
    contexts = known.anatomy().contexts if known is not None else ()
    return any(context.has_stream for context in contexts)


def _unexplored_choices(space: Space) -> tuple[str, list[str]]:
    """Summarize the choices inside nodes that were not explored, and return notes that explain them."""
    can = space.world.capabilities
    interrupted = space.setup.interruptions
    given = [can.given]
    notes = []
    if interrupted:
        given = [
            "sets of tasks in two orders"
            if can.turns == LOOP
            else "threads switch before system calls"
        ]
    if can.turns == LOOP:
        notes.append(ONE_OF_A_SET if interrupted else ONE_A_TURN)
    if can.clocks and not any(kind_of(external) is kinds.PAUSE for external in space.externals):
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
    """Build the result of a finished search that used the algorithm `name`."""
    bit = sorted(space.gate.bit)
    early = [] if tally.ended in (SearchEnd.DONE, SearchEnd.VIOLATION) else [tally.ended.value]
    if tally.violations:
        verdict = Verdict.VIOLATED
    else:
        verdict = Verdict.EXHAUSTED if tally.ended is SearchEnd.DONE else Verdict.NOT_FOUND
    setup = space.setup
    skips_nothing = name in EVERY_MOMENT or space.relation.is_total
    sound = skips_nothing or setup.watched or all_local(setup.subject)
    notes = [] if sound else [MOMENTS]
    if any(isinstance(invariant, Obligation) for invariant in setup.subject.invariants):
        loops = space.world.observe().moment(whole=False) is not None
        notes.append(FAIR if loops else AT_REST)
        if loops and name != "stateful":
            notes.append(LOOPS)
    if space.ignored_waits:
        notes.append(WAITS)
    if space.relation.hook_ignored:
        notes.append(
            "the commutes hook is ignored: it applies only to actors on a fifo or bag network"
        )
    if setup.watched and not skips_nothing:
        notes.append(
            "steps that change what invariants see are dependent (sound for global properties)"
        )
    if space.relation.between_timers:
        notes.append(
            "steps of different nodes commute only if they neither read the shared clock nor set a timer"
        )
    elif space.relation.clocked:
        notes.append(
            "all nodes share one clock, so no two orders of events can be skipped as equivalent"
        )
    can = space.world.capabilities
    given, about = _unexplored_choices(space)
    notes += about
    if space.world.capabilities.lossy:
        notes.append(
            "on lossy channels, messages are lost only by drop inputs, not by being overtaken"
        )
    if tally.ended is SearchEnd.DONE and not tally.depth:
        notes.append("within the bounds, no event can happen in the initial state")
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
        model_in_words=", ".join(describe_models(can.network, can.lossy, can.timers)),
    )


def merge_results(result: Result, other: Result) -> Result:
    """Merge the results of two searches of parts of one space. Any overlap is counted twice."""
    both = (*other.violations, *result.violations)
    violations = {found[0].fingerprint: found for found in both}
    limits = sorted({word for part in (result, other) for word in part.limit.split(", ") if word})
    worst = (Verdict.VIOLATED, Verdict.NOT_FOUND, Verdict.EXHAUSTED)
    return replace(
        other,
        verdict=min(result.verdict, other.verdict, key=worst.index),
        complete=result.complete and other.complete,
        sound=result.sound and other.sound,
        limit=", ".join(limits),
        executions=result.executions + other.executions,
        blocked=result.blocked + other.blocked,
        cut=result.cut + other.cut,
        classes=result.classes + other.classes,
        depth=max(result.depth, other.depth),
        steps=result.steps + other.steps,
        seconds=result.seconds + other.seconds,
        violations=tuple(violations.values()),
        notes=tuple(dict.fromkeys([*result.notes, *other.notes])),
        seeds={**other.seeds, **result.seeds},
        states=result.states + other.states,
        transitions=result.transitions + other.transitions,
    )
