"""Let a debugger inspect asyncio services; see `python/inspection.py`."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import FrameType
from typing import Any

from demi.interpose.asyncio.host import HOST, Host
from demi.interpose.asyncio.lifecycle import set_running, suspend
from demi.interpose.python.inspection import (
    NodeNames,
    Resting,
    Wake,
    files_of,
    register,
    stack_from,
)


def _leave_host() -> Wake:
    """Leave the running host and pause the watchdog; return the function that undoes both."""
    token, loop, resume_watchdog = HOST.set(None), asyncio._get_running_loop(), suspend()
    set_running(None)

    def wake() -> None:
        resume_watchdog()
        set_running(loop)
        HOST.reset(token)

    return wake


register(_leave_host)


class AsyncioInside:
    """The part of `AsyncioWorld` that implements `Inside`."""

    names: Sequence[str]
    hosts: list[Host | None]
    loop: Any
    _mains: list[Any]
    _modules: Any

    def inside(self, node: int) -> Any:
        host, main = self.hosts[node], self._mains[node]
        if host is None:
            return None
        frame = main.get_coro().cr_frame if main is not None else None
        places = [] if host.state is None else [host.state]
        if frame is not None:
            places += [dict(frame.f_locals), frame.f_globals]
        return NodeNames(self.names[node], *places, *map(vars, host.modules.values()), host.modules)

    def resting(self, node: int) -> Sequence[Resting]:
        host = self.hosts[node]
        suspended = []
        for task in host.tasks if host is not None else ():
            frames = () if task.done() else _awaited_frames(task.get_coro())
            if frames:
                suspended.append(Resting(getattr(task.get_coro(), "__qualname__", ""), frames))
        threads = self.loop.threads
        for thread in threads.waiting(node) if threads is not None else ():
            suspended.append(Resting(f"thread {thread.name}", stack_from(thread.gr_frame)))
        return suspended

    def files(self) -> list[str]:
        return files_of(sys.modules)

    def packages(self) -> Sequence[str]:
        roots: Sequence[str] = self._modules.roots
        return roots

    def running(self) -> bool:
        return HOST.get() is not None

    @contextmanager
    def looking(self, node: int) -> Iterator[None]:
        host = self.hosts[node]
        if host is None:
            yield
            return
        token, reads = HOST.set(host), host.reads
        try:
            yield
        finally:
            host.reads = reads
            HOST.reset(token)


def _awaited_frames(coroutine: Any) -> tuple[FrameType, ...]:
    """Return the Python frames of a coroutine and of those that it awaits."""
    frames: list[FrameType] = []
    while coroutine is not None:
        frame = getattr(coroutine, "cr_frame", None) or getattr(coroutine, "gi_frame", None)
        if frame is None:
            break
        frames.append(frame)
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "gi_yieldfrom", None)
    return tuple(frames)
