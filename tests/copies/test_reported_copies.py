"""The report of a real store says where its value was lost, and blames nothing that it cannot see."""

import os
import shutil
from pathlib import Path

import pytest

import demi
from demi.core.branching import recall_runs
from demi.engine.loading.loader import load_code
from demi.fuzzer.record import confirm_draft
from demi.interpose.processes.world import ProcessWorld
from demi.minimizer.driver import first_run
from demi.render.clusters.watch_hint import suggest_watch_options
from demi.render.explanation import Explanation
from demi.scheduler import run_code
from demi.scheduler.clusters.new_lines import find_ran_code
from demi.scheduler.clusters.observed_run import replay_observed
from demi.scheduler.execute import Subject, as_recorded
from demi.scheduler.replay import replay
from demi.trace.clusters.copies import copies_of
from demi.trace.codec import digest
from demi.trace.model import COPIES, with_footer_key

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
FIXED = {'.split(" ")[:-1]': ".split()"}
COMPRESSED = {
    "import socket": "import socket, zlib",
    '" ".join(sorted(values)).encode()': 'zlib.compress(" ".join(sorted(values)).encode(), wbits=-15)',
    "file.read().decode()": "zlib.decompress(file.read(), wbits=-15).decode()",
}
UNSYNCED = {**FIXED, "os.fsync(file.fileno())": "pass", "crash": "power_loss"}
INCOMPLETE = {**FIXED, "join(sorted(values)).encode()": "join(sorted(values)[:-1]).encode()"}
NO_COMPACTION = {**FIXED, ">= 4": ">= 4000"}
UNFLUSHED = {**NO_COMPACTION, ", flush=True": ""}
DELETED = {**NO_COMPACTION, "server.bind(": "os.unlink('log')\nserver.bind("}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(Path(__file__).with_name("project"), tmp_path / "project"))


def edit(edits):
    for file in Path("store.py"), Path("target.py"):
        text = file.read_text()
        for old, new in edits.items():
            text = text.replace(old, new)
        file.write_text(text)


def search(edits, *, minimize=False):
    edit(edits)
    target = os.path.abspath("target.py")
    return demi.fuzz(
        target, seed=1, runs=1, settings={"scenario": "story"}, minimize=minimize
    ).violations


@pytest.mark.parametrize(
    ("edits", "rule", "function"),
    [
        ({}, "destroyed", "read_snapshot"),
        (COMPRESSED, "unseen", "read_snapshot"),
        (UNSYNCED, "unsynced", "write_snapshot"),
        (INCOMPLETE, "destroyed", "empty_log"),
        (UNFLUSHED, "early ack", "append"),
        (DELETED, "deleted", "append"),
    ],
    ids=["dropped", "compressed", "unsynced", "incomplete", "unflushed", "deleted"],
)
def test_the_function_at_fault_is_named_first(edits, rule, function):
    (found,) = search(edits)
    trace = found.best.trace
    (copies,) = copies_of(trace)
    place = copies.places[0]
    assert (copies.rule, place.frames[0].function) == (rule, function)
    assert ("cannot see into" in copies.limit) == (edits is COMPRESSED)
    deciding = Explanation(trace).deciding
    assert (deciding.step, deciding.basis, deciding.line.function) == (
        place.step,
        "copies",
        function,
    )
    step = str(place.step)
    assert suggest_watch_options(trace)[:6] == ["--node", "n1", "--from", step, "--to", step]
    assert digest(with_footer_key(trace, COPIES, [])) == digest(trace)


def test_nothing_is_said_to_be_missing_from_files_that_are_too_large():
    allocation = "os.posix_fallocate(os.open('big', os.O_RDWR | os.O_CREAT), 0, 300 << 20)"
    (found,) = search({**UNFLUSHED, "server.bind(": f"{allocation}\nserver.bind("})
    (copies,) = copies_of(found.best.trace)
    assert (copies.rule, copies.limit) == ("unseen", "the files of n1 are too large to search")


