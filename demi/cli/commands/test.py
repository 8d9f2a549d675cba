"""`demi test -- COMMAND`: run a project's own tests under many schedules."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated

import typer

from demi.cli.options import BaselineOption, Out, ShardOption, Strict
from demi.console.messages import notice
from demi.console.session import CommandSession
from demi.core.errors import UsageError, nearest
from demi.core.formatting import short_test_name
from demi.core.shards import Shard
from demi.engine.loading.budget import describe_unused


def test(
    context: typer.Context,
    words: Annotated[
        list[str] | None,
        typer.Argument(help="The command that runs the tests.", metavar="-- COMMAND"),
    ] = None,
    runs: Annotated[
        str | None,
        typer.Option(
            "--runs",
            "-n",
            metavar="N",
            help="Stop each test after this many runs, or unlimited [about two seconds' worth].",
        ),
    ] = None,
    max_time: Annotated[
        str | None,
        typer.Option(
            help="Share 30s, 2m or 1h among the tests; reducing a failure is extra [none]."
        ),
    ] = None,
    seed: Annotated[
        str | None, typer.Option(help="The seed that chooses the schedules [random, printed].")
    ] = None,
    workers: Annotated[
        str | None,
        typer.Option(
            "--workers",
            "-j",
            help="The number of processes; it does not change the result [auto: cores].",
        ),
    ] = None,
    with_: Annotated[
        list[str] | None,
        typer.Option(
            "--with", help="Start this server beside the tests; repeatable.", metavar="SERVER"
        ),
    ] = None,
    faults: Annotated[
        bool,
        typer.Option(
            "--faults", help="Try what those servers and their connections can do to a client."
        ),
    ] = False,
    delays: Annotated[
        bool,
        typer.Option(
            "--delays/--no-delays", help="Also let threads lose up to a second.", show_default=False
        ),
    ] = True,
    leaks: Annotated[
        str,
        typer.Option(
            help="Which goroutines a test may not leave behind: new (those that its default schedule"
            " does not leave), all or none."
        ),
    ] = "new",
    baseline: BaselineOption = False,
    shard: ShardOption = "",
    out: Out = None,
    strict: Strict = None,
) -> int:
    """Run a project's own tests under many schedules, and explain the flaky ones.

    The tests need no changes. demi holds their threads, goroutines and child processes before single
    lines, and reduces a failure to the few holds that it needs. The exit code is 1 if a test fails on
    the default schedule or by order alone, and otherwise 5 if a test could not be searched.

    \b
    Examples:
      demi test -- pytest tests/test_pool.py
      demi test -- go test ./raft -run Snapshot
      demi test --with redis -- python repro.py
      demi test -n 5000 -- ./queue_test
    """
    from demi.interpose.processes.programs.launch import require_support

    require_support()  # The modules below need Linux.
    from demi.console import flaky as report
    from demi.engine.suites.flaky import Options, SuiteSearch
    from demi.flaky.search import Leaks, Result

    session: CommandSession = context.obj
    session.target = " ".join(words or ())  # Errors then suggest no list of targets.
    if leaks not in [*Leaks]:
        raise UsageError(f"unknown value {leaks!r}", where="--leaks", remedy=nearest(leaks, Leaks))
    if faults and not with_:
        raise UsageError("--faults needs a server", remedy="add one, as in --with redis")
    given = {"runs": runs, "max_time": max_time, "seed": seed, "workers": workers}
    settings = session.settings("", {**given, "out": out, "strict": strict})
    options = Options(
        with_ or (), faults, float(delays), Leaks(leaks), Shard.parse(shard), baseline
    )
    results: list[Result] = []
    with SuiteSearch(session.project, words or (), settings, options) as search:
        with session.progress() as progress, progress.ticking("building and listing the tests"):
            tests = search.list_tests()
        session.writer.note(report.started_message(search, tests))
        if unused := describe_unused(settings, "test"):
            session.show_notices([unused])
        session.show_notices(search.notes)
        with suppress(KeyboardInterrupt), session.progress() as progress:

            def on_run(count: int) -> None:
                run = f"  run {count}" if count else ""
                progress.update(
                    f"test {len(results) + 1} of {len(tests)}{run}  {progress.elapsed:.0f} s"
                    f"  {short_test_name(search.current)}"
                )

            for result in search.search(tests, on_run):
                results.append(result)
                session.writer.detail(report.result_message(result))
                session.show_notices(result.notes)
                for finding in result.findings:
                    if (group := search.keep(result.test, finding)).finding is finding:
                        session.writer.emit(report.finding_message(search, group))
        decision = search.conclude(results, len(tests))
    for warning in search.ledger.warnings:
        session.writer.emit(notice("note", warning, "warn"))
    session.writer.emit(report.summarize(search, results, len(tests), decision))
    return int(decision.exit_code)
