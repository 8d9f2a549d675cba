"""Show the progress and the result of `demi explore` on the fault points of a replicated target."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from demi.console.activity import control_lines, describe_omissions, inconclusive_data
from demi.console.messages import command, command_lines, summary
from demi.console.writer import Line, Message
from demi.core.exercise import Exercise
from demi.core.formatting import count, plural
from demi.core.invariant import Verdict
from demi.core.phase import current_phase
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.point_exploration import PointExploration, list_some
from demi.engine.events import MinimizedViolation
from demi.engine.verdict import Decision, HuntVerdict, completed_runs, decide
from demi.fuzzer.clusters.points.causes import Cause
from demi.fuzzer.clusters.points.trial import MISSED


def describe_progress(exploration: PointExploration) -> str:
    variant = exploration.current
    if variant.search.survey is None:
        return ": ".join(
            filter(None, [f"surveying the fault points {variant}".strip(), current_phase()])
        )
    trials = (
        f"{count(exploration.count_results())} of {plural(exploration.count_trials(), 'trial')}"
    )
    return f"{trials}  {plural(len(exploration.findings), 'finding')}"


def describe_cause(cause: Cause) -> str:
    return cause.violation.fingerprint + (f": {cause.task.trial}" if cause.needs_point else "")


def is_accepted(cause: Cause, finding: MinimizedViolation) -> bool:
    """Return whether a finding is in the baseline, or is marked as known.

    A failure without a point is filed by its symptom alone, which is too little to pass over it.
    """
    is_marked = finding.match is not None and finding.match.finding.known
    return finding.is_known or (is_marked and cause.needs_point)


def brief_message(cause: Cause, finding: MinimizedViolation) -> Message:
    """Return the one line of a finding that is not the worst. It has no data."""
    trial = cause.task.trial
    violation = finding.violation
    name = f"finding {finding.match.finding.id}" if finding.match else str(finding.path)
    where = f" if {trial.point.describe(trial.node)}" if trial and cause.needs_point else ""
    label = (
        "known"
        if is_accepted(cause, finding)
        else "VIOLATED"
        if violation.severity.fails()
        else "POSSIBLE"
    )
    return Message(
        "point", {}, (Line(label, f"{name}: {violation.invariant}{where}", "warn", wrap=False),)
    )


def cause_message(cause: Cause, commands: Sequence[str]) -> Message:
    """Say what the further runs of a finding have shown."""
    result = cause.result
    trial = cause.task.trial
    lines = [Line("control", cause.describe_controls())]
    if second_start := cause.describe_second_start():
        lines.append(Line("restart", second_start))
    others = [*dict.fromkeys(map(str, cause.trials))][1:] if cause.needs_point else []
    if others:
        lines.append(Line("also if", list_some(others)))
    data = {
        "fingerprint": cause.violation.fingerprint,
        "point": trial.point.at(trial.node).args if trial and cause.needs_point else None,
        "controls_pass": cause.needs_point and not result.control_flaw,
        "second_start_helps": result.second_start_helps,
        "trials": len(cause.trials),
        "also": others,
    }
    return Message("point", data, (*lines, *command_lines(commands)))


@dataclass(frozen=True, slots=True)
class PointSummary:
    """Everything that the last message depends on. `target` has the arguments that select the target."""

    exploration: PointExploration
    name: str
    target: Sequence[str]
    failures: Sequence[Cause]
    rest: Path | None
    seconds: float
    require_complete: bool
    record: Exercise

    @property
    def decision(self) -> Decision:
        lacks = self.require_complete and not self.exploration.is_complete
        evidence = completed_runs(
            self.exploration.count_judged(), {"some points": "not tried"} if lacks else {}
        )
        if gap := self.record.inconclusive:
            evidence.unchecked["the target"] = gap.why
        is_interrupted = self.exploration.end is SearchEnd.INTERRUPTED and not self.failures
        return decide(self.failures, evidence, is_interrupted=is_interrupted)

    def message(self) -> Message:
        exploration = self.exploration
        flaws = exploration.count_flaws()
        judged = exploration.count_judged()
        trials = exploration.count_trials()
        unseen = [*describe_omissions(self.record), *exploration.list_blind_spots()]
        points = sum(search.count_points() for search in exploration.searches)
        tried = sum(search.count_tried_points() for search in exploration.searches)
        phases = [
            *dict.fromkeys(phase for survey in exploration.surveys for phase in survey.phases)
        ]
        varied = [one for one in exploration.variants if one.settings and one.search.survey]
        amount = f"{count(tried)} of {plural(points, 'fault point')}"
        amount += f", in {count(judged)} of {plural(trials, 'trial')}"
        lines = [Line("tried", amount), Line("during", ", ".join(phases))] if trials else []
        if varied:
            lines.append(Line("with", "; ".join(map(str, varied))))
        lines += (
            Line(
                "missed" if flaw == MISSED else "unjudged", f"{plural(n, 'trial')}: {flaw}", "warn"
            )
            for flaw, n in flaws.most_common()
        )
        lines += control_lines(self.record)
        lines += (Line("not seen", text) for text in unseen)
        nothing = "" if judged else exploration.explain_nothing()
        if nothing:
            lines.append(Line("nothing", f"was tried: {nothing}", "bad"))
        if gap := self.record.inconclusive:
            lines += Line("result", f"inconclusive: {gap.why}.", "bad"), Line("remedy", gap.remedy)
        elif judged and not self.failures:
            found = "only known violations" if exploration.findings else "no violation"
            lines.append(Line("result", f"{found} in these trials. This is not a proof."))
        commands = [] if self.failures else [command("fuzz", *self.target)]
        if self.rest is not None:
            lines.append(Line("rest", f"the unexplored part is saved in {self.rest}"))
            resumes = any(argument.startswith("--resume") for argument in sys.argv[1:])
            commands.insert(
                0, command(*sys.argv[1:], *(() if resumes else ("--resume", self.rest)))
            )
        verdict = self.decision.verdict
        return summary(
            (Verdict.NOT_FOUND if verdict is HuntVerdict.NOT_FOUND else verdict).value,
            self.decision.exit_code,
            lines,
            commands,
            target=self.name,
            algorithm="points",
            complete=self.exploration.is_complete,
            executions=judged,
            trials=trials,
            lease_seconds=self.record.lease_seconds,
            varied=[one.settings for one in varied],
            points=points,
            points_tried=tried,
            phases=phases,
            unjudged=dict(flaws),
            notes=unseen,
            why=nothing,
            rest=str(self.rest or ""),
            seconds=round(self.seconds, 3),
            # An exploration of orders has these keys, too.
            limit="" if exploration.is_finished else self.exploration.end.value,
            **dict.fromkeys(("blocked", "cut", "classes", "depth", "states", "transitions"), 0),
            model="",
            bounds="",
            sound=False,
            input_sets=[],
            inconclusive=inconclusive_data(self.record.inconclusive),
        )
