"""`demi what-if TRACE`: rerun a trace with another event in place of one of its steps."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from demi.cli.options import Sets, TargetOption, TraceFile, is_trace_argument
from demi.console.messages import command, summary
from demi.console.session import CommandSession, write_file
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.engine.verdict import exit_code_of

if TYPE_CHECKING:
    from demi.trace.model import Trace


def what_if(
    context: typer.Context,
    trace: TraceFile = None,
    event: Annotated[
        str,
        typer.Argument(
            help=("The id of the event to run instead; without one, list those that could happen.")
        ),
    ] = "",
    at: Annotated[
        str, typer.Option(help="The step to replace: its number or its event id [the last].")
    ] = "",
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", help="Save the changed run as a trace.", metavar="FILE"),
    ] = None,
    set_: Sets = None,
    target: TargetOption = "",
) -> int:
    """Rerun a trace with another event in place of a step, followed by what is still possible.

    The exit code is 1 when a violation appears.

    \b
    Examples:
      demi what-if traces/raft/raft-45.min.jsonl --at 12
      demi what-if traces/raft/raft-45.min.jsonl 'ext:crash(n1)' --at 12
    """
    from demi.cli.refinding import LocalRun
    from demi.debugger.visits import visit_of
    from demi.engine.searching.refinding import find_older_divergence
    from demi.render.differences import describe_experiment
    from demi.render.headline import describe_no_choice
    from demi.trace.codec import load
    from demi.viewer.target_process import ReplayServer

    session: CommandSession = context.obj
    if (
        trace is not None and not event and not is_trace_argument(trace)
    ):  # an event of the latest finding
        event = str(trace)
        trace = None
    trace = session.resolve(trace)
    run = session.read(trace)
    step = visit_of(run, at).step
    recorded = run.entries[step - 1].id
    if event.startswith("ext:") and "#" not in event:  # the next input of this name
        before = [name.id for name in run.entries[: step - 1] if name.id.startswith(f"{event}#")]
        event += f"#{len(before) + 1}"
    loaded, subject = session.load_recorded_target(run, target, list(set_ or []))
    with LocalRun(session, loaded, subject, run) as local, tempfile.TemporaryDirectory() as folder:
        session.warn_of_other_version(run, subject)
        # The steps after the change are followed too, so all of them must replay.
        if found_at := find_older_divergence(subject, run):
            local.replace(found_at, step)
            run = local.trace
            trace = local.require_path()
        server = ReplayServer(lambda _: local.subject, folder, lambda: False)
        if not event:
            known = server.inspect_step(trace, step)
            if known.problem:
                raise UsageError(
                    known.problem, where="--at", remedy="shorten the trace with demi minimize"
                )
            others = [name for name in known.enabled if name != recorded]
            lines = [Line("recorded", recorded, wrap=False)]
            lines += [Line("" if n else "or", name, wrap=False) for n, name in enumerate(others)]
            if not others:
                lines.append(Line("or", describe_no_choice(run)))
                if earlier := _last_choice(run, step):
                    following = command("what-if", trace, "--at", earlier)
                    lines.append(Line("next", following, wrap=False))
            data = {"step": step, "recorded": recorded, "enabled": others}
            session.writer.emit(Message("choices", data, tuple(lines)))
            return ExitCode.OK
        found = server.what_if(trace, step, event, None)
        other = load(Path(found.path))
        if out is not None:
            write_file(out, Path(found.path).read_text("utf-8"), trace)
    seen = other.violation
    ended = (
        f"{seen.fingerprint} at step {seen.step + 1} of {len(other)}" if seen else "no violation"
    )
    text = f"{event} in place of step {step}: {describe_experiment(ended, found.absent)}"
    code = exit_code_of(seen is not None)
    session.writer.emit(
        summary(
            "violated" if seen else "not found",
            code,
            [Line("what if", text)],
            [command("view", session.trace, out)] if out else (),
            step=step,
            event=event,
            fingerprint=seen.fingerprint if seen else None,
            at=seen.step + 1 if seen else None,
            steps=len(other),
            absent=found.absent,
        )
    )
    return code


def _last_choice(run: Trace, before: int) -> int:
    """Return the number of the last earlier step at which several events were enabled, or 0."""
    numbered = enumerate(run.entries[: before - 1], 1)
    return max((number for number, entry in numbered if entry.en > 1), default=0)
