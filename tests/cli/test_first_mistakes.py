"""What a target's author does wrong on the first day is named, with the line, in plain words."""

from __future__ import annotations

import pytest

from .conftest import Demi

HEAD = """import demi
class N(demi.Node):
    def __init__(self): self.n = 0
    def on_message(self, ctx, sender, msg): self.n += 1
"""
INPUT = """
@target.input
def go(): return "go"
"""
HOLDS = """
@target.invariant
def holds(view): return None
"""
NODES = HEAD + 'target = demi.actors("t", {"a": N, "b": N})' + INPUT
JUDGED = NODES + "@target.invariant\ndef holds(view):\n    "
PREFIX = HEAD + 'target = demi.actors("t", {"a": N, "b": N}, prefix=[EVENT])' + INPUT + HOLDS
DRAWN = NODES + HOLDS + "\n@target.external\ndef odd(draw): return EVENT\n"
MISTAKES = {
    "no field": (
        JUDGED + 'return "x" if view["a"].count else None',
        "a shows no field 'count'",
        "t.py:10",
    ),
    "no node": (JUDGED + 'return "x" if view["c"].n else None', "no node called 'c'", "t.py:10"),
    "prefix": (
        PREFIX.replace("EVENT", 'demi.cut("a", "c")'),
        "ext:cut(a,c) refers to the unknown node 'c'",
        "t.py:5",
    ),
    "input": (
        PREFIX.replace("EVENT", 'demi.input("a", "goo")'),
        "there is no input 'goo'",
        "t.py:5",
    ),
    "fault": (
        DRAWN.replace("EVENT", 'demi.refuse("a", "b")'),
        "actors have no fault 'refuse'",
        "t.py:12",
    ),
    "lambda": (
        NODES + HOLDS + "target.input('a')(lambda: 'go')",
        "cannot be a lambda",
        "t.py:11",
    ),
    "calls": (
        NODES + "@target.calls\ndef paid(calls): return None",
        "demi does not track calls between actors",
        "t.py:8",
    ),
    "effect": (
        NODES + "target.check(demi.one_effect('a'))",
        "demi does not track calls between actors",
        "t.py:8",
    ),
    "other word": (
        NODES + "target.fault('partition')" + HOLDS,
        "did you mean 'cut'?",
        "t.py:8",
    ),
    "clock": (
        DRAWN.replace("EVENT", 'demi.skew("a")'),
        "actors have no fault 'skew'",
        "t.py:12",
    ),
    "import": ("import nothing_here", "No module named 'nothing_here'", "t.py:1"),
    "raises": ("import demi\nVALUE = {}['x']", "cannot import the target: KeyError: 'x'", "t.py:2"),
    "empty": ("import demi", "there is no target in t.py", "demi.actors, services"),
    "list": (
        HEAD + 'targets = [demi.actors("one", {"a": N}), demi.actors("two", {"a": N})]',
        "targets in t.py holds several targets",
        "first = targets[...]",
    ),
    "several": (
        HEAD + 'one = demi.actors("one", {"a": N})\ntwo = demi.actors("two", {"a": N})',
        "there are several targets in t.py",
        "known: one, two",
    ),
}


@pytest.mark.slow_after(3)
@pytest.mark.parametrize("name", MISTAKES)
def test_a_mistake_is_named_with_its_place(demi: Demi, name: str) -> None:
    text, what, where = MISTAKES[name]
    done = demi("fuzz", demi.write("t.py", text), "--seed", 1, "-n", 20)
    said = " ".join(done.text.split())
    assert done.code == 2 and what in said and where in said, said
    assert "TARGET" not in said and "next demi targets" not in said


KEYWORDS = {
    'demi.processes("t", {"s": demi.Server("true", env={})})': "did you mean 'environment'?",
    'demi.processes("t", {"s": lambda: demi.Server("true", show={})})': "did you mean 'shows'?",
    'demi.interrupt("a", turn=2)': "did you mean 'turns'? known: node, turns, workers",
    "Server(env={})": "did you mean 'envelope'? known: envelope",
    "len(env=1)": "correct the target's code",
}


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("call", KEYWORDS)
def test_a_keyword_that_is_nearly_right_gets_its_name(demi: Demi, call: str) -> None:
    own = "class Server:\n    def __init__(self, envelope): pass\n" * call.startswith("Server")
    done = demi.here("fuzz", demi.write("t.py", f"import demi\n{own}target = {call}"), "--json")
    assert (done.last("error")["remedy"], done.last("error")["next"]) == (KEYWORDS[call], [])


def test_a_wrong_setting_leads_to_the_list_of_settings(demi: Demi) -> None:
    done = demi.here("fuzz", demi.write("t.py", NODES + HOLDS), "--set", "x=1")
    assert done.next == ["demi targets t.py"]


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ('assert view["a"].n < 2, "a got too many"', "(a got too many)"),
        ('assert view["a"].n < 2', '(this does not hold: view["a"].n < 2)'),
    ],
)
def test_an_assert_is_a_violation(demi: Demi, line: str, says: str) -> None:
    done = demi("fuzz", demi.write("t.py", JUDGED + line), "--seed", 1, "--json")
    (found,) = [one for one in done.json if one["type"] == "violation"]
    assert done.code == 1 and found["invariant"] == "holds"
    assert (f"({found['text']})", found["nodes"]) == (says, ["a"])


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "event",
    [
        'demi.crash("a")',
        '[demi.crash("a"), demi.restart("a")]',
        'demi.drop("a", "b")',
        'demi.delay("a", "b")',
        'demi.input("b", "go")',
    ],
)
def test_what_can_happen_is_not_refused(demi: Demi, event: str) -> None:
    done = demi("fuzz", demi.write("t.py", DRAWN.replace("EVENT", event)), "--seed", 1, "-n", 20)
    # These nodes send nothing, so a fault of a message is accepted but never happens.
    assert done.code == (5 if "drop" in event or "delay" in event else 0), done.text
