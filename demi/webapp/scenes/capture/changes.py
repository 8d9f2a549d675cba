"""Find the files that a change touches, so that only the requests which run them are raced."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterable

from demi.core.errors import UsageError

GIT_SECONDS = 120
_AFFECTS_ALL = re.compile(
    r"(^|/)(migrations/|alembic/|conftest\.py$|settings[^/]*(/|\.py$))|\.sql$"
)


def changed_files(root: str, reference: str) -> list[str]:
    """Return the files, as paths from `root`, that are new or differ from where the branch left a git
    reference. Raises UsageError.
    """

    def git(*arguments: str) -> str:
        """Return the output of a git command."""
        try:
            done = subprocess.run(
                ["git", *arguments], cwd=root, capture_output=True, timeout=GIT_SECONDS, check=False
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise UsageError(f"--demi-races-since needs git: {error}") from None
        if done.returncode:
            problem = os.fsdecode(done.stderr).strip().partition("\n")[0] or "no common commit"
            raise UsageError(
                f"--demi-races-since cannot compare with {reference!r}: {problem}",
                remedy="name a branch or commit, such as origin/main; in CI, fetch its history first",
            )
        return os.fsdecode(done.stdout)

    base = git("merge-base", "--end-of-options", reference, "HEAD").strip()
    top = git("rev-parse", "--show-toplevel").strip()
    names = git("-C", top, "diff", "--name-only", "-z", base, "--")
    names += git("-C", top, "ls-files", "--others", "--exclude-standard", "-z")
    paths = (os.path.join(top, name) for name in names.split("\0") if name)
    return sorted({os.path.relpath(path, os.path.realpath(root)) for path in paths})


def affects_all(files: Iterable[str]) -> bool:
    """Return whether a changed file may matter to any request although none runs it."""
    return any(_AFFECTS_ALL.search(name) and not name.endswith(".pyc") for name in files)
