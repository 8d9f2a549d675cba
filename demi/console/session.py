"""One use of the command line: what the user said, and how to get from names to what they mean.

Every command needs the same steps (configuration, target, settings, subject, trace), so
they are taken here once, everything that can be wrong with the words is refused before anything runs, and a
failure anywhere knows which target and which trace it was about.

Not here: what the commands do.
"""

from __future__ import annotations

import json
import os
import re
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.console.progress import ProgressLine
from demi.console.writer import HumanWriter, Writer, has_screen
from demi.core.atomic_write import write
from demi.core.errors import DemiError, TargetError, UsageError, meant_keyword
from demi.core.invariant import same_bug
from demi.core.target import Target, configure, configure_recorded, find, names
from demi.engine.loader import LoadedTarget, load_recorded, load_target
from demi.engine.settings import (
    AUTO,
    RANDOM,
    WORKERS_MAX,
    Configuration,
    Settings,
    read_configuration,
)
from demi.engine.status import Reporter
from demi.interpose.python.process_setup import pin

if TYPE_CHECKING:
    from demi.fuzzer.plan import FuzzPlan
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace


from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from demi.scheduler.execute import Subject
    from demi.trace.model import RunHeader, Trace


SEED_BITS = 32  # of a seed that is drawn: short enough to read out, long enough not to repeat


@dataclass
class CommandSession:
    """writer, quiet, verbose, color: from the global options.  target, trace: what it is about.

    profile: of the configuration.  given: what `--target` said.  pins: may the process be started again,
    under the hash seed that a target needs?
    words: the options that choose the settings of the target.  again: commands that a failure should end
    with, if it is known.  told: notices that were shown.
    """

    writer: Writer
    quiet: bool = False
    verbose: bool = False
    color: str = "auto"
    command: str = ""
    target: str = ""
    trace: str = ""
    given: str = field(default="", repr=False)
    words: list[str] = field(default_factory=list)
    again: tuple[str, ...] = ()
    profile: str = ""
    pins: bool = False
    told: set[str] = field(default_factory=set, repr=False)

    @cached_property
    def configuration(self) -> Configuration:
        """The nearest pyproject.toml."""
        return read_configuration(Path.cwd())

    def progress(self) -> ProgressLine:
        return ProgressLine(self.quiet, self.color)

    @property
    def watched(self) -> bool:
        """Does a server want to know how far a search is?"""
        folder = self.configuration.store_folder(self.settings("", {}))
        return folder is not None and Reporter(folder, "").watched

    def campaign(self, title: str, ui: bool) -> ProgressLine:
        """A progress line, or a full screen where one was asked for and can be."""
        folder = self.configuration.store_folder(self.settings("", {}))
        reporter = Reporter(folder, title) if folder else None
        if not ui or self.quiet:
            return ProgressLine(self.quiet, self.color, reporter)
        if not has_screen():
            from demi.console.messages import notice

            self.writer.note(
                notice("note", "--ui needs a terminal of 40 x 10; progress is shown in one line")
            )
            return ProgressLine(self.quiet, self.color, reporter)
        from demi.console.progress import Screen

        encoding = getattr(sys.stdout, "encoding", "") or ""
        return Screen(title, self.quiet, self.color, "utf" not in encoding.lower(), reporter)

    def settings(self, target: str, given: Mapping[str, Any]) -> Settings:
        """All settings; `given` are the command line's, None where not given."""
        return self.configuration.settings(target, given, self.profile)

    def load(self, spec: str) -> LoadedTarget:
        """The target the user named."""
        self.target = spec
        loaded = load_target(spec, self.configuration)
        self.pin(loaded.target.hash_seed)
        if loaded.left_out:
            from demi.console.messages import notice

            self.writer.note(notice("left out", loaded.left_out))
        return loaded

    def pin(self, seed: str) -> None:
        """Go on under the hash seed that a target or a trace needs; see `interpose/process_setup.py`."""
        if self.pins:
            pin(seed)

    def config(self, loaded: LoadedTarget, bug: str, words: Sequence[str]) -> dict[str, Any]:
        """The target's configuration: its defaults, the bug's, the file's, then `--set`."""
        target = loaded.target
        self.words = settings_words(bug, words)
        chosen = dict(self.configuration.sets.get(loaded.spec, {}))
        if bug and bug != "none":  # the command line asks for a bug: the file may not undo it
            found = target.bugs.get(bug) or target.bugs.get(f"{target.name}-{bug}")
            chosen = {k: v for k, v in chosen.items() if found is None or k not in found.config}
        try:
            return configure(target, bug, {**chosen, **parse_sets(target, words)})
        except TargetError:
            from demi.console.messages import command

            if self.words:  # it lists the bugs and settings
                self.again = (command("targets", loaded.spec),)
            raise

    def read(self, path: Path) -> Trace:
        from demi.trace.codec import load

        self.trace = str(path)
        return load(path)

    def recorded(
        self, trace: Trace, given: str, words: Sequence[str] = ()
    ) -> tuple[LoadedTarget, Subject]:
        """The subject of a trace.  given: `--target`.  Raises TargetError when it cannot be that."""
        from demi.console.messages import command
        from demi.scheduler.execute import as_recorded
        from demi.trace.model import RECORDING

        if RECORDING in trace.header.extra:
            self.again = (command("view", self.trace), command("init", "--from", self.trace))
            raise UsageError(
                "another tool recorded this run: it says what happened, not how to make it happen again",
                where=self.trace,
                remedy="write a target from its services and calls",
            )
        self.given = given
        loaded = load_recorded(trace.header.target, given, self.configuration)
        self.target = loaded.spec
        target = as_recorded(loaded.target, trace.header)
        self.pin(target.hash_seed)
        try:
            config = configure_recorded(target, trace.header.config, parse_sets(target, words))
        except TargetError as error:
            raise TargetError(
                error.what,
                where=self.trace,
                remedy=f"the trace does not fit this target; {error.remedy}",
            ) from None
        subject = make_subject(target, config)
        if tuple(subject.world.names) != trace.header.nodes:
            raise TargetError(
                f"the trace has nodes {', '.join(trace.header.nodes)}; "
                f"{target.name} makes {', '.join(subject.world.names)}",
                where=self.trace,
                remedy="is it another target, or another release of it?",
            )
        return replace(loaded, target=target), subject


