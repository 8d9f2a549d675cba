"""Find the virtual environment of the user's project, for a demi that is installed somewhere else.

`uv tool` and `pipx` give demi an environment of its own, which lacks the project's packages. If both
environments have the same version of Python, demi imports from the project's. Otherwise its compiled
packages would not load, and demi says how to install itself there.
"""

from __future__ import annotations

import json
import os
import shlex
import site
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path

DISTRIBUTION = "demi-debugger"
_TOOL_MARKERS = ("uv-receipt.toml", "pipx_metadata.json")
_USUAL_FOLDERS = (".venv", "venv")


@dataclass(frozen=True, slots=True)
class ProjectEnvironment:
    """A virtual environment other than the one that demi runs in."""

    folder: Path
    packages: Path
    """Its `site-packages`."""

    @property
    def python(self) -> Path:
        """Its interpreter."""
        return self.folder / "bin" / "python"

    @property
    def version(self) -> str:
        """Its version of Python, such as `3.12`."""
        return self.packages.parent.name.removeprefix("python")

    @property
    def is_compatible(self) -> bool:
        """Whether this process can load its compiled packages."""
        return self.packages.parent.name == Path(sysconfig.get_path("purelib")).parent.name


def is_installed_as_tool() -> bool:
    """Return whether demi runs in an environment that `uv tool` or `pipx` has made for it alone."""
    return any(Path(sys.prefix, marker).exists() for marker in _TOOL_MARKERS)


def find_project_environment(folder: Path) -> ProjectEnvironment | None:
    """Return the activated environment, or else that of the project which contains a folder.

    Returns None if there is none, or if demi already runs in it.
    """
    candidates = [Path(os.environ["VIRTUAL_ENV"])] if os.environ.get("VIRTUAL_ENV") else []
    folder = folder.absolute()
    projects = (path for path in (folder, *folder.parents) if (path / "pyproject.toml").is_file())
    for project in (folder, next(projects, folder)):
        candidates += [project / name for name in _USUAL_FOLDERS]
    if os.environ.get("CONDA_PREFIX"):
        candidates.append(Path(os.environ["CONDA_PREFIX"]))
    for candidate in candidates:
        found = sorted(path.resolve() for path in candidate.glob("lib/python3*/site-packages"))
        if found and (candidate / "bin" / "python").exists():
            is_own = candidate.samefile(sys.prefix)
            return None if is_own else ProjectEnvironment(candidate, found[-1])
    return None


def use_project_packages(folder: Path) -> None:
    """If demi is installed as a tool, make the project's packages importable, ahead of its own."""
    environment = find_project_environment(folder) if is_installed_as_tool() else None
    if environment is None or not environment.is_compatible:
        return
    if str(environment.packages) in sys.path:
        return
    before = [*sys.path]
    site.addsitedir(str(environment.packages))  # It also follows the links of editable installs.
    added = [path for path in sys.path if path not in before]
    own = sysconfig.get_path("purelib")
    position = before.index(own) if own in before else len(before)
    sys.path[:] = [*before[:position], *added, *before[position:]]


def advise_on_missing_package(folder: Path) -> str:
    """Return what to do if a package is missing because demi runs in another environment, or ""."""
    environment = find_project_environment(folder)
    if environment is None:
        if not is_installed_as_tool():
            return ""
        return (
            "demi is installed as a tool and has found no environment of this project;"
            f" activate it, or install demi into it: pip install {_requirement()}"
        )
    if str(environment.packages) in sys.path:
        return ""
    python = shlex.quote(os.path.relpath(environment.python))
    demi = shlex.quote(os.path.relpath(environment.python.with_name("demi")))
    if environment.python.with_name("demi").exists():
        return f"the project has its own environment; run {demi} instead"
    has_pip = (environment.packages / "pip").is_dir()
    install = f"{python} -m pip install" if has_pip else f"uv pip install --python {python}"
    return (
        f"the project has its own environment, with Python {environment.version}; install demi"
        f" into it with `{install} {_requirement()}`, and run {demi}"
    )


def _requirement() -> str:
    """Return the argument for `pip install` that installs demi from where this one came."""
    from importlib.metadata import PackageNotFoundError, distribution
    from urllib.parse import unquote

    try:
        origin = json.loads(distribution(DISTRIBUTION).read_text("direct_url.json") or "{}")
    except PackageNotFoundError, ValueError:
        return DISTRIBUTION
    url = str(origin.get("url", DISTRIBUTION))
    if "vcs_info" in origin:
        return shlex.quote(f"{origin['vcs_info']['vcs']}+{url}")
    return shlex.quote(unquote(url.removeprefix("file://")) if url.startswith("file://") else url)
