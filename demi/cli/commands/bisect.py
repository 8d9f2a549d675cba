"""`demi bisect`: between which releases of a package, or which commits, a violation comes or goes.

A minimized run is a question that each version of the code answers in milliseconds, and
whether it appeared or was corrected in between follows from the two ends.

A version that cannot answer (it does not install, or its run cannot happen) is passed over, and where such
versions lie next to the change, the answer is a range.  Each version is asked in a process of its own that
finds the release, or the checkout of the commit, first on its path.  A commit that is older than the file of
the target is asked with that file as it is here.

Not here: what an answer is (`findings.py`).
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
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated

import typer

from demi.cli.commands.findings import LOST, opened
from demi.cli.options import TargetOption
from demi.console.hunt_store import rebase_target_path, target_option
from demi.console.session import CommandSession
from demi.console.writer import Line
from demi.core.errors import ExitCode, UsageError, nearest
from demi.core.formatting import plural
from demi.engine.loader import known_targets, load_recorded
from demi.engine.recheck import Reproduction, recheck_finding

INSTALL_SECONDS = 600.0
LISTED = re.compile(r"^Available versions: (.+)$", re.M)


@dataclass(frozen=True, slots=True)
class CodeChange:
    """The answers of two versions differ, and nothing can be said of those between them."""

    before: int
    after: int


def change_between(count: int, fails: Callable[[int], bool | None]) -> CodeChange | bool | None:
    """Where the answer changes in versions 0..count-1.  fails: None where nothing can be said.

    Returns the answer of both ends where they agree, and None where no two versions were met that answer.
    """
    high = _answering(count - 1, 0, fails)
    low = _answering(0, high, fails)
    first = fails(low)
    if low == high or first is None:
        return None
    if first == fails(high):
        return first
    silent: set[int] = set()
    while left := [at for at in range(low + 1, high) if at not in silent]:
        middle = min(left, key=lambda at: abs(2 * at - low - high))
        answer = fails(middle)
        if answer is None:
            silent.add(middle)
        elif answer == first:
            low = middle
        else:
            high = middle
    return CodeChange(low, high)


def _answering(end: int, other: int, fails: Callable[[int], bool | None]) -> int:
    """The version nearest to an end that answers, where those that do not are all at that end.

    Old releases often do not work any more, and to try each of them would take long.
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


def bisect(
    context: typer.Context,
    what: Annotated[
        str, typer.Argument(help="A trace file, or the number of a finding.", metavar="TRACE")
    ],
    releases: Annotated[
        str, typer.Option(help="Try the releases of this package.", metavar="PACKAGE")
    ] = "",
    commits: Annotated[
        bool, typer.Option("--commits", help="Try the commits of this git repository.")
    ] = False,
    between: Annotated[
        str,
        typer.Option(help="The two ends, such as 0.3.10..0.3.17 or v1.2.. [all].", metavar="A..B"),
    ] = "",
    build: Annotated[
        str,
        typer.Option(
            help="With --commits: run this command in each checkout first.", metavar="COMMAND"
        ),
    ] = "",
    target: TargetOption = "",
) -> int:
    """Find the release or commit with which a violation appeared, or was corrected.

    The exit code is 0 when it was found, 5 when all versions say the same or nothing can be said.

    \b
    Examples:
      demi bisect traces/pysyncobj/84.min.jsonl --releases pysyncobj
      demi bisect 3 --commits --between v1.2..HEAD --build "make install"
    """
    session: CommandSession = context.obj
    if bool(releases) == commits:
        raise UsageError("give either --releases PACKAGE or --commits")
    question = _question(session, what, target)
    folder = session.configuration.store_folder(session.settings("", {}))
    if releases:
        versions = _released(releases, between)
        return int(_told(session, question, versions, _installing(releases, versions, folder)))
    shas = _commits(between)
    question = replace(question, spec=_from_a_checkout(question.spec))
    with _checkouts(shas, build, question.spec) as found:
        return int(_told(session, question, shas, found))


@dataclass(frozen=True, slots=True)
class BisectQuestion:
    """Does this run still fail?  spec: `--target`, a path from here; "" where the trace names it."""

    trace: Path
    fingerprint: str
    spec: str


def _question(session: CommandSession, what: str, target: str) -> BisectQuestion:
    if what.isascii() and what.isdigit():
        from demi.store.findings import finding

        with opened(session) as store:
            one = finding(store, int(what))
            words = target_option(one, store.folder.parent, Path())
        if not one.trace.is_file():
            raise UsageError(f"finding {one.id}: {LOST}", remedy="name a trace file")
        path, name, fingerprint = one.trace, one.target, one.fingerprint
        target = target or "".join(words[1:])
    else:
        path, trace = Path(what), session.read(Path(what))
        if trace.violation is None:
            raise UsageError("the trace shows no violation", where=what, remedy="name another one")
        name, fingerprint = trace.header.target, trace.violation.fingerprint
    configured = session.configuration.paths.get(target or name)
    if configured is not None:  # an older pyproject.toml may not say so
        target = rebase_target_path(configured, Path(session.configuration.folder), Path())
    elif not target and name not in known_targets(session.configuration):
        load_recorded(name, "", session.configuration)  # raises, and says how to name it
    return BisectQuestion(path.resolve(), fingerprint, target)


