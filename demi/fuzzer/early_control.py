"""Have the workers of a search make its control as soon as one run has passed.

No row of the table of guarantees holds without the control (`clusters/control.py`). If it came last, a
search that Ctrl-C or its time limit has ended would have to make one more run, or else claim nothing. A
search whose first run fails still pays for none.
"""

from __future__ import annotations

from demi.core.exercise import CONTROL_RUN, Exercise
from demi.core.phase import in_phase
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import Block, BlockTally
from demi.fuzzer.warm_up import offering_other_seeds
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Killed

PHASE = "testing the checks on erased data"


class EarlyControl:
    """Decides when the control of a search is due. Its result becomes `campaign.control`."""

    def __init__(self, plan: FuzzPlan, campaign: BlockTally) -> None:
        self._plan = plan
        self._campaign = campaign
        self._has_begun = campaign.control is not None

    def take_due(self) -> Exercise | None:
        """Return the record of the runs up to the first that has passed, once, if the control is due now."""
        campaign = self._campaign
        if self._has_begun or not self._is_wanted:
            return None
        if (record := campaign.merge_until_first_pass()) is None:
            return None
        has_ended = campaign.made >= campaign.limit()
        if has_ended and campaign.settled().activity.inconclusive is not None:
            return None  # No control can make these runs pass.
        self._has_begun = True
        return record

    @property
    def is_awaited(self) -> bool:
        return self._has_begun and self._campaign.control is None and self._is_wanted

    @property
    def _is_wanted(self) -> bool:
        """A search that stops at its findings says of no guarantee that it has held."""
        has_workload = self._plan.profile.steady_clients is not None
        return has_workload and (self._plan.each or not self._campaign.has_found)

    def put_result(self, answer: Block | Killed) -> None:
        if isinstance(answer, Killed):
            why = f"it ended its process each time, with {answer.text}"
            self._campaign.control = Exercise(unchecked={CONTROL_RUN: why})
        else:
            self._campaign.control = answer.control


def perform_control(subject: Subject, plan: FuzzPlan, record: Exercise) -> Block:
    """Make the control for the record that `take_due` has returned."""
    from demi.fuzzer.clusters.control import make_control  # Only clusters need it.

    # A run has passed with these seeds, so it is too late to ask for others.
    with offering_other_seeds(False), in_phase(PHASE):
        return Block(0, 0, 0, control=make_control(subject, plan.profile, plan.seed, record))
