"""`demi targets [NAME]`, `demi check TARGET` and `demi config [TARGET]`: what can be run, and whether it
repeats.

A target that does not repeat makes every later answer worthless, so this is asked before
anything else, and the answer names the first step that differs, what led to it and the likely reason.
Looking at one target also checks one schedule of it.

Not here: the processes that are compared (`demi/engine/determinism.py`).
"""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any

import typer

from demi.cli.options import Bug, Sets, TargetName, own_options
from demi.console.session import CommandSession
from demi.console.writer import Line, Message, columns
from demi.core.errors import ExitCode
from demi.core.formatting import plural
from demi.core.target import Target
from demi.engine.determinism import (
    ORDER,
    SEED,
    Mismatch,
    ProcessVariant,
    Schedule,
    compare,
    settings,
)
from demi.engine.importing import missing_packages
from demi.engine.loader import LoadedTarget, known_targets, target_names
from demi.engine.project import make_subject
from demi.engine.settings import AUTO, DEFAULTS, ENV, RANDOM

if TYPE_CHECKING:
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace

PIN = 'sort what is gone through; or pin the seed: Target(..., hash_seed="0")'
STEPS = 300  # long enough for elections, crashes and restarts, short enough to wait for


def check(
    context: typer.Context,
    target: TargetName,
    bug: Bug = "",
    set_: Sets = None,
    runs: Annotated[
        int, typer.Option("--runs", "-n", help="The number of schedules.", min=1, max=1000)
    ] = 1,
    seed: Annotated[int, typer.Option(help="The seed of the first schedule.", min=0)] = SEED,
    steps: Annotated[
        int, typer.Option(help="The largest number of events in a schedule.", min=1)
    ] = STEPS,
    hash_seeds: Annotated[
        int, typer.Option(help="The number of values of PYTHONHASHSEED.", min=1, max=64)
    ] = 3,
) -> int:
    """Check that a target is deterministic: run one schedule in several processes.

    The exit code is 0 when all steps are equal, 4 when one differs, 5 when nothing ran.

    \b
    Example:
      demi check my_target.py --runs 5 --hash-seeds 8
    """
    session: CommandSession = context.obj
    loaded = session.load(target)
    sets = [*(set_ or []), *own_options(context, loaded.target)]
    session.config(loaded, bug, sets)  # refuses what is unknown now
    processes = settings(hash_seeds, loaded.target.hash_seed)
    events = 0
    for number in range(runs):
        schedule = Schedule(target, bug, tuple(sets), seed, steps, session.profile)
        found = one_schedule(session, schedule, processes, number, runs)
        if isinstance(found, Mismatch):
            return int(not_repeatable(session, loaded.target, schedule, found))
        events += len(found)
        seed = found.header.seed + 1
    return int(repeatable(session, schedule, events, runs, processes))


def one_schedule(
    session: CommandSession,
    schedule: Schedule,
    processes: list[ProcessVariant],
    number: int = 0,
    runs: int = 1,
) -> Mismatch | Trace:
    """The first difference, or the run that all processes made."""
    with session.progress() as progress:

        def tell(process: int) -> None:
            progress.update(
                f"check  schedule {number + 1} of {runs}  process {process + 1} of {len(processes)}"
            )

        trace, difference = compare(schedule, processes, tell)
    return difference or trace


def repeatable(
    session: CommandSession,
    schedule: Schedule,
    events: int,
    runs: int,
    processes: list[ProcessVariant],
) -> ExitCode:
    """All agreed; or there was nothing to agree on."""
    from demi.console.messages import command, summary

    seeds = sorted({one.hash_seed for one in processes})
    data = {
        "steps": events, "runs": runs, "processes": len(processes), "hash_seeds": seeds,
        "collectors": sorted({one.threshold for one in processes}),
    }  # fmt: skip
    if not events:
        line = Line("check", "unknown: the schedule has no event, so nothing was compared", "warn")
        commands = [command("fuzz", *schedule.words, "-n", 10)]
        session.writer.emit(summary("unknown", ExitCode.NOTHING, (line,), commands, **data))
        return ExitCode.NOTHING
    text = (
        f"repeatable: {plural(events, 'event')}, twice in each of {len(processes)} processes"
        f" (hash seeds {', '.join(map(str, seeds))})"
    )
    lines = (Line("check", text, "good"),)
    commands = [command("fuzz", *schedule.words)]
    session.writer.emit(summary("repeatable", ExitCode.OK, lines, commands, **data))
    return ExitCode.OK


