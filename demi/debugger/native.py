"""Run gdb on the programs of a recorded run: interactively, with given commands, or to get a stack.

gdb waits only two seconds for its first reply, so it is started once the run has reached the first stop.
`program_visit.py` moves through the run, and `gdb_server.py` speaks the protocol.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
from collections.abc import Callable, Sequence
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
    StopEvent,
    VisitOver,
)
from demi.debugger.visits import Visit, require_program_node, title
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread, mapped
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.go_stack import GoRuntime, line_table
from demi.interpose.processes.languages.native_stack import list_modules
from demi.interpose.processes.languages.python_stack import PythonInterpreter
from demi.interpose.processes.languages.stacks import python_frames, runtime_of, stack_of
from demi.interpose.processes.world import ProcessWorld, processes
from demi.scheduler.execute import Subject
from demi.trace.model import Trace

_WAIT = 0.2  # seconds between two looks whether gdb is still there
_SETTINGS = (
    "set sysroot /",
    "set remotetimeout 600",
    "set confirm off",
    "set print thread-events off",
    # `at 3` goes to a step in pdb. gdb would read it as `attach 3`, and stop that process of the host.
    "alias at = monitor at",
)
_REFUSED = "@demi break"  # is printed before what gdb says of it
ASKED_WRITES = "@demi watches"
ASKED_STEP = "@demi step "
"""The replies to `monitor watched` and `monitor told`, which demi's own gdb scripts use."""
_GO_BACKTRACE = """\
define backtrace
if $argc
monitor stack $arg0
else
monitor stack
end
end
"""
"""Replaces gdb's command, and with it `bt` and `where`, in a Go program without symbols."""
_HINT = (
    "`continue` and `reverse-continue` move through the recorded run, and `monitor at N`"
    " jumps to step N"
)
_HELP = "`monitor event` shows the current step; after `monitor at N`, continue goes to step N"


def has_gdb() -> bool:
    """Return whether gdb is installed."""
    return shutil.which("gdb") is not None


def require_gdb() -> None:
    """Raise UsageError unless gdb is installed."""
    if not has_gdb():
        raise UsageError(
            "programs are debugged with gdb, which is not installed",
            remedy="apt-get install gdb; or demi shell TRACE --core DIR for another debugger",
        )


WITHOUT_SYMBOLS = "has no debug symbols, so gdb cannot name its variables or lines"
GET_SYMBOLS = "build it with -g, or install its -dbgsym package"
GET_GO_SYMBOLS = "build it with `go build` or `go install`, without -s and -w in -ldflags"
_BUILD = re.compile(rb"\x04\0{3}\x14\0{3}\x03\0{3}GNU\0(.{20})", re.DOTALL)


def has_symbols(program: str) -> bool:
    """Return whether a program has debug information, in itself or in Debian's folder for it."""
    with open(program, "rb") as file, mmap(file.fileno(), 0, access=ACCESS_READ) as image:
        if image.find(b".debug_info\0") >= 0 or image.find(b".zdebug_info\0") >= 0:
            return True
        build = _BUILD.search(image)
        name = build[1].hex() if build else ""
    return bool(name) and os.path.exists(f"/usr/lib/debug/.build-id/{name[:2]}/{name[2:]}.debug")


def gdb_command(settings: Sequence[str], *, is_batch: bool) -> list[str]:
    """Return the words that start gdb with demi's settings and further ones."""
    words = ["gdb", "-q", *(["-nx", "-batch"] if is_batch else [])]
    for setting in (*_SETTINGS, *_trust_go_script(), *settings):
        words += ["-iex", setting]
    return words


def gdb_environment() -> dict[str, str]:
    """Return the environment for a gdb that does not ask the internet for symbols."""
    return {**os.environ, "DEBUGINFOD_URLS": ""}


def _trust_go_script() -> list[str]:
    """Let gdb load the script that prints Go's maps and goroutines, but only from the user's toolchain."""
    go = shutil.which("go")
    if go is None:
        return []
    script = Path(go).resolve().parents[1] / "src" / "runtime" / "runtime-gdb.py"
    return [f"add-auto-load-safe-path {script.resolve()}"]


