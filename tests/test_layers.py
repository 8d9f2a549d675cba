"""Check the dependency rule: a package imports only from lower layers, never from its own.

The sources are read with `ast` and nothing is imported. Imports inside functions and under
`TYPE_CHECKING` count. The same pass checks that the lower layers print nothing and use neither the wall
clock nor global randomness, and that nothing that loads a user's file unpickles it.
"""

from __future__ import annotations

import ast
import functools
import hashlib
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import networkx as nx
import pytest

ROOT = Path(__file__).parent.parent
CACHE = ROOT / "build" / "layers.json"
LAYERS = (
    ("vocabulary", "core linux"),
    ("data and simulated machine", "trace faults machine confinement databases"),
    ("checkers and storage", "history store"),
    ("runtimes", "interpose"),
    ("single runs and targets", "scheduler authoring importers render"),
    ("searches and servers", "fuzzer dpor minimizer servers"),
    ("races, flaky tests and the outcomes of scenarios", "racing flaky operation_orders"),
    ("web applications, exports and debuggers", "webapp export debugger"),
    ("whole operations", "engine"),
    ("terminal output", "console viewer"),
    (
        "other front ends",
        "dashboard remote testing pytest_races django_runner conformance plugins",
    ),
    ("command line and pytest", "cli pytest_plugin"),
    ("entry points", "demi __main__"),
)
"""The title and the packages of each layer, from the bottom up. `demi` is `demi/__init__.py`."""
LAYER_OF = {name: layer for layer, (_, names) in enumerate(LAYERS) for name in names.split()}
TARGETS_MAY_IMPORT = {
    "core",
    "confinement",
    "history",
    "machine",
    "interpose",
    "authoring",
    "servers",
}
DETERMINISTIC = {name for name, layer in LAYER_OF.items() if layer <= LAYER_OF["webapp"]} - {
    "render",
    "export",
    "debugger",
}
"""Packages that decide or record runs."""
SILENT = DETERMINISTIC | {"engine"}
"""Packages that never print."""
NEVER_UNPICKLE = {"trace", "store", "importers", "engine", "console", "cli"}
LIBRARY_USERS = {
    "typer": {"cli", "remote"},
    "textual": {"viewer"},
    "distributed": {"remote"},
    **{library: {"dashboard"} for library in ("starlette", "uvicorn", "jinja2")},
    "rich": set(LAYER_OF) - SILENT,
}
"""The only packages that may import each of these libraries."""
RUNTIMES = {"actors", "asyncio", "threads", "processes", "black_box"}
PROCESS_FLOORS = (
    "agent assertions fast_paths",
    "tracer images",
    "kernel",
    "programs languages containment tls_secrets",
    "holds",
    "coverage preemption output",
    "syscalls",
    "shortcuts node_costs",
    "supervisor crash_loops",
    "faults compose_runtime compactions copies",
    "nodes",
    "lifecycle",
    "inspection fills",
    "world",
    "checkpoints used_files",
    "self_check",
)
"""The parts of `interpose/processes`, from the bottom up. A part imports only from lower floors."""
ENGINE_FLOORS = ("loading", "*", "rechecking", "clusters", "searching", "suites", "api")
"""The same for `engine`. The star stands for the modules that no other floor names."""
FLOORS = {"demi.interpose.processes.": PROCESS_FLOORS, "demi.engine.": ENGINE_FLOORS}
LIBRARIES_UNDER_TEST = {("shop", "uvicorn"), ("market", "uvicorn")}
PROGRAMS_UNDER_TEST = (
    "demi/interpose/processes/agent/demi_pytest.py",
    "targets/sdn/apps/",
    "targets/shop/",
    "targets/maelstrom/services.py",
)
"""They run on the simulated machine, which gives them their time and their random numbers."""
COMMANDS = {"targets/sdn/resilience/command.py"}
"""Modules that entry points add to the command line. They may import what `cli` may."""
WALL_CLOCK = {"time.time", "time.time_ns"} | {
    f"datetime.datetime.{name}" for name in ("now", "utcnow", "today")
}
UNPICKLE = {"pickle.load", "pickle.loads", "pickle.Unpickler"}


