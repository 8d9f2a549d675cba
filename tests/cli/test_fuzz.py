"""`demi fuzz`: what it finds, writes, says and returns."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from dataclasses import replace
from itertools import product
from pathlib import Path

import psutil
import pytest
from marks import one_in

from demi.console.activity import activity_lines
from demi.console.hunt import search_title
from demi.console.hunt_summary import verdict_lines
from demi.console.progress import describe_search
from demi.core.errors import ExitCode
from demi.core.exercise import Exercise
from demi.core.formatting import pace
from demi.core.target import LATE, Profile
from demi.core.world import Reply
from demi.engine.searching.hunt import decide_result
from demi.engine.status import ProgressStats
from demi.fuzzer.checkpoint import from_data, to_data
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import NOTHING
from demi.interpose.python import process_setup
from demi.trace.codec import load

from .conftest import ENVIRONMENT, TIMEOUT, Demi

HUNT = ("fuzz", "toy.py", "--bug", "forgetful", "--seed", "1")


def test_a_running_hunt_says_where_it_runs() -> None:
    plan = FuzzPlan(Profile(weights={}), "random", seed=7)
    assert search_title("toy", plan, 2, "") == "fuzz toy  seed 7  2 workers"
    assert search_title("toy", plan, 2, "tcp://a:1") == "fuzz toy  seed 7  cluster tcp://a:1"


def test_a_search_names_seeds_only_if_they_select_its_runs() -> None:
    plan = FuzzPlan(Profile(weights={}), "random", seed=7)
    result = replace(NOTHING, runs=2, activity=Exercise(2))
    stats = ProgressStats(1.0, counts={"runs": 2, "steps": 9})
    for uses_seed in (True, False):
        texts = [
            search_title("toy", plan, 2, "", uses_seed),
            describe_search("toy", 7 if uses_seed else None, stats),
            verdict_lines(plan, result, uses_seed)[0].text,
        ]
        assert ["seed" in text for text in texts] == [uses_seed] * 3


def test_a_costly_run_names_its_server_before_its_phase() -> None:
    stats = ProgressStats(65.0, counts={"runs": 2, "steps": 9})
    costs = "120 s simulated, n2 used 45 s of CPU"
    assert describe_search("toy", 7, stats, "", costs) == f"fuzz 1:05 {costs}; run 3"
    assert describe_search("toy", 7, stats, "waiting", costs) == f"fuzz 1:05 {costs}; waiting"


def test_the_rate_of_a_resumed_search_leaves_out_its_earlier_runs() -> None:
    stats = ProgressStats(10.0, counts={"runs": 30, "steps": 9}, earlier_runs=28)
    assert describe_search("toy", None, stats) == "fuzz toy  30 runs  12/min  9 events"


@pytest.mark.slow
def test_violation_block_is_saved_minimized_and_last(demi: Demi) -> None:
    done = demi(*HUNT)
    assert done.code == 1
    block = done.out[done.out.index("VIOLATED") :].splitlines()
    assert block[0].startswith("VIOLATED ")
    assert re.search(r"\nid        MutualExclusion  \(seed 37, step (\d+) of \1, 3 nodes", done.out)
    heads = [line[:9].strip() for line in block if line[:9].strip()]
    description = ["VIOLATED", "lead", "at", "inputs", "needs"]
    assert heads == [*description, "id", "saved", "minimized", "new", "next"]
    original, small = demi.traces()
    assert re.fullmatch(r"toy-MutualExclusion-[0-9a-f]{8}\.jsonl", original.name)
    assert small.name == original.name.replace(".jsonl", ".min.jsonl")
    assert f"saved     traces/{original.name}" in block
    assert re.search(r"18 -> \d+ events \(\d+ inputs or faults\) in .* s, \d+ replays", done.out)
    assert len(load(small)) < len(load(original))
    assert done.next[0] == "demi view 1"


@pytest.mark.slow
def test_the_commands_it_ends_with_work(demi: Demi) -> None:
    view, replay, debug = demi(*HUNT).next
    assert demi(*view.split()[1:]).code == 0
    assert "(demi) p self.holds" in demi(*debug.split()[1:], "--do", "p self.holds").out
    done = demi(*replay.split()[1:])
    assert done.code == 1, done.text
    assert "id        MutualExclusion" in done.out


@pytest.mark.slow
def test_not_found_names_the_budget_and_claims_nothing(demi: Demi) -> None:
    done = demi("fuzz", "toy.py", "--bug", "none", "-n", 60, "--seed", 7)
    assert done.code == 0
    said = " ".join(done.out.split())
    assert "not found in 60 runs (seeds 7-66, at most 120 steps each)" in said
    assert "This is not a proof." in said
    assert len(done.next) == 2
    assert not demi.traces()


@pytest.mark.parametrize("words", [("-n", "0"), ("--max-time", "0.000001s")])
def test_nothing_ran(demi: Demi, words: tuple[str, ...]) -> None:
    done = demi("fuzz", "toy.py", "-j", 1, *words)
    assert done.code == 5
    assert done.next


def test_a_time_that_is_up_within_the_first_run_is_no_budget_for_none() -> None:
    plan = FuzzPlan(Profile(), "random")
    result = replace(NOTHING, timed_out=True)
    verdict = decide_result(result).verdict
    assert (verdict, verdict.exit_code) == ("nothing ran", ExitCode.NOTHING)
    assert verdict_lines(plan, result) != verdict_lines(plan, NOTHING)


def test_an_input_that_never_ended_well_is_named() -> None:
    answers = {"an error or no answer to add": 3, "200 read": 1, "an error or no answer to read": 2}
    lines = activity_lines(replace(NOTHING, activity=Exercise(1, response_counts=answers)))
    asked = [line.text for line in lines if line.head == "untested"]
    assert asked == ["add never succeeded: 3 x an error or no response"]


@pytest.mark.parametrize(
    ("cause", "refused", "well", "code"),
    [
        ("input", 1, 0, ExitCode.NOTHING),
        ("state", 8, 0, ExitCode.NOTHING),
        ("state", 7, 0, ExitCode.OK),  # may be chance
        ("state", 50, 1, ExitCode.OK),  # conflicts
        ("", 50, 0, ExitCode.OK),  # may be meant
    ],
)
def test_an_operation_that_was_always_refused(
    cause: str, refused: int, well: int, code: int
) -> None:
    replies = {Reply("book", True): 3, Reply("close", False, "no", cause): refused}
    seen = Exercise(1, replies=replies | ({Reply("close", True): well} if well else {}))
    result = from_data(to_data(replace(NOTHING, runs=1, activity=seen)))
    assert result.activity == seen
    lines = verdict_lines(FuzzPlan(Profile(), "random"), result)
    asked = [line.text for line in lines if line.head == "untested"]
    assert decide_result(result).exit_code == code
    assert asked == ([] if well else [f"close never succeeded: {refused} x refused: no"])


@pytest.mark.slow
def test_the_answer_does_not_depend_on_workers(demi: Demi) -> None:
    for workers in (1, 2, 3):
        assert demi(*HUNT, "-j", workers, "--out", f"out{workers}").code == 1
    one, two, three = (
        [(path.name, path.read_bytes()) for path in demi.traces(f"out{n}")] for n in (1, 2, 3)
    )
    assert one == two == three
    assert len(one) == 2


@pytest.mark.slow
def test_traces_are_equal_bytes_whatever_the_hash_seed(demi: Demi) -> None:
    for hash_seed in ("1", "424242"):
        done = demi(*HUNT, "--out", hash_seed, "-j", 1, PYTHONHASHSEED=hash_seed)
        assert done.code == 1
    first, second = (
        [(path.name, path.read_bytes()) for path in demi.traces(seed)] for seed in ("1", "424242")
    )
    assert first == second


@pytest.mark.slow
def test_a_random_seed_is_printed_and_repeats(demi: Demi) -> None:
    done = demi("fuzz", "toy.py", "--bug", "fragile", "--json", "--out", "a")
    assert done.code == 1
    seed = done.last("run")["seed"]
    assert demi("fuzz", "toy.py", "--bug", "fragile", "--seed", seed, "--out", "b").code == 1
    assert [p.name for p in demi.traces("a")] == [p.name for p in demi.traces("b")]


@pytest.mark.slow
def test_each_violation_is_saved(demi: Demi) -> None:
    done = demi("fuzz", "toy.py", "--bug", "fragile", "--seed", 1, "--max-violations", 3, "--json")
    assert done.code == 1
    found = [line for line in done.json if line["type"] == "violation"]
    assert len(found) == 3
    assert all((demi.folder / one["saved"]).is_file() for one in found)
    assert all((demi.folder / one["minimized"]["saved"]).is_file() for one in found)


@pytest.mark.slow
def test_expect_passes_over_other_violations(demi: Demi) -> None:
    both = ("--set", "fragile=true", "--set", "forgetful=true")
    done = demi("fuzz", "toy.py", *both, "--expect", "MutualExclusion", "--seed", 1, "--json")
    assert done.code == 1
    assert done.last("violation")["fingerprint"] == "MutualExclusion"
    (other,) = done.last("summary")["others"]
    assert other.startswith("crash/KeyError@on_message:")


@pytest.mark.slow
def test_min_events_and_steps_are_kept(demi: Demi) -> None:
    done = demi(*HUNT, "--min-events", 25, "--steps", 60, "--no-minimize", "--json")
    assert done.code == 1
    assert 25 <= done.last("violation")["steps"] <= 60


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["random", "srcdstfifo", "pct", "pos"])
def test_every_strategy_finds_it(demi: Demi, strategy: str) -> None:
    done = demi(*HUNT, "--strategy", strategy, "--depth", 2, "-n", 20000, "--no-minimize")
    assert done.code == 1, done.text


@pytest.mark.slow
def test_json_lines(demi: Demi) -> None:
    done = demi(*HUNT, "--json")
    kinds = [line["type"] for line in done.json]
    assert kinds[0] == "run"
    assert kinds[-1] == "summary"
    assert {"run", "note", "stage", "violation", "summary"} == set(kinds)
    # The note comes however fast the search is.
    assert done.last("note")["unconfirmed"] == done.last("violation")["fingerprint"]
    assert all(line["schema"] == 1 for line in done.json)
    assert done.last("summary")["exit"] == done.code == 1


def test_what_a_target_prints_does_not_reach_the_json(demi: Demi) -> None:
    demi.write("loud.py", (demi.folder / "toy.py").read_text() + "\nprint('hello')\n")
    done = demi("fuzz", "loud.py", "--seed", 1, "-n", 2, "--json")
    assert done.code == 0
    assert done.json
    assert "hello" in done.err


ENOUGH = 60  # runs after which the bug was found with certainty: the seed is given


def endless(demi: Demi, workers: int) -> subprocess.Popen[str]:
    """A hunt that has begun and would not end by itself."""
    words = (
        "--bug",
        "forgetful",
        "--seed",
        1,
        "-n",
        10**9,
        "--max-violations",
        10**6,
        "-j",
        workers,
    )
    hunt = subprocess.Popen(
        demi.argv("fuzz", "toy.py", *words),
        cwd=demi.folder,
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert hunt.stderr is not None
    runs = 0
    while runs < ENOUGH:
        line = hunt.stderr.readline()
        assert line, "the search has ended by itself"
        if progress := re.match(r"fuzz toy  ([\d ]+) runs", line):  # or it announces a violation
            runs = int(progress[1].replace(" ", ""))
    return hunt


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workers", "number"),
    one_in(3, product([1, 2], [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])),
)
def test_interrupt_keeps_what_was_found(demi: Demi, workers: int, number: int) -> None:
    hunt = endless(demi, workers)
    # what a terminal does: the workers get it as well; what a supervisor does: only the parent does
    os.killpg(hunt.pid, number) if number == signal.SIGINT else hunt.send_signal(number)
    out, err = hunt.communicate(timeout=TIMEOUT)
    assert hunt.returncode == 130, out + err
    assert "Traceback" not in out + err
    assert "interrupted after" in out
    traces = demi.traces()
    assert traces
    assert out.count("VIOLATED") == len(traces)
    for path in traces:
        assert load(path).violation is not None


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the parent's death is told by Linux alone")
def test_workers_do_not_outlive_a_hunt_that_is_killed(demi: Demi) -> None:
    hunt = endless(demi, 2)
    workers = psutil.Process(hunt.pid).children(recursive=True)
    assert len(workers) == 3  # The confined search, and its two workers.
    hunt.kill()
    hunt.communicate(timeout=TIMEOUT)
    _, alive = psutil.wait_procs(workers, TIMEOUT)
    assert alive == []


@pytest.mark.slow
def test_a_full_disk_is_said_and_nothing_is_half_written(demi: Demi) -> None:
    (demi.folder / "traces").write_text("a file is in the way")
    done = demi(*HUNT)
    assert done.code == 2
    assert "cannot write" in done.err
    (again,) = done.next
    assert "--seed 37 -n 1 " in again
    assert demi(*again.split()[1:]).code == 1  # the same run, somewhere else


@pytest.mark.slow
def test_another_output_folder_is_made(demi: Demi) -> None:
    assert demi(*HUNT, "--out", "deep/er", "--no-minimize").code == 1
    assert [path.suffix for path in Path(demi.folder / "deep" / "er").iterdir()] == [".jsonl"]


@pytest.mark.slow
def test_an_option_of_another_command_names_its_counterpart(demi: Demi) -> None:
    for words in (("toy.py", "--baseline"), ("--baseline", "toy.py")):
        done = demi("fuzz", *words)
        assert done.code == 2
        assert "demi fuzz has --new-only" in done.err


IDLE = """
import demi


