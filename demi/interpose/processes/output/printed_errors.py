"""Find the error that has ended a Python, Node or Java program in its last output, with its stack."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from demi.core.locations import CodePoint

LINES_MAX = 200
"""Only so many of the last lines are searched."""
TEXT_MAX = 200
_PYTHON_FRAME = re.compile(r'  File "(?P<path>.+)", line (?P<line>\d{1,9}), in (?P<function>.+)')
_NODE_FRAME = re.compile(
    r"    at (?:async )?(?:(?P<function>[^(]+) \()?(?:file://)?(?P<path>/.+?):(?P<line>\d{1,9}):\d+\)?( {)?"
)
_NODE_ERROR = re.compile(r"[\w$.]*(Error|Exception)\b[^:]*: .*")
_JAVA_ERROR = re.compile(r'Exception in thread ".*?" (.+)')
_JAVA_FRAME = re.compile(
    r"\tat (?:\S*/)?(?P<package>(?:[\w$]+\.)*)(?P<function>[\w$]+\.[^.(]+)"
    r"\((?P<file>[^:]+):(?P<line>\d{1,9})\)"
)


class PrintedError(NamedTuple):
    text: str
    """Its type and message."""
    stack: tuple[CodePoint, ...]
    """Innermost first."""


def find_printed_error(lines: Sequence[str]) -> PrintedError | None:
    """Return the last error with a stack in the output of a program, or None."""
    lines = lines[-LINES_MAX:]
    return _python_error(lines) or _node_error(lines) or _java_error(lines)


def _python_error(lines: Sequence[str]) -> PrintedError | None:
    """Python prints the outermost frame first, and the error below the last."""
    found = None
    stack = None
    for before, line in zip(("", *lines), lines, strict=False):
        if line == "Traceback (most recent call last):":
            # Finalizers often fail at the exit, which is not its reason.
            stack = None if before.startswith("Exception ignored") else list[CodePoint]()
        elif stack is not None and (frame := _PYTHON_FRAME.fullmatch(line)):
            stack.append(_code_point(frame))
        elif stack and not line.startswith(" "):
            found = PrintedError(line[:TEXT_MAX], tuple(reversed(stack)))
            stack = None
    return found


def _node_error(lines: Sequence[str]) -> PrintedError | None:
    """Node prints the error first, and then its frames from the innermost on."""
    found = None
    text = ""
    stack = list[CodePoint]()
    for line in lines:
        if _NODE_ERROR.fullmatch(line):
            text = line[:TEXT_MAX]
            stack = []
        elif text and (frame := _NODE_FRAME.fullmatch(line)):
            stack.append(_code_point(frame))
            found = PrintedError(text, tuple(stack))
    return found


def _java_error(lines: Sequence[str]) -> PrintedError | None:
    """Java prints an uncaught exception as Node does. The frames of its causes are left out."""
    found = None
    text = ""
    stack = list[CodePoint]()
    for line in lines:
        if not line.startswith("\tat ") and (stack or not text):
            error = _JAVA_ERROR.fullmatch(line)
            text = error[1][:TEXT_MAX] if error else ""
            stack = []
        elif text and (frame := _JAVA_FRAME.fullmatch(line)):
            path = frame["package"].replace(".", "/") + frame["file"]
            stack.append(CodePoint(path, int(frame["line"]), frame["function"]))
            found = PrintedError(text, tuple(stack))
    return found


def _code_point(frame: re.Match[str]) -> CodePoint:
    return CodePoint(frame["path"], int(frame["line"]), frame["function"] or "")
