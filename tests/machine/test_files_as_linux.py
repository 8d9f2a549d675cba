"""Seeded sequences of calls on existing files give the results of the real kernel.

DEMI_FILE_SEQUENCES=FIRST:COUNT selects other sequences.
"""

import io
import os
import re
import runpy
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

import demi
from demi.interpose.processes.world import ProcessWorld

pytestmark = [pytest.mark.needs("ptrace", "cc"), pytest.mark.slow]

IMAGES = runpy.run_path(str(Path(__file__).parents[2] / "examples" / "make_image.py"))
FIRST, COUNT = map(int, os.environ.get("DEMI_FILE_SEQUENCES", "1:40").split(":"))


def make_files(folder):
    for seed in range(FIRST, FIRST + COUNT):
        home = folder / str(seed)
        for name in ("d/e", "empty"):
            (home / name).mkdir(parents=True)
        for name in ("a", "b", "d/f", "d/e/f"):
            (home / name).write_text(f"old {name}")
        (home / "hard").hardlink_to(home / "a")
        (home / "link").symlink_to("b")
        (home / "door").symlink_to("d")
    return folder


def pack(folder):
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w") as tar:
        tar.add(folder, "data")
    return data.getvalue()


def is_same(real, simulated):
    """Return whether two results agree, apart from the errors that differ on purpose.

    A call with two paths or with `..` may fail for another reason, if it has several. At the end of a
    listing, ext4 gives a folder the largest offset, so that reading it overflows before it is refused.
    """
    if simulated.endswith("read: Is a directory"):
        real = real.replace("Invalid argument", "Is a directory")
    has_several = re.search(r"\] (link|rename): |\.\./", real)
    return real == simulated or bool(has_several and ": ok" not in real + simulated)


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    path = tmp_path_factory.mktemp("files") / "file_calls"
    subprocess.run(["cc", "-w", Path(__file__).with_name("file_calls.c"), "-o", path], check=True)
    return path


@pytest.mark.parametrize("view", ["private files", "image"])
def test_every_call_has_the_result_of_the_kernel(view, program, tmp_path, monkeypatch):
    command = [program, make_files(tmp_path / "real"), str(FIRST), str(COUNT)]
    expected = subprocess.check_output(command, text=True).splitlines()
    before = pack(data := make_files(tmp_path / "data"))
    server = demi.Server(f"{program} {data} {FIRST} {COUNT}", ends=True, private_files=True)
    if view == "image":
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
        layers = [IMAGES["pack"](IMAGES["files_of"](str(program))), before]
        (tmp_path / "images.tar").write_bytes(IMAGES["pack"](IMAGES["archive_of"]("files", layers)))
        server = demi.Server(f"file_calls /data {FIRST} {COUNT}", ends=True, image="files")
    world = ProcessWorld({"a": server}, beside=tmp_path)
    try:
        seen = world.reset(0).log[:-1]
    finally:
        world.close()
    differences = []
    for seed, (real, simulated) in enumerate(zip(expected, seen, strict=True), FIRST):
        pairs = zip(real.split("; "), simulated.split("; "), strict=True)
        differences += [
            f"{seed}: {one}, but {other}" for one, other in pairs if not is_same(one, other)
        ][:1]
    assert not differences, "\n".join(differences)
    assert pack(data) == before


def run_privately(*command):
    world = ProcessWorld({"a": demi.Server([*map(str, command)], ends=True, private_files=True)})
    try:
        return [*world.reset(0).log[:-1]]
    finally:
        world.close()


def test_the_aimed_probes_have_the_results_of_the_kernel(tmp_path):
    for home in (tmp_path / "real", tmp_path / "private"):
        for name in (*"abcefgijkl", "h1", *(f"d{number}/f" for number in range(1, 7))):
            (home / name).parent.mkdir(exist_ok=True)
            (home / name).write_text("old")
        (home / "h2").hardlink_to(home / "h1")
        (home / "s").symlink_to("g")
    command = sys.executable, "-S", Path(__file__).with_name("file_probes.py")
    expected = subprocess.check_output([*command, tmp_path / "real"], text=True).splitlines()
    assert len(expected) == 22 and run_privately(*command, tmp_path / "private") == expected


def test_a_private_program_does_not_learn_where_it_lies(tmp_path):
    script = f"""cd {tmp_path}; cp /bin/cat /bin/readlink .; printf '#!/bin/sh\\necho $0' >s; chmod +x s
        ./s; ./readlink /proc/self/exe; ./cat /proc/self/maps | grep -o -m1 '/.*/cat'"""
    assert run_privately("sh", "-c", script) == ["./s", f"{tmp_path}/readlink", f"{tmp_path}/cat"]


def test_the_descriptor_of_another_process_follows_the_copy(tmp_path):
    (tmp_path / "log").write_text("one\n")
    script = f"exec 3<{tmp_path}/log; read x <&3; (exec 3<&-; echo two >>{tmp_path}/log); cat <&3"
    assert run_privately("sh", "-c", script) == ["two"]
