"""`demi bisect`: find the release or commit in which a violation appeared or was fixed."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from demi.cli.options import TargetOption, TraceFile
from demi.console.messages import command, notice, summary
from demi.console.session import CommandSession
from demi.console.writer import Line
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import plural
from demi.engine.loading.loader import known_targets, load_recorded
from demi.engine.loading.references import rebase_target_path, stored_target
from demi.engine.rechecking.bisect import (
    BisectQuestion,
    CodeChange,
    Provider,
    bisect_versions,
    check_out_commits,
    fails_in,
    install_releases,
    list_commits,
    list_releases,
    spec_in_checkout,
)
from demi.engine.rechecking.reproduction import Reproduction


def bisect(
    context: typer.Context,
    trace: TraceFile = None,
    releases: Annotated[
        str, typer.Option(help="Try the releases of this package.", metavar="PACKAGE")
    ] = "",
    commits: Annotated[
        bool, typer.Option("--commits", help="Try the commits of this git repository.")
    ] = False,
    between: Annotated[
        str,
        typer.Option(
            help=(
                "The range of versions or commits to search, such as 0.3.10..0.3.17 or v1.2.."
                " [all]."
            ),
            metavar="A..B",
        ),
    ] = "",
    build: Annotated[
        str,
        typer.Option(
            help="With --commits: run this command in each checkout first.", metavar="COMMAND"
        ),
    ] = "",
    target: TargetOption = "",
) -> int:
    """Find the release or commit with which a violation appeared, or was corrected.

    The exit code is 0 when it was found, 5 when all versions say the same or nothing can be said.

    \b
    Examples:
      demi bisect traces/pysyncobj/84.min.jsonl --releases pysyncobj
      demi bisect 3 --commits --between v1.2..HEAD --build "make install"
    """
    session: CommandSession = context.obj
    if bool(releases) == commits:
        raise UsageError("give either --releases PACKAGE or --commits")
    question = _make_question(session, trace, target)
    if releases:
        versions = list_releases(releases, between)
        provider = install_releases(releases, versions, session.project.store_folder())
        return int(_bisect_and_report(session, question, versions, provider))
    shas = list_commits(between)
    question = replace(question, spec=spec_in_checkout(question.spec))
    with check_out_commits(shas, build, question.spec) as provider:
        return int(_bisect_and_report(session, question, shas, provider))


def _make_question(session: CommandSession, argument: Path | None, spec: str) -> BisectQuestion:
    """Resolve the trace and name its target in a way that also works in an older checkout."""
    path = session.resolve(argument)
    trace = session.read(path)
    configuration = session.configuration
    if trace.violation is None:
        raise UsageError(
            "the trace shows no violation",
            where=session.trace,
            remedy="give a trace that ends in a violation",
        )
    name = trace.header.target
    spec = session.stored_target(spec)
    if not spec and name not in known_targets(configuration):
        spec = stored_target(session.project.store_folder(), trace.header)
        if not spec:
            load_recorded(name, "", configuration)  # raises, and says how to name the target
    configured = configuration.paths.get(spec or name)
    if configured is not None:  # an older pyproject.toml may not have this entry
        spec = rebase_target_path(configured, Path(configuration.folder), Path())
    return BisectQuestion(path.resolve(), trace.violation.fingerprint, spec)


def _bisect_and_report(
    session: CommandSession, question: BisectQuestion, names: Sequence[str], provider: Provider
) -> ExitCode:
    """Print the result of each version as it arrives, and then the summary."""

    def show_result(index: int, result: Reproduction) -> None:
        """Print whether the version at `index` fails."""
        fails = fails_in(result)
        text = {True: "fails", False: "does not fail", None: f"skipped: {result.reason}"}[fails]
        data = {"version": names[index], "fails": fails, "reason": result.reason}
        session.writer.note(notice("asked", f"{names[index]}  {text}", "head", **data))

    with session.progress() as progress:
        bisection = bisect_versions(
            question,
            len(names),
            provider,
            lambda index: progress.update(f"bisect: testing {names[index]}"),
            show_result,
        )
    change = bisection.change
    tried = {names[index]: fails_in(result) for index, result in sorted(bisection.tested.items())}
    data = {"fingerprint": question.fingerprint, "tried": tried}
    if isinstance(change, CodeChange):
        was_fixed = bool(tried[names[change.before]])
        text = f"{question.fingerprint} {_describe_change(names, change, was_fixed)}"
        session.writer.emit(
            summary(
                "corrected" if was_fixed else "appeared",
                ExitCode.OK,
                [Line("result", text, "good")],
                (),
                **data,
                version=names[change.after],
                unclear=list(names[change.before + 1 : change.after]),
            )
        )
        return ExitCode.OK
    remedies = [result.remedy for result in bisection.tested.values() if result.remedy]
    text, remedy = _describe_no_change(tried, change, remedies)
    lines = [Line("result", text, "warn"), Line("remedy", remedy)]
    path = os.path.relpath(question.trace)
    commands = [command("replay", path, "--lenient", *question.target_options)]
    session.writer.emit(summary("unknown", ExitCode.NOTHING, lines, commands, **data))
    return ExitCode.NOTHING


def _describe_change(names: Sequence[str], change: CodeChange, was_fixed: bool) -> str:
    """Describe in which version a violation appeared or was fixed."""
    verb = "was corrected" if was_fixed else "appeared"
    before = names[change.before]
    after = names[change.after]
    if skipped := change.after - change.before - 1:
        return (
            f"{verb} between {before} and {after}; {plural(skipped, 'version')} could not be tested"
        )
    return f"{verb} in {after}; {before} {'fails' if was_fixed else 'does not fail'}"


def _describe_no_change(
    tried: Mapping[str, bool | None], all_fail: bool | None, remedies: Sequence[str]
) -> tuple[str, str]:
    """Return why no change was found, and what to do about it."""
    tested = [name for name, fails in tried.items() if fails is not None]
    if all_fail is None:
        text = f"only {tested[0]} could be tested" if tested else "no version could be tested"
        return text, remedies[-1] if remedies else "see the reasons after `skipped`"
    first = tested[0]
    last = tested[-1]
    if all_fail:
        text = f"{first} and {last} both fail, so the violation is at least as old as {first}"
        return text, "if there is an older version, include it with --between A..B"
    return f"neither {first} nor {last} fails", "include a version that fails with --between A..B"
