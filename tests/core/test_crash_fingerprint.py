"""A crash is known by its exception, its function and the text of the line; edits elsewhere change none."""

from __future__ import annotations

import importlib.util
import json
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from demi.core.invariant import same_bug
from demi.interpose.python.call_sites import failure_of

PROGRAM = """
def get(table, key):
    value = table[key]
    if value:
        value = table[key + key]
    return value


def other(table, key):
    value = table[key]
    return value


def read(text):
    import json

    return json.loads(text)
"""


def module(tmp_path: Path, text: str, name: str) -> ModuleType:
    path = tmp_path / f"{name}.py"
    path.write_text(text)
    spec = importlib.util.spec_from_file_location(name, path)
    assert spec is not None and spec.loader is not None
    made = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(made)
    return made


def fingerprint(function: Any, *args: Any) -> str:
    """The key of the violation that a handler raising like this shows."""
    with pytest.raises(Exception) as caught:
        function(*args)
    return failure_of("n", caught.value).detail().key


def test_lines_of_one_function_and_functions_are_told_apart(tmp_path: Path) -> None:
    program = module(tmp_path, PROGRAM, "one")
    first = fingerprint(program.get, {}, "a")
    assert first.startswith("KeyError@get:") and len(first) == len("KeyError@get:") + 4
    assert first == fingerprint(program.get, {"b": 1}, "c"), "values do not matter"
    assert first != fingerprint(program.get, {"a": 1}, "a"), "another line of the function"
    assert fingerprint(program.other, {}, "a").split(":")[1] != first.split(":")[1]


def test_edits_elsewhere_change_nothing(tmp_path: Path) -> None:
    one = module(tmp_path, PROGRAM, "one")
    edited = PROGRAM.replace(
        "def get(table, key):\n", "import os\n\ndef get(table, key):\n    os.sep\n"
    )
    two = module(tmp_path, edited.replace("    if value:\n", "    if value is not None:\n"), "two")
    assert fingerprint(one.get, {}, "a") == fingerprint(two.get, {}, "a")
    assert fingerprint(one.get, {"a": 1}, "a") == fingerprint(two.get, {"a": 1}, "a")


def test_equal_lines_of_one_function_are_told_apart(tmp_path: Path) -> None:
    text = "def twice(a, b):\n    a.pop()\n    b.pop()\n    a.pop()\n"
    program = module(tmp_path, text, "twice")
    assert fingerprint(program.twice, [], [1]) != fingerprint(program.twice, [1], [1])


def test_what_the_library_raises_has_the_line_that_called_it(tmp_path: Path) -> None:
    program = module(tmp_path, PROGRAM, "one")
    mine = fingerprint(program.read, "{")
    assert mine.startswith("JSONDecodeError@read:"), "the function that called the library"
    with pytest.raises(json.JSONDecodeError) as caught:
        json.loads("{")
    assert failure_of("n", caught.value).detail().key != mine


def test_an_older_trace_names_a_crash_without_its_line() -> None:
    assert same_bug("crash/KeyError@get", "crash/KeyError@get:1f2e")
    assert same_bug("crash/KeyError@get:1f2e", "crash/KeyError@get:1f2e")
    assert not same_bug("crash/KeyError@get:1f2e", "crash/KeyError@get:1f2f")
    assert not same_bug("crash/KeyError@get", "crash/KeyError@getter:1f2e")
    assert not same_bug("Order", "Order/easy")
