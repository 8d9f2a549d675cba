"""Which tests `--slice`, `--shard` and `--since` select, and what `--record-costs` writes."""

import os
import subprocess
import sys
from pathlib import Path

import module_records
import pytest
from budget import fill, rank
from changes import Changes
from costs import TABLE, read_costs
from rotation import SLICE_SECONDS, make_slices

ROOT = Path(__file__).parent.parent
SUITE = """
import time, pytest

@pytest.mark.parametrize("case", range(4))
def test_expensive(case): pass

@pytest.mark.always
def test_guard(): pass

@pytest.mark.soak
def test_long(): pass

def test_new():
    while time.process_time() < float(open("seconds").read()): pass

@pytest.mark.skip
def test_skipped(): pass
"""
EXPENSIVE = {f"tests/test_a.py::test_expensive[{case}]" for case in range(4)}
OTHERS = {f"tests/test_a.py::test_{name}" for name in ("guard", "new", "skipped")}


@pytest.fixture
def project(tmp_path):
    (tmp_path / "tests").mkdir()
    (tmp_path / "pytest.ini").write_text(
        f"[pytest]\nmarkers = always\n  soak\npythonpath = {ROOT}/tests\n"
    )
    (tmp_path / "tests/test_a.py").write_text(SUITE)
    listed = sorted(EXPENSIVE | OTHERS - {"tests/test_a.py::test_new"})
    costs = [SLICE_SECONDS / 2 if test in EXPENSIVE else 0 for test in listed]
    costs[listed.index("tests/test_a.py::test_guard")] = SLICE_SECONDS
    (tmp_path / TABLE).write_text("".join(map("{} {}\n".format, costs, listed, strict=False)))
    return tmp_path


def run(project, *options):
    plugins = "--disable-plugin-autoload", "-p", "costs", "-p", "rotation", "-p", "changes"
    words = [sys.executable, "-m", "pytest", "-q", *plugins, *options]
    environment = os.environ | {"PYTEST_ADDOPTS": ""}  # An option such as -v changes the output.
    return subprocess.run(
        words, cwd=project, env=environment, capture_output=True, text=True, check=False
    )


def select(project, *options):
    lines = run(project, "--collect-only", *options).stdout.splitlines()
    return {line for line in lines if "::" in line}


@pytest.mark.slow
def test_slices_cover_the_expensive_tests_and_each_has_the_new_ones_and_the_guards(project):
    first, second, third = (select(project, "--slice", str(number)) for number in range(3))
    assert first & second == {"tests/test_a.py::test_guard", "tests/test_a.py::test_new"}
    assert first | second == EXPENSIVE | OTHERS
    assert len(first & EXPENSIVE) == 2
    assert third == first
    assert select(project, "--soak") == {"tests/test_a.py::test_long"}


@pytest.mark.slow
def test_in_ci_only_optional_software_may_be_absent(project):
    source = "import pytest\n" + "".join(
        f"def test_{name}(): pytest.skip('{name} is not installed')\n"
        for name in ("etcd", "mongod")
    )
    (project / "tests/test_a.py").write_text(source)
    printed = run(project, "-p", "needs", "--require-needs").stdout
    assert "FAILED tests/test_a.py::test_etcd" in printed and "1 failed, 1 skipped" in printed


@pytest.mark.slow
def test_shards_make_a_whole(project):
    first, second = (select(project, "--shard", f"{part}/2") for part in (1, 2))
    assert first | second == EXPENSIVE | OTHERS
    assert first and second and not first & second
    assert run(project, "--shard", "3/2").returncode == pytest.ExitCode.USAGE_ERROR


@pytest.mark.slow
def test_only_tests_that_pass_change_their_recorded_cost(project):
    (project / "seconds").write_text("3")
    (project / TABLE).write_text(
        "~7 tests/test_a.py::test_skipped\n7 tests/test_a.py::test_guard\n7 tests/test_a.py::test_gone\n"
    )
    assert run(project, "--record-costs").returncode == 0
    costs = read_costs(project)
    assert costs.pop("tests/test_a.py::test_new") >= 1
    assert costs == {"tests/test_a.py::test_skipped": 7}


