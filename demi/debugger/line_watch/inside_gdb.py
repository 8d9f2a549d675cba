"""Find addresses and format values for `evaluator.py`. This file runs in gdb's own Python.

Each request is a line of JSON with the name of a function and its arguments. The program never runs under
gdb: demi shows it one stopped thread after the other.
"""

from __future__ import annotations

import json
import os
import re
import socket
from contextlib import suppress
from typing import Any

from demi.debugger.line_watch.languages.c import CEvaluation
from demi.debugger.line_watch.languages.evaluation import Evaluation, Scope, Undecided
from demi.debugger.line_watch.languages.formatting import format_value, install_printers
from demi.debugger.line_watch.languages.go import GoEvaluation
from demi.debugger.line_watch.languages.problems import Invalid, NoValue, SideEffect
from demi.debugger.line_watch.languages.rust import RustEvaluation
from demi.debugger.line_watch.languages.syntax import Node, parse

CALLERS = 4
_LOCATION = re.compile(r"(0x[0-9a-f]+) +(?:in .* )?at (.+):(\d+)$", re.MULTILINE)
_INVALID = re.compile(r"No symbol|no member|no component|syntax error|not a structure", re.I)
_CHANGES = re.compile(r"Writing to \w+ is not allowed|may-call-functions|not an lvalue")
_EVALUATIONS: dict[str, type[Evaluation]] = {"go": GoEvaluation, "rust": RustEvaluation}


def serve(gdb: Any) -> None:
    """Answer requests until demi closes the connection."""
    evaluator = Evaluator(gdb, os.environ["DEMI_GDB_LANGUAGE"])
    with socket.socket(fileno=int(os.environ["DEMI_GDB_SOCKET"])).makefile("rw") as link:
        for request in link:
            name, *arguments = json.loads(request)
            print(json.dumps(getattr(evaluator, name)(*arguments)), file=link, flush=True)


