"""What a violation speaks of: fields by value, by name, and parts of a node by their whole name."""

from __future__ import annotations

from demi.core.invariant import Detail, Verdict, Violation
from demi.render.explanation import Explanation
from demi.render.node_histories import mentioned_values
from demi.render.timeline import ObservedState
from demi.trace.model import Entry, Footer, RunHeader, Trace

PORTS = {"port 1": "down", "port 3": "down", "role": "leader", "term": 2}
CHANGED = {"port 1": 5, "port 3": 7, "role": 1, "term": 1}


def told(text: str, since: dict[str, int] | None = None) -> list[str]:
    found = Violation("X", Detail(("s2",), text), 9)
    return mentioned_values(found, ObservedState(PORTS, CHANGED if since is None else since))


def test_a_part_is_told_by_its_whole_name_and_value() -> None:
    assert told("its entry names port 3, where nothing is") == ["port 3 down"]
    assert told("its entry names port 31, where nothing is") == []


def test_the_value_of_a_part_alone_says_nothing() -> None:
    assert told("a link is down") == []


def test_a_part_that_never_changed_is_not_told() -> None:
    assert told("its entry names port 3, where nothing is", {"port 1": 5}) == []


def test_plain_fields_are_told_as_ever() -> None:
    assert told("s2 is leader of term 2") == ["leader", "term 2"]


def test_a_vague_message_is_explained_by_what_the_invariant_read() -> None:
    nodes = ("n1", "n2", "n3")
    state = {node: {"role": "candidate", "term": 3} for node in nodes}
    header = RunHeader(
        "election", {}, nodes, "fifo", False, "free", "pct", 1, boot={"state": state}
    )
    entries = (
        Entry("n3>n2:vote#1", msg={"term": 2}, delta={"role": "leader"}),
        Entry("n3>n1:vote#1", msg={"term": 3}, delta={"role": "leader"}),
    )
    read = ("n1.role", "n1.term", "n2.role", "n2.term", "n3.role")
    found = Violation("X", Detail(("n1",), "two leaders in one term", read=read), 1)
    trace = Trace(header, entries, Footer(Verdict.VIOLATED, "violation", 2, found))
    assert [sentence.lines[0] for sentence in Explanation(trace).story] == [
        "n1: leader, term 3 since step 2, by vote#1 from n3",
        "n2: leader, term 3 since step 1, by vote#1 from n3, which has term 2",
    ]
