"""Recorded traces with parts changed by chance: refused with a TraceError, or shown by every picture."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

import pytest

from demi.cli.commands.view import render_trace_messages
from demi.core.errors import TraceError
from demi.export.registry import FORMATS
from demi.export.report import report
from demi.export.steps import Source
from demi.trace.codec import loads

ROOT = Path(__file__).parent.parent.parent
SMALL = ("sdn/R1", "sdn/in-flight", "raft/raft-58b", "pysyncobj/84")
VALUES: list[Any] = [
    None,
    True,
    0,
    -1,
    2**62,
    1.5,
    "",
    "x",
    "\x1b[2J",
    [],
    [1],
    {},
    {"a": {"b": []}},
]
WRITERS = [form.write for form in FORMATS.values()]


def places(value: Any, found: list[tuple[Any, Any]]) -> list[tuple[Any, Any]]:
    """Every (container, key) in a JSON value."""
    inside = value.items() if isinstance(value, dict) else enumerate(value)
    for key, part in list(inside):
        found.append((value, key))
        if isinstance(part, dict | list):
            places(part, found)
    return found


def mutated(lines: list[str], draw: random.Random) -> bytes:
    """One to three changes: of a value, of a name, of the order of lines."""
    lines = list(lines)
    for _ in range(draw.randrange(1, 4)):
        at = draw.randrange(len(lines))
        way = draw.randrange(6)
        if way == 0:
            del lines[at]
        elif way == 1:
            lines[at], lines[at - 1] = lines[at - 1], lines[at]
        else:
            data = json.loads(lines[at])
            where, key = draw.choice(places(data, []))
            if way == 2:
                del where[key]
            else:
                where[key] = draw.choice(VALUES)
            lines[at] = json.dumps(data)
        if not lines:
            break
    return "".join(line + "\n" for line in lines).encode()


def shown(count: int, seed: int) -> int:
    """How many of so many mutated traces are read; what is read goes through one writer each."""
    draw, read = random.Random(seed), 0
    originals = [
        (ROOT / f"traces/{name}.min.jsonl").read_text("utf-8").splitlines() for name in SMALL
    ]
    for number in range(count):
        try:
            trace = loads(mutated(draw.choice(originals), draw))
        except TraceError:
            continue
        read += 1
        writer = number % (len(WRITERS) + 2)
        if writer < len(WRITERS):
            WRITERS[writer](Source(trace, "a.jsonl"))
        elif writer == len(WRITERS):
            report([Source(trace, "a.jsonl")])
        else:
            render_trace_messages(trace, 100)
    return read


@pytest.mark.slow
def test_mutated_traces_are_refused_or_shown() -> None:
    assert shown(200, seed=1) > 40


@pytest.mark.soak
def test_ten_thousand_of_them() -> None:
    assert shown(10_000, seed=2) > 2000
