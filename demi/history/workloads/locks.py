"""Check the history of a lock."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.evidence import (
    OUTAGE,
    WRONG_RESULT,
    cite,
)
from demi.core.invariant import Detail
from demi.core.operations import Call
from demi.history.workloads.checker import Checker, Promises


class LockChecker(Checker):
    """No client is granted the lock while another holds it, and the lock does not stay taken."""

    operations = ("acquire",)

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._holder: Call | None = None
        self._last_grant = 0

    def begin(self, call: Call) -> None:
        if call.name == "release" and self._holder and self._holder.server == call.server:
            self._holder = None

    def end(self, call: Call) -> Detail | None:
        if call.name != "acquire" or not call.result:
            return None
        holder, self._holder, self._last_grant = self._holder, call, call.began
        if holder is None:
            return None
        text = f"{call.server} granted the lock while the client of {holder.server} held it"
        rows = ("holds", str(holder), "granted"), ("then", str(call), "granted")
        return Detail(
            (holder.server, call.server),
            text,
            "two holders",
            rows=rows,
            evidence=cite(WRONG_RESULT, call, [holder]),
        )

    def find_unready(self) -> str | None:
        return super().find_unready() or (
            None if self._last_grant else "acquire never returned True"
        )

    def find_standstill(self) -> Detail | None:
        if 0 < self._last_grant <= self.last_fault:
            evidence = cite(OUTAGE, self.latest.get((self.servers[0], "acquire")))
            return Detail((), "no client gets the lock any more", "stuck", evidence=evidence)
        return None
