"""Find the trace and the target that a finding's number refers to."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.errors import DemiError, StoreError, UsageError
from demi.engine.loading.applications import COMPOSE_SUFFIXES, is_server_command

if TYPE_CHECKING:
    from demi.store.database import Store
    from demi.store.findings import Finding
    from demi.trace.model import RunHeader, Trace

NO_STORE = "findings are not stored, because the setting 'store' is \"none\""
NO_STORE_REMEDY = "name a directory, for example with DEMI_STORE=.demi"
TRACE_LOST = (
    "its minimized trace is missing; the next search that finds the violation saves it again"
)
_FILE_SUFFIXES = (".py", ".toml", *COMPOSE_SUFFIXES)


@dataclass(frozen=True, slots=True)
class TraceReference:
    """A trace that the user has named by its path or by the number of its finding."""

    path: Path
    finding: Finding | None = None
    target: str = ""
    """The stored name of the finding's target, or "" if the trace's header identifies it."""

    @property
    def name(self) -> str:
        """The argument by which another command refers to the same trace."""
        return str(self.finding.id if self.finding else self.path)


def open_findings(folder: Path | None) -> Store:
    """Open an existing findings database. Raise UsageError if there is none."""
    from demi.store.database import exists, open_store

    if folder is None:
        raise UsageError(NO_STORE, remedy=NO_STORE_REMEDY)
    if not exists(folder):
        raise UsageError(
            "nothing has been found in this project yet",
            where=str(folder),
            remedy="run demi fuzz TARGET first, or name a trace file",
        )
    return open_store(folder)


def is_finding_number(argument: str) -> bool:
    """Return whether an argument is a finding's number. A file or directory of that name wins."""
    return argument.isascii() and argument.isdigit() and not os.path.exists(argument)


def resolve_finding(folder: Path | None, number: int | None) -> TraceReference:
    """Return the trace of a finding, or of the latest if `number` is None. Raise UsageError."""
    from demi.store.findings import finding, latest_finding

    with open_findings(folder) as store:
        found = latest_finding(store) if number is None else finding(store, number)
        root = store.folder.parent
    if not found.trace.is_file():
        raise UsageError(f"finding {found.id}: {TRACE_LOST}", remedy="name a trace file")
    path = Path(os.path.relpath(found.trace))
    return TraceReference(path, found, finding_target(found, root, Path()))


def finding_target(finding: Finding, root: Path, here: Path) -> str:
    """Return the name of a finding's target as seen from `here`, or "" if the trace identifies it.

    Args:
        finding: The stored finding.
        root: The directory that contains the store, to which stored paths are relative.
        here: The directory in which the name will be used.
    """
    spec = finding.last.spec
    return "" if spec == finding.target else rebase_target_path(spec, root, here)


def finding_target_options(finding: Finding, root: Path, here: Path) -> list[str]:
    """Return `finding_target` as command-line options."""
    spec = finding_target(finding, root, here)
    return ["--target", spec] if spec else []


def stored_target(folder: Path | None, header: RunHeader, *, needs_seed: bool = False) -> str:
    """Return the name under which this project has searched a trace's target, or "" if it has not.

    With `needs_seed`, only a search counts in which the trace's seed has failed.
    """
    from demi.store.database import exists, open_store, target_spec

    if folder is not None and exists(folder):
        with suppress(DemiError), open_store(folder) as store:
            spec = target_spec(store, header.target, header.seed, needs_seed=needs_seed)
            if spec != header.target or ":" in spec:
                return rebase_target_path(spec, folder.parent, Path())
    return ""


def rebase_target_path(spec: str, source: Path, destination: Path) -> str:
    """Rewrite a target's name for use in another directory. Only file paths change."""
    path, colon, attribute = spec.partition(":")
    if not path.lower().endswith(_FILE_SUFFIXES):
        return spec
    if is_server_command(spec) and not (source / path).exists():  # such as `python server.py`
        return spec
    return os.path.relpath(source / path, destination) + colon + attribute


def find_finding_of(folder: Path | None, trace: Trace) -> Finding | None:
    """Return the finding under which the store in a folder has filed a run, if that is certain."""
    from demi.store.database import exists, open_store
    from demi.store.findings import finding_of_trace

    if folder is None or not exists(folder):
        return None
    try:
        with open_store(folder) as store:
            return finding_of_trace(store, trace)
    except StoreError:  # The trace can be exported all the same.
        return None
