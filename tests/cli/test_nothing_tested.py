"""A hunt whose runs could not have shown anything says so first, after a few of them."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

import demi as demi_package
from demi.core.exercise import LOOK_RUNS

from .conftest import Demi

NODES = """
import demi
class N(demi.Node):
    def __init__(self): self.seen = 0
    def on_start(self, ctx): ctx.send(ctx.peers[0], "hello") if ctx.name == "a" else None
    def on_message(self, ctx, sender, msg): self.seen += 1
target = demi.actors("t", {"a": N, "b": N})
"""
INPUT = """
@target.input
def go(): return "go"
"""
HOLDS = """
@target.invariant
def holds(view): return None
"""
SERVICES = (
    """
import asyncio
import demi

async def api():
    async def serve(reader, writer):
        while request := await reader.readuntil(b"\\r\\n\\r\\n"):
            status = b"200 OK" if b"/items" in request else b"404 Not Found"
            writer.write(b"HTTP/1.1 " + status + b"\\r\\nContent-Length: 0\\r\\n\\r\\n")
    await asyncio.start_server(serve, "0.0.0.0", PORT)

target = demi.services("t", {"api": api, "client": None})

@target.input("client")
async def ask():
    reader, writer = await asyncio.open_connection("api", 80)
    writer.write(b"GET PATH HTTP/1.1\\r\\n\\r\\n")
    await reader.readline()
    writer.close()
"""
    + HOLDS
)
POLLS = """
import demi
class N(demi.Node):
    def on_start(self, ctx): ctx.set_timer("look", 1.0)
    def on_timer(self, ctx, name): ctx.set_timer("look", 1.0)
target = demi.actors("t", {"a": N, "b": N}, steps=40)
@target.quiescence
def rests(view): return None
"""
CASES = {
    "invariant": (NODES + INPUT, "the target has no invariant", "--invariant crash"),
    "order": (NODES + HOLDS, "all runs are identical", "demi run"),
    "path": (
        SERVICES.replace("PORT", "80").replace("PATH", "/itemz"),
        r"no request was answered well: (\d+) of \1 got 404 GET /itemz",
        "demi run",
    ),
    "port": (
        SERVICES.replace("PORT", "81").replace("PATH", "/items"),
        "every input failed: input raised ConnectionRefusedError",
        "demi run",
    ),
    "rest": (
        POLLS,
        "no invariant was checked, because the system never becomes quiescent: look fires 40 times in a run",
        "demi run",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_what_could_show_nothing_is_said_first(demi: Demi, name: str) -> None:
    text, why, following = CASES[name]
    Path(demi.folder, "t.py").write_text(text)
    done = demi("fuzz", "t.py", "--seed", 1, "-n", 100, "--json")
    last = json.loads(done.out.splitlines()[-1])
    runs = 100 if name == "invariant" else LOOK_RUNS  # there, a crash may still come
    assert (done.code, last["verdict"], last["runs"]) == (5, "nothing tested", runs)
    said = " ".join(demi("fuzz", "t.py", "--seed", 1, "-n", 100).out.split())
    assert re.search(r"result inconclusive after .*?\): " + why, said), said
    assert "not a proof" not in said and following in last["next"][0]


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        NODES + INPUT + HOLDS,
        NODES.replace("N})", 'N}, settings={"k": 1}, vary={"k": [1, 2, 3]})') + HOLDS,
        SERVICES.replace("PORT", "80").replace("PATH", "/items"),
    ],
)
def test_others_make_all_their_runs(demi: Demi, text: str) -> None:
    Path(demi.folder, "t.py").write_text(text)
    done = demi("fuzz", "t.py", "--seed", 1, "-n", 60)
    assert done.code == 0 and "not found in 60 runs" in " ".join(done.out.split()), done.out


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "code", "says"),
    [
        ("path", 5, r"nothing was tested: no request was answered well: (\d+) of \1 got 404"),
        ("invariant", 5, "nothing was tested: the target has no invariant"),
    ],
)
def test_an_exploration_that_could_show_nothing_says_so(
    demi: Demi, name: str, code: int, says: str
) -> None:
    done = demi("explore", demi.write("t.py", CASES[name][0]), "--seed", 1, "--max-time", "5s")
    said = " ".join(done.out.split())
    assert done.code == code and re.search(says, said) and "no violation" not in said, said


@pytest.mark.slow
def test_a_service_at_127_0_0_1_is_the_cause_that_comes_first(demi: Demi) -> None:
    text = SERVICES.replace('"0.0.0.0", PORT', '"127.0.0.1", 80').replace("PATH", "/items")
    done = demi.here("fuzz", demi.write("t.py", text), "--seed", 1, "-n", 2, "-j", 1)
    said = " ".join(done.out.split())
    assert done.code == 5 and "): api listens on 127.0.0.1:80, which other nodes" in said
    assert "remedy let it listen at 0.0.0.0" in said


PATIENT = """
import asyncio
import demi

async def server():
    async def session(reader, writer):
        while await reader.readline():
            writer.write(b"yes\\n")
    await asyncio.start_server(session, "0.0.0.0", 700)

async def client(host):
    host.state = {"gave_up": False}
    reader, writer = await asyncio.open_connection("server", 700)
    writer.write(b"ask\\n")
    try:
        await asyncio.wait_for(reader.readline(), 5.0)
    except asyncio.TimeoutError:
        host.state["gave_up"] = True

target = demi.services("ask", {"server": server, "client": client}, framing={700: demi.Lines()})

