"""Recognize the test commands of Python, whose requests demi races inside their own process."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit

from demi.core.errors import UsageError
from demi.core.exhaustion import name_exhausted
from demi.core.real_time import SLOWDOWN

if TYPE_CHECKING:
    from demi.webapp.scenes.runners import Runner

DJANGO_RUNNER = "demi.django_runner.RaceRunner"
PLUGIN = "demi.pytest_plugin"
_DISTRIBUTION = "demi-debugger"
_LAUNCHERS = "-m", "run", "exec", "--"
_ENVIRONMENT_MANAGERS = "uv", "poetry", "pdm", "pipenv", "hatch", "pixi"
"""`TOOL run python` is the interpreter of `TOOL run pytest`."""
_PYTHON = re.compile(r"(python|pypy)[\d.]*t?")
_PYTEST_FILES = "pyproject.toml", "pytest.toml", "pytest.ini", ".pytest.ini", "tox.ini", "setup.cfg"
_PROBE = f"""
import importlib.metadata as m, importlib.util as u, json, os, sys
spec = u.find_spec("demi")
has_demi = any(os.path.isfile(p + "/pytest_races.py") for p in spec and spec.submodule_search_locations or ())
is_plugin = any(e.value == {PLUGIN!r} for e in m.entry_points(group="pytest11"))
print(json.dumps([sys.executable, has_demi, is_plugin, bool(u.find_spec("pip"))]))
"""
PROBE_SECONDS = 120 * SLOWDOWN


class _Environment(NamedTuple):
    """The interpreter that runs the tests, and what is installed for it."""

    python: str
    has_demi: bool
    is_plugin: bool
    has_pip: bool


def with_races(command: Sequence[str], options: Sequence[str]) -> list[str] | None:
    """Return a command of pytest or of Django's runner with racing switched on, or None for any other.

    Args:
        command: The user's command, perhaps behind a launcher such as `uv run`.
        options: demi's options for the runner.
    """
    index = _find_runner(command)
    if index is None:
        return None
    rest = command[index + 1 :]
    if _is_pytest(command[index]):
        return [*command[: index + 1], "--demi-races", *options, *rest]
    return [*command[: index + 2], "--testrunner", DJANGO_RUNNER, *options, *rest[1:]]


def is_django_without_script(command: Sequence[str]) -> bool:
    """Return whether a command runs Django's tests through `django-admin` or `python -m django`."""
    index = _find_runner(command)
    return index is not None and os.path.basename(command[index]) in ("django-admin", "django")


def _is_pytest(word: str) -> bool:
    return os.path.basename(word) in ("pytest", "py.test")


def _find_runner(command: Sequence[str]) -> int | None:
    """Return the position of the word that names pytest or Django's script."""
    for index, word in enumerate(command):
        if _is_pytest(word) and (not index or command[index - 1] in _LAUNCHERS):
            return index
        is_django = os.path.basename(word) in ("manage.py", "django-admin", "django")
        if is_django and [*command[index + 1 : index + 2]] == ["test"]:
            return index
    return None


def make_runnable(words: Sequence[str]) -> tuple[list[str], str]:
    """Return a command of `with_races` in a form that loads demi, and a notice if that changes its meaning.

    Raises UsageError if the environment of the tests lacks demi.
    """
    index = _find_runner(words)
    assert index is not None
    found = _probe(words[: index + 1])
    notice = ""
    is_pytest = _is_pytest(words[index])
    if found is not None and not found.has_demi:
        # Whoever has called `.venv/bin/demi` without activating `.venv` means the pytest there.
        is_from_path = "/" not in words[0] and (not index or _PYTHON.fullmatch(words[0]))
        if not (is_from_path and find_spec("pytest" if is_pytest else "django")):
            raise _lacks_demi(found)
        notice = (
            f"the {words[0]} on your PATH belongs to {found.python}, which lacks demi, so the tests run"
            f" with demi's own {sys.executable}"
        )
        module = "pytest" if is_pytest else "django"
        words = (
            [sys.executable, *words[1:]] if index else [sys.executable, "-m", module, *words[1:]]
        )
        index = index or 2
        found = _probe([sys.executable, "-m", module])
    if is_pytest and _needs_naming(words, found):
        words = [*words[: index + 1], "-p", PLUGIN, *words[index + 1 :]]
    return [*words], notice


