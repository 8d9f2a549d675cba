"""No command that judges a target passes one that has tested nothing, and each passes its sound twin."""

import pytest

from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.trace.codec import load
from tests.starter import run_python
from tests.verdicts.small_project import QUICK, SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

SERVER = """
    import sys
    from base import load, serve, store

    def add(value):
        store("log", [value])

    for verb in sys.argv[1:]:
        print(verb, "format 1 as text", flush=True)
    serve({"add": add, "read": lambda: load("log")})
"""
SERVERS = '{"n1": "python3 -S server.py reads", "n2": "python3 -S server.py writes"}'
SCENARIO = """
@target.scenario
def pair(run):
    yield run.operation("add", run.new_value(), wait=False)
    yield run.operation("read", client=2, wait=False)
"""
CACHE = """
known = set()

def read(client):
    known.update(map(int, ask(client, "read")))
    return sorted(known)

def add(client, value):
    ask(client, "add", value)
    known.add(value)
"""
TARGETS = {
    "sound": (r"format (\d+) as (\w+)", "", ""),
    "no line": (r"layout (\d+) as (\w+)", "", "two log lines"),
    "one voice": (r"writes format (\d+) as (\w+)", "", "two log lines"),
    "cached reads": (r"format (\d+) as (\w+)", CACHE, "no check noticed"),
}
"""The pattern of an agreement, more code for the client, and why the target is inconclusive."""
EXPLORE = "explore target.py -j 1 --no-minimize"
COMMANDS = {
    "search": f"fuzz target.py {QUICK} -n 1 --scenario pair",
    "fault points": f"{EXPLORE} --max-executions 1",
    "orders": f"{EXPLORE} --bound steps=60 --bound delays=0",
    "outcomes": f"{EXPLORE} --scenario pair",
}
CALLS = {
    "demi.explore": "demi.explore(target, scenario='pair').blind",
    "regression test": "(one := demi.check_scenario(pair, target, variations=1)).reason * (not one.passes)",
}


def make_project(folder, name):
    pattern, client, _ = TARGETS[name]
    rest = f"{SCENARIO}\ntarget.check(demi.Agreement('same', {pattern!r}))"
    options = "endpoints=['n1'], faults={'crash': ['n1']}, recovery=6, steps=150"
    project = SmallProject(folder, SERVERS, options, rest, server=SERVER)
    with (folder / "wire.py").open("a") as file:
        file.write(client)
    return project


@pytest.mark.parametrize("command", [*COMMANDS, *CALLS])
@pytest.mark.parametrize("name", TARGETS)
def test_exit_0_needs_the_same_evidence_under_each_command(tmp_path, name, command):
    project = make_project(tmp_path, name)
    _, _, expected = TARGETS[name]
    if command in COMMANDS:
        code, lines = project.demi(COMMANDS[command])
        assert code == (5 if expected else 0), lines
        why = (lines["summary"]["inconclusive"] or {"why": ""})["why"]
    else:
        done = run_python(["-c", f"from target import *\nprint({CALLS[command]})"], tmp_path)
        assert done.returncode == 0, done.stderr
        why = done.stdout.strip()
    assert expected in why if expected else not why


STALE_CACHE = """
    import demi
    from wire import ask, connect

    def write(client, key, value):
        ask(client, "set", key, value)
        ask(client, "set", f"cached-{key}")

    def read(client, key):
        values = ask(client, "get", f"cached-{key}") or ask(client, "get", key)
        if key == "x" and FILLS_CACHE:  # After a write has emptied the cache, this value is old.
            ask(client, "set", "cached-x", *values)
        return int(values[0]) if values else None

    servers = {"n1": "python3 -S server.py"}
    target = demi.replicated("cache", servers, connect=connect, write=write, read=read, faults=[])

    @target.scenario
    def race(run):
        yield run.rest_clients()
        yield run.operation("write", "x", run.new_value())
        yield run.operation("read", "x", wait=False)
        yield run.operation("write", "x", run.new_value(), client=2, wait=False)
        FINAL_READ
"""
KEYS = """
    from base import load, serve, store

    serve({"set": lambda key, *values: store(key, values, "w"), "get": load})
"""


@pytest.mark.parametrize(
    ("fills_cache", "final_read", "code"),
    [(True, "", 1), (True, 'yield run.operation("read", "y")', 1), (False, "", 0)],
)
def test_each_order_has_its_final_state_checked(tmp_path, fills_cache, final_read, code):
    source = STALE_CACHE.replace("FILLS_CACHE", str(fills_cache)).replace("FINAL_READ", final_read)
    project = SmallProject(tmp_path, server=KEYS, target=source)
    assert project.demi(f"{EXPLORE} --scenario race --require-complete").code == code
    if code:
        story = str(tell_story(chart_of(load(min(tmp_path.glob("traces/*Linearizability*"))))))
        assert "read(x)" in story and "it lasts" not in story
