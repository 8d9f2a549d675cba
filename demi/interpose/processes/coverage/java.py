"""Give a JVM stacks at its writes, sends and waits. It gets no breakpoints, and so has no unusual lines."""

from __future__ import annotations

from collections.abc import Iterable

from demi.core.locations import FunctionShapes
from demi.interpose.processes.coverage.traps import LineTraps, Stack
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of

_UTILITIES = (
    "org/slf4j/",
    "org/apache/log4j/",
    "org/apache/logging/",
    "ch/qos/",
    "io/netty/",
    "com/google/",
)
"""Libraries for logging, transport and encoding, which do not decide what a cluster does."""


class JavaTraps(LineTraps):
    def list_functions(self) -> FunctionShapes:
        return {}

    def plant(self, process: Process, addresses: Iterable[int]) -> None:
        pass

    def find_site(self, thread: Thread) -> int | None:
        return None

    def leave(self, thread: Thread, address: int) -> bool:
        return False

    def read_stack(self, thread: Thread, site: int | None = None) -> Stack:
        if (runtime := runtime_of(thread.process)) is None:
            return ()
        points = runtime.stack(thread)
        self.limit = runtime.limit
        return tuple(
            one
            for one in points
            if not (is_standard_library(one) or one.path.startswith(_UTILITIES))
        )
