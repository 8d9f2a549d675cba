"""Let a debugger inspect threaded programs; see `demi/interpose/python/inspection.py`."""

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
from demi.interpose.threads.lifecycle import find_deadlock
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
        """Restore the running node's context, its modules and the watchdog, as they were before."""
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
        """Return a node's variables and modules for a debugger, or None if it is down."""
        host = self.kernel.hosts[node]
        image = self._images[node]
        if not host.up:
            return None
        own = [
            vars(module)
            for module in image.modules.values()
            if is_user_file(getattr(module, "__file__", None) or "<")
        ]
        return NodeNames(self.names[node], image.names(), *own, image.modules)

    def resting(self, node: int) -> Sequence[Resting]:
        """Return the stack of each suspended thread of a node, with what it waits for."""
        found = []
        for task in self.kernel.hosts[node].tasks:
            if task.green.gr_frame is not None:  # else it has not begun, or runs now
                frames = stack_from(task.green.gr_frame)
                found.append(Resting(f"{task.name}, waits for {task.waits}", frames))
        return found

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        """Return the thread that an event resumes or that has sent its message, and watch the coming step."""
        if self._request_sites is None or self._request_sites.net is not self.links:
            self._request_sites = RequestSites(self.links)  # Each run has a network of its own.
        sender = self._request_sites.before(event)
        task = self._resumes.get(event)
        return sender if task is None else [_locate(RESUMED, task)]

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        """Return the threads that the watched step has preempted."""
        self.links.on_request, resumes = None, self._resumes
        return [_locate(PREEMPTED, resumes[event]) for event in step.preempted if event in resumes]

    def locate_unfinished(self) -> Sequence[Suspension]:
        """Return the source locations of all threads that have not finished."""
        found: list[Suspension] = []
        for host in self.kernel.hosts:
            cycle = find_deadlock(host)
            found += [
                _locate(DEADLOCKED if task in cycle else WAITING, task) for task in host.tasks
            ]
        return found

    def files(self) -> list[str]:
        """Return the source files of the modules that the nodes have imported."""
        return [file for image in self._images for file in files_of(image.modules)]

    def packages(self) -> Sequence[str]:
        """Return the packages of which each node has its own copy."""
        return sorted({root for image in self._images for root in image.roots})

    def running(self) -> bool:
        """Return whether a thread of some node is running its own code."""
        return CURRENT.task is not None and CURRENT.inside is not None

    @contextmanager
    def looking(self, node: int) -> Iterator[None]:
        """Make a node the current one, so that a debugger's expressions see its clock and files."""
        host = self.kernel.hosts[node]
        current = CURRENT
        kept = current.kernel, current.host, current.now
        current.kernel, current.host, current.now = self.kernel, host, self.kernel.now(host)
        try:
            yield
        finally:
            current.kernel, current.host, current.now = kept
