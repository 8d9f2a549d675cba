"""A new fault needs one row, one constructor and one function."""

from __future__ import annotations

import pytest

import demi
from demi.authoring.faults import CONSTRUCTORS, constructs
from demi.faults import kinds
from demi.faults.kinds import FaultKind
from demi.faults.recognize import kind_of
from demi.fuzzer.clusters.episode_draws import EpisodeDraws
from demi.fuzzer.clusters.plain_scripts import Material, ScriptedFault, order_smallest
from demi.fuzzer.plan import generate
from demi.interpose.processes.faults.apply import FUNCTIONS
from demi.minimizer.clusters.groups import groups_of
from demi.render.client_story import describe_fault
from demi.render.timeline import story_of
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.deviate import Chosen
from demi.scheduler.strategies.long_faults import find_long_faults

SERVERS = "n1", "n2", "n3"


@pytest.fixture
def evict():
    """Add the fault `evict`, which stops a node and leaves a note in its folder."""
    kind = kinds.add(
        FaultKind(
            name="evict",
            effect="The node is stopped, and finds the file `evicted` when it restarts",
            sentence="{node} is evicted",
            repair=kinds.RESTART,
            stops_node=True,
        )
    )

    @constructs(kind)
    def evict(node, reason="memory"):
        return kind.at(node, args={"reason": reason})

    def stop_with_note(world, host, fault):
        world.stop(host.index)
        (world.folder_of(host.name) / "evicted").touch()

    FUNCTIONS[kind] = stop_with_note
    yield kind
    del kinds.BY_NAME[kind.name], kinds.BY_LABEL[kind.label], CONSTRUCTORS[kind], FUNCTIONS[kind]


def cluster_profile():
    servers = dict.fromkeys(SERVERS, "sleep 1")
    target = demi.replicated("store", servers, add="true", read="true", faults=["evict"])
    return target.target.profile({})


def test_it_is_drawn_with_its_repair(evict):
    target = demi.processes("one", {"n1": "sleep 1"}, faults=["evict"], items=(1, 1)).target
    fault, repair = generate(target.profile({}), ["n1"], 0).externals()
    assert (fault.id, fault.args) == ("ext:fault.evict(n1)#1", {"reason": "memory"})
    assert repair.id == "ext:restart(n1)#1" and repair.group == fault.group != ""
    assert len(groups_of([Chosen(one.id, one, (0, 0)) for one in (fault, repair)])) == 1


def test_it_is_only_for_the_runtimes_of_its_row(evict):
    with pytest.raises(demi.TargetError, match="'evict' is not available for actors"):
        demi.actors("one", {"n1": demi.Node}, faults=["evict"])


def test_episodes_hold_it_in_force(evict):
    class World:
        names = SERVERS

    draws = EpisodeDraws(World(), cluster_profile().choices, Draws(0))
    frames = [fault for _ in range(8) for fault in draws.draw_episode("n1", False).frame]
    assert {tuple(map(kind_of, fault)) for fault in frames} == {(evict, kinds.RESTART)}


def test_plain_scripts_take_a_server_down_with_it(evict):
    faults = find_long_faults(cluster_profile().choices, SERVERS)
    (fault,) = faults["n1"]
    assert fault.kind == "evict" and fault.stops_node
    assert ScriptedFault(0, hits_leader=True) in order_smallest(Material(faults), 0)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_it_is_injected_minimized_and_shown(evict):
    server = demi.Server(["sh", "-c", "test -e evicted && echo LOST; exec cat"], fatal="LOST")
    prefix = [demi.input("n1", "evict"), demi.Wait(steps=1)]
    target = demi.processes("one", {"n1": server}, faults=["crash", "evict"], prefix=prefix)

    @target.input("n1")
    def evict():
        """An input keeps its name when a fault of that name is added."""
        return "hello"

    hunt = demi.fuzz(target, runs=10, seed=1)
    (found,) = hunt.violations
    trace = found.best.trace
    assert found.run.trace.externals > 2
    assert [entry.id.partition("#")[0] for entry in trace] == [
        "ext:fault.evict(n1)",
        "ext:restart(n1)",
    ]
    assert describe_fault(trace.entries, 1) == "n1 is evicted, and restarts in step 2"
    assert story_of(trace).state_after(1).down == {"n1"}
    assert demi.replay(found.best).divergence == ""
