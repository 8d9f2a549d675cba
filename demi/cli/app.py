"""Build the typer application, importing only the command that the user asked for."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from demi import __version__
from demi.console.session import CommandSession
from demi.console.writer import make_writer
from demi.core.errors import UsageError, nearest
from demi.core.real_time import check_slowdown
from demi.core.secrets import set_masking
from demi.engine.loading.project import load_entry_point
from demi.interpose.python.sandbox import allow

HELP = """Find the order of messages, timers and faults that breaks a distributed system, and reduce
the failure to the few events that cause it.

\b
Start from what you have:
  demi init cluster         write a target for your own servers
  demi fuzz TARGET          several servers, or a protocol
  demi fuzz sdn --app FILE  an OpenFlow controller
  demi test -- COMMAND      concurrent code, or a flaky test
  demi races -- COMMAND     a web application with tests

\b
Then:
  demi findings             list what was found
  demi view                 read the latest finding
  demi minimize             remove every event that it does not need
  demi replay               run it again, step by step
  demi debug                stop in a debugger where it fails
  demi report               write a ticket
  demi again                check whether your fix works

No system at hand? Try `demi demo` or `demi fuzz raft --bug 45`.
"""

EPILOG = (
    "The options above can stand anywhere on the command line. Exit codes: 0 no violation,"
    " 1 violation, 2 mistake in the command, the target or a file, 3 internal error, 4 replay"
    " diverged, 5 inconclusive, 130 interrupted, 141 output closed by its reader."
)

ENTRY_POINT = ""
"""The location of a command that is registered as an entry point, because it needs an extra."""

GROUPS = {
    "Find a failure": {
        "fuzz": ("fuzz:fuzz", "Search random schedules, and minimize what fails."),
        "explore": ("explore:explore", "Run every order of events within a bound."),
        "test": ("test:test", "Run your own tests under many schedules."),
        "races": ("races:races", "Race the requests of your tests, in Python or over HTTP."),
    },
    "Understand it": {
        "minimize": ("minimize:minimize", "Remove every event that a violation does not need."),
        "view": ("view:view", "Show a trace, with a column for each node."),
        "debug": ("debug:debug", "Stop in pdb or gdb at any step of a trace."),
        "watch": ("watch:watch", "Print how values change during a trace."),
        "shell": ("shell:shell", "Inspect a node's files, or query it, at a step."),
        "why": ("why:why", "Show which step made the failure likely."),
        "what-if": ("what_if:what_if", "Rerun a trace with another event at one step."),
    },
    "Track it": {
        "findings": ("findings:findings", "List, mark or merge this project's findings."),
        "again": ("again:again", "Check which findings still occur."),
        "replay": ("replay:replay", "Run a trace again and compare every step."),
        "bisect": ("bisect:bisect", "Find the release or commit that caused a violation."),
    },
    "Share it": {
        "report": ("export:report", "Write a Markdown report for a ticket."),
        "export": ("export:export", "Write a trace as HTML, JUnit, SARIF and more."),
        "serve": ("serve:serve", "Show findings and running searches in a browser."),
        "mcp": ("mcp:mcp", "Offer these commands to a coding agent."),
    },
    "Set up": {
        "demo": ("demo:demo", "Find, minimize and show a real bug."),
        "init": ("start:init", "Write a small target to start from."),
        "targets": ("targets:targets", "List the targets, or describe one."),
        "config": ("config:config", "Show every setting and where it was set."),
    },
    "Advanced": {
        "run": ("run:run", "Run a target once, and show the trace."),
        "diff": ("export:diff", "Compare two traces event by event."),
        "check": ("check:check", "Check that a target is deterministic."),
        "check-history": ("check_history:check_history", "Check a client history for consistency."),
        "import": ("imports:import_", "Convert another tool's recording into a trace."),
        "learn": ("imports:learn", "Generate a model of a service from recordings."),
        "cluster": (ENTRY_POINT, "Start a cluster for `--on`, or add workers to it."),
    },
    "Research": {
        "induct": ("induct:induct", "Check whether invariants are inductive."),
        "decide": ("decide:decide", "Run a target's own verifier, as for firewalls."),
        "resilience": (ENTRY_POINT, "Verify that packets arrive while links fail."),
    },
}
"""The commands by heading and name, each with its `module:function` and its summary."""

COMMANDS = {name: entry for group in GROUPS.values() for name, entry in group.items()}

WITH_OWN_OPTIONS = ("run", "fuzz", "explore", "decide", "check", "replay")
"""The commands that accept a target's settings as options, after the target."""

