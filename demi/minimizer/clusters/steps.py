"""Find by experiment which steps of a minimized run decide its failure.

For each node and each gap between two faults, bisection finds the node's *last needed step*: if the node is
frozen from just before it until the gap ends, the run passes, and if from just after it, the run still
fails. Two controls guard against chance. The unchanged script must fail, and so must the placebo, which
freezes the node at the same step for only a moment.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise, takewhile
from math import inf
from typing import NamedTuple

from demi.core.clusters.triggers import After
from demi.core.events import REST, Kind
from demi.core.locations import WORKLOAD_CLIENT, CodePoint, LineQuery, SupportsCodeWatch
from demi.core.world import supports
from demi.faults import kinds
from demi.faults.arguments import duration_of
from demi.faults.clusters.run_recorder import Injection
from demi.faults.recognize import is_repair
from demi.history.clusters.reader import listed_steps_of, read_faults
from demi.history.clusters.steps import Step, StepList
from demi.minimizer.clusters.best_run import (
    is_too_long_to_test,
    make_candidate_settings,
    profile_of,
)
from demi.minimizer.clusters.candidate import (
    WATCH_SECONDS,
    CandidateRun,
    ExecutedStep,
    injections_of,
    repeat_to_end,
    repeat_without,
)
from demi.minimizer.clusters.code_facts import CodeFacts
from demi.minimizer.clusters.experiments import (
    LEAST_WAIT_SHARE,
    Experiment,
    Experimenter,
    ExperimentSeries,
    Verdict,
)
from demi.minimizer.clusters.facts import Facts
from demi.minimizer.clusters.groups import Group, groups_of
from demi.minimizer.clusters.harmless_faults import plan_harmless_faults
from demi.minimizer.clusters.leads import Lead, rank_leads
from demi.minimizer.clusters.observation import WatchedRecording
from demi.minimizer.clusters.shrink import PROBES
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.instructions import (
    Branch,
    FollowSteps,
    Inject,
    Instruction,
    Proceed,
    Recover,
    Until,
    exactly,
)
from demi.scheduler.clusters.observed_run import can_observe, list_followed_values, replay_observed
from demi.scheduler.clusters.variations import choose_offset, with_roles
from demi.trace.clusters.copies import copies_of, needs_lead
from demi.trace.clusters.sequence import Evidence
from demi.trace.model import COPIES, Trace, with_footer_key

VARIANTS = 3
"""The faults are repeated at so many other moments, to refute lines that the run has by chance."""
LEAST_GAP_SECONDS = 0.25
PLACEBO_SECONDS = 0.02
HEALTHY_SECONDS = 8.0
"""For so long a cluster without faults shows what it logs as a matter of routine."""
FIRST_START_SECONDS = 0.5
"""A start goes on after its first wait, in threads and timers. The number is a guess."""
DEFAULT_STEPS = 4000
"""After a search, repeating the faults takes at most so many steps of its own (`causal_sequences.py`)."""
NOT_TESTED = "the other events were not tested, to save time; demi minimize tests them"
SHORT_RUN_STEPS = 500
"""In a run with no more steps after its first fault, the writes of every step are located."""
CHANGED_BY_WATCHING = (
    "no unusual lines are shown, since the run went differently while they were watched"
)
BISECTIONS_AT_ONCE = 3


@dataclass(slots=True)
class StepResults:
    """What the experiments have shown so far. Steps are positions in the best run."""

    log: Sequence[ExecutedStep] = ()
    facts: Facts | None = None
    evidence: dict[int, Evidence] = field(default_factory=dict)
    idle: set[int] = field(default_factory=set)
    """The steps without which the run has still failed."""
    untested: str = "the minimizer was stopped before it had tested all steps"
    code: CodeFacts | None = None
    leads: Sequence[Lead] = ()
    code_limits: Sequence[str] = ()
    verified: Trace | None = None
    """The best run with its source locations, once it has repeated from a cold start."""

    @property
    def deciding(self) -> list[int]:
        """The steps that have been shown to be a node's last needed one."""
        return [at for at, mark in self.evidence.items() if mark == "deciding"]


class _Gap(NamedTuple):
    """The time between two inputs or faults, or that after the last."""

    start: float
    end: float
    is_final: bool = False
    """The violation comes in it, so a node that is frozen stays so."""
    is_placebo: bool = False


