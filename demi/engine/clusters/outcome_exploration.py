"""Explore the outcomes of scenarios in workers, record them, and keep the runs in a file."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Self

import msgspec

from demi.core.clusters.client_lines import CONNECT, FAILS, OK, is_read_only
from demi.core.errors import DivergenceError, TargetError, UsageError, nearest
from demi.core.events import Event
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.dpor.tally import SearchEnd
from demi.engine.explore import Procedure, describe_example_scenario, has_fault_points
from demi.engine.saved_searches import OUTCOMES_FORMAT, list_rules, write_checkpoint
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.operation_orders.group import NoGroupError
from demi.operation_orders.runner import GroupRunner, GroupSummary, StepText
from demi.operation_orders.search import ALGORITHMS, Method, Outcome, OutcomeSearch
from demi.operation_orders.tree import Guide, Node, OrderRun, OrderTree, Result
from demi.scheduler.execute import Subject, record, usual_causes, with_config
from demi.scheduler.replay import record_verified
from demi.scheduler.workers import Killed, Workers
from demi.trace.clusters.explored import ExploredOrder, with_explored_order
from demi.trace.model import Trace

if TYPE_CHECKING:
    from demi.dpor.bounds import Bounds

STRATEGY = "explore scenario"
TICK_SECONDS = 0.2
ASSUMPTIONS = (
    "steps of different servers commute, although they share a clock",
    "a server reads in one piece what one step has sent on a connection",
)
LEFT_OUT = (
    "other operations, faults and start states",
    "timers that overtake a message or a repair",
    "the order of threads in a server, and of the responses to one client",
)


class _RunTask(NamedTuple):
    scenario: str
    guide: Guide
    recovered: frozenset[str]


class _RecordTask(NamedTuple):
    scenario: str
    path: tuple[Event, ...]
    with_recovery: bool
    is_finding: bool


_Task = _RunTask | _RecordTask
_Answer = tuple[GroupSummary, OrderRun, Exercise] | Trace


class _Worker:
    def __init__(self, subject: Subject, seed: int) -> None:
        self._subject = Subject(subject.target, subject.config)
        self._seed = seed
        self._runners: dict[str, GroupRunner] = {}

    def perform(self, task: _Task) -> _Answer:
        subject = self._subject
        runner = self._find_runner(task.scenario)
        if isinstance(task, _RunTask):
            made = runner.run(task.guide, task.recovered)
            return runner.summary, made.run, made.record
        made = runner.run(Guide(task.path), () if task.with_recovery else None)
        with with_config(subject, dict(sorted({**subject.config, **made.checks}.items()))) as own:
            if task.is_finding:
                return record_verified(own, made.schedule, self._seed, strategy=STRATEGY)
            return record(
                own, made.schedule, self._seed, strategy=STRATEGY, locate=False, with_messages=True
            )

    def _find_runner(self, name: str) -> GroupRunner:
        subject = self._subject
        if name not in self._runners:
            scenarios = subject.target.profile(subject.config).scenarios
            scenario = next(one for one in scenarios if one.name == name)
            try:
                self._runners = {name: GroupRunner(subject, scenario, self._seed)}
            except NoGroupError as error:
                raise UsageError(error.what, remedy=describe_example_scenario(subject)) from None
        return self._runners[name]


class _SavedGroup(msgspec.Struct):
    summary: GroupSummary
    runs: list[OrderRun]
    record: dict[str, Any] = {}
    """The result of `Exercise.to_saved`."""


class _Saved(msgspec.Struct):
    demi: str
    version: int
    scenario: str
    seed: int
    groups: dict[str, _SavedGroup]
    rules: dict[str, int] = {}


def _read_saved(saved: Mapping[str, object]) -> _Saved:
    remedy = "name another file, or delete this one to start over"
    if "scenario" not in saved:
        what = "the saved exploration is not that of a scenario"
    else:
        try:
            converted = msgspec.convert(saved, _Saved)
            for group in converted.groups.values():
                Exercise.from_saved(group.record)
            return converted
        except ValueError as error:
            what = f"the saved exploration is damaged: {error}"
    raise UsageError(what, where="--resume", remedy=remedy)


def choose_method(algorithm: str, bounds: Bounds) -> Method:
    """Raise UsageError for an algorithm or a bound that does not apply to a scenario."""
    from demi.dpor.bounds import Bounds

    if bounds != Bounds(delays=bounds.delays):
        what = "only delays can be bounded in the exploration of a scenario"
        raise UsageError(what, where="--bound", remedy="for example --bound delays=2")
    if algorithm not in ALGORITHMS:
        what = f"a scenario cannot be explored with the algorithm {algorithm!r}"
        raise UsageError(what, where="--algorithm", remedy="known: " + ", ".join(ALGORITHMS))
    if algorithm == "delays" and bounds.delays is None:
        raise UsageError('the algorithm "delays" needs a bound', remedy="add --bound delays=2")
    if bounds.delays is not None and algorithm not in ("auto", "delays"):
        what = f"a bound on delays cannot be combined with {algorithm}"
        raise UsageError(what, remedy="leave out --algorithm or --bound")
    return Method(algorithm, bounds.delays)


def select_scenarios(subject: Subject, pattern: str) -> list[str]:
    """Return the names that match a name or a shell pattern. Raise UsageError if there are none."""
    if not has_fault_points(subject):
        what = "only the scenarios of a demi.replicated target can be explored"
        raise UsageError(what, where="--scenario", remedy="leave out --scenario")
    names = [one.name for one in subject.target.profile(subject.config).scenarios]
    chosen = [pattern] if pattern in names else [one for one in names if fnmatchcase(one, pattern)]
    if not chosen:
        remedy = nearest(pattern, names) if names else describe_example_scenario(subject)
        what = f"the target has no scenario {pattern!r}"
        raise UsageError(what, where="--scenario", remedy=remedy)
    return chosen


class _Ended(Exception):
    def __init__(self, end: SearchEnd) -> None:
        self.end = end


@dataclass
class ScenarioOutcomes:
    """The exploration of one scenario. It has a `summary` once a run has ended."""

    name: str
    tree: OrderTree
    search: OutcomeSearch = field(init=False)
    summary: GroupSummary | None = None
    end: SearchEnd | None = None
    record: Exercise = field(default_factory=Exercise)
    """What the recoveries of its runs have tested."""
    recovered: set[str] = field(default_factory=set)
    """The final states whose recovery has passed."""

    def add_run(self, run: OrderRun) -> None:
        self.tree.add(run)
        if not (run.ending.fingerprint or run.ending.unjudged):
            self.recovered.add(run.ending.final_state)

    @property
    def is_complete(self) -> bool:
        return self.search.is_complete and not self.search.flaws

    def describe_bound(self) -> str:
        """Say which orders an incomplete exploration has covered, or return ""."""
        search = self.search
        parts = []
        if self.is_complete or search.flaws:
            return ""
        if search.delays > 0:
            parts.append(f"all orders with up to {plural(search.delays, 'delay')}")
        if search.covers_links:
            parts.append("all in which no message overtakes another between the same two servers")
        if search.random_orders:
            parts.append(plural(search.random_orders, "random order"))
        return "; ".join(parts)

    def find_gap(self) -> str:
        """Return why the runs are no evidence that the servers are right, or ""."""
        outcomes = self.search.list_outcomes()
        if self.summary is None or not outcomes:
            return f"no run of {self.name} has ended"
        if any(outcome.ending.fingerprint for outcome in outcomes):
            return ""
        if all(outcome.ending.flaw for outcome in outcomes):
            return outcomes[0].ending.flaw
        for index, step in enumerate(self.summary.operations):
            results = [outcome.ending.results[index] for outcome in outcomes]
            if not (self.summary.has_faults or any(_is_answer(step, one) for one in results)):
                return f"{step.text} succeeded in no order ({results[0].text or results[0].status})"
        return next(iter(self.search.unjudged), "")


def _is_answer(step: StepText, result: Result) -> bool:
    """A server may refuse an operation or let it block. Any other error in all orders is the target's."""
    if result.status == FAILS and not is_read_only(step.name):
        return not result.text.startswith(f"{CONNECT} raised")
    return result.status == OK or result.text.startswith(("Refused", "no response"))


