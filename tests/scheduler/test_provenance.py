"""The versions that a trace keeps: what the target's sources import, and nothing else."""

from __future__ import annotations

import platform
from importlib.metadata import version
from pathlib import Path

import pytest

from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.scheduler.sources import differences, versions_of

HERE = {"python": platform.python_version()}


def versions(spec: str) -> dict[str, str]:
    return versions_of(load_target(spec, read_configuration(Path.cwd())).target)


@pytest.mark.slow
def test_only_what_the_target_imports_counts() -> None:
    assert versions("raft") == HERE
    assert versions("aiohttp_shop") == HERE | {"aiohttp": version("aiohttp")}


def test_programs_that_are_named_in_texts_are_followed(tmp_path: Path) -> None:
    (tmp_path / "parts").mkdir()
    (tmp_path / "parts" / "__init__.py").write_text("from . import helper\n")
    (tmp_path / "parts" / "sub.py").write_text("import pluggy, json\nimport nowhere_at_all\n")
    (tmp_path / "program.py").write_text("def main():\n    from parts.sub import x\n")
    (tmp_path / "system.py").write_text(
        (Path(__file__).parent.parent / "cli" / "toy.py").read_text("utf-8")
        + '\nMAIN = "program:main"\n'
    )
    assert versions(str(tmp_path / "system.py")) == HERE | {"pluggy": version("pluggy")}


@pytest.mark.slow
def test_a_folder_of_installed_packages_is_not_the_users(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As `pip install --target` makes one."""
    site = tmp_path / "vendored"
    (site / "peck-1.5.dist-info").mkdir(parents=True)
    (site / "peck-1.5.dist-info" / "METADATA").write_text("Name: peck\nVersion: 1.5\n")
    (site / "peck.py").write_text("import pluggy\n")
    (site / "program.py").write_text("import peck\n\n\ndef main():\n    pass\n")
    monkeypatch.syspath_prepend(site)
    (tmp_path / "system.py").write_text(
        (Path(__file__).parent.parent / "cli" / "toy.py").read_text("utf-8")
        + '\nMAIN = "program:main"\n'
    )
    assert versions(str(tmp_path / "system.py")) == HERE | {"peck": "1.5"}


def test_only_what_differs_is_told() -> None:
    recorded = {"python": "3.12.1", "aiohttp": "3.9.0", "yarl": "1.0"}
    here = {"python": "3.12.1", "aiohttp": "3.14.5"}
    assert differences(recorded, here) == "aiohttp 3.9.0 (here 3.14.5), yarl 1.0 (here none)"
    assert differences({}, here) == ""


SYSTEM = '''"""A shop.

It takes orders
from pytest that nobody imports, and
import hypothesis is only said here.
"""
from typing import TYPE_CHECKING

import demi
{imports}
if TYPE_CHECKING:
    import rich

class N(demi.Node):
    pass

t = demi.actors("w", {{"a": N}})

@t.invariant
def ok(view):
    return None
'''


def test_a_word_of_a_docstring_is_no_import(tmp_path: Path) -> None:
    """A target of actors with an invariant and no input, which holds its functions in objects with slots."""
    (tmp_path / "plain.py").write_text(SYSTEM.format(imports=""))
    (tmp_path / "more.py").write_text(SYSTEM.format(imports="import pluggy"))
    assert versions(str(tmp_path / "plain.py")) == HERE
    assert versions(str(tmp_path / "more.py")) == HERE | {"pluggy": version("pluggy")}
