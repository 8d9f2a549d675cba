"""The wheel: what it holds, and that it works in an environment that holds nothing else.

Slow, since each environment is installed from the package index; without one they skip with the reason.
"""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from collections.abc import Sequence
from pathlib import Path

import pytest
from prepared import compile_libraries

import demi

ROOT = Path(__file__).parent.parent
KINDS = ("actor", "asyncio", "threads")
pytestmark = pytest.mark.needs("install")


def run(
    words: Sequence[str | Path], folder: Path, expect: Sequence[int] = (0,), **more: str
) -> str:
    """What a command printed.  Its environment names no checkout."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("PYTHON", "PIP_CON"))}
    environment |= {"COLUMNS": "80", "NO_COLOR": "1", **more}
    done = subprocess.run(
        [str(word) for word in words],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    assert done.returncode in expect, f"{words}: {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout + done.stderr


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    words = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "-w", folder, ROOT]
    done = subprocess.run([str(w) for w in words], capture_output=True, text=True, check=False)
    if done.returncode and "No matching distribution" in done.stderr:
        pytest.skip("the build backend cannot be downloaded: no package index here")
    assert done.returncode == 0, done.stderr
    (found,) = folder.glob("*.whl")
    return found


@pytest.fixture(scope="module")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of programs of an environment with the wheel and what it depends on."""
    folder = tmp_path_factory.mktemp("environment")
    uv = [sys.executable, "-m", "uv", "--quiet"]
    run([*uv, "venv", "--python", sys.executable, folder], folder)
    run([*uv, "pip", "install", "--python", folder / "bin" / "python", wheel], folder)
    compile_libraries(next(folder.glob("lib/*/site-packages")))
    return folder / "bin"


def test_the_wheel_holds_demi_and_nothing_else(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = archive.namelist()
        metadata = next(name for name in names if name.endswith("METADATA"))
        text = archive.read(metadata).decode()
    assert {name.split("/")[0] for name in names} == {"demi", metadata.split("/")[0]}
    for name in ("demi/py.typed", "demi/targets/raft/__init__.py", "demi/viewer/viewer.tcss"):
        assert name in names
    assert any(name.endswith("licenses/LICENSE") for name in names)
    assert f"Version: {demi.__version__}\n" in text
    assert "License-Expression: Apache-2.0\n" in text
    assert "the demi developers" in text


def test_a_tag_names_the_version() -> None:
    words = ["git", "tag", "--points-at", "HEAD", "v*"]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"no history here: {done.stderr.strip()}")
    assert done.stdout.split() in ([], [f"v{demi.__version__}"])


def test_site_packages_gain_one_package(installed: Path) -> None:
    (site,) = installed.parent.glob("lib/python*/site-packages")
    assert not (site / "targets").exists()
    assert sorted(path.name for path in site.glob("demi*")) == [
        "demi",
        f"demi_debugger-{demi.__version__}.dist-info",
    ]


def test_the_commands_work_on_what_is_there(installed: Path, tmp_path: Path) -> None:
    demonstration = run([installed / "demi", "demo"], tmp_path)
    assert "VIOLATED" in demonstration
    assert "pip install pysyncobj" in demonstration
    listed = run([installed / "demi", "targets"], tmp_path)
    assert "pip install aiohttp" in listed
    assert (
        run([installed / "python", "-m", "demi", "--version"], tmp_path)
        .strip()
        .endswith(demi.__version__)
    )


@pytest.mark.parametrize("kind", KINDS)
def test_each_skeleton_is_found_shrunk_and_viewed(
    kind: str, installed: Path, tmp_path: Path
) -> None:
    run([installed / "demi", "init", kind, f"my_{kind}.py"], tmp_path)
    found = run([installed / "demi", "fuzz", f"my_{kind}.py", "--seed", "1"], tmp_path, (1,))
    assert "minimized" in found
    (trace,) = (tmp_path / "traces").rglob("*.min.jsonl")
    assert "VIOLATED" in run([installed / "demi", "view", trace, "--plain"], tmp_path, (0, 1))


def test_types_reach_the_user(installed: Path, tmp_path: Path) -> None:
    example = tmp_path / "two_phase_commit.py"
    example.write_text((ROOT / "examples" / "two_phase_commit.py").read_text("utf-8"), "utf-8")
    mypy = [sys.executable, "-m", "mypy", "--python-executable", installed / "python"]
    checked = run([*mypy, "--strict", example], tmp_path)
    assert "Success: no issues found" in checked
