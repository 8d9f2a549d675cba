"""Print the answer of `demi watch --line` for processes, between the steps of the run's story."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from demi.cli.commands.replay import ReplayJob, report_divergence
from demi.console.messages import notice
from demi.console.writer import Line, Message
from demi.core.errors import DivergenceError, ExitCode, UsageError
from demi.core.formatting import count, plural
from demi.debugger.line_watch.question import HitLog, Problem, Question
from demi.debugger.line_watch.rows import Row, fold, format_lines
from demi.debugger.line_watch.run import Answer, watch_lines
from demi.interpose.processes.world import processes
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import Rank, tell_story
from demi.render.clusters.sequence import describe_step
from demi.trace.masking import mask_trace

if TYPE_CHECKING:
    from demi.cli.refinding import LocalRun
    from demi.scheduler.replay import OtherOutput
    from demi.trace.model import Trace

_NARROW = "narrow it with --node, --steps, --from or --to"
_UNOPTIMIZED = (
    "the compiler keeps it nowhere at that line; try a line that uses it, or a field, or build"
    " without optimization (-O0, or -gcflags='all=-N -l' for Go)"
)


class StoryStep(NamedTuple):
    """A sentence of the story at a step of the trace. Only those of a minimized run have a number.

    If it tells an operation, that lasts from the step `began` to the step `ended`.
    """

    step: int
    seconds: float | None
    text: str
    number: int = 0
    began: int = 0
    ended: int = 0


def list_story(trace: Trace) -> list[StoryStep]:
    """Return the story of a cluster's failure, or else the inputs and faults of the run."""
    shown = mask_trace(trace)
    if (chart := chart_of(shown)) is None:
        externals = (step for step, entry in enumerate(shown, 1) if entry.is_external)
        return [StoryStep(step, None, describe_step(shown, step)) for step in externals]
    story = []
    for event in tell_story(chart):
        if event.rank not in (Rank.MESSAGE, Rank.CLUE, Rank.CONTEXT):
            told = StoryStep(event.step, chart.times[event.step], event.text.strip(), event.number)
            for call in chart.operations:
                if event.step in (call.first_step, call.step) and call.text in event.text:
                    told = told._replace(began=call.first_step, ended=call.step)
            story.append(told)
    return story


def select_story_steps(question: Question, story: Sequence[StoryStep], text: str) -> Question:
    """Limit a question to the value of `--steps`: from one numbered step until the one after another.

    The operations of those steps are included from their beginning to their end.
    """
    steps = {str(one.number): one.step for one in story if one.number}
    if not steps:
        remedy = "minimize it first, or use --from and --to, which take the events of the trace"
        raise UsageError("this run has no numbered story", where="--steps", remedy=remedy)
    first, _, last = text.partition("-")
    last = last or first
    if first not in steps or last not in steps or int(first) > int(last):
        remedy = f"give a number from 1 to {len(steps)}, or a range such as 1-{len(steps)}"
        raise UsageError(f"the story has no steps {text!r}", where="--steps", remedy=remedy)
    following = steps.get(str(int(last) + 1))
    chosen = [told for told in story if int(first) <= told.number <= int(last)]
    begin = min(told.began or told.step for told in chosen)
    end = following and max(following - 1, steps[last], *(told.ended for told in chosen))
    return question._replace(first_step=begin, last_step=end)


def check_question(question: Question, trace: Trace, story_steps: str) -> None:
    """Raise UsageError if the options contradict each other or the trace."""
    first = question.first_step
    last = question.last_step
    if question.follows_writes and len(question.expressions) != 1:
        raise UsageError("--writes follows one expression", remedy="name a field, as in r.term")
    if story_steps and (first or last):
        raise UsageError("--steps excludes --from and --to", remedy="give only one range")
    if first > min(last or len(trace), len(trace)):
        remedy = f"give a range between 0 and {len(trace)}"
        raise UsageError(
            f"there are no steps from {first} on to watch", where="--from", remedy=remedy
        )


