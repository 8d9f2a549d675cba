"""Reseed the generators of a running Go program.

The runtime asks the kernel for random bytes only once, at its start. Runs that continue from one checkpoint
would therefore all get the same numbers. Each thread has a cheap generator for `select`, and since Go 1.22
a ChaCha8 generator for `math/rand` and the order of maps. A further one seeds the threads that start later.

Source: `rand.go` in Go's `runtime` package, and `internal/chacha8rand`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from demi.core.errors import TargetError
from demi.interpose.processes.kernel.process import Process, mapped, mapped_file
from demi.interpose.processes.languages.dwarf import read_go_offsets, reading_debug_information
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.random_stream import Stream

_CHACHA_BYTES = 36 * 8
"""A generator begins with its buffered numbers and its key. Its position and count follow."""
_CHACHA_COUNTS = 28, 32
_STATE_IN_GLOBAL = 40  # `globalRand` begins with a lock and 32 bytes of seed.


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
