"""Let a debugger inspect Python nodes: their variables, and where their threads and tasks wait.

While a node runs, the process's terminal, files, clocks, threads and modules are the node's, and a
debugger that stopped there would be intercepted too. `asleep` therefore suspends all patches while
the user types, and `Inside.looking` re-enables those of one node to evaluate an expression.
"""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from types import FrameType
from typing import Any, NamedTuple, Protocol, runtime_checkable

from demi.core.errors import is_user_file
from demi.core.events import Event
from demi.core.locations import SENT, CodePoint, Suspension
from demi.core.topology import SupportsTopology
from demi.core.world import World, supports
from demi.interpose.python.sandbox import unguarded
from demi.machine.lanes import LaneNet

Wake = Callable[[], object]
_suspenders: list[Callable[[], Wake]] = []


def register(sleep: Callable[[], Wake]) -> None:
    """Add a runtime's function that suspends its patches and returns the function that resumes them."""
    _suspenders.append(sleep)


@contextmanager
def asleep() -> Iterator[None]:
    """Suspend all interception, even in the middle of a step. Ctrl-C raises as in any program."""
    in_main = threading.current_thread() is threading.main_thread()
    before = signal.signal(signal.SIGINT, signal.default_int_handler) if in_main else None
    wakes: list[Wake] = []
    try:
        wakes += [sleep() for sleep in _suspenders]
        with unguarded():
            yield
    finally:
        for wake in reversed(wakes):
            wake()
        if in_main:
            signal.signal(signal.SIGINT, before)


class Resting(NamedTuple):
    """A suspended thread or task: its name with what it waits for, and its frames, outermost first."""

    title: str
    frames: tuple[FrameType, ...]


@runtime_checkable
class Inside(Protocol):
    """The interface through which a debugger inspects the nodes of a world that runs Python code in this
    process.
    """

    def inside(self, node: int) -> object:
        """Return the object that a node's name stands for in a debugger's expressions, or None if the
        node is down.
        """

    def resting(self, node: int) -> Sequence[Resting]:
        """Return the suspended threads and tasks of a node."""

    def files(self) -> list[str]:
        """Return the source files of the modules that nodes have imported."""

    def packages(self) -> Sequence[str]:
        """Return the packages of which each node has its own copy."""

    def running(self) -> bool:
        """Return whether a node's own code is running, as opposed to demi's."""

    def looking(self, node: int) -> AbstractContextManager[None]:
        """Return a context in which a debugger's expressions see a node's clock and files. The
        expressions must not block.
        """


class WithoutTasks:
    """Default implementations of the debugger interface `Inside`, for nodes that are plain objects
    without threads or tasks.
    """

    __slots__ = ()

    def resting(self, node: int) -> Sequence[Resting]:
        """Return no threads or tasks, since these nodes are never suspended."""
        return ()

    def files(self) -> list[str]:
        """Return the source files of all modules that this process has imported."""
        return files_of(sys.modules)

    def packages(self) -> Sequence[str]:
        """Return no packages, since these nodes share all modules."""
        return ()

    def running(self) -> bool:
        """Return True: by default, all code that runs during a step counts as a node's own."""
        return True

    def looking(self, node: int) -> AbstractContextManager[None]:
        """Return an empty context, since these nodes have no clock or files to switch to."""
        return nullcontext()


class ObservedNodes(WithoutTasks):
    """Lets a debugger inspect a custom world, by showing the node states that invariants see."""

    def __init__(self, world: World) -> None:
        self._world = world

    def inside(self, node: int) -> object:
        """Return the node's observed state, or None if it is down."""
        return self._world.observe().state(node)

    @property
    def is_network(self) -> bool:
        """Whether the world is a simulated network, whose program is a controller's application."""
        return supports(self._world, SupportsTopology)

    def is_simulator_file(self, path: str) -> bool:
        """Return whether a source file belongs to the world itself, and not to the program in it."""
        return supports(self._world, SupportsTopology) and self._world.is_simulator_file(path)


def inside(world: World) -> Inside | None:
    """Return the way to inspect a world's nodes, or None if they do not run in this process."""
    if isinstance(world, Inside):
        return world
    return ObservedNodes(world) if world.capabilities.how == "in process" else None


def stack_from(frame: FrameType | None) -> tuple[FrameType, ...]:
    """Return a frame and its callers, outermost first."""
    frames: list[FrameType] = []
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return tuple(frames[::-1])


def program_stack(frames: Sequence[FrameType]) -> tuple[CodePoint, ...]:
    """Return the program's part of a stack that is given outermost first, innermost first."""
    return tuple(
        CodePoint(frame.f_code.co_filename, frame.f_lineno or 0, frame.f_code.co_qualname)
        for frame in reversed(frames)
        if is_user_file(frame.f_code.co_filename)
    )


class RequestSites:
    """Remembers, for a recorder, the stack that has sent each request that is still in flight."""

    def __init__(self, net: LaneNet) -> None:
        self.net = net
        self._senders: dict[Event, Suspension] = {}

    def before(self, event: Event) -> list[Suspension]:
        """Start recording the stacks that send requests in the coming step. Return a list with the stack
        that sent the request which `event` delivers, or an empty list.
        """
        self.net.on_request = self._note_sender
        sender = self._senders.pop(event, None)
        return [sender] if sender else []

    def _note_sender(self) -> None:
        """Record the current stack as the origin of the request that has just been sent."""
        frames = stack_from(sys._getframe())
        # What lies beyond the world's `take` has started demi, and is not the node's code.
        starts = [index for index, frame in enumerate(frames) if _is_step(frame)]
        for event in self.net.step.sent[-1:]:
            stack = program_stack(frames[max(starts, default=0) :])
            self._senders.setdefault(event, Suspension(SENT, event[2], "", stack))


def _is_step(frame: FrameType) -> bool:
    """Return whether a frame is a world's `take` method, below which one step runs."""
    return frame.f_code.co_name == "take" and not is_user_file(frame.f_code.co_filename)


def files_of(modules: Mapping[str, object]) -> list[str]:
    """Return the source files of modules."""
    found = [getattr(module, "__file__", None) for module in tuple(modules.values())]
    return [file for file in found if file]


class NodeNames:
    """The namespace of a node for expressions such as `n1.balance`.

    A name is looked up in each of `places` in turn. These are objects or mappings.
    """

    def __init__(self, node: str, *places: object) -> None:
        self._node = node
        self._places = places

    def __getattr__(self, name: str) -> Any:
        """Return the first variable or attribute of this name in the node's namespaces."""
        for place in self._places:
            if isinstance(place, Mapping):
                if name in place:
                    return place[name]
            elif hasattr(place, name):
                return getattr(place, name)
        raise AttributeError(f"{self._node} has no {name!r}")

    def __dir__(self) -> list[str]:
        """Return the names in all of the node's namespaces."""
        found: set[str] = set()
        for place in self._places:
            found.update(place if isinstance(place, Mapping) else dir(place))
        return sorted(name for name in found if isinstance(name, str))

    def __repr__(self) -> str:
        return f"<node {self._node}>"
