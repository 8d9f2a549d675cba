"""Fault points find the planted defects of `points/store.py`, and pass its correct twin."""

import io
import json
import shutil
import subprocess
import sys
from contextlib import redirect_stdout
from dataclasses import replace
from pathlib import Path

import pytest

import demi
from demi.cli.main import perform
from demi.core.errors import TargetError
from demi.dpor.tally import SearchEnd
from demi.engine.clusters import points as engine
from demi.engine.clusters.point_exploration import PointExploration
from demi.faults import kinds
from demi.faults.clusters.points import (
    FIRST_START,
    IO_ERROR,
    KILL,
    NO_SPACE,
    AtDiskCall,
    parse_point,
)
from demi.fuzzer.clusters.points import survey
from demi.fuzzer.clusters.points.causes import is_same_error, is_same_place, may_leave_same_damage
from demi.fuzzer.clusters.points.selection import list_trials, number_points
from demi.fuzzer.clusters.points.survey import STEADY_WORK, Survey, Visit
from demi.fuzzer.clusters.points.trial import MISSED
from demi.interpose.processes.faults.callers import name_caller
from demi.linux.disk_calls import DiskCall

SOURCES = Path(__file__).parent / "points"
ACTION = "the action compact"
TARGET = """import demi
target = demi.replicated(
    "store", {{"n1": "python3 -S store.py defects"}}, add="operations.py:add", read="operations.py:read",
    admin={{"compact": "operations.py:compact"}}, faults={faults}, recovery=5,
)
"""


def runs_servers(test):
    return pytest.mark.slow(pytest.mark.needs("ptrace")(test))


class Store:
    def __init__(self, monkeypatch):
        self._monkeypatch = monkeypatch

    def plant(self, defects, faults=("crash", "terminate")):
        Path("defects").write_text(defects)
        Path("target.py").write_text(TARGET.format(faults=[*faults]))

    def select(self, phase, effect, call="", **changes):
        """Keep only some of the trials that the search lists, to save time."""

        def list_some(*arguments):
            some = [
                replace(one, point=replace(one.point, **changes))
                for one in list_trials(*arguments)
                if (one.point.phase, one.point.effect) == (phase, effect) and call in one.point.call
            ]
            return [*dict.fromkeys(some)][:4]

        self._monkeypatch.setattr(engine, "list_trials", list_some)

    def demi(self, line):
        with redirect_stdout(io.StringIO()) as output:
            code = perform(["--json", *line.split()])
        self.text = output.getvalue()
        self.messages = [json.loads(row) for row in self.text.splitlines()]
        self.summary = self.messages[-1]
        return code

    def explore(self, options=""):
        return self.demi(f"explore target.py --no-minimize --max-time 0 {options}")

    def only(self, kind):
        found = [one for one in self.messages if one["type"] == kind]
        assert len(found) == 1, self.text
        return found[0]


@pytest.fixture
def store(tmp_path, monkeypatch):
    shutil.copytree(SOURCES, tmp_path, dirs_exist_ok=True)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(survey, "QUIET_SECONDS", 3.0)
    return Store(monkeypatch)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("options", "workers"), [("", 3), ("-j 1", 1), ("-j 2", 2)])
def test_the_trials_use_all_cores_unless_the_option_is_given(store, monkeypatch, options, workers):
    counts = []

    def start_workers(_, count):
        counts.append(count)
        raise KeyboardInterrupt

    monkeypatch.setattr("psutil.cpu_count", lambda logical: 3)
    monkeypatch.setattr("os.sched_getaffinity", lambda _: {0, 1, 2})
    monkeypatch.setattr("demi.cli.explore_points.start_workers", start_workers)
    store.plant("")
    store.explore(options)
    assert counts == [workers]


@runs_servers
def test_the_correct_twin_passes_every_trial_across_a_resume(store):
    store.plant("mapped")
    assert store.explore("--max-executions 2 --resume rest.json --require-complete") == 5
    assert store.summary["points_tried"] < store.summary["points"]
    assert store.summary["limit"] == "max_executions"
    assert store.explore("--resume rest.json --require-complete --strict -j 2") == 0, store.text
    assert store.summary["points_tried"] == store.summary["points"] > 20
    assert any("mmap" in note and "identity" in note for note in store.summary["notes"])
    assert not Path("rest.json").exists()


