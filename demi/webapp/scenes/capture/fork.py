"""Fork the test process before a request, and later start workers from that fork."""

from __future__ import annotations

import fcntl
import gc
import importlib
import os
import signal
import stat
import sys
import threading
import warnings
from contextlib import suppress
from os import fork, kill, waitpid

from demi.databases.model import SceneError
from demi.webapp.scenes.capture.sqlite_hooks import keep_inherited_connections
from demi.webapp.scenes.capture.tracking import TRACKER
from demi.webapp.scenes.capture.worker import Sender, prepare_workers, run_worker
from demi.webapp.scenes.messages import (
    Channel,
    PrepareScene,
    StartWorker,
    StopWorker,
    WorkerFailure,
    WorkerStarted,
)


class SceneFork:
    """A sleeping fork of the test process, taken just before a request. `channel` communicates with it."""

    def __init__(self, send: Sender, root: str) -> None:
        """Fork the test process. The child starts workers on demand, and never returns from this call."""
        self.channel, theirs = Channel.pair()
        try:
            self._pid = _fork()
        except OSError:
            self.channel.close()
            theirs.close()
            raise
        if self._pid == 0:
            try:
                _serve(theirs, send, root)
            except SceneError as error:
                theirs.send(WorkerFailure(error.reason))
            except BaseException as error:
                theirs.send(WorkerFailure(f"its fork failed with {error!r}"))
            finally:
                os._exit(0)
        theirs.close()

    def close(self, was_used: bool = False) -> None:
        """End the fork. One that was used ends by itself, after its workers."""
        self.channel.close()
        with suppress(OSError):
            if not was_used:
                kill(self._pid, signal.SIGKILL)
            waitpid(self._pid, 0)


def _fork() -> int:
    """Fork without the warning about forking a process that has threads."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # Test clients keep idle threads.
        return fork()


def _serve(channel: Channel, send: Sender, root: str) -> None:
    """Run the main loop of a scene's fork: start and stop workers as the scheduler requests."""
    gc.disable()
    _stop_tracing()
    TRACKER.is_paused = True
    TRACKER.observation = None
    inherited = keep_inherited_connections()
    _detach_descriptors(keep=channel.fileno())
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGCHLD, signal.SIGALRM):
        signal.signal(number, signal.SIG_DFL)
    scene = channel.receive()
    if not isinstance(scene, PrepareScene):
        return
    prepare_workers(scene, channel)
    for name in scene.imported:
        with suppress(Exception):
            importlib.import_module(name)
    workers: set[int] = set()
    while message := channel.receive():
        if isinstance(message, StartWorker):
            pid = _fork()
            if pid == 0:
                descriptors = channel.descriptors
                channel.close()
                run_worker(scene, message, descriptors, send, root)
            for descriptor in channel.descriptors:
                os.close(descriptor)
            workers.add(pid)
            channel.send(WorkerStarted(pid))
        elif isinstance(message, StopWorker):
            workers.remove(message.pid)
            _stop(message.pid)
            channel.send(message)
    for pid in workers:
        _stop(pid)
    del inherited


def _stop_tracing() -> None:
    """Switch off a tool such as coverage.py, which would slow the workers down and write its files."""
    sys.settrace(None)
    threading.settrace(None)
    if sys.monitoring.get_tool(sys.monitoring.COVERAGE_ID):
        sys.monitoring.set_events(sys.monitoring.COVERAGE_ID, 0)


def _stop(pid: int) -> None:
    """Kill a child process and wait for it."""
    kill(pid, signal.SIGKILL)
    waitpid(pid, 0)


def _detach_descriptors(keep: int) -> None:
    """Point every inherited socket, pipe and writable file at /dev/null, on any platform.

    The fork can then neither write to a connection of the test, nor keep one open.
    """
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in map(int, os.listdir("/dev/fd")):
        with suppress(OSError):  # One of them belonged to the listing itself.
            mode = os.fstat(descriptor).st_mode
            is_read_only = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY
            if descriptor in (keep, null) or (
                is_read_only and descriptor > 2 and not stat.S_ISFIFO(mode)
            ):
                if stat.S_ISREG(mode):
                    _unshare_position(descriptor)
                continue
            os.dup2(null, descriptor, inheritable=descriptor <= 2)


def _unshare_position(descriptor: int) -> None:
    """Open a file anew, so that reading it does not move the test's position. This works on Linux."""
    own = os.open(f"/proc/self/fd/{descriptor}", os.O_RDONLY)
    os.lseek(own, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
    os.dup2(own, descriptor, inheritable=False)
    os.close(own)
