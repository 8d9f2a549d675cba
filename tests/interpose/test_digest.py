"""A node's digest is remembered part by part and yet says what is there now."""

from __future__ import annotations

import random
from typing import Any

import pytest

from demi.core.target import configure
from demi.core.world import Step
from demi.fuzzer.plan import generate
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.interpose.canonical import Canon
from demi.interpose.network.model import Fifo
from demi.interpose.payload import Freezer
from demi.scheduler.execute import Choices, Subject, execute
from demi.scheduler.strategies.published import SrcDstFifo
from demi.targets.raft import TARGET as RAFT


class Bag(Node):
    """Any fields; `how` is done to it by each message."""

    def __init__(self) -> None:
        self.number: Any = 1
        self.items: list[Any] = []
        self.table: dict[Any, Any] = {}
        self.fixed: tuple[Any, ...] = (1, ("a", 2))

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        msg[1](self)


class Slotted(Bag):
    __slots__ = ("extra",)


class Saved(Bag):
    """Says itself what it consists of."""

    def snapshot(self) -> Any:
        return self.number, tuple(self.items), tuple(self.table.items()), self.fixed

    def restore(self, saved: Any) -> None:
        self.number, items, table, self.fixed = saved
        self.items, self.table = list(items), dict(table)


def changed(bag: Bag, draw: random.Random) -> None:
    """One change of any kind, of a value to an equal one of another type included."""
    kind = draw.randrange(9)
    if kind == 0:
        bag.number = draw.choice([1, True, 1.0, 2, None, "1"])
    elif kind == 1:
        bag.items.append(draw.randrange(3))
    elif kind == 2 and bag.items:
        bag.items.pop()
    elif kind == 3:
        bag.table[draw.choice("ab")] = [draw.randrange(2)]
    elif kind == 4:
        for kept in bag.table.values():
            kept.append(0)  # deep inside, in place
    elif kind == 5:
        bag.fixed = (draw.randrange(2), ("a", draw.randrange(2)))
    elif kind == 6:
        bag.items = list(bag.items)
    elif kind == 7 and not isinstance(bag, Saved):
        bag.late = draw.randrange(2)  # type: ignore[attr-defined]
    elif isinstance(bag, Slotted):
        bag.extra = draw.randrange(2)


@pytest.mark.parametrize("kind", [Bag, Slotted, Saved])
def test_what_is_remembered_is_what_is_written_afresh(kind: type[Bag]) -> None:
    draw = random.Random(5)
    for _ in range(30):
        canon, bags = Canon(Freezer()), [kind(), kind()]
        for _ in range(40):
            at = draw.randrange(2)
            changed(bags[at], draw)
            assert canon.node(bags[at], at).whole == Canon(Freezer()).node(bags[at], at).whole


class Unwritable(int):
    def __repr__(self) -> str:
        raise ValueError


def test_what_could_not_be_written_leaves_nothing_old_behind() -> None:
    canon, bag = Canon(Freezer()), Bag()
    canon.node(bag, 0)
    items, bag.items, bag.number = bag.items, [Unwritable()], 2
    with pytest.raises(ValueError):
        canon.node(bag, 0)
    bag.items = items
    assert canon.node(bag, 0).whole == Canon(Freezer()).node(bag, 0).whole


def test_equal_values_of_another_type_are_another_state() -> None:
    world = ActorWorld({"a": Bag})
    digests = set()
    for value in (1, True, 1.0):
        world._nodes[0].number = value  # type: ignore[union-attr]
        digests.add(world.node_digest(0))
    assert len(digests) == 3


def test_the_text_is_that_of_traces_recorded_before() -> None:
    bag = Bag()
    bag.table = {"b": 1, "a": [2]}
    text = "Bag<fixed,items,number,table=(1,('a',2))|[]|1|{'a':[2],'b':1}>"
    assert Canon(Freezer()).node(bag, 0).whole == text


def afresh(world: ActorWorld) -> bytes:
    """The digest by a world that remembers nothing; what this one remembers stays."""
    marks, known, rests, canon = world._marks[:], world._known_marks, world._rests, world._canon
    flights = world.network._kept if isinstance(world.network, Fifo) else []
    kept = flights[:]
    world._known_marks, world._rests, world._canon = {}, {}, Canon(world.freezer)
    world._marks[:], flights[:] = [None] * len(marks), [None] * len(kept)
    found = world.digest()
    world._known_marks, world._rests, world._canon = known, rests, canon
    world._marks[:], flights[:] = marks, kept
    return found


@pytest.mark.parametrize("network", ["fifo", "bag", "causal"])
def test_the_digest_that_remembers_is_that_of_the_whole_state(network: str) -> None:
    config = configure(RAFT, "raft-45", {"network": network})
    subject = Subject(RAFT, config)
    profile = RAFT.profile(config)

    class Compared(Choices):
        """An Observer that takes each digest twice: with what is remembered, and without."""

        def after(self, step: Step) -> None:
            world = subject.world
            assert isinstance(world, ActorWorld)
            quick = world.digest()
            assert afresh(world) == quick
            if len(self.taken) % 7 == 0:  # as searches do
                saved.append((world.checkpoint(), quick))
                for state, digest in (saved[len(saved) // 2], saved[-1]):
                    world.restore(state)
                    assert world.digest() == digest
            digests.append(quick)

    digests: list[bytes] = []
    saved: list[tuple[object, bytes]] = []
    program = generate(profile, subject.world.names, 1)
    walk = SrcDstFifo(profile.weights)
    execute(subject, walk, 1, program=program, steps=300, observer=Compared(subject.world))
    assert len(set(digests)) > 250
