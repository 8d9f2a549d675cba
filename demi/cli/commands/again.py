"""`demi again`: check which findings still occur with the code as it is now."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import CancelledError, ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Annotated, NamedTuple

import typer

from demi.cli.commands.findings import NO_FINDINGS, Numbers, outcome_word
from demi.cli.options import Strict
from demi.console.messages import command, notice, summary
from demi.console.progress import LIVE_SECONDS
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import StoreError
from demi.core.invariant import Severity
from demi.engine.ledger import Ledger, current_commit, timestamp
from demi.engine.prepare import worker_count
from demi.engine.recheck import (
    DEFAULT_SECONDS,
    MORE_TIME,
    Reproduction,
    recheck_stored,
    without_known_others,
)
from demi.engine.references import finding_target_options, open_findings
from demi.engine.settings import AUTO, parse
from demi.engine.verdict import completed_runs, decide
from demi.store import findings as table
from demi.store.findings import GONE, STILL, UNCLEAR, Finding


def again(
    context: typer.Context,
    numbers: Numbers = None,
    max_time: Annotated[
        str,
        typer.Option(
            help="The time limit for each finding, or 0. Without it, a check takes what it needs.",
            show_default=False,
        ),
    ] = f"{DEFAULT_SECONDS:g}s",
    strict: Strict = None,
    workers: Annotated[
        str,
        typer.Option(
            "--workers",
            "-j",
            help="How many processes to use, or auto. Without it, a cluster gets all processors.",
            show_default=False,
        ),
    ] = "1",
) -> int:
    """Check which findings still occur with the code as it is now.

    Each finding's minimized trace is replayed first. If it no longer fails, other orders of the same
    inputs are tried, or variations of a cluster's faults. The exit code is 1 if a finding still occurs
    that is neither marked as known nor in the baseline, and otherwise 5 if any finding could not be
    checked.

    \b
    Examples:
      demi again
      demi again 3 5 --max-time 5m
    """
    session: CommandSession = context.obj
    seconds = (
        parse("max_time", max_time, "--max-time")
        if _is_given(context, "max_time")
        else DEFAULT_SECONDS
    )
    settings = session.settings("", {"strict": strict, "workers": workers})
    ledger = Ledger(session.project, settings)
    commit = current_commit()
    results: list[tuple[Finding, Reproduction]] = []
    store_error: StoreError | None = None
    with open_findings(session.project.store_folder()) as store:
        root = store.folder.parent.resolve()
        chosen = [table.finding(store, number) for number in numbers or ()]
        chosen = chosen or [*table.findings(store)]
        processes = worker_count(replace(settings, workers=AUTO))
        if _is_given(context, "workers"):
            processes = max(1, worker_count(settings) // max(1, len(chosen)))
        checks = [
            _Check(one, root, seconds, table.discovery_runs(store, one), processes)
            for one in chosen
        ]
        for finding, checked in _check_all(session, checks, worker_count(settings)):
            others = (
                [other for other in table.findings(store, finding.target) if other.id != finding.id]
                if checked.other
                else []
            )
            result = without_known_others(checked, others)
            try:
                table.store_recheck_result(
                    store, finding.id, result.verdict, result.reason, commit, timestamp()
                )
            except StoreError as error:
                store_error = error
            results.append((finding, result))
            is_known = ledger.is_known(result.identity_of(finding))
            session.writer.emit(_result_message(finding, result, is_known))
    if store_error is not None:
        session.writer.emit(notice("note", f"these results are not stored: {store_error}", "warn"))
    counts = Counter(result.verdict for _, result in results)
    failing = [
        finding
        for finding, result in results
        if result.verdict == STILL
        and not finding.known
        and ledger.fails(result.identity_of(finding))
    ]
    unclear = {
        f"finding {finding.id}": result.reason
        for finding, result in results
        if result.verdict == UNCLEAR
    }
    code = decide(failing, completed_runs(len(results), unclear)).exit_code
    commands = [line for finding, result in results for line in _suggest(finding, result, root)][:2]
    if results:
        commands.append(f"demi findings show {failing[0].id}" if failing else "demi findings")
    commands += [
        command("replay", finding.id, "--lenient", *result.today)
        for finding, result in results
        if result.today
    ][:1]
    names = {STILL: "still there", GONE: "gone", UNCLEAR: "unclear"}
    text = ", ".join(
        f"{counts[verdict]} {name}" for verdict, name in names.items() if counts[verdict]
    )
    totals = {outcome_word(verdict): counts[verdict] for verdict in names}
    session.writer.emit(
        summary("checked", code, [Line("result", text or NO_FINDINGS)], commands, **totals)
    )
    return int(code)


def _is_given(context: typer.Context, option: str) -> bool:
    source = context.get_parameter_source(option)
    return source is not None and source.name != "DEFAULT"


def _suggest(finding: Finding, result: Reproduction, root: Path) -> list[str]:
    """Return the command that shows a new failing run, settles an unclear answer, or looks further."""
    options = finding_target_options(finding, root, Path.cwd())
    if result.saved:
        return [command("view", result.saved, *options)]
    if result.remedy == MORE_TIME:
        return [command("again", finding.id)]
    if result.counts and result.verdict != STILL:
        return [command("fuzz", options[-1] if options else finding.target, "--max-time", "10m")]
    return []


class _Check(NamedTuple):
    """A finding with the arguments of `recheck_stored`."""

    finding: Finding
    root: Path
    seconds: float
    discovery: int
    workers: int


def _check_all(
    session: CommandSession, checks: Sequence[_Check], workers: int
) -> Iterator[tuple[Finding, Reproduction]]:
    """Check up to `workers` findings at a time, and yield the results in the order of `checks`."""
    if min(workers, len(checks)) <= 1:
        yield from ((check.finding, _check(session, check)) for check in checks)
        return
    stopped = threading.Event()

    def stop_if_asked() -> None:
        """End a thread's check, and with it its process, once the command has been interrupted."""
        if stopped.is_set():
            raise CancelledError

    pool = ThreadPoolExecutor(workers)
    try:
        futures = [pool.submit(_recheck, check, on_tick=stop_if_asked) for check in checks]
        for (finding, *_), future in zip(checks, futures, strict=True):
            with session.progress() as progress:
                while not wait([future], LIVE_SECONDS).done:
                    progress.update(f"again  finding {finding.id}  {progress.elapsed:.0f} s")
            yield finding, future.result()
    finally:
        stopped.set()
        pool.shutdown(cancel_futures=True)