class Worker(demi.Node):
    def on_start(self, ctx):
        ctx.set_timer("lease", 1.0)
        ctx.cancel_timer("lease")

    def on_message(self, ctx, sender, msg):
        ctx.log("function not found")


queue = demi.actors("queue", {"a": Worker}, items=(2, 2))


@queue.input
def job():
    return 1


@queue.invariant(premise=lambda view: False)
def in_order(view):
    return "judged although its premise is false"
"""


@pytest.mark.slow
def test_a_hunt_that_tested_nothing_says_so(demi: Demi) -> None:
    target = demi.write("idle.py", IDLE)
    done = demi("fuzz", target, "-n", 10, "--seed", 1, "-j", 1)
    assert done.code == 5 and "in_order had nothing to check" in " ".join(done.out.split())
    assert "runs      2.0 inputs per run; 10 ended when nothing was left to happen" in done.out
    assert "never     happened in any run: timer lease" in done.out
    assert "never     had anything to check in any run: in_order" in done.out
    assert "logged    20 times in 10 runs: function not found" in done.out
    seen = demi("fuzz", target, "-n", 10, "--seed", 1, "--json").last("summary")["activity"]
    assert (seen["never"], seen["never_applied"]) == (["timer lease"], ["in_order"])


STARTING = """
import asyncio
import demi


