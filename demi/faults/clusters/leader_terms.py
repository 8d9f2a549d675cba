"""Turn the changes of leader in a trace into terms, which overlap if two servers lead at once."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from demi.core.clusters.client_lines import FAILS, UNKNOWN
from demi.core.clusters.effects import Effects
from demi.core.clusters.operations import CallEvent, parse_events
from demi.faults.clusters.leader_changes import LeaderChange, StoredStep, find_leaders
from demi.faults.clusters.roles import ACCEPTS_WRITES, IS_USED, SHOWS_ROLE, ShownRoles
from demi.faults.recognize import kind_of_entry

_TERM_NUMBER = re.compile(r"\b(?:term|epoch)\W{1,3}(\d+)", re.I)


class Term(NamedTuple):
    """A server leads from the step at the position `first` until that at `end`."""

    node: str
    first: int
    end: int
    evidence: str


def find_terms(entries: Sequence[StoredStep], nodes: Sequence[str], effects: Effects) -> list[Term]:
    """Return who has led or was used when. If the target observes the servers' roles, those count."""
    return _find_observed_terms(entries) or _find_inferred_terms(entries, nodes, effects)


def _stops(entry: StoredStep) -> bool:
    kind = kind_of_entry(entry) if entry.is_external else None
    return kind is not None and kind.needs_restart


def _find_observed_terms(entries: Sequence[StoredStep]) -> list[Term]:
    terms = []
    shown = ShownRoles()
    since: dict[str, int] = {}
    for position, entry in enumerate(entries):
        if "role" not in entry.delta and not (since and _stops(entry)):
            continue
        node = entry.name.node
        shown.note_fields(node, entry.delta)
        if _stops(entry):
            shown.note_stop(node)
        if node in shown.leaders:
            since.setdefault(node, position)
        elif node in since:
            terms.append(Term(node, since.pop(node), position, SHOWS_ROLE))
    terms += [Term(node, first, len(entries), SHOWS_ROLE) for node, first in since.items()]
    return sorted(terms, key=lambda term: term.first)


def _find_inferred_terms(
    entries: Sequence[StoredStep], nodes: Sequence[str], effects: Effects
) -> list[Term]:
    changes = find_leaders(entries, nodes, effects)
    ends = [*(change.position for change in changes[1:]), len(entries)]
    terms: list[Term] = []
    latest: dict[str, int] = {}
    for change, end in zip(changes, ends, strict=False):
        if change.leader is None:
            continue
        term = Term(change.leader.node, change.position, end, change.leader.evidence)
        own = latest.get(term.node)
        if own is not None and _has_kept_leading(entries, terms[own], term, effects):
            terms[own] = terms[own]._replace(end=end)
            continue
        if terms and terms[-1].end == term.first and _have_one_number(terms[-1], term):
            terms[-1] = terms[-1]._replace(end=end)
        latest[term.node] = len(terms)
        terms.append(term)
    return [*terms, *_find_terms_of_use(changes, ends)]


def _find_terms_of_use(changes: Sequence[LeaderChange], ends: Sequence[int]) -> Iterator[Term]:
    """Yield the periods in which the clients have used one server."""
    periods = (
        Term(change.used, change.position, end, IS_USED)
        for change, end in zip(changes, ends, strict=False)
    )
    for node, group in groupby(periods, lambda period: period.node):
        if node:
            own = [*group]
            yield own[0]._replace(end=own[-1].end)


def _have_one_number(earlier: Term, later: Term) -> bool:
    """Return whether two servers have logged that they lead the same term of their protocol."""
    numbers = _TERM_NUMBER.findall(earlier.evidence)
    return bool(numbers) and numbers == _TERM_NUMBER.findall(later.evidence)


def _has_kept_leading(
    entries: Sequence[StoredStep], earlier: Term, later: Term, effects: Effects
) -> bool:
    """Return whether a server accepts writes again, and has refused none while another accepted them."""
    if earlier.end == later.first:
        return True
    if later.evidence != ACCEPTS_WRITES:
        return False

    def is_refusal(event: CallEvent) -> bool:
        is_own_write = (
            event.server == later.node and event.is_of_workload and effects.is_write(event.name)
        )
        return is_own_write and event.status in (FAILS, UNKNOWN)

    return not any(
        any(map(is_refusal, parse_events(entry.log)))
        or (_stops(entry) and entry.name.node == later.node)
        for entry in entries[earlier.end : later.first]
    )
