"""Outside of interception nobody asks a world what class it is, or whether it has a method."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

DEMI = Path(__file__).parent.parent / "demi"
INTERCEPTION = {"interpose", "machine", "targets", "scenes", "flaky"}  # these implement worlds


def asked(source: str) -> Iterator[str]:
    """Each call that tests for the class or a member of a world."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and len(node.args) > 1:
            what, words = node.func.id, [ast.unparse(one) for one in node.args]
            if (what == "isinstance" and "World" in words[1]) or (
                what in ("getattr", "hasattr") and words[0].endswith("world")
            ):
                yield f"line {node.lineno}: {ast.unparse(node)}"


@pytest.mark.slow
def test_worlds_are_used_by_their_protocols() -> None:
    files = [
        file
        for file in sorted(DEMI.rglob("*.py"))
        if not INTERCEPTION & set(file.relative_to(DEMI).parts)
    ]
    assert len(files) > 100, "the check looks in the wrong place"
    found = [f"{file}, {one}" for file in files for one in asked(file.read_text("utf-8"))]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("source", "faults"),
    [
        ("isinstance(subject.world, ActorWorld)", 1),
        ("getattr(world, 'due', None)", 1),
        ("hasattr(self._world, 'packet')", 1),
        ("isinstance(error, DemiError)", 0),
        ("getattr(sys.stdout, 'encoding', '')", 0),
    ],
)
def test_the_check_can_fail(source: str, faults: int) -> None:
    assert len(list(asked(source))) == faults
