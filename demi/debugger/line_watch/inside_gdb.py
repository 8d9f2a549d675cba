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

CALLERS = 4
_LOCATION = re.compile(r"(0x[0-9a-f]+) +(?:in .* )?at (.+):(\d+)$", re.MULTILINE)
_UNKNOWN_NAME = re.compile(r'No symbol "(\w+)" in current context')
_INVALID = re.compile(r"No symbol|no member|no component|syntax error|not a structure", re.I)
_CHANGES = re.compile(r"Writing to \w+ is not allowed|may-call-functions|not an lvalue")
_TEXT_ADDRESS = re.compile(r'0x[0-9a-f]+ (?:<[^>]*> )?(?=")')


def serve(gdb: Any) -> None:
    """Answer requests until demi closes the connection."""
    evaluator = Evaluator(gdb)
    with socket.socket(fileno=int(os.environ["DEMI_GDB_SOCKET"])).makefile("rw") as link:
        for request in link:
            name, *arguments = json.loads(request)
            print(json.dumps(getattr(evaluator, name)(*arguments)), file=link, flush=True)


class Evaluator:
    """Its public methods are the requests. `gdb` is the module of that name."""

    def __init__(self, gdb: Any) -> None:
        self._gdb = gdb
        self._types: dict[int, Any] = {}

        class GoLength(gdb.Function):  # type: ignore[misc]
            def invoke(self, value: Any) -> Any:
                return _count_go_elements(gdb, value)

        GoLength("demi_len")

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

    # ---- at a stop

    def evaluate(self, line: int, condition: str, texts: list[str]) -> list[tuple[str, str]]:
        """Return the condition, if any, and if it holds the expressions, each with its `Problem`."""
        self._select_frame(line)
        results = []
        if condition:
            results.append(self._describe(condition, lambda value: "true" if value else ""))
            if results[0] != ("true", ""):
                return results
        return results + [self._describe(text, _format) for text in texts]

    def list_variables(self) -> list[str]:
        """Return the names of the local variables at the last stop."""
        names = []
        with suppress(RuntimeError):
            block = self._gdb.selected_frame().block()
            while block is not None:
                names += [one.name for one in block if one.is_variable or one.is_argument]
                block = None if block.function else block.superblock
        return [name.lstrip("&") for name in names if not name.startswith(("~", "."))]

    def locate(self, text: str) -> tuple[int, int, str]:
        """Return the address and size of an expression at the last stop, and what kind of thing it is."""
        gdb = self._gdb
        value = self._parse(text)
        if value.address is None:
            return 0, 0, "local"
        address = int(value.address)
        frame = gdb.newest_frame()
        while frame.type() == gdb.INLINE_FRAME:
            frame = frame.older()
        with suppress(gdb.error):
            low, high = (int(one.read_register("sp")) for one in (frame, frame.older() or frame))
            if low - 128 <= address < high:  # A leaf function may use the red zone below its stack.
                return 0, 0, "local"
        self._types[address] = value.type
        is_pointer = value.type.strip_typedefs().code == gdb.TYPE_CODE_PTR
        return address, value.type.sizeof, "pointer" if is_pointer else ""

    def describe_write(self, address: int) -> tuple[tuple[str, str], list[str]]:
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
        pointer = gdb.Value(address).cast(self._types[address].pointer())
        try:
            value = pointer.dereference()
            if str(value.type).startswith(
                "[]"
            ):  # `append` writes the new elements only afterwards.
                return (f"{value.type} of length {value['len']}", ""), stack
            return (_format(value), ""), stack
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
        (frame if frame.find_sal().line == line else newest).select()

    def _describe(self, text: str, show: Any) -> tuple[str, str]:
        try:
            shown = show(self._parse(text))
        except self._gdb.error as error:
            reason = str(error).rstrip(".")
            if "optimized out" in reason:
                return "optimized out", "optimized"
            if _CHANGES.search(reason):
                return "it assigns or calls a function", "changes"
            return reason, "invalid" if _INVALID.search(reason) else "failed"
        return ("optimized out", "optimized") if shown == "<optimized out>" else (shown, "")

    def _parse(self, text: str) -> Any:
        """Evaluate an expression. In Go, accept `len` and the names that the source uses."""
        gdb = self._gdb
        function = gdb.selected_frame().function()
        if function is None or not function.symtab.filename.endswith(".go"):
            return gdb.parse_and_eval(text)
        text = re.sub(r"(?<![\w.$])len\(", "$demi_len(", text)
        while True:
            try:
                return gdb.parse_and_eval(text)
            except gdb.error as error:
                unknown = _UNKNOWN_NAME.match(str(error))
                if unknown is None or not (other := self._find_go_name(unknown[1], function.name)):
                    raise
                text, count = re.subn(rf"(?<![\w.&']){unknown[1]}\b", other, text)
                if not count:
                    raise

    def _find_go_name(self, name: str, function: str) -> str:
        """Return gdb's spelling of a variable that has moved to the heap, or that the package has."""
        if self._gdb.lookup_symbol(f"&{name}")[0] is not None:
            return f"(*'&{name}')"
        package = re.match(r"(?:[^(\[]*/)?[^.]*", function)
        qualified = f"{package[0] if package else ''}.{name}"
        return f"'{qualified}'" if self._gdb.lookup_global_symbol(qualified) else ""


def _format(value: Any) -> str:
    value.fetch_lazy()  # Otherwise an error would become part of the text.
    if str(value.type).startswith(("map[", "chan ")) and not int(value):
        return "nil"  # Go's script would read through it.
    return " ".join(_TEXT_ADDRESS.sub("", value.format_string()).splitlines())


def _count_go_elements(gdb: Any, value: Any) -> Any:
    """Return the length of a string, slice, map or channel."""
    if value.type.strip_typedefs().code == gdb.TYPE_CODE_PTR and not int(value):
        return 0
    names = [field.name for field in _pointed_to(gdb, value.type).fields()]
    for name in ("len", "used", "count", "qcount"):  # Maps have changed in Go 1.24.
        if name in names:
            return value[name]
    raise gdb.GdbError(f"{value.type} has no length")


def _pointed_to(gdb: Any, kind: Any) -> Any:
    kind = kind.strip_typedefs()
    return kind.target().strip_typedefs() if kind.code == gdb.TYPE_CODE_PTR else kind


if __name__ == "__main__":
    serve(__import__("gdb"))
