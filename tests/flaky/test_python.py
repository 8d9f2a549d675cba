"""`demi test` on pytest, unittest and scripts."""

from __future__ import annotations

import shutil
import subprocess
import sys

import pytest

from .conftest import CASES, Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
PYTHON = sys.executable
PYTEST = PYTHON, "-m", "pytest"


def test_a_deadlock_has_its_line_every_stack_and_a_replay(project: Project) -> None:
    project.add("lock_order.py")
    answer = project.search(PYTHON, "lock_order.py")
    assert (answer.code, answer.finding["severity"]) == (1, "failure")
    assert (answer.finding["oracle"], answer.held_lines) == ("hang", ["log_lock.acquire()"])
    assert [stack["frames"][0] for stack in answer.finding["stacks"]] == [
        "lock_order.py:17 in <module>",
        "lock_order.py:10 in compact",
    ]
    project.assert_replays(answer)
    project.add(
        "lock_order.py", "# The held line moves.\n" * 4 + (CASES / "lock_order.py").read_text()
    )
    assert project.demi("replay", "1", "--lenient").code == 1


def test_unittest_has_every_status_and_no_alarm_where_the_gil_protects(project: Project) -> None:
    project.add("pool_cases.py")
    answer = project.search(PYTHON, "-m", "unittest", "pool_cases", options="-n 40 --no-delays")
    assert answer.statuses == {
        "test_makes_one": "flaky",
        "test_is_correct_with_the_gil": "passed",
        "test_is_correct_with_a_lock": "passed",
        "test_fails_anyway": "fails",
        "test_skipped": "skipped",
    }
    always, flaky = answer.of("flaky")
    assert (always["default_schedule"], flaky["default_schedule"]) == (True, False)
    project.insert_sleeps(flaky)
    one = "pool_cases.PoolTest.test_makes_one"
    assert project.natively(PYTHON, "-m", "unittest", one, check=False) == 1


def test_a_child_process_is_held(project: Project) -> None:
    project.add("child_not_ready.py")
    (hold,) = project.search(*PYTEST, "child_not_ready.py").finding["holds"]
    assert (hold["thread"], hold["line"], hold["seconds"]) == ("process 2: MainThread", 5, 0)


def test_a_child_without_the_agent_is_held_at_a_system_call(project: Project) -> None:
    source = (CASES / "child_not_ready.py").read_text().replace('"-c"', '"-S", "-c"')
    project.add("child_not_ready.py", source)
    (hold,) = project.search(*PYTEST, "child_not_ready.py").finding["holds"]
    assert (hold["file"], hold["function"]) == ("<system call>", "write")


@pytest.mark.parametrize(("sleep", "seconds"), [("0.2", 0.3), ("0.025", 0.03)])
def test_a_failure_that_needs_time_is_possible_and_has_its_least_delay(
    project: Project, sleep: str, seconds: float
) -> None:
    project.add("test_it.py", (CASES / "assumes_speed.py").read_text().replace("0.2", sleep))
    answer = project.search(*PYTEST, "test_it.py")
    assert (answer.code, answer.finding["severity"]) == (5, "possible")
    assert [hold["seconds"] for hold in answer.finding["holds"]] == [seconds]


def test_a_thread_that_spins_gets_time_slices(project: Project) -> None:
    project.add(
        "spin.py",
        "import threading\n"
        "done = []\n"
        "threading.Timer(0.1, done.append, [1]).start()\n"
        "while not done:\n"
        "    pass\n",
    )
    (test,) = project.search(PYTHON, "spin.py", options="-n 3").of("test")
    assert (test["status"], test["unfinished"]) == ("passed", 0)


def test_loopback_data_can_be_late(project: Project) -> None:
    project.add("late_data.py")
    answer = project.search(PYTHON, "late_data.py")
    assert [hold["file"] for hold in answer.finding["holds"]] == ["<loopback>"]


