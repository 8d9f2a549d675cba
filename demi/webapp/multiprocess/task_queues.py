"""Tell an application's own data from what Celery, RQ and arq keep in Redis, and preempt their jobs."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from demi.core.events import Event, Kind
from demi.core.world import Step
from demi.scheduler.strategies.switch import Switch

_QUEUE_KEY = re.compile(r"rq:|arq:|_kombu\.|celery($|-task)|unacked(_index|_mutex)?$|\S+\.pidbox")
_WAITING_JOBS = re.compile(r"rq:(queue|scheduled):[^:]+|arq:queue|celery")
END_OF_JOBS = "end of jobs"


def is_queue_key(key: str) -> bool:
    """Tell whether a Redis key belongs to a task queue."""
    return _QUEUE_KEY.match(key) is not None


def is_bookkeeping_key(key: str) -> bool:
    """Tell whether a key holds a queue's heartbeats, statistics or results, which depend on timing.

    The lists of waiting jobs are not among them: a job that is enqueued twice is a difference.
    """
    return is_queue_key(key) and _WAITING_JOBS.fullmatch(key) is None


class JobSwitch(Switch):
    """A context switch inside a request or inside the jobs that it enqueues.

    A worker exchanges dozens of messages with its broker for each job, and may only notice the job at its
    next poll. So only the application's own statements count toward the switch, and time may pass.

    Args:
        switch: Says where to switch, and receives the `way`.
        is_statement: Tells whether an event brings a statement of the application to a database.
        may_wait: Tells whether there is still time for a job to begin.
        service: The node of the application.
    """

    def __init__(
        self,
        switch: Switch,
        is_statement: Callable[[Event], bool],
        may_wait: Callable[[], bool],
        service: int,
    ) -> None:
        super().__init__(*switch.given)
        self._switch, self._service = switch, service
        self._is_statement, self._may_wait = is_statement, may_wait

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if self._left <= 0:
            return super().choose(enabled, last)
        if last is not None:
            self._order.note(last)
        self._switch.way = self.way
        messages = [event for event in enabled if event[0] == Kind.DELIVER]
        timers = [event for event in enabled if event[0] == Kind.TIMER and self._may_wait()]
        event = self._order.first(messages, timers)
        if event is None:
            self._left = 0
            self.way.append((self._service, END_OF_JOBS))
            return super().choose(enabled, None)
        if messages and self._is_statement(event):
            self._left -= 1
            self.way.append((event[1], self._world.label(event)))
        return event
