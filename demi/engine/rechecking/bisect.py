"""Find the release or commit in which a violation appeared or was fixed.

A minimized trace is a test that each version of the code answers in milliseconds. Each version is
tested in a process of its own, which finds the release or the checkout first on its module path. A
version that cannot be tested is skipped; if such versions lie next to the change, the result is a
range. A commit that is older than the target's file is tested with today's copy of that file.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from demi.core.errors import UsageError, nearest
from demi.engine.rechecking.recheck import recheck_finding
from demi.engine.rechecking.reproduction import Reproduction
from demi.store.findings import GONE, STILL, UNCLEAR

INSTALL_SECONDS = 600.0
_AVAILABLE_VERSIONS = re.compile(r"^Available versions: (.+)$", re.M)

Checkout = tuple[Path, Mapping[str, str]]
"""The directory and the environment in which a process has a certain version."""

Provider = Callable[[int], Checkout | str]
"""Makes the version with this index ready, or returns the reason why it cannot."""


@dataclass(frozen=True, slots=True)
class BisectQuestion:
    """The failure that a bisection looks for: the trace to replay against each version, and the
    fingerprint of its violation.
    """

    trace: Path
    fingerprint: str
    spec: str
    """The value of `--target`, or "" if the trace identifies its target."""

    @property
    def target_options(self) -> list[str]:
        """`--target` as command-line options."""
        return ["--target", self.spec] if self.spec else []


@dataclass(frozen=True, slots=True)
class CodeChange:
    """The indices of two versions with different results. Those between them cannot be tested."""

    before: int
    after: int


@dataclass(frozen=True, slots=True)
class Bisection:
    """The result of `bisect_versions`."""

    change: CodeChange | bool | None
    """See `change_between`."""
    tested: Mapping[int, Reproduction]
    """The result of each version that was tested, by its index."""


def fails_in(result: Reproduction) -> bool | None:
    """Return whether a version fails, or None if it could not be tested."""
    return {STILL: True, GONE: False}.get(result.verdict)


def bisect_versions(
    question: BisectQuestion,
    count: int,
    provide: Provider,
    on_start: Callable[[int], None],
    on_result: Callable[[int, Reproduction], None],
) -> Bisection:
    """Binary-search `count` versions for the one at which the trace starts or stops failing. `provide`
    prepares a version by its index, and the callbacks are called before and after each test.
    """
    tested: dict[int, Reproduction] = {}

    def fails(index: int) -> bool | None:
        """Test the version at `index`, once, and return whether it fails; None if it cannot be tested."""
        if index not in tested:
            on_start(index)
            checkout = provide(index)
            if isinstance(checkout, str):
                tested[index] = Reproduction(UNCLEAR, checkout)
            else:
                tested[index] = recheck_finding(
                    question.trace, question.fingerprint, question.target_options, *checkout
                )
            on_result(index, tested[index])
        return fails_in(tested[index])

    return Bisection(change_between(count, fails), tested)


def change_between(count: int, fails: Callable[[int], bool | None]) -> CodeChange | bool | None:
    """Binary-search the indices below `count` for the two versions between which `fails` changes its
    result. `fails` returns None for a version that cannot be tested.

    Return the common result if both ends agree, and None if no two versions could be tested.
    """
    high = _nearest_testable(count - 1, 0, fails)
    low = _nearest_testable(0, high, fails)
    first = fails(low)
    if low == high or first is None:
        return None
    if first == fails(high):
        return first
    untestable: set[int] = set()
    while left := [index for index in range(low + 1, high) if index not in untestable]:
        middle = min(left, key=lambda index: abs(2 * index - low - high))
        answer = fails(middle)
        if answer is None:
            untestable.add(middle)
        elif answer == first:
            low = middle
        else:
            high = middle
    return CodeChange(low, high)


def _nearest_testable(end: int, other: int, fails: Callable[[int], bool | None]) -> int:
    """Return the testable version nearest to `end`, assuming that the untestable ones are adjacent.

    Old releases often no longer install, and trying each of them would take long.
    """
    if fails(end) is not None:
        return end
    while abs(other - end) > 1:
        middle = (end + other) // 2
        if fails(middle) is None:
            end = middle
        else:
            other = middle
    return other


def _range_indices(between: str, names: Sequence[str]) -> tuple[int, int]:
    """Return the indices of the two ends of `A..B`. Raise UsageError."""
    first, dots, last = between.partition("..")
    if not dots:
        raise UsageError(
            "the range must name a first and a last version",
            where="--between",
            remedy="write it as A..B",
        )
    first = first or names[0]
    last = last or names[-1]
    for name in (first, last):
        if name not in names:
            raise UsageError(
                f"the package has no release {name!r}",
                where="--between",
                remedy=nearest(name, names),
            )
    return names.index(first), names.index(last)


def list_releases(package: str, between: str) -> list[str]:
    """List the releases of a package in a range, oldest first."""
    failure, output = _pip("index", "versions", package)
    listed = _AVAILABLE_VERSIONS.search(output)
    if listed is None:
        without = "No module named pip" in output
        raise UsageError(
            f"pip lists no releases of {package}: {failure or 'no answer'}",
            where="--releases",
            remedy="python -m ensurepip" if without else "check the name and the connection",
        )
    names = listed[1].split(", ")[::-1]
    first, last = _range_indices(between, names) if between else (0, len(names) - 1)
    if first >= last:
        raise UsageError("the start of the range does not come before its end", where="--between")
    return names[first : last + 1]


def _pip(*arguments: str) -> tuple[str, str]:
    """Run pip without the project's constraints, which may pin the package that is bisected."""
    environment = {key: value for key, value in os.environ.items() if key != "PIP_CONSTRAINT"}
    return _run([sys.executable, "-m", "pip", *arguments], Path(), environment)


