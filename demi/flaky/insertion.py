"""Tell from its text whether a statement can be inserted before a line of Go, Rust, C or C++.

Machine code also has places in the heading of a function, in a `case` and inside an expression. A statement
before such a line does not compile, or runs in another thread.
"""

from __future__ import annotations

import linecache
import re

from demi.interpose.processes.holds.model import Place

_NO_CODE = re.compile(r"""//[^\n]*|/\*.*?\*/|"(?:\\.|[^"\\])*"|`[^`]*`|'(?:\\.|[^'\\])'""", re.S)
_NO_STATEMENT = re.compile(
    r"[.{)\]}|&]|(case|default|else|pub|impl)\b|.*\bfn \w|[^=(]*=>|[^(]*,$|\w+: "
)
_END_OF_BLOCK = re.compile(r"\}[();]*")
_LEAVES_BLOCK = re.compile(r"(return|break|continue|panic)\b")
_CLOSURE = re.compile(r"\.func\d|\{closure\}")
_BEGINS_CLOSURE = re.compile(r"\bfunc\s*\(|(\bmove|[(=,])\s*\|")


def _blank(found: re.Match[str]) -> str:
    """Replace a comment by nothing and a literal by a number, and keep their line breaks."""
    line_breaks = "\n" * found[0].count("\n")
    if found[0].startswith("/"):
        return line_breaks
    return "0" + line_breaks


def is_end_of_block(path: str, line: int) -> bool:
    """Return whether a line only closes a block of a compiled language."""
    code = _NO_CODE.sub(_blank, linecache.getline(path, line)).strip()
    return not path.endswith(".py") and _END_OF_BLOCK.fullmatch(code) is not None


def can_insert_before(path: str, place: Place) -> bool:
    """Return whether a statement before the line of a place would run just before that place."""
    source = "".join(linecache.getlines(path))
    # Literals and comments may contain braces.
    code = _NO_CODE.sub(_blank, source)
    lines = [line.strip() for line in code.split("\n")[: place.line]]
    if place.part or len(lines) < place.line:
        return False
    line = lines.pop()
    before = [one for one in lines if one and not one.startswith("#")]
    if sum(one.count("{") - one.count("}") for one in before) < 1:
        return False
    last = before[-1]
    if _CLOSURE.search(place.function) and _BEGINS_CLOSURE.search(line):
        return False
    is_go = path.endswith(".go")
    follows_statement = last.endswith((";", "{", "}", ":")) or (
        is_go and bool(re.search(r"([\w)\]]|\+\+|--)$", last))
    )
    if _END_OF_BLOCK.fullmatch(line):
        # The last expression of a block in Rust is its value.
        is_value = path.endswith(".rs") and not last.endswith(";")
        return follows_statement and not (is_value or _LEAVES_BLOCK.match(last))
    return follows_statement and not _NO_STATEMENT.match(line)


def start_of_statement(path: str, place: Place) -> Place:
    """Return the place that a sleep before a line comes just before.

    Go calls the operands of a `select`, such as `time.After`, before it reaches the code of that line.
    """
    lines = linecache.getlines(path)[place.line - 1 :]
    select = re.match(r"(\s*)select \{", lines[0]) if lines and path.endswith(".go") else None
    if select is None:
        return place
    for distance, line in enumerate(lines):
        if line.startswith(select[1] + "}"):
            break
        if line.startswith(select[1] + "case ") and "(" in line:
            return place._replace(line=place.line + distance)
    return place
