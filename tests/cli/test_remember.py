"""Hunts remember: what is new and what is known, seeds that failed, and where a killed hunt goes on."""

from __future__ import annotations

import re
import resource
import signal
import sqlite3
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from demi.store.database import Purpose, begin, open_store
from demi.store.findings import event_classes, record
from demi.trace.codec import load
from demi.trace.model import Entry

from .conftest import ENVIRONMENT, ROOT, TIMEOUT, Demi, Done

HUNT = ("fuzz", "toy.py", "--bug", "forgetful")
SUDDEN = '''
"""The toy, whose server kills the process when it handles the AT-th message of all."""

import os
import signal

import toy
from demi.fuzzer import run as making

making.SETTLED_SECONDS = 0.0  # the hunt leaves its rest after each block
making.BLOCK_RUNS = 2
handled = 0


class Server(toy.Server):
    def on_message(self, ctx, sender, msg):
        global handled
        handled += 1
        if handled == int(os.environ.get("AT", "0")):
            os.kill(os.getppid(), signal.SIGKILL)  # the hunt, of which this is the worker
        super().on_message(ctx, sender, msg)


toy.Server = Server
TARGET = toy.TARGET
'''


@pytest.mark.slow
def test_a_finding_is_new_once(demi: Demi) -> None:
    first = demi(*HUNT, "--seed", 1)
    second = demi(*HUNT, "--seed", 1)
    assert (first.code, second.code) == (1, 1)
    assert "\nnew       finding 1\n" in first.out
    assert "\nknown     finding 1, seen 2 times\n" in second.out
    assert (demi.folder / ".demi" / ".gitignore").read_text() == "*\n"


@pytest.mark.slow
def test_new_only_passes_over_what_is_known(demi: Demi) -> None:
    assert demi(*HUNT, "--seed", 1, "-n", 60).code == 1
    files = demi.traces()
    done = demi(*HUNT, "--seed", 1, "-n", 60, "--new-only", "--json")
    assert demi.traces() == files, "known findings leave no files"
    shown = [one for one in done.json if one["type"] == "finding"]
    assert done.code == 0, "the same runs have shown nothing else"
    assert {one["id"] for one in shown} == {1}
    assert "treated as known" in demi.here(*HUNT, "--seed", 1, "-n", 60, "--new-only").out
    fragile = demi("fuzz", "toy.py", "--bug", "fragile", "--seed", 1, "--new-only")
    assert fragile.code == 1
    assert "\nnew       finding 2\n" in fragile.out


@pytest.mark.slow
def test_known_findings_end_a_hunt_for_new_ones_unless_its_time_is_limited(demi: Demi) -> None:
    hunt = ("fuzz", ROOT / "examples" / "lock.py", "--seed", 1, "-n", 100)
    assert demi(*hunt).code == 1
    stopped = demi(*hunt, "--new-only")
    assert (stopped.code, stopped.out.count("\nstopped   after 20 runs")) == (0, 1)
    assert "not found in 85 runs" in stopped.out
    (command, *_) = stopped.next
    assert command.endswith("--new-only -n 100 --max-time 10m")
    whole = demi(*hunt, "--new-only", "--max-time", "10m")
    assert (whole.code, whole.out.count("\nstopped ")) == (0, 0)
    assert "not found in 100 runs" in whole.out


@pytest.mark.slow
def test_seeds_that_failed_come_first(demi: Demi) -> None:
    found = demi(*HUNT, "--seed", 1, "--json").last("violation")
    again = demi(*HUNT, "-j", 1, "--json")
    assert again.last("violation")["seed"] == found["seed"]
    mended = demi("fuzz", "toy.py", "-n", 60, "--json")
    assert mended.code == 0, "another configuration has its own seeds"
    assert not [one for one in mended.json if one["type"] == "first"]


@pytest.mark.slow
def test_a_minimized_run_shows_a_bug_that_its_seed_no_longer_does(demi: Demi) -> None:
    assert demi(*HUNT, "--seed", 1).code == 1
    toy = (demi.folder / "toy.py").read_text("utf-8")
    calm = toy.replace(', Choice("crash", 0.5, crash)', ",")  # so no run of a hunt fails
    assert calm != toy
    demi.write("toy.py", calm)
    done = demi(*HUNT, "-n", 5, "-j", 1)
    assert done.code == 1
    assert "\nfirst     a minimized run of an earlier search fails again\n" in done.out
    assert "\nknown     finding 1, seen 2 times\n" in done.out
    demi.write("toy.py", calm.replace('Server(config["forgetful"])', "Server(False)"))
    mended = demi(*HUNT, "-n", 5, "-j", 1)
    assert mended.code == 0
    assert "\nfirst     retried 2 runs that failed before: no violation now\n" in mended.out


