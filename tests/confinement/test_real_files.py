"""No command changes a file of the user's, unless the target or the command line names it."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from starter import run_demi

from demi.confinement.private_view import can_keep_files
from demi.core.errors import TargetError, UsageError
from demi.export.registry import FORMATS
from demi.interpose.processes.programs.program import Server
from demi.trace.outputs import require_replaceable
from demi.webapp.wire.stores import is_of_this_user

ROOT = Path(__file__).parents[2]
TRACE = ROOT / "traces/raft/raft-45.min.jsonl"
DAMAGE = "sh -c 'true > {0}/notes.txt; rm -r {0}/old; exec cat'"
TARGET = """
import demi
server = demi.Server({command!r}, real_folders={real!r})
target = demi.processes("notes", {{"server": server}}, black_box={black_box})

@target.invariant
def stays_up(view):
    return None if view["server"] else "the server is down"
"""
needs_landlock = pytest.mark.skipif(not can_keep_files(), reason="no Landlock")


@pytest.fixture
def mine():
    """A folder of the user's. It is not below /tmp, where the overlays of root would hide a loss."""
    with tempfile.TemporaryDirectory(prefix=".demi-test-", dir=Path.home()) as name:
        (Path(name) / "old").mkdir()
        (Path(name) / "notes.txt").write_text("mine")
        yield Path(name)


def is_whole(folder: Path) -> bool:
    return (folder / "old").is_dir() and (folder / "notes.txt").read_text() == "mine"


def demi(folder: Path, *words: object) -> subprocess.CompletedProcess[str]:
    done = run_demi([*map(str, words)], folder, os.environ)
    print(done.stdout, done.stderr)
    return done


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("is_named", [False, True])
@pytest.mark.parametrize("black_box", [False, pytest.param(True, marks=needs_landlock)])
def test_a_node_changes_only_the_real_folders_that_it_names(mine, black_box, is_named):
    real = [str(mine)] * is_named
    source = TARGET.format(command=DAMAGE.format(mine), real=real, black_box=black_box)
    (mine / "target.py").write_text(source)
    done = demi(mine, "fuzz", "target.py", "--seed", 1, "-n", 1, "-j", 1)
    assert done.returncode in (0, 5) and is_whole(mine) != is_named
    has_note = "writes to a copy of" in " ".join((done.stdout + done.stderr).split())
    assert has_note == (not (is_named or black_box or mine.is_relative_to("/tmp")))


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_real_folder_may_lie_among_the_temporary_ones(tmp_path):
    command = f"sh -c 'echo new > {tmp_path}/made; sleep 1000'"
    (tmp_path / "t.toml").write_text(
        f"[servers.a]\ncommand = {json.dumps(command)}\nreal_folders = ['{tmp_path}']"
    )
    demi(tmp_path, "run", "t.toml", "--seed", 1, "--steps", 1)
    assert (tmp_path / "made").read_text() == "new\n"


@pytest.mark.parametrize("folders", ["/srv", ["data"], ["/no/such/folder"]])
def test_a_mistake_in_the_real_folders_is_named(folders):
    with pytest.raises(TargetError, match="real_folders"):
        Server("true", real_folders=folders)


@pytest.mark.slow
@needs_landlock
@pytest.mark.needs("redis")
@pytest.mark.parametrize("consent", [[], ["--allow-escape", "file"]], ids=["default", "consent"])
def test_the_command_of_a_race_search_changes_no_real_file(mine, consent):
    script = (
        "echo new > notes.txt; rm -r old; echo read $(cat notes.txt); touch $TMPDIR/a && echo ok"
    )
    done = demi(mine, "races", *consent, "--with", "redis", "--", "sh", "-c", script)
    assert is_whole(mine) != bool(consent)
    assert "read new" in done.stdout or "no private copy" in done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells the owner of a socket")
def test_a_scratch_server_knows_whose_connection_it_has():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        with socket.create_connection(address) as own:
            port = own.getsockname()[1]
            assert is_of_this_user(port, address[1]) is True
        assert is_of_this_user(port, address[1]) is None
        if os.geteuid() == 0:
            os.seteuid(65534)
            try:
                other = socket.create_connection(address)
            finally:
                os.seteuid(0)
            with other:
                assert is_of_this_user(other.getsockname()[1], address[1]) is False


@pytest.mark.slow
@pytest.mark.parametrize(
    "words",
    [
        ("minimize", TRACE, "-o", "small.jsonl", "--emit-test"),
        ("minimize", TRACE, "-o"),
        ("export", TRACE, "--to", "html", "-o"),
        ("report", TRACE, "-o"),
        ("diff", TRACE, TRACE, "-o"),
    ],
    ids=["emit-test", "minimize", "export", "report", "diff"],
)
def test_an_output_replaces_no_source_file(tmp_path, words):
    shutil.copy(ROOT / "examples/lock.py", tmp_path)
    assert demi(tmp_path, *words, "lock.py").returncode == 2
    assert (tmp_path / "lock.py").read_bytes() == (ROOT / "examples/lock.py").read_bytes()
    assert demi(tmp_path, *words, "new.py").returncode == 0


@pytest.mark.slow
def test_each_output_of_demi_may_be_written_again(tmp_path):
    commands = [("export", TRACE, "--to", name) for name in FORMATS]
    commands += ("report", TRACE), ("report", TRACE, "--brief"), ("report", TRACE.parent)
    for number, words in enumerate([*commands, ("diff", TRACE, TRACE)]):
        assert demi(tmp_path, *words, "-o", number).returncode == 0
        require_replaceable(tmp_path / str(number))
    for trace in TRACE.parent.glob("*.jsonl*"):
        require_replaceable(trace)


@pytest.mark.parametrize(
    "text",
    ["<!doctype html>\n<html>", "# demi: a tool\n\nText\n", '{"name": "a"}', "all:\n\tcc", "<svg>"],
)
def test_a_source_in_the_format_of_an_export_is_kept(tmp_path, text):
    (tmp_path / "a").write_text(text)
    with pytest.raises(UsageError):
        require_replaceable(tmp_path / "a")
