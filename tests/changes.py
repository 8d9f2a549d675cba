"""`--since REVISION` runs the tests that concern what has changed since then, committed or not.

A changed module concerns the tests that executed one of its functions, as `executed.py` has recorded. A test
without a record always runs. What has no functions that can be recorded is judged by who uses it:

- A constant or a class's fields concern the modules and test files that import them.
- A data file, or a module that no test executed, concerns the package around it.
- Any file of a target concerns the tests of that target.
- A page of the manual concerns its own tests, and those of the whole manual.
- A helper of the tests concerns the tests in its folder. Any other file concerns the tests that name it.
"""

from __future__ import annotations

import ast
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence, Set
from pathlib import Path, PurePosixPath

import module_records
import pytest
from rotation import keep_only

MANUAL_TESTS = "tests/test_docs.py"
CONCERN_ALL = {"constraints.txt", "tests/conftest.py"}


def list_changes(root: Path, revision: str) -> list[str]:
    changed = []
    for command in (
        ["diff", "--name-only", "--no-renames", "-z", "--end-of-options", revision, "--"],
        ["ls-files", "-z", "--others", "--exclude-standard"],
    ):
        done = subprocess.run(
            ["git", *command], cwd=root, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise pytest.UsageError(f"--since needs a revision of git: {done.stderr.strip()}")
        changed += filter(None, done.stdout.split("\0"))
    return changed


def list_declarations(body: Sequence[ast.stmt]) -> Iterator[tuple[str, str]]:
    """Yield the top-level name and the code of all that can matter although no function here is called."""
    for node in body:
        if isinstance(node, ast.ClassDef):
            header = [*node.decorator_list, *node.bases, *node.keywords]
            members = [code for _, code in list_declarations(node.body)]
            yield node.name, repr([node.name, *map(ast.dump, header), *members])
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.name, repr([node.name, *map(ast.dump, [node.args, *node.decorator_list])])
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            yield getattr(target, "id", ""), ast.dump(node)
        elif isinstance(node, ast.Import | ast.ImportFrom):
            for alias in node.names:
                yield alias.asname or alias.name, f"{getattr(node, 'module', '')} {alias.name}"
        elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            yield "", ast.dump(node)


def find_changed_names(old: str, new: str) -> set[str]:
    """Return the names whose declarations differ, or use one that does. "" stands for any name."""
    try:
        before, after = (set(list_declarations(ast.parse(source).body)) for source in (old, new))
    except SyntaxError:
        return {""}
    names = {name for name, _ in before - after} | ({""} & {name for name, _ in after - before})
    while (
        users := {user for user, code in after for name in names if f"id='{name}'" in code} - names
    ):
        names |= users
    return names


class Changes:
    """The files that changes concern. A test is concerned if it is in one of them, or has executed one."""

    def __init__(self, root: Path, records: Mapping[str, Sequence[str]]) -> None:
        self.records = records
        self.executed = set().union(*records.values())
        self.sources = {
            file.relative_to(root).as_posix(): file.read_text("utf-8", "replace")
            for top in ("demi", "targets", "tests")
            for file in (root / top).rglob("*.py")
        }
        self.files: set[str] = set()
        self.pages: set[str] = set()

    def concerns(self, test: str) -> bool:
        if test not in self.records or self.files & CONCERN_ALL:
            return True
        if self.pages and test.startswith(MANUAL_TESTS):
            page = re.search(r"\[(.+\.md)\]", test)
            if page is None or page[1] in self.pages:
                return True
        return not self.files.isdisjoint([test.partition("::")[0], *self.records[test]])

    def add(self, path: str, old_source: str) -> None:
        file = PurePosixPath(path)
        self.files.add(path)
        if file.parts[0] in ("demi", "targets"):
            if file.suffix == ".py":
                self.add_importers(file, find_changed_names(old_source, self.sources.get(path, "")))
            # A new module is only reached through one that has changed as well.
            is_new_module = file.suffix == ".py" and not old_source
            if file.parts[0] == "targets":
                self.files |= self.list_below("/".join(file.parts[:2]))
            elif path not in self.executed and not is_new_module:
                self.add_innermost_folder(file, self.executed)
        elif file.parts[0] == "tests":
            test_files = {test.partition("::")[0] for test in self.records}
            if path not in test_files and not self.is_beside_tests(file, test_files):
                self.add_innermost_folder(file, test_files)
            if file.suffix == ".py":
                self.add_test_importers(file)
        elif file.suffix == ".md":
            self.pages.add(path)
            self.add_tests_matching(re.escape(file.name), {MANUAL_TESTS})
        else:
            if file.parts[0] in ("docs", "examples", "traces"):
                self.files.add(MANUAL_TESTS)
            # Tests compute the names of stored traces and examples, and import benchmarks.
            is_computed = file.parts[0] in ("examples", "traces", "benchmarks")
            name = (
                rf'/ "{file.parts[0]}\b|\b{re.escape(file.stem)}\b'
                if is_computed
                # The bare name of a script such as .ci/run is a word in most tests.
                else re.escape(file.name if file.suffix else path)
            )
            self.add_tests_matching(name)

    def is_beside_tests(self, file: PurePosixPath, test_files: set[str]) -> bool:
        """Return whether a new file is a test of ours, and not one of a sample project."""
        folders = {PurePosixPath(other).parent for other in test_files}
        return file.name.startswith("test_") and file.parent in folders

    def list_below(self, folder: object) -> set[str]:
        return {path for path in self.sources if path.startswith(f"{folder}/")}

    def add_innermost_folder(self, file: PurePosixPath, known: set[str]) -> None:
        for folder in file.parents[:-2]:
            if found := self.list_below(folder) & known:
                self.files |= found
                return

    def add_importers(self, file: PurePosixPath, names: set[str]) -> None:
        module = file.parent if file.stem == "__init__" else file.with_suffix("")
        package = ".".join(module.parent.parts)
        forms = rf"{package}\.?{module.name}\b|{package} import (\([^)]*|.*)\b{module.name}\b"
        for path, source in self.sources.items():
            if any(name in source for name in names) and re.search(forms, source):
                self.files.add(path)

    def add_test_importers(self, file: PurePosixPath) -> None:
        if file.stem not in ("conftest", "__init__"):
            self.add_tests_matching(rf"(?m)^ *(from|import) (?!demi\b).*\b{re.escape(file.stem)}\b")

    def add_tests_matching(self, pattern: str, left_out: Set[str] = frozenset()) -> None:
        # The plugins that the top conftest.py imports select tests, and do not change them.
        for path in sorted(self.list_below("tests") - CONCERN_ALL - left_out):
            if path not in self.files and re.search(pattern, self.sources[path]):
                self.add(path, "")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--since", metavar="REVISION", help="run only what concerns later changes")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not (revision := config.getoption("--since")):
        return
    root = config.rootpath
    changes = Changes(root, module_records.read(root))
    for path in list_changes(root, revision):
        command = ["git", "show", f"{revision}:{path}"]
        old = subprocess.run(command, cwd=root, capture_output=True, check=False).stdout
        changes.add(path, old.decode(errors="replace"))
    keep_only(config, items, {item.nodeid for item in items if changes.concerns(item.nodeid)})
