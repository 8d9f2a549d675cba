"""`demi races -- COMMAND`: race the requests of a project's own tests."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from demi.cli.options import BaselineOption, ShardOption, Strict
from demi.console.messages import notice, summary
from demi.console.session import CommandSession
from demi.console.writer import JsonWriter, Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.core.shards import Shard
from demi.engine.suites.python_runners import (
    check_unreported_failure,
    check_wrapped_runners,
    is_django_without_script,
    make_runnable,
    with_races,
)
from demi.engine.verdict import decide
from demi.interpose.processes.agent import lost_runners
from demi.interpose.processes.agent.demi_isolated import admit_agents
from demi.interpose.python.sandbox import allowed
from demi.store.baseline import Baseline

if TYPE_CHECKING:
    from demi.engine.suites.races import RaceResult
    from demi.webapp.wire.options import CommandOptions

PYTEST_USAGE_ERROR = 4
LOOK_SECONDS = 0.05
"""How often the processes below a wrapper are looked at. A runner takes longer than that to start."""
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
    max_time: Annotated[
        str | None,
        _option(
            metavar="TIME",
            help="The most time that racing adds to the tests: 30s, 2m or 1h [no limit].",
        ),
    ] = None,
    shard: ShardOption = "",
    exhaustive: Annotated[
        bool, typer.Option("--exhaustive", help="Try every order of conflicting statements.")
    ] = False,
    baseline: BaselineOption = False,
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
        typer.Option("--proxies", help="Run even pytest or Django's runner behind the proxies."),
    ] = False,
    no_proxies: Annotated[
        bool,
        typer.Option("--no-proxies", help="Run a wrapper of Python tests without the proxies."),
    ] = False,
) -> int:
    """Race the writing requests of your own tests: in Python, or with real HTTP.

    Each request that writes is sent again, concurrently with itself and with related requests, and the
    outcome is compared with their sequential orders. pytest and `manage.py test` are raced inside their
    own process, also below make or tox. Any other command runs on scratch databases, behind demi's
    proxies; the options from --with on are for that.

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
        "max-time": max_time,
        "shard": shard,
    }
    chosen_settings = {"out": out, "strict": strict, "max_time": max_time}
    session.settings("", chosen_settings)  # A mistake in them is reported before any test runs.
    Shard.parse(shard)
    Baseline.load(Path.cwd())
    # Only behind the proxies can a repeated request reach a real service, so these two ask for them.
    guards_real_calls = skip and "socket" in allowed()
    options = None
    if not (proxies or with_ or env or copy or server or start or port or guards_real_calls):
        options = [
            f"--demi-races-{name}" + ("" if value is True else f"={value}")
            for name, value in [*given.items(), *(("host", name) for name in host or ())]
            if value
        ]
        for name, value in (("save", out), ("profile", session.profile)):
            options += [f"--demi-{name}={value}"] if value else []
        options += ["--demi-strict"] if strict else []
        if command and is_django_without_script(command):  # As a wrapper, it is stored for replays.
            return _run_python(session, command, chosen_settings, options)
        if words := with_races(command or (), options):
            words, text = make_runnable(words)
            if text:
                session.writer.emit(notice("note", text, "warn"))
            return _run_python(session, words, chosen_settings, plain=command or ())
        if command and (since or no_proxies):
            return _run_python(session, command, chosen_settings, options)
    if no_proxies:
        raise UsageError(
            "--no-proxies needs a command, and excludes the options of the proxies",
            remedy="leave out either",
        )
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
    return _run_behind_proxies(session, chosen, given, chosen_settings, options)


def _output_of(session: CommandSession) -> int | None:
    """Return where the command's output goes. With --json, demi's own is data."""
    return sys.stderr.fileno() if isinstance(session.writer, JsonWriter) else None


