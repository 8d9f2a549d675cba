"""Decide whether two findings are the same, whichever commands have found them.

A race is identified by its behaviour, so it survives a rename, and two defects that write through one
helper stay apart. Any other finding is identified by its fingerprint.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from demi.core.invariant import Behaviour, Severity, Violation, list_names_of_loss

TESTS_PREFIX = "tests: "
"""Begins the name of the target of `demi test`. The test command follows."""
_SEVERITIES = list(Severity)


class Identity(NamedTuple):
    """A finding, as far as it is told from others.

    Attributes:
        behaviour: That of a race, unless release 0.4.0 or an earlier one has recorded it.
        group: The name of the racing line, if the fingerprint names something else.
        tables: The racing tables whose rows differ, by which those releases told races apart.
        is_flaky: Whether a test passes under the default schedule, or None if that is not known.
        later_names: For an entry of a baseline, what `fingerprint_migration.py` makes of its fingerprint.
        is_of_workload: Whether a workload's checker has reported it. Only such findings have later names.
    """

    fingerprint: str
    severity: Severity
    behaviour: Behaviour | None = None
    group: str = ""
    tables: tuple[str, ...] = ()
    is_flaky: bool | None = None
    later_names: tuple[str, ...] = ()
    is_of_workload: bool = False

    def covers(self, other: Identity) -> bool:
        """Return whether another finding is this one, and is neither more severe nor wrong in more places."""
        if _SEVERITIES.index(other.severity) < _SEVERITIES.index(self.severity):
            return False
        if self.is_flaky and other.is_flaky is False:
            return False
        if self.behaviour is None or other.behaviour is None:
            return self.has_line_of(other) and {*other.tables} <= {*self.tables}
        mine = self.behaviour
        theirs = other.behaviour
        if (mine.grade, mine.client) != (theirs.grade, theirs.client):
            return False
        if not {*theirs.places} <= {*mine.places}:
            return False
        if mine.operations == theirs.operations:
            return True
        # Which other requests an operation meets depends on the selection and the order of the tests.
        # An operation that races with itself at some line does the same with any of them.
        return {*mine.operations} < {*theirs.operations} and self.has_line_of(other)

    def has_line_of(self, other: Identity) -> bool:
        """Return whether two findings have the same name. That of a race is its source line."""
        names = {self.fingerprint, self.group, *list_names_of_loss(self.fingerprint)} - {""}
        if not names.isdisjoint((other.fingerprint, other.group)):
            return True
        is_renamed = any(re.fullmatch(name, other.fingerprint) for name in self.later_names)
        return other.is_of_workload and is_renamed


def identify(violation: Violation) -> Identity:
    """Return the identity of a violation."""
    behaviour = violation.detail.behaviour
    if behaviour is None:
        # The group of a flaky test names its held lines, which other tests may share.
        group = violation.group if violation.detail.rank else ""
        is_of_workload = violation.detail.evidence is not None
        return Identity(
            violation.fingerprint, violation.severity, group=group, is_of_workload=is_of_workload
        )
    return Identity(
        violation.fingerprint, violation.severity, behaviour, violation.group, behaviour.tables
    )


def is_covered(finding: Identity, known: Iterable[Identity]) -> bool:
    """Return whether a finding is among the known ones."""
    return any(entry.covers(finding) for entry in known)
