"""Fill the placeholders `{SETTING}` in a server's commands, environment and files."""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Collection, Mapping, Set
from dataclasses import replace
from typing import Any

from demi.authoring.inputs import with_parameters
from demi.interpose.processes.programs.program import Server, split_command, unknown_names

_IN_TEXT = re.compile(r"(?<![$%#{])\{(\w+)\}")
"""`${x}`, `%{x}`, `#{x}` and `{{x}}` belong to shells, logs, Ruby and templates."""


def fill_placeholders(text: object, values: Mapping[str, object]) -> Any:
    """Substitute `{name}` placeholders in a string, or in every string of a table or list."""
    if isinstance(text, dict):
        return {name: fill_placeholders(child, values) for name, child in text.items()}
    if isinstance(text, list):
        return [fill_placeholders(child, values) for child in text]
    for name, value in values.items():
        if text == f"{{{name}}}":
            return value
        text = text.replace(f"{{{name}}}", _spell(value)) if isinstance(text, str) else text
    return text


def _spell(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def with_settings(
    server: Server, nodes: Collection[str], settings: Collection[str]
) -> Callable[..., Server] | None:
    """Return a function of the settings that a server mentions, or None if it mentions none."""
    known = {*settings} - {*nodes}
    in_variables = {
        variable: _find_settings(text, known) for variable, text in server.environment.items()
    }
    in_files = {
        file: _find_settings(text, known) - _find_python_fields(file, text)
        for file, text in server.files.items()
    }
    in_commands = unknown_names([*server.words, *split_command(server.upgrade)], nodes)
    mentioned = {*in_commands}.union(*in_variables.values(), *in_files.values())
    if not (used := [name for name in settings if name in mentioned]):
        return None

    def fill(**values: object) -> Server:
        texts = {name: _spell(value) for name, value in values.items()}
        of_commands = {name: text for name, text in texts.items() if name in in_commands}
        command, upgrade = (
            fill_placeholders(given if isinstance(given, str) else [*given], of_commands)
            for given in (server.command, server.upgrade)
        )
        return replace(
            server,
            command=command,
            upgrade=upgrade,
            environment=_fill_texts(server.environment, in_variables, texts),
            files=_fill_texts(server.files, in_files, texts),
        )

    return with_parameters(used, fill)


def _find_settings(text: object, settings: Set[str]) -> set[str]:
    """Return the settings that a text mentions. Bytes are always taken as they are."""
    return {*_IN_TEXT.findall(text)} & settings if isinstance(text, str) else set()


def _find_python_fields(file: str, text: object) -> set[str]:
    """Return the names that a Python program itself fills in, by an f-string or by `format`."""
    if not (file.endswith(".py") and isinstance(text, str)):
        return set()
    try:
        tree = ast.parse(text.encode())
    except SyntaxError, ValueError:
        return set()
    fields = set()
    for node in ast.walk(tree):
        match node:
            case ast.FormattedValue(value=ast.Name(id=name)):
                fields.add(name)
            case ast.Call(func=ast.Attribute(attr="format"), keywords=keywords):
                fields |= {keyword.arg for keyword in keywords if keyword.arg}
    return fields


def _fill_texts(
    texts: Mapping[str, Any], mentioned: Mapping[str, Set[str]], values: Mapping[str, str]
) -> dict[str, Any]:
    def fill(text: str, names: Set[str]) -> str:
        return _IN_TEXT.sub(lambda found: values[found[1]] if found[1] in names else found[0], text)

    return {
        key: fill(text, mentioned[key]) if mentioned[key] else text for key, text in texts.items()
    }
