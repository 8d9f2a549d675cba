"""The state of one command: its project, its output, and what it is working on.

The session remembers the target and the trace that a command has named, so that an error raised
anywhere can end with a useful next command.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.confinement.scope import describe_blocked_connections
from demi.console.messages import command, notice
from demi.console.progress import ProgressLine
from demi.console.writer import HumanWriter, Writer, has_screen
from demi.core.atomic_write import write
from demi.core.errors import TargetError, UsageError
from demi.engine.loading.loader import LoadedTarget
from demi.engine.loading.project import (
    Project,
    make_recorded_subject,
    make_subject,
    parse_sets,
    setting_options,
    target_options,
)
from demi.engine.loading.references import TraceReference, is_finding_number, resolve_finding
from demi.engine.loading.settings import Configuration, Settings
from demi.engine.status import StatusFile
from demi.interpose.notices import list_exposure
from demi.interpose.python.process_setup import pin

if TYPE_CHECKING:
    from demi.scheduler.execute import Subject
    from demi.trace.model import RunHeader, Trace


@dataclass
class CommandSession:
    """The context of one command-line invocation: its project, settings and output writer."""

    writer: Writer
    quiet: bool = False
    verbose: bool = False
    color: str = "auto"
    profile: str = ""
    command: str = ""
    """The name of the running command."""
    may_restart: bool = False
    """Whether this process may execute itself again, under the hash seed that a target needs."""
    target: str = ""
    """The name of the target that the command works on."""
    target_option: str = field(default="", repr=False)
    """The value of `--target`."""
    setting_options: list[str] = field(default_factory=list, repr=False)
    """The options that select the target's settings."""
    trace: str = ""
    """The path or the finding's number of the trace that the command works on."""
    reference: TraceReference | None = field(default=None, repr=False)
    """The first trace argument, once it has been resolved."""
    next_on_error: tuple[str, ...] = ()
    """The commands to suggest if an error follows, where the command knows better than `main`."""
    recorded_versions: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Those of the trace whose target was loaded, so that an error can name what is missing here."""
    shown_notices: set[str] = field(default_factory=set, repr=False)

    @cached_property
    def project(self) -> Project:
        """The project in the current directory."""
        return Project(self.profile, self.ensure_hash_seed)

    @property
    def configuration(self) -> Configuration:
        """The `[tool.demi]` table of the nearest pyproject.toml."""
        return self.project.configuration

    def settings(self, target: str, given: Mapping[str, object]) -> Settings:
        """Return the settings for a target. Options in `given` are None if they were not given."""
        return self.project.settings(target, given)

    def ensure_hash_seed(self, seed: str) -> None:
        """Restart the process with the PYTHONHASHSEED that a target or trace needs, if that is allowed."""
        if self.may_restart:
            pin(seed)

    # Output

    def show_notices(self, texts: Sequence[str]) -> None:
        """Print informational notices, each text only once."""
        for text in texts:
            if text not in self.shown_notices:
                self.shown_notices.add(text)
                self.writer.note(notice("note", text))

    def progress(self) -> ProgressLine:
        """Return a progress line, to be used as a context manager."""
        return ProgressLine(self.quiet, self.color)

    @cached_property
    def status(self) -> StatusFile:
        """Where a dashboard reads what this command's search does."""
        return StatusFile(self.project.store_folder())

    def report_phase(self, phase: str, runs: int = 0) -> None:
        if "status" in vars(self):  # A command without a search may have no project.
            self.status.enter(phase, runs)

    def close(self) -> None:
        if "status" in vars(self):
            self.status.remove()

    def search_progress(self, title: str, full_screen: bool) -> ProgressLine:
        """Return the progress display of a search, which the dashboard can see as well."""
        status = self.status
        status.begin(title)
        if full_screen and not self.quiet:
            if has_screen():
                from demi.console.progress import Screen

                ascii_only = "utf" not in (getattr(sys.stdout, "encoding", "") or "").lower()
                return Screen(title, self.quiet, self.color, ascii_only, status)
            self.show_notices(
                [
                    (
                        "--ui needs a terminal of at least 40 columns and 10 rows, so progress is"
                        " shown in one line"
                    )
                ]
            )
        return ProgressLine(self.quiet, self.color, status)

    # Targets

    def load(self, spec: str) -> LoadedTarget:
        """Load the target that the user has named."""
        self.target = spec
        loaded = self.project.load(spec)
        for blocked in describe_blocked_connections():
            self.writer.note(notice("note", blocked))
        if loaded.left_out:
            self.writer.note(notice("left out", loaded.left_out))
        return loaded

    def config(self, loaded: LoadedTarget, bug: str, sets: Sequence[str]) -> dict[str, Any]:
        """Return a target's configuration, given `--bug` and the `KEY=VALUE` of each `--set`."""
        self.setting_options = setting_options(bug, sets)
        try:
            config = self.project.configure(loaded, bug, parse_sets(loaded.target, sets))
        except TargetError:
            if self.setting_options:  # that command lists the bugs and settings
                self.next_on_error = (command("targets", loaded.spec),)
            raise
        self.writer.masker.learn_config(config)
        return config

    # Traces

    def resolve(self, argument: Path | None) -> Path:
        """Return the file of a trace argument: a path, a finding's number, or None for the latest.

        The first argument of a command decides which stored target `load_recorded_target` uses.
        """
        if argument is not None and not is_finding_number(str(argument)):
            reference = TraceReference(argument)
        else:
            number = None if argument is None else int(str(argument)[:18])
            reference = resolve_finding(self.project.store_folder(), number)
        self.reference = self.reference or reference
        self.trace = reference.name
        return reference.path

    def read(self, argument: Path | None) -> Trace:
        """Load the trace that an argument refers to; see `resolve`."""
        from demi.trace.codec import load
        from demi.trace.masking import learn_secrets

        is_resolved = self.reference is not None and argument == self.reference.path
        trace = load(argument if is_resolved and argument else self.resolve(argument))
        learn_secrets(self.writer.masker, trace.header, trace.entries)
        return trace

    def read_masked(self, argument: Path | None) -> Trace:
        """Load a trace for display, without its secrets."""
        from demi.trace.masking import mask_trace

        return mask_trace(self.read(argument))

    def stored_target(self, given: str) -> str:
        """Return the value of `--target`, or else the stored target of the named finding."""
        return given or (self.reference.target if self.reference else "")

    def load_recorded_target(
        self, trace: Trace, given: str, sets: Sequence[str] = (), *, is_lenient: bool = False
    ) -> tuple[LoadedTarget, Subject]:
        """Load the target of a trace and build its world, given `--target` and each `--set`."""
        from demi.trace.model import RECORDING

        if RECORDING in trace.header.extra:
            self.next_on_error = (
                command("view", self.trace),
                command("init", "--from", self.trace),
            )
            raise UsageError(
                "another tool recorded this run, so it can be viewed but not replayed",
                where=self.trace,
                remedy="generate a target from its services and calls",
            )
        self.target_option = given
        self.recorded_versions = trace.header.versions
        loaded = self.project.load_recorded(trace.header, self.stored_target(given))
        self.target = loaded.spec
        chosen = parse_sets(loaded.target, sets)
        subject = make_recorded_subject(
            loaded.target, trace, chosen, self.trace, is_lenient=is_lenient
        )
        self.warn_of_exposure(subject)
        return loaded, subject

    def make_subject(self, loaded: LoadedTarget, config: dict[str, object]) -> Subject:
        subject = make_subject(loaded.target, config)
        self.warn_of_exposure(subject)
        return subject

    def warn_of_exposure(self, subject: Subject) -> None:
        """Say what is unprotected, before any program starts."""
        self.show_notices(list_exposure(subject.world))

    def trace_arguments(self, loaded: LoadedTarget, trace: Trace) -> list[str]:
        """Return the arguments by which another command names this command's trace and target."""
        assert self.reference is not None  # the command has read its trace
        if self.reference.finding is not None and not self.target_option:
            return [self.reference.name]
        return [self.reference.name, *target_options(loaded, trace)]

    def warn_of_other_version(self, trace: Trace, subject: Subject) -> None:
        """Print a warning if another version of the target recorded the trace."""
        header = trace.header
        installed = subject.target.version(subject.config)
        if header.target_version != installed:
            text = (
                f"the trace was recorded with {header.target}"
                f" {header.target_version or '(no version)'},"
                f" but {installed or '(no version)'} is installed"
            )
            data = {"recorded": header.target_version, "installed": installed}
            self.writer.emit(notice("version", text, "warn", **data))


def plain_session() -> CommandSession:
    """Return a session with default output, for use before any option has been read."""
    return CommandSession(HumanWriter(sys.stdout, sys.stderr))


def write_file(path: Path, text: str, *inputs: Path) -> None:
    """Write a file completely or not at all, and never over a source or `inputs`. Raise UsageError."""
    from demi.trace.outputs import require_replaceable

    remedy = "name another file"
    if path.exists() and any(path.samefile(source) for source in inputs):
        raise UsageError("the output would overwrite the trace", where=str(path), remedy=remedy)
    require_replaceable(path)
    try:
        write(path, text)
    except OSError as error:
        what = f"cannot write: {error.strerror or error}"
        raise UsageError(what, where=str(path), remedy=remedy) from error


def subject_of(session: CommandSession, path: Path, target: str) -> Subject:
    """Build the world of a trace file, of which only the header is read. Raise TargetError."""
    from demi.trace.model import Trace

    return session.load_recorded_target(Trace(read_trace_header(path), ()), target)[1]


def read_trace_header(path: Path) -> RunHeader:
    """Read the first line of a trace file. Raise TraceError."""
    from demi.trace.reader import TraceFile

    source = TraceFile(path)
    source.close()
    return source.header
