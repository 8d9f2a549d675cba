"""Save and number the findings of a command, and decide which of them fail it.

A search hands over a trace and nothing else, so it may run in any process. The ledger serves the search
and is never a condition of it: a folder that cannot be written or a damaged store is a warning.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from demi.core.errors import DemiError
from demi.core.identity import Identity, identify
from demi.core.invariant import Severity
from demi.core.real_time import SLOWDOWN
from demi.engine.events import FindingMatch
from demi.engine.loading.project import Project
from demi.engine.loading.settings import Settings
from demi.engine.verdict import find_unexcused
from demi.store.baseline import Baseline, KnownFinding

if TYPE_CHECKING:
    from demi.core.clusters.run_code import FindingCode
    from demi.store.database import Store
    from demi.trace.model import Trace

GIT_TIMEOUT_SECONDS = 5.0 * SLOWDOWN


def current_commit() -> str:
    """Return the checked-out commit, with `-dirty` if files differ from it, or "" outside Git."""
    import subprocess

    command = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=GIT_TIMEOUT_SECONDS, check=False
        )
    except OSError, subprocess.SubprocessError:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def timestamp() -> int:
    """Return the current time in whole seconds since 1970, as the store records it."""
    return int(time.time())


class Kept(NamedTuple):
    """Where a trace has gone. A field is None if that step has failed or is switched off."""

    path: Path | None = None
    match: FindingMatch | None = None

    @property
    def number(self) -> int | None:
        """The number of the finding, if that leads to this very trace."""
        if self.match is not None and self.match.holds_trace:
            return self.match.finding.id
        return None


class Ledger:
    """The findings of one command. Creating it raises UsageError for a malformed baseline.

    Args:
        project: The project whose store receives the findings.
        settings: The command's settings.
        on_warning: Receives each warning at once. They are also collected in `warnings`.
        reads_baseline: False for a library call, whose result does not depend on files.
    """

    def __init__(
        self,
        project: Project,
        settings: Settings,
        on_warning: Callable[[str], None] = lambda text: None,
        *,
        reads_baseline: bool = True,
    ) -> None:
        self.baseline = Baseline.load(Path.cwd()) if reads_baseline else Baseline(Path())
        self.folder = project.configuration.store_folder(settings)
        """That of the store, or None if there is none or it has failed."""
        self.warnings: list[str] = []
        self.entries: list[KnownFinding] = []
        """Every finding of this command."""
        self._is_strict = settings.strict
        self._on_warning = on_warning
        self._search_ids: dict[str, int] = {}

    # ---- judging

    def is_known(self, finding: Identity) -> bool:
        """Return whether the baseline lists a finding."""
        return self.baseline.covers(finding)

    def fails(self, finding: Identity) -> bool:
        """Return whether a finding fails the command."""
        return finding.severity.fails(self._is_strict) and not self.is_known(finding)

    def enter(self, finding: Identity, test: str = "") -> None:
        """Note that the command has found something."""
        self.entries.append(KnownFinding(finding, test))

    def baseline_advice(self) -> list[str]:
        """Return a warning if an entry that names only a source line has covered a race."""
        if not any(self.baseline.is_outdated_for(entry.identity) for entry in self.entries):
            return []
        return [
            f"{os.path.relpath(self.baseline.path)} knows some races only by their source line, which can"
            " hide a new one; run all tests once under demi races --baseline to write those entries anew"
        ]

    @property
    def failures(self) -> list[Identity]:
        """The findings that fail the command."""
        return [entry.identity for entry in self.entries if self.fails(entry.identity)]

    def find_unexcused(self) -> tuple[str, str]:
        """Return the value of `Exercise.unexcused`, for a command that can write the baseline."""
        seen = () if self.failures else (entry.identity for entry in self.entries)
        return find_unexcused(seen, self.baseline.identities, "accept it with --baseline")

    def count_known(self) -> int:
        """Return how many entries of the baseline the command has seen again."""
        return sum(
            any(known.covers(entry.identity) for entry in self.entries)
            for known in self.baseline.identities
        )

    def write_baseline(self) -> int:
        """Make all findings known, and return how many entries are new. Raises UsageError."""
        before = self.baseline.entries
        self.baseline = self.baseline.extend(
            entry for entry in self.entries if entry.identity.severity is not Severity.ACCEPTED
        )
        return sum(entry not in before and entry in self.entries for entry in self.baseline.entries)

    # ---- storing

    def keep(
        self,
        trace: Trace,
        path: Path,
        command: str,
        seed: int,
        test: str = "",
        identity: Identity | None = None,
    ) -> Kept:
        """Enter the violation of a reduced trace, and write the trace to `path` and to the store.

        Args:
            trace: The trace.
            path: Its file.
            command: The name of the command that has found it.
            seed: The seed of the search.
            test: The test that has shown it.
            identity: That of the finding, if the search knows more about it than the trace says.
        """
        from demi.render.cause import with_deciding_step
        from demi.trace.codec import save

        trace = with_deciding_step(trace)
        assert trace.violation is not None
        self.enter(identity or identify(trace.violation), test)
        saved = None
        try:
            save(trace, path)
            saved = path
        except DemiError as error:
            self._warn(f"a trace was not saved: {error}")

        def record(store: Store) -> FindingMatch:
            from demi.store.database import Purpose, begin

            name = trace.header.target
            if name not in self._search_ids:
                config = trace.header.config
                purpose = Purpose(command, name, config, {}, name, place=current_commit())
                self._search_ids[name] = begin(store, purpose, seed, timestamp())
            return store_finding(store, trace, self._search_ids[name])

        return Kept(saved, self.use_store(record))

    def use_store[Result](self, action: Callable[[Store], Result]) -> Result | None:
        """Run an action on the database. If it fails, warn and stop using the database."""
        if self.folder is None:
            return None
        try:
            from demi.store.database import open_store

            with open_store(self.folder) as store:
                return action(store)
        except (DemiError, ImportError, ValueError, TypeError, KeyError) as error:
            reason = str(error)
            if not isinstance(error, DemiError | ImportError):
                reason = f"{self.folder}: the database holds invalid data ({error!r}); move it away"
            self.folder = None
            self._warn(f"findings are not stored: {reason}")
            return None

    def _warn(self, text: str) -> None:
        if text not in self.warnings:
            self.warnings.append(text)
            self._on_warning(text)


def store_finding(
    store: Store,
    trace: Trace,
    search_id: int,
    seed: int | None = None,
    choosing: tuple[str, ...] = (),
    *,
    is_reduced: bool = True,
    entered: int = 0,
    code: FindingCode | None = None,
) -> FindingMatch:
    """Add a trace to its finding, or to a new one. `store.findings.record` explains the arguments."""
    from demi.engine.headlines import remember_headline
    from demi.render.cause import with_deciding_step
    from demi.store.findings import record
    from demi.trace.codec import digest

    trace = with_deciding_step(trace)
    found, before = record(
        store,
        trace,
        search_id,
        seed,
        timestamp(),
        choosing,
        is_reduced=is_reduced,
        entered=entered,
        code=code,
    )
    remember_headline(store, found.trace)
    return FindingMatch(found, before, holds_trace=found.trace.stem == digest(trace))
