"""Read YAML as version 1.2, in which `yes`, `no` and `12:30` are strings.

PyYAML implements version 1.1, in which the country code `NO` is false and a time of day is a
number. This module gives unquoted scalars their types from the core schema of YAML 1.2 instead
(https://yaml.org/spec/1.2.2/#103-core-schema). Dates are strings, and `<<` still merges mappings,
as Compose files expect.
"""

from __future__ import annotations

import functools
import re
from typing import Any, NamedTuple

from demi.core.errors import DemiError, TraceError
from demi.core.invisible import advise_on_invisible, advise_on_line

_CORE = {  # for each tag, the pattern of its scalars and their possible first characters
    "null": (r"~|null|Null|NULL|", ["~", "n", "N", ""]),
    "bool": (r"true|True|TRUE|false|False|FALSE", list("tTfF")),
    "int": (r"[-+]?[0-9]+|0o[0-7]+|0x[0-9a-fA-F]+", list("-+0123456789")),
    "float": (
        r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?|[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)",
        list("-+0123456789."),
    ),
    "merge": (r"<<", ["<"]),
}


_COMPOSE = {
    **_CORE,
    "int": (r"[-+]?[0-9][0-9_]*|0o[0-7]+|0x[0-9a-fA-F]+|0b[01]+", list("-+0123456789")),
    "timestamp": (r"\d{4}-\d\d?-\d\d?(?:(?:[Tt]|[ \t]+)\d.*)?", list("0123456789")),
}
"""Compose also reads dates, and numbers as version 1.1 writes them: `0755` is octal."""


class TaggedValue(NamedTuple):
    """A value with a tag of Compose: `!reset` or `!override`."""

    tag: str
    value: Any


@functools.cache
def _loader(compose: bool) -> Any:
    """Return the PyYAML loader class for YAML 1.2, or for Compose's dialect."""
    import yaml

    class Loader(yaml.SafeLoader):  # type: ignore[misc]
        """A safe loader with the scalar types of YAML 1.2."""

        yaml_implicit_resolvers: Any = {}  # noqa: RUF012 - PyYAML defines it as a class attribute

    for name, (pattern, first) in (_COMPOSE if compose else _CORE).items():
        tag = f"tag:yaml.org,2002:{name}"
        Loader.add_implicit_resolver(tag, re.compile(rf"(?:{pattern})\Z"), first)
    Loader.add_constructor(
        "tag:yaml.org,2002:int", _construct_compose_int if compose else _construct_int
    )
    for tag in ("!reset", "!override") if compose else ():
        Loader.add_constructor(tag, functools.partial(_construct_tagged, tag))
    return Loader


def _construct_int(loader: Any, node: object) -> int:
    """Parse a YAML 1.2 integer, in which a leading zero does not mean octal."""
    text = loader.construct_scalar(node)
    return int(text, 0) if text[:2] in ("0o", "0x") else int(text)


def _construct_compose_int(loader: Any, node: object) -> int:
    """Parse an integer as Compose does, with underscores and with a leading zero for octal."""
    text = loader.construct_scalar(node).replace("_", "")
    octal = re.fullmatch(r"([-+]?)0([0-7]+)", text)
    if octal is not None:
        return int(octal[1] + octal[2], 8)
    return int(text, 0) if text[:2] in ("0o", "0x", "0b") else int(text)


def _construct_tagged(tag: str, loader: Any, node: Any) -> TaggedValue:
    """Construct a value that has Compose's `!reset` or `!override` tag."""
    plain = {"scalar": loader.construct_scalar, "sequence": loader.construct_sequence}
    if node.id == "mapping":
        return TaggedValue(tag, loader.construct_mapping(node, deep=True))
    return TaggedValue(tag, None if node.value in ("", "null", "~") else plain[node.id](node))


def read_yaml(
    text: str,
    where: str,
    kind: type[DemiError] = TraceError,
    remedy: str = "",
    *,
    compose: bool = False,
) -> tuple[Any, Any]:
    """Parse a YAML document, and return its content and its tree of nodes, which carry line numbers.

    With `compose`, it also accepts the tags of Docker Compose and YAML 1.1 numbers. Raises an error
    of type `kind` for invalid YAML, or if PyYAML is not installed; `remedy` is an alternative to
    installing it.
    """
    try:
        import yaml
    except ImportError:
        install = "pip install 'demi-debugger[compose]'"
        remedy = f"{install}, {remedy}" if remedy else install
        raise kind("YAML needs PyYAML", where=where, remedy=remedy) from None
    try:
        loader = _loader(compose)(text)
        tree = loader.get_single_node()
        content = None if tree is None else loader.construct_document(tree)
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        problem = getattr(error, "problem", None) or error
        place = f"{where}:{mark.line + 1}" if mark else where
        advice = advise_on_line(text, mark.line + 1) if mark else advise_on_invisible(text)
        raise kind(f"invalid YAML: {problem}", where=place, remedy=advice) from None
    except RecursionError:
        raise kind("nested too deeply", where=where) from None
    return content, tree
