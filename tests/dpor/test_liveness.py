"""What never comes: deadlocks and livelocks, in small systems whose answers are known."""

from __future__ import annotations

import runpy
from dataclasses import replace
from pathlib import Path

import networkx as nx
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import demi
from demi.authoring.liveness import starved_actions
from demi.core.exercise import Exercise
from demi.dpor.properties import StateTransitions
from demi.fuzzer.checkpoint import from_data, to_data
from demi.fuzzer.results import NOTHING

EXAMPLES = Path(__file__).parent.parent.parent / "examples"
GADGETS = {  # states, and whether the routes settle; the same where news of other routes comes late
    "good": (13, True, 29, True),
    "disagree": (5, True, 24, False),
    "bad": (16, False, 105, False),
    "bad4": (37, False, 939, False),
    "naughty": (28, True, 1491, False),
}


def example(name: str, attribute: str) -> object:
    return runpy.run_path(str(EXAMPLES / f"{name}.py"))[attribute]


@pytest.mark.slow
@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize("gadget", GADGETS)
def test_policy_routing_settles_or_goes_round(gadget: str, late: bool) -> None:
    """With late news, two of them can go round that have a solution (Griffin et al., ToN 2002)."""
    states, settles = GADGETS[gadget][2:] if late else GADGETS[gadget][:2]
    chosen = {"gadget": gadget, "late": late}
    found = demi.explore(example("bgp", "bgp"), settings=chosen, minimize=False)
    assert found.states == states
    assert found.complete == settles
    assert [one.violation.fingerprint for one in found.violations] == (
        [] if settles else ["settled/livelock"]
    )


def test_a_livelock_is_shown_as_a_stem_and_a_loop() -> None:
    found = demi.explore(example("bgp", "bgp")).violations[0]
    assert (
        found.violation.detail.text
        == "routes still change; a fair run can repeat the last 6 steps for ever"
    )
    assert (len(found.best), found.violation.detail.loop) == (9, 6)
    rows = str(found.best).splitlines()
    assert [row[0] for row in rows if row[:5].strip(" ║▌").isdigit()] == [*"   ║║║║║▌"]
    again = demi.replay(found.best.trace, target=found.best.target)
    assert again.violation == found.violation


@pytest.mark.slow
def test_a_lost_wake_up_is_found_and_minimized() -> None:
    wake_up = example("wake_up", "wake_up")
    found = demi.fuzz(wake_up, runs=50, seed=1).violations[0]
    assert found.violation.fingerprint == "done/deadlock"
    assert found.best.events == [
        "worker>queue:get#1",
        "queue>worker:empty#1",
        "ext:put(queue)#2",
        "worker>queue:sleep#1",
    ]
    assert not demi.fuzz(wake_up, runs=200, seed=1, settings={"look_again": True})


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("durable", [False, True])
def test_a_commit_blocks_only_if_the_coordinator_forgets(durable: bool) -> None:
    """The restart that belongs to the crash is waited for."""
    commit = example("blocked_commit", "commit")
    hunt = demi.fuzz(commit, runs=200, seed=1, settings={"durable": durable})
    assert [one.violation.fingerprint for one in hunt.violations] == (
        [] if durable else ["decided/deadlock"]
    )


class Pinging(demi.Node):
    """Asks itself again and again, until it is told to stop."""

    def __init__(self) -> None:
        self.stopped = False

    def on_start(self, ctx: demi.Context) -> None:
        ctx.set_timer("again", 1.0)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        if not self.stopped:
            ctx.set_timer("again", 1.0)

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        self.stopped = True


class Stopping(demi.Node):
    def __init__(self, tells: bool) -> None:
        self.tells = tells

    def on_start(self, ctx: demi.Context) -> None:
        if self.tells:
            ctx.send("a", "stop")


@pytest.mark.parametrize("network", ["fifo", "bag"])
@pytest.mark.parametrize("tells", [True, False])
def test_only_a_fair_loop_counts(tells: bool, network: str) -> None:
    """A run that never delivers the message that is there proves nothing."""
    pinging = demi.actors(
        "pinging", {"a": Pinging, "b": Stopping}, settings={"tells": tells}, network=network
    )

    @pinging.eventually
    def stops(view: demi.View) -> str | None:
        """It stops."""
        return None if view["a"].stopped else "a goes on"

    found = demi.explore(pinging)
    assert [one.violation.detail.loop for one in found.violations] == ([] if tells else [1])
    for algorithm in ("source", "auto"):
        bounded = demi.explore(pinging, algorithm=algorithm, bounds={"steps": 6})
        assert bool(bounded) is not tells
    assert bool(demi.fuzz(pinging, runs=20, steps=30)) is not tells


class Server(demi.Node):
    """Serves one request at a time."""

    def __init__(self) -> None:
        self.owes: tuple[str, ...] = ()

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "ask":
            self.owes += (sender,)
            ctx.send(ctx.name, "work")
        else:
            served, *rest = self.owes
            self.owes = tuple(rest)
            ctx.send(served, "done")


