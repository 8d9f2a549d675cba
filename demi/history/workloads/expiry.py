"""Tell a key that has expired from one that is lost.

A store may forget a key that nobody has written for some time. No read shows that time, but each shows that
it is no shorter than the age of the key that was returned. So a missing key may have expired only if it is
older than every key was when it was read. It is then no violation, but a search passes only if the target
says that its keys expire.

While no write succeeds, as in an outage, all keys grow old together, and there is no younger one. A store has
to keep the steady keys through such a pause, so it also has to keep the key that was written last before it.
"""

from __future__ import annotations

from demi.core.clusters.client_lines import STEADY_KEYS
from demi.core.clusters.operations import Call

LEAST_SECONDS = 10.0
"""A key that is missing sooner is always lost. It is a guess."""
SLACK_SECONDS = 1.0
"""The history has only the times at which calls begin, so their ends are known to about one period."""


class Expiry:
    """The ages of the keys of one run.

    Attributes:
        expired: The keys that are taken to have expired, each with the age at which it was missing.
        seconds: The greatest age at which a key has been returned.
    """

    def __init__(self) -> None:
        self.expired: dict[str, float] = {}
        self.seconds = 0.0
        self._now = 0.0
        self._write_began: dict[str, float] = {}
        self._write_ended: dict[str, float] = {}
        self._existing: set[str] = set()
        """The keys that were acknowledged or returned. The write of any other may have failed."""
        self._newest_key = ""
        self._last_acknowledgement = 0.0
        self._pauses: dict[str, float] = {}
        """For each key, the longest time without an acknowledged write while it was the newest."""

    def note_time(self, call: Call) -> None:
        self._now = max(self._now, call.seconds)

    def begin_write(self, write: Call, *, may_expire: bool) -> None:
        self._write_ended.pop(write.key, None)
        self._write_began.pop(write.key, None)
        self.expired.pop(write.key, None)
        # The clients keep writing the steady keys, so those never get old while the servers work.
        if may_expire and write.seconds and write.key not in STEADY_KEYS:
            self._write_began[write.key] = write.seconds

    def note_acknowledgement(self, write: Call) -> None:
        self._note_pause()
        self._existing.add(write.key)
        self._write_ended[write.key] = self._last_acknowledgement = self._now
        if write.key in self._write_began:
            self._newest_key = write.key

    def _note_pause(self) -> None:
        pause = self._now - self._last_acknowledgement
        self._pauses[self._newest_key] = max(pause, self._pauses.get(self._newest_key, 0.0))

    def excuses(self, read: Call) -> bool:
        """Return whether a successful read may lack its key because that has expired."""
        if read.result is not None:
            self._existing.add(read.key)
        elif read.key in self._write_began and read.key in self._existing:
            # Only its first absence counts, or a key that was lost when young would expire by waiting.
            age = self._now - self._write_began.pop(read.key)
            self._note_pause()
            is_old = age - self._pauses.get(read.key, 0.0) >= LEAST_SECONDS
            if is_old and age + SLACK_SECONDS > self.seconds:
                self.expired[read.key] = age
        return read.result is None and read.key in self.expired

    def note_read(self, read: Call) -> list[str]:
        """Note a successful read, and return the keys that it shows to have been too young to expire."""
        if read.result is None or read.key not in self._write_ended:
            return []
        self.seconds = max(self.seconds, read.seconds - self._write_ended[read.key])
        lost = [key for key, age in self.expired.items() if age + SLACK_SECONDS <= self.seconds]
        for key in lost:
            del self.expired[key]
        return lost
