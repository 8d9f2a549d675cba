"""A relay shows the mistakes in snapshots and logs, and blames no store for its own load."""

import re
import shutil
from functools import partial
from pathlib import Path

import pytest
from small_cluster import ENVIRONMENT

from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story
from demi.trace.codec import load
from tests.verdicts.guarantees.projects import Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
REGISTERS = "write=ops.write, read=ops.read_key"
SET = "add=ops.add, read=ops.read_all"
WORKLOADS = {
    "registers": REGISTERS,
    "stale keys": f"{REGISTERS}, stale_reads=True",
    "set": SET,
    "log": "append=ops.add, read=ops.read_all",
    "queue": "enqueue=ops.add, dequeue=ops.take",
}
FIRST_PAIR = 0
WITH_POWER_LOSS = 3
"""The seeds of the relay that kills at the first pair of changes, and of one whose last leg loses power."""


class Store(Project):
    def __init__(self, folder, monkeypatch, switches="", options=REGISTERS, servers=3):
        self.folder = folder
        self._monkeypatch = monkeypatch
        shutil.copytree(Path(__file__).with_name("project"), folder, dirs_exist_ok=True)
        names = [f"n{number + 1}" for number in range(servers)]
        command = "python3 -S store.py switches {%s} " + " ".join(f"{{{one}}}" for one in names)
        commands = {name: command % name for name in names}
        (folder / "target.py").write_text(
            "import demi\nimport operations as ops\n"
            f"target = demi.replicated('store', {commands}, connect=ops.connect, {options})\n"
        )
        self.plant(switches)

    def plant(self, defects):
        (self.folder / "switches").write_text(defects)

    def relay(self, seed=FIRST_PAIR, tactics="", options="--each --no-minimize", runs=1):
        """Make some relays, and return the rows that they have broken."""
        tactics += "" if "failed_writes" in tactics else ",-failed_writes"
        self._monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", f"relay,-last_power_loss,{tactics}")
        self.demi(f"fuzz target.py --seed {seed} -n {runs} -j 1 --no-coverage {options}")
        return {*self.list_rows("broken"), *self.list_rows("possibly broken")}

    def reason(self, row):
        return self.table()[row]["reason"]


@pytest.fixture
def store(tmp_path, monkeypatch):
    return partial(Store, tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("mistake", "seed", "rows"),
    [
        ("not_restored", FIRST_PAIR, {"durability", "compaction"}),
        ("install_not_loaded", FIRST_PAIR, {"durability", "compaction"}),
        ("install_not_saved", FIRST_PAIR, {"durability", "compaction"}),
        ("log_not_reopened", FIRST_PAIR, {"durability", "compaction"}),
        ("tail_dropped", FIRST_PAIR, {"durability", "compaction"}),
        ("old_snapshot_removed", FIRST_PAIR, {"durability", "compaction"}),
        ("first_entry_wins every=0", FIRST_PAIR, {"durability"}),
        ("in_place", FIRST_PAIR, {"restart", "compaction"}),
        ("install_in_place", FIRST_PAIR, {"restart", "compaction"}),
        ("unsynced_snapshot", WITH_POWER_LOSS, {"restart", "compaction"}),
        ("no_transfer", FIRST_PAIR, {"majority", "catch_up"}),
        ("first_snapshot_sent", FIRST_PAIR, {"majority", "catch_up"}),
        ("no_first_entry every=0", FIRST_PAIR, {"majority"}),
    ],
)
def test_each_mistake_breaks_its_rows(store, mistake, seed, rows):
    assert store(mistake).relay(seed) == rows


@pytest.mark.soak  # Examining the events of such a run takes minutes.
@pytest.mark.parametrize(
    ("mistake", "most_faults", "has_fill"),
    [("not_restored", 3, True), ("no_first_entry every=0", 2, False)],
    ids=["loss", "standstill"],
)
def test_a_finding_of_a_relay_shrinks_to_its_cause(store, mistake, most_faults, has_fill):
    project = store(mistake)
    project.relay(options="--no-minimize")
    assert project.demi("minimize 1 -j 1 -o small.jsonl") == 0
    chart = chart_of(load(project.folder / "small.jsonl"))
    assert 0 < len(chart.faults) <= most_faults and len(chart.reproducer.operations) <= 4
    assert sum("compact" in event.text for event in tell_story(chart)) == has_fill
    assert project.demi("replay small.jsonl --target target.py") != 0
    # Under a scenario the clients would write, which ends that standstill.
    assert (project.demi("export small.jsonl --target target.py --to scenario") == 0) == has_fill


