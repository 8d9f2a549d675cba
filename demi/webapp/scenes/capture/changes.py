"""Find out which requests a change can affect, so that `--since` races only those.

That is known only for changes inside the bodies of Python functions. Such a function is marked when its
module is imported, and a request that runs no marked function is left out. Whatever else has changed, such
as a model, a decorator, a template or a function that runs during set-up, may affect every request.
"""

from __future__ import annotations

import ast
import builtins
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

from demi.core.errors import UsageError
from demi.store.baseline import FILE_NAME

GIT_SECONDS = 120
_MARK = "_demi_changed_code_runs"
_TEST_FILE = re.compile(r"(^|/)(test[^/]*|[^/]*_test)\.py$")
_INERT_FILE = re.compile(
    rf"\.(md|rst|png|jpe?g|gif|svg|ico|css|pyc|jsonl|log|db|sqlite3?)$|(^|/)(\.git\w+|{FILE_NAME})$"
)
"""Documents, pictures, and what tests or demi leave behind."""
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def _git(root: str, reference: str, *arguments: str) -> bytes:
    """Return the output of a git command. Raises UsageError."""
    try:
        done = subprocess.run(
            ["git", *arguments], cwd=root, capture_output=True, timeout=GIT_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise UsageError(f"comparing with {reference!r} needs git: {error}") from None
    if done.returncode:
        problem = os.fsdecode(done.stderr).strip().partition("\n")[0] or "no common commit"
        raise UsageError(
            f"demi cannot compare with {reference!r}: {problem}",
            remedy="name a branch or commit, such as origin/main; in CI, fetch its history first",
        )
    return done.stdout


def _functions(node: ast.AST) -> Iterator[_Function]:
    """Yield the functions and methods that are not inside another function, in the order of the source."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, _Function):
            yield child
        else:
            yield from _functions(child)


def _take_bodies(source: bytes) -> tuple[str, list[str]]:
    """Return the syntax of a module without the bodies of its functions, and that of each body."""
    tree = ast.parse(source)
    bodies = []
    for function in _functions(tree):
        bodies.append("".join(map(ast.dump, function.body)))
        function.body = []
    return ast.dump(tree), bodies


def changed_functions(old: bytes, new: bytes) -> set[int] | None:
    """Return the positions of the functions whose bodies differ, or None if anything else does."""
    try:
        old_frame, old_bodies = _take_bodies(old)
        new_frame, new_bodies = _take_bodies(new)
    except SyntaxError, ValueError:
        return None
    if old_frame != new_frame:
        return None
    pairs = enumerate(zip(old_bodies, new_bodies, strict=True))
    return {position for position, (before, after) in pairs if before != after}


def _compile_marked(path: str, positions: set[int]) -> CodeType:
    """Compile a module in which some functions first call the mark. No line gets another number."""
    tree = ast.parse(Path(path).read_bytes(), path)
    for position, function in enumerate(_functions(tree)):
        if position in positions:
            index = 0 if ast.get_docstring(function) is None else 1
            mark = ast.Expr(ast.Call(ast.Name(_MARK, ast.Load()), [], []))
            for node in ast.walk(mark):
                ast.copy_location(node, function.body[0])
            function.body.insert(index, mark)
    return compile(tree, path, "exec", dont_inherit=True)


class Changes:
    """What differs from where the branch left a git reference. Creating it raises UsageError.

    Args:
        root: The folder of the tests' command.
        reference: The branch or commit.
        is_in_request: Says whether a request of a test is running.
    """

    def __init__(self, root: str, reference: str, is_in_request: Callable[[], bool]) -> None:
        self.why_all = ""
        """Why every request counts as changed, or ""."""
        self.files: set[str] = set()
        """The changed Python files, as paths from `root`."""
        self._is_in_request = is_in_request
        self._has_run = False
        self._functions: dict[str, set[int]] = {}
        self._marked: set[str] = set()
        self._checked_modules = 0

        def git(*arguments: str) -> str:
            return os.fsdecode(_git(root, reference, *arguments))

        base = git("merge-base", "--end-of-options", reference, "HEAD").strip()
        top = git("rev-parse", "--show-toplevel").strip()
        diff = "-C", top, "diff", "--name-only", "--no-renames", "-z"
        modified = {*git(*diff, "--diff-filter=M", base, "--").split("\0")}
        names = git(*diff, base, "--")
        names += git("-C", top, "ls-files", "--others", "--exclude-standard", "-z")
        for name in sorted({*names.split("\0")} - {""}):
            path = os.path.realpath(os.path.join(top, name))
            shown = os.path.relpath(path, os.path.realpath(root))
            positions = None
            if _INERT_FILE.search(name):
                continue
            if _TEST_FILE.search(name):
                self.files.add(shown)
                continue
            if name.endswith(".py") and name in modified:
                old = _git(root, reference, "show", f"{base}:{name}")
                positions = changed_functions(old, Path(path).read_bytes())
            if positions is None:
                self._select_all(f"{shown} has changed outside the bodies of Python functions")
            elif positions:
                self._functions[path] = positions

    def watch(self) -> None:
        """Mark the changed functions of the modules that are imported from now on."""
        real_get_code = SourceFileLoader.get_code

        def get_code(loader: SourceFileLoader, name: str) -> CodeType | None:
            path = os.path.realpath(loader.path)
            if path not in self._functions:
                return real_get_code(loader, name)
            self._marked.add(path)
            return _compile_marked(loader.path, self._functions[path])

        if self._functions and not self.why_all:
            setattr(builtins, _MARK, self._note_call)
            setattr(SourceFileLoader, "get_code", get_code)  # noqa: B010 - it is a method

    def _note_call(self) -> None:
        if self._is_in_request():
            self._has_run = True
        else:
            self._select_all("a changed function runs outside the requests")

    def _select_all(self, reason: str) -> None:
        self.why_all = self.why_all or reason

    def begin_request(self) -> None:
        """Forget what the last request has run."""
        self._has_run = False

    def affects_request(self, files: set[str]) -> bool:
        """Return whether the finished request may behave differently, given its files and its test's."""
        if self._checked_modules != len(sys.modules):
            self._checked_modules = len(sys.modules)
            self._find_unmarked_modules()
        return bool(self.why_all) or self._has_run or not self.files.isdisjoint(files)

    def _find_unmarked_modules(self) -> None:
        """Select everything if a changed module was imported too early, or by another loader."""
        unmarked = self._functions.keys() - self._marked
        names = {os.path.basename(path) for path in unmarked}
        for module in [*sys.modules.values()] if unmarked else ():
            file = str(getattr(module, "__dict__", {}).get("__file__") or "")
            if os.path.basename(file) in names and os.path.realpath(file) in unmarked:
                self._select_all(f"demi cannot tell which requests run {os.path.relpath(file)}")
