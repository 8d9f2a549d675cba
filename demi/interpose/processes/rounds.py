"""Rounds in which only time passes at a node, in machine code: threads wake, look, and wait again.

Most events of servers that nobody asks are such rounds, and each thread in them makes a few calls whose
answers need nothing but the clock.  So the answers are given by a loop without Python (`rounds.c`), up to the
first call or stop that needs more; the step goes on from there.

The functions in `calls` define what those calls give, and the loop of `supervisor.py` whose turn it is.  They
do all of it where somebody looks on, and with `DEMI_MACHINE_CODE=0`.
"""

from __future__ import annotations

import struct
from ctypes import CFUNCTYPE, addressof, c_int, c_longlong, c_void_p
from typing import NamedTuple

from demi.interpose.processes import own_answers
from demi.interpose.processes.clock import ProcessClock
from demi.interpose.processes.native import SECCOMP, executable
from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Thread

CODE = bytes.fromhex(
    "415749bfffffffffffffff7f41564155415455534889fb4883ec284c8b4308488d93a80000004c8b4b2831f64889d1"
    "4c89c04939f17e1a4883790800750a488b394839f8480f4fc748ffc64883e980ebe148b9ffffffffffffff7f4889d6"
    "31ff4939f97e1a48837e0801750a4c8b164c39d1490f4fca48ffc74883ee80ebe14c39f8750c4839c10f84cd050000"
    "4889c848837b6000740a483943200f8cb9050000488b73304885f674074839c8480f4fc1488b0b488b394839c77e03"
    "488b014c39c00f8d960500004885f6740748ffce4889733031ff488901488b732831c948897b584839ce0f8e320100"
    "004839027f1048c742100100000048c742280100000048ffc14883ea80ebd948837848010f841d01000048ffc24883"
    "e8804839d17fe94885ed0f8427050000488d44241848c74548020000004531c048890424488b4358483d4fc300000f"
    "8fbf040000488b5500bfffffffff4c8b4a20488b134c8b22498b51784839d70f829f04000083fa230f85e600000081"
    "fae60000000f84e200000048837d60000f85860400004d8b5170488b7d08488b3424b811000000ba100000000f0548"
    "83f8100f855d040000488b542418b800286bee4839d00f824a0400004869d200ca9a3b4803542420488b43584885d2"
    "0f8e380400004901d44881fa8096980048c74558010000000f9ec24c8965380fb6d24889554048ff435048ffc04889"
    "4358488b436848c745480300000048ffc04889436848894550488d4370488b4b2831d231ed4989c6e9eafeffff4885"
    "ed741e488b7d38483978387c140f85cefeffff488b7d10483978100f8dc0feffff4889c5e9b8feffff81fae6000000"
    "751f41f64168010f859d03000048837d60000f85990300004d8b5160e90effffff81fae8000000740881fa19010000"
    "7576488b4d204885c90f846c030000418b71704839f10f855f03000081fa19010000750b49837948000f854c030000"
    "488b5560498b49384885d20f854203000085c9751048837d28000f85e2010000e92703000048c74558020000004c89"
    "fa780e4863c94869c940420f004a8d142148895538e9f2feffff81faca0000000f85f70200004d8b69684181fd8000"
    "000074124489ea80e6fe81fa890000000f85d802000048837d6000740c48ff435049ffc0e96f010000488b7d084d8b"
    "5170488d742414ba04000000b8110000000f054883f8040f85a2020000418b7160397424140f851c0100004d8b5138"
    "4d85d20f84cc000000488b7d08488d742418ba10000000b8110000000f054883f8100f8568020000488b542418b800"
    "286bee4839d00f82550200004869d200ca9a3b48035424204181fd80000000740f488b45304883f8027533e9310200"
    "00b8eb08bf0148c1e00b4839c2755b48b8ffffffffffffff7f48c745580300000048894538498b417048894568eb6f"
    "48ffc8752048b8ffffffffffffff7f48c745580300000048894538498b417048894568eb51410fbae5087306488b43"
    "10eb04488b431848f7d8eb034c89e04801d04939c47d5ceb0a48b8ffffffffffffff7f48c745580300000048894538"
    "498b4170488945684181fd800000007507b8ffffffffeb04418b414048894570488b435848ff4350e96bfdffff488b"
    "435848ff435049ffc048c7c2f5ffffff48ffc0eb2148ff4350488b435849ffc048ffc048c7c292ffffffeb0a48ff43"
    "5049ffc048ffc04c8b6d004889435831c931f64c8b234889df498b45204889505031d248c74078ffffffffb8c80000"
    "004c29c0488955584889556031d248894d4048c74578010000004c897d384989442408488b45204989442410488b45"
    "1849894424184989742420488b43304889ee4989442428e832010000ba010000004889ee4889df4989442430e81d01"
    "00004d89e84d8d8d000100004989442438498b5018498b7010498b7808498b004d8b50200f05498940384885c00f89"
    "9f00000031d24983bdb8000000007e09498b85900000008b10498b44240841b8c80000004929c0498b442420480143"
    "50498b44242048014358488b4330498b4c24284839c17419498b4c24284829c848014360498b4424284c8943584889"
    "433031c04989442438498944243049894424084889d048c1f8104883f80775374981f8c70000000f8e31fbffffb801"
    "000000eb2c48ff435049ffc048ffc031d2e9a8feffff4983c0404d39c10f8532ffffffe94fffffff48895340b80200"
    "00004c29f54c89434848c1fd0748896b38eb1248ff4360e9c1f9ffff31c0eb05b8030000004883c4285b5d415c415d"
    "415e415fc353488b4f084889f848bbffffffffffffff7f4c8b572848894c24f04c8d5c24f0488d4f7031ff48895c24"
    "f8488d5c24f84c39d77d394839f1742b4883794801747248837940004c8b4138740c4c394424f87e124989d9eb0a4d"
    "89d94c394424f07e034d890148ffc74883e980ebc2488b7424f0488b482085d2740f48b8ffffffffffffff7f4839c6"
    "750f4839ce7e1148ffc148894c24f0eb0731c04839ce7f15488b4424f8488b5424f04839d0480f4fc2eb0231c05bc3"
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
    """How far the loop came.

    many: rounds that are over.  naps: short sleeps that may still end before the next timeout.  rings: what
    comes next is something else that waits for a time.
    """

    many: int
    naps: int
    rings: bool


class Going(NamedTuple):
    """Who goes on in a round that is not over.

    status: of its stop.  calls: of its turn; settled: of the round.
    """

    thread: Thread
    status: int
    calls: int
    settled: int


class Loop:
    """The loop, and the table that it shares with Python.

    traps: calls that it answered the last time.  going: who goes on, where a round is not over.
    """

    def __init__(self, clock: ProcessClock) -> None:
        self._page = clock.address
        self._table = (c_longlong * ((_NODE.size + _THREADS * _THREAD.size) // 8))()
        self._at = addressof(self._table)
        self._run = CFUNCTYPE(c_int, c_void_p)(addressof(executable(CODE)))
        self.traps = 0
        self.going: Going | None = None

    def run(self, node: ProcessNode, until: int, naps: int) -> Rounds | None:
        """Let time pass at a node that is at rest, while it comes to rest again before `until`.

        None: Python has to do it.
        """
        if node.rounds < 0:
            node.rounds += 1
            return None
        threads = [*node.sleepers]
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
                table, place, thread.machine.base, process.memory, thread.number, process.number,
                own_answers.quiet_epoll(process), bool(process.sites), _IDLES[thread.idles],
                deadline, thread.nap, 0, 0, 0, 0, 0, 0, 0,
            )  # fmt: skip
            place += _THREAD.size
        alarm = min([one.at for one in node.alarms if one.at is not None], default=_NEVER)
        _NODE.pack_into(
            table, 0, self._page, alarm, node.offset(0), node.offset(1), until, len(threads),
            naps, 0, 0, 0, 0, 0, 0, 0,
        )  # fmt: skip
        ended = self._run(self._at)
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
        return Rounds(many, naps, ended == _RINGS)

    def _learn(self, node: ProcessNode, threads: list[Thread]) -> None:
        """Each thread is as the loop in Python would have left it."""
        found = []
        for index, thread in enumerate(threads):
            at = _NODE.size + index * _THREAD.size + 8 * _GIVEN
            found.append((_FOUND.unpack_from(self._table, at), thread))
        found.sort(key=lambda one: one[0][3])  # who began to wait first, stands first
        for (deadline, naps, state, _, kind, _, address, wakes, answered), thread in found:
            if answered:
                _is_over(thread)
                if kind:
                    thread.deadline = deadline if deadline != _NEVER else None
                    thread.nap = bool(naps)
                    _waits(node, thread, _NAMES[kind], address, wakes)
            if state and (state != _WAITS or thread.deadline is None):
                del node.sleepers[thread]
        woken = [one for one in found if one[0][2] == _QUEUED]
        for _, thread in sorted(woken, key=lambda one: (one[0][0], one[1].number)):
            thread.expired = True
            node.ready(thread)
        for (_, _, state, _, _, expired, *_), thread in found:
            if state == _CURRENT:
                thread.expired, thread.waits = bool(expired), False
                thread.forget()


def _is_quiet(node: ProcessNode) -> bool:
    """Does it wait for time alone, and nobody looks on?"""
    return not (
        node.queue or node.stops or node.spinning or node.locking or node.watches
        or node.debugger is not None or node.has_callers()
    )  # fmt: skip


def _is_known(thread: Thread) -> bool:
    """Does a thread wait in a way that the loop knows?"""
    process = thread.process
    return thread.name in _NAMES and not (
        thread.result is not None or thread.signaled or thread.mask_at or thread.machine.at_calls
        or process.loops or process.youth is not None
    )  # fmt: skip


def _is_over(thread: Thread) -> None:
    """The call in which it waited has had its answer."""
    thread.forget()
    if thread.futex is not None:
        thread.futex.remove(thread)
        thread.futex = None
    thread.machine.is_answered()
    thread.expired = thread.nap = False
    thread.deadline, thread.name = None, ""


def _waits(node: ProcessNode, thread: Thread, name: str, address: int, wakes: int) -> None:
    """It is in another call and waits."""
    process = thread.process
    thread.name, thread.waits = name, True
    if name == "epoll":
        assert process.polled is not None
        thread.wait_for((process.polled[1].thing,))
    elif name == "futex":
        thread.futex = node.futexes.setdefault((process.pid, address), [])
        thread.futex.append(thread)
        thread.bits = wakes
