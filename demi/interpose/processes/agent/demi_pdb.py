"""Run pdb inside a Python process under test, for `demi debug`.

This file runs in the program's own interpreter, which need not have demi, and must work from Python 3.8
on. It imports pdb only at the first stop, so that the run up to there stays the recorded one.

The other side is `demi/debugger/python_agents.py`. A request is a `setpgid` call whose arguments encode
the address of a buffer. demi sees that call as the tracer, reads the buffer, and overwrites it with its
reply. No virtual time passes meanwhile, and the call does not release the GIL.
"""

from __future__ import annotations

import os
import sys
from _thread import get_ident

import demi_watch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from pdb import Pdb
    from types import FrameType, TracebackType
    from typing import Any

REPLY_BYTES = 8192
_STANDARD_LIBRARY = os.path.dirname(os.__file__) + os.sep


def address_of(buffer: bytes) -> int:
    """Return the address of a bytes object's data."""
    return id(buffer) + bytes.__basicsize__ - 1


def request(kind: str, text: str = "") -> str:
    """Send a request to demi, and return its reply."""
    data = f"{kind} {text}".encode("utf-8", "backslashreplace")
    buffer = len(data).to_bytes(4, "little") + data + bytes(REPLY_BYTES)
    address = address_of(buffer)
    try:  # noqa: SIM105 - contextlib is not imported yet
        # The process id must be negative also for the low heap of a Python that is linked without PIE.
        os.setpgid(~(address >> 24), address & 0xFFFFFF)
    except OSError:
        pass
    return buffer[4 : 4 + int.from_bytes(buffer[:4], "little")].decode("utf-8", "replace")


class Terminal:
    """The input and output of pdb."""

    encoding = "utf-8"

    def readline(self) -> str:
        """Return the next command."""
        return request("read") + "\n"

    def write(self, text: str) -> int:
        """Show text to the user."""
        request("write", text)
        return len(text)

    def flush(self) -> None:
        """Do nothing, since nothing is buffered."""