INDIRECT = """
import os, subprocess, sys, pytest
from demi import front

@pytest.fixture(scope="module")
def shared(): return front.call()

def test_import(): pass
def test_call(): front.call()
def test_first_user(shared): pass
def test_second_user(shared): pass
def test_failing(): assert False

def test_killed_child():
    code = "import os, demi.front; demi.front.call(); os.kill(os.getpid(), 9)"
    assert subprocess.run([sys.executable, "-c", code]).returncode == -9

def test_importing_child():
    subprocess.run([sys.executable, "-c", "import demi.front"], check=True)
"""


def commit(project):
    git = "git", "-c", "user.name=a", "-c", "user.email=a@example.org"
    for words in ("init -q", "add .", "commit -qm first"):
        subprocess.run([*git, *words.split()], cwd=project, check=True)


def write_files(root, files):
    for name, source in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(source)


@pytest.mark.slow
def test_since_selects_the_tests_that_executed_a_module_and_those_without_a_record(project):
    files = {
        ".gitignore": "__pycache__\n",
        "demi/__init__.py": "",
        "demi/front.py": "from demi import back\ndef call(): return back.work()",
        "demi/back.py": "def work(): return 1",
        "tests/test_a.py": INDIRECT,
    }
    write_files(project, files)
    commit(project)
    assert "1 failed, 6 passed" in run(project, "-p", "tests.executed").stdout

    def changed():
        return {test.partition("::test_")[2] for test in select(project, "--since", "HEAD")}

    assert changed() == {"failing"}
    write_files(
        project, {"demi/back.py": "def work(): return 2", "tests/test_b.py": "def test_new(): pass"}
    )
    assert changed() == {"call", "first_user", "second_user", "killed_child", "failing", "new"}
    assert run(project, "--since", "no-such").returncode == pytest.ExitCode.USAGE_ERROR

    with_own_records = changed()
    module_records.write_snapshot(project)
    (project / ".git" / "test-modules.db").unlink()
    assert changed() == with_own_records
    module_records.write(project, {"tests/test_a.py::test_import": None})
    assert changed() == with_own_records | {"import"}


def test_the_tests_of_a_rarely_executed_file_and_first_cases_come_first():
    costs = {"common[1]": 1, "common[2]": 1, "common_but_slow": 9, "rare": 2, "unrelated": 0.1}
    ranked = rank(costs, [["rare"], ["common[1]", "common[2]", "common_but_slow", "rare"]])
    assert ranked == ["rare", "common[1]", "common_but_slow", "unrelated", "common[2]"]
    assert fill(ranked, costs, 4) == ["rare", "common[1]", "unrelated"]


@pytest.mark.slow
def test_without_records_the_budget_goes_to_the_tests_of_the_changed_package(project):
    write_files(project, {"demi/b/x.py": "", "tests/b/test_b.py": "def test_near(): pass"})
    with (project / TABLE).open("a") as table:
        table.write("60 tests/b/test_b.py::test_near\n")
    commit(project)
    write_files(project, {"demi/b/x.py": "LIMIT = 1"})
    printed = run(project, "--collect-only", "--since", "HEAD", "--budget", "100").stdout
    assert printed.startswith("tests/b/test_b.py::test_near\n")
    assert "There are no records" in printed
    assert (
        "Selected 3 of 8 concerned tests" in printed and "leaves out 5, of 360 seconds" in printed
    )

    module_records.write(project, {"tests/test_a.py::test_new": module_records.pack(["demi/y.py"])})
    printed = run(project, "--collect-only", "--since", "HEAD", "--budget", "inf").stdout
    assert "they lack 7 tests, which count as concerned, and name 1 modules" in printed
    assert "Selected 7 of 7" in printed
    assert (
        run(project, "--since", "HEAD", "--budget", "0").returncode == pytest.ExitCode.USAGE_ERROR
    )


UNDERESTIMATED = """
import time, budget, costs, pytest
budget.MEASURING_INTERVAL_SECONDS = 0
budget.cpu_seconds = lambda *_: costs.cpu_seconds(*_) + len(open("spent").read())

@pytest.mark.parametrize("case", range(8))
def test_costly(case):
    with open("spent", "a") as spent: spent.write(100 * "s")
"""


