"""Report the errors of tasks and futures that nobody can await any more.

asyncio logs "Task exception was never retrieved" when such an object is freed, which in a reference
cycle takes a garbage collection.

No collection happens by itself during a run, since its moment would not be
repeatable. Instead, the input `interrupt` with `collect` makes one for a host.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING, Any
from weakref import ref

from demi.interpose.asyncio.host import Host
from demi.interpose.python.process_setup import SilentFinalizers, collect_during_run

if TYPE_CHECKING:
    from demi.interpose.asyncio.loop import SimulatedLoop

MAX_CHECKED_TASKS = 200
"""More tasks than this are not looked at after every step."""


def failed_futures(host: Host) -> list[asyncio.Future[Any]]:
    """Return a host's tasks and futures whose exception nobody has retrieved so far."""
    futures: list[Any] = [*host.tasks, *(reference() for reference in host.futures)]
    return [future for future in futures if future is not None and future._log_traceback]


def release_failed_tasks(host: Host) -> None:
    """Stop holding the tasks that have just failed, so that asyncio reports those which nobody else holds."""
    tasks = host.unchecked
    if len(tasks) > MAX_CHECKED_TASKS:
        tasks.clear()  # They are reported by `report_lost_errors`.
        return
    host.unchecked = [task for task in tasks if not task.done()]
    if len(host.unchecked) < len(tasks) and (failed := [t for t in tasks if t._log_traceback]):
        host.futures.extend(map(ref, failed))
        host.tasks[:] = [task for task in host.tasks if task not in failed]


def report_lost_errors(loop: SimulatedLoop, host: Host, hosts: list[Host | None]) -> None:
    """Pass the errors of a host's unreachable tasks and futures to its exception handler.

    Whatever else the collection frees has no effect, because it may be left from an earlier run.
    """
    others = [failed_futures(other) for other in hosts if other is not None and other is not host]
    failed = [id(future) for future in failed_futures(host)]
    reports: list[dict[str, Any]] = []
    ready = loop.ready
    loop.ready = deque()
    loop.dead = True
    loop.finalizer_reports = reports
    try:
        with SilentFinalizers():
            host.futures.extend(ref(task) for task in host.tasks if task.done())
            host.tasks[:] = [task for task in host.tasks if not task.done()]
            collect_during_run()
    finally:
        loop.dead = False
        loop.finalizer_reports = None
        loop.ready = ready
    del others  # Until now they were kept for their own hosts.
    by_identity = {id(report.get("future")): report for report in reports}
    for report in [by_identity[identity] for identity in failed if identity in by_identity]:
        loop.call_exception_handler(report)
