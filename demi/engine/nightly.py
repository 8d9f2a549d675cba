"""Recheck the open findings of a target before its nightly search."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace

from demi.engine.events import Notice
from demi.engine.ledger import Ledger, current_commit, timestamp
from demi.engine.prepare import PreparedHunt, worker_count
from demi.engine.triage import KNOWN_SHARE

RECHECK_SHARE = KNOWN_SHARE / 2
"""The other half is left for the failing runs of the search."""


def recheck_open_findings(prepared: PreparedHunt, report: Callable[[Notice], None]) -> PreparedHunt:
    """Recheck and store each open finding, and return the search with the time that is left."""
    from demi.engine.recheck import recheck_stored
    from demi.store import findings as table
    from demi.store.database import Store, exists

    settings = prepared.settings
    ledger = Ledger(prepared.project, settings, lambda text: report(Notice(text, is_warning=True)))
    began = time.monotonic()
    end = began + RECHECK_SHARE * settings.max_time

    def recheck_all(store: Store) -> None:
        wanted = table.FindingFilter(prepared.loaded.target.name, "open")
        waiting = table.select_findings(store, wanted)
        root = store.folder.parent.resolve()
        while waiting:
            seconds = (end - time.monotonic()) / len(waiting)
            finding = waiting.pop()
            name = f"finding {finding.id}, {finding.fingerprint}"
            if seconds <= 0:
                text = f"{name}: the time for rechecks is up; run demi again {finding.id}"
                report(Notice(text, "unclear", data={"id": finding.id}))
                continue
            report(Notice(name, "recheck"))
            discovery = table.discovery_runs(store, finding)
            result = recheck_stored(
                finding, root, seconds=seconds, discovery=discovery, workers=worker_count(settings)
            )
            table.store_recheck_result(
                store, finding.id, result.verdict, result.reason, current_commit(), timestamp()
            )
            word = {table.GONE: "gone", table.STILL: "still"}.get(result.verdict, "unclear")
            report(Notice(f"finding {finding.id}: {result.reason}", word, data={"id": finding.id}))

    if ledger.folder is None or not exists(ledger.folder):
        return prepared
    ledger.use_store(recheck_all)
    spent = time.monotonic() - began
    # One slow replay must not take the night from the search.
    left = max(settings.max_time - spent, (1 - KNOWN_SHARE) * settings.max_time)
    return replace(
        prepared,
        settings=replace(settings, max_time=left),
        mode=replace(prepared.mode, recheck_seconds=spent, began=None),
    )
