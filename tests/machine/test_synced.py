"""What a power loss takes from a folder of real files."""

import os
import shutil
from random import Random

import pytest

from demi.machine.damage import damage_file
from demi.machine.durability import LOSES_NAMES, PowerLoss
from demi.machine.synced import SyncedFiles


def test_a_power_loss_names_what_it_has_taken(tmp_path):
    folder = tmp_path / "node"
    folder.mkdir()
    for name in ("kept", "log", "snapshot.tmp"):
        (folder / name).write_text("old")
    synced = SyncedFiles(str(folder))
    (folder / "log").write_text("new")
    (folder / "pid").write_text("7")
    (folder / "snapshot.tmp").rename(folder / "snapshot")
    assert synced.lose_power(PowerLoss()).descriptions == [
        "the last writes to log",
        "the file pid",
        "the new name snapshot",
    ]
    assert {path.name: path.read_text() for path in folder.iterdir()} == dict.fromkeys(
        ("kept", "log", "snapshot.tmp"), "old"
    )


@pytest.mark.parametrize("loses_names", [False, True])
def test_a_rotated_log_keeps_a_name_and_its_synced_part(tmp_path, loses_names):
    (folder := tmp_path / "node").mkdir()
    (folder / "log").write_text("old")
    synced = SyncedFiles(str(folder))
    (folder / "log").write_text("old and unsynced")
    (folder / "log").rename(folder / "log.1")
    (folder / "log").write_text("new")
    synced.sync((folder / "log").stat().st_ino)
    lost = synced.lose_power(PowerLoss(loses_names=loses_names))
    assert lost == (["the last writes to log.1"], "")
    assert tree_of(folder) == {"log": ["new"], "log.1": ["old"]}


def test_a_folder_that_is_lost_with_its_synced_files_is_named(tmp_path):
    (folder := tmp_path / "node").mkdir()
    synced = SyncedFiles(str(folder))
    (folder / "data").mkdir()
    (folder / "data/log").write_text("new")
    for path in "data/log", "data":
        synced.sync((folder / path).stat().st_ino)
    assert synced.lose_power(PowerLoss(loses_names=True)) == (["the new folder data"], LOSES_NAMES)
    assert tree_of(folder) == {}


def test_a_torn_write_may_keep_a_new_folder(tmp_path):
    (folder := tmp_path / "node").mkdir()
    synced = SyncedFiles(str(folder))
    (folder / "new").mkdir()
    synced.lose_power(PowerLoss(lambda bound: bound - 1))
    assert [path.name for path in folder.iterdir()] in ([], ["new"])


class Model:
    """What is certain to survive, by identities that are never reused."""

    def __init__(self):
        self.root = {}
        self.kept = {}
        """The synced names of each directory, and the synced text of each file, by the id of the object."""
        self.alive = [self.root]

    def find(self, path):
        found = self.root
        for name in path:
            found = found[name]
        return found

    def paths(self, folder=None, path=()):
        for name, inner in sorted((self.root if folder is None else folder).items()):
            yield (*path, name), inner
            if isinstance(inner, dict):
                yield from self.paths(inner, (*path, name))

    def add(self, path, item):
        self.alive.append(item)
        self.find(path[:-1])[path[-1]] = item

    def sync_all(self):
        for item in (self.root, *(item for _, item in self.paths())):
            if not isinstance(item, str):
                self.kept[id(item)] = item.copy()

    def survivors(self, item):
        if isinstance(item, dict):
            return {name: self.survivors(one) for name, one in self.kept.get(id(item), {}).items()}
        return item if isinstance(item, str) else self.kept.get(id(item), [""])


def tree_of(path):
    if path.is_symlink():
        return os.readlink(path)
    if path.is_dir():
        return {inner.name: tree_of(inner) for inner in path.iterdir()}
    return [path.read_text()]


