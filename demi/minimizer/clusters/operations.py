"""Minimize the operations, clients and waits of a cluster's run, once its faults are reduced.

The steady clients stop when the cluster is ready, and perform only listed operations from then on. The first
list is a guess from what the violation cites. A candidate ends as soon as it shows the known damage, so only
a result that has also passed the full check becomes the best run. It must be the same failure, and all of it:
neither the idling of the clients nor the writes of the confirmation may have caused it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from math import inf
from typing import NamedTuple

from demi.core.branching import estimate_cold_seconds
from demi.core.clusters.checks import limit_of
from demi.core.clusters.client_lines import (
    FIRST_LATER_VALUE,
    OK,
    SECOND,
    is_for_requests,
    is_read_only,
    parse_ranges,
    server_of,
)
from demi.core.clusters.cues import After
from demi.core.clusters.evidence import MISSING, REVIVED
from demi.core.clusters.operations import list_scalars
from demi.core.events import BURST, QUIET
from demi.core.invariant import HANG, Violation
from demi.core.target import EPISODES
from demi.faults.recognize import is_fault
from demi.history.clusters.reproducer import (
    LONG_WAIT_SECONDS,
    OperationsResult,
    OperationStep,
    Reproducer,
    WaitStep,
    may_depend_on_results,
    read_steady_run,
    reproducer_of,
)
from demi.minimizer.certificate import RemovalResult, summarize_removal
from demi.minimizer.clusters.best_run import (
    choose_hang_seconds,
    confirm_best,
    is_listed,
    is_reordered,
    is_scripted,
    make_candidate_settings,
    profile_of,
)
from demi.minimizer.clusters.candidate import (
    WATCH_SECONDS,
    CandidateRun,
    CandidateSettings,
    injections_of,
    repeat_to_end,
)
from demi.minimizer.clusters.late_guesses import guess_late_kinds
from demi.minimizer.clusters.moves import estimate_reaction_seconds, follows_steps
from demi.minimizer.clusters.rebuild import PROBES, rebuild_episodes
from demi.minimizer.engine import Asking
from demi.minimizer.model import BudgetSpent, ShorterRun, Trial
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.orders import Branch, FollowSteps, Order, Recover, Until, exactly
from demi.scheduler.execute import record
from demi.trace.clusters.calls import find_cited, find_evidence, read_history
from demi.trace.model import Trace

SHORT_WAIT_SECONDS = 1.0
"""What is left of a wait that the failure does not need."""
WAIT_CUT_SHARE = 0.2
"""Two limits that differ by less are taken for one. It is a guess."""
MAX_WAIT_CUTS = 12
OVERTAKINGS = 12
"""The cited operations of a burst are tried with so many orders of their messages."""
ELECTIONS = 4
"""A candidate gets so many attempts to elect the recorded server."""
FEW_OPERATIONS = 8
"""Of more, single ones are removed only while quarters or smaller parts can be: the failure needs a load."""
SHORT_LIST = 5
"""So few operations and faults are not worth further attempts to remove one. It is a guess."""
OFFSET_SECONDS = 0.618
"""A further attempt comes so much later. Its multiples share no period with the programs' timers."""
LIMIT_OF_STEPS = 12
"""All candidates together take at most so many times the steps that one of them may. It is a guess."""
ADOPTION_RUNS = 3
"""The runs that check a reduced list: without faults, with reading clients, and with the full wait."""

OUT_OF_ORDER = "it needs a particular order of messages, timers or threads"
IN_THE_START = "it begins before the cluster is ready"
FIXED_INPUTS = "the target prescribes inputs after its start"
RARE_RACE = "a list of them did not fail, so it seems to need an exact timing"
OTHER_BUG = "with fewer, the servers ran the code of a known finding"
IDLING = "idle clients alone cause this symptom, as when they renew no lease"
STOPPED = "the minimizer was stopped"


