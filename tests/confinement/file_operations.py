"""Make seeded random changes below a folder, and print a digest of everything that was observed.

Usage: file_operations.py FOLDER SEED
"""

import hashlib
import os
import random
import shutil
import socket
import sqlite3
import stat
import sys

top, draw = sys.argv[1], random.Random(int(sys.argv[2]))
NAMES = [
    "a",
    "b",
    "d",
    "d/a",
    "d/b",
    "d/e",
    "d/e/a",
    "d/e/b",
    "link",
    "link/a",
    "n",
    "n/a",
    "d/e/../a",
]


def path():
    name = draw.choice(NAMES)
    return name if draw.random() < 0.3 else f"{top}/{name}"


def write(mode):
    with open(path(), mode) as file:
        return file.write(str(draw.random()))


def describe(name):
    status = os.lstat(name)
    if stat.S_ISREG(status.st_mode):
        with open(name) as file:
            return status.st_mode, file.read()
    if stat.S_ISDIR(status.st_mode):
        return [(entry, describe(f"{name}/{entry}")) for entry in sorted(os.listdir(name))]
    return os.readlink(name)


def through_descriptor():
    folder = os.open(os.path.dirname(os.path.join(top, path())), os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.close(os.open(draw.choice("ab"), os.O_WRONLY | os.O_CREAT, 0o644, dir_fd=folder))
    finally:
        os.close(folder)


OPERATIONS = [
    lambda: write("w"),
    lambda: write("a"),
    lambda: write("x"),
    lambda: write("r+"),
    lambda: os.unlink(path()),
    lambda: os.mkdir(path()),
    lambda: os.rmdir(path()),
    lambda: os.rename(path(), path()),
    lambda: os.truncate(path(), 2),
    lambda: os.chmod(path(), draw.choice([0o700, 0o755])),
    lambda: os.utime(path(), (1, 1)),
    lambda: os.symlink(draw.choice(["a", "d", "nowhere"]), path()),
    lambda: os.access(path(), os.F_OK),
    lambda: describe(path()),
    lambda: shutil.rmtree(f"{top}/{draw.choice(['n', 'd/e'])}"),
    through_descriptor,
]

os.umask(0o022)
os.chdir(top)
seen = []
for _ in range(150):
    index = draw.randrange(len(OPERATIONS))
    try:
        seen.append((index, OPERATIONS[index]()))
    except OSError as error:
        seen.append((index, error.errno))
seen.append(describe(top))

database = sqlite3.connect(f"{top}/data.db")
database.execute("CREATE TABLE t AS SELECT 1")
database.commit()
with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
    server.bind(f"{top}/socket")
    server.listen()
    client.connect(f"{top}/socket")
with open(f"{top}/script", "w") as script:
    script.write("#!/bin/sh\nexit 3\n")
os.chmod(f"{top}/script", 0o755)
seen.append(os.system(f"{top}/script"))
print("=" + hashlib.sha256(repr(seen).encode()).hexdigest(), flush=True)
