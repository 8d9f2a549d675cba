"""A client in any language performs a workload's operations, and its own mistakes blame no server."""

import subprocess
import sys

import pytest
from small_cluster import SmallCluster

import demi
from demi.interpose.processes.programs.project_files import list_class_path
from tests.verdicts.small_project import SmallProject

TARGET = """faults = FAULTS
servers.db.command = "sleep 1000000"
[workload]
client = "sh client.sh"
operations = ["read"]
definition = "own.py:ones"
timeout = 1
recovery = 1
"""
WORKLOAD = """import demi
def generate(turn):
    yield turn.call("read")
def only_ones(operations):
    return "it is two" if any(one.result == 2 for one in operations) else None
ones = demi.Workload({"read": []}, generate, only_ones)
"""
SET_CLIENT = """import json, sys, wire
for request in map(json.loads, sys.stdin):
    try:
        link = wire.connect(request["host"])
        if request["f"] == "read":
            answer = json.dumps({"ok": wire.read(link)})
        else:
            wire.add(link, request.get("value", 1))
            answer = 'ANSWER'
        link.close()
    except OSError as error:
        answer = json.dumps({"info": repr(error)})
    print(answer, flush=True)
"""


def write_client(folder, sixth, faults="[]"):
    """The client answers five operations, and then runs a command."""
    (folder / "target.toml").write_text(TARGET.replace("FAULTS", faults))
    (folder / "own.py").write_text(WORKLOAD)
    loop = """for turn in 1 2 3 4 5; do read line; echo '{"ok": 1}'; done"""
    (folder / "client.sh").write_text(
        f"{loop}\nread line\necho last words >&2\n{sixth}\nsleep 1000\n"
    )
    return SmallCluster(folder)


def run_natively(cluster, target):
    assert cluster.demi(f"export 1 --target {target} --to native -o native") == 0
    return subprocess.run(
        [sys.executable, "native/run.py", "-n", "1"],
        cwd=cluster.folder,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("sixth", "message"),
    [
        ("exit 3", "exited with 3; its output: last words"),
        ("", "gave no answer to read within 3 s"),
        ("echo connected", "printed 'connected', and not"),
        ("echo '[1]'", "printed '[1]', and not"),
        ("""echo '{"ok": 1}'; sleep 0.1; echo '{"ok": 2}'""", "after its last answer"),
        ("""echo '{"ok": false, "error": "refused"}'""", 'any "ok" means success'),
        ("""echo '{"ok": false, "message": "refused"}'""", 'any "ok" means success'),
        ("head -c 17M /dev/zero", "more than 16 MiB"),
    ],
    ids=[
        "exits",
        "hangs",
        "talks",
        "other JSON",
        "answers twice",
        "contradicts",
        "false with a message",
        "floods",
    ],
)
def test_a_client_that_breaks_the_protocol_is_named(tmp_path, sixth, message):
    # After a fault, an exit is a finding. Without any, a burst leaves no time for a second answer.
    cluster = write_client(tmp_path, sixth, '["pause"]' if "last answer" in message else "[]")
    assert cluster.fuzz(target="target.toml") == 2
    assert "the client sh client.sh" in cluster.text
    assert message in cluster.text


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("answer", "is_own", "code"),
    [
        ('{"ok": false}', False, 2),
        ('{"ok": false, "reason": "down"}', False, 2),
        ('{"ok": true, "reason": "stored"}', False, 0),
        ('{"ok": false}', True, 0),
    ],
    ids=["bare", "with a reason", "true", "an own result"],
)
def test_ok_false_acknowledges_no_write(tmp_path, answer, is_own, code):
    SmallProject(tmp_path, client=SET_CLIENT.replace("ANSWER", answer))
    cluster = SmallCluster(tmp_path)
    target = TARGET.replace("FAULTS", '["crash"]').replace("sh client.sh", "python3 -S client.py")
    target = target.replace("sleep 1000000", "python3 -S durable.py")
    if is_own:
        (tmp_path / "own.py").write_text(WORKLOAD.replace("read", "swap"))
        target = target.replace('["read"]', '["swap"]')
    else:
        target = target.replace('["read"]\ndefinition = "own.py:ones"', '["add", "read"]')
    (tmp_path / "target.toml").write_text(target)
    assert cluster.fuzz("-n 1 --steps 150 --no-minimize --no-coverage", "target.toml") == code
    assert ('any "ok" means success' in " ".join(cluster.text.split())) == (code == 2)


@pytest.mark.slow
@pytest.mark.needs("ptrace", "namespaces")
def test_a_client_and_a_checker_of_ones_own_run_natively(tmp_path):
    cluster = write_client(tmp_path, """echo '{"ok": 2}'""")
    assert cluster.fuzz(target="target.toml") == 1
    done = run_natively(cluster, "target.toml")
    assert (done.returncode, "it is two" in done.stdout) == (1, True), done


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(f"client-{kind}", marks=pytest.mark.needs(need))
        for kind, need in [("go", "go"), ("java", "java"), ("js", "node")]
    ],
)
def test_each_template_misses_a_value_until_it_is_repaired(tmp_path, kind):
    cluster = SmallCluster(tmp_path)
    assert cluster.demi(f"init {kind}") == 0
    *builds, broken, repaired, _ = cluster.last("summary")["next"]
    for build in builds:
        subprocess.run(build.split(), cwd=tmp_path, check=True)
    for command, code in (broken, 1), (repaired, 0):
        assert (
            cluster.fuzz(f"-n {1 + 5 * code} --no-minimize", command.removeprefix("demi fuzz "))
            == code
        )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"client": "./c"}, "does not fit"),
        ({"operations": ["add", "read"]}, "does not fit"),
        ({"client": "./c", "operations": ["add", "read"], "read": "cat"}, "given twice"),
        ({"client": "./c {hots}", "operations": ["add", "read"]}, "unknown placeholder"),
        ({"client": "./c", "operations": ["add", "reed"]}, "no workload has"),
        ({"workload": "bank", "read": "cat"}, "workload="),
        (
            {"workload": demi.Workload({"read": "key"}, len, len), "read": "cat"},
            "the arguments of read",
        ),
        (
            {"workload": demi.Workload({"take": []}, len, len), "read": "cat"},
            "the target performs read",
        ),
        (
            {"workload": demi.Workload({"read": []}, len, len), "read": "cat"},
            "no generator function",
        ),
    ],
)
def test_a_mistake_in_the_target_is_an_error_before_any_run(arguments, message):
    with pytest.raises(demi.TargetError, match=message):
        demi.replicated("store", {"db": "sleep 1"}, **arguments)


def test_a_class_path_brings_its_classes_and_jars_but_no_traces(tmp_path):
    files = ["A$1.class", "lib/a.jar", "out/log.properties", "traces/run.jsonl"]
    for name in files:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    assert list_class_path(["java", "-cp", ".:lib/*:out:/usr:..", "A"], tmp_path) == files[:-1]
