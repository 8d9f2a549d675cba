"""Chains on the Raft store of the benchmark, and on a cluster that has no failover."""

import shutil
import subprocess
from pathlib import Path

import pytest
from small_cluster import ENVIRONMENT, SmallCluster

from demi.core.cues import AtStep
from demi.fuzzer.clusters.chains import count_earlier_chains
from demi.trace.codec import load

STORES = Path(__file__).parents[2] / "benchmarks/clusters/stores"


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    folder = shutil.copytree(STORES / "raft", tmp_path_factory.mktemp("store") / "raft")
    shutil.copytree(STORES / "common", folder, dirs_exist_ok=True)
    subprocess.run(["go", "build", "-o", "server"], cwd=folder, check=True)
    return folder


@pytest.fixture
def store(built, tmp_path, monkeypatch):
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "chain")
    shutil.copytree(built, tmp_path, dirs_exist_ok=True)
    return SmallCluster(tmp_path)


def test_any_three_runs_in_a_row_have_a_chain_and_another_run():
    numbers = [*map(count_earlier_chains, range(20))]
    assert [one for one in numbers if one is not None] == [*range(8)]
    for first in range(len(numbers) - 2):
        assert {one is None for one in numbers[first : first + 3]} == {True, False}


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_the_correct_store_passes_a_chain_whose_elections_are_interrupted(store):
    assert store.fuzz("-n 1", "target.py:checked") == 0
    elections = store.last("summary")["activity"]["elections"]
    assert elections["seen"] >= elections["interrupted"] >= 5


@pytest.mark.slow
@pytest.mark.needs("ptrace", "go")
def test_a_chain_finds_a_voter_that_compares_only_lengths(store):
    assert store.fuzz("-n 8 --no-minimize --set mistake=longest_log", "target.py:checked") == 1
    (path,) = store.folder.glob(".demi/**/*.jsonl*")
    cues = [one.external().cue for one in load(path) if one.is_external]
    assert any(cue and isinstance(cue.after, AtStep) and cue.actor for cue in cues)
    assert store.demi("replay 1") == 1


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_cluster_without_a_failover_gets_no_chain(tmp_path):
    cluster = SmallCluster(tmp_path)
    cluster.write_target(faults=["crash", "cut"], endpoints=["n1"])
    assert cluster.fuzz("-n 3") == 0
    assert "chain" not in cluster.text and "elections" not in cluster.text
