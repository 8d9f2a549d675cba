"""Run idle rounds, in which a node's threads only wake, poll and wait again, in machine code.

Most events of an idle server are such rounds, and the answers to their calls depend only on the clock.
A loop in machine code (`rounds.c`) answers them up to the first call or stop that needs Python, and the
step continues from there.

The handlers in `syscalls` and the loop in `supervisor.py` define the behaviour. They still do all the
work under a debugger and with `DEMI_MACHINE_CODE=0`.
"""

from __future__ import annotations

import struct
from ctypes import addressof, byref, c_int, c_longlong
from typing import NamedTuple

from demi.interpose.processes import own_answers
from demi.interpose.processes.clock import ProcessClock
from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.own_answers import SyscallBuffer
from demi.interpose.processes.process import Thread
from demi.interpose.processes.ptrace import SECCOMP, executable, function_at

CODE = bytes.fromhex(
    "41574156415549bdffffffffffffff7f415455534889fb4883ec284c8b4308488d93a80000004c8b4b2831f64889d1"
    "4c89c04939f17e1a4883790800750a488b394839f8480f4fc748ffc64883e980ebe148b9ffffffffffffff7f4889d6"
    "31ff4939f97e1a48837e0801750a4c8b164c39d1490f4fca48ffc74883ee80ebe14c39e8750c4839c10f84aa050000"
    "4889c848837b6000740a483943200f8c96050000488b73304885f674074839c8480f4fc1488b0b488b394839c77e03"
    "488b014c39c00f8d730500004885f6740748ffce488973304531c0488901488b732831c94c8943584839ce0f8e2b01"
    "00004839027f1048c742100100000048c742280100000048ffc14883ea80ebd948837848010f841701000048ffc248"
    "83e8804839d17fe94885ed0f840305000048c74548020000004531c0488b4358483d4fc300000f8fb2040000488b55"
    "00bfffffffff4c8b4a20488b134c8b3a498b51784839d70f829204000083fa230f85e900000081fae60000000f84e5"
    "00000048837d60000f85790400004d8b5170488b7d08488d742418b811000000ba100000000f054883f8100f854f04"
    "0000488b542418b800286bee4839d00f823c0400004869d200ca9a3b4803542420488b43584885d20f8e2a04000048"
    "81fa80969800498d0c1748c74558010000000f9ec248894d380fb6d24889554048ff435048ffc048894358488b4368"
    "48c745480300000048ffc04889436848894550488d4370488b4b2831d231ed48890424e9f0feffff4885ed741e488b"
    "7d38483978387c140f85d4feffff488b7d10483978100f8dc6feffff4889c5e9befeffff81fae6000000751f41f641"
    "68010f858d03000048837d60000f85890300004d8b5160e90bffffff81fae8000000740881fa190100007576488b4d"
    "204885c90f845c030000418b71704839f10f854f03000081fa19010000750b49837948000f853c030000488b556049"
    "8b49384885d20f853203000085c9751048837d28000f85e4010000e91703000048c74558020000004c89ea780e4863"
    "c94869c940420f004a8d143948895538e9f1feffff81faca0000000f85e70200004d8b61684181fc80000000741244"
    "89e280e6fe81fa890000000f85c802000048837d6000740c48ff435049ffc0e97101000041be11000000488b7d084d"
    "8b5170488d742414ba040000004c89f00f054883f8040f858e020000418b4160394424140f851a0100004d8b51384d"
    "85d20f84ca000000488b7d08488d742418ba100000004c89f00f054883f8100f8556020000488b542418b800286bee"
    "4839d00f82430200004869d200ca9a3b48035424204181fc80000000740f488b45304883f8027533e91f020000b8eb"
    "08bf0148c1e00b4839c2755b48b8ffffffffffffff7f48c745580300000048894538498b417048894568eb6f48ffc8"
    "752048b8ffffffffffffff7f48c745580300000048894538498b417048894568eb51410fbae4087306488b4310eb04"
    "488b431848f7d8eb034c89f84801d04939c77d5ceb0a48b8ffffffffffffff7f48c745580300000048894538498b41"
    "70488945684181fc800000007507b8ffffffffeb04418b414048894570488b435848ff4350e968fdffff488b435848"
    "ff435049ffc048c7c2f5ffffff48ffc0eb2148ff4350488b435849ffc048ffc048c7c292ffffffeb0a48ff435049ff"
    "c048ffc04c8b75004889435831c931f64c8b2331ff498b46204889505031d248c74078ffffffffb8c80000004c29c0"
    "48894d5848894d60488975404889ee48c74578010000004c896d384989442408488b45204989442410488b45184989"
    "44241849897c2420488b43304889df4989442428e85c010000ba010000004889ee4889df4989442430e84701000031"
    "f64c89f74989442438e8ee0000004889c248c1fa084883fa18750e488b7d00be08000000e8d3000000498b54240841"
    "b8c80000004929d0498b54242048015350498b54242048015358488b5330498b4c24284839d17419498b4c24284829"
    "ca48015360498b5424284c8943584889533031d24989542438498954243049895424084889c248c1fa104883fa0775"
    "2f498b5424504885d275254981f8c70000000f8e3efbffffb801000000eb1a48ff435049ffc048ffc031d2e9bafeff"
    "ff48894340b802000000488b34244c8943484829f548c1fd0748896b38eb1248ff4360e9e4f9ffff31c0eb05b80300"
    "00004883c4285b5d415c415d415e415fc34989f94c63c64b8b54c1184b8b74c1104b8b7cc1084b8b04c14f8b54c120"
    "0f054b8944c1384885c0780a4983c0084183f81f7ed231c04983b9b8000000007e09498b81900000008b00c353488b"
    "4f084889f848bbffffffffffffff7f4c8b572848894c24f04c8d5c24f0488d4f7031ff48895c24f8488d5c24f84c39"
    "d77d394839f1742b4883794801747248837940004c8b4138740c4c394424f87e124989d9eb0a4d89d94c394424f07e"
    "034d890148ffc74883e980ebc2488b7424f0488b482085d2740f48b8ffffffffffffff7f4839c6750f4839ce7e1148"
    "ffc148894c24f0eb0731c04839ce7f15488b4424f8488b5424f04839d0480f4fc2eb0231c05bc3"
)
_ASKS, _STOPS, _RINGS = 1, 2, 3  # how the loop ends, if not at rest
_QUEUED, _CURRENT, _WAITS = 1, 2, 3  # what a thread does then
_NAMES = "", "sleep", "epoll", "futex"  # calls in which it waits
_IDLES = {False: 0, True: 1, None: 2}
_NEVER = (1 << 63) - 1
_THREADS = 32
_WORTH = 3  # answers that save as much as the table costs
_IN_VAIN, _LEFT = 8, 100  # rounds with fewer, in a row; and those that Python has then
_GIVEN, _NODE_GIVEN = 7, 6  # words of a thread, and of the node, that the loop only reads
_THREAD, _NODE = struct.Struct("<16q"), struct.Struct("<14q")
_FOUND, _NODE_FOUND = struct.Struct("<9q"), struct.Struct("<8q")


