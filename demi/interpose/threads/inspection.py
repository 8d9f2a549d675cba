"""Threaded programs for somebody who looks at them; see `demi/interpose/python/inspection.py`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from demi.core.errors import is_user_file
from demi.core.events import Event
from demi.core.locations import DEADLOCKED, PREEMPTED, RESUMED, WAITING, Suspension
from demi.core.world import Step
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
from demi.interpose.threads.host import CURRENT, LOOKS_MAX, Task, rewind, unread
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.lifecycle import deadlock
from demi.interpose.threads.program import Image
from demi.interpose.threads.watchdog import suspend
from demi.machine.lanes import LaneNet

_FIELDS = "kernel", "host", "inside", "now", "task", "stopping"


def _sleep() -> Wake:
    """Suspend interception for the running node, and return the function that resumes it."""
    current, alarm = CURRENT, suspend()
    kept = [getattr(current, name) for name in _FIELDS]
    looks = LOOKS_MAX + 1 - unread()
    back = current.inside.modules.aside() if current.inside is not None else None
    current.kernel = current.host = current.inside = current.task = current.stopping = None
    current.watching = None
    current.now = 0.0

    def wake() -> None:
        for name, value in zip(_FIELDS, kept, strict=True):
            setattr(current, name, value)
        rewind(looks)
        if back is not None:
            back()
        alarm()

    return wake


register(_sleep)


def _locate(kind: str, task: Task) -> Suspension:
    """Return where a suspended thread stands in the program, for the debugger."""
    return Suspension(
        kind, task.host.index, task.name, program_stack(stack_from(task.green.gr_frame))
    )


class ThreadsInside:
    """The debugger's interface to the nodes of `ThreadsWorld`; implements `Inside`."""

    names: Sequence[str]
    kernel: Kernel
    _images: list[Image]
    _resumes: dict[Event, Task]
    links: LaneNet
    _request_sites: RequestSites | None = None

    def inside(self, node: int) -> Any:
        host, image = self.kernel.hosts[node], self._images[node]
        if not host.up:
            return None
        own = [
            vars(module)
            for module in image.modules.values()
            if is_user_file(getattr(module, "__file__", None) or "<")
        ]
        return NodeNames(self.names[node], image.names(), *own, image.modules)

    def resting(self, node: int) -> Sequence[Resting]:
        found = []
        for task in self.kernel.hosts[node].tasks:
            if task.green.gr_frame is not None:  # else it has not begun, or runs now
                frames = stack_from(task.green.gr_frame)
                found.append(Resting(f"{task.name}, waits for {task.waits}", frames))
        return found

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        """See `SupportsLocations`."""
        if self._request_sites is None or self._request_sites.net is not self.links:
            self._request_sites = RequestSites(self.links)  # Each run has a network of its own.
        sender, task = self._request_sites.before(event), self._resumes.get(event)
        return sender if task is None else [_locate(RESUMED, task)]

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        """See `SupportsLocations`."""
        self.links.on_request, resumes = None, self._resumes
        return [_locate(PREEMPTED, resumes[event]) for event in step.preempted if event in resumes]

    def locate_unfinished(self) -> Sequence[Suspension]:
        """See `SupportsLocations`."""
        found: list[Suspension] = []
        for host in self.kernel.hosts:
            cycle = deadlock(host)
            found += [
                _locate(DEADLOCKED if task in cycle else WAITING, task) for task in host.tasks
            ]
        return found

    def files(self) -> list[str]:
        return [file for image in self._images for file in files_of(image.modules)]

    def packages(self) -> Sequence[str]:
        return sorted({root for image in self._images for root in image.roots})

    def running(self) -> bool:
        return CURRENT.task is not None and CURRENT.inside is not None

    @contextmanager
    def looking(self, node: int) -> Iterator[None]:
        host, current = self.kernel.hosts[node], CURRENT
        kept = current.kernel, current.host, current.now
        current.kernel, current.host, current.now = self.kernel, host, self.kernel.now(host)
        try:
            yield
        finally:
            current.kernel, current.host, current.now = kept
