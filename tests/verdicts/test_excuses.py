"""Exit code 0 and `gone` need that something was tested, and that no run has failed without an excuse."""

import os

import pytest

from demi.authoring.workloads.builder import DEFAULT_FAULTS, replicated
from demi.core.assumptions import FAULTS_WITHOUT_POWER_LOSS
from demi.core.errors import TargetError
from demi.core.target import ASSUMES_FAILOVER, configure
from tests.starter import run_demi
from tests.verdicts.small_project import SmallProject

ELECTION = """
    import demi

    class Member(demi.Node):
        leads = False

        def on_message(self, ctx, sender, msg):
            if msg == "campaign":
                ctx.send(ctx.peers[0], "elected")

    target = demi.actors("election", {"a": Member, "b": Member})

    @target.input()
    def campaign():
        return "campaign"

    # @target.invariant
    def fine(view):
        return None
"""
TEST = """
    import demi

    @demi.test(target="target.py", runs=50)
    def test_it():
        pass
"""


def run_pytest(project):
    words = ["--disable-plugin-autoload", "-p", "demi.pytest_plugin", "test_it.py"]
    return run_demi(words, project.folder, os.environ, module="pytest")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["fuzz -n 9 -j 1", "explore", "run"])
def test_a_target_without_an_invariant_passes_no_command(tmp_path, command):
    project = SmallProject(tmp_path, target=ELECTION)
    command = f"{command} target.py --seed 1"
    assert project.demi(command).code == 5
    assert project.demi(f"{command} --invariant crash").code == 0
    project.edit("target.py", "# @target", "@target")
    assert project.demi(command).code == 0


@pytest.mark.slow
def test_a_test_without_an_invariant_fails(tmp_path):
    project = SmallProject(tmp_path, target=ELECTION, test_it=TEST)
    done = run_pytest(project)
    assert "1 failed" in done.stdout and 'expect="crash"' in done.stdout
    project.edit("test_it.py", "runs=50", 'runs=50, expect="crash"')
    assert run_pytest(project).returncode == 0


COUNTER = """
    import threading
    from contextlib import nullcontext

    lock = nullcontext()
    count = total = 0

    def read():
        return count

    def increment():
        global count
        with lock:
            seen = read()
            count = seen + 1

    def main():
        global total
        threads = [threading.Thread(target=increment) for _ in range(2)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        total = count
"""
COUNTER_TARGET = """
    import demi

    target = demi.programs("counter", {"app": "counter.py:main"})

    @target.observe
    def seen(program):
        return {"total": getattr(program, "total", 0)}

    @target.invariant
    def counts_both(view):
        return "an increment is lost" if view["app"].total == 1 else None
"""


@pytest.mark.slow
def test_a_possible_violation_fails_a_test_until_its_assumption_is_denied(tmp_path):
    test = TEST.replace("50", "200")
    project = SmallProject(tmp_path, target=COUNTER_TARGET, counter=COUNTER, test_it=test)
    done = run_pytest(project)
    assert "1 failed" in done.stdout and "--set try_switches=" in done.stdout
    assert project.fuzz("-n 200 --set try_switches=").code == 0
    project.edit("counter.py", "nullcontext()", "threading.Lock()")
    assert run_pytest(project).returncode == 0


@pytest.mark.slow
def test_a_run_without_an_answer_is_inconclusive(tmp_path):
    source = """
        import demi

        SERVER = "python3 -S -m http.server 8000 --bind 127.0.0.1"
        target = demi.processes("web", {"server": SERVER, "ann": None}, prefix=[demi.Wait(seconds=1)])

        @target.input("ann")
        def get():
            return "curl -s -f -m 3 http://{server}:8000/"

        @target.invariant
        def fine(view):
            return None
    """
    project = SmallProject(tmp_path, target=source)
    assert project.demi("run target.py --seed 1").code == 5
    project.edit("target.py", "127.0.0.1", "0.0.0.0")
    assert project.demi("run target.py --seed 1").code == 0