Place = tuple[Path, Mapping[str, str]]
"""The folder and the environment in which a process has a version."""
Finder = Callable[[int], Place | str]
"""Makes a version ready; a str says why it cannot be."""


def _told(
    session: CommandSession, question: BisectQuestion, names: Sequence[str], find: Finder
) -> ExitCode:
    """Ask as few versions as possible; tell each answer, and the whole."""
    from demi.console.messages import command, notice, summary
    from demi.store.findings import GONE, STILL, UNCLEAR

    answers: dict[int, bool | None] = {}
    remedies = ["the reasons stand behind `skipped`"]
    words = ["--target", question.spec] if question.spec else []

    def fails(at: int) -> bool | None:
        if at not in answers:
            with session.progress() as progress:
                progress.tell(f"bisect: asking {names[at]}")
                place = find(at)
                answer = (
                    Reproduction(UNCLEAR, place)
                    if isinstance(place, str)
                    else recheck_finding(question.trace, question.fingerprint, words, *place)
                )
            remedies.extend([answer.remedy] if answer.remedy else [])
            answers[at] = {STILL: True, GONE: False}.get(answer.verdict)
            said = {True: "fails", False: "does not fail", None: f"skipped: {answer.reason}"}
            text = f"{names[at]}  {said[answers[at]]}"
            data = {"version": names[at], "fails": answers[at], "reason": answer.reason}
            session.writer.note(notice("asked", text, "head", **data))
        return answers[at]

    found = change_between(len(names), fails)
    tried = {names[at]: answers[at] for at in sorted(answers)}
    data = {"fingerprint": question.fingerprint, "tried": tried}
    if isinstance(found, CodeChange):
        text, verdict = _changed(names, found, bool(answers[found.before]))
        after, style = names[found.after], "good"
        lines = [Line("result", f"{question.fingerprint} {text}", style)]
        between = list(names[found.before + 1 : found.after])
        session.writer.emit(
            summary(verdict, ExitCode.OK, lines, (), **data, version=after, unclear=between)
        )
        return ExitCode.OK
    text, remedy = _unchanged(tried, found, remedies[-1])
    lines = [Line("result", text, "warn"), Line("remedy", remedy)]
    commands = [command("replay", os.path.relpath(question.trace), "--lenient", *words)]
    session.writer.emit(summary("unknown", ExitCode.NOTHING, lines, commands, **data))
    return ExitCode.NOTHING


def _unchanged(tried: Mapping[str, bool | None], fail: bool | None, remedy: str) -> tuple[str, str]:
    """Where no change was found: why, and what to do.

    fail: what all versions that answered say.  remedy: where none or one did.
    """
    answered = [name for name, answer in tried.items() if answer is not None]
    if fail is None:
        who = f"only {answered[0]}" if answered else "no version that was tried"
        return f"{who} can answer", remedy
    first, last = answered[0], answered[-1]
    if fail:
        said = f"{first} and {last} both fail, so the violation is at least as old as {first}"
        return said, "an older end, if there is one: --between A..B"
    return f"neither {first} nor {last} fails", "an end that fails: --between A..B"


def _changed(names: Sequence[str], found: CodeChange, failed: bool) -> tuple[str, str]:
    """The change in words, and as a verdict."""
    verb, verdict = ("was corrected", "corrected") if failed else ("appeared", "appeared")
    before, after = names[found.before], names[found.after]
    silent = found.after - found.before - 1
    if silent:
        return (
            f"{verb} between {before} and {after}; {plural(silent, 'version')} cannot say",
            verdict,
        )
    return f"{verb} in {after}; {before} {'fails' if failed else 'does not fail'}", verdict


def _ends(between: str, names: Sequence[str]) -> tuple[int, int]:
    """Positions of the two ends.  Raises UsageError."""
    first, dots, last = between.partition("..")
    if not dots:
        raise UsageError("two ends are wanted", where="--between", remedy="as in A..B")
    first, last = first or names[0], last or names[-1]
    for name in (first, last):
        if name not in names:
            raise UsageError(f"no release {name!r}", where="--between", remedy=nearest(name, names))
    return names.index(first), names.index(last)


# ---- releases


def _released(package: str, between: str) -> list[str]:
    """The releases of a package, oldest first."""
    failure, said = _pip("index", "versions", package)
    listed = LISTED.search(said)
    if listed is None:
        without = "No module named pip" in said
        raise UsageError(
            f"pip names no releases of {package}: {failure or 'no answer'}",
            where="--releases",
            remedy="python -m ensurepip" if without else "check the name and the connection",
        )
    names = listed[1].split(", ")[::-1]
    first, last = _ends(between, names) if between else (0, len(names) - 1)
    if first >= last:
        raise UsageError("the first end is not before the last", where="--between")
    return names[first : last + 1]


