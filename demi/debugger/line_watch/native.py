"""Watch lines in compiled programs.

demi sets the breakpoints and watchpoints, in every process that has code of the lines. One gdb for each
program only finds addresses and formats values.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from demi.core.errors import UsageError
from demi.debugger.breakpoints import Cause, TracedProgram, program_of, watched_parts
from demi.debugger.line_watch.addresses import find_in_stripped_go, find_with_gdb
from demi.debugger.line_watch.evaluator import GdbEvaluator
from demi.debugger.line_watch.languages.problems import NoValue
from demi.debugger.line_watch.languages.syntax import find_language, parse
from demi.debugger.line_watch.question import HitLog, Problem, Value, would_change
from demi.debugger.native import GET_GO_SYMBOLS, GET_SYMBOLS, has_symbols
from demi.debugger.program_visit import StopEvent
from demi.debugger.writes import WATCHED_MAX
from demi.interpose.processes.coverage.languages import SHELL
from demi.interpose.processes.kernel.node import NodeDebugger
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.go_stack import line_table
from demi.interpose.processes.languages.native_stack import Module, list_modules
from demi.interpose.processes.world import ProcessWorld

_IDLE_VISITS = 200
"""After so many visits in a row that find no further object, a process is no longer stopped for that."""
_WHAT_WORKS = (
    "write variables, fields, elements and operators as in the program, or watch the parts"
)


@dataclass
class _Field:
    """A followed field, with its last content and the write that has made it. `mask` selects its bits."""

    address: int
    size: int
    mask: int
    content: int = 0
    last_write: object = None
    written_parts: frozenset[int] = frozenset()

    def read(self, process: Process) -> int:
        return int.from_bytes(process.read(self.address, self.size), "little") & self.mask


@dataclass
class _WatchedProcess:
    """A process, with the wanted line at each address of its breakpoints."""

    program: TracedProgram
    modules: Sequence[Module] = ()
    lines: dict[int, int] = field(default_factory=dict)
    fields: list[_Field] = field(default_factory=list)
    idle_visits: int = 0


class NativeWatch(NodeDebugger):
    """The debugger of some nodes, which writes what their programs do into a log."""

    def __init__(self, world: ProcessWorld, nodes: Sequence[str], log: HitLog) -> None:
        self._world = world
        self._log = log
        self._question = log.question
        self._nodes = {name: world.kernel.hosts[world.index[name]] for name in nodes}
        self._processes: dict[Process, _WatchedProcess] = {}
        self._gdbs: dict[tuple[int, int], GdbEvaluator] = {}
        self._lines: dict[tuple[int, int], dict[int, int]] = {}
        self._stripped: set[str] = set()
        self._language = find_language(self._question.place.file)
        for text in self._question.texts:
            try:
                parse(text, self._language)
            except NoValue as error:
                raise _refuse(text, Value(str(error), error.problem), _WHAT_WORKS) from None

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Return the context in which the run must take place."""
        for node in self._nodes.values():
            node.debug_setup = self
        try:
            yield
        finally:
            for node in self._nodes.values():
                node.debugger = node.debug_setup = None
            for gdb in self._gdbs.values():
                gdb.close()

    def attach(self) -> None:
        """Begin to report visits."""
        for node in self._nodes.values():
            node.debugger = self
            for process in (
                node.processes if self._log.step else ()
            ):  # Others are of an earlier run.
                self.loaded(process)

    def explain_missing_file(self) -> UsageError:
        place = self._question.place
        if self._stripped:
            names = ", ".join(sorted(self._stripped))
            what = f"{place.file} cannot be found, since there are no debug symbols in {names}"
            return UsageError(what, remedy=GET_SYMBOLS)
        return UsageError(
            f"no program on {', '.join(self._nodes)} has code of {place}",
            remedy="check the name of the file, and that its program or library was built with -g",
        )

    # ---- code comes and goes

    def loaded(self, process: Process) -> None:
        program = TracedProgram(self._nodes[process.host.name])
        program.path = program_of(process)
        program.on_program_loaded(process)
        self._processes[process] = _WatchedProcess(program)
        self.mapped_code(process, range(0))

    def mapped_code(self, process: Process, addresses: range) -> None:
        watched = self._processes.get(process)
        if watched is None:
            return
        watched.program.forget(addresses)
        watched.modules = list_modules(process)
        watched.lines = {
            address + module.load_bias: line
            for module in watched.modules
            for address, line in self._find_lines(process, module, watched.modules[0]).items()
        }
        watched.program.points = {*watched.lines}
        watched.program.insert_breakpoints()

    def born(self, thread: Thread, lent: bool) -> None:
        process = thread.process
        if process in self._processes:
            self._processes[process].program.on_thread_created(thread)
        elif process.parent is not None and (parent := self._processes.get(process.parent)):
            fields = [replace(one) for one in parent.fields]
            program = parent.program.for_child(thread)
            self._processes[process] = replace(parent, program=program, fields=fields)

    def ends(self, process: Process, status: int) -> None:
        self._processes.pop(process, None)

    def _find_lines(self, process: Process, module: Module, program: Module) -> dict[int, int]:
        """Return the wanted lines of a file by link-time address, and read each file only once."""
        is_go = self._question.place.file.endswith(".go")
        if is_go and not line_table(module.elf):
            return {}
        key = module.elf.checksum
        if key not in self._lines:
            self._lines[key] = self._read_lines(process, module, is_program=module is program)
            self._log.code_lines.update(self._lines[key].values())
        return self._lines[key]

    def _read_lines(self, process: Process, module: Module, is_program: bool) -> dict[int, int]:
        place = self._question.place
        name = os.path.basename(module.path)
        if has_symbols(module.readable_path):
            gdb = self._gdb_of(process, module)
            lines = find_with_gdb(gdb, module.elf, place)
            if is_program and len(lines) == 1:  # Elsewhere the scopes may differ.
                ((address, line),) = lines.items()
                answer = gdb.call("check", address, line, self._question.texts)
                self._reject_invalid(gdb, [Value(*result) for result in answer])
            if not (is_program and self._question.has_expressions):
                self._gdbs.pop(module.elf.checksum).close()
            return lines
        if not place.file.endswith(".go"):
            if is_program and not SHELL.fullmatch(name):
                self._stripped.add(name)
            return {}
        lines = find_in_stripped_go(module.elf, place)
        if lines and self._question.has_expressions:
            raise UsageError(
                f"{name} has no debug symbols, so it shows which lines run, but no values",
                remedy=f"leave out the expressions, or {GET_GO_SYMBOLS}",
            )
        if lines:
            remark = f"{name} has no debug symbols, so a few lines and counts may be wrong"
            self._log.remarks[remark] = None
        return lines

    def _gdb_of(self, process: Process, module: Module) -> GdbEvaluator:
        key = module.elf.checksum
        if key not in self._gdbs:
            path = self._world.found_outside(module.path, process.host.name)
            self._gdbs[key] = GdbEvaluator(self._world, path, self._language)
        return self._gdbs[key]

    # ---- stops

    def trapped(self, thread: Thread) -> int:
        watched = self._processes.get(thread.process)
        if watched is None:
            return thread.tracee.go_on()
        cause, address = watched.program.cause(thread)
        if cause is Cause.WATCHED:
            self._report_write(thread, watched, address)
        if cause is not Cause.BREAKPOINT:
            return thread.tracee.go_on()
        if address in watched.lines:
            self._visit(thread, watched, watched.lines[address])
        return watched.program.pass_over(thread)

    def returned(self, process: Process) -> None:
        """Do nothing, since a child of `vfork` has kept the breakpoints."""

    def signalled(self, thread: Thread, number: int) -> None:
        """Let every signal have its effect."""

    def reaches_point(self, thread: Thread, remark: str) -> None:
        """Let the fault point strike."""

    def _look_at(self, stop: StopEvent, watched: _WatchedProcess) -> GdbEvaluator:
        gdb = self._gdb_of(stop.thread.process, watched.modules[0])
        gdb.look_at(watched.program, stop, [module.addresses for module in watched.modules])
        return gdb

    def _visit(self, thread: Thread, watched: _WatchedProcess, line: int) -> None:
        question = self._question
        self._log.count_stop()
        if not question.has_expressions:
            self._log.add(thread, line, ())
            return
        gdb = self._look_at(StopEvent(thread), watched)
        answer = gdb.call("evaluate", line, question.condition, question.expressions)
        results = [Value(*result) for result in answer]
        if question.place.is_one_line and self._log.stops == 1:  # In a range, scopes differ.
            self._reject_invalid(gdb, results)
        values = self._log.accept(results)
        if values is None:
            return
        if not question.follows_writes:
            self._log.add(thread, line, values)
        elif not results[-1].problem and self._follow(thread.process, watched, gdb):
            self._log.add(thread, line, values, instance=len(watched.fields))

    def _reject_invalid(self, gdb: GdbEvaluator, results: Sequence[Value]) -> None:
        """Raise UsageError for an expression that can have no value at the line."""
        for text, value in zip(self._question.texts, results, strict=False):
            if value.problem in (Problem.INVALID, Problem.CHANGES):
                names = ", ".join(dict.fromkeys(gdb.call("list_variables"))) or "none"
                remedy = f"its local variables are {names}"
                raise _refuse(text, value, remedy, str(self._question.place))

    def _follow(self, process: Process, watched: _WatchedProcess, gdb: GdbEvaluator) -> bool:
        """Watch the field that the last stop sees, and return whether it is a new one."""
        (text,) = self._question.expressions
        address, size, mask, kind = gdb.call("locate", text)
        if kind == "local":
            raise UsageError(
                f"{text!r} is a local variable or a computed value, so it cannot be followed",
                remedy="name a field or a global variable; or leave out --writes, and name a range",
            )
        if size > WATCHED_MAX:
            raise UsageError(
                f"{text!r} has {size} bytes, and at most {WATCHED_MAX} can be followed",
                remedy="name one of its fields",
            )
        if kind == "pointer":
            remark = f"{text} is a pointer or a map, and changes behind it are not shown"
            self._log.remarks[remark] = None
        is_new = all(one.address != address for one in watched.fields)
        if is_new and watched.program.watch(watched_parts(address, size, False)):
            followed = _Field(address, size, mask)
            followed.content = followed.read(process)
            watched.fields.append(followed)
            watched.idle_visits = 0
            return True
        watched.idle_visits += 1
        if is_new:
            self._log.note_unfollowed(len(watched.fields))
        elif watched.idle_visits == _IDLE_VISITS:
            remark = f"after {_IDLE_VISITS} visits without another object, none was looked for"
            self._log.remarks[remark] = None
        if is_new or watched.idle_visits == _IDLE_VISITS:
            for point in watched.lines:
                watched.program.remove(point)
        return False

    def _report_write(self, thread: Thread, watched: _WatchedProcess, part: int) -> None:
        log = self._log
        instance, followed = next(
            (instance, one)
            for instance, one in enumerate(watched.fields, 1)
            if one.address <= part < one.address + one.size
        )
        before = followed.content
        followed.content = followed.read(thread.process)
        if log.step < self._question.first_step:
            return
        log.count_stop()
        if followed.content == before:
            return
        gdb = self._look_at(StopEvent(thread, has_written=True), watched)
        value, stack = gdb.call("describe_write", followed.address)
        # A statement writes a slice or a string word by word, and the values in between are nonsense.
        if (
            followed.last_write == (len(log.hits), log.step, stack)
            and part not in followed.written_parts
        ):
            log.hits.pop()
        else:
            followed.written_parts = frozenset()
        log.add_change(thread, Value(*value), stack, instance)
        followed.last_write = len(log.hits), log.step, stack
        followed.written_parts |= {part}


def _refuse(text: str, value: Value, remedy: str, where: str = "") -> UsageError:
    if value.problem == Problem.CHANGES:
        return would_change(text, value.text)
    return UsageError(f"{text!r} is refused: {value.text}", where=where, remedy=remedy)
