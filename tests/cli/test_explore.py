"""`demi explore`: what it covered, its exit codes, and that what it finds goes the way of a hunt."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from importlib.metadata import entry_points
from pathlib import Path

import pytest
from marks import one_in
from starter import run_demi

from demi.trace.codec import load

from .conftest import Demi

EXAMPLE = Path(__file__).parent.parent.parent / "examples" / "lock.py"
LOCK = f"{EXAMPLE}:TARGET"
# Installed programs, of which one run takes seconds
SERVERS = {
    "etcd",
    "etcd_kv",
    "maelstrom",
    "mariadb",
    "market",
    "mysql",
    "nats_cluster",
    "postgres",
    "postgres_failover",
    "redis",
    "patroni",
    "apache_spark",
    "zookeeper",
}
TARGETS = sorted({one.name for one in entry_points(group="demi.targets")} - SERVERS)


def demi(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    environ = {k: v for k, v in os.environ.items() if not k.startswith("DEMI_")}
    return run_demi(words, folder, environ)


def summary(done: subprocess.CompletedProcess[str]) -> dict[str, object]:
    return json.loads(done.stdout.splitlines()[-1])


@pytest.mark.slow
def test_a_violation_is_saved_shrunk_and_replays(tmp_path: Path) -> None:
    done = demi(tmp_path, "explore", LOCK, "--items", "2", "--bound", "timers=2")
    assert done.returncode == 1, done.stderr
    assert "id        MutualExclusion" in done.stdout
    (small,) = tmp_path.glob("traces/*.min.jsonl")
    assert len(load(small)) == 7
    assert demi(tmp_path, "replay", str(small), "--target", LOCK).returncode == 1


@pytest.mark.slow
@pytest.mark.parametrize("target", one_in(18, TARGETS))
def test_every_target_here_can_be_explored(tmp_path: Path, target: str) -> None:
    words = ("explore", target, "--items", "2", "--max-executions", "2", "--no-minimize", "--json")
    done = demi(tmp_path, *words)
    if (
        lacking := re.search(r"error +(no program '\S+'|\S+ is not installed)", done.stderr)
    ) is not None:
        pytest.skip(lacking[1])
    if done.returncode == 5 and "has no invariant" in done.stdout:
        done = demi(tmp_path, *words, "--invariant", "crash")
    assert done.returncode in (0, 1), done.stderr
    said = summary(done)
    verdicts = ("violated",) if done.returncode else ("exhausted", "not found within the budget")
    assert said["verdict"] in verdicts
    assert int(str(said["depth"])) > 0


@pytest.mark.slow
def test_an_exhausted_space_says_so(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--set", "timers=ordered", "--json")
    done = demi(tmp_path, *words)
    assert done.returncode == 0, done.stderr
    said = summary(done)
    assert (said["verdict"], said["complete"], said["limit"]) == ("exhausted", True, "")
    assert (said["algorithm"], said["sound"]) == ("stateful", True)  # one holder: at one moment
    counts = {
        name: summary(demi(tmp_path, *words, "--algorithm", name))
        for name in ("source", "optimal", "classic")
    }
    assert len({one["classes"] for one in counts.values()}) == 1
    assert not any(one["sound"] for one in counts.values())


@pytest.mark.slow
def test_what_bit_is_named_and_require_complete_is_kept(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--bound", "steps=3", "--json")
    done = demi(tmp_path, *words)
    said = summary(done)
    assert (done.returncode, said["complete"]) == (0, False)
    assert "steps" in str(said["limit"])
    assert demi(tmp_path, *words, "--require-complete").returncode == 5


def test_a_search_that_sees_no_run_end_names_the_bound_that_helps(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--bound", "steps=3", "--algorithm", "source")
    done = demi(tmp_path, *words, "--max-executions", "3")
    assert "endless   no run has reached its end" in done.stdout
    assert "--max-executions 3 --bound timers=4" in " ".join(done.stdout.replace("\\", "").split())


def test_nothing_enabled_is_not_success(tmp_path: Path) -> None:
    done = demi(tmp_path, "explore", LOCK, "--items", "0")
    assert done.returncode == 5
    assert "no event is enabled" in done.stdout


@pytest.mark.slow
def test_bad_words(tmp_path: Path) -> None:
    for words, said in (
        (("--bound", "step=3"), "did you mean 'steps'"),
        (("--bound", "steps=x"), "--bound steps=3"),
        (("--algorithm", "quick"), "unknown algorithm"),
        (("--around", "3"), "--around needs a trace"),
    ):
        done = demi(tmp_path, "explore", LOCK, *words)
        assert done.returncode == 2
        assert said in done.stderr
        assert "Traceback" not in done.stderr


@pytest.mark.slow
def test_around_a_trace(tmp_path: Path) -> None:
    assert demi(tmp_path, "explore", LOCK, "--items", "2", "--bound", "timers=2").returncode == 1
    (small,) = tmp_path.glob("traces/*.min.jsonl")
    words = ("--target", LOCK, "--around", "4", "--bound", "timers=2", "--no-minimize")
    done = demi(tmp_path, "explore", str(small), *words)
    assert done.returncode == 1, done.stderr
    words = (
        "--target",
        LOCK,
        "--around",
        "7",
        "--no-minimize",
    )  # all of it: broken before it goes on
    done = demi(tmp_path, "explore", str(small), *words)
    assert done.returncode == 1, done.stderr
    assert "id        MutualExclusion" in done.stdout


@pytest.mark.slow
def test_a_search_goes_on_where_it_ended(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--set", "timers=ordered", "--algorithm", "source")
    whole = summary(demi(tmp_path, *words, "--input-sets", "1", "--json"))
    rest = ("--resume", "rest.json", "--max-executions", "5")
    first = demi(tmp_path, *words, *rest)
    assert first.returncode == 0, first.stderr
    assert (tmp_path / "rest.json").exists()
    last = summary(demi(tmp_path, *words, "--resume", "rest.json", "--json"))
    assert (last["classes"], last["complete"]) == (whole["classes"], True)
    assert not (tmp_path / "rest.json").exists()


@pytest.mark.slow
def test_a_search_under_older_rules_starts_over_and_a_newer_one_is_refused(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--set", "timers=ordered", "--algorithm", "source")
    words = (*words, "--resume", "rest.json")
    whole = summary(demi(tmp_path, *words, "--json"))
    demi(tmp_path, *words, "--max-executions", "5")
    rest = tmp_path / "rest.json"
    saved = json.loads(rest.read_text())
    for newer in {"version": 3}, {"rules": 4}, {"machine": 99}:
        rest.write_text(json.dumps(saved | newer))
        done = demi(tmp_path, *words)
        assert done.returncode == 2 and "use the version of demi that saved it" in done.stderr
        assert json.loads(rest.read_text()) == saved | newer
    # If these counts were taken over, the answer would differ.
    older = saved | {"rules": 2, "counts": [1000, 0, 0, 0, 0]}
    rest.write_text(json.dumps(older))
    done = demi(tmp_path, *words, "--json")
    assert "older rules of demi, so it starts over" in done.stdout
    assert (summary(done)["executions"], summary(done)["complete"]) == (whole["executions"], True)
    assert [json.loads(path.read_text()) for path in tmp_path.glob("rest.json*")] == [older]


@pytest.mark.slow
def test_the_rest_of_something_else_is_refused(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--algorithm", "source", "--resume", "rest.json")
    words = (*words, "--set", "timers=ordered")
    demi(tmp_path, *words, "--max-executions", "5")
    done = demi(tmp_path, *words, "--items", "3")
    assert done.returncode == 2
    assert "cannot resume" in done.stderr
    (tmp_path / "rest.json").write_text("{")
    assert demi(tmp_path, *words).returncode == 2


@pytest.mark.slow
def test_two_workers_find_the_same_classes(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--set", "timers=ordered", "--algorithm", "source")
    one, two = (summary(demi(tmp_path, *words, "--json", "-j", j)) for j in ("1", "2"))
    assert one["classes"] == two["classes"]


WAYWARD = f"{Path(__file__).parent / 'wayward.py'}:"


@pytest.mark.slow
def test_targets_that_cannot_be_explored_are_refused_by_name(tmp_path: Path) -> None:
    fickle = demi(tmp_path, "explore", WAYWARD + "FICKLE")
    assert fickle.returncode == 4
    assert "not deterministic" in fickle.stderr
    lying = demi(tmp_path, "explore", WAYWARD + "LYING")
    assert lying.returncode == 2
    assert "function is wrong: n2 and n3 at n1 do not" in lying.stderr
    assert "Traceback" not in fickle.stderr + lying.stderr


@pytest.mark.slow
def test_an_endless_target_is_cut_and_said_to_be(tmp_path: Path) -> None:
    words = ("explore", WAYWARD + "ENDLESS", "--json")
    said = summary(demi(tmp_path, *words))
    assert (said["complete"], said["cut"], said["limit"]) == (False, 1, "steps")
    assert demi(tmp_path, *words, "--require-complete").returncode == 5


def test_a_bound_that_leaves_nothing(tmp_path: Path) -> None:
    done = demi(tmp_path, "explore", WAYWARD + "ENDLESS", "--bound", "steps=0")
    assert done.returncode == 5
    assert "limited by: steps" in " ".join(done.stdout.split())


@pytest.mark.slow
def test_the_rest_of_another_target_is_refused(tmp_path: Path) -> None:
    words = ("--resume", "rest.json", "--max-executions", "5", "--algorithm", "source")
    demi(tmp_path, "explore", LOCK, "--items", "2", "--set", "timers=ordered", *words)
    done = demi(tmp_path, "explore", WAYWARD + "ENDLESS", *words)
    assert done.returncode == 2
    assert "cannot resume: target was 'lock' and is 'wayward'" in done.stderr
    assert (tmp_path / "rest.json").exists()


@pytest.mark.slow
def test_the_rest_of_another_version_starts_over(tmp_path: Path) -> None:
    source = Path(WAYWARD[:-1]).read_text()
    assert "commutes=commutes" in source
    words = ("--resume", "rest.json", "--max-executions", "2", "--algorithm", "source")
    for version in ("1", "2"):
        versioned = source.replace("commutes=commutes", f"version=lambda c: '{version}'")
        (tmp_path / "mine.py").write_text(versioned)
        done = demi(tmp_path, "explore", "mine.py:LYING", *words)
    assert "the search starts over" in " ".join(done.stdout.split())
    (original,) = tmp_path.glob("rest.json.*.orig")
    assert json.loads(original.read_text())["target_version"] == "1"


@pytest.mark.slow
def test_ctrl_c_saves_what_is_left_and_says_how_to_go_on(tmp_path: Path) -> None:
    words = ["explore", WAYWARD + "MANY", "--algorithm", "source"]
    process = subprocess.Popen(
        [sys.executable, "-m", "demi", *words],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stderr is not None
    assert "executions" in process.stderr.readline()  # the first progress line: it is searching
    process.send_signal(signal.SIGINT)
    out, _ = process.communicate()
    assert process.returncode == 130, out
    assert "--resume traces/wayward.rest.json" in " ".join(out.replace("\\\n", "").split())
    rest = tmp_path / "traces" / "wayward.rest.json"
    more = ("--resume", str(rest), "--max-executions")
    before = json.loads(rest.read_bytes())["counts"][0]
    said = summary(demi(tmp_path, *words, *more, str(before + 100), "--json"))
    assert said["executions"] == before + 100


@pytest.mark.slow
def test_several_workers_go_on_too(tmp_path: Path) -> None:
    words = ("explore", WAYWARD + "SOME", "-j", "2", "--resume", "rest.json", "--json")
    first = summary(demi(tmp_path, *words, "--max-time", "0.001s"))
    assert (first["complete"], first["limit"]) == (False, "seconds")
    assert summary(demi(tmp_path, *words))["executions"] == 720
    assert not (tmp_path / "rest.json").exists()


@pytest.mark.slow
def test_a_bound_that_grows(tmp_path: Path) -> None:
    words = ("explore", LOCK, "--items", "2", "--no-minimize")
    done = demi(tmp_path, *words, "--bound", "steps=1..9", "--bound", "timers=2")
    assert done.returncode == 1, done.stderr
    assert "deepened  steps 1: " in done.stdout
    assert "; 7: " in " ".join(done.stdout.split())
    assert "; 8: " not in " ".join(done.stdout.split())  # the shortest one has 7
    done = demi(tmp_path, *words, "--bound", "steps=1..9", "--max-executions", "5")
    assert done.returncode == 2
    assert "--bound steps=9" in done.stderr
    assert demi(tmp_path, *words, "--bound", "steps=9..1").returncode == 2


def test_a_state_that_is_broken_before_any_step(tmp_path: Path) -> None:
    done = demi(tmp_path, "explore", WAYWARD + "BROKEN")
    assert done.returncode == 1, done.stderr
    assert "id        Never" in done.stdout
    traces = list(tmp_path.glob("traces/*.jsonl"))
    assert traces
    assert not any(len(load(trace)) for trace in traces)


STILLBORN = """
import demi


