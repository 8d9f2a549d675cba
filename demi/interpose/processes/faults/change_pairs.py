"""Find the moments between two changes of a server's files at which no kill has come yet."""

from __future__ import annotations

import re
from collections.abc import Callable

from demi.faults.clusters.points import (
    ANY_PAIR,
    ENDS_DRAFT,
    IN_ONE_STEP,
    IN_TWO_STEPS,
    PAIR_SEPARATOR,
    AtDiskCall,
)
from demi.linux.disk_calls import MAP, RENAME, SYNC, TRUNCATE, UNLINK, DiskCall, pattern_of

_REPLACING = RENAME, TRUNCATE, UNLINK
_DRAFT = re.compile(r"tmp|temp|\.new")
"""A kill while such a file is being written seldom matters."""


class ChangePairs:
    """Follows the changes of one server's files, from the moment at which a point is set.

    Attributes:
        previous: The change before the latest one.
    """

    def __init__(self, point: AtDiskCall, log: Callable[[str], None]) -> None:
        self._point = point
        self._log = log
        self._wants_all = point.call == ANY_PAIR
        self._known = {*point.before}
        self._listed_in_step: set[str] = set()
        self._steps = 0
        self._step_began = -1
        self._latest = DiskCall("", "")
        self.previous = self._latest

    def describe(self, call: DiskCall) -> str:
        return f"{self.previous}{PAIR_SEPARATOR}{call}"

    def makes_new_pair(self, call: DiskCall, step_began: int) -> bool:
        """Note a call that is about to be made, in the step that has begun at some time."""
        if call.kind in (SYNC, MAP):  # A kill loses nothing that has been written.
            return False
        self.previous = self._latest
        self._latest = call
        is_in_one_step = step_began == self._step_began
        self._steps += not is_in_one_step
        self._step_began = step_began
        if not is_in_one_step:
            self._listed_in_step.clear()
        # Other faults fall between two steps, unless the server finishes a replacement only in a later one.
        if not (is_in_one_step or self.previous.kind in _REPLACING):
            return False
        pair = pattern_of(self.describe(call))
        if self._point.only_lists:
            is_risky = self._is_risky(call)
            if (is_risky or call.kind == RENAME) and pair not in self._listed_in_step:
                self._listed_in_step.add(pair)
                steps = IN_ONE_STEP if is_in_one_step else IN_TWO_STEPS
                self._log(f"{steps if is_risky else ENDS_DRAFT}{pair}")
            return False
        if self._point.pair:
            return pair == self._point.pair and (is_in_one_step or not self._point.in_one_step)
        is_new = pair not in self._known and self._steps > self._point.routine_steps
        self._known.add(pair)
        return is_new and (self._wants_all or self._is_risky(call))

    def _is_risky(self, call: DiskCall) -> bool:
        previous = self.previous
        if previous.kind != RENAME and _DRAFT.search(previous.file):
            return False
        return call.file == previous.file or call.kind in _REPLACING or previous.kind in _REPLACING
