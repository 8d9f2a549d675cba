"""Search an application that runs as processes, in a system that is started once for many runs.

Two requests have few interleavings with one context switch, so one run of the search tries all of them.
What no sequential order explains is then confirmed from a fresh start; see `racer.py`.
"""

from __future__ import annotations

import re
import shlex
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from demi.core.errors import DemiError, TargetError
from demi.core.exercise import BAD_STATUS, INPUT, NONDETERMINISTIC_RESPONSES, REFUSED, Exercise
from demi.core.invariant import Severity, Violation
from demi.core.target import Config, Target, configure
from demi.fuzzer.driver import RecheckResult
from demi.fuzzer.plan import FuzzPlan, counts
from demi.fuzzer.results import Block, FoundRun
from demi.fuzzer.run import RunSpan, add_violation
from demi.history.serial import Scenario, ServiceRun
from demi.racing.confirm import confirm
from demi.racing.recheck import recheck
from demi.racing.search import RaceSearch, Suspect
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import ExitReason
from demi.scheduler.workers import TaskEngine, Workers
from demi.trace.model import Trace
from demi.webapp.accepted import load_accepted
from demi.webapp.config import WITH
from demi.webapp.faults import has_fault
from demi.webapp.funnel import FunnelRecorder, describe_start
from demi.webapp.multiprocess.addresses import AddressLearner, kinds_in
from demi.webapp.multiprocess.backend import ProcessBackend
from demi.webapp.multiprocess.builder import StoredDataInvariant
from demi.webapp.multiprocess.deployment import Deployment
from demi.webapp.multiprocess.document import find_document
from demi.webapp.multiprocess.environment import NO_SERVERS
from demi.webapp.multiprocess.faults import FaultTrial, recheck_fault
from demi.webapp.multiprocess.own_invariants import InvariantSearch
from demi.webapp.multiprocess.racer import ProcessRacer, hangs
from demi.webapp.multiprocess.recorded import RecordedSerialCheck
from demi.webapp.multiprocess.services import join_services
from demi.webapp.ordering import Ordering
from demi.webapp.probing import Outcome, Prober
from demi.webapp.scenarios import Pair, read_catalog

DRAWS = 4
"""How many sets of values are tried for a pair of requests until one of the requests succeeds."""


def service_engine(
    subject: Subject, plan: FuzzPlan, workers: int, keep: int, once: bool
) -> TaskEngine[RunSpan, Block]:
    """Return a pool of `workers` search workers, each of which runs a `ServiceHunt` on its own
    deployment.
    """
    target = subject.target
    config = subject.config
    return Workers(workers, lambda: ServiceHunt(target, config, plan, keep, once))