def _recheck(check: _Check, **callbacks: Callable[..., None]) -> Reproduction:
    finding, root, seconds, discovery, workers = check
    return recheck_stored(
        finding, root, seconds=seconds, discovery=discovery, workers=workers, **callbacks
    )


def _check(session: CommandSession, check: _Check) -> Reproduction:
    """Check one finding with a progress line, and report its first replay as soon as that passes."""
    finding = check.finding
    seconds = check.seconds
    with ExitStack() as display:
        progress = display.enter_context(session.progress())
        activity, limit = "replaying", ""

        def on_replay(result: Reproduction) -> None:
            """Report that the first replay passed, and restart the progress line for trying other orders."""
            nonlocal progress, activity, limit
            display.close()
            text = f"finding {finding.id}: {result.reason}; trying other orders"
            session.writer.note(notice("replayed", text, id=finding.id))
            progress = display.enter_context(session.progress())
            activity = "trying other orders"
            limit = (
                f" (none begins after {seconds:g} s)"
                if seconds and seconds is not DEFAULT_SECONDS
                else ""
            )

        def on_estimate(text: str) -> None:
            nonlocal activity
            activity = "varying its faults"
            progress.remark(Line("checking", f"finding {finding.id}: {text}"))

        return _recheck(
            check,
            on_replay=on_replay,
            on_estimate=on_estimate,
            on_tick=lambda: progress.update(
                f"again  finding {finding.id}  {activity}  {progress.elapsed:.0f} s{limit}"
            ),
        )


def _result_message(finding: Finding, result: Reproduction, is_in_baseline: bool) -> Message:
    """Build the message that reports whether a finding still occurs."""
    word = outcome_word(result.verdict)
    style = {"gone": "good", "still": "bad", "unclear": "warn"}[word]
    text = f"finding {finding.id}, {finding.fingerprint} in {finding.target}: {result.reason}"
    if result.severity is not Severity.FAILURE:
        text, style = f"{text} (severity: {result.severity.value})", "warn"
    if is_in_baseline:
        text += "; it is in the baseline"
        style = "warn" if result.verdict == STILL else style
    data = {
        "id": finding.id,
        "verdict": word,
        "outcome": word,
        "reason": result.reason,
        "known": finding.known or is_in_baseline,
        "settings": result.recorded,
        "severity": result.severity.value,
        "saved": result.saved,
        "counts": dict(result.counts),
        "remarks": list(result.remarks),
    }
    lines = [Line(word, text, style), *(Line("note", remark) for remark in result.remarks)]
    if result.is_gone and result.counts:
        lines.append(Line("note", "a fix that only makes the bug rarer can pass this check"))
    if result.saved:
        lines.append(Line("saved", result.saved, wrap=False))
    if result.recorded:
        advice = (
            f"the finding was recorded with {result.recorded}; pass {' '.join(result.today)}"
            " to check it with the current default"
        )
        lines.append(Line("settings", advice, "warn"))
    return Message("again", data, tuple(lines))