def _run_python(
    session: CommandSession,
    words: Sequence[str],
    given: Mapping[str, object],
    wrapped_options: Sequence[str] | None = None,
    plain: Sequence[str] = (),
) -> int:
    """Run a test runner that races by itself, and report what it hands over.

    With `wrapped_options`, the command is a wrapper, and each runner below it races with these. Otherwise
    `plain` is the command as the user has given it.
    """
    from demi.confinement.scratch import ScratchFolder
    from demi.engine.loading.project import Project
    from demi.engine.suites.races import conclude_races
    from demi.webapp.scenes import handover, runners
    from demi.webapp.scenes.messages import SceneReport, Skip

    is_wrapper = wrapped_options is not None
    with ScratchFolder("demi-reports-") as folder:
        variables = {**os.environ, handover.VARIABLE: str(folder)}
        if is_wrapper:
            variables |= runners.agent_variables(variables, folder, wrapped_options)
        admitted = admit_agents(words, variables) if is_wrapper else None
        lost: set[str] | None = set() if is_wrapper else None
        code = _wait_for_runner(session, *admitted or (words, variables), lost)
        runner = handover.receive(folder)
        announced = runners.announced_runners(folder) or runners.with_own_options(plain)
    if lost and code is not ExitCode.INTERRUPTED:
        runner = runner or handover.RunnerReport(SceneReport())
        runner.report.skips |= {Skip(lost_runners.REASON, one, is_failure=True) for one in lost}
    if is_wrapper and code is not ExitCode.INTERRUPTED:
        check_wrapped_runners(
            words, announced, has_report=runner is not None, has_failed=bool(code)
        )
        # make ends with 2 whatever has failed.
        code = ExitCode.VIOLATION if code else code
    # It has ended early, or it runs in a container and has printed its own report.
    if runner is None:
        if code is ExitCode.VIOLATION:
            check_unreported_failure(words)
        session.writer.emit(summary(_VERDICTS.get(code, "error"), code))
        return int(code)
    try:
        runners.remember_runners(Path.cwd(), (race.test for race in runner.report.races), announced)
    except OSError as error:
        text = f"the command was not stored, so its races may not replay: {error}"
        session.writer.emit(notice("note", text, "warn"))
    project = Project(runner.profile)
    of_runner = {"out": runner.out, "strict": runner.strict}
    given = {**given, **{key: value for key, value in of_runner.items() if value is not None}}
    result = conclude_races(
        project,
        project.settings("", given),
        runner.report,
        writes_baseline=runner.writes_baseline,
        is_interrupted=code is ExitCode.INTERRUPTED,
        has_errors=code is ExitCode.USAGE,
        tests_fail=code is ExitCode.VIOLATION,
    )
    return _report(session, result, session.verbose or runner.is_verbose)


def _report(
    session: CommandSession,
    result: RaceResult,
    is_verbose: bool,
    closing: Sequence[Line] = (),
    **data: object,
) -> int:
    """Print the races and the summary, and return the exit code. `closing` and `data` go into the latter."""
    from demi.console.races import race_data, report_lines, summary_message

    for kept in result.races:
        session.writer.emit(race_data(kept))
    texts = ["", "demi: races", *report_lines(result, is_verbose)]
    lines = tuple(Line("", text, room=0, wrap=False) for text in texts)
    session.writer.emit(Message("report", {}, lines))
    for text in result.warnings:
        session.writer.emit(replace(notice("warning", text), lines=()))
    session.writer.emit(summary_message(result, closing, **data))
    return int(result.decision.exit_code)