class _Prefix(NamedTuple):
    """The script up to the first fault or the list of steps, and the number of steps that it takes."""

    script: list[Instruction]
    steps: int


class _Bisection(NamedTuple):
    """The positions of one node's steps in one gap."""

    steps: list[int]
    gap: _Gap


class StepTester:
    """Makes the experiments on the best run, and adds what they show to `results` one by one."""

    def __init__(self, problem: Problem, results: StepResults, trace: Trace) -> None:
        """`trace` is that of the best run. `results` has the faults that its certificate has tested."""
        self._trace = trace
        self._listed = listed_steps_of(trace)
        self._problem = problem
        self._results = results
        self._settings = make_candidate_settings(problem)
        self._injections = injections_of(problem.best.moments)
        self._violation = problem.best.violation

    def test(self, is_thorough: bool) -> None:
        """Find the leads, and if `is_thorough` also freeze the nodes. Raises BudgetSpent."""
        results = self._results
        subject = self._problem.subject
        if list_followed_values(self._violation) and can_observe(subject):
            results.verified = replay_observed(
                subject, self._trace, lambda _: self._problem.report_progress(), locate=True
            )
        is_answered = results.verified is not None and not needs_lead(results.verified)
        if is_answered and results.evidence and not is_thorough:
            results.untested = NOT_TESTED  # The certificate has tested the faults.
            return
        if is_too_long_to_test(self._problem.best):
            results.untested = "no step was tested, since the run still has too many faults"
            return
        control = CandidateRun(repeat_to_end(self._injections), self._settings)
        violation = self._problem.experiment(control)
        is_same = violation is not None and violation.fingerprint == self._violation.fingerprint
        if not is_same or len(control.log) != len(self._problem.best.plan):
            results.untested = (
                "no step was tested, since the same faults did not fail in the same way"
            )
            return
        self._log = results.log = control.log
        self._summary = control.summarize()
        self._own = self._summary.injections
        self._watch_seconds = self._summary.watch_seconds
        names = self._problem.subject.world.names
        # A fact points to a line of the trace, which may have only a part of the output.
        pairs = zip(control.log, self._trace, strict=True)
        recorded = [step._replace(log=entry.log) for step, entry in pairs]
        self._facts = results.facts = Facts(names, recorded, self._violation.detail)
        if not self._own:
            results.untested = "no step was tested, since the run needs no input or fault"
            self._watch_best_run(LineQuery(frozenset(), with_stacks=True), 0)
            return
        self._compare_with_health()
        steps = inf if is_thorough else DEFAULT_STEPS
        self._experimenter = Experimenter(
            self._problem, self._settings, self._facts, results.code, steps
        )
        try:
            self._test_faults(is_thorough)
            if is_thorough:
                self._rank_leads()
                self._test_steps()
            results.untested = "" if is_thorough else NOT_TESTED
        finally:
            self._rank_leads()

    def _rank_leads(self) -> None:
        results = self._results
        if results.code is not None:
            results.leads = rank_leads(self._trace, results.code, results.deciding)

    def _can_afford(self, position: int, runs: int) -> bool:
        """Return whether the steps that are left suffice for so many failing runs from a position on."""
        end = float(len(self._log))
        if self._experimenter.is_hang:
            healthy_until = max(self._summary.last_healthy, self._summary.faults_end)
            end -= (1 - LEAST_WAIT_SHARE) * sum(
                step.moment.seconds > healthy_until for step in self._log
            )
        return runs * (end - position) < self._experimenter.steps_left

    # ---- the faults

    def _make_prefix(self) -> _Prefix:
        start = self._own[0].moment
        if self._listed is not None:  # The runs for comparison keep their steady clients.
            start = self._log[self._listed.start.position - 1].moment
        script = [
            *exactly(injection for injection in self._injections if injection.moment < start),
            Until(start),
            Branch(),
        ]
        return _Prefix(script, sum(step.moment < start for step in self._log))

    def _compare_with_health(self) -> None:
        """Learn what a healthy cluster logs and runs, and then watch the best run for all other lines."""
        results = self._results
        script, shared = self._make_prefix()
        script += Branch(is_last=True), Recover(HEALTHY_SECONDS)
        healthy = CandidateRun(script, self._settings, query=LineQuery())
        self._problem.experiment(healthy)
        self._facts.note_healthy(healthy.log[shared:])
        harmless = self._watch_harmless_faults()
        first_start = set() if harmless else self._watch_first_start()
        self._watch_best_run(LineQuery(skipped=frozenset(healthy.lines), with_stacks=True), shared)
        if results.code is not None:
            results.code.note_healthy(healthy.waits)
            results.code.note_harmless(first_start, ())
            if harmless is not None:
                results.code.note_harmless(harmless.lines, harmless.waits)

    def _watch_harmless_faults(self) -> CandidateRun | None:
        """Return a run that only restarts or reconnects a server, unless even that fails."""
        cluster = self._settings.cluster
        attempts = [plan_harmless_faults(self._own, cluster)]
        if not attempts[0] or not supports(self._problem.subject.world, SupportsCodeWatch):
            return None
        if profile_of(self._problem).steady_clients is not None:
            gentler = plan_harmless_faults(self._own, cluster, clients_rest=True)
            attempts += [gentler] if gentler != attempts[0] else []
        for orders in attempts:
            script = [*self._make_prefix().script, Branch(is_last=True), *orders]
            run = CandidateRun(script, self._settings, query=LineQuery())
            if self._problem.experiment(run) is None and run.has_recovered:
                return run
        return None

    def _watch_first_start(self) -> set[CodePoint]:
        """Return the lines with which the restarted servers start if they find no data and no peer."""
        world = self._problem.subject.world
        restarts = (step for step in self._log if step.kind == Kind.RESTART)
        restarted = dict.fromkeys(world.names[step.node] for step in restarts)
        if not (restarted and supports(world, SupportsCodeWatch)):
            return set()
        script = self._make_prefix().script
        script += (Inject(kinds.ERASE_DISK.at(node)) for node in restarted)
        script += (
            Inject(kinds.CRASH.at(node))
            for nodes in self._settings.cluster.replicas
            for node in nodes
        )
        script += Branch(is_last=True), *(Inject(kinds.RESTART.at(node)) for node in restarted)
        script.append(Proceed(FIRST_START_SECONDS))
        start = CandidateRun(script, self._settings, query=LineQuery())
        self._problem.experiment(start)
        return start.lines

    def _watch_best_run(self, query: LineQuery, start: int) -> None:
        """Collect the lines from the position `start` on."""
        results = self._results
        is_short = len(self._log) - start <= SHORT_RUN_STEPS
        writing = {at for at, step in enumerate(self._log) if step.log or is_short}
        writing.add(len(self._log) - 1)
        watched = WatchedRecording(self._problem, query, start, writing)
        if (verified := watched.repeat(self._trace)) is None:
            results.code_limits = [CHANGED_BY_WATCHING]
            return
        copies = copies_of(results.verified) if results.verified else []
        results.verified = with_footer_key(verified, COPIES, copies) if copies else verified
        results.code_limits = watched.limits
        # Without a fault, there is no healthy run that would tell which waits are ordinary.
        waits = watched.waits if self._own else ()
        results.code = CodeFacts(query.skipped, watched.found, waits)

    def _test_faults(self, is_thorough: bool) -> None:
        experimenter = self._experimenter
        variants = self._vary_moments()
        if self._results.evidence:
            for run in self._problem.known.removals:
                if run.has_recovered:
                    experimenter.note_passing(run)
        elif self._listed is None:
            experimenter.run_series(map(self._leave_out, groups_of(self._own)))
        if is_thorough:
            experimenter.run_series(variants)
            return
        for number, variant in enumerate(variants):
            # The first repetition refutes most of the lines, so further ones have to be cheap.
            if self._can_afford(self._make_prefix().steps, VARIANTS if number else 1):
                experimenter.run_series([variant])

    def _leave_out(self, group: Group) -> ExperimentSeries[None]:
        """Mark an input, or a fault and its repair, if the run does not fail without it."""
        names = (injection.name for injection in self._injections)
        places = dict(zip(names, self._problem.best.chosen or (), strict=True))
        script = repeat_without(self._injections, group, self._summary)
        script.insert(script.index(Branch()) + 1, Branch(is_last=True))
        if not (yield Experiment(script, places[group[0].name], waits_full_limit=True)):
            self._results.evidence.update({places[injection.name]: "needed" for injection in group})

    def _vary_moments(self) -> list[ExperimentSeries[None]]:
        if any(
            injection.name in self._settings.cluster.fixed
            and injection.seconds >= self._own[0].seconds
            for injection in self._injections
        ):
            return []  # The final reads cannot be moved with the faults.
        return [*map(self._repeat_later, range(1, VARIANTS + 1))]

    def _repeat_later(self, attempt: int) -> ExperimentSeries[None]:
        script, shared = self._make_prefix()
        script.append(Branch(is_last=True))
        steps = self._listed
        ending = Recover(WATCH_SECONDS)
        if steps is None:
            steps = with_roles(self._list_steps_from(self._own[0]), attempt, awaits_recovery=True)
            ending = Recover(self._watch_seconds)
        later = steps.shifted(0, choose_offset(attempt))
        yield Experiment([*script, FollowSteps(later), ending], shared)

    def _list_steps_from(self, first: Injection) -> StepList:
        """Return the steps of the best run from an injection on."""
        start = next(at for at, entry in enumerate(self._trace) if entry.id == first.name)
        if self._listed is None:
            return read_faults(self._trace, start, len(self._trace), inf)
        later = tuple(step for step in self._listed.steps if step.position > start)
        return replace(self._listed, start=Step(first.seconds, start, "", ""), steps=later, draws=0)

    # ---- the steps between them

    def _test_steps(self) -> None:
        searches = self._plan_bisections()
        for first in range(0, len(searches), BISECTIONS_AT_ONCE):
            some = searches[first : first + BISECTIONS_AT_ONCE]
            self._experimenter.run_series(self._bisect(*search) for search in some)

    def _plan_bisections(self) -> list[_Bisection]:
        """Return the steps of each node in each gap, those with the likeliest leads first.

        Without a lead, what follows a repair mostly undoes the fault, so those gaps come last. Among the
        others, late ones are cheaper to test than early ones.
        """
        names = self._problem.subject.world.names
        # What demi's own client does is no part of a mechanism, and its log already cites the values.
        has_own_client = profile_of(self._problem).steady_clients is not None
        nodes = [
            at for at, name in enumerate(names) if not (has_own_client and name == WORKLOAD_CLIENT)
        ]
        gaps = sorted(self._find_gaps(), key=lambda gap: (self._is_recovery(gap), -gap.start))
        searches = [
            _Bisection(steps, gap)
            for gap in gaps
            for at in nodes
            if (steps := self._find_steps(at, gap))
        ]
        likeliest = dict.fromkeys(lead.position for lead in self._results.leads)
        ranks = {position: rank for rank, position in enumerate(likeliest)}
        return sorted(searches, key=lambda search: min(ranks.get(at, inf) for at in search.steps))

    def _is_recovery(self, gap: _Gap) -> bool:
        """Return whether a gap begins with a repair, and does not lead up to the violation."""
        injections = [
            injection.external for injection in self._injections if injection.seconds <= gap.start
        ]
        return bool(injections) and is_repair(injections[-1]) and not gap.is_final

    def _find_gaps(self) -> list[_Gap]:
        end = self._log[-1].moment.seconds
        times = sorted(
            {
                min(injection.seconds + later, end)
                for injection in self._injections
                if injection.external.label != REST
                if injection.seconds >= self._own[0].seconds
                for later in (0.0, duration_of(injection.external) or 0.0)
            }
        )
        gaps = [
            _Gap(start, stop) for start, stop in pairwise(times) if stop - start > LEAST_GAP_SECONDS
        ]
        if self._experimenter.is_hang:  # A hang is judged only while no node is frozen.
            return [*gaps, _Gap(times[-1], times[-1] + WATCH_SECONDS)]
        return [*gaps, _Gap(times[-1], times[-1] + self._watch_seconds, is_final=True)]

    def _find_steps(self, node: int, gap: _Gap) -> list[int]:
        """Return the deliveries and timers of a node in a gap, without the step of the violation."""
        first = next(at for at, step in enumerate(self._log) if step.period)
        return [
            at
            for at, (step, following) in enumerate(pairwise(self._log))
            if step.node == node and not step.is_external and at > first
            if gap.start <= step.moment.seconds and following.moment.seconds < gap.end
        ]

    def _bisect(self, steps: Sequence[int], gap: _Gap) -> ExperimentSeries[None]:
        """Bisect with the first probe alone, and try the others only on the answer."""
        results = self._results
        probes = self._list_probes(gap)
        passed: dict[int, Verdict] = {}
        fails = len(steps)
        failing_probe = probes[0]
        while fails:
            passes = max(passed, default=-1)
            is_answer = passes == fails - 1
            tried = passes if is_answer else self._choose_between(steps, passes, fails)
            for probe in probes[1:] if is_answer else probes[:1]:
                if verdict := (yield self._freeze(steps[tried], gap, probe)):
                    fails = tried
                    failing_probe = probe
                    passed.pop(tried, None)
                    break
                passed.setdefault(tried, verdict)
            if is_answer and tried in passed:
                break
        if self._experimenter.is_hang and 0 < fails < len(steps):
            confirmation = self._freeze(steps[fails], gap, failing_probe)._replace(
                waits_full_limit=True
            )
            if not (yield confirmation):
                return
        results.idle.update(steps[fails:])
        if passed.get(fails - 1) is False:  # Otherwise the freeze has only led to another failure.
            step = steps[fails - 1]
            still_fails = yield from self._try_placebo(step, gap)
            results.evidence[step] = "deciding" if still_fails else "delicate"

    def _choose_between(self, steps: Sequence[int], passes: int, fails: int) -> int:
        """Return the index of the next step to freeze: the best lead and its successor come first."""
        between = range(passes + 1, fails)
        leads = [one.position for one in self._results.leads]
        best = next((steps.index(at) for at in leads if at in steps), None)
        for index in () if best is None else (best, best + 1):
            if index in between:
                return index
        if passes < 0:
            return 0  # This shows whether any step matters.
        notable = {*leads, *(occurrence.position for occurrence in self._facts.find_unrefuted())}
        likely = [n for n in between if steps[n] in notable or steps[n - 1] in notable] or between
        return likely[len(likely) // 2]

    def _try_placebo(self, position: int, gap: _Gap) -> ExperimentSeries[bool]:
        """Return whether the run still fails if a step comes only a moment late."""
        end = self._log[position].moment.seconds + PLACEBO_SECONDS
        placebo = _Gap(gap.start, end, is_placebo=True)
        for probe in self._list_probes(placebo):
            if (yield self._freeze(position, placebo, probe)):
                return True
        return False

    def _list_probes(self, gap: _Gap) -> Sequence[int | None]:
        """Return the attempts with which the last period of faults follows a freeze; None repeats it exactly.

        A freeze before that period may only change who leads when it begins, so it then gets new roles.
        """
        is_earlier = gap.end < self._find_last_period().seconds
        is_movable = is_earlier and self._injections[-1].name not in self._settings.cluster.fixed
        return range(PROBES - 1) if is_movable else [None]

    def _find_last_period(self) -> Injection:
        """Return the last injection that has met a calm cluster."""
        return next(one for one in reversed(self._own) if one.roles is not None)

    def _freeze(self, position: int, gap: _Gap, probe: int | None) -> Experiment:
        """Return the experiment in which a node is frozen from just before its step until a gap ends."""
        step = self._log[position]
        node = self._problem.subject.world.names[step.node]
        before = [injection for injection in self._injections if injection.moment < step.moment]
        after = self._injections[len(before) :]
        script = [*exactly(before), Branch(), Until(step.moment), Branch(is_last=True)]
        during = [
            *takewhile(lambda one: one.external.label == REST and one.seconds < gap.end, after)
        ]
        after = after[len(during) :]
        script += (
            Inject(kinds.PAUSE.at(node)),
            *exactly(during),
            Until(After(gap.end), gap.is_placebo),
        )
        if gap.is_final:
            return Experiment(script, position)
        script.append(Inject(kinds.RESUME.at(node)))
        if probe is None:
            script += exactly(after)
        else:
            first = self._find_last_period()
            script += (
                *exactly(one for one in after if one.moment < first.moment),
                Until(first.moment),
            )
            steps = with_roles(self._list_steps_from(first), probe, awaits_recovery=False)
            script.append(FollowSteps(steps.shifted(0, choose_offset(probe))))
        return Experiment([*script, Recover(self._watch_seconds)], position)