@runs_servers
@pytest.mark.parametrize(
    ("defect", "phase", "effect", "call", "invariant"),
    [
        ("steady_work", STEADY_WORK, KILL, "write table", "nothing_lost"),
        ("recovery", "the recovery after a crash", KILL, "write table", "nothing_lost"),
        ("orderly_stop", "an orderly stop and restart", KILL, "write table", "nothing_lost"),
        ("swallowed_error", STEADY_WORK, NO_SPACE, "next", "nothing_lost"),
        ("zeroed_record", STEADY_WORK, KILL, "truncate log", "damaged value"),
    ],
)
def test_lost_or_damaged_data_is_one_violation(store, defect, phase, effect, call, invariant):
    store.plant(defect)
    store.select(phase, effect, call)
    assert store.explore() == 1, store.text
    assert invariant in store.only("violation")["fingerprint"]
    assert store.only("point")["controls_pass"]


@runs_servers
@pytest.mark.parametrize(
    ("defect", "code"),
    [("ignores_short_writes", 1), ("", 0), ("vectors ignores_short_writes", 1), ("vectors", 0)],
)
def test_a_full_disk_cuts_a_write_at_the_end_of_a_block(store, defect, code):
    store.plant(f"long_records {defect}")
    store.select(STEADY_WORK, NO_SPACE, "write log", stops_early=True)
    assert store.explore("--strict --require-complete") == code, store.text
    assert store.summary["outcome"] == ("violated" if code else "not found")


@runs_servers
@pytest.mark.parametrize("is_planted", [True, False])
@pytest.mark.parametrize(
    ("defect", "phase"),
    [
        ("joining", "the action admit"),
        ("catching_up", "an absence and catching up"),
        ("new_leader", "a change of leader"),
    ],
)
def test_a_replica_is_killed_in_each_phase_of_a_cluster(store, defect, phase, is_planted):
    joins = defect == "joining"
    store.plant(" ".join([defect] * is_planted + ["forwards"] * joins), ["crash"])
    options = '"n2": "python3 -S store.py defects {n1}"}, endpoints=["n1"]'
    text = Path("target.py").read_text().replace('defects"}', f'defects", {options}')
    if joins:
        text = text.replace(', endpoints=["n1"]', "")
        admit = '{"admit": demi.Action("true", adds="n2")}, spares=["n2"]'
        text = text.replace('{"compact": "operations.py:compact"}', admit)
    Path("target.py").write_text(text)
    store.select(phase, KILL, "identity")
    assert store.explore("--strict --require-complete") == is_planted, store.text
    assert not is_planted or store.only("point")["point"]["call"] == "write identity"


@runs_servers
@pytest.mark.parametrize(
    ("defect", "phase", "effect", "call"),
    [
        ("recovery", "the recovery after a crash", KILL, "write table"),
        ("first_start", FIRST_START, KILL, "identity"),
        ("never_compacts long_records ignores_short_writes", STEADY_WORK, NO_SPACE, "write log"),
    ],
)
@pytest.mark.needs("namespaces")
def test_a_finding_repeats_on_the_real_kernel(store, defect, phase, effect, call):
    store.plant(defect)
    if defect == "recovery":  # A program beside the target, as in `demi init engine-go`.
        Path("serve").write_text("#!/bin/sh\nexec python3 -S $*\n")
        Path("serve").chmod(0o755)
        Path("target.py").write_text(Path("target.py").read_text().replace("python3 -S", "./serve"))
    store.select(phase, effect, call, stops_early=effect != KILL)
    assert store.explore("--strict") == 1
    assert store.demi("export 1 --to native -o native") == 0, store.text
    script = [sys.executable, "-I", "-S", "native/run.py", "-n", "1"]  # It cannot import demi.
    done = subprocess.run(script, capture_output=True, text=True, check=False)
    # On a busy machine, a client may read the value before the kill, which makes it another kind of loss.
    was_read = effect == NO_SPACE and "and read back, but now no server has it" in done.stdout
    assert was_read or "reproduced in 1 of 1 attempts" in done.stdout, done
    assert "the control without faults passes" in done.stdout


@runs_servers
def test_a_failure_of_the_first_start_is_possible_and_minimizes(store):
    store.plant("first_start has_timer")
    store.select(FIRST_START, KILL, "identity")
    assert store.demi("explore target.py --max-time 0") == 5, store.text
    found = store.only("advisory")
    assert "first start" in found["only_if"] and "the identity is empty" in found["text"]
    assert found["minimized"]["externals"] == 1
    assert store.only("point")["second_start_helps"] is False


