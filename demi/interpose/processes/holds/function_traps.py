"""See which functions a program enters, and make their entries places for the holds of the fault `stall`.

Unlike source lines, these need no debug information. Both use breakpoints that are removed when they are
hit, so a function costs one stop however often it runs.

A stripped Go program does not tell where the runtime's structures are, so `holds/goroutines.py` cannot park
its goroutines. But nearly every Go function has a path for a stack that is too small, which saves the
arguments, calls `morestack`, and starts the function again. A stalled goroutine is sent down that path, and
a second breakpoint calls `time.Sleep` in place of `morestack`. The runtime parks it like any other sleeper,
and the garbage collector finds a frame that it knows.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from demi.core.errors import TargetError, nearest
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread, mapped
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.processes.languages.function_table import FunctionTable, read_functions
from demi.interpose.processes.languages.go_stack import return_addresses
from demi.interpose.processes.tracer.processor import go_abi, instructions

ANY_FUNCTION = ""
WATCHED_SYNCS = 24
"""The stacks of so many calls of `fsync` are read each time that watching begins."""


@dataclass(slots=True)
class FunctionTraps:
    """The breakpoints in the functions of one process."""

    table: FunctionTable
    load_bias: int
    replaced: dict[int, bytes] = field(default_factory=dict)
    """The code that each breakpoint has replaced, by link-time address."""
    stalls: dict[str, int] = field(default_factory=dict)
    """For each function with a stall, the virtual nanosecond at which that ends."""
    sleeps: dict[int, int] = field(default_factory=dict)
    """For each call of `morestack` that a stalled goroutine is about to reach, how long it must sleep."""

    def for_child(self) -> FunctionTraps:
        """Return the breakpoints that a forked process inherits."""
        return replace(self, replaced=dict(self.replaced), stalls={}, sleeps={})

    def plant(self, process: Process, addresses: Iterable[int]) -> None:
        """Set breakpoints at link-time addresses that have none."""
        for address in addresses:
            if address not in self.replaced:
                self.replaced[address] = process.read(
                    address + self.load_bias, len(instructions.BREAKPOINT)
                )
                process.write(address + self.load_bias, instructions.BREAKPOINT)


def _traps_of(node: ProcessNode, process: Process) -> FunctionTraps | None:
    """Return a process's set of function breakpoints, reading its program's function table on first use.
    Return None if the program is not a readable ELF file.
    """
    if process.function_traps is None:
        program = next((one for one in mapped(process.pid) if one.inode and not one.offset), None)
        elf = elf_of(process.pid, program) if program else None
        if program is None or elf is None:
            return None
        table = read_functions(elf, node.function_pattern)
        process.function_traps = FunctionTraps(table, elf.load_bias(program))
    traps: FunctionTraps = process.function_traps
    return traps


def _running(node: ProcessNode) -> list[tuple[Process, FunctionTraps]]:
    """Return the processes of a node whose programs have functions to stop in."""
    alive = (process for process in node.processes if process.ended is None)
    found = ((process, _traps_of(node, process)) for process in alive)
    return [(process, traps) for process, traps in found if traps and traps.table.functions]


def watch_process(node: ProcessNode, process: Process) -> None:
    """Note from now on which functions a process enters."""
    if traps := _traps_of(node, process):
        traps.plant(process, traps.table.names)
        for name in traps.table.functions:
            node.function_coverage.setdefault(name, False)


def watch_node(node: ProcessNode) -> None:
    """Forget which functions a node has entered lately, and note those that it enters from now on."""
    node.recent_functions.clear()
    node.syncs_to_watch = WATCHED_SYNCS
    for process, traps in _running(node):
        traps.plant(process, traps.table.names)


def note_sync(node: ProcessNode, thread: Thread) -> None:
    """Mark the recently entered functions from which a goroutine is calling `fsync`."""
    traps = thread.process.function_traps
    if traps is None or not node.syncs_to_watch:
        return
    node.syncs_to_watch -= 1
    callers = (address - traps.load_bias for address in return_addresses(thread))
    for name in traps.table.find_go_functions(callers):
        if name in node.recent_functions:
            node.recent_functions[name] = True


def stall_function(holds: NodeHolds, function: str, seconds: float) -> None:
    """Make the first thread or goroutine that enters a function within some seconds wait until they end.

    Raises TargetError if no program of the node has such a function, or can be made to wait.
    """
    node = holds.node
    running = _running(node)
    if not running:
        raise TargetError(
            f"the programs of {node.name} have no function symbols"
            + (f" that match {node.function_pattern!r}" if node.function_pattern else "")
            + ", so none of their threads can be stalled",
            remedy="use a build that is not stripped (Go programs may be), or use the fault pause",
        )
    known = [name for _, traps in running for name in traps.table.functions]
    if function != ANY_FUNCTION and function not in known:
        raise TargetError(
            f"{node.name} has no function {function!r} that can be stalled",
            remedy=nearest(function, known)[:300],
        )
    for process, traps in running:
        table = traps.table
        entries = [one for name, one in table.functions.items() if function in (name, ANY_FUNCTION)]
        if any(one.grow_call for one in entries) and not (table.go_sleep and table.go_epilogue):
            raise TargetError(
                f"the Go program of {node.name} lacks time.Sleep or {go_abi.EPILOGUE_FUNCTION},"
                " which a stall calls",
                remedy="call both somewhere, so that the linker keeps them, or use the fault pause",
            )
        traps.stalls[function] = node.time.now + int(seconds * 1e9)
        traps.plant(process, (one.entry for one in entries))


def is_at_function(thread: Thread) -> bool:
    """Tell whether a thread has stopped at one of these breakpoints."""
    traps = thread.process.function_traps
    return (
        traps is not None and thread.tracee.breakpoint_address - traps.load_bias in traps.replaced
    )


def leave_breakpoint(node: ProcessNode, thread: Thread) -> int | None:
    """Remove the breakpoint that a thread has hit. Return its next stop, or None if it is stalled."""
    process = thread.process
    tracee = thread.tracee
    traps: FunctionTraps = process.function_traps
    tracee.pc = tracee.breakpoint_address
    address = tracee.pc - traps.load_bias
    process.write(tracee.pc, traps.replaced.pop(address))
    if address in traps.sleeps:
        if _call_sleep(thread, traps, traps.sleeps[address]):
            del traps.sleeps[address]
        else:
            traps.plant(process, [address])
        return thread.tracee.go_on(changed=True)
    name = traps.table.names.get(address, "")
    if name:
        node.recent_functions.setdefault(name, False)
        if name in node.function_coverage:
            node.function_coverage[name] = True
    end = max(traps.stalls.pop(name, 0), traps.stalls.pop(ANY_FUNCTION, 0)) if name else 0
    if end <= node.time.now:
        return thread.tracee.go_on(changed=True)
    return _hold(node.holds, thread, name, end)


def _hold(holds: NodeHolds, thread: Thread, name: str, end: int) -> int | None:
    """Hold what is entering a function until `end`. Return the thread's next stop, or None if it waits."""
    traps: FunctionTraps = thread.process.function_traps
    function = traps.table.functions[name]
    taken = holds.stall(name, "goroutine" if function.grow_call else "thread", end)
    if function.grow_call:
        thread.tracee.pc = function.grow_path + traps.load_bias
        traps.sleeps[function.grow_call] = end - holds.node.time.now
        traps.plant(thread.process, [function.grow_call])
        return thread.tracee.go_on(changed=True)
    holds.suspend_at_instruction(taken, thread)
    return None


def _call_sleep(thread: Thread, traps: FunctionTraps, nanoseconds: int) -> bool:
    """Replace the call of `morestack` that a goroutine is about to make by one of `time.Sleep`.

    `Sleep` saves its argument in its caller's frame, so another frame is put between the two.
    Returns False if the stack has to grow first, after which the goroutine comes back.
    """
    sleep = traps.table.go_sleep + traps.load_bias
    epilogue = traps.table.go_epilogue + traps.load_bias
    return go_abi.replace_call(thread.tracee, thread.process, sleep, nanoseconds, epilogue)
