"""A cue survives its trace, and a damaged one is ignored."""

import pytest

from demi.core.clusters.triggers import (
    After,
    AtElection,
    AtEvent,
    AtStep,
    StepKind,
    Trigger,
)
from demi.trace.clusters.stored_triggers import trigger_from_json, trigger_to_json


@pytest.mark.parametrize(
    "trigger",
    [
        AtEvent("snapshot taken", (), After(0.25)),
        AtEvent("GET /rotate", ("n2", "n1"), After(0.0, 3)),
        AtElection(),
        AtStep(StepKind.VOTES, 2),
    ],
)
def test_a_stored_cue_is_read_as_it_was(trigger):
    cue = Trigger(
        trigger, 17, "n1", "n2", 0.5, 1.25, (Trigger(AtEvent("ready", (), After(0.5)), 9, "n3"),)
    )
    read = trigger_from_json(trigger_to_json(cue))
    assert read == cue and type(read.after) is type(trigger)


@pytest.mark.parametrize(
    "data",
    [
        None,
        [],
        {"step": 1},
        {"step": "one", "line": "ready"},
        {"step": 1, "kind": "a kind of a later release"},
        {"step": 1, "kind": "votes", "nth": 0},
        {"step": 1, "line": "ready", "waited": 1e300},
        {"step": 1, "line": "ready", "delay": [-1, 0]},
    ],
)
def test_a_cue_that_cannot_be_used_is_left_out(data):
    assert trigger_from_json(data) is None


def test_renaming_reaches_the_link_and_the_roles():
    cue = Trigger(AtEvent("vote", ("n1", "n2")), 3, "n2", "n1").renamed({"n1": "n3"})
    assert (cue.after.link, cue.actor, cue.source) == (("n3", "n2"), "n2", "n3")
