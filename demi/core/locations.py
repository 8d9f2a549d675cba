"""Define source locations: where a thread or task of the program stands at a moment of a run.

Only a recorder asks a world for locations, so a search does not pay for them. They are commentary:
a replay does not compare them, and the digest of a trace leaves them out.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, runtime_checkable

from demi.core.events import Event, External

if TYPE_CHECKING:  # Native exports use this module without demi's libraries.
    from demi.core.world import Step

PREEMPTED = "preempted"
RESUMED = "resumed"
CANCELLED = "cancelled"
"""The kinds of location that a step has. Traces store these words."""
TIMED_OUT = "timed out"
EXPIRED = "expired"
"""The kinds of a wait that a timer has ended, and of the line that has set a timer which expired."""
HANDLED = "handled"
"""The kind of a line that has added a listener which a step tells that a connection is lost."""
RAISED = "raised"
"""The kind of the stack of an error that ends a process. Its location has the error in place of a task."""
SENT = "sent"
"""The kind of a delivery's location: the line at which another node has sent the message."""
READS = "reads"
CHANGES = "changes"
"""The kinds of a line that accesses a shared object. Its location names that in place of a task."""
RUNS = "runs"
"""The kind of the last line of the function that has done most of a step's work."""
UNREACHED = "unreached"
"""The kind of a line whose connection has failed at once. Its location has the peer in place of a task."""
WAITING = "waiting"
DEADLOCKED = "deadlocked"
"""The kinds at the end of a run. A deadlocked thread is part of a cycle of threads and locks."""
UNUSUAL = "unusual"
"""The kind of a line that a healthy cluster does not run."""
SENDS = "sends"
WRITES = "writes"
LOGS = "logs"
"""The kinds of a step's own effects. For a log line, its position in the step stands in place of a task."""
CITED = "cited"
"""The kind of a line that the violation's own report names. Its location only preserves the text."""
IMAGES = "images"
"""The setting by which a trace identifies the images of its nodes."""
SERVER_TASK = "the server"
"""In place of a task: the stack is that of a watched server, and has only its own code."""
UNKNOWN_LABELS = "chunk", "datagram"
"""The labels of messages in an unknown protocol, which are named after the function that sends them."""
WORKLOAD_CLIENT = "client"
"""The name of the node that performs the operations of a ready-made workload."""
WORKLOAD_FILE = "demi_workload.py"
"""The program of a ready-made workload's clients, as stacks name it."""

Landmark = tuple[str, int]
"""The name and line of the last function in a source file, by which its compiled version is recognized."""


JVM_SUFFIXES = ".java", ".scala", ".kt", ".groovy", ".clj", ".class"
"""A JVM names such a file by its package, as in `kafka/server/KafkaApis.scala`."""


class CodePoint(NamedTuple):
    """One frame of a stack, as the interpreter names it."""

    path: str
    line: int
    function: str
    landmark: Landmark | None = None


class Suspension(NamedTuple):
    """A thread or task that a world has found suspended."""

    kind: str
    node: int
    task: str
    stack: tuple[CodePoint, ...]
    """The frames outside of demi and the standard library, innermost first."""
    is_task: bool = False
    """Whether it is one of the tasks of an event loop, which stand in place of the loop's thread."""


def find_log_write(found: Iterable[Suspension], line: int) -> Suspension | None:
    """Return the write that has produced a line of a step's log, among the stacks of that step.

    The `task` of a write is the number of lines before it. One write may hold several lines, and one line
    may take several writes.
    """
    writes = [one for one in found if one.kind == LOGS and int(one.task) <= line]
    return writes[-1] if writes else None


_TRANSPORT_LIBRARIES = re.compile(
    r"(^|/)(grpc|grpclib|grpc-gateway|aiohttp|httpx|httpcore|requests|urllib3|h11|h2|hpack|uvicorn"
    r"|starlette|werkzeug|flask|websockets?|zmq|anyio|tornado|twisted|cmux|yamux|quic-go|fasthttp"
    r"|libuv|libevent|hiredis|asio|brpc|hyper|tonic|netty)(@[^/]*)?/"
)


def is_of_transport_library(path: str) -> bool:
    """Return whether a source file only moves a server's messages, and so decides nothing."""
    return _TRANSPORT_LIBRARIES.search(path) is not None


class LineQuery(NamedTuple):
    """The source lines to watch: `only` those, or else all that are not `skipped`."""

    only: frozenset[CodePoint] | None = None
    skipped: frozenset[CodePoint] = frozenset()
    with_stacks: bool = False
    function: str = ""
    """Unless this is empty, the lines of other functions are skipped too."""

    def wants(self, line: CodePoint) -> bool:
        """Return whether a line is watched."""
        if self.function and line.function != self.function:
            return False
        return line not in self.skipped if self.only is None else line in self.only


class FunctionShape(NamedTuple):
    """Where a function begins, and a checksum of its lines that does not depend on that."""

    first_line: int
    checksum: int


FunctionShapes = dict[tuple[str, str], FunctionShape]
"""The shapes of functions, by their paths and names."""


class CodeWatch(Protocol):
    """Reports what code the servers of a run execute, without changing the run."""

    def begin_step(self, event: Event, with_writes: bool = False) -> None:
        """Announce a step. `with_writes` also locates what it logs and writes, which is slower."""

    def take_stacks(self) -> Sequence[Suspension]:
        """Return the watched lines that have run since the last call, and the stacks of effects."""

    def read_waits(self) -> list[Suspension]:
        """Return where the threads, goroutines and tasks of the servers wait."""

    def list_functions(self) -> FunctionShapes:
        """Return the functions of all programs that have been watched."""

    def list_limits(self) -> list[str]:
        """Return a sentence for each program whose code is not fully visible."""


@runtime_checkable
class SupportsCodeWatch(Protocol):
    """A world that can tell which lines its servers run."""

    def watch_code(self, query: LineQuery) -> CodeWatch:
        """Watch the servers for the rest of the run, which then gets no checkpoints."""


@runtime_checkable
class SupportsLostWrites(Protocol):
    """A world that can tell which files a power loss has changed."""

    def lost_writes(self, external: External) -> Sequence[str]:
        """Return what the external event that has just happened has taken from its node's disk."""

    def has_unsynced_writes(self, node: str) -> bool:
        """Return whether a power loss could take anything from a node's disk now."""

    def has_unsynced_renames(self, node: str) -> bool:
        """Return whether one with `loses_names` would undo a rename or a removal that a plain one keeps."""


@runtime_checkable
class SupportsMessageDetails(Protocol):
    """A world of programs that can say more about its messages than a replay compares."""

    def packet(self, event: Event) -> Any:
        """Return a message in flight. Raises KeyError for any other."""

    def payload_of(self, packet: Any) -> object:
        """Return the content of such a message as JSON data, also after it is lost."""

    def locate_undelivered(self) -> Mapping[Event, Suspension]:
        """Return the threads that have sent the messages which have not arrived."""

    def read_descriptors(self, node: str) -> Any:
        """Return the types of protocol buffers that a node's programs have embedded."""


@runtime_checkable
class SupportsLocations(Protocol):
    """A world that can tell where its threads and tasks stand in the program's source."""

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        """Return the thread that an event resumes or that has sent its message, and watch the coming step."""

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        """Return the threads and tasks that the watched step has preempted or cancelled."""

    def locate_unfinished(self) -> Sequence[Suspension]:
        """Return all threads and tasks that have not finished."""
