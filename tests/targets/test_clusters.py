"""The targets whose start takes many seconds, and whose runs therefore branch from a checkpoint."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from demi.trace.codec import load
from tests.starter import run_demi

pytestmark = [pytest.mark.soak, pytest.mark.needs("ptrace")]
TIMEOUT_SECONDS = 3600


def fuzz(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Search a target, check that its runs branch, and skip the test if its servers are missing."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("DEMI_")}
    words = ["fuzz", *arguments, "--seed", "1", "-j", "1", "--out", "t"]
    search = run_demi(words, folder, environment, TIMEOUT_SECONDS)
    if "is not installed" in search.stderr:
        pytest.skip(search.stderr)
    printed = " ".join((search.stdout + search.stderr).split())
    assert "all runs share their first" in printed and "starts cold" not in printed, printed
    return search


@pytest.mark.parametrize(("target", "max_externals"), [("patroni", 4), ("rabbitmq", 4)])
def test_the_loss_of_acknowledged_data_is_found_and_minimized(
    target: str, max_externals: int, tmp_path: Path
) -> None:
    search = fuzz(tmp_path, target)
    assert search.returncode == 1, search.stdout + search.stderr
    (path,) = (tmp_path / "t").glob("*.min.jsonl")
    minimized = load(path)
    assert minimized.violation is not None and minimized.violation.invariant == "nothing_lost"
    assert sum(entry.is_external for entry in minimized) <= max_externals


@pytest.mark.parametrize(
    "arguments",
    [("patroni", "--set", "synchronous=true", "-n", "20"), ("apache_spark", "-n", "8")],
    ids=lambda arguments: arguments[0],
)
def test_a_correct_cluster_has_no_finding(arguments: tuple[str, ...], tmp_path: Path) -> None:
    search = fuzz(tmp_path, *arguments)
    assert search.returncode == 0, search.stdout + search.stderr
