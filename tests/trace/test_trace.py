"""The trace as data: parts and sizes."""

from __future__ import annotations

import pytest

from demi.core.errors import TraceError
from demi.core.events import External, Kind
from demi.core.invariant import Detail, Verdict, Violation
from demi.trace.model import Entry, Footer, RunHeader, Trace

VIOLATION = Violation("OneLeader", Detail(("n1", "n2"), "both lead"), 3)
TRACE = Trace(
    RunHeader("raft", {}, ("n1", "n2")),
    (
        Entry("ext:client(n1)#1", msg={"cmd": 1}, out=("n1>n2:Append#1",), group="g"),
        Entry("n1>n2:Append#1", cause="ext:client(n1)#1"),
        Entry("n2!election#1"),
        Entry("ext:crash(n1)#1"),
    ),
    Footer(Verdict.VIOLATED, "violation", 4, VIOLATION),
)


def test_sizes_are_those_of_the_literature() -> None:
    assert len(TRACE) == 4
    assert TRACE.deliveries == 3, "a message, a timer and an input; the crash is none"
    assert TRACE.externals == 2
    assert TRACE.violation == VIOLATION
    assert Trace(TRACE.header, ()).violation is None


def test_an_entry_knows_what_it_is() -> None:
    client, append, election, crash = TRACE.entries
    assert [entry.is_external for entry in TRACE] == [True, False, False, True]
    assert [entry.is_timer for entry in TRACE] == [False, False, True, False]
    assert client.external() == External(Kind.INJECT, ("n1",), "client", {"cmd": 1}, group="g")
    assert crash.external() == External(Kind.CRASH, ("n1",))
    assert (append.name.peer, append.name.node) == ("n1", "n2")
    with pytest.raises(TraceError):
        election.external()


@pytest.mark.parametrize(
    ("name", "timer"),
    [("n1>n2:a!b#1", False), ("n1!a:b#1", True), ("n1!a>b#1", True), ("ext:a!(n1)#1", False)],
)
def test_a_timer_is_told_from_a_message_whose_type_looks_like_one(name: str, timer: bool) -> None:
    assert Entry(name).is_timer is timer
