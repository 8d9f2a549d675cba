"""The folders of the releases hold their users' programs and tests, which only the commands here run.

With the variable KEPT_TURN, the stored files of only some older releases are tried. The newest release always
is, and so is the interface of each.
"""

import os
from pathlib import Path

collect_ignore_glob = ["*/programs", "*/known"]

HERE = Path(__file__).parent
OLDER_RELEASES = (
    ("41fab95", "e1ba783b", "8fec0b8a"),
    ("6c4a3818", "83d9b730", "7c226c17"),
    ("aad77349", "c3ff1155", "cef331ff"),
)
"""These groups take turns."""


def pytest_collection_modifyitems(config, items):
    if not (turn := os.environ.get("KEPT_TURN")):
        return
    due = OLDER_RELEASES[int(turn) % len(OLDER_RELEASES)]
    waiting = [HERE / name for group in OLDER_RELEASES if group != due for name in group]

    def has_to_wait(item):
        values = item.callspec.params.values() if hasattr(item, "callspec") else ()
        paths = [value for value in values if isinstance(value, Path)]
        is_of_interface = item.name.startswith("test_every_name")
        return not is_of_interface and any(
            path.is_relative_to(one) for path in paths for one in waiting
        )

    config.hook.pytest_deselected(items=[*filter(has_to_wait, items)])
    items[:] = [item for item in items if not has_to_wait(item)]