async def late():
    await asyncio.sleep(1)
    return {"items": 1}


async def forever():
    await asyncio.Event().wait()


slow = demi.services("slow", {"late": late, "forever": forever})


@slow.invariant
def fine(view):
    if view["late"] and view["late"].items != 1 or view["forever"]:
        return "a service that has not started shows something"
"""


@pytest.mark.slow
def test_a_service_is_false_until_its_function_returns(demi: Demi) -> None:
    done = demi("fuzz", demi.write("slow.py", STARTING), "-n", 2, "--seed", 1, "-j", 1)
    assert done.code == 0
    said = "never returned or set host.state in any run: forever, so invariants could not see its state"
    assert said in " ".join(done.out.split())


TWO = """
import demi


class Counter(demi.Node):
    def __init__(self):
        self.total = 0

    def on_message(self, ctx, sender, msg):
        self.total += msg


count = demi.actors("count", {"a": Counter}, items=(4, 4))


@count.input(n=range(1, 4))
def add(n):
    return n


@count.invariant
def low(view):
    return "a is above 3" if view["a"].total > 3 else None


@count.invariant
def lower(view):
    return "a is above 7" if view["a"].total > 7 else None
"""


@pytest.mark.slow
def test_invariants_that_are_ignored_end_no_run_and_replays_know_it(demi: Demi) -> None:
    target = demi.write("two.py", TWO)
    words = ("fuzz", target, "-n", 200, "--seed", 1, "-j", 1)
    hidden = demi(*words, "--expect", "lower")
    assert hidden.code == 5, "each run ends at `low` before"
    assert "lower could not be tested" in " ".join(hidden.out.split())
    assert hidden.next == [f"demi fuzz {target} --expect lower --ignore low -n 200"]
    found = demi(*hidden.next[0].split()[1:], "--seed", 1, "-j", 1, "--json").last("violation")
    assert found["fingerprint"] == "lower"
    small = found["minimized"]["saved"]
    assert load(demi.folder / small).header.judged == ("lower",)
    assert demi("replay", small, "--target", target, "--expect", "lower").code == 0
    only = demi(*words, "--invariant", "lower", "--no-minimize", "--json")
    assert only.last("violation")["fingerprint"] == "lower"
    assert demi.here("fuzz", target, "--ignore", "lwo").code == 2
    assert demi.here("fuzz", target, "--ignore", "crash").code == 2
    explored = demi("explore", target, "--items", 4, "--ignore", "low", "--json", "--no-minimize")
    assert explored.last("violation")["fingerprint"] == "lower"


@pytest.mark.slow
def test_one_violation_of_each_fingerprint(demi: Demi) -> None:
    words = ("fuzz", "toy.py", "--set", "forgetful=true", "--set", "fragile=true", "--seed", 1)
    done = demi(*words, "-n", 200, "--each", "--no-minimize", "--json")
    found = [line["fingerprint"] for line in done.json if line["type"] == "violation"]
    counted = done.last("summary")["others"]
    assert sorted(found) == sorted(counted)
    assert len(found) == 2
    assert sum(counted.values()) > 2
    alone = demi(*words, "-n", 200, "--each", "--no-minimize", "--json", "-j", 1)
    assert alone.last("summary")["others"] == counted


START = """
import demi


