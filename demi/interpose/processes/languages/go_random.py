"""Reseed the generators of a running Go program.

The runtime asks the kernel for random bytes only once, at its start. Runs that continue from one checkpoint
would therefore all get the same numbers. Each thread has a cheap generator for `select`, and since Go 1.22
a ChaCha8 generator for `math/rand` and the order of maps. A further one seeds the threads that start later.

Source: `rand.go` in Go's `runtime` package, and `internal/chacha8rand`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from demi.core.errors import TargetError
from demi.interpose.processes.kernel.process import Process, mapped, mapped_file
from demi.interpose.processes.languages.dwarf import read_go_offsets, reading_debug_information
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.processes.tracer.processor import go_abi
from demi.interpose.random_stream import Stream

_CHACHA_BYTES = 36 * 8
"""A generator begins with its buffered numbers and its key. Its position and count follow."""
_CHACHA_COUNTS = 28, 32
_STATE_IN_GLOBAL = 40  # `globalRand` begins with a lock and 32 bytes of seed.
_CHACHA_END = re.compile(rb"[\0-\x20]\0\0\0[\x1c\x20]\0\0\0[\0\x04\x08\x0c]\0\0\0")
"""The position, the count and the counter of blocks, by which a generator is recognized in memory."""
_MOST_ZEROS = 16  # Random bytes of that length have one on average.
_M_IN_G = 48
_M_BYTES = 2048  # The fields of an `m` up to its generators take less.
_CHEAP_IN_CHACHA = 304  # The cheap generator of a thread follows its other one.
_RELEASES_WITH_FASTRAND = range(19, 22)
_FASTRAND_IN_M = 288  # No content tells that generator, but those releases no longer change.
_SMALL_VARIABLES_BYTES = 1 << 20  # The linker sorts variables by their size.


class _Layout(NamedTuple):
    """The link-time addresses of the runtime's variables, and the offsets of fields such as `m.alllink`."""

    variables: Mapping[str, int]
    offsets: Mapping[str, int]


class GoGenerators:
    """The generators of one process."""

    def __init__(
        self, process: Process, bias: int, variables: Mapping[str, int], offsets: Mapping[str, int]
    ) -> None:
        self._process = process
        self._bias = bias
        self._variables = variables
        self._offsets = offsets

    def _threads(self) -> Iterator[int]:
        """Yield the address of each thread's `m`."""
        link = self._variables["runtime.allm"] + self._bias
        while thread := int.from_bytes(self._process.read(link, 8), "little"):
            yield thread
            link = thread + self._offsets["m.alllink"]

    def reseed_select(self, stream: Stream) -> None:
        """Change the numbers by which `select` chooses among its ready cases."""
        if field := self._offsets.get("m.cheaprand") or self._offsets.get("m.fastrand"):
            for thread in self._threads():
                self._process.put(thread + field, stream.getrandbits(32))

    def reseed_library(self, stream: Stream) -> None:
        """Change the numbers of `math/rand` and the order of maps."""
        if "m.chacha8" not in self._offsets:
            self.reseed_select(stream)  # Before Go 1.22, one generator serves all purposes.
            return
        states = [thread + self._offsets["m.chacha8"] for thread in self._threads()]
        if "runtime.globalRand" in self._variables:
            states.append(self._variables["runtime.globalRand"] + self._bias + _STATE_IN_GLOBAL)
        for state in states:
            # A release with another layout must not have its memory overwritten.
            if self._process.word(state + _CHACHA_BYTES + 4) in _CHACHA_COUNTS:
                self._process.write(state, stream.randbytes(_CHACHA_BYTES))


_layouts: dict[tuple[int, int], _Layout] = {}


def find_generators(process: Process) -> GoGenerators | None:
    """Return the generators of a process, or None unless it runs Go with debug information."""
    if process.monitor is None:  # Every Go program has that thread.
        return None
    first = next(mapping for mapping in mapped(process.pid) if mapping.inode and not mapping.offset)
    elf = elf_of(process.pid, first)
    if elf is None:
        return None
    if elf.checksum not in _layouts:
        path = mapped_file(process.pid, first)
        offsets = {}
        # A server runs just as well with the numbers that it has.
        with suppress(TargetError), reading_debug_information(path):
            offsets = read_go_offsets(path)
        _layouts[elf.checksum] = _Layout(elf.variables("runtime.") if offsets else {}, offsets)
    layout = _layouts[elf.checksum]
    if "runtime.allm" not in layout.variables or "m.alllink" not in layout.offsets:
        return None
    return GoGenerators(process, elf.load_bias(first), *layout)


def reseed_stripped(process: Process, stream: Stream) -> None:
    """Reseed a program of Go 1.19 or later without debug information."""
    if process.monitor is None:
        return
    first = next(mapping for mapping in mapped(process.pid) if mapping.inode and not mapping.offset)
    elf = elf_of(process.pid, first)
    if elf is not None and elf.read_go_release() in _RELEASES_WITH_FASTRAND:
        for thread in _list_runtime_threads(process):
            process.put(thread + _FASTRAND_IN_M, stream.getrandbits(32))
        return
    for thread in _list_runtime_threads(process):
        for state in _search_generators(process, thread, _M_BYTES)[:1]:
            process.write(state, stream.randbytes(_CHACHA_BYTES))
            process.put(state + _CHEAP_IN_CHACHA, stream.getrandbits(32))
    if elf is not None and (variables := elf.section_address(".noptrbss")):
        start = variables + elf.load_bias(first)
        size = min(elf.section_size(".noptrbss"), _SMALL_VARIABLES_BYTES)
        for state in _search_generators(process, start, size)[:1]:  # It seeds later threads.
            process.write(state, stream.randbytes(_CHACHA_BYTES))


def _list_runtime_threads(process: Process) -> list[int]:
    """Return the `m` of each thread, by way of the goroutine in its register."""

    def follow(address: int) -> int:
        return int.from_bytes(process.read(address, 8), "little")

    found = []
    for thread in process.threads.values():
        with suppress(OSError, OverflowError):  # A thread of C has something else in that register.
            own = 0 if thread.gone else follow(go_abi.goroutine(thread.tracee) + _M_IN_G)
            if (
                own and follow(follow(own) + _M_IN_G) == own
            ):  # An `m` begins with its first goroutine.
                found.append(own)
    return found


def _search_generators(process: Process, start: int, size: int) -> list[int]:
    """Return the ChaCha8 generators in some memory. Unlike other data, their numbers have few zeros."""
    data = b""
    with suppress(OSError):
        data = process.read(start, size)
    places = (found.start() - _CHACHA_BYTES for found in _CHACHA_END.finditer(data))
    return [
        start + at
        for at in places
        if at >= 0 and not (start + at) % 8 and data.count(0, at, at + _CHACHA_BYTES) < _MOST_ZEROS
    ]
