"""Find by experiment which steps of a minimized run decide its failure.

For each node and each gap between two faults, bisection finds the node's *last needed step*: if the node is
frozen from just before it until the gap ends, the run passes, and if from just after it, the run still
fails. Two controls guard against chance. The unchanged script must fail, and so must the placebo, which
freezes the node at the same step for only a moment.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from typing import NamedTuple

from demi.core.events import FIRST_EXTERNAL, REST, External, Kind
from demi.core.invariant import HANG
from demi.core.locations import WORKLOAD_CLIENT
from demi.interpose.network.faults import PAUSE, RESUME
from demi.minimizer.episodes.facts import Facts
from demi.minimizer.episodes.groups import groups_of
from demi.minimizer.episodes.rebuild import GAP_SECONDS, PROBES, profile_of, setting_of
from demi.minimizer.episodes.script import (
    CALM_SECONDS,
    Branch,
    Cast,
    Directed,
    Do,
    Order,
    Recover,
    Taken,
    Until,
    exactly,
    seconds_of,
)
from demi.minimizer.problem import Problem
from demi.scheduler.strategies.deviate import Chosen
from demi.trace.sequence import Evidence

VARIANTS = 3
"""The faults are repeated at so many other moments, to refute lines that the run has by chance."""
LEAST_GAP_SECONDS = 0.25
PLACEBO_SECONDS = 0.02
HEALTHY_SECONDS = 8.0
"""For so long a cluster without faults shows what it logs as a matter of routine."""
LEAST_WAIT_SHARE = 0.25
"""While it bisects, a hang counts after this share of its limit, or twice the longest recovery so far."""
MAX_STEPS = 80_000
"""No further bisection begins once the experiments have taken so many steps of their own."""


@dataclass(slots=True)
class Findings:
    """What the experiments have shown so far. Steps are positions in the best run."""

    log: Sequence[Taken] = ()
    facts: Facts | None = None
    evidence: dict[int, Evidence] = field(default_factory=dict)
    idle: set[int] = field(default_factory=set)
    """The steps without which the run has still failed."""
    untested: str = "the minimizer was stopped before it had tested all steps"


class _Gap(NamedTuple):
    """The time between two inputs or faults, or that after the last."""

    start: float
    end: float
    is_final: bool = False
    """The violation comes in it, so a node that is frozen stays so."""
    is_placebo: bool = False


class StepTester:
    """Makes the experiments on the best run, and adds their results to `findings` one by one."""

    def __init__(self, problem: Problem, findings: Findings) -> None:
        self._problem, self._findings, self._setting = problem, findings, setting_of(problem)
        self._acts: Sequence[Chosen] = problem.best.moments
        self._violation = problem.best.violation
        self._is_hang = self._violation.detail.key.endswith(HANG)
        self._longest_recovery = 0.0
        self._steps = 0

    def test(self) -> None:
        """Make all experiments. Raises BudgetSpent."""
        findings = self._findings
        control = Directed([*exactly(self._acts), Until((inf, 0))], self._setting)
        violation = self._problem.experiment(control)
        is_same = violation is not None and violation.fingerprint == self._violation.fingerprint
        if not is_same or len(control.log) != len(self._problem.best.plan):
            findings.untested = (
                "no step was tested, since the same faults did not fail in the same way"
            )
            return
        self._log = findings.log = control.log
        self._episodes, self._calm = control.course.episodes, control.course.calm_seconds
        names = self._problem.subject.world.names
        self._facts = findings.facts = Facts(names, control.log, self._violation.detail.text)
        if not self._episodes:
            findings.untested = "no step was tested, since the run needs no input or fault"
            return
        self._learn_routine()
        self._leave_out_acts()
        self._vary_moments()
        skipped = 0
        # What demi's own client does is no part of a mechanism, and its log already cites the values.
        has_own_client = profile_of(self._problem).steady_clients is not None
        nodes = [
            at for at, name in enumerate(names) if not (has_own_client and name == WORKLOAD_CLIENT)
        ]
        for gap in reversed(self._find_gaps()):
            for node in nodes:
                steps = self._find_steps(node, gap)
                if steps and self._steps > MAX_STEPS:
                    skipped += len(steps)
                elif steps:
                    self._find_last_needed(steps, gap)
        findings.untested = (
            f"{skipped} early steps were not tested, to save time" if skipped else ""
        )

    def _run(self, script: Sequence[Order], shared: int, is_patient: bool = False) -> bool | None:
        """Return whether a script fails like the best run, or None if it neither does nor passes.

        `shared` is the number of steps that it has in common with that run.
        """
        enough = max(LEAST_WAIT_SHARE, 2 * self._longest_recovery)
        is_hasty = self._is_hang and not is_patient
        run = Directed(script, self._setting, enough if is_hasty else inf)
        violation = self._problem.experiment(run) or run.hang
        self._steps += len(run.log) - shared
        if violation is None and run.has_recovered:
            self._longest_recovery = max(self._longest_recovery, run.longest_stall)
            self._facts.note_passing(run.log)
            return False
        if violation is None or violation.fingerprint != self._violation.fingerprint:
            return None
        self._facts.note_failing(run.log, violation.detail.text)
        return True

    # ---- the faults

    def _before_faults(self) -> tuple[list[Order], int]:
        """Return the script up to the first episode, and its number of steps."""
        start = self._episodes[0].acts[0].moment
        script = [*exactly(act for act in self._acts if act.moment < start), Until(start), Branch()]
        return script, sum(step.moment < start for step in self._log)

    def _learn_routine(self) -> None:
        script, shared = self._before_faults()
        run = Directed([*script, Branch(is_last=True), Recover(HEALTHY_SECONDS)], self._setting)
        self._problem.experiment(run)
        self._facts.note_healthy(run.log[shared:])

    def _leave_out_acts(self) -> None:
        """Mark the inputs and faults without which the run does not fail."""
        places = {
            act.name: at
            for act, at in zip(self._acts, self._problem.best.chosen or (), strict=True)
        }
        drawn = [act for episode in self._episodes for act in episode.acts]
        end = Until((self._episodes[-1].end, 0))
        for group in groups_of(drawn):
            gone = {act.name for act in group}
            before = [act for act in self._acts if act.moment < group[0].moment]
            after = [act for act in self._acts[len(before) :] if act.name not in gone]
            script = [*exactly(before), Until(group[0].moment), Branch(), Branch(is_last=True)]
            script += *exactly(after), end, Recover(self._calm)
            if not self._run(script, places[group[0].name], is_patient=True):
                self._findings.evidence.update({places[name]: "needed" for name in gone})

    def _vary_moments(self) -> None:
        start, shared = self._before_faults()
        if any(
            act.name in self._setting.fixed and act.moment[0] >= self._episodes[0].start
            for act in self._acts
        ):
            return  # The final reads cannot be moved with the faults.
        for roll in range(1, VARIANTS + 1):
            script = [*start, Branch(is_last=True)]
            for episode in self._episodes:
                gap = self._calm if episode is self._episodes[-1] else GAP_SECONDS
                script += Cast(episode, roll), *exactly(episode.acts), Recover(gap)
            self._run(script, shared)

    # ---- the steps between them

    def _find_gaps(self) -> list[_Gap]:
        end = self._log[-1].moment[0]
        times = sorted(
            {
                min(act.moment[0] + later, end)
                for act in self._acts
                if act.external and act.external.label != REST
                if act.moment[0] >= self._episodes[0].start
                for later in (0.0, seconds_of(act.external))
            }
        )
        gaps = [_Gap(*pair) for pair in pairwise(times) if pair[1] - pair[0] > LEAST_GAP_SECONDS]
        if self._is_hang:  # A hang is judged only while no node is frozen.
            return [*gaps, _Gap(times[-1], times[-1] + CALM_SECONDS)]
        return [*gaps, _Gap(times[-1], times[-1] + self._calm, is_final=True)]

    def _find_steps(self, node: int, gap: _Gap) -> list[int]:
        """Return the deliveries and timers of a node in a gap, without the step of the violation."""
        first = next(at for at, step in enumerate(self._log) if step.episode)
        return [
            at
            for at, (step, following) in enumerate(pairwise(self._log))
            if step.event[1] == node and step.event[0] < FIRST_EXTERNAL and at > first
            if gap.start <= step.moment[0] and following.moment[0] < gap.end
        ]

    def _find_last_needed(self, steps: Sequence[int], gap: _Gap) -> None:
        findings = self._findings
        verdict = self._freeze(steps[0], gap)
        if verdict:
            findings.idle.update(steps)
            return
        passes, fails = 0, len(steps)
        while fails - passes > 1:
            # Steps with a fact are the likely answers, so they are tried first.
            notable = {sighting.position for sighting in self._facts.find_unrefuted()}
            between = range(passes + 1, fails)
            likely = [n for n in between if steps[n] in notable or steps[n - 1] in notable]
            middle = (likely or between)[len(likely or between) // 2]
            if result := self._freeze(steps[middle], gap):
                fails = middle
            else:
                passes, verdict = middle, result
        has_shortened_wait = self._is_hang and fails < len(steps)
        if has_shortened_wait and not self._freeze(steps[fails], gap, is_patient=True):
            return
        findings.idle.update(steps[fails:])
        if verdict is False:  # Otherwise the freeze has only led to another failure.
            step = steps[passes]
            placebo = _Gap(gap.start, self._log[step].moment[0] + PLACEBO_SECONDS, is_placebo=True)
            findings.evidence[step] = "deciding" if self._freeze(step, placebo) else "delicate"

    def _freeze(self, position: int, gap: _Gap, is_patient: bool = False) -> bool | None:
        """Return what `_run` does if a node is frozen from just before its step until a gap ends."""
        step, last = self._log[position], self._episodes[-1]
        node = (self._problem.subject.world.names[step.event[1]],)
        before = [act for act in self._acts if act.moment < step.moment]
        after = self._acts[len(before) :]
        script = [*exactly(before), Branch(), Until(step.moment), Branch(is_last=True)]
        script += Do(External(Kind.INJECT, node, PAUSE)), Until((gap.end, 0), gap.is_placebo)
        if gap.is_final:
            return self._run(script, position)
        script.append(Do(External(Kind.INJECT, node, RESUME)))
        verdict = self._run([*script, *exactly(after), Recover(self._calm)], position, is_patient)
        if verdict or last.start <= gap.end or after[-1].name in self._setting.fixed:
            return verdict
        # The freeze may only have changed who leads when the last episode begins.
        script += *exactly(after[: -len(last.acts)]), Until(last.acts[0].moment)
        for probe in range(PROBES - 1):
            ending = Cast(last, probe), *exactly(last.acts), Recover(self._calm)
            if self._run([*script, *ending], position, is_patient):
                return True
        return verdict
