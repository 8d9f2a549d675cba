"""A base class for controller wrappers, which override only the methods that they need."""

from __future__ import annotations

from collections.abc import Mapping

from demi.targets.sdn.controllers.call_sites import CallSites, Stack
from demi.targets.sdn.controllers.interface import Between, Controller, Talks, Trouble


class Wrapped:
    """A `Controller` that delegates every call to the controller `inner`."""

    def __init__(self, inner: Controller) -> None:
        self.inner = inner
        self.name = inner.name
        self.how = inner.how
        self.exact = inner.exact

    @property
    def alive(self) -> bool:
        """Whether the wrapped controller is running."""
        return self.inner.alive

    @property
    def now(self) -> float:
        """The wrapped controller's clock."""
        return self.inner.now

    def start(self, seed: int) -> None:
        """Start the wrapped controller for a new run."""
        self.inner.start(seed)

    def connect(self, dpid: int) -> bool:
        """Open a switch's channel to the wrapped controller. Return False if it is refused."""
        return self.inner.connect(dpid)

    def disconnect(self, dpid: int) -> None:
        """Close a switch's channel to the wrapped controller."""
        self.inner.disconnect(dpid)

    def leave(self, dpid: int) -> bool:
        """Make a switch's channel to the wrapped controller half-open."""
        return self.inner.leave(dpid)

    def lapse(self, dpid: int) -> None:
        """Tell the wrapped controller that a switch's oldest half-open control connection has closed."""
        self.inner.lapse(dpid)

    def feed(self, dpid: int, data: bytes) -> None:
        """Pass bytes from a switch to the wrapped controller."""
        self.inner.feed(dpid, data)

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the wrapped controller's output since the last call."""
        return self.inner.collect()

    def closed(self) -> list[int]:
        """Return the datapath ids whose channels the wrapped controller has closed."""
        return self.inner.closed()

    def said(self) -> list[tuple[str, Between]]:
        """Return the datagrams that the wrapped controller has sent to other controllers."""
        return self.inner.said() if isinstance(self.inner, Talks) else []

    def hear(self, name: str, message: Between) -> None:
        """Pass a datagram from another controller to the wrapped one."""
        if isinstance(self.inner, Talks):
            self.inner.hear(name, message)

    def quiesce(self) -> None:
        """Run the wrapped controller until it is idle."""
        self.inner.quiesce()

    def advance(self, seconds: float) -> None:
        """Advance the wrapped controller's clock, firing its timers."""
        self.inner.advance(seconds)

    def deadline(self) -> float | None:
        """Return the time of the wrapped controller's next timer, or None."""
        return self.inner.deadline()

    def errors(self) -> list[Trouble]:
        """Return the wrapped controller's errors since the last call."""
        return self.inner.errors()

    def log(self) -> list[str]:
        """Return the wrapped controller's log lines since the last call."""
        return self.inner.log()

    def crash(self) -> None:
        """Kill the wrapped controller."""
        self.inner.crash()

    def restart(self) -> None:
        """Start the wrapped controller again after a crash."""
        self.inner.restart()

    def reload(self) -> None:
        """Ask the wrapped controller to reload its configuration."""
        self.inner.reload()

    def memory(self) -> int:
        """Return how many objects the wrapped controller holds."""
        return self.inner.memory()

    def apps(self) -> Mapping[str, object]:
        """Return the wrapped controller's application objects by name."""
        return self.inner.apps()

    def close(self) -> None:
        """Stop the wrapped controller, and release its resources."""
        self.inner.close()


def unwrap(controller: Controller) -> Controller:
    """Return the controller inside all wrappers."""
    while isinstance(controller, Wrapped):
        controller = controller.inner
    return controller


def sender_of(controller: Controller, dpid: int, data: bytes) -> Stack:
    """Return the application's stack that has written some bytes, if the controller knows it."""
    call_sites: CallSites | None = getattr(unwrap(controller), "call_sites", None)
    return call_sites.take(dpid, data) if call_sites else ()
