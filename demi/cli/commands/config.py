"""`demi config [TARGET]`: show every setting, and where its value comes from."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from demi.console.messages import summary
from demi.console.session import CommandSession
from demi.console.writer import Line, Message, columns
from demi.core.errors import ExitCode
from demi.engine.loading.loader import target_names
from demi.engine.loading.settings import AUTO, ENV, KEYS, RANDOM, UNLIMITED

_SPECIAL_VALUES = {
    ("runs", UNLIMITED): "unlimited",
    ("seed", RANDOM): "random",
    ("workers", AUTO): "auto",
    ("strategy", ""): "the target's",
    ("steps", 0): "the target's",
    ("max_time", 0): "no limit",
    ("max_replays", 0): "no limit",
}


def config(
    context: typer.Context,
    target: Annotated[
        str,
        typer.Argument(
            help="Show the settings for this target [those for all targets].",
            autocompletion=target_names,
        ),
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
    session: CommandSession = context.obj
    configuration = session.configuration
    origin = dict.fromkeys(KEYS, "default")
    for where, values in configuration.layers(target, {}, session.profile):
        named = {key: f"{ENV}{key.upper()}" if where == "environment" else where for key in values}
        origin.update(named)
    chosen = session.settings(target, {})
    settings = {key: getattr(chosen, key) for key in KEYS}
    cells = [(key, _format_value(key, value), origin[key]) for key, value in settings.items()]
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


def _format_value(key: str, value: object) -> str:
    """Spell a value as pyproject.toml does, or say what a special value stands for."""
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return next(
        (name for special, name in _SPECIAL_VALUES.items() if special == (key, value)), text
    )
