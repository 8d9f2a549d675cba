"""What a power loss leaves of a disk, as one table of cases for every runtime.

`test_durability.py` runs the calls of each case in a node, cuts the power, and lists the node's files.
"""

from typing import NamedTuple

import demi
from demi.machine.durability import KEEPS_UNLINKS, LOSES_NAMES, UNDOES_RENAMES

PROGRAM = '''
import os
def write(name, text, flags=os.O_APPEND, at=None):
    file = os.open(name, os.O_CREAT | os.O_WRONLY | flags)
    os.write(file, text.encode()) if at is None else os.pwrite(file, text.encode(), at)
    os.close(file)
def sync(name):
    file = os.open(name, os.O_RDONLY)
    try: os.fsync(file)
    except OSError: pass
    os.close(file)
def save(name, text):
    """Write a file in the way that POSIX makes safe."""
    write(name, text), sync(name), sync(os.path.dirname(name))
def write_unnamed(folder, name, text, is_synced):
    file, above = os.open(folder, os.O_TMPFILE | os.O_WRONLY), os.open(folder, os.O_RDONLY)
    os.write(file, text.encode())
    if is_synced: os.fsync(file)
    os.link(f"/proc/self/fd/{file}", name, dst_dir_fd=above, follow_symlinks=True)
    os.close(file), os.close(above)
def list_files(folder, prefix=""):
    found = {}
    for name in os.listdir(folder):
        path = f"{folder}/{name}"
        if os.path.isdir(path):
            found |= list_files(path, f"{prefix}{name}/")
            continue
        with open(path) as file: found[prefix + name] = file.read()
        for attribute in os.listxattr(path):
            found[f"{prefix}{name} {attribute}"] = os.getxattr(path, attribute).decode()
    return found
def run(code, root):
    """Run a case's calls, in which `D` is an empty folder that is on the disk."""
    if not os.path.isdir(root):
        os.mkdir(root), sync(root), sync(os.path.dirname(root) or ".")
    exec(code, {**globals(), "D": root + "/"})
    return list_files(root)
'''
PAGE = 4096
PLAIN = demi.power_loss("n1")
STRICT = demi.power_loss("n1", loses_names=True)
TORN = demi.torn_write("n1")
ONLY_SIZES = demi.torn_write("n1", keeps_only_sizes=True)
FAILS, WORKS = demi.input("n1", "disk_error"), demi.input("n1", "disk_works")


class Case(NamedTuple):
    """`steps` are calls and faults. `states` are all the sets of files that the last fault can leave."""

    source: str
    steps: list
    states: list
    condition: str = ""


def fill(*pages):
    return "".join(letter * PAGE for letter in pages)


JOURNAL = "ext4 and XFS commit their journal in order (the kernel's ext4/journal.rst)"
FOLDER = "fsync(2): the entry of a file needs a sync of its directory"
ATOMIC = "rename(2): a rename is atomic"
FAILED = "fsync(2), ERRORS; data_sync_retry in the PostgreSQL manual"
GROWTH = "write(2), NOTES: a write makes no promise about the disk"
REPLACEMENT = (
    "save(D + 'a', 'old'); write(D + 'b', 'new'); sync(D + 'b'); os.rename(D + 'b', D + 'a')"
)
REMOVAL = "save(D + 'a', 'old'); os.remove(D + 'a')"
OTHER = "save(D + 'log', '')"
LATER_SYNC = "write(D + 'log', 'x'); sync(D + 'log')"
TWO_FOLDERS = "os.mkdir(D + 'new'); os.mkdir(D + 'old'); sync(D); save(D + 'new/a', 'x')"
MOVE = "os.rename(D + 'new/a', D + 'old/a')"