def not_repeatable(
    session: CommandSession, target: Target, schedule: Schedule, found: Mismatch
) -> ExitCode:
    """The first step that differs, what led to it, and why that may be."""
    from demi.console.messages import command, diverged, summary
    from demi.engine.determinism import suspects
    from demi.scheduler.replay import causal_chain

    where = f" ({found.setting.text})" if found.setting else " (run twice in one process)"
    led = causal_chain(found.trace, found.divergence.step)
    likely = [] if found.call else suspects(target)
    seed = found.trace.header.seed
    again = [command("check", *schedule.words, "--seed", seed)]
    session.writer.emit(diverged(found.divergence, where, (), found.cause))
    lines = [
        *_listed("led by", led or ("no event: it is an input, or exists since the start",)),
        *_listed("suspects", likely),
        *_listed("call", (found.call,) if found.call else ()),
        *_listed("remedy", (PIN,) if found.cause == ORDER else ()),
    ]
    data = {"parents": list(led), "suspects": likely, "call": found.call}
    session.writer.emit(Message("suspects", data, tuple(lines)))
    session.writer.emit(
        summary(
            "diverged", ExitCode.DIVERGED, (), again, cause=found.cause, seed=seed,
            hash_seed=found.setting.hash_seed if found.setting else None,
        )
    )  # fmt: skip
    return ExitCode.DIVERGED


def _listed(head: str, texts: tuple[str, ...] | list[str]) -> list[Line]:
    return [Line("" if number else head, text, "warn") for number, text in enumerate(texts)]


DEFAULT = "default"
_SHOWN = {("seed", RANDOM): "random", ("workers", AUTO): "auto", ("strategy", ""): "the target's"}
_NO_LIMIT = frozenset({"max_time", "max_replays"})
_TARGETS_OWN = frozenset({"steps"})


def config(
    context: typer.Context,
    target: Annotated[
        str,
        typer.Argument(help="The target [settings for all targets].", autocompletion=target_names),
    ] = "",
) -> int:
    """Show every setting with its value and where the value was set.

    The first of these that has a value wins: the command line, DEMI_* variables, --profile,
    [tool.demi.targets.X], [tool.demi] in the nearest pyproject.toml, the default.

    \b
    Examples:
      demi config raft
      demi --profile ci config
      DEMI_RUNS=50 demi --json config
    """
    from demi.console.messages import summary

    session: CommandSession = context.obj
    configuration = session.configuration
    origin = dict.fromkeys(asdict(DEFAULTS), DEFAULT)
    for where, values in configuration.layers(target, {}, session.profile):
        named = {key: f"{ENV}{key.upper()}" if where == "environment" else where for key in values}
        origin.update(named)
    settings = asdict(session.settings(target, {}))
    cells = [(key, shown(key, value), origin[key]) for key, value in settings.items()]
    for (key, _, where), text in zip(cells, columns(cells), strict=True):
        data = {"key": key, "value": settings[key], "origin": where}
        session.writer.emit(Message("setting", data, (Line("", text, room=0, wrap=False),)))
    names: dict[str, Any] = {
        "profiles": sorted(configuration.profiles),
        "targets": sorted({*configuration.targets, *configuration.paths}),
    }
    lines = tuple(Line(head, ", ".join(known)) for head, known in names.items() if known)
    session.writer.emit(summary("listed", ExitCode.OK, lines, **names))
    return int(ExitCode.OK)


def shown(key: str, value: Any) -> str:
    """A value as it is spelled in a file, or what it stands for."""
    if (key, value) in _SHOWN:
        return _SHOWN[key, value]
    if value == 0 and key in _NO_LIMIT:
        return "no limit"
    if value == 0 and key in _TARGETS_OWN:
        return "the target's"
    return str(value).lower() if isinstance(value, bool) else f"{value}"