def test_tests_with_one_cause_are_one_finding_whatever_the_workers(project: Project) -> None:
    source = (CASES / "lost_stop.py").read_text()
    project.add("test_it.py", source + "\n\ndef test_stops_too():\n    test_stops()\n")
    answers = []
    for count in (1, 2):
        answers.append(project.search(*PYTEST, "test_it.py", options=f"-j {count}"))
        # pytest lists its folder, so what a search leaves there is another input to the next one.
        for left in (".demi", "traces"):
            shutil.rmtree(project.folder / left)
    assert [test["status"] for test in answers[0].of("test")] == ["flaky", "flaky"]
    assert answers[0].held_lines == ["self.active = True"]
    assert answers[0].finding == answers[1].finding


@pytest.mark.needs("redis")
def test_the_messages_of_a_server_are_scheduled(project: Project) -> None:
    project.add("redis_counter.py")
    answer = project.search(PYTHON, "redis_counter.py", options="--with redis")
    assert (answer.finding["severity"], answer.finding["holds"]) == ("failure", [])
    project.assert_replays(answer)


@pytest.mark.needs("redis")
def test_faults_come_only_with_their_option(project: Project) -> None:
    project.add(
        "ping.py",
        "import socket\n"
        "connection = socket.create_connection(('localhost', 6379))\n"
        "connection.sendall(b'*1\\r\\n$4\\r\\nPING\\r\\n')\n"
        "assert connection.recv(100) == b'+PONG\\r\\n'\n",
    )
    assert project.search(PYTHON, "ping.py", options="--with redis -n 10").code == 0
    answer = project.search(PYTHON, "ping.py", options="--with redis -n 10 --faults")
    assert answer.finding["fault"].startswith("redis ")
    project.assert_replays(answer)


def test_what_a_test_writes_stays_in_its_run(project: Project) -> None:
    kept = project.add("data.txt", "before")
    project.add(
        "writes.py",
        "import pathlib\n"
        "path = pathlib.Path('data.txt')\n"
        "assert path.read_text() == 'before' and not pathlib.Path('new').exists()\n"
        "path.write_text('after')\n"
        "pathlib.Path('new').mkdir()\n"
        "import threading\n"
        "threading.Thread(target=path.read_text).start()\n",
    )
    answer = project.search(PYTHON, "writes.py", options="-n 4")
    assert (answer.code, answer.of("test")[0]["runs"] > 1) == (0, True)
    assert (kept.read_text(), (project.folder / "new").exists()) == ("before", False)


@pytest.mark.parametrize("version", ["3.11", "3.12", "3.13", "3.14", "3.14t", "3.15"])
def test_other_releases_of_python(project: Project, version: str) -> None:
    python = shutil.which(f"python{version}")
    if python is None or subprocess.run([python, "-V"], timeout=60, check=False).returncode:
        pytest.skip(f"Python {version} is not installed")
    project.add("lock_order.py")
    assert project.search(python, "lock_order.py").held_lines == ["log_lock.acquire()"]
    project.add("seats.py")  # Without the GIL, a hold under the first lock fails it too.
    assert [sleep["line"] for sleep in project.search(python, "seats.py").finding["sleeps"]] == [13]


RACE = """
import threading
import time


def test_worker_has_finished():
    results = []
    worker = threading.Thread(target=lambda: results.append(1))
    worker.start()
    pass
    assert results == [1]
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fix", "verdict"),
    [
        ("time.sleep(0.001)", "still"),
        ("time.sleep(0.5)", "still"),
        ("worker.join()", "gone"),
        ("time.sleep(5)", "unclear"),
        ("time.sleep(5); worker.join()", "gone"),
    ],
)
def test_a_sleep_is_no_fix(project, fix, verdict):
    project.add("test_race.py", RACE)
    assert project.search(*PYTEST, "test_race.py").code == 1
    project.add("test_race.py", RACE.replace("pass", fix))
    again = project.demi("again")
    assert (again.of("again")[0]["verdict"], again.code) == (verdict, 0 if verdict == "gone" else 5)
    if verdict == "still":
        assert project.search(*PYTEST, "test_race.py").code == 5
        assert project.search(*PYTEST, "test_race.py", options="--baseline").code == 0
        assert project.demi("again").code == 0