@runs_servers
@pytest.mark.parametrize(("faults", "kind"), [([], "advisory"), (["disk_full"], "violation")])
def test_a_failed_restart_is_certain_only_after_a_declared_error(store, faults, kind):
    store.plant("poisoned", ["crash", *faults])
    store.select(ACTION, NO_SPACE, "next")
    store.explore()
    assert store.only(kind)["invariant"] == "crash"
    assert store.only("point")["second_start_helps"] is True


@runs_servers
def test_an_endless_loop_is_a_finding_that_minimizes_and_replays(store, monkeypatch):
    monkeypatch.setattr("demi.interpose.processes.faults.disk_points.FLOOD", 2000)
    store.plant("endless_loop", ["crash", "disk_full"])
    store.select(ACTION, NO_SPACE, "write next")
    assert store.demi("explore target.py --max-time 0") == 1, store.text
    assert store.only("violation")["minimized"]
    assert "endless loop" in store.only("violation")["fingerprint"]
    assert store.demi("replay 1") == 1, store.text
    assert store.demi("export 1 --to native -o native") == 2


@runs_servers
def test_a_finding_is_gone_only_if_the_calls_around_it_pass(store):
    store.plant("action")
    store.select(ACTION, KILL, "write table")
    assert store.explore() == 1
    assert "compact (store.py:" in " ".join(store.only("violation")["point"]["callers"])
    assert store.demi("replay 1") == 1
    assert store.demi("export 1 --to scenario") == 2
    assert store.demi("debug 1 --do where") == 0 and "compact" in store.only("debug")["text"]
    store.select(ACTION, KILL, "rename")
    store.plant("")
    program, rename = Path("store.py").read_text(), "    os.rename(draft, name)"
    removal = f"    if os.path.exists(name):\n        os.unlink(name)\n{rename}"
    Path("store.py").write_text(program.replace(rename, removal))
    assert store.demi("again 1") == 1, store.text
    # A faulty line that is only switched off would leave the check unclear.
    Path("store.py").write_text(program.replace("        put(name, text)\n", "        pass\n"))
    assert store.demi("again 1") == 0, store.text
    assert "gone" in store.text


@runs_servers
def test_a_loss_is_still_there_under_the_name_that_minimizing_may_give_it(store):
    store.plant("action")
    store.select(ACTION, KILL, "write table")
    assert store.explore() == 1
    recorded = Path(store.only("violation")["saved"]).read_text()
    assert '"key":"read, then lost/hang"' in recorded
    Path("renamed.jsonl").write_text(recorded.replace("read, then lost/hang", "never read/hang"))
    Path("store.py").write_text(Path("store.py").read_text().replace('"next"', '"draft"'))
    store.plant("action long_records")
    assert store.demi("again renamed.jsonl --target target.py") == 1, store.text


@runs_servers
def test_a_point_is_not_blamed_for_what_a_plain_crash_does(store):
    store.plant("")
    Path("store.py").write_text(Path("store.py").read_text().replace('get("table") | ', ""))
    store.select(ACTION, KILL, "rename")
    assert store.explore() == 1
    causes = [one for one in store.messages if one["type"] == "point"]
    assert all(one["point"] is None for one in causes) and any(one["trials"] for one in causes)


@runs_servers
def test_a_call_that_never_comes_is_missed(store):
    store.plant("")
    store.select(ACTION, KILL, "write next", nth=1000)
    assert store.explore() == 5
    assert [*store.summary["unjudged"]] == [MISSED] and not store.summary["points_tried"]


@runs_servers
@pytest.mark.parametrize(
    ("defects", "fault", "why"),
    [("", "pause", "lacks faults"), ("no_files", "crash", "write no file")],
)
def test_without_fault_points_orders_are_explored(store, defects, fault, why):
    store.plant(defects, [fault])
    assert store.explore("--max-executions 1") == 0 and why in store.text
    assert store.summary["algorithm"] != "points" and store.summary["depth"] > 0


