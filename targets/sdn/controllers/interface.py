"""The interface between the simulated network and an OpenFlow controller.

A controller takes bytes and time, and produces bytes. It may run in process, on the simulated machine or
as a black box; only repeatability differs, which `exact` indicates.

A channel is the control connection of one switch, identified by its datapath id (`dpid`). `feed` takes
whole OpenFlow messages. `collect` returns writes as they were made, which may hold several messages or
part of one. An in-process controller does nothing between two calls.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol, runtime_checkable


@dataclass(frozen=True, slots=True)
class Trouble:
    """An error of a controller.

    Attributes:
        kind: `exception` (a handler or thread raised), `died` (it exited), `log` (it logged an error),
            `escape` (it reached a real socket, file, process or clock), `stuck` (it never became
            quiescent) or `start` (it did not start).
        text: A one-line description that is the same in every run.
        where: The function and line, or "" if unknown.
        remedy: What the user can do about it.
        line: As in `Failure`.
        caller: The application's own line, if the exception was raised inside a library.
    """

    kind: str
    text: str
    where: str = ""
    remedy: str = ""
    line: str = ""
    caller: str = ""


class Between(NamedTuple):
    """A datagram from one controller to another or, between processes, any message of a connection.

    Attributes:
        port, sender: Its destination and source UDP ports, or 0.
        label: Its name in events.
    """

    data: bytes
    port: int = 0
    sender: int = 0
    label: str = "datagram"


@runtime_checkable
class Talks(Protocol):
    """The protocol of a controller that exchanges intercepted datagrams with other controllers."""

    def said(self) -> list[tuple[str, Between]]:
        """Return the (receiver name, datagram) pairs sent since the last call."""

    def hear(self, name: str, message: Between) -> None:
        """Deliver a datagram from the controller `name`. No controller code runs until `quiesce`."""


class Controller(Protocol):
    """One controller process, real or intercepted.  All times are virtual seconds since `start`."""

    name: str
    """The node name in events: `c1`."""
    how: str
    """`in process`, `processes` or `black box`: reports name which one was used."""
    exact: bool
    """Whether the same calls always produce the same bytes."""

    @property
    def alive(self) -> bool:
        """Whether the controller is running: started, and neither crashed nor exited."""

    @property
    def now(self) -> float:
        """The controller's clock, in virtual seconds since `start`."""

    def start(self, seed: int) -> None:
        """Start a fresh controller for a new run, and run it until it listens and is quiescent.

        Nothing remains of an earlier run. Raises TargetError if it does not start.
        """

    def connect(self, dpid: int) -> bool:
        """Open a switch's channel, without running controller code. Returns False if it is refused.

        Raises ValueError if that switch's channel is already open.
        """

    def disconnect(self, dpid: int) -> None:
        """Close a switch's channel, if it is open. The controller will read end of file."""

    def leave(self, dpid: int) -> bool:
        """Make a switch's channel half-open: the switch forgets it, but the controller is not told.

        Returns False, and changes nothing, if this controller does not support that.
        """

    def lapse(self, dpid: int) -> None:
        """Tell the controller that a switch's oldest half-open control connection has closed."""

    def feed(self, dpid: int, data: bytes) -> None:
        """Deliver bytes from a switch, if its channel is open. No controller code runs until `quiesce`."""

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the (dpid, bytes) of every write since the last call, in order."""

    def closed(self) -> list[int]:
        """Return the dpids whose channels the controller has closed since the last call, in order."""

    def quiesce(self) -> None:
        """Run until every thread waits: for bytes, for another thread, or for time.

        In process this is exact and no virtual time passes.  A controller that does not come to rest
        within its budget is stopped there and reported by `errors` as `stuck`.
        """

    def advance(self, seconds: float) -> None:
        """Advance virtual time, firing each due timer in order and running until quiescent after each."""

    def deadline(self) -> float | None:
        """Return the time of the controller's next timer, or None if there is none or it is unknown."""

    def errors(self) -> list[Trouble]:
        """Return the controller's errors since the last call."""

    def log(self) -> list[str]:
        """Return the lines logged since the last call, as `LEVEL logger: text` without timestamps."""

    def crash(self) -> None:
        """Kill the controller without running clean-up code. Its earlier output can still be collected."""

    def restart(self) -> None:
        """Start the controller again after a crash. Its files and its clock are preserved."""

    def reload(self) -> None:
        """Ask the controller to reload its configuration, usually by SIGHUP."""

    def memory(self) -> int:
        """Return how many objects the controller holds, or 0 if it is down or a child process."""

    def apps(self) -> Mapping[str, object]:
        """Return the application objects by class name, for reading only; {} for a child process."""

    def close(self) -> None:
        """Stop the controller, and release its processes, ports and patches."""


Controllers = Sequence[Controller]
