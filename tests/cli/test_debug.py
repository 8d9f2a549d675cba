"""`demi debug`: pdb in a step of a recorded run, and back."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
from marks import one_in

from demi.core.target import configure
from demi.debugger import visiting
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.interpose.python.inspection import inside
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Driver, follow, replay
from demi.trace.codec import load, save

ROOT = Path(__file__).parents[2]
BANK = (ROOT / "traces/threads/bank.min.jsonl", "--target", ROOT / "examples/bank.py")
ORDERS = (ROOT / "traces/services/orders.min.jsonl", "--target", ROOT / "examples/orders.py")
RAFT = (ROOT / "traces/raft/raft-45.min.jsonl",)


def typed(*lines):
    return [word for line in lines for word in ("--do", line)]


def answers(out):
    """The functions in which it stopped, and the values that it printed, in order."""
    rows = out.splitlines()
    found = []
    for before, row in zip(["", *rows], rows, strict=False):
        if row.startswith("> "):
            found.append(row.split(")", 1)[-1])
        elif before.startswith(("(demi) p ", "(demi) event")):
            found.append(row)
    return found


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("trace", "words", "said"),
    one_in(
        2,
        [
            pytest.param(  # the thread has waited since another step, and goes on in this one
                BANK,
                typed("n", "n", "p before, BALANCE", "back", "event", "back", "p BALANCE"),
                [
                    *("tell()", "tell()->None", "transfer()", "(100, [101])", "transfer()"),
                    "step 4 of 12  ext:transfer(n1)#2  {amount: 1, to: n2}",
                    *("transfer()", "[100]"),
                ],
                id="threads",
            ),
            pytest.param(
                BANK,
                ["--at", "9", "--node", "n1", *typed("thread 2", "up", "p before, BALANCE", "n")],
                ["serve()", "tell()", "transfer()", "(100, [101])", "transfer()"],
                id="a thread that waits",
            ),
            pytest.param(
                BANK,
                ["--break", "bank_server.py:33:2", *typed("p before, BALANCE", "event")],
                ["transfer()", "(100, [101])", "step 12 of 12  n2>n1:ok#1  ok"],
                id="the second time at a line",
            ),
            pytest.param(
                BANK,
                [
                    "--at",
                    "9",
                    "--node",
                    "n1",
                    *typed("back", "restart", "at 12", "n", "run", "event"),
                ],
                [
                    *("serve()", "handle()", "serve()", "tell()", "tell()->None", "serve()"),
                    "step 9 of 12  n1>n2:add#1  add 1",
                ],
                id="restart",
            ),
            pytest.param(  # where breakpoints are on the way
                RAFT,
                ["--break", "node.py:78:8", *typed("p sender", "back", "event")],
                [
                    *("on_message()", "'n1'", "on_message()"),
                    "step 12 of 22  n1>n3:RequestVote#1  {term: 2, candidate: n1,"
                    " last_term: 0, last_index: 0}",
                ],
                id="back, past a breakpoint",
            ),
            pytest.param(
                RAFT,
                ["--at", "22", *typed("n", "back", "node n3", "p self.role", "p n3.role")],
                [
                    *("on_message()", "on_message()", "on_message()"),
                    *(
                        "> n3 is idle between events; inspect its state through `self`",
                        "'follower'",
                        "'follower'",
                    ),
                ],
                id="an actor",
            ),
            pytest.param(  # from the first line of a handler to what ran before it, whoever ran
                RAFT,
                ["--at", "12", *typed("back", "event")],
                ["on_message()", "reset()", "step 11 of 22  ext:bootstrap(n3)#1"],
                id="back, out of a handler",
            ),
            pytest.param(  # from a node at rest to what ran last, and never into what observes it
                RAFT,
                ["--at", "4", "--node", "n3", *typed("back", "back", "event")],
                [
                    "> n3 is idle between events; inspect its state through `self`",
                    *("reset()", "on_timer()", "step 3 of 22  n2!election#4"),
                ],
                id="an actor at rest",
            ),
            pytest.param(
                ORDERS,
                typed("p key", "n", "n", "n", "back", "node redis"),
                ["order()", "'k1'", "order()", "order()", "order()", "order()", "read_command()"],
                id="a service",
                marks=pytest.mark.slow,  # FastAPI and SQLAlchemy are imported for it
            ),
        ],
    ),
)
def test_it_stops_in_the_program(demi, trace, words, said):
    if trace is ORDERS:
        pytest.importorskip("sqlalchemy")
        pytest.importorskip("fastapi")
    done = demi("debug", *trace, *words)
    assert done.code == 0, done.text
    assert answers(done.out) == said, done.out


AWAITS = """import asyncio, demi

async def fetch():
    await asyncio.sleep(1)
    return 1

async def twice():
    return 2 * await fetch()

async def work(host):
    host.state = await twice()
    await asyncio.sleep(1)

