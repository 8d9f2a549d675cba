"""Read a cluster's run as a list of faults, operations and waits, have `shrink.py` reduce it, and check that.

The steady clients stop when the cluster is ready, and perform only listed operations from then on. Only a
result that has passed the full check becomes the best run. It must be the same failure, and all of it:
neither the idling of the clients nor the writes of the confirmation may have caused it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import pairwise
from math import inf

from demi.core.branching import estimate_cold_seconds
from demi.core.clusters.checks import limit_of
from demi.core.clusters.client_lines import OK, SECOND, is_read_only, server_of
from demi.core.clusters.cues import After
from demi.core.clusters.evidence import MISSING, REVIVED
from demi.core.clusters.operations import list_scalars
from demi.core.events import BURST, QUIET
from demi.core.invariant import FAILOVER, HANG
from demi.core.target import EPISODES
from demi.faults.clusters.plan import Injection
from demi.faults.clusters.points import list_kills
from demi.faults.recognize import is_fault
from demi.history.clusters.reproducer import (
    InjectionStep,
    OperationsResult,
    OperationStep,
    Reproducer,
    Step,
    may_depend_on_results,
    measure_gap,
    read_steady_run,
    reproducer_of,
)
from demi.minimizer.certificate import RemovalResult, summarize_removal
from demi.minimizer.clusters import edits
from demi.minimizer.clusters.best_run import (
    confirm_best,
    is_listed,
    is_reordered,
    is_scripted,
    is_too_long_to_test,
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
from demi.minimizer.clusters.first_guesses import (
    guess_late_kinds,
    list_cited,
    list_guesses,
    repeat_wrong_read,
)
from demi.minimizer.clusters.groups import count_faults
from demi.minimizer.clusters.list_trials import ListTrials, OutOfSteps, Tested
from demi.minimizer.clusters.rebuild import PROBES, SMALL_GROUPS, rebuild_episodes
from demi.minimizer.clusters.same_cause import MAX_READABLE_FAULTS, is_another_cause
from demi.minimizer.clusters.shrink import Edit, Edits, Shrinker, count_groups, roll
from demi.minimizer.engine import Asking
from demi.minimizer.model import BudgetSpent, ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.orders import Branch, Order, Recover, Until, exactly
from demi.scheduler.clusters.variations import as_plain_crash
from demi.scheduler.execute import record
from demi.trace.clusters.calls import read_history
from demi.trace.model import Trace

MAX_WAIT_CUTS = 12
LIMIT_OF_STEPS = 12
"""All candidates together take at most so many times the steps that one of them may. It is a guess."""
ADOPTION_RUNS = 3
"""The runs that check a reduced list: without faults, with reading clients, and with the full wait."""
SHORT_STORY_FAULTS = 6
SHORT_STORY_OPERATIONS = 20
"""A list with no more of both fits on a screen, and is told while the rest of its steps are tried."""
SLOW_STEPS = 10_000
"""So many take about five seconds. From then on, a short list is also told for a run with few faults."""
QUICK_GROUPS = 4
"""With no more steps, the final story follows so soon that a first one would only delay it."""

OUT_OF_ORDER = "it needs a particular order of messages, timers or threads"
IN_THE_START = "it begins before the cluster is ready"
FIXED_INPUTS = "the target prescribes inputs after its start"
RARE_RACE = "a list of them did not fail, so it seems to need an exact timing"
OTHER_BUG = "with fewer, the servers ran the code of a known finding"
IDLING = "idle clients alone cause this symptom, as when they renew no lease"
STOPPED = "the minimizer was stopped"


def minimize_operations(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Make the shortest failing list the best run, and leave `problem.known.operations`. Raises BudgetSpent.

    Another pass may have reduced the run since a list of it last passed. Otherwise, or if it is still
    very long, nothing is tried twice.
    """
    known = problem.known
    if known.listed is problem.best or (known.operations and not known.operations.obstacle):
        return problem.best
    if known.listed is not None and is_too_long_to_test(problem.best):
        return problem.best
    if profile_of(problem).steady_clients is None:
        if is_scripted(problem) and count_faults(problem.best) > SMALL_GROUPS:
            _minimize(problem)
            known.listed = problem.best
        return problem.best
    known.operations = OperationsResult(0, obstacle=STOPPED)
    obstacle = _minimize(problem) if is_scripted(problem) or is_reordered(problem) else RARE_RACE
    if obstacle == RARE_RACE and not is_scripted(problem):
        obstacle = OUT_OF_ORDER
    if obstacle:
        known.operations = OperationsResult(0, obstacle=obstacle)
    known.listed = problem.best
    return problem.best


