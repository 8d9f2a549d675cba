"""The table of all rules that excuse a difference by a name.

A name is only a guess at what a table, field or operation is for. So an excuse lowers a difference to a note,
which is still reported, and each one also demands some evidence from the runs. What repeated sequential runs
show to be generated, such as tokens and times, needs no excuse; see `generated.py`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace

from demi.history.serial import LOG_FILES, MEMORY
from demi.racing.anomaly import Difference, Grade

DURATION_FIELD = re.compile(r"elapsed|latency|^took|duration_[mu]s|(response|process\w*)_time")
BOOKKEEPING_VARIABLE = re.compile(
    r"(?<![a-z])(\w*cache[sd]?|memo|locks?|pools?|metrics?|\w*flight|waiters|logs?)(?![a-z])", re.I
)
_DELETION = re.compile(r"^DELETE |(?<![a-z])(delete|remove|destroy)(?![a-z])", re.I)
_LOGOUT = re.compile(r"(?<![a-z])(log|sign)[-_]?out", re.I)
_HISTORY_TABLE = re.compile(
    r"(.*_)?(historical\w+|(audit|history|version|revision|(audit)?log(entry)?)s?)"
)
_SESSION_TABLE = re.compile(r"(\w*_)?sessions?(:.*)?")
_CACHE_FIELD = re.compile(r"(is_?|was_?|from_?)?cached?(_?(hit|status))?", re.I)


@dataclass(frozen=True, slots=True)
class Evidence:
    """What the runs show about one comparison of a concurrent run with a sequential order."""

    operations: Sequence[str]
    """Those of the concurrent requests, by position."""
    statuses_agree: bool
    read_tables: Collection[str] | None
    """The tables that the concurrent requests have queried, or None if that is not known."""
    differing_tables: Collection[str] = ()
    durations: Collection[str] = ()
    """The places that differ only in numbers whose fields are named like durations."""
    shorter: Collection[str] = ()
    """The parts in which those numbers add up to less than in the sequential run."""
    turned_away: Collection[int] = ()
    """The requests that wrote only their session, although they write more when they succeed."""

    def may_have_read(self, table: str) -> bool:
        """Return whether the content of a table may rest on a query of that table."""
        return self.read_tables is None or table in self.read_tables


@dataclass(frozen=True, slots=True)
class Excuse:
    """One kind of difference that is usually harmless."""

    name: str
    reason: str
    """Completes the sentence "This is only a note, because ..."."""
    applies: Callable[[Difference, Evidence], bool]
    shows_in_reads: bool = False
    """Final reads that return the excused state differ as well, and are notes with it."""


def _is_double_deletion(difference: Difference, evidence: Evidence) -> bool:
    """Return whether the extra success is that of a deletion."""
    if difference.grade is not Grade.SUCCESSES or difference.request is None:
        return False
    return _DELETION.search(evidence.operations[difference.request]) is not None


def _is_double_logout(difference: Difference, evidence: Evidence) -> bool:
    """Return whether the extra success is that of a logout."""
    if difference.grade is not Grade.SUCCESSES or difference.request is None:
        return False
    return _LOGOUT.search(evidence.operations[difference.request]) is not None


def _is_turned_away(difference: Difference, evidence: Evidence) -> bool:
    """Return whether the extra success is a page or a redirect that only shows a message."""
    return difference.grade is Grade.SUCCESSES and difference.request in evidence.turned_away


def _has_history_name(difference: Difference, evidence: Evidence) -> bool:
    """Return whether a table is named like an audit trail."""
    if difference.table == "transaction":  # SQLAlchemy-Continuum numbers its versions there.
        return any(table.endswith("_version") for table in evidence.differing_tables)
    return _HISTORY_TABLE.fullmatch(difference.table) is not None


def _is_history(difference: Difference, evidence: Evidence) -> bool:
    """Return whether an audit trail differs. A table from which the next revision is read is none."""
    return _has_history_name(difference, evidence) and not evidence.may_have_read(difference.table)


def is_session_table(table: str) -> bool:
    """Return whether a table, or a pattern of Redis keys, is named like a store of sessions."""
    return _SESSION_TABLE.fullmatch(table) is not None


def _is_session(difference: Difference, evidence: Evidence) -> bool:
    """Return whether sessions differ, and are not the only sign that a request got in wrongly."""
    has_other_sign = any(
        table and not (is_session_table(table) or _HISTORY_TABLE.fullmatch(table))
        for table in evidence.differing_tables
    )
    return (evidence.statuses_agree or has_other_sign) and is_session_table(difference.table)


def _is_cache_flag(difference: Difference, evidence: Evidence) -> bool:
    """Return whether a response differs in a field that says whether it came from a cache."""
    is_response = difference.request is not None and evidence.statuses_agree
    return is_response and _CACHE_FIELD.fullmatch(difference.field) is not None


def _is_duration(difference: Difference, evidence: Evidence) -> bool:
    """Return whether a measured time differs.

    Waiting for the other request makes it longer. A total that was read and is too small has lost an update.
    """
    is_total = difference.part.startswith(MEMORY) or evidence.may_have_read(difference.table)
    is_lost = difference.grade is Grade.STATE and is_total and difference.part in evidence.shorter
    return difference.place in evidence.durations and not is_lost


def _is_bookkeeping(difference: Difference, evidence: Evidence) -> bool:
    """Return whether a variable is named like a cache or a lock. A stale cache shows in the final reads."""
    return is_bookkeeping_variable(difference.part)


def is_bookkeeping_variable(part: str) -> bool:
    """Return whether a piece of state is a log, or a variable whose own name suggests a cache."""
    if part == LOG_FILES:
        return True
    name = part.partition(".")[2]
    return part.startswith(MEMORY) and BOOKKEEPING_VARIABLE.search(name) is not None


DELETION = Excuse("deletion", "what is deleted twice is gone all the same", _is_double_deletion)
HISTORY = Excuse(
    "history", "an audit trail rightly records both requests", _is_history, shows_in_reads=True
)
EXCUSES = (
    DELETION,
    HISTORY,
    Excuse(
        "session",
        "a session follows the last request that writes it",
        _is_session,
        shows_in_reads=True,
    ),
    Excuse("turned away", "it has changed only its session, as a refusal does", _is_turned_away),
    Excuse("cache flag", "the field only tells of a cache", _is_cache_flag),
    Excuse("duration", "the number looks like a measured time", _is_duration, shows_in_reads=True),
    Excuse("bookkeeping", "it is named like a cache, lock or log", _is_bookkeeping),
)
LOGOUT = Excuse(
    "logout", "whoever is logged out twice is logged out all the same", _is_double_logout
)
EXCUSES_IN_TESTS = (*EXCUSES, LOGOUT)
"""The excuses for the requests of a project's tests. Generated requests have only `EXCUSES`."""


def find_excuse(
    difference: Difference, evidence: Evidence, excuses: Sequence[Excuse]
) -> Excuse | None:
    """Return the first excuse that applies to a difference that is more than a mere note."""
    applying = (excuse for excuse in excuses if excuse.applies(difference, evidence))
    needs_excuse = difference.grade > Grade.NOTE or difference.is_unexplained
    return next(applying, None) if needs_excuse else None


def lower(difference: Difference, excuse: Excuse | None) -> Difference:
    """Return a difference as the note that an excuse makes of it, or unchanged without one."""
    if excuse is None:
        return difference
    text = f"{difference.text} This is only a note, because {excuse.reason}."
    return replace(difference, grade=Grade.NOTE, text=text, is_unexplained=False)