def check_wrapped_runners(
    words: Sequence[str], runners: Sequence[Runner], has_report: bool, has_failed: bool = False
) -> None:
    """Raise UsageError if a wrapper has started no runner, or one that could not race."""
    for runner in runners:
        if not runner.has_demi:
            raise _lacks_demi(_Environment(runner.words[0], False, False, has_pip=False))
    if not has_report:
        started = runners[0].runner if runners else "neither pytest nor Django's runner"
        ending = ", which has ended before its tests" if runners else ""
        remedy = "correct what its output says"
        if not (runners or has_failed):
            remedy = "leave out --since and --no-proxies, which serve only these runners"
        raise UsageError(f"{shlex.join(words)} has started {started}{ending}", remedy=remedy)


def check_unreported_failure(words: Sequence[str]) -> None:
    """Raise UsageError for a runner that has failed without a report, since that is no race.

    A runner in a container prints its own report, so its exit code stands.
    """
    index = _find_runner(words)
    if index is not None and _interpreter_of(words[: index + 1]):
        limit = name_exhausted("MemoryError")
        raise UsageError(
            f"{shlex.join(words[: index + 1])} has failed before demi could report on its tests",
            remedy="correct what its output says" + (limit and f"; if it lacks memory, {limit}"),
        )


def _probe(runner: Sequence[str]) -> _Environment | None:
    """Ask the interpreter of a runner what it has. Return None if that interpreter is not known."""
    python = _interpreter_of(runner)
    with suppress(OSError, ValueError, TypeError, IndexError, subprocess.TimeoutExpired):
        if python:
            done = subprocess.run(
                [*python, "-c", _PROBE],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=PROBE_SECONDS,
                check=False,
            )
            return _Environment(*json.loads(done.stdout.splitlines()[-1]))
    return None


def _interpreter_of(runner: Sequence[str]) -> list[str]:
    """Return the command that starts the Python of a runner, given the words up to the runner's name."""
    *before, script = runner
    before = before[:-1] if before[-1:] == ["-m"] else before
    is_managed = before[1:2] == ["run"] and os.path.basename(before[0]) in _ENVIRONMENT_MANAGERS
    if before and _PYTHON.fullmatch(os.path.basename(before[-1])):
        return before if is_managed or len(before) == 1 else []
    if before:
        return [*before, "python"] if is_managed else []
    with suppress(OSError, ValueError), open(path := shutil.which(script) or script, "rb") as file:
        line = os.fsdecode(file.readline(4096))
        named = shlex.split(line[2:]) if line.startswith("#!") else []
        if any(_PYTHON.fullmatch(os.path.basename(word)) for word in named):
            return named
        return [
            str(Path(path).with_name("python"))
        ]  # as beside a shim, or a script with a long path
    return []


def _needs_naming(words: Sequence[str], found: _Environment | None) -> bool:
    """Return whether pytest must be told to load the plug-in."""
    texts = [*words, os.environ.get("PYTEST_ADDOPTS", "")]
    for folder in (Path.cwd(), *Path.cwd().parents):
        for name in _PYTEST_FILES:
            with suppress(OSError):
                texts.append((folder / name).read_text("utf-8", "replace"))
    text = " ".join(texts)
    is_off = os.environ.get("PYTEST_DISABLE_PLUGIN_AUTOLOAD") or "--disable-plugin-autoload" in text
    # Under the name of its module, pytest loads it only once however often it is asked to.
    is_named = re.search(r"-p\W*demi(?![\w.-])", text)
    return bool(is_off or (found and not found.is_plugin)) and not is_named


def _lacks_demi(found: _Environment) -> UsageError:
    """Return the error for tests whose environment lacks demi, with the command that installs it."""
    source = _installed_from()
    install = [found.python, "-m", "pip", "install", source]
    if not found.has_pip:
        install = ["uv", "pip", "install", "--python", found.python, source]
    return UsageError(
        "the environment of the tests lacks demi, which races their requests inside their own process",
        where=found.python,
        remedy=f"install it there: {shlex.join(install)}",
    )


def _installed_from() -> str:
    """Return the folder, file or URL from which this demi was installed, or else its name."""
    with suppress(metadata.PackageNotFoundError, ValueError, KeyError):
        origin = json.loads(metadata.distribution(_DISTRIBUTION).read_text("direct_url.json") or "")
        if "vcs_info" in origin:
            return f"{origin['vcs_info']['vcs']}+{origin['url']}"
        url = urlsplit(origin["url"])
        return unquote(url.path) if url.scheme == "file" else url.geturl()
    return _DISTRIBUTION
