"""`demi watch`, and `demi replay --watch`: values as a run goes on."""

from __future__ import annotations

from pathlib import Path

import pytest

from .conftest import ROOT, Demi

RAFT = ROOT / "traces/raft/raft-45.min.jsonl"
BANK = (ROOT / "traces/threads/bank.min.jsonl", "--target", ROOT / "examples/bank.py")


def test_a_field_is_told_at_the_start_and_whenever_it_changes(demi: Demi) -> None:
    done = demi.here("--json", "replay", RAFT, "--watch", "n1.role", "--watch", "n2.role")
    told = [(one["node"], one["value"]) for one in done.json if one["type"] == "watch"]
    assert done.code == 1
    for node in ("n1", "n2"):
        own = [value for name, value in told if name == node]
        assert own[:1] == ["init"]
        assert own[-2:] == ["candidate", "leader"]
    steps = [one["step"] for one in done.json if one["type"] == "watch"]
    assert steps == sorted(steps)


def test_until_ends_the_watch_as_well(demi: Demi, recorded: Path) -> None:
    words = ("--target", "toy.py", "--watch", "server.holder")
    whole = demi.here("replay", recorded.name, *words).out
    assert "\nwatch          " in "\n" + whole
    assert "server.holder = " in whole
    short = demi.here("replay", recorded.name, *words, "--until", 1).out
    assert short.count("server.holder") < whole.count("server.holder")


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("--watch", "n1.rolle"), "did you mean 'n1.role'"),
        (("--watch", "role"), "no node or field called 'role'"),
        (("--watch", "n1.role", "--lenient"), "--watch needs a strict replay"),
        (
            ("--watch", "n1.role", "--watch", "n1.votes.clear()"),
            "'n1.votes.clear()' has changed the",
        ),
    ],
)
def test_what_cannot_be_watched_is_refused(
    demi: Demi, words: tuple[str, ...], expected: str
) -> None:
    done = demi.here("replay", RAFT, *words)
    assert done.code == 2
    assert expected in done.err


@pytest.mark.parametrize(
    ("words", "rows"),
    [
        (  # a field of the trace, and what only the program knows
            (RAFT, "n1.role", "n1.votes", "n1.term == n2.term and n1.role == n2.role == 'leader'"),
            [
                *((0, "init"), (0, "{}"), (0, "False"), (4, "follower"), (5, "candidate")),
                *((7, "{2: 'n1'}"), (20, "leader"), (22, "True")),
            ],
        ),
        (
            (*BANK, "n1.BALANCE[0] + n2.BALANCE[0]"),  # the money on its way, and then lost
            [(0, "200"), (8, "201"), (10, "200"), (11, "201"), (12, "199")],
        ),
        ((RAFT, "nodes['n4'].role + '!'"), [(0, "'init!'"), (8, "'follower!'")]),
    ],
)
def test_any_expression_can_be_watched(demi: Demi, words, rows) -> None:
    done = demi.here("--json", "watch", *words)
    assert done.code == 0, done.text
    assert [(one["step"], one["value"]) for one in done.json[:-1]] == rows


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "rows"),
    [
        (("before", "BALANCE[0]"), [(10, ["100", "100"]), (12, ["100", "101"])]),
        (("later",), [(10, ["NameError: name 'later' is not defined"]), (12, None)]),
        ((), [(10, []), (12, [])]),
    ],
)
def test_a_line_is_told_whenever_it_is_reached(demi: Demi, words, rows) -> None:
    done = demi.here("--json", "watch", *BANK, "--line", "bank_server.py:33", *words)
    assert done.code == 0, done.text
    for one, (step, values) in zip(done.json[:-1], rows, strict=True):
        assert (one["step"], values in (None, [*one["values"].values()])) == (step, True)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("words", "said"),
    [
        ((RAFT,), "nothing to watch"),
        ((RAFT, "n1.votes["), "'n1.votes[' is not an expression"),
        ((RAFT, "n1.nothing.more"), "AttributeError: 'RaftNode' object has no attribute"),
        ((RAFT, "--line", "nothing.py:82"), "the program has no file 'nothing.py'"),
        ((RAFT, "--line", "node.py"), "'node.py' is not a line of a file"),
        ((RAFT, "--line", "node.py:9999"), "the nearest line with such code is"),
        pytest.param(
            (ROOT / "traces/processes/etcd.min.jsonl.gz", "len(n1.x)"),
            "etcd runs processes",
            marks=pytest.mark.needs("ptrace"),
        ),
    ],
)
def test_what_cannot_be_is_named(demi: Demi, words, said) -> None:
    done = demi.here("watch", *words)
    assert (done.code, said in done.err) == (2, True), done.text
