"""Recheck the findings of a target before its nightly search."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.errors import DemiError
from demi.engine.clusters.triage import KNOWN_SHARE
from demi.engine.events import Notice
from demi.engine.ledger import Ledger, current_commit, timestamp
from demi.engine.prepare import PreparedHunt, worker_count
from demi.engine.searching.findings import save_violation
from demi.trace.codec import load

if TYPE_CHECKING:
    from demi.store.database import Store
    from demi.store.findings import Finding

RECHECK_SHARE = KNOWN_SHARE / 2
"""The other half is left for the failing runs of the search."""


def recheck_findings(
    prepared: PreparedHunt, report: Callable[[Notice], None]
) -> tuple[PreparedHunt, tuple[int, ...]]:
    """Recheck the open findings, and then those that are gone.

    Return the search with the time that is left, and the numbers of the findings whose return fails it.
    """
    from demi.store.database import exists

    settings = prepared.settings
    began = time.monotonic()
    ledger = Ledger(prepared.project, settings, lambda text: report(Notice(text, is_warning=True)))
    if ledger.folder is None or not exists(ledger.folder):
        return prepared, ()
    rechecks = _Rechecks(prepared, ledger, report)
    ledger.use_store(rechecks.check_all)
    spent = time.monotonic() - began
    # One slow replay must not take the night from the search.
    left = max(settings.max_time - spent, (1 - KNOWN_SHARE) * settings.max_time)
    search = replace(
        prepared,
        settings=replace(settings, max_time=left),
        mode=replace(prepared.mode, recheck_seconds=spent, began=None),
    )
    return search, tuple(rechecks.returned)


class _Rechecks:
    """The rechecks of one night, which share their time equally."""

    def __init__(
        self, prepared: PreparedHunt, ledger: Ledger, report: Callable[[Notice], None]
    ) -> None:
        self._prepared = prepared
        self._ledger = ledger
        self._report = report
        self.returned: list[int] = []

    def check_all(self, store: Store) -> None:
        from demi.store import findings as table

        end = time.monotonic() + RECHECK_SHARE * self._prepared.settings.max_time
        waiting: list[Finding] = []
        for state in ("open", "gone"):
            wanted = table.FindingFilter(self._prepared.loaded.target.name, state)
            waiting += table.sort_by_last_check(store, table.select_findings(store, wanted))
        for position, finding in enumerate(waiting):
            seconds = (end - time.monotonic()) / (len(waiting) - position)
            name = f"finding {finding.id}, {finding.fingerprint}"
            if seconds > 0:
                self._report(Notice(name, "recheck"))
                self._check(store, finding, seconds)
            else:
                text = f"{name}: the time for rechecks is up; run demi again {finding.id}"
                self._report(Notice(text, "unclear", data={"id": finding.id}))

    def _check(self, store: Store, finding: Finding, seconds: float) -> None:
        from demi.engine.rechecking.recheck import recheck_stored
        from demi.store import findings as table

        result = recheck_stored(
            finding,
            store.folder.parent.resolve(),
            seconds=seconds,
            discovery=table.discovery_runs(store, finding),
            workers=worker_count(self._prepared.settings),
        )
        outcome = result.stored_verdict, result.reason, current_commit()
        if finding.verdict == table.GONE and result.verdict == table.UNCLEAR:
            # Its last complete check stands. Storing that again lets other findings go first next time.
            outcome = finding.verdict, finding.reason, finding.checked
        table.store_recheck_result(store, finding.id, *outcome, timestamp())
        word = {table.GONE: "gone", table.STILL: "still"}.get(result.verdict, "unclear")
        text = f"finding {finding.id}: {result.reason}"
        if result.can_continue:
            text += "; the next night continues from there"
        self._report(Notice(text, word, data={"id": finding.id, "counts": dict(result.counts)}))
        has_returned = result.verdict == table.STILL and finding.seemed_fixed
        if has_returned and self._ledger.fails(result.identity_of(finding)):
            self.returned.append(finding.id)
            self._publish(Path(result.saved or finding.trace))

    def _publish(self, trace: Path) -> None:
        """Put the run of a finding that has returned into `--out`, where CI collects the night's traces."""
        try:
            path = str(save_violation(self._prepared.settings, load(trace)))
        except DemiError as error:
            self._report(Notice(f"a trace was not saved: {error}", is_warning=True))
        else:
            self._report(Notice(path, "saved", data={"saved": path}))
