"""Let a debugger inspect asyncio services; see `python/inspection.py`."""

from __future__ import annotations

import asyncio
import functools
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import FrameType
from typing import Any

from demi.core.events import Event
from demi.core.locations import CANCELLED, PREEMPTED, RESUMED, WAITING, Suspension
from demi.core.world import Step
from demi.interpose.asyncio.host import HOST, Host
from demi.interpose.asyncio.host_threads import HostThread
from demi.interpose.asyncio.lifecycle import set_running
from demi.interpose.asyncio.loop import HeldTask
from demi.interpose.asyncio.watchdog import suspend
from demi.interpose.python.inspection import (
    NodeNames,
    RequestSites,
    Resting,
    Wake,
    files_of,
    program_stack,
    register,
    stack_from,
)
from demi.machine.lanes import LaneNet


def _leave_host() -> Wake:
    """Leave the running host and pause the watchdog; return the function that undoes both."""
    token, loop, resume_watchdog = HOST.set(None), asyncio._get_running_loop(), suspend()
    set_running(None)

    def wake() -> None:
        """Re-enter the host, and resume the watchdog."""
        resume_watchdog()
        set_running(loop)
        HOST.reset(token)

    return wake


register(_leave_host)


CANCELLATIONS_MAX = 100  # in one step
_CONNECTING = ("connect_tcp", "try_connect")
_cancelled: list[Suspension] = []


_plain_cancel = HeldTask.cancel


@functools.wraps(asyncio.Task.cancel)  # a timer is named after its callback, which this may be
def _cancel_and_locate(task: HeldTask, msg: object = None) -> bool:
    """Record where a suspended task is waiting, and then cancel it. This replaces `Task.cancel` during a
    recorded step, because the location is lost once the task has left its `await`.
    """
    host = HOST.get()
    is_running = getattr(task.get_coro(), "cr_running", False)
    is_suspended = not (task.done() or is_running or _is_connecting(task))
    if host is not None and is_suspended and len(_cancelled) < CANCELLATIONS_MAX:
        _cancelled.append(_locate_task(CANCELLED, host.index, task))
    return _plain_cancel(task, msg)


def _is_connecting(task: asyncio.Task[Any]) -> bool:
    """Return whether anyio is opening a connection: it races attempts, and always cancels the rest."""
    return any(frame.f_code.co_name in _CONNECTING for frame in _awaited_frames(task.get_coro()))


def _locate_task(kind: str, node: int, task: asyncio.Task[Any]) -> Suspension:
    """Describe where in the program's source a task is suspended."""
    stack = program_stack(_awaited_frames(task.get_coro()))
    name = stack[-1].function.rpartition("<locals>.")[2] if stack else ""
    return Suspension(kind, node, name, stack)


def _locate_thread(kind: str, thread: HostThread) -> Suspension:
    """Describe where in the program's source a simulated thread is suspended."""
    return Suspension(
        kind, thread.host.index, thread.name, program_stack(stack_from(thread.gr_frame))
    )


def _is_runnable(task: Any) -> bool:
    """Return whether a task is unfinished and not waiting for a pending future."""
    return not task.done() and (task._fut_waiter is None or task._fut_waiter.done())


class AsyncioInside:
    """The mixin of `AsyncioWorld` that lets debuggers and recorders inspect the hosts' variables, stacks
    and source locations.
    """

    names: Sequence[str]
    hosts: list[Host | None]
    loop: Any
    _mains: list[Any]
    _modules: Any
    net: LaneNet
    _request_sites: RequestSites | None = None

    def inside(self, node: int) -> Any:
        """Return a host's state, variables and modules for a debugger, or None if it is down."""
        host = self.hosts[node]
        main = self._mains[node]
        if host is None:
            return None
        frame = main.get_coro().cr_frame if main is not None else None
        places = [] if host.state is None else [host.state]
        if frame is not None:
            places += [dict(frame.f_locals), frame.f_globals]
        return NodeNames(self.names[node], *places, *map(vars, host.modules.values()), host.modules)

    def resting(self, node: int) -> Sequence[Resting]:
        """Return the stacks of a host's suspended tasks and threads."""
        host = self.hosts[node]
        suspended = []
        for task in host.tasks if host is not None else ():
            frames = () if task.done() else _awaited_frames(task.get_coro())
            if frames:
                suspended.append(Resting(getattr(task.get_coro(), "__qualname__", ""), frames))
        for thread in self._suspended_threads(node):
            suspended.append(Resting(f"thread {thread.name}", stack_from(thread.gr_frame)))
        return suspended

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        """Return the thread that an event resumes or that has sent its message, and watch the coming step."""
        _cancelled.clear()
        type.__setattr__(HeldTask, "cancel", _cancel_and_locate)
        if self._request_sites is None or self._request_sites.net is not self.net:
            self._request_sites = RequestSites(self.net)  # Each run has a network of its own.
        return self._request_sites.before(event) + [
            _locate_thread(RESUMED, thread)
            for thread in self._suspended_threads(event[1])
            if thread.timer is not None and thread.timer.event == event
        ]

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        """Return the threads and tasks that the watched step has preempted or cancelled."""
        type.__setattr__(HeldTask, "cancel", _plain_cancel)
        self.net.on_request = None
        node = step.event[1]
        found = [*dict.fromkeys(_cancelled)]
        host = self.hosts[node] if step.stopped else None
        if host is not None:
            found += [
                _locate_task(PREEMPTED, node, task) for task in host.tasks if _is_runnable(task)
            ]
        for thread in self._suspended_threads(node):
            event = None if thread.timer is None else thread.timer.event
            if event in step.armed and event in self.loop.timers.preempted:
                found.append(_locate_thread(PREEMPTED, thread))
        return found

    def locate_unfinished(self) -> Sequence[Suspension]:
        """Return the source locations of all threads and tasks that have not finished."""
        found: list[Suspension] = []
        for node, host in enumerate(self.hosts):
            if host is not None:
                found += [
                    _locate_task(WAITING, node, task) for task in host.tasks if not task.done()
                ]
                found += [
                    _locate_thread(WAITING, thread) for thread in self._suspended_threads(node)
                ]
        return found

    def _suspended_threads(self, node: int) -> list[HostThread]:
        """Return the simulated threads of a host that have started and are suspended."""
        return [] if self.loop.threads is None else [*self.loop.threads.waiting(node)]

    def files(self) -> list[str]:
        """Return the source files of all loaded modules."""
        return files_of(sys.modules)

    def packages(self) -> Sequence[str]:
        """Return the packages of which each host has its own copy."""
        roots: Sequence[str] = self._modules.roots
        return roots

    def running(self) -> bool:
        """Return whether some host's code is running now."""
        return HOST.get() is not None

    @contextmanager
    def looking(self, node: int) -> Iterator[None]:
        """Make a host current while a debugger evaluates code, without counting its clock reads."""
        host = self.hosts[node]
        if host is None:
            yield
            return
        token = HOST.set(host)
        reads = host.reads
        try:
            yield
        finally:
            host.reads = reads
            HOST.reset(token)


def _awaited_frames(coroutine: object) -> tuple[FrameType, ...]:
    """Return the Python frames of a coroutine and of those that it awaits."""
    frames: list[FrameType] = []
    while coroutine is not None:
        frame = getattr(coroutine, "cr_frame", None) or getattr(coroutine, "gi_frame", None)
        if frame is None:
            break
        frames.append(frame)
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "gi_yieldfrom", None)
    return tuple(frames)
