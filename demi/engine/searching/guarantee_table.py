"""Say for each guarantee of a workload whether a search has broken it, seen it hold, or not tested it.

Rows can share a cause, and one row can hide several. So the table counts no defects.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from demi.core.clusters import guarantees as names
from demi.core.clusters.checks import list_workload_checks
from demi.core.clusters.guarantees import TITLES, Guarantee, GuaranteeRow, Guarantees, RowState
from demi.core.errors import DemiError
from demi.core.exercise import NO_CHAINS, Inconclusive
from demi.core.formatting import plural
from demi.core.invariant import AVAILABLE, FAILOVER, Severity
from demi.engine.events import FindingMatch
from demi.faults import kinds
from demi.faults.declared import list_events
from demi.faults.recognize import is_disturbance, kind_of
from demi.fuzzer.clusters.run_guarantees import has_power_loss
from demi.trace.codec import load

if TYPE_CHECKING:
    from demi.engine.searching.search import HuntFinished
    from demi.trace.model import Trace

STOPPED_AT_FINDING = "the search stopped at a finding"


class _Evidence(NamedTuple):
    """A run or a finding that breaks a guarantee. A finding that is not stored has no number."""

    is_certain: bool
    seed: int
    finding: int | None = None


def tabulate_guarantees(
    finished: HuntFinished, gap: Inconclusive | None
) -> tuple[GuaranteeRow, ...]:
    """Return the table of a search. `gap` is what would keep that search from passing, if anything."""
    job = finished.job
    # `--ignore` may have taken the workload's own check out of the search.
    checks = list_workload_checks(job.subject.target.invariants(job.subject.config))
    if not checks:
        return ()
    declared = checks[0].guarantees
    broken = _collect_evidence(finished, declared)
    listed = {row.name for row in declared.rows}
    further = [Guarantee(name, TITLES.get(name, name)) for name in sorted(broken.keys() - listed)]
    rows = []
    for row in *declared.rows, *further:
        if row.name in broken:
            rows.append(_describe_broken(row, broken[row.name]))
        elif reason := _find_obstacle(finished, declared, row, gap):
            rows.append(GuaranteeRow(row.name, row.title, RowState.NOT_TESTED, reason=reason))
        else:
            runs = finished.result.activity.guarantees_held[row.name]
            rows.append(GuaranteeRow(row.name, row.title, RowState.HELD, runs))
    return tuple(rows)


def _list_findings(finished: HuntFinished) -> Iterator[tuple[Trace, FindingMatch | None]]:
    for finding in *finished.findings, *finished.advisories:
        yield finding.trace, finding.match
    known = {match.finding.id: match for match in (*finished.known, *finished.unsorted)}
    for match in known.values():
        with suppress(DemiError):  # Its runs still break their rows.
            yield load(match.finding.trace), match


def _collect_evidence(finished: HuntFinished, declared: Guarantees) -> dict[str, list[_Evidence]]:
    evidence = defaultdict[str, list[_Evidence]](list)
    for trace, match in _list_findings(finished):
        if (violation := trace.violation) is None or violation.severity is Severity.ACCEPTED:
            continue
        events = (entry.external() for entry in trace if entry.is_external)
        name = declared.find_broken(violation, has_power_loss=has_power_loss(events))
        is_certain = violation.severity is Severity.FAILURE
        evidence[name].append(
            _Evidence(is_certain, trace.header.seed, match.finding.id if match else None)
        )
    for run in sorted(finished.result.activity.guarantees_broken):
        evidence[run.guarantee].append(_Evidence(run.is_certain, run.seed))
    losses = evidence.get(names.POWER_LOSS, [])
    # A run with a power loss does not show that the loss needs it, if a finding needs none.
    if names.DURABILITY in evidence and all(loss.finding is None for loss in losses):
        plain = [loss for loss in evidence[names.DURABILITY] if loss.finding]
        evidence[names.POWER_LOSS] = [*losses, *plain] if losses else []
    return {name: items for name, items in evidence.items() if items}


def _describe_broken(row: Guarantee, evidence: Sequence[_Evidence]) -> GuaranteeRow:
    certain = [item for item in evidence if item.is_certain]
    telling = certain or evidence
    seeds = sorted({item.seed for item in telling})
    findings = sorted({item.finding for item in telling if item.finding is not None})
    state = RowState.BROKEN if certain else RowState.POSSIBLY_BROKEN
    return GuaranteeRow(row.name, row.title, state, len(seeds), tuple(findings), seeds[0])


def _find_obstacle(
    finished: HuntFinished, declared: Guarantees, row: Guarantee, gap: Inconclusive | None
) -> str:
    """Return why a guarantee that no run has broken does not count as held, or ""."""
    result = finished.result
    runs = result.activity.guarantees_held.get(row.name, 0)
    if reason := row.obstacle or (
        "" if runs else _find_missing_declaration(finished, declared, row)
    ):
        return reason
    if finished.errors or (result.interrupted and not finished.has_complete_evidence):
        passed = f"{plural(runs, 'run')} passed, but " if runs else ""
        return f"{passed}the search was cut short"
    if result.found and not finished.job.plan.each:
        return STOPPED_AT_FINDING
    if not result.activity.guarantees_held and result.activity.guarantees_broken:
        return "every run ended in a failure"
    if gap is not None:
        return (
            f"the search is inconclusive: {gap.why}"
            if result.found
            else "the search is inconclusive"
        )
    return "" if runs else "no run could have broken it"


def _find_missing_declaration(finished: HuntFinished, declared: Guarantees, row: Guarantee) -> str:
    subject = finished.job.subject
    profile = finished.job.plan.profile
    check = {
        names.FRESH_READS: declared.result_check,
        names.RIGHT_RESULTS: declared.result_check,
        names.DURABILITY: declared.loss_check,
        names.POWER_LOSS: declared.loss_check,
        names.RESTART: AVAILABLE,
        names.RECOVERY: AVAILABLE,
        names.MAJORITY: FAILOVER,
    }.get(row.name, row.name)
    if subject.target.judged is not None and check not in subject.target.judged:
        return f"{check} is not checked"
    if row.name in (names.FRESH_READS, names.RIGHT_RESULTS, names.REPLICAS_AGREE):
        return ""
    events = list_events(profile.choices, subject.world.names)
    if row.name == names.POWER_LOSS and not has_power_loss(events):
        return "add power_loss to faults="
    if row.name == names.RESTART and kinds.RESTART not in map(kind_of, events):
        return "add crash to faults="
    if not any(map(is_disturbance, events)):
        return "give faults="
    clients = profile.steady_clients
    if row.name == names.MAJORITY and clients and clients.failover_seconds is None:
        if NO_CHAINS in finished.result.activity.left_out:
            return "no takeover seen; give failover="
        # Only a chain tests it without that promise, and only where a leader is known.
        return "give failover="
    return ""