target = demi.services("awaits", {"n": work})
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lines", "said"),
    one_in(
        4,
        [
            (("n", "n"), ["fetch()", "work()"]),  # what awaits it returns on the same line
            (("s", "n", "n"), ["fetch()", "fetch()->1", "twice()->2", "work()"]),
            (("r", "r", "r", "r"), ["fetch()", "fetch()->1", "twice()->2", "work()"]),
            (("until",), ["fetch()", "work()"]),
        ],
    ),
)
def test_a_coroutine_returns_to_whoever_awaits_it(demi, tmp_path, lines, said):
    (tmp_path / "awaits.py").write_text(AWAITS)
    found = load_target(str(tmp_path / "awaits.py"), read_configuration(ROOT)).target
    with Subject(found, {}) as subject:
        driver = Driver(subject)
        driver.take(driver.enabled[0])
        save(driver.trace(), tmp_path / "awaits.jsonl")
    done = demi(
        "debug", tmp_path / "awaits.jsonl", "--target", tmp_path / "awaits.py", *typed(*lines)
    )
    assert answers(done.out) == said, done.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code", "said"),
    one_in(
        3,
        [
            (  # the value that was read too early, corrected
                typed("n", "n", "before = BALANCE[0]", "c"),
                0,
                [
                    "changed   the run differs from the recording at step 12, n2>n1:ok#1",
                    "with no violation, not MoneyKept",
                ],
            ),
            (  # the transfer is left out
                typed("n", "n", "jump 34", "c"),
                0,
                [
                    "changed   the run differs from the recording at step 12, n2>n1:ok#1",
                    "ended     with ",
                ],
            ),
            (
                typed("n", "restart 1", "c"),
                0,
                ["*** restart takes no arguments", "ended     as recorded: MoneyKept"],
            ),
            (["--at", "13"], 2, ["the trace has no step '13'"]),
            (["--node", "n3"], 2, ["the trace has no node 'n3'"]),
            (["--break", "bank_serve.py:33"], 2, ["did you mean 'bank_server.py'?"]),
            (["--break", "bank_server.py:33:3"], 2, ["the run does not reach bank_server.py:33:3"]),
            (
                typed("at 13", "node n3", "thread 3", "c"),  # none of them exists
                0,
                [
                    *(
                        "*** the trace has steps 1 to 12",
                        "*** no node 'n3'",
                        "*** usage: thread N, where N is a number",
                    ),
                    "ended     as recorded: MoneyKept",
                ],
            ),
            (typed("import os; os.abort()"), 2, ["has exited with code -6"]),
            (["--set", "locks=right"], 5, ["demi again tells whether the bug is fixed"]),
        ],
    ),
)
def test_what_it_says_at_the_end(demi, words, code, said):
    done = demi("debug", *BANK, *words)
    assert done.code == code, done.text
    text = " ".join(done.text.split())  # Where a line wraps depends on the version of Python.
    assert [line for line in said if " ".join(line.split()) not in text] == [], done.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("place", "said"),
    [
        ("node.py:75", "the nearest line with such code is 76"),
        ("node.py:80:0", "'node.py:80:0' does not end in the number of a visit"),
        ("node.py", "'node.py' is not a line of a file"),
    ],
)
def test_a_breakpoint_that_cannot_be_is_named(demi, place, said):
    done = demi.here("debug", *RAFT, "--break", place)
    assert (done.code, said in done.text) == (2, True), done.text


@pytest.mark.slow
def test_data_and_the_prompt_are_kept_apart(demi):
    done = demi("--json", "debug", *BANK, *typed("p BALANCE", "c"))
    ended, _ = done.json
    assert (ended["violation"], ended["changed"]) == ("MoneyKept", False)
    assert "(demi) p BALANCE\n[101]\n(demi) c\n" in ended["text"]
    assert demi("--json", "debug", *BANK, *typed("p BALANCE")).json[0]["left"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trace", "target"),
    [
        pytest.param(*BANK[::2], id="threads"),
        pytest.param(*ORDERS[::2], id="asyncio", marks=pytest.mark.slow),
    ],
)
def test_a_run_under_the_debugger_is_the_recorded_one(trace, target, monkeypatch, capfd):
    """Every line of the program is a stop, with a look at its clock; all that a trace holds is compared."""
    if target.name == "orders.py":
        pytest.importorskip("sqlalchemy")
        pytest.importorskip("fastapi")
    found = load_target(str(target), read_configuration(ROOT)).target
    recorded = load(trace)
    with Subject(found, configure(found, "", recorded.header.config)) as subject:
        again, _ = follow(subject, recorded)  # another Python sends other headers
        monkeypatch.setattr(visiting, "replay", partial(replay, exact=True))
        typing = (*["import time; time.monotonic()", "s"] * 200, "c")
        first = visiting.DebuggerVisit(1, 1, subject.world.names[0], typed=typing)
        ended = visiting.debug(subject, again, inside(subject.world), first)
    assert ended.divergence is None and not ended.left
    assert ended.violation == recorded.violation.fingerprint
    assert capfd.readouterr().out.count("\n-> ") > 30
