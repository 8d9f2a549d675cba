"""The cause of a lost write is the story of its value."""

from dataclasses import replace
from pathlib import Path

from demi.console.messages import violation_message
from demi.core.invariant import Detail
from demi.minimizer.driver import Report
from demi.render.clusters.value_story import summarize_story
from demi.trace.codec import load
from demi.trace.model import Entry

RECORDED = Path(__file__).parents[2] / "traces" / "processes" / "etcd.min.jsonl.gz"


def lost_write(*entries):
    trace = load(RECORDED)
    detail = Detail(("n3",), "n3 lacks 700001", "lost", rows=(("last read", "n3 read()", "lacks"),))
    violation = replace(trace.violation, detail=detail, step=len(entries) - 1)
    return replace(trace, entries=entries, footer=replace(trace.footer, violation=violation))


def story(*entries):
    return summarize_story(lost_write(*entries))


def test_the_heading_counts_the_same_steps_as_the_story():
    minimized = lost_write(
        Entry("c1!clock#1", log=("n1 add(700001) begins",)),
        Entry("n1>n2:append#1", msg={"value": 700001}),
        Entry("n1>c1:ok#1", log=("n1 add(700001) ok",)),
    )
    original = lost_write(Entry("n3!clock#1"), *minimized.entries)
    report = Report(minimized, stages=(), replays=1, seconds=0, verified=1)
    message = violation_message(original, original.violation, report=report)
    assert "step 3 of 3" in " ".join(line.text for line in message.lines)
    assert (message.data["step"], message.data["steps"]) == (4, 4)


def test_faults_and_elections_are_told_in_order():
    assert story(
        Entry("c1!clock#1", log=("n1 add(700001) begins",)),
        Entry("ext:cut(n1,n2)#1", group="fault#1"),
        Entry("ext:cut(n1>n3)#1", group="fault#1"),
        Entry("ext:heal(n1,n2)#1", group="fault#1"),
        Entry("n1>n2:append#1", msg={"value": 700001}),
        Entry("n2>n1:ack#1", msg={"value": 700001}),
        Entry("n1>c1:ok#1", log=("n1 add(700001) ok",)),
        Entry("ext:heal(n1>n3)#1", group="fault#1"),
        Entry("n3!clock#1", log=("12:00:01 [INF] n3 became leader",)),
    ) == [
        (2, "the link between n1 and n2 is cut until step 4"),
        (3, "the messages from n1 to n3 are blocked until step 8"),
        (9, "n3 logs: n3 became leader"),
    ]


def test_unsynced_files_and_silent_servers_are_told():
    lines = "12:00:01 [WARN] lost a peer", "12:00:01 [WARN] entering orphan mode"
    assert story(
        Entry("n1>n3:append#1"),
        Entry("n3>n1:connect#1"),
        Entry("ext:power_loss(n1)#1", extra={"unsynced": ["the file log"]}),
        Entry("client!clock#1", log=("n1 add(700001) begins",)),
        Entry("n3!clock#1", log=lines),
        Entry("n2>n3:append#2"),
        Entry("n1>n3:reset#1"),
    ) == [
        (3, "n1 loses power"),
        (3, "n1 had not synced the file log"),
        (7, "n3 has got no data from n1 since step 1"),
        (7, "n3 has opened no new connection to n1, whose power loss closed none"),
    ]
