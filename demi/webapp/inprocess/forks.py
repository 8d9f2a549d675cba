"""Start a large application once, and make each run in a fork of the started process.

A fork has the application's memory exactly as it was after the start. Only the SQLite files are on the real
disk, so they are restored before each fork. All runs begin from the start with seed 0, which is the seed in
their traces.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import fields, replace
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NoReturn

from demi.core.errors import DemiError, TargetError
from demi.core.events import Event
from demi.core.invariant import Violation, check_start
from demi.core.world import Step
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.python.process_setup import begin_worker
from demi.scheduler.execute import Subject, footer_of, header_of
from demi.scheduler.outcome import Outcome
from demi.scheduler.record import Recorder
from demi.scheduler.session import Session
from demi.trace.model import Entry, Trace
from demi.trace.redaction import redact_trace
from demi.webapp.inprocess.discovery import run_until_quiescent
from demi.webapp.inprocess.startup import raise_unless_serving

START_SEED = 0
_CHUNK_BYTES = 1 << 20
_RETURNED = "returned"
_RAISED = "raised"
_ASKS = "asks"


class Template:
    """A world in which the application has started and nothing else has happened.

    The world must have just been made. Raises TargetError if the application does not start.
    """

    def __init__(self, world: AsyncioWorld, place: str) -> None:
        """Start the application in `world`, record its start-up and snapshot its SQLite files. Raises
        TargetError if it does not listen.
        """
        # A world's very first start also fills the caches of libraries, which no replay does.
        self.world = world
        self.boot = world.reset(START_SEED)
        self._entries: list[Entry] = []
        self._recorder = Recorder(world, self._entries.append)
        self._recorder.began(self.boot)
        raise_unless_serving(world, run_until_quiescent(world, self._recorder), place)
        self._recorder.write()
        self._loop = world.loop
        self._loop_steps = world.loop.steps
        self._files = _DatabaseFiles(Path(world.loop.threads.databases.folder))
        self.parent: Connection | None = None
        """In a fork, the connection to the process that it was forked from."""

    @property
    def is_intact(self) -> bool:
        """Whether the world has been neither reset nor advanced since the application started."""
        return self.world.loop is self._loop and self._loop.steps == self._loop_steps

    def claim(self) -> bool:
        """Reserve the database files for this worker process. False means that another one has them."""
        return self._files.lock()

    def call[Result](
        self, function: Callable[[], Result], answer: Callable[[Any], object] | None = None
    ) -> Result:
        """Return the result of a function that runs in a fork. `answer` serves the fork's `ask_parent`."""
        self._files.restore()
        ours, theirs = Pipe()
        parent_pid = os.getpid()
        pid = os.fork()
        if pid == 0:
            ours.close()
            self._run_in_fork(function, theirs, parent_pid)
        theirs.close()
        try:
            while (message := ours.recv())[0] == _ASKS:
                assert answer is not None  # only forks that were given one ask
                ours.send(answer(message[1]))
        except EOFError, OSError:
            message = (
                _RAISED,
                TargetError("the application ended its process in the middle of a run"),
            )
        finally:
            ours.close()
            with suppress(ProcessLookupError):
                os.kill(
                    pid, signal.SIGKILL
                )  # it has nothing more to do, and after Ctrl-C it would go on
            os.waitpid(pid, 0)
        if message[0] == _RAISED:
            raise message[1]
        result: Result = message[1]
        return result

    def ask_parent(self, question: object) -> Any:
        """Have the parent compute something in another fork, and keep this fork's database files."""
        assert self.parent is not None  # this is a fork
        own = _DatabaseFiles(self._files.folder, "-of-fork")
        self.parent.send((_ASKS, question))
        answer = self.parent.recv()
        own.restore()
        return answer

    def _run_in_fork(
        self, function: Callable[[], object], parent: Connection, parent_pid: int
    ) -> NoReturn:
        """In the forked child, call the function, send its result or error to the parent, and exit."""
        try:
            begin_worker(parent_pid)
            self.parent = parent
            self.world.continue_in_fork()
            parent.send((_RETURNED, function()))
        except DemiError as error:
            parent.send((_RAISED, error))
        except BaseException:
            parent.send((_RAISED, RuntimeError(f"in a fork:\n{traceback.format_exc()}")))
        finally:
            os._exit(0)

    def started_subject(self, subject: Subject) -> Subject:
        """Return, for use in a fork, a subject whose next run continues from the template's state."""
        started = _StartedSubject.__new__(_StartedSubject)
        for field in fields(subject):
            setattr(started, field.name, getattr(subject, field.name))
        started.world = self.world
        started.boot = self.boot
        return started

    def record(
        self, subject: Subject, run: Callable[[_Continuation], Outcome], strategy: str
    ) -> Trace:
        """Return, in a fork, the trace of the application's start followed by a run."""
        outcome = run(_Continuation(self._recorder))
        self._recorder.write()
        earlier = len(self._entries) - outcome.steps
        violation = outcome.violation and _shifted(outcome.violation, earlier)
        whole = Outcome(outcome.reason, len(self._entries), violation)
        header = header_of(subject, self._recorder.boot, START_SEED, strategy)
        return redact_trace(Trace(header, tuple(self._entries), footer_of(subject, whole)))


