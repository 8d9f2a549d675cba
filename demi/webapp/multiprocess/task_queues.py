"""Tell an application's own data from what Celery, RQ and arq keep in Redis."""

from __future__ import annotations

import re

_QUEUE_KEY = re.compile(r"rq:|arq:|_kombu\.|celery($|-task)|unacked(_index|_mutex)?$|\S+\.pidbox")
_WAITING_JOBS = re.compile(r"rq:(queue|scheduled):[^:]+|arq:queue|celery")
_TAKES_JOB = re.compile(r"B?[LR]POP\w*|B?LMOVE|B?[LZ]MPOP|B?ZPOPM(IN|AX)|XREAD(GROUP)?", re.I)


def is_queue_key(key: str) -> bool:
    """Return whether a Redis key belongs to a task queue."""
    return _QUEUE_KEY.match(key) is not None


def is_bookkeeping_key(key: str) -> bool:
    """Return whether a key holds a queue's heartbeats, statistics or results, which depend on timing.

    The lists of waiting jobs are not among them: a job that is enqueued twice is a difference.
    """
    return is_queue_key(key) and _WAITING_JOBS.fullmatch(key) is None


def is_taking_job(command: str) -> bool:
    """Return whether a worker's Redis command asks a queue for the next job, whatever the queue is called."""
    return _TAKES_JOB.fullmatch(command) is not None