def cpp_settings(program: str) -> list[str]:
    """Give gdb the printers of the user's C++ toolchain, if a program or library uses libstdc++."""
    try:
        if b"libstdc++.so" not in ElfFile(program).section(".dynstr"):
            return []
        library, version = (
            subprocess.check_output(["c++", option], cwd="/", text=True).strip()
            for option in ("-print-file-name=libstdc++.so", "-dumpversion")
        )
    except OSError, ValueError, struct.error, subprocess.CalledProcessError:
        return []
    if not os.path.isabs(library):  # The compiler repeats the name of a file that it lacks.
        return []
    for prefix in Path(os.path.normpath(library)).parents:
        for package in prefix.glob(f"share/gcc-{version}*/python/libstdcxx"):
            script = Path(__file__).with_name("cpp_printers.py")
            return [f"source {script}", f"python provide_cpp_printers({str(package.parent)!r})"]
    return []


def library_settings(world: ProcessWorld, node: ProcessNode, empty_folder: str) -> list[str]:
    """Tell gdb where the libraries are. It would follow the links of an image to those of the host."""
    inside = [process for process in node.processes if process.root]
    if not inside:
        return [f"set solib-search-path {world.folder_of(node.name)}"]
    parts = [part for process in inside for part in mapped(process.pid) if "x" in part.rights]
    folders = dict.fromkeys(os.path.dirname(part.path) for part in parts if part.inode)
    return [
        f"set sysroot {empty_folder}",
        f"set solib-search-path {':'.join(folders)}",
        f"set directories {world.beside.resolve()}",
    ]