def test_no_secret_reaches_a_row(monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", secret := "hunter2-Zq81xk")
    edits = {
        '"snapshot"': 'os.environ["DB_PASSWORD"]',
        "import demi": "import os\nimport demi",
        '"python3 -S store.py"': 'demi.Server("python3 -S store.py", environment=VARIABLES)',
        "def ask": 'VARIABLES = {"DB_PASSWORD": os.environ["DB_PASSWORD"]}\ndef ask',
    }
    (found,) = search(UNSYNCED | edits)
    (copies,) = copies_of(found.best.trace)
    assert "took the copy of n1 in " in copies.sentence and secret not in repr(copies)


def test_the_finding_of_a_fault_point_has_the_kill_and_the_start_in_its_row():
    swapped = {"write_snapshot()\n        empty_log()": "empty_log()\n        write_snapshot()"}
    edit(FIXED | swapped)
    Path("target.py").write_text(Path("target.py").read_text().partition("@target.scenario")[0])
    (found,) = demi.fuzz(os.path.abspath("target.py"), seed=1, runs=3, minimize=False).violations
    assert found.best.trace.violation.detail.point
    copies, *_ = copies_of(found.best.trace)
    assert (copies.rule, copies.places[0].frames[0].function) == ("destroyed", "empty_log")
    assert "stops" in [change.what for change in copies.rows["n1"]]


def test_a_server_is_not_said_to_destroy_what_a_failed_sync_has_taken():
    sync = "os.fsync(log.fileno())\n    logged.append"
    ignored = "with suppress(OSError): os.fsync(log.fileno())\n    logged.append"
    edit(NO_COMPACTION | {sync: ignored, "import os": "from contextlib import suppress\nimport os"})
    edit({"file.read().split()": "file.read().replace('\\0', ' ').split()"})
    Path("target.py").write_text(Path("target.py").read_text().partition("@target.scenario")[0])
    (found,) = demi.explore(os.path.abspath("target.py"), minimize=False).violations
    copies, *_ = copies_of(found.best.trace)
    assert (copies.rule, copies.places[0].frames[0].function) == ("failed sync", "append")


def test_the_correct_store_passes():
    assert not search({**FIXED, "crash": "power_loss"})


def test_a_minimized_run_has_its_own_copies_in_place_of_a_lead():
    (found,) = search(UNFLUSHED, minimize=True)
    trace = found.best.trace
    (copies,) = copies_of(trace)
    assert trace.header.parent and copies.value in trace.violation.detail.evidence.values
    labels = [fact.label for fact in Explanation(trace).list_summary()]
    assert labels[:3] == ["copies", "  n1", "look at"] and "lead" not in labels


def test_the_run_that_confirms_a_failure_also_yields_its_lines(monkeypatch):
    (found,) = search(UNFLUSHED)
    trace = found.best.trace
    target = as_recorded(load_code("target.py", Path.cwd(), "store", "store").target, trace.header)
    with Subject(target, dict(trace.header.config)) as subject:
        assert copies_of(replay_observed(subject, trace)) == copies_of(trace)
        monkeypatch.setattr(run_code, "execute", None)
        assert "append" in {line.function for line in find_ran_code(subject, trace).lines}
        assert run_code.watch_trace(subject, trace).has_restart


@pytest.mark.parametrize("is_minimized", [True, False])
def test_the_minimizer_does_not_execute_the_confirming_run_again(monkeypatch, is_minimized):
    (found,) = search(UNFLUSHED)
    trace = found.best.trace
    target = as_recorded(load_code("target.py", Path.cwd(), "store", "store").target, trace.header)
    with Subject(target, dict(trace.header.config)) as subject:
        assert copies_of(confirm_draft(subject, trace, is_minimized=is_minimized))
        taken = []
        take = ProcessWorld.take
        monkeypatch.setattr(ProcessWorld, "take", lambda *both: taken.append(1) or take(*both))
        recall_runs(subject.world, True)
        assert first_run(subject, trace).violation.fingerprint == trace.violation.fingerprint
        assert len(taken) == (0 if is_minimized else len(trace))
        recall_runs(subject.world, False)  # The programs have had breakpoints, and start anew.
        assert replay(subject, trace, exact=True).divergence is None
