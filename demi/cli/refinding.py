"""Give a command that replays a run that fails here, when the recorded one diverges."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from demi.console.messages import command, notice
from demi.console.session import CommandSession
from demi.core.errors import DemiError, DivergenceError, UsageError
from demi.core.formatting import plural
from demi.core.same_failure import is_same_violation
from demi.engine.loading.loader import LoadedTarget
from demi.engine.loading.project import make_recorded_subject, target_options
from demi.engine.loading.references import TraceReference
from demi.engine.searching.refinding import (
    FOUND_FROM,
    can_find_again,
    complete_run,
    find_again,
    find_divergence,
    follow_older_trace,
    is_older,
)
from demi.scheduler.execute import Subject, as_recorded
from demi.scheduler.replay import Divergence
from demi.trace.codec import digest, load, save, sibling_path
from demi.trace.model import Trace
from demi.trace.reader import TraceFile

_TAG = "here"


def save_run(session: CommandSession, loaded: LoadedTarget, run: Trace) -> Path | None:
    """Write a run that was found again into the folder of traces, and say where, or why not."""
    from demi.engine.searching.findings import trace_path, violation_path  # Slow to import.

    settings = session.settings(loaded.spec, {})
    if run.violation is None:
        path = sibling_path(trace_path(settings, f"{run.header.target}-{digest(run)[:8]}"), _TAG)
    else:
        path = sibling_path(violation_path(settings, run), _TAG)
    try:
        save(run, path)
    except DemiError as error:
        session.writer.emit(notice("note", f"the failing run is not saved: {error}", "warn"))
        return None
    session.writer.emit(notice("saved", str(path), saved=str(path)))
    return path


def note_divergence(session: CommandSession, found: Divergence) -> None:
    text = f"{found.title}; {found.causes}"
    session.writer.emit(notice("diverged", text, "warn", step=found.step + 1, cause=found.causes))


class LocalRun:
    """The trace of a command with its world, which this context manager closes.

    Attributes:
        trace: The recorded run, or the one that has replaced it.
        path: The file of that replacement, if there is one.
    """

    def __init__(
        self, session: CommandSession, loaded: LoadedTarget, subject: Subject, trace: Trace
    ) -> None:
        self._session = session
        self._loaded = loaded
        self._original = trace
        self.subject = subject
        self.trace = trace
        self.path: Path | None = None

    def __enter__(self) -> LocalRun:
        return self

    def __exit__(self, *_: object) -> None:
        self.subject.__exit__()

    def require_path(self) -> Path:
        """Return the file of the replacement. Raise UsageError if it could not be written."""
        if self.path is None:
            remedy = "run the command in a folder where demi may write"
            raise UsageError("this command needs the new run as a file", remedy=remedy)
        return self.path

    def find_divergence(self, until: int | None = None) -> Divergence | None:
        with self._session.progress() as progress:
            progress.update(f"{self._session.command}  replaying the trace")
            return find_divergence(self.subject, self.trace, until)

    def follow_older_rules(self, step: int = 0, seconds: float = 0.0) -> None:
        """Call `replace` if the trace states older rules, and diverges up to a step or, for 0, at all."""
        if is_older(self.subject, self.trace) and (found := self.find_divergence(step or None)):
            self.replace(found, step, seconds)

    @property
    def can_be_replaced(self) -> bool:
        return self.trace.violation is not None and can_find_again(self.subject)

    def recover(self, error: DivergenceError, step: int = 0, seconds: float = 0.0) -> None:
        """Call `replace` if the trace is the reason for an error, and else raise that error."""
        found = self.find_divergence(step or None) if self.can_be_replaced else None
        if found is None:
            raise error
        self.replace(found, step, seconds)

    def replace(self, found: Divergence, step: int = 0, seconds: float = 0.0) -> None:
        """Continue with another run that has the violation. Raise DivergenceError if there is none,
        or InconclusiveError for a trace with older rules.

        Args:
            found: Where the trace diverges.
            step: The step that the user has asked for, up to which that run must have the same events.
            seconds: No further run begins after this time, unless it is 0.
        """
        session = self._session
        note_divergence(session, found)
        if not self._reuse_saved():
            self._search(found, seconds)
        if self.path is not None:
            session.reference = TraceReference(self.path)
            session.trace = str(self.path)
        recorded, own = (
            [entry.id for entry in one.entries[:step]] for one in (self._original, self.trace)
        )
        if recorded != own:
            arguments = session.trace, *target_options(self._loaded, self.trace)
            session.next_on_error = (
                command("view", *arguments),
                command(session.command, *arguments),
            )
            raise DivergenceError(
                f"step {step} of the recording does not happen here, and the new run has other steps",
                where="--at",
                remedy="choose a step of the new run, or leave out --at",
            )

    def _search(self, found: Divergence, seconds: float) -> None:
        session = self._session
        made = 0
        with session.progress() as progress:

            def keep_going(runs: int, planned: int) -> bool:
                nonlocal made
                made = runs
                progress.update(
                    f"finding the failure again  {runs} of {planned} runs  {progress.elapsed:.0f} s"
                )
                return not 0 < seconds <= progress.elapsed

            progress.update("finding the failure again")
            session.next_on_error = self._list_ways_out()
            find = follow_older_trace if is_older(self.subject, self._original) else find_again
            run = find(self.subject, self._original, keep_going)
            if run is None:
                raise DivergenceError(
                    f"the trace does not replay, and its failure was not found again: {found.brief()}",
                    remedy="use the recorded versions of everything, or check whether the bug is fixed;"
                    " for a system that is not deterministic, use demi minimize --repeat",
                )
            session.next_on_error = ()
            self._switch_to(run)
            progress.update("verifying the new run")
            self.trace = complete_run(self.subject, run, self._original)
        what = "the failure" if run.violation else "its events"
        text = f"{what} again, in a new run of {plural(len(run), 'step')}; the original stays"
        session.writer.emit(notice("found", text, steps=len(run), runs=made + 1))
        self.path = save_run(session, self._loaded, self.trace)

    def _list_ways_out(self) -> tuple[str, ...]:
        """Return the commands to suggest if no run can replace the trace."""
        session = self._session
        arguments = session.trace_arguments(self._loaded, self._original)
        if self._original.violation is None:
            return command("replay", *arguments, "--lenient"), command("view", *arguments)
        is_stored = session.reference is not None and session.reference.finding is not None
        again = command("again", *(arguments[:1] if is_stored else arguments))
        return again, command("view", *arguments)

    def _reuse_saved(self) -> bool:
        """Take the run that an earlier command has found, so that the numbers of its steps stay valid."""
        for path, run in self._list_saved():
            self._switch_to(run)
            if self.find_divergence() is None:
                self.path = path
                text = f"the failure again in {path}, which an earlier command has saved"
                self._session.writer.emit(notice("found", text, steps=len(run), saved=str(path)))
                return True
        self._switch_to(self._original)
        return False

    def _list_saved(self) -> Iterator[tuple[Path, Trace]]:
        folder = Path(self._session.settings(self._loaded.spec, {}).out)
        origin = digest(self._original)
        config = self.subject.config
        for path in sorted(folder.glob(f"*.{_TAG}.jsonl")):
            with suppress(DemiError):
                with closing(TraceFile(path)) as file:
                    header = file.header
                if (
                    header.extra.get(FOUND_FROM) == origin
                    and config.items() <= header.config.items()
                ):
                    run = load(path)
                    if is_same_violation(self._original.violation, run.violation):
                        yield path, run

    def _switch_to(self, run: Trace) -> None:
        """Make a run the current one, with a new world if it has other settings."""
        old = self.trace.header
        new = run.header
        if new.config not in (old.config, self.subject.config):
            self.subject.__exit__()
            self.subject = make_recorded_subject(as_recorded(self._loaded.target, new), run, {})
        # Workers build their own worlds from the target.
        self.subject.target = replace(self.subject.target, shared_start=new.shared_start)
        self.trace = run
