"""Failures of one symptom are told apart by their lines, and the store keeps what it has not sorted."""

import errno
import os
from dataclasses import replace
from pathlib import Path

import pytest

from demi.core.clusters.run_code import FindingCode, RunCode, RunLine
from demi.core.errors import TargetError
from demi.core.locations import CodePoint
from demi.core.reach import FileReach, FirstHit, Reach
from demi.engine.searching.hunt import decide_result
from demi.engine.searching.unreached import format_lcov, summarize_reach
from demi.engine.verdict import completed_runs
from demi.fuzzer.checkpoint import from_data, to_data
from demi.fuzzer.results import HuntResult, RefusedRuns
from demi.interpose.processes.coverage.reach_compiled import assign_functions
from demi.store import findings, originals
from demi.store.database import Purpose, begin, open_store
from demi.trace.codec import load

TRACE = load(Path(__file__).parents[2] / "traces" / "raft" / "raft-45.min.jsonl")


def run(*offsets, shape=0, has_restart=False):
    lines = frozenset(RunLine("a.py", "f", shape, offset) for offset in offsets)
    return RunCode(lines, lines, has_restart)


def with_seed(seed):
    return replace(TRACE, header=replace(TRACE.header, seed=seed))


def test_one_line_counts_in_a_small_program_but_not_in_a_large_one():
    assert not run(1, 2).is_same_bug(run(1, 2, 3))
    assert run(*range(1000)).is_same_bug(run(*range(100, 1100)))
    assert not run(*range(1000)).is_same_bug(run(*range(600, 1600)))


def test_neither_a_restart_nor_an_edit_makes_another_bug():
    assert run(1, 2).is_same_bug(run(1, 2, 7, 8, has_restart=True))
    assert not run(1, 3).is_same_bug(run(1, 2, 7, 8, has_restart=True))
    assert run(1, 2).is_same_bug(run(2, 3, shape=1))


def test_a_new_line_deserves_minimizing_twice():
    known = FindingCode((run(1, 2),))
    assert known.explains(run(1, 2)) and not known.explains(run(1))
    for _ in range(2):
        assert not known.explains(run(1, 2, 3))
        known = known.joined(FindingCode((run(1, 2),), run(1, 2, 3).lines))
    assert known.explains(run(1, 2, 3))


def test_a_provisional_finding_joins_its_bug_or_becomes_one(tmp_path):
    with open_store(tmp_path) as store:
        search = begin(store, Purpose("fuzz", "raft", {}, {}, "raft"), 1, 1)
        numbers = []
        for seed, lines in enumerate([run(1), run(1), run(2), run(1)]):
            entered = findings.enter(store, with_seed(seed), search, 1)
            assert len(findings.findings(store)) == len(set(numbers)) + 1
            found, _ = findings.record(
                store, with_seed(seed), search, seed, 1, entered=entered, code=FindingCode((lines,))
            )
            numbers.append(found.id)
        assert numbers == [1, 1, 2, 1]
        assert [(one.seen, one.trace.is_file()) for one in findings.findings(store)] == [
            (3, True),
            (1, True),
        ]


@pytest.mark.parametrize(("limit", "kept"), [(1 << 20, originals.MAX_ORIGINALS), (1, 1)])
def test_originals_stay_within_their_limits(tmp_path, monkeypatch, limit, kept):
    monkeypatch.setattr(originals, "MAX_ORIGINAL_BYTES", limit)
    with open_store(tmp_path) as store:
        found, _ = findings.record(
            store, TRACE, begin(store, Purpose("fuzz", "raft", {}, {}), 1, 1), 1, 1
        )
        for seed in range(6):
            originals.add_original(found, with_seed(seed))
        assert [load(path).header.seed for path in originals.list_originals(found)] == [
            *range(kept)
        ]
        findings.forget(store, found.id)
        assert originals.list_originals(found) == []


@pytest.mark.parametrize(("odd", "code"), [(10, 0), (11, 5)])
def test_many_odd_runs_make_a_search_inconclusive(odd, code):
    refused = (RefusedRuns(TargetError("it did not start"), odd, 3),)
    result = HuntResult(100, 1, (), {}, refused=refused, activity=completed_runs(9))
    assert decide_result(from_data(to_data(result))).exit_code == code


@pytest.mark.parametrize(("last_new", "is_growing"), [(3, False), (30, True)])
def test_coverage_outlasts_a_checkpoint_and_finds_a_named_threshold(tmp_path, last_new, is_growing):
    (tmp_path / "a.go").write_text("const most = 8 * 1024\nf()\nif size >= most {\ncompact()\n")
    hits = {2: FirstHit(0, False), 3: FirstHit(last_new, True)}
    reach = Reach({"a.go": FileReach(dict.fromkeys((2, 3, 4), "f"), hits)})
    resumed = from_data(to_data(HuntResult(40, 1, (), {}, reach=reach)))
    summary = summarize_reach(resumed.reach, 40, tmp_path)
    assert (summary.reached, summary.lines, summary.is_growing) == (2, 3, is_growing)
    assert [(one.limit, one.line) for one in summary.thresholds] == [(8192, 3)]


def test_overloads_are_different_functions():
    firsts = [
        CodePoint("a.cc", 1, "note"),
        CodePoint("a.cc", 5, "note"),
        CodePoint("a.cc", 9, "main"),
    ]
    assert {one.function for one in assign_functions(firsts, firsts)} == {
        "note@1",
        "note@5",
        "main",
    }


def test_lcov_names_a_source_that_cannot_be_reached_by_its_recorded_path(tmp_path, monkeypatch):
    reach = Reach({name: FileReach({2: "f"}, {}) for name in ("open.c", "closed/a.c")})
    (tmp_path / "open.c").touch()
    stat = os.stat

    def refuse(path, **options):  # Root may search any folder.
        if "closed" in str(path):
            raise PermissionError(errno.EACCES, "Permission denied")
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", refuse)
    rows = format_lcov(reach, tmp_path).splitlines()
    assert "SF:closed/a.c" in rows and f"SF:{tmp_path / 'open.c'}" in rows