class Agent:
    """Traces all threads, and opens pdb where demi wants to stop."""

    def __init__(self) -> None:
        """Give demi the address of the flag by which it arms this agent, and receive the mode, file and
        line at which to stop.
        """
        self._is_armed = bytes(bytearray(8))  # demi sets and clears the first byte
        self._mode, line, self._file = request("hello", str(address_of(self._is_armed))).split(
            " ", 2
        )
        self._line, self._folder = int(line), os.getcwd() + "/"
        self._pdb: Pdb | None = None
        self._stepping_thread = 0
        # pdb would import `readline`, which adds to the environment. None makes that import fail.
        self._own_modules: dict[str, Any] = {"readline": None}
        self._program_modules: set[str] | None = None

    def install(self) -> None:
        """Install the trace function in this and all future threads or, in `exception` mode, an
        excepthook that opens pdb.
        """
        if self._mode == "exception":
            sys.excepthook = self._post_mortem
        elif self._mode == "watch":
            self._watcher = demi_watch.Watcher(request, self._is_watched_file, self._is_armed)
            sys.settrace(self._watch)
        else:
            sys.settrace(self._trace)

    def _watch(self, frame: FrameType, event: str, argument: object) -> Any:
        """Handle a call for `demi watch`."""
        follow_threads(frame, self._watch)
        return self._watcher.on_call(frame)

    def _is_watched_file(self, file: str) -> bool:
        """Return whether a file is the requested one. `server.py` does not mean `http/server.py`."""
        is_standard = file.startswith(_STANDARD_LIBRARY) and "-packages/" not in file
        return self._is_goal_file(file) and ("/" in self._file or not is_standard)

    def _is_goal_file(self, file: str) -> bool:
        """Return whether a file is the requested one or, without a request, part of the program itself."""
        if self._file:
            # A node's folder holds copies, whose paths end like the originals' but begin otherwise.
            name = file[len(self._folder) :] if file.startswith(self._folder) else file
            name = name[2:] if name.startswith("./") else name
            return ("/" + name).endswith("/" + self._file) or self._file.endswith("/" + name)
        return not (file.startswith(("<", _STANDARD_LIBRARY)) or "-packages/" in file)

    def _is_goal(self, frame: FrameType) -> bool:
        """Return whether a frame is at the file and line where the user wants to stop."""
        return self._line in (0, frame.f_lineno) and self._is_goal_file(frame.f_code.co_filename)

    def _has_stops(self, frame: FrameType) -> bool:
        """Return whether a frame's file contains the requested line or a pdb breakpoint."""
        file, pdb = frame.f_code.co_filename, self._pdb
        return self._is_goal_file(file) or (pdb is not None and pdb.canonic(file) in pdb.breaks)

    def _trace(self, frame: FrameType, event: str, argument: object) -> Any:
        """Handle a `sys.settrace` event: pass it to pdb while stepping, or stop at a goal or breakpoint."""
        if event == "call":
            follow_threads(frame, self._trace)
        if self._pdb is not None and self._stepping_thread == get_ident():
            self._pdb.trace_dispatch(frame, event, argument)
        elif event == "line":
            is_goal = self._is_armed[0] and self._is_goal(frame) and request("hit")
            if is_goal or (self._pdb is not None and self._pdb.break_here(frame)):
                self._stop(frame)
        elif event == "call":
            if self._is_armed[0] and self._mode == "statement":
                # The line may have begun in an earlier step, and be inside a library by now.
                caller = next(filter(self._is_goal, _stack(frame.f_back)), None)
                if caller is not None and request("hit"):
                    self._stop(caller)
            return self._trace if self._has_stops(frame) else None
        return self._trace

    def _stop(self, frame: FrameType) -> None:
        """Open the pdb prompt in a frame, and trace its callers so that stepping can return to them."""
        pdb = self._start_pdb()
        for caller in _stack(frame):
            caller.f_trace, pdb.botframe = self._trace, caller
        self._stepping_thread = get_ident()
        pdb.interaction(frame, None)

    def _post_mortem(
        self, kind: type[BaseException], error: BaseException, traceback: TracebackType | None
    ) -> None:
        """Open pdb on an uncaught exception if demi wants to stop there, then print it as usual."""
        if traceback is not None and request("hit"):
            pdb = self._start_pdb()
            pdb.message(f"uncaught {kind.__name__}: {error}")
            pdb.interaction(None, traceback)
        sys.__excepthook__(kind, error, traceback)

    def _start_pdb(self) -> Pdb:
        """Tell demi that the process stops, and return the pdb instance, which is created on first use."""
        self._enter_prompt()
        if self._pdb is None:
            self._pdb = self._make_pdb()
        self._pdb.reset()
        return self._pdb

    def _enter_prompt(self) -> None:
        """Tell demi that the process stops, and bring back the modules that pdb has imported."""
        request("stop")
        if self._program_modules is None:
            self._program_modules = set(sys.modules)
            for name, module in self._own_modules.items():
                sys.modules.setdefault(name, module)

    def _leave_prompt(self) -> None:
        """Resume the run. The program must import modules itself, since that takes virtual time."""
        if self._program_modules is not None:
            added = [name for name in sys.modules if name not in self._program_modules]
            self._own_modules = {name: sys.modules.pop(name) for name in added}
            self._program_modules = None
        request("resume")

    def _make_pdb(self) -> Pdb:
        """Create a pdb whose input and output go through demi."""
        import pdb

        agent = self

        class ProcessPdb(pdb.Pdb):
            """A pdb that leaves the choice of the trace function to the agent."""

            def interaction(self, frame: Any, traceback: Any) -> None:
                """Run the prompt with the program's output redirected to it, and tell demi when it ends."""
                agent._enter_prompt()
                streams = sys.stdout, sys.stderr
                sys.stdout = sys.stderr = self.stdout
                try:
                    super().interaction(frame, traceback)
                finally:
                    sys.stdout, sys.stderr = streams
                    agent._leave_prompt()

            def set_continue(self) -> None:
                """Stop single-stepping, but leave the agent's trace function installed."""
                agent._stepping_thread = 0

        terminal: Any = Terminal()
        debugger = ProcessPdb(stdin=terminal, stdout=terminal, nosigint=True, readrc=False)
        debugger.prompt, debugger.use_rawinput = "", False
        return debugger


def follow_threads(frame: FrameType, trace: Any) -> None:
    """Do what `threading.settrace` does once a frame of that module runs, so as not to import it early."""
    if "_trace_hook" in frame.f_globals and frame.f_globals.get("__name__") == "threading":
        frame.f_globals["_trace_hook"] = trace


def _stack(frame: FrameType | None) -> list[FrameType]:
    """Return a frame and all its callers, innermost first."""
    frames = []
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return frames


def install() -> None:
    """Start the agent in this process."""
    os.setpgid(-1, 0)
    Agent().install()
    os.setpgid(-1, 2)