def package_of(module: str) -> str:
    """Return the top-level entry of a dotted name; a plain name such as `demi.fuzz` gives `demi`."""
    name = [*module.split("."), ""][1]
    return name if name in LAYER_OF else "demi"


def is_target(module: str) -> bool:
    """Targets are the folder `targets/`, imported as `demi.targets`."""
    return module.split(".")[:2] == ["demi", "targets"]


@functools.lru_cache(maxsize=1)
def nodes_of(source: str) -> tuple[ast.Import | ast.ImportFrom | ast.Attribute | ast.Call, ...]:
    """Parse a module once and return the nodes that the checks inspect."""
    kinds = (ast.Import, ast.ImportFrom, ast.Attribute, ast.Call)
    return tuple(node for node in ast.walk(ast.parse(source)) if isinstance(node, kinds))


def imports(source: str, package: list[str]) -> Iterator[tuple[int, str, str, str]]:
    """Yield the line, the imported name, the name that it binds and what that name refers to."""
    for node in nodes_of(source):
        if isinstance(node, ast.Import):
            for alias in node.names:
                top = alias.name.split(".")[0]
                meaning = alias.name if alias.asname else top
                yield node.lineno, alias.name, alias.asname or top, meaning
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else []
            base = [*base, *([node.module] if node.module else [])]
            for alias in node.names:
                full = ".".join([*base, alias.name])
                yield node.lineno, full, alias.asname or alias.name, full


def check_package_import(package: str, imported: str) -> str:
    """Return why a package of demi may not import a name, or "" if it may."""
    library = imported.split(".", 1)[0]
    if library != "demi":
        if package not in LIBRARY_USERS.get(library, {package}):
            return f"imports {library}; only {', '.join(sorted(LIBRARY_USERS[library]))} may"
        if package == "core" and library not in sys.stdlib_module_names | {"msgspec", "yaml"}:
            return f"imports {library}; core has the standard library, msgspec and yaml"
        return ""
    other = package_of(imported)
    if is_target(imported) or other == "remote" != package:
        return f"imports {imported}; it is loaded by name"
    if other == package or imported == "demi.__version__":
        return ""
    if other == "cli" and package != "__main__":
        return f"imports {imported}; only __main__ imports the command line"
    if LAYER_OF[other] >= LAYER_OF[package]:
        return (
            f"imports {imported} from layer {LAYER_OF[other]}, but is in layer {LAYER_OF[package]}"
        )
    return ""


def check_runtime_import(path: str, imported: str) -> str:
    """Return why a module of `interpose` may not import a runtime, or "" if it may."""
    own, other = [*path.split("/"), ""][2], [*imported.split("."), "", ""][2]
    inside = path.startswith("demi/interpose/") and imported.startswith("demi.interpose.")
    if inside and other in RUNTIMES and other != own and (own, other) != ("black_box", "processes"):
        return f"imports the runtime {other}; move what they share to python/ or network/"
    return ""


def check_floor_import(path: str, imported: str) -> str:
    """Return why a module of a package with floors may not import another one, or "" if it may."""
    module = path.removesuffix(".py").replace("/", ".")
    package = next((package for package in FLOORS if module.startswith(package)), "")
    if not package or module == f"{package}__init__":
        return ""
    floors = FLOORS[package]
    floor_of = {name: floor for floor, names in enumerate(floors) for name in names.split()}

    def find_part(name: str) -> str:
        part = name.removeprefix(package).partition(".")[0]
        is_loose = (ROOT / package.replace(".", "/") / f"{part}.py").exists()
        return "*" if is_loose and part not in floor_of and "*" in floor_of else part

    own = find_part(module)
    if own not in floor_of:
        return f"{own} has no floor; give it one in tests/test_layers.py"
    other = find_part(imported)
    if imported.startswith(package) and other != own and floor_of.get(other, 0) >= floor_of[own]:
        return f"imports {other}, which is not on a lower floor than {own}"
    return ""