def _wait_for_runner(
    session: CommandSession,
    words: Sequence[str],
    environment: Mapping[str, str],
    lost: set[str] | None,
) -> ExitCode:
    """Run a test runner to its end, and return demi's exit code for that.

    For a wrapper, `lost` receives the commands of the runners that it starts without demi's agents.
    """
    from demi.webapp.scenes import handover

    try:
        process = subprocess.Popen(words, stdout=_output_of(session), env=environment)
    except OSError as error:
        remedy = "activate the environment of your tests, or name the program by its path"
        raise UsageError(f"cannot run {words[0]}: {error.strerror}", remedy=remedy) from None
    try:
        while lost is not None and process.poll() is None:
            lost.update(lost_runners.find_lost_runners(process.pid, ("pytest",)))
            time.sleep(LOOK_SECONDS)
        code = process.wait()
    except KeyboardInterrupt:
        # Ctrl-C has reached the runner too, which now prints its report. A signal to demi alone has not.
        try:
            process.wait(2)
        except subprocess.TimeoutExpired:
            if not (sys.stdin and sys.stdin.isatty()):
                process.send_signal(signal.SIGINT)
            process.wait()
        return ExitCode.INTERRUPTED
    has_report = any(Path(environment[handover.VARIABLE]).iterdir())
    if code == PYTEST_USAGE_ERROR and "--demi-races" in words and not has_report:
        raise UsageError(
            "pytest has refused its arguments",
            remedy="correct what its output says; if it does not know --demi-races, install demi into the"
            " environment of your tests",
        )
    return ExitCode(code) if code in _VERDICTS else ExitCode.USAGE


def _run_behind_proxies(
    session: CommandSession,
    options: CommandOptions,
    given: Mapping[str, Any],
    settings: Mapping[str, object],
    runner_options: Sequence[str] | None,
) -> int:
    """Race the requests of any command, and report them.

    Given `runner_options`, a command that turns out to start Python tests without real HTTP is run once
    more, with its runners racing in their own processes.
    """
    from demi.console.progress import ProgressLine
    from demi.engine.suites.races import conclude_races, exercise_of
    from demi.webapp.scenes.messages import RaceOptions
    from demi.webapp.wire.search import CommandSearch

    chosen = session.settings("", settings)
    arguments = {f"demi_races_{name}": given[name] for name in ("runs", "exhaustive", "shard")}
    race_options = RaceOptions.from_arguments(
        options.folder, arguments | {"demi_races_host": [*options.hosts]}
    )
    race_options.max_time = chosen.max_time
    race_options.prefix = "--"
    # The command prints too, so the line is not redrawn in place.
    progress = ProgressLine(session.quiet, session.color)

    def notify(label: str, text: str) -> None:
        """Print something while the command runs."""
        message = notice(label, text)
        session.writer.emit(replace(message, lines=(Line(label, text, wrap=label == "again"),)))

    def on_tick(operation: str) -> None:
        """Show what is being raced. While the tests run, they show their own progress."""
        if operation:
            progress.update(f"demi: racing {operation}; {len(search.report.raced)} done so far")

    search = CommandSearch(options, race_options, notify, on_tick)
    is_interrupted = False
    try:
        search.run(_output_of(session))
    except KeyboardInterrupt:
        is_interrupted = bool(options.command)  # Without a command, that is the regular end.
    if runner_options is not None and not is_interrupted and (why := search.why_in_process()):
        notify(
            "again",
            f"{options.title} {why}, so it runs again, without the proxies, and its Python tests are"
            " raced inside their own process. Only that run counts; --no-proxies begins with it.",
        )
        return _run_python(session, options.command, settings, runner_options)
    if search.report.races:
        try:
            options.keep(Path(session.configuration.folder))
        except OSError as error:
            search.report.notes.append(
                f"the command was not stored, so its races cannot be replayed: {error}"
            )
    report = search.report
    # A command that fails before anything is raced has usually not found demi's database.
    tests_fail = bool(report.exit_code) and exercise_of(report).inconclusive is None
    result = conclude_races(
        session.project,
        chosen,
        report,
        writes_baseline=given["baseline"],
        is_interrupted=is_interrupted,
        tests_fail=tests_fail,
    )
    if (
        is_interrupted and result.ledger.failures
    ):  # Ctrl-C is the usual way to stop after a race here.
        result = replace(result, decision=decide(result.ledger.failures, result.exercise))
    for text in report.notes:
        session.writer.emit(notice("note", text, "warn"))
    closing = []
    if report.exit_code:
        text = f"the command has failed with exit code {report.exit_code}"
        closing.append(Line("tests", text, "bad"))
    elif report.exit_code == 0 and report.passes > 1:
        text = "they pass; the failures above came from repeating their requests"
        closing.append(Line("tests", text))
    return _report(session, result, session.verbose, closing, command_exit=report.exit_code)