def _run(
    command: Sequence[str] | str, folder: Path, environment: Mapping[str, str] = os.environ
) -> tuple[str, str]:
    """Run a command, with the shell if it is a string. Return why it failed (or "") and its output."""
    try:
        done = subprocess.run(
            command,
            shell=isinstance(command, str),
            cwd=folder,
            env=dict(environment),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=INSTALL_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return f"it did not finish within {INSTALL_SECONDS:.0f} s", ""
    if not done.returncode:
        return "", done.stdout
    lines = [line.strip() for line in done.stdout.splitlines() if line.strip()]
    errors = [line for line in lines if "error" in line.lower()] or lines
    return (errors[-1] if errors else f"exit code {done.returncode}")[:200], done.stdout


def install_releases(package: str, versions: Sequence[str], folder: Path | None) -> Provider:
    """Return a provider that installs each release into a directory, which is kept for next time."""
    from demi.store.database import make_folder

    kept = make_folder(folder) if folder else Path(tempfile.gettempdir()) / f"demi-{os.getuid()}"
    python = f"{sys.implementation.cache_tag}"

    def provide(index: int) -> Checkout | str:
        """Install the release at `index` if needed; return (folder, environment) or an error text."""
        path = (kept / "releases" / f"{package}-{versions[index]}-{python}").resolve()
        if not path.is_dir():
            path.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=path.parent) as part:
                made = Path(part, path.name)
                whole = f"{package}=={versions[index]}"
                failure, _ = _pip("install", "--quiet", "--target", str(made), whole)
                if failure:
                    return f"pip cannot install it: {failure}"
                try:
                    made.rename(path)
                except OSError:
                    if not path.is_dir():  # else another bisection was quicker
                        raise
        return Path.cwd(), _first_on_path(path)

    return provide


def _first_on_path(*folders: Path) -> dict[str, str]:
    """Return a copy of the environment with `folders` at the front of `PYTHONPATH`."""
    already = os.environ.get("PYTHONPATH")
    path = os.pathsep.join([*map(str, folders), *([already] if already else [])])
    return {**os.environ, "PYTHONPATH": path}


def _git(folder: Path, *arguments: str) -> str:
    """Run git and return its output. Raise UsageError with its error message."""
    done = subprocess.run(
        ["git", *arguments], cwd=folder, capture_output=True, text=True, check=False
    )
    if done.returncode:
        lines = (done.stderr or "no answer").strip().splitlines()
        output = next((line for line in lines if line.startswith(("fatal", "error"))), lines[-1])
        raise UsageError(
            f"git {arguments[0]}: {output}",
            where="--commits",
            remedy="check the names of the commits with git log",
        )
    return done.stdout.strip()


def spec_in_checkout(spec: str) -> str:
    """Return a target's name for use in a checkout: files outside the repository become absolute."""
    path, colon, attribute = spec.partition(":")
    top = _git(Path(), "rev-parse", "--show-toplevel")
    file = Path(path).resolve()
    if not file.is_file():
        return spec
    there = os.path.relpath(file) if file.is_relative_to(top) else str(file)
    return there + colon + attribute


def list_commits(between: str) -> list[str]:
    """List the commits of a range along first parents, oldest first."""
    first, dots, last = between.partition("..")
    arguments = ["rev-list", "--first-parent", "--reverse", "--abbrev-commit"]
    if between and not dots:
        raise UsageError(
            "the range must name a first and a last version",
            where="--between",
            remedy="write it as A..B",
        )
    if not first:
        return _git(Path(), *arguments, last or "HEAD").splitlines()
    start = _git(Path(), *arguments, "--max-count=1", first)
    later = _git(Path(), *arguments, f"{first}..{last or 'HEAD'}").splitlines()
    if not later:
        raise UsageError(f"no commits between {first} and {last or 'HEAD'}", where="--between")
    return [start, *later]


@contextmanager
def check_out_commits(shas: Sequence[str], build: str, target: str) -> Iterator[Provider]:
    """Yield a provider that checks commits out into a temporary worktree and runs `build` there.

    If a commit lacks the file of `target`, today's file is copied in. So are the commands that
    `demi races` has stored, which Git ignores.
    """
    from demi.webapp.wire.options import STORED_COMMANDS

    top = Path(_git(Path(), "rev-parse", "--show-toplevel"))
    file = Path(target.partition(":")[0]).resolve()
    inside = Path(os.path.relpath(Path.cwd(), top))
    with tempfile.TemporaryDirectory(prefix="demi-bisect-") as folder:
        tree = Path(folder) / top.name
        _git(top, "worktree", "add", "--detach", str(tree), shas[0])

        def provide(index: int) -> Checkout | str:
            """Check out and build the commit at `index`; return (folder, environment) or an error text."""
            _git(tree, "checkout", "--quiet", "--force", "--detach", shas[index])
            # What the build of another commit has left would be tested as a part of this one.
            _git(tree, "clean", "--quiet", "--force", "-d", "-x")
            if file.is_file() and file.is_relative_to(top):
                copy = tree / file.relative_to(top)
                if not copy.exists():
                    copy.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(file, copy)
            (tree / inside).mkdir(parents=True, exist_ok=True)
            for parent in (inside, *inside.parents):
                if (commands := top / parent / STORED_COMMANDS).is_dir():
                    shutil.copytree(commands, tree / parent / STORED_COMMANDS, dirs_exist_ok=True)
            failure, _ = _run(build, tree) if build else ("", "")
            if failure:
                return f"its build fails: {failure}"
            return tree / inside, _first_on_path(tree, tree / "src")

        try:
            yield provide
        finally:
            _git(top, "worktree", "remove", "--force", str(tree))
