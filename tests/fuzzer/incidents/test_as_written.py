"""Each step of a scenario happens where and when it is written, and none changes a real file."""

import json
import random
import re
import subprocess
import sys
import textwrap

import pytest
from small_cluster import SmallCluster

from demi.core.clusters.client_lines import BEGINS
from demi.core.clusters.operations import parse_events
from demi.faults.recognize import kind_of_entry
from demi.fuzzer.clusters.scenario_faults import Mutation
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import shorten_story, tell_story
from demi.scheduler.strategies.base import Draws
from demi.trace.codec import load

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

STORE = """import socket
log = open("values", "a+", buffering=1)
log.seek(0)
values, listener = log.read().split(), socket.create_server(("", 7000))
print("has started", flush=True)
while True:
    with listener.accept()[0] as link:
        for value in link.recv(99).decode().split()[1:]:
            values.append(value)
            print(value, file=log)
        link.send(" ".join(["ok", *values]).encode())
"""
TARGET = """import os, shutil, socket, subprocess, time
import demi

def ask(addresses, text):
    with socket.create_connection((addresses["n1"], 7000)) as link:
        link.sendall(text.encode())
        ok, *values = link.makefile().readline().split()
    return values

target = demi.replicated(
    "store",
    dict.fromkeys(["n1", "aux"], demi.Server("python3 -S store.py", upgrade="python3 -S store.py 2")),
    endpoints=["n1"], faults=[], recovery=5,
    add=lambda addresses, value: ask(addresses, f"add {value}"),
    read=lambda addresses: ask(addresses, "read"),
    admin={
        "slow": lambda: time.sleep(1.5), "quick": lambda: None, "prune": "sh -c 'sleep 1; rm values'",
        "backup": "cp values backup", "restore": "sh -c 'rm values && cp backup values'",
    },
)

@target.scenario
def incident(run):
"""
RESTART = '[demi.crash("n1"), demi.restart("n1")]'
ONE_RUN = "--scenario incident -n 1 --no-minimize --no-coverage"


def write(folder, *steps, after="", target=TARGET):
    cluster = SmallCluster(folder)
    (folder / "store.py").write_text(STORE)
    body = textwrap.indent("".join(f"yield {step}\n" for step in steps), "    ")
    (folder / "target.py").write_text(target + body + after)
    return cluster


def tell(cluster, rows=99):
    found = cluster.last("violation")
    events = tell_story(chart_of(load(cluster.folder / (found["minimized"] or found)["saved"])))
    return "\n".join(
        line for event in shorten_story(events, rows)[0] for line in (event.text, *event.more)
    )


CASES = {
    "second action": (1, 'run.action("slow")', 'run.action("prune")', "run.actions_end()", RESTART),
    "other server": (0, 'run.action("prune", "aux")', "run.actions_end()", RESTART),
    "stopped server": (
        1,
        'demi.terminate("n1")',
        'run.action("prune", "n1")',
        'demi.restart("n1")',
    ),
    "harmless tool": (0, 'demi.crash("n1")', 'run.action("backup", "n1")', 'demi.restart("n1")'),
    "line of a restart": (0, RESTART, 'run.line("has started", within=3)'),
    "that line counts once": (5, RESTART, *['run.line("has started", within=3)'] * 2),
    "line of the client": (5, 'run.action("quick")', 'run.line("quick", within=3)'),
    "nothing injected": (5, "run.seconds(1)"),
}


@pytest.mark.parametrize("case", CASES)
def test_a_scenario_gets_its_exit_code(tmp_path, case):
    code, *steps = CASES[case]
    assert write(tmp_path, *steps).fuzz(ONE_RUN) == code


@pytest.mark.soak_after(2)
@pytest.mark.parametrize("seed", range(40))
def test_the_trace_has_every_step_of_a_random_scenario_on_its_server_and_in_its_order(
    tmp_path, seed
):
    draw, down, steps, expected = random.Random(seed), set(), [], []
    upgraded = set()
    for _ in range(16):
        node = draw.choice(["n1", "aux"])
        stops = ["crash", "terminate", "move", "downgrade" if node in upgraded else "upgrade"]
        name = draw.choice(["slow", "quick", "restart" if node in down else draw.choice(stops)])
        upgraded ^= {node} if name.endswith("grade") else set()
        is_action = name in ("slow", "quick")
        down ^= set() if is_action else {node}
        steps.append(f"run.action({name!r}, {node!r})" if is_action else f"demi.{name}({node!r})")
        steps += ["run.seconds(0.1, 2)"] * (draw.random() < 0.3)
        expected.append((name, node))
    stop = "@target.invariant\ndef ends(view):\n    return 'over' if view.now > 70 else None\n"
    cluster = write(tmp_path, *steps, "run.repairs()", "run.age(80)", after=stop)
    assert cluster.fuzz(ONE_RUN) == 1
    trace = load(tmp_path / cluster.last("violation")["saved"])
    happened = []
    for entry in trace:
        # An action happens when its call begins, and not when the client is told of it.
        if entry.is_external and (name := kind_of_entry(entry).name) != "admin":
            happened.append((name, entry.name.node))
        begun = (one for one in parse_events(entry.log) if one.status == BEGINS)
        happened += [(one.name, one.server) for one in begun if not one.is_of_workload]
    assert (trace.violation.invariant, happened[: len(expected)]) == ("ends", expected)
    calls = [one for entry in trace for one in parse_events(entry.log) if not one.is_of_workload]
    assert [(one.name, one.server, one.status) for one in calls] == [
        (*step, status)
        for step in expected
        if step[0] in ("slow", "quick")
        for status in (BEGINS, "ok")
    ]


