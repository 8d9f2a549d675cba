"""When demi's temporary disk is full, demi says that, and does not blame or clear the application."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from needs import require

from demi.webapp.multiprocess.project import copy_project

pytestmark = pytest.mark.slow

IN_PROCESS = """
import sqlite3
from flask import Flask
app = Flask(__name__)
@app.post("/notes")
def add():
    with sqlite3.connect("notes.db") as db:
        db.execute("CREATE TABLE IF NOT EXISTS notes (text)")
        db.execute("INSERT INTO notes VALUES (zeroblob(200000))")
    return {}
"""
BESIDE_REDIS = """
import os, redis
from flask import Flask
app = Flask(__name__)
store = redis.Redis.from_url(os.environ["REDIS_URL"])
@app.post("/notes")
def add():
    with open(f"note-{store.incr('notes')}", "wb") as file:
        file.write(bytes(3_000_000))
    return {}
"""


@pytest.mark.parametrize(
    ("source", "size"),
    [
        (IN_PROCESS, "20k"),
        (IN_PROCESS, "200k"),
        (BESIDE_REDIS, "20k"),
        (BESIDE_REDIS, "2m"),
        ("", "8m"),
    ],
    ids=["sqlite 20k", "sqlite 200k", "redis 20k", "redis 2m", "postgres 8m"],
)
def test_a_full_temporary_disk_is_reported_as_that(site, source, size):
    unshare = ["unshare", "--mount"]
    if not shutil.which("unshare") or subprocess.call(
        [*unshare, "true"], stderr=subprocess.DEVNULL
    ):
        pytest.skip("a small disk needs a mount namespace")
    if source != IN_PROCESS:
        require("ptrace", "redis")
    (site.project / "app.py").write_text(source)
    if source == BESIDE_REDIS:
        site.environment["REDIS_URL"] = "redis://localhost/0"
    mount = f'mount -t tmpfs -o size={size} none "$TMPDIR" && exec "$@" >result.jsonl'
    demi = [sys.executable, "-m", "demi", "--json", "fuzz", "app:app" if source else "postgres"]
    code, output = site.run(*unshare, "sh", "-c", mount, "sh", *demi, "-n", "4", "-j", "1")
    records = map(json.loads, (site.project / "result.jsonl").read_text().splitlines())
    errors = [record for record in records if record["type"] == "error"]
    assert code == 2 and len(errors) == 1, output
    assert "TMPDIR" in errors[0]["remedy"], errors


def test_a_temporary_folder_inside_the_project_is_not_copied_into_itself(tmp_path, monkeypatch):
    (tmp_path / "tmp").mkdir()
    (tmp_path / "app.py").touch()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    copy = Path(copy_project(tmp_path))
    assert copy.is_relative_to(tmp_path)
    assert sorted(path.name for path in copy.rglob("*")) == ["app.py", "tmp"]