class GdbVisit:
    """One gdb process and the replay that it debugs.

    `commands` are executed first, and then `script`, which ends at its first error. If `output` is a
    file, gdb prints to it and exits afterwards; otherwise it gets the terminal.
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
        *,
        before_gdb: Callable[[StopEvent], None] = lambda stopped: None,
    ) -> None:
        """Prepare a gdb session on a node's program in a replay of `trace`. Raise TargetError if the
        target does not run as traced processes.

        gdb runs `commands` and then `script`; with `output`, it runs in batch mode and writes there.
        `lenient` skips recorded events that cannot happen. `before_gdb` sees the first stop, and may raise
        VisitOver.
        """
        world = processes(subject.world)
        if world is None:
            raise TargetError(
                f"{subject.target.name} runs in real time, where no program can be stopped",
                remedy="on Linux with ptrace, leave out black_box=True",
            )
        require_program_node(world.names, node)
        self._world = world
        self._trace = trace
        self._node = node
        self._commands = [("-ex", command) for command in commands]
        self._output = output
        self._is_batch = output is not None
        self._before_gdb = before_gdb
        self._folder = tempfile.mkdtemp(prefix="demi-gdb-")
        if script:
            path = os.path.join(self._folder, "script")
            Path(path).write_text(script, "utf-8")
            self._commands.append(("-x", path))
        self._process: subprocess.Popen[bytes] | None = None
        self._is_stripped_go = False
        self.visit = ProgramVisit(
            subject, trace, node, self._report_stop, self._is_interrupted, lenient
        )
        self._server = GdbServer(self.visit.program, self, self._start)

    def run(self, goal: ProgramMoment | InStep | None) -> int:
        """Stop at a goal, serve gdb until it exits, and return its exit code."""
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

    def _report_stop(self, stopped: StopEvent, text: str) -> ResumeCommand:
        """Report a stop to gdb, and return how to resume. The first one also warns of missing symbols."""
        if self._process is None:  # gdb cannot print it yet
            self._before_gdb(stopped)
            program = self._world.found_outside(self.visit.program.path, self._node)
            name = os.path.basename(program)
            is_stripped = not has_symbols(program)
            is_go = isinstance(runtime_of(stopped.thread.process), GoRuntime)
            self._is_stripped_go = is_stripped and is_go
            if self._is_stripped_go:
                text += f"\n{name} {WITHOUT_SYMBOLS}, but `backtrace` and `demi watch --line` work"
                text += f"\nfor values, {GET_GO_SYMBOLS}"
            elif is_stripped:
                text += f"\n{name} {WITHOUT_SYMBOLS}; {GET_SYMBOLS}"
            if self._output is None:
                print(text, _HINT, sep="\n", flush=True)
            else:
                self._output.write(f"{text}\n".encode())
                self._output.flush()
        return self._server.report_stop(stopped, text)

    def _is_interrupted(self) -> bool:
        """Return whether the user has pressed Ctrl-C in gdb."""
        return self._server.is_interrupted()

    def _with_addresses(self, command: str) -> list[str]:
        """Return the commands that stand for a `break` or `tbreak` at a line of a stripped Go program."""
        place = re.fullmatch(r"(t?break) (\S+\.go):(\d{1,9})", command)
        if place is None or not self._is_stripped_go:
            return [command]
        module = list_modules(self.visit.program.processes[0])[0]
        table = line_table(module.elf)
        found = table.find_addresses(place[2], int(place[3])) if table else []
        addresses = [f"{address + module.load_bias:#x}" for address in found]
        # A line has several parts. It is visited anew when one runs that does not lie behind the last.
        return [
            f"{place[1]} *{at} if ($demi_new = $demi_last >= {at}, $demi_last = {at},"
            " $demi_new && $demi_skips-- <= 0)"
            for at in addresses
        ] or [command]

    def _list_commands(self) -> list[str]:
        """Return gdb's arguments that execute the commands and the script."""
        words = []
        if self._is_stripped_go:
            path = os.path.join(self._folder, "backtrace")
            Path(path).write_text(f"{_GO_BACKTRACE}set $demi_last = ~0UL\nset $demi_skips = 0\n")
            words += ["-x", path]
        for option, command in self._commands:
            skips = re.fullmatch(r"ignore 1 (\d+)", command) if self._is_stripped_go else None
            own = [f"set $demi_skips = {skips[1]}"] if skips else self._with_addresses(command)
            words += (word for one in own for word in (option, one))
        return words

    def _start(self) -> PacketSocket:
        """Start gdb on the program, and return its connection."""
        path = os.path.join(self._folder, "gdb")
        program = self._world.found_outside(self.visit.program.path, self._node)
        settings = library_settings(self._world, self.visit.program.node, self._folder)
        words = gdb_command([*settings, *cpp_settings(program)], is_batch=self._is_batch)
        words += ["-ex", f"target remote {path}"]
        words += self._list_commands()
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(path)
            listener.listen(1)
            listener.settimeout(_WAIT)
            self._process = subprocess.Popen(
                [*words, program],
                env=gdb_environment(),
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

    def set_registers(self, thread: Thread, registers: bytes) -> str:
        """Set a thread's registers for gdb. Return the reason if that is refused, or else ""."""
        return self.visit.set_registers(thread, registers)

    def note_memory_changed(self) -> None:
        """Note that gdb has modified the program's memory, so the replay may diverge."""
        self.visit.changed = True

    def command(self, words: list[str]) -> str:
        """Return the reply to `monitor event`, `monitor at N`, or a command that demi itself types."""
        match words:
            case ["event"]:
                return self._describe_current_step()
            case ["at", number] if number.isdigit() and 0 < int(number) <= len(self._trace):
                self.visit.go_to(InStep(int(number)))
                return f"continue leads to {title(self._trace, int(number))}"
            case ["at", *_]:
                return f"the trace has steps from 1 to {len(self._trace)}"
            case ["watched", address, size]:
                return self._watch(int(address), int(size))
            case ["seek", state]:
                self.visit.seeks_breakpoint = state == "on"
                return ""
            case ["stack", *limit]:
                frames = _format_go_stack(self._server.chosen_thread)
                is_limited = limit and limit[0].isdecimal()
                return "\n".join(frames[: int(limit[0])] if is_limited else frames)
            case ["told"]:
                return f"{ASKED_STEP}{self.visit.step}"
        return _HELP

    def _describe_current_step(self) -> str:
        """Describe the current step of the replay, for `monitor event`."""
        step = self.visit.step
        return title(self._trace, step) if step <= len(self._trace) else "the end of the run"

    def _watch(self, address: int, size: int) -> str:
        """Restart the run with a watchpoint on these bytes."""
        if not self.visit.program.watch(watched_parts(address, size, False)):
            return f"too large: {size} bytes"
        self.visit.only_writes = True
        self.visit.go_to(ProgramMoment(1))
        return ASKED_WRITES


def _format_go_stack(thread: Thread) -> list[str]:
    """Return the frames that demi can read from a Go program, as gdb would print them."""
    runtime = runtime_of(thread.process)
    points = runtime.stack_at_instruction(thread) if isinstance(runtime, GoRuntime) else []
    return [
        f"#{number:<2} {point.function} () at {point.path}:{point.line}"
        for number, point in enumerate(points)
    ]


def seek_breakpoint(place: str, nth: int) -> list[str]:
    """Return the commands that run to the `nth` visit of a place, whatever ends before it."""
    seek = "monitor seek on", "continue", "monitor seek off"
    return [f"break {place}", f"ignore 1 {max(0, nth - 1)}", *seek]


def debug(
    subject: Subject,
    trace: Trace,
    visit: Visit,
    commands: Sequence[str] = (),
    *,
    end: bool = False,
    lenient: bool = False,
) -> int:
    """Open gdb in the terminal, at a step or, with `end`, at the end of the run. Return its exit code.

    `commands` are executed first, and `lenient` skips events that cannot happen. Raises UsageError
    without gdb, and TargetError if no program runs on the node.
    """
    require_gdb()
    goal = None if end else InStep(visit.step, visit.is_at_point)
    return GdbVisit(subject, trace, visit.node, commands, lenient=lenient).run(goal)


def run_gdb_commands(
    subject: Subject,
    trace: Trace,
    visit: Visit,
    commands: Sequence[str] = (),
    *,
    script: str = "",
    end: bool = False,
    lenient: bool = False,
) -> str:
    """Return what gdb prints for some commands or a script, at a step or at the end of the run."""
    require_gdb()
    goal = None if end else InStep(visit.step, visit.is_at_point)
    with tempfile.TemporaryFile() as output:
        GdbVisit(subject, trace, visit.node, commands, script, output, lenient).run(goal)
        output.seek(0)
        text = output.read().decode("utf-8", "replace")
    return text.removesuffix("[Inferior 1 (Remote target) detached]\n")


def why_no_breakpoint(subject: Subject, trace: Trace, visit: Visit, place: str) -> str:
    """Return why gdb cannot set a breakpoint at a line or function, or "" if it can."""
    text = run_gdb_commands(subject, trace, visit, [f"echo {_REFUSED}\\n", f"break {place}"])
    said = text.partition(f"{_REFUSED}\n")[2].splitlines()
    is_set = any(line.startswith("Breakpoint 1 at ") for line in said)
    return "" if is_set or not said else said[0].rstrip(".")


FRAMES = 8
_FRAME = re.compile(r"#\d+ +(?:0x\w+ in )?(.+?) \(.*?\)(?: (?:at|from) (\S+))?$")


def frames_of(text: str) -> tuple[str, ...]:
    """Parse gdb's backtrace into `function (file:line)` for each frame, innermost first."""
    found = [frame for line in text.splitlines() if (frame := _FRAME.match(line))]
    return tuple(f"{f[1]} ({os.path.basename(f[2])})" if f[2] else f[1] for f in found)


def last_stack(subject: Subject, trace: Trace, node: str) -> tuple[str, ...]:
    """Return the stack, innermost first, with which a node's program has ended or waits in the end.

    Frames have a file and a line if the program is Python, or if gdb finds debug information.
    """
    stacks: list[tuple[str, ...]] = []

    def read_stack(stopped: StopEvent) -> None:
        """Keep the stack that demi itself can read, and end the session unless gdb may find a better one."""
        thread = stopped.thread
        is_python = isinstance(runtime_of(thread.process), PythonInterpreter)
        # After a regular exit Python has no frames, and those of the interpreter would say nothing.
        is_empty = is_python and not python_frames(thread)
        stacks.append(() if is_empty else tuple(stack_of(thread).split(" < ")))
        if is_python or not has_gdb():
            raise VisitOver

    commands = ["set print frame-arguments none", "set width 0", f"backtrace {FRAMES}"]
    with tempfile.TemporaryFile() as output:
        GdbVisit(subject, trace, node, commands, output=output, before_gdb=read_stack).run(None)
        output.seek(0)
        return frames_of(output.read().decode("utf-8", "replace")) or next(iter(stacks), ())