class Node(demi.Node):
    def on_start(self, ctx):
        self.count = {first}

    def on_message(self, ctx, sender, msg):
        self.count += 1


target = demi.actors("start", {{"a": Node}})


@target.input("a")
def add():
    return "add"


@target.invariant
def counted(view):
    return None if view["a"].count else "nothing is counted"
"""


@pytest.mark.slow
@pytest.mark.parametrize("first", ["0", "{}['no']"])
def test_a_violation_that_needs_no_event_says_so_and_what_to_do(first: str, demi: Demi) -> None:
    """It said `0 -> 0 events; no event could be removed`."""
    (demi.folder / "start.py").write_text(START.format(first=first))
    done = demi("fuzz", "start.py", "--seed", 1, "-j", 1)
    said = " ".join(done.out.split())
    assert done.code == 1
    assert "minimized to no event at all: it fails when the nodes start remedy" in said
    assert "correct the nodes' initial state or the invariant new " in said
    small = demi.traces()[1]
    done = demi("minimize", small, "--target", "start.py", "--explain")
    assert "verdict   1-minimal: 0 events; the violation needs none" in done.out


def test_a_target_whose_import_never_ends_is_named(
    demi: Demi, monkeypatch: pytest.MonkeyPatch
) -> None:
    """demi waited for it without a word."""
    monkeypatch.setattr(process_setup, "IMPORT_SECONDS", 0.2)
    source = "import demi\nimport time\ntime.sleep(1000)\ntarget = demi.actors('late', {})\n"
    (demi.folder / "endless.py").write_text(source)
    done = demi.here("fuzz", "endless.py")
    assert done.code == 2
    assert "the import of the target did not finish within 0.2 seconds" in done.err
    assert "where     endless.<module>:3" in done.err


@pytest.mark.parametrize(("delivered", "is_warned"), [(1, True), (13, False)])
def test_a_network_that_delivers_few_packets_was_hardly_tested(delivered, is_warned) -> None:
    seen = Exercise(runs=10, packets={"sent": 130, "delivered": delivered})
    told = [line.text for line in activity_lines(replace(NOTHING, activity=seen, runs=10))]
    assert any("forwarding was hardly tested" in text for text in told) == is_warned


def test_complaints_of_the_program_come_before_what_it_says_all_the_time() -> None:
    lines = {
        "INFO:     Started server process [1000]": 90,
        "    raise ConnectionError": 9,
        "ready": 50,
        "ConnectionError: lost": 3,
        "WARNING shop: retry": 5,
    }
    seen = Exercise(runs=10, logged=lines)
    told = [line.text for line in activity_lines(replace(NOTHING, activity=seen, runs=10))]
    assert told[-3:] == [
        "5 times in 10 runs: WARNING shop: retry",
        "3 times in 10 runs: ConnectionError: lost",
        "50 times in 10 runs: ready",
    ]


def test_what_is_checked_at_rest_needs_a_run_that_rests(demi: Demi) -> None:
    target = demi.write("restless.py", RESTLESS)
    done = demi("fuzz", target, "-n", 3, "--steps", 20, "--seed", 1, "-j", 1)
    said = " ".join(done.out.split())
    assert "never had anything to check in any run: done" in said
    assert "never became quiescent in any run" in said


RESTLESS = """
import demi