@pytest.mark.slow
@pytest.mark.parametrize("workers", [0, 1])
def test_a_run_that_costs_more_than_planned_stops_and_keeps_its_records(project, workers):
    write_files(project, {"demi/__init__.py": "", "spent": ""})
    commit(project)
    write_files(project, {"tests/test_a.py": UNDERESTIMATED})
    last = "tests/test_a.py::test_costly[7]"
    module_records.write(project, {last: module_records.pack(["demi/__init__.py"])})
    options = "-p", "tests.executed", "-p", "xdist.plugin", "-n", str(workers)
    done = run(project, *options, "--since", "HEAD", "--budget", "300")
    assert done.returncode == 0, done.stdout
    assert "3 passed, 5 skipped" in done.stdout
    assert "Selected 8 of 8" in done.stdout and "left out 5 more" in done.stdout
    assert module_records.read(project)[last] == ["demi/__init__.py"]


LIMITS = "BASE = 1\nMOST = 2 * BASE\nOTHER = 3\ndef check(): return 4"


@pytest.mark.parametrize(
    ("changed", "old", "expected"),
    [
        ("demi/core/limits.py", LIMITS.replace("4", "0"), {"cli"}),
        ("demi/core/limits.py", LIMITS.replace("3", "0"), {"cli"}),
        ("demi/core/limits.py", LIMITS.replace("1", "0"), {"cli", "dpor"}),
        ("demi/dpor/pages/style.css", "", {"dpor"}),
        ("demi/dpor/agent/script.py", "pass", {"dpor"}),
        ("targets/raft/server.go", "", {"cli"}),
        ("tests/dpor/programs/test_ring.py", "", {"dpor"}),
        ("tests/cli/test_cli.py", "", {"cli"}),
        ("tests/starter.py", "", {"cli"}),
        ("tests/dpor/programs/store.py", "", {"dpor"}),
        ("demi/__init__.py", '__version__ = "1"', {"docs", "page[README.md]"}),
        ("demi/__init__.py", '__version__ = "1"\nOTHER = 1', {"cli", "dpor"}),
        ("examples/store.py", "", {"dpor", "docs", "page[README.md]"}),
        ("examples/lock.py", "", {"dpor", "docs", "page[README.md]"}),
        ("docs/targets/faults.md", "", {"docs"}),
        ("README.md", "", {"docs", "page[README.md]"}),
        (".ci/lock", "", set()),
        ("constraints.txt", "", {"cli", "dpor", "docs", "page[README.md]"}),
        ("LICENSE", "", set()),
    ],
)
def test_what_is_not_executed_concerns_its_users(tmp_path, changed, old, expected):
    files = {
        "demi/__init__.py": '__version__ = "2"',
        "demi/core/limits.py": LIMITS,
        "demi/dpor/search.py": "from demi.core.limits import MOST",
        "targets/raft/__init__.py": "",
        "tests/dpor/test_dpor.py": 'load(ROOT / "examples" / name)',
        "tests/cli/conftest.py": "from tests.starter import run_demi",
        "tests/cli/test_cli.py": "from shop import store",
    }
    records = {
        "tests/dpor/test_dpor.py::dpor": ["demi/__init__.py", "demi/dpor/search.py"],
        "tests/cli/test_cli.py::cli": [
            "demi/__init__.py",
            "demi/core/limits.py",
            "targets/raft/__init__.py",
        ],
        "tests/test_docs.py::docs": [],
        "tests/test_docs.py::page[README.md]": [],
    }
    write_files(tmp_path, files)
    changes = Changes(tmp_path, records)
    changes.add(changed, old)
    assert {test.partition("::")[2] for test in records if changes.concerns(test)} == expected


def test_no_recorded_test_is_so_expensive_that_its_slice_breaks_the_budget():
    costs = read_costs(ROOT)
    dearest = max(sum(costs[test] for test in part) for part in make_slices(costs))
    assert dearest <= 1.05 * SLICE_SECONDS, "split the most expensive test, for example by seeds"
