"""Programs with private files see their own changes, and the real files stay as they are."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from marks import one_in
from needs import require

from demi.confinement import landlock, shadow
from demi.core.errors import EnvironmentFailure
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.syscalls import copy_on_write
from demi.interpose.processes.world import ProcessWorld

from .conftest import USERS, snapshot

pytestmark = pytest.mark.needs("ptrace")
OPERATIONS = str(Path(__file__).with_name("file_operations.py"))


def fill(folder: Path) -> Path:
    (folder / "d/e").mkdir(parents=True)
    for name in ("a", "d/a", "d/b", "d/e/a"):
        (folder / name).write_text(f"content of {name}")
    (folder / "link").symlink_to("d/e")
    return folder


def run_node(*arguments: str, private_files: bool = True) -> tuple[list[str], tuple[str, ...]]:
    """Run Python twice in one world. Return the lines that begin with `=`, and the notices."""
    command = [sys.executable, "-S", *arguments]
    world = ProcessWorld({"n1": Server(command, ends=True, private_files=private_files)})
    try:
        logs = [line for _ in range(2) for line in world.reset(0).log]
        return [line for line in logs if line.startswith("=")] or logs, world.notices.take()
    finally:
        world.close()


@pytest.mark.slow
@pytest.mark.parametrize("seed", one_in(24, range(24)))
def test_a_program_sees_what_it_would_see_on_real_files(tmp_path, seed):
    real = [sys.executable, "-S", OPERATIONS, fill(tmp_path / "real"), str(seed)]
    expected = subprocess.run(real, capture_output=True, text=True, check=True).stdout.strip()
    before = snapshot(fill(tmp_path / "kept"))
    lines, notices = run_node(OPERATIONS, str(tmp_path / "kept"), str(seed))
    assert lines == [expected] * 2
    assert snapshot(tmp_path / "kept") == before
    assert not notices


def test_descriptors_of_real_files_change_nothing(tmp_path):
    before = snapshot(fill(tmp_path))
    source = f"""
import os
file = os.open("{tmp_path}/a", os.O_RDONLY)
os.fchmod(file, 0), os.utime(file, (1, 1)), os.chmod(f"/proc/self/fd/{{{{file}}}}", 0o600)
os.symlink("{tmp_path}/d", "inside"), os.unlink("inside/a")
print("=", os.listdir("{tmp_path}/d") == os.listdir("inside"), os.path.exists("{tmp_path}/d/a"))
"""
    assert run_node("-c", source)[0] == ["= True False"] * 2
    assert snapshot(tmp_path) == before


@pytest.mark.skipif(landlock.abi_version() < landlock.ABI_REFER, reason="no Landlock")
def test_a_write_that_is_not_redirected_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(copy_on_write, "paths_of", lambda name, arguments: ())
    before = snapshot(fill(tmp_path))
    source = f"import os\ntry: os.unlink('{tmp_path}/a')\nexcept PermissionError: print('=refused')"
    assert run_node("-c", source)[0] == ["=refused"] * 2
    assert snapshot(tmp_path) == before


def test_an_oversized_file_is_demis_own_failure(tmp_path, monkeypatch):
    monkeypatch.setattr(shadow, "COPY_BYTES_MAX", 4)
    with pytest.raises(EnvironmentFailure) as caught:
        run_node("-c", f"open('{fill(tmp_path)}/a', 'a')")
    assert caught.value.where == str(tmp_path / "a")


UPLOADS = """
import os
from pathlib import Path
import redis
from flask import Flask
UPLOADS = Path(os.environ["UPLOAD_DIR"])
store = redis.Redis.from_url(os.environ["REDIS_URL"])
app = Flask(__name__)
@app.post("/files")
def upload():
    (UPLOADS / f"new-{store.incr('count')}").write_text("uploaded")
    return {}
@app.delete("/files")
def clear():
    for file in UPLOADS.iterdir():
        file.unlink(missing_ok=True)
    store.delete("count")
    return {}
"""


def write_uploads(site) -> None:
    pytest.importorskip("flask"), pytest.importorskip("redis")
    require("redis")
    (site.project / "app.py").write_text(UPLOADS)
    (site.project / ".env").write_text("REDIS_URL=redis://localhost/0\nSECRET=very\n")
    (site.data / "mine.txt").write_text("kept")
    site.environment["UPLOAD_DIR"] = str(site.data)
    site.hand_over()


@pytest.mark.slow
@pytest.mark.parametrize("site", USERS, indirect=True)
def test_the_uploads_of_an_application_beside_a_server_stay(site):
    write_uploads(site)
    before = snapshot(site.data)
    command = ["fuzz", "app:app", "--seed", "1", "-n", "4", "-j", "1"]
    code, output = site.demi(*command)
    assert code in (0, 1), output
    assert snapshot(site.data) == before
    if site.data.stat().st_uid:  # Root's nodes have a layer above /tmp in any case.
        site.demi(*command, "--allow-escape", "file")
        assert not (site.data / "mine.txt").exists()


@pytest.mark.slow
def test_no_copy_of_the_project_survives_kill_9(site):
    write_uploads(site)

    def copies() -> list[str]:
        return [folder for folder, _, files in os.walk(site.temporary) if ".env" in files]

    with site.start([sys.executable, "-m", "demi", "fuzz", "app:app", "-j", "1"]) as process:
        while len(copies()) < 2:  # the sources, and the folder of a node
            assert process.poll() is None
            time.sleep(0.05)
        process.send_signal(signal.SIGKILL)
    for _ in range(600):
        if not copies():
            break
        time.sleep(0.05)
    assert not copies()
