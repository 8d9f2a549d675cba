"""Declare bugs that are each enabled by one boolean setting."""

from typing import TypedDict

import demi


class BugOptions(TypedDict):
    settings: dict[str, bool]
    bugs: list[demi.Bug]


def declare_bugs(invariant: str, **descriptions: str) -> BugOptions:
    """Return the settings and bugs of a target, given the description of each setting's bug.

    All settings are off by default. A bug is named after its setting, and breaks `invariant`.
    """
    return {
        "settings": dict.fromkeys(descriptions, False),
        "bugs": [
            demi.Bug(setting.replace("_", "-"), description, {setting: True}, invariant)
            for setting, description in descriptions.items()
        ],
    }
