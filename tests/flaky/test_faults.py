"""`demi test --faults` on small clients, each of which needs another thing that a connection can do."""

from __future__ import annotations

import sys

import pytest

from demi.engine.loading import project as engine
from demi.engine.suites.flaky import Options, SuiteSearch
from demi.flaky import fault_search
from demi.flaky.search import Budget, Result, Status
from demi.interpose.processes.faults.client_faults import GIVES_UP, NO_TIMEOUT
from demi.render.cause import find_cause, with_deciding_step
from demi.trace.codec import load
from demi.trace.model import REACTION, with_footer_key

from .conftest import Answer, Project
from .test_deciding_wait import deciding_step

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace", "redis")]


def search(project: Project, name: str, options: str = "", server: str = "redis") -> Answer:
    project.add(name)
    program = "node" if name.endswith(".mjs") else sys.executable
    return project.search(program, name, options=f"--with {server} --faults {options}")


@pytest.mark.parametrize(
    ("name", "error", "fault"),
    [
        ("late_reply.py", "asked for b'two'", "stopped waiting, after it has executed ECHO"),
        ("long_outage.py", "works on without its lease", "for 45 s"),
        ("setup_hides_bug.py", "counted twice", "after it has executed INCR"),
    ],
)
def test_the_first_round_finds_it(project: Project, name: str, error: str, fault: str) -> None:
    answer = search(project, name)
    assert (answer.code, answer.finding["severity"]) == (1, "failure")
    assert error in answer.finding["message"]
    assert fault in answer.finding["fault"]
    project.assert_replays(answer)


def test_a_failed_assertion_leads_to_the_line_that_handles_the_fault(project: Project) -> None:
    assert search(project, "setup_hides_bug.py").code == 1
    found = deciding_step(project)
    assert (found.basis, found.label) == ("reacts", "lead")
    assert found.frames[0].text == "except OSError:"
    assert found.what.startswith("redis closes the connection, while the response to")
    # Where the reaction is not known, as for Go, the request that the fault has hit stands in.
    (file,) = project.folder.glob("traces/*.jsonl")
    found = find_cause(with_deciding_step(with_footer_key(load(file), REACTION, None))).deciding
    assert found is not None and found.basis == "disturbed"
    assert found.frames[1].text == 'count = int(call("INCR visits")[1:])'


def test_a_second_fault_hits_the_recovery(project: Project) -> None:
    answer = search(project, "forgets_name.py", "-n 50")
    assert answer.finding["message"] == "the name is forgotten"
    assert answer.finding["fault"].count("redis") == 2


SECOND_ROUND = """
import socket
def call(command):
    with socket.create_connection(("localhost", 6379), timeout=2) as server:
        server.sendall(command + b"\\r\\n")
        return server.makefile().readline()
for round in range(2):
    for command in (b"PING", b"DBSIZE"):
        try:
            call(command)
        except OSError as error:
            is_reset = isinstance(error, ConnectionResetError)
            assert not (is_reset and (round, command) == (1, b"PING")), "the second PING is lost"
"""


def test_a_first_fault_that_only_moves_the_second_is_removed(project: Project) -> None:
    project.add("rounds.py", SECOND_ROUND)
    answer = project.search(sys.executable, "rounds.py", options="--with redis --faults -n 60")
    assert answer.finding["message"] == "the second PING is lost"
    assert answer.finding["fault"].count("redis") == 1
    project.assert_replays(answer)


def test_a_hang_on_a_half_open_connection_is_possible(project: Project) -> None:
    answer = search(project, "half_open.py", "-n 10")
    assert (answer.code, answer.finding["condition"]) == (5, NO_TIMEOUT)
    assert answer.finding["at"].startswith("half_open.py:")


def test_giving_up_is_reported_once(project: Project) -> None:
    project.add(
        "plain.py",
        "import socket\n"
        "server = socket.create_connection(('localhost', 6379), timeout=2)\n"
        "server.sendall(b'PING\\r\\n')\n"
        "if not server.makefile().readline():\n"
        "    raise ConnectionError\n",
    )
    answer = project.search(sys.executable, "plain.py", options="--with redis --faults -n 20")
    assert (answer.code, answer.finding["condition"]) == (5, GIVES_UP)
    assert answer.of("summary")[0]["faults"]["tried_of_first_round"] == 15
    project.assert_replays(answer)


def test_a_correct_client_passes_the_whole_first_round(project: Project) -> None:
    answer = search(project, "redis_forgets.py", "-n 26")
    faults = answer.of("summary")[0]["faults"]
    assert (answer.code, answer.of("flaky")) == (0, [])
    assert faults["tried_of_first_round"] == faults["first_round"] == 24


def test_the_default_budget_ends_at_the_same_run_on_a_slow_machine(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    def search_after(share_of_limit: float) -> Result:
        used = share_of_limit * Budget(1, 1, cost=1.0, has_faults=True).cpu_limit
        monkeypatch.setattr(fault_search.FaultSearch, "_cpu_used", lambda _: used)
        own = engine.Project("")
        settings = own.settings("", {"seed": "1", "workers": "1"})
        command = sys.executable, "redis_forgets.py"
        with SuiteSearch(own, command, settings, Options(["redis"], has_faults=True)) as suite:
            (result,) = suite.search(suite.list_tests(), int)
        return result

    project.add("redis_forgets.py")
    monkeypatch.chdir(project.folder)
    monkeypatch.setattr(fault_search, "COST_WITH_SERVERS", 0.5)
    fast, slow, far_too_slow = map(search_after, (0.0, 0.4, 0.9))
    assert (slow.runs, slow.faults.tried, slow.notes) == (fast.runs, fast.faults.tried, [])
    assert fast.faults.first_round < len(fast.faults.tried) < 2 * fast.faults.first_round
    assert len(far_too_slow.faults.tried) == fast.faults.first_round
    assert far_too_slow.status is Status.PASSED
    assert [fault_search.ENDED_BY_MEASURED_TIME in note for note in far_too_slow.notes] == [True]


def test_a_kind_of_fault_that_was_not_tried_is_inconclusive(project: Project) -> None:
    assert search(project, "redis_forgets.py", "-n 3").code == 5


@pytest.mark.needs("postgres")
def test_a_restart_of_postgres_completes(project: Project) -> None:
    answer = search(project, "postgres_restart.py", server="postgres")
    assert answer.finding["message"] == "the job is gone"


@pytest.mark.needs("node")
def test_node_names_the_await_that_cannot_end(project: Project) -> None:
    answer = search(project, "endless_await.mjs")
    assert (answer.code, answer.finding["at"]) == (1, "endless_await.mjs:6")
    project.assert_replays(answer)


def test_a_crash_does_not_swallow_the_end_of_a_connection_that_is_closed(project: Project) -> None:
    project.add(
        "quit.py",
        "import contextlib, socket\n"
        "server = socket.create_connection(('localhost', 6379))\n"
        "server.sendall(b'QUIT\\r\\n')\n"
        "with contextlib.suppress(OSError):\n"
        "    server.recv(99)\n",
    )
    answer = project.search(sys.executable, "quit.py", options="--with redis --faults -n 30")
    assert (answer.code, answer.finding["condition"]) == (5, NO_TIMEOUT)
