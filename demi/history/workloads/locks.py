"""Check the history of a lock."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.clusters.client_lines import OK, UNKNOWN
from demi.core.clusters.evidence import (
    OUTAGE,
    WRONG_RESULT,
    Evidence,
    cite,
)
from demi.core.clusters.guarantees import DEAD_HOLDER, RIGHT_RESULTS, Guarantee
from demi.core.clusters.operations import Call
from demi.core.invariant import Detail
from demi.history.workloads.checker import Checker, Promises


class LockChecker(Checker):
    """No client is granted the lock while another holds it, and a released lock is free."""

    operations = ("acquire",)

    def __init__(self, servers: Sequence[str], promises: Promises) -> None:
        super().__init__(servers, promises)
        self._holder: Call | None = None
        self._last_grant = 0
        self._last_owner = ""
        self._claimants: set[str] = set()
        """The clients that may hold the lock."""
        self._free_since = 0
        self._released_at = 0
        """Where the latest successful release has begun."""
        self._failed_release: Call | None = None
        self._changes_hands = False
        """Whether it has ever gone to another client without a fault, as a leader's lease does not."""
        self._needless_refusal: Call | None = None
        """The latest refusal of the free lock since it has last changed hands."""

    def list_promises(self) -> list[Guarantee]:
        return [
            Guarantee(RIGHT_RESULTS, "a lock has one holder"),
            Guarantee(DEAD_HOLDER, "a dead holder's lock is freed", "demi kills no client"),
        ]

    def begin(self, call: Call) -> None:
        if call.name == "release" and self._holder and self._holder.client == call.client:
            self._holder = None

    def _follow_owners(self, call: Call) -> None:
        """A lock that ignores a release is still granted to its last owner, so only others can tell."""
        if call.name == "release":
            if call.status == OK:
                self._claimants.discard(call.client)
                self._free_since = call.ended
                self._released_at = max(self._released_at, call.began)
            else:
                self._failed_release = call
        elif call.result or call.status == UNKNOWN:
            self._claimants.add(call.client)
            if call.result and call.client != self._last_owner:
                self._changes_hands |= self._last_grant > self.last_fault
                self._last_owner = call.client
                self._needless_refusal = None
        elif call.status == OK and self._changes_hands and call.client != self._last_owner:
            is_free = not (self._claimants or self.pending) and self._free_since < call.began
            self._needless_refusal = call if is_free else self._needless_refusal

    def end(self, call: Call) -> Detail | None:
        self._follow_owners(call)
        if call.name != "acquire" or not call.result:
            return None
        holder = self._holder
        self._holder = call
        self._last_grant = call.began
        if holder is None:
            return None
        # A client may ask other servers than its own, or several.
        text = f"client {call.client} got the lock while client {holder.client} held it"
        rows = ("holds", str(holder), "granted"), ("then", str(call), "granted")
        return Detail(
            (*dict.fromkeys((holder.server, call.server)),),
            text,
            "two holders",
            rows=rows,
            evidence=cite(WRONG_RESULT, call, [holder]),
        )

    def list_untested(self) -> dict[str, str]:
        if len({call.client for call in self.calls if call.status == OK}) > 1:
            return {}
        why = "only one client was served; acquire and release get a second one if they take owner"
        return {"contention for the lock in some runs": why}

    def find_unready(self) -> str | None:
        if unready := super().find_unready():
            return unready
        if not self._last_grant:
            return "acquire never returned True"
        if not self._released_at:
            last = self._failed_release
            return (
                f"release never succeeded; last: {last.outcome if last else 'it was not attempted'}"
            )
        return None

    @property
    def standstill_shown_at(self) -> int:
        if self._needless_refusal is not None and self._last_grant > self.last_fault:
            return self._needless_refusal.began
        return self.last_read

    def find_standstill(self) -> Detail | None:
        if 0 < self._last_grant <= self.last_fault:
            evidence = cite(OUTAGE, self.latest.get((self.servers[0], "acquire")))
            return Detail((), "no client gets the lock any more", "stuck", evidence=evidence)
        if (refusal := self._needless_refusal) is not None and refusal.began > self.last_fault:
            text = f"the lock stays with {self._last_owner}, which has released it"
            return Detail((refusal.server,), text, "stuck", evidence=cite(OUTAGE, refusal))
        if self._released_at <= self.last_fault < self._last_grant:
            last = self._failed_release
            if last is not None and last.began > self.last_fault:
                return self.describe_outage(last)
            return Detail((), "no client has released the lock", evidence=Evidence(OUTAGE))
        return None
