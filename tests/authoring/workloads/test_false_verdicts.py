"""The verdicts on the stores in `cases/`, each of which was once judged wrongly."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

import demi
from demi.core.clusters.client_lines import FIRST_VALUE
from demi.core.exercise import FAULT, MIN_RUNS_FOR_VERDICT, Gap
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import tell_story

TARGETS = Path(__file__).parent / "cases" / "targets.py"
pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


@pytest.fixture(autouse=True)
def own_imports(monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())
    yield
    sys.modules.pop("wire", None)


def fuzz(name, runs):
    return demi.fuzz(f"{TARGETS}:{name}", seed=1, runs=runs, minimize=False)


@pytest.mark.parametrize("name", ["keepalive_lease", "reused_inode", "synced_symlink"])
def test_a_correct_store_passes(name):
    hunt = fuzz(name, 1)
    assert not hunt.violations and hunt.activity.injected


def test_a_store_with_one_copy_does_not_survive_its_damage():
    (found,) = fuzz("damaged_log", 5).violations
    told = [line for entry in found.run.trace if entry.is_external for line in entry.log]
    assert any("log-1" in line for line in told)


@pytest.mark.parametrize(
    ("name", "fingerprint"),
    [
        ("two_writers", "nothing_lost/"),
        ("one_server_twice", "nothing_lost/"),
        ("replicas_differ", "nothing_lost/servers disagree"),
    ],
)
def test_a_defect_shows_in_the_first_run(name, fingerprint):
    (found,) = fuzz(name, 1).violations
    assert found.violation.fingerprint.startswith(fingerprint)


def test_a_slow_recovery_passes_if_no_limit_is_stated():
    hunt = fuzz("slow_retry", 1)
    assert not hunt.violations and hunt.activity.injected


def test_a_value_that_was_read_and_is_on_no_server_is_not_waited_for():
    hunt = demi.fuzz(f"{TARGETS}:never_syncs_or_recovers", seed=4, runs=1, minimize=False)
    (found,) = hunt.violations
    assert found.violation.fingerprint == "nothing_lost/read, then lost/hang"
    assert found.run.trace.header.config["assumed_recovery"] == "300"
    assert found.violation.detail.evidence.seconds == 40


def test_a_fault_of_the_server_that_clients_use_outlasts_a_late_failover():
    (found,) = demi.fuzz(f"{TARGETS}:acknowledges_early", seed=5, runs=2, minimize=False).violations
    assert found.violation.invariant == "nothing_lost"
    story = [event.text for event in tell_story(chart_of(found.run.trace))]
    assert any(text.startswith("n2 (used by the clients) is") for text in story), story
    twin = demi.fuzz(f"{TARGETS}:waits_for_backups", seed=5, runs=2, minimize=False)
    assert not twin.violations and twin.activity.injected


def test_a_value_that_was_never_read_is_not_waited_for_if_all_servers_answer():
    (found,) = fuzz("drops_values", 1).violations
    assert found.violation.fingerprint == "nothing_lost/never read/hang"
    assert found.run.trace.header.config["assumed_recovery"] == "300"
    assert found.violation.detail.evidence.seconds == 40


def test_it_is_waited_for_while_its_server_is_still_starting():
    hunt = demi.fuzz(f"{TARGETS}:slow_start", seed=0, runs=1, minimize=False)
    assert not hunt.violations and hunt.activity.injected


def test_a_fault_that_finds_nothing_to_hit_is_not_completed():
    record = fuzz("no_files", 1).activity
    assert record.missed_faults == ["damage_file"] and record.left_out
    assert replace(record, runs=MIN_RUNS_FOR_VERDICT).inconclusive.gap is Gap.NO_FAULT


def test_a_fault_that_few_runs_have_not_drawn_is_only_untested():
    record = fuzz("no_files", 1).activity
    goals = {*record.goals, (FAULT, "terminate")}
    undrawn = replace(record, goals=goals, reached=record.reached | {(FAULT, "damage_file")})
    assert undrawn.missed_faults == ["terminate"]
    assert not replace(undrawn, runs=MIN_RUNS_FOR_VERDICT).overdue_faults
    assert replace(undrawn, runs=100).overdue_faults == ["terminate"]


def test_a_plain_script_lets_the_set_up_reach_the_disk_before_a_power_loss(monkeypatch):
    monkeypatch.setenv("DEMI_TACTICS", "smallest_faults")
    hunt = demi.fuzz(f"{TARGETS}:never_syncs", seed=4, runs=1, minimize=False)
    (found,) = hunt.violations
    assert found.violation.invariant == "nothing_lost"
    assert str(FIRST_VALUE) not in found.violation.detail.text
