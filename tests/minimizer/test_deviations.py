"""The pipeline for clusters: what is left is needed, and the rest comes in the ordinary order."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from systems import LOCK_PROFILE, inject, lock, never, program, subject_of

from demi.core.events import number
from demi.fuzzer.plan import generate
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.minimizer.driver import minimize
from demi.render.lanes import render
from demi.render.outline import SHOWN_MAX, outline
from demi.render.timeline import Story
from demi.scheduler.execute import Choices, Scripted, Subject, execute, record
from demi.scheduler.replay import replay
from demi.scheduler.strategies.deviate import Chosen, Deviations, Scheduled
from demi.trace.certificate import ONE_MINIMAL, minimality
from demi.trace.codec import save
from demi.trace.model import Trace
from demi.trace.reader import TraceFile
from demi.viewer.model import ViewerModel

from .test_minimize import recorded


def small_of(subject: Subject, original: Trace) -> Trace:
    small = minimize(subject, original, pipeline="deviations").trace
    assert original.violation and small.violation
    assert small.violation.fingerprint == original.violation.fingerprint
    assert len(small) <= len(original) and small.externals <= original.externals
    assert replay(subject, small).divergence is None
    assert minimality(small) == ONE_MINIMAL
    return small


def violating(subject: Subject, count: int) -> Iterator[Trace]:
    """Random runs of the lock service that break."""
    seeds = itertools.count()
    while count:
        seed = next(seeds)
        items = generate(replace(LOCK_PROFILE, items=(6, 10)), subject.world.names, seed)
        trace = recorded(subject, seed, items)
        if trace.violation is not None:
            count -= 1
            yield trace


def chosen_of(subject: Subject, small: Trace) -> list[Chosen]:
    finder = Deviations(subject.world)
    execute(subject, Scripted(replay(subject, small).choices), small.header.seed, observer=finder)
    return [one for _, one in finder.found()]


def group_of(one: Chosen) -> str:
    return (one.external.group if one.external else "") or one.name


@pytest.mark.slow
def test_a_run_without_any_one_of_its_chosen_events_does_not_fail() -> None:
    """Each such run is made, for many originals on strict and on lossy channels."""
    for lossy in (False, True):
        subject = lock(lossy=lossy)
        for original in violating(subject, 5):
            small = small_of(subject, original)
            events = chosen_of(subject, small)
            assert small.chosen is not None and len(events) <= len(small.chosen) < len(small)
            for gone in map(group_of, events):
                rest = [one for one in events if group_of(one) != gone]
                strategy = Scheduled(rest, len(original))
                assert execute(subject, strategy, small.header.seed).violation is None


class Ball(Node):
    """Returns what the other node sends, and counts."""

    def __init__(self, other: str, first: bool) -> None:
        self.other, self.first = other, first
        self.count = 0
        self.told = False

    def on_start(self, ctx: Context) -> None:
        if self.first:
            ctx.send(self.other, "ball")

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        if sender == "ext":
            self.told = True
            return
        self.count += 1
        ctx.send(self.other, "ball")


@pytest.mark.slow
def test_a_long_run_is_one_input_and_a_picture_of_one_screen(tmp_path: Path) -> None:
    """Two nodes play, and an input at any time breaks the run at the 100th message."""
    nodes = {"a": lambda: Ball("b", first=True), "b": lambda: Ball("a", first=False)}
    broken = never(lambda view: view["b"]["told"] and view["b"]["count"] >= 100)
    subject = subject_of(lambda: ActorWorld(nodes), broken)
    items = program(inject("b", "x"), inject("a", "x"), inject("a", "x"))
    small = small_of(subject, recorded(subject, 3, items, steps=400))
    assert small.chosen == ("ext:x(b)#1",) and len(small) == 200
    shown = outline(small).steps
    assert len(shown) == SHOWN_MAX and len(small) in shown
    assert next(step for step, e in enumerate(small, 1) if e.is_external) in shown
    picture = render(small, 100)
    assert len(picture) < SHOWN_MAX + 20
    assert sum("hidden steps" in line for line in picture) >= 1
    assert len(render(small, 100, first=2)) > 150
    save(small, tmp_path / "small.jsonl")
    model = ViewerModel(Story(TraceFile(tmp_path / "small.jsonl")))
    rows = [model.rows.ref_at(row) for row in range(len(model.rows))]
    assert sum(not row.folded for row in rows) == SHOWN_MAX and model.step == len(small)
    model.fold()
    assert len(model.rows) == len(small) and model.step == len(small)


class Store(Node):
    """Keeps one number."""

    def __init__(self) -> None:
        self.value = 0

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if msg == "get":
            ctx.send(sender, self.value)
        else:
            self.value = msg


class Adder(Node):
    """Reads, then writes one more."""

    def __init__(self) -> None:
        self.wrote = 0

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if sender == "ext":
            ctx.send("store", "get")
        else:
            self.wrote = msg + 1
            ctx.send("store", self.wrote)


@pytest.mark.parametrize(("who", "moments"), [("bab", (0, 5, 6)), ("aaab", (0, 3, 5, 7))])
def test_two_inputs_that_must_come_together_need_no_third_before_them(
    who: str, moments: tuple[int, ...]
) -> None:
    """Without the first, the others kept their moments, of which one was over at once and one was not."""
    nodes = {"store": Store, "a": Adder, "b": Adder}
    lost = never(lambda view: view["a"]["wrote"] == view["b"]["wrote"] > 0)
    subject = subject_of(lambda: ActorWorld(nodes), lost)
    plan = zip(number([inject(node, "add") for node in who]), moments, strict=True)
    events = [Chosen(one.id, one, (0.0, at)) for one, at in plan]
    choices = Choices(subject.world)
    assert execute(subject, Scheduled(events, 50), 1, observer=choices).violation is not None
    original = record(subject, choices.taken, 1, strategy="test")
    assert original.externals == len(who)
    assert small_of(subject, original).externals == 2


class Batcher(Node):
    """Loses an item that comes while its batch is on the way."""

    def __init__(self) -> None:
        self.busy = self.lost = False

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if sender == "c":
            self.lost = self.busy
            return
        self.busy = sender == "ext"
        if self.busy:
            ctx.send("sink", "batch")


class Sink(Node):
    """Answers at once; after an interruption, only when no message is left."""

    def __init__(self) -> None:
        self.stops = False

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        if sender == "ext":
            self.stops = True
        elif self.stops:
            ctx.set_timer("next turn", 1.0)
        else:
            ctx.send("batcher", "ok")

    def on_timer(self, ctx: Context, name: str) -> None:
        ctx.send("batcher", "ok")


class Putter(Node):
    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        ctx.send("batcher", "item")


class InterruptibleActors(ActorWorld):
    """Its actors imitate demi's own interruptions, which are therefore no inputs."""

    def resolve_name(self, external):
        return external


def test_an_interruption_goes_where_the_next_input_can_come_sooner() -> None:
    """Without it, the item comes in time only if it is sent before the batch arrives."""
    nodes = {"batcher": Batcher, "sink": Sink, "c": Putter}
    subject = subject_of(
        lambda: InterruptibleActors(nodes), never(lambda view: view["batcher"]["lost"])
    )
    inputs = number([inject("sink", "interrupt"), inject("batcher", "flush"), inject("c", "put")])
    events = [Chosen(one.id, one, (0.0, at)) for one, at in zip(inputs, (0, 1, 3), strict=True)]
    choices = Choices(subject.world)
    assert execute(subject, Scheduled(events, 50), 1, observer=choices).violation is not None
    original = record(subject, choices.taken, 1, strategy="test")
    assert small_of(subject, original).chosen == ("ext:flush(batcher)#1", "ext:put(c)#1")