@pytest.mark.parametrize("open_directories", [0, 100])
@pytest.mark.parametrize("seed", range(12))
def test_random_operations_leave_what_was_synced(tmp_path, monkeypatch, seed, open_directories):
    """Files are lists with their text, links are their targets, and directories are dictionaries."""
    monkeypatch.setattr("demi.machine.synced.OPEN_MAX", open_directories)
    random, model, folder = Random(seed), Model(), tmp_path / "node"
    folder.mkdir()
    synced = SyncedFiles(str(folder))
    for number in range(150):
        folders = [(), *(path for path, item in model.paths() if isinstance(item, dict))]
        above = random.choice(folders)
        path = *above, random.choice("abc")
        real, item = folder.joinpath(*path), model.find(above).get(path[-1])
        verb = random.choice(["write", "write", "mkdir", "link", "remove", "replace", "sync"])
        if verb == "write" and (item is None or isinstance(item, list)):
            real.write_text(str(number))
            model.add(path, item := item or [""])
            item[0] = str(number)
        elif verb == "mkdir" and item is None:
            real.mkdir()
            model.add(path, {})
        elif verb == "link" and item is None:
            real.symlink_to(f"to-{number}")
            model.add(path, f"to-{number}")
        elif verb == "remove" and item is not None:
            shutil.rmtree(real) if isinstance(item, dict) else real.unlink()
            del model.find(above)[path[-1]]
        elif verb == "replace" and not isinstance(item, dict):
            real.with_name("new").write_text(str(number))
            real.with_name("new").rename(real)
            model.add(path, [str(number)])
        elif verb == "sync" and number % 7 == 0:
            synced.sync_all()
            model.sync_all()
        elif verb == "sync":
            path = path if isinstance(item, list) else above
            synced.sync(folder.joinpath(*path).stat().st_ino)
            model.kept[id(model.find(path))] = model.find(path).copy()
            for end in range(len(path)):
                names = model.kept.setdefault(id(model.find(path[:end])), {})
                names[path[end]] = model.find(path[: end + 1])
    synced.lose_power(PowerLoss())
    assert tree_of(folder) == model.survivors(model.root)


def test_hard_links_stay_one_file(tmp_path):
    folder = tmp_path / "node"
    folder.mkdir()
    (folder / "table").write_text("old")
    (folder / "backup").hardlink_to(folder / "table")
    synced = SyncedFiles(str(folder))
    (folder / "table").write_text("new")
    synced.sync((folder / "table").stat().st_ino)
    synced.lose_power(PowerLoss())
    assert tree_of(folder) == {"table": ["new"], "backup": ["new"]}
    assert (folder / "table").samefile(folder / "backup")


@pytest.mark.parametrize(("seconds", "left"), [(29, {}), (31, {"log": ["old"]})])
def test_old_data_is_written_back(tmp_path, seconds, left):
    folder = tmp_path / "node"
    folder.mkdir()
    synced = SyncedFiles(str(folder))
    (folder / "log").write_text("old")
    synced.write_back(seconds)
    (folder / "log").write_text("new")
    synced.write_back(seconds + 0.5)
    synced.lose_power(PowerLoss())
    assert tree_of(folder) == left


@pytest.mark.parametrize(
    ("how", "left"), [("truncate", b"ab"), ("flip", b"abbd\0\0"), ("remove", None)]
)
def test_damage_hits_the_data_of_a_written_file(tmp_path, how, left):
    for name, data in {"empty": b"\0", "log": b"abcd\0\0", "program": b"spared"}.items():
        (tmp_path / name).write_bytes(data)
    damage_file({str(tmp_path): ""}, {"program"}, how, 6)
    log = tmp_path / "log"
    assert (log.read_bytes() if log.exists() else None) == left
    assert (tmp_path / "program").read_bytes() == b"spared"


def test_disks_keep_one_copy_of_a_program_and_of_an_unchanged_file(tmp_path):
    program, data = Random(1).randbytes(2 << 20), Random(2).randbytes(2 << 20)
    for name in ("n1", "n2", "n3"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "server").write_bytes(program)
        (tmp_path / name / "server").chmod(0o755)
    (tmp_path / "n1" / "data").write_bytes(data)
    disks = [SyncedFiles(str(tmp_path / name)) for name in ("n1", "n2", "n3")]
    checkpoint = [content for disk in disks for content in disk._content.values()]
    for disk in disks:
        disk.sync_all()
    now = [content for disk in disks for content in disk._content.values()]
    assert len({*map(id, checkpoint + now)}) == 2
    (tmp_path / "n2" / "server").write_bytes(data)
    disks[1].sync_all()
    for disk in disks:
        disk.lose_power(PowerLoss())
    assert (tmp_path / "n1" / "server").read_bytes() == program
    assert (tmp_path / "n2" / "server").read_bytes() == data
