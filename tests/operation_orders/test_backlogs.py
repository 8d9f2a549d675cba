"""After `shuffle_backlogs`, a resumed server reads its connections in any order that TCP allows."""

from types import SimpleNamespace

from demi.core.events import Kind
from demi.core.world import Capabilities, Step
from demi.faults import kinds
from demi.faults.clusters.load import shuffle_backlogs
from demi.machine.lanes import LANE_BITS
from demi.scheduler.strategies import deviate

FIRST, SECOND = (
    [(int(Kind.DELIVER), 0, 1, lane << LANE_BITS | n) for n in range(2)] for lane in (1, 3)
)


def release_backlog(*inputs):
    externals = [*inputs, kinds.RESUME.at("n1")]
    world = SimpleNamespace(
        capabilities=Capabilities(how="processes"),
        external=lambda event: externals[event[2]],
        label=lambda event: externals[event[2]].label,
    )
    order = deviate.OrdinaryOrder(world, Step((int(Kind.START), -1, -1, 0), sent=[*FIRST, *SECOND]))
    for index, external in enumerate(externals):
        order.note(Step((int(external.kind), 0, index, 0)))
    return tuple(order.pending())


def test_every_interleaving_of_two_connections_comes_up_and_no_other_order(monkeypatch):
    monkeypatch.setattr(deviate, "now_of", lambda world: 1.0)
    orders = {release_backlog(shuffle_backlogs(number)) for number in range(100)}
    assert len(orders) == 6
    for order in orders:
        assert all([one for one in order if one in lane] == lane for lane in (FIRST, SECOND))
    assert release_backlog() in {(*FIRST, *SECOND), (*SECOND, *FIRST)}
