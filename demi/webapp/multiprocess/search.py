"""The runs of a hunt in a service with its databases: requests at once, in a system that is started once.

Two requests have few orders with one switch, so all of them can be tried; a run of the hunt
is a pair of requests in all these orders.  What no serial order explains is made smaller here, where a try
costs milliseconds, and then has to happen again after a start of its own: only that is a violation, with an
ordinary trace.

Not here: the system (`started.py`), what clients ask (`demi/webapp/scenarios.py`), who judges
(`demi/history/serial.py`).
"""

from __future__ import annotations

import json
import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from demi.core.errors import DemiError, TargetError
from demi.core.invariant import Violation
from demi.core.target import Config, Target, configure
from demi.fuzzer.diagnostics import BAD_STATUS, INPUT, NONDETERMINISTIC_RESPONSES, REFUSED, RunStats
from demi.fuzzer.plan import FuzzPlan, counts
from demi.fuzzer.results import Block, FoundRun
from demi.fuzzer.run import RunSpan
from demi.history.serial import Scenario, ServiceRun
from demi.history.serial_checker import SerialChecker
from demi.history.serial_report import SerialViolation
from demi.scheduler.execute import Recording, Subject
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.replay import replay
from demi.scheduler.strategies.switch import Switch
from demi.scheduler.workers import TaskEngine, Workers
from demi.trace.model import CHOSEN, Trace
from demi.webapp.funnel import FunnelRecorder, describe_start
from demi.webapp.multiprocess.backend import ProcessBackend
from demi.webapp.multiprocess.deployment import Deployment
from demi.webapp.multiprocess.document import find_document
from demi.webapp.multiprocess.observation import observe
from demi.webapp.multiprocess.recorded import ORDERS
from demi.webapp.ordering import Ordering
from demi.webapp.probing import Prober
from demi.webapp.scenarios import read_catalog

MAX_SWITCH_DEPTH = 60  # events of a request before a switch; what is longer waits for something
DRAWS = 4  # of values for two requests, until one of them succeeds
ALIKE = 3  # places that are tried after a start because the same happens there
NEAR = 0, -1, 1  # and those that have about the same number
RUNS_BEFORE_RESTART = 2000  # runs of one start, after which its databases are full of dead rows


def service_engine(
    subject: Subject, plan: FuzzPlan, workers: int, keep: int, once: bool
) -> TaskEngine[RunSpan, Block]:
    """Makes the runs of a hunt in a target that is started once.  Each process has its own system.

    once: the hunt ends when everything was tried.
    """
    target, config = subject.target, subject.config
    return Workers(workers, lambda: ServiceHunt(target, config, plan, keep, once))


_ROUTINE = re.compile(
    r"connect|accepted|fin|tls\?|no tls|startup|authentication|terminate|BEGIN|ROLLBACK|SET|ok (?!SELECT)"
)
"""Messages that say nothing of a race: those that make a connection, or say that all went well."""


def _telling(trace: Trace, first: int) -> list[str]:
    """What pictures show: the requests at once, their statements, and what they read."""
    asked = [at for at, one in enumerate(trace.entries) if one.id.startswith("ext:ask(")]
    since = trace.entries[asked[first] :] if len(asked) > first else ()
    return [
        one.id for one in since if not one.is_timer and not _ROUTINE.match(one.name.label or "")
    ]


