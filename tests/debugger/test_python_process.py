"""Python programs that run as processes have source lines in their traces, and stop in pdb."""

from __future__ import annotations

import shutil
import subprocess
import sys
from contextlib import chdir
from dataclasses import replace

import pytest
from msgspec import structs

import demi
from demi.core.errors import UsageError
from demi.core.target import as_target
from demi.debugger import python_process
from demi.debugger.native import last_stack
from demi.debugger.visits import starting_point
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Driver, replay
from demi.trace.locations import locations_in

pytestmark = pytest.mark.needs("ptrace")

STORE = """\
import _socket
listener = _socket.socket()
listener.bind(("", 7000))
listener.listen()
peer = _socket.socket(fileno=listener._accept()[0])
while True:
    peer.send(peer.recv(99).upper())
"""
CLIENT = """\
import _socket, _thread, sys, time
link = _socket.socket()
def ask(word):
    link.send(word.encode())
    return link.recv(99)
def größe(word):
    reply = ask(word)
    print(reply, flush=True)
link.connect((sys.argv[1], 7000))
for line in sys.stdin:
    if line == "fault\\n":
        __import__("faulthandler")._sigsegv()
    if line == "raise\\n":
        raise KeyError(line)
    _thread.start_new_thread(größe, (line,)) if line == "thread\\n" else größe(line)
"""
GO_CLIENT = """\
package main

import ("bufio"; "net"; "os")

//go:noinline
func ask(link net.Conn, word string) {
	link.Write([]byte(word + "\\n"))
}

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		link, _ := net.Dial("tcp", os.Args[1]+":7000")
		ask(link, lines.Text())
	}
}
"""


@pytest.fixture
def project(tmp_path):
    (tmp_path / "store.py").write_text(STORE)
    (tmp_path / "client.py").write_text(CLIENT, "utf-8")
    with chdir(tmp_path):
        yield tmp_path


def system(project, client=f"{sys.executable} client.py"):
    copy = {"folder": str(project)}
    store = demi.Server(f"{sys.executable} -S store.py", **copy)
    builder = demi.processes(
        "echo", {"store": store, "c": demi.Server(f"{client} {{store}}", **copy)}
    )

    @builder.input("c", text=["a"])
    def say(text):
        return text

    target = as_target(builder)
    return Subject(target, dict(target.defaults))


def recorded(subject, *lines):
    driver = Driver(subject)

    def deliver_all():
        while messages := [name for name in driver.enabled if ">" in name]:
            driver.take(messages[0])

    deliver_all()
    for nth, line in enumerate(lines, 1):
        driver.take(f"ext:say(c)#{nth}", {"text": line})
        if line not in ("fault", "raise"):
            deliver_all()
    return driver.trace()


def senders(trace):
    return [
        [(frame.file, frame.line, frame.function) for frame in location.frames]
        for entry in trace.entries
        for location in locations_in(entry.extra)
        if location.node == "c"
    ]


def session(subject, trace, goal, *commands):
    output = []
    read = python_process.make_command_reader(commands, output.append)
    debugger = python_process.PythonProcessDebugger(
        subject, subject.world, trace, read, output.append
    )
    return debugger.run(goal), "".join(output)


def installed(version):
    path = shutil.which(f"python{version}")
    if not path or subprocess.run([path, "-V"], capture_output=True, check=False).returncode:
        pytest.skip(f"Python {version} is not installed")
    return path


@pytest.mark.slow
@pytest.mark.parametrize(
    "version",
    ["", *(pytest.param(f"3.{minor}", marks=pytest.mark.slow) for minor in range(8, 15))],
)
def test_messages_name_their_lines_and_pdb_stops_there(project, version):
    python = installed(version) if version else sys.executable
    with system(project, f"{python} client.py") as subject:
        trace = recorded(subject, "a", "thread", "b")
        calls = [("client.py", 4, "ask"), ("client.py", 7, "größe")]
        whole = [*calls, ("client.py", 15, "<module>")]
        assert senders(trace) == [whole, calls, whole]
        goal = python_process.goal_at_line(subject.world, "", "client.py:7:2")
        ended, text = session(subject, trace, goal, "p word", "n", "p reply", "node store", "c")
        assert "'b\\n'\n" in text and "b'B\\n'\n" in text and "(store.py:7)" in text
        assert "> client.py(8)größe()" in text
        assert not ended.left and ended.divergence is None
        assert replay(subject, trace, exact=True).divergence is None


