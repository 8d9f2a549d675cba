"""Show the progress and the result of `demi explore`."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.activity import inconclusive_data
from demi.console.messages import command, summary
from demi.console.progress import ProgressLine
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode
from demi.core.exercise import Exercise, Gap
from demi.core.formatting import count, pace, plural
from demi.core.invariant import CRASH, Verdict
from demi.dpor.tally import SearchEnd, SearchProgress
from demi.engine.explore import (
    DEFAULT_SECONDS,
    ExplorationJob,
    ParallelProgress,
    describe_example_scenario,
    has_fault_points,
)
from demi.engine.status import ProgressStats
from demi.engine.verdict import HuntVerdict, completed_runs, decide

if TYPE_CHECKING:
    from demi.dpor.bounds import Bounds
    from demi.dpor.result import Result
    from demi.scheduler.execute import Subject

ENDLESS = "no run has reached its end, perhaps because a timer is set again and again"
ENDLESS_CLUSTER = (
    "no run can reach its end, since this exploration begins at the boot and the clients never stop"
)
ENDLESS_AFTER_RUNS = 3
"""After this many runs were cut off and none ended, the next ones differ only in their last steps."""

TRY_DELAY_BOUND = (
    "an exploration that is cut short covers only runs that resemble each other; with --bound"
    " delays=N it first tries every run that departs from the default schedule at most N times"
)
DEFAULT_BUDGET_SPENT = (
    f"the default limit of {DEFAULT_SECONDS / 60:.0f} minutes has passed; raise it with --max-time"
    " (0 means no limit), or make the exploration smaller with --bound"
)
MEMORY_SPENT = (
    "the states take half of this machine's memory, or most of what ulimit allows; make the"
    " exploration smaller with --bound, or use a larger machine"
)
_UNITS = {"stateful": "state", "naive": "interleaving", "delays": "schedule"}


class ExplorationProgress:
    """Shows the engine's progress reports on a progress line."""

    def __init__(
        self, subject: Subject, bounds: Bounds, seconds: float, line: ProgressLine
    ) -> None:
        """Report on `line` the exploration of a target, whose time limit is `seconds`. If
        `bounds` limits neither steps nor timers, a warning about endless runs may follow.
        """
        self._title = f"explore {subject.target.name}"
        self._subject = subject
        self._seconds = seconds
        self._line = line
        self._may_be_endless = (bounds.steps, bounds.timers, bounds.timers_per_node) == (None,) * 3
        self._warnings: list[str] = []

    def __call__(self, progress: SearchProgress | ParallelProgress) -> None:
        """Update the progress line and the dashboard with the exploration's latest counts."""
        if isinstance(progress, ParallelProgress):
            self._show_parallel(progress)
            return
        self._warn_if_endless(progress.executions or progress.states, progress.cut)
        self._line.publish(self._stats(progress))
        if progress.states:
            done = f"{plural(progress.states, 'state')}  {count(progress.steps)} transitions"
        else:
            done = f"{plural(progress.executions, 'execution')}  {count(progress.blocked)} blocked"
            done += f"  {count(progress.cut)} cut" if progress.cut else ""
            done += f"  about {count(progress.estimate)} in all" if progress.estimate else ""
        rate = pace(progress.states or progress.executions + progress.cut, progress.seconds)
        self._line.update(f"{self._title}  {done}{rate}  {progress.seconds:.0f} s")

    def _show_parallel(self, progress: ParallelProgress) -> None:
        """Show the progress of an exploration that runs in several processes."""
        total = progress.total
        done = progress.finished_subtrees
        self._warn_if_endless(total.executions, total.cut)
        counts = {"executions": total.executions, "blocked": total.blocked, "subtrees": done}
        goals = {"subtrees": progress.subtrees}
        self._line.publish(ProgressStats(self._line.elapsed, counts, goals, ("executions",)))
        self._line.update(
            f"{self._title}  {plural(total.executions, 'execution')}  {count(total.blocked)} blocked"
            f"  {done} of {progress.subtrees} subtrees"
        )

    def _warn_if_endless(self, finished: int, cut: int) -> None:
        """Warn once if several runs were cut off and none has finished."""
        if self._may_be_endless and not finished and cut >= ENDLESS_AFTER_RUNS:
            self._may_be_endless = False
            if has_fault_points(self._subject):
                self._warnings.append(ENDLESS_CLUSTER)
                for line in _advise_scenario(self._subject):
                    self._line.remark(line)
                return
            self._warnings.append(f"{ENDLESS}; try --bound timers=4")
            self._line.remark(Line("endless", f"{self._warnings[0]}. The search continues", "warn"))

    def _stats(self, progress: SearchProgress) -> ProgressStats:
        """Convert an exploration's progress to the figures for the full screen and the dashboard."""
        elapsed = self._line.elapsed
        left = max(0.0, self._seconds - elapsed) if self._seconds else -1.0
        if progress.states:
            counts = {"states": progress.states, "transitions": progress.steps}
            return ProgressStats(elapsed, counts, {}, ("states",), left=left)
        return ProgressStats(
            elapsed,
            {"classes": progress.executions, "blocked": progress.blocked, "steps": progress.steps},
            {"classes": progress.estimate},
            ("classes",),
            (f"{100 * progress.share:.1f} % of the tree that is known so far", *self._warnings),
            progress.violations,
            left,
        )