@target.invariant
def waits(view): return "gave up" if view["client"] and view["client"].gave_up else None
"""


@pytest.mark.slow
def test_the_plain_search_tries_a_timeout_that_the_default_timers_exclude(demi: Demi) -> None:
    Path(demi.folder, "t.py").write_text(PATIENT)
    done = demi("fuzz", "t.py", "--seed", 1, "-n", 29)
    said = " ".join(done.out.split())
    assert done.code == 5 and "POSSIBLE " in said and "waits" in said and "timers=free" not in said
    assert "only if a timer of client overtakes a message by more than 1 s" in said


@pytest.mark.slow
def test_a_timeout_that_the_timers_exclude_is_proposed_and_then_a_hint(demi: Demi) -> None:
    Path(demi.folder, "t.py").write_text(PATIENT)
    done = demi("fuzz", "t.py", "--seed", 1, "-n", 60, "--strategy", "random")
    assert done.code == 0
    assert done.next[0].endswith("--set timers=free -n 60"), "before more runs"
    done = demi(*done.next[0].split()[1:], "--seed", 1)
    said = " ".join(done.out.split())
    assert done.code == 1 and "POSSIBLE " in said and "waits" in said and "VIOLATED" not in said
    assert "only if client.timeout of client (5 s) ends before" in said


@pytest.mark.slow
def test_what_needs_no_early_timer_is_a_violation_with_free_timers_too(demi: Demi) -> None:
    Path(demi.folder, "t.py").write_text(PATIENT.replace("5.0", "0.1"))
    done = demi("fuzz", "t.py", "--seed", 1, "-n", 60, "--set", "timers=free")
    assert done.code == 1 and "VIOLATED " in done.out and "id        waits" in done.out


@pytest.mark.slow
def test_a_target_without_an_invariant_says_so_itself(demi: Demi) -> None:
    done = demi("targets", demi.write("t.py", NODES + INPUT))
    assert "invariant none, so only crashes are looked for" in done.out


def test_python_says_so_too() -> None:
    space: dict[str, Any] = {}
    exec(NODES + HOLDS, space)
    found = demi_package.fuzz(space["target"], runs=20)
    assert found.runs == 20 and found.blind.startswith("all runs are identical")
    exec(NODES + INPUT + HOLDS, space)
    assert demi_package.fuzz(space["target"], runs=20).blind == ""


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (SERVICES.replace("80", "PORT").replace("HTTP/1.1", "MINE/1"), "no call between services"),
        (
            SERVICES.replace("PORT", "81").replace("PATH", "/items"),
            "every input failed: input raised",
        ),
        (SERVICES.replace("PORT", "80").replace("PATH", "/itemz"), "no request was answered well"),
    ],
    ids=["protocol", "port", "path"],
)
def test_faults_at_no_call_are_no_answer(demi: Demi, text: str, why: str) -> None:
    text = text.replace("PORT", "900").replace("PATH", "/items")
    done = demi.here("explore", demi.write("t.py", text), "--faults", 1, "--items", 1)
    said = " ".join(done.out.split())
    assert done.code == 5 and f"nothing was tested: {why}" in said, said


def test_states_in_which_nothing_happens_are_not_inductive(demi: Demi) -> None:
    states = '\n@target.states\ndef all(): yield {"a": {"seen": 1}}, []\n'
    still = NODES.replace("def on_start", "def on_begin") + HOLDS + states
    done = demi.here("induct", demi.write("t.py", still))
    assert done.code == 5 and "no event is possible in the listed states" in " ".join(
        done.out.split()
    )
    assert demi.here("induct", demi.write("u.py", still + INPUT)).code == 0


@pytest.mark.slow
def test_an_exploration_without_an_end_says_so_after_its_first_runs(demi: Demi) -> None:
    """Not when its time is up; the runs are judged up to where they are cut, so it goes on."""
    polls = demi.write("t.py", POLLS)
    done = demi.here("explore", polls, "--algorithm", "source", "--max-executions", 65)
    early, said = " ".join(done.err.split()), " ".join(done.out.split())
    assert (
        "no run has reached its end" in early and "--bound timers=4. The search continues" in early
    )
    assert "0 executions, 0 blocked, 65 cut" in said and done.next[0].endswith("--bound timers=4")


@pytest.mark.slow
def test_an_exploration_whose_time_is_up_proposes_a_bound_on_delays(demi: Demi) -> None:
    polls = demi.write("t.py", POLLS)
    cut = demi.here("explore", polls, "--max-time", "0.001s")
    assert cut.next[1].endswith("--bound timers=4 --bound delays=1..4")
    bounded = demi.here("explore", polls, "--max-time", "0.001s", "--bound", "delays=1")
    assert not [one for one in bounded.next if "delays=1..4" in one]


@pytest.mark.slow
def test_runs_that_are_all_cut_off_propose_more_steps(demi: Demi) -> None:
    done = demi.here("fuzz", demi.write("t.py", POLLS + HOLDS), "--seed", 1, "-n", 5, "-j", 1)
    assert done.code == 0 and "limit every run was cut off after 40 steps" in " ".join(
        done.out.split()
    )
    assert "demi fuzz t.py --steps 160 -n 5" in done.next
    longer = demi.here("fuzz", "t.py", "--steps", 160, "-n", 5, "-j", 1)
    assert "demi fuzz t.py --steps 640 -n 5" in longer.next
    ends = demi.here("fuzz", demi.write("u.py", NODES + INPUT + HOLDS), "-n", 5, "-j", 1)
    assert ends.code == 0 and "--steps" not in ends.out
