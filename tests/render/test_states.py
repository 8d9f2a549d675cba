"""Which nodes are down after a step, and what their states are."""

from pathlib import Path

from demi.render.explanation import Explanation
from demi.render.timeline import story_of
from demi.trace.codec import load
from demi.trace.compare import DOWN
from demi.trace.model import Entry, RunHeader, Trace

NULL_POINTER = Path(__file__).parents[2] / "traces/sdn/null-pointer.min.jsonl"


def list_states(first, *entries):
    story = story_of(Trace(RunHeader("t", {}, ("a", "b"), boot={"state": {"a": first}}), entries))
    folds = (story.state_after(step) for step in range(1, len(entries) + 1))
    return [("a" in fold.down, dict(fold.node("a").fields)) for fold in folds]


def test_a_node_that_is_down_has_no_state_and_restarts_with_only_its_new_fields():
    crash = Entry("ext:crash(a)#1", delta=DOWN)
    restart = Entry("ext:restart(a)#1", delta={"term": 1})
    assert list_states({"term": 1, "role": "leader"}, crash, restart) == [
        (True, {}),
        (False, {"term": 1}),
    ]


def test_a_node_goes_down_in_any_step_whose_delta_says_so():
    assert list_states({"term": 1}, Entry("b>a:write#1", delta=DOWN)) == [(True, {})]


def test_a_field_that_is_named_up_brings_no_node_down():
    states = list_states({"up": True, "term": 1}, Entry("b>a:drain#1", delta=DOWN))
    assert states == [(False, {"up": False, "term": 1})]


def test_an_error_of_another_node_brings_no_node_down():
    fail = {"error": "KeyError", "where": "f:1", "text": "x"}
    assert list_states({"term": 1}, Entry("ext:cut(a,b)#1", fail=fail)) == [(False, {"term": 1})]


def test_the_controller_fails_in_the_step_in_which_its_switch_crashes():
    deciding = Explanation(load(NULL_POINTER)).deciding
    assert (deciding.event, deciding.node) == ("ext:crash(s20)#1", "c1")
    assert deciding.what == "c1 fails in Paths.rewire:202 with AttributeError"