async def broken():
    raise KeyError("PORT")


shop = demi.services("shop", {"shop": broken, "ann": None})


@shop.input("ann")
async def buy():
    return None


@shop.invariant
def left(view):
    return "nothing is left" if view["shop"].left < 0 else None
"""


@pytest.mark.slow
def test_a_service_that_fails_as_it_starts_is_found(demi: Demi) -> None:
    done = demi("explore", demi.write("shop.py", STILLBORN))
    assert done.code == 1
    assert "id        crash/KeyError@broken" in done.out


@pytest.mark.slow
def test_raft_with_three_nodes_is_refuted_and_proved_within_one_bound(tmp_path: Path) -> None:
    words = ("explore", "raft", "--set", "nodes=3", "--bound", "timers=3", "--bound", "steps=9")
    proved = summary(demi(tmp_path, *words, "--bug", "none", "--algorithm", "stateful", "--json"))
    assert (proved["verdict"], proved["limit"]) == ("exhausted", "steps, timers")
    assert "interchangeable" in str(proved["notes"])


def test_without_a_budget_it_stops_and_says_how_to_go_on(
    demi: Demi, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("demi.cli.commands.explore.DEFAULT_SECONDS", 0.3)
    words = ("explore", "toy.py", "--items", 6, "--algorithm", "source")
    monkeypatch.setattr("sys.argv", ["demi", *map(str, words)])
    done = demi.here(*words)
    assert done.code == 0, done.text
    assert "stopped   the default limit of" in done.out
    assert "not found in what was explored" in done.out
    assert (demi.folder / "traces" / "toy.rest.json").is_file()
    assert "--resume traces/toy.rest.json" in done.next[0]
    assert done.next[1].endswith("--max-time 30m")


@pytest.mark.slow
def test_without_items_two_inputs_are_drawn_and_named(tmp_path: Path) -> None:
    done = demi(tmp_path, "explore", LOCK, "--set", "timers=ordered")
    assert done.returncode == 0
    assert done.stdout.startswith("inputs    ext:work(b)#1, ext:work(a)#1\n")


@pytest.mark.slow
def test_as_many_inputs_are_drawn_as_the_shortest_run_has_and_fewer_are_said(demi: Demi) -> None:
    words = ("explore", "toy.py", "--max-executions", 1, "--no-minimize")
    assert demi(*words).out.splitlines()[0].count("ext:") == 4
    missing = "every run of this target has at least 2 more inputs"
    assert missing in " ".join(demi(*words, "--items", 2).out.split())


FAULTY = """
import demi

