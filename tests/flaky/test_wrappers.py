"""Runners announce themselves below any command, and build tools interpret their own flags."""

from __future__ import annotations

import sys

import pytest
from needs import require

from demi.flaky import go_names
from demi.flaky.commands import Harness, Program
from demi.flaky.installers import advise_installing

from .conftest import CASES, Project

PYTHON = sys.executable
GO_TESTS = """package x

import ("flag"; "fmt"; "os"; "testing")

var mode = flag.String("mode", "", "")

func TestMain(m *testing.M) { fmt.Print("setting up"); os.Exit(m.Run()) }
func TestFirst(t *testing.T) { t.Run("a", func(t *testing.T) { if *mode != "fast" { t.Fatal("slow") } }) }
func TestBad(t *testing.T) { t.Run("b", func(t *testing.T) { t.Fatal("bad") }) }
func TestTypo(t *testing.T) { t.Run("c", func(t *testing.T) {}) }
func TestSkips(t *testing.T) { t.Run("d", func(t *testing.T) { t.Skip("no") }) }
"""
GO_WRAPPED = """package x

import ("os"; "testing"; "time")

func TestMode(t *testing.T) { if os.Getenv("MODE") != "fast" { t.Fatal("slow") } }
func TestOrder(t *testing.T) {
    order := make(chan int, 2)
    go func() {
        order <- 1
    }()
    go func() {
        order <- 2
    }()
    time.Sleep(time.Second)
    if <-order != 2 { t.Fatal("order") }
}
"""


@pytest.mark.parametrize(
    ("pattern", "listed", "chosen"),
    [
        ("", ".", "^TestA$"),
        ("A/one|B/two", "A|B", "^TestA$/one"),
        ("(A|B)/x/[/|]", "(A|B)", "^TestA$/x/[/|]"),
        ("A/one|Test/two", "A|Test", "^TestA$/one|^TestA$/two"),
    ],
)
def test_a_pattern_of_go_is_narrowed_to_one_test(pattern: str, listed: str, chosen: str) -> None:
    assert (go_names.top_level(pattern), go_names.only("TestA", pattern)) == (listed, chosen)


