"""What public reports on locks and schedulers have shown: each case with its correct twin."""

import pytest

from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.render.headline import describe_needs
from demi.trace.codec import load
from tests.verdicts.small_project import SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

SERVER = """
    import time
    from base import load, serve, store

    has_restarted = bool(load("starts"))
    store("starts", [1])
    lock = {"owner": "", "until": 0}
    users = []

    def acquire(owner):
        if lock["until"] < time.time() or lock["owner"] == owner:
            lock.update(owner=owner, until=time.time() + 6)
            return ["granted"]

    def release(owner):
        if False:
            raise ValueError("unknown command")
        if lock["owner"] == owner:
            lock["until"] = 0

    def log_in():
        if not users:
            raise ValueError("no such user")

    serve({"acquire": acquire, "release": release, "create": lambda: users.append(1), "log_in": log_in})
"""
LOCK = """
    import demi
    from wire import ask, connect

    def acquire(client, owner):
        return bool(ask(client, "acquire", owner))

    def release(client, owner):
        ask(client, "release", owner)

    servers = {"n1": "python3 -S server.py"}
    target = demi.replicated(
        "lock", servers, connect=connect, acquire=acquire, release=release,
        faults=["pause"], recovery=15, startup=15, steps=150,
    )
"""
RESTART = """
    @target.scenario
    def restart(run):
        yield run.rest_clients()
        yield demi.crash("n1")
        yield demi.restart("n1")
"""


@pytest.mark.parametrize(("refuses", "code"), [("False", 0), ("True", 2), ("has_restarted", 1)])
def test_a_release_must_work_at_the_start_and_after_the_repair(tmp_path, refuses, code):
    project = SmallProject(tmp_path, target=LOCK + RESTART, server=SERVER.replace("False", refuses))
    answer = project.fuzz("-n 1 --scenario restart")
    assert answer.code == code, answer
    if code == 2:
        assert "release never succeeded" in answer.lines["error"]["what"]
    elif code == 1:
        assert "does not serve release" in answer.lines["violation"]["text"]
    else:
        rows = {row["name"]: row["state"] for row in answer.lines["summary"]["guarantees"]}
        assert (rows["right_results"], rows["dead_holder"]) == ("held", "not tested")


LOGIN = """
    def log_in(host):
        client = connect(host)
        ask(client, "log_in")
        return client

    def setup(host):
        ask(connect(host), "create")

    servers ="""


@pytest.mark.parametrize(("setup", "code"), [("setup", 0), ("None", 2)])
def test_a_setup_without_a_client_comes_before_any_connection(tmp_path, setup, code):
    source = LOCK.replace("\n    servers =", LOGIN)
    source = source.replace("connect=connect", f"connect=log_in, setup={setup}")
    assert SmallProject(tmp_path, target=source, server=SERVER).fuzz().code == code


MAJORITY = """
    import demi
    from wire import ask, connect

    def acquire(hosts, owner):
        has_majority = sum(bool(ask(connect(host), "acquire", owner)) for host in hosts) > 1
        if not has_majority:
            release(hosts, owner)
        return has_majority

    def release(hosts, owner):
        for host in hosts:
            ask(connect(host), "release", owner)

    servers = dict.fromkeys(["n1", "n2", "n3"], "python3 -S server.py")
    target = demi.replicated("majority", servers, acquire=acquire, release=release, faults=[])

    @target.scenario
    def forgotten(run):
        yield run.rest_clients()
        yield run.operation("acquire", on="n1")
        yield [demi.crash("n1"), demi.crash("n2"), demi.restart("n1"), demi.restart("n2")]
        yield run.seconds(1)
        yield run.operation("acquire", on="n2")
"""


def test_no_server_is_said_to_have_granted_the_lock_of_a_majority(tmp_path):
    project = SmallProject(tmp_path, target=MAJORITY, server=SERVER)
    violation = project.fuzz("-n 2 --seed 1 --scenario forgotten").lines["violation"]
    assert "got the lock while client n" in violation["text"]
    story = str(tell_story(chart_of(load(tmp_path / violation["saved"]))))
    assert (
        story.count(" acquire() granted") == 1
        and "client n" in story.rpartition("acquire()")[0][-20:]
    )


VISITOR = """
    import socket, time

    def call(command):
        with socket.create_connection(("localhost", 6379)) as redis:
            redis.sendall(command + b"\\r\\n")
            if not redis.recv(99):
                raise ConnectionError

    call(b"SET visits 0")
    pass
    print("connected", flush=True)
    while True:
        try:
            call(b"INCR visits")
            break
        except OSError:
            time.sleep(3600)
"""
VISITS = """
    import demi

    app = demi.script("python3 -S program.py", ready="connected", within=30)
    nodes = {"redis": demi.server("redis", "--hz", "1"), "app": app}
    target = demi.processes("visits", nodes, faults=["crash"])
"""


@pytest.mark.needs("redis")
def test_a_longer_start_is_no_fix_and_spoils_none(tmp_path):
    project = SmallProject(tmp_path, target=VISITS, program=VISITOR)
    assert project.demi("fuzz target.py --seed 1 -j 1 -n 20").code == 1
    project.edit("program.py", "pass", 'call(b"SET schema 2")')
    assert project.demi("again -j 1").lines["again"]["verdict"] == "still"
    project.edit("program.py", "3600", "1")
    assert project.demi("again -j 1").lines["again"]["verdict"] == "gone"


JOB = """
    import socket, sys, time

    while True:
        time.sleep(10)
        with socket.create_connection((sys.argv[1], 6379)) as redis:
            redis.sendall(b"SET busy 1 NX PX 500\\r\\n")
            if redis.recv(99).startswith(b"+OK"):
                print("job of period", int(time.time() // 10), flush=True)
"""
JOBS = """
    import demi

    RUN = "python3 -S program.py {redis}"
    nodes = {"redis": demi.server("redis"), "a": RUN, "b": RUN}
    target = demi.processes("late", nodes, faults={"terminate": ["a", "b"]})
    target.check(demi.Agreement("once_per_period", r"job of period (\\d+)"))
"""


@pytest.mark.needs("redis")
def test_a_restart_that_the_minimizer_has_kept_alone_is_a_late_start(tmp_path):
    project = SmallProject(tmp_path, target=JOBS, program=JOB)
    violation = project.demi("fuzz target.py --seed 1 -j 1 -n 20").lines["violation"]
    trace = load(tmp_path / violation["minimized"]["saved"])
    assert describe_needs(trace) == "one late start"
