"""Which findings are the same, what a baseline covers, and which verdict follows."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.core.clusters.guarantees import BrokenRun
from demi.core.errors import ExitCode, UsageError
from demi.core.exercise import Exercise, Gap
from demi.core.identity import Identity
from demi.core.invariant import Behaviour, Severity
from demi.core.shards import Shard
from demi.engine.verdict import completed_runs, decide
from demi.store.baseline import FILE_NAME, Baseline, KnownFinding

LOST_VIEW = Behaviour("wrong state", ("POST /look",), ("table items.views",), "", ("items",))
AT_SAVE = "Serial/wrong state: table items in save:1a2b"


def race(fingerprint=AT_SAVE, severity=Severity.FAILURE, **changes) -> Identity:
    behaviour = LOST_VIEW._replace(**changes)
    return Identity(fingerprint, severity, behaviour, fingerprint, behaviour.tables)


@pytest.mark.parametrize(
    ("other", "is_same"),
    [
        (race("Serial/wrong state: table items in renamed:1a2b"), True),
        (race(severity=Severity.POSSIBLE), True),
        (race(operations=("POST /look", "POST /sell")), True),
        (race("Serial/other line", operations=("POST /look", "POST /sell")), False),
        (race(operations=("POST /sell",)), False),
        (race(places=("table items.stock", "table items.views")), False),
        (race(client="session"), False),
        (race(grade="extra success"), False),
    ],
)
def test_a_race_is_identified_by_its_behaviour(other: Identity, is_same: bool) -> None:
    assert race().covers(other) == is_same


def test_a_possible_finding_does_not_cover_a_certain_one() -> None:
    assert not race(severity=Severity.POSSIBLE).covers(race())


def test_an_old_entry_covers_what_it_did_until_it_is_written_anew(tmp_path: Path) -> None:
    entry = f'[[finding]]\nfingerprint = "{AT_SAVE}"\nseverity = "failure"\ntables = ["items"]\n'
    unseen = entry.replace("save", "other")
    (tmp_path / FILE_NAME).write_text(entry + unseen)
    old = Baseline.load(tmp_path)
    lost_stock = race(operations=("POST /sell",), places=("table items.stock",))
    assert old.covers(lost_stock) and old.is_outdated_for(lost_stock)
    assert not old.covers(race(tables=("items", "orders")))
    old.extend([KnownFinding(race(), 'test_"é"\x7f')])
    new = Baseline.load(tmp_path)
    assert new.covers(race()) and not new.is_outdated_for(race())
    assert not new.covers(lost_stock)
    assert new.covers(race(AT_SAVE.replace("save", "other"), operations=("POST /other",)))
    assert 'test_"é"\x7f' in [entry.test for entry in new.entries]


@pytest.mark.parametrize("version", ["5", '"2"', "true", "0"])
def test_an_unknown_version_is_refused_and_left_alone(tmp_path: Path, version: str) -> None:
    (tmp_path / FILE_NAME).write_text(f"version = {version}\n")
    with pytest.raises(UsageError, match="has version"):
        Baseline.load(tmp_path)


@pytest.mark.parametrize(
    ("failures", "evidence", "options", "code"),
    [
        ([], Exercise(), {}, ExitCode.NOTHING),
        ([], completed_runs(1), {}, ExitCode.OK),
        ([], completed_runs(1, {"a test": "it needs a server"}), {}, ExitCode.NOTHING),
        ([], Exercise(1, unconfirmed={"a bug": "it did not repeat"}), {}, ExitCode.NOTHING),
        ([], Exercise(), {"is_nothing_selected": True}, ExitCode.OK),
        ([], Exercise(unchecked={"a": "b"}), {"is_nothing_selected": True}, ExitCode.NOTHING),
        ([], completed_runs(1), {"tests_fail": True}, ExitCode.VIOLATION),
        ([race()], Exercise(), {}, ExitCode.VIOLATION),
        ([race()], completed_runs(1), {"is_interrupted": True}, ExitCode.INTERRUPTED),
    ],
)
def test_exit_code_0_needs_evidence(failures, evidence, options, code) -> None:
    assert decide(failures, evidence, **options).exit_code == code


def test_each_name_belongs_to_one_shard() -> None:
    shards = [Shard.parse(f"{part}/3") for part in (1, 2, 3)]
    owners = [[shard for shard in shards if shard.has(f"test_{n}")] for n in range(30)]
    assert {len(found) for found in owners} == {1}
    assert {found[0] for found in owners} == {*shards}


@pytest.mark.parametrize("text", ["0/2", "3/2", "2", "a/b", "1/0"])
def test_a_shard_that_does_not_exist_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="names no shard"):
        Shard.parse(text)


def test_two_writers_of_a_baseline_lose_nothing(tmp_path: Path) -> None:
    first, second = Baseline.load(tmp_path), Baseline.load(tmp_path)
    one, other = race(), race(operations=("POST /sell",))
    first.extend([KnownFinding(one)])
    second.extend([KnownFinding(other)])
    written = Baseline.load(tmp_path)
    assert written.covers(one) and written.covers(other)
    assert "version = 4" in written.path.read_text()


def test_a_flaky_test_is_new_once_it_always_fails(tmp_path: Path) -> None:
    old = Identity("passes/test_order/assert", Severity.FAILURE)
    flaky, broken = old._replace(is_flaky=True), old._replace(is_flaky=False)
    Baseline.load(tmp_path).extend([KnownFinding(old)])
    assert Baseline.load(tmp_path).covers(
        broken
    )  # An earlier entry keeps covering what it covered.
    Baseline.load(tmp_path).extend([KnownFinding(flaky)])
    renewed = Baseline.load(tmp_path)
    assert (len(renewed.entries), renewed.covers(flaky), renewed.covers(broken)) == (1, True, False)
    renewed.extend([KnownFinding(broken)])
    assert Baseline.load(tmp_path).covers(flaky) and Baseline.load(tmp_path).covers(broken)


LEAK = Behaviour("note", ("POST /orders",), ("response of POST /orders.card",), "")
REFUSAL = Behaviour("note", ("POST /orders",), ("status of POST /orders",), "")


@pytest.mark.parametrize(
    ("note", "is_raised"),
    [
        (Identity("test/test_a.py::test_a/AssertionError@test_a:0926", Severity.NOTE), True),
        (Identity("Serial/note: response of POST /orders", Severity.NOTE, LEAK), True),
        (Identity("Serial/note: status of POST /orders", Severity.NOTE, REFUSAL), False),
    ],
)
def test_a_note_of_an_older_baseline_covers_its_finding_under_todays_grade(
    tmp_path: Path, note: Identity, is_raised: bool
) -> None:
    possible = note._replace(severity=Severity.POSSIBLE)
    (tmp_path / FILE_NAME).write_text(f"version = 3\n{KnownFinding(note).as_toml()}")
    old = Baseline.load(tmp_path)
    assert old.covers(note) and old.covers(possible) == is_raised
    assert not old.covers(note._replace(severity=Severity.FAILURE))
    assert old.extend([]).covers(possible) == Baseline.load(tmp_path).covers(possible) == is_raised
    (tmp_path / FILE_NAME).write_text(f"version = 4\n{KnownFinding(note).as_toml()}")
    assert not Baseline.load(tmp_path).covers(possible)


@pytest.mark.parametrize(
    "seen",
    [
        Exercise(counted_failures={"lost"}),
        Exercise(guarantees_broken={BrokenRun("durability", 1, "lost", True, False)}),
    ],
)
@pytest.mark.parametrize("is_nothing_selected", [False, True])
def test_a_counted_failure_passes_only_if_it_is_excused(
    seen: Exercise, is_nothing_selected: bool
) -> None:
    evidence = completed_runs(5)
    evidence.add(seen)
    evidence.excused_failures.add("another")
    decision = decide((), evidence, is_nothing_selected=is_nothing_selected)
    assert decision.exit_code is ExitCode.NOTHING
    assert decision.gap is not None and decision.gap.gap is Gap.UNCONFIRMED
    evidence.excused_failures.add("lost")
    assert decide((), evidence, is_nothing_selected=is_nothing_selected).exit_code is ExitCode.OK