def test_the_correct_twin_holds_in_the_rows_of_compactions(store):
    project = store()
    assert not project.relay(runs=2)
    assert {"compaction", "catch_up"} <= {*project.list_rows("held")}


def test_a_row_does_not_hold_until_each_pair_of_changes_has_had_its_kills(store):
    project = store("marks_progress")
    assert not project.relay()
    assert re.match(r"\d+ tests? left, which --verbose lists", project.reason("compaction"))
    assert "durability" in project.list_rows("held")


def test_writes_are_not_said_to_survive_before_a_chain_and_a_relay(store, monkeypatch):
    project = store("every=0")
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "chain,relay")
    assert project.demi("fuzz target.py --seed 0 -n 1 -j 1 --no-coverage --each") == 0
    assert (
        project.reason("durability")
        == "no run has tested each server's own copy; search for longer"
    )
    assert "recovery" in project.list_rows("held")


def test_a_failure_before_a_known_compaction_is_not_blamed_on_the_threshold(store):
    project = store("primary marks_progress=in_place", SET, 2)
    assert "restart" in project.relay(tactics="episodes", runs=2)
    assert project.reason("catch_up") == "a failure came first"


@pytest.mark.parametrize("workload", [*WORKLOADS][1:])
def test_every_workload_that_stores_data_gets_a_relay(store, workload):
    project = store("not_restored", WORKLOADS[workload])
    assert "compaction" in project.relay()
    project.plant("")
    assert not project.relay()
    assert "compaction" in project.list_rows("held")


@pytest.mark.parametrize("servers", [1, 2, 3])
def test_a_primary_and_its_backups_are_restarted_instead(store, servers):
    project = store("primary not_restored", SET, servers)
    assert project.relay() & {"compaction", "catch_up"}
    project.plant("primary")
    assert not project.relay(runs=2)  # Only one of them lets a backup catch up without a kill.
    held = {"compaction", "catch_up"} if servers > 1 else {"compaction"}
    assert held <= {*project.list_rows("held")}


def test_a_backup_that_gets_no_snapshot_does_not_catch_up(store):
    assert store("primary no_transfer", SET, 2).relay() == {"replicas_agree", "catch_up"}


@pytest.mark.parametrize("habit", ["rotates", "rotates=copy", "slow_catch_up"])
def test_a_store_that_never_compacts_is_not_blamed(store, habit):
    project = store(f"every=0 {habit}")
    assert not project.relay()
    assert "durability" in project.list_rows("held")
    assert project.reason("compaction").startswith("no compaction was seen in 162 writes; lower")


def test_a_read_that_returns_only_one_page_ends_the_fill(store):
    project = store("every=0 page=155", SET)
    assert not project.relay()
    assert "reads failed or lacked values" in project.reason("compaction")


@pytest.mark.parametrize(
    ("options", "untested"),
    [("faults=['isolate']", {"compaction": "add crash to faults="}), ("endpoints=['n1']", {})],
)
def test_a_store_gets_the_legs_that_it_allows(store, options, untested):
    is_primary = "endpoints" in options
    project = store("primary" if is_primary else "", f"{REGISTERS}, {options}")
    assert not project.relay()
    assert {row: project.reason(row) for row in untested} == untested
    assert ("compaction" if is_primary else "catch_up") in project.list_rows("held")


def test_a_threshold_of_a_thousand_is_reached_without_a_change(store):
    project = store("every=1000 not_restored")
    assert project.relay(tactics="long_fill") == {"durability", "compaction"}
    assert project.demi("replay 1") == 1
    story = [
        event.text
        for event in tell_story(chart_of(load(next(project.folder.glob("traces/*.jsonl")))))
    ]
    assert re.fullmatch(
        r"9\d\d writes; .*compacts? .* files", next(one for one in story if "writes" in one)
    )


def test_every_third_run_ends_with_a_power_loss(store, monkeypatch):
    project = store("no_sync every=0")
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "restarts")
    project.demi("fuzz target.py --seed 300 -n 3 -j 1 --no-coverage --each --no-minimize")
    assert project.list_rows("possibly broken") == ["power_loss"]


