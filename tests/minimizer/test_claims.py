"""What a minimized run claims about shorter runs, against every shorter run of random small programs.

The enumerator takes events of the world in every order and asks the property itself; it knows nothing of
checkpoints, digests or searches.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from systems import fault, inject, never, program, subject_of

from demi.core.events import External, Kind
from demi.core.invariant import View
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.interpose.network.model import timer_slot
from demi.minimizer.driver import minimize
from demi.scheduler.execute import Subject, record
from demi.trace.certificate import NOT_ESTABLISHED, WITHIN_BOUND, bound_of, minimality
from demi.trace.model import Trace

from .test_minimize import recorded

LABELS = "abc"
NUMBERS = 3
LONGEST = 7  # of the runs that are compared: all shorter ones are a few thousand

Rules = dict[tuple[str, int], tuple[int, tuple[tuple[str, str], ...]]]


class Cell(Node):
    """Shows a number.  rules: label and number -> what is added, and what is sent to whom."""

    def __init__(self, rules: Rules, waits: bool) -> None:
        self.rules, self.waits = rules, waits

    def on_start(self, ctx: Context) -> None:
        self.number = 0
        if self.waits:
            ctx.set_timer("t", 1.0)

    def on_timer(self, ctx: Context, name: str) -> None:
        self.react(ctx, name)

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        self.react(ctx, msg[0])

    def react(self, ctx: Context, label: str) -> None:
        more, sends = self.rules[label, self.number]
        self.number = (self.number + more) % NUMBERS
        for node, sent in sends:
            ctx.send(node, (sent,))


def drawn(seed: int) -> tuple[Subject, list[External], Callable[[View], bool]]:
    """A system of two or three cells, its inputs, and what is wrong."""
    draw = random.Random(seed)
    names = "ABC"[: draw.randint(2, 3)]
    cells = {}
    for name in names:
        rules: Rules = {}
        for label in ("t", *LABELS):
            later = LABELS[LABELS.index(label) + 1 :] if label in LABELS else LABELS
            for number in range(NUMBERS):
                count = draw.choice((0, 0, 1, 1, 2)) if later else 0
                sends = [(draw.choice(names), draw.choice(later)) for _ in range(count)]
                rules[label, number] = draw.randrange(NUMBERS), tuple(sends)
        cells[name] = rules, draw.random() < 0.5
    inputs = [inject(draw.choice(names), draw.choice(LABELS)) for _ in range(draw.randint(1, 4))]
    if draw.random() < 0.4:
        at, node = draw.randint(0, len(inputs)), draw.choice(names)
        inputs[at:at] = [
            fault(Kind.CRASH, node, group="bounce"),
            fault(Kind.RESTART, node, group="bounce"),
        ]
    wrong = [draw.randrange(NUMBERS) for _ in names]
    needed = [at for at in range(len(names)) if draw.random() < 0.8] or [0]

    def broken(view: View) -> bool:
        states = [view.state(node) for node in needed]
        numbers = [None if state is None else state["number"] for state in states]
        return any(numbers) and numbers == [wrong[node] for node in needed]

    lossy = draw.random() < 0.3
    network = "fifo" if lossy else draw.choice(("fifo", "bag", "causal", "mailbox"))
    return (
        subject_of(
            lambda: ActorWorld(
                {name: lambda made=made: Cell(*made) for name, made in cells.items()},
                network=network,
                lossy=lossy,
            ),
            never(broken),
        ),
        inputs,
        broken,
    )


def found(seed: int) -> tuple[Subject, Trace, Callable[[View], bool]] | None:
    """A failing run of a random system."""
    subject, inputs, broken = drawn(seed)
    for schedule in range(10):
        trace = recorded(subject, schedule, program(*inputs), 40)
        if trace.violation is not None:
            return subject, trace, broken
    return None


# ---- every shorter run


def shorter(subject: Subject, small: Trace, broken: Callable[[View], bool], ordered: bool) -> Any:
    """A failing run of fewer events, each of a kind that the trace has and none more often; or None.

    Inputs come in the order of the trace, or in their order at each node; any may be left out, but for
    a part of an atomic group.
    """
    world = subject.world
    inputs = [entry.external() for entry in small if entry.is_external]
    groups = Counter(one.group for one in inputs if one.group)
    kinds = Counter(
        (entry.name.kind, entry.name.node, entry.name.peer, entry.name.label)
        for entry in small
        if not entry.is_external
    )

    def kind(event: Any) -> Any:
        names, timer = world.names, event[0] == Kind.TIMER
        return Kind(event[0]), names[event[1]], "" if timer else names[event[2]], world.label(event)

    def possible() -> list[Any]:
        """Timers, and messages: of a lossy channel, those that overtake others as well."""
        timers = [event for event in world.enabled() if event[0] == Kind.TIMER]
        messages = [event for pair in world.channels() for event in world.in_flight(*pair)]
        return [event for event in (*messages, *timers) if world.allowed(event)]

    def search(path: tuple[Any, ...], used: tuple[int, ...]) -> Any:
        world.reset(0)
        for choice in path:
            event = world.offer((choice,))[0] if isinstance(choice, External) else choice
            if not world.allowed(event):  # such as the restart of what is up
                return None
            world.take(event)
        happened = Counter(inputs[at].group for at in used if inputs[at].group)
        if path and broken(world.observe()):
            return path if all(groups[name] == happened[name] for name in happened) else None
        if len(path) + 1 >= len(small):
            return None
        taken = Counter(done for done in kinds_of[: len(path)] if done)
        following = [(event, kind(event), used) for event in possible()]
        for at, one in enumerate(inputs):
            later = [i for i in used if i >= at and (ordered or inputs[i].nodes == one.nodes)]
            if not later and at not in used:
                following.append((one, None, (*used, at)))
        for choice, of, now in following:
            if of is None or taken[of] < kinds[of]:
                kinds_of[len(path) :] = [of]
                found = search((*path, choice), now)
                if found is not None:
                    return found
        return None

    kinds_of: list[Any] = []
    return search((), ())


def judged(seeds: Iterator[int] | range, prove: int = 0) -> Counter[str]:
    """How many runs got which verdict; fails for the first whose claim is false."""
    verdicts: Counter[str] = Counter()
    for seed in seeds:
        one = found(seed)
        if one is None:
            continue
        subject, original, broken = one
        small = minimize(subject, original, prove=prove).trace
        verdict = minimality(small)
        assert verdict != NOT_ESTABLISHED
        verdicts[verdict] += 1
        if len(small) <= LONGEST and verdict == WITHIN_BOUND:
            assert shorter(subject, small, broken, ordered=not prove) is None, (
                f"program {seed}: {[entry.id for entry in small]}, {bound_of(small)}"
            )
    return verdicts


def test_an_input_that_undoes_a_timer_leaves_with_it() -> None:
    """b is odd between its timer and its input; a is asked while b is even, as at the start."""
    cells = {
        "a": ({("c", 0): (1, ())}, False),
        "b": ({(label, n): (1 - 2 * n, ()) for label in "tc" for n in (0, 1)}, True),
    }

    def broken(view: View) -> bool:
        a, b = view.state(0), view.state(1)
        return a is not None and b is not None and (a["number"], b["number"]) == (1, 0)

    subject = subject_of(
        lambda: ActorWorld({name: lambda made=made: Cell(*made) for name, made in cells.items()}),
        never(broken),
    )
    flip, look = inject("b", "c"), inject("a", "c")
    timer = (int(Kind.TIMER), 1, timer_slot("t"), 0)
    original = record(subject, [timer, flip, look], 0, strategy="by hand")
    small = minimize(subject, original).trace
    assert [entry.id for entry in small] == ["ext:c(a)#1"]
    assert bound_of(small) == (
        "no run of fewer than 1 event, made of such events and none more often, inputs in this order or"
        " left out (0 states exhausted)"
    )


@pytest.mark.slow
def test_no_shorter_run_means_none() -> None:
    assert judged(range(60))[WITHIN_BOUND] > 20


@pytest.mark.slow
def test_a_proof_with_inputs_in_any_order_means_any_order() -> None:
    assert judged(range(1000, 1040), prove=20_000)[WITHIN_BOUND] > 10


@pytest.mark.soak
def test_no_shorter_run_of_thousands_of_programs() -> None:
    judged(range(60, 150))
    judged(range(2000, 5000))
