"""Say what to do about a wrapper that installs packages before its tests, since runs have no internet."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence

_FLAGS = {"tox": ("--notest", "--skip-pkg-install"), "nox": ("--install-only", "-R")}
"""For each tool, the flag with which it only installs, and the one with which it only runs the tests."""


def advise_installing(words: Sequence[str], installers: Sequence[str]) -> str:
    """Return the steps after which a command needs no internet. `installers` are those that it starts."""
    if not installers:
        return "tests have no internet, so install what the command downloads beforehand"
    tool = installers[0]
    only_install, only_test = _FLAGS[tool]
    again = "Repeat the first step after each change, since it installs your code"
    if tool not in map(os.path.basename, words):
        return (
            f"tests have no internet, so let {tool} run with {only_install} first, and then with"
            f" {only_test} below demi. {again}"
        )
    end = words.index("--") if "--" in words else len(words)
    first = shlex.join([*words[:end], only_install])
    second = shlex.join([*words[:end], *{only_test}.difference(words), *words[end:]])
    return (
        f"tests have no internet, so run `{first}` first, and then `demi test -- {second}`. {again}"
    )
