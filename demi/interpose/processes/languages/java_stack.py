"""Read the Java stack of a stopped HotSpot thread, with its interpreted, compiled and inlined frames.

A thread that leaves Java code, as for any system call, notes its last Java frame. So this needs no option
and no agent. A virtual thread is seen only while it runs on a carrier.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice

from demi.core.locations import CodePoint
from demi.interpose.processes.kernel.process import Mapping, Process, Thread
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.processes.languages.hotspot import JvmMemory, read_compressed, read_layout
from demi.linux.calls import IS_ARM64

RELEASES = range(17, 26)
UNKNOWN_JVM = (
    "demi cannot read the stacks of this JVM, so its events have no source lines; it knows HotSpot"
    f" {RELEASES[0]} to {RELEASES[-1]} on x86-64"
)
_MAX_FRAMES = 200
_METHOD_SLOT = -24
_BYTECODE_SLOT = -64
_SENDER_SLOT = -8
_WRAPPER_SLOT = -48
"""Offsets from the frame pointer: three of an interpreted frame, and one of a call from C++."""
_HAS_LINES = 1
_LONG_ENTRY = 0xFF
_FREE_SEGMENT = 0xFF
_LINE_TABLE_BYTES = 1 << 14
_SCOPE_BYTES = 15
_BAD_FRAME = OSError, OverflowError, ValueError, RecursionError, struct.error


class JavaRuntime:
    """The JVM of one process."""

    shows_waits = True

    def __init__(self, library: Mapping) -> None:
        self._library = library
        self._walker: _Walker | None = None
        self.limit = UNKNOWN_JVM if IS_ARM64 else ""

    @classmethod
    def find(cls, process: Process, mappings: list[Mapping]) -> JavaRuntime | None:
        libraries = (one for one in mappings if one.path.endswith("/libjvm.so") and not one.offset)
        return next(map(cls, libraries), None)

    def stack(self, thread: Thread) -> list[CodePoint]:
        points: list[CodePoint] = []
        # A JVM is created by a second thread, and its tables may be incomplete before.
        if self.limit or len(thread.process.threads) < 2:
            return points
        try:
            self._walker = self._walker or _Walker(thread.process, self._library)
            # The frames before a bad one are kept.
            points.extend(islice(self._walker.walk(thread.tracee.sp), _MAX_FRAMES))
        except KeyError:
            self.limit = UNKNOWN_JVM
        except _BAD_FRAME:
            pass
        return points


class _Walker:
    """Follows the frames of one JVM. Raises KeyError if that is of an unknown kind."""

    def __init__(self, process: Process, library: Mapping) -> None:
        if (elf := elf_of(process.pid, library)) is None:
            raise KeyError(library.path)
        self._memory = JvmMemory(
            process, read_layout(process, elf.exported, elf.load_bias(library))
        )
        self._release = self._memory.field(0, "Abstract_VM_Version_vm_major_version", "i")
        if self._release not in RELEASES:
            raise KeyError(self._release)
        self._points: dict[tuple[int, int, bytes], CodePoint] = {}

    def walk(self, stack_pointer: int) -> Iterator[CodePoint]:
        """Yield the frames of the thread with this stack pointer, innermost first."""
        memory = self._memory
        field = self._memory.field
        threads = field(0, "ThreadsSMRSupport_java_thread_list")
        pointers = memory.read(
            field(threads, "ThreadsList_threads"), 8 * field(threads, "ThreadsList_length", "I")
        )
        for (thread,) in struct.iter_unpack("Q", pointers):
            depth = field(thread, "JavaThread_stack_base Thread_stack_base") - stack_pointer
            if 0 < depth < field(thread, "JavaThread_stack_size Thread_stack_size"):
                yield from self._walk_from(thread + memory.offsets["JavaThread_anchor"])
                return

    def _walk_from(self, anchor: int) -> Iterator[CodePoint]:
        memory = self._memory
        field = self._memory.field
        get = self._memory.get
        sp, fp, pc = (
            field(anchor, f"JavaFrameAnchor_last_Java_{name}") for name in ("sp", "fp", "pc")
        )
        if not sp:
            return
        pc = pc or get(sp - 8)
        interpreter = field(0, "AbstractInterpreter_code")
        first = field(interpreter, "StubQueue_stub_buffer")
        size = field(interpreter, "StubQueue_buffer_limit", "i")
        entry = field(0, "StubRoutines_call_stub_return_address")
        while pc != entry:
            if 0 <= pc - first < size:
                method = get(fp + _METHOD_SLOT)
                code = field(method, "Method_constMethod") + memory.sizes["ConstMethod"]
                yield self._name(method, get(fp + _BYTECODE_SLOT) - code)
                sp = get(fp + _SENDER_SLOT)
                pc = get(fp + 8)
                fp = get(fp)
                continue
            blob = self._find_blob(pc)
            if not blob or (words := field(blob, "CodeBlob_frame_size", "i")) <= 0:
                return
            if memory.text(field(blob, "CodeBlob_name")).endswith("nmethod"):
                yield from self._expand(blob, pc)
            sp += 8 * words
            pc = get(sp - 8)
            fp = get(sp - 16)
        yield from self._walk_from(
            get(fp + _WRAPPER_SLOT) + memory.offsets["JavaCallWrapper_anchor"]
        )

    def _find_blob(self, pc: int) -> int:
        """Return the piece of generated code that holds an address, or 0."""
        memory = self._memory
        field = self._memory.field
        heaps = field(0, "CodeCache_heaps")
        for index in range(field(heaps, "GrowableArrayBase_len", "i")):
            heap = memory.get(field(heaps, "GrowableArray<int>_data") + 8 * index)
            space = heap + memory.offsets["CodeHeap_memory"]
            low = field(space, "VirtualSpace_low")
            if low <= pc < field(space, "VirtualSpace_high"):
                shift = field(heap, "CodeHeap_log2_segment_size", "i")
                # For each segment, this map has the distance to an earlier one of the same block.
                hops = field(heap + memory.offsets["CodeHeap_segmap"], "VirtualSpace_low")
                segment = pc - low >> shift
                while hop := memory.get(hops + segment, "B"):
                    if hop == _FREE_SEGMENT:
                        return 0
                    segment -= hop
                return low + (segment << shift) + memory.sizes["HeapBlock"]
        return 0

    def _expand(self, blob: int, pc: int) -> Iterator[CodePoint]:
        """Yield the methods that one compiled frame stands for."""
        memory = self._memory
        field = self._memory.field
        first = field(blob, "nmethod_scopes_pcs_offset", "i")
        if "nmethod_immutable_data" in memory.offsets:
            base = field(blob, "nmethod_immutable_data")
            last = field(blob, "nmethod_scopes_data_offset", "i")
            scopes = base + last
            code = blob + field(blob, "CodeBlob_code_offset", "i")
        else:
            base = blob
            last = field(blob, "nmethod_dependencies_offset", "i")
            scopes = field(blob, "CompiledMethod_scopes_data_begin")
            code = field(blob, "CodeBlob_code_begin")
        scope = dict(struct.iter_unpack("ii8x", memory.read(base + first, last - first))).get(
            pc - code
        )
        if not scope:  # It is the wrapper of a native method.
            yield self._name(field(blob, "nmethod_method CompiledMethod_method"), -1)
        while scope:
            stream = iter(memory.read(scopes + scope, _SCOPE_BYTES))
            # The method and the bytecode count from 1.
            scope, method, index = (read_compressed(stream, self._release) for _ in range(3))
            yield self._name(memory.get(self._find_methods(blob) + 8 * (method - 1)), index - 1)

    def _find_methods(self, blob: int) -> int:
        """Return the table of the methods that compiled code refers to, which moved in Java 23 and 25."""
        offsets = self._memory.offsets
        field = self._memory.field
        if "CodeBlob_mutable_data" in offsets:
            return field(blob, "CodeBlob_mutable_data") + field(
                blob, "CodeBlob_relocation_size", "i"
            )
        if "nmethod_immutable_data" in offsets:
            return (
                blob
                + field(blob, "CodeBlob_data_offset", "i")
                + field(blob, "nmethod_metadata_offset", "H")
            )
        return blob + field(blob, "nmethod_metadata_offset", "i")

    def _name(self, method: int, index: int) -> CodePoint:
        memory = self._memory
        field = self._memory.field
        constant = field(method, "Method_constMethod")
        # After a checkpoint is restored or a class is unloaded, another method may have this address.
        key = constant, index, memory.read(constant, memory.sizes["ConstMethod"])
        if key not in self._points:
            pool = field(constant, "ConstMethod_constants")

            def read_entry(number: int) -> str:
                return memory.symbol(memory.get(pool + memory.sizes["ConstantPool"] + 8 * number))

            holder = memory.symbol(field(field(pool, "ConstantPool_pool_holder"), "Klass_name"))
            package, slash, name = holder.rpartition("/")
            source = field(pool, "ConstantPool_source_file_name_index", "H")
            file = read_entry(source) if source else f"{name.partition('$')[0]}.class"
            own_name = read_entry(field(constant, "ConstMethod_name_index", "H"))
            # The class of a lambda has its address behind its name.
            function = f"{name.partition('+0x')[0]}.{own_name}"
            self._points[key] = CodePoint(
                package + slash + file, self._find_line(constant, index), function
            )
        return self._points[key]

    def _find_line(self, constant: int, wanted: int) -> int:
        """Return the line of a bytecode, or 0. The table holds differences, mostly two in one byte."""
        memory = self._memory
        if (
            not memory.field(constant, "ConstMethod_flags._flags ConstMethod_flags", "H")
            & _HAS_LINES
        ):
            return 0
        table = (
            constant
            + memory.sizes["ConstMethod"]
            + memory.field(constant, "ConstMethod_code_size", "H")
        )
        stream = iter(memory.read(table, _LINE_TABLE_BYTES))
        index = line = best_index = best_line = 0
        while byte := next(stream, 0):
            bytecodes = byte >> 3
            lines = byte & 7
            if byte == _LONG_ENTRY:
                zigzags = (read_compressed(stream, self._release) for _ in range(2))
                bytecodes, lines = (one >> 1 ^ -(one & 1) for one in zigzags)
            index = index + bytecodes
            line = line + lines
            if best_index <= index <= wanted:
                best_index = index
                best_line = line
        return best_line