class OutcomeExploration:
    """Explores the scenarios that match a pattern. Its workers live within its context.

    Attributes:
        end: Why it has ended before all were explored, or else `DONE`.
        on_tick: Is called several times a second, and after each new order.
    """

    def __init__(
        self, subject: Subject, pattern: str, seed: int, procedure: Procedure, method: Method
    ) -> None:
        self._subject = subject
        self.pattern = pattern
        self._seed = seed
        self._procedure = procedure
        self._method = method
        self._saved: dict[str, _SavedGroup] = {}
        if procedure.checkpoint is not None:
            self._resume(_read_saved(procedure.checkpoint))
        self.scenarios = [*map(self._prepare, select_scenarios(subject, pattern))]
        self.current = self.scenarios[0]
        self.end = SearchEnd.DONE
        self.runs = 0
        self.on_tick: Callable[[], None] = lambda: None
        self.fails: Callable[[Outcome], bool] = lambda outcome: outcome.ending.severity.fails()
        self._deadline = time.monotonic() + procedure.seconds if procedure.seconds else inf
        self._may_stop = True
        self._traces: dict[_Task, Trace] = {}

    def __enter__(self) -> Self:
        subject = self._subject
        seed = self._seed
        # Even a single worker is a process, so that a time limit can end any step.
        self._pool: Workers[_Task, _Answer] = Workers(
            self._procedure.workers, lambda: _Worker(subject, seed).perform
        )
        return self

    def __exit__(self, *error: object) -> None:
        self._pool.__exit__()

    def _prepare(self, name: str) -> ScenarioOutcomes:
        explored = ScenarioOutcomes(name, OrderTree())
        names = self._subject.world.names
        explored.search = OutcomeSearch(explored.tree, names, self._fetch, self._note_order)
        return explored

    # ---- the search

    def explore(self) -> Iterator[ScenarioOutcomes]:
        """Yield each scenario when its search has ended, also if Ctrl-C has ended it."""
        for explored in self.scenarios:
            self.current = explored
            self.end = explored.end = self._search(explored.search)
            yield explored
            if self.end is not SearchEnd.DONE:
                return

    def end_soon(self) -> None:
        """Let the time be up."""
        self._deadline = -inf

    def _search(self, search: OutcomeSearch) -> SearchEnd:
        end = SearchEnd.DONE
        try:
            try:
                self._may_stop = True
                search.run(self._method)
            except _Ended as ended:
                end = ended.end
            self._may_stop = False
            for outcome in search.list_failures():
                search.remove_delays(outcome)
        except _Ended:
            pass  # Only the removal of delays was cut short.
        except KeyboardInterrupt:
            end = SearchEnd.INTERRUPTED
        return end

    def _note_order(self, leaf: Node) -> None:
        self.on_tick()
        if not (self._may_stop and leaf.ending and leaf.ending.fingerprint):
            return
        failures = (one for explored in self.scenarios for one in explored.search.list_failures())
        fingerprints = {one.ending.fingerprint for one in failures if self.fails(one)}
        if 0 < self._procedure.keep <= len(fingerprints):
            raise _Ended(SearchEnd.VIOLATION)

    def _fetch(self, guide: Guide, later: Iterator[Guide]) -> None:
        pool = self._pool
        name = self.current.name
        recovered = frozenset(self.current.recovered)
        if 0 < self._procedure.max_executions <= self.runs:
            raise _Ended(SearchEnd.EXECUTIONS)

        def identify(task: _Task) -> object:
            return isinstance(task, _RunTask) and (task.scenario, task.guide._replace(asleep=()))

        def submit(task: _RunTask) -> None:
            if identify(task) not in map(identify, pool.tasks):
                pool.submit(task)

        wanted = _RunTask(name, guide, recovered)
        if time.monotonic() < self._deadline:
            submit(wanted)
        while time.monotonic() < self._deadline:
            if identify(wanted) not in map(identify, pool.tasks):
                return
            while len(pool.tasks) < pool.slots and (other := next(later, None)) is not None:
                submit(_RunTask(name, other, recovered))
            self._collect()
        raise _Ended(SearchEnd.SECONDS)

    def _collect(self) -> None:
        for task, answer in self._pool.answers(TICK_SECONDS):
            if isinstance(answer, Killed):
                what = f"a run of {task.scenario} ends its process every time: {answer.text}"
                raise TargetError(what, remedy="check whether this machine runs out of memory")
            if isinstance(answer, Trace):
                self._traces[task] = answer
            else:
                self._add(next(one for one in self.scenarios if one.name == task.scenario), *answer)
        self._pool.interim.clear()
        self.on_tick()

    def _add(
        self, explored: ScenarioOutcomes, summary: GroupSummary, run: OrderRun, tested: Exercise
    ) -> None:
        if explored.summary not in (None, summary):
            what = f"the start of the scenario {explored.name} differs between two processes"
            raise DivergenceError(what, remedy=usual_causes(self._subject.world))
        explored.summary = summary
        self.runs = self.runs + 1
        explored.add_run(run)
        explored.record.add(tested)
        # Saved runs count only once a new one has shown that the scenario still begins as it did.
        if (saved := self._saved.pop(explored.name, None)) is not None:
            try:
                for earlier in saved.runs if saved.summary == summary else ():
                    explored.add_run(earlier)
                has_changed = saved.summary != summary
            except DivergenceError:
                has_changed = True
            if has_changed:
                what = "the scenario no longer runs as it did when the exploration was saved"
                remedy = "name another file, or delete this one to start over"
                raise UsageError(what, where="--resume", remedy=remedy)
            explored.record.add(Exercise.from_saved(saved.record))
            self.runs -= 1

    def record(
        self,
        explored: ScenarioOutcomes,
        outcome: Outcome,
        *,
        is_finding: bool,
        with_recovery: bool = False,
    ) -> Trace:
        """Return the trace of an outcome's simplest order. A finding is replayed from a cold start."""
        ending = outcome.ending
        with_recovery = with_recovery or bool(
            ending.fingerprint
        )  # The violation may come only then.
        task = _RecordTask(explored.name, outcome.simplest.path, with_recovery, is_finding)
        began = time.monotonic()
        self._pool.submit(task)
        while task not in self._traces:
            self._collect()
        self._deadline += time.monotonic() - began  # The limit is for the search.
        trace = self._traces.pop(task)
        if (trace.violation.fingerprint if trace.violation else "") != ending.fingerprint:
            what = f"an outcome of {explored.name} does not repeat when it is recorded"
            raise DivergenceError(what, remedy=usual_causes(self._subject.world))
        leaf = outcome.simplest
        order = ExploredOrder(explored.name, leaf.delays, leaf.keeps_links)
        return with_explored_order(trace, order)

    # ---- what it has covered

    @property
    def is_complete(self) -> bool:
        return all(one.is_complete for one in self.scenarios)

    def count_orders(self) -> int:
        return sum(one.search.orders for one in self.scenarios)

    def weigh_evidence(self) -> Exercise:
        """Return the record of all orders, with the control. Call it once nothing has failed."""
        begun = [one for one in self.scenarios if one.end is not None]
        unseen = [] if self.end is SearchEnd.VIOLATION else self.scenarios[len(begun) :]
        records = [explored.record for explored in begun]
        for explored in (*begun, *unseen):
            if gap := explored.find_gap():
                records.append(Exercise(unchecked={f"the scenario {explored.name}": gap}))
                break
        return weigh_chosen_runs(self._subject, self._seed, records)

    # ---- the file

    def _resume(self, saved: _Saved) -> None:
        if saved.seed != self._seed:
            what = f"the exploration was saved with the seed {saved.seed}"
            remedy = "give that seed, name another file, or delete this one to start over"
            raise UsageError(what, where="--resume", remedy=remedy)
        self._saved = saved.groups

    def save(self, path: Path) -> None:
        write_checkpoint(path, self._to_saved(), self._procedure.program)

    def encode(self) -> bytes:
        """Return the runs so far as JSON, which `Procedure.checkpoint` takes once it is decoded."""
        return msgspec.json.encode(self._to_saved())

    def _to_saved(self) -> _Saved:
        groups = {
            one.name: _SavedGroup(one.summary, one.tree.runs, one.record.to_saved())
            for one in self.scenarios
            if one.summary is not None
        }
        groups = self._saved | groups
        rules = list_rules(self._subject)
        return _Saved("explore", OUTCOMES_FORMAT, self.pattern, self._seed, groups, rules)