class ServiceHunt:
    """Makes the runs of a search in one worker process.

    Args:
        target: The target of a deployment.
        config: Its settings.
        plan: Says which violations count.
        keep: How many violations to collect.
        once: Whether the search ends after one pass over the scenarios.
    """

    def __init__(
        self, target: Target, config: Config, plan: FuzzPlan, keep: int, once: bool
    ) -> None:
        """Build the worker's deployment. Database servers that were only guessed are left out until the
        application needs them.
        """
        self._target = target
        self._plan = plan
        self._keep = keep
        self._once = once
        self._may_add_servers = WITH in target.defaults and config.get(WITH) != NO_SERVERS
        self._guessed: list[str] = []
        """The kinds of server that the project's drivers suggest, as long as it runs without them."""
        self._addresses = AddressLearner()
        assert target.started is not None  # only deployments are searched here
        if (deployment := target.started(config)).is_guess:
            self._guessed = [node.kind for node in deployment.databases.values()]
            config = {**config, WITH: NO_SERVERS}
        self._build(config)

    def _build(self, config: Config) -> None:
        """Create the system for a configuration, and all that depends on it."""
        target = self._target
        self._config = dict(config)
        assert target.started is not None
        self._deployment: Deployment = target.started(config)
        started = self._deployment.started
        self._system = ProcessBackend(self._deployment, Subject(started, configure(started)))
        self._accepted = load_accepted(Path.cwd())
        self._racer = ProcessRacer(target, self._config, self._system, self._accepted)
        self._checker = self._racer.checker
        self._settled: dict[tuple[str, frozenset[str]], Violation | None] = {}
        """For each fingerprint, what a fresh start showed."""
        self._ordering: Ordering | None = None
        checked = [
            entry
            for entry in target.invariants(config)
            if entry.name in (target.judged or [entry.name])
        ]
        own = [entry for entry in checked if isinstance(entry, StoredDataInvariant)]
        self._checks_serial = len(own) < len(checked) or not own
        self._racer.finds_sources = self._checks_serial
        self._own = InvariantSearch(target, self._config, self._system, self._racer, own)
        self._own_traces: list[Trace] = []
        self._faults_seen: set[str] = set()
        self._unsteady: set[frozenset[str]] = set()

    def __call__(self, span: RunSpan) -> Block:
        """Make the runs of a span, as `demi.fuzzer.run.fill_block` does for other targets."""
        began = time.monotonic()
        block = Block(span.first, span.last, span.first)
        try:
            # The first block has no runs, so that the user learns at once how the login went.
            last = span.first if self._ordering is None else span.last
            ordering = self._ready()
            for number in range(span.first, last):
                ordering.visit(number)
                while self._add_servers():
                    ordering = self._ready()
                    ordering.visit(number)
                block.whole = ordering.pass_length if self._once else 0
                if len(block.found) >= self._keep or (block.whole and number >= block.whole):
                    break
                if number > span.first and time.monotonic() - began > span.seconds:
                    break
                was_judged = self._run(ordering, number, block)
                self._report_own_invariants(ordering, number, block)
                block.activity.append((number, self._funnel.record(number, was_judged)))
                block.activity.append((number, self._gaps()))
                block.done = number + 1
        except DemiError as error:
            block.error = error
        block.notices = [(block.first, text) for text in self._system.world.notices.take()]
        block.seconds = time.monotonic() - began
        return block

    def _gaps(self) -> Exercise:
        """Return the record of the services that get no requests, and of unconfirmed failures."""
        keys = [key for (key, _), violation in self._settled.items() if violation is None]
        names = [*(f"{RecordedSerialCheck.name}/{key}" for key in keys), *self._own.unconfirmed]
        return Exercise(
            unchecked={
                name: f"{why} (--skip {shlex.quote(re.escape(name))} leaves it out)"
                for name, why in self._unreached.items()
            },
            unconfirmed=dict.fromkeys(names, "it did not recur after a fresh start"),
        )

    def _report_own_invariants(self, ordering: Ordering, number: int, block: Block) -> None:
        """Try crashes on each operation's first visit, and enter what the user's invariants found."""
        visit = ordering.visit(number)
        probe = ordering.prober.probe(visit.pair.first)
        is_first = (
            visit.pair == Pair(visit.pair.first, visit.pair.first)
            and visit.variant == probe.variant
        )
        if is_first and probe.outcome == Outcome.WROTE and not self._own_traces:
            self._own_traces += self._own.try_crashes(ordering.scenario(number))
        while self._own_traces:
            trace = self._own_traces.pop(0)
            assert trace.violation is not None  # only such traces are kept
            found = FoundRun(number, 0, trace.violation, len(trace), trace)
            add_violation(block, self._plan, found, wanted=counts(self._plan, trace.violation))
            block.ends[-1] = ExitReason.VIOLATION

    def _ready(self) -> Ordering:
        """Start the system if it is not running, find its operations, and log in."""
        while self._ordering is None:
            try:
                self._start()
            except TargetError:
                if not self._add_servers(has_failed=True):
                    raise
            else:
                self._add_servers()
        return self._ordering

    def _start(self) -> None:
        """Start the system, find its operations, and log in."""
        system = self._system
        system.start()
        document, self._unreached = join_services(
            find_document(system, self._deployment), system, self._config["skip"]
        )
        catalog = read_catalog({**self._config, "api": ""}, document)
        system.snapshot_databases()
        self._ordering = Ordering(Prober(catalog, system), injects_faults=not self._own.invariants)
        self._funnel = FunnelRecorder(self._ordering)
        notes = [*system.describe_start_problems(), *describe_start(self._ordering, runs_max=0)]
        if not (self._may_add_servers and system.find_missing_servers()):
            system.world.notices.add(*notes)

    def _add_servers(self, has_failed: bool = False) -> bool:
        """Build the system anew if it needs further servers, and return whether it does.

        It needs those that it has dialled. If it fails without dialling, it may lack the variable with
        an address, so it gets the servers of its drivers.
        """
        words = re.split(r"[,\s]+", str(self._config.get(WITH, "")))
        named = [word for word in words if word not in ("", NO_SERVERS)]
        missing = (
            self._system.find_missing_servers() - kinds_in(named)
            if self._may_add_servers
            else set()
        )
        if self._may_add_servers and not missing and self._move_servers(named):
            return True
        reason = "connects to"
        if has_failed and not missing:
            missing = {*self._guessed}
            reason = "does not start as it is, and has a driver for"
        if not missing:
            return False
        self._guessed = []
        self._system.close()
        self._build({**self._config, WITH: ",".join([*named, *sorted(missing)])})
        kinds = ", ".join(sorted(missing))
        self._system.world.notices.add(f"the application {reason} {kinds}, so demi starts its own")
        return True

    def _move_servers(self, named: Sequence[str]) -> bool:
        """Build the system anew if a server is not where the application looks. Return whether it was."""
        system = self._system
        revised = self._addresses.revise(
            named, self._deployment.databases, system.logins, system.refused_ports
        )
        if revised is None:
            return False
        system.close()
        self._build({**self._config, WITH: ",".join(revised)})
        if any("://" in entry for entry in revised):
            text = (
                f"the application dials another address, so demi tries --with {','.join(revised)}"
            )
            self._system.world.notices.add(text)
        return True

    def again(self, scenario: Scenario, recorded: Violation | None) -> RecheckResult:
        """Start the system, and search a scenario anew for the violation that it has shown."""
        self._system.start()
        self._system.snapshot_databases()
        if recorded is not None and has_fault(scenario):
            return recheck_fault(self._racer, self._accepted, scenario, recorded.detail)
        if recorded is not None and recorded.invariant == RecordedSerialCheck.name:
            return recheck(self._racer, scenario, recorded.detail)
        runs = [run for run, _ in self._interleavings(RaceSearch(self._racer, scenario), scenario)]
        trace = next(iter(self._own_traces), None) or next(self._own.try_crashes(scenario), None)
        if trace is not None:
            return RecheckResult(trace.violation, len(runs))
        if self._own.unconfirmed:
            return RecheckResult(None, len(runs), "it appeared again, but not after a fresh start")
        succeeded = {
            result.operation
            for run in runs
            for result in run.at_once
            if result and result.succeeded
        }
        refused = [
            entry["operation"] for entry in scenario.at_once if entry["operation"] not in succeeded
        ]
        return RecheckResult(
            None, len(runs), f"{refused[0]} succeeds in no order" if refused else ""
        )

    def close(self) -> None:
        """Stop all servers."""
        self._system.close()

    def _run(self, ordering: Ordering, number: int, block: Block) -> bool:
        """Test the scenario of a run, and return whether it could be judged.

        If the system itself fails, restart it and give the scenario up.
        """
        for draws in range(DRAWS):
            scenario = ordering.scenario(number, draws)
            try:
                if has_fault(scenario):
                    self._try_fault(scenario, number, block)
                    return False
                if self._try_scenario(scenario, number, block, draws == DRAWS - 1):
                    return not self._checker.is_unsteady(scenario)
            except DemiError as error:
                names = " + ".join(request["operation"] for request in scenario.at_once)
                block.activity.append((number, Exercise(unchecked={names: error.what})))
                self._system.world.notices.add(f"{names} was not checked: {error.what}")
                self._system.restart()
                block.sizes.append(0)
                block.ends.append(None)
                break
        return False

    def _try_fault(self, scenario: Scenario, number: int, block: Block) -> None:
        """Send a request with a fault, and enter in the block what that shows."""
        plan = self._plan
        steps_before = self._system.steps
        try:
            trial = FaultTrial(self._racer, self._accepted, scenario)
        except TargetError as error:
            # The user has not asked for the fault, so the search stays conclusive without it.
            operation = scenario.at_once[0]["operation"]
            self._system.world.notices.add(
                f"{operation} was not checked under a fault: {error.what}"
            )
            self._system.restart()
            block.sizes.append(0)
            block.ends.append(ExitReason.STRATEGY)
            return
        if (detail := trial.detail) is not None and detail.key not in self._faults_seen:
            self._faults_seen.add(detail.key)
            is_proved = detail.severity is Severity.POSSIBLE or detail.severity.fails(plan.strict)
            trace = trial.record() if is_proved else None
            violation = trace.violation if trace else Violation(RecordedSerialCheck.name, detail, 0)
            if is_proved and trace is None:
                self._system.world.notices.add(f"{detail.key} did not recur after a fresh start")
            elif violation is not None:
                found = FoundRun(number, 0, violation, len(trace or ()), trace)
                add_violation(block, plan, found, wanted=counts(plan, violation))
        block.sizes.append(self._system.steps - steps_before)
        block.ends.append(ExitReason.VIOLATION if detail else ExitReason.STRATEGY)

    def _try_scenario(self, scenario: Scenario, number: int, block: Block, last: bool) -> bool:
        """Run a scenario in every order with one switch, and enter its violations in the block.

        Return False, and enter nothing, if every request is refused and other values can be tried.
        """
        steps_before = self._system.steps
        stats = Exercise(runs=1, runs_with_choice=1)
        responses = Counter[str]()
        search = RaceSearch(self._racer, scenario)
        operations = frozenset(request["operation"] for request in scenario.at_once)
        # Whether a request is refused may depend on how far a job has come.
        has_job = any("job" in request for request in scenario.at_once)
        for run, is_suspect in self._interleavings(search, scenario):
            if self._checks_serial and self._checker.is_unsteady(scenario):
                self._unsteady.add(operations)
            results = [result for result in run.at_once if result and not result.is_job]
            responses.update(f"{result.status} {result.operation}" for result in results)
            if is_suspect:
                if hangs(run):  # every further order would cost a restart
                    break
            elif all(result.status >= BAD_STATUS for result in results) and not has_job:
                if not last and not self._checker.is_unsteady(scenario):
                    return False
                stats.inconclusive_reasons = {REFUSED: 1}
                break  # nothing was done, and no other order changes that
        if operations in self._unsteady:  # with other values, its runs may agree by luck
            stats.inconclusive_reasons = {NONDETERMINISTIC_RESPONSES: 1}
        stats.response_counts = dict(responses)
        stats.possible = stats.happened = {(INPUT, "ask"): responses.total()}
        block.activity.append((number, stats))
        is_violated = self._report(search.suspects, number, block)
        block.sizes.append(self._system.steps - steps_before)
        block.ends.append(ExitReason.VIOLATION if is_violated else ExitReason.STRATEGY)
        return True

    def _report(self, suspects: Iterable[Suspect], number: int, block: Block) -> bool:
        """Record the confirmed failures and all notes in the results; return whether there was any."""
        plan = self._plan
        is_violated = False
        has_failed = False
        explained: set[str] = set()
        for suspect in suspects:
            detail = suspect.finding.detail
            # Confirming costs several starts, so a note that does not fail the search is only listed.
            if not detail.severity.fails(plan.strict) and detail.severity is not Severity.POSSIBLE:
                note = Violation(RecordedSerialCheck.name, detail, 0)
                add_violation(block, plan, FoundRun(number, 0, note, 0), wanted=counts(plan, note))
                is_violated = True
            # A counter that is lost in a middleware must not stand in for a worse race in another table.
            elif not has_failed or (plan.each and suspect.finding.wrong_tables - explained):
                violation, trace = self._confirm_once(suspect)
                if violation is None:
                    continue
                is_violated = True
                has_failed = has_failed or plan.fails(violation)  # A known race hides no other.
                explained |= suspect.finding.wrong_tables
                if trace is not None:
                    wanted = counts(plan, violation) and len(trace) >= plan.events_min
                    add_violation(
                        block,
                        plan,
                        FoundRun(number, 0, violation, len(trace), trace),
                        wanted=wanted,
                    )
                elif plan.each or not counts(plan, violation):
                    block.others.append((number, violation.fingerprint))
        return is_violated

    def _confirm_once(self, suspect: Suspect) -> tuple[Violation | None, Trace | None]:
        """Return the violation that a fresh start shows, and its trace unless it is known already."""
        key = suspect.finding.headline, suspect.finding.columns
        if key in self._settled:
            return self._settled[key], None
        trace = confirm(self._racer, suspect)
        self._settled[key] = None if trace is None else trace.violation
        return self._settled[key], trace

    def _interleavings(
        self, search: RaceSearch, scenario: Scenario
    ) -> Iterator[tuple[ServiceRun, bool]]:
        """Run each schedule of a scenario, and yield the run and whether no sequential order explains it."""
        for schedule in search.schedules():
            if self._checks_serial:
                run, suspects = search.run(schedule)
            else:
                run = self._racer.run_concurrently(scenario, schedule)
                suspects = []
            if trace := self._own.check(scenario, run, schedule):
                self._own_traces.append(trace)
            yield run, bool(suspects)