@pytest.mark.slow
@pytest.mark.parametrize("at", [100, 160, 220])
def test_a_killed_hunt_goes_on_to_the_same_answer(demi: Demi, at: int) -> None:
    demi.write("sudden.py", SUDDEN)
    hunt = ("fuzz", "sudden.py", "--bug", "forgetful", "-j", 1)
    ran = subprocess.run(
        demi.argv(*hunt, "--seed", 1),
        cwd=demi.folder,
        env={**ENVIRONMENT, "AT": str(at)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )
    assert ran.returncode == -signal.SIGKILL, ran.stdout
    undisturbed = demi(*hunt, "--seed", 1, "--out", "whole", DEMI_STORE="none")
    small = load(next(path for path in demi.traces("whole") if ".min" in path.name))
    with open_store(demi.folder / ".demi") as store:  # as if it had been killed at its end
        record(store, small, 1, small.header.seed, 1)
    went_on = demi(*hunt, "--resume")
    assert re.search(r"^resumed   continuing after \d+ runs$", went_on.out, re.M), went_on.text
    assert "\nnew       finding 1\n" in went_on.out
    assert went_on.out.splitlines()[0] == undisturbed.out.splitlines()[0]
    assert [path.read_bytes() for path in demi.traces()] == [
        path.read_bytes() for path in demi.traces("whole")
    ]
    assert demi(*hunt, "--resume").code == 2, "it has come to its end"


@pytest.mark.slow
def test_a_rest_of_older_rules_starts_over_and_one_of_newer_rules_is_refused(demi: Demi) -> None:
    stated = "defaults={**TARGET.defaults, 'model': 2}, rules=('model',)"
    imports = "from dataclasses import replace"
    demi.write("sudden.py", f"{SUDDEN}\n{imports}\nTARGET = replace(TARGET, {stated})\n")
    hunt = ("fuzz", "sudden.py", "-n", 40, "-j", 1, "--seed", 1)
    environment = {**ENVIRONMENT, "AT": "100"}
    subprocess.run(demi.argv(*hunt), cwd=demi.folder, env=environment, check=False, timeout=TIMEOUT)

    def resume_as(model: int) -> Done:
        with open_store(demi.folder / ".demi") as store, store.change() as change:
            change.execute("UPDATE campaigns SET config = json_set(config, '$.model', ?)", [model])
        return demi("--json", *hunt, "--resume")

    assert "version 3 of model" in resume_as(3).last("error")["what"]
    older = resume_as(1)
    assert "starts over" in older.out and older.last("summary")["runs"] == 40
    assert "continuing after" in resume_as(2).out


@pytest.mark.slow
def test_a_rest_of_other_code_starts_over(demi: Demi) -> None:
    demi.write("sudden.py", SUDDEN)
    hunt = ("fuzz", "sudden.py", "-n", 40, "-j", 1, "--seed", 1)
    subprocess.run(
        demi.argv(*hunt),
        cwd=demi.folder,
        env={**ENVIRONMENT, "AT": "100"},
        check=False,
        capture_output=True,
        timeout=TIMEOUT,
    )
    demi.write("sudden.py", SUDDEN + "\n# changed\n")
    done = demi(*hunt, "--resume")
    said = " ".join(done.out.split())
    assert "have changed (sudden.py); the search starts over" in said and "continuing" not in said


@pytest.mark.slow
def test_two_hunts_at_once_lose_nothing(demi: Demi) -> None:
    words = demi.argv(*HUNT, "--seed", 1, "-j", 1)
    both = [
        subprocess.Popen(
            words,
            cwd=demi.folder,
            env=ENVIRONMENT,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        for _ in range(2)
    ]
    said = "".join("".join(one.communicate(timeout=TIMEOUT)) for one in both)
    assert sorted(re.findall(r"^(?:new|known)  .*$", said, re.M)) == [
        "known     finding 1, seen 2 times",
        "new       finding 1",
    ]


def written_by_a_later_demi(folder: Path) -> str:
    folder.mkdir()
    with sqlite3.connect(folder / "demi.db") as connection:
        connection.execute("PRAGMA user_version = 99")
    return "the database of findings has version 99, but this demi reads version 1"


def no_database(folder: Path) -> str:
    folder.mkdir()
    (folder / "demi.db").write_text("a shopping list, and no database at all\n" * 30)
    return "file is not a database"


def no_folder(folder: Path) -> str:
    folder.write_text("a file")
    return "cannot write: File exists"


@pytest.mark.slow
@pytest.mark.parametrize("prepare", [written_by_a_later_demi, no_database, no_folder])
def test_a_database_that_cannot_be_used_costs_no_violation(demi: Demi, prepare: object) -> None:
    assert callable(prepare)
    reason = prepare(demi.folder / ".demi")
    before = {path: path.read_bytes() for path in (demi.folder / ".demi").glob("*")}
    done = demi(*HUNT, "--seed", 1)
    assert before == {path: path.read_bytes() for path in (demi.folder / ".demi").glob("*")}
    assert done.code == 1
    assert "id        MutualExclusion" in done.out
    said = " ".join(done.text.split())
    assert said.count("findings are not stored: ") == 1
    assert reason in said
    assert len(demi.traces()) == 2


@pytest.mark.slow
def test_a_database_with_other_contents_costs_no_violation(demi: Demi) -> None:
    assert demi(*HUNT, "--seed", 1).code == 1
    with open_store(demi.folder / ".demi") as store, store.change() as change:
        change.execute("UPDATE campaigns SET plan = '{}'")
    done = demi(*HUNT)
    assert done.code == 1
    assert "invalid data (KeyError('strategy'))" in " ".join(done.text.split())


def with_full_disk(demi: Demi, room: int, *words: object) -> subprocess.CompletedProcess[str]:
    """A limit on the size of files is a disk that is full when a file grows beyond it."""
    return subprocess.run(
        demi.argv(*words),
        cwd=demi.folder,
        env=ENVIRONMENT,
        text=True,
        timeout=TIMEOUT,
        check=False,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (room, room)),
    )


LAST_BYTES = 8
"""Too few for any file of demi, but enough for Python to accept the folder in which a run is confined."""


@pytest.mark.slow
def test_a_full_disk_costs_no_violation(demi: Demi) -> None:
    done = with_full_disk(demi, 20_000, *HUNT, "--seed", 1, "-j", 1)
    assert done.returncode == 1, done.stdout
    assert "findings are not stored: " in done.stdout
    assert len(demi.traces()) == 2
    assert "\nnew       finding 1\n" in demi(*HUNT, "--seed", 1).out, (
        "no half of a database is left"
    )
    lost = with_full_disk(demi, LAST_BYTES, *HUNT, "--seed", 1, "-j", 1, "--out", "other").stdout
    assert re.search(r"^found     MutualExclusion with seed \d+, but cannot save it$", lost, re.M)
    assert "ANOTHER/DIRECTORY" in lost
    assert with_full_disk(demi, LAST_BYTES, "findings").stdout.startswith(
        "1  open  toy  MutualExclusion"
    )
    again = with_full_disk(demi, LAST_BYTES, "again")
    assert again.returncode == 1
    assert re.search(r"^still     finding 1", again.stdout, re.M)
    assert "these results are not stored: " in again.stdout


STARTS_ONLY_UNTIL_IT_FAILS = """
from pathlib import Path

import demi
from demi.core.errors import TargetError
from demi.core.invariant import Detail, StateInvariant
from demi.core.target import Profile, Target
from demi.interpose.actors.world import ActorWorld

LEFTOVER = Path(__file__).with_name("leftover")

class World(ActorWorld):
    def reset(self, seed):
        if LEFTOVER.exists():
            raise TargetError("the address is in use")
        return super().reset(seed)

never = StateInvariant("Never", "", lambda view: LEFTOVER.touch() or Detail((), "it fails"))
make_world = lambda _: World({"n1": demi.Node}, escapes=["file"])
target = Target("once", "", make_world, lambda _: [never], lambda _: Profile())
"""


@pytest.mark.slow
def test_another_folder_is_no_remedy_for_a_target_that_fails_to_start_again(demi, tmp_path):
    (tmp_path / "once.py").write_text(STARTS_ONLY_UNTIL_IT_FAILS)
    done = demi("fuzz", tmp_path / "once.py", "--seed", 1, "-j", 1, "--strategy", "random")
    said = done.out + done.err
    assert (done.code, "not saved" in said) == (2, True), said
    assert "demi check" in said and "ANOTHER/DIRECTORY" not in said


def test_what_cannot_be_compared_is_refused(demi: Demi) -> None:
    assert demi.here(*HUNT, "--new-only", "--no-minimize").code == 2
    refused = demi(*HUNT, "--new-only", DEMI_STORE="none")
    assert refused.code == 2
    assert "findings are not stored" in refused.err


@pytest.mark.slow
def test_nothing_is_written_where_nothing_is_found(demi: Demi) -> None:
    assert demi("fuzz", "toy.py", "--seed", 1, "-n", 20).code == 0
    assert not (demi.folder / ".demi").exists()
    words = [
        sys.executable,
        "-X",
        "importtime",
        *demi.argv("fuzz", "toy.py", "--seed", 1, "-n", 2, "-j", 1)[1:],
    ]
    ran = subprocess.run(
        words,
        cwd=demi.folder,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=True,
    )
    assert "demi.fuzzer" in ran.stderr
    assert "sqlite3" not in ran.stderr, "a hunt that finds nothing needs no database"


@pytest.mark.slow
def test_six_sightings_of_one_bug_are_one_finding(demi: Demi) -> None:
    done = demi(
        "fuzz", "raft", "--bug", 46, "--seed", 1, "--max-violations", 6, "-n", 200, "--json"
    )
    found = [one["finding"]["id"] for one in done.json if one["type"] == "violation"]
    assert len(found) == 6
    assert len(set(found)) == 1


def test_findings_of_different_programs_are_apart(tmp_path: Path) -> None:
    """By the application and by the user's file, not by sizes; also beside findings of older releases."""
    trace = load(ROOT / "traces" / "sdn" / "R1.min.jsonl")

    with open_store(tmp_path / ".demi") as store:

        def sighted(spec: str, **config: object) -> int:
            purpose = Purpose("fuzz", "sdn", config, {}, spec)
            found, _ = record(store, trace, begin(store, purpose, 1, 1), 7, 1, ("app", "variant"))
            return found.id

        assert sighted("sdn", app="learning", variant="forgetful", count=60) == 1
        with store.change() as change:  # as older releases wrote it
            change.execute("UPDATE findings SET classes = ?", (event_classes(trace),))
        assert sighted("sdn", app="learning", variant="forgetful", count=9) == 1
        assert sighted("sdn", app="mine.py", variant="") == 2
        assert sighted("sdn", app="mine.py", variant="", count=9) == 2
        assert sighted("one.py", app="mine.py", variant="") == 3
        assert sighted("one.py:target", app="mine.py", variant="") == 3
        assert sighted("sdn", app="learning", variant="forgetful") == 1


@pytest.mark.parametrize(
    ("more", "finding"),
    [
        (
            ["n1>n3:BeginElection#9", "ext:delay(n1,n3)#9", "ext:client(n1)#9"],
            1,
        ),  # of types that are there
        (["n1>n3:Hello#1"], 1),  # a local minimum with a message more
        (["ext:interrupt(n1)#9", "n1!next turn#1"], 1),  # it only decides an order
        (["ext:crash(n1)#9"], 2),
        (["ext:delay(n1)#9"], 2),  # an input of that name
    ],
)
def test_one_bug_is_one_finding_where_minimizing_leaves_a_message_more(
    more: list[str], finding: int, tmp_path: Path
) -> None:
    short = load(ROOT / "traces" / "raft" / "raft-58b.min.jsonl")
    assert short.footer is not None
    entries = (*(Entry(one) for one in more), *short.entries)
    long = replace(short, entries=entries, footer=replace(short.footer, steps=len(entries)))
    for place, runs in enumerate(([short, long], [long, short])):
        with open_store(tmp_path / str(place)) as store:
            hunt = begin(store, Purpose("fuzz", "raft", {}, {}, "raft"), 1, 1)
            found = [record(store, one, hunt, 7, 1)[0].id for one in runs]
        assert found == [1, finding]
