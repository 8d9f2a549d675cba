"""Define what watching the lines of a process needs of its language."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator

from demi.core.locations import CodePoint, FunctionShapes
from demi.interpose.processes.kernel.process import Process, Thread

Stack = tuple[CodePoint, ...]
"""The frames in the program's own code, innermost first."""


class LineTraps(ABC):
    """Breakpoints that are removed when they are hit, so a line costs one stop however often it runs.

    A forked process shares this object with its parent. Only their memory says which breakpoints are set.

    Attributes:
        sites: The watched line at each address.
        limit: What would reveal more of this program, if anything.
    """

    def __init__(self) -> None:
        self.sites: dict[int, CodePoint] = {}
        self.limit = ""

    @abstractmethod
    def plant(self, process: Process, addresses: Iterable[int]) -> None:
        """Set breakpoints at some of the sites."""

    @abstractmethod
    def list_functions(self) -> FunctionShapes:
        """Return the program's own functions."""

    def add_loaded_code(self, process: Process) -> Iterable[int]:
        """Add the sites of the code that a process has loaded since they were listed, and return them."""
        return ()

    @abstractmethod
    def find_site(self, thread: Thread) -> int | None:
        """Return the address at which a thread has trapped, or None if that is none of these breakpoints."""

    @abstractmethod
    def leave(self, thread: Thread, address: int) -> bool:
        """Remove the breakpoint that a thread has hit. Return False if it has another owner, too."""

    @abstractmethod
    def read_stack(self, thread: Thread, site: int | None = None) -> Stack:
        """Return the stack of a thread that stands at a site, or else in a system call."""

    def read_signalled_stack(self, thread: Thread) -> Stack:
        """Return the stack of a thread that a signal has stopped at any instruction."""
        return self.read_stack(thread)

    def read_waits(self, process: Process) -> Iterator[Stack]:
        """Yield where the threads, goroutines or tasks of an idle process wait."""
        return (self.read_stack(thread) for thread in process.threads.values() if not thread.gone)
