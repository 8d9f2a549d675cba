"""Nodes of Python for somebody who looks at them: what they hold, where they wait, and the machine meanwhile.

While a node runs, the terminal, files, clocks, threads and modules of this process are the
node's, so a debugger that stops it there would be part of it.  All substitutes sleep while somebody reads and
types (`asleep`), and those of one node wake for an expression of its program (`Inside.looking`).

Each adapter says how its own part falls asleep (`register`), and has the methods of `Inside`.
"""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from types import FrameType
from typing import Any, NamedTuple, Protocol, runtime_checkable

from demi.core.world import World
from demi.interpose.python.sandbox import unguarded

Wake = Callable[[], object]
_sleepers: list[Callable[[], Wake]] = []


def register(sleep: Callable[[], Wake]) -> None:
    """From now on `asleep` calls this; what it returns undoes it."""
    _sleepers.append(sleep)


@contextmanager
def asleep() -> Iterator[None]:
    """No node runs for as long as this lasts, also within a step of one: what is done now is done for real.

    Ctrl-C raises KeyboardInterrupt where it comes, as in any program.
    """
    in_main = threading.current_thread() is threading.main_thread()
    before = signal.signal(signal.SIGINT, signal.default_int_handler) if in_main else None
    wakes: list[Wake] = []
    try:
        wakes += [sleep() for sleep in _sleepers]
        with unguarded():
            yield
    finally:
        for wake in reversed(wakes):
            wake()
        if in_main:
            signal.signal(signal.SIGINT, before)


class Resting(NamedTuple):
    """A thread or task that waits.  title: its name, and what for, if known.  frames: outermost first."""

    title: str
    frames: tuple[FrameType, ...]


@runtime_checkable
class Inside(Protocol):
    """A world whose nodes are Python in this process."""

    def inside(self, node: int) -> Any:
        """The node for expressions: its object, or its state and modules by name; None while it is down."""

    def resting(self, node: int) -> Sequence[Resting]:
        """Where its threads or tasks wait; none for a node that is only called."""

    def files(self) -> list[str]:
        """Of the modules that nodes have imported."""

    def packages(self) -> Sequence[str]:
        """The packages that nodes run, of which each has a copy, installed or not."""

    def running(self) -> bool:
        """Is it the program of a node that runs now, and not what demi does around it?"""

    def looking(self, node: int) -> AbstractContextManager[None]:
        """While an expression of its program is evaluated: it has its clock and files, and may not wait."""


class WithoutTasks:
    """Nodes that are this process's own objects: nothing of them waits anywhere."""

    __slots__ = ()

    def resting(self, node: int) -> Sequence[Resting]:
        return ()

    def files(self) -> list[str]:
        return files_of(sys.modules)

    def packages(self) -> Sequence[str]:
        return ()

    def running(self) -> bool:
        return True

    def looking(self, node: int) -> AbstractContextManager[None]:
        return nullcontext()


class ObservedNodes(WithoutTasks):
    """A world that runs nodes in its own way: of them is known what invariants see."""

    def __init__(self, world: World) -> None:
        self._world = world

    def inside(self, node: int) -> Any:
        return self._world.observe().state(node)


def inside(world: World) -> Inside | None:
    """How to look into the nodes of a world; None where they are no Python of this process."""
    if isinstance(world, Inside):
        return world
    return ObservedNodes(world) if world.capabilities.how == "in process" else None


def stack_from(frame: FrameType | None) -> tuple[FrameType, ...]:
    """A frame and its callers, the outermost first."""
    frames: list[FrameType] = []
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return tuple(frames[::-1])


def files_of(modules: Mapping[str, Any]) -> list[str]:
    """The files of some modules."""
    found = [getattr(module, "__file__", None) for module in tuple(modules.values())]
    return [file for file in found if file]


class NodeNames:
    """What a program has under its names, for expressions such as `n1.balance`: the first place that has it.

    places: objects, or mappings of names.
    """

    def __init__(self, node: str, *places: Any) -> None:
        self._node, self._places = node, places

    def __getattr__(self, name: str) -> Any:
        for place in self._places:
            if isinstance(place, Mapping):
                if name in place:
                    return place[name]
            elif hasattr(place, name):
                return getattr(place, name)
        raise AttributeError(f"{self._node} has no {name!r}")

    def __dir__(self) -> list[str]:
        found: set[str] = set()
        for place in self._places:
            found.update(place if isinstance(place, Mapping) else dir(place))
        return sorted(name for name in found if isinstance(name, str))

    def __repr__(self) -> str:
        return f"<node {self._node}>"
