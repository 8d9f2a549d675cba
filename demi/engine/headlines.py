"""Give lists of findings the headline with which each finding's own views begin, and its severity."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from demi import __version__
from demi.core.atomic_write import write
from demi.core.errors import TraceError
from demi.core.invariant import Severity
from demi.core.secrets import is_masking
from demi.render.headline import state_violation
from demi.store.database import Store
from demi.store.findings import TRACES, Finding
from demi.trace.codec import load
from demi.trace.masking import mask_trace

CACHE = "headlines.json"
"""In the store's folder. Reading a cluster's trace takes a large part of a second, and a list has many."""


class _Cache(msgspec.Struct):
    """The name of a stored trace is its digest, so what is said of it changes only with the release."""

    release: str = __version__
    by_trace: dict[str, str] = {}
    severities: dict[str, Severity] = {}

    def add(self, path: Path) -> None:
        """Read a stored trace, unless it is known. One that is lost or damaged stays unknown."""
        if path.stem in self.severities:
            return
        with suppress(TraceError):
            trace = mask_trace(load(path))
            if trace.violation is not None:
                self.by_trace[path.stem] = state_violation(trace, trace.violation)
                self.severities[path.stem] = trace.violation.severity

    def save(self, store: Store) -> None:
        # With `--show-secrets`, a headline is for this command alone.
        if is_masking():
            with suppress(OSError):  # A store that cannot be written is only slower to list.
                write(store.folder / CACHE, msgspec.json.encode(self))


def remember_headline(store: Store, path: Path) -> None:
    """Enter a trace that a finding has just got, so that no list has to read it."""
    cache = _read_cache(store)
    if path.stem not in cache.severities:
        cache.add(path)
        cache.save(store)


class Headlines:
    """The headlines and severities of all findings of a store. Only an unknown trace is read, and once."""

    def __init__(self, store: Store) -> None:
        cache = _read_cache(store)
        known = {*cache.severities}
        rows = store.rows("SELECT DISTINCT trace FROM findings")
        # A name that is no digest could lead out of the folder.
        names = [name for (name,) in rows if isinstance(name, str) and name.isalnum()]
        for name in names:
            cache.add(store.folder / TRACES / f"{name}.jsonl")
        names = [name for name in names if name in cache.severities]
        self._by_trace = {name: cache.by_trace.get(name, "") for name in names}
        self._severities = {name: cache.severities[name] for name in names}
        if {*names} != known:
            _Cache(by_trace=self._by_trace, severities=self._severities).save(store)

    def find(self, finding: Finding) -> str:
        """Return a finding's headline, or the text of its violation if its trace is lost."""
        return self._by_trace.get(finding.trace.stem) or finding.text

    def find_severity(self, finding: Finding) -> Severity:
        """Return what `Finding.severity` would read from the trace."""
        return self._severities.get(finding.trace.stem, Severity.FAILURE)

    def search(self, words: str) -> tuple[str, ...]:
        """Return the names of the traces whose headline has some words, in any case."""
        wanted = words.casefold()
        return tuple(name for name, text in self._by_trace.items() if wanted in text.casefold())


def _read_cache(store: Store) -> _Cache:
    try:
        cache = msgspec.json.decode((store.folder / CACHE).read_bytes(), type=_Cache)
    except OSError, msgspec.DecodeError:
        return _Cache()
    return cache if cache.release == __version__ and is_masking() else _Cache()
