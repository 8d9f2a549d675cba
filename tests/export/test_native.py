"""`demi export --to native`, with a store that a silent link leaves behind."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest
from needs import require
from starter import run_demi

from demi.core.errors import UsageError
from demi.core.invariant import NEVER_READ
from demi.export.native import namespaces, run, stand_in
from demi.export.native.attempt import choose_leader, find_busiest
from demi.export.native.faults import require_native_faults, timetable
from demi.export.native.likeness import describe_crash, is_same_crash
from demi.history.clusters.reader import read_steps
from demi.trace.codec import load
from demi.trace.model import Entry
from tests.verdicts.small_project import SmallProject

TARGET = """
import demi
from wire import ask

def start(role):
    # The server tries to leave a file outside its folder, in a name that a shell would expand.
    script = 'touch "$0"; exec python3 -S "$@"'
    return ["sh", "-c", script, {outside!r}, "half_open.py", role, "{{n1}}"]

target = demi.replicated(
    "half_open",
    {{"n1": start("primary"), "n2": start("replica")}},
    add=lambda host, value: ask(host, "add", value),
    read=lambda host: ask(host, "read"),
    faults=[],
    postfix=[{faults}, demi.Wait(seconds=30)],
    period=2,
    recovery=6,
)
"""
CRASHING = """
import demi
from wire import ask

target = demi.replicated(
    "dies_at_restart",
    {{"n1": ["python3", "-S", "dies_at_restart.py", {cache!r}]}},
    add=lambda host, value: ask(host, "add", value),
    read=lambda host: ask(host, "read"),
    faults=[],
    postfix=[demi.crash("n1"), demi.restart("n1")],
)
"""
IN_MEMORY = """
from base import serve

