"""Reach the Python runners below a wrapper such as `make test`, and remember how they were started."""

from __future__ import annotations

import json
import os
import shutil
import site
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from demi.core.redaction import gather_secrets
from demi.interpose.processes.agent import loading
from demi.interpose.processes.agent.demi_races import REPORTS, REQUEST

STORED_RUNNERS = ".demi/commands/runners.json"
SELECTION = "DEMI_RACES_TESTS"
"""Names, in JSON, the tests or their files or classes that a runner keeps for a replay."""
_AGENT = "demi_races:install"
_PACKAGE_FOLDER = Path(__file__).parents[3]


class Runner(msgspec.Struct, frozen=True):
    """A test runner, as it has announced itself.

    Attributes:
        words: The command line of its process.
        variables: Its environment. Once stored, only what the wrapper has set.
        has_demi: Whether it could import demi.
        has_application: Whether it has imported a web framework.
        is_wrapped: False for a command that the user has given, whose options a test may need.
    """

    runner: str
    words: tuple[str, ...]
    folder: str
    variables: dict[str, str]
    has_demi: bool = True
    has_application: bool = True
    is_wrapped: bool = True


def agent_variables(
    environment: Mapping[str, str], folder: Path | None, options: Sequence[str] | None
) -> dict[str, str]:
    """Return the variables with which runners announce themselves in a folder, and race with some options."""
    variables = loading.with_agent(environment, _AGENT)
    variables = {name: variables[name] for name in ("PYTHONPATH", "DEMI_AGENTS")}
    if folder is not None:
        variables[REPORTS] = str(folder)
    if options is not None:
        request = {
            "options": options,
            "python": sys.implementation.cache_tag,
            "path": [*site.getsitepackages(), str(_PACKAGE_FOLDER)],
        }
        variables[REQUEST] = json.dumps(request)
    return variables


def announced_runners(folder: Path) -> list[Runner]:
    """Return the runners that have announced themselves in a folder, in the order of their ends."""
    files = sorted(folder.glob("*.runner"))
    return [msgspec.convert(json.loads(file.read_bytes()), Runner) for file in files]


def with_own_options(command: Sequence[str]) -> list[Runner]:
    """Return a command of pytest as a runner to remember, if it has options that tests may need."""
    names = [os.path.basename(word) for word in command]
    program = shutil.which(command[0]) if "pytest" in names else None
    if program is None:
        return []
    options = {word for word in command[names.index("pytest") :] if word.startswith("-")}
    words = os.path.abspath(program), *command[1:]
    runner = Runner("pytest", words, os.getcwd(), {}, is_wrapped=False)
    return [runner] if options - {"-q", "-v", "-x", "-k"} else []


def is_selected(test: str) -> bool:
    """Return whether a runner is to keep a test. Only a replay selects."""
    selection = json.loads(os.environ.get(SELECTION, "null"))
    return selection is None or any(
        test == name or test.startswith((f"{name}::", f"{name}.")) for name in selection
    )


def remember_runners(root: Path, tests: Iterable[str], runners: Sequence[Runner]) -> None:
    """Store how the runner of each test was started, for its replay. Without runners, forget that.

    A trace is data that anybody may have written, so a command comes only from this file. Raises OSError.
    """
    stored = _load(root)
    before = dict(stored)
    for test in tests:
        stored.pop(test, None)
        if runner := next((one for one in runners if _may_have_run(one, test)), None):
            stored[test] = replace(
                runner,
                folder=os.path.relpath(runner.folder, root),
                variables=_own_variables(runner),
            )
    if stored != before:
        path = root / STORED_RUNNERS
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)  # A variable may be a password.
        data = gather_secrets().stand_ins.data(msgspec.to_builtins(stored))
        path.write_text(json.dumps(data), encoding="utf-8")


def stored_runner(root: Path, test: str) -> Runner | None:
    """Return the runner that has last raced a test, if it was stored, unless its interpreter has gone."""
    runner = _load(root).get(test)
    return runner if runner is not None and os.path.isfile(runner.words[0]) else None


def discovery_root(label: str) -> str | None:
    """Return the folder that must be on `sys.path` to load a test or its class by name, if it is not.

    Discovery names a test relative to a folder that it adds: the one above the package in which it starts,
    or the one in which it starts if that is no package.
    """
    parts = label.split(".")
    modules = [os.path.join(*parts[:-n]) for n in (1, 2) if parts[:-n]]

    def has_module(root: str) -> bool:
        files = (module + end for module in modules for end in (".py", "/__init__.py"))
        return any(os.path.isfile(os.path.join(root, file)) for file in files)

    if any(map(has_module, sys.path)):
        return None
    here = Path.cwd()
    above = next((one for one in (here, *here.parents) if not (one / "__init__.py").exists()), here)
    if has_module(str(above)):
        return str(above)
    for root, folders, files in os.walk(here):
        if has_module(root) and "__init__.py" not in files:
            return root
        is_environment = "pyvenv.cfg" in files
        folders[:] = [] if is_environment else sorted(one for one in folders if one[0] != ".")
    return None


def _load(root: Path) -> dict[str, Runner]:
    with suppress(OSError, ValueError, msgspec.ValidationError):
        data = gather_secrets().originals.data(json.loads((root / STORED_RUNNERS).read_bytes()))
        return msgspec.convert(data, dict[str, Runner])
    return {}


def _may_have_run(runner: Runner, test: str) -> bool:
    """Return whether a test's name fits a runner. Only pytest's begin with a file."""
    file, separator, _ = test.partition("::")
    if runner.runner != "pytest":
        return not separator
    return Path(runner.folder, file).is_file()


def _own_variables(runner: Runner) -> dict[str, str]:
    """Return the variables that a wrapper has set for its runner, without demi's."""
    own = {
        name: value
        for name, value in runner.variables.items()
        if os.environ.get(name) != value and not name.startswith(("DEMI_RACES", "DEMI_AGENTS"))
    }
    folders = own.pop("PYTHONPATH", "").split(os.pathsep)
    if path := os.pathsep.join(one for one in folders if one and one != loading.FOLDER):
        own["PYTHONPATH"] = path
    return own
