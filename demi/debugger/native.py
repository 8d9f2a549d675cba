"""Programs of a recorded run under gdb: by hand, by commands, and for what demi itself wants to know.

gdb waits two seconds for its first answer, so it is started when the moment is reached; from
then on it may wait for as long as the run takes.

Not here: stops and ways back (`program_visit.py`), the protocol (`gdb_server.py`).
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import IO, Any

from demi.core.errors import TargetError, UsageError
from demi.debugger.breakpoints import watched_parts
from demi.debugger.gdb_packets import PacketSocket
from demi.debugger.gdb_server import GdbServer
from demi.debugger.program_visit import (
    InStep,
    ProgramMoment,
    ProgramVisit,
    ResumeCommand,
    Stopped,
    VisitOver,
)
from demi.debugger.python_process import may_run_python
from demi.debugger.visits import Visit, title
from demi.interpose.processes.process import Thread
from demi.interpose.processes.python_stack import PythonInterpreter
from demi.interpose.processes.stacks import python_frames, runtime_of, stack_of
from demi.interpose.processes.world import processes
from demi.scheduler.execute import Subject
from demi.trace.model import Trace

_WAIT = 0.2  # seconds between two looks whether gdb is still there
_SETTINGS = (
    "set sysroot /", "set remotetimeout 600", "set confirm off", "set print thread-events off",
)  # fmt: skip
_REFUSED = "@demi break"  # is printed before what gdb says of it
ASKED_WRITES, ASKED_STEP = "@demi watches", "@demi step "
"""How `monitor watched` and `monitor told` answer a script of demi."""
_HINT = "continue and reverse-continue move in the recorded run; monitor at N leads to step N"
_HELP = "monitor event: the step of the run; monitor at N: the next continue leads to step N"


def has_gdb() -> bool:
    """Is it installed?"""
    return shutil.which("gdb") is not None


def require_gdb() -> None:
    """Raises UsageError where it is not installed."""
    if not has_gdb():
        raise UsageError(
            "programs are debugged with gdb, which is not installed",
            remedy="apt-get install gdb; or demi shell TRACE --core DIR for another debugger",
        )


WITHOUT_SYMBOLS = "has no debug symbols, so its variables and lines have no names"
GET_SYMBOLS = "build it with -g, or install its -dbgsym package"
_BUILD = re.compile(rb"\x04\0{3}\x14\0{3}\x03\0{3}GNU\0(.{20})", re.DOTALL)


def has_symbols(program: str) -> bool:
    """Does gdb find the variables and lines of a program, in it or where Debian installs them?"""
    with open(program, "rb") as file, mmap(file.fileno(), 0, access=ACCESS_READ) as image:
        if image.find(b".debug_info\0") >= 0 or image.find(b".zdebug_info\0") >= 0:
            return True
        build = _BUILD.search(image)
        name = build[1].hex() if build else ""
    return bool(name) and os.path.exists(f"/usr/lib/debug/.build-id/{name[:2]}/{name[2:]}.debug")


class GdbVisit:
    """One gdb and the run that it looks into.

    commands: what is typed first; script: the same in a file, which ends at the first error.
    output: where a gdb prints that ends behind them; None: it has the terminal.
    """

    def __init__(
        self,
        subject: Subject,
        trace: Trace,
        node: str,
        commands: Sequence[str] = (),
        script: str = "",
        output: IO[Any] | None = None,
        lenient: bool = False,
    ) -> None:
        world = processes(subject.world)
        if world is None:
            raise TargetError(
                f"{subject.target.name} runs in real time, where no program can be stopped",
                remedy="on Linux with ptrace, leave out black_box=True",
            )
        self._world, self._trace, self._node = world, trace, node
        self._commands, self._output = [("-ex", one) for one in commands], output
        self._is_batch = output is not None
        self._folder = tempfile.mkdtemp(prefix="demi-gdb-")
        if script:
            path = os.path.join(self._folder, "script")
            Path(path).write_text(script, "utf-8")
            self._commands.append(("-x", path))
        self._process: subprocess.Popen[bytes] | None = None
        self.visit = ProgramVisit(subject, trace, node, self._tell, self._interrupted, lenient)
        self._server = GdbServer(self.visit.program, self, self._start)

    def run(self, goal: ProgramMoment | InStep | None) -> int:
        """Until gdb is left; its exit code."""
        before = signal.getsignal(signal.SIGINT)
        try:
            self.visit.run(goal)
            self._server.close()
            return self._process.wait() if self._process else 0
        finally:
            signal.signal(signal.SIGINT, before)
            self._server.close()
            if self._process is not None and self._process.poll() is None:
                self._process.kill()
                self._process.wait()
            shutil.rmtree(self._folder, ignore_errors=True)

    def _tell(self, stopped: Stopped, text: str) -> ResumeCommand:
        if self._process is None:  # gdb cannot print it yet
            program = self._world.found_outside(self.visit.program.path)
            if not has_symbols(program):
                text += f"\n{os.path.basename(program)} {WITHOUT_SYMBOLS}; {GET_SYMBOLS}"
            if self._output is None:
                print(text, _HINT, sep="\n", flush=True)
            else:
                self._output.write(f"{text}\n".encode())
                self._output.flush()
        return self._server.tell(stopped, text)

    def _interrupted(self) -> bool:
        return self._server.is_interrupted()

    def _start(self) -> PacketSocket:
        """gdb on the program, connected."""
        path, program = os.path.join(self._folder, "gdb"), self.visit.program.path
        place = self._world.folder_of(self._node)
        words = ["gdb", "-q", *(["-nx", "-batch"] if self._is_batch else [])]
        for setting in (*_SETTINGS, f"set solib-search-path {place}"):
            words += ["-iex", setting]
        words += ["-ex", f"target remote {path}"]
        words += [word for one in self._commands for word in one]
        environment = {**os.environ, "DEBUGINFOD_URLS": ""}  # it would ask the internet
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(path)
            listener.listen(1)
            listener.settimeout(_WAIT)
            self._process = subprocess.Popen(
                [*words, self._world.found_outside(program)],
                env=environment,
                stdin=subprocess.DEVNULL if self._is_batch else None,
                stdout=self._output,
                stderr=self._output,
            )
            if not self._is_batch:
                signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for gdb
            while True:
                with suppress(TimeoutError):
                    return PacketSocket(listener.accept()[0])
                if self._process.poll() is not None:
                    raise VisitOver

    # ---- what gdb asks besides memory

    def put(self, thread: Thread, registers: bytes) -> str:
        return self.visit.put(thread, registers)

    def changes(self) -> None:
        self.visit.changed = True

    def command(self, words: list[str]) -> str:
        """`event`, `at N`; `watched ADDRESS SIZE`, for `writes`."""
        match words:
            case ["event"]:
                return self._event()
            case ["at", number] if number.isdigit() and 0 < int(number) <= len(self._trace):
                self.visit.go_to(InStep(int(number)))
                return f"continue leads to {title(self._trace, int(number))}"
            case ["at", *_]:
                return f"the trace has steps from 1 to {len(self._trace)}"
            case ["watched", address, size]:
                return self._watch(int(address), int(size))
            case ["told"]:
                return f"{ASKED_STEP}{self.visit.step}"
        return _HELP

    def _event(self) -> str:
        step = self.visit.step
        return title(self._trace, step) if step <= len(self._trace) else "the end of the run"

    def _watch(self, address: int, size: int) -> str:
        """From the beginning, each write to these bytes stops the program."""
        if not self.visit.program.watch(watched_parts(address, size, False)):
            return f"too large: {size} bytes"
        self.visit.only_writes = True
        self.visit.go_to(ProgramMoment(1))
        return ASKED_WRITES


def debug(
    subject: Subject,
    trace: Trace,
    visit: Visit,
    commands: Sequence[str] = (),
    *,
    end: bool = False,
    lenient: bool = False,
) -> int:
    """gdb on this terminal, at a step or (end) at the end of the run; its exit code.

    commands: are typed first.  lenient: leave out events that cannot happen.
    Raises UsageError without gdb, TargetError where no program runs.
    """
    require_gdb()
    goal = None if end else InStep(visit.step)
    return GdbVisit(subject, trace, visit.node, commands, lenient=lenient).run(goal)


def asked(
    subject: Subject,
    trace: Trace,
    visit: Visit,
    commands: Sequence[str] = (),
    *,
    script: str = "",
    end: bool = False,
    lenient: bool = False,
) -> str:
    """What gdb prints for these commands, or this script, at a step or at the end of the run."""
    require_gdb()
    goal = None if end else InStep(visit.step)
    with tempfile.TemporaryFile() as output:
        GdbVisit(subject, trace, visit.node, commands, script, output, lenient).run(goal)
        output.seek(0)
        text = output.read().decode("utf-8", "replace")
    return text.removesuffix("[Inferior 1 (Remote target) detached]\n")


def refused(subject: Subject, trace: Trace, visit: Visit, place: str) -> str:
    """Why gdb cannot stop at a line or function of the program that runs then; "" where it can."""
    text = asked(subject, trace, visit, [f"echo {_REFUSED}\\n", f"break {place}"])
    said = text.partition(f"{_REFUSED}\n")[2].splitlines()
    is_set = any(line.startswith("Breakpoint 1 at ") for line in said)
    return "" if is_set or not said else said[0].rstrip(".")


FRAMES = 8
_FRAME = re.compile(r"#\d+ +(?:0x\w+ in )?(.+?) \(.*?\)(?: (?:at|from) (\S+))?$")


def frames_of(text: str) -> tuple[str, ...]:
    """What gdb prints as a stack, as `function (file:line)`, the innermost first."""
    found = [frame for line in text.splitlines() if (frame := _FRAME.match(line))]
    return tuple(f"{f[1]} ({os.path.basename(f[2])})" if f[2] else f[1] for f in found)


def last_stack(subject: Subject, trace: Trace, node: str) -> tuple[str, ...]:
    """Where the program of a node ended, or waits at the end of a run: the innermost function first.

    With gdb and debug symbols each has its file and line, else the file that it is in.
    """
    world = processes(subject.world)
    if world is not None and may_run_python(world, node):
        python = _last_python_stack(subject, trace, node)
        if python is not None:
            return python
    if has_gdb():
        commands = ["set print frame-arguments none", "set width 0", f"backtrace {FRAMES}"]
        found = frames_of(asked(subject, trace, Visit(len(trace), node), commands, end=True))
        if found:
            return found
    stacks: list[str] = []

    def look(stopped: Stopped, text: str) -> ResumeCommand:
        stacks.extend(stack_of(stopped.thread).split(" < "))
        raise VisitOver

    ProgramVisit(subject, trace, node, look).run(None)
    return tuple(stacks)


def _last_python_stack(subject: Subject, trace: Trace, node: str) -> tuple[str, ...] | None:
    """Return the last Python frames of a node, or None if its program is not Python.

    There are none after a regular exit, for which the interpreter's own frames would say nothing.
    """
    found: list[tuple[str, ...]] = []

    def read_stack(stopped: Stopped, text: str) -> ResumeCommand:
        thread = stopped.thread
        if isinstance(runtime_of(thread.process), PythonInterpreter):
            found.append(tuple(stack_of(thread).split(" < ")) if python_frames(thread) else ())
        raise VisitOver

    ProgramVisit(subject, trace, node, read_stack).run(None)
    return found[0] if found else None
