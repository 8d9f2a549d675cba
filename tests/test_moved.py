"""Modules and settings of earlier releases work under their old names, which lead to today's."""

from __future__ import annotations

import importlib
from importlib.util import module_from_spec
from pathlib import Path

import pytest
from demi.old_names import spec_of, today

import demi
from demi.core.moved import MODULES, NAMES
from demi.targets.raft import TARGET as RAFT
from demi.trace.codec import load

TRACE = Path(__file__).parent.parent / "traces" / "raft" / "raft-45.min.jsonl"


@pytest.mark.parametrize(
    "old", ["demi.cluster", "demi.interpose.aio", "demi.oracle", "demi.version"]
)
def test_an_old_module_has_what_the_new_one_has(old: str) -> None:
    new = importlib.import_module(today(old))
    names = [name for name in vars(new) if not name.startswith("_")]
    assert names
    found = importlib.import_module(old)
    assert all(getattr(found, name) is getattr(new, name) for name in names)


@pytest.mark.slow
def test_every_moved_module_and_definition_resolves_by_its_old_path() -> None:
    for old in sorted(MODULES.keys() - {"targets"}):
        assert importlib.import_module(old).__doc__ == importlib.import_module(today(old)).__doc__
    for old, definitions in NAMES.items():
        for name, location in definitions.items():
            module, _, new_name = location.partition(":")
            expected = getattr(importlib.import_module(module), new_name)
            found = getattr(importlib.import_module(old), name)
            # An old module with the name of a function takes its place, and can be called instead.
            assert found is expected or found._function is expected, f"{old}.{name}"


def test_what_was_below_an_old_module_is_below_the_new_one() -> None:
    assert today("demi.interpose.aio.timers") == "demi.interpose.asyncio.timers"
    found = importlib.import_module("demi.interpose.aio.timers")
    assert found.Timers is importlib.import_module("demi.interpose.asyncio.timers").Timers


@pytest.mark.parametrize(
    "name", ["demi.nothing", "demi.oracle.nothing", "demi.interpose.aio.nothing"]
)
def test_other_missing_modules_are_as_ever(name: str) -> None:
    assert demi.__version__
    with pytest.raises(ModuleNotFoundError, match=rf"^No module named '{name}'$"):
        importlib.import_module(name)


def test_targets_were_a_package_of_their_own() -> None:
    """In this checkout the folder `targets` is found first, so Python does not ask for it."""
    spec = spec_of("targets.raft")
    assert spec is not None and spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    assert module.TARGET is RAFT


@pytest.mark.slow
def test_an_emitted_test_of_an_earlier_release_still_asks() -> None:
    from demi.minimizer.regression import violates

    config = load(TRACE).header.config
    assert violates(RAFT, TRACE.read_text("utf-8"), config) == "ElectionSafety"
