"""Define the command-line options that several commands share."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from demi.core.errors import UsageError, nearest
from demi.core.target import Target
from demi.engine.loading.loader import target_names
from demi.engine.loading.settings import DEFAULTS, advise_on_option

TraceFile = Annotated[
    Path | None,
    typer.Argument(
        help="A trace file or the number of a finding [the latest finding].",
        metavar="[TRACE]",
        show_default=False,
    ),
]

Strict = Annotated[
    bool | None,
    typer.Option(
        "--strict/--no-strict",
        help="Treat possible violations and notes as failures, with exit code 1 [no].",
        show_default=False,
    ),
]

BaselineOption = Annotated[
    bool, typer.Option("--baseline", help="Accept today's findings, so that only new ones fail.")
]

ShardOption = Annotated[
    str,
    typer.Option(
        "--shard",
        metavar="I/N",
        help="Search only the share of machine I of N, as in 2/8.",
        show_default=False,
    ),
]

TargetOption = Annotated[
    str,
    typer.Option("--target", help="The target, if demi cannot tell it from the trace."),
]

Sets = Annotated[
    list[str] | None,
    typer.Option("--set", help="Change a setting of the target; repeatable.", metavar="KEY=VALUE"),
]

Times = Annotated[
    str | None, typer.Option("--max-time", help="Stop after 30s, 2m or 1h [no limit].")
]

Only = Annotated[
    list[str] | None,
    typer.Option("--invariant", help="Check only this invariant; repeatable.", metavar="NAME"),
]

Ignored = Annotated[
    list[str] | None,
    typer.Option("--ignore", help="Do not check this invariant; repeatable.", metavar="NAME"),
]

TargetName = Annotated[
    str,
    typer.Argument(
        help="A web application (app.main:app, a command or a Compose file),"
        " a target's file, or a name from `demi targets`.",
        metavar="TARGET",
        autocompletion=target_names,
    ),
]

Strategy = Annotated[
    str | None,
    typer.Option(
        help="How events are chosen: mixed, splits, phases, swarm, alternating, random, srcdstfifo, pct,"
        " pos, deviate, episodes, switch or fifo [the target's]."
    ),
]

Depth = Annotated[
    int | None,
    typer.Option(
        help=f"The bug depth that pct looks for; for deviate, the most deviations [{DEFAULTS.depth}]."
    ),
]

Bug = Annotated[str, typer.Option(help='Enable a known bug; "none" disables all.')]

Minimize = Annotated[
    bool | None, typer.Option("--minimize/--no-minimize", help="Minimize what was found [yes].")
]

Out = Annotated[str | None, typer.Option(help=f"The directory for traces [{DEFAULTS.out}].")]

On = Annotated[
    str | None,
    typer.Option("--on", help="Use the Dask scheduler at this address.", metavar="ADDRESS"),
]

FullScreen = Annotated[
    bool,
    typer.Option("--ui", help="Show progress full-screen; q closes it, and the search continues."),
]


def is_given(context: typer.Context, option: str) -> bool:
    """Return whether the user has given an option, even with its default value."""
    source = context.get_parameter_source(option)
    return source is not None and source.name != "DEFAULT"


def is_trace_argument(argument: object) -> bool:
    """Tell whether an argument is a trace, in a command whose trace may be left out before others."""
    text = str(argument)
    return text.isdigit() or ".jsonl" in text or os.path.isfile(text)


REPEATABLE_SETTINGS = frozenset({"header", "worker", "setup", "host", "env"})
"""Settings of a target whose option may be repeated. The values are joined by newlines."""


def parse_target_options(context: typer.Context, target: Target) -> list[str]:
    """Read the unknown options as settings of a target, and return them as `KEY=VALUE`."""
    defaults = {**dict.fromkeys(target.unlisted, ""), **target.defaults}
    known = {name.replace("_", "-"): name for name in defaults}
    options = [*_options(context), *(f"--{option}" for option in known)]
    words = list(context.args)
    values: dict[str, str] = {}
    while words:
        word = words.pop(0)
        if not word.startswith("--"):
            raise UsageError(
                f"{word!r} is not expected here",
                remedy="write an option as --NAME VALUE, and quote a value that has spaces",
            )
        option, equals, value = word[2:].partition("=")
        name = known.get(option)
        if name is None:
            raise UsageError(
                f"there is no option --{option}, and {target.name} has no such setting",
                remedy=advise_on_option(option) or nearest(f"--{option}", options),
            )
        if not equals:
            value = _value(option, defaults[name], words, options)
        repeated = name in REPEATABLE_SETTINGS and name in values
        values[name] = f"{values[name]}\n{value}" if repeated else value
    return [f"{name}={value}" for name, value in values.items()]


def _value(option: str, default: object, words: list[str], options: Sequence[str]) -> str:
    """Take an option's value, which may itself look like an option. A flag needs none."""
    if words and words[0].partition("=")[0] not in options:
        return words.pop(0)
    if isinstance(default, bool):
        return "true"
    raise UsageError(f"--{option} needs a value", remedy=f"the default is {default!r}")


def _options(context: typer.Context) -> Sequence[str]:
    """Return the long option names of the current command."""
    return [name for param in context.command.params for name in param.opts if name[:2] == "--"]
