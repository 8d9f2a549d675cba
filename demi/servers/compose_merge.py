"""Merge the fields of two definitions of a service, as Compose does for override files and `extends`."""

from __future__ import annotations

from typing import Any

from demi.core.yaml_files import TaggedValue

RESET = "!reset"
_REPLACED_LISTS = "command", "entrypoint", "test"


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
