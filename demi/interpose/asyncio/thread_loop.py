"""Give a simulated thread an event loop of its own, so that it can call async code.

`asyncio.run`, asgiref's `async_to_sync` (async views of Flask and Django) and anyio's blocking portal
all start a loop in a thread. Such a loop has its own queue of callbacks, which it runs inside its
thread, and shares timers and sockets with the host's main loop.
"""

from __future__ import annotations

import asyncio
import contextvars
from typing import Any

from greenlet import GreenletExit

from demi.interpose.asyncio import host_threads
from demi.interpose.asyncio.host import HOST, Host, host_of, refusal
from demi.interpose.asyncio.loop import SimulatedLoop
from demi.interpose.asyncio.readiness import Ready
from demi.interpose.asyncio.timers import LoopTimer, timer_name
from demi.interpose.python.patching import PatchTable

_SelectorLoop: Any = asyncio.selector_events.BaseSelectorEventLoop
_real_get_event_loop = asyncio.get_event_loop
_real_set_event_loop = asyncio.set_event_loop


class _TimerHandle:
    """A timer whose callback can still be cancelled while it waits in the thread's queue."""

    def __init__(self, timer: LoopTimer, callback: Ready) -> None:
        self._timer = timer
        self._callback = callback
        self.when = timer.when
        self.cancelled = callback.cancelled

    def cancel(self) -> None:
        """Cancel the timer, and also its callback if that is already queued."""
        self._timer.cancel()
        self._callback.cancel()


class ThreadLoop(SimulatedLoop, _SelectorLoop):  # type: ignore[misc]
    """An event loop that runs in a thread of a host."""

    def __init__(self, host: Host) -> None:
        main: Any = host.loop
        SimulatedLoop.__init__(self, main.timers, main.wires, main.hosts, main.notices)
        self.threads = main.threads
        self.refusals = main.refusals
        self._transports = main._transports
        self._host = host
        self._waiting: list[host_threads.HostThread] = []  # its thread, while it has nothing to do
        self._running = self._stopping = self._closed = False

    @property
    def dead(self) -> bool:  # type: ignore[override]
        """Whether the run is over."""
        return self._host.loop.dead

    def call_soon(self, *call: object, context: object = None, callback: object = None) -> Any:
        """Queue a callback, and wake the thread that runs this loop."""
        handle = super().call_soon(*call, context=context, callback=callback)
        host_threads.wake(self._waiting, "loop")
        return handle

    def call_later(
        self, delay: float, callback: object, *args: object, context: object = None
    ) -> object:
        """Arm a timer that queues `callback` after `delay` virtual seconds."""
        due = self._host.clock.now + delay
        return self._arm(timer_name(callback), due, (callback, *args), context)

    def call_at(
        self, when: float, callback: object, *args: object, context: object = None
    ) -> object:
        """Arm a timer that queues `callback` at the loop time `when`."""
        return self._arm(timer_name(callback), when - self._host.ahead, (callback, *args), context)

    def _arm(self, name: str, due: float, call: tuple[Any, ...], context: Any) -> _TimerHandle:
        """Arm a host timer for a callback of this loop, and return its handle."""
        host = self._host
        callback = Ready(call, context or contextvars.copy_context())
        host_of(callback.context)
        timer = self.timers.arm(host, name, due, self._fire, (callback,), host.context.copy())
        return _TimerHandle(timer, callback)

    def _fire(self, callback: Ready) -> None:
        """Queue a due timer's callback, and resume the thread that runs this loop."""
        self.ready.append(callback)
        for thread in self._waiting[:1]:
            thread.time_out(self._waiting)

    def run_forever(self) -> None:
        """Run callbacks in the current simulated thread until `stop` is called."""
        if self._closed:
            raise RuntimeError("Event loop is closed")
        if host_threads.running() is None:
            raise refusal(
                "a second event loop cannot run on the thread of the host's own loop",
                "await the coroutine",
            )
        if self._running or asyncio._get_running_loop() is not None:
            raise RuntimeError("Cannot run the event loop while another loop is running")
        self._running = True
        asyncio._set_running_loop(self)
        try:
            while not self.dead:
                self.drain(len(self.ready))  # one turn
                if self._stopping:
                    return
                if not self.ready:
                    host_threads.wait(self._waiting, None, "loop")
            raise GreenletExit
        finally:
            self._running = self._stopping = False
            asyncio._set_running_loop(None)

    def run_until_complete(self, future: Any) -> object:
        """Run the loop in the current simulated thread until a future is done, and return its result."""
        task: Any = asyncio.ensure_future(future, loop=self)
        task.add_done_callback(self._stop_after)
        try:
            self.run_forever()
        finally:
            task.remove_done_callback(self._stop_after)
        if not task.done():
            raise RuntimeError("Event loop stopped before Future completed.")
        return task.result()

    def _stop_after(self, task: object) -> None:
        """Stop the loop; this is the done-callback of `run_until_complete`."""
        self.stop()

    def stop(self) -> None:
        """Ask `run_forever` to return."""
        self._stopping = True

    def close(self) -> None:
        """Mark the loop as closed."""
        self._closed = True

    def is_running(self) -> bool:
        """Return whether `run_forever` is in progress."""
        return self._running

    def is_closed(self) -> bool:
        """Return whether the loop was closed or the run has ended."""
        return self._closed or self.dead


def _get_event_loop() -> Any:
    """Replace `asyncio.get_event_loop`, giving each simulated thread its own default loop."""
    thread = host_threads.running()
    if thread is None or asyncio._get_running_loop() is not None:
        return _real_get_event_loop()
    if thread.default_loop is None:
        raise RuntimeError(f"There is no current event loop in thread {thread.name!r}.")
    return thread.default_loop


def _set_event_loop(loop: Any) -> None:
    """Replace `asyncio.set_event_loop`, setting the default loop of the simulated thread."""
    thread = host_threads.running()
    if thread is not None:
        thread.default_loop = loop
    elif host_threads.threads_of(HOST.get()) is None:
        _real_set_event_loop(loop)


PATCHES = PatchTable(
    [(asyncio, "get_event_loop", _get_event_loop), (asyncio, "set_event_loop", _set_event_loop)]
)