def _pip(*words: str) -> tuple[str, str]:
    """Without the project's constraints, which may pin what is bisected."""
    environment = {key: value for key, value in os.environ.items() if key != "PIP_CONSTRAINT"}
    return _ended([sys.executable, "-m", "pip", *words], Path(), environment)


def _ended(
    command: Sequence[str] | str, folder: Path, environment: Mapping[str, str] = os.environ
) -> tuple[str, str]:
    """Run a command, a str by the shell.  Returns why it failed, "" where it did not, and what it said."""
    try:
        done = subprocess.run(
            command, shell=isinstance(command, str), cwd=folder, env=dict(environment),
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, errors="replace", timeout=INSTALL_SECONDS, check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        return f"no end within {INSTALL_SECONDS:.0f} s", ""
    if not done.returncode:
        return "", done.stdout
    lines = [line.strip() for line in done.stdout.splitlines() if line.strip()]
    errors = [line for line in lines if "error" in line.lower()] or lines
    return (errors[-1] if errors else f"exit code {done.returncode}")[:200], done.stdout


def _installing(package: str, versions: Sequence[str], folder: Path | None) -> Finder:
    """Installs a release into a folder of its own, which stays for the next time."""
    from demi.store.database import make_folder

    kept = make_folder(folder) if folder else Path(tempfile.gettempdir()) / f"demi-{os.getuid()}"
    python = f"{sys.implementation.cache_tag}"

    def find(at: int) -> Place | str:
        path = (kept / "releases" / f"{package}-{versions[at]}-{python}").resolve()
        if not path.is_dir():
            path.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=path.parent) as part:
                made, whole = Path(part, path.name), f"{package}=={versions[at]}"
                failure, _ = _pip("install", "--quiet", "--target", str(made), whole)
                if failure:
                    return f"pip cannot install it: {failure}"
                try:
                    made.rename(path)
                except OSError:
                    if not path.is_dir():  # else another bisection was quicker
                        raise
        return Path.cwd(), _first_on_path(path)

    return find


def _first_on_path(*folders: Path) -> dict[str, str]:
    already = os.environ.get("PYTHONPATH")
    path = os.pathsep.join([*map(str, folders), *([already] if already else [])])
    return {**os.environ, "PYTHONPATH": path}


# ---- commits


def _git(folder: Path, *words: str) -> str:
    """What git says.  Raises UsageError with its reason."""
    done = subprocess.run(["git", *words], cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode:
        lines = (done.stderr or "no answer").strip().splitlines()
        said = next((line for line in lines if line.startswith(("fatal", "error"))), lines[-1])
        raise UsageError(f"git {words[0]}: {said}", where="--commits", remedy="see git log")
    return done.stdout.strip()


def _from_a_checkout(spec: str) -> str:
    """What names a target there: a file of the repository by a path from here, others by their whole path."""
    path, colon, attribute = spec.partition(":")
    top, file = _git(Path(), "rev-parse", "--show-toplevel"), Path(path).resolve()
    if not file.is_file():
        return spec
    there = os.path.relpath(file) if file.is_relative_to(top) else str(file)
    return there + colon + attribute


def _commits(between: str) -> list[str]:
    """The commits from one end to the other along first parents, oldest first."""
    first, dots, last = between.partition("..")
    words = ["rev-list", "--first-parent", "--reverse", "--abbrev-commit"]
    if between and not dots:
        raise UsageError("two ends are wanted", where="--between", remedy="as in A..B")
    if not first:
        return _git(Path(), *words, last or "HEAD").splitlines()
    start = _git(Path(), *words, "--max-count=1", first)
    later = _git(Path(), *words, f"{first}..{last or 'HEAD'}").splitlines()
    if not later:
        raise UsageError(f"no commits between {first} and {last or 'HEAD'}", where="--between")
    return [start, *later]


@contextmanager
def _checkouts(shas: Sequence[str], build: str, target: str) -> Iterator[Finder]:
    """Checks commits out into a worktree that ends with this.

    target: its file is put where a commit has none, as it is here.
    """
    top = Path(_git(Path(), "rev-parse", "--show-toplevel"))
    file = Path(target.partition(":")[0]).resolve()
    inside = Path(os.path.relpath(Path.cwd(), top))
    with tempfile.TemporaryDirectory(prefix="demi-bisect-") as folder:
        tree = Path(folder) / top.name
        _git(top, "worktree", "add", "--detach", str(tree), shas[0])

        def find(at: int) -> Place | str:
            _git(tree, "checkout", "--quiet", "--force", "--detach", shas[at])
            if file.is_file() and file.is_relative_to(top):
                copy = tree / file.relative_to(top)
                if not copy.exists():
                    copy.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(file, copy)
            (tree / inside).mkdir(parents=True, exist_ok=True)
            failure, _ = _ended(build, tree) if build else ("", "")
            if failure:
                return f"its build fails: {failure}"
            return tree / inside, _first_on_path(tree, tree / "src")

        try:
            yield find
        finally:
            _git(top, "worktree", "remove", "--force", str(tree))
