"""Group the failing trials by their cause.

A server that ends says why, so its error decides. Any other failure has only its place: the trials of one
operation belong together, if they are all kills or all errors. The requests of a handler are one operation.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from demi.core.invariant import Violation, worst_first
from demi.core.log_lines import without_prefix
from demi.faults.clusters.points import FIRST_START
from demi.fuzzer.clusters.points.point_trial import PointTrial
from demi.fuzzer.clusters.points.trial import PointResult, TrialTask

PLACE_FRAMES = 2
"""The innermost frame is mostly a helper, and the outer ones only say why the operation was needed."""
_VALUES = re.compile(r"\S*[\d/]\S*|'[^']*'")


def is_same_error(first: str, second: str) -> bool:
    """Return whether two errors differ only in numbers, paths and quoted values."""
    return _list_fixed_words(first) == _list_fixed_words(second)


def _list_fixed_words(error: str) -> list[str]:
    return _VALUES.sub("", without_prefix(error)).split()


@dataclass(slots=True)
class Cause:
    """The run that stands for a finding, and all trials that have shown it."""

    task: TrialTask
    result: PointResult
    trials: list[PointTrial] = field(default_factory=list)

    @property
    def violation(self) -> Violation:
        assert self.result.violation is not None
        return self.result.violation

    @property
    def needs_point(self) -> bool:
        return self.task.trial is not None and self.task.control is None

    @property
    def handlers(self) -> tuple[str, ...]:
        trial = self.task.trial
        return (trial.handler,) if trial and trial.handler and self.needs_point else ()

    def describe_controls(self) -> str:
        if not self.needs_point:
            return "this failure needs no fault point"
        assert self.task.trial is not None
        if self.task.trial.is_request:
            return "the same run passes without this fault"
        plain = "a plain power loss" if self.task.trial.loses_power else "a plain crash"
        if self.result.control_flaw:
            return f"it may not need the point; with {plain}, {self.result.control_flaw}"
        return f"{plain} passes, both before and after that step"

    def describe_second_start(self) -> str:
        if self.result.second_start_helps is None:
            return ""
        return f"a second start {'helps' if self.result.second_start_helps else 'does not help'}"

    def explains(self, trial: PointTrial, result: PointResult) -> bool:
        own = self.violation
        seen = result.violation
        assert seen is not None
        if seen.invariant != own.invariant or worst_first(seen) < worst_first(own):
            return False
        if trial.is_request:
            is_alike = seen.detail.key == own.detail.key and all(
                one.is_request and one.handler == trial.handler for one in self.trials
            )
            return is_alike and is_same_error(result.error, self.result.error)
        if result.failing_control is not None:
            is_same = not self.result.error or is_same_error(result.error, self.result.error)
            return is_same and not self.needs_point
        if result.error and is_same_error(result.error, self.result.error):
            return not self.trials or any(may_leave_same_damage(one, trial) for one in self.trials)
        alike = [one for one in self.trials if one.is_kill == trial.is_kill and not one.is_request]
        if result.error:
            return any(one.covers[0] == trial.covers[0] for one in alike)
        return any(is_same_place(one, trial) for one in alike)


def may_leave_same_damage(first: PointTrial, second: PointTrial) -> bool:
    """Return False if only one trial hits the first start, and at another file. An error may be generic."""
    if (first.point.phase == FIRST_START) == (second.point.phase == FIRST_START):
        return True
    _, _, first_file = first.point.call.partition(" ")
    _, _, second_file = second.point.call.partition(" ")
    return first_file == second_file


def is_same_place(first: PointTrial, second: PointTrial) -> bool:
    """Return whether two kills, or two errors, hit the same operation of a server."""
    is_same_step = (first.node, first.step) == (second.node, second.step)
    if first.covers[0] == second.covers[0] or is_same_step:
        return True
    if first.point.call != second.point.call:
        return False
    # A server mostly handles all errors of one file alike. What a kill leaves depends on the caller.
    return not first.is_kill or first.stack[:PLACE_FRAMES] == second.stack[:PLACE_FRAMES]
