"""Define the invariant that servers never announce two values for one key."""

from __future__ import annotations

import re

from demi.core.errors import TargetError, user_line
from demi.core.exercise import ANNOUNCEMENT, Exercise
from demi.core.invariant import Detail, Memory, View
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults import kinds
from demi.history.workloads.announcements import Announcements

_ERASURES = frozenset(kind.name for kind in (kinds.EMPTY_DISK, kinds.DAMAGE_FILE, kinds.ERASE_DISK))


class Agreement:
    r"""The invariant that no two log lines of a run give one key different values. Pass it to `target.check`.

    A server whose disk is erased or damaged forgets its promises, so the check ends with such a fault.
    A search in which no run has compared two lines does not pass.

    Args:
        name: The name of the invariant.
        pattern: A regular expression. Its first group is the key. The value is its second group, as in
            `applied (\d+) digest (\w+)`, or else the server that logs the line, as in `leader in term (\d+)`.
    """

    doc = "The servers never announce two values for one key."
    must_apply = True

    def __init__(self, name: str, pattern: str) -> None:
        _validate(name, pattern)
        self.name = name
        self.pattern = pattern
        self.goal = ANNOUNCEMENT, f"{name}, {pattern}"
        self._mark: object = None
        self._has_ended = False
        self._seen = Announcements(pattern)

    def start(self) -> Memory:
        """The memory is whether a disk has been erased."""
        return False

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        if memory or any(fault.kind in _ERASURES for fault in view.faults):
            self._read(view, has_ended=True)
            return True, None
        return False, self._read(view).conflict

    def premise(self, view: View) -> bool:
        return self._read(view).has_compared

    def note_goals(self, view: View, record: Exercise) -> None:
        record.attempt(self.goal, self.premise(view))

    def _read(self, view: View, *, has_ended: bool = False) -> Announcements:
        self._mark, continues, news = view.read_log(self._mark)
        if not continues:
            servers = {*view.names} - {WORKLOAD_CLIENT}
            self._seen = Announcements(self.pattern, has_one_server=len(servers) == 1)
            self._has_ended = False
        self._has_ended |= has_ended
        if self._has_ended:  # Later lines could not violate it, so they are no evidence either.
            return self._seen
        for node, lines, _ in news:
            if node >= 0 and view.names[node] != WORKLOAD_CLIENT:
                for line in lines:
                    self._seen.note_line(view.names[node], line)
        return self._seen


def _validate(name: object, pattern: str) -> None:
    if not (isinstance(name, str) and name.isidentifier()):
        what = f"an invariant cannot be called {name!r}"
        remedy = "use letters, digits and underscores"
        raise TargetError(what[:200], where=user_line(), remedy=remedy)
    try:
        groups = re.compile(pattern + "").groups
    except (re.error, TypeError) as error:
        what = f"the pattern of {name} is no regular expression: {error}"
        remedy = r"give a string, with \ before a special character such as ( or ["
        raise TargetError(what, where=user_line(), remedy=remedy) from None
    if groups not in (1, 2):
        what = f"the pattern of {name} has {groups} groups"
        remedy = r"put the key in parentheses, and any value in a second pair: applied (\d+) digest (\w+)"
        raise TargetError(what, where=user_line(), remedy=remedy)
