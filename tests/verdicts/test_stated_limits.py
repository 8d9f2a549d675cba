"""A limit that a target states is followed to its end, however many heartbeats that takes."""

import pytest

import demi
from demi.core.exercise import Gap
from demi.fuzzer import hangs
from tests.verdicts.small_project import SmallProject


class Beat(demi.Node):
    def __init__(self):
        self.beats = 0

    def on_start(self, ctx):
        ctx.set_timer("beat", 0.02)

    def on_timer(self, ctx, name):
        self.beats += 1
        ctx.set_timer("beat", 0.02)


def search_beats(done_after):
    target = demi.actors("beats", {"a": Beat}, steps=20)

    @target.eventually(within=120)
    def finishes(view):
        return None if view["a"].beats >= done_after else "not done"

    return demi.fuzz(target, runs=1, minimize=False)


@pytest.mark.slow
@pytest.mark.parametrize(("done_after", "code"), [(5900, 0), (6100, 1)])
def test_heartbeats_hide_no_hang_of_actors(done_after, code):
    assert search_beats(done_after).exit_code == code


def test_a_limit_that_is_out_of_reach_leaves_the_run_unjudged(monkeypatch):
    monkeypatch.setattr(hangs, "MAX_EXTRA_STEPS", 50)
    monkeypatch.setattr(hangs, "MAX_STEPS_FOR_STATED_LIMIT", 500)
    hunt = search_beats(6100)
    assert (hunt.exit_code, hunt.activity.inconclusive.gap) == (5, Gap.UNCHECKED)


PROGRAM = """
    import socket, sys, time

    def ask():
        try:
            with socket.create_connection((sys.argv[2], 7000)) as connection:
                connection.sendall(b"work")
                if not connection.recv(99):
                    time.sleep(3600)
                    raise ConnectionError
        except OSError:
            time.sleep(0.5)
            ask()

    if sys.argv[1] == "server":
        listener = socket.create_server(("", 7000))
        while True:
            with listener.accept()[0] as connection:
                if connection.recv(99):
                    time.sleep(0.5)
                    connection.sendall(b"done")
    elif sys.argv[1] == "monitor":
        beats = socket.socket(type=socket.SOCK_DGRAM)
        beats.bind(("", 7001))
        while True:
            beats.sendto(b"beat", (sys.argv[2], 7001))
            time.sleep(0.01)
    else:
        ask()
        pass
        print("connected", flush=True)
        ask()
"""
TARGET = """
    import demi

    RUN = "python3 -S program.py"
    app = demi.script(f"{RUN} client {{db}}", ready="connected", within=30)
    nodes = {"db": f"{RUN} server", "monitor": f"{RUN} monitor {{db}}", "app": app}
    target = demi.processes("heartbeat", nodes, faults={"crash": ["db"]})
"""
SEARCH = "fuzz target.py --seed 1 -j 1 -n 6 --no-minimize"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("wait", "code"), [("3600", 1), ("1", 0)])
def test_heartbeats_hide_no_hang_of_a_script(tmp_path, wait, code):
    project = SmallProject(tmp_path, target=TARGET, program=PROGRAM.replace("3600", wait))
    assert project.demi(SEARCH).code == code


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_heartbeats_are_no_fix(tmp_path):
    project = SmallProject(tmp_path, target=TARGET, program=PROGRAM.replace("0.01", "5"))
    assert project.demi(f"{SEARCH} -n 40").code == 1
    project.edit("program.py", "sleep(5)", "sleep(0.05)")
    assert project.demi("again -j 1").lines["again"]["verdict"] == "still"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_the_advised_steps_exceed_those_that_the_runs_have_had(tmp_path):
    source = """
        import demi

        app = demi.Server("python3 -S loop.py", ends=True, fatal="WRONG")
        target = demi.processes("long", {"app": app})
    """
    loop = "import time\nwhile True: print('waiting', flush=True); time.sleep(1)"
    summary = SmallProject(tmp_path, target=source, loop=loop).fuzz().lines["summary"]
    words = summary["next"][0].split()
    assert int(words[words.index("--steps") + 1]) > summary["steps"] > 1000