def minimize_operations(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Leave `problem.known.operations`, and the best run with the fewest operations. Raises BudgetSpent."""
    known = problem.known
    clients = profile_of(problem).steady_clients
    if clients is None:
        return run
    if known.operations and not known.operations.obstacle and is_listed(problem.best):
        return problem.best  # `minimize_reordered` has done it.
    known.operations = OperationsResult(0, obstacle=STOPPED)
    if is_scripted(problem):
        obstacle = _minimize(problem)
    elif is_reordered(problem):
        obstacle = _minimize(problem)
        obstacle = OUT_OF_ORDER if obstacle == RARE_RACE else obstacle
    else:
        obstacle = OUT_OF_ORDER
    if obstacle:
        known.operations = OperationsResult(0, obstacle=obstacle)
    return problem.best


def minimize_reordered(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Try a list with a few late messages at once, since removing deviations one by one is slow."""
    return minimize_operations(problem, run) if is_reordered(problem) else run


def retry_operations(problem: Problem) -> None:
    """List the operations of a run that has lost faults since no list of them has failed."""
    if problem.known.operations and problem.known.operations.obstacle == RARE_RACE:
        minimize_operations(problem, problem.best)


def confirm_or_repeat(problem: Problem, run: ShorterRun) -> Asking:
    """Give the best run its full check. If it passes that, reduce the last confirmed one with full waits."""
    if not confirm_best(problem):
        minimize_operations(problem, (yield from rebuild_episodes(problem, problem.best)))
    return problem.best


def _minimize(problem: Problem) -> str:
    """Return the obstacle, if there is one."""
    best = problem.best
    settings = make_candidate_settings(problem)
    injections = injections_of(best.moments)
    if follows_steps(injections):
        settings = replace(settings, hold_seconds=estimate_reaction_seconds(injections))
    steady = CandidateRun(repeat_to_end(injections), replace(settings, steps=len(best.plan)))
    problem.experiment(steady)
    if len(steady.log) < len(best.plan) and is_scripted(problem):
        return RARE_RACE
    trace = _record(problem, best)
    if listed := reproducer_of(trace):
        source = listed
        start = listed.start.position - 1
    else:
        chosen = zip(best.chosen or (), best.moments, strict=True)
        placed = [*zip((at for at, one in chosen if one.external), injections, strict=True)]
        own = [at for at, one in placed if one.name not in settings.cluster.fixed]
        first = min(own, default=len(trace) - 1)
        shared = trace.header.shared_start
        if steady.starting_steps > first:
            return IN_THE_START
        fixed = [at + 1 for at, one in placed if one.name in settings.cluster.fixed]
        if max(fixed, default=0) > first:
            return FIXED_INPUTS
        ready = max(steady.starting_steps, min(first, shared.steps) if shared else 0, *fixed)
        source = read_steady_run(trace, ready, _count_confirmation_seconds(problem))
        start = source.start.position
    if start >= len(steady.log):
        return RARE_RACE
    moment = steady.log[start].moment
    prefix = [*exactly(one for one in injections if one.moment < moment), Until(moment), Branch()]
    return _Reducer(problem, settings, prefix, trace, source).reduce()


def _record(problem: Problem, run: ShorterRun) -> Trace:
    choices = [want.choice for want in run.plan]
    return record(problem.subject, choices, problem.seed, strategy=EPISODES, locate=False)


def _count_confirmation_seconds(problem: Problem) -> float | None:
    """Return for how long the best run has only waited for its verdict, or None if that came at once."""
    violation = problem.best.violation
    if not violation.detail.key.endswith(HANG):
        return None
    return problem.best.waited_seconds or limit_of(problem.subject.invariants, violation.invariant)


class _Tested(NamedTuple):
    trial: Trial
    strategy: CandidateRun


class _OutOfSteps(Exception):
    """The candidates have used up `LIMIT_OF_STEPS`."""


class _Reducer:
    def __init__(
        self,
        problem: Problem,
        settings: CandidateSettings,
        prefix: Sequence[Order],
        trace: Trace,
        source: Reproducer,
    ) -> None:
        clients = profile_of(problem).steady_clients
        assert clients is not None
        self._problem = problem
        self._settings = settings
        self._prefix = prefix
        self._trace = trace
        self._steady = problem.best
        self._was_reordered = is_reordered(problem)
        self._keeps_rounds = clients.has_dependent_operations
        if self._keeps_rounds:
            steps = (
                replace(one, group=f"round {one.round}") if isinstance(one, OperationStep) else one
                for one in source.steps
            )
            source = replace(source, steps=tuple(steps))
        self._source = source
        self._result = OperationsResult(
            len(source.operations),
            keeps_rounds=self._keeps_rounds,
            is_from_burst=any(want.label == BURST for want in problem.best.plan),
        )
        if is_listed(problem.best) and problem.earlier_operations is not None:
            self._result = replace(problem.earlier_operations, is_minimal=False)
        self._accepted: list[Reproducer] = []
        """The lists that have failed, the smallest last."""
        self._tested: dict[str, _Tested] = {}
        self._steps_left = inf
        self._run_seconds = estimate_cold_seconds(problem.subject.world)
        self._has_moved_end = False
        self._needed_waits: set[tuple[int, int]] = set()
        violation = problem.best.violation
        losses = (f"{violation.invariant}/{key}/{HANG}" for key in clients.final_keys)
        self._known_hangs = problem.fingerprint, *losses
        self._can_only_read = any(is_read_only(name) for name, _ in clients.operations)
        evidence = violation.detail.evidence
        self._is_loss = evidence is not None and evidence.symptom in (MISSING, REVIVED)
        self._hang_seconds = choose_hang_seconds(problem)

    @property
    def _best(self) -> Reproducer:
        return self._accepted[-1]

    def reduce(self) -> str:
        """Make the shortest failing list of steps the best run. Return "", or why no list could be used."""
        if was_listed := is_listed(self._steady) and not self._was_reordered:
            self._problem.known.operations = self._result
        while True:
            self._search([self._source] if was_listed else self._list_guesses())
            if not self._accepted:
                break
            if not self._has_time_to_adopt():
                raise BudgetSpent
            with self._problem.without_budget():
                if stricter := self._find_stricter_source():
                    self._source = stricter
                    continue
                if self._fails_by_idling():
                    return IDLING
                if self._confirm(self._best):
                    return "" if self._adopt_best() or was_listed else OTHER_BUG
            if self._hang_seconds == inf:
                break
            # The damage has healed after the short wait, which therefore proves nothing here.
            self._problem.has_slow_recovery = True
            self._hang_seconds = inf
            self._tested = {key: one for key, one in self._tested.items() if not one.trial.run}
        if was_listed:
            return ""
        return IDLING if self._source.keeps_reading else RARE_RACE

    def _search(self, guesses: Iterable[Reproducer]) -> None:
        """Reduce the first guess that fails. If that is stopped, adopt the best list if it is sound."""
        self._accepted.clear()
        self._needed_waits.clear()
        self._has_moved_end = False
        self._steps_left = LIMIT_OF_STEPS * self._settings.steps
        try:
            with suppress(_OutOfSteps):
                if self._try(guesses):
                    self._simplify_order()
                    if self._best.follows_steps:
                        self._remove_early_operations()
                    self._remove_halves()
                    self._remove_singles()
                    while self._remove_steering_steps():
                        self._remove_singles()
        except (BudgetSpent, KeyboardInterrupt):
            if self._accepted and self._has_time_to_adopt():
                with self._problem.without_budget():
                    is_sound = not (self._find_stricter_source() or self._fails_by_idling())
                    if is_sound and (run := self._confirm(self._best)):
                        self._adopt(self._best, run)
            raise

    # ---- running candidates

    def _make_strategy(
        self, reproducer: Reproducer, hang_seconds: float, any_hang_seconds: float = inf
    ) -> CandidateRun:
        orders = [
            *self._prefix,
            FollowSteps(reproducer, self._keeps_rounds),
            # A run with the full wait is recorded next, and must not be executed again for that.
            *([Branch(is_last=True)] if hang_seconds < inf else []),
            Recover(WATCH_SECONDS),
        ]
        settings = replace(self._settings, known_hangs=self._known_hangs, hang_seconds=hang_seconds)
        return CandidateRun(orders, replace(settings, any_hang_seconds=any_hang_seconds))

    def _choose_any_hang_seconds(self, candidate: Reproducer) -> float:
        """Return after how many virtual seconds a hang other than the original's ends a candidate.

        One that lacks an operation or a fault is awaited in full, since it may prove that step necessary.
        """
        is_retimed = bool(self._accepted) and (
            len(candidate.operations) == len(self._best.operations)
            and len(candidate.injections) == len(self._best.injections)
        )
        return max(self._hang_seconds, self._problem.short_wait_seconds) if is_retimed else inf

    def _test(self, reproducer: Reproducer, strategy: CandidateRun) -> None:
        trial = self._problem.evaluate(strategy)
        self._steps_left -= len(strategy.log) - self._source.start.position
        # The confirmation writes too, and its operations must not stand in for listed ones.
        is_unread = strategy.steps_taken.has_read_no_loss
        if trial.run and (is_unread or self._is_of_probes(trial.run.violation)):
            trial = replace(trial, run=None)
        self._tested[repr(reproducer)] = _Tested(trial, strategy.copy_results())

    def _is_of_probes(self, violation: Violation) -> bool:
        values = violation.detail.evidence.values if violation.detail.evidence else ()
        listed = [*list_scalars([step.operation.arguments for step in self._source.operations])]
        return bool(values) and all(
            one >= FIRST_LATER_VALUE and one not in listed for one in values
        )

    def _try(self, candidates: Iterable[Reproducer], elections: int = ELECTIONS) -> bool:
        """Run candidates until one fails, and return whether one did.

        Any change shifts the random timeouts. So if another server wins an election, its fault is put off.
        """
        keyed = {repr(one): one for one in candidates}
        strategies = {
            key: self._make_strategy(one, self._hang_seconds, self._choose_any_hang_seconds(one))
            for key, one in keyed.items()
            if key not in self._tested
        }
        self._problem.expect([*strategies.values()])
        for key, candidate in keyed.items():
            if key in strategies:
                if self._steps_left < 0:
                    raise _OutOfSteps
                self._test(candidate, strategies[key])
            if self._tested[key].trial.run is not None:
                self._accepted.append(candidate)
                return True
            lost = self._tested[key].strategy.steps_taken.lost_election
            if lost and elections > 1:
                fault = next(one for one in candidate.injections if one.group == lost)
                if self._try([candidate.shifted(fault.position, OFFSET_SECONDS)], elections - 1):
                    return True
        return False

    # ---- the first list

    def _list_guesses(self) -> Iterator[Reproducer]:
        operations, cited = self._source.operations, self._find_cited()

        def keep(kept: Iterable[OperationStep]) -> Reproducer:
            groups = {step.group for step in (*cited, *kept)}
            # A refused attempt, as for a lock, would tie its round to that of another client.
            refused = [one for one in operations if one.call.result is False and one not in cited]
            gone = [*refused, *(one for one in operations if one.group not in groups)]
            return replace(
                self._source, steps=tuple(one for one in self._source.steps if one not in gone)
            )

        yield keep(())
        # Those of a chain are few, and each was aimed.
        if requested := [one for one in operations if is_for_requests(one.operation.client)]:
            yield keep(requested)
            for attempt in range(1, PROBES):
                yield keep(requested).shifted(0, ELECTIONS * attempt * OFFSET_SECONDS)
        is_order_varied = self._result.is_from_burst or self._was_reordered
        late = (
            [*guess_late_kinds(self._trace, *self._find_period(cited))] if is_order_varied else []
        )
        yield from (replace(keep(()), late=kinds) for kinds in late)
        numbers = range(OVERTAKINGS if is_order_varied and cited else 0)
        yield from (replace(keep(()), overtaking=number) for number in numbers)
        related = self._find_related(cited)
        yield keep(related)
        is_write = self._trace.header.effects.is_write
        writes = keep([*related, *(one for one in operations if is_write(one.operation.name))])
        yield writes
        yield self._source
        for attempt in range(1, PROBES):
            yield writes.shifted(0, attempt * OFFSET_SECONDS)
        yield from (replace(self._source, late=kinds) for kinds in late[:PROBES])
        yield from (replace(self._source, overtaking=number) for number in numbers[:PROBES])

    def _find_period(self, cited: Sequence[OperationStep]) -> tuple[int, int]:
        """Return the steps of the trace between which a late message can have caused the violation."""
        first = min((step.position for step in cited), default=self._source.start.position)
        last = max((step.call.step or len(self._trace) for step in cited), default=len(self._trace))
        return first, last

    def _find_cited(self) -> list[OperationStep]:
        """Return the operations that prove the violation, and the first that has read each value at issue."""
        calls = read_history(self._trace)
        evidence = find_evidence(self._steady.violation, calls)
        if evidence is None:
            return []
        cited = find_cited([evidence.wrong, *evidence.causes], calls)
        for value in evidence.values:
            reads = (
                call
                for call in calls
                if call.status == OK and any(value in run for run in parse_ranges(call.response))
            )
            cited += filter(None, [next(reads, None)])
        places = {call.began for call in cited}
        return [step for step in self._source.operations if step.call.began in places]

    def _find_related(self, cited: Sequence[OperationStep]) -> list[OperationStep]:
        """Return the rounds of some operations, and the first failure of each kind after each injection.

        Such an operation may take effect late, or only make its client connect again.
        """
        rounds = {step.round for step in cited}
        related = []
        failed = set[tuple[str, str]]()
        for step in self._source.steps:
            if isinstance(step, OperationStep):
                kind = step.operation.client, step.operation.name
                if step.round in rounds or (step.call.status != OK and kind not in failed):
                    related.append(step)
                if step.call.status != OK:
                    failed.add(kind)
            elif not isinstance(step, WaitStep):
                failed.clear()
        return related

    # ---- smaller lists

    def _list_operation_groups(self) -> list[str]:
        return [*dict.fromkeys(step.group for step in self._best.operations)]

    def _try_with_other_timeouts(self, candidate: Reproducer) -> bool:
        return self._try(candidate.shifted(0, at * OFFSET_SECONDS) for at in range(PROBES + 1))

    def _remove_early_operations(self) -> bool:
        """Those that have ended before the first fault seldom do more than steer its elections."""
        best = self._best
        cited = {step.group for step in self._find_cited()}
        first = min((step.position for step in best.injections), default=0)
        ended = (one for one in best.operations if one.call.status == OK and one.call.step <= first)
        early = {step.group for step in ended} - cited
        return len(early) > 1 and self._try_with_other_timeouts(best.without([*early]))

    def _remove_steering_steps(self) -> bool:
        """Give the removals from a long list further attempts, and return whether one has succeeded.

        A needless step draws random numbers too, so without it the wrong server may win an election.
        """
        count = len(self._accepted)
        best = self._best
        steps = [step for step in best.steps if not isinstance(step, WaitStep)]
        groups = [*dict.fromkeys(step.group for step in steps)]
        if len(steps) == len(best.steps) or not SHORT_LIST < len(groups) <= 2 * FEW_OPERATIONS:
            return False
        if not self._remove_early_operations() and best.follows_steps:
            cited = {step.group for step in self._find_cited()}
            for group in (one for one in groups if one not in cited):
                self._try_with_other_timeouts(self._best.without([group]))
        return count < len(self._accepted)

    def _remove_halves(self) -> None:
        """Leave out halves of the operations that are not cited, then quarters and so on."""
        cited = {step.group for step in self._find_cited()}
        groups = [one for one in self._list_operation_groups() if one not in cited]
        length = len(groups)
        while length > 2:
            length = (min(length, len(groups)) + 1) // 2
            parts = [groups[max(0, end - length) : end] for end in range(len(groups), 0, -length)]
            kept: list[list[str]] = []
            for part in parts:
                is_first_guess = part is parts[-1] and not kept
                if is_first_guess or not self._try([self._best.without(part)]):
                    kept.append(part)
            groups = [group for part in reversed(kept) for group in part]
            if not groups or (len(kept) == len(parts) > 2 and len(groups) > FEW_OPERATIONS):
                return

    def _remove_singles(self) -> None:
        """Remove single faults, waits and operations, until none of them can be."""
        count = 0
        while count < len(self._accepted):
            count = len(self._accepted)
            self._remove_vain_waits()
            self._shorten_waits()
            self._end_with_damage()
            self._simplify_order()
            if (plainer := self._with_fewer_clients()) != self._best:
                self._try([plainer])
            groups = self._list_operation_groups()
            for group in reversed(groups if len(groups) <= 2 * FEW_OPERATIONS else []):
                self._try([self._best.without([group])])
            for group in dict.fromkeys(step.group for step in self._best.injections):
                self._try(self._list_without_fault(group))

    def _list_without_fault(self, group: str) -> Iterator[Reproducer]:
        """A fault before all operations may only steer the elections, so the rest gets further attempts."""
        best = self._best
        yield (rest := best.without([group]))
        own = [step for step in best.injections if step.group == group]
        has_elections = rest.injections and (rest.operations or rest.follows_steps)
        may_steer = has_elections and any(is_fault(step.external) for step in own)
        if may_steer and own[-1].position < rest.steps[0].position:
            gap = rest.steps[0].seconds - rest.start.seconds
            for attempt in range(1, PROBES + 1):
                yield rest.shifted(0, SHORT_WAIT_SECONDS + attempt * OFFSET_SECONDS - gap)

    def _remove_vain_waits(self) -> None:
        """A step that no longer comes would leave its whole patience in the story, as a wait."""
        if groups := self._tested[repr(self._best)].strategy.steps_taken.vain_waits:
            self._try_with_other_timeouts(self._best.without(groups))

    def _shorten_waits(self) -> None:
        best = self._best
        timed = (
            one for one in (best.start, *best.steps, best.end) if not isinstance(one, WaitStep)
        )
        pairs = pairwise(step.position for step in timed)
        gaps = [gap for gap in pairs if gap not in self._needed_waits]
        # Most waits are needless, so all are first cut at once, down to the events that they await.
        for gap in gaps:
            sooner = self._list_sooner(best, *gap)
            best = next((one for one in sooner if len(one.steps) == len(best.steps)), best)
        if best != self._best:
            self._try([best], 1)
        for gap in gaps:
            if not self._try(self._list_sooner(self._best, *gap), ELECTIONS // 2):
                self._needed_waits.add(gap)

    def _end_with_damage(self) -> None:
        """If the confirmation has found the cluster healthy at first, try once to make that time a wait."""
        best = self._best
        run = self._tested[repr(self._best)].trial.run
        assert run is not None
        late = run.course.last_healthy - injections_of(run.moments)[-1].seconds
        if best.has_confirmation and late > SHORT_WAIT_SECONDS and not self._has_moved_end:
            self._has_moved_end = True
            self._try([best.shifted(best.end.position, late)])

    def _list_sooner(self, best: Reproducer, earlier: int, later: int) -> Iterator[Reproducer]:
        """Yield the list without the wait between two positions, and then with only that for its events."""
        steps = [
            one for one in (best.start, *best.steps, best.end) if earlier <= one.position <= later
        ]
        waits = [one for one in steps if isinstance(one, WaitStep)]
        plain = replace(best, steps=tuple(one for one in best.steps if one not in waits))
        for candidate, since in [(plain, steps[0]), *((best, wait) for wait in waits[-1:])]:
            if (seconds := steps[-1].seconds - since.seconds) > LONG_WAIT_SECONDS:
                yield candidate.shifted(later, SHORT_WAIT_SECONDS - seconds)

    def _simplify_order(self) -> None:
        """Let only those messages be late that have to be, in the place of a random order of all."""
        if (best := self._best).overtaking is not None:
            run = self._tested[repr(best)].trial.run
            assert run is not None
            trace = _record(self._problem, run)
            guesses = guess_late_kinds(trace, self._source.start.position, len(trace))
            self._try((replace(best, overtaking=None, late=one) for one in [(), *guesses]), 1)
        for kind in self._best.late:
            others = tuple(one for one in self._best.late if one != kind)
            self._try([replace(self._best, late=others)])
        for position in [step.position for step in self._best.injections if step.backlog]:
            self._try([self._best.with_backlog_by_age(position)], 1)

    def _with_fewer_clients(self) -> Reproducer:
        """Return the list with as few clients as its overlapping calls allow."""
        best = self._best
        busy_until: dict[str, float] = {}
        names: dict[str, str] = {}
        for step in best.operations:
            client = step.operation.client
            server = server_of(step.operation.client)
            if client not in names:
                own = [
                    one.call.step or inf
                    for one in best.operations
                    if one.operation.client == client
                ]
                marks = "", SECOND, *(f"{SECOND}{number + 2}" for number in range(len(names)))
                free = (
                    server + one
                    for one in marks
                    if busy_until.get(server + one, 0) <= step.position
                )
                names[client] = next(free)
                busy_until[names[client]] = max(own)
        steps = tuple(
            replace(one, operation=one.operation._replace(client=names[one.operation.client]))
            if isinstance(one, OperationStep)
            else one
            for one in best.steps
        )
        # An owner of a lock, for example, cannot stand in for another.
        return best if self._keeps_rounds else replace(best, steps=steps)

    # ---- the result

    def _has_time_to_adopt(self) -> bool:
        needed = ADOPTION_RUNS * self._run_seconds
        return self._problem.elapsed() + needed <= self._problem.seconds_limit

    def _find_stricter_source(self) -> Reproducer | None:
        """Check the best list under stricter rules, and return the source with any rule that it breaks.

        Each rule costs time in every candidate, and seldom matters, so the first reduction goes without.
        """
        if not self._can_only_read:
            return None
        self._steps_left = inf
        if self._may_fail_by_waiting():
            return replace(self._source, keeps_reading=True)
        if self._needs_confirming_writes():
            return replace(self._source, rereads=True)
        return None

    def _may_fail_by_waiting(self) -> bool:
        """Return whether the clients have to read during the waits, in which a session may expire."""
        best = self._best
        has_idled = is_listed(self._steady) or any(one.label == QUIET for one in self._steady.plan)
        if best.keeps_reading or has_idled or not best.has_long_wait:
            return False
        count = len(self._accepted)
        if not any(is_fault(step.external) for step in best.injections):
            # Idling is a cause of its own if it fails sooner than the reading clients do.
            self._shorten_longest_wait()
        elif self._fails_without_faults():
            return True  # A failure with reads would not show that both have one cause.
        reading = replace(self._best, keeps_reading=True)
        # The reads shift the random timeouts, so one passing run may be chance.
        attempts = (reading.shifted(0, attempt * OFFSET_SECONDS) for attempt in range(PROBES))
        fails_with_reads = self._try(attempts)
        del self._accepted[count:]
        return not fails_with_reads

    def _shorten_longest_wait(self) -> None:
        for _ in range(MAX_WAIT_CUTS):
            best = self._best
            gaps = pairwise((best.start, *best.steps, best.end))
            seconds, position = max(
                (later.seconds - earlier.seconds, later.position) for earlier, later in gaps
            )
            shorter = best.shifted(position, -WAIT_CUT_SHARE * seconds)
            if not (best.has_long_wait and self._try([shorter], 1)):
                return

    def _needs_confirming_writes(self) -> bool:
        """Confirm a loss with reads first. If they show it, that run becomes the best."""
        best = self._best
        if best.rereads or not (self._is_loss and best.has_confirmation):
            return False
        rereading = replace(best, rereads=True)
        self._problem.expect(())
        self._test(rereading, self._make_strategy(rereading, inf))
        if self._tested[repr(rereading)].trial.run is None:
            return self._confirm(best) is not None
        self._accepted.append(rereading)
        return False

    def _fails_without_faults(self) -> bool:
        groups = [step.group for step in self._source.injections if is_fault(step.external)]
        faultless = self._as_reduced(self._best.without(groups))
        self._problem.expect(())
        if repr(faultless) not in self._tested:
            self._test(faultless, self._make_strategy(faultless, self._hang_seconds))
        return self._tested[repr(faultless)].trial.run is not None

    def _as_reduced(self, reproducer: Reproducer) -> Reproducer:
        """Return a list with the confirmation that the candidates have had."""
        return replace(reproducer, rereads=self._source.rereads)

    def _fails_by_idling(self) -> bool:
        """Return whether the best list fails without the faults that the steady clients need for that.

        Their operations may renew a lease, for example, and its expiry is then another failure.
        """
        groups = [step.group for step in self._source.injections if is_fault(step.external)]
        if not groups or is_listed(self._steady) or not self._fails_without_faults():
            return False
        injections = injections_of(self._steady.moments)
        others = (one for one in injections if (one.external.group or one.name) not in groups)
        orders = [*exactly(others), Until(After(self._source.end.seconds)), Recover(WATCH_SECONDS)]
        return self._problem.evaluate(CandidateRun(orders, self._settings)).run is None

    def _confirm(self, reproducer: Reproducer) -> ShorterRun | None:
        run = self._tested[repr(reproducer)].trial.run
        if run is not None and run.waited_seconds:
            self._problem.expect(())
            self._test(reproducer, self._make_strategy(reproducer, inf))
        return self._tested[repr(reproducer)].trial.run

    def _adopt_best(self) -> bool:
        """Adopt the best list, or else the last one that has all faults at their times."""
        in_place = [one for one in self._accepted if one.injections == self._source.injections]
        for reproducer in self._best, *in_place[-1:]:
            if (run := self._confirm(reproducer)) and self._adopt(reproducer, run):
                return True
        return False

    def _find_removal(self, reproducer: Reproducer, group: str) -> _Tested | None:
        """Return the run that has shown a group to be needed, if there was one."""
        tested = self._tested.get(repr(self._as_reduced(reproducer.without([group]))))
        if tested is None or tested.trial.run is not None:
            return None
        return tested if tested.trial.violation or tested.strategy.has_recovered else None

    def _adopt(self, reproducer: Reproducer, run: ShorterRun) -> bool:
        problem = self._problem
        known = self._problem.known
        if problem.is_other_bug(run):
            return False
        positions = self._tested[repr(reproducer)].strategy.steps_taken.positions
        whys: list[RemovalResult | None] = [None] * len(run.plan)
        removals: dict[str, CandidateRun] = {}
        is_minimal = True
        for index, position in positions.items():
            step = reproducer.steps[index]
            tested = self._find_removal(reproducer, step.group)
            if isinstance(step, OperationStep):
                is_minimal &= tested is not None
            elif tested is not None and run.plan[position].external is not None:
                whys[position] = summarize_removal(tested.trial, (), False, {}, {})
                removals[step.group] = tested.strategy
        # The trace of a list no longer shows where its rounds begin.
        is_independent = self._result.is_independent or (
            self._keeps_rounds and not may_depend_on_results(reproducer.operations)
        )
        known.operations = replace(
            self._result, is_minimal=is_minimal, is_independent=is_independent
        )
        known.removals = [*removals.values()]
        known.certificate = tuple(whys)
        problem.better(run)
        return True
