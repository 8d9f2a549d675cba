"""Find the error in the report that a language's runtime prints when it ends a program."""

from __future__ import annotations

import re
from collections.abc import Sequence

from demi.core.error_lines import without_colours
from demi.interpose.processes.output.printed_errors import LINES_MAX, TEXT_MAX, find_printed_error

_NODE_TRAILER = re.compile(r"Node\.js v\d+\.\d+\.\d+")
_NODE_POINTER = re.compile(r" *\^+")
_GO_PANIC = re.compile(r"panic: |fatal error: ")
_GO_STACK = re.compile(r"goroutine \d+ ")
_RUST_PANIC = re.compile(r"thread .* (panicked at .+:)")
_CPP_EXCEPTION = re.compile(r"terminate called after throwing an instance of '(.+)'")
_CPP_MESSAGE = "what():"


def find_crash_report(lines: Sequence[str]) -> str:
    """Return the uncaught exception or the panic in the last output of a program, or "".

    Runtimes print more after it, such as a stack, so the very last lines seldom have it.
    """
    lines = [without_colours(line) for line in lines]
    error = find_go_panic(lines)  # The stacks of all goroutines follow it, in any number of lines.
    lines = lines[-LINES_MAX:]
    error = (
        error or _find_node_error(lines) or _find_rust_panic(lines) or _find_cpp_exception(lines)
    )
    if not error and (printed := find_printed_error(lines)) is not None:
        error = printed.text
    return error[:TEXT_MAX]


def find_final_report(output: Sequence[str], recent: int) -> str:
    """Like `find_crash_report`, for all output of a program. It may have survived all but `recent` lines."""
    has_trailer = any(map(_NODE_TRAILER.fullmatch, output[-1:]))  # Node ends some steps after that.
    return find_crash_report(output if has_trailer else output[max(0, len(output) - recent) :])


def _find_last(pattern: re.Pattern[str], lines: Sequence[str]) -> tuple[re.Match[str], str] | None:
    """Return the match of the last line that is a pattern, and the next line that is not empty."""
    for index in reversed(range(len(lines))):
        if found := pattern.fullmatch(lines[index]):
            following = (line.strip() for line in lines[index + 1 :])
            return found, next(filter(None, following), "")
    return None


def find_go_panic(lines: Sequence[str]) -> str:
    """Return the line with which Go says why it ends a program, or ""."""
    for index in reversed(range(len(lines))):
        if _GO_PANIC.match(lines[index]) and any(map(_GO_STACK.match, lines[index:])):
            return lines[index]
    return ""


def _find_node_error(lines: Sequence[str]) -> str:
    """Node quotes the line that throws, points at it, prints the error, and ends with its version."""
    pointer = _find_last(_NODE_POINTER, lines)
    return pointer[1] if pointer and _find_last(_NODE_TRAILER, lines) else ""


def _find_rust_panic(lines: Sequence[str]) -> str:
    panic = _find_last(_RUST_PANIC, lines)
    return f"{panic[0][1]} {panic[1]}" if panic else ""


def _find_cpp_exception(lines: Sequence[str]) -> str:
    exception = _find_last(_CPP_EXCEPTION, lines)
    if exception is None:
        return ""
    found, following = exception
    if not following.startswith(_CPP_MESSAGE):
        return found[1]
    return f"{found[1]}: {following.removeprefix(_CPP_MESSAGE).strip()}"
