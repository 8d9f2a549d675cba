"""Writing files: whole or not at all, and never in the place of a device, a pipe or a link."""

from __future__ import annotations

import os
import stat
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from demi.core.atomic_write import replacing, write
from demi.trace.codec import load, save
from demi.trace.model import RunHeader, Trace

EMPTY = Trace(RunHeader("t", {}, ("a",), "fifo", False, "free", "random", 1), (), None)


def test_a_link_stays_a_link(tmp_path: Path) -> None:
    (tmp_path / "deep").mkdir()
    real, link, dangling = tmp_path / "deep" / "real", tmp_path / "link", tmp_path / "dangling"
    real.write_text("old")
    link.symlink_to("deep/real")
    dangling.symlink_to("deep/later")
    write(link, "new")
    write(dangling, b"made")
    assert link.is_symlink() and real.read_text() == "new"
    assert dangling.is_symlink() and (tmp_path / "deep" / "later").read_text() == "made"
    assert sorted(one.name for one in (tmp_path / "deep").iterdir()) == ["later", "real"]


def test_all_names_of_a_file_stay_names_of_it(tmp_path: Path) -> None:
    (tmp_path / "one").write_text("a longer old text")
    os.link(tmp_path / "one", tmp_path / "other")
    write(tmp_path / "one", "new")
    assert (tmp_path / "other").read_text() == "new"


def test_a_pipe_is_written_into(tmp_path: Path) -> None:
    pipe, got = tmp_path / "pipe", list[bytes]()
    os.mkfifo(pipe)
    reader = threading.Thread(target=lambda: got.append(pipe.read_bytes()))
    reader.start()
    save(EMPTY, pipe)
    reader.join(10)
    assert stat.S_ISFIFO(pipe.stat().st_mode)
    (tmp_path / "kept.jsonl").write_bytes(got[0])
    assert load(tmp_path / "kept.jsonl") == EMPTY


def test_a_device_stays_a_device(tmp_path: Path) -> None:
    device = tmp_path / "null"
    try:
        os.mknod(device, 0o666 | stat.S_IFCHR, os.makedev(1, 3))
        device.write_text("")
    except OSError:
        pytest.skip("needs the right to make a device")
    write(device, "gone")
    save(EMPTY, device)
    assert stat.S_ISCHR(device.stat().st_mode) and os.listdir(tmp_path) == ["null"]


def test_standard_output_by_its_name_is_written_into(tmp_path: Path) -> None:
    """The shell has opened the file; one that took its name would not be what it shows."""
    code = (
        "from pathlib import Path; from demi.core.atomic_write import write;"
        " write(Path('/dev/stdout'), 'said')"
    )
    with (tmp_path / "out").open("w") as out:
        subprocess.run([sys.executable, "-c", code], stdout=out, check=True)
    assert (tmp_path / "out").read_text() == "said"
    piped = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert piped.stdout == "said"


def test_a_failure_leaves_what_was_there_with_its_rights(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("old")
    file.chmod(0o600)
    with pytest.raises(ZeroDivisionError), replacing(file) as part:
        part.write_text("half")
        raise ZeroDivisionError
    assert file.read_text() == "old" and os.listdir(tmp_path) == ["file"]
    write(file, "new")
    assert file.read_text() == "new" and stat.S_IMODE(file.stat().st_mode) == 0o600
