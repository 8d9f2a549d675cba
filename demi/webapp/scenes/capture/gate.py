"""Connect the database calls of a worker to the scheduler."""

from __future__ import annotations

import os
import sqlite3
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import NoReturn

from msgspec.structs import replace

from demi.databases.model import Address, Login
from demi.webapp.scenes.capture.call_sites import (
    current_stack,
    describe_frames,
    find_held_lock,
    select_frames,
)
from demi.webapp.scenes.messages import (
    FIRST_ERROR_STATUS,
    Channel,
    DatabaseCall,
    Message,
    OutsideEffect,
    PrepareScene,
    Proceed,
    Response,
    SqliteOutcome,
    SqliteStatement,
    StartWorker,
    WorkerFailure,
)


class Gate:
    """A worker's connection to the scheduler, through which all its database hooks report and wait."""

    def __init__(
        self, channel: Channel, scene: PrepareScene, root: str, terminal: list[int]
    ) -> None:
        self._channel = channel
        self._scene = scene
        self._root = root
        self._terminal = terminal
        self._sending = threading.RLock()
        self._executing = threading.RLock()
        self.inherited: list[object] = []
        """Connections of the test. They are kept, because their finalizers would talk to its database."""

    def begin_request(self, start: StartWorker) -> None:
        """Forget what is known about the last request."""
        self._start = start
        self._calls = 0
        self.reports_effects = start.reports_effects
        self.operation = start.request.operation
        self.asks_row_lock = self.has_slept = False
        self.process_lock = ""
        """An in-process lock that cannot be seen on the stack."""
        self.error: BaseException | None = None
        """The exception that the application did not handle."""
        self.handled_error: BaseException | None = None
        """The last exception that an error handler of the application turned into a response."""

    def respond(self, response: Response, close_connections: Callable[[], None]) -> Message | None:
        """Send the response. If the worker is to be kept, return the scheduler's next message."""
        # A thread that outlives its request may be waiting for the scheduler, and would take that message.
        if not self._start.keeps_worker or not self._executing.acquire(blocking=False):
            self.send(response)
            return None
        try:
            close_connections()
            self.send(replace(response, is_worker_idle=True))
            return self._channel.receive()
        finally:
            self._executing.release()

    def send(self, message: Message) -> None:
        """Send a message to the scheduler, from any thread."""
        with self._sending:
            self._channel.send(message)

    def fail(self, reason: str) -> NoReturn:
        """Tell the scheduler why the scene cannot be raced, and end this process."""
        self.send(WorkerFailure(reason))
        os._exit(0)

    def port_of(self, address: Address) -> int:
        """Return the loopback port at which the copy of a database server is."""
        if address.key not in self._scene.ports:
            self.fail(
                f"a request uses the {address.engine} database {address.database!r}, which was not"
                " copied because the test's own request did not use it"
            )
        return self._scene.ports[address.key]

    def login_of(self, address: Address) -> Login | None:
        """Return the account with which to use the copy of a server, if it has one of its own."""
        return self._scene.logins.get(address.key)

    def sqlite_path(self, address: Address) -> str | None:
        """Return the path of the copy of an SQLite database, or None if it was not copied."""
        return self._scene.sqlite_paths.get(address.key)

    def announce_call(self) -> None:
        """Tell the scheduler where the next statement comes from."""
        frames = select_frames(current_stack(), self._root)
        if not frames:  # This is a driver's own thread; the call was announced before it got here.
            return
        self._calls += 1
        # The search for locks is slow, and only the runs on new workers are reported.
        lock = ("" if self._start.keeps_worker else find_held_lock(frames)) or self.process_lock
        described = describe_frames(frames, self._root)
        self.send(DatabaseCall(self._calls, described, lock, self.asks_row_lock, self.has_slept))
        self.asks_row_lock = self.has_slept = False
        if self._calls == self._start.break_at:
            self._open_debugger(frames[0])

    def caller_frames(self) -> list[str]:
        """Return the application's lines on this thread's stack, if effects are reported."""
        stack = current_stack() if self.reports_effects else ()
        return describe_frames(select_frames(stack, self._root), self._root)

    def announce_effect(self, effect: OutsideEffect) -> bool:
        """If effects are reported, wait until one may happen. Return whether its response is to be lost."""
        if not self.reports_effects:
            return False
        with self._executing:
            self.announce_call()
            self.send(replace(effect, call=self._calls))
            permission = self._channel.receive()
        if not isinstance(permission, Proceed):
            os._exit(0)
        return permission.loses_response

    def execute_sqlite[Result](
        self,
        address: Address,
        sql: str,
        connection: sqlite3.Connection,
        execute: Callable[[], Result],
        can_wait: bool,
    ) -> Result:
        """Execute a statement when the scheduler allows it, and again after each SQLITE_BUSY."""
        with self._executing:
            self.announce_call()
            self.send(SqliteStatement(address.key, sql))
            while True:
                permission = self._channel.receive()
                if not isinstance(permission, Proceed):
                    os._exit(0)
                is_busy = False
                try:
                    return execute()
                except sqlite3.OperationalError as error:
                    is_busy = getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_BUSY
                    is_busy = is_busy and can_wait and permission.may_wait
                    if not is_busy:
                        raise
                finally:
                    self.send(SqliteOutcome(is_busy, connection.in_transaction))

    def describe_error(self, status: int) -> tuple[str, list[str]]:
        """Return the exception of the request, and the frames of the application that it passed."""
        error = self.error or (self.handled_error if status >= FIRST_ERROR_STATUS else None)
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        if error is None:
            return "", []
        frames = []
        entry = error.__traceback__
        while entry is not None:
            frames.append(entry.tb_frame)
            entry = entry.tb_next
        text = f"{type(error).__name__}: {' '.join(str(error).split())[:160]}"
        return text, describe_frames(select_frames(reversed(frames), self._root), self._root)

    def _open_debugger(self, frame: FrameType) -> None:
        """Open pdb on a frame of the request, using the terminal of the `demi` command."""
        import pdb

        reader, writer = (
            os.fdopen(number, mode) for number, mode in zip(self._terminal, "rw", strict=True)
        )
        debugger = pdb.Pdb(stdin=reader, stdout=writer, nosigint=True, readrc=False)
        sys.stdout = sys.stderr = writer
        writer.reconfigure(line_buffering=True)  # type: ignore[attr-defined]
        debugger.reset()
        if self._start.debugger_commands is not None:
            debugger.cmdqueue = [*self._start.debugger_commands, "continue"]
        for outer in current_stack():
            outer.f_trace, debugger.botframe = debugger.trace_dispatch, outer
        debugger.interaction(frame, None)
        if debugger.quitting:
            self.fail(DEBUGGER_QUIT)
        sys.settrace(debugger.trace_dispatch)


DEBUGGER_QUIT = "the debugger was quit"
