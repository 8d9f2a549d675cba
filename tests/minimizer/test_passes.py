"""Matching by cause, clocks, loops, forward search, races, counter-based splitting: exact results."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from baselines.cdd import cdd
from systems import field_is, inject, never, program, subject_of

from demi.core.events import External, Kind
from demi.core.invariant import View
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld
from demi.minimizer.driver import first_run, minimize
from demi.minimizer.engine import WAYS, Engine, match_and_unblock, match_by_cause
from demi.minimizer.model import Bound, Budget, ShorterRun, Stage
from demi.minimizer.passes.clusters import (
    clocks_of,
    cut_tails,
    exchange_nodes,
    remove_clocks,
    trees,
)
from demi.minimizer.passes.forward_search import races, search
from demi.minimizer.passes.inputs import postpone, remove_externals
from demi.minimizer.passes.internals import drop_beginnings, remove_chunks, remove_stretches
from demi.minimizer.pipelines.default import DEFAULT, by_yield
from demi.minimizer.problem import Problem
from demi.scheduler.execute import Subject, record
from demi.scheduler.record import Taken
from demi.targets.raft import TARGET as RAFT
from demi.trace.codec import load
from demi.trace.model import Trace

from .test_minimize import recorded

TRACES = Path(__file__).parent.parent.parent / "traces" / "raft"


def raft(bug: str) -> tuple[Trace, Problem]:
    trace = load(TRACES / f"{bug}.min.jsonl")
    subject = Subject(RAFT, dict(trace.header.config))
    return trace, Problem(subject, trace, first_run(subject, trace), Budget())


def test_a_run_repeats_when_it_is_matched_by_cause() -> None:
    trace, problem = raft("raft-45")
    run = problem.best
    assert problem.test(match_by_cause(run.plan)) is not None
    places = [want.place for want in run.plan]
    assert places == list(range(len(trace)))
    assert all(
        want.source[0] == cause
        for want, cause in zip(run.plan, run.causes, strict=True)
        if cause >= 0
    )


def test_an_event_without_a_clock_belongs_to_what_it_caused() -> None:
    trace, problem = raft("raft-45")
    clocks = clocks_of(problem, problem.best)
    for entry, clock in zip(trace.entries, clocks, strict=True):
        if "RequestVote" in entry.id:
            assert clock == entry.msg["term"]
        if "BeginElection" in entry.id:
            assert clock is not None


class Relay(Node):
    """Answers a number with the next smaller one, until 0; knows the smallest that it got from `b`."""

    def __init__(self, start: Mapping[str, int]) -> None:
        self.begin = start
        self.least = 99

    def on_start(self, ctx: Context) -> None:
        for to, number in self.begin.items():
            ctx.send(to, number)

    def on_message(self, ctx: Context, sender: str, msg: int) -> None:
        if sender == "b":
            self.least = min(self.least, msg)
        if msg:
            ctx.send(sender, msg - 1)


@pytest.mark.slow
def test_trees_of_sends_are_cut_back_to_what_matters() -> None:
    """`a` talks to b, c and d; what c and d say never matters, and of b's talk only the beginning."""

    def make() -> ActorWorld:
        others = {name: lambda: Relay({}) for name in "bcd"}
        return ActorWorld({"a": lambda: Relay(dict.fromkeys("bcd", 40)), **others})

    def look(view: View) -> bool:
        states = [view.state(node) for node in range(4)]
        heard = all(state and state["least"] == 99 for state in states[1:])
        return bool(states[0]) and states[0]["least"] <= 33 and heard

    subject = subject_of(make, never(look))
    original = max((recorded(subject, seed, program()) for seed in range(5)), key=len)
    assert original.violation is not None
    problem = Problem(subject, original, first_run(subject, original), Budget())
    stories = trees(problem.best)
    assert len(stories) == 3 and sum(map(len, stories)) == len(original)
    small = Engine(problem).run(cut_tails, problem.best)
    assert len(small.plan) == 8, "40, 39, ..., 33"
    assert problem.replays <= 2 + len(bin(len(original)))


