"""A rare failure is not gone if the event that timed its fault no longer comes."""

from collections import Counter

import pytest

from demi.engine.clusters.cluster_recheck import ClusterRecheck
from demi.history.clusters.calibration import Calibration, TriedVariation

LINE = "the log line 'compacting'"


def calibrate(runs, failed):
    return Calibration(tuple(TriedVariation(n, True, n in failed) for n in range(1, runs + 1)))


@pytest.mark.parametrize(
    ("calibration", "missed", "is_lost"),
    [
        (calibrate(14, (5, 14)), 22, True),
        (calibrate(14, (5, 14)), 2, False),
        # The moment hardly matters for a failure that most variations have shown.
        (calibrate(3, (1, 3)), 22, False),
        # Such variations are no evidence anyway, and a longer search takes their place.
        (calibrate(16, ()), 22, False),
    ],
)
def test_passes_without_the_event_of_a_rare_failure(calibration, missed, is_lost):
    result = ClusterRecheck(calibration, False, passes=30, missed_events=Counter({LINE: missed}))
    assert (LINE in result.find_lost_timing()) == is_lost
