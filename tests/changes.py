"""`--since REVISION` runs the tests that concern what has changed since then, committed or not.

A changed module concerns the tests that executed one of its functions, as `executed.py` has recorded. A test
without a record is always concerned, and `budget.py` decides which of the concerned ones run. What has no
functions that can be recorded is judged by who uses it:

- A constant or a class's fields concern the modules and test files that import them.
- A data file, or a module that no test executed, concerns the package around it.
- Any file of a target concerns the tests of that target.
- The version number concerns the tests that name it, and the manual.
- A page of the manual concerns its own tests, and those of the whole manual.
- A helper of the tests concerns the tests in its folder. Any other file concerns the tests that name it.
"""

from __future__ import annotations

import ast
import re
import subprocess
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from pathlib import Path, PurePosixPath

import module_records
import pytest
from budget import BUDGET_SECONDS, Budget

MANUAL_TESTS = "tests/test_docs.py"
CONCERN_ALL = {"constraints.txt", "tests/conftest.py"}
_PAGE_OF_TEST = re.compile(r"\[(.+\.md)\]")
_VERSION_LINE = re.compile(r"(?m)^__version__ = .*$")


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


def match_import(module: str) -> str:
    return rf"^ *(from|import) \.*{re.escape(module)}\b"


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
            page = _PAGE_OF_TEST.search(test)
            if page is None or page[1] in self.pages:
                return True
        return not self.files.isdisjoint([test.partition("::")[0], *self.records[test]])

    def add(self, path: str, old_source: str) -> None:
        file = PurePosixPath(path)
        if self.is_new_version(path, old_source):
            # Nearly every test executes a module that only passes the number on.
            self.files.add(MANUAL_TESTS)
            self.files |= self.list_tests_matching("__version__|--version")
            return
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
            self.add_tests_naming(file)

    def add_tests_naming(self, file: PurePosixPath) -> None:
        if file.parts[0] in ("docs", "examples", "traces"):
            self.files.add(MANUAL_TESTS)
        if file.parts[0] in ("examples", "traces", "benchmarks"):
            # Tests compute such names, but a bare stem such as `store` is a word in most of them.
            self.add_tests_matching(rf'/ "{file.parts[0]}\b|\b{file.parts[0]}/')
            if file.parts[0] == "benchmarks" and file.suffix == ".py":
                self.add_tests_matching(match_import(file.stem))
        else:
            # The bare name of a script such as .ci/run is a word in most tests, too.
            self.add_tests_matching(re.escape(file.name if file.suffix else str(file)))

    def is_new_version(self, path: str, old_source: str) -> bool:
        source = self.sources.get(path, "")
        is_otherwise_equal = _VERSION_LINE.sub("", source) == _VERSION_LINE.sub("", old_source)
        return path == "demi/__init__.py" and is_otherwise_equal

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
        if file.stem in ("conftest", "__init__"):
            return
        package = ".".join(file.parent.parts)
        from_package = rf"^ *from {package} import (\([^)]*|.*)\b{re.escape(file.stem)}\b"
        self.add_tests_matching(f"{match_import(f'{package}.{file.stem}')}|{from_package}")
        # Samples have common names, so only a file near this one can mean it by its bare name.
        far = self.list_below("tests") - self.list_below(file.parent)
        beside = rf"^ *from \. import .*\b{re.escape(file.stem)}\b"
        self.add_tests_matching(f"{match_import(file.stem)}|{beside}", far)

    def list_tests_matching(self, pattern: str, left_out: Set[str] = frozenset()) -> set[str]:
        # The plugins that the top conftest.py imports select tests, and do not change them.
        paths = self.list_below("tests") - CONCERN_ALL - left_out - self.files
        return {path for path in paths if re.search(pattern, self.sources[path], re.MULTILINE)}

    def add_tests_matching(self, pattern: str, left_out: Set[str] = frozenset()) -> None:
        for path in sorted(self.list_tests_matching(pattern, left_out)):
            if path not in self.files:
                self.add(path, "")


def index_tests(tests: Sequence[str], records: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """Return the tests in each file, and those that execute each module.

    A test without a record is assumed to execute what the others of its file do.
    """
    unrecorded_files = {test.partition("::")[0] for test in tests if test not in records}
    of_file: defaultdict[str, set[str]] = defaultdict(set)
    for test, modules in records.items():
        if (file := test.partition("::")[0]) in unrecorded_files:
            of_file[file].update(modules)
    index: defaultdict[str, list[str]] = defaultdict(list)
    for test in tests:
        file = test.partition("::")[0]
        index[file].append(test)
        if page := _PAGE_OF_TEST.search(test):
            index[page[1]].append(test)
        for module in records.get(test, of_file[file]):
            index[module].append(test)
    return dict(index)


def find_closest_tests(
    path: str, users: Set[str], index: Mapping[str, list[str]]
) -> Collection[str]:
    """Return the tests of a changed file, or else those of its `users`, or else those of its package."""
    if path in index:
        return index[path]
    if found := {test for user in users for test in index.get(user, ())}:
        return found
    folder = "/".join(["tests", *PurePosixPath(path).parts[1:2], ""])
    return [test for file, tests in index.items() if file.startswith(folder) for test in tests]


def describe_records(tests: Sequence[str], changes: Changes) -> list[str]:
    """Return a remark if the records cannot tell well which tests are concerned."""
    renewal = "`make everything` renews them."
    if not changes.records:
        return [
            f"There are no records of what the tests execute, so all count as concerned. {renewal}"
        ]
    unrecorded = sum(test not in changes.records for test in tests)
    gone = len(changes.executed - changes.sources.keys())
    if not (unrecorded or gone):
        return []
    return [
        f"The records are old or incomplete: they lack {unrecorded} tests, which count as concerned,"
        f" and name {gone} modules that no longer exist. {renewal}"
    ]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--since", metavar="REVISION", help="run only what concerns later changes")
    parser.addoption(
        "--budget",
        type=float,
        default=BUDGET_SECONDS,
        metavar="SECONDS",
        help="the processor time that --since may spend, or inf",
    )


def pytest_configure(config: pytest.Config) -> None:
    if not config.getoption("--budget") > 0:
        raise pytest.UsageError("--budget needs a positive number of CPU seconds, or inf")
    if config.getoption("--since"):
        config.pluginmanager.register(Budget(config), "budget-of-since")


@pytest.hookimpl(trylast=True)  # Tests that other options leave out must not use up the budget.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not (revision := config.getoption("--since")):
        return
    root = config.rootpath
    changes = Changes(root, module_records.read(root))
    tests = [item.nodeid for item in items]
    index = index_tests(tests, changes.records)
    electorates = []
    for path in list_changes(root, revision):
        command = ["git", "show", f"{revision}:{path}"]
        old = subprocess.run(command, cwd=root, capture_output=True, check=False).stdout
        before = {*changes.files}
        changes.add(path, old.decode(errors="replace"))
        if path in changes.files:
            electorates.append(find_closest_tests(path, changes.files - before, index))
    # Each test that has failed last time has a whole vote.
    electorates += [[test] for test in config.cache.get("cache/lastfailed", {})]
    budget = config.pluginmanager.get_plugin("budget-of-since")
    budget.remarks += describe_records(tests, changes)
    budget.select(items, {*filter(changes.concerns, tests)}, electorates)
