"""Have `shrink.py` reduce one list of faults, operations and waits, and check the result.

Only a result that has passed the full check becomes the best run. It must be the same failure, and all of
it: neither the idling of the clients nor the writes of the confirmation may have caused it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from math import inf

from demi.core.clusters.client_lines import SECOND, is_read_only, server_of
from demi.core.clusters.evidence import MISSING, REVIVED
from demi.core.clusters.operations import list_scalars
from demi.core.clusters.triggers import After
from demi.core.events import BURST, QUIET
from demi.history.clusters.operations_result import OperationsResult, may_depend_on_results
from demi.history.clusters.steps import OperationStep, Step, StepList, measure_gap
from demi.minimizer.certificate import RemovalResult, summarize_removal
from demi.minimizer.clusters import edits, fill_edits
from demi.minimizer.clusters.best_run import (
    is_listed,
    is_reordered,
    profile_of,
)
from demi.minimizer.clusters.candidate import (
    WATCH_SECONDS,
    CandidateRun,
    CandidateSettings,
    injections_of,
)
from demi.minimizer.clusters.candidate_runs import CandidateRuns, Tested
from demi.minimizer.clusters.first_guesses import (
    guess_late_kinds,
    list_cited,
    list_guesses,
    repeat_wrong_read,
)
from demi.minimizer.clusters.replacements import has_replacement, list_replacements
from demi.minimizer.clusters.same_cause import MAX_READABLE_FAULTS, is_another_cause
from demi.minimizer.clusters.shrink import PROBES, Edit, Edits, Shrinker, count_groups, roll
from demi.minimizer.clusters.source import RARE_RACE, Source, record_run
from demi.minimizer.model import BudgetSpent, ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.instructions import Instruction, Recover, Until, exactly
from demi.scheduler.clusters.variations import with_plain_crashes
from demi.scheduler.strategies.long_faults import find_long_faults

MAX_WAIT_CUTS = 12
"""The longest wait of a list is shortened at most so often. Each cut takes a fifth off, so twelve of them
leave less than a tenth."""
SHORT_STORY_FAULTS = 6
SHORT_STORY_OPERATIONS = 20
"""A list with no more of both fits on a screen, and is told while the rest of its steps are tried."""
NEAR_MISS_SHARE = 0.25
"""A *near miss* is a list that loses a value on fewer servers than the original run. Shortening one may use
this share of the step limit for finding a failing list. The rest is kept for the longer candidates that
erase the remaining copies, without which the near miss is of no use."""
SLOW_STEPS = 10_000
"""Candidates take about five seconds for so many steps. Once they have, the first short list is printed even
if the original run has only a few faults."""
VAIN_CHAIN_STEPS = 3 * SLOW_STEPS
"""If no window of a chain has failed after so many steps, the run is cut behind its damage meanwhile. That
costs a run with the full wait, which most chains never need."""
LATER_MOVE_SHARES = 0.05, 0.2, 0.5
"""When one server first lacks a value, others may still have it, and only later faults erase their copies.
So `_keep_beginning` also keeps these shares of the later injections, in turn, until the run fails. The
numbers are guesses."""
QUICK_GROUPS = 4
"""With no more steps, the final story follows so soon that a first one would only delay it."""

OTHER_BUG = "with fewer, the run showed another bug that has this symptom"
IDLING = "idle clients alone cause this symptom, as when they renew no lease"


def _count_listed_faults(steps: StepList) -> int:
    return len(edits.list_faults(steps))


def _group_by_round(step: OperationStep) -> OperationStep:
    return replace(step, group=f"round {step.round}")


def _with_fewer_clients(steps: StepList) -> StepList:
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


class Reducer:
    """Reduces the best run of a problem, which `source` has as a list."""

    def __init__(self, problem: Problem, settings: CandidateSettings, source: Source) -> None:
        clients = None if source.steps.has_steady_clients else profile_of(problem).steady_clients
        self._problem = problem
        self._settings = settings
        self._trace = source.trace
        self._steady = problem.best
        self._has_clients = clients is not None
        self._can_fill = clients is not None and clients.can_fill
        self._servers = clients.endpoints if clients else ()
        self._was_reordered = is_reordered(problem)
        self._keeps_rounds = clients is not None and clients.has_dependent_operations
        self._source = source.steps
        if self._keeps_rounds:
            self._source = self._source.changing(OperationStep, _group_by_round)
        self._cited = list_cited(source.trace, problem.best.violation, self._source)
        self._result = OperationsResult(
            len(self._source.operations),
            keeps_rounds=self._keeps_rounds,
            is_from_burst=any(want.label == BURST for want in problem.best.plan),
        )
        if is_listed(problem.best) and problem.earlier_operations is not None:
            self._result = replace(problem.earlier_operations, is_minimal=False)
        self._candidates = CandidateRuns(problem, settings, source)
        self._refuted: list[StepList] = []
        """The failing lists of earlier rounds, from the longest to the shortest. A round is repeated under
        stricter rules if its result does not pass the full check, and these lists are its first guesses."""
        self._unmoved: StepList | None = None
        """The smallest failing list of the first round whose steps have kept their times."""
        self._damaging_count = 0
        """After so many injections of a chain, some server is known to lack the value at issue."""
        self._unlisted = problem.best
        """The original run, or its beginning once `_keep_beginning` has cut it. If the best run is another
        one, some list has passed the full check."""
        self._has_moved_end = False
        self._has_idled = False
        self._has_checked_short = False
        operations = clients.operations if clients else ()
        self._can_only_read = any(is_read_only(name) for name, _ in operations)
        evidence = problem.best.violation.detail.evidence
        self._is_loss = evidence is not None and evidence.symptom in (MISSING, REVIVED)

    @property
    def _best(self) -> StepList:
        return self._candidates.accepted[-1]

    def reduce(self) -> str:
        """Make the shortest failing list of steps the best run. Return "", or why no list could be used."""
        problem = self._problem
        candidates = self._candidates
        if was_listed := is_listed(self._steady) and not self._was_reordered:
            problem.known.operations = self._result
        try:
            run = self._find_confirmed()
        except BudgetSpent:
            if candidates.accepted:  # `Problem.evaluate` has kept some time for this.
                with problem.without_budget():
                    self._adopt_if_sound()
            raise
        if run is not None:
            adopted = self._adopt_unless_slid(run)
            # Listed operations belong to the faults between which they came.
            if adopted.has_steady_clients:
                self._replace_faults(adopted)
        has_first_story = problem.best is not self._unlisted
        if run is not None or was_listed or has_first_story:
            return ""
        if candidates.has_met_other_bug:
            return OTHER_BUG
        return IDLING if self._has_idled else RARE_RACE

    def _find_confirmed(self) -> ShorterRun | None:
        """Reduce lists until the best one passes its full check, and return its run."""
        candidates = self._candidates
        while True:
            self._refuted += candidates.accepted
            candidates.accepted.clear()
            shrinker = Shrinker(candidates.try_in_turn)
            with candidates.limiting_steps():
                self._find_first(shrinker)
            if not candidates.accepted:
                return None
            # The first failing list may have taken all steps of its search, and be as long as the run.
            with candidates.limiting_steps():
                self._shrink(shrinker)
            self._unmoved = self._unmoved or shrinker.follow_removals(candidates.accepted[0])
            with self._problem.without_budget():
                if stricter := self._find_stricter_source():
                    self._source = stricter
                    continue
                if self._fails_by_idling():
                    self._has_idled = True
                    return None
                run = candidates.confirm(self._best)
            if run is not None or candidates.hang_seconds == inf:
                return run
            # The damage has healed after the short wait, which therefore proves nothing here.
            self._problem.has_slow_recovery = True
            candidates.wait_in_full()

    def _adopt_if_sound(self) -> bool:
        """Give the best list the full check before the search has ended, and return whether it passes."""
        if self._find_stricter_source() or self._fails_by_idling():
            return False
        if (run := self._candidates.confirm(self._best)) is not None:
            self._adopt(self._best, run)
        return run is not None

    def _tell_if_short(self, steps: StepList) -> None:
        """Have the first short list of a long run told at once, if it passes the full check."""
        tell = self._problem.tell_first_story
        is_slow = self._candidates.steps > SLOW_STEPS
        was_long = is_slow or _count_listed_faults(self._source) > SHORT_STORY_FAULTS
        has_few_faults = _count_listed_faults(steps) <= SHORT_STORY_FAULTS
        is_short = has_few_faults and len(steps.operations) <= SHORT_STORY_OPERATIONS
        if not (was_long and is_short) or self._has_checked_short:
            return
        self._has_checked_short = True
        accepted = self._candidates.accepted
        count = len(accepted)
        if count_groups(steps) > QUICK_GROUPS and self._adopt_if_sound() and tell:
            tell()
        del accepted[count:]

    def _list_edits(self, steps: StepList) -> Edits:
        self._tell_if_short(steps)
        cited = self._list_cited(steps)
        yield from edits.list_all(steps, cited)
        if self._can_fill and not self._keeps_rounds:
            yield from fill_edits.list_loads(steps, cited)
            if _count_listed_faults(steps) > SHORT_STORY_FAULTS:
                yield from fill_edits.list_filled_windows(steps, cited)

    def _find_first(self, shrinker: Shrinker) -> None:
        if self._source.follows_steps and self._has_clients:
            self._find_part_of_chain()
        else:
            shrinker.find_failing(self._source, self._list_guesses())

    def _shrink(self, shrinker: Shrinker) -> None:
        if self._best.overtaking is None:  # A random order of messages makes no short story.
            self._tell_if_short(self._best)
        self._simplify_order()
        count = 0
        while count < len(self._candidates.accepted):
            shrinker.shrink(self._best, self._list_edits)
            count = len(self._candidates.accepted)
            self._tidy()

    def _find_part_of_chain(self) -> None:
        """Find a window of a chain that fails.

        A window often loses a value on fewer servers than the whole chain, which is another failure. Such a
        near miss is made short first, since that is cheaper, and then gets the faults that it lacks.
        """
        candidates = self._candidates
        find = Shrinker(self._try_windows).find_failing
        guesses = [*self._list_guesses()]
        while not candidates.accepted and (near := find(self._source, guesses)):
            with candidates.limiting_steps(NEAR_MISS_SHARE):
                while not candidates.accepted and _count_listed_faults(near) >= SHORT_STORY_FAULTS:
                    shorter = edits.list_all(near, self._list_cited(near))
                    if not (smaller := find(near, shorter, may_roll=False)):
                        break
                    near = smaller
            longer = fill_edits.erase_copies(
                self._source, near, candidates.is_near_miss, can_fill=self._can_fill
            )
            while not candidates.accepted and (steps := next(longer, None)):
                candidates.fails(steps)

    def _try_windows(self, windows: Sequence[StepList]) -> int | None:
        if self._damaging_count and self._candidates.steps > VAIN_CHAIN_STEPS:
            self._keep_beginning(self._damaging_count)
            self._damaging_count = 0
        return self._candidates.try_in_turn(windows, is_lenient=True)

    def _keep_beginning(self, least: int) -> None:
        """Make a beginning of the chain the best run, which has at least so many injections.

        It repeats the original exactly, and so needs none of the luck with elections that a window does.
        """
        problem = self._problem
        if problem.best is not self._steady:  # A shorter run has been adopted already.
            return
        later_count = len(injections_of(self._steady.moments)) - least
        for share in LATER_MOVE_SHARES:
            count = least + int(share * later_count)
            orders = [*self._repeat_beginning(count), Recover(WATCH_SECONDS)]
            if problem.attempt(CandidateRun(orders, self._settings)).run is not None:
                self._unlisted = problem.best
                return

    def _repeat_beginning(self, count: int) -> list[Instruction]:
        injections = injections_of(self._steady.moments)
        return [*exactly(injections[:count]), Until(injections[count].moment)]

    def _list_guesses(self) -> Edits:
        source = self._source
        for number, steps in enumerate(self._refuted):
            yield Edit(("refuted", number), self._with_present_rules(steps))
        if source.has_steady_clients or (is_listed(self._steady) and not self._was_reordered):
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
            yield from edits.list_windows(source, cited, may_end_early=not reads, has_failed=False)
            if self._can_fill and not self._keeps_rounds:
                yield from fill_edits.list_filled_windows(source, cited, has_failed=False)

    def _is_lost_before(self, reads: StepList, move: Step) -> bool:
        """Read before a move of the failing run itself, since a list would meet other elections."""
        count = bisect_left(self._steady.chosen or (), move.position - 1)
        if is_lost := self._candidates.shows_loss(self._repeat_beginning(count), reads):
            self._damaging_count = count
        return is_lost

    def _list_cited(self, steps: StepList) -> set[str]:
        """Return the groups of the operations at issue. A smaller run may have lost another value."""
        tested = self._candidates.find(steps)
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
        candidates = self._candidates
        # A step that no longer comes would leave its whole patience in the story, as a wait.
        if groups := candidates.recall(self._best).strategy.steps_taken.vain_waits:
            candidates.fails(
                *(roll(self._best.without(groups), number) for number in range(PROBES))
            )
        self._end_with_damage()
        self._simplify_order()
        spelled = fill_edits.spell_out_fills(self._best, self._source)
        if not self._keeps_rounds and spelled != self._best:
            candidates.fails(spelled)
        # An owner of a lock, for example, cannot stand in for another.
        if not self._keeps_rounds and (fewer := _with_fewer_clients(self._best)) != self._best:
            candidates.fails(fewer)
        if (crashes := with_plain_crashes(self._best)) != self._best:
            candidates.fails(crashes)

    def _end_with_damage(self) -> None:
        """If the confirmation has found the cluster healthy at first, try once to make that time a wait."""
        best = self._best
        run = self._candidates.recall(best).trial.run
        assert run is not None
        if best.has_confirmation and not self._has_moved_end:
            late = run.course.last_healthy - injections_of(run.moments)[-1].seconds
            if late > edits.SHORT_WAIT_SECONDS:
                self._has_moved_end = True
                self._candidates.fails(best.shifted(best.end.position, late))

    def _simplify_order(self) -> None:
        """Let only those messages be late that have to be, in the place of a random order of all."""
        candidates = self._candidates
        if not self._has_clients:  # The client is given the orders that delay messages.
            return
        if (best := self._best).overtaking is not None:
            run = candidates.recall(best).trial.run
            assert run is not None
            trace = record_run(self._problem, run)
            guesses = guess_late_kinds(trace, self._source.start.position, len(trace))
            candidates.fails(
                *(replace(best, overtaking=None, late=kinds) for kinds in [(), *guesses])
            )
        for kind in self._best.late:
            others = tuple(other for other in self._best.late if other != kind)
            candidates.fails(replace(self._best, late=others))
        positions = [step.position for step in self._best.injections if step.backlog]
        if positions and not candidates.fails(self._best.with_backlog_by_age(positions)):
            for position in positions if len(self._best.injections) <= edits.MAX_PARTS else ():
                candidates.fails(self._best.with_backlog_by_age([position]))

    # ---- the result

    def _find_stricter_source(self) -> StepList | None:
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
        accepted = self._candidates.accepted
        count = len(accepted)
        if not _count_listed_faults(best):
            # Idling is a cause of its own if it fails sooner than the reading clients do.
            self._shorten_longest_wait()
        elif self._fails_without_faults():
            return True  # A failure with reads would not show that both have one cause.
        reading = replace(self._best, keeps_reading=True)
        # The reads shift the random timeouts, so one passing run may be chance.
        fails_with_reads = self._candidates.fails(
            *(roll(reading, number) for number in range(PROBES))
        )
        del accepted[count:]
        return not fails_with_reads

    def _shorten_longest_wait(self) -> None:
        for _ in range(MAX_WAIT_CUTS):
            best = self._best
            gaps = pairwise((best.start, *best.steps, best.end))
            seconds, position = max((measure_gap(*pair), pair[1].position) for pair in gaps)
            shorter = best.shifted(position, -min(edits.WAIT_CUT_SHARES) * seconds)
            if not (best.has_long_wait and self._candidates.fails(shorter)):
                return

    def _needs_confirming_writes(self) -> bool:
        """Confirm a loss with reads first. If they show it, that run becomes the best."""
        best = self._best
        if best.rereads or not (self._is_loss and best.has_confirmation):
            return False
        rereading = replace(best, rereads=True)
        if self._candidates.confirm(rereading) is not None:
            self._candidates.accepted.append(rereading)
            return False
        # Writes may spread a loss that reads have shown on one server, but then have not caused it.
        is_unread = not self._candidates.has_other_loss(rereading)
        return is_unread and self._candidates.confirm(best) is not None

    def _fails_without_faults(self) -> bool:
        groups = edits.list_faults(self._source)
        if has_failed := self._candidates.fails(self._as_reduced(self._best.without(groups))):
            self._candidates.accepted.pop()
        return has_failed

    def _with_present_rules(self, steps: StepList) -> StepList:
        source = self._source
        return replace(steps, keeps_reading=source.keeps_reading, rereads=source.rereads)

    def _as_reduced(self, reproducer: StepList) -> StepList:
        """Return a list with the confirmation that the candidates have had."""
        return replace(reproducer, rereads=self._source.rereads)

    def _fails_by_idling(self) -> bool:
        """Return whether the best list fails without the faults that the steady clients need for that.

        Their operations may renew a lease, for example, and its expiry is then another failure.
        """
        groups = edits.list_faults(self._source)
        # A list that still has a fault has been seen to pass without it.
        is_faultless = self._has_clients and groups and not _count_listed_faults(self._best)
        if not is_faultless or is_listed(self._steady):
            return False
        injections = injections_of(self._steady.moments)
        others = (kept for kept in injections if (kept.external.group or kept.name) not in groups)
        orders = [*exactly(others), Until(After(self._source.end.seconds)), Recover(WATCH_SECONDS)]
        return self._problem.evaluate(CandidateRun(orders, self._settings)).run is None

    def _adopt_unless_slid(self, run: ShorterRun) -> StepList:
        """Adopt and return the best list, unless it has lost faults by moving them and runs other code.

        Its rival is the smallest failing list whose steps have kept their times. Finding that takes
        further runs. If those are stopped, the best list stays the result.
        """
        candidates = self._candidates
        best = self._best
        self._adopt(best, run)
        least = _count_listed_faults(best)
        kept = {step.group for step in best.steps}
        assert self._unmoved is not None
        rival = self._with_present_rules(self._unmoved)
        has_gained = least < min(_count_listed_faults(rival), MAX_READABLE_FAULTS)
        # Each move of a chain depends on those before it, so one can seldom be removed in place.
        # A failure that needs no fault hides all others anyway.
        if self._source.follows_steps or not (least and has_gained):
            return best

        def list_fewer_faults(steps: StepList) -> Edits:
            if len(faults := edits.list_faults(steps)) > least:
                others = [group for group in faults if group not in kept]
                yield Edit(("others", *others), edits.leave_out(steps, others), doubt=-1)
                yield from edits.list_removals(steps, "faults", faults, kept)

        def list_fewer_steps(steps: StepList) -> Edits:
            if _count_listed_faults(steps) > least:
                yield from edits.list_in_place(steps, self._list_cited(steps))

        # The rival's needless steps may run other code too, but only then is it worth taking them away.
        for list_edits in list_fewer_faults, list_fewer_steps:
            candidates.accepted.append(rival)
            with candidates.limiting_steps():
                Shrinker(candidates.try_in_turn).shrink(rival, list_edits, may_roll=False)
            rival = self._best
            is_readable = least < _count_listed_faults(rival) <= MAX_READABLE_FAULTS
            larger = candidates.confirm(rival) if is_readable else None
            if larger is None or not self._is_another_cause(larger, run):
                return best
        assert larger is not None
        self._adopt(rival, larger)
        return rival

    def _replace_faults(self, adopted: StepList) -> None:
        """Go on with long faults in the place of the run's own, unless those are few and run other code."""
        problem = self._problem
        candidates = self._candidates
        declared = find_long_faults(profile_of(problem).choices, problem.subject.world.names)

        def list_edits(steps: StepList) -> Edits:
            yield from list_replacements(steps, declared, self._settings.least_fault_seconds)
            if steps is not adopted:
                yield from edits.list_all(steps, ())

        candidates.accepted.append(adopted)
        with candidates.limiting_steps():
            Shrinker(candidates.try_in_turn).shrink(adopted, list_edits)
        if self._best is adopted or (run := candidates.confirm(self._best)) is None:
            return
        is_readable = _count_listed_faults(adopted) <= MAX_READABLE_FAULTS
        if not (is_readable and self._is_another_cause(problem.best, run)):
            self._adopt(self._best, run)

    def _is_another_cause(self, larger: ShorterRun, smaller: ShorterRun) -> bool:
        return is_another_cause(self._problem.subject, self._problem.seed, larger, smaller)

    def _find_removal(self, steps: StepList, group: str) -> Tested | None:
        """Return the run that has shown a group to be needed, if there was one."""
        tested = self._candidates.find(self._as_reduced(edits.leave_out(steps, [group])))
        if tested is None or tested.trial.run is not None:
            return None
        return tested if tested.trial.violation or tested.strategy.has_recovered else None

    def _adopt(self, reproducer: StepList, run: ShorterRun) -> None:
        known = self._problem.known
        is_first = self._problem.best is self._steady
        if reproducer.has_steady_clients and is_first and run.size >= self._steady.size:
            return  # The run that it was read from needs no further recording.
        positions = self._candidates.recall(reproducer).strategy.steps_taken.positions
        whys: list[RemovalResult | None] = [None] * len(run.plan)
        removals: dict[str, CandidateRun] = {}
        is_minimal = True
        # A run without listed operations gets its certificate from the pipeline.
        for index, position in positions.items() if self._has_clients else ():
            step = reproducer.steps[index]
            tested = self._find_removal(reproducer, step.group)
            if isinstance(step, OperationStep):
                is_minimal &= tested is not None
            elif tested is not None and run.plan[position].external is not None:
                whys[position] = summarize_removal(tested.trial, (), False, {}, {})
                removals[step.group] = tested.strategy
        performed = (reproducer.steps[index] for index in positions)
        known.rounds = [step.round for step in performed if isinstance(step, OperationStep)]
        is_independent = self._result.is_independent or (
            self._keeps_rounds and not may_depend_on_results(reproducer.operations)
        )
        if self._has_clients:
            known.operations = replace(
                self._result, is_minimal=is_minimal, is_independent=is_independent
            )
        known.removals = [*removals.values()]
        known.is_replaced |= has_replacement(reproducer)
        self._problem.better(run)
        known.certificate = tuple(whys) if self._has_clients else ()
