"""Choose the rows of a causal sequence: what was tested, and the unrefuted facts that lead up to it."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import islice

from demi.core.events import REST, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.minimizer.clusters.facts import CITED, Facts, Occurrence, short_kind
from demi.minimizer.clusters.leads import is_connection_event
from demi.minimizer.clusters.row_code import RowCode, choose_lead_rows, find_log_stack
from demi.minimizer.clusters.steps import StepResults
from demi.trace.clusters.sequence import CausalSequence, Evidence, SequenceRow
from demi.trace.model import Trace

MAX_ROWS = 25
"""Rows that nothing has tested are added up to this number."""
LOG_ROWS_BESIDE_CODE = 3
"""If unusual code has rows, log lines that nothing has tested get only so many."""
LINES_PER_ROW = 2
RARE_IN_PASSING_RUNS = 0.25
MIN_LOOP_LINES = 6
"""A line that is repeated so often after the last row shows what the cluster is stuck in."""
LOOP_SHARE = 0.25
"""A log line counts as part of that loop if it has this share of the repeats of the most frequent line."""
ROWS_KEPT_FOR_LOOP = 2
MAX_LOOP_ROWS = 6
_STALL_NOTE = re.compile(r"a \w+ waits \S+ s before ")


def select_sequence(trace: Trace, results: StepResults) -> CausalSequence:
    """Return the causal sequence of the trace on which the experiments were made."""
    evidence: dict[int, Evidence] = {
        at: "untested"
        for at, entry in enumerate(trace)
        if entry.is_external and entry.name.label != REST
    }
    evidence |= results.evidence
    evidence.setdefault(len(trace) - 1, "common")
    code = results.code and RowCode(trace, results.code, results.leads)
    waits, leads = (code.list_waits(), code.list_leads()) if code else ((), ())
    for at in (*(wait.step - 1 for wait in waits[:1]), *choose_lead_rows(results.leads)):
        evidence.setdefault(at, "common")
    most = min(
        MAX_ROWS - ROWS_KEPT_FOR_LOOP, len(evidence) + LOG_ROWS_BESIDE_CODE if leads else MAX_ROWS
    )
    lines: dict[int, tuple[int, ...]] = {}
    repeats: dict[int, int] = {}
    if results.facts is not None:
        selector = _Selector(trace, results, results.facts)
        ranked = selector.rank_facts()
        for at, occurrences in ranked.items():
            if at in evidence or len(evidence) < most:
                evidence.setdefault(at, "common")
                lines[at] = tuple(sorted(occurrence.line for occurrence in occurrences))
                repeats[at] = selector.count_folded(occurrences)
        last = max((at for at in evidence if at < len(trace) - 1), default=0)
        room = min(max(MAX_ROWS - len(evidence), ROWS_KEPT_FOR_LOOP), MAX_LOOP_ROWS)
        for at, (count, repeated) in islice(selector.find_loop(last).items(), room):
            evidence.setdefault(at, "common")
            lines[at] = tuple(repeated[:LINES_PER_ROW])
            repeats[at] = count
    # A step's time is that at which the next one begins.
    times = [step.moment.seconds for step in (*results.log[1:], *results.log[-1:])]
    first = min(evidence)
    rows = tuple(
        SequenceRow(
            at + 1,
            evidence[at],
            round(times[at] - times[first], 3) if times else 0.0,
            lines.get(at, ()),
            repeats.get(at, 0),
            (
                *(wait.location for wait in waits if wait.step == at + 1),
                *(code.locate_step(at, lines.get(at, ())) if code else ()),
            ),
        )
        for at in sorted(evidence)
    )
    failing_runs = results.facts.failing_runs if results.facts else 1
    limits = (*results.code_limits,)
    return CausalSequence(rows, failing_runs, results.untested, leads, waits, limits)


class _Selector:
    """Tells the facts that are part of the mechanism from those that are only its symptoms."""

    def __init__(self, trace: Trace, results: StepResults, facts: Facts) -> None:
        self._entries = trace.entries
        self._results = results
        self._facts = facts
        positions = {entry.id: at for at, entry in enumerate(trace)}
        self._effective: set[int] = set()
        """The steps that have sent data which arrived."""
        self._roots: list[int] = []
        """For each step, the timer or fault that set off its chain of messages."""
        for at, entry in enumerate(trace):
            cause = positions.get(entry.cause) if entry.name.kind == Kind.DELIVER else None
            self._roots.append(at if cause is None else self._roots[cause])
            if cause is not None and not is_connection_event(entry):
                self._effective.add(cause)
        self._effect_votes = Counter[str]()
        """Negative for a kind of line that mostly comes without any effect."""
        for at, entry in enumerate(trace):
            for line in entry.log:
                self._effect_votes[short_kind(line)] += 1 if at in self._effective else -1
        self._last_external = max(
            (at for at, entry in enumerate(trace) if entry.is_external), default=0
        )
        self._deciding = [at for at in results.evidence if not trace.entries[at].is_external]

    def rank_facts(self) -> dict[int, list[Occurrence]]:
        """Return the lines that are worth a row by their step, the most telling step first."""
        by_step: defaultdict[int, list[tuple[float, Occurrence]]] = defaultdict(list)
        seen = Counter[object]()
        statements = set[object]()
        for occurrence in self._facts.find_unrefuted():
            statement = self._find_statement(occurrence.position, occurrence.line)
            is_repeat = statement in statements and occurrence.fact.period != CITED
            if not is_repeat and (rank := self._rank(occurrence)) is not None:
                statements |= {statement} - {None}
                # The same news from a further node comes after all other news.
                by_step[occurrence.position].append((rank + seen[occurrence.fact], occurrence))
                seen[occurrence.fact] += 1
        best_rank = {at: min(rank for rank, _ in ranked) for at, ranked in by_step.items()}
        return {
            at: [occurrence for _, occurrence in sorted(by_step[at])[:LINES_PER_ROW]]
            for at in sorted(by_step, key=lambda at: best_rank[at])
        }

    def _find_statement(self, position: int, line: int) -> object:
        """Return what all lines have in common that one statement logs on one node in one period."""
        found = self._results.code and find_log_stack(self._results.code, position, line)
        return found and (found, self._results.log[position].period)

    def count_folded(self, occurrences: Sequence[Occurrence]) -> int:
        """Return for how many lines of its statement a row's only line stands, if there are many."""
        first, *others = occurrences
        statement = self._find_statement(first.position, first.line)
        if others or statement is None or first.fact.period == CITED:
            return 0
        count = sum(
            self._find_statement(at, line) == statement
            for at in range(first.position, len(self._entries))
            for line in range(len(self._entries[at].log))
        )
        return count if count >= MIN_LOOP_LINES else 0

    def _rank(self, occurrence: Occurrence) -> float | None:
        """Return a lower number for a more telling line, and None for a symptom."""
        at = occurrence.position
        fact = occurrence.fact
        entry = self._entries[at]
        share = self._facts.passing_share(fact)
        if fact.period == CITED:
            # The text of a crash only quotes the last lines, whatever their values.
            return None if fact.kind.endswith("begins") or self._entries[-1].fail else -2.0
        if _STALL_NOTE.match(entry.log[occurrence.line]):
            return -2.0  # demi's own note says that a stall has caught a thread.
        is_symptom = self._effect_votes[fact.kind] < 0
        if at in self._deciding:
            return share if is_symptom else share - 1
        if at in self._effective and not is_connection_event(entry):
            if any(self._roots[at] == self._roots[other] for other in self._deciding):
                return share - 0.5
            if at < max(self._deciding, default=0) and not is_symptom:
                return share
            if at < self._last_external and not is_symptom:
                return share + 1  # How the cluster answers a fault, if there is room for it.
        is_telling = at not in self._results.idle and share < RARE_IN_PASSING_RUNS
        return share if is_telling else None

    def find_loop(self, after: int) -> dict[int, tuple[int, list[int]]]:
        """Return where servers first log the unrefuted lines that they repeat after a step.

        Each step has a number of repeats and the lines with that number. The most frequent come first.
        """
        kinds = {occurrence.fact.kind for occurrence in self._facts.find_unrefuted()}
        places: defaultdict[tuple[str, str], list[tuple[int, int]]] = defaultdict(list)
        for at, entry in enumerate(self._entries[after + 1 :], after + 1):
            for number, line in enumerate(entry.log if entry.name.node != WORKLOAD_CLIENT else ()):
                if (kind := short_kind(line)) in kinds:
                    places[entry.name.node, kind].append((at, number))
        ranked = sorted(places.values(), key=len, reverse=True)
        loop: dict[int, tuple[int, list[int]]] = {}
        for found in ranked:
            if len(found) >= max(MIN_LOOP_LINES, LOOP_SHARE * len(ranked[0])):
                at, number = found[0]
                count, lines = loop.setdefault(at, (len(found), []))
                if count == len(found):
                    lines.append(number)
        return loop
