"""A run that needs an order of messages is minimized to the late ones, and its story names them."""

import json
import re
from dataclasses import replace

import pytest
from small_cluster import SmallCluster

from demi.core.events import External
from demi.engine.clusters import cluster_recheck
from demi.engine.loading.project import Project
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.faults.clusters.load import read_delayed
from demi.history.clusters.late_messages import find_late_messages
from demi.history.clusters.reader import listed_steps_of
from demi.minimizer.driver import first_run, minimize
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.render.headline import describe_needs
from demi.scheduler.execute import Subject, record
from demi.store.findings import GONE, STILL, UNCLEAR
from demi.trace.model import Entry
from tests.minimizer.reproducers.journal_cluster import load_result
from tests.render.test_chart import run

SERVER = """
import socket, sys
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("", 7000))
primary, replica = ((address, 7000) for address in sys.argv[1:3])
is_primary, is_fixed, values = sys.argv[3] == "primary", open(sys.argv[4]).read() == "none", {}
while True:
    request, sender = link.recvfrom(999)
    verb, key, *words = request.decode().split()
    if verb in ("write", "copy") and (is_primary or verb == "copy"):
        values[key] = words[0]
    if verb == "write":
        if is_primary:
            link.sendto(f"copy {key} {words[0]}".encode(), replica)
        link.sendto(b"ok" if is_primary else b"refused", sender)
    elif verb == "read" and is_fixed and not is_primary:
        link.sendto(f"relay {key} {sender[0]} {sender[1]}".encode(), primary)
    elif verb != "copy":
        client = (words[0], int(words[1])) if words else sender
        link.sendto(f"ok {values.get(key, '')}".encode(), client)
"""
TARGET = """
import socket
import demi

def ask(host, request):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
        link.sendto(request.encode(), (host, 7000))
        status, *words = link.recv(9999).decode().split()
    if status != "ok":
        raise demi.Refused(status)
    return words[0] if words else None

NAMES = "primary", "replica"
servers = {name: "python3 -S node.py {primary} {replica} " + name + " defect" for name in NAMES}
target = demi.replicated(
    "copies", servers, faults=[], timeout=1, recovery=4,
    write=lambda host, key, value: ask(host, f"write {key} {value}"),
    read=lambda host, key: ask(host, f"read {key}"),
)

def stale_read(run):
    yield run.delay("datagram", "primary", "replica")
    yield run.operation("write", "y", run.new_value(), on="primary", client=2)
    yield run.operation("write", "x", run.new_value(), on="primary", client=2)
    yield run.operation("read", "x", on="replica", client=2)

@target.scenario
def steady(run):
    yield run.seconds(2)
    yield from stale_read(run)

@target.scenario
def listed(run):
    yield run.rest_clients()
    yield from steady(run)
"""


def runs_servers(test):
    return pytest.mark.slow(pytest.mark.needs("ptrace")(test))


def make_cluster(folder, defect="reads locally"):
    (folder / "node.py").write_text(SERVER)
    (folder / "target.py").write_text(TARGET)
    (folder / "defect").write_text(defect)
    return SmallCluster(folder)


def check_story(trace):
    write, late, read = (one.text for one in tell_story(chart_of(trace)) if one.number)
    assert write.startswith("1. write(") and write.endswith("on primary: ok")
    assert re.fullmatch(r"2\. late from primary to replica: copy .* \d{6}", late)
    assert read.startswith("3. replica read(")
    assert describe_needs(trace).endswith("; one late message")
    assert listed_steps_of(trace).overtaking is None


@pytest.fixture(scope="module")
def after_burst(tmp_path_factory):
    cluster = make_cluster(tmp_path_factory.mktemp("burst"))
    (cluster.folder / "target.py").write_text(TARGET.partition("def stale_read")[0])
    assert cluster.fuzz("-n 4 --no-coverage") == 1
    return cluster, load_result(cluster)


@runs_servers
def test_the_random_order_of_a_burst_becomes_one_late_message(after_burst):
    check_story(after_burst[1])