KEYS_TARGET = """
    import demi
    from wire import ask, connect

    def write(client, key, value):
        pass
        ask(client, "set", key, value)

    def read(client, key):
        return next(map(int, ask(client, "get", key)[-1:]), None)

    servers = {"n1": "python3 -S keys.py MISTAKE"}
    target = demi.replicated(
        "keys", servers, connect=connect, write=write, read=read, faults=["crash"], recovery=6, steps=150
    )
"""
KEYS = """
    import sys
    from base import load, serve, store

    def slot(key):
        return key[:4] if sys.argv[1] == "short_keys" else key

    def put(key, value):
        if not (sys.argv[1] == "drops_long_keys" and len(key) > 2):
            store(slot(key), [value])

    serve({"set": put, "get": lambda key: load(slot(key))[-1:]})
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("mistake", ["none", "short_keys", "drops_long_keys"])
def test_a_wrong_new_key_is_inconclusive_unless_the_target_refuses_such_keys(tmp_path, mistake):
    project = SmallProject(tmp_path, target=KEYS_TARGET.replace("MISTAKE", mistake), keys=KEYS)
    code, lines = project.fuzz("-n 1")
    states = {row["state"] for row in lines["summary"]["guarantees"]}
    assert (code, "held" in states) == ((0, True) if mistake == "none" else (5, False))
    if code:
        assert "read(k500" in lines["summary"]["inconclusive"]["why"]
        project.edit("target.py", "pass", "if len(key) > 2: raise demi.Refused('no room')")
        assert project.fuzz("-n 1").code == 0


BUFFER = """
    import os
    from base import serve

    log = open("values", "a+")
    log.seek(0)
    values = log.read().replace(chr(0), " ").split()  # A torn write leaves zeros.
    os.fsync(os.open(".", os.O_RDONLY))

    def add(value):
        print(value, file=log, flush=False)
        values.append(value)

    serve({"add": add, "read": lambda: values})
"""
SYNC = "flush=True); os.fsync(log.fileno())"


@pytest.fixture
def unsynced(tmp_path, monkeypatch):
    monkeypatch.setenv("DEMI_TACTICS", "-long_fill")
    return SmallProject(tmp_path, '{"n1": "python3 -S server.py"}', "recovery=6", server=BUFFER)


def test_the_denial_of_power_losses_keeps_the_other_default_faults():
    assert eval(FAULTS_WITHOUT_POWER_LOSS.removeprefix("faults=")) == [*DEFAULT_FAULTS]


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_an_assumed_power_loss_is_inconclusive_until_the_target_lists_its_faults(unsynced):
    unsynced.edit("server.py", "flush=False", "flush=True")
    code, lines = unsynced.fuzz("-n 4")
    states = {row["name"]: row["state"] for row in lines["summary"]["guarantees"]}
    assert (code, lines["summary"]["inconclusive"]["gap"]) == (5, "possible violation")
    assert {"held", "possibly broken"} <= {*states.values()}
    assert lines["summary"]["inconclusive"]["remedy"].endswith(FAULTS_WITHOUT_POWER_LOSS)
    unsynced.edit("target.py", "recovery=6", f"recovery=6, {FAULTS_WITHOUT_POWER_LOSS}")
    assert unsynced.fuzz("-n 4").code == 0


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("fix", "verdict"), [("flush=True)", "unclear"), (SYNC, "gone")])
def test_a_loss_that_recurs_as_possible_is_not_gone(unsynced, fix, verdict):
    assert unsynced.demi("fuzz target.py --seed 1 -j 1 --no-coverage").code == 1
    unsynced.edit("server.py", "flush=False)", fix)
    code, lines = unsynced.demi("again -j 1")
    assert (code, lines["again"]["verdict"]) == (5 if verdict == "unclear" else 0, verdict)
    assert (FAULTS_WITHOUT_POWER_LOSS in lines["again"]["reason"]) == bool(code)


def test_a_target_can_deny_a_failover():
    def list_checks(**promise):
        servers = dict.fromkeys(["n1", "n2", "n3"], "sleep 9")
        target = replicated("case", servers, add="true", read="true", **promise).target
        config = {**configure(target, "", {}), ASSUMES_FAILOVER: "true"}
        return {check.name for check in target.invariants(config)}

    assert list_checks() - list_checks(failover=False) == {"failover"}
    with pytest.raises(TargetError):
        list_checks(failover=0)