values = []
serve({"add": values.append, "read": lambda: values})
"""
RESTARTS = 'faults=[], postfix=[demi.crash("n1"), demi.restart("n1")], recovery=6'
SILENCE = 'demi.cut("n1", "n2", silent=True), demi.Wait(seconds=4), demi.heal("n1", "n2")'
slow = pytest.mark.slow


def find(folder, faults):
    shutil.copytree(Path(__file__).with_name("stores"), folder, dirs_exist_ok=True)
    outside = str(folder / "outside $(x)")
    (folder / "target.py").write_text(TARGET.format(faults=faults, outside=outside))
    words = ["fuzz", "target.py", "--seed", "1", "-n", "1", "-j", "1", "--no-minimize"]
    assert run_demi(words, folder, os.environ).returncode == 1
    return run_demi(["export", "1", "--to", "native", "-o", "native"], folder, os.environ)


@pytest.fixture(scope="module")
def native(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    done = find(folder, SILENCE)
    assert done.returncode == 0, done.stdout + done.stderr
    return folder / "native"


def script(native, *words):
    require("namespaces")
    return [sys.executable, "-I", "-S", str(native / "run.py"), *words]  # It cannot import demi.


@slow
@pytest.mark.needs("ptrace")
def test_the_finding_repeats_and_the_control_passes(native):
    plan = json.loads((native / "plan.json").read_text())
    assert [fault["do"] for fault in plan["faults"]] == [*["burst"] * 4, "drop", "heal"]
    del plan["faults"][:4]
    # No verdict may depend on the speed of this machine.
    plan["faults"][0]["at"], plan["faults"][1]["at"], plan["recovery"] = 0, 8, 10
    (native / "plan.json").write_text(json.dumps(plan))
    done = subprocess.run(script(native, "-n", "1"), capture_output=True, text=True, check=False)
    assert done.returncode == 1, done.stderr
    assert "reproduced in 1 of 1 attempts; the control without faults passes" in done.stdout
    assert not [*native.parent.glob("outside*"), *native.glob("running-*")]


@slow
@pytest.mark.needs("ptrace")
def test_a_loss_is_reproduced_whether_or_not_its_value_was_read_before(tmp_path):
    project = SmallProject(tmp_path, '{"n1": "python3 -S durable.py"}', RESTARTS, durable=IN_MEMORY)
    assert project.fuzz().code == 1
    assert project.demi("export 1 --to native -o native").code == 0
    native = tmp_path / "native"
    plan = json.loads((native / "plan.json").read_text())
    # Minimizing may remove the read, which the steady clients of an attempt make all the same.
    plan |= {
        "key": NEVER_READ,
        "seconds": 2,
        "faults": [one | {"at": 1} for one in plan["faults"][-2:]],
    }
    (native / "plan.json").write_text(json.dumps(plan))
    done = subprocess.run(script(native, "-n", "1"), capture_output=True, text=True, check=False)
    assert (done.returncode, "and read back" in done.stdout) == (1, True), done.stdout + done.stderr


@slow
@pytest.mark.needs("ptrace")
def test_ctrl_c_leaves_nothing_behind(native):
    before = sorted(native.rglob("*"))
    with subprocess.Popen(script(native)) as running:
        while not any("client |" in log.read_text() for log in native.glob("running-*/log")):
            assert running.poll() is None
            time.sleep(0.1)
        assert processes_of(native)
        running.send_signal(signal.SIGINT)
    assert running.returncode == 130
    assert (sorted(native.rglob("*")), processes_of(native)) == (before, [])


def processes_of(native):
    def mentions(path):
        try:
            return str(native.parent).encode() in path.read_bytes()
        except OSError:
            return False

    return [path for path in Path("/proc").glob("[0-9]*/cmdline") if mentions(path)]


@slow
@pytest.mark.needs("ptrace")
def test_a_missing_program_is_named(native, tmp_path):
    copy = shutil.copytree(native, tmp_path / "copy")
    plan = json.loads((copy / "plan.json").read_text())
    plan["nodes"]["n1"] |= {"command": ["no-such-server"], "found_at": "/nowhere"}
    (copy / "plan.json").write_text(json.dumps(plan))
    done = subprocess.run(script(copy), capture_output=True, text=True, check=False)
    assert (done.returncode, "no-such-server" in done.stderr) == (2, True)


@slow
@pytest.mark.needs("ptrace")
def test_an_existing_folder_is_left_alone(native):
    done = run_demi(["export", "1", "--to", "native", "-o", "traces"], native.parent, os.environ)
    assert (done.returncode, (native.parent / "traces" / "run.py").exists()) == (2, False)


def test_a_fault_that_needs_the_simulation_is_refused():
    recorded = load(Path(__file__).parents[2] / "traces" / "raft" / "raft-45.min.jsonl")
    entries = Entry("ext:crash(n1)#1"), Entry("ext:power_loss(n2)#1")
    require_native_faults(replace(recorded, entries=entries[:1]))
    with pytest.raises(UsageError, match="power_loss"):
        require_native_faults(replace(recorded, entries=entries))


def test_only_a_clearly_busiest_server_has_a_role():
    assert find_busiest({"n1": 10, "n2": 21, "n3": 11}) == "n2"
    assert find_busiest({"n1": 10, "n2": 12, "n3": 11}) == ""


def test_a_narrow_lead_counts_among_the_servers_that_no_fault_has_hit():
    traffic = {"n1": 10, "n2": 12, "n3": 11}
    assert choose_leader(traffic, "n1", hit=[]) == "n2"
    assert choose_leader(traffic, "n1", hit=["n2"]) == "n3"
    assert choose_leader(traffic, "n1", hit=["n1"]) == "n1"
    assert choose_leader({**traffic, "n2": 21}, "n1", hit=["n1", "n2"]) == "n2"


def test_clients_that_have_waited_for_ready_made_servers_start_with_them():
    recorded = load(Path(__file__).parents[2] / "traces" / "raft" / "raft-45.min.jsonl")
    trace = replace(recorded, entries=(Entry("ext:start(client)#1"), Entry("ext:crash(n1)#1")))
    require_native_faults(trace)
    assert [fault.do for fault in timetable(trace, read_steps(trace))] == ["crash", "restart"]
    with pytest.raises(UsageError, match="start"):
        require_native_faults(replace(recorded, entries=(Entry("ext:start(n1)#1"),)))


def test_the_exported_file_may_change_a_ready_made_server():
    server = stand_in.server("mariadb")
    assert replace(server, command=["sh", *server.command], files={**server.files}).command


@pytest.mark.parametrize(("more", "busiest"), [(["n2>n1", "n2>n3"], "n2"), ([], "")])
def test_a_narrow_lead_is_recorded_as_a_role(more, busiest):
    recorded = load(Path(__file__).parents[2] / "traces" / "raft" / "raft-45.min.jsonl")
    links = ["n1>n2", "n2>n3", "n3>n1"] * 5 + more
    messages = [Entry(f"{link}:ping#{nth}") for nth, link in enumerate(links, 1)]
    trace = replace(recorded, entries=(*messages, Entry("ext:crash(n2)#1")))
    assert timetable(trace, read_steps(trace))[0].busiest == busiest


def test_an_unusable_folder_is_no_reproduction(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["run.py"])
    assert run.main(tmp_path) == run.UNUSABLE


@pytest.mark.parametrize(
    ("tools", "named"),
    [
        (("unshare", "nsenter", "mount"), "ip is not installed; it is in the package iproute2"),
        (namespaces.PACKAGES, "not permitted; this needs unprivileged user namespaces"),
    ],
)
def test_a_missing_tool_or_permission_is_named(tools, named, tmp_path, monkeypatch, capsys):
    for name in tools:
        (tmp_path / name).write_text("#!/bin/sh\necho not permitted >&2; exit 1\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / run.PLAN_FILE).write_text("{}")
    monkeypatch.setattr(namespaces, "PATH", str(tmp_path))
    monkeypatch.setattr(sys, "argv", ["run.py"])
    assert run.main(tmp_path) == run.UNUSABLE
    assert named in capsys.readouterr().err


@pytest.fixture(scope="module")
def crashing(tmp_path_factory):
    """The export of a store that dies at its restart, and a scratch Redis that the store tries to empty."""
    folder = tmp_path_factory.mktemp("crash")
    shutil.copytree(Path(__file__).with_name("stores"), folder, dirs_exist_ok=True)
    cache = str(folder / "cache.sock")
    (folder / "target.py").write_text(CRASHING.format(cache=cache))
    words = ["fuzz", "target.py", "--seed", "1", "-n", "1", "-j", "1", "--no-minimize"]
    assert run_demi(words, folder, os.environ).returncode == 1
    export = run_demi(["export", "1", "--to", "native", "-o", "native"], folder, os.environ)
    assert export.returncode == 0, export.stderr
    plan = json.loads((folder / "native" / "plan.json").read_text())
    plan["faults"][0]["at"], plan["faults"][1]["at"] = 0, 0.5
    (folder / "native" / "plan.json").write_text(json.dumps(plan))
    command = ["redis-server", "--port", "0", "--unixsocket", cache, "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as server:
        try:
            while not os.path.exists(cache):
                assert server.poll() is None
                time.sleep(0.05)
            yield folder / "native", cache
        finally:
            server.kill()


def ask_redis(path, command):
    with socket.socket(socket.AF_UNIX) as link:
        link.connect(path)
        link.sendall(command + b"\r\n")
        return link.recv(100).strip()


@slow
@pytest.mark.needs("ptrace", "redis")
@pytest.mark.parametrize(
    ("replacement", "code", "said"),
    [
        ('old.split(b",")', 1, "reproduced in 1 of 1"),
        ("old.no_such_method()", 5, "another failure: n1 has ended (exit 1): AttributeError"),
    ],
)
def test_only_the_same_crash_counts_and_no_socket_is_reached(crashing, replacement, code, said):
    native, cache = crashing
    copy = shutil.copytree(native, native.with_name(f"copy{code}"))
    store = copy / "nodes" / "n1" / "dies_at_restart.py"
    store.write_text(store.read_text().replace('old.split(b",")', replacement))
    assert ask_redis(cache, b"SET precious 1") == b"+OK"
    done = subprocess.run(script(copy, "-n", "1"), capture_output=True, text=True, check=False)
    assert (done.returncode, said in done.stdout) == (code, True), done.stdout + done.stderr
    assert ask_redis(cache, b"DBSIZE") == b":1"
    log = (copy / "logs" / "attempt-1.log").read_text()
    assert "own socket: reached" in log and "cache: ConnectionRefusedError" in log


@slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("file", "old", "new"),
    [
        ("plan.json", '"faults"', "faults"),
        ("plan.json", '"invariant"', '"invariants"'),
        ("plan.json", '"busiest": "', '"busiest": "x'),
        ("plan.json", '"do": "drop"', '"do": "dorp"'),
        ("lib/demi/export/native/attempt.py", "import json", "import"),
    ],
)
def test_a_mistake_in_the_folder_is_no_reproduction(native, tmp_path, file, old, new):
    copy = shutil.copytree(native, tmp_path / "copy")
    (copy / file).write_text((copy / file).read_text().replace(old, new))
    done = subprocess.run(script(copy), capture_output=True, text=True, check=False)
    assert (done.returncode, "error: " in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("ended", "line", "is_same"),
    [
        ("exit 1", "3 Jan 12:01 FATAL b: bad record 0x7f in /native/log", True),
        ("SIGSEGV", "3 Jan 12:01 FATAL b: bad record 0x7f in /native/log", False),
        ("exit 1", "3 Jan 12:01 FATAL b: address already in use", False),
    ],
)
@pytest.mark.parametrize("gap", ["/", "..."])
def test_crashes_are_compared_without_numbers_paths_and_nodes(ended, line, is_same, gap):
    output = f"serving / 14 Nov 22:13 FATAL a: bad record 0x1c in /run/log {gap} bye"
    recorded = describe_crash(f"a raised exit 1 in store: {output}")
    assert is_same_crash(recorded, ended, [line, "bye"], ["a", "b"]) == is_same