THREADS = """\
import __future__, random, sys, threading, time
log, go = [], threading.Event()
def note(name):
    go.wait()
    for _ in range(2):
        log.append((name, random.randrange(10**6), time.monotonic_ns()))
for name in "ab":
    threading.Thread(target=note, args=(name,)).start()
for line in sys.stdin:
    go.set()
    import inspect  # pdb needs it too
    print(log, time.monotonic_ns(), flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("line", [2, 6])
def test_the_prompt_changes_neither_time_nor_chance_nor_the_order_of_threads(project, line):
    (project / "client.py").write_text(THREADS)
    # The files of a virtual environment may import at its start what the agent needs.
    with system(project, f"{sys._base_executable} client.py") as subject:
        trace = recorded(subject, "a", "b")
        assert "('b', " in trace.entries[-1].log[0]
        goal = python_process.goal_at_line(subject.world, "c", f"client.py:{line}")
        commands = "n", "p time.monotonic()", "list", *["c"] * 4
        ended, text = session(subject, trace, goal, *commands)
        assert ended.stopped and not ended.left and ended.divergence is None
        assert "differs" not in text


@pytest.mark.slow
def test_a_program_that_python_starts_has_its_recorded_environment(project):
    source = "import subprocess, sys\nfor line in sys.stdin:\n    subprocess.run(['printenv'])\n"
    (project / "client.py").write_text(source)
    with system(project) as subject:
        trace = recorded(subject, "a", "b")
        assert any(line.startswith("PATH=") for line in trace.entries[-1].log)
        goal = python_process.goal_at_line(subject.world, "c", "client.py:3")
        ended, text = session(subject, trace, goal, "c", "c")
        assert not ended.left and ended.divergence is None and "differs" not in text


@pytest.mark.slow
def test_other_output_is_reported_before_the_next_stop(project):
    (project / "client.py").write_text(THREADS)
    with system(project) as subject:
        trace = recorded(subject, "a", "b")
        first, *others = trace.entries
        edited = replace(trace, entries=(structs.replace(first, log=("earlier",)), *others))
        goal = python_process.goal_at_line(subject.world, "c", "client.py:10:2")
        _, text = session(subject, edited, goal)
        assert text.index("expected  earlier") < text.index("client.py(10)")


@pytest.mark.slow
def test_going_back_repeats_the_run_and_a_blocking_expression_is_undone(project):
    with system(project) as subject:
        trace = recorded(subject, "a", "b")
        goal = python_process.goal_at_line(subject.world, "c", "client.py:8")
        commands = "c", "p reply * 2", "back", "p link.recv(1)", "p reply * 3"
        ended, text = session(subject, trace, goal, *commands)
        assert ended.left and "b'B\\nB\\n'" in text and "b'A\\nA\\nA\\n'" in text
        request = max(step for step, one in enumerate(trace.entries, 1) if one.name.node == "store")
        # The store runs with -S. The step before is the client's.
        commands = (
            f"at {request}",
            "p listener.getsockname()[1] * 2",
            f"at {request - 1}",
            "p line * 3",
            "n",
            "p line * 4",
        )
        _, text = session(subject, trace, goal, *commands)
        assert "14000" in text and "'b\\nb\\nb\\nb\\n'" in text
        with pytest.raises(UsageError):
            python_process.goal_at_line(subject.world, "", "client.py:99")
        unreached = python_process.goal_at_line(subject.world, "", "client.py:14")
        assert not session(subject, trace, unreached)[0].stopped


@pytest.mark.slow
@pytest.mark.usefixtures("only_required_checkpoints")
def test_going_back_continues_from_a_checkpoint(project):
    with system(project) as subject:
        trace = recorded(subject, "a", "b", "c")
        goal = python_process.goal_at_line(subject.world, "c", "client.py:7:2")
        before = subject.world.cold_starts
        _, text = session(subject, trace, goal, *["n", "back"] * 3, "p word * 2")
        assert "'b\\nb\\n'" in text
        assert (subject.world.cold_starts - before, subject.world.restores) == (2, 3)


@pytest.mark.slow
def test_a_crash_is_shown_in_python(project):
    with system(project) as subject:
        trace = recorded(subject, "raise")
        goal = python_process.default_goal(subject.world, trace, starting_point(trace))
        _, text = session(subject, trace, goal, "p line * 2")
        assert "client.py(14)" in text and "'raise\\nraise\\n'" in text
        assert last_stack(subject, recorded(subject, "fault"), "c")[1:] == (
            "<module> (client.py:12)",
        )


@pytest.mark.slow
@pytest.mark.needs("go")
def test_a_stripped_go_program_names_its_lines(project):
    (project / "main.go").write_text(GO_CLIENT)
    subprocess.run(["go", "build", "-ldflags=-s", "-o", "client", "main.go"], check=True)
    with system(project, "./client") as subject:
        assert senders(recorded(subject, "a")) == [
            [("main.go", 7, "main.ask"), ("main.go", 13, "main.main")]
        ]
