"""Build the typer application, importing only the command that the user asked for."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Annotated

import typer

from demi import __version__
from demi.console.session import CommandSession
from demi.console.writer import make_writer
from demi.core.errors import UsageError, nearest
from demi.engine.project import load_entry_point
from demi.interpose.python.sandbox import allow

EPILOG = (
    "--json, -q, -v, --color, --profile and --allow-escape can stand anywhere.  Exit codes: "
    "0 nothing violated, 1 violation, 2 usage, target or file error, 3 internal error, 4 diverged, "
    "5 no answer, 130 interrupted, 141 output closed by its reader."
)

BROUGHT = ""  # the place of a command that an entry point names, since the core does not import it

COMMANDS = {
    "init": ("start:init", "Write a small target with a bug, as a start for your own."),
    "targets": ("targets:targets", "List the targets, or what one of them offers."),
    "run": ("run:run", "Run a target once; save and show the trace."),
    "fuzz": ("fuzz:fuzz", "Run a target in many random orders; minimize what breaks."),
    "explore": ("explore:explore", "Run every order of events within a bound."),
    "induct": ("induct:induct", "Check whether invariants are inductive."),
    "decide": ("decide:decide", "Decide what can go wrong at all, without search."),
    "resilience": (BROUGHT, "Decide whether packets arrive while links fail."),
    "findings": ("findings:findings", "List or mark what hunts have found in this project."),
    "again": ("findings:again", "Run all findings again with the code as it is now."),
    "bisect": ("bisect:bisect", "Find the release or commit that brought a violation."),
    "replay": ("replay:replay", "Run a trace again and compare every step."),
    "debug": ("debug:debug", "Stop in a debugger at any step of a recorded run."),
    "watch": ("watch:watch", "Print values over a whole recorded run."),
    "why": ("why:why", "Show which step decided a failure."),
    "shell": ("shell:shell", "Look at files and ask the system at a step of a recorded run."),
    "what-if": ("what_if:what_if", "Run a trace with another event in place of a step."),
    "minimize": ("minimize:minimize", "Remove every event that a violation does not need."),
    "view": ("view:view", "Show a trace: a column per node, a row per step."),
    "export": ("export:export", "Write a trace in the format of another tool."),
    "report": ("export:report", "Write a report of a trace for a ticket, in Markdown."),
    "diff": ("export:diff", "Compare two traces event by event."),
    "import": ("imports:import_", "Make a trace of what another tool has recorded."),
    "learn": ("imports:learn", "Write a model of a service from its recorded answers."),
    "config": ("targets:config", "Show every setting and where its value was set."),
    "check-history": ("check_history:check_history", "Check a recorded history of clients."),
    "check": ("targets:check", "Check that a target is deterministic."),
    "cluster": (BROUGHT, "Start a cluster for `--on`, or add workers to it."),
    "serve": ("serve:serve", "Show findings, hunts and traces in a browser."),
    "mcp": ("mcp:mcp", "Answer a coding agent over the Model Context Protocol."),
    "demo": ("demo:demo", "Find, minimize and show a real bug."),
}

"""Name -> (module:function, what it does in the list of all), in the order of the help."""

WITH_OWN_OPTIONS = (
    "run",
    "fuzz",
    "explore",
    "decide",
    "check",
    "replay",
)  # a target's settings may stand as options

COLORS = ("auto", "always", "never")

_VALUED = ("--color", "--profile", "--allow-escape")

_ANYWHERE = {"--json", "-q", "--quiet", "-v", "--verbose"}


OPEN = {"allow_extra_args": True, "ignore_unknown_options": True}

"""Context settings of a command that takes them; they stand behind the target."""


def _version(asked: bool) -> None:
    if asked:
        print(f"demi {__version__}")
        raise typer.Exit()


def options(
    context: typer.Context,
    json: Annotated[
        bool,
        typer.Option(
            "--json", help="Print one JSON object per line on stdout; text goes to stderr."
        ),
    ] = False,
    quiet: Annotated[
        bool, typer.Option("--quiet", "-q", help="Print results only, no progress.")
    ] = False,
    verbose: Annotated[
        bool, typer.Option("--verbose", "-v", help="Print more: every pass, every name.")
    ] = False,
    color: Annotated[
        str,
        typer.Option("--color", help="Use colours: auto, always or never; NO_COLOR means never."),
    ] = "auto",
    profile: Annotated[
        str,
        typer.Option(
            "--profile", help="Use the settings of [tool.demi.profiles.NAME].", metavar="NAME"
        ),
    ] = "",
    allow_escape: Annotated[
        list[str] | None,
        typer.Option(
            "--allow-escape",
            help="Allow programs a real socket, subprocess, thread or file; repeatable.",
            metavar="KIND",
        ),
    ] = None,
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    """What every command knows."""
    session: CommandSession = context.obj
    if color not in COLORS:
        raise UsageError(f"unknown color {color!r}", where="--color", remedy=nearest(color, COLORS))
    session.writer = make_writer(json=json, color=color, quiet=quiet, verbose=verbose)
    session.quiet, session.verbose, session.color = quiet, verbose, color
    session.profile = profile
    if allow_escape:
        allow(allow_escape)
    session.command = context.invoked_subcommand or ""


def _listed() -> None:
    """Stands for a command in the list of all, where none is called."""


def make_app(words: Sequence[str] = ()) -> typer.Typer:
    """The command line.  words: its arguments, if known.

    With a known command, no other is imported: that would take longer than many commands run.  The list of
    all needs none.
    """
    app = typer.Typer(
        name="demi",
        help="Find the order of messages, timers and failures that breaks a distributed system.",
        epilog=EPILOG,
        no_args_is_help=True,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
    )
    app.callback()(options)
    _, others = split_global_options(words)
    first = others[0] if others else ""
    for name in [first] if first in COMMANDS else COMMANDS:
        place, summary = COMMANDS[name]
        command: Callable[..., object] = _listed
        if first in COMMANDS or not words:
            module, _, function = place.partition(":")
            command = (
                getattr(import_module(f"demi.cli.commands.{module}"), function)
                if place != BROUGHT
                else load_entry_point("demi.commands", name)
            )
        settings = OPEN if name in WITH_OWN_OPTIONS else {}
        app.command(name, short_help=summary, context_settings=settings)(command)
    return app


def general_first(words: Sequence[str]) -> list[str]:
    """Options that every command knows, moved in front of the command; behind `--` nothing moves."""
    general, others = split_global_options(words)
    return [*general, *others]


def split_global_options(words: Sequence[str]) -> tuple[list[str], list[str]]:
    """The options that every command knows, and all else."""
    general: list[str] = []
    others: list[str] = []
    at = 0
    while at < len(words) and words[at] != "--":
        if words[at] in _ANYWHERE or words[at].startswith(tuple(f"{one}=" for one in _VALUED)):
            general.append(words[at])
        elif words[at] in _VALUED and at + 1 < len(words):
            general.extend(words[at : at + 2])
            at += 1
        else:
            others.append(words[at])
        at += 1
    return general, [*others, *words[at:]]
