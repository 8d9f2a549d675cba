"""Format the values of a compiled program."""

from __future__ import annotations

import json
import re
from typing import Any
from zlib import crc32

from demi.debugger.line_watch.languages.go import is_go_string

MAX_COMPARED_ELEMENTS = 5_000
_MAX_COMPARED_DEPTH = 12
_TEXT_ADDRESS = re.compile(r'("(?:[^"\\]|\\.)*")|0x[0-9a-f]+ (?:<[^>]*> )?(?=")')
_OMISSION = "..."


def format_value(gdb: Any, value: Any) -> tuple[str, str]:
    """Return the text of an operand, and a digest if that omits a part. The digest "?" equals no other."""
    if isinstance(value, bytes):
        return json.dumps(value.decode(errors="backslashreplace"), ensure_ascii=False), ""
    if not isinstance(value, gdb.Value):
        return str(value), ""
    if value.type.strip_typedefs().code in (gdb.TYPE_CODE_REF, gdb.TYPE_CODE_RVALUE_REF):
        value = value.referenced_value()
    value.fetch_lazy()  # Otherwise an error would become part of the text.
    if str(value.type).startswith(("map[", "chan ")) and not int(value):
        return "nil", ""  # Go's script would read through it.
    text = _TEXT_ADDRESS.sub(lambda match: match[1] or "", value.format_string())
    text = " ".join(text.splitlines())
    if _OMISSION not in text:
        return text, ""
    whole = value.format_string(max_elements=MAX_COMPARED_ELEMENTS, max_depth=_MAX_COMPARED_DEPTH)
    return text, "?" if _OMISSION in whole else str(crc32(whole.encode(errors="replace")))


def install_printers(gdb: Any, language: str) -> None:
    """Correct the values that gdb prints with too many or too few bytes."""

    def find_printer(value: Any) -> object:
        # gdb knows the length only of the type that is called `string`.
        if language == "go" and is_go_string(gdb, value.type) and not value.is_optimized_out:
            return _Bytes(value["str"], int(value["len"]))
        if _has_bytes_after_zero(gdb, value):
            return _Bytes(value[0].address, value.type.sizeof)
        return None

    if language in ("go", "rust"):  # A zero does not end their strings.
        gdb.execute("set print null-stop off")
    if language != "rust":
        gdb.pretty_printers.append(find_printer)


class _Bytes:
    """Prints so many bytes from a pointer on as a string, whatever they are."""

    def __init__(self, start: Any, length: int) -> None:
        self._start = start
        self._length = length

    def display_hint(self) -> str:
        return "string"

    def to_string(self) -> Any:
        return self._start.lazy_string(length=self._length) if self._length > 0 else ""


def _has_bytes_after_zero(gdb: Any, value: Any) -> bool:
    """Return whether gdb would take an array for a string of C, and so omit a part of it."""
    plain = value.type.strip_typedefs()
    if plain.code != gdb.TYPE_CODE_ARRAY or plain.target().sizeof != 1:
        return False
    if plain.target().strip_typedefs().code != gdb.TYPE_CODE_INT:
        return False
    if value.address is None or not gdb.parameter("print null-stop"):
        return False
    try:
        content = bytes(gdb.selected_inferior().read_memory(int(value.address), plain.sizeof))
    except gdb.error:  # gdb reports that itself.
        return False
    return b"\0" in content.rstrip(b"\0")