def check_target_import(folder: str, imported: str) -> str:
    """Return why a module in `targets/<folder>` may not import a name, or "" if it may."""
    library = imported.split(".", 1)[0]
    if library in LIBRARY_USERS and (folder, library) not in LIBRARIES_UNDER_TEST:
        return f"imports {library}; a target shows nothing"
    allowed = TARGETS_MAY_IMPORT | {"demi"}
    if library == "demi" and not is_target(imported) and package_of(imported) not in allowed:
        return f"imports {imported}; targets may import {', '.join(sorted(TARGETS_MAY_IMPORT))}"
    return ""


def check_use(name: str, *, called: bool, silent: bool, deterministic: bool, loads: bool) -> str:
    """Return why a module with these properties may not use a dotted name, or "" if it may."""
    if deterministic and name.startswith("random.") and name.split(".")[1] != "Random":
        return f"{name} draws from the shared stream; use a seeded random.Random"
    if deterministic and called and name in WALL_CLOCK:
        return f"{name}() reads the wall clock"
    if loads and name in UNPICKLE:
        return f"{name}: loading a trace never unpickles"
    if silent and called and name == "print":
        return "print() in a package that must not print"
    return ""


def violations(path: str, source: str) -> list[str]:
    """Return all faults of one file as `path:line: what`. The path is relative to the root."""
    parts = path.removesuffix(".py").split("/")
    in_targets = parts[0] == "targets"
    parent = ["demi", *parts[:-1]] if in_targets else parts[:-1]
    package = "demi" if path == "demi/__init__.py" else parts[1]
    if path in COMMANDS:
        package, in_targets = "cli", False
    if not in_targets and package not in LAYER_OF:
        return [f"{path}:1: demi.{package} has no layer; give it one in tests/test_layers.py"]
    properties = {
        "silent": not in_targets and package in SILENT,
        "deterministic": (in_targets or package in DETERMINISTIC)
        and not path.startswith(PROGRAMS_UNDER_TEST),
        "loads": not in_targets and package in NEVER_UNPICKLE,
    }
    check_import = check_target_import if in_targets else check_package_import
    faults, meanings = set(), {"print": "print"}
    for line, imported, bound, meaning in imports(source, parent):
        meanings[bound] = meaning
        if path not in COMMANDS or not is_target(imported):
            faults.add((line, check_import(package, imported)))
        faults.add((line, check_runtime_import(path, imported)))
        faults.add((line, check_floor_import(path, imported)))
        faults.add((line, check_use(imported, called=False, **properties)))

    def resolve(node: ast.AST) -> str:
        if isinstance(node, ast.Attribute):
            owner = resolve(node.value)
            return f"{owner}.{node.attr}" if owner else ""
        return meanings.get(node.id, "") if isinstance(node, ast.Name) else ""

    for node in nodes_of(source):
        if isinstance(node, ast.Attribute):
            faults.add((node.lineno, check_use(resolve(node), called=False, **properties)))
        elif isinstance(node, ast.Call):
            faults.add((node.lineno, check_use(resolve(node.func), called=True, **properties)))
    return [f"{path}:{line}: {fault}" for line, fault in sorted(faults) if fault]


class Summary(NamedTuple):
    imported: list[str]
    faults: list[str]


def imported_names(source: str, package: list[str]) -> list[str]:
    return [imported for _, imported, _, _ in imports(source, package)]


@functools.cache
def summarize_files() -> dict[Path, Summary]:
    """Check every source file. It is parsed again only if it, these rules or Python have changed."""
    try:
        stored = json.loads(CACHE.read_text("utf-8"))
    except OSError, ValueError:
        stored = {}
    rules = sys.version + Path(__file__).read_text("utf-8")
    by_file, by_digest = {}, {}
    for file in sorted([*(ROOT / "demi").rglob("*.py"), *(ROOT / "targets").rglob("*.py")]):
        path, source = file.relative_to(ROOT).as_posix(), file.read_text("utf-8")
        digest = hashlib.sha256(f"{rules}\0{path}\0{source}".encode()).hexdigest()
        if digest not in stored:
            stored[digest] = imported_names(source, path.split("/")[:-1]), violations(path, source)
        by_file[file] = by_digest[digest] = Summary(*stored[digest])
    CACHE.parent.mkdir(exist_ok=True)
    draft = CACHE.with_suffix(f".{os.getpid()}")
    draft.write_text(json.dumps(by_digest), "utf-8")
    draft.replace(CACHE)
    return by_file


