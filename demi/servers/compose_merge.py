"""Merge the fields of two definitions of a service, as Compose does for override files and `extends`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from demi.core.yaml_files import TaggedValue
from demi.machine.rules import Rules

RESET = "!reset"
_REPLACED_LISTS = "command", "entrypoint", "test"


def merge_fields(base: Mapping[str, Any], over: Mapping[str, Any], legacy: Rules) -> dict[str, Any]:
    if legacy.misreads_compose:
        return _merge_one_level(base, over)
    return dict(merge_values(base, over))


def merge_values(old: Any, new: Any, key: str = "") -> Any:
    """Merge mappings by their keys, append to lists, and replace anything else or what has a tag."""
    if isinstance(new, TaggedValue):
        return new.value
    if isinstance(new, dict):
        found = dict(old) if isinstance(old, dict) else {}
        for name, value in new.items():
            if isinstance(value, TaggedValue) and value.tag == RESET:
                found.pop(name, None)
            else:
                found[name] = merge_values(found.get(name), value, name)
        return found
    if isinstance(old, list) and isinstance(new, list) and key not in _REPLACED_LISTS:
        return [*old, *(item for item in new if item not in old)]
    return old if new is None and isinstance(old, dict) else new


def _merge_one_level(base: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, Any]:
    fields = dict(base)
    for name, value in over.items():
        old = fields.get(name)
        if isinstance(value, TaggedValue):
            fields[name] = None if value.tag == RESET else value.value
        elif isinstance(old, dict) and isinstance(value, dict):
            fields[name] = {**old, **value}
        else:
            fields[name] = [*old, *value] if name == "env_file" and old else value
    if variables := fields.get("environment"):  # A tag inside it became text.
        fields["environment"] = {name: value and str(value) for name, value in variables.items()}
    return fields
