"""End a search for which the user has set no limit, once it has lasted long enough and has its answer.

The clock decides only how many runs are made, and never what one of them does.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from demi.fuzzer.results import BlockTally, HuntResult


class OpenEnd:
    """Lets the runs that have begun be the last, if `earliest` has passed and the result is settled.

    Args:
        earliest: A value of `time.monotonic()`.
        is_settled: Says whether further runs could add nothing to the verdict of a result.
    """

    def __init__(self, earliest: float, is_settled: Callable[[HuntResult], bool]) -> None:
        self._earliest = earliest
        self._is_settled = is_settled
        self._judged: tuple[int, bool] | None = None

    def update(self, campaign: BlockTally) -> None:
        """Set the end of a search, or lift it if one of its last runs has left something new to test."""
        state = campaign.made, campaign.control is not None
        if state == self._judged or time.monotonic() < self._earliest:
            return
        self._judged = state
        if not self._is_settled(campaign.settled()):
            campaign.open_end = None
        elif campaign.open_end is None:
            campaign.open_end = max(campaign.next, campaign.made)