def targets(
    context: typer.Context,
    name: Annotated[
        str | None,
        typer.Argument(help="A name, module:ATTRIBUTE or file.py.", autocompletion=target_names),
    ] = None,
) -> int:
    """List the targets; with a name, show its settings, bugs and invariants.

    With a name, one schedule is run twice; the exit code is 4 when the two runs differ.

    \b
    Examples:
      demi targets
      demi targets my_target.py:TARGET
    """
    session: CommandSession = context.obj
    return int(one_target(session, name) if name else all_targets(session))


def all_targets(session: CommandSession) -> ExitCode:
    """The table of names.  Nothing is imported, so a target with a mistake in it is listed like any other."""
    from demi.console.messages import command, summary

    known = known_targets(session.configuration)
    needs = {name: missing_packages(name) for name in known}
    rows = [
        (name, f"needs: pip install {' '.join(needs[name])}" if needs[name] else source)
        for name, source in known.items()
    ]
    table = columns([("name", "source"), *rows])
    if rows:
        session.writer.note(Message("note", {}, (Line("", table[0], room=0, wrap=False),)))
    for (name, source), text in zip(known.items(), table[1:], strict=True):
        data = {"name": name, "source": source, "needs": needs[name]}
        session.writer.emit(Message("target", data, (Line("", text, room=0, wrap=False),)))
    example = next((name for name in known if not needs[name]), "TARGET")
    commands = [command("targets", example), command("fuzz", example)]
    session.writer.emit(summary("listed", ExitCode.OK, (), commands, targets=len(rows)))
    return ExitCode.OK


def one_target(session: CommandSession, name: str) -> ExitCode:
    """All about one target, then the determinism check."""

    loaded = session.load(name)
    target = loaded.target
    config = session.config(loaded, "", [])
    subject = make_subject(target, config)
    session.writer.emit(_description(loaded, subject))
    subject.world.close()
    schedule = Schedule(name, "", (), SEED, STEPS)
    processes = settings(2)
    found = one_schedule(session, schedule, processes)
    if isinstance(found, Mismatch):
        return not_repeatable(session, target, schedule, found)
    return repeatable(session, schedule, len(found), 1, processes)


def _setting(target: Target, key: str, value: Any) -> str:
    """Its value, and which others a hunt tries."""
    tried = ", ".join(map(repr, target.vary.get(key, ())))
    return f"{value!r}; each run of a hunt draws one of {tried}" if tried else repr(value)


def _description(loaded: LoadedTarget, subject: Subject) -> Message:
    target, can = loaded.target, subject.world.capabilities
    version = target.version(subject.config)
    lines = [
        Line("target", f"{target.name} {version}".strip() + f"  ({loaded.source})"),
        Line("", target.doc),
        Line("nodes", ", ".join(subject.world.names)),
        Line(
            "models", f"network {can.network}{', lossy' if can.lossy else ''}; timers {can.timers}"
        ),
    ]
    for head, rows in (
        (
            "settings",
            [(key, _setting(target, key, value)) for key, value in subject.config.items()],
        ),
        (
            "bugs",
            [
                (bug.name, f"{bug.doc} -> {bug.finds}".removesuffix(" -> "))
                for bug in target.bugs.values()
            ],
        ),
        ("invariant", [(one.name, one.doc) for one in subject.invariants]),
    ):
        wide = max((len(name) for name, _ in rows), default=0)
        for number, (name, text) in enumerate(rows):
            lines.append(Line("" if number else head, f"{name.ljust(wide)}  {text}", hang=wide + 2))
    if not subject.invariants:
        lines.append(Line("invariant", "none, so only crashes are looked for", "warn"))
    data = {
        "name": target.name, "source": loaded.source, "doc": target.doc, "version": version,
        "nodes": list(subject.world.names), "network": can.network, "lossy": can.lossy,
        "timers": can.timers, "settings": subject.config,
        "bugs": {bug.name: bug.finds for bug in target.bugs.values()},
        "invariants": [one.name for one in subject.invariants],
    }  # fmt: skip
    return Message("target", data, tuple(lines))
