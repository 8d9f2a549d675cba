"""A server leads by its own claim or its observed role, and not by a line about another."""

import pytest

import demi
from demi.faults.clusters.roles import RoleTracker, is_leading_role


@pytest.mark.parametrize(
    ("lines", "leader"),
    [
        (["n1 became the primary", "n2 now replicating from the primary"], "n1"),
        (["n1 node 1 is now the leader", "n2 node 1 is now the leader"], "n1"),
        (["n2 node 1 is now the leader"], ""),
        (["n2 member 8e9e is now the leader", "n3 member 8e9e is now the leader"], ""),
        (
            ["n2 member 8e9e became leader at term 2", "n3 member 91bc became leader at term 3"],
            "n3",
        ),
        (["n3 promoted to primary"], "n3"),
        (["n1 leader elected", "n2 INFO leader elected term=2"], "n2"),
        (["n2 Leader elected for term 2", "n3 no leader elected yet"], "n2"),
        (["n2 leader elected: 10.0.0.1", "n3 new leader elected"], ""),
        (["n2 leader elected leader=1 term=2", "n3 Leader elected: node-1"], ""),
        (["n3 LEADING", "n1 Notification: my state:LOOKING; n.sid:3, n.state:LEADING"], "n3"),
    ],
)
def test_only_a_line_about_its_own_server_is_a_claim(lines, leader):
    tracker = RoleTracker(["n1", "n2", "n3"])
    for line in lines:
        tracker.note_output(line[:2], [line[3:]], 0.0)
    assert tracker.leader_name == leader


def test_a_role_that_only_mentions_the_leader_does_not_lead():
    assert all(map(is_leading_role, ["Leader", "StateLeader", "PRIMARY", "node_master"]))
    assert not any(map(is_leading_role, ["not_leader", "non-primary", "following the leader"]))


def test_an_observed_role_outranks_all_other_evidence_until_its_server_stops():
    tracker = RoleTracker(["n1", "n2"])
    tracker.shown.note_fields("n2", {"role": "leader"})
    tracker.note_output("n1", ["became the leader"], 0.0)
    assert tracker.roles().rank() == ["n2"]
    tracker.note_external(demi.terminate("n2"), 1.0)
    assert tracker.leader is None