class ServiceHunt:
    """Makes runs for a hunt, in one process.

    plan: what counts as found.  keep: violations to collect.  once: no request is tried with other values.
    """

    def __init__(
        self, target: Target, config: Config, plan: FuzzPlan, keep: int, once: bool
    ) -> None:
        assert target.started is not None
        self._target, self._config, self._plan, self._keep = target, dict(config), plan, keep
        self._stack: Deployment = target.started(config)
        whole = self._stack.started
        self._system = ProcessBackend(self._stack, Subject(whole, configure(whole)))
        self._judge = SerialChecker(self._system.serial)
        self._once, self._started = once, 0
        self._settled = dict[str, Violation | None]()  # what was confirmed, or did not show again
        self._ordering: Ordering | None = None

    def __call__(self, span: RunSpan) -> Block:
        """As `fuzzer.fill_block`."""
        began = time.monotonic()
        block = Block(span.first, span.last, span.first)
        try:
            ordering = self._ready()
            for number in range(span.first, span.last):
                ordering.visit(number)
                block.whole = ordering.pass_length if self._once else 0
                if len(block.found) >= self._keep or (block.whole and number >= block.whole):
                    break
                if number > span.first and time.monotonic() - began > span.seconds:
                    break
                self._run(ordering, number, block)
                block.activity.append((number, self._funnel.record(number)))
                block.done = number + 1
        except DemiError as error:
            block.error = error
        block.notices = [(block.first, text) for text in self._system.world.notices.take()]
        block.seconds = time.monotonic() - began
        return block

    def _ready(self) -> Ordering:
        """Start the system if it is not running, find its operations, and log in."""
        if self._ordering is None:
            self._start()
            document = find_document(self._system, self._stack)
            catalog = read_catalog({**self._config, "api": ""}, document)
            self._system.keep()
            self._ordering = Ordering(Prober(catalog, partial(observe, self._system, self._start)))
            self._funnel = FunnelRecorder(self._ordering)
            self._system.world.notices.add(*describe_start(self._ordering, self._system.serial, 0))
        return self._ordering

    def _start(self) -> None:
        self._system.start()
        self._started = self._system.steps
        if self._ordering is not None:
            self._system.keep()

    def again(self, program: Scenario) -> tuple[Violation | None, ServiceRun | None, int]:
        """Does a program still show a violation, in any order?  Its last run, and how many there were."""
        self._start()
        self._system.keep()
        run, runs = None, 0
        for switch, left, run in self._orders(program):
            runs += 1
            found = self._judged(program, run)
            trace = None if found is None else self._confirmed(found, switch, left)
            if trace is not None:
                return trace.violation, run, runs
        return None, run, runs

    def close(self) -> None:
        """End all servers."""
        self._system.close()

    # ---- one program

    def _run(self, ordering: Ordering, number: int, block: Block) -> None:
        """A program, and what came of it; where the system itself fails, another one goes on."""
        for draws in range(DRAWS):
            program = ordering.scenario(number, draws)
            try:
                if self._tried(program, number, block, draws == DRAWS - 1):
                    return
            except DemiError as error:
                names = " + ".join(one["operation"] for one in program.at_once)
                self._system.world.notices.add(f"{names}: given up, as {error.what}")
                self._start()
                block.sizes.append(0)
                block.ends.append(None)
                return

    def _tried(self, program: Scenario, number: int, block: Block, last: bool) -> bool:
        """All orders of a program with one switch, until one is not explained.

        False, and nothing is noted, where all is refused and this is not the last try with other values.
        """
        before, seen = self._system.steps, RunStats(runs=1, runs_with_choice=1)
        found, switch, left = None, Switch(), 0
        for switch, left, run in self._orders(program):  # noqa: B007 - the last one is needed
            answers = Counter(f"{one.status} {one.operation}" for one in run.at_once if one)
            seen.response_counts = dict(Counter(seen.response_counts) + answers)
            found = self._judged(program, run)
            if found is not None and self._settled.get(found.key, found) is None:
                found = None
            if found is not None:
                break
            if all(one is not None and one.status >= BAD_STATUS for one in run.at_once):
                if not last:
                    return False
                seen.inconclusive_reasons = {REFUSED: 1}
                break  # nothing was done, and no order changes that
        if self._judge.is_unsteady(program):
            seen.inconclusive_reasons = {NONDETERMINISTIC_RESPONSES: 1}
            names = " + ".join(one["operation"] for one in program.at_once)
            self._system.world.notices.add(f"{names}: not judged, as {NONDETERMINISTIC_RESPONSES}")
        what = INPUT, "ask"
        seen.possible = seen.happened = {what: sum(seen.response_counts.values())}
        block.activity.append((number, seen))
        known = None if found is None else self._settled.get(found.key)
        trace = None if found is None or known is not None else self._confirmed(found, switch, left)
        violation = known if trace is None else trace.violation
        block.sizes.append(self._system.steps - before)
        block.ends.append(ExitReason.STRATEGY if violation is None else ExitReason.VIOLATION)
        if violation is None:
            return True
        plan = self._plan
        wanted = counts(plan, violation) and (trace is None or len(trace) >= plan.events_min)
        if plan.each or not wanted:
            block.others.append((number, violation.fingerprint))
        if wanted and trace is not None:
            block.found.append(FoundRun(number, trace.header.seed, violation, len(trace), trace))
        return True

    def _orders(self, program: Scenario) -> Iterator[tuple[Switch, int, ServiceRun]]:
        """Every place of one switch, the events of the first request behind it, and what is answered.

        A switch matters where the first request has just reached a server: what then comes back is old when
        it goes on.
        """
        at_once, service = program.at_once, self._system.world.index[self._stack.service]
        for first in range(1 if all(one == at_once[0] for one in at_once) else len(at_once)):
            whole = Switch(MAX_SWITCH_DEPTH, first)
            yield whole, 0, self._at_once(program, whole)
            for after, (node, _) in enumerate(whole.way[:-1], 1):
                if node != service:
                    switch = Switch(after, first)
                    yield switch, len(whole.way) - after, self._at_once(program, switch)

    def _at_once(self, program: Scenario, switch: Switch) -> ServiceRun:
        if self._system.steps - self._started > RUNS_BEFORE_RESTART * MAX_SWITCH_DEPTH:
            self._start()
        run = self._system.at_once(program, switch)
        if any(one is not None and one.status == 0 for one in run.at_once):
            self._start()
        return run

    def _judged(self, program: Scenario, run: ServiceRun) -> SerialViolation | None:
        if all(one is None or one.status for one in run.at_once):
            return self._judge.explain(program, run)
        self._system.looks_into = ()  # without an answer nothing was looked at
        try:
            return SerialChecker(self._system.serial).explain(replace(program, then=()), run)
        finally:
            self._system.looks_into = None

    # ---- what was found

    def _confirmed(self, found: SerialViolation, switch: Switch, left: int) -> Trace | None:
        """The trace of the smallest program that shows it, from a start of its own; None if it does not.

        left: events of the first request behind the switch.  After a start it may have more of them before:
        it opens connections, and asks for types.  So the place is known by what has just happened there.
        """
        there = switch.way[-1:]
        program, judge, tables = self._smaller(found, switch)
        recorded = {
            "program": program.as_data(), "gave": judge.runs.evidence(program),
            "clients": len(program.at_once), "databases": [*tables],
        }  # fmt: skip
        config = {**self._config, ORDERS: json.dumps(recorded, separators=(",", ":"))}
        after, first = switch.given
        with Subject(self._target, config) as own:
            trace = (
                self._again(own, program, tables, Switch(after, first)) if program.first else None
            )
            if trace is None:
                whole = Switch(MAX_SWITCH_DEPTH, first)
                trace = self._again(own, program, tables, whole)
                near = len(whole.way) - left
                alike = [at for at, one in enumerate(whole.way, 1) if [one] == there]
                alike.sort(key=lambda at: abs(at - near))
                places = dict.fromkeys([*alike[:ALIKE], *(max(1, near + more) for more in NEAR)])
                for at in places:
                    trace = trace or self._again(own, program, tables, Switch(at, first))
        self._settled[found.key] = None if trace is None else trace.violation
        if trace is None:
            self._system.world.notices.add(
                f"{found.key}: only in a system that had served others before, not after a new start"
            )
        return trace

    def _again(
        self, own: Subject, program: Scenario, tables: Sequence[str], switch: Switch
    ) -> Trace | None:
        """The trace of a run with a start of its own, if it shows a violation and repeats."""
        recording = Recording(own)
        fresh = ProcessBackend(self._stack, own, recording)
        fresh.rows = {name: self._system.rows[name] for name in tables}
        fresh.start()
        try:
            fresh.at_once(program, switch)
        except TargetError:
            return None
        violation = fresh.session.violation
        if violation is None:
            return None
        outcome = Outcome(ExitReason.VIOLATION, fresh.session.steps, violation)
        trace = recording.trace(outcome, 0, switch.name)
        if replay(own, trace, exact=True).divergence is not None or trace.footer is None:
            return None
        extra = {**trace.footer.extra, CHOSEN: _telling(trace, len(program.first))}
        return replace(trace, footer=replace(trace.footer, extra=extra))

    def _smaller(
        self, found: SerialViolation, switch: Switch
    ) -> tuple[Scenario, SerialChecker, Sequence[str]]:
        """Without the reads, tables and first requests that it does not need."""
        program, rows = found.program, [*self._system.rows]
        needed = [one.seen.operation for one in found.why if one.in_state and one.seen is not None]
        reads = tuple(one for one in program.then if one["operation"] in needed)
        none = replace(program, then=())
        best = program, self._judge, rows
        for less, tables in ((none, []), (replace(program, then=reads), []), (none, rows)):
            judge = self._still(found.key, less, tables, switch)
            if judge is not None:
                best = less, judge, tables
                break
        for at in reversed(range(len(program.first))):
            less = best[0]
            first = [{"at": at, **one} for at, one in enumerate(less.first)]
            less = replace(less, first=tuple(one for one in first if one["at"] != at))
            judge = self._still(found.key, less, best[2], switch)
            if judge is not None:
                best = less, judge, best[2]
        return best

    def _still(
        self, key: str, program: Scenario, tables: Sequence[str], switch: Switch
    ) -> SerialChecker | None:
        """Who has judged that no order gives it, in the same way; None where one does."""
        system = self._system
        system.looks_into = tables
        judge = SerialChecker(system.serial)
        try:
            wrong = judge.explain(program, self._at_once(program, switch))
            return None if wrong is None or wrong.key != key else judge
        finally:
            system.looks_into = None
