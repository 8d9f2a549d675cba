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
from demi.debugger.gdb_packets import INTERRUPT, PACKET_MAX, PacketSocket, escaped
from demi.debugger.program_visit import Earlier, ResumeCommand, Stopped, VisitOver
from demi.debugger.registers import description, packed, registers_of
from demi.debugger.thread_locals import address_of
from demi.interpose.processes.process import Thread, mapped

_NUMBERS: dict[int, int] = {
    signal.SIGBUS: 10,
    signal.SIGUSR1: 30,
    signal.SIGUSR2: 31,
    signal.SIGSYS: 12,
}
"""The signals for which gdb's protocol has other numbers than Linux."""
_OK, _ERROR = "OK", "E01"
_SUPPORTED = (
    f"PacketSize={PACKET_MAX - 1:x};qXfer:features:read+;qXfer:auxv:read+;qXfer:threads:read+;"
    "swbreak+;ReverseContinue+;ReverseStep+;vContSupported+;QStartNoAckMode+"
)


class Answers(Protocol):
    """Handles the requests that concern the replay rather than the program's memory."""

    def put(self, thread: Thread, registers: bytes) -> str:
        """Set a thread's registers. Return the reason if that is refused, or else ""."""

    def command(self, words: list[str]) -> str:
        """Return the reply to `monitor WORDS`."""

    def changes(self) -> None:
        """Note that gdb has modified the program's memory."""