def _advise_scenario(subject: Subject) -> list[Line]:
    advice, *source = describe_example_scenario(subject).splitlines()
    lines = [Line("endless", ENDLESS_CLUSTER, "warn"), Line("remedy", advice)]
    return [*lines, *(Line("", row, wrap=False) for row in source)]


def describe_amount(result: Result) -> str:
    """Format the size of an exploration: its states and transitions if it counted states, or else its
    executions.
    """
    if result.states:
        return f"{plural(result.states, 'state')}, {plural(result.transitions, 'transition')}"
    return (
        f"{plural(result.executions, 'execution')}, {count(result.blocked)} blocked, "
        f"{count(result.cut)} cut"
    )


@dataclass(frozen=True, slots=True)
class ExplorationSummary:
    """Everything that the last message of `demi explore` depends on."""

    job: ExplorationJob
    result: Result
    options: Sequence[str]
    """The options that select the same target configuration and invariants."""
    limitations: Sequence[str]
    rounds: str
    """The results of the rounds, if a bound was raised step by step."""
    checkpoint: Path | None
    has_failure: bool
    """Whether a violation was found that fails the command."""
    record: Exercise
    """What the exploration has exercised."""
    require_complete: bool
    user_set_budget: bool
    accepts_delay_bound: bool
    """Whether a bound on delays can be added to the same command."""
    input_sets: Sequence[ExplorationJob] = ()
    """The jobs whose results `result` adds up."""

    @property
    def has_no_run(self) -> bool:
        """Whether the time was up before a single run had ended."""
        result = self.result
        runs = result.executions + result.cut + result.states
        return result.ended is SearchEnd.SECONDS and not runs

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of the command."""
        result = self.result
        has_runs = result.depth and not self.has_no_run
        evidence = completed_runs(1 if has_runs else 0)
        if (gap := self.record.inconclusive) is not None:
            evidence.unchecked["the target"] = gap.why
        if self.require_complete and not result.complete:
            evidence.unchecked["some orders"] = "a limit has ended the exploration"
        elif self.require_complete and not result.sound:
            evidence.unchecked["some orders"] = (
                "an invariant may compare several nodes; add --global"
            )
        return decide(
            result.violations if self.has_failure else (),
            evidence,
            is_interrupted=result.ended is SearchEnd.INTERRUPTED and not self.has_failure,
            has_errors=result.ended is SearchEnd.GONE,
        ).exit_code

    def message(self) -> Message:
        """Return the summary, which always says whether the exploration was complete."""
        result = self.result
        complete = "yes" if result.complete else "no"
        if result.complete and not result.sound and not result.violations:
            complete = "only for invariants of single nodes"
        complete += f"; limited by: {result.limit}" if result.limit else ""
        assumed = ", ".join(filter(None, (result.model_in_words, result.given)))
        lines = [
            *([Line("deepened", self.rounds)] if self.rounds else []),
            Line(
                "explored", f"{describe_amount(result)}, depth {result.depth}; complete: {complete}"
            ),
            Line("how", f"{result.algorithm} ({result.why}); {assumed}; bounds: {result.bounds}"),
            Line("models", result.model, is_detail=True),
            *self._describe_input_sets(),
            *(Line("note", note) for note in (*self.limitations, *result.notes)),
        ]
        verdict_lines, commands = ([], []) if self.has_failure else self._conclude_without_failure()
        lines += verdict_lines
        if result.ended is SearchEnd.SECONDS and not self.user_set_budget:
            lines.append(Line("stopped", DEFAULT_BUDGET_SPENT, "warn"))
            commands.insert(0, _extend_command_line("--max-time", "30m"))
        if result.ended is SearchEnd.MEMORY:
            lines.append(Line("stopped", MEMORY_SPENT, "warn"))
        if self.checkpoint is not None:
            lines.append(Line("rest", f"the unexplored part is saved in {self.checkpoint}"))
            resumes = any(argument.startswith("--resume") for argument in sys.argv[1:])
            commands.insert(
                0, _extend_command_line(*(() if resumes else ("--resume", self.checkpoint)))
            )
        only_advisories = result.violations and not self.has_failure
        verdict = (Verdict.NOT_FOUND if only_advisories else result.verdict).value
        return summary(
            HuntVerdict.NOTHING_TESTED.value
            if self.record.inconclusive or self.has_no_run
            else verdict,
            self.exit_code,
            lines,
            commands,
            target=self.job.loaded.target.name,
            complete=result.complete,
            limit=result.limit,
            executions=result.executions,
            blocked=result.blocked,
            cut=result.cut,
            classes=result.classes,
            depth=result.depth,
            states=result.states,
            transitions=result.transitions,
            algorithm=result.algorithm,
            why=result.why,
            model=result.model,
            bounds=result.bounds,
            notes=list(result.notes),
            sound=result.sound,
            input_sets=[{"seed": job.seed, "ids": job.input_ids} for job in self.input_sets],
            rest=str(self.checkpoint or ""),
            seconds=round(result.seconds, 3),
            inconclusive=inconclusive_data(self.record.inconclusive),
        )

    def _describe_input_sets(self) -> list[Line]:
        """Say that the figures add up several sets of inputs, if they do."""
        if len(self.input_sets) < 2:
            return []
        seeds = ", ".join(str(job.seed) for job in self.input_sets)
        sets = plural(len(self.input_sets), "set")
        return [Line("covers", f"{sets} of inputs, of the seeds {seeds}; --input-sets tries more")]

    def _conclude_without_failure(self) -> tuple[list[Line], list[str]]:
        """Return the verdict and the next commands of an exploration that found no failure."""
        result = self.result
        target = (self.job.loaded.spec, *self.options)
        if result.violations:
            text = (
                "no failure was found in what was explored, but a run ends at a possible or known"
                " violation, or a note; --each continues with the other runs"
            )
            remedies = [Line("remedy", "; ".join(self.record.unexcused))] * any(
                self.record.unexcused
            )
            return [Line("result", text, "warn"), *remedies], []
        if not result.depth and result.ended is SearchEnd.DONE:
            line = Line("nothing", "ran, because no event is enabled within these bounds", "bad")
            return [line], [command("explore", *target, "--items", 2)]
        if self.has_no_run:
            line = Line("nothing", "was tested: the time was up before the first run ended", "bad")
            is_cluster = has_fault_points(self.job.subject)
            return [line, *(_advise_scenario(self.job.subject) if is_cluster else ())], [
                command("fuzz", *target)
            ]
        if (gap := self.record.inconclusive) is not None:
            lines = [Line("nothing", f"was tested: {gap.why}", "bad"), Line("remedy", gap.remedy)]
            if gap.gap is Gap.NO_INVARIANT:
                return lines, [_extend_command_line("--invariant", CRASH)]
            longer = _extend_command_line("--bound", f"steps={gap.steps}")
            return lines, [longer if gap.steps else command("run", *target)]
        if result.verdict is Verdict.EXHAUSTED:
            return [self._describe_exhausted_search()], []
        lines = [Line("result", "not found in what was explored. This is not a proof.")]
        commands = [command("fuzz", *target)]
        is_endless = result.cut and not result.executions and "timers" not in result.bounds
        if is_endless and has_fault_points(self.job.subject):
            return [*lines, *_advise_scenario(self.job.subject)], commands
        timer_bound = ("--bound", "timers=4") if is_endless else ()
        if self.accepts_delay_bound and result.ended is SearchEnd.SECONDS:
            lines.append(Line("hint", TRY_DELAY_BOUND))
            commands.insert(0, _extend_command_line(*timer_bound, "--bound", "delays=1..4"))
        if is_endless:
            lines.append(Line("endless", ENDLESS, "warn"))
            commands.insert(0, _extend_command_line(*timer_bound))
        return lines, commands

    def _describe_exhausted_search(self) -> Line:
        """Return the result line for an exploration that finished without a violation."""
        result = self.result
        scope = "anywhere" if result.complete else "within these bounds"
        scope += f", {result.given}" if result.given else ""
        if not self.job.subject.invariants:
            return Line("result", f"no crash {scope}; no invariant was checked")
        if result.sound:
            unit = _UNITS.get(result.algorithm, "class")
            return Line("result", f"no violation {scope}: every {unit} was explored", "good")
        return Line(
            "result",
            f"no violation {scope}, with one run for each set of equivalent orders (see the notes)",
        )


def _extend_command_line(*more: object) -> str:
    """Return the command line of this process with further arguments."""
    return command(*sys.argv[1:], *more)