def plain_session() -> CommandSession:
    """Before any option is read."""
    import sys

    return CommandSession(HumanWriter(sys.stdout, sys.stderr))


def on_cluster(search: str) -> Callable[..., Any]:
    """What does the tasks of a search, "hunt" or "explore", on the cluster of the option `--on`."""
    return load_entry_point("demi.engines", search)


def load_entry_point(group: str, name: str) -> Callable[..., Any]:
    """What demi has, but only names in its entry points, since the core does not import it.

    Raises UsageError where the code is newer than its installation, as after `git pull`.
    """
    if name not in names({}, group):
        raise UsageError(
            f"the installation of demi is older than its code: it has no {name!r} in {group}",
            remedy="install demi again, as with pip install -e .",
        )
    found: Callable[..., Any] = find({}, group, name, "part")
    return found


def make_subject(target: Target, config: dict[str, Any]) -> Subject:
    """Build a world.  Raises TargetError when the target's own code fails."""
    from demi.scheduler.execute import Subject

    try:
        return Subject(target, config)
    except DemiError:
        raise
    except Exception as error:
        at = traceback.extract_tb(error.__traceback__)[-1]
        raise TargetError(
            f"{target.name} cannot be built: {type(error).__name__}: {error}"[:300],
            where=f"{os.path.basename(at.filename)}:{at.lineno}",
            remedy=meant_keyword(error) or "correct the target's code, or its settings",
        ) from error


def trace_path(settings: Settings, name: str) -> Path:
    """A file in the folder for traces; what a target may have in a name and a file may not becomes `_`."""
    return Path(settings.out) / (re.sub(r"[^\w.-]", "_", name) + ".jsonl")


def write_file(path: Path, text: str, *read: Path) -> None:
    """Write a whole file or leave what was there.  Raises UsageError."""
    if path.exists() and any(path.samefile(one) for one in read):
        raise UsageError("would overwrite the trace", where=str(path), remedy="name another file")
    try:
        write(path, text)
    except OSError as error:
        raise UsageError(
            f"cannot write: {error.strerror or error}", where=str(path), remedy="name another file"
        ) from error


