"""Format a violation that the engine has saved and minimized."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.messages import (
    advisory_without_trace,
    command,
    copies_message,
    debug_command,
    describe_rate,
    first_story_message,
    from_notice,
    minimizer_pass_message,
    notice,
    story_message,
    violation_message,
)
from demi.console.minimize_progress import describe_minimization
from demi.console.session import CommandSession
from demi.console.writer import Line, Message, Writer
from demi.core.formatting import plural
from demi.engine.drivers import driver_for
from demi.engine.events import (
    CopiesFollowed,
    FindingMatch,
    FirstStory,
    HuntEvent,
    MinimizedViolation,
    MinimizeProgress,
    Notice,
    StoryConfirmed,
)
from demi.engine.loading.loader import LoadedTarget
from demi.engine.loading.project import target_options
from demi.engine.status import MINIMIZING
from demi.fuzzer.run import ends_process

if TYPE_CHECKING:
    from demi.console.report import PrintedStory
    from demi.engine.ledger import Ledger
    from demi.engine.loading.settings import Settings
    from demi.fuzzer.results import Advisory
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace

MAY_DIFFER = "a run may not be reproducible, so a finding is a failure rate and not a proof"
REPLAYS_OF_INEXACT = 20


def finding_message(match: FindingMatch) -> Message:
    """Say which stored finding a violation belongs to, and whether that is new."""
    finding = match.finding
    data = {
        "id": finding.id,
        "new": match.is_new,
        "seen": finding.seen,
        "known": finding.known,
        "link": finding.link,
    }
    link = f"; {finding.link}" if finding.link else ""
    line = Line("known", f"finding {finding.id}, seen {plural(finding.seen, 'time')}{link}")
    if match.before is None:
        line = Line("new", f"finding {finding.id}")
    elif match.has_returned:
        line = Line("back", f"finding {finding.id}, which was gone at the last check{link}", "warn")
    return Message("finding", data, (line,))


def changed_cause_message(original: Path, number: int | None) -> Message:
    """Warn that a minimized run may fail for another reason than its original, which may be a finding."""
    text = (
        "the minimized run executes code that the original does not, so it may fail for another"
        f" reason; the original is kept as {f'finding {number}' if number else original}"
    )
    return notice("caution", text, "warn", saved=str(original), id=number)


def write_caution(writer: Writer, finding: MinimizedViolation) -> None:
    """Print `changed_cause_message`, if it applies."""
    if finding.may_be_another_bug:
        number = finding.original_match.finding.id if finding.original_match else None
        writer.emit(changed_cause_message(finding.original_path, number))


def baseline_lines(ledger: Ledger, added: int | None) -> list[Line]:
    """Say how many entries a command has added to the baseline, or else how many it has seen again."""
    file = os.path.relpath(ledger.baseline.path)
    if added is not None:
        return [Line("baseline", f"{plural(added, 'finding')} added to {file}; commit that file")]
    if not ledger.baseline.entries:
        return []
    total = plural(len(ledger.baseline.entries), "finding")
    return [Line("baseline", f"{ledger.count_known()} of {total} in {file} seen again")]


def next_commands(
    loaded: LoadedTarget, subject: Subject, finding: MinimizedViolation, *, by_number: bool = True
) -> list[str]:
    """Return the commands that examine a finding.

    Args:
        loaded: The target.
        subject: Its world.
        finding: The violation.
        by_number: Name the finding by its number if the store holds this very trace.
    """
    from demi.render.clusters.watch_hint import suggest_watch_options

    trace = [str(finding.path), *target_options(loaded, finding.original)]
    if by_number and finding.match is not None and finding.match.holds_trace:
        trace = [str(finding.match.finding.id)]
    commands = [command("view", *trace)]
    if ends_process(finding.original.violation):  # a command that runs it would not come back
        return commands
    if options := suggest_watch_options(finding.trace):
        commands.append(command("watch", *trace, *options))
    repeat = (
        [] if subject.world.capabilities.exact else ["--lenient", "--times", REPLAYS_OF_INEXACT]
    )
    commands.append(command("replay", *trace, *repeat))
    if finding.report is None and not driver_for(loaded.target).minimizes_findings:
        commands.append(command("minimize", *trace))
    if finding.stack or _has_python_frames(finding.trace):
        return [*commands, command("debug", *trace)]
    return [*commands, *debug_command(subject.world, *trace)]


def _has_python_frames(trace: Trace) -> bool:
    """Return whether the cause of a trace's violation points to a line of Python source."""
    from demi.render.cause import find_cause

    sites = find_cause(trace).sites
    return any(frame.file.endswith(".py") for site in sites for frame in site.frames)


