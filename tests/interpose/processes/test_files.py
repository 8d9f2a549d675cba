"""Files of processes: what a power loss leaves, a disk that is full or fails."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from needs import require

import demi
from demi.core.events import Kind
from demi.interpose.processes.programs import project_files
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.programs.project_files import copy_files
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.random_stream import Stream
from demi.machine.durability import PowerLoss
from demi.machine.synced import SyncedFiles

PROGRAM = """
import json, os, sys
def write(name, text, flags=os.O_APPEND, sync=True):
    file = os.open(name, os.O_CREAT | os.O_WRONLY | flags, 0o600)
    try:
        os.write(file, text.encode())
        if sync: os.fsync(file)
    except OSError as error:
        return error.errno
    finally:
        os.close(file)
def sync(name):
    file = os.open(name, os.O_RDONLY)
    os.fsync(file)
    os.close(file)
def files():
    found = {}
    for above, _, names in os.walk('.'):
        for name in names:
            path = os.path.join(above, name)
            found[path[2:]] = open(path).read()
    return found
for line in sys.stdin:
    print(json.dumps({"ok": eval(json.loads(line)["do"])}), flush=True)
"""


class Node:
    """A node that does what it is told."""

    def __init__(self) -> None:
        command = Server([sys.executable, "-S", "disk.py"], files={"disk.py": PROGRAM})
        self.world = ProcessWorld({"n1": command}, inputs={"do": lambda args: args})

    def __call__(self, external: demi.External) -> None:
        self.world.take(self.world.offer([external])[0])

    def do(self, code: str) -> Any:
        self(demi.input("n1", "do", {"do": code}))
        return self.world.observe()["n1"].history[-1].value

    def files(self) -> dict[str, str]:
        return dict(self.do("files()"))


@pytest.fixture
def node() -> Iterator[Node]:
    require("ptrace")
    made = Node()
    made.world.reset(0)
    yield made
    made.world.close()


def test_a_power_loss_leaves_what_was_synced(node: Node) -> None:
    node.do("os.mkdir('logs')")
    for code in (
        "write('kept', 'one')",
        "write('kept', ' two', sync=False)",
        "write('lost', 'x', sync=False)",
        "write('always', 'direct', os.O_DSYNC, sync=False)",
        "write('new', 'moved')",
        "os.rename('new', 'old')",
        "write('logs/a', 'in a folder')",
        "os.remove('kept')",
    ):
        assert node.do(code) is None
    node(demi.power_loss("n1"))
    node(demi.restart("n1"))
    assert node.files() == {
        "disk.py": PROGRAM,
        "kept": "one",
        "always": "direct",
        "old": "moved",
        "logs/a": "in a folder",
    }
    node.do("os.rename('old', 'new')")
    node.do("sync('.')")
    node(demi.power_loss("n1"))
    node(demi.restart("n1"))
    assert sorted(node.files()) == ["always", "disk.py", "kept", "logs/a", "new"]


def test_a_crash_of_the_process_keeps_what_was_written(node: Node) -> None:
    node.do("write('log', 'one', sync=False)")
    node(demi.crash("n1"))
    node(demi.restart("n1"))
    assert node.files()["log"] == "one"


def test_a_full_disk_and_one_that_fails_give_errors_until_they_work(node: Node) -> None:
    for fault, error in (("disk_full", errno.ENOSPC), ("disk_error", errno.EIO)):
        node(demi.input("n1", fault))
        assert node.do("write('log', 'x')") == error, os.strerror(error)
        node(demi.input("n1", "disk_works"))
        assert node.do("write('log', 'x')") is None
    assert node.files()["log"] == "xx"


def test_a_full_disk_takes_what_a_file_has_room_for(node: Node) -> None:
    """Servers reserve the room of their logs for this."""
    node.do("write('log', 'a' * 8192)")
    node(demi.input("n1", "disk_full"))
    assert node.do("write('log', 'b' * 4096, 0)") is None
    assert node.do("write('log', 'c' * 8193, 0)") == errno.ENOSPC
    assert node.do("write('log', 'd')") == errno.ENOSPC
    assert node.files()["log"] == "b" * 4096 + "a" * 4096


def test_dates_of_files_and_free_space_do_not_tell_runs_apart(node: Node) -> None:
    node.do("write('log', 'x')")
    assert node.do("[os.stat('log').st_mtime, os.lstat('log').st_ctime]") == (1.7e9, 1.7e9)
    assert node.do("os.stat(os.__file__).st_mtime") == os.stat(os.__file__).st_mtime
    size, free = node.do("[os.statvfs('.').f_blocks, os.statvfs('.').f_bavail]")
    node(demi.input("n1", "disk_full"))
    assert (free, node.do("os.statvfs('.').f_bavail")) == (size // 2, 0)


@pytest.mark.slow
def test_a_file_with_the_number_of_a_removed_folder_is_a_file(node: Node) -> None:
    code = "[(os.mkdir(f'd{n}'), sync('.'), os.rmdir(f'd{n}'), write(f'f{n}', 'x'))[3] for n in range(20)]"
    assert node.do(code) == (None,) * 20
    node(demi.power_loss("n1"))
    node(demi.restart("n1"))
    assert [node.files().get(f"f{n}") for n in range(20)] == ["x"] * 20


@pytest.mark.parametrize("count", [1, 2, 33, 8192])
def test_many_words_of_chance_at_once_are_those_that_come_one_by_one(count: int) -> None:
    many, single = Stream(7), Stream(7)
    words = [single.getrandbits(64).to_bytes(8, "little") for _ in range(count)]
    assert many.randbytes(8 * count) == b"".join(words)
    assert many.getrandbits(64) == single.getrandbits(64)


def test_bytes_that_are_set_aside_are_those_that_come_next() -> None:
    whole, parted = Stream(7), Stream(7)
    aside = parted.set_aside(80)
    after = parted.randbytes(8)
    assert aside.randbytes(80) + after == whole.randbytes(88)


@pytest.mark.parametrize(("sync", "left"), [("everysec", 0), ("always", None)])
def test_a_redis_whose_disk_fails_acknowledges_one_write_or_ends(
    sync: str, left: int | None
) -> None:
    require("redis")
    server = f'redis-server --save "" --appendonly yes --appendfsync {sync} --protected-mode no'
    world = ProcessWorld(
        {"r": Server(server), "c": Server("")},
        inputs={"ask": lambda words: f"redis-cli -h r {words}"},
    )

    ended = []

    def give(*externals: demi.External) -> None:
        for external in externals:
            event = world.offer([external])[0]
            while event is not None:
                ended.extend(line for line in world.take(event).log if "ended" in line)
                event = next((one for one in world.enabled() if one[0] == Kind.DELIVER), None)

    try:
        world.reset(0)
        give(demi.input("r", "disk_error"), demi.input("c", "ask", "sadd x a"))
        if left is None:
            assert ended == ["the program of r ended: exit 1"]
            return
        give(demi.crash("r"), demi.restart("r"), demi.input("c", "ask", "scard x"))
        assert [one.value for one in world.observe()["c"].history if one.type == "ok"] == [1, left]
    finally:
        world.close()


def test_a_node_lists_what_is_its_own(node: Node) -> None:
    """Programs that list these folders would differ by what others have there."""
    if not node.world._place.layered:
        pytest.skip("no mounts of its own")
    assert "self" in node.do("os.listdir('/proc')") and "1" not in node.do("os.listdir('/proc')")
    before = node.do("os.listdir('/tmp')")
    assert [one for one in before if not one.startswith("demi-")] == []
    node.do("write('/tmp/own', 'x')")
    assert {*node.do("os.listdir('/tmp')")} - {*before} == {"own"}


@pytest.mark.slow
def test_the_next_run_has_the_same_mounts_only_where_nothing_was_written(
    node: Node, monkeypatch
) -> None:
    if not node.world._place.layered:
        pytest.skip("no mounts of its own")

    # Only without private copies does a write reach the overlays.
    monkeypatch.setattr("demi.interpose.processes.nodes.commands.allowed", lambda: {"file"})
    node.world.kernel.hosts[0].shadow = None
    node.world.reset(0)

    def begins_anew(code: str) -> bool:
        kept = os.dup(node.world._place.spaces.of("n1"))
        node.do(code)
        node.world.reset(0)
        same = os.path.samefile(kept, node.world._place.spaces.of("n1"))
        os.close(kept)
        assert node.do("[os.stat(one).st_mtime for one in ('/tmp', '..')]") == (1.7e9, 1.7e9)
        return not same

    assert not begins_anew("write('own', 'x')")
    assert node.do("os.path.exists('own')") is False
    assert begins_anew("write('/var/tmp/own', 'x')")
    assert node.do("os.path.exists('/var/tmp/own')") is False
    assert begins_anew("os.chmod('/tmp', 0o700)")


def test_no_machine_tells_of_its_pressure(node: Node) -> None:
    """MariaDB asks to be told, by a write."""
    ask = "os.open('/sys/fs/cgroup//memory.pressure', os.O_RDWR)"
    pool = "__import__('concurrent.futures').futures.ThreadPoolExecutor(1)"
    assert node.do(f"{pool}.submit(lambda: {ask}).exception().errno") == errno.ENOENT
    assert node.world.notices.take() == ()


def test_mounts_are_the_same_on_every_machine(node: Node) -> None:
    """Java ended here where those of the machine have limits and `/proc/cgroups` has none."""
    assert node.do("open('/proc/self/mountinfo').read().split()[4]") == "/"
    assert node.do("open(f'/proc/{os.getpid()}/mounts').read()") == "/dev/root / ext4 rw 0 0\n"


def test_a_thread_finds_its_process_by_its_own_number(node: Node) -> None:
    """As Java does; the number is none of this machine."""
    read = """open(f'/proc/{__import__("threading").get_native_id()}/mounts').read()"""
    pool = "__import__('concurrent.futures').futures.ThreadPoolExecutor(1)"
    assert node.do(f"{pool}.submit(lambda: {read}).result()") == "/dev/root / ext4 rw 0 0\n"
    assert node.world.notices.take() == ()


def test_a_script_brings_the_modules_that_it_imports_from_its_folder(tmp_path: Path) -> None:
    """It ended with ModuleNotFoundError, where it runs when it is started by hand."""
    files = {
        "app/main.py": "import json, shop.stock\nfrom helper import *\n",
        "app/helper.py": "def late():\n    import deep\n",
        "app/deep.py": "import main\n",
        "app/shop/__init__.py": "",
        "app/shop/stock.py": "from . import prices\n",
        "app/shop/prices.txt": "1",
        "app/shop/__pycache__/stock.pyc": "",
        "app/other.py": "",
        "app/broken.py": "import (",
    }
    for name, text in files.items():
        (tmp_path / "beside" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "beside" / name).write_text(text)
    folder = tmp_path / "node"
    copy_files(["python3", "app/main.py", "app/broken.py"], folder, tmp_path / "beside")
    copied = {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}
    assert copied == files.keys() - {"app/shop/__pycache__/stock.pyc", "app/other.py"}


def test_a_clone_of_demi_beside_a_target_is_not_copied(tmp_path: Path) -> None:
    """Its sources mention the assertion SDK, so the search waited for that to announce the start."""
    (tmp_path / "demi").mkdir()
    (tmp_path / "demi/__init__.py").write_text("")
    (tmp_path / "target.py").write_text("import demi\n")
    copy_files(["python3", "target.py"], tmp_path / "node", tmp_path)
    project_files.copy_packages(["python3", "target.py"], tmp_path / "node", tmp_path)
    assert os.listdir(tmp_path / "node") == ["target.py"]


def test_a_package_is_listed_once_however_many_of_its_files_import_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "shop").mkdir()
    for name in "main.py", "shop/a.py", "shop/b.py":
        (tmp_path / name).write_text("import shop\n")
    listed, list_files = [], project_files._module_files
    monkeypatch.setattr(
        project_files, "_module_files", lambda *args: listed.append(args[1]) or list_files(*args)
    )
    assert len(project_files.with_imports(tmp_path, "main.py")) == 3
    assert listed == ["shop"]


def test_a_synced_file_costs_the_same_however_many_there_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, walks, walk = tmp_path / "n1", [], SyncedFiles._walk
    folder.mkdir()
    files = SyncedFiles(str(folder))
    monkeypatch.setattr(SyncedFiles, "_walk", lambda self: walks.append(1) or walk(self))
    for number in range(40):
        path = folder / f"{number}"
        path.write_text(f"{number}")
        files.sync(path.stat().st_ino, partial(str, f"n1/{number}"))
    assert not walks
    (folder / "39").rename(folder / "0")
    files.sync((folder / "0").stat().st_ino, lambda: "n1/0")
    (folder / "1").write_text("lost")
    files.lose_power(PowerLoss())
    assert {path.name: path.read_text() for path in folder.iterdir()} == {
        "0": "39",
        **{f"{number}": f"{number}" for number in range(1, 39)},
    }
