"""The search over a tree of runs, on random models of servers, against all their orders."""

import random

import msgspec
import pytest

from demi.core.errors import DivergenceError
from demi.core.events import Kind
from demi.operation_orders import search as search_module
from demi.operation_orders.search import Method, OutcomeSearch
from demi.operation_orders.tree import Chooser, Ending, Guide, OrderRun, OrderTree, Result, State

NODES = "n0", "n1", "n2", "client"
DELIVER, INJECT, CLIENT = int(Kind.DELIVER), int(Kind.INJECT), 3


class Model:
    """Each event sends some messages, each on its own connection. A server's result is what it has read."""

    def __init__(self, seed, size=6):
        draws = random.Random(seed)
        self.first = [(INJECT, CLIENT, draws.randrange(3), index) for index in range(2)]
        self.sends = {event: [] for event in self.first}
        for lane in range(1, size - 1):
            cause = draws.choice([*self.sends])
            message = DELIVER, cause[2], (cause[2] + draws.choice([1, 1, 2])) % 3, lane << 20
            self.sends[cause].append(message)
            self.sends[message] = []
        self.tree, self.fails = OrderTree(), lambda read: False

    def fetch(self, guide, later):
        chooser, sent, read = Chooser(guide), [], [[], [], []]
        states = [State((-1, -1, -1, -1), tuple(self.first))]
        while queue := states[-1].enabled:
            event = chooser.choose(states[-1])
            at, new = queue.index(event), self.sends[event]
            sent = [*(one for one in sent if one != event), *new]
            read[event[2]].append(event)
            links = [one[1:3] for one in sent]
            overtaking = tuple(one for index, one in enumerate(sent) if one[1:3] in links[:index])
            enabled = *new, *queue[at + 1 :], *queue[:at]
            states.append(State(event, enabled, overtaking, tuple(new), (), (NODES[event[2]],)))
        results = tuple(Result("ok", str(one)) for one in read)
        ending = Ending(results, fingerprint="wrong" if self.fails(read) else "")
        self.tree.add(OrderRun(tuple(states), ending))

    def explore(self, *method):
        search = OutcomeSearch(self.tree, NODES, self.fetch, lambda leaf: None)
        search.run(Method(*method))
        return search


def list_leaves(node):
    return (
        [node]
        if node.ending
        else [leaf for one in node.children.values() for leaf in list_leaves(one)]
    )


@pytest.mark.parametrize("seed", range(12))
def test_dpor_has_the_outcomes_of_all_orders_with_one_order_for_each(seed):
    whole, reduced, usual = (Model(seed).explore(one) for one in ("naive", "source", "auto"))
    assert whole.is_complete and reduced.is_complete and usual.is_complete
    assert reduced.outcomes.keys() == whole.outcomes.keys() == usual.outcomes.keys()
    assert reduced.orders == len(whole.outcomes) < whole.orders


@pytest.mark.parametrize("delays", range(4))
def test_a_bound_on_delays_runs_exactly_the_orders_within_it(delays):
    whole, bounded = Model(1), Model(1)
    whole.explore("naive")
    search = bounded.explore("auto", delays)
    within = {leaf.path for leaf in list_leaves(whole.tree.root) if leaf.delays <= delays}
    assert {leaf.path for leaf in list_leaves(bounded.tree.root)} == within
    assert (search.delays, search.is_complete) == (delays, False)


def test_a_search_that_keeps_links_in_order_covers_those_orders_and_is_not_complete(monkeypatch):
    monkeypatch.setattr(search_module, "FIRST_TURN_RUNS", 1)
    checked = 0
    for seed in range(12):
        whole, search = Model(seed), Model(seed).explore("auto")
        everything = whole.explore("naive").outcomes
        in_order = {
            leaf.ending.results for leaf in list_leaves(whole.tree.root) if leaf.keeps_links
        }
        assert search.covers_links and in_order <= {results for results, _ in search.outcomes}
        if search.outcomes.keys() != everything.keys():
            assert not search.is_complete
            checked += 1
    assert checked


def test_a_second_search_finds_all_its_runs_in_the_tree():
    model = Model(3)
    first, runs = model.explore("auto"), len(model.tree.runs)
    assert model.explore("auto").outcomes.keys() == first.outcomes.keys()
    assert len(model.tree.runs) == runs


def test_the_needless_delays_of_a_failing_order_are_removed():
    model = Model(0, size=8)
    model.first = [(INJECT, CLIENT, 0, index) for index in range(2)]
    model.sends = dict(zip(model.first, [*model.sends.values()], strict=False)) | model.sends
    model.fails = lambda read: read[0].index(model.first[1]) < read[0].index(model.first[0])
    search = model.explore("auto", 0)
    model.fetch(Guide((model.first[1],), seed=5), ())
    leaf = search._reach(Guide((model.first[1],), seed=5))
    (failure,) = search.list_failures()
    assert leaf.delays > 2
    search.remove_delays(failure)
    assert search.list_failures()[0].simplest.delays == 1


def test_a_run_that_contradicts_an_earlier_one_is_an_error():
    model = Model(0)
    model.explore("auto", 0)
    first, second, *rest = model.tree.runs[0].states
    changed = first, msgspec.structs.replace(second, created=((DELIVER, 0, 1, 9),)), *rest
    with pytest.raises(DivergenceError):
        model.tree.add(OrderRun(changed, Ending(())))
