"""Answer gdb's requests for the threads, registers, memory and breakpoints of a stopped program.

All processes of a program appear as threads of a single one, each with the memory of its own process, so
one gdb sees a server with all its workers. Thread ids and addresses are the same in every replay, so gdb
does not notice when the run is restarted in order to go backwards.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from typing import Protocol
from xml.sax.saxutils import escape, quoteattr

from demi.debugger.breakpoints import TracedProgram, watched_parts
from demi.debugger.gdb_packets import INTERRUPT, PACKET_MAX, PacketSocket, escape_packet_data
from demi.debugger.program_visit import EarlierState, ResumeCommand, StopEvent, VisitOver
from demi.debugger.thread_locals import address_of
from demi.interpose.processes.kernel.process import Thread, mapped
from demi.interpose.processes.tracer.processor import gdb, watchpoints

_NUMBERS: dict[int, int] = {
    signal.SIGBUS: 10,
    signal.SIGUSR1: 30,
    signal.SIGUSR2: 31,
    signal.SIGSYS: 12,
}
"""The signals for which gdb's protocol has other numbers than Linux."""
_OK = "OK"
_ERROR = "E01"
_SUPPORTED = (
    f"PacketSize={PACKET_MAX - 1:x};qXfer:features:read+;qXfer:auxv:read+;qXfer:threads:read+;"
    "swbreak+;ReverseContinue+;ReverseStep+;vContSupported+;QStartNoAckMode+"
)


class ReplayCommands(Protocol):
    """Handles the requests that concern the replay rather than the program's memory."""

    def set_registers(self, thread: Thread, registers: bytes) -> str:
        """Set a thread's registers. Return the reason if that is refused, or else ""."""

    def command(self, words: list[str]) -> str:
        """Return the reply to `monitor WORDS`."""

    def note_memory_changed(self) -> None:
        """Note that gdb has modified the program's memory."""