@runs_servers
@pytest.mark.parametrize(("defect", "code"), [("ignores_failed_syncs", 1), ("", 0)])
def test_a_power_loss_follows_a_failed_sync(store, defect, code):
    store.plant(f"never_compacts {defect}", ["crash", "disk_error", "power_loss"])
    store.select(STEADY_WORK, IO_ERROR, "sync log", stops_early=True)
    assert store.explore() == code, store.text


@runs_servers
def test_a_failure_is_not_dropped_when_the_time_ends_before_its_controls(store, monkeypatch):
    accept = engine.PointSearch._accept

    def end_the_time(search, result):
        monkeypatch.setattr(PointExploration, "_find_limit", lambda *_: SearchEnd.SECONDS)
        return accept(search, result)

    monkeypatch.setattr(engine.PointSearch, "_accept", end_the_time)
    store.plant("steady_work")
    store.select(STEADY_WORK, KILL, "write table")
    assert store.explore("-j 1") == 1 and store.summary["executions"] == 1, store.text


def vary_the_defect(store):
    store.plant("")
    program, target = Path("store.py"), Path("target.py")
    program.write_text(program.read_text().replace("file.read().split()", "[sys.argv.pop()]"))
    varied = 'settings={"bug": "none"}, vary={"bug": ["none", "steady_work"]}, recovery'
    text = (
        target.read_text().replace('"python3', 'lambda bug: f"python3').replace("recovery", varied)
    )
    target.write_text(text.replace('defects"', 'defects {bug}"'))
    store.select(STEADY_WORK, KILL, "write table")


@runs_servers
def test_a_finding_under_a_varied_setting_outlasts_its_command(store, monkeypatch):
    vary_the_defect(store)
    with monkeypatch.context() as patch:  # The command dies as soon as it has seen the finding.
        patch.setattr("demi.cli.explore_points.describe_cause", lambda _: pytest.fail("killed"))
        with pytest.raises(pytest.fail.Exception):
            store.explore("--resume rest.json")
    assert json.loads(Path("rest.json").read_text())["further"][0]["results"]
    assert store.demi("replay 1") == 1, store.text
    assert store.explore("--resume rest.json") == 1
    assert store.summary["varied"] == [{"bug": "none"}, {"bug": "steady_work"}]


@runs_servers
def test_the_function_tries_the_same_points(store):
    vary_the_defect(store)
    result = demi.explore("target.py", minimize=False)
    assert (result.exit_code, result.result.algorithm) == (1, "points")


@runs_servers
def test_the_trials_of_an_earlier_machine_are_made_again_and_a_later_one_is_refused(store):
    store.plant("mapped")
    resume = "--max-executions 1 --resume rest.json --require-complete"
    assert store.explore(resume) == 5
    file = Path("rest.json")
    saved = json.loads(file.read_text())
    stale = [{"flaw": "stale"}] * 3
    file.write_text(json.dumps({**saved, "machine": 9, "points": "others", "results": stale}))
    assert store.explore(resume) == 5
    results = json.loads(file.read_text())["results"]
    assert len(results) > 3 and not any(result["flaw"] for result in results)
    (original,) = Path().glob("rest.json.*.orig")
    assert json.loads(original.read_text())["results"] == stale
    for newer in {"machine": 99}, {"version": 3}, {"versions": {"workload_version": 99}}:
        file.write_text(later := json.dumps(saved | newer))
        assert store.explore(resume) == 2 and file.read_text() == later


@runs_servers
@pytest.mark.needs("cc")
def test_brief_damage_is_still_there_when_the_program_is_slower(store):
    shutil.copytree(SOURCES.parents[1] / "contract/projects/store", ".", dirs_exist_ok=True)

    def build(old="", new=""):
        Path("store.c").write_text(Path("store.c").read_text().replace(old, new))
        subprocess.run(["cc", "-g", "store.c", "-o", "store"], check=True)

    build()
    store.select(STEADY_WORK, NO_SPACE, "write draft")
    assert store.demi("explore store.py:error --no-minimize") == 1
    assert "save (store.c:18)" in store.only("violation")["point"]["callers"]
    build("sendto(", "usleep(20000);\nsendto(")
    assert store.demi("again 1 -j 1") == 1, store.text


def visits_of(*calls):
    return [
        Visit(STEADY_WORK, 5, "n1", DiskCall(*call.split(" ", 1)), ("save",), 1, False)
        for call in calls
    ]