def test_a_misspelt_step_gets_the_nearest_name_and_its_line(tmp_path):
    cluster = write(tmp_path, "run.secnds(1)")
    assert cluster.fuzz(ONE_RUN) == 2 and "did you mean 'seconds'" in cluster.text
    assert f"target.py:{len(TARGET.splitlines()) + 1}" in cluster.text


def test_actions_on_two_servers_stay_in_order_when_the_first_has_become_slower(tmp_path):
    steps = 'run.action("quick", "aux")', 'run.action("prune", "n1")', "run.actions_end()"
    cluster = write(tmp_path, *steps, "run.seconds(4)", RESTART)
    assert cluster.fuzz(ONE_RUN) == 1
    path, earlier = tmp_path / "target.py", {*tmp_path.glob("traces/*.jsonl")}
    path.write_text(path.read_text().replace("lambda: None", "lambda: time.sleep(2)"))
    assert cluster.demi("again -j 1") == 1
    (saved,) = {*tmp_path.glob("traces/*.jsonl")} - earlier
    calls = [
        one for entry in load(saved) for one in parse_events(entry.log) if not one.is_of_workload
    ]
    assert [one.name for one in calls] == ["quick", "quick", "prune", "prune"]


@pytest.mark.needs("namespaces")
def test_a_native_run_waits_for_actions_that_take_longer_than_recorded(tmp_path):
    steps = 'run.action("slow", "aux")', 'demi.terminate("n1")', 'run.action("slow", "n1")'
    cluster = write(tmp_path, *steps)
    (tmp_path / "store.py").write_text(STORE.replace("a+", "w+"))
    assert (cluster.fuzz(ONE_RUN), cluster.demi("export 1 --to native -o native")) == (1, 0)
    plan = json.loads((path := tmp_path / "native/plan.json").read_text())
    path.write_text(json.dumps(plan | {"faults": [one | {"at": 0} for one in plan["faults"]]}))
    subprocess.run([sys.executable, "native/run.py", "-n", "1"], cwd=tmp_path, check=False)
    (log,) = tmp_path.glob("native/logs/attempt-1*")
    seen = re.findall(r"(\w+)(?:! slow\(\)| \| has) (\w+)", log.read_text())
    assert [*map(" ".join, seen[2:])] == [
        "aux begins",
        "aux ok",
        "n1 begins",
        "n1 ok",
        "n1 started",
    ]


def test_a_failed_action_is_shown(tmp_path):
    cluster = write(tmp_path, 'run.action("restore")', "run.actions_end()", RESTART)
    assert cluster.fuzz(ONE_RUN) == 1
    assert "runs restore on n1\n  it fails: " in tell(cluster)


def test_minimizing_keeps_what_an_action_needs_to_succeed_and_no_screen_hides_it(tmp_path):
    steps = (
        'run.action("backup")',
        "run.seconds(3)",
        'run.action("restore")',
        "run.seconds(1)",
        RESTART,
    )
    cluster = write(tmp_path, *steps)
    assert cluster.fuzz("--scenario incident -n 1") == 1
    story = tell(cluster, rows=1)
    assert ("runs backup" in story, "it fails" in story) == (True, False)


@pytest.mark.parametrize(("fault", "severity"), [("pause", "possible"), ("crash", "failure")])
def test_a_departure_is_named_and_only_possible_unless_its_fault_is_declared(
    tmp_path, fault, severity
):
    target = TARGET.replace('endpoints=["n1"], faults=[]', f"faults=[{fault!r}]")
    cluster = write(tmp_path, *[RESTART.replace("n1", "aux")] * 8, target=target)
    seed = next(
        one for one in range(3, 999, 4) if Draws(one).choice([*Mutation]) is Mutation.OTHER_ROLE
    )
    (tmp_path / "store.py").write_text(STORE.replace("a+", "w+"))
    assert cluster.demi(f"fuzz target.py {ONE_RUN} -j 1 --seed {seed} --strict") == 1
    assert cluster.last("violation")["severity"] == severity
    assert "this departs from the scenario" in tell(cluster)
    assert "aux acknowledges" not in tell(cluster)


@pytest.mark.parametrize(
    "call",
    [
        'shutil.rmtree("data", ignore_errors=True)',
        'os.rename("data/log", "data/old")',
        'os.mkfifo("data/pipe")',
        'subprocess.run(["rm", "data/log"])',
    ],
)
def test_a_scenario_changes_no_real_file_unless_that_is_allowed(tmp_path, call):
    (log := tmp_path / "data/log").parent.mkdir()
    log.write_text("real")
    cluster = write(tmp_path, f"({call}, {RESTART})[1]")
    assert (cluster.fuzz(ONE_RUN), log.read_text()) == (2, "real")
    assert "run.action" in cluster.text
    assert f"target.py:{len(TARGET.splitlines()) + 1}" in cluster.text
    if "rmtree" in call:
        assert (cluster.demi(f"--allow-escape file fuzz target.py {ONE_RUN}"), log.exists()) == (
            0,
            False,
        )
