"""One meaning for each class: a public name is that of one class."""

from __future__ import annotations

import ast
from collections import defaultdict
from pathlib import Path

import demi

DEMI = Path(demi.__file__).parent
ALIKE = {  # twice on purpose: a program's modules have classes of Python's names
    "Epoll", "Local", "Socket",
    "Program",  # what the outside does in a run; what a node of threads runs, for users
}  # fmt: skip


def test_each_class_has_a_name_of_its_own() -> None:
    found: dict[str, list[str]] = defaultdict(list)
    for file in sorted(DEMI.rglob("*.py")):
        place = file.relative_to(DEMI)
        if place.parts[0] == "targets":
            continue
        for node in ast.walk(ast.parse(file.read_text("utf-8"))):
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                found[node.name].append(place.as_posix())
    assert len(found) > 500, "the check looks in the wrong place"
    twice = {name: places for name, places in found.items() if len(set(places)) > 1}
    assert {name: places for name, places in twice.items() if name not in ALIKE} == {}
    assert twice.keys() == ALIKE, "these have one meaning now: take them out of ALIKE"