def modules(root: Path) -> dict[str, Path]:
    """Every module of `demi` by its dotted name; targets are no part of it."""
    found = {}
    for file in sorted(root.rglob("*.py")):
        name = ".".join(file.relative_to(root.parent).with_suffix("").parts)
        found[name.removesuffix(".__init__")] = file
    return {name: file for name, file in found.items() if not is_target(name)}


def import_graph(sources: dict[str, list[str]]) -> nx.DiGraph[str]:
    """Which module imports which.  sources: module -> the names that it imports.

    Imports for type checkers and inside functions count.  Importing a submodule is no import of its package,
    and the version, which the package sets before it imports anything, is none either.
    """
    graph: nx.DiGraph[str] = nx.DiGraph()
    for name, names in sources.items():
        for imported in names:
            owner = imported.rpartition(".")[0]
            used = imported if imported in sources else owner
            if used in sources and used != name and imported != "demi.__version__":
                graph.add_edge(name, used)
    return graph


def cycles(sources: dict[str, list[str]]) -> list[list[str]]:
    found = nx.strongly_connected_components(import_graph(sources))
    return sorted(sorted(cycle) for cycle in found if len(cycle) > 1)


@pytest.mark.slow
def test_no_module_imports_itself_by_way_of_others() -> None:
    found = modules(ROOT / "demi")
    assert len(found) > 100, "the check looks in the wrong place"
    sources = {name: summarize_files()[file].imported for name, file in found.items()}
    assert cycles(sources) == []


def test_the_check_for_cycles_can_fail() -> None:
    typed = "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from demi.a import A"
    lazy = "def f():\n    from demi.p import c"
    assert imported_names(typed, ["demi"]) == ["typing.TYPE_CHECKING", "demi.a.A"]
    assert imported_names(lazy, ["demi"]) == ["demi.p.c"]
    assert cycles({"demi.a": ["demi.b.B"], "demi.b": ["demi.a.A"]}) == [["demi.a", "demi.b"]]
    assert cycles({"demi.p.c": ["demi.d.D"], "demi.d": ["demi.p.c"]}) == [["demi.d", "demi.p.c"]]
    package = {"demi.p": ["demi.p.c.C"], "demi.p.c": []}
    assert cycles(package) == []
    assert cycles(package | {"demi.p.c": ["demi.p.C"]}) == [["demi.p", "demi.p.c"]]


@pytest.mark.slow
def test_every_module_keeps_to_its_layer() -> None:
    assert summarize_files(), f"no modules under {ROOT}: the check looks in the wrong place"
    found = [fault for summary in summarize_files().values() for fault in summary.faults]
    assert not found, "\n" + "\n".join(found)


def test_only_the_verdict_turns_findings_into_an_exit_code() -> None:
    # These define the codes, or read that of another process.
    readers = {"core/errors.py", "cli/commands/races.py"}
    naming = {
        path.relative_to(ROOT / "demi").as_posix()
        for path in (ROOT / "demi").rglob("*.py")
        if "ExitCode.VIOLATION" in path.read_text("utf-8")
    }
    assert naming - readers == {"engine/verdict.py"}


def test_packages_define_nothing_in_their_init_files() -> None:
    files = [file for file in modules(ROOT / "demi").values() if file.name == "__init__.py"]
    definitions = [
        f"{file.relative_to(ROOT)}:{node.lineno}"
        for file in files
        if file.parent != ROOT / "demi"
        for node in ast.parse(file.read_text("utf-8")).body
        if isinstance(node, ast.FunctionDef | ast.ClassDef | ast.Assign | ast.AnnAssign)
    ]
    assert files and not definitions


