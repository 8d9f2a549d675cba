"""Say for each guarantee of a workload whether a search has broken it, seen it hold, or not tested it.

Rows can share a cause, and one row can hide several. So the table counts no defects.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from demi.core.clusters import guarantees as names
from demi.core.clusters.checks import list_workload_checks
from demi.core.clusters.client_lines import list_compactors
from demi.core.clusters.guarantees import TITLES, Guarantee, GuaranteeRow, Guarantees, RowState
from demi.core.errors import DemiError
from demi.core.exercise import LOOK_RUNS, NO_CHAINS, Exercise, Gap, Inconclusive
from demi.core.formatting import plural
from demi.core.invariant import AVAILABLE, FAILOVER, Severity
from demi.engine.events import FindingMatch
from demi.faults import kinds
from demi.faults.declared import list_events
from demi.faults.recognize import is_disturbance, kind_of
from demi.fuzzer.clusters.chain_faults import DeclaredFaults
from demi.fuzzer.clusters.failover import PROBE_SEEDS
from demi.fuzzer.clusters.relays.opening import ENDS_IN_FAILURE
from demi.fuzzer.clusters.relays.pilot import MOST_WRITES
from demi.fuzzer.clusters.relays.relay import OWN_COPIES
from demi.fuzzer.clusters.run_guarantees import find_disk_fault, has_power_loss
from demi.trace.codec import load

if TYPE_CHECKING:
    from demi.engine.searching.search import HuntFinished
    from demi.trace.model import Trace

STOPPED_AT_FINDING = "the search stopped at a finding"
NO_RELAY = "no run has tried to force a compaction"
_WENT_ON_WITHOUT_FAULT = "the search went on without that fault, after a possible failure"
MAX_REASON_LENGTH = 80
"""A reason of this length fits into two lines of the table."""
_BY_RELAYS = {
    names.FAILED_WRITE: "failed a write and tested that server's copy",
    names.REMOVALS: "removed a value and tested each server's copy",
}
"""The further rows that only a relay tests, with what it has to do."""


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
        elif reason := _find_obstacle(finished, declared, row, gap, broken):
            rows.append(GuaranteeRow(row.name, row.title, RowState.NOT_TESTED, reason=reason))
        else:
            runs = finished.result.activity.guarantees_held[row.name]
            rows.append(GuaranteeRow(row.name, row.title, RowState.HELD, runs))
    return tuple(rows)


def may_runs_close(gap: Inconclusive, runs: int) -> bool:
    """Return whether a search is inconclusive only because something may not have had its turn yet."""
    return not runs or (runs < LOOK_RUNS and gap.gap in (Gap.NO_INPUT, Gap.NO_FAULT))


def list_open_rows(
    finished: HuntFinished, rows: Sequence[GuaranteeRow], gap: Inconclusive | None
) -> tuple[GuaranteeRow, ...]:
    """Return the rows of a table that are not tested, although further runs of its search may test them."""
    job = finished.job
    result = finished.result
    if not rows or (result.found and not job.plan.each):
        return ()
    if gap is not None and not (_is_cut_short(finished) or may_runs_close(gap, result.runs)):
        return ()
    checks = list_workload_checks(job.subject.target.invariants(job.subject.config))
    declared = checks[0].guarantees
    broken = {row.name for row in rows if row.state in (RowState.BROKEN, RowState.POSSIBLY_BROKEN)}
    testable = {
        row.name for row in declared.rows if _may_be_tested(finished, declared, row, broken)
    }
    return tuple(row for row in rows if row.state is RowState.NOT_TESTED and row.name in testable)


def _may_be_tested(
    finished: HuntFinished, declared: Guarantees, row: Guarantee, broken: set[str]
) -> bool:
    activity = finished.result.activity
    has_runs = row.name in activity.guarantees_held
    if row.obstacle or not broken.isdisjoint(names.IMPLIED.get(row.name, ())):
        return False
    if not has_runs and _find_missing_declaration(finished, declared, row):
        return False
    if not finished.result.runs:
        return True
    has_only_scenario = bool(finished.job.plan.profile.only_scenario)
    if has_runs and _list_missing_tests(activity, row):
        if has_only_scenario:
            return False
        if not broken:  # Otherwise each run that makes such a test may end in that failure.
            return True
    if row.name in (names.FAILED_WRITE, names.REMOVALS) and not has_runs:
        has_relays = OWN_COPIES in activity.tests_required and not has_only_scenario
        return has_relays and finished.result.runs < LOOK_RUNS
    if row.name in (names.COMPACTION, names.CATCH_UP) and not activity.compactions:
        writes, obstacle = max(activity.fills, default=(0, ""))
        has_relays = OWN_COPIES in activity.tests_required and not has_only_scenario
        if not has_relays or obstacle or writes >= MOST_WRITES:
            return False
    # No run aims at what this row lacks, so it may never come.
    return finished.result.runs < LOOK_RUNS


def _is_cut_short(finished: HuntFinished) -> bool:
    """Return whether Ctrl-C or the time limit has come before the control."""
    result = finished.result
    return (result.interrupted or result.timed_out) and not finished.has_complete_evidence


def _list_findings(finished: HuntFinished) -> Iterator[tuple[Trace, FindingMatch | None]]:
    for finding in *finished.findings, *finished.advisories:
        yield finding.trace, finding.match
    known = {match.finding.id: match for match in (*finished.known, *finished.unsorted)}
    for match in known.values():
        with suppress(DemiError):  # Its runs still break their rows.
            yield load(match.finding.trace), match


def _collect_evidence(finished: HuntFinished, declared: Guarantees) -> dict[str, list[_Evidence]]:
    evidence = defaultdict[str, list[_Evidence]](list)
    runs = sorted(finished.result.activity.guarantees_broken)
    # A failure that also occurs without a compaction says nothing about one. One symptom can break
    # several rows, as a loss does with and without a power loss.
    independent = {(run.guarantee, run.fingerprint) for run in runs if not run.follows_compaction}
    listed = {row.name for row in declared.rows}
    first_seed = finished.job.plan.seed

    def add(name: str, fingerprint: str, follows_compaction: bool, item: _Evidence) -> None:
        if item.seed in PROBE_SEEDS and item.seed < first_seed:
            item = item._replace(
                seed=first_seed
            )  # That run has repeated the trial of the failover.
        evidence[name].append(item)
        further = names.AFTER_COMPACTION.get(name, "")
        if follows_compaction and (name, fingerprint) not in independent and further in listed:
            evidence[further].append(item)

    for trace, match in _list_findings(finished):
        if (violation := trace.violation) is None or violation.severity is Severity.ACCEPTED:
            continue
        inputs = [entry for entry in trace if entry.is_external]
        events = (entry.external() for entry in inputs)
        name = declared.find_broken(violation, disk_fault=find_disk_fault(events))
        is_certain = violation.severity is Severity.FAILURE
        has_compaction = any(list_compactors(entry.log) for entry in inputs)
        if not has_compaction:
            independent.add((name, violation.fingerprint))
        item = _Evidence(is_certain, trace.header.seed, match.finding.id if match else None)
        add(name, violation.fingerprint, has_compaction, item)
    for run in runs:
        add(
            run.guarantee,
            run.fingerprint,
            run.follows_compaction,
            _Evidence(run.is_certain, run.seed),
        )
    # A run with a fault of a disk does not show that the loss needs it, if a finding needs none.
    for name in names.AFTER_DISK_FAULT:
        losses = evidence.get(name, [])
        if losses and names.DURABILITY in evidence and all(loss.finding is None for loss in losses):
            evidence[name] += (loss for loss in evidence[names.DURABILITY] if loss.finding)
    # Other runs have found out what the read was that one run had no time to follow.
    if not evidence.keys().isdisjoint(
        (names.FRESH_READS, names.DURABILITY, *names.AFTER_DISK_FAULT)
    ):
        evidence.pop(names.STALE_OR_LOST, None)
    return {name: items for name, items in evidence.items() if items}


def _describe_broken(row: Guarantee, evidence: Sequence[_Evidence]) -> GuaranteeRow:
    certain = [item for item in evidence if item.is_certain]
    telling = certain or evidence
    seeds = sorted({item.seed for item in telling})
    findings = sorted({item.finding for item in telling if item.finding is not None})
    state = RowState.BROKEN if certain else RowState.POSSIBLY_BROKEN
    return GuaranteeRow(row.name, row.title, state, len(seeds), tuple(findings), seeds[0])


def _find_obstacle(
    finished: HuntFinished,
    declared: Guarantees,
    row: Guarantee,
    gap: Inconclusive | None,
    broken: Collection[str],
) -> str:
    """Return why a guarantee that no run has broken does not count as held, or ""."""
    result = finished.result
    runs = result.activity.guarantees_held.get(row.name, 0)
    if reason := row.obstacle or (
        "" if runs else _find_missing_declaration(finished, declared, row)
    ):
        return reason
    if result.found and not finished.job.plan.each and not finished.errors:
        return STOPPED_AT_FINDING
    if finished.errors or _is_cut_short(finished):
        passed = f"{plural(runs, 'run')} passed, but " if runs else ""
        return f"{passed}the search was cut short"
    if not result.activity.guarantees_held and result.activity.guarantees_broken:
        return "every run ended in a failure"
    for implied in names.IMPLIED.get(row.name, ()):
        if implied in broken:
            return f'it cannot hold while "{TITLES[implied]}" is broken'
    if gap is not None:
        return f"the search is inconclusive: {gap.why}"
    if row.name in (names.COMPACTION, names.CATCH_UP) and not runs:
        return _explain_missing_relay(finished, row)
    if broken and not runs:
        return "each run had a failure, or could not have broken it"
    if row.name in _BY_RELAYS and not runs:
        advice = _advise_more_runs(finished, "allow ten runs")
        return _find_obstacle_to_relays(finished) or f"no run has {_BY_RELAYS[row.name]}; {advice}"
    if row.name == names.MAJORITY and not runs and _has_failover(finished):
        advice = _advise_more_runs(finished, "search for longer")
        return f"no fault of one server has outlasted failover=; {advice}"
    return _explain_missing_tests(finished, row) if runs else "no run could have broken it"


def _list_missing_tests(activity: Exercise, row: Guarantee) -> list[str]:
    concerned = row.name, *names.IMPLIED.get(row.name, ())
    missing = activity.tests_required - activity.tests_passed
    return sorted(test.text for test in missing if test.guarantee in concerned)


def _explain_missing_tests(finished: HuntFinished, row: Guarantee) -> str:
    """Return what is left to do for a guarantee that some runs have held, or ""."""
    activity = finished.result.activity
    texts = _list_missing_tests(activity, row)
    if not texts:
        return ""
    if activity.guarantees_broken:
        reason = f"no run without a failure has {texts[0]}"
        advice = ""
    else:
        advice = f"; {_advise_more_runs(finished, 'search for longer')}"
        reason = f"no run has {texts[0]}{advice}"
    if len(texts) == 1 and len(reason) <= MAX_REASON_LENGTH:
        return reason
    return f"{plural(len(texts), 'test')} left, which --verbose lists{advice}"


def _has_failover(finished: HuntFinished) -> bool:
    clients = finished.job.plan.profile.steady_clients
    return clients is not None and clients.failover_seconds is not None


def _advise_more_runs(finished: HuntFinished, usual: str) -> str:
    """Return how to get the missing kinds of run. `usual` is the advice for a target without scenarios."""
    profile = finished.job.plan.profile
    if profile.only_scenario:
        return "search without --scenario"
    return "search for longer" if profile.scenarios else usual


def _find_obstacle_to_relays(finished: HuntFinished) -> str:
    """Return why a target gets no relays, or ""."""
    if finished.job.subject.world.capabilities.how != "processes":
        return "demi does not see the files of black boxes"
    clients = finished.job.plan.profile.steady_clients
    if clients and clients.workers:
        return "a target with workers gets no relay"
    return "" if finished.job.plan.profile.choices else "give faults="


def _explain_missing_relay(finished: HuntFinished, row: Guarantee) -> str:
    activity = finished.result.activity
    if not activity.fills:
        advice = _advise_more_runs(finished, "allow ten runs")
        return _find_obstacle_to_relays(finished) or f"{NO_RELAY}; {advice}"
    if not activity.compactions:
        writes, obstacle = max(activity.fills)
        if obstacle == ENDS_IN_FAILURE:
            return "a failure came first"
        how_many = f"{plural(writes, 'write')}{f' ({obstacle})' if obstacle else ''}"
        longer = "" if obstacle or writes >= MOST_WRITES else ", or search for longer"
        return f"no compaction was seen in {how_many}; lower its threshold{longer}"
    if activity.guarantees_broken:
        return "each run with a compaction ended in a failure, or could not have broken it"
    if row.name == names.CATCH_UP:
        return "no server could be away during a compaction and be read afterwards"
    events = list_events(finished.job.plan.profile.choices, finished.job.subject.world.names)
    if kinds.CRASH not in map(kind_of, events):  # A restart after a power loss has its own row.
        return "add crash to faults="
    return "no server was restarted after a compaction"


def _find_obstacle_to_errors(finished: HuntFinished) -> str:
    """Return why no relay of a search fails a write, or ""."""
    subject = finished.job.subject
    servers = subject.world.names
    declared = DeclaredFaults(finished.job.plan.profile, servers)
    if not declared.may_fail_writes:
        if DeclaredFaults(subject.target.profile(subject.config), servers).may_fail_writes:
            return _WENT_ON_WITHOUT_FAULT
        return "add disk_error to faults="
    if not any(declared.find(kinds.CRASH, server) for server in servers):
        return "add crash to faults="
    return finished.result.activity.left_out.get(names.NO_FAILED_WRITES, "")


def _find_missing_declaration(finished: HuntFinished, declared: Guarantees, row: Guarantee) -> str:
    subject = finished.job.subject
    profile = finished.job.plan.profile
    check = {
        names.FRESH_READS: declared.result_check,
        names.RIGHT_RESULTS: declared.result_check,
        names.DURABILITY: declared.loss_check,
        names.POWER_LOSS: declared.loss_check,
        names.FAILED_WRITE: declared.loss_check,
        names.REMOVALS: declared.loss_check,
        names.COMPACTION: declared.loss_check,
        names.CATCH_UP: declared.loss_check,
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
        of_target = list_events(subject.target.profile(subject.config).choices, subject.world.names)
        if has_power_loss(of_target):
            return _WENT_ON_WITHOUT_FAULT
        return "add power_loss to faults="
    if row.name == names.FAILED_WRITE and (obstacle := _find_obstacle_to_errors(finished)):
        return obstacle
    if row.name in (names.RESTART, names.COMPACTION) and kinds.RESTART not in map(kind_of, events):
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