class Clock(demi.Node):
    def on_start(self, ctx):
        ctx.set_timer("tick", 1)

    def on_timer(self, ctx, name):
        ctx.set_timer("tick", 1)


restless = demi.actors("restless", {"a": Clock})


@restless.quiescence
def done(view):
    return "never asked"
"""


def test_a_weight_for_what_never_came_up_is_named() -> None:
    """Else a timer that was written without its `!` goes on crowding out the messages."""
    plan = FuzzPlan(Profile(weights={"retry": 0.3, "Vote": 0.5, **LATE}), "random")
    seen = Exercise(2, possible={("timer", "retry"): 3, ("message", "Vote"): 1})
    lines = verdict_lines(plan, replace(NOTHING, runs=2, activity=seen))
    (said,) = [line.text for line in lines if line.head == "weights"]
    assert said.endswith(
        "'retry', but no such event occurred; did you mean '!retry'? known: !retry, Vote"
    )


CRASHING = """
import demi
class N(demi.Node):
    def __init__(self): self.seen = 0
    def on_message(self, ctx, sender, msg):
        self.seen += msg
        if self.seen == 2: raise ValueError("two")
target = demi.actors("crashing", {"a": N, "b": N}, items=(2, 3))
@target.input(n=[1, 3])
def add(n): return n
@target.invariant
def small(view): return "large" if any(node.seen > 3 for node in view) else None
"""


@pytest.mark.slow
def test_one_invariant_that_was_asked_for_is_not_hidden_by_crashes(demi: Demi) -> None:
    target = demi.write("crashing.py", CRASHING)
    hunt = ("fuzz", target, "--seed", 1, "--no-minimize")
    assert "id        crash/ValueError" in demi(*hunt).out
    found = demi(*hunt, "--invariant", "small")
    assert found.code == 1 and "id        small" in found.out


def test_a_slow_hunt_has_a_pace() -> None:
    paces = [pace(done, 10.0).strip() for done in (0, 1, 7, 25, 380, 98765)]
    assert paces == ["", "6/min", "42/min", "2.5/s", "38/s", "9 876/s"]