@pytest.mark.parametrize(
    ("path", "source", "expected"),
    [
        ("demi/novel.py", "", "demi/novel.py:1: demi.novel has no layer"),
        ("demi/core/events.py", "\nimport demi.scheduler.loop", "events.py:2: imports demi.sch"),
        ("demi/core/events.py", "from demi import fuzzer", "from layer 5"),
        ("demi/core/events.py", "from demi import fuzz", "from layer 12"),
        ("demi/scheduler/strategies/swarm.py", "from ...fuzzer import corpus", "from layer 5"),
        ("demi/trace/model.py", "def f():\n  from ..render import table", "model.py:2: imports"),
        ("demi/fuzzer/run.py", "from demi.dpor import explore", "from layer 5, but is in layer 5"),
        ("demi/viewer/app.py", "from demi.console.writer import Line", "but is in layer 9"),
        ("demi/pytest_plugin.py", "from demi.cli.main import run", "only __main__"),
        ("demi/fuzzer/run.py", "from demi.targets.raft import TARGET", "loaded by name"),
        ("demi/cli/main.py", "def f():\n  from demi.remote import Cluster", "loaded by name"),
        ("targets/raft/node.py", "from demi.scheduler import loop", "targets may import"),
        ("targets/raft/node.py", "import rich", "a target shows nothing"),
        ("demi/export/report.py", "import typer", "only cli, remote may"),
        ("demi/cli/main.py", "from textual.app import App", "only viewer may"),
        ("demi/engine/searching/hunt.py", "from rich.table import Table", "imports rich"),
        ("demi/interpose/asyncio/loop.py", "from ..threads import host", "the runtime threads"),
        ("demi/interpose/python/locks.py", "import demi.interpose.asyncio", "the runtime asyncio"),
        ("demi/interpose/processes/kernel/node.py", "from ..syscalls import x", "lower floor"),
        ("demi/engine/drivers.py", "from .clusters.points import Pool", "lower floor"),
        ("demi/engine/loading/loader.py", "from demi.engine import verdict", "lower floor"),
        ("demi/engine/novel/part.py", "import os", "novel has no floor"),
        ("demi/interpose/processes/novel.py", "import os", "novel has no floor"),
        ("demi/core/calls.py", "import networkx", "standard library"),
        ("demi/fuzzer/run.py", "import random as r\nr.shuffle([])", "run.py:2: random.shuffle"),
        ("targets/raft/node.py", "from random import choice", "random.choice draws"),
        ("demi/scheduler/execute.py", "import time\ntime.time()", "py:2: time.time() reads"),
        ("targets/raft/node.py", "from time import time_ns as t\nt()", "time.time_ns() reads"),
        ("demi/core/errors.py", "from datetime import datetime as d\nd.now()", "now() reads"),
        ("demi/trace/codec.py", "import pickle\npickle.loads(b'')", "never unpickles"),
        ("demi/cli/commands/replay.py", "from pickle import load", "never unpickles"),
        ("demi/engine/searching/hunt.py", "def f():\n  print(1)", "hunt.py:2: print()"),
    ],
)
def test_the_check_can_fail(path: str, source: str, expected: str) -> None:
    found = violations(path, source)
    assert len(found) == 1
    assert expected in found[0]


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("demi/trace/model.py", "from demi import __version__\nfrom ..core.errors import E"),
        ("demi/fuzzer/run.py", "from .corpus import Corpus\nfrom ..scheduler import loop"),
        ("demi/fuzzer/run.py", "import random, time\nrandom.Random(1)\ntime.monotonic()"),
        ("demi/interpose/net.py", "import pickle, time\npickle.loads(b'')\nclock = time.time"),
        ("demi/cli/main.py", "import typer, rich\nfrom demi.viewer.app import show\nprint()"),
        ("targets/sdn/app.py", "from demi.targets.raft import node\nimport demi.core.target"),
    ],
)
def test_the_check_lets_pass(path: str, source: str) -> None:
    assert violations(path, source) == []
