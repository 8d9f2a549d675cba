"""Show the progress and the result of `demi explore` on the fault points of a replicated target."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from demi.console.activity import control_lines, describe_omissions, inconclusive_data
from demi.console.messages import command, summary
from demi.console.writer import Line, Message
from demi.core.exercise import Exercise
from demi.core.formatting import count, plural
from demi.core.invariant import Verdict
from demi.core.phase import current_phase
from demi.dpor.tally import SearchEnd
from demi.engine.points import PointSearch
from demi.engine.verdict import Decision, HuntVerdict, completed_runs, decide
from demi.fuzzer.points.causes import Cause
from demi.fuzzer.points.trial import MISSED

ITEMS_SHOWN = 3


def describe_progress(search: PointSearch) -> str:
    if search.survey is None:
        return ": ".join(filter(None, ["surveying the calls that change a disk", current_phase()]))
    trials = f"{count(len(search.results))} of {plural(len(search.trials), 'trial')}"
    return f"{trials}  {plural(len(search.causes), 'finding')}"


def _list_some(items: Sequence[str]) -> str:
    more = f"; and {len(items) - ITEMS_SHOWN} more" if len(items) > ITEMS_SHOWN else ""
    return "; ".join(items[:ITEMS_SHOWN]) + more


def cause_message(cause: Cause) -> Message:
    """Say what the further runs of a finding have shown."""
    result, trial = cause.result, cause.task.trial
    lines = [Line("control", cause.describe_controls())]
    if second_start := cause.describe_second_start():
        lines.append(Line("restart", second_start))
    others = [*dict.fromkeys(map(str, cause.trials))][1:] if cause.needs_point else []
    if others:
        lines.append(Line("also if", _list_some(others)))
    data = {
        "fingerprint": cause.violation.fingerprint,
        "point": trial.point.at(trial.node).args if trial and cause.needs_point else None,
        "controls_pass": cause.needs_point and not result.control_flaw,
        "second_start_helps": result.second_start_helps,
        "trials": len(cause.trials),
        "also": others,
    }
    return Message("point", data, tuple(lines))


def explain_nothing(search: PointSearch, servers: Sequence[str]) -> str:
    """Return why no trial was judged."""
    survey = search.survey
    if survey is None:
        return "the survey was not finished; allow more with --max-time"
    if search.trials:
        return "no trial was judged"
    if not any(map(survey.may_kill, servers)):
        return 'every trial kills a server, and the target lacks faults=["crash", ...]'
    if survey.visits:
        return "only servers that may not crash write files"
    if survey.left_out:
        return "the servers fail without any fault"
    return "the servers write no file while they start or work; switch their persistence on"


@dataclass(frozen=True, slots=True)
class PointSummary:
    """Everything that the last message depends on. `target` has the arguments that select the target."""

    search: PointSearch
    name: str
    target: Sequence[str]
    servers: Sequence[str]
    failures: Sequence[Cause]
    rest: Path | None
    seconds: float
    stop: SearchEnd
    require_complete: bool
    record: Exercise

    @property
    def _judged(self) -> int:
        return len(self.search.results) - self.search.count_flaws().total()

    @property
    def _is_complete(self) -> bool:
        survey = self.search.survey
        return bool(survey and not survey.left_out and 0 < self._judged == len(self.search.trials))

    @property
    def decision(self) -> Decision:
        lacks = self.require_complete and not self._is_complete
        evidence = completed_runs(self._judged, {"some points": "not tried"} if lacks else {})
        if gap := self.record.inconclusive:
            evidence.unchecked["the target"] = gap.why
        is_interrupted = self.stop is SearchEnd.INTERRUPTED and not self.failures
        return decide(self.failures, evidence, is_interrupted=is_interrupted)

    def _list_blind_spots(self) -> Iterator[str]:
        if (survey := self.search.survey) is None:
            return
        for phase, reason in survey.left_out.items():
            yield f"{phase}: {reason}"
        if spared := [name for name in self.servers if not survey.may_kill(name)]:
            yield f"{', '.join(spared)}, which the target does not let crash"
        if survey.mapped_files:
            yield f"stores through mmap, which are no calls: {_list_some(sorted(survey.mapped_files))}"
        yield from describe_omissions(self.record)
        if growing := survey.list_growing_files():
            yield (
                f"the cleanup of {_list_some(growing)}, which were created but never removed; lower the"
                " server's thresholds, or let the workload remove data"
            )
        if not survey.is_saturated:
            yield "later work, since new points still appeared when the survey ended"
        yield "code that the workload does not reach, and missing syncs, which demi fuzz finds"

    def message(self) -> Message:
        search, flaws, unseen = self.search, self.search.count_flaws(), [*self._list_blind_spots()]
        points, tried = search.count_points(), search.count_tried_points()
        phases = search.survey.phases if search.survey else []
        amount = (
            f"{count(tried)} of {plural(points, 'fault point')}, in {count(self._judged)} of"
            f" {plural(len(search.trials), 'trial')}"
        )
        lines = [Line("tried", amount), Line("during", ", ".join(phases))] if search.trials else []
        lines += (
            Line(
                "missed" if flaw == MISSED else "unjudged", f"{plural(n, 'trial')}: {flaw}", "warn"
            )
            for flaw, n in flaws.most_common()
        )
        lines += control_lines(self.record)
        lines += (Line("not seen", text) for text in unseen)
        nothing = "" if self._judged else explain_nothing(search, self.servers)
        if nothing:
            lines.append(Line("nothing", f"was tried: {nothing}", "bad"))
        elif gap := self.record.inconclusive:
            lines += Line("result", f"inconclusive: {gap.why}.", "bad"), Line("remedy", gap.remedy)
        elif not self.failures:
            found = "only possible or known violations" if search.causes else "no violation"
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
            complete=self._is_complete,
            executions=self._judged,
            trials=len(search.trials),
            points=points,
            points_tried=tried,
            phases=phases,
            unjudged=dict(flaws),
            notes=unseen,
            why=nothing,
            rest=str(self.rest or ""),
            seconds=round(self.seconds, 3),
            # An exploration of orders has these keys, too.
            limit="" if search.is_finished else self.stop.value,
            **dict.fromkeys(("blocked", "cut", "classes", "depth", "states", "transitions"), 0),
            model="",
            bounds="",
            sound=False,
            input_sets=[],
            inconclusive=inconclusive_data(self.record.inconclusive),
        )
