"""What gdb asks of a stopped program, answered: threads, registers, memory, breakpoints; and its orders.

All processes of a program are shown as threads of one, and a thread brings the memory of its
own process; so one gdb sees a server with all its workers.

Threads have the numbers that programs see, and addresses are the same in every run; so gdb does not notice
that the run behind it was made again.

Not here: the wire (`gdb_packets.py`), carrying the orders out (`program_visit.py`).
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
"""gdb numbers signals as its first machines did."""
_OK, _ERROR = "OK", "E01"
_SUPPORTED = (
    f"PacketSize={PACKET_MAX - 1:x};qXfer:features:read+;qXfer:auxv:read+;qXfer:threads:read+;"
    "swbreak+;ReverseContinue+;ReverseStep+;vContSupported+;QStartNoAckMode+"
)


class Answers(Protocol):
    """What is no matter of memory."""

    def put(self, thread: Thread, registers: bytes) -> str:
        """gdb changes the registers of a thread; why not, or nothing."""

    def command(self, words: list[str]) -> str:
        """The answer to `monitor WORDS`."""

    def changes(self) -> None:
        """gdb changes the memory of the program."""


class GdbServer:
    """One gdb.  connect(): starts it, and gives its connection, when the first stop is reached."""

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
        """Tell gdb of a stop, and answer it until the run goes on.  text: is printed before.

        Raises VisitOver when it leaves.
        """
        self._stopped, self._chosen = stopped, stopped.thread
        self._past, self._shown = [*stopped.past], None
        if stopped.shows:
            self._shown = self._past.pop()
        said, self._left = self._left, ""
        if self._wire is None:
            self._wire = self._connect()
        elif not said:
            if text:
                self._wire.send("O" + f"{text}\n".encode().hex())
            self._wire.send(self._reason())
        while True:
            said = said or self._wire.receive()
            if said == "QStartNoAckMode":
                self._wire.without_acknowledgement()
            else:
                earlier = self._earlier(said) if self._past or self._shown else None
                found = self._answer(said) if earlier is None else earlier
                if isinstance(found, ResumeCommand):
                    return found
                self._wire.send(found)
                if said[:1] == "D" or said.startswith("vKill"):
                    raise VisitOver
            said = ""

    def _earlier(self, said: str) -> str | ResumeCommand | None:
        """Instructions back, without making the run again as long as nobody asks for more than is known.

        None: the answer is the same as where the thread is.
        """
        if said == "bs" and self._past:
            self._shown = self._past.pop()
            self._stopped = Stopped(self._stopped.thread, signal.SIGTRAP)
            return self._reason()
        shown = self._shown
        if shown is None or said[0] in "?HTzZDk" or said.startswith(("qC", "qXfer", "vKill")):
            return None
        is_own = self._chosen.process is self._stopped.thread.process
        if said[0] == "g":
            is_same = self._chosen is not self._stopped.thread
            return None if is_same else packed(shown.registers, shown.floats).hex()
        if said[0] == "m":
            at, size = (int(one, 16) for one in said[1:].split(","))
            start = at - shown.below
            if is_own and start >= 0 and start + size <= len(shown.stack):
                return shown.stack[start : start + size].hex()
            if self._is_constant(at, size):
                return None
        self._left = said
        return ResumeCommand(there=shown.behind)

    def _is_constant(self, at: int, size: int) -> bool:
        """Can the program not write there?"""
        places = mapped(self._chosen.process.pid)
        return any(
            one.first <= at and at + size <= one.last and "w" not in one.rights for one in places
        )

    def is_interrupted(self) -> bool:
        """Has the user pressed Ctrl-C while the run went on?  Raises VisitOver."""
        return self._wire is not None and self._wire.is_interrupted()

    def close(self) -> None:
        """Nobody answers any more."""
        if self._wire is not None:
            self._wire.close()

    def _reason(self) -> str:
        thread, number, why, *_ = self._stopped
        number = _NUMBERS.get(number, number)
        return f"T{number:02x}{why}thread:{thread.number:x};"

    def _answer(self, said: str) -> str | bytes | ResumeCommand:
        word, rest = said[:1], said[1:]
        if word in "vcsbDk" and word:
            return self._order(said)
        if word in "qQ":
            return self._question(said)
        if word in "mM":
            return self._memory(word, rest)
        if word in "zZ":
            return self._point(word == "Z", rest)
        if said == "?":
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
        return _OK if said == INTERRUPT else ""

    @property
    def _threads(self) -> dict[int, Thread]:
        return {thread.number: thread for thread in self._program.threads}

    def _question(self, said: str) -> str | bytes:
        if said.startswith("qSupported"):
            return _SUPPORTED
        if said.startswith("qXfer:"):
            return self._transfer(said)
        if said == "qC":
            return f"QC{self._stopped.thread.number:x}"
        if said.startswith("qAttached"):
            return "1"
        if said.startswith("qGetTLSAddr:"):
            number, offset, link = (int(one, 16) for one in said.partition(":")[2].split(","))
            try:
                return f"{address_of(self._threads[number], offset, link):x}"
            except (KeyError, OSError, ValueError):
                return _ERROR
        if said.startswith("qRcmd,"):
            words = bytes.fromhex(said.partition(",")[2]).decode("utf-8", "replace").split()
            return f"{self._answers.command(words)}\n".encode().hex()
        return ""

    def _transfer(self, said: str) -> bytes:
        """A part of something long: `qXfer:features:read:target.xml:0,fff`."""
        _, kind, _, _, span = said.split(":", 4)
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
        """Set or remove a breakpoint or watched bytes: `kind,address,size`."""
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

    def _order(self, said: str) -> str | ResumeCommand:
        if said == "vCont?":
            return "vCont;c;C;s;S;r"
        if said in ("bc", "bs"):
            return ResumeCommand(back=True, instruction=said == "bs")
        if said == "k":
            raise VisitOver
        if said[0] == "D" or said.startswith("vKill"):
            return _OK
        if not said.startswith("vCont;"):
            return ""
        passes, stepped, span = False, None, range(0)
        for action in said.split(";")[1:]:
            how, _, whom = action.partition(":")
            passes = passes or how[0] in "CS"
            if how[0] in "sSr":
                thread = self._stopped.thread
                stepped = self._threads.get(_number(whom), thread) if whom else thread
                if how[0] == "r":
                    span = range(*(int(one, 16) for one in how[1:].split(",")))
        return ResumeCommand(stepped=stepped, span=span, passes=passes)


def _number(text: str) -> int:
    """Of a thread; 0 and -1 stand for any."""
    return 0 if text in ("", "-1") else int(text, 16)


def _title(thread: Thread) -> str:
    """What a process calls itself, as workers of a server do; a thread has a name of its own."""
    folder = f"/proc/{thread.process.pid}"
    try:
        with open(f"{folder}/task/{thread.machine.tid}/comm", encoding="utf-8") as file:
            name = file.read().strip()
        with open(f"{folder}/cmdline", "rb") as file:
            words = file.read().split(b"\0")[0].decode("utf-8", "replace").strip()
    except OSError:
        return ""
    return words if words.startswith(f"{os.path.basename(name)}:") else name
