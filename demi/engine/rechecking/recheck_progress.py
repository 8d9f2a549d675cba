"""Keep the results of a cluster's recheck in a file, so that the next night continues after them.

A recheck makes its runs in a fixed order, and each run is deterministic. So the results of its first runs
stay valid as long as the finding, the target, its programs and demi are unchanged.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Generic, TypeVar

import msgspec

from demi import __version__
from demi.core.atomic_write import write
from demi.core.errors import DemiError
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.scheduler.execute import Subject
from demi.scheduler.sources import digest_installation
from demi.trace.codec import digest
from demi.trace.model import Trace

Result = TypeVar("Result")


class _Saved(msgspec.Struct):
    conditions: list[str]
    results: list[msgspec.Raw]


class SavedProgress(Generic[Result]):
    """The file that a request names as `progress`. Without one, nothing is read or written.

    Attributes:
        earlier: The results of the check's first runs, which need not be made again.
    """

    def __init__(
        self, subject: Subject, trace: Trace, request: RecheckRequest, kind: type[Result]
    ) -> None:
        self.earlier: list[Result] = []
        self._path: Path | None = None
        if not request.progress:
            return
        # With a damaged file the check starts over, and its runs report a program that cannot start.
        with suppress(OSError, msgspec.DecodeError, DemiError):
            self._conditions = [
                __version__,
                digest(trace),
                digest_installation(subject.target, subject.world),
                *(Path(original).name for original in request.originals),
            ]
            self._path = Path(request.progress)
            saved = msgspec.msgpack.decode(self._path.read_bytes(), type=_Saved)
            if saved.conditions == self._conditions:
                self.earlier = [msgspec.msgpack.decode(one, type=kind) for one in saved.results]

    def may_stop_after(self, runs: int) -> bool:
        """Return whether the time limit applies. Each night adds a run, or a slow check would never end."""
        return self._path is None or runs > len(self.earlier)

    def save(self, results: Sequence[Result]) -> None:
        if self._path is None:
            return
        encoded = [msgspec.Raw(msgspec.msgpack.encode(result)) for result in results]
        with suppress(OSError):  # The verdict stands without the file.
            write(self._path, msgspec.msgpack.encode(_Saved(self._conditions, encoded)))