class Counter(demi.Node):
    def on_message(self, ctx, sender, msg):
        pass

target = demi.actors("faulty", {"a": Counter, "b": Counter}, faults={"drop": 1000.0})

@target.input("a", weight=0.001)
def count():
    return "count"
"""


@pytest.mark.slow
@pytest.mark.parametrize(("items", "inputs"), [(1, 1), (3, 3)])
def test_one_input_at_least_is_no_fault(tmp_path: Path, items: int, inputs: int) -> None:
    (tmp_path / "faulty.py").write_text(FAULTY)
    done = demi(tmp_path, "explore", "faulty.py", "--items", str(items), "--seed", "1", "--json")
    assert done.returncode == 5, done.stderr  # No message is ever sent.
    (drawn,) = re.findall(r'"inputs":(\[.*?\])', done.stdout + done.stderr)
    words = json.loads(drawn)
    assert len(words) == inputs
    assert words[0] == "ext:count(a)#1"


FAILING = """
import demi

shop = demi.services("shop", {"shop": None, "ann": None}, items=(1, 1))


@shop.input("ann")
async def buy():
    raise ValueError("no such item")
"""


@pytest.mark.slow
def test_an_exploration_whose_inputs_fail_says_so(demi: Demi) -> None:
    done = demi("explore", demi.write("shop.py", FAILING), "--items", 1)
    assert done.code == 5
    assert "default schedule, an input raised ValueError: no such item" in " ".join(
        done.out.split()
    )


def test_without_a_time_limit_one_set_of_inputs_is_explored(tmp_path: Path) -> None:
    words = (
        "explore",
        LOCK,
        "--items",
        "2",
        "--set",
        "timers=ordered",
        "--require-complete",
        "--json",
    )
    unlimited = summary(demi(tmp_path, *words, "--max-time", "0"))
    assert [one["seed"] for one in unlimited["input_sets"]] == [0]


def test_a_further_set_of_inputs_that_runs_out_of_time_is_not_counted() -> None:
    from types import SimpleNamespace

    from demi.cli.commands.explore import _drop_unfinished_extra
    from demi.dpor.tally import SearchEnd

    def explored(*ends: SearchEnd) -> list:
        results = [SimpleNamespace(ended=end, violations=()) for end in ends]
        return [(SimpleNamespace(seed=seed), result, "") for seed, result in enumerate(results)]

    both = explored(SearchEnd.DONE, SearchEnd.SECONDS)
    assert "--seed 1" in _drop_unfinished_extra(both)[0] and len(both) == 1
    for kept in (explored(SearchEnd.SECONDS), explored(SearchEnd.DONE, SearchEnd.INTERRUPTED)):
        assert not _drop_unfinished_extra(kept)
