"""The kind of a step follows from its cause and its receivers."""

import pytest

from demi.core.clusters.triggers import StepKind
from demi.faults.clusters.step_kinds import ElectionCount, Output, ServerStep, StepClassifier

SERVERS = "n1", "n2", "n3"
TIMER = ""


@pytest.fixture
def classify():
    """Return the classifier of a cluster in which n1 has sent a heartbeat every second until 4 s."""
    classifier = StepClassifier(SERVERS)

    def classify(now, server, cause, *receivers, **output):
        return classifier.classify(server, cause, receivers, now, Output(**output))

    for second in range(5):
        classify(second, "n1", TIMER, "n2", "n3")
    assert classifier.silence_seconds == 2.5
    classify.note_fault = classifier.note_fault
    return classify


def test_an_election_is_recognized_without_any_log(classify):
    assert classify(9, "n2", TIMER, "n1", "n3").kind is StepKind.CAMPAIGNS
    assert classify(9, "n3", "n2", "n2") == (StepKind.VOTES, "n3", "n2")
    assert classify(9, "n2", "n3", "n1", "n3") == (StepKind.TAKES_OVER, "n2", "n3")
    assert classify(9, "n3", "n2", "n2") == (StepKind.ACKNOWLEDGES, "n3", "n2")
    assert classify(10, "n2", TIMER, "n1", "n3").kind is StepKind.HEARTBEAT


def test_a_write_is_proposed_acknowledged_and_confirmed(classify):
    assert classify(4.5, "n1", "client", "n2", "n3").kind is StepKind.PROPOSES
    assert classify(4.5, "n2", "n1", "n1").kind is StepKind.ACKNOWLEDGES
    assert classify(4.5, "n1", "n2", "client") == (StepKind.CONFIRMS, "n1", "n2")


def test_routine_work_has_no_kind(classify):
    assert classify(4, "n2", "n1", "n1") is None  # It answers a heartbeat.
    assert classify(4.5, "n2", "client", "n1") is None  # It passes a request on.


def test_a_server_that_polls_the_others_campaigns_only_once_the_leader_is_silent(classify):
    classify(4, "n2", "n1", "n1")
    assert classify(4.5, "n2", TIMER, "n1", "n3") is None
    assert classify(8, "n2", TIMER, "n1") is None  # It asks one after the other.
    assert classify(8, "n2", "n1", "n3") is None
    assert classify(9, "n2", TIMER, "n1", "n3").kind is StepKind.CAMPAIGNS


def test_a_request_can_wake_a_server_whose_election_timeout_is_due(classify):
    classify(4, "n2", "n1", "n1")
    assert classify(4.2, "n2", "client", "n1", "n3") is None
    classify.note_fault()
    assert classify(4.5, "n2", "client", "n1", "n3") is None  # Its leader is not overdue yet.
    assert classify(6, "n2", "client", "n1") is None
    assert classify(6, "n2", "client", "n1", "n3").kind is StepKind.CAMPAIGNS
    assert classify(6, "n3", "n2", "n2").kind is StepKind.VOTES


def test_a_leader_is_not_counted_again_without_a_fault():
    count = ElectionCount()
    for winners in "n1 n1 n2", "n2 n2":
        count.note_fault()
        for winner in winners.split():
            count.note_step(ServerStep(StepKind.TAKES_OVER, winner))
    assert count.seen == 3


def test_where_servers_log_that_they_lead_only_that_line_is_a_takeover(classify):
    classify(9, "n2", TIMER, "n1", "n3")
    second_round = classify(9, "n2", "n3", "n1", "n3", has_earlier_claim=True)
    assert second_round.kind is StepKind.CAMPAIGNS
    assert classify(9, "n2", "n3", is_claim=True).kind is StepKind.TAKES_OVER


@pytest.mark.parametrize(
    ("happenings", "interrupted"),
    [
        (["campaigns", "takes over", "sends a heartbeat", "fault"], 0),
        (["campaigns", "takes over", "fault", "fault"], 1),
        (["campaigns", "fault", "takes over", "confirms"], 1),
    ],
)
def test_an_election_is_interrupted_by_a_fault_before_its_winner_works(happenings, interrupted):
    elections = ElectionCount()
    for one in [
        "takes over",
        "fault",
        *happenings,
    ]:  # The first leader has had no election to survive.
        if one == "fault":
            elections.note_fault()
        else:
            elections.note_step(ServerStep(StepKind(one), "n2"))
    assert (elections.seen, elections.interrupted) == (1, interrupted)
