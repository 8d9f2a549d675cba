"""Hold background jobs back, so that a scenario can decide when each of them runs.

A worker takes a job from its queue whenever it likes. demi lets it, but then withholds the job's first
statement. The job has had no effect so far, and delivering that statement starts it like a request.

A request that is valid only before a job has run is sent while the job is held. The jobs of two concurrent
requests run after both responses, one at a time. A slow request may be waiting for its job, so all jobs are
then let go. What Celery, RQ and arq keep in Redis for themselves is not compared, but waiting jobs are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from demi.core.events import Event

QUEUED = -1
PAUSED = -2
"""The groups of the jobs that no scenario names, and of the messages that wait behind a context switch."""


class JobGate:
    """Pauses background jobs by withholding their messages, in numbered groups, so that they can be raced
    against requests.

    Args:
        is_job_statement: Tells whether an event brings a job's statement or outgoing call to its receiver.
    """

    def __init__(self, is_job_statement: Callable[[Event], bool]) -> None:
        self._is_job_statement = is_job_statement
        self._held: dict[Event, int] = {}
        self.catching: int | None = None
        """The group that jobs join when they begin. With None, they run freely."""

    def admit(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Withhold new job statements if `catching` is set, and return the enabled events that are not
        withheld.
        """
        if self.catching is not None:
            fresh = (event for event in enabled if event not in self._held)
            self.hold([*filter(self._is_job_statement, fresh)], self.catching)
        return [event for event in enabled if event not in self._held] if self._held else enabled

    def hold(self, events: Iterable[Event], group: int) -> None:
        """Withhold messages that are in flight."""
        self._held.update(dict.fromkeys(events, group))

    @property
    def groups(self) -> list[int]:
        """The group of each withheld message, in the order in which they were caught."""
        return [*self._held.values()]

    def release(self, group: int) -> None:
        """Let all messages of a group go."""
        self._held = {event: other for event, other in self._held.items() if other != group}

    def release_oldest(self, group: int) -> None:
        """Let the first job of a group go."""
        del self._held[next(event for event, other in self._held.items() if other == group)]

    def open(self) -> None:
        """Release all withheld messages, and stop withholding new ones."""
        self._held = {}
        self.catching = None