def tell_version(session: CommandSession, trace: Trace, subject: Subject) -> None:
    """Say so when another release of the target made the trace."""
    from demi.console.messages import notice

    header, here = trace.header, subject.target.version(subject.config)
    if header.target_version != here:
        session.writer.emit(
            notice(
                "version",
                f"recorded with {header.target} {header.target_version or '(no version)'}; "
                f"installed is {here or '(no version)'}",
                "warn",
                recorded=header.target_version,
                installed=here,
            )
        )


def settings_words(bug: str, sets: Sequence[str]) -> list[str]:
    """The options that choose these settings again."""
    return [*(["--bug", bug] if bug else []), *(word for one in sets for word in ("--set", one))]


def not_default(target: Target, config: Mapping[str, Any]) -> tuple[str, list[str]]:
    """What a run was recorded with that is not as the target has it today, and `--set` words for the latter.

    Both are empty where all is as by default.
    """
    now = {name: value for name, value in target.defaults.items() if config.get(name) != value}
    recorded = " ".join(_set(name, config.get(name)) for name in now)
    return recorded, [word for name in now for word in ("--set", _set(name, now[name]))]


def _set(name: str, value: Any) -> str:
    """`careful=true`, as `--set` takes it."""
    return f"{name}={value if isinstance(value, str) else json.dumps(value)}"


def parse_sets(target: Target, words: Sequence[str]) -> dict[str, Any]:
    """`--set key=value` as a mapping; a list is written as JSON."""
    import msgspec

    chosen: dict[str, Any] = {}
    for word in words:
        key, equals, value = word.partition("=")
        if not equals:
            raise UsageError(f"--set wants KEY=VALUE, not {word!r}", remedy="as in --set nodes=5")
        chosen[key] = value
        if isinstance(target.defaults.get(key), list):
            try:
                chosen[key] = msgspec.json.decode(value)
            except msgspec.DecodeError:
                raise UsageError(
                    f"--set {key} wants a JSON list, not {value!r}", remedy=f"as in {key}='[1, 2]'"
                ) from None
    return chosen


def draw_seed(settings: Settings) -> int:
    """The seed: as given, or a new one.  The only chance in demi, and it is told to the user."""
    if settings.seed != RANDOM:
        return settings.seed
    return int.from_bytes(os.urandom(SEED_BITS // 8), "big")


def worker_count(settings: Settings) -> int:
    """How many processes: as given, or one per physical core that we may use."""
    if settings.workers != AUTO:
        return settings.workers
    import psutil

    cores = psutil.cpu_count(logical=False) or os.cpu_count() or 1
    if hasattr(os, "sched_getaffinity"):
        cores = min(cores, len(os.sched_getaffinity(0)))
    return max(1, min(cores, WORKERS_MAX))


def shows(expected: str, fingerprint: str) -> bool:
    """Is a fingerprint the expected one, or that invariant's in any form?"""
    return same_bug(expected, fingerprint) or fingerprint.startswith(expected + "/")


@dataclass(frozen=True, slots=True)
class ViolationFilter:
    """Which violations count.  expect: a fingerprint, "" for any.  only, ignored: names of invariants.

    each: find one violation of each fingerprint.
    """

    expect: str = ""
    only: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
    each: bool = False

    @property
    def words(self) -> list[str]:
        """The same as options."""
        return [
            *(["--expect", self.expect] if self.expect else []),
            *(word for name in self.only for word in ("--invariant", name)),
            *(word for name in self.ignored for word in ("--ignore", name)),
            *(["--each"] if self.each else []),
        ]


ANY = ViolationFilter()


@dataclass(frozen=True, slots=True)
class PreparedHunt:
    """A hunt that is ready to start.  words: options that make the same runs again,
    but for seed and strategy.  ui: show it on a full screen.  new_only: known findings do not count.
    """

    loaded: LoadedTarget
    settings: Settings
    config: dict[str, Any]
    subject: Subject
    plan: FuzzPlan
    bug: str
    words: tuple[str, ...]
    ui: bool = False
    new_only: bool = False


def subject_of(session: CommandSession, path: Path, target: str) -> Subject:
    """The target of a trace file.  Raises TargetError."""
    from demi.trace.model import Trace

    return session.recorded(Trace(read_trace_header(path), ()), target)[1]


def read_trace_header(path: Path) -> RunHeader:
    """The first line of a trace file.  Raises TraceError."""
    from demi.trace.reader import TraceFile

    source = TraceFile(path)
    source.close()
    return source.header
