"""Which code is the program under test: the user's own, and installed packages that nodes run."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import msgspec
import psutil
import pytest

import demi.core.events
from demi.debugger.program import ProgramFiles
from demi.targets.raft import TARGET, node


@pytest.mark.parametrize(
    ("packages", "code", "wide", "own"),
    [
        ((), (), False, {node}),
        ((), (), True, {node, msgspec, psutil}),
        (("msgspec",), (), False, {node, msgspec}),
        (("msgspec.json", "no_such_package"), (), False, {node, msgspec}),
        ((), ("psutil",), False, {psutil}),  # a library under test, and not what intercepts it
    ],
)
def test_a_debugger_stops_in_the_program(packages, code, wide, own) -> None:
    nodes = SimpleNamespace(packages=lambda: packages, files=list)
    files = ProgramFiles(replace(TARGET, code=code), nodes, wide)
    known = {
        one for one in (node, msgspec, psutil, demi.core.events, pytest) if files.has(one.__file__)
    }
    assert known - {pytest} == own
    assert (pytest in known) is wide
