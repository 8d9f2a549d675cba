"""A server comes back with another command or address, or gets a signal. `tests/verdicts` has the twins."""

import json
import signal
import subprocess
import sys

import pytest
from small_cluster import SERVERS, SmallCluster

import demi
from demi.faults import kinds
from demi.faults.clusters.roles import RoleTracker
from demi.faults.clusters.upgrades import UpgradeOrder
from demi.faults.recognize import kind_of_entry
from demi.servers.toml_targets import read_target
from demi.trace.codec import load
from tests.needs import require

ONE_RUN = "-n 1 --no-minimize --no-coverage"


def runs_processes(test):
    return pytest.mark.slow(pytest.mark.needs("ptrace")(test))


def write_toml(folder, faults, steps="", new_defects="", program="python3"):
    cluster = SmallCluster(folder)
    cluster.plant("")
    (folder / "new").write_text(new_defects)
    lines = [f"faults = {faults}"]
    for name, command in SERVERS.items():
        upgrade = command.replace("defects", "new").replace("python3", program)
        lines += f"[servers.{name}]", f"command = {command!r}", f"upgrade = {upgrade!r}"
    lines += "[workload]", "add = 'operations.py:add'", "read = 'operations.py:read'"
    lines += "recovery = 6", "period = 2", "timeout = 1"
    lines += ["[scenarios]", f"incident = [{steps}]"] if steps else []
    (folder / "target.toml").write_text("\n".join(lines))
    return cluster


def list_faults(cluster):
    found = cluster.last("violation")
    trace = load(cluster.folder / (found["minimized"] or found)["saved"])
    events = ((kind_of_entry(entry), entry.name.node) for entry in trace)
    return [(kind.name, node) for kind, node in events if kind and kind.role is kinds.Role.FAULT]


def test_the_leader_is_upgraded_last_and_downgraded_first():
    roles = RoleTracker("abc")
    roles.shown.note_fields("b", {"role": "leader"})
    order = UpgradeOrder("abc", roles)
    assert not order.allows(demi.upgrade("b")) and order.allows(order.exempt(demi.upgrade("b")))
    for make, expected in (demi.upgrade, "acb"), (demi.downgrade, "bac"):
        for server in expected:
            assert order.choose_server(make("a"), "abc") == server
            order.note_external(make(server))
        assert not order.allows(make("a"))


def test_a_signal_has_one_event_however_it_is_written():
    assert (
        demi.send_signal("a", "hup")
        == demi.send_signal("a", signal.SIGHUP)
        == demi.send_signal("a")
    )
    assert demi.send_signal("a", "SIGSTOP") == demi.freeze("a")
    with pytest.raises(demi.UsageError, match="SIGHUP"):
        demi.send_signal("a", "SIGHUB")


@pytest.mark.parametrize(
    ("upgrade", "error"),
    [
        ("", "no `upgrade` command"),
        (" ", "upgrade of a"),
        (3, "upgrade of a"),
        ("x {b}", "placeholder"),
    ],
)
def test_an_upgrade_needs_a_command(upgrade, error):
    with pytest.raises(demi.TargetError, match=error):
        demi.processes("one", {"a": demi.Server("cat", upgrade=upgrade)}, faults=["upgrade"])


@pytest.mark.parametrize(
    ("fault", "step", "meant"),
    [("upgrde", "move", "upgrade"), ("isolat", "move", "isolate"), ("move", "freez", "freeze")],
)
def test_a_misspelt_word_in_toml_gets_the_nearest_name_and_its_line(tmp_path, fault, step, meant):
    write_toml(tmp_path, [fault], f"\n{{line = 'a{{2}}'}}, # {{\n{{{step} = 'n1'}}")
    with pytest.raises(demi.TargetError) as raised:
        read_target(path := tmp_path / "target.toml")
    line = 1 if step == "move" else len(path.read_text().splitlines())
    assert raised.value.where.partition(",")[0].endswith(f":{line}")
    assert f"did you mean {meant!r}" in raised.value.remedy


@runs_processes
def test_a_missing_second_program_is_an_error_before_any_fault(tmp_path):
    cluster = write_toml(tmp_path, ["crash"], program="./next-release")
    assert cluster.fuzz(ONE_RUN, "target.toml") == 2
    assert "./next-release" in cluster.text and "the upgrade of n1" in cluster.text