def list_first(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Try lists before any other pass, unless the run has messages out of turn that may be needless."""
    return minimize_operations(problem, run) if is_scripted(problem) else run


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
    is_original = best.plan is problem.first.plan and len(best.plan) == len(problem.original)
    has_times = is_original and any(entry.time for entry in problem.original)
    trace = problem.original if has_times else _record(problem, best)
    chosen = zip(best.chosen or (), best.moments, strict=True)
    placed = [*zip((at for at, choice in chosen if choice.external), injections, strict=True)]
    own = [at for at, injection in placed if injection.name not in settings.cluster.fixed]
    first = min(own, default=len(trace) - 1)
    steady = CandidateRun(repeat_to_end(injections), replace(settings, steps=first + 1))
    problem.experiment(steady)
    if listed := reproducer_of(trace):
        source = listed
        start = listed.start.position - 1
    else:
        shared = trace.header.shared_start
        started = steady.starting_steps
        if started > first:  # The start lasts long if some servers refuse all writes.
            writes = (call for call in read_history(trace) if not is_read_only(call.name))
            started = min((call.step for call in writes if call.status == OK), default=started)
        if started > first:
            return IN_THE_START
        fixed = [at + 1 for at, injection in placed if injection.name in settings.cluster.fixed]
        if max(fixed, default=0) > first:
            return FIXED_INPUTS
        ready = max(started, min(first, shared.steps) if shared else 0, *fixed)
        source = read_steady_run(trace, ready, _count_confirmation_seconds(problem))
        source = _as_standstill(problem, source)
        start = source.start.position
    # Such a point has changed nothing.
    source = source.without([name for name, pair in list_kills(trace.entries).items() if not pair])
    if start >= len(steady.log):
        return RARE_RACE
    moment = steady.log[start].moment
    earlier = (injection for injection in injections if injection.moment < moment)
    prefix = [*exactly(earlier), Until(moment), Branch()]
    return _Reducer(problem, settings, prefix, trace, source).reduce()


def _record(problem: Problem, run: ShorterRun) -> Trace:
    choices = [want.choice for want in run.plan]
    return record(problem.subject, choices, problem.seed, strategy=EPISODES, locate=False)


def _count_confirmation_seconds(problem: Problem) -> float | None:
    """Return for how long the best run has only waited for its verdict, or None if that came at once."""
    violation = problem.best.violation
    if violation.invariant == FAILOVER:
        return inf  # All that follows the last fault only shows the standstill.
    if not violation.detail.key.endswith(HANG):
        return None
    return problem.best.waited_seconds or limit_of(problem.subject.invariants, violation.invariant)


def _as_standstill(problem: Problem, source: Reproducer) -> Reproducer:
    """If only reads were seen to stand still, let no write follow the list, since that might end it."""
    violation = problem.best.violation
    clients = profile_of(problem).steady_clients
    wrong = violation.detail.evidence.wrong if violation.detail.evidence else None
    is_assumed = violation.invariant == FAILOVER and clients and clients.failover_seconds is None
    if is_assumed and wrong and is_read_only(wrong.name):
        return replace(source, keeps_reading=True, has_confirmation=False)
    return source


def _count_listed_faults(steps: Reproducer) -> int:
    return len({step.group for step in steps.injections if is_fault(step.external)})


def _group_by_round(step: OperationStep) -> OperationStep:
    return replace(step, group=f"round {step.round}")


def _as_plain_crash(step: InjectionStep) -> InjectionStep:
    """Put a crash in the place of an assumed power loss, since a failure then needs no assumption."""
    crash = as_plain_crash(Injection(step.external, After(step.seconds)))
    return replace(step, external=crash.external)


def _with_fewer_clients(steps: Reproducer) -> Reproducer:
    """Return a list with as few clients as its overlapping calls allow."""
    last_ends: dict[str, float] = {}
    for step in steps.operations:
        client = step.operation.client
        last_ends[client] = max(last_ends.get(client, 0), step.call.step or inf)
    busy_until: dict[str, float] = {}
    names: dict[str, str] = {}

    def rename(step: OperationStep) -> OperationStep:
        client = step.operation.client
        if client not in names:
            marks = "", SECOND, *(f"{SECOND}{number + 2}" for number in range(len(names)))
            offered = (server_of(client) + mark for mark in marks)
            names[client] = next(n for n in offered if busy_until.get(n, 0) <= step.position)
            busy_until[names[client]] = last_ends[client]
        return replace(step, operation=step.operation._replace(client=names[client]))

    return steps.changing(OperationStep, rename)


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
        self._problem = problem
        self._settings = settings
        self._trace = trace
        self._steady = problem.best
        self._has_clients = clients is not None
        self._can_fill = clients is not None and clients.can_fill
        self._servers = clients.endpoints if clients else ()
        self._was_reordered = is_reordered(problem)
        self._keeps_rounds = clients is not None and clients.has_dependent_operations
        if self._keeps_rounds:
            source = source.changing(OperationStep, _group_by_round)
        self._source = source
        self._cited = list_cited(trace, problem.best.violation, source)
        self._result = OperationsResult(
            len(source.operations),
            keeps_rounds=self._keeps_rounds,
            is_from_burst=any(want.label == BURST for want in problem.best.plan),
        )
        if is_listed(problem.best) and problem.earlier_operations is not None:
            self._result = replace(problem.earlier_operations, is_minimal=False)
        self._trials = ListTrials(problem, settings, prefix, source)
        self._in_place: Reproducer | None = None
        """The smallest failing list whose steps have kept their times."""
        self._has_moved_end = False
        self._has_idled = False
        self._has_checked_short = False
        self._run_seconds = estimate_cold_seconds(problem.subject.world)
        operations = clients.operations if clients else ()
        self._can_only_read = any(is_read_only(name) for name, _ in operations)
        evidence = problem.best.violation.detail.evidence
        self._is_loss = evidence is not None and evidence.symptom in (MISSING, REVIVED)

    @property
    def _best(self) -> Reproducer:
        return self._trials.accepted[-1]

    def reduce(self) -> str:
        """Make the shortest failing list of steps the best run. Return "", or why no list could be used."""
        trials = self._trials
        if was_listed := is_listed(self._steady) and not self._was_reordered:
            self._problem.known.operations = self._result
        while True:
            self._search()
            if not trials.accepted:
                break
            if not self._has_time_to_adopt():
                raise BudgetSpent
            with self._problem.without_budget():
                if stricter := self._find_stricter_source():
                    self._source = stricter
                    continue
                if self._fails_by_idling():
                    return IDLING
                if trials.confirm(self._best):
                    return "" if self._adopt_best() or was_listed else OTHER_BUG
            if trials.hang_seconds == inf:
                break
            # The damage has healed after the short wait, which therefore proves nothing here.
            self._problem.has_slow_recovery = True
            trials.wait_in_full()
        if was_listed:
            return ""
        return IDLING if self._has_idled else RARE_RACE

    def _search(self) -> None:
        """Find a list that fails, and reduce it. If that is stopped, adopt the best list if it is sound."""
        trials = self._trials
        trials.accepted.clear()
        trials.step_limit = trials.steps + LIMIT_OF_STEPS * self._settings.steps
        self._in_place = None
        try:
            with suppress(OutOfSteps):
                self._shrink(Shrinker(trials.try_in_turn))
        except BudgetSpent, KeyboardInterrupt:
            if trials.accepted and self._has_time_to_adopt():
                with self._problem.without_budget():
                    self._adopt_if_sound()
            raise
        finally:
            trials.step_limit = inf

    def _adopt_if_sound(self) -> bool:
        """Give the best list the full check before the search has ended, and return whether it passes."""
        if self._find_stricter_source() or self._fails_by_idling():
            return False
        run = self._trials.confirm(self._best)
        return run is not None and self._adopt(self._best, run)

    def _tell_if_short(self, steps: Reproducer) -> None:
        """Have the first short list of a long run told at once, if it passes the full check."""
        tell = self._problem.tell_first_story
        is_slow = self._trials.steps > SLOW_STEPS
        was_long = is_slow or _count_listed_faults(self._source) > SHORT_STORY_FAULTS
        has_few_faults = _count_listed_faults(steps) <= SHORT_STORY_FAULTS
        is_short = has_few_faults and len(steps.operations) <= SHORT_STORY_OPERATIONS
        if not (was_long and is_short) or self._has_checked_short:
            return
        self._has_checked_short = True
        accepted = self._trials.accepted
        count = len(accepted)
        if count_groups(steps) > QUICK_GROUPS and self._adopt_if_sound() and tell:
            tell()
        del accepted[count:]

    def _list_edits(self, steps: Reproducer) -> Edits:
        self._tell_if_short(steps)
        return edits.list_all(steps, self._list_cited(steps))

    def _shrink(self, shrinker: Shrinker) -> None:
        if self._source.follows_steps:
            self._find_part_of_chain()
        else:
            shrinker.find_failing(self._source, self._list_guesses())
        if not self._trials.accepted:
            return
        self._simplify_order()
        first = self._best
        count = 0
        while count < len(self._trials.accepted):
            shrinker.shrink(self._best, self._list_edits)
            count = len(self._trials.accepted)
            self._tidy()
        # Each move of a chain depends on those before it, so one can seldom be removed in place.
        if not self._source.follows_steps:
            self._shrink_in_place(first)

    def _find_part_of_chain(self) -> None:
        """Find a window of a chain that fails.

        A window often loses a value on fewer servers than the whole chain, which is another failure. Such a
        near miss is made short first, since that is cheaper, and then gets the faults that it lacks.
        """
        trials = self._trials
        find = Shrinker(partial(trials.try_in_turn, is_lenient=True)).find_failing
        guesses = [*self._list_guesses()]
        while not trials.accepted and (near := find(self._source, guesses)):
            while not trials.accepted and _count_listed_faults(near) >= SHORT_STORY_FAULTS:
                if not (smaller := find(near, edits.list_all(near, self._list_cited(near)))):
                    break
                near = smaller
            longer = edits.erase_copies(
                self._source, near, trials.is_near_miss, can_fill=self._can_fill
            )
            while not trials.accepted and (steps := next(longer, None)):
                trials.fails(steps)

    def _shrink_in_place(self, first: Reproducer) -> None:
        """Find the list with which `_choose_by_cause` compares the best one.

        There is nothing to compare if the best list's faults also fail at their original times.
        """
        trials = self._trials
        count = len(trials.accepted)
        most = min(_count_listed_faults(first), MAX_READABLE_FAULTS)
        gone = {step.group for step in first.injections} - {step.group for step in self._best.steps}

        def list_edits(steps: Reproducer) -> Edits:
            return edits.list_in_place(steps, self._list_cited(steps))

        try:
            has_fewer = 0 < _count_listed_faults(self._best) < most
            if has_fewer and not trials.fails(edits.leave_out(first, gone)):
                trials.accepted.append(first)
                Shrinker(trials.try_in_turn).shrink(first, list_edits, may_roll=False)
                self._in_place = self._best
        finally:
            del trials.accepted[count:]

    def _list_guesses(self) -> Edits:
        source = self._source
        if is_listed(self._steady) and not self._was_reordered:
            yield Edit("all", source)
            return
        is_order_varied = self._result.is_from_burst or self._was_reordered
        yield from list_guesses(self._trace, source, self._cited, is_order_varied=is_order_varied)
        if source.follows_steps:
            cited = self._list_cited(source)
            can_repeat = not self._was_reordered
            reads = repeat_wrong_read(self._trace, source, self._servers) if can_repeat else None
            if reads:
                source = edits.cut_after_damage(source, cited, partial(self._is_lost_before, reads))
            yield from edits.list_windows(source, cited, may_end_early=not reads)

    def _is_lost_before(self, reads: Reproducer, move: Step) -> bool:
        """Read before a move of the failing run itself, since a list would meet other elections."""
        injections = injections_of(self._steady.moments)
        count = bisect_left(self._steady.chosen or (), move.position - 1)
        beginning = [*exactly(injections[:count]), Until(injections[count].moment)]
        return self._trials.shows_loss(beginning, reads)

    def _list_cited(self, steps: Reproducer) -> set[str]:
        """Return the groups of the operations at issue. A smaller run may have lost another value."""
        tested = self._trials.find(steps)
        violation = tested.trial.violation if tested else None
        values = violation.detail.evidence.values if violation and violation.detail.evidence else ()
        writes = (
            step
            for step in steps.operations
            if any(value in values for value in list_scalars(step.operation.arguments))
        )
        return {step.group for step in (*writes, *self._cited)}

    # ---- plainer lists

    def _tidy(self) -> None:
        """Try the changes that make the best list no shorter, but easier to read."""
        trials = self._trials
        # A step that no longer comes would leave its whole patience in the story, as a wait.
        if groups := trials.recall(self._best).strategy.steps_taken.vain_waits:
            trials.fails(*(roll(self._best.without(groups), number) for number in range(PROBES)))
        self._end_with_damage()
        self._simplify_order()
        spelled = edits.spell_out_fills(self._best, self._source)
        if not self._keeps_rounds and spelled != self._best:
            trials.fails(spelled)
        # An owner of a lock, for example, cannot stand in for another.
        if not self._keeps_rounds and (fewer := _with_fewer_clients(self._best)) != self._best:
            trials.fails(fewer)
        if (crashes := self._best.changing(InjectionStep, _as_plain_crash)) != self._best:
            trials.fails(crashes)

    def _end_with_damage(self) -> None:
        """If the confirmation has found the cluster healthy at first, try once to make that time a wait."""
        best = self._best
        run = self._trials.recall(best).trial.run
        assert run is not None
        if best.has_confirmation and not self._has_moved_end:
            late = run.course.last_healthy - injections_of(run.moments)[-1].seconds
            if late > edits.SHORT_WAIT_SECONDS:
                self._has_moved_end = True
                self._trials.fails(best.shifted(best.end.position, late))

    def _simplify_order(self) -> None:
        """Let only those messages be late that have to be, in the place of a random order of all."""
        trials = self._trials
        if (best := self._best).overtaking is not None:
            run = trials.recall(best).trial.run
            assert run is not None
            trace = _record(self._problem, run)
            guesses = guess_late_kinds(trace, self._source.start.position, len(trace))
            trials.fails(*(replace(best, overtaking=None, late=kinds) for kinds in [(), *guesses]))
        for kind in self._best.late:
            others = tuple(other for other in self._best.late if other != kind)
            trials.fails(replace(self._best, late=others))
        positions = [step.position for step in self._best.injections if step.backlog]
        if positions and not trials.fails(self._best.with_backlog_by_age(positions)):
            for position in positions if len(self._best.injections) <= edits.MAX_PARTS else ():
                trials.fails(self._best.with_backlog_by_age([position]))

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
        if self._may_fail_by_waiting():
            self._has_idled = True
            return replace(self._source, keeps_reading=True)
        if self._needs_confirming_writes():
            return replace(self._source, rereads=True)
        return None

    def _may_fail_by_waiting(self) -> bool:
        """Return whether the clients have to read during the waits, in which a session may expire."""
        best = self._best
        was_quiet = any(event.label == QUIET for event in self._steady.plan)
        has_idled = was_quiet or is_listed(self._steady)
        if best.keeps_reading or has_idled or not best.has_long_wait:
            return False
        accepted = self._trials.accepted
        count = len(accepted)
        if not _count_listed_faults(best):
            # Idling is a cause of its own if it fails sooner than the reading clients do.
            self._shorten_longest_wait()
        elif self._fails_without_faults():
            return True  # A failure with reads would not show that both have one cause.
        reading = replace(self._best, keeps_reading=True)
        # The reads shift the random timeouts, so one passing run may be chance.
        fails_with_reads = self._trials.fails(*(roll(reading, number) for number in range(PROBES)))
        del accepted[count:]
        return not fails_with_reads

    def _shorten_longest_wait(self) -> None:
        for _ in range(MAX_WAIT_CUTS):
            best = self._best
            gaps = pairwise((best.start, *best.steps, best.end))
            seconds, position = max((measure_gap(*pair), pair[1].position) for pair in gaps)
            shorter = best.shifted(position, -min(edits.WAIT_CUT_SHARES) * seconds)
            if not (best.has_long_wait and self._trials.fails(shorter)):
                return

    def _needs_confirming_writes(self) -> bool:
        """Confirm a loss with reads first. If they show it, that run becomes the best."""
        best = self._best
        if best.rereads or not (self._is_loss and best.has_confirmation):
            return False
        rereading = replace(best, rereads=True)
        if self._trials.confirm(rereading) is not None:
            self._trials.accepted.append(rereading)
            return False
        # Writes may spread a loss that reads have shown on one server, but then have not caused it.
        is_unread = not self._trials.is_near_miss(rereading)
        return is_unread and self._trials.confirm(best) is not None

    def _fails_without_faults(self) -> bool:
        groups = [step.group for step in self._source.injections if is_fault(step.external)]
        if has_failed := self._trials.fails(self._as_reduced(self._best.without(groups))):
            self._trials.accepted.pop()
        return has_failed

    def _as_reduced(self, reproducer: Reproducer) -> Reproducer:
        """Return a list with the confirmation that the candidates have had."""
        return replace(reproducer, rereads=self._source.rereads)

    def _fails_by_idling(self) -> bool:
        """Return whether the best list fails without the faults that the steady clients need for that.

        Their operations may renew a lease, for example, and its expiry is then another failure.
        """
        groups = [step.group for step in self._source.injections if is_fault(step.external)]
        # A list that still has a fault has been seen to pass without it.
        is_faultless = self._has_clients and groups and not _count_listed_faults(self._best)
        if not is_faultless or is_listed(self._steady):
            return False
        injections = injections_of(self._steady.moments)
        others = (kept for kept in injections if (kept.external.group or kept.name) not in groups)
        orders = [*exactly(others), Until(After(self._source.end.seconds)), Recover(WATCH_SECONDS)]
        return self._problem.evaluate(CandidateRun(orders, self._settings)).run is None

    def _adopt_best(self) -> bool:
        """Adopt the best list, or else the last one that has all faults at their times."""
        trials = self._trials
        faults = self._source.injections
        unchanged = [steps for steps in trials.accepted if steps.injections == faults]
        for steps in self._choose_by_cause(), *unchanged[-1:]:
            if (run := trials.confirm(steps)) and self._adopt(steps, run):
                return True
        return False

    def _choose_by_cause(self) -> Reproducer:
        """Return the best list, unless it has lost faults by moving them, and now executes other code."""
        best = self._best
        in_place = self._in_place
        most = _count_listed_faults(in_place) if in_place else 0
        if in_place is None or not 0 < _count_listed_faults(best) < most <= MAX_READABLE_FAULTS:
            return best
        before = self._trials.confirm(in_place)
        after = self._trials.confirm(best)
        has_slid = before and after and is_another_cause(self._problem, before, after)
        return in_place if has_slid else best

    def _find_removal(self, steps: Reproducer, group: str) -> Tested | None:
        """Return the run that has shown a group to be needed, if there was one."""
        tested = self._trials.find(self._as_reduced(edits.leave_out(steps, [group])))
        if tested is None or tested.trial.run is not None:
            return None
        return tested if tested.trial.violation or tested.strategy.has_recovered else None

    def _adopt(self, reproducer: Reproducer, run: ShorterRun) -> bool:
        problem = self._problem
        known = self._problem.known
        if problem.is_other_bug(run):
            return False
        positions = self._trials.recall(reproducer).strategy.steps_taken.positions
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
        if self._has_clients:
            known.operations = replace(
                self._result, is_minimal=is_minimal, is_independent=is_independent
            )
        known.removals = [*removals.values()]
        known.certificate = tuple(whys)
        problem.better(run)
        return True
