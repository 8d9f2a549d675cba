"""file_probes.py FOLDER: ordinary calls on files that exist already."""

import errno
import fcntl
import os
import shutil
import sys

D = sys.argv[1]


def p(n):
    return f"{D}/{n}"


def put(n, t, m="w"):
    with open(p(n), m) as f:
        f.write(t)


def get(n):
    return open(p(n)).read()


def reader_sees_append():
    f = open(p("a"))
    put("a", "new", "a")
    return f.read()


def hard_link_shared():
    put("h1", "new", "a")
    return get("h2")


def inode_stable():
    i = os.stat(p("b")).st_ino
    put("b", "x", "a")
    return i == os.stat(p("b")).st_ino


def flock_excludes():
    f = open(p("c"))
    fcntl.flock(f, fcntl.LOCK_EX)
    fcntl.flock(open(p("c"), "a"), fcntl.LOCK_EX | fcntl.LOCK_NB)


def folder_fd_lists_new():
    d = os.open(p("d1"), os.O_RDONLY)
    put("d1/n", "")
    return sorted(os.listdir(d))


def openat_new():
    d = os.open(p("d2"), os.O_RDONLY)
    os.open("n", os.O_CREAT | os.O_WRONLY, dir_fd=d)
    return sorted(os.listdir(p("d2")))


def getcwd():
    os.mkdir(p("new"))
    os.chdir(p("new"))
    return os.getcwd().removeprefix(D)


def fd_link():
    return os.readlink(f"/proc/self/fd/{os.open(p('a'), os.O_RDONLY)}").removeprefix(D)


def size_by_scandir():
    d = os.open(D, os.O_RDONLY)
    return [e.stat().st_size for e in os.scandir(d) if e.name == "e"]


def rename_folder():
    os.rename(p("d3"), p("d9"))
    return get("d9/f"), os.path.exists(p("d3"))


def rmdir_full():
    os.rmdir(p("d4"))


def rename_onto_full():
    os.mkdir(p("m"))
    os.rename(p("m"), p("d5"))


def rmtree():
    shutil.rmtree(p("d6"))
    os.mkdir(p("d6"))
    return os.listdir(p("d6"))


def excl():
    open(p("e"), "x")


def link():
    os.link(p("f"), p("f2"))
    put("f2", "x", "a")
    return get("f"), os.stat(p("f")).st_nlink


def through_symlink():
    put("s", "x")
    return get("g")


def fchmod():
    f = open(p("i"))
    os.fchmod(f.fileno(), 0o600)
    return oct(os.stat(p("i")).st_mode)


def futimes():
    f = open(p("j"))
    os.utime(f.fileno(), (5, 5))
    return os.stat(p("j")).st_mtime


def truncate():
    os.truncate(p("k"), 1)
    return get("k")


def xattr():
    os.setxattr(p("l"), "user.v", b"1")
    return os.getxattr(p("l"), "user.v")


def tmpfile():
    f = os.open(D, 0o20000000 | os.O_DIRECTORY | os.O_WRONLY)  # O_TMPFILE, which some Pythons lack
    os.write(f, b"t")
    os.link(f"/proc/self/fd/{f}", p("t"), src_dir_fd=f, follow_symlinks=True)
    return get("t")


def fsync_pipe():
    os.fsync(os.pipe()[1])


for name, f in [*globals().items()]:
    if callable(f) and getattr(f, "__code__", 0) and not f.__code__.co_argcount:
        try:
            r = f()
        except OSError as e:
            r = errno.errorcode[e.errno]
        print("P", name, r, flush=True)