@runs_processes
def test_the_search_the_minimizer_and_the_exports_upgrade_followers_first(tmp_path):
    cluster = write_toml(tmp_path, ["upgrade"], new_defects="volatile")
    assert cluster.fuzz("-n 1 --no-coverage", "target.toml") == 1
    *followers, leader = list_faults(cluster)
    assert [leader, *sorted(followers)] == [("upgrade", name) for name in SERVERS]
    assert cluster.demi("export 1 --to scenario -o steps.py") == 0
    assert (tmp_path / "steps.py").read_text().count("run.next_to_upgrade(") == 3
    assert cluster.demi("export 1 --to native -o native") == 0
    require("namespaces")
    done = subprocess.run(
        [sys.executable, "native/run.py", "-n", "1"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert "1 of 1 attempts; the control without faults passes" in done.stdout, done.stderr


UPGRADE, RESTART = "{upgrade = 'n1'}", "{restart = 'n1'}"


@runs_processes
@pytest.mark.parametrize(
    ("code", "steps"),
    [
        (1, [UPGRADE, RESTART, "{crash = 'n1'}"]),
        (0, [UPGRADE, RESTART, "{downgrade = 'n1'}"]),
        (5, ["{downgrade = 'n1'}"]),
    ],
    ids=["outlasts a crash", "is undone", "has not happened"],
)
def test_a_scenario_may_upgrade_the_leader_first(tmp_path, code, steps):
    cluster = write_toml(tmp_path, [], ", ".join(steps), "volatile")
    assert cluster.fuzz(f"{ONE_RUN} --scenario incident", "target.toml") == code


@runs_processes
def test_a_move_among_fixed_addresses_is_only_possible_and_has_no_native_export(tmp_path):
    cluster = write_toml(tmp_path, [], "{move = 'n2'}")
    path = tmp_path / "target.toml"
    path.write_text(path.read_text().replace("py:read", "py:dump"))
    assert cluster.fuzz(f"{ONE_RUN} --strict", "target.toml") == 1
    found = cluster.last("violation")
    assert (found["severity"], found["invariant"]) == ("possible", "nothing_lost")
    assert cluster.demi("export 1 --to native -o native") == 2 and "one address" in cluster.text


@runs_processes
@pytest.mark.parametrize(
    ("handler", "severity"),
    [("0", "possible"), ("lambda *_: 1 / 0", "failure")],
    ids=["none", "broken"],
)
def test_a_signal_that_merely_ends_a_program_is_only_possible(tmp_path, handler, severity):
    cluster = write_toml(tmp_path, [], "{send_signal = 'leader', signal = 'USR1'}")
    path = tmp_path / "store.py"
    path.write_text(f"import signal\nsignal.signal(signal.SIGUSR1, {handler})\n{path.read_text()}")
    assert cluster.fuzz(f"{ONE_RUN} --strict", "target.toml") == 1
    assert cluster.last("violation")["severity"] == severity
    assert cluster.demi("export 1 --to native -o native") == 0
    (fault,) = json.loads((tmp_path / "native/plan.json").read_text())["faults"]
    assert (fault["do"], fault["signal"]) == ("send_signal", signal.SIGUSR1)


SERVER = """import socket
listener = socket.create_server(("", 7000))
while True:
    listener.accept()[0].send(b"x")
"""
PROBE = """import socket, time
time.sleep(1)
began, link = time.time(), socket.create_connection(("server", 7000))
connected = time.time()
link.recv(1)
print("waited", connected - began > 1, time.time() - connected > 1, flush=True)
input()
"""


@runs_processes
@pytest.mark.parametrize(
    ("fault", "waits"), [(demi.freeze, "False True"), (demi.pause, "True False")]
)
def test_only_a_frozen_server_accepts_connections(fault, waits):
    nodes = {
        "server": ["python3", "-S", "-c", SERVER],
        "probe": demi.Server(["python3", "-S", "-c", PROBE], fatal="waited"),
        "ticker": "sh -c 'while sleep 1; do echo; done'",
    }
    prefix = [fault("server"), demi.Wait(seconds=5), demi.resume("server"), demi.Wait(seconds=2)]
    target = demi.processes("probe", nodes, prefix=prefix, timers="ordered", holds=False)
    (found,) = demi.fuzz(target, runs=1, seed=0, minimize=False).violations
    assert f"waited {waits}" in found.run.trace.violation.detail.text
