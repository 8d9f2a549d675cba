"""Fill the placeholders `{SETTING}` in a target's commands."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any

from demi.authoring.inputs import with_parameters
from demi.interpose.processes.programs.program import Server, split_command, unknown_names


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
    """Return a function of the settings that a server's commands mention, or None if they mention none."""
    mentioned = unknown_names([*server.words, *split_command(server.upgrade)], nodes)
    if not (used := [name for name in settings if name in mentioned]):
        return None

    def fill(**values: object) -> Server:
        texts = {name: _spell(value) for name, value in values.items()}
        command, upgrade = (
            fill_placeholders(one if isinstance(one, str) else [*one], texts)
            for one in (server.command, server.upgrade)
        )
        return replace(server, command=command, upgrade=upgrade)

    return with_parameters(used, fill)