def write_finding(
    writer: Writer,
    subject: Subject,
    finding: MinimizedViolation,
    commands: Sequence[str],
    *,
    fails: bool = True,
    show_commands: bool = False,
    printed: PrintedStory | None = None,
) -> None:
    """Print the full report of a violation, including the result of its minimization.

    Args:
        writer: The output.
        subject: The target's world.
        finding: The violation.
        commands: The commands that examine it, which the JSON output always has.
        fails: Whether it fails the command. If not, its JSON type is `advisory`.
        show_commands: Print the commands now, because no summary will.
        printed: The story that a `MinimizeReporter` has printed already.
    """
    original = finding.original
    report = finding.report
    for index, finished_stage in enumerate(report.stages if report else ()):
        writer.detail(minimizer_pass_message(finished_stage, with_heading=index == 0))
    can = subject.world.capabilities
    if finding.rate is not None:
        writer.emit(
            describe_rate(finding.rate, f"{can.how}, not deterministic: the result fails in")
        )
    elif not can.exact:
        writer.note(notice("tier", f"{can.tier}, {can.how}: {MAY_DIFFER}"))
    varied = {
        key: value
        for key, value in original.header.settings.items()
        if key in subject.target.vary and value != subject.config.get(key)
        if finding.trace.header.config.get(key)
        != subject.config.get(key)  # It may be minimized away.
    }
    if varied:
        text = " ".join(f"{key}={value}" for key, value in varied.items())
        writer.emit(notice("with", f"{text}, chosen from vary for this run", settings=varied))
    write_caution(writer, finding)
    writer.emit(
        violation_message(
            original,
            finding.violation,
            saved=finding.original_path,
            minimized=finding.path if report else None,
            report=report,
            next_commands=commands,
            show_commands=show_commands,
            finding=finding_message(finding.match) if finding.match else None,
            confirmed=from_notice(finding.confirmation) if finding.confirmation else None,
            only_if=finding.timer_assumption,
            stack=finding.stack,
            fails=fails,
            is_known=finding.is_known,
            has_number=bool(finding.match and finding.match.holds_trace and finding.report),
            printed=printed,
        )
    )


def write_advisory(
    writer: Writer,
    loaded: LoadedTarget,
    subject: Subject,
    advisory: Advisory,
    finding: MinimizedViolation | None,
    printed: PrintedStory | None = None,
) -> None:
    """Print a possible violation or a note, with its traces if it was recorded."""
    if finding is None:
        writer.emit(
            advisory_without_trace(advisory.first.violation, advisory.first.seed, writer.masker)
        )
    else:
        commands = next_commands(loaded, subject, finding)
        write_finding(writer, subject, finding, commands, fails=False, printed=printed)


class MinimizeReporter:
    """A listener that shows the minimizer's progress, notices and story. Use it as a context manager.

    Attributes:
        printed: The latest story that it has printed, with which the full report then need not begin.
    """

    def __init__(self, session: CommandSession, *, prints_story: bool = True) -> None:
        self.printed: PrintedStory | None = None
        self._prints_story = prints_story
        self._session = session
        self._progress = session.progress()
        self._is_showing = False
        self._least_size = 0

    def __enter__(self) -> MinimizeReporter:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Remove the progress line. The next progress event shows a new one."""
        if self._is_showing:
            self._is_showing = False
            self._progress.__exit__()

    def __call__(self, event: HuntEvent) -> None:
        """Show a progress event on the progress line. Any other event removes that line."""
        if isinstance(event, MinimizeProgress):
            self._session.report_phase(MINIMIZING)
            if not self._is_showing:
                self._progress = self._session.progress().__enter__()
                self._is_showing = True
                self._least_size = event.size
            self._least_size = min(self._least_size, event.size)
            text = describe_minimization(event, self._least_size)
            self._progress.update(f"minimize  {text}  {self._progress.elapsed:.0f} s")
            return
        self.close()
        if isinstance(event, Notice):
            write_notice(self._session, event)
        elif isinstance(event, StoryConfirmed) and self._prints_story:
            self._write_story(event.trace)
        elif isinstance(event, FirstStory) and self._prints_story:
            self._write_first_story(event)
        elif isinstance(event, CopiesFollowed) and self._prints_story:
            self._session.writer.note(copies_message(event.trace))

    def _write_first_story(self, event: FirstStory) -> None:
        if message := first_story_message(event.trace, event.path):
            self._session.writer.note(message)

    def _write_story(self, trace: Trace) -> None:
        if (story := story_message(trace)) is not None:
            message, self.printed = story
            self._session.writer.emit(message)


def write_notice(session: CommandSession, event: Notice) -> None:
    """Print a notice of the engine. `--quiet` hides all but warnings."""
    if event.is_warning:
        session.writer.emit(from_notice(event))
    elif event.topic == "note":
        session.show_notices([event.text])
    else:
        session.writer.note(from_notice(event))


def raise_minimizer_error(
    session: CommandSession, loaded: LoadedTarget, finding: MinimizedViolation
) -> None:
    """Raise the error that ended a finding's minimization, now that the original has been shown."""
    if finding.error is not None:
        session.trace = str(finding.original_path)
        session.target_option = "".join(target_options(loaded, finding.original)[1:])
        raise finding.error


def keep_and_show(
    session: CommandSession,
    loaded: LoadedTarget,
    subject: Subject,
    settings: Settings,
    trace: Trace,
    found_by: str,
) -> bool:
    """Save, minimize, store and print a violation that the command `found_by` has found.

    Return whether the violation fails the command.
    """
    from demi.engine.searching.findings import enter_violation

    with MinimizeReporter(session) as reporter:
        entered = enter_violation(
            session.project, loaded, subject, settings, trace, found_by, reporter
        )
        finding = entered.process(settings, reporter)
    fails = finding.violation.severity.fails(settings.strict) and not finding.is_known
    commands = next_commands(loaded, subject, finding)
    write_finding(
        session.writer,
        subject,
        finding,
        commands,
        fails=fails,
        show_commands=True,
        printed=reporter.printed,
    )
    raise_minimizer_error(session, loaded, finding)
    return fails
