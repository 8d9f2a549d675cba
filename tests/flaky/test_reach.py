"""The search of a test reaches its late rounds, its random numbers and its libraries, within its budget."""

from __future__ import annotations

import sys

import pytest

from demi.engine.loading import budget as limits
from demi.engine.loading import project as engine
from demi.engine.suites.flaky import Options, SuiteSearch
from demi.flaky.search import Budget, Result, Status

from .conftest import CASES, Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
PYTEST = sys.executable, "-m", "pytest"
LATE = """package x

import ("sync/atomic"; "testing"; "time")

func TestLate(t *testing.T) {
	var open int32 = 1
	for round := 1; round <= 40; round++ {
		if round == 40 {
			go func() {
				atomic.StoreInt32(&open, 0)
			}()
		}
		if atomic.LoadInt32(&open) == 1 {
			if atomic.AddInt32(&open, 0) == 0 {
				t.Fatal("closed")
			}
		}
		time.Sleep(time.Second)
	}
}
"""
FIXTURE = """
import subprocess, sys, time, pytest

CHILD = '''
import sys, threading
sys.stdin.readline()
seen = []
def add():
    seen.append(1)
thread = threading.Thread(target=add)
thread.start()
print(len(seen))
'''

@pytest.fixture(scope="session")
def child():
    time.sleep(50)
    return subprocess.Popen([sys.executable, "-c", CHILD], stdin=-1, stdout=-1)

def test_child(child):
    assert child.communicate(b"go\\n")[0] == b"1\\n"
"""


@pytest.mark.needs("go")
def test_a_race_in_a_late_round_is_found(project: Project) -> None:
    project.add("late_test.go", LATE)
    answer = project.search("go", "test", options="-n 200 --no-delays")
    assert [hold["line"] for hold in answer.finding["holds"]] == [14]
    project.assert_replays(answer)


@pytest.mark.parametrize(("preamble", "status"), [("", "flaky"), ("random.seed(1)", "passed")])
def test_random_numbers_vary_unless_the_project_has_chosen_them(
    project: Project, preamble: str, status: str
) -> None:
    project.environment["CI"] = "true"  # There, pytest would take long to compare the two states.
    project.add(
        "test_it.py",
        f"import random, threading\n{preamble}\n"
        "state = random.getstate()\n"
        "def test_dice():\n"
        "    threading.Thread(target=int).start()\n"
        "    assert random.getstate() == state\n",
    )
    answer = project.search(*PYTEST, options="-n 25 --no-delays")
    assert [*answer.statuses.values()] == [status]
    if status == "flaky":
        assert (answer.finding["other_random_numbers"], answer.finding["holds"]) == (True, [])
        project.assert_replays(answer)
    else:
        assert answer.of("test")[0]["runs"] == 25


def test_runs_begin_after_lasting_fixtures_whose_processes_are_still_held(project: Project) -> None:
    project.add("test_it.py", FIXTURE)
    answer = project.search(*PYTEST)
    (hold,) = answer.finding["holds"]
    assert hold["thread"].startswith("process 2: Thread-1")
    header = (project.folder / answer.finding["saved"]).read_text().partition("\n")[0]
    assert '"prepared":"test_it.py::test_child"' in header.replace(": ", ":")
    project.assert_replays(answer)


@pytest.mark.needs("cc")
def test_a_shared_library_of_the_project_has_lines(project: Project) -> None:
    project.add(
        "add.c", "int count;\nvoid *add(void *no) {\nint seen = count;\ncount = seen + 1;\n}\n"
    )
    project.add(
        "main.c",
        "#include <pthread.h>\nextern int count; void *add(void *);\nint main() {\npthread_t other;\n"
        "pthread_create(&other, 0, add, 0);\nadd(0);\npthread_join(other, 0);\nreturn count != 2;\n}\n",
    )
    project.natively("cc", "-g", "-shared", "-fPIC", "add.c", "-o", "libadd.so")
    project.natively("cc", "-g", "main.c", "-L.", "-ladd", "-Wl,-rpath,$ORIGIN", "-o", "count")
    answer = project.search("./count")
    assert answer.held_lines == ["count = seen + 1;"]
    project.assert_replays(answer)


def test_a_sum_of_delays_is_no_finding(project: Project) -> None:
    steps = "".join(f"    done.append(time.time() + {number})\n" for number in range(60))
    project.add(
        "test_it.py",
        f"import threading, time\ndone = []\ndef work():\n{steps}"
        "def test_ends():\n"
        "    thread = threading.Thread(target=work)\n"
        "    thread.start()\n"
        "    thread.join(2.5)\n"
        "    assert not thread.is_alive()\n",
    )
    answer = project.search(*PYTEST, options="-n 40")
    assert answer.of("test")[0]["tactics"]["lag"] > 5
    assert answer.of("flaky") == []


