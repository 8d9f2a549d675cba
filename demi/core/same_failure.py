"""Decide whether two runs show the same failure. Every command that compares runs asks here."""

from __future__ import annotations

import re
from collections.abc import Iterable

from demi.core.fingerprint_migration import translate
from demi.core.invariant import Violation, list_names_of_read, same_bug, worst_first


def is_same_violation(recorded: Violation | None, seen: Violation | None) -> bool:
    """Return whether `seen` is the recorded violation. If none was recorded, any violation is."""
    if seen is None or recorded is None:
        return seen is not None
    is_named_alike = any(same_bug(name, seen.fingerprint) for name in recorded.fingerprints)
    if is_named_alike or is_renamed(recorded, seen):
        return True
    # Another run of the same bug may show that the value which a read has missed is lost.
    names = list_names_of_read(recorded.fingerprint)
    return any(has_later_name(seen, translate(name)) for name in names)


def is_milder(recorded: Violation | None, seen: Violation) -> bool:
    """Return whether a violation needs an assumption that the recorded one did not."""
    if recorded is None:
        return False
    seen_severity, _ = worst_first(seen)
    recorded_severity, _ = worst_first(recorded)
    return seen_severity > recorded_severity


def is_same_failure(recorded: Violation | None, seen: Violation) -> bool:
    """Return whether a violation is the recorded one, and needs no further assumption."""
    return is_same_violation(recorded, seen) and not is_milder(recorded, seen)


def has_later_name(seen: Violation, names: Iterable[str]) -> bool:
    """Return whether a violation has one of the names into which a fingerprint was translated."""
    is_of_workload = seen.detail.evidence is not None
    return is_of_workload and any(re.fullmatch(name, seen.fingerprint) for name in names)


def is_renamed(recorded: Violation, seen: Violation) -> bool:
    """Return whether `seen` has a more exact name for what was `recorded`."""
    return has_later_name(seen, recorded.later_names or translate(recorded.fingerprint))
