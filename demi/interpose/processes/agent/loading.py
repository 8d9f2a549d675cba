"""Make the Python processes of a command start an agent."""

from __future__ import annotations

import os
from collections.abc import Mapping

FOLDER = os.path.dirname(__file__)
TESTS, HOLDS, DEBUGGER = "demi_holds:install", "demi_holds:listen", "demi_pdb:install"
"""The functions that start the agents of `demi test`, of a target's holds, and of `demi debug`."""
RUNNERS = "demi_runners:for_tests"
"""With this one, the test runners below a command announce themselves to `demi test`."""


def with_agent(environment: Mapping[str, str], agent: str) -> dict[str, str]:
    """Return an environment in which every Python process starts one more agent."""
    path = os.pathsep.join(filter(None, [FOLDER, environment.get("PYTHONPATH")]))
    agents = " ".join(dict.fromkeys([*environment.get("DEMI_AGENTS", "").split(), agent]))
    return {**environment, "PYTHONPATH": path, "DEMI_AGENTS": agents}


def without_agent(environment: Mapping[str, str], agent: str) -> dict[str, str]:
    """Undo `with_agent`, and keep the order of the other variables."""
    rest = dict(environment)
    agents = rest.get("DEMI_AGENTS", "").split()
    if agent not in agents:
        return rest
    agents.remove(agent)
    folders = rest.get("PYTHONPATH", "").split(os.pathsep)
    if FOLDER in folders:
        folders.remove(FOLDER)
    rest |= {"DEMI_AGENTS": " ".join(agents), "PYTHONPATH": os.pathsep.join(folders)}
    for name in ("DEMI_AGENTS", "PYTHONPATH"):
        if not rest[name]:
            del rest[name]
    return rest


def without_site(environment: Mapping[str, str]) -> dict[str, str]:
    """Return an environment whose agents also start under `python -S`, which skips `sitecustomize`.

    Python imports the module of each category that a warning filter names.
    """
    filters = [environment.get("PYTHONWARNINGS"), "ignore::demi_no_site.Unused"]
    return {**environment, "PYTHONWARNINGS": ",".join(filter(None, filters))}
