"""`View.faults` while the two directions of a link are cut and healed separately."""

import pytest

import demi
from demi.scheduler.execute import Subject

CUT, HEAL = demi.cut("a", "b"), demi.heal("a", "b")
CUT_AB, CUT_BA = demi.cut("a", "b", one_way=True), demi.cut("b", "a", one_way=True)
HEAL_AB, HEAL_BA = demi.heal("a", "b", one_way=True), demi.heal("b", "a", one_way=True)


class Idle(demi.Node):
    def on_message(self, ctx, sender, msg):
        pass


@pytest.mark.parametrize(
    ("events", "remaining"),
    [
        ([CUT, HEAL_AB], [("b", "a")]),
        ([CUT, HEAL_BA], [("a", "b")]),
        ([CUT, HEAL_AB, HEAL_BA], []),
        ([CUT, HEAL_AB, HEAL], []),
        ([CUT_AB, CUT_BA, HEAL_AB], [("b", "a")]),
        ([CUT_AB, CUT_BA, HEAL], []),
    ],
)
def test_the_direction_that_is_still_cut_is_listed(events, remaining):
    with Subject(demi.actors("link", {"a": Idle, "b": Idle}).target, {}) as subject:
        session = subject.session(0)
        session.start()
        for external in events:
            session.take(session.offered(external))
        assert [fault.nodes for fault in session.log.faults()] == remaining