@pytest.mark.parametrize(("mistake", "rows"), [("torn_record_kept", ["power_loss"]), ("", [])])
def test_a_write_is_torn_before_the_last_power_loss(store, monkeypatch, mistake, rows):
    project = store(f"every=0 {mistake}")
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "relay")
    project.demi(f"fuzz target.py --seed {FIRST_PAIR} -n 1 -j 1 --no-coverage --each --no-minimize")
    assert project.list_rows("possibly broken") == rows


@pytest.mark.parametrize(("mistake", "rows"), [("removals_unsynced", ["power_loss"]), ("", [])])
def test_a_power_loss_follows_a_removal_at_once(store, monkeypatch, mistake, rows):
    project = store(f"every=0 {mistake}", f"{REGISTERS}, remove=ops.delete")
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "restarts,last_power_loss")
    project.demi("fuzz target.py --seed 0 -n 1 -j 1 --no-coverage --no-minimize")
    assert (project.list_rows("broken"), project.list_rows("possibly broken")) == ([], rows)


@pytest.mark.parametrize("mistake", ["leader_unsynced", "start_unsynced", ""])
def test_a_power_loss_is_aimed_at_unsynced_data(store, monkeypatch, mistake):
    project = store(f"every=0 {mistake}")
    # This store gets no long partition, but asking for one makes the search measure its failover.
    tactics = "smallest_faults,long_partition,last_power_loss"
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", tactics)
    project.demi("fuzz target.py --seed 0 -n 1 -j 1 --no-coverage --no-minimize")
    expected = ["power_loss"] * bool(mistake)
    assert (project.list_rows("broken"), project.list_rows("possibly broken")) == ([], expected)


LISTS_ERRORS = f"{REGISTERS}, faults=['crash', 'disk_full', 'disk_error']"


@pytest.mark.parametrize(
    "mistake",
    [
        "write_error_ignored every=0",
        "sync_error_ignored every=0",
        "snapshot_error_ignored",
        "install_error_ignored",
    ],
)
def test_an_ignored_error_loses_a_write(store, mistake):
    project = store(mistake, LISTS_ERRORS)
    project.relay(tactics="failed_writes", options="--no-minimize")
    assert project.list_rows("broken") == ["failed_write"]


def test_a_server_that_stops_on_an_error_survives_it(store):
    project = store("every=0")
    assert not project.relay(tactics="failed_writes")
    assert "failed_write" in project.list_rows("held")


def test_an_error_that_the_target_does_not_list_is_only_possible(store):
    project = store("write_error_ignored every=0")
    project.relay(tactics="failed_writes", options="--no-minimize")
    assert project.list_rows("possibly broken") == ["failed_write"]
    assert not project.list_rows("broken")


@pytest.mark.parametrize(
    "workload",
    [f"{REGISTERS}, remove=ops.delete", f"{SET}, remove=ops.discard"],
    ids=["registers", "set"],
)
def test_a_removed_value_must_not_return(store, workload):
    project = store("removals_dropped every=0", workload)
    assert project.relay(options="--no-minimize") == {"removals"}
    project.plant("every=0")
    assert not project.relay()
    assert "removals" in project.list_rows("held")


def test_a_value_is_removed_that_a_killed_server_has_in_a_temporary_file(store):
    project = store("draft_merged", f"{REGISTERS}, remove=ops.delete")
    assert project.relay(options="--no-minimize") == {"removals", "compaction"}
    project.plant("")
    assert not project.relay()
    assert "removals" in project.list_rows("held")


def test_a_transfer_is_cut_between_two_of_its_messages(store):
    project = store("halves=one_suffices")
    assert project.relay(options="--no-minimize") == {"durability", "compaction"}
    project.plant("halves")
    assert not project.relay()


def test_several_writes_wait_behind_one_sync(store):
    assert store("shared_request every=0").relay(options="--no-minimize") == {"durability"}


def test_an_orderly_stop_follows_a_write_at_once(store):
    assert store("stop_skips every=0").relay(options="--no-minimize") == {"durability"}


def test_a_run_keeps_a_server_away_for_longer_than_the_promised_failover(store, monkeypatch):
    project = store("every=0", f"{REGISTERS}, faults=['crash'], failover=30")
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "restarts")
    project.demi("fuzz target.py --seed 1 -n 1 -j 1 --no-coverage --each")
    assert project.reason("majority").startswith("no fault of one server has outlasted failover=")
    project.demi("fuzz target.py --seed 2 -n 1 -j 1 --no-coverage --each")
    assert "majority" in project.list_rows("held")