def print_lines(job: ReplayJob, local: LocalRun, question: Question, story_steps: str) -> int:
    """Answer a question, if need be on another run of the same failure, and return the exit code."""
    session = job.session
    other_outputs = []

    def warn(other: OtherOutput) -> None:
        other_outputs.append(other)
        first, *others = other.describe().splitlines()
        lines = Line("differs", first, "warn"), *(Line("", one, wrap=False) for one in others)
        session.writer.emit(Message("note", {"about": "differs", **other._asdict()}, lines))

    def ask() -> tuple[list[StoryStep], Answer]:
        story = list_story(local.trace)
        world = processes(local.subject.world)
        assert world is not None
        asked = select_story_steps(question, story, story_steps) if story_steps else question
        other_outputs.clear()
        with session.progress() as progress:
            progress.update(f"watching {question.place}")
            return story, watch_lines(local.subject, world, local.trace, asked, warn)

    story, answer = ask()
    if answer.divergence is not None and local.can_be_replaced and not job.sets:
        if (found := local.find_divergence()) is None:
            raise DivergenceError(
                f"the run differs only while it is watched: {answer.divergence.brief()}",
                remedy="leave out expressions that run code of the program, such as properties,"
                " watch fewer nodes with --node, or end before that step with --to",
            )
        local.replace(found, question.last_step or question.first_step)
        story, answer = ask()
    unit = "event" if any(told.number for told in story) else "step"
    for message in _interleave(local.trace, answer, story, unit):
        session.writer.emit(message)
    for message in _list_remarks(answer.log):
        session.writer.emit(message)
    if answer.divergence is not None:
        report_divergence(job, answer.divergence)
        return ExitCode.DIVERGED
    session.writer.emit(_summarize(answer, unit, has_same_output=not other_outputs))
    return ExitCode.OK


def _interleave(
    trace: Trace, answer: Answer, story: Sequence[StoryStep], unit: str
) -> Iterator[Message]:
    """Yield the rows, each after the sentences of the story up to its step."""
    log = answer.log
    if not log.hits:
        return
    waiting = [one for one in story if log.question.first_step <= one.step <= log.step]
    for time, row in enumerate(fold(log, [one.step for one in waiting]), 1):
        while waiting and waiting[0].step <= row.hit.step:
            yield _story_message(waiting.pop(0))
        yield _row_message(trace, log, row, time, unit)
    yield from map(_story_message, waiting)


def _story_message(told: StoryStep) -> Message:
    time = "" if told.seconds is None else f"{told.seconds:.1f} s"
    data = {
        "about": "step",
        "step": told.step,
        "seconds": told.seconds,
        "text": told.text,
        "number": told.number,
    }
    return Message("note", data, (Line("", f"{time:>8}  {told.text}", room=0, wrap=False),))


def _row_message(trace: Trace, log: HitLog, row: Row, time: int, unit: str) -> Message:
    question = log.question
    hit = row.hit
    values = dict(zip(question.expressions, hit.values, strict=True))
    parts = [f"{hit.seconds:6.1f} s     {unit} {hit.step}", hit.node]
    if row.lines and not (question.place.is_one_line and values):
        parts.append(format_lines(row.lines, log.code_lines))
    if hit.instance > 1:
        parts.append(f"object {hit.instance}")
    parts.append(", ".join(f"{text} = {value}" for text, value in values.items()))
    parts.append(" < ".join(hit.stack))
    if row.count > 1:
        parts.append(f"({count(row.count)} times)")
    data = {
        "time": time,
        "step": hit.step,
        "event": trace.entries[hit.step - 1].id if hit.step else "start",
        "values": values,
        "node": hit.node,
        "seconds": round(hit.seconds, 6),
        "lines": [*row.lines],
        "stack": [*hit.stack],
        "object": hit.instance,
        "count": row.count,
    }
    return Message("line", data, (Line("", "  ".join(filter(None, parts)), room=0, wrap=False),))


def _list_remarks(log: HitLog) -> Iterator[Message]:
    """Yield why expressions had no value, and what the answer leaves out."""
    explained = set()
    for (text, value), times in log.failures.most_common():
        if text not in explained:
            explained.add(text)
            said = f"{text} had no value {plural(times, 'time')}: {value.text}"
            if value.problem == Problem.OPTIMIZED:
                said += f"; {_UNOPTIMIZED}"
            if text == log.question.condition:
                said += "; those visits are left out"
            yield notice("note", said, "warn", expression=text, problem=value.problem)
    yield from (notice("note", remark, "warn") for remark in log.remarks)


def _summarize(answer: Answer, unit: str, has_same_output: bool) -> Message:
    log = answer.log
    place = answer.log.question.place
    data = {"hits": len(log.hits), "complete": answer.is_complete, "same_output": has_same_output}
    if not answer.is_complete:
        text = (
            f"in {unit} {log.step}, at the limit of {plural(log.stops, 'stop')}; choose a line that"
        )
        return notice(
            "stopped", f"{text} runs less often, {_NARROW}, or raise --limit", "warn", **data
        )
    if log.hits:
        text = plural(len(log.hits), "hit")
    elif log.stops:
        text = f"{place} is reached {plural(log.stops, 'time')}, but none of them is selected"
    else:
        text = f"{place} is not reached"
    same = "the run and its output are" if has_same_output else "the events are"
    return notice("watched", f"{text}; up to {unit} {log.step}, {same} as recorded", "head", **data)
