"""`demi targets [NAME]`: list the targets, or describe one and check that it is deterministic."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Annotated

import typer

from demi.cli.commands.check import check
from demi.console.messages import command, summary
from demi.console.session import CommandSession
from demi.console.writer import WIDTH, Line, Message
from demi.core.errors import ExitCode
from demi.core.secrets import mask_setting
from demi.core.target import Target
from demi.engine.loading.catalog import list_targets
from demi.engine.loading.loader import LoadedTarget, target_names
from demi.engine.loading.project import make_subject
from demi.render.origin import describe_models

if TYPE_CHECKING:
    from demi.scheduler.execute import Subject


def targets(
    context: typer.Context,
    name: Annotated[
        str | None,
        typer.Argument(help="A name, module:ATTRIBUTE or file.py.", autocompletion=target_names),
    ] = None,
    with_check: Annotated[
        bool,
        typer.Option("--check/--no-check", help="Check that the named target is deterministic."),
    ] = True,
) -> int:
    """List the installed and configured targets, or show the settings, bugs and invariants of one.

    The list runs nothing. After describing one target, demi runs a schedule twice, and exits with 4 if the
    runs differ. `--no-check` skips that, which helps with systems that start slowly.

    \b
    Examples:
      demi targets
      demi targets my_target.py:TARGET
    """
    session: CommandSession = context.obj
    if not name:
        _list(session)
        return int(ExitCode.OK)
    loaded = session.load(name)
    with make_subject(loaded.target, session.config(loaded, "", [])) as subject:
        session.writer.emit(_describe(loaded, subject))
    if with_check:
        return check(context, name, hash_seeds=2)
    commands = [command("fuzz", name), command("check", name)]
    session.writer.emit(summary("listed", ExitCode.OK, (), commands, targets=1))
    return int(ExitCode.OK)


def _list(session: CommandSession) -> None:
    """Print a row for each target. Nothing is imported, so a broken target is listed, too."""
    entries = list_targets(session.configuration)
    room = max((len(entry.name) for entry in entries), default=0) + 2
    width = max(WIDTH, shutil.get_terminal_size((WIDTH, 24)).columns) - room
    for entry in entries:
        text = entry.description or entry.source
        if entry.missing_packages:
            text = f"(needs: pip install {' '.join(entry.missing_packages)}) {text}"
        text = text if len(text) <= width else text[: width - 1] + "…"
        data = {
            "name": entry.name,
            "source": entry.source,
            "needs": entry.missing_packages,
            "doc": entry.description,
        }
        session.writer.emit(
            Message("target", data, (Line(entry.name, text, room=room, wrap=False),))
        )
    example = next((entry.name for entry in entries if not entry.missing_packages), "TARGET")
    commands = [command("targets", example), command("fuzz", example)]
    session.writer.emit(summary("listed", ExitCode.OK, (), commands, targets=len(entries)))


def _describe_setting(target: Target, key: str, value: object) -> str:
    """Show a setting's value, and the other values that a search tries."""
    text = repr(mask_setting(key, value))
    tried = ", ".join(map(repr, target.vary.get(key, ())))
    return f"{text}; each run of a search uses one of {tried}" if tried else text


def _describe(loaded: LoadedTarget, subject: Subject) -> Message:
    """Return the settings, known bugs and invariants of a target."""
    target = loaded.target
    can = subject.world.capabilities
    version = target.version(subject.config)
    models = f"network {can.network}{', lossy' if can.lossy else ''}; timers {can.timers}"
    lines = [
        Line("target", f"{target.name} {version}".strip() + f"  ({loaded.source})"),
        Line("", target.doc),
        Line("nodes", ", ".join(subject.world.names)),
        Line("network", "; ".join(describe_models(can.network, can.lossy, can.timers))),
        Line("models", models, is_detail=True),
    ]
    for head, rows in (
        (
            "settings",
            [(key, _describe_setting(target, key, value)) for key, value in subject.config.items()],
        ),
        (
            "bugs",
            [
                (bug.name, f"{bug.doc} -> {bug.finds}".removesuffix(" -> "))
                for bug in target.bugs.values()
            ],
        ),
        ("invariant", [(invariant.name, invariant.doc) for invariant in subject.invariants]),
    ):
        width = max((len(name) for name, _ in rows), default=0)
        for index, (name, text) in enumerate(rows):
            lines.append(
                Line("" if index else head, f"{name.ljust(width)}  {text}", hang=width + 2)
            )
    if not subject.invariants:
        lines.append(Line("invariant", "none, so only crashes are looked for", "warn"))
    data = {
        "name": target.name,
        "source": loaded.source,
        "doc": target.doc,
        "version": version,
        "nodes": list(subject.world.names),
        "network": can.network,
        "lossy": can.lossy,
        "timers": can.timers,
        "settings": subject.config,
        "bugs": {bug.name: bug.finds for bug in target.bugs.values()},
        "invariants": [invariant.name for invariant in subject.invariants],
    }
    return Message("target", data, tuple(lines))