@runs_servers
def test_a_native_export_says_that_it_cannot_delay_the_message(after_burst):
    cluster, _ = after_burst
    assert cluster.demi("export 1 --to native -o native") == 0
    (sentence,) = cluster.last("export")["missed_moments"]
    assert "from primary to replica" in sentence
    assert sentence in (cluster.folder / "native/README.md").read_text()
    assert json.loads((cluster.folder / "native/plan.json").read_text())["faults"]


@runs_servers
@pytest.mark.parametrize(
    ("defect", "copies", "verdict"),
    [("reads locally", True, STILL), ("none", True, GONE), ("none", False, UNCLEAR)],
)
def test_a_finding_is_gone_only_if_its_message_was_late_again(
    after_burst, tmp_path, monkeypatch, defect, copies, verdict
):
    make_cluster(tmp_path, defect)
    (tmp_path / "target.py").write_text(TARGET.partition("def stale_read")[0])
    if not copies:
        (tmp_path / "node.py").write_text(SERVER.replace("if is_primary:", "if False:"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(cluster_recheck, "PASSES", 2)
    target = Project().load("target.py").target
    with Subject(target, dict(target.defaults)) as subject:
        result = cluster_recheck.recheck_cluster(subject, after_burst[1], RecheckRequest())
    assert result.verdict == verdict
    assert ("the late message 'datagram', which no" in result.obstacle) == (not copies)


@runs_servers
@pytest.mark.parametrize("scenario", ["steady", "listed"])
def test_a_run_that_departs_from_the_default_order_is_minimized(tmp_path, monkeypatch, scenario):
    cluster = make_cluster(tmp_path)
    assert cluster.fuzz(f"--scenario {scenario} -n 1 --no-minimize --no-coverage") == 1
    monkeypatch.chdir(tmp_path)
    target, found = Project().load("target.py").target, load_result(cluster)
    with Subject(target, dict(target.defaults)) as subject:
        # Without its input, the delay is a choice of the schedule, as in a search over orders.
        choices = [want.choice for want in first_run(subject, found).plan]
        kept = [one for one in choices if not (isinstance(one, External) and read_delayed(one))]
        assert len(kept) == len(choices) - 1
        reordered = record(subject, kept, found.header.seed, strategy="explore")
        if scenario == "listed":
            rows = [one.text for one in tell_story(chart_of(reordered))]
            assert sum("late from primary to replica: copy" in row for row in rows) == 1
        check_story(minimize(subject, reordered, tests_all_steps=False).trace)


@runs_servers
def test_a_replica_that_asks_its_primary_passes_with_the_delay(tmp_path):
    assert make_cluster(tmp_path, "none").fuzz("--scenario listed -n 1 --no-coverage") == 0


@runs_servers
def test_a_delay_that_meets_no_message_is_no_pass(tmp_path):
    cluster = make_cluster(tmp_path)
    (tmp_path / "target.py").write_text(TARGET.replace('"datagram"', '"parcel"'))
    assert cluster.fuzz("--scenario listed -n 1 --no-coverage") == 5
    assert "no message on that link had the label 'parcel'" in cluster.text


def send_two(*between):
    """Return a run in which n1 sends to n2 and then to n3, and the second message arrives first."""
    sending = Entry("n1!clock#1", out=("n1>n2:copy#1", "n1>n3:copy#1"), extra={"time": 1})
    faults = (Entry(f"ext:{one}#1") for one in between)
    entries = sending, *faults, Entry("n1>n3:copy#1"), Entry("n1>n2:copy#1")
    return replace(run(["n1> starts"]), entries=entries)


@pytest.mark.parametrize(
    ("faults", "is_late"),
    [
        ([], True),
        (["pause(n2)"], False),
        (["cut(n1,n2)"], False),
        (["pause(n1)"], True),
        (["pause(n2)", "resume(n2)"], True),
    ],
)
def test_a_message_is_late_only_if_no_fault_holds_it_up(faults, is_late):
    trace = send_two(*faults)
    late = [
        (one.id, one.overtaken_step, one.arrival_step) for one in find_late_messages(trace, 0, 9)
    ]
    assert late == ([("n1>n2:copy#1", len(trace) - 1, len(trace))] if is_late else [])
    assert not find_late_messages(trace, len(trace) - 1, 9)