def test_the_tests_of_googletest_are_listed_and_chosen() -> None:
    program = Program(Harness.GTEST, ("unit",), ".", "unit")
    lines = [
        "Running main()",
        "Pool.",
        "  Takes",
        "  DISABLED_Old",
        "Sizes/Queue.",
        "  Fits/0  # 3",
    ]
    assert program.parse_listing(lines) == ["Pool.Takes", "Sizes/Queue.Fits/0"]
    assert program.choosing("Pool.Takes").words == ("unit", "--gtest_filter=Pool.Takes")


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_each_runner_below_a_wrapper_is_searched(project: Project) -> None:
    project.add("test_stop.py", (CASES / "lost_stop.py").read_text())
    project.add(
        "plain.py", "import unittest\nclass T(unittest.TestCase):\n  def test_plain(self): pass\n"
    )
    (project.folder / "site").mkdir()
    project.add("site/sitecustomize.py", "import builtins\nbuiltins.CUSTOM = 1\n")
    project.add("conftest.py", "assert CUSTOM\n")
    project.environment["PYTHONPATH"] = str(project.folder / "site")
    project.add("all.sh", f"set -e\n{PYTHON} -m unittest plain\n{PYTHON} -mpytest -q\n")
    answer = project.search("sh", "all.sh")
    assert {one["test"]: one["status"] for one in answer.of("test")} == {
        "plain.T.test_plain": "passed",
        "runner 2:test_stop.py::test_stops": "flaky",
    }
    project.assert_replays(answer)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_runner_is_found_in_an_isolated_interpreter(project: Project) -> None:
    project.add("test_stop.py", (CASES / "lost_stop.py").read_text())
    answer = project.search(PYTHON, "-Im", "pytest")
    assert [(one["test"], one["status"]) for one in answer.of("test")] == [
        ("test_stop.py::test_stops", "flaky")
    ]
    project.assert_replays(answer)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_module_that_cannot_be_collected_is_untested(project: Project) -> None:
    project.add("test_good.py", "def test_nothing(): pass\n")
    project.add("test_broken.py", "import no_such_module\n")
    answer = project.search(PYTHON, "-m", "pytest", "--continue-on-collection-errors")
    assert (answer.code, answer.of("test")[0]["test"]) == (5, "test_broken.py")


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_go_reads_its_own_flags(project: Project) -> None:
    project.add("x_test.go", GO_TESTS)
    pattern = "First/a|Bad/b|Typo/typo|Skips"
    words = "-run", pattern, "-coverprofile", "cover.out", "-benchtime", "1x", "-mode", "fast"
    answer = project.search("go", "test", ".", *words, options="-n 1")
    assert answer.statuses == {
        "TestFirst": "passed",
        "TestBad": "fails",
        "TestTypo": "untested",
        "TestSkips": "skipped",
    }
    assert not (project.folder / "cover.out").exists()


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_go_test_below_a_wrapper_is_searched_with_its_folder_and_variables(
    project: Project,
) -> None:
    (project.folder / "inner").mkdir()
    project.add("inner/x_test.go", GO_WRAPPED)
    script = "go version\ncd inner\nMODE=fast go test -run Mode | cat\ngo test -run Order\n"
    project.add("all.sh", f"set -e\n{script}")
    answer = project.search("sh", "all.sh")
    assert answer.statuses == {"TestMode": "passed", "runner 2:TestOrder": "flaky"}
    project.assert_replays(answer)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_cargo_gives_its_variables_and_runs_nothing_itself(project: Project) -> None:
    require("rust")
    manifest = '[package]\nname = "one"\nversion = "1.2.3"\n[lib]\npath = "lib.rs"\n'
    project.add("Cargo.toml", manifest)
    write = 'std::fs::write("written", "").unwrap();'
    project.add(
        "lib.rs",
        f"/// ```\n/// {write}\n/// ```\npub fn f() {{}}\n#[test]\nfn version() {{ {write}\n"
        'assert_eq!(std::env::var("CARGO_PKG_VERSION").unwrap(), "1.2.3"); }\n',
    )
    answer = project.search("cargo", "test", "--color", "never", "--jobs", "1", options="-n 20")
    assert answer.statuses == {"version": "passed"}
    assert answer.of("test")[0]["runs"] == 1  # The harness's own thread is no rival.
    assert not (project.folder / "written").exists()


@pytest.mark.parametrize(
    ("words", "installer", "steps"),
    [
        (
            "tox -e py -- -x",
            "tox",
            ["tox -e py --notest", "demi test -- tox -e py --skip-pkg-install -- -x"],
        ),
        (
            "tox --skip-pkg-install",
            "tox",
            ["tox --skip-pkg-install --notest", "demi test -- tox --skip-pkg-install"],
        ),
        ("python -m nox", "nox", ["python -m nox --install-only", "demi test -- python -m nox -R"]),
    ],
)
def test_the_advice_for_an_installer_has_whole_commands(
    words: str, installer: str, steps: list[str]
) -> None:
    assert advise_installing(words.split(), [installer]).split("`")[1::2] == steps


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_an_installer_that_needs_the_internet_is_named_below_a_wrapper(project: Project) -> None:
    (project.folder / "tox").mkdir()
    project.add("tox/run.py", "import socket\n")
    project.add(
        "tox/__main__.py", "from tox.run import socket\nsocket.getaddrinfo('index.invalid', 443)\n"
    )
    project.add("all.sh", f"{PYTHON} -m tox\n")
    answer = project.search("sh", "all.sh")
    (error,) = answer.of("error")
    assert (answer.code, answer.of("test")) == (2, [])
    assert "--skip-pkg-install" in error["remedy"]


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_runner_that_has_lost_the_agents_is_untested(project: Project) -> None:
    project.add(
        "plain.py", "import unittest\nclass T(unittest.TestCase):\n  def test_plain(self): pass\n"
    )
    runner = f"{PYTHON} -m unittest plain"
    project.add("all.sh", f"PYTHONPATH=src:$PYTHONPATH {runner}\nPYTHONPATH=src {runner} -v\n")
    answer = project.search("sh", "all.sh")
    assert (answer.code, {one["test"]: one["status"] for one in answer.of("test")}) == (
        5,
        {"plain.T.test_plain": "passed", "unittest plain -v": "untested"},
    )