def _shifted(violation: Violation, steps: int) -> Violation:
    """Return a violation with its step moved `steps` later."""
    return replace(violation, step=violation.step + steps)


class _StartedSession(Session):
    """A session that continues from an already started world instead of resetting it."""

    __slots__ = ("boot",)
    boot: Step

    def start(self) -> Step:
        """Check the invariants on the started world, and return the recorded start step."""
        self.view = self.world.observe()
        self.begun = True
        self.memory, self.violation = check_start(self.invariants, self.view)
        return self.boot


class _StartedSubject(Subject):
    """A target whose runs continue from an application that is already started, without a reset."""

    boot: Step

    def session(self, seed: int) -> Session:
        """Return a session that continues from the started world."""
        session = _StartedSession(self.world, self.invariants, seed)
        session.boot = self.boot
        return session


class _Continuation:
    """An observer that appends a run to the recording of the application's start."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder

    def began(self, boot: Step) -> None:
        """Ignore the start of the run, because the recorder has already seen the real one."""

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Pass the event that is about to run on to the recorder."""
        self._recorder.before(event, enabled)

    def after(self, step: Step) -> None:
        """Pass a finished step on to the recorder."""
        self._recorder.after(step)


class _DatabaseFiles:
    """A snapshot of a run's SQLite files that can be restored under open connections.

    Those connections refer to inodes, and SQLite deletes and recreates its `-wal` and `-shm` files. So a hard
    link keeps each inode, and its content is restored in place.
    """

    def __init__(self, folder: Path, suffix: str = "-of-template") -> None:
        """Save a hard link to and a copy of each file of `folder` in a sibling folder whose name ends in
        `suffix`.
        """
        self.folder = folder
        self._kept = folder.with_name(folder.name + suffix)
        shutil.rmtree(self._kept, ignore_errors=True)
        self._kept.mkdir(parents=True)
        self._names = sorted(path.name for path in folder.glob("*"))
        for name in self._names:
            os.link(folder / name, self._kept / f"inode-{name}")
            shutil.copyfile(folder / name, self._kept / f"content-{name}")

    def lock(self) -> bool:
        """Take an exclusive lock on the snapshot, and return False if another process holds it."""
        descriptor = os.open(
            self._kept, os.O_RDONLY
        )  # stays open, so that the lock ends with the process
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            return False
        return True

    def restore(self) -> None:
        """Restore each database file's inode and content, rewriting only the chunks that differ."""
        for path in self.folder.glob("*"):
            path.unlink()
        for name in self._names:
            self.folder.mkdir(exist_ok=True)
            os.link(self._kept / f"inode-{name}", self.folder / name)
            with (
                open(self._kept / f"content-{name}", "rb") as saved,
                open(self.folder / name, "r+b") as live,
            ):
                while chunk := saved.read(_CHUNK_BYTES):
                    if live.read(len(chunk)) != chunk:
                        live.seek(saved.tell() - len(chunk))
                        live.write(chunk)
                live.truncate(saved.tell())
