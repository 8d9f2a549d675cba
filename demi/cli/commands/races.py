"""`demi races -- COMMAND`: race the requests of a project's own tests, in any language."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from demi.cli.options import Strict
from demi.console.messages import notice, summary
from demi.console.session import CommandSession
from demi.console.writer import JsonWriter, Line
from demi.core.errors import ExitCode, UsageError
from demi.engine.python_runners import make_runnable, with_races
from demi.interpose.python.sandbox import allowed

if TYPE_CHECKING:
    from demi.webapp.wire.options import CommandOptions

PYTEST_USAGE_ERROR = 4
_VERDICTS = {
    ExitCode.OK: "not found",
    ExitCode.VIOLATION: "violated",
    ExitCode.NOTHING: "inconclusive",
    ExitCode.INTERRUPTED: "interrupted",
}


def _option(*names: str, metavar: str, help: str) -> Any:
    """Return an option whose default is not worth showing."""
    return typer.Option(*names, metavar=metavar, help=help, show_default=False)


def races(
    context: typer.Context,
    command: Annotated[
        list[str] | None,
        typer.Argument(
            help="The command that runs your tests, after `--`.", metavar="[-- COMMAND...]"
        ),
    ] = None,
    runs: Annotated[
        int | None,
        typer.Option(
            help="The most concurrent runs for each request of a test [24].",
            min=1,
            show_default=False,
        ),
    ] = None,
    exhaustive: Annotated[
        bool, typer.Option("--exhaustive", help="Try every order of conflicting statements.")
    ] = False,
    baseline: Annotated[
        bool,
        typer.Option("--baseline", help="Accept today's findings, so that only new ones fail."),
    ] = False,
    since: Annotated[
        str,
        _option(
            metavar="REF",
            help="Python: race only requests whose code changed since a git reference.",
        ),
    ] = "",
    without: Annotated[
        str, _option(metavar="KINDS", help="Python: leave out faults, tasks or clients.")
    ] = "",
    skip: Annotated[
        str,
        _option(
            metavar="PATTERN",
            help="Never repeat the requests whose method and path match this regular expression.",
        ),
    ] = "",
    strict: Strict = None,
    out: Annotated[
        str | None, _option(metavar="DIR", help="The directory for traces [traces].")
    ] = None,
    host: Annotated[
        list[str] | None,
        _option(
            "--host",
            metavar="HOST",
            help="Allow copies on a database server that is not local; repeatable.",
        ),
    ] = None,
    with_: Annotated[
        list[str] | None,
        _option(
            "--with",
            metavar="KIND[:PORT]",
            help="The scratch servers: postgres, mysql or redis, with the port that the application expects.",
        ),
    ] = None,
    env: Annotated[
        list[str] | None,
        _option(
            metavar="NAME[=TEXT]",
            help="Set a variable to the database's URL, or to a text with fields such as {port}; repeatable.",
        ),
    ] = None,
    copy: Annotated[
        str,
        _option(
            metavar="URL",
            help="Run the tests on a scratch copy of this database, made on its own server.",
        ),
    ] = "",
    server: Annotated[
        str,
        _option(metavar="URL", help="Where the application listens, if the tests do not start it."),
    ] = "",
    start: Annotated[
        str, _option(metavar="COMMAND", help="The shell command that starts that server.")
    ] = "",
    port: Annotated[int, _option(metavar="N", help="The port of demi's HTTP proxy [any].")] = 0,
    proxies: Annotated[
        bool,
        typer.Option("--proxies", help="Treat pytest or Django's runner like any other command."),
    ] = False,
) -> int:
    """Race the writing requests of your own tests, in any language.

    Each request that writes is sent again, concurrently with itself and with related requests, and the
    outcome is compared with their sequential orders. pytest and `manage.py test` are raced inside their
    own process. Any other command runs on scratch databases, behind demi's proxies; the options from
    --with on are for that.

    \b
    Examples:
      demi races -- pytest
      demi races -- python manage.py test
      demi races -- npm test
      demi races -- go test ./integration/...
      demi races --start "npm start" --server localhost:3000 -- hurl api.hurl
    """
    session: CommandSession = context.obj
    given = {
        "runs": runs,
        "exhaustive": exhaustive,
        "baseline": baseline,
        "since": since,
        "without": without,
        "skip": skip,
    }
    # Only behind the proxies can a repeated request reach a real service, so these two ask for them.
    guards_real_calls = skip and "socket" in allowed()
    if not (proxies or with_ or env or copy or server or start or port or guards_real_calls):
        options = [
            f"--demi-races-{name}" + ("" if value is True else f"={value}")
            for name, value in [*given.items(), *(("host", name) for name in host or ())]
            if value
        ]
        only_pytest = [
            f"--demi-{name}={value}"
            for name, value in (("save", out), ("profile", session.profile))
            if value
        ]
        if words := with_races(
            command or (), options + ["--demi-strict"] * bool(strict), only_pytest
        ):
            if only_pytest and "--demi-races" not in words:
                remedy = "set `out` under [tool.demi] in pyproject.toml"
                raise UsageError("Django's runner takes neither --out nor --profile", remedy=remedy)
            words, text = make_runnable(words)
            if text:
                session.writer.emit(notice("note", text, "warn"))
            return _run_python(session, words)
    if since:
        raise UsageError(
            "--since works only for pytest and Django's runner",
            remedy="select the tests in the command",
        )
    from demi.webapp.wire.options import CommandOptions

    chosen = CommandOptions(
        tuple(command or ()),
        tuple(with_ or ()),
        tuple(env or ()),
        copy,
        server,
        start,
        port,
        skip,
        tuple(host or ()),
        "socket" in allowed(),
        os.getcwd(),
    )
    return _run_behind_proxies(session, chosen, given, {"out": out, "strict": strict})


def _output_of(session: CommandSession) -> int | None:
    """Return where the command's output goes. With --json, demi's own is data."""
    return sys.stderr.fileno() if isinstance(session.writer, JsonWriter) else None


def _run_python(session: CommandSession, words: Sequence[str]) -> int:
    """Run a test runner that races by itself, and return its exit code."""
    if not isinstance(session.writer, JsonWriter):
        return _wait_for_runner(session, words)
    from demi.console.command_races import emit_races, summary_data
    from demi.engine.races import receiving_races

    with receiving_races() as received:
        code, handover = ExitCode(_wait_for_runner(session, words)), received()
    emit_races(session, handover)
    verdict = _VERDICTS.get(code, "error")
    if code == ExitCode.VIOLATION and not (handover and handover.races):
        verdict = "failed"
    data = summary_data(handover.report) if handover else {}
    session.writer.emit(summary(verdict, code, (), (), **data))
    return int(code)


def _wait_for_runner(session: CommandSession, words: Sequence[str]) -> int:
    """Run a test runner to its end, and return demi's exit code for that."""
    try:
        process = subprocess.Popen(words, stdout=_output_of(session))
    except OSError as error:
        remedy = "activate the environment of your tests, or name the program by its path"
        raise UsageError(f"cannot run {words[0]}: {error.strerror}", remedy=remedy) from None
    try:
        code = process.wait()
    except KeyboardInterrupt:
        # Ctrl-C has reached the runner too, which now prints its report. A signal to demi alone has not.
        try:
            process.wait(2)
        except subprocess.TimeoutExpired:
            if not (sys.stdin and sys.stdin.isatty()):
                process.send_signal(signal.SIGINT)
            process.wait()
        return int(ExitCode.INTERRUPTED)
    if code == PYTEST_USAGE_ERROR and "--demi-races" in words:
        raise UsageError(
            "pytest has refused its arguments",
            remedy="if it does not know --demi-races, install demi into the environment of your tests",
        )
    return code if code in _VERDICTS else int(ExitCode.USAGE)


