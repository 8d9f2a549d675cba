"""Name the environment variables that an application's process may be missing.

A process gets only those variables of the shell that the project's own files mention, since any other might
lead it to the user's real data. An installed application is not among these files, so a variable that only
it reads is withheld. Its name is reported, and never its value.
"""

from __future__ import annotations

import importlib.machinery
import os
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from demi.core.errors import TargetError
from demi.core.text_files import skim_text
from demi.webapp.exceptions import find_variable_in
from demi.webapp.multiprocess.deployment import Deployment
from demi.webapp.multiprocess.environment import OF_SHELLS, texts_of

NAMES_MAX = 3
"""Variables that one message names."""
_READ = re.compile(r"""(?:getenv|environ|from_envvar)\W+(?:get\W+)?["']([A-Z][A-Z\d_]+)["']""")
_QUOTED = re.compile(r"""["']([A-Z][A-Z\d]*_[A-Z\d_]+)["']""")


def advise_on_start(deployment: Deployment, output: Sequence[str]) -> str:
    """Return what to do about an application that has printed these lines and does not serve."""
    if variable := find_variable_in("\n".join(output)):
        return f"it may need the variable {variable}: put it into .env"
    if withheld := describe_withheld(deployment):
        return withheld
    file = _locate(deployment.module, deployment.folder)
    if unset := _not_passed(_READ.findall(_read(file)) if file else (), deployment):
        return (
            f"it may need the variable {' or '.join(unset)}, which {deployment.module} reads:"
            " put it into .env"
        )
    return "try starting it by hand in its folder; you can put the variables it needs in .env"


def describe_withheld(deployment: Deployment) -> str:
    """Return advice on the shell's variables that an application's package names but does not get, or ""."""
    package = deployment.module.partition(".")[0]
    file = _locate(package, deployment.folder)
    if file is None:
        return ""
    source = texts_of(file.parent) if file.name == "__init__.py" else _read(file)
    named = {*_READ.findall(source), *_QUOTED.findall(source)}
    withheld = _not_passed(sorted(named & os.environ.keys()), deployment)
    if not withheld:
        return ""
    return (
        f"{package} may need the variable {' or '.join(withheld)}, which demi does not pass on from"
        f" your shell: put it into .env, or pass --env {withheld[0]}"
    )


def _not_passed(names: Iterable[str], deployment: Deployment) -> list[str]:
    """Return the first few of some variables that the application's process does not get."""
    passed = {*deployment.servers[deployment.service].environment, *OF_SHELLS}
    return [name for name in dict.fromkeys(names) if name not in passed][:NAMES_MAX]


def _read(file: Path) -> str:
    """Return the text of a source file."""
    return skim_text(file, TargetError)


def _locate(module: str, folder: Path) -> Path | None:
    """Return the source file of a module in the project or its environment, without importing anything."""
    environments = sorted(folder.glob("*venv/lib/python*/site-packages"))
    places = [*map(str, (folder, folder / "src", *environments)), *sys.path]
    file = None
    for name in module.split(".") if module else ():
        spec = importlib.machinery.PathFinder.find_spec(name, places)
        if spec is None:
            return None
        places = list(spec.submodule_search_locations or ())
        file = spec.origin
    return Path(file) if file and file.endswith(".py") else None
