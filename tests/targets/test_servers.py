"""Targets of unmodified servers: `demi fuzz` finds what each is known for, and its trace repeats."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

import pytest
from needs import NEEDS, require

from demi.interpose.processes.programs.launch import missing
from tests.starter import run_demi

FOUND = [
    ("redis", ["redis-server", "redis-cli"], ["--seed", "1011"], "nothing_lost"),
    ("nats", ["nats-server"], ["--seed", "13"], "nothing_lost"),
    ("zookeeper", ["java", "/usr/share/java/zookeeper.jar"], ["--seed", "4"], "nothing_lost"),
    ("maelstrom", ["python3"], ["--seed", "1", "--bug", "old_read"], "Linearizability"),
    ("etcd_kv", ["etcd"], ["--seed", "1", "--bug", "stale_read"], "Linearizability"),
    ("etcd", ["etcd", "etcdctl"], ["--seed", "14"], "one_holder"),
    ("postgres", [], ["--seed", "1"], "Transactions/lost-update"),
    ("postgres", [], ["--seed", "1", "--bug", "write_skew"], "Transactions/G2"),
    ("mariadb", ["mariadbd"], ["--seed", "1"], "Transactions/lost-update"),
    ("mysql", ["mysqld"], ["--seed", "1"], "Transactions/lost-update"),
    ("postgres_failover", [], ["--seed", "2"], "nothing_lost"),
    ("nginx", ["nginx", "curl"], ["--seed", "1"], "paid_once"),
    ("mongodb", ["mongod"], ["--seed", "18"], "nothing_lost"),
    ("consul", ["consul"], ["--seed", "1", "--bug", "stale_read"], "Linearizability"),
    ("etcd", ["etcd", "etcdctl"], ["--seed", "64", "--bug", "late_write"], "no_late_write"),
    ("market", ["redis-server", "node"], ["--seed", "2"], "paid_is_sent"),
    (
        "market",
        ["redis-server", "node"],
        ["--seed", "2", "--set", "frameworks=true"],
        "paid_is_sent",
    ),
]
COMPILERS = {"c": "gcc", "go": "go", "java": "javac", "node": "node"}


def need(programs: list[str]) -> None:
    """Skip where these cannot run."""
    why, _ = missing()
    absent = [one for one in programs if shutil.which(one) is None and not Path(one).is_file()]
    if why or absent:
        pytest.skip(why or f"not installed: {', '.join(absent)}")


SHORT_SEARCHES = [
    case for case in FOUND if case[0] in ("maelstrom", "postgres", "mariadb", "market")
]
"""`test_recorded_clusters.py` replays what the long ones find."""


@pytest.mark.slow
@pytest.mark.parametrize(("target", "programs", "options", "finds"), SHORT_SEARCHES)
def test_the_known_violation_is_found(target, programs, options, finds, tmp_path):
    need(programs)
    require(*{target} & NEEDS.keys())
    environment = {name: text for name, text in os.environ.items() if not name.startswith("DEMI_")}
    hunt = run_demi(["fuzz", target, *options, "-j", "1", "--no-minimize"], tmp_path, environment)
    assert hunt.returncode == 1 and f"id        {finds}" in hunt.stdout, hunt.stdout + hunt.stderr


@pytest.mark.soak
@pytest.mark.parametrize(("target", "programs", "options", "finds"), FOUND)
def test_the_known_violation_is_found_minimized_and_repeats(
    target: str, programs: list[str], options: list[str], finds: str, tmp_path: Path
) -> None:
    need(programs)
    environment = {name: text for name, text in os.environ.items() if not name.startswith("DEMI_")}
    hunt = run_demi(["fuzz", target, *options, "--out", "t"], tmp_path, environment, 600)
    if "does not know" in hunt.stderr or "is not installed" in hunt.stderr:
        pytest.skip(hunt.stderr)  # an older server, or none
    assert hunt.returncode == 1, hunt.stderr
    assert f"id        {finds}" in hunt.stdout
    (minimized,) = (tmp_path / "t").glob("*.min.jsonl")
    again = run_demi(["replay", str(minimized), "--times", "5"], tmp_path, environment, 600)
    assert "5 times, each identical" in again.stdout, again.stdout + again.stderr
    picture = run_demi(["view", str(minimized), "--plain"], tmp_path, environment).stdout
    folded = re.search(r"showing (?:the steps that matter: )?(\d+)(?:[,:]| rows)", picture)
    shown = folded or re.search(r"(\d+) events", picture)
    assert shown is not None and int(shown[1]) <= 40, picture


@pytest.mark.slow
@pytest.mark.parametrize("language", COMPILERS)
def test_a_small_server_of_each_language_sells_its_seat_twice_or_looks_again(
    language: str, tmp_path: Path
) -> None:
    need([COMPILERS[language]])
    environment = {name: text for name, text in os.environ.items() if not name.startswith("DEMI_")}
    hunt = ["fuzz", "seats", "--seed", "1", "-j", "1", "--no-minimize"]
    found = run_demi([*hunt, "-n", "60", "--bug", language], tmp_path, environment, 300)
    assert "VIOLATED n1 sold its seat 2 times" in found.stdout, found.stderr
    settings = ["--set", f"language={language}", "--set", "careful=true"]
    clean = run_demi([*hunt, "-n", "12", *settings], tmp_path, environment, 300)
    assert clean.returncode == 0 and "not found in 12 runs" in clean.stdout, clean.stdout
