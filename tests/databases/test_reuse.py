"""Which scenes cost new workers."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from demi.core.errors import ExitCode
from demi.trace.codec import load


@pytest.mark.slow
def test_workers_that_cache_an_unwritten_table_are_reused_and_no_table_is_skipped(tmp_path):
    shutil.copytree(Path(__file__).parent / "project", tmp_path, dirs_exist_ok=True)
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    plugins = {
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTEST_ADDOPTS": "-p demi.pytest_plugin -p xdist.plugin",
    }

    def run(arguments):
        command = [sys.executable, "-m", *arguments.split()]
        return subprocess.run(
            command, cwd=tmp_path, env=os.environ | plugins, check=False
        ).returncode

    assert run("pytest -p keep_report --demi-races check_reuse.py") == ExitCode.VIOLATION
    workers = json.loads((tmp_path / "workers.json").read_text())
    assert workers["in_session"] == workers["plain"] == workers["caches_settings"]
    assert workers["caches_settings"] < workers["caches_stock"]
    _, skips = json.loads((tmp_path / "report.json").read_text())
    assert skips == []
    traces = {load(path).header.config["test"]: path for path in tmp_path.glob("traces/*.jsonl")}
    assert len(traces) == 4
    path = traces["check_reuse.py::test_task[caches_settings]"]
    assert run(f"demi replay {path.relative_to(tmp_path)}") == ExitCode.VIOLATION