class GdbServer:
    """Serves one gdb. At the first stop it calls `connect`, which starts gdb and returns the connection."""

    def __init__(
        self, program: TracedProgram, answers: Answers, connect: Callable[[], PacketSocket]
    ) -> None:
        self._program, self._answers, self._connect = program, answers, connect
        self._wire: PacketSocket | None = None
        self._chosen: Thread
        self._stopped: Stopped
        self._past: list[Earlier] = []  # of the thread that stopped
        self._shown: Earlier | None = None  # is shown in place of it
        self._left = ""  # a packet that could not be answered where the thread is

    def tell(self, stopped: Stopped, text: str = "") -> ResumeCommand:
        """Report a stop, after printing `text`, and serve gdb until it resumes. Raise VisitOver if it
        exits.
        """
        self._stopped, self._chosen = stopped, stopped.thread
        self._past, self._shown = [*stopped.past], None
        if stopped.shows:
            self._shown = self._past.pop()
        packet, self._left = self._left, ""
        if self._wire is None:
            self._wire = self._connect()
        elif not packet:
            if text:
                self._wire.send("O" + f"{text}\n".encode().hex())
            self._wire.send(self._reason())
        while True:
            packet = packet or self._wire.receive()
            if packet == "QStartNoAckMode":
                self._wire.without_acknowledgement()
            else:
                earlier = self._earlier(packet) if self._past or self._shown else None
                found = self._answer(packet) if earlier is None else earlier
                if isinstance(found, ResumeCommand):
                    return found
                self._wire.send(found)
                if packet[:1] == "D" or packet.startswith("vKill"):
                    raise VisitOver
            packet = ""

    def _earlier(self, packet: str) -> str | ResumeCommand | None:
        """Answer for an earlier instruction from saved registers and stack, which avoids a replay.

        Returns None if the answer is the same as at the thread's real position, and a command to replay
        up to that instruction if the saved data does not suffice.
        """
        if packet == "bs" and self._past:
            self._shown = self._past.pop()
            self._stopped = Stopped(self._stopped.thread, signal.SIGTRAP)
            return self._reason()
        shown = self._shown
        if shown is None or packet[0] in "?HTzZDk" or packet.startswith(("qC", "qXfer", "vKill")):
            return None
        is_own = self._chosen.process is self._stopped.thread.process
        if packet[0] == "g":
            is_same = self._chosen is not self._stopped.thread
            return None if is_same else packed(shown.registers, shown.floats).hex()
        if packet[0] == "m":
            at, size = (int(one, 16) for one in packet[1:].split(","))
            start = at - shown.below
            if is_own and start >= 0 and start + size <= len(shown.stack):
                return shown.stack[start : start + size].hex()
            if self._is_constant(at, size):
                return None
        self._left = packet
        return ResumeCommand(there=shown.behind)

    def _is_constant(self, at: int, size: int) -> bool:
        """Return whether a range of memory is read-only."""
        places = mapped(self._chosen.process.pid)
        return any(
            one.first <= at and at + size <= one.last and "w" not in one.rights for one in places
        )

    def is_interrupted(self) -> bool:
        """Return whether the user has pressed Ctrl-C meanwhile. Raise VisitOver if gdb has exited."""
        return self._wire is not None and self._wire.is_interrupted()

    def close(self) -> None:
        """Close the connection."""
        if self._wire is not None:
            self._wire.close()

    def _reason(self) -> str:
        thread, number, why, *_ = self._stopped
        number = _NUMBERS.get(number, number)
        return f"T{number:02x}{why}thread:{thread.number:x};"

    def _answer(self, packet: str) -> str | bytes | ResumeCommand:
        word, rest = packet[:1], packet[1:]
        if word in "vcsbDk" and word:
            return self._order(packet)
        if word in "qQ":
            return self._question(packet)
        if word in "mM":
            return self._memory(word, rest)
        if word in "zZ":
            return self._point(word == "Z", rest)
        if packet == "?":
            return self._reason()
        if word == "H":
            self._chosen = self._threads.get(_number(rest[1:]), self._stopped.thread)
            return _OK
        if word == "T":
            return _OK if _number(rest) in self._threads else _ERROR
        if word == "g":
            if self._chosen is not self._stopped.thread and not self._chosen.gone:
                self._chosen.machine.look()
            wrote = self._stopped.has_written and self._chosen is self._stopped.thread
            return registers_of(self._chosen, back=int(wrote)).hex()
        if word == "G":
            refused = self._answers.put(self._chosen, bytes.fromhex(rest))
            return f"E.{refused}" if refused else _OK
        return _OK if packet == INTERRUPT else ""

    @property
    def _threads(self) -> dict[int, Thread]:
        return {thread.number: thread for thread in self._program.threads}

    def _question(self, packet: str) -> str | bytes:
        if packet.startswith("qSupported"):
            return _SUPPORTED
        if packet.startswith("qXfer:"):
            return self._transfer(packet)
        if packet == "qC":
            return f"QC{self._stopped.thread.number:x}"
        if packet.startswith("qAttached"):
            return "1"
        if packet.startswith("qGetTLSAddr:"):
            number, offset, link = (int(one, 16) for one in packet.partition(":")[2].split(","))
            try:
                return f"{address_of(self._threads[number], offset, link):x}"
            except (KeyError, OSError, ValueError):
                return _ERROR
        if packet.startswith("qRcmd,"):
            words = bytes.fromhex(packet.partition(",")[2]).decode("utf-8", "replace").split()
            return f"{self._answers.command(words)}\n".encode().hex()
        return ""

    def _transfer(self, packet: str) -> bytes:
        """Return a part of a long object, for a request such as `qXfer:features:read:target.xml:0,fff`."""
        _, kind, _, _, span = packet.split(":", 4)
        start, size = (int(one, 16) for one in span.split(","))
        if kind == "features":
            data = description().encode()
        elif kind == "threads":
            data = self._listed().encode()
        else:
            with open(f"/proc/{self._stopped.thread.process.pid}/auxv", "rb") as file:
                data = file.read()
        part = data[start : start + size // 2]
        return (b"m" if start + len(part) < len(data) else b"l") + escaped(part)

    def _listed(self) -> str:
        rows = []
        for number, thread in sorted(self._threads.items()):
            title = _title(thread)
            waits = f"waits in {thread.name}" if thread.waits and thread.name else ""
            rows.append(f'<thread id="{number:x}" name={quoteattr(title)}>{escape(waits)}</thread>')
        return f'<?xml version="1.0"?><threads>{"".join(rows)}</threads>'

    def _memory(self, word: str, rest: str) -> str:
        span, _, data = rest.partition(":")
        at, size = (int(one, 16) for one in span.split(","))
        process = self._chosen.process
        try:
            if word == "m":
                return self._program.read(process, at, size).hex() or _ERROR
            self._program.write(process, at, bytes.fromhex(data))
        except (OSError, OverflowError):
            return _ERROR
        self._answers.changes()
        return _OK

    def _point(self, sets: bool, rest: str) -> str:
        """Set or remove a breakpoint or watchpoint, given as `kind,address,size`."""
        kind, at, size = (int(one, 16) for one in rest.partition(";")[0].split(","))
        if kind in (0, 1):
            if sets:
                self._program.points.add(at)
                self._program.place()
            else:
                self._program.remove(at)
            return _OK
        if kind not in (2, 4):
            return ""
        parts = watched_parts(at, size, kind == 4)
        if not sets:
            self._program.forget(parts)
            return _OK
        return _OK if self._program.watch(parts) else _ERROR

    def _order(self, packet: str) -> str | ResumeCommand:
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
        passes, stepped, span = False, None, range(0)
        for action in packet.split(";")[1:]:
            how, _, whom = action.partition(":")
            passes = passes or how[0] in "CS"
            if how[0] in "sSr":
                thread = self._stopped.thread
                stepped = self._threads.get(_number(whom), thread) if whom else thread
                if how[0] == "r":
                    span = range(*(int(one, 16) for one in how[1:].split(",")))
        return ResumeCommand(stepped=stepped, span=span, passes=passes)


def _number(text: str) -> int:
    """Parse a thread id. The result is 0 if it stands for any thread."""
    return 0 if text in ("", "-1") else int(text, 16)


def _title(thread: Thread) -> str:
    """Return the title that a worker process has given itself, or else the thread's name."""
    folder = f"/proc/{thread.process.pid}"
    try:
        with open(f"{folder}/task/{thread.machine.tid}/comm", encoding="utf-8") as file:
            name = file.read().strip()
        with open(f"{folder}/cmdline", "rb") as file:
            words = file.read().split(b"\0")[0].decode("utf-8", "replace").strip()
    except OSError:
        return ""
    return words if words.startswith(f"{os.path.basename(name)}:") else name
