"""Give lists of findings the headline with which each finding's own views begin."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from demi import __version__
from demi.core.atomic_write import write
from demi.core.errors import TraceError
from demi.core.secrets import is_masking
from demi.render.headline import state_violation
from demi.store.database import Store
from demi.store.findings import TRACES, Finding
from demi.trace.codec import load
from demi.trace.masking import mask_trace

CACHE = "headlines.json"
"""In the store's folder. Reading a cluster's trace takes a large part of a second, and a list has many."""


class _Cache(msgspec.Struct):
    release: str = __version__
    by_trace: dict[str, str] = {}
    """The name of a stored trace is its digest, so its headline changes only with the release."""


class Headlines:
    """The headlines of all findings of a store."""

    def __init__(self, store: Store) -> None:
        is_cached = is_masking()  # With `--show-secrets`, a headline is for this command alone.
        known = _read_cache(store.folder / CACHE) if is_cached else {}
        self._by_trace = {}
        for (name,) in store.rows("SELECT DISTINCT trace FROM findings"):
            is_digest = (
                isinstance(name, str) and name.isalnum()
            )  # Any other could lead out of the folder.
            path = store.folder / TRACES / f"{name}.jsonl"
            if is_digest and (headline := known.get(name) or _state_headline(path)):
                self._by_trace[name] = headline
        if is_cached and self._by_trace != known:
            with suppress(OSError):  # A store that cannot be written is only slower to list.
                write(store.folder / CACHE, msgspec.json.encode(_Cache(by_trace=self._by_trace)))

    def find(self, finding: Finding) -> str:
        """Return a finding's headline, or the text of its violation if its trace is lost."""
        return self._by_trace.get(finding.trace.stem, finding.text)

    def search(self, words: str) -> tuple[str, ...]:
        """Return the names of the traces whose headline has some words, in any case."""
        wanted = words.casefold()
        return tuple(name for name, text in self._by_trace.items() if wanted in text.casefold())


def _read_cache(path: Path) -> dict[str, str]:
    try:
        cache = msgspec.json.decode(path.read_bytes(), type=_Cache)
    except OSError, msgspec.DecodeError:
        return {}
    return cache.by_trace if cache.release == __version__ else {}


def _state_headline(path: Path) -> str:
    try:
        trace = mask_trace(load(path))
    except TraceError:
        return ""
    return state_violation(trace, trace.violation) if trace.violation else ""