def test_a_limit_of_time_goes_to_the_concurrent_tests(project: Project) -> None:
    plain = "".join(f"def test_{number}(): pass\n" for number in range(5))
    project.add("test_a.py", (CASES / "lost_stop.py").read_text())
    project.add("test_b.py", plain)
    answer = project.search(*PYTEST, options="--max-time 1h")
    assert [*answer.statuses.values()] == [*["passed"] * 5, "flaky"]
    assert "test_a.py::test_stops" in (project.folder / ".demi/reached.json").read_text()


def test_only_a_tests_own_look_at_the_clock_earns_it_delays(project: Project) -> None:
    project.add(
        "test_it.py",
        "import time, pytest\n"
        "@pytest.fixture\ndef number():\n    yield 1\n    print('done')\n"
        "@pytest.fixture\ndef began():\n    return time.time()\n"
        "def test_plain(number):\n    assert number\n"
        "def test_timed(began):\n    assert time.time() - began < 0.05\n",
    )
    answer = project.search(*PYTEST, "-p", "demi.pytest_plugin")
    assert answer.of("test")[0]["runs"] == 1
    assert answer.held_lines == ["assert time.time() - began < 0.05"]


def test_a_suite_that_exceeds_its_time_is_searched_in_turns(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each run takes one second of ten, and the first of twelve tests is concurrent."""
    left = 10.0

    def search_one(_: SuiteSearch, test: str, budget: Budget, on_run: object) -> Result:
        nonlocal left
        runs = min(budget.runs, 3, int(left))
        left -= runs
        status = Status.PASSED if runs else Status.UNTESTED
        return Result(test, status, runs=runs, cpu_seconds=runs, is_concurrent=test == "0")

    monkeypatch.chdir(project.folder)
    monkeypatch.setattr(SuiteSearch, "_search", search_one)
    monkeypatch.setattr(limits.Budget, "seconds_left", lambda _: left)
    own = engine.Project("")
    settings = own.settings("", {"max_time": "10s", "workers": "1"})

    def runs_of_tests() -> list[int]:
        with SuiteSearch(own, PYTEST, settings, Options()) as search:
            runs = {one.test: one.runs for one in search.search([*map(str, range(12))], int)}
        return [runs[str(number)] for number in range(12)]

    assert runs_of_tests() == [3, *[1] * 6, *[0] * 5]
    left = 10.0
    assert runs_of_tests()[7:] == [1] * 5


def test_a_test_that_had_its_first_run_is_not_said_to_have_had_none(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both tests get their first run, and the search of the first then uses up the time."""
    left, real_search = 10.0, SuiteSearch._search

    def search_one(search: SuiteSearch, test: str, budget: Budget, on_run: object) -> Result:
        nonlocal left
        if left < 0:
            return real_search(search, test, budget, int)
        left -= 1 if budget.runs == 1 else 20
        return Result(test, runs=1)

    monkeypatch.chdir(project.folder)
    monkeypatch.setattr(SuiteSearch, "_search", search_one)
    monkeypatch.setattr(limits.Budget, "seconds_left", lambda _: left)
    own = engine.Project("")
    settings = own.settings("", {"max_time": "10s", "workers": "1"})
    with SuiteSearch(own, PYTEST, settings, Options()) as search:
        _, late = search.search(["0", "1"], int)
    assert (late.status, "after its first run" in late.reason) == (Status.UNTESTED, True)


def test_a_test_that_stays_busy_in_many_runs_has_not_passed(project: Project) -> None:
    project.add(
        "test_it.py",
        "import random, threading\n"
        "state = random.getstate()\n"
        "def test_dice():\n"
        "    threading.Thread(target=int).start()\n"
        "    if random.getstate() != state:\n"
        "        sum(range(10**15))\n",
    )
    answer = project.search(*PYTEST, options="-n 14 --no-delays")
    assert (answer.code, [*answer.statuses.values()]) == (5, ["untested"])
    assert "stayed busy, the first at test_it.py:6" in answer.of("test")[0]["reason"]


@pytest.mark.parametrize(
    ("share", "left", "allowed"), [(0, 0, 0), (1, 300, 30), (1, 7, 5), (1, 2, 1), (60, 300, 60)]
)
def test_a_reduction_borrows_only_time_that_the_search_has_left(share, left, allowed) -> None:
    assert Budget(1, 1, seconds=share, seconds_left=left).seconds_to_reduce(2) == allowed