CASES = {
    "only synced data survives": Case(
        "fsync(2)",
        ["save(D + 'a', 'one'); write(D + 'a', ' two'); write(D + 'b', 'x')", PLAIN],
        [{"a": "one"}],
    ),
    "a sync of a folder saves no data": Case(
        "fsync(2)", ["write(D + 'a', 'x'); sync(D)", PLAIN], [{"a": ""}]
    ),
    "a sync of a new file saves its name": Case(
        JOURNAL,
        ["os.mkdir(D + 'f'); write(D + 'f/a', 'x'); sync(D + 'f/a')", PLAIN],
        [{"f/a": "x"}],
    ),
    "POSIX does not promise that name": Case(
        FOLDER, ["write(D + 'a', 'x'); sync(D + 'a')", STRICT], [{}], LOSES_NAMES
    ),
    "POSIX promises it after a sync of the folder": Case(
        FOLDER, ["save(D + 'a', 'x')", STRICT], [{"a": "x"}]
    ),
    "a rename without any later sync is undone": Case(
        FOLDER, [REPLACEMENT, PLAIN], [{"a": "old", "b": "new"}]
    ),
    "a later sync saves a rename": Case(
        JOURNAL, [OTHER, REPLACEMENT, LATER_SYNC, PLAIN], [{"a": "new", "log": "x"}]
    ),
    "POSIX does not promise that rename": Case(
        FOLDER,
        [OTHER, "save(D + 'a', 'x'); os.rename(D + 'a', D + 'b')", LATER_SYNC, STRICT],
        [{"a": "x", "log": "x"}],
        UNDOES_RENAMES,
    ),
    "a removal without any later sync is undone": Case(FOLDER, [REMOVAL, PLAIN], [{"a": "old"}]),
    "a torn write may keep it": Case(
        FOLDER, [REMOVAL, demi.torn_write("n1", keeps_unlinks=True)], [{}], KEEPS_UNLINKS
    ),
    "a later sync saves a removal": Case(
        JOURNAL, [OTHER, REMOVAL, LATER_SYNC, PLAIN], [{"log": "x"}]
    ),
    "POSIX does not promise that removal": Case(
        FOLDER, [OTHER, REMOVAL, LATER_SYNC, STRICT], [{"a": "old", "log": "x"}], UNDOES_RENAMES
    ),
    "a later sync saves an empty file": Case(
        JOURNAL, [OTHER, "write(D + 'mark', '')", LATER_SYNC, PLAIN], [{"log": "x", "mark": ""}]
    ),
    "a later sync does not save the data of a renamed file": Case(
        "fsync(2) concerns one file",
        [OTHER, REPLACEMENT.replace("sync(D + 'b'); ", ""), LATER_SYNC, PLAIN],
        [{"a": "old", "log": "x"}],
    ),
    "a moved file has one name after a sync of the old folder": Case(
        ATOMIC, [TWO_FOLDERS, MOVE, "sync(D + 'new')", STRICT], [{"old/a": "x"}]
    ),
    "a moved file has one name after a sync of the new folder": Case(
        ATOMIC, [TWO_FOLDERS, MOVE, "sync(D + 'old')", STRICT], [{"old/a": "x"}]
    ),
    "a renamed folder keeps its files": Case(
        ATOMIC,
        [TWO_FOLDERS, "os.rename(D + 'new', D + 'other'); sync(D)", STRICT],
        [{"other/a": "x"}],
    ),
    "a hard link keeps both names": Case(
        "link(2)",
        [TWO_FOLDERS, "os.link(D + 'new/a', D + 'old/a'); sync(D + 'old')", STRICT],
        [{"new/a": "x", "old/a": "x"}],
    ),
    "a file of O_TMPFILE can be synced before it has a name": Case(
        "open(2), O_TMPFILE", ["write_unnamed(D, 'a', 'x', True); sync(D)", STRICT], [{"a": "x"}]
    ),
    "a file of O_TMPFILE needs its sync": Case(
        "open(2), O_TMPFILE", ["write_unnamed(D, 'a', 'x', False); sync(D)", PLAIN], [{"a": ""}]
    ),
    "O_SYNC saves each write": Case(
        "open(2), O_SYNC",
        ["save(D + 'a', ''); write(D + 'a', 'x', os.O_SYNC)", STRICT],
        [{"a": "x"}],
    ),
    "O_DSYNC saves only the pages of its write": Case(
        "generic_write_sync in the kernel",
        [
            f"save(D + 'a', 'a' * {2 * PAGE}); write(D + 'a', 'b' * {2 * PAGE}, 0)",
            f"write(D + 'a', 'c' * {PAGE}, os.O_DSYNC, at={PAGE})",
            PLAIN,
        ],
        [{"a": fill("a", "c")}],
    ),
    "a sync saves the extended attributes": Case(
        "fsync(2) flushes the metadata",
        [
            "save(D + 'a', 'x'); os.setxattr(D + 'a', 'user.kept', b'1'); sync(D + 'a')",
            "os.setxattr(D + 'a', 'user.lost', b'2')",
            PLAIN,
        ],
        [{"a": "x", "a user.kept": "1"}],
    ),
    "a torn append is whole, zeros or missing": Case(
        GROWTH,
        ["save(D + 'a', 'one'); write(D + 'a', 'two')", TORN],
        [{"a": "onetwo"}, {"a": "one\0\0\0"}, {"a": "one"}],
    ),
    "a torn write keeps or loses each sector": Case(
        GROWTH,
        ["save(D + 'a', 'a' * 1024); write(D + 'a', 'b' * 1024, 0)", TORN],
        [{"a": first * 512 + second * 512} for first in "ab" for second in "ab"],
    ),
    "a torn write can leave a short file": Case(
        GROWTH,
        [f"save(D + 'a', 'a'); write(D + 'a', 'a' * {PAGE + 9})", ONLY_SIZES],
        [{"a": fill("a")}, {"a": "a" + "\0" * (PAGE + 9)}],
    ),
}

FAILED_SYNC = f"save(D + 'a', 'a' * {PAGE}); write(D + 'a', 'b' * {PAGE})", FAILS, "sync(D + 'a')"
CASES_WITH_ERRORS = {
    "a repeated sync does not save the pages of a failed one": Case(
        FAILED, [*FAILED_SYNC, WORKS, "sync(D + 'a')", PLAIN], [{"a": fill("a", "\0")}]
    ),
    "a later append does not save them": Case(
        FAILED,
        [*FAILED_SYNC, WORKS, f"save(D + 'a', 'c' * {PAGE})", PLAIN],
        [{"a": fill("a", "\0", "c")}],
    ),
    "a program that stops on the error can still read them": Case(
        FAILED, [*FAILED_SYNC, WORKS, demi.crash("n1")], [{"a": fill("a", "b")}]
    ),
    "one that has synced again cannot": Case(
        FAILED, [*FAILED_SYNC, WORKS, "sync(D + 'a')", demi.crash("n1")], [{"a": fill("a", "\0")}]
    ),
    "writing them again saves them": Case(
        FAILED,
        [*FAILED_SYNC, WORKS, f"write(D + 'a', 'b' * {PAGE}, 0, at={PAGE}); sync(D + 'a')", PLAIN],
        [{"a": fill("a", "b")}],
    ),
}
"""Only the disks of processes can fail."""
