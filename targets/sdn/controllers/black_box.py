"""Run a controller in any language as a child process, connected by TCP on loopback.

It counts as quiescent when all of its threads sleep and none has run between two polls. Time is real
here, so a replay may differ. Its process tree is killed on close, or by a keeper process if demi dies.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from typing import IO, Any

from demi.core.errors import TargetError
from demi.interpose.black_box.keeper import Keeper
from demi.interpose.black_box.process_tree import (
    LOOK_SECONDS,
    Patience,
    end_tree,
    free_port,
    pause,
    sample_cpu_use,
)
from demi.interpose.python.sandbox import unguarded
from demi.targets.sdn.controllers.interface import Trouble
from demi.targets.sdn.controllers.lines import Lines

START_SECONDS = 20.0
REST_SECONDS = 5.0  # the longest wait for rest
WRITTEN_MAX = 16 << 20  # bytes between two rests
LOG_TAIL = 20  # lines shown of a controller that does not start


class BlackBox:
    """A `Controller` that runs as a child process.

    Attributes:
        command: The command line, with `{port}` in place of the OpenFlow port.
        wall: How many real seconds it may work in one run before it is killed.
        start: How many seconds it may take to start listening.
    """

    how = "black box"
    exact = False

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        *,
        environ: Mapping[str, str] | None = None,
        path: Sequence[str] = (),
        directory: str | None = None,
        wall: float = 120.0,
        start: float = START_SECONDS,
    ) -> None:
        """Prepare to run `command` in `directory`, with the extra variables `environ` and the module
        folders `path`. `wall` limits the real seconds of work per run, and `start` those until it
        listens.
        """
        self.name = name
        self._command = list(command)
        self._environ = dict(environ or {})
        self._path = list(path)
        self._directory = directory
        self._wall = wall
        self._start = start
        self._child: subprocess.Popen[bytes] | None = None
        self._output: IO[bytes] | None = None
        self._lines = Lines()
        self._noted: list[Trouble] = []
        self._owner = os.getpid()  # a fork of this process ends nothing
        self._keeper = Keeper()
        self._port = 0
        self._began = 0.0
        self._left = wall  # of its time for work in this run
        self._read = 0

    # ---- the life of the child

    @property
    def alive(self) -> bool:
        """Whether the controller process is running."""
        return self._child is not None and self._child.poll() is None

    @property
    def now(self) -> float:
        """The real seconds since the controller was started."""
        return time.monotonic() - self._began

    def start(self, seed: int) -> None:
        """Kill any previous controller process, and start a new one for a new run."""
        self._kill()
        self._lines = Lines()
        self._noted = []
        self._began, self._left = time.monotonic(), self._wall
        self._seed = seed
        self._boot()

    def _boot(self) -> None:
        """Start the controller process on a free port, and wait until it listens."""
        self._port = free_port()
        words = [word.replace("{port}", str(self._port)) for word in self._command]
        environ = {
            **os.environ,
            "PYTHONHASHSEED": str(self._seed % 4294967296),
            **{
                key: value.replace("{port}", str(self._port))
                for key, value in self._environ.items()
            },
        }
        if self._path:
            known = [environ["PYTHONPATH"]] if environ.get("PYTHONPATH") else []
            environ["PYTHONPATH"] = os.pathsep.join([*self._path, *known])
        self._output = tempfile.TemporaryFile()  # noqa: SIM115 - closed by _kill
        self._read = 0
        try:
            self._child = self._keeper.start(
                words,
                stdin=subprocess.DEVNULL,
                stdout=self._output,
                stderr=self._output,
                cwd=self._directory,
                env=environ,
            )
        except OSError as error:
            self._kill()
            raise TargetError(
                f"the controller {self.name} cannot be started: {error.strerror}",
                where=words[0],
                remedy="check the command line",
            ) from error
        self._await_port(words)

    def _await_port(self, words: list[str]) -> None:
        """Wait until the controller accepts connections. Raises TargetError if it exits or times out."""
        assert self._child is not None
        patience = Patience(self._start, self._child.pid)
        while self.alive and not patience.has_expired():
            try:
                socket.create_connection(("127.0.0.1", self._port), 0.2).close()
            except OSError:
                time.sleep(0.01)
            else:
                self.quiesce()
                return
        code = self._child.poll()
        tail = " | ".join(self.log()[-LOG_TAIL:]) or "it wrote nothing"
        self._kill()
        what = (
            f"ended with code {code}"
            if code is not None
            else f"did not listen on 127.0.0.1:{self._port} in {self._start:g} s"
        )
        raise TargetError(
            f"the controller {self.name} {what}",
            where=" ".join(words),
            remedy=f"its output: {tail}",
        )

    def crash(self) -> None:
        """Kill the controller process."""
        self._kill()

    def restart(self) -> None:
        """Restart the process. If it fails to start, record an error in the run instead of raising."""
        if self.alive:
            return
        try:
            self._boot()
        except TargetError as error:
            said = error.what.replace(f" on 127.0.0.1:{self._port}", "")  # another one in each run
            self._noted.append(Trouble("start", f"{said}, when started again", "", error.remedy))

    def close(self) -> None:
        """Kill the controller process, and stop the helper process that would clean it up if demi died."""
        self._kill()
        if os.getpid() == self._owner:
            self._keeper.close()

    def _kill(self) -> None:
        """End the whole process tree, and wait until it is gone."""
        self._lines.hang_up()
        child = self._child
        self._child = None
        if child is not None and os.getpid() == self._owner:
            end_tree(child)
            self._keeper.forget(child.pid)
        if self._output is not None:
            self._output.close()
            self._output = None

    def __del__(self) -> None:
        """Close a controller that was dropped without `close`, bypassing the sandbox."""
        if hasattr(self, "_keeper"):  # not when the constructor raised
            with (
                unguarded()
            ):  # collected whenever Python likes, while an intercepted program runs, too
                self.close()

    # ---- channels

    def connect(self, dpid: int) -> bool:
        """Open a switch's TCP connection to the controller. Returns False if it is refused."""
        if self._lines.has(dpid):
            raise ValueError(f"switch {dpid} is connected to {self.name}")
        return self.alive and self._lines.connect(dpid, self._port)

    def disconnect(self, dpid: int) -> None:
        """Close a switch's connection."""
        self._lines.disconnect(dpid)

    def leave(self, dpid: int) -> bool:
        """Return False: a child process does not support half-open channels."""
        return False

    def lapse(self, dpid: int) -> None:
        """Do nothing: a child process has no half-open channels."""

    def feed(self, dpid: int, data: bytes) -> None:
        """Send bytes from a switch to the controller."""
        self._lines.feed(dpid, data, REST_SECONDS)

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the (datapath id, bytes) that the controller has written since the last call."""
        self._lines.drain(0.0)
        return self._lines.collect()

    def closed(self) -> list[int]:
        """Return the datapath ids whose connections the controller has closed since the last call."""
        return self._lines.closed()

    # ---- running

    def quiesce(self) -> None:
        """Wait until the process is idle, and record an error if it exceeds its time budget."""
        if self._child is None:
            return
        began = time.monotonic()
        rests = self._wait_until_idle(Patience(min(REST_SECONDS, self._left), self._child.pid))
        self._left -= time.monotonic() - began
        if not rests and self._left <= 0:
            self._kill_as_stuck(
                f"the controller has used up its {self._wall:g} s of real time, and was stopped"
            )
        elif not rests and self.alive:
            self._noted.append(Trouble("stuck", f"no rest within {REST_SECONDS:g} s"))

    def _wait_until_idle(self, patience: Patience) -> bool:
        """Poll until no output arrives and no thread runs. Returns False on timeout."""
        before: Any = None
        seconds = LOOK_SECONDS
        while self._within_bounds() and not patience.has_expired():
            if self._lines.drain(seconds):
                before = None
                continue
            now = self._sample_cpu_use()
            if now is not None and now == before:
                return True
            before = now
            seconds = pause(seconds, now)
        return False

    def _sample_cpu_use(self) -> object:
        """Return a snapshot of how much each thread has run, or None while one is running."""
        if self._child is None or self._child.poll() is not None:
            return "gone"
        return sample_cpu_use(self._child.pid)

    def _within_bounds(self) -> bool:
        """Return whether the controller's output is within the limit, and kill the controller if not."""
        if self._lines.written <= WRITTEN_MAX:
            return True
        self._kill_as_stuck(
            f"the controller has written {WRITTEN_MAX >> 20} MiB without becoming idle"
        )
        return False

    def _kill_as_stuck(self, why: str) -> None:
        """Kill the controller, and record it as stuck for the reason `why`."""
        if self.alive:
            remedy = "read the controller's output in the log of that step"
            self._noted.append(Trouble("stuck", why, "", remedy))
            self._kill()
            self._lines.collect()  # nobody wants the rest

    def advance(self, seconds: float) -> None:
        """Let `seconds` of real time pass while reading the controller's output."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0 and self._within_bounds():
            self._lines.drain(left)
        self.quiesce()

    def deadline(self) -> float | None:
        """Return None: the timers of a child process are unknown."""
        return None

    def errors(self) -> list[Trouble]:
        """Return the errors since the last call, including an unexpected exit of the process."""
        if self._child is not None and self._child.poll() is not None:
            tail = (self.log() or [""])[-1]
            self._noted.append(Trouble("died", f"exit code {self._child.poll()} {tail}".strip()))
            self._kill()
        found = self._noted
        self._noted = []
        return found

    def log(self) -> list[str]:
        """Return the lines that the process has printed since the last call."""
        if self._output is None:
            return []
        size = os.fstat(self._output.fileno()).st_size
        text = os.pread(self._output.fileno(), size - self._read, self._read)
        self._read = size
        return text.decode("utf-8", "replace").splitlines()

    def reload(self) -> None:
        """Send SIGHUP, to make the controller reload its configuration."""
        if self._child is not None and self.alive:
            self._child.send_signal(signal.SIGHUP)

    def memory(self) -> int:
        """Return 0: the objects of a child process cannot be counted."""
        return 0

    def apps(self) -> Mapping[str, object]:
        """Return {}: the applications of a child process cannot be inspected."""
        return {}
