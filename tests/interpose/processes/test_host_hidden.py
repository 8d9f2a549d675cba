"""A node sees nothing of the host that could differ between runs or machines."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from demi.interpose.processes.programs.mounts import can_make_common_folder
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld

pytestmark = pytest.mark.needs("ptrace")


def last_line(command, beside=Path(), seed=0):
    """Run a command as a node, and return the last line that it prints."""
    world = ProcessWorld({"n1": Server(command, ends=True)}, beside=beside)
    try:
        log = world.reset(seed).log
        assert world.notices.take() == ()
        return next(line for line in reversed(log) if line.startswith("="))[1:]
    finally:
        world.close()


def evaluate(source, seed=0):
    """Run Python code as a node, and return its variable `result`."""
    program = f"import os, json\n{source}\nprint('=' + json.dumps(result), flush=True)"
    return json.loads(last_line([sys.executable, "-S", "-c", program], seed=seed))


RANDOM_READS = """
def read(path, size=-1):
    with open(path, "rb") as file:
        return file.read(size)
uuid = "/proc/sys/kernel/random/uuid"
result = [read("/dev/urandom", 16).hex(), read("/dev/urandom", 16).hex(), read("/dev/random", 16).hex(),
          read(uuid).decode(), read(uuid).decode(), len(read("/dev/urandom", 200_000))]
"""


def test_the_random_devices_continue_the_stream_of_the_node():
    *values, length = first = evaluate(RANDOM_READS)
    assert len(set(values)) == len(values) and length == 200_000
    assert evaluate(RANDOM_READS) == first != evaluate(RANDOM_READS, seed=1)


FILE_NUMBERS = """
os.mkdir("d")
for index in range(1500):
    open(f"d/file-{index}", "w").close()
first = os.stat("d/file-0").st_ino
os.rename("d/file-0", "renamed")
os.link("renamed", "linked")
same = first == os.stat("renamed").st_ino == os.fstat(os.open("linked", os.O_RDONLY)).st_ino
os.unlink("renamed"); os.unlink("linked")
open("d/file-0", "w").close()
names = os.listdir("d")
for entry in os.scandir("d"):  # needs several calls, between which entries disappear
    os.unlink(entry.path)
folder = os.stat("d")
result = dict(same=same, new=os.stat(".").st_ino != first, names=names[:20], count=len(set(names)),
              left=os.listdir("d"), numbers=[first, folder.st_ino, folder.st_dev, folder.st_size])
"""


@pytest.mark.slow
def test_inode_numbers_and_directory_order_are_the_same_on_another_file_system(monkeypatch):
    on_disk = evaluate(FILE_NUMBERS)
    assert on_disk["same"] and on_disk["new"] and on_disk["count"] == 1500 and on_disk["left"] == []
    with tempfile.TemporaryDirectory(dir="/dev/shm") as in_memory:
        monkeypatch.setattr(tempfile, "tempdir", in_memory)
        assert evaluate(FILE_NUMBERS) == on_disk


def test_a_node_has_the_same_folder_in_every_worker_and_with_any_tmpdir(monkeypatch):
    unshare = ["unshare", "-m" if os.geteuid() == 0 else "-Urm", "mount", "--bind", "/tmp", "/tmp"]
    if not shutil.which("unshare") or subprocess.run(unshare, check=False).returncode:
        pytest.skip("this system allows no mounts")
    if not can_make_common_folder():
        pytest.skip("this system uses /var/local")
    source = "result = [os.path.realpath('.'), os.getuid()]"
    expected = ["/var/local/demi-machine/n1", os.getuid()]
    with closing(ProcessWorld({"n1": Server("sleep 9")})) as other_worker:
        other_worker.reset(0)
        assert evaluate(source) == expected
    with tempfile.TemporaryDirectory(dir="/dev/shm") as in_memory:
        monkeypatch.setattr(tempfile, "tempdir", in_memory)
        assert evaluate(source) == expected


def test_the_links_in_proc_have_virtual_ids():
    source = """
result = [os.readlink("/proc/self"), os.readlink("/proc/thread-self"), os.stat("/proc").st_nlink,
          os.path.realpath("/proc/self/exe"), os.path.realpath("/proc/thread-self/cwd") == os.getcwd(),
          os.path.islink("/proc/100"), os.path.exists("/proc/2")]
"""
    python = os.path.realpath(sys.executable)
    assert evaluate(source) == ["100", "100/task/100", 1, python, True, False, False]


def test_a_new_file_at_the_path_of_a_deleted_one_has_another_inode():
    source = """
result = []
for _ in range(3):
    open("log", "w").close()
    result.append(os.stat("log").st_ino)
    os.unlink("log")
"""
    assert len(set(evaluate(source))) == 3


def test_counters_of_the_host_are_constant_or_absent_and_so_are_its_devices():
    source = """
def read(path):
    try:
        return open(path).read()
    except FileNotFoundError:
        return None
paths = "/proc/vmstat /proc/self/io /proc/net/snmp /proc/interrupts /proc/self/sched /dev/kmsg /dev/null"
result = [text and sorted(set(text.split()[1::2])) for text in map(read, paths.split())]
"""
    assert evaluate(source) == [["0"], ["0"], None, None, None, None, ""]


def test_a_node_runs_on_core_0_whichever_core_the_host_uses():
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    try:
        assert evaluate("import ctypes; result = ctypes.CDLL(None).sched_getcpu()") == 0
    finally:
        os.sched_setaffinity(0, cores)


@pytest.mark.parametrize("kind", ["SOCK_STREAM", "SOCK_DGRAM"])
def test_ipv4_and_ipv6_sockets_share_a_port(kind):
    source = f"""
import socket
result, kept = [], []
for family, host in (socket.AF_INET, "0.0.0.0"), (socket.AF_INET6, "::"):
    kept.append(socket.socket(family, socket.{kind}))
    try:
        kept[-1].setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    except OSError:
        result.append(family)
    kept[-1].bind((host, 7000))
"""
    assert evaluate(source) == [2]


def test_a_shell_finds_programs_on_the_users_path_with_the_same_addresses(tmp_path, monkeypatch):
    address = "result = id(object())"
    before = evaluate(address)
    (tmp_path / "mine").write_text("#!/bin/sh\necho =found\n")
    (tmp_path / "mine").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert last_line(["sh", "-c", "mine"]) == "found"
    assert evaluate(address) == before


@pytest.mark.slow
@pytest.mark.needs("node")
def test_a_script_finds_the_node_modules_beside_it(tmp_path):
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules" / "answer.js").write_text("module.exports = 42")
    (tmp_path / "main.js").write_text("console.log('=' + require('answer'))")
    assert last_line(["node", "main.js"], beside=tmp_path) == "42"


@pytest.mark.slow
def test_shared_memory_has_a_device_of_its_own():
    command = ["stat", "-c", "=%d", ".", "/dev/shm", "/dev/shm"]
    with closing(ProcessWorld({"n1": Server(command, ends=True)})) as world:
        disk, memory, again = [line for line in world.reset(0).log if line.startswith("=")]
    assert disk != memory == again