OPEN = {"allow_extra_args": True, "ignore_unknown_options": True}
"""The parser settings of those commands."""

COLORS = ("auto", "always", "never")
_GLOBAL_OPTIONS = ("--color", "--profile", "--allow-escape")
_GLOBAL_FLAGS = {"--json", "-q", "--quiet", "-v", "--verbose", "--show-secrets"}


class GroupedCommands(TyperGroup):
    """Lists the commands under their headings, and before the global options."""

    # The parameters are untyped because typer uses its own copy of click or the installed one.
    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Name the commands of each group, followed by the global options."""
        with formatter.section("All commands (demi COMMAND --help describes one)"):
            formatter.write_dl([(heading, ", ".join(group)) for heading, group in GROUPS.items()])
        super().format_options(ctx, formatter)

    def format_commands(self, ctx: object, formatter: object) -> None:
        """Write nothing, since `format_options` has listed them."""


def _print_version(requested: bool) -> None:
    """Print demi's version and exit, if `--version` was given."""
    if requested:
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
        bool, typer.Option("--quiet", "-q", help="Print only results, without progress.")
    ] = False,
    verbose: Annotated[
        bool, typer.Option("--verbose", "-v", help="Print details, such as the minimizer's passes.")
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
            help="Let the program use a real socket, subprocess, thread or file; repeatable.",
            metavar="KIND",
        ),
    ] = None,
    show_secrets: Annotated[
        bool,
        typer.Option("--show-secrets", help="Do not mask passwords, tokens and cookies in output."),
    ] = False,
    version: Annotated[
        bool,
        typer.Option(
            "--version", callback=_print_version, is_eager=True, help="Print the version."
        ),
    ] = False,
) -> None:
    """Apply the options that every command accepts."""
    session: CommandSession = context.obj
    if color not in COLORS:
        raise UsageError(f"unknown color {color!r}", where="--color", remedy=nearest(color, COLORS))
    check_slowdown()
    set_masking(not show_secrets)
    session.writer = make_writer(
        json=json, color=color, quiet=quiet, verbose=verbose, masker=session.writer.masker
    )
    session.quiet = quiet
    session.verbose = verbose
    session.color = color
    session.profile = profile
    if allow_escape:
        allow(allow_escape)
    session.command = context.invoked_subcommand or ""


def _placeholder() -> None:
    """Stand in for a command that is listed but not called, so that it need not be imported."""


def make_app(words: Sequence[str] = ()) -> typer.Typer:
    """Build the application for the given arguments, or with all commands if there are none.

    Only the command that is called is imported, since importing all takes longer than many run.
    """
    app = typer.Typer(
        name="demi",
        cls=GroupedCommands,
        help=HELP,
        epilog=EPILOG,
        no_args_is_help=True,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
    )
    app.callback()(options)
    _, others = split_global_options(words)
    called = others[0] if others else ""
    for name in [called] if called in COMMANDS else COMMANDS:
        location, summary = COMMANDS[name]
        function = (
            _load_command(name, location) if called in COMMANDS or not words else _placeholder
        )
        settings = OPEN if name in WITH_OWN_OPTIONS else {}
        # A command's module may have text that belongs below its options.
        epilog = getattr(import_module(function.__module__), "COMMAND_EPILOG", None)
        app.command(name, short_help=summary, epilog=epilog, context_settings=settings)(function)
    return app


def _load_command(name: str, location: str) -> Callable[..., object]:
    """Import and return the function of a command, from a module or an entry point."""
    if location == ENTRY_POINT:
        return load_entry_point("demi.commands", name)
    module, _, attribute = location.partition(":")
    function: Callable[..., object] = getattr(
        import_module(f"demi.cli.commands.{module}"), attribute
    )
    return function


def move_global_options_first(words: Sequence[str]) -> list[str]:
    """Move the global options in front of the command, where the parser expects them."""
    global_options, others = split_global_options(words)
    return [*global_options, *others]


def split_global_options(words: Sequence[str]) -> tuple[list[str], list[str]]:
    """Separate the global options from the other arguments. Nothing after `--` is an option."""
    global_options: list[str] = []
    others: list[str] = []
    index = 0
    while index < len(words) and words[index] != "--":
        word = words[index]
        if word in _GLOBAL_FLAGS or ("=" in word and word.partition("=")[0] in _GLOBAL_OPTIONS):
            global_options.append(word)
        elif word in _GLOBAL_OPTIONS and index + 1 < len(words):
            global_options.extend(words[index : index + 2])
            index += 1
        else:
            others.append(word)
        index += 1
    return global_options, [*others, *words[index:]]
