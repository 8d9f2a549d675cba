"""Connect a search to the findings store: old failures, new findings and checkpoints.

The store serves the search and is never a condition of it. If the database cannot be used, the user
is told once and the search continues. A search that finds nothing within a few seconds writes nothing.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from demi.core.errors import DemiError, UsageError
from demi.engine.events import FindingMatch, Listener, Notice
from demi.engine.ledger import Ledger, current_commit, store_finding, timestamp
from demi.engine.loading.references import rebase_target_path
from demi.engine.program_digest import KEY, ProgramWatch
from demi.engine.saved_searches import (
    MACHINE,
    STARTS_OVER,
    explain_other_program,
    has_older_rules,
    list_rules,
    list_versions,
)

if TYPE_CHECKING:
    from demi.core.clusters.guarantees import GuaranteeRow
    from demi.core.clusters.run_code import FindingCode
    from demi.core.invariant import Violation
    from demi.engine.prepare import PreparedHunt
    from demi.fuzzer.results import HuntResult
    from demi.store.database import Purpose, Store, Unfinished
    from demi.store.findings import Finding
    from demi.trace.model import Trace

PENDING_SUFFIX = ".pending.json"
"""Ends the name of the file that marked a trace as being minimized, in releases up to 0.6.0."""

_RUN_SELECTORS = ("strategy", "depth", "steps")
"""The fields of a plan that, together with a seed, select a run."""


class PendingTrace(NamedTuple):
    """A saved violation whose minimization did not finish, so it is not a finding yet."""

    path: Path
    target: str


def pending_traces(folder: Path | None) -> list[PendingTrace]:
    """Read those marks, since such a release may have been killed before it stored the finding."""
    if folder is None:
        return []
    found = []
    for marker in sorted(folder.glob(f"*{PENDING_SUFFIX}")):
        with suppress(OSError, ValueError, TypeError, KeyError):
            data = json.loads(marker.read_bytes())
            path = Path(os.path.relpath(folder.parent / data["trace"]))
            if path.is_file():
                target = rebase_target_path(str(data["target"]), folder.parent, Path())
                found.append(PendingTrace(path, target))
    return found


class HuntStore:
    """The findings database, as one search uses it.

    Args:
        prepared: The search.
        command: The name of the command that searches, such as "fuzz" or "explore".
        listener: Receives a warning if the store cannot be used.
    """

    def __init__(self, prepared: PreparedHunt, command: str, listener: Listener) -> None:
        """Locate the findings database for the search `prepared`, without opening it. `command` is what
        started the search, and `listener` receives warnings.
        """
        self._prepared = prepared
        self._command = command
        self.ledger = Ledger(
            prepared.project,
            prepared.settings,
            lambda text: listener(Notice(text, is_warning=True)),
            reads_baseline=not prepared.mode.in_memory,
        )
        self._use = self.ledger.use_store
        self._hunt_id = 0
        self._is_resumed = False
        self._program: ProgramWatch | None = None
        if command == "fuzz" and (prepared.mode.saves_checkpoints or prepared.mode.resume):
            self._program = ProgramWatch(prepared.subject, prepared.loaded.file)
        self._programs = tuple(prepared.loaded.target.programs)
        self._entered: dict[int, int] = {}
        """The provisional sighting of each seed."""
        self._own_seeds: set[int] = set()
        """Those of the runs that this process has filed. A run may have several violations."""
        self._is_certain: dict[Path, bool] = {}

    @cached_property
    def _purpose(self) -> Purpose:
        """The description of this search by which the store finds its earlier sessions."""
        from demi.store.database import Purpose

        plan = self._prepared.plan
        fields = {
            key: getattr(plan, key) for key in (*_RUN_SELECTORS, "wanted", "events_min", "each")
        }
        if plan.strict:  # The stored plan has this key only if it is true.
            fields["strict"] = True
        name = self._prepared.loaded.target.name
        return Purpose(self._command, name, self._prepared.config, fields)

    @property
    def _folder(self) -> Path | None:
        return self.ledger.folder

    @property
    def _exists(self) -> bool:
        """Whether there is a store to read. Asking this first saves the import of SQLite."""
        return self._folder is not None and self._folder.is_dir()

    def _ensure_hunt(self, store: Store) -> int:
        """Return the id of this search, whose row is written only when it is first needed."""
        from demi.scheduler.sources import code_of
        from demi.store.database import begin

        if not self._hunt_id:
            loaded = self._prepared.loaded
            purpose = replace(
                self._purpose,
                spec=rebase_target_path(loaded.spec, Path(), store.folder.parent),
                code=code_of(loaded.target, loaded.file),
                place=current_commit(),
            )
            self._hunt_id = begin(store, purpose, self._prepared.plan.seed, timestamp())
        return self._hunt_id

    def enter(self, trace: Trace) -> None:
        """Make a violation a provisional finding, so that it outlasts a search that is killed."""

        def add(store: Store) -> None:
            from demi.store.findings import enter

            sighting = enter(store, trace, self._ensure_hunt(store), timestamp(), self._programs)
            self._entered[trace.header.seed] = sighting

        if self.find_recorded(trace.header.seed) is None:
            self._own_seeds.add(trace.header.seed)
            self._use(add)

    def find_recorded(self, seed: int) -> FindingMatch | None:
        """Return the finding under which a resumed search had filed a run before it was killed."""
        if not self._is_resumed or seed in self._own_seeds:
            return None
        from demi.store.findings import find_recorded

        stored = self._use(lambda store: find_recorded(store, self._hunt_id, seed))
        return stored and FindingMatch(*stored, holds_trace=stored[1] is None)

    def provisional_seeds(self) -> set[int]:
        """Return the seeds of the violations that a resumed search had saved, but not processed."""
        from demi.store.findings import provisional_seeds

        return self._use(lambda store: provisional_seeds(store, self._hunt_id)) or set()

    def record(
        self,
        trace: Trace,
        seed: int | None,
        is_reduced: bool = True,
        code: FindingCode | None = None,
    ) -> FindingMatch | None:
        """Add a trace to the finding that it matches, or to a new one.

        Args:
            trace: The smallest trace that is known.
            seed: The seed that later searches should try first, or None for none.
            is_reduced: Whether the minimizer has finished with it.
            code: Its lines, if they are known.
        """
        entered = self._entered.pop(trace.header.seed, 0)

        def add(store: Store) -> FindingMatch:
            hunt_id = self._ensure_hunt(store)
            return store_finding(
                store,
                trace,
                hunt_id,
                seed,
                self._programs,
                is_reduced=is_reduced,
                entered=entered,
                code=code,
            )

        return (None if seed is None else self.find_recorded(seed)) or self._use(add)

    def leave_provisional(self, seed: int) -> FindingMatch | None:
        """Return the provisional finding of a run that the search could not sort."""
        from demi.store.findings import finding_of_sighting

        found = self._use(lambda store: finding_of_sighting(store, self._entered.pop(seed, 0)))
        return FindingMatch(found, None) if found else None

    def add_sighting(self, known: Finding, seed: int, violation: Violation) -> FindingMatch | None:
        """Count a run for a finding."""
        from demi.store.findings import add_sighting

        self._own_seeds.add(seed)

        def add(store: Store) -> FindingMatch:
            retried = seed if violation.severity.fails() else None
            hunt_id = self._ensure_hunt(store)
            entered = self._entered.pop(seed, 0)
            found = add_sighting(store, known.id, hunt_id, retried, timestamp(), entered)
            return FindingMatch(found, known)

        return self._use(add)

    def list_findings(self, violation: Violation) -> list[Finding]:
        """Return the findings that are not gone, have a violation's fingerprint, and are as certain."""
        if not self._exists:
            return []
        from demi.store.findings import findings_of_symptom

        def read(store: Store) -> list[Finding]:
            hunt_id = self._ensure_hunt(store)
            target = self._purpose.target
            return findings_of_symptom(store, hunt_id, target, violation, self._programs)

        found = [finding for finding in self._use(read) or () if not finding.seemed_fixed]
        for finding in found:
            if finding.trace not in self._is_certain:  # Its severity is only in its long trace.
                self._is_certain[finding.trace] = finding.severity.fails()
        return [one for one in found if self._is_certain[one.trace] == violation.severity.fails()]

    def failing_seeds(self) -> list[tuple[int, Mapping[str, object]]]:
        """Return the seeds that failed with this target and configuration, with their plans."""
        if not self._exists:
            return []
        from demi.store.database import failing_seeds

        def read(store: Store) -> list[tuple[int, Mapping[str, object]]]:
            """Query the store for the failing seeds, each with the plan's fields that select its run."""
            found = failing_seeds(store, self._purpose)
            return [(seed, {key: plan[key] for key in _RUN_SELECTORS}) for seed, plan in found]

        return self._use(read) or []

    def failing_traces(self) -> list[Trace]:
        """Return the readable minimized traces of this target and configuration."""
        if not self._exists:
            return []
        from demi.store.findings import failing_runs
        from demi.trace.codec import load

        traces = []
        for path in self._use(lambda store: failing_runs(store, self._purpose)) or []:
            with suppress(DemiError):
                traces.append(load(path))
        return traces

    def save_checkpoint(self, state: HuntResult) -> None:
        """Store a result from which the search could be resumed."""
        import msgspec

        from demi.fuzzer.checkpoint import to_data
        from demi.store.database import update

        data = {
            **to_data(state),
            KEY: self._program and self._program.digest(),
            MACHINE: self._prepared.subject.world.capabilities.machine,
        }
        text = msgspec.json.encode(data).decode()
        self._use(lambda store: update(store, self._ensure_hunt(store), state.runs, "", text))

    def load_checkpoint(self, seed: int | None) -> tuple[int, HuntResult | str]:
        """Return the seed and the progress of the last unfinished search with these options.

        In place of progress that no longer holds, return why. Raise UsageError if there is no such search,
        or if it has newer rules.
        """
        import msgspec

        from demi.fuzzer.checkpoint import from_data
        from demi.store.database import list_unfinished

        read = partial(list_unfinished, purpose=self._purpose, seed=seed)
        unfinished = self._use(read) if self._exists else None
        found = next(filter(self._has_same_settings, unfinished or ()), None)
        if found is None:
            raise UsageError(
                "no search with this target and these options was interrupted or killed",
                where="--resume",
                remedy="give the same options as that search, or leave out --resume",
            )
        loaded = self._prepared.loaded
        data = msgspec.json.decode(found.rest)
        # A search that states no machine, as up to release 0.10.0, may have run on any.
        stated = list_versions(loaded.target, json.loads(found.config))
        stated[MACHINE] = data.get(MACHINE, 1)
        if has_older_rules(stated, list_rules(self._prepared.subject)):
            return found.seed, STARTS_OVER
        assert self._program is not None
        if why := explain_other_program(data, self._program):
            return found.seed, why
        self._hunt_id = found.campaign
        self._is_resumed = True
        return found.seed, from_data(data)

    def _has_same_settings(self, search: Unfinished) -> bool:
        """Return whether a stored search has these settings, apart from the versions of the rules."""
        target = self._prepared.loaded.target
        given = self._purpose.config
        added = {name: value for name, value in target.defaults.items() if name in target.since}
        config = {**added, **json.loads(search.config), **list_versions(target, given)}
        return replace(self._purpose, config=config).key == self._purpose.key

    def save_guarantees(self, rows: Sequence[GuaranteeRow]) -> None:
        from demi.store.guarantees import save_table

        if rows:
            self._use(lambda store: save_table(store, self._ensure_hunt(store), rows))

    def finish(self, result: HuntResult, verdict: str) -> bool:
        """Store the verdict of the search, and return whether the search can be resumed."""
        ended_early = result.interrupted or result.timed_out
        if self._hunt_id:
            from demi.store.database import end_early, update

            save = end_early if ended_early else update
            self._use(lambda store: save(store, self._hunt_id, result.runs, str(verdict)))
        return ended_early and self._hunt_id > 0 and self._folder is not None
