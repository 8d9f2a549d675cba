"""Parse `.env` files and substitute `${NAME:-default}` as Docker Compose does.

The rules differ from those of shells and other `.env` readers: a comment begins at a space followed by
`#`, quotes count only at the start of a value, and only double quotes allow escapes.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Mapping
from typing import Any

from demi.core.errors import DemiError

_NAME = re.compile(r"(?:export\s+)?([^\s=:#'\"]*)[ \t]*([=:]|(?=\n|$))[ \t]*")
_BLANK = re.compile(r"(?:\s+|#[^\n]*)*")
_QUOTED = re.compile(r"""(["'])((?:\\.|(?!\1)[^\\])*)\1""", re.S)
_ESCAPE = re.compile(r"\\([abfnrtv\\\"$])")
_ESCAPED = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "$": "$$"}
_DOLLAR = re.compile(r"\$(?:(\$)|([A-Za-z_]\w*)|(\{))", re.ASCII)
_BRACED = re.compile(r"([A-Za-z_]\w*)(:?[-?+]|(?=\}))", re.ASCII)


class VariableError(ValueError):
    """A required variable has no value, or a substitution is malformed."""


def read_variables(
    text: str,
    where: str,
    kind: type[DemiError],
    known: Mapping[str, str],
    prefers_own: bool = False,
) -> dict[str, str]:
    """Parse the text of a `.env` file, whose values may refer to the `known` variables.

    Those win over the file's own, unless it `prefers_own`.
    Raises the error class `kind` with the line of a mistake.
    """
    found: dict[str, str] = {}
    visible = layered(found, known) if prefers_own else layered(known, found)
    position = _end(_BLANK, text, 0)
    while position < len(text):
        line = text.count("\n", 0, position) + 1
        place = f"{where}:{line}"
        name = _NAME.match(text, position)
        if name is None:
            said = text[position:].split("\n")[0][:40]
            raise kind(f"no variable: {said!r}", where=place, remedy="write NAME=VALUE")
        position = name.end()
        if not name[2]:  # a name alone stands for the variable of that name
            if name[1] in known:
                found[name[1]] = known[name[1]]
        else:
            try:
                found[name[1]], position = _value(text, position, visible)
            except VariableError as error:
                raise kind(f"{name[1]}: {error}", where=place) from None
        position = _end(_BLANK, text, position)
    return found


def layered(*layers: Any) -> Mapping[str, str]:
    """Return a view of several sets of variables, of which the first wins. None of them is read yet."""
    return ChainMap(*layers)


def _end(pattern: re.Pattern[str], text: str, position: int) -> int:
    """Return the end of a pattern's match at offset `position`, or `position` if it does not match."""
    match = pattern.match(text, position)
    return match.end() if match else position


def _value(text: str, position: int, known: Mapping[str, str]) -> tuple[str, int]:
    """Parse the quoted or plain value at offset `position`, and return (value, end offset)."""
    if text[position : position + 1] in ("'", '"'):
        quoted = _QUOTED.match(text, position)
        if quoted is None:
            raise VariableError(f"the quote {text[position]} is not closed")
        if quoted[1] == "'":
            return quoted[2].replace("\\'", "'"), quoted.end()
        plain = _ESCAPE.sub(lambda match: _ESCAPED.get(match[1], match[1]), quoted[2])
        return filled(plain, known), quoted.end()
    end = text.find("\n", position)
    end = len(text) if end < 0 else end
    return filled(text[position:end].split(" #")[0].rstrip(), known), end


def filled(text: str, known: Mapping[str, str], missing: str | None = "") -> str:
    """Substitute `$A`, `${A}`, `${A:-default}`, `${A:?why}` and `${A:+other}` in a text.

    An unset variable becomes `missing`, or with None raises VariableError.
    """
    parts: list[str] = []
    position = 0
    while True:
        match = _DOLLAR.search(text, position)
        if match is None:
            return "".join([*parts, text[position:]])
        parts.append(text[position : match.start()])
        position = match.end()
        if match[1]:
            parts.append("$")
        elif match[2]:
            parts.append(_known(match[2], known, missing))
        else:
            end = _closing(text, position)
            parts.append(_braced(text[position : end + 1], known, missing))
            position = end + 1


def _closing(text: str, position: int) -> int:
    """Return the offset of the brace that closes the `${` just before `position`."""
    for opening in (r"\{", r"\$\{"):  # A default may hold JSON, or a single brace.
        depth = 1
        for match in re.compile(opening + r"|\}").finditer(text, position):
            depth += -1 if match[0] == "}" else 1
            if not depth:
                return match.start()
    raise VariableError(
        f"{text[position - 2 :][:40]!r} is not closed; write $$ for a literal dollar sign"
    )


def _braced(text: str, known: Mapping[str, str], missing: str | None) -> str:
    """Evaluate the inside of a `${...}` substitution, given with its closing brace."""
    match = _BRACED.match(text)
    if match is None:
        raise VariableError(
            f"'${{{text[:40]}' is not a valid variable; write $$ for a literal dollar sign"
        )
    name = match[1]
    rest = text[match.end() : -1]
    if not match[2]:
        return _known(name, known, missing)
    value = known.get(name)
    given = value if value or not match[2].startswith(":") else None
    if match[2][-1] == "+":
        return "" if given is None else filled(rest, known, missing)
    if given is not None:
        return given
    if match[2][-1] == "-":
        return filled(rest, known, missing)
    raise VariableError(
        f"the variable {name} is needed: {filled(rest, known, missing) or 'it has no value'}"
    )


def _known(name: str, known: Mapping[str, str], missing: str | None) -> str:
    """Return a variable's value or `missing`; raise VariableError if both are None."""
    value = known.get(name, missing)
    if value is None:
        raise VariableError(f"the variable {name} has no value")
    return value