@pytest.mark.parametrize("files", [20, 200])
def test_more_files_give_no_more_points(files):
    names = ["".join(chr(110 + int(digit)) for digit in str(at)) for at in range(files)]
    calls = [f"create {name}.sst" for name in names] + [f"write log.{at:x}" for at in range(files)]
    assert {*number_points(visits_of(*calls))} == {0, 1}


def test_trials_alternate_begin_at_a_rename_and_share_the_kill_at_a_sync():
    visits = visits_of("write a", "sync a", "rename a to b")
    trials = list_trials(Survey({"n1": {"crash"}}, visits))
    assert [(one.is_kill, one.covers) for one in trials if not one.point.stops_early] == [
        *((True, (2, 1)), (False, (2,)), (True, (0,)), (False, (0,)), (False, (1,)))
    ]


def test_a_call_after_a_truncation_precedes_its_like_elsewhere():
    appending, *rewriting = visits_of("write log", "truncate log", "write log")
    visits = [appending, *(one._replace(step=9, stack=("compact",)) for one in rewriting)]
    kills = [one for one in list_trials(Survey({"n1": {"crash"}}, visits)) if one.is_kill]
    assert [one.step for one in kills] == [9, 9, 5]


def test_files_that_are_never_removed_are_named():
    visits = visits_of("create log.1", "create log.2", "create t1", "create t2", "unlink t1")
    assert Survey({}, visits).list_growing_files() == ["log.#"]


def test_kills_are_at_one_place_whoever_has_asked_for_the_operation():
    kill, *_ = list_trials(Survey({"n1": {"crash"}}, visits_of("write log")))
    stacks = ("put", "append", "add"), ("put", "append", "migrate"), ("put", "rotate", "add")
    adding, migrating, rotating = (
        replace(kill, step=at, covers=(at,), stack=stack) for at, stack in enumerate(stacks)
    )
    assert is_same_place(adding, migrating) and not is_same_place(adding, rotating)


def test_one_error_for_another_file_of_the_first_start_has_a_cause_of_its_own():
    kill, *_ = list_trials(Survey({"n1": {"crash"}}, visits_of("write log")))
    log, settings = (
        replace(kill, point=replace(kill.point, call=call, phase=FIRST_START))
        for call in ("create log", "write settings")
    )
    assert may_leave_same_damage(kill, log) and may_leave_same_damage(log, settings)
    assert not may_leave_same_damage(kill, settings)


@pytest.mark.parametrize(
    ("symbol", "name"),
    [
        ("_RNvMs1_NtCs7hT3_5store3logNtB5_7Segment6append", "store::log::Segment::append"),
        (
            "_ZN46_$LT$store..Log$u20$as$u20$core..ops..Drop$GT$4drop17h0123456789abcdefE",
            "<store::Log as core::ops::Drop>::drop",
        ),
        ("_RNCNvCs7hT3_5stores_7version0B3_", "store::version::{closure}"),
        ("_RNvCs7hT3_5storeu9gre_6ka8i", "store::größe"),
        (
            "_RNvXCs7hT3_5storeINtB2_3LogAhj4_ENtNtCs1_4core3ops4Drop4drop",
            "<store::Log as core::ops::Drop>::drop",
        ),
        ("_RNvMNtCs1_4core3ptrPu7is_nullCs7hT3_5store", "core::ptr::<impl *const ()>::is_null"),
        ("_RNvCs7hT3_5store9cut", "_RNvCs7hT3_5store9cut"),
        ("_ZN5store3Log6appendEPKc", "store::Log::append"),
    ],
)
def test_callers_are_demangled(symbol, name):
    assert name_caller(symbol) == name


def test_a_counter_in_capital_letters_is_one_pattern():
    assert DiskCall("write", "snap.000000000000C894.new").pattern == "write snap.#.new"


def test_errors_differ_by_their_words_alone():
    assert is_same_error("bad record 17 in data/a", "bad record 4 in data/b")
    assert not is_same_error("bad record 17", "bad header 17")


@pytest.mark.parametrize("args", [None, {"call": "x", "nth": 0}, {"call": "x", "effect": "EBADF"}])
def test_invalid_arguments_are_refused(args):
    point = AtDiskCall("write log", before=("sync log",))
    assert parse_point(point.at("n1")) == point
    with pytest.raises(TargetError):
        parse_point(kinds.DISK_POINT.at("n1", args=args))
