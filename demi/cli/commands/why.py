"""`demi why TRACE`: find the step that decided a failure. `debugger/futures.py` does the sampling."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import typer

from demi.cli.options import Sets, TargetOption, Times, TraceFile
from demi.console.messages import command, notice, summary
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import count, plural
from demi.core.identity import TESTS_PREFIX

if TYPE_CHECKING:
    from demi.debugger.futures import Futures
    from demi.trace.model import Trace

SECONDS = 60.0
MIN_SAMPLES = 20
"""Continuations per step that a conclusion needs: if all of 20 fail, the rate is above 83 %."""


def why(
    context: typer.Context,
    trace: TraceFile = None,
    max_time: Times = None,
    set_: Sets = None,
    target: TargetOption = "",
) -> int:
    """Show which step decided the failure, and mark it in the trace.

    From each step, demi runs many random continuations without new faults, and measures how often
    they fail. The step at which that rate jumps is the likely cause. For a race or a flaky test, it names
    the statements or the held lines to which the search has reduced it.

    \b
    Example:
      demi why traces/pysyncobj/84.min.jsonl
    """
    from demi.cli.refinding import LocalRun
    from demi.debugger.futures import deciding_steps, explain, mark_deciding_steps
    from demi.render.cause import with_deciding_step
    from demi.trace.clusters.sequence import sequence_of
    from demi.trace.codec import save

    session: CommandSession = context.obj
    trace = session.resolve(trace)
    run = session.read(trace)
    if run.violation is None or not len(run):
        raise UsageError("the trace has no violation to explain", where=str(trace))
    is_test = run.header.target.startswith(TESTS_PREFIX)
    if run.violation.detail.behaviour or is_test or (sequence_of(run) and not max_time):
        return _name_recorded_cause(session, run, trace)
    limit = session.settings("", {"max_time": max_time}).max_time or SECONDS
    loaded, subject = session.load_recorded_target(run, target, list(set_ or []))
    with LocalRun(session, loaded, subject, run) as local:
        local.follow_older_rules(seconds=limit)
        if local.trace is not run:
            run = local.trace
            trace = local.require_path()
        with session.progress() as progress:
            found = explain(
                local.subject,
                run,
                limit,
                lambda now: progress.update(f"{count(now.runs)} random orders"),
            )
    turns = deciding_steps(run, found)
    write = session.writer.emit if turns else session.writer.detail
    for message in _failure_rate_rows(run, found, {turn.step for turn in turns}):
        write(message)
    if not found.complete:
        session.writer.emit(notice("limit", f"{limit:g} s were not enough; raise --max-time"))
    for turn in turns:
        text = f"step {turn.step} of {len(run)}, {turn.event}: {turn.before.text} failed before it,"
        text += f" {turn.after.text} after it"
        data = {
            "step": turn.step,
            "event": turn.event,
            "before": list(turn.before.interval),
            "after": list(turn.after.interval),
        }
        session.writer.emit(Message("decided", data, (Line("decided", text, hang=2),)))
    if turns:
        save(with_deciding_step(mark_deciding_steps(run, turns)), trace)
        text = f"in {trace}; the random orders had no new faults and at most {found.longest} steps"
        session.writer.note(notice("marked", text))
    else:
        text, is_inconclusive = describe_undecided(found)
        session.writer.emit(notice("decided", text, inconclusive=is_inconclusive))
        if text := _describe_deciding_step(run):
            session.writer.emit(notice("cause", text))
    session.writer.emit(
        summary("done", ExitCode.OK, (), [command("view", *session.trace_arguments(loaded, run))])
    )
    return ExitCode.OK


def _describe_deciding_step(run: Trace) -> str:
    """Return the deciding step that a trace shows, with its line and its basis, or ""."""
    from demi.render.cause import find_cause
    from demi.render.sites import describe_deciding
    from demi.trace.masking import mask_trace

    deciding = find_cause(mask_trace(run)).deciding
    if deciding is None:
        return ""
    return describe_deciding(deciding) + (" (only a lead)" if deciding.label == "lead" else "")


def _name_recorded_cause(session: CommandSession, run: Trace, path: Path) -> int:
    """Name what decides a race, a flaky test or a cluster. Its search has already reduced it to that."""
    from demi.render.cause import project_lines
    from demi.render.sites import describe_frame
    from demi.trace.clusters.sequence import sequence_of
    from demi.trace.masking import mask_trace

    lines = project_lines(mask_trace(run))
    for frame, sentence in lines:
        text = f"{describe_frame(frame)}: {sentence}"
        session.writer.emit(notice("decided", text, inconclusive=False))
    if not lines:
        known = _describe_deciding_step(run)
        text = "at no source line that demi knows; the report of the finding has all that it needs"
        session.writer.emit(notice("decided", known or text, inconclusive=not known))
    if sequence_of(run):
        text = (
            "the minimizer has tested the steps of this run; --max-time also samples random orders"
        )
        session.writer.note(notice("note", text))
    session.writer.emit(summary("done", ExitCode.OK, (), [command("view", session.trace or path)]))
    return ExitCode.OK


def _failure_rate_rows(run: Trace, found: Futures, turns: set[int]) -> list[Message]:
    """Return a row for each sampled step, with the share of its continuations that fail."""
    messages = []
    for step, rate in sorted(found.rates.items()):
        low, high = (round(100 * bound) for bound in rate.interval)
        event = run.entries[step - 1].id if step else "start"
        share = round(100 * rate.hits / rate.tries)
        mark = "▸" if step in turns else " "
        text = f"{share:>3} %  {f'({low}-{high})':<9}{mark}{step:>4}  {event}"
        data = {"step": step, "event": event, "failed": rate.hits, "of": rate.tries}
        messages.append(Message("future", data, (Line("fails", text, wrap=False),)))
    return messages


def describe_undecided(found: Futures) -> tuple[str, bool]:
    """Say what it means that no step was found to decide, and whether that is inconclusive."""
    start = found.rates.get(0)
    if start is not None and start.hits == start.tries >= MIN_SAMPLES:
        text = (
            f"by no particular step: {start.text} random orders of these inputs fail, so the"
            " order does not matter"
        )
        return text, False
    if found.turns:
        runs = plural(found.runs, "random order")
        return (
            "only by the last steps of the trace; no earlier step makes the failure more"
            f" likely ({runs})"
        ), False
    fewest = min((rate.tries for rate in found.rates.values()), default=0)
    if fewest < MIN_SAMPLES or not found.complete:
        text = f"inconclusive: {plural(found.runs, 'random order')} are too few to tell which step matters"
        return text, True
    return f"by no single step, as far as {plural(found.runs, 'random order')} can tell", False
