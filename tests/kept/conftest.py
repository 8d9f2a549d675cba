"""The folders of the releases hold their users' programs and tests, which only the commands here run.

With the variable KEPT_TURN, only some of the tests that run an older release's programs are made. Every trace
is always opened, and the interface and the files of any later release are always tried.
"""

import os
from pathlib import Path

collect_ignore_glob = ["*/programs", "*/known"]

HERE = Path(__file__).parent
OLDER_RELEASES = {
    *("41fab95", "6c4a3818", "aad77349", "83d9b730", "c3ff1155", "e1ba783b"),
    *("7c226c17", "cef331ff", "b4a145b2", "8fec0b8a", "54189e5b"),
}
TURNS = 4


def takes_turns(item):
    values = item.callspec.params.values() if hasattr(item, "callspec") else ()
    releases = {value.relative_to(HERE).parts[0] for value in values if isinstance(value, Path)}
    runs_program = item.name.startswith("test_a_")
    return runs_program and not releases.isdisjoint(OLDER_RELEASES)


def pytest_collection_modifyitems(config, items):
    if not (turn := os.environ.get("KEPT_TURN")):
        return
    rotating = [item for item in items if item.path.parent == HERE and takes_turns(item)]
    waiting = [item for at, item in enumerate(rotating) if (at - int(turn)) % TURNS]
    config.hook.pytest_deselected(items=waiting)
    items[:] = [item for item in items if item not in waiting]
