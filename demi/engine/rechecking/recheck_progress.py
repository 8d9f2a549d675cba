"""Keep the results of a cluster's recheck in a file, so that the next one continues after them.

Each run of a recheck is deterministic. So its result stays valid as long as the finding, the target, its
programs and demi are unchanged.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from demi import __version__
from demi.core.atomic_write import write
from demi.engine.program_digest import ProgramWatch
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.scheduler.execute import Subject
from demi.trace.codec import digest
from demi.trace.model import Trace

_FORMAT = 4
_NO_NEW_RESULT = "no new result"
"""This key among the results says that the latest check has added none."""
_DAMAGED = "their file is damaged"
_NEWER_FORMAT = "a newer release of demi has written their file"
_OTHER_RELEASE = "another release of demi has made them"
_OTHER_TRACE = "the finding has another trace now"


class _Saved(msgspec.Struct):
    """`results` and `digest` are encoded. Without the checksum, one wrong bit could make a run pass."""

    conditions: list[str]
    results: msgspec.Raw
    checksum: int = 0
    digest: bytes = b""


def _read_format(saved: _Saved) -> int:
    """Return the number after the release in the first condition. Releases up to 0.9.0 wrote none."""
    number = "".join(saved.conditions[:1]).partition(" ")[2]
    return int(number) if number.isdecimal() else 1


class SavedProgress:
    """Results by their names, in the file that a request names as `progress`, or else only in memory.

    Attributes:
        remark: Says why the results of an earlier check are not used, if there were any.
    """

    def __init__(self, subject: Subject, trace: Trace, request: RecheckRequest) -> None:
        self.remark = ""
        self._results: dict[str, bytes] = {}
        self._owes_result = False
        self._path: Path | None = None
        if not request.progress:
            return
        self._program = ProgramWatch(subject, request.target_file, Path(request.progress))
        self._conditions = {_OTHER_RELEASE: f"{__version__} {_FORMAT}", _OTHER_TRACE: digest(trace)}
        self._path = Path(request.progress)
        why = self._load(self._path)
        if why == _NEWER_FORMAT:
            self.remark = f"this check neither continues nor saves its runs, since {why}"
            self._path = None
        elif why:
            self.remark = f"the saved runs of an earlier check are discarded, since {why}"
        self._owes_result = _NO_NEW_RESULT in self._results
        self._results[_NO_NEW_RESULT] = b""
        self._write()

    def _load(self, path: Path) -> str:
        try:
            saved = msgspec.msgpack.decode(path.read_bytes(), type=_Saved)
            if _read_format(saved) > _FORMAT:
                return _NEWER_FORMAT
            for (why, today), then in zip(self._conditions.items(), saved.conditions, strict=True):
                if today != then:
                    return why
            if saved.checksum != zlib.crc32(bytes(saved.results) + saved.digest):
                return _DAMAGED
            if changed := self._program.resume(msgspec.msgpack.decode(saved.digest)):
                return changed
            self._results = msgspec.msgpack.decode(saved.results, type=dict[str, bytes])
        except FileNotFoundError:
            pass
        except OSError, ValueError, msgspec.DecodeError:
            return _DAMAGED
        return ""

    @property
    def may_stop(self) -> bool:
        """Whether a time limit applies.

        If the last check has added no run, this one must, or repeating a short one would never end.
        """
        return self._path is None or not self._owes_result

    def get[Result](self, name: str, kind: type[Result]) -> Result | None:
        if name not in self._results:
            return None
        try:
            return msgspec.msgpack.decode(self._results[name], type=kind)
        except msgspec.DecodeError:
            return None  # That run is made again.

    def put(self, name: str, result: object) -> None:
        """Write the file at once, so that a killed command loses only the runs that it was making."""
        self._owes_result = False
        self._results.pop(_NO_NEW_RESULT, None)
        if self._path is not None:
            self._results[name] = msgspec.msgpack.encode(result)
            self._write()

    def recall[Result](
        self, name: str, kind: type[Result], compute: Callable[[], Result]
    ) -> Result:
        """Return a saved result, or else compute and save it."""
        if (result := self.get(name, kind)) is None:
            result = compute()
            self.put(name, result)
        return result

    def forget(self, names: Iterable[str]) -> None:
        """Drop results that may be due to this machine, and not to the program."""
        for name in names:
            self._results.pop(name, None)
        self._write()

    def _write(self) -> None:
        if self._path is None:
            return
        results = msgspec.msgpack.encode(self._results)
        conditions = [*self._conditions.values()]
        program = msgspec.msgpack.encode(self._program.digest())
        checksum = zlib.crc32(results + program)
        saved = _Saved(conditions, msgspec.Raw(results), checksum, program)
        with suppress(OSError):  # The verdict stands without the file.
            write(self._path, msgspec.msgpack.encode(saved))
