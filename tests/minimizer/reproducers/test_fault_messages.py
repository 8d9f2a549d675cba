"""A message that a fault follows or loses is a row of the story, with its content."""

from dataclasses import replace

import pytest
from small_cluster import SmallCluster

from demi.faults.clusters.point_remarks import REACHED
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import Rank, tell_story
from demi.render.clusters.messages.lines import describe_messages
from demi.trace.model import Entry
from tests.minimizer.reproducers.journal_cluster import load_result
from tests.render.test_chart import run

SERVER = """
import socket, sys
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("", 7000))
peer = sys.argv[1], 7000
values = []
while True:
    request, sender = link.recvfrom(999)
    verb, *words = request.decode().replace("parcel-", "").split()
    if verb in ("add", "copy"):
        values += words
    if verb == "add":
        link.sendto(f"copy parcel-{words[0]}".encode(), peer)
    if verb in ("add", "read"):
        link.sendto(" ".join(["ok", *values]).encode(), sender)
"""
TARGET = """
import socket
import demi

def ask(host, request):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
        link.sendto(request.encode(), (host, 7000))
        return link.recv(9999).decode().split()[1:]

servers = {"a": "python3 -S node.py {b}", "b": "python3 -S node.py {a}"}
target = demi.replicated(
    "copies", servers, faults=["cut"], recovery=4, timeout=1,
    add=lambda host, value: ask(host, f"add {value}"), read=lambda host: ask(host, "read"),
)

@target.scenario
def incident(run):
    yield demi.cut("a", "b")
    yield run.seconds(1.5)
    yield demi.heal("a", "b")
"""


@pytest.mark.needs("ptrace")
@pytest.mark.slow
def test_a_datagram_over_a_cut_link_is_a_row(tmp_path):
    cluster = SmallCluster(tmp_path)
    (tmp_path / "node.py").write_text(SERVER)
    (tmp_path / "target.py").write_text(TARGET)
    assert cluster.fuzz("--scenario incident -n 1 --no-coverage") == 1
    trace = load_result(cluster)
    (value,) = trace.violation.detail.evidence.values
    chart = chart_of(trace)
    (row,) = (event.text.strip() for event in tell_story(chart) if event.rank is Rank.MESSAGE)
    assert row.startswith("lost from ") and row.endswith(f"copy parcel-{value}")
    (early,) = (one for one in cluster.messages if one.get("about") == "story")
    assert row in early["story"] and any(f"add({value})" in text for text in early["story"])
    arrows = [line for lines in describe_messages(chart).lines.values() for line in lines]
    assert any(line.missed and f"parcel-{value}" in line.text for line in arrows)


def test_a_kill_at_a_fault_point_may_follow_a_message():
    trace = run(["ext:crash(n2)", "ext:restart(n2)"])
    arguments = {"effect": "kill", "call": "rename", "file": "*"}
    point = Entry("ext:fault.disk_point(n1)#1", msg=arguments, extra={"time": 1})
    message = Entry("n2>n1:rotate#1", msg="term=1", extra={"time": 1})
    killed = Entry("n1!clock#1", log=(f"{REACHED}n1 is killed",), extra={"time": 1})
    story = tell_story(chart_of(replace(trace, entries=(point, message, killed, *trace.entries))))
    told = [event.text for event in story if event.rank is Rank.MESSAGE]
    assert told == ["n1 gets from n2: rotate term=1"]


@pytest.mark.parametrize(("label", "rows"), [("rotate", ["n1 gets from n2: rotate"]), ("ping", [])])
def test_a_message_that_a_fault_follows_is_a_row_unless_it_is_routine(label, rows):
    trace = run(["ext:crash(n1)", "ext:restart(n1)"])
    routine = [Entry(f"n2>n1:ping#{number}", msg="term=1") for number in range(1, 10)]
    last = Entry(f"n2>n1:{label}#10", msg="term=1", extra={"time": 1})
    story = tell_story(chart_of(replace(trace, entries=(*routine, last, *trace.entries))))
    told = [event.text for event in story if event.rank is Rank.MESSAGE]
    assert told == [f"{row} term=1" for row in rows]
