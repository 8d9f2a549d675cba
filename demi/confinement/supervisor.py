"""Wait for a confined child: answer its system calls and requests, and pass signals on to it."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import FrameType

from demi.confinement.blocked import BlockedConnection, BlockedLog
from demi.confinement.channel import Channel
from demi.confinement.decisions import Call, Referee, parent_of, process_of
from demi.confinement.notifications import answer_call, receive_call
from demi.linux.calls import NAMES

_FORWARD_AFTER_SECONDS = 0.1
_POLL_MILLISECONDS = 50


@dataclass(frozen=True, slots=True)
class ChildExit:
    """How a confined child ended."""

    exit_code: int
    """As `subprocess` gives it: -9 stands for signal 9."""
    message: bytes | None
    """What the child, or one of its forks, passed to `end_child`."""


class Supervisor:
    """The parent's side of one confined child."""

    current: Supervisor | None = None
    """The supervisor whose child's request is being answered."""

    def __init__(self, pid: int, referee: Referee, channel: Channel, log: BlockedLog) -> None:
        self.referee = referee
        self._pid = pid
        self._channel = channel
        self._log = log
        self._message: bytes | None = None
        self._interrupted_calls: set[int] = set()
        self._own_signals: dict[int, float] = {}
        self._child_signals: dict[int, float] = {}

    def run(
        self,
        listener: int,
        signal_echo: int,
        forwarded: Sequence[int],
        unblock: Callable[[], object],
    ) -> ChildExit:
        """Serve the child until it has ended. If this raises, the child is killed.

        Args:
            listener: The descriptor on which its system calls arrive, or -1.
            signal_echo: A pipe to which the child writes the number of each signal that it handles.
            forwarded: The signals to pass on.
            unblock: Lets those signals arrive; it is called once they are handled here.
        """
        try:
            with self._catch_signals(forwarded):
                unblock()
                status = self._serve(listener, signal_echo)
        except BaseException:
            with contextlib.suppress(OSError):
                os.kill(self._pid, signal.SIGKILL)
                os.waitpid(self._pid, 0)
            raise
        code = os.waitstatus_to_exitcode(status)
        return ChildExit(code, self._message)

    def end_child(self, message: bytes) -> None:
        """Keep a last message and kill the child."""
        if self._message is None:
            self._message = message
        os.kill(self._pid, signal.SIGKILL)

    def _serve(self, listener: int, signal_echo: int) -> int:
        """Answer the child's system calls and requests until it ends, and return its wait status."""
        poller = select.poll()
        with contextlib.ExitStack() as stack:
            watched = [listener, signal_echo, self._channel.reader]
            with contextlib.suppress(OSError, AttributeError):  # without it, the timeout notices
                watched.append(os.pidfd_open(self._pid))  # noqa: TID251
                stack.callback(os.close, watched[-1])
            for descriptor in watched:
                if descriptor >= 0:
                    poller.register(descriptor, select.POLLIN)
            while True:
                for descriptor, events in poller.poll(_POLL_MILLISECONDS):
                    if not events & select.POLLIN:
                        poller.unregister(descriptor)
                    elif descriptor == listener:
                        self._answer_call(listener)
                    elif descriptor == signal_echo:
                        now = time.monotonic()
                        self._child_signals.update(dict.fromkeys(os.read(signal_echo, 4096), now))
                    elif descriptor == self._channel.reader:
                        Supervisor.current = self
                        self._channel.serve_one()
                ended, status = os.waitpid(self._pid, os.WNOHANG)
                if ended:
                    return status
                self._forward_signals()

    def _answer_call(self, listener: int) -> None:
        """Receive one seccomp notification, let the referee decide it, and send the response."""
        if (call := receive_call(listener)) is None:
            return
        thread = call.thread
        decision = self.referee.decide(Call(thread, NAMES[call.number], call.arguments))
        if decision.blocked is not None and thread not in self._interrupted_calls:
            self._report(thread, decision.blocked)
        self._interrupted_calls.discard(thread)
        # Before Linux 5.19 the report's own signal restarts the call, which must not be reported again.
        if not answer_call(listener, call, decision.error) and decision.blocked is not None:
            self._interrupted_calls.add(thread)

    def _report(self, thread: int, connection: BlockedConnection) -> None:
        """Log a blocked connection for the nearest process that is a fork of demi: the calling thread's
        own process or, for another program, its ancestor.
        """
        with contextlib.suppress(OSError):  # the caller was killed
            pid = process_of(thread)
            own_command = Path("/proc/self/cmdline").read_bytes()
            while pid > 1 and pid != self._pid:
                if Path(f"/proc/{pid}/cmdline").read_bytes() == own_command:
                    break
                thread = pid = parent_of(pid)
            if pid > 1:
                self._log.append(pid, thread, connection)

    @contextlib.contextmanager
    def _catch_signals(self, numbers: Sequence[int]) -> Iterator[None]:
        """Record the given signals inside the context, to be forwarded to the child later."""

        def record_signal(number: int, frame: FrameType | None) -> None:
            """Record when this process first received a signal, to forward it to the child later."""
            self._own_signals.setdefault(number, time.monotonic())

        if threading.current_thread() is not threading.main_thread():
            numbers = ()
        before = {number: signal.getsignal(number) for number in numbers}
        caught = [number for number in numbers if before[number] not in (signal.SIG_IGN, None)]
        for number in caught:
            signal.signal(number, record_signal)
        try:
            yield
        finally:
            for number in caught:
                signal.signal(number, before[number])

    def _forward_signals(self) -> None:
        """Pass on the signals that the child has not received by itself.

        Ctrl-C goes to the whole process group, but `kill PID` only to the supervisor. Forwarding both
        would turn one Ctrl-C into two, and the second one means "stop without saving".
        """
        for number, received in list(self._own_signals.items()):
            if time.monotonic() - received >= _FORWARD_AFTER_SECONDS:
                del self._own_signals[number]
                echoed = self._child_signals.pop(number, None)
                if echoed is None or echoed < received - _FORWARD_AFTER_SECONDS:
                    os.kill(self._pid, number)