class GdbServer:
    """Serves one gdb. At the first stop it calls `connect`, which starts gdb and returns the connection."""

    def __init__(
        self, program: TracedProgram, answers: ReplayCommands, connect: Callable[[], PacketSocket]
    ) -> None:
        self._program = program
        self._answers = answers
        self._connect = connect
        self._wire: PacketSocket | None = None
        self._chosen: Thread
        self._stopped: StopEvent
        self._past: list[EarlierState] = []  # of the thread that stopped
        self._shown: EarlierState | None = None  # is shown in place of it
        self._left = ""  # a packet that could not be answered where the thread is

    def report_stop(self, stopped: StopEvent, text: str = "") -> ResumeCommand:
        """Report a stop, after printing `text`, and serve gdb until it resumes. Raise VisitOver if it
        exits.
        """
        self._stopped = stopped
        self._chosen = stopped.thread
        self._past = [*stopped.past]
        self._shown = None
        if stopped.shows:
            self._shown = self._past.pop()
        packet = self._left
        self._left = ""
        if self._wire is None:
            self._wire = self._connect()
        elif not packet:
            if text:
                self._wire.send("O" + f"{text}\n".encode().hex())
            self._wire.send(self._stop_reply())
        while True:
            packet = packet or self._wire.receive()
            if packet == "QStartNoAckMode":
                self._wire.without_acknowledgement()
            else:
                earlier = self._serve_earlier_state(packet) if self._past or self._shown else None
                found = self._handle_packet(packet) if earlier is None else earlier
                if isinstance(found, ResumeCommand):
                    return found
                self._wire.send(found)
                if packet[:1] == "D" or packet.startswith("vKill"):
                    raise VisitOver
            packet = ""

    def _serve_earlier_state(self, packet: str) -> str | ResumeCommand | None:
        """Answer for an earlier instruction from saved registers and stack, which avoids a replay.

        Returns None if the answer is the same as at the thread's real position, and a command to replay
        up to that instruction if the saved data does not suffice.
        """
        if packet == "bs" and self._past:
            self._shown = self._past.pop()
            self._stopped = StopEvent(self._stopped.thread, signal.SIGTRAP)
            return self._stop_reply()
        shown = self._shown
        if shown is None or packet[0] in "?HTzZDk" or packet.startswith(("qC", "qXfer", "vKill")):
            return None
        is_own = self._chosen.process is self._stopped.thread.process
        if packet[0] == "g":
            is_same = self._chosen is not self._stopped.thread
            return None if is_same else gdb.pack_registers(shown.registers, shown.floats).hex()
        if packet[0] == "m":
            address, size = (int(digits, 16) for digits in packet[1:].split(","))
            start = address - shown.below
            if is_own and start >= 0 and start + size <= len(shown.stack):
                return shown.stack[start : start + size].hex()
            if self._is_constant(address, size):
                return None
        self._left = packet
        return ResumeCommand(there=shown.behind)

    def _is_constant(self, address: int, size: int) -> bool:
        """Return whether a range of memory is read-only."""
        places = mapped(self._chosen.process.pid)
        return any(
            place.first <= address and address + size <= place.last and "w" not in place.rights
            for place in places
        )

    @property
    def chosen_thread(self) -> Thread:
        """The thread whose registers gdb has read last."""
        return self._chosen

    def is_interrupted(self) -> bool:
        """Return whether the user has pressed Ctrl-C meanwhile. Raise VisitOver if gdb has exited."""
        return self._wire is not None and self._wire.is_interrupted()

    def close(self) -> None:
        """Close the connection."""
        if self._wire is not None:
            self._wire.close()

    def _stop_reply(self) -> str:
        """Return the `T` packet that tells gdb which thread has stopped, with which signal and why."""
        thread, number, why, *_ = self._stopped
        number = _NUMBERS.get(number, number)
        return f"T{number:02x}{why}thread:{thread.number:x};"

    def _handle_packet(self, packet: str) -> str | bytes | ResumeCommand:
        """Dispatch one packet from gdb. Return the reply, or the command with which to resume the run."""
        word = packet[:1]
        rest = packet[1:]
        if word in "vcsbDk" and word:
            return self._handle_resume(packet)
        if word in "qQ":
            return self._handle_query(packet)
        if word in "mM":
            return self._handle_memory(word, rest)
        if word in "zZ":
            return self._handle_breakpoint(word == "Z", rest)
        if packet == "?":
            return self._stop_reply()
        if word == "H":
            self._chosen = self._threads.get(_parse_thread_id(rest[1:]), self._stopped.thread)
            return _OK
        if word == "T":
            return _OK if _parse_thread_id(rest) in self._threads else _ERROR
        if word == "g":
            if self._chosen is not self._stopped.thread and not self._chosen.gone:
                self._chosen.tracee.refresh()
            wrote = self._stopped.has_written and self._chosen is self._stopped.thread
            return gdb.registers_of(self._chosen.tracee, back=int(wrote)).hex()
        if word == "G":
            refused = self._answers.set_registers(self._chosen, bytes.fromhex(rest))
            return f"E.{refused}" if refused else _OK
        return _OK if packet == INTERRUPT else ""

    @property
    def _threads(self) -> dict[int, Thread]:
        """The debugged program's threads, by their ids."""
        return {thread.number: thread for thread in self._program.threads}

    def _handle_query(self, packet: str) -> str | bytes:
        """Return the reply to one of gdb's `q` query packets, or "" for an unsupported one."""
        if packet.startswith("qSupported"):
            return _SUPPORTED
        if packet.startswith("qXfer:"):
            return self._transfer(packet)
        if packet == "qC":
            return f"QC{self._stopped.thread.number:x}"
        if packet.startswith("qAttached"):
            return "1"
        if packet.startswith("qGetTLSAddr:"):
            number, offset, link = (
                int(digits, 16) for digits in packet.partition(":")[2].split(",")
            )
            try:
                return f"{address_of(self._threads[number], offset, link):x}"
            except KeyError, OSError, ValueError:
                return _ERROR
        if packet.startswith("qRcmd,"):
            words = bytes.fromhex(packet.partition(",")[2]).decode("utf-8", "replace").split()
            reply = self._answers.command(words)
            return f"{reply}\n".encode().hex() if reply else _OK
        return ""

    def _transfer(self, packet: str) -> bytes:
        """Return a part of a long object, for a request such as `qXfer:features:read:target.xml:0,fff`."""
        _, kind, _, _, span = packet.split(":", 4)
        start, size = (int(digits, 16) for digits in span.split(","))
        if kind == "features":
            data = gdb.target_description().encode()
        elif kind == "threads":
            data = self._thread_list_xml().encode()
        else:
            with open(f"/proc/{self._stopped.thread.process.pid}/auxv", "rb") as file:
                data = file.read()
        part = data[start : start + size // 2]
        return (b"m" if start + len(part) < len(data) else b"l") + escape_packet_data(part)

    def _thread_list_xml(self) -> str:
        """Return gdb's XML list of the threads, with the system call in which each one waits."""
        rows = []
        for number, thread in sorted(self._threads.items()):
            title = _title(thread)
            waits = f"waits in {thread.name}" if thread.waits and thread.name else ""
            rows.append(f'<thread id="{number:x}" name={quoteattr(title)}>{escape(waits)}</thread>')
        return f'<?xml version="1.0"?><threads>{"".join(rows)}</threads>'

    def _handle_memory(self, word: str, rest: str) -> str:
        """Read (`m`) or write (`M`) the program's memory for gdb, and return the reply."""
        span, _, data = rest.partition(":")
        address, size = (int(digits, 16) for digits in span.split(","))
        process = self._chosen.process
        try:
            if word == "m":
                return self._program.read(process, address, size).hex() or _ERROR
            self._program.write(process, address, bytes.fromhex(data))
        except OSError, OverflowError:
            return _ERROR
        self._answers.note_memory_changed()
        return _OK

    def _handle_breakpoint(self, sets: bool, rest: str) -> str:
        """Set or remove a breakpoint or watchpoint, given as `kind,address,size`."""
        kind, address, size = (int(digits, 16) for digits in rest.partition(";")[0].split(","))
        if kind in (0, 1):
            if sets:
                self._program.points.add(address)
                self._program.insert_breakpoints()
            else:
                self._program.remove(address)
            return _OK
        if kind not in (2, 4):
            return ""
        parts = watched_parts(address, size, kind == 4)
        if not sets:
            self._program.unwatch(parts)
            return _OK
        return _OK if self._program.watch(parts) else _ERROR

    def _handle_resume(self, packet: str) -> str | ResumeCommand:
        """Parse a packet that continues, steps, reverses or kills the program.

        Return the command with which to resume, or a reply if the program stays stopped.
        """
        if packet == "vCont?":
            return "vCont;c;C;s;S;r"
        if packet in ("bc", "bs"):
            return ResumeCommand(back=True, instruction=packet == "bs")
        if packet == "k":
            raise VisitOver
        if packet[0] == "D" or packet.startswith("vKill"):
            return _OK
        if not packet.startswith("vCont;"):
            return ""
        passes = False
        stepped = None
        span = range(0)
        for action in packet.split(";")[1:]:
            how, _, whom = action.partition(":")
            passes = passes or how[0] in "CS"
            if how[0] in "sSr":
                thread = self._stopped.thread
                stepped = self._threads.get(_parse_thread_id(whom), thread) if whom else thread
                if how[0] == "r":
                    span = range(*(int(digits, 16) for digits in how[1:].split(",")))
        if stepped and watchpoints.STOPS_BEFORE_ACCESS and "watch:" in self._stopped.why:
            # gdb steps over the watched access, which the thread has already made.
            self._stopped = StopEvent(self._stopped.thread, signal.SIGTRAP)
            return self._stop_reply()
        return ResumeCommand(stepped=stepped, span=span, passes=passes)


class ReadOnlyServer(GdbServer):
    """Shows gdb one stopped thread after the other as the only one, and lets it neither write nor resume."""

    def __init__(self) -> None:
        """Begin without a program; see `show`."""

    def show(self, program: TracedProgram, stopped: StopEvent) -> None:
        """Answer for this thread from now on."""
        self._program = program
        self._stopped = stopped
        self._chosen = stopped.thread

    def answer_next(self, wire: PacketSocket) -> None:
        """Answer one packet. Raise VisitOver if gdb has left."""
        packet = wire.receive()
        if packet == "QStartNoAckMode":
            wire.without_acknowledgement()
        elif packet == "qC":
            wire.send("QC1")
        elif packet[0] in "zZ":  # gdb has breakpoints of its own in the loader.
            wire.send(_OK)
        elif packet[0] in "MG" or packet.startswith(("qRcmd", "vCont;")):
            wire.send(_ERROR)
        else:
            found = self._handle_packet(packet)
            wire.send(_ERROR if isinstance(found, ResumeCommand) else found)

    def _stop_reply(self) -> str:
        return f"T{signal.SIGTRAP:02x}thread:1;"

    @property
    def _threads(self) -> dict[int, Thread]:
        return {1: self._stopped.thread}


def _parse_thread_id(text: str) -> int:
    """Parse a thread id. The result is 0 if it stands for any thread."""
    return 0 if text in ("", "-1") else int(text, 16)


def _title(thread: Thread) -> str:
    """Return the title that a worker process has given itself, or else the thread's name."""
    folder = f"/proc/{thread.process.pid}"
    try:
        with open(f"{folder}/task/{thread.tracee.tid}/comm", encoding="utf-8") as file:
            name = file.read().strip()
        with open(f"{folder}/cmdline", "rb") as file:
            words = file.read().split(b"\0")[0].decode("utf-8", "replace").strip()
    except OSError:
        return ""
    return words if words.startswith(f"{os.path.basename(name)}:") else name
