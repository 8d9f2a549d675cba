"""A compaction is told from a rotation, and from a file that changes with every write."""

import pytest

from demi.interpose.processes.compactions import CompactionWatch, list_sizes

LOOKS = range(1, 40)


def list_compactions(files_at):
    watch = CompactionWatch()
    watch.begin(files_at(0))
    return [look for look in LOOKS if watch.sees_compaction(files_at(look))]


def beside_a_snapshot(look):
    return {"n1/wal": 100 * (look % 20), "n1/state.bin": 50 * (look // 20)}


def in_a_file_of_fixed_size(look):
    return {"n1/raft.db": 1 << 20} | ({"n1/snapshots/2-8192/state.bin": 70} if look >= 20 else {})


def in_segments(look):
    first = 0 if look < 20 else 4
    segments = {f"n1/{number:06}.log": 400 for number in range(first, look // 4)}
    return segments | {f"n1/{look // 4:06}.log": 100 * (look % 4), "n1/base": first}


def into_a_shorter_log(look):
    return {"n1/store.aof": 100 * look if look < 20 else 500 + 100 * (look - 20)}


def behind_a_large_snapshot(look):
    return {"n1/raft.log": 5_000 + 200 * look - 3_000 * (look // 20)}


@pytest.mark.parametrize(
    "files_at",
    [
        beside_a_snapshot,
        in_a_file_of_fixed_size,
        in_segments,
        into_a_shorter_log,
        behind_a_large_snapshot,
    ],
)
def test_a_compaction_is_seen_at_once(files_at):
    assert list_compactions(files_at)[0] in (20, 21)


def rotates(look):
    older = {"n1/server.log.1": 1000} if look >= 10 else {}
    return {"n1/data": 100 * look, "n1/server.log": 100 * (look % 10)} | older


def is_emptied(look):
    return {"n1/data": 100 * look, "n1/server.log": 100 * (look % 7)}


def starts_new_segments(look):
    return {
        f"n1/{number:06}.log": min(1000, 100 * look - 1000 * number)
        for number in range(look // 10 + 1)
    }


def grows_beside_the_snapshots(look):
    return {"n1/wal/0.wal": 1 << 26, "n1/snap/db": 32_768 << look // 15}


def saves_everything_at_each_write(look):
    return {"n1/snapshot.json": 100 * look}


def varies_with_its_values(look):
    return {"n1/data.json": 500 + (0, 3, 5, 6, 4)[look % 5]}


def rotates_in_the_middle_of_a_look(look):
    return {"n1/server.log": 300 + 100 * (look % 10), "n1/server.log.1": 1300}


@pytest.mark.parametrize(
    "files_at",
    [
        rotates,
        is_emptied,
        starts_new_segments,
        grows_beside_the_snapshots,
        saves_everything_at_each_write,
        varies_with_its_values,
        rotates_in_the_middle_of_a_look,
    ],
)
def test_other_changes_are_none(files_at):
    assert list_compactions(files_at) == []


@pytest.mark.parametrize(
    ("folder", "is_snapshot"),
    [("snapshots/2-40-1700", True), ("data/snapshot_40", True), ("data/table_40", False)],
)
def test_a_snapshot_may_be_a_folder_that_is_renamed_into_place(tmp_path, folder, is_snapshot):
    path = tmp_path / folder
    draft = path.with_name("draft")
    watch = CompactionWatch()
    watch.begin({})
    draft.mkdir(parents=True)
    (draft / "state.bin").write_text("state")
    draft.rename(path)
    listed = list_sizes(f"{path.parent}/")
    sizes = {name.removeprefix(str(tmp_path)): size for name, size in listed}
    assert [watch.sees_compaction(sizes) for _ in range(2)] == [False, is_snapshot]