class Evaluator:
    """Its public methods are the requests. `gdb` is the module of that name."""

    def __init__(self, gdb: Any, language: str) -> None:
        self._gdb = gdb
        self._language = language
        self._scope = Scope(None, "", 0)
        self._trees: dict[tuple[str, int], Node] = {}
        self._moved: dict[tuple[int, int], bool] = {}
        self._followed: dict[int, tuple[Any, str]] = {}
        """For each located address, a pointer to its value, or else to the owner of a named bit field."""
        install_printers(gdb, language)

    def execute(self, commands: list[str]) -> None:
        for command in commands:
            self._gdb.execute(command, to_string=True)

    # ---- before gdb is connected, so with link-time addresses

    def find_addresses(self, file: str, lines: list[int]) -> list[tuple[int, str, int]]:
        """Return the address, path and line of each place where gdb would break for these lines."""
        found = []
        for line in lines:
            with suppress(self._gdb.error):
                self.execute([f"break '{file}':{line}"])
                listed = self._gdb.execute("info breakpoints", to_string=True)
                self.execute(["delete"])
                for address, path, actual in _LOCATION.findall(listed):
                    if int(actual) == line:  # gdb moves a breakpoint to the next line with code.
                        found.append((int(address, 16), os.path.normpath(path), line))
        return found

    def list_lines(self, file: str) -> list[int]:
        """Return the lines of a file that have code; none if the program has no such file."""
        tables = (place.symtab.linetable() for place in self._decode(f"'{file}':1"))
        return sorted({line for table in tables for line in table.source_lines()})

    def find_function(self, file: str, name: str) -> list[tuple[int, int]]:
        """Return the first and last line of each function with a name, without what is inlined in it."""
        ranges = []
        for place in self._decode(f"'{file}':{name}") or self._search_function(file, name):
            own = self._function_at(place.pc)
            lines = [
                entry.line
                for entry in place.symtab.linetable()
                if own and entry.line and own.start <= entry.pc < own.end
                if (inner := self._function_at(entry.pc))
                and inner.function.name == own.function.name
            ]
            ranges += [(min(lines), max(lines))] if lines else []
        return ranges

    def _search_function(self, file: str, name: str) -> list[Any]:
        """Find a function by the end of its name. In Rust, gdb wants its whole path."""
        listed = self._gdb.execute(f"info functions -q -n ::{name}\\b", to_string=True)
        parts = (part.partition(":\n") for part in listed.split("File ")[1:])
        return [
            place
            for path, _, functions in parts
            if f"/{path}".endswith(f"/{file}")
            for line in re.findall(rf"^(\d+):.*::{re.escape(name)}[(<]", functions, re.MULTILINE)
            for place in self._decode(f"'{file}':{line}")
        ]

    def _decode(self, place: str) -> list[Any]:
        try:
            return [one for one in self._gdb.decode_line(place)[1] or () if one.symtab]
        except self._gdb.error:
            return []

    def _function_at(self, address: int) -> Any:
        block = self._gdb.block_for_pc(address)
        while block is not None and block.function is None:
            block = block.superblock
        return block

    def check(self, address: int, line: int, texts: list[str]) -> list[tuple[str, str]]:
        """Return why each expression can have no value at an address, as far as the symbols show that."""
        block = self._gdb.block_for_pc(address)
        function = self._function_at(address)
        # Only a frame tells whether the line belongs to an inlined function or to its caller.
        if function is None or not function.superblock.is_static:
            return []
        if self._has_moved_to_caller(address, line):
            return []
        self._scope = Scope(block, _find_path(self._gdb.find_pc_line(address)), line)
        self.execute([f"list *{address}"])  # This selects the macros.
        results = []
        for text in texts:
            try:
                self._evaluation.evaluate_alone(self._parse(text))
            except (Invalid, SideEffect) as error:
                results.append((str(error), error.problem))
                continue
            except (NoValue, Undecided, self._gdb.error):
                pass
            results.append(("", ""))
        return results

    # ---- at a stop

    def evaluate(self, line: int, condition: str, texts: list[str]) -> list[tuple[str, ...]]:
        """Return the condition, if any, and if it holds the expressions, each as a `Value`."""
        self._select_frame(line)
        results = []
        if condition:
            results.append(self._describe(condition, is_condition=True))
            if results[0] != ("true", ""):
                return results
        return results + [self._describe(text) for text in texts]

    def list_variables(self) -> list[str]:
        """Return the names of the local variables at the last stop or check."""
        names = []
        block = self._scope.block
        while block is not None:
            names += [one.name for one in block if one.is_variable or one.is_argument]
            block = None if block.function else block.superblock
        return [name.lstrip("&") for name in names if not name.startswith(("~", "."))]

    def locate(self, text: str) -> tuple[int, int, int, str]:
        """Return the address, size and bit mask of an expression at the last stop, and what it is."""
        gdb = self._gdb
        tree = self._parse(text)
        field = self._evaluation.find_bit_field(tree)
        value = field.owner if field else self._evaluation.evaluate_alone(tree)
        if not isinstance(value, gdb.Value) or value.address is None:
            return 0, 0, 0, "local"
        address = int(value.address)
        frame = gdb.newest_frame()
        while frame.type() == gdb.INLINE_FRAME:
            frame = frame.older()
        with suppress(gdb.error):
            low, high = (int(one.read_register("sp")) for one in (frame, frame.older() or frame))
            if low - 128 <= address < high:  # A leaf function may use the red zone below its stack.
                return 0, 0, 0, "local"
        if field:
            address += field.position // 8
            mask = (1 << field.bits) - 1 << field.position % 8
            self._followed[address] = value.address, field.name
            return address, (mask.bit_length() + 7) // 8, mask, ""
        self._followed[address] = value.address, ""
        is_pointer = value.type.strip_typedefs().code == gdb.TYPE_CODE_PTR
        return address, value.type.sizeof, -1, "pointer" if is_pointer else ""

    def describe_write(self, address: int) -> tuple[tuple[str, ...], list[str]]:
        """Return the new value at a located address, and the callers that have written it."""
        gdb = self._gdb
        stack: list[str] = []
        self._forget_last_stop()
        with suppress(gdb.error):
            frame = gdb.newest_frame()
            while frame is not None and len(stack) < CALLERS:
                name, place = re.sub(r"^[^(\[<]*/", "", frame.name() or "??"), frame.find_sal()
                file = place.symtab and os.path.basename(place.symtab.filename)
                stack.append(f"{name} ({file}:{place.line})" if file else name)
                frame = frame.older()
        pointer, bit_field = self._followed[address]
        try:
            value = pointer.dereference()[bit_field] if bit_field else pointer.dereference()
            if str(value.type).startswith("[]"):
                # `append` writes the new elements only afterwards.
                return (f"{value.type} of length {value['len']}", "", "?"), stack
            text, digest = format_value(gdb, value)
            return (text, "", digest), stack
        except gdb.error as error:
            return (str(error), "failed"), stack

    def _forget_last_stop(self) -> None:
        self.execute(["maintenance flush register-cache", "maintenance flush dcache"])

    def _select_frame(self, line: int) -> None:
        """Select the frame that is at a line, whose first instruction may belong to an inlined callee."""
        self._forget_last_stop()
        frame = newest = self._gdb.newest_frame()
        while frame.find_sal().line != line and frame.type() == self._gdb.INLINE_FRAME:
            frame = frame.older()
        frame = frame if frame.find_sal().line == line else newest
        frame.select()
        block = self._find_ended_block(frame.pc(), line)
        block = frame.block() if block is None else block
        self._scope = Scope(block, _find_path(frame.find_sal()), line, frame)

    def _find_ended_block(self, address: int, line: int) -> Any:
        """Return the block of an inlined function that has the line but ends at its address, or None.

        GCC may begin a line at an instruction that it has moved there from the caller. The caller's block
        would give the line's names another meaning.
        """
        key = address, line
        if key not in self._moved:
            self._moved[key] = self._has_moved_to_caller(address, line)
        return self._gdb.block_for_pc(address - 1) if self._moved[key] else None

    def _has_moved_to_caller(self, address: int, line: int) -> bool:
        before = self._function_at(address - 1)
        source = self._gdb.find_pc_line(address).symtab
        if before is None or source is None or before.superblock.is_static:
            return False
        # Of the lines that begin at one address, the last has the instruction.
        lines = {entry.pc: entry.line for entry in source.linetable()}
        blocks = (self._function_at(start) for start, own in lines.items() if own == line)
        owners = {block.function.name for block in blocks if block is not None}
        block = self._gdb.block_for_pc(address)
        while block is not None:
            if block.function is not None and block.function.name in owners:
                return False
            block = block.superblock
        return before.function.name in owners

    @property
    def _evaluation(self) -> Evaluation:
        return _EVALUATIONS.get(self._language, CEvaluation)(self._gdb, self._scope)

    def _parse(self, text: str) -> Node:
        key = text, self._scope.line
        if key not in self._trees:
            if self._language == "c":  # A program that was built with -g3 has its macros.
                with suppress(self._gdb.error):
                    answer = self._gdb.execute(f"macro expand {text}", to_string=True)
                    text = answer.partition("expands to:")[2].strip() or text
            self._trees[key] = parse(text, self._language)
        return self._trees[key]

    def _describe(self, text: str, *, is_condition: bool = False) -> tuple[str, ...]:
        try:
            tree = self._parse(text)
            if is_condition:
                return "true" if self._evaluation.is_true(tree) else "", ""
            shown, digest = format_value(self._gdb, self._evaluation.evaluate_alone(tree))
        except NoValue as error:
            return str(error), error.problem
        except (self._gdb.error, ArithmeticError, TypeError, ValueError) as error:
            reason = str(error).rstrip(".")
            if "optimized out" in reason:
                return "optimized out", "optimized"
            if _CHANGES.search(reason):
                return "it assigns or calls a function", "changes"
            return reason, "invalid" if _INVALID.search(reason) else "failed"
        return ("optimized out", "optimized") if shown == "<optimized out>" else (shown, "", digest)


def _find_path(place: Any) -> str:
    return place.symtab.fullname() if place.symtab else ""


if __name__ == "__main__":
    serve(__import__("gdb"))
