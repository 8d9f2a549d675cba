"""`demi check TARGET`: check that a target is deterministic.

If it is not, every later result is worthless, so the report names the first step that differs, the
events that led to it, and the likely cause. `engine/determinism.py` runs the processes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import typer

from demi.cli.options import Bug, Sets, TargetName, parse_target_options
from demi.console.messages import command, divergence_message, summary
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode
from demi.core.formatting import plural
from demi.core.target import Target
from demi.engine.determinism import (
    DEFAULT_SEED,
    HASH_ORDER,
    Mismatch,
    ProcessVariant,
    Schedule,
    compare_processes,
    process_variants,
)
from demi.engine.suspects import find_suspects

HASH_ORDER_REMEDY = (
    'sort the set before iterating over it, or pin the seed: Target(..., hash_seed="0")'
)
DEFAULT_STEPS = 300
"""Long enough for elections, crashes and restarts, and short enough to wait for."""


def check(
    context: typer.Context,
    target: TargetName,
    bug: Bug = "",
    set_: Sets = None,
    runs: Annotated[
        int,
        typer.Option(
            "--runs",
            "-n",
            help="The number of random schedules that are run twice and compared.",
            min=1,
            max=1000,
        ),
    ] = 1,
    seed: Annotated[
        int, typer.Option(help="The seed of the first schedule.", min=0)
    ] = DEFAULT_SEED,
    steps: Annotated[
        int, typer.Option(help="The largest number of events in a schedule.", min=1)
    ] = DEFAULT_STEPS,
    hash_seeds: Annotated[
        int, typer.Option(help="How many values of PYTHONHASHSEED to compare.", min=1, max=64)
    ] = 3,
) -> int:
    """Check that a target is deterministic, by running one schedule in several processes.

    The exit code is 0 if all steps are equal, 4 if one differs, and 5 if nothing ran.

    \b
    Example:
      demi check my_target.py --runs 5 --hash-seeds 8
    """
    session: CommandSession = context.obj
    loaded = session.load(target)
    sets = [*(set_ or []), *parse_target_options(context, loaded.target)]
    session.config(loaded, bug, sets)  # reject unknown settings before any process starts
    variants = process_variants(hash_seeds, loaded.target.hash_seed)
    events = 0
    notes = set[str]()
    for number in range(1, runs + 1):
        schedule = Schedule(target, bug, tuple(sets), seed, steps, session.profile)
        with session.progress() as progress:

            def show(index: int, title: str = f"check  schedule {number} of {runs}") -> None:
                """Show which process is running in the progress line."""
                progress.update(f"{title}  process {index + 1} of {len(variants)}")

            trace, mismatch = compare_processes(schedule, variants, show, notes)
        if mismatch is not None:
            return int(_report_mismatch(session, loaded.target, schedule, mismatch))
        events += len(trace)
        seed = trace.header.seed + 1
    for text in sorted(notes):
        session.writer.emit(Message("note", {"about": "host", "text": text}, (Line("note", text),)))
    return int(_report_agreement(session, schedule, events, runs, variants))


def _report_agreement(
    session: CommandSession,
    schedule: Schedule,
    events: int,
    runs: int,
    variants: Sequence[ProcessVariant],
) -> ExitCode:
    """Report that all processes made the same runs, or that those runs were empty."""
    seeds = sorted({variant.hash_seed for variant in variants})
    data = {
        "steps": events,
        "runs": runs,
        "processes": len(variants),
        "hash_seeds": seeds,
        "collectors": sorted({variant.threshold for variant in variants}),
    }
    if not events:
        line = Line(
            "check", "unknown: the run had no events, so there was nothing to compare", "warn"
        )
        commands = [command("fuzz", *schedule.arguments, "-n", 10)]
        session.writer.emit(summary("unknown", ExitCode.NOTHING, (line,), commands, **data))
        return ExitCode.NOTHING
    text = (
        f"repeatable: {plural(events, 'event')}, twice in each of {len(variants)} processes"
        f" (hash seeds {', '.join(map(str, seeds))})"
    )
    commands = [command("fuzz", *schedule.arguments)]
    lines = [Line("check", text, "good")]
    session.writer.emit(summary("repeatable", ExitCode.OK, lines, commands, **data))
    return ExitCode.OK


def _report_mismatch(
    session: CommandSession, target: Target, schedule: Schedule, mismatch: Mismatch
) -> ExitCode:
    """Report the first step that differs, the events that led to it, and the likely cause."""
    from demi.scheduler.replay import causal_chain

    variant = mismatch.variant
    seed = mismatch.trace.header.seed
    where = f" ({variant.text})" if variant else " (run twice in one process)"
    causes = causal_chain(mismatch.trace, mismatch.divergence.step)
    suspects = [] if mismatch.call else find_suspects(target)
    session.writer.emit(divergence_message(mismatch.divergence, where, (), mismatch.cause))
    lines = (
        *_list_lines(
            "led by",
            causes or ["no earlier event: it is an input, or has been pending since the start"],
        ),
        *_list_lines("suspects", suspects),
        *_list_lines("call", [mismatch.call] if mismatch.call else []),
        *_list_lines("remedy", [HASH_ORDER_REMEDY] if mismatch.cause == HASH_ORDER else []),
    )
    data = {"parents": list(causes), "suspects": suspects, "call": mismatch.call}
    session.writer.emit(Message("suspects", data, lines))
    session.writer.emit(
        summary(
            "diverged",
            ExitCode.DIVERGED,
            (),
            [command("check", *schedule.arguments, "--seed", seed)],
            cause=mismatch.cause,
            seed=seed,
            hash_seed=variant.hash_seed if variant else None,
        )
    )
    return ExitCode.DIVERGED


def _list_lines(head: str, texts: Sequence[str]) -> list[Line]:
    """Return one output line per text, with the heading on the first only."""
    return [Line("" if index else head, text, "warn") for index, text in enumerate(texts)]