def _run_behind_proxies(
    session: CommandSession,
    options: CommandOptions,
    given: Mapping[str, Any],
    settings: Mapping[str, object],
) -> int:
    """Race the requests of any command, and report them."""
    from demi.console.command_races import report_command
    from demi.console.progress import ProgressLine
    from demi.webapp.scenes.messages import RaceOptions
    from demi.webapp.wire.search import CommandSearch

    session.settings("", settings)  # A mistake in them is reported before any test runs.
    arguments = {f"demi_races_{name}": given[name] for name in ("runs", "exhaustive")}
    race_options = RaceOptions.from_arguments(
        options.folder, arguments | {"demi_races_host": [*options.hosts]}
    )
    # The command prints too, so the line is not redrawn in place.
    progress = ProgressLine(session.quiet, session.color)

    def notify(label: str, text: str) -> None:
        """Print something while the command runs."""
        message = notice(label, text)
        session.writer.emit(replace(message, lines=(Line(label, text, wrap=label == "again"),)))

    def on_tick(operation: str) -> None:
        """Show what is being raced. While the tests run, they show their own progress."""
        if operation:
            progress.update(
                f"demi: racing {operation}; {len(search.report.raced)} operations are done"
            )

    search, is_interrupted = CommandSearch(options, race_options, notify, on_tick), False
    try:
        search.run(_output_of(session))
    except KeyboardInterrupt:
        is_interrupted = bool(options.command)  # Without a command, that is the regular end.
    if search.report.races:
        try:
            options.keep(Path(session.configuration.folder))
        except OSError as error:
            search.report.notes.append(
                f"the command was not stored, so its races cannot be replayed: {error}"
            )
    return report_command(session, search.report, settings, given["baseline"], is_interrupted)