def test_a_world_that_cannot_go_back_is_searched_by_running_it_again() -> None:
    """The same states are exhausted, for more steps."""
    bounds = []
    for back in (True, False):
        _, problem = raft("raft-58b")
        world = problem.subject.world
        capabilities = replace(world.capabilities, checkpoint=back)
        object.__setattr__(world, "capabilities", capabilities)
        problem.prove = 60_000
        search(problem, problem.best, 60_000)
        bounds.append(problem.bound)
    first, second = bounds
    assert first is not None and second is not None
    assert (first.events, first.anchor, first.states) == (second.events, 0, second.states)
    assert second.steps > first.steps


@pytest.mark.slow
def test_what_one_search_knows_does_not_change_what_the_next_one_says() -> None:
    """The numbers are those of a search that takes every step: 678 states by 1,484, then 767 by 2,003."""
    _, problem = raft("raft-66")
    for ordered, states, steps in (
        (True, 678, 1_484),
        (False, 767, 2_003),
        (True, 678, 1_484),
    ):
        assert search(problem, problem.best, 3_000, ordered) is problem.best
        assert problem.bound == Bound(18, 0, states, steps, ordered)


class Steps(Node):
    """Counts the inputs it got since the last reset."""

    def on_start(self, ctx: Context) -> None:
        self.since: tuple[str, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        kind = msg[0] if isinstance(msg, tuple) else ""
        self.since = () if kind == "reset" else (*self.since, str(kind))


def steps_run(needed: tuple[str, ...], *inputs: tuple[str, str]) -> Problem:
    """These inputs in this order; broken when node a has exactly `needed` since its last reset."""

    def broken(view: View) -> bool:
        state = view.state(0)
        return state is not None and state["since"] == needed

    subject = subject_of(lambda: ActorWorld({"a": Steps, "b": Steps}), never(broken))
    items = program(*[inject(node, label) for node, label in inputs])
    original = record(subject, list(items.items), 0, strategy="by hand")
    assert original.violation is not None
    return Problem(subject, original, first_run(subject, original), Budget())


@pytest.mark.slow
def test_inputs_go_where_they_matter_and_keep_their_order_at_a_node() -> None:
    problem = steps_run(("x", "z"), ("a", "x"), ("b", "y"), ("b", "y"), ("a", "z"))
    moved = Engine(problem).run(postpone, problem.best)
    ids = [want.external.id for want in moved.plan if want.external]
    assert ids == ["ext:y(b)#1", "ext:y(b)#2", "ext:x(a)#1", "ext:z(a)#1"]
    assert moved.size == problem.first.size


@pytest.mark.slow
def test_inputs_leave_whatever_content_later_messages_then_have() -> None:
    trace = load(TRACES / "raft-58b.jsonl.gz")
    subject = Subject(RAFT, dict(trace.header.config))
    problem = Problem(subject, trace, first_run(subject, trace), Budget())
    engine = Engine(problem)
    run = engine.run(drop_beginnings, problem.best)
    small = engine.run(remove_externals, run)
    assert small.size[0] <= 10 < run.size[0]
    again = engine.run(remove_externals, small)
    assert again.size == small.size


class Asking(Node):
    """Asks both others at each tick, until one agrees."""

    def on_start(self, ctx: Context) -> None:
        self.agreed = False
        ctx.set_timer("tick", after=1.0)

    def on_timer(self, ctx: Context, name: str) -> None:
        for peer in ctx.peers:
            ctx.send(peer, "ask")
        ctx.set_timer("tick", after=1.0)

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        self.agreed = True


class Voter(Node):
    """Agrees at once, but b hesitates."""

    def on_start(self, ctx: Context) -> None:
        self.hesitates = ctx.name == "b"

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        if not self.hesitates:
            ctx.send(sender, "yes")
        self.hesitates = False


def test_another_node_may_do_it_sooner() -> None:
    """No deletion leads from the vote of one node to that of another."""
    make = partial(ActorWorld, {"a": Asking, "b": Voter, "c": Voter})
    subject = subject_of(make, never(field_is(0, "agreed", True)))
    subject.world.reset(0)
    taken = []
    steps = ((0, "tick"), (1, "ask"), (0, "tick"), (2, "ask"), (1, "ask"), (0, "yes"))
    for receiver, label in steps:
        able = [one for one in subject.world.enabled() if one[1] == receiver]
        event = next(one for one in able if subject.world.label(one) == label)  # that of b
        subject.world.take(event)
        taken.append(event)
    original = record(subject, taken, 0, strategy="by hand")
    problem = Problem(subject, original, first_run(subject, original), Budget())
    found = Engine(problem).run(exchange_nodes, problem.best)
    assert [want.label for want in found.plan] == ["tick", "ask", "yes"]
    assert isinstance(asked := found.plan[1].choice, tuple) and asked[1] == 2


class Writer(Node):
    """Writes to `b` at each tick; says hello before its first line."""

    def on_start(self, ctx: Context) -> None:
        self.lines = 0
        ctx.set_timer("tick", 1)

    def on_timer(self, ctx: Context, name: str) -> None:
        if not self.lines:
            ctx.send("b", "hello")
        self.lines += 1
        ctx.send("b", "line")
        ctx.set_timer("tick", 1)


class Reader(Node):
    """Keeps the last two messages."""

    def on_start(self, ctx: Context) -> None:
        self.last: tuple[str, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: str) -> None:
        self.last = (*self.last[-1:], msg)


def by_hand(subject: Subject, *steps: External | tuple[int, int]) -> Problem:
    """Inputs, and (node, sender) for the first message there; a node as its own sender is its timer."""
    world, taken = subject.world, list[Taken]()
    world.reset(0)
    for step in steps:
        if isinstance(step, External):
            event = world.offer([step])[0]
        elif step[0] == step[1]:
            event = next(one for one in world.enabled() if one[:2] == (Kind.TIMER, step[0]))
        else:
            event = world.in_flight(*step)[0]
        world.take(event)
        taken.append(step if isinstance(step, External) else event)
    original = record(subject, taken, 0, strategy="by hand")
    return Problem(subject, original, first_run(subject, original), Budget())


def lines_and_an_end(more: int) -> Problem:
    """The end must not follow a line; it comes after the first, and so many more."""
    nodes = {"a": Writer, "b": Reader}
    wrong = never(lambda view: tuple((view.state(1) or {}).get("last", ())) == ("line", "end"))
    subject = subject_of(lambda: ActorWorld(nodes, inputs={"end": lambda args: "end"}), wrong)
    rounds = [(0, 0), (1, 0)] * more
    return by_hand(subject, (0, 0), (1, 0), (1, 0), *rounds, inject("b", "end"))


def test_a_message_that_nobody_asks_for_arrives_where_it_is_in_the_way() -> None:
    """Without the first tick, the second says hello, which blocks its line."""
    problem = lines_and_an_end(20)
    ending = problem.best.plan[-3:]
    assert [problem.test(way(ending)) for way in WAYS] == [None] * 3
    assert len(Engine(problem).run(remove_stretches, problem.best).plan) <= 30
    found = problem.test(match_and_unblock(ending))
    assert found is not None
    assert [want.label for want in found.plan] == ["tick", "hello", "line", "end"]


def test_trees_in_a_row_leave_in_few_replays() -> None:
    problem = lines_and_an_end(63)
    assert len(Engine(problem).run(cut_tails, problem.best).plan) == 4
    assert problem.replays <= 8, "1, 2, 4, ..., 32 trees"


@pytest.mark.slow
def test_ranges_of_clocks_take_their_inputs_along() -> None:
    trace = load(TRACES / "raft-58a.jsonl.gz")
    subject = Subject(RAFT, dict(trace.header.config))
    problem = Problem(subject, trace, first_run(subject, trace), Budget())
    small = Engine(problem).run(remove_clocks, problem.best)
    assert small.size[0] < problem.first.size[0]
    assert len(small.plan) * 3 < len(problem.first.plan)


def test_a_search_from_the_beginning_proves_the_length() -> None:
    """raft-58b: everything shorter is exhausted; with fewer steps, less is said."""
    _, problem = raft("raft-58b")
    assert search(problem, problem.best, 5_000) is problem.best
    assert problem.bound is not None
    assert (problem.bound.events, problem.bound.anchor) == (len(problem.best.plan), 0)
    assert problem.proven
    search(problem, problem.best, 20)
    assert problem.bound is not None and problem.bound.anchor > 0
    assert not problem.proven, "a search behind a fixed beginning may not end the rounds"


@pytest.mark.slow
def test_a_search_finds_the_shorter_run_that_deletion_left() -> None:
    """A plan with one event too many that is still a failing run: the search gives it back without."""
    trace = load(TRACES / "raft-58b.jsonl.gz")
    subject = Subject(RAFT, dict(trace.header.config))
    problem = Problem(subject, trace, first_run(subject, trace), Budget())
    engine = Engine(problem)
    settled = engine.run(remove_chunks, engine.run(drop_beginnings, problem.best))
    found = search(problem, settled, 20_000)
    assert len(found.plan) <= len(settled.plan)
    assert problem.bound is not None and problem.bound.events == len(found.plan)


def test_the_races_that_matter_are_named_and_true() -> None:
    trace, problem = raft("raft-58b")
    found = races(problem, problem.best)
    assert found
    for race in found:
        assert race.first < race.second
        assert {trace.entries[at].name.nodes[0] for at in (race.first, race.second)} == {race.node}
        assert race.result in ("no violation", "another violation")
    assert [race.absent for race in found] == sorted(race.absent for race in found)


def test_the_footer_tells_races_chains_and_bound() -> None:
    trace = load(TRACES / "raft-58b.min.jsonl")
    small = minimize(Subject(RAFT, dict(trace.header.config)), trace).trace
    assert small.footer is not None
    told = small.footer.extra["explanation"]
    ids = [entry.id for entry in small]
    for race in told["races"]:
        assert ids.index(race["first"]) < ids.index(race["second"])
    assert {chain["node"] for chain in told["chains"]} == set(small.violation.detail.nodes)  # type: ignore[union-attr]
    assert all(event in ids for chain in told["chains"] for event in chain["events"])
    assert small.footer.extra["minimality"] == "minimal within the bound"
    assert small.footer.extra["bound"]["anchor"] == 0


@pytest.mark.slow
def test_every_better_run_is_handed_over_before_the_end() -> None:
    trace = load(TRACES / "raft-58b.jsonl.gz")
    kept: list[Trace] = []
    report = minimize(
        Subject(RAFT, dict(trace.header.config)),
        trace,
        budget=Budget(replays=120),
        keep=kept.append,
    )
    sizes = [len(one) for one in kept]
    assert sizes and all(a > b for a, b in itertools.pairwise(sizes))
    assert sizes[-1] >= len(report.trace)
    assert all(one.violation.fingerprint == "LogMatching" for one in kept if one.violation)


@pytest.mark.parametrize("needed", [frozenset(), {3}, {0, 31}, {5, 6, 7, 20}])
def test_counter_based_splitting_finds_exactly_what_is_needed(needed: set[int]) -> None:
    tests = 0

    def fails(kept: object) -> bool:
        nonlocal tests
        tests += 1
        return needed <= set(kept)  # type: ignore[call-overload]

    assert cdd(list(range(32)), fails) == sorted(needed)
    assert tests <= 64


def test_passes_go_by_what_they_gave_per_replay() -> None:
    """Those that keep their place do; without a measurement, and for equal ones, the order stays."""

    def nothing(problem: Problem, run: ShorterRun) -> ShorterRun:
        return run

    passes = dict.fromkeys(("a", "b", "look", "c", "d"), nothing)
    free = {"a", "b", "c", "d"}

    def order(*done: tuple[str, int, int]) -> list[str]:
        stages = [Stage(name, 100, 100 - gone, replays, 0.0) for name, gone, replays in done]
        return [name for name, _ in by_yield(passes, free, stages)]

    assert order() == ["a", "b", "look", "c", "d"]
    assert order(("a", 5, 10), ("b", 5, 10), ("c", 4, 4), ("d", 0, 9), ("look", 50, 1)) == [
        "c",
        "a",
        "look",
        "b",
        "d",
    ]
    assert order(("c", 4, 4), ("c", 0, 36), ("b", 2, 10)) == ["b", "c", "look", "a", "d"]


def test_the_default_pipeline_names_its_passes() -> None:
    assert DEFAULT.free < set(DEFAULT.rounds)