class Rounds(NamedTuple):
    """How far the machine-code loop got.

    Attributes:
        many: The number of completed rounds.
        naps: How many short sleeps may still end before the next timeout.
        rings: Whether the next thing due is an alarm that the loop does not handle.
        rests: Whether all threads are waiting again.
    """

    many: int
    naps: int
    rings: bool
    rests: bool


class Going(NamedTuple):
    """The thread that was running when the loop stopped in the middle of a round.

    Attributes:
        status: The wait status of its stop.
        calls: The calls made in its turn.
        settled: The calls made in the round.
    """

    thread: Thread
    status: int
    calls: int
    settled: int


class Loop:
    """The machine-code loop for idle rounds, and the table that it shares with Python.

    Attributes:
        traps: The number of calls that it answered in its last run.
        going: The thread to continue with, if it stopped in the middle of a round.
    """

    def __init__(self, clock: ProcessClock, answers: SyscallBuffer) -> None:
        self._page, self._answers = clock.address, answers
        self._table = (c_longlong * ((_NODE.size + _THREADS * _THREAD.size) // 8))()
        self._at = byref(self._table)
        self._run = function_at(addressof(executable(CODE)), c_int)
        self.traps = 0
        self.going: Going | None = None

    def run(self, node: ProcessNode, until: int, naps: int) -> Rounds | None:
        """Run idle rounds of a node up to the time `until`; return None if Python has to do it instead."""
        if node.rounds < 0:
            node.rounds += 1
            return None
        threads = [one for one in node.sleepers if not (one.nap and (one.deadline or 0) > until)]
        if not 0 < len(threads) <= _THREADS or not _is_quiet(node):
            return None
        table, place = self._table, _NODE.size
        for thread in threads:
            if not _is_known(thread):
                return None
            process, deadline = thread.process, thread.deadline or 0
            if process.sites:
                own_answers.could_answer(node, thread)
            _THREAD.pack_into(
                table,
                place,
                thread.machine.base,
                process.memory,
                thread.number,
                process.number,
                own_answers.quiet_epoll(process),
                bool(process.sites),
                _IDLES[thread.idles],
                deadline,
                thread.nap,
                0,
                0,
                0,
                0,
                0,
                0,
                0,
            )
            place += _THREAD.size
        alarm = _NEVER
        for one in node.alarms:
            if one.at is not None and one.at < alarm:
                alarm = one.at
        _NODE.pack_into(
            table,
            0,
            self._page,
            alarm,
            node.offset(0),
            node.offset(1),
            until,
            len(threads),
            naps,
            0,
            0,
            0,
            0,
            0,
            0,
            0,
        )
        if len(threads) == 1:
            self._answers.may_write(threads[0].process)
        ended = self._run(self._at)
        self._answers.may_write(None)
        naps, current, status, calls, self.traps, settled, many, _ = _NODE_FOUND.unpack_from(
            table, 8 * _NODE_GIVEN
        )
        if ended == _RINGS and not many:
            return None
        node.rounds = 0 if self.traps >= _WORTH else node.rounds + 1
        if node.rounds == _IN_VAIN:
            node.rounds = -_LEFT
        node.work.waits_no_more()
        self._learn(node, threads)
        if ended in (_ASKS, _STOPS):
            thread = threads[current]
            status = SECCOMP << 16 if ended == _ASKS else status or thread.machine.await_stop()
            self.going = Going(thread, status, calls, settled)
        return Rounds(many, naps, ended == _RINGS, not ended)

    def _learn(self, node: ProcessNode, threads: list[Thread]) -> None:
        """Update each thread from the shared table to the state that the Python loop would have left."""
        found, at = [], _NODE.size + 8 * _GIVEN
        for thread in threads:
            found.append((_FOUND.unpack_from(self._table, at), thread))
            at += _THREAD.size
        if len(found) > 1:
            found.sort(key=lambda one: one[0][3])  # who began to wait first, stands first
        woken = []
        for (deadline, naps, state, _, kind, expired, address, wakes, answered), thread in found:
            if answered:
                _is_over(thread)
                if kind:
                    thread.deadline = deadline if deadline != _NEVER else None
                    thread.nap = bool(naps)
                    _waits(node, thread, _NAMES[kind], address, wakes)
            if state and (state != _WAITS or thread.deadline is None):
                del node.sleepers[thread]
            if state == _QUEUED:
                woken.append((deadline, thread.number, thread))
            elif state == _CURRENT:
                thread.expired, thread.waits = bool(expired), False
                thread.forget()
        for *_, thread in sorted(woken) if woken else ():
            thread.expired = True
            node.ready(thread)


def _is_quiet(node: ProcessNode) -> bool:
    """Return whether a node is waiting only for time to pass, and is not being observed."""
    return not (
        node.queue
        or node.stops
        or node.spinning
        or node.locking
        or node.watches
        or node.debugger is not None
        or node.has_callers()
    )


def _is_known(thread: Thread) -> bool:
    """Return whether a thread waits in a way that the machine-code loop can handle."""
    process = thread.process
    return thread.name in _NAMES and not (
        thread.result is not None
        or thread.signaled
        or thread.mask_at
        or thread.machine.at_calls
        or process.loops
        or process.startup is not None
    )


def _is_over(thread: Thread) -> None:
    """Clear the wait state of a thread whose call the machine-code loop has answered."""
    thread.forget()
    if thread.futex is not None:
        thread.futex.remove(thread)
        thread.futex = None
    thread.machine.is_answered()
    thread.expired = thread.nap = thread.rests = False
    thread.deadline, thread.name = None, ""


def _waits(node: ProcessNode, thread: Thread, name: str, address: int, wakes: int) -> None:
    """Record that a thread now waits in the sleep, epoll or futex call `name`."""
    process = thread.process
    thread.name, thread.waits = name, True
    if name == "epoll":
        assert process.polled is not None
        thread.wait_for((process.polled[1].thing,))
    elif name == "futex":
        thread.futex = node.futexes.setdefault((process.pid, address), [])
        thread.futex.append(thread)
        thread.bits = wakes
