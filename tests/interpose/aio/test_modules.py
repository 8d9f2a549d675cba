"""Isolated packages: every host, and every start of it, has its own copy."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from aio_programs import do, ext

from demi.core.errors import ContractError, TargetError
from demi.core.events import Kind
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.notices import take_notices

PACKAGE = {
    "__init__.py": """
from .box import Box

def late():
    from . import attic
    return attic

def check():
    from .box import Box as found
    if found is not Box:
        raise TypeError("this is no Box")

def fail():
    raise ValueError("full")
""",
    "box.py": "class Box:\n    names = []\n",
    "attic.py": "KEPT = []\n",
}


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    folder = tmp_path / "cellar"
    folder.mkdir()
    for name, text in PACKAGE.items():
        (folder / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    yield folder
    assert not [name for name in sys.modules if name.split(".")[0] == "cellar"]


async def keeper(host: Host) -> None:
    cellar = host.module("cellar")
    cellar.Box.names.append(host.name)
    attic = cellar.late()
    attic.KEPT.append(host.name)
    host.state = (
        tuple(cellar.Box.names),
        tuple(attic.KEPT),
        cellar.late() is attic,
        Path(cellar.__file__).name,
        cellar.Box.__module__,
    )


def test_state_in_classes_and_modules_is_per_host_and_per_start(package: Path) -> None:
    world = AsyncioWorld({"a": Service(keeper), "b": Service(keeper)}, isolate=["cellar"])
    try:
        for seed in (1, 2):
            world.reset(seed)
            for node, name in enumerate("ab"):
                mine = (name,)
                expected = (mine, mine, True, "__init__.py", "cellar.box")
                assert world.observe().state(node) == expected
        do(world, ext(Kind.CRASH, "b"))
        do(world, ext(Kind.RESTART, "b"))
        assert world.observe().state(1)[:2] == (("b",), ("b",))
    finally:
        world.close()


def test_what_is_not_isolated_and_what_is_missing_say_so(package: Path) -> None:
    async def asks(host: Host) -> None:
        host.module("attic")

    with pytest.raises(ContractError, match="is shared by all nodes") as caught:
        AsyncioWorld({"a": Service(asks)}, isolate=["cellar"])
    assert "isolate=('attic',)" in caught.value.remedy
    with pytest.raises(TargetError, match="cannot be imported") as missing:
        AsyncioWorld({"a": Service(keeper)}, isolate=["no_such_cellar"])
    assert missing.value.remedy == "pip install no_such_cellar"


def test_a_module_that_a_host_imports_while_it_runs_is_its_own(package: Path) -> None:
    async def service(host: Host) -> None:
        host.state = ()

    def imports(host: Host, args: object) -> None:
        attic = host.module("cellar.attic")
        attic.KEPT.append(host.name)
        host.state = (*attic.KEPT, host.module("cellar").late() is attic)

    world = AsyncioWorld(
        {name: Service(service) for name in "ab"}, isolate=["cellar"], inputs={"imports": imports}
    )
    try:
        for name in ("a", "b", "a"):
            do(world, ext(Kind.INJECT, name, label="imports"))
        assert [world.observe().state(node) for node in (0, 1)] == [("a", "a", True), ("b", True)]
    finally:
        world.close()


USER = """
import cellar

async def meets(host):
    cellar.check()

async def fails(host):
    cellar.fail()
"""


@pytest.mark.slow
def test_a_package_that_is_also_imported_at_the_top_is_a_mistake_of_the_target(
    package: Path,
) -> None:
    """Two copies with the same names are not the same, which is no fault of the system."""
    (package.parent / "cellar_user.py").write_text(USER)
    user = importlib.import_module("cellar_user")
    try:
        with pytest.raises(TargetError, match=r"cellar is loaded twice.*this is no Box") as caught:
            AsyncioWorld({"a": Service(user.meets)}, isolate=["cellar"])
        assert caught.value.where.endswith("cellar_user.py:5")
        assert "host.module('cellar')" in caught.value.remedy
        world = AsyncioWorld({"a": Service(user.fails)}, isolate=["cellar"])
        failure, (notice,) = world.current.failure, take_notices(world)
        world.close()
        assert failure is not None and failure.error == "ValueError", "one copy alone is as ever"
        assert notice.startswith("cellar is loaded twice: cellar_user.py imports it at its top")
    finally:
        for name in [name for name in sys.modules if name.startswith("cellar")]:
            del sys.modules[name]
