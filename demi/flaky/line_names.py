"""Read from the text of a line which variables it uses, and which of them it may change."""

from __future__ import annotations

import keyword
import re
from collections.abc import Callable, Iterator
from enum import IntEnum

_LITERAL_OR_COMMENT = re.compile(r""""(?:\\.|[^"])*"|'(?:\\.|[^'])*'|(?:#|//).*""")
_PATH = re.compile(r"(?<![\w.])[A-Za-z_]\w*(?:(?:\.|->)\w+)*(?P<next>\(|=(?!=))?")
DECLARATION = re.compile(r"^(?:\w[\w:<>]*[ *&]+)+(\w+) *[=;]|^(?:(?:for|if) )?([\w, ]+) :=")
_WORDS = frozenset(keyword.kwlist) | {
    *("self", "cls", "this", "nil", "true", "false", "NULL", "err", "_"),
    *("int", "void", "char", "long", "static", "const", "struct", "unsigned", "auto", "bool"),
    *("func", "go", "defer", "select", "case", "default", "range", "var", "switch", "chan"),
}
_ASSIGNED = re.compile(r"(\[.*\])? *(([-+*/%|&^]|<<|>>)?=(?!=)|\+\+|--)")
_ALIAS = re.compile(r"(\w+) :?= (?:\w+(?:\.|->))+(\w+);?")


class Use(IntEnum):
    """What a line does with a variable. A method that is called on it may change it, too."""

    READS = 0
    CALLS = 1
    ASSIGNS = 2


def uses_in(text: str) -> Iterator[tuple[str, Use]]:
    """Yield the variables that a line uses, with a dot before an attribute: `counts` and `.size`."""
    code = _LITERAL_OR_COMMENT.sub("", text)
    for path in _PATH.finditer(code):
        parts = re.split(r"\.|->", path[0].rstrip("(="))
        before = code[: path.start()]
        after = code[path.end() :]
        use = Use.READS
        if path["next"] == "(":
            parts.pop()
            use = Use.CALLS
        elif path["next"] and "(" in before:  # It is a keyword argument.
            continue
        elif path["next"] or _ASSIGNED.match(after) or before.endswith(("del ", "++", "--")):
            use = Use.ASSIGNS
        elif before.endswith(("with ", "(&")):
            use = Use.CALLS
        if len(parts) > 1:
            yield f".{parts[-1]}", use
        elif parts and parts[0] not in _WORDS:
            yield parts[0], use


def alias_in(text: str) -> tuple[str, str] | None:
    """Return `data` and `.data` for the line `data = self.data`."""
    match = _ALIAS.fullmatch(text)
    return (match[1], f".{match[2]}") if match else None


def local_names(
    path: str, function: str, is_run_by_several: Callable[[str], bool]
) -> frozenset[str] | None:
    """Return the names in a Python function that no other thread sees, or None for another language.

    Those are its modules and its variables. Threads share a variable that an inner function captures,
    unless each of them has run the function that owns it, and so has its own.
    """
    import symtable
    import tokenize

    if not path.endswith(".py"):
        return None
    try:
        with tokenize.open(path) as file:
            table = symtable.symtable(file.read(), path, "exec")
    except OSError, SyntaxError, ValueError:
        return frozenset()
    names = {symbol.get_name() for symbol in table.get_symbols() if symbol.is_imported()}
    parts = function.split(".")
    for depth, name in enumerate(parts, 1):
        child = next((child for child in table.get_children() if child.get_name() == name), None)
        table = child or table
        if not isinstance(child, symtable.Function):
            continue
        own = set(child.get_locals())
        for inner in child.get_children():
            if isinstance(inner, symtable.Function) and ".0" in inner.get_parameters():
                own |= set(inner.get_locals())  # It is a comprehension.
            elif not is_run_by_several(".".join(parts[:depth])):
                own -= {symbol.get_name() for symbol in inner.get_symbols() if symbol.is_free()}
        names |= own
    return frozenset(names)