class Client(demi.Node):
    def __init__(self) -> None:
        self.waits = False

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "go" and not self.waits:
            ctx.send("server", "ask")
        self.waits = msg == "go"  # until it is done


@pytest.mark.slow
def test_no_loop_leads_through_an_input() -> None:
    """Somebody always waits while inputs come, but they need not come for ever."""
    nodes = {"server": Server, "a": Client, "b": Client}
    served = demi.actors("served", nodes, items=(10, 10), spacing=(1, 1))

    @served.input("a", "b")
    def go() -> str:
        return "go"

    @served.eventually
    def all_served(view: demi.View) -> str | None:
        """Everybody is served."""
        waiting = [node.name for node in view if node.name != "server" and node.waits]
        return f"{waiting} wait" if waiting else None

    assert not demi.fuzz(served, runs=100, seed=1)


class Stubborn(Server):
    """Two requests at once go round for ever."""

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        if msg == "work" and len(self.owes) > 1:
            self.owes = (*self.owes[1:], self.owes[0])
            ctx.send(ctx.name, "work")
        else:
            super().on_message(ctx, sender, msg)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("seed", range(0, 8000, 1000))
def test_a_livelock_is_found_at_the_same_step_while_inputs_wait(seed: int) -> None:
    """A hunt offers inputs early, a replay when they come; `fuzz` raises where the two differ."""
    served = demi.actors(
        "served", {"server": Stubborn, "a": Client, "b": Client}, items=(6, 6), spacing=(1, 3)
    )

    @served.input("a", "b")
    def go() -> str:
        return "go"

    @served.eventually
    def all_served(view: demi.View) -> str | None:
        """Everybody is served."""
        return "some wait" if view["a"].waits or view["b"].waits else None

    (found,) = demi.fuzz(served, runs=50, seed=seed, minimize=False).violations
    assert found.run.trace.violation is not None
    assert found.run.trace.violation.fingerprint == "all_served/livelock"


DUTIES = [(0, 0, 1, "x"), (0, 1, 0, "y"), (1, 0, 0, "")]


@pytest.mark.slow
@settings(max_examples=100)
@given(st.data())
def test_a_loop_is_found_exactly_where_a_fair_one_exists(data: st.DataObject) -> None:
    """Compared with the components that networkx finds."""
    graph, count = StateTransitions(), data.draw(st.integers(1, 6))
    for _ in range(count):
        due = data.draw(st.lists(st.sampled_from(DUTIES), unique=True))
        graph.add(tuple(due), data.draw(st.sampled_from([(), (0,), (0,)])))
    for state in range(count):
        steps = st.tuples(
            st.sampled_from(graph.due[state] or DUTIES[:1]), st.integers(0, count - 1)
        )
        graph.steps[state] += data.draw(st.lists(steps, max_size=3)) if graph.due[state] else []
    owed = [state for state in range(count) if graph.open[state]]
    edges = [(a, b, duty) for a in owed for duty, b in graph.steps[a] if b in owed]
    known = nx.MultiDiGraph()
    known.add_nodes_from(owed)
    known.add_edges_from((a, b) for a, b, _ in edges)
    fair = []
    for component in nx.strongly_connected_components(known):
        inside = [duty for a, b, duty in edges if a in component and b in component]
        if inside and not starved_actions([graph.due[at] for at in component], inside):
            fair.append(component)
    found = graph.loop(0)
    assert (found is not None) == bool(fair)
    if found is None:
        return
    at, way = found
    states = [at]
    for duty, to in way:
        assert (duty, to) in graph.steps[states[-1]]
        states.append(to)
    assert states[-1] == at
    assert any(set(states) <= component for component in fair)
    assert not starved_actions([graph.due[one] for one in states], [duty for duty, _ in way])


class Asking(demi.Node):
    """Counts how often it has asked, so that no state comes again."""

    def __init__(self) -> None:
        self.asked = 0

    def on_start(self, ctx: demi.Context) -> None:
        ctx.set_timer("retry", 1.0)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        self.asked += 1
        if self.asked < 5 or not ctx.name.startswith("patient"):
            ctx.set_timer("retry", 1.0)


def test_what_is_still_owed_at_the_end_of_runs_is_said() -> None:
    """Such a system goes round unseen; that nothing was found says little then."""
    asking = demi.actors("asking", {"a": Asking, "patient": Asking}, items=(0, 0), steps=20)

    @asking.eventually
    def answered(view: demi.View) -> str | None:
        return None if view["a"].asked > 99 else "a waits"

    @asking.eventually
    def asked(view: demi.View) -> str | None:
        return None if view["patient"].asked else "nobody asks"

    hunt = demi.fuzz(asking, runs=10, seed=1, settings={"hang_limit": "0"})
    assert not hunt
    assert hunt.activity.open_obligations["answered"] == 10
    assert hunt.activity.open_obligations.get("asked", 0) < 5
    whole = replace(NOTHING, activity=Exercise(open_obligations={"answered": 2}))
    assert from_data(to_data(whole)).activity.open_obligations == {
        "answered": 2
    }  # of a hunt that is resumed
