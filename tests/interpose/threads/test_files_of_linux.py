"""Random calls on files answer on the disk of a node what they answer on Linux, and so do the usual tools."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from demi.core.events import External, Kind
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

RUNS, CALLS = 150, 30
TEXT = '''
import fcntl, glob, os, random, shutil, threading, time
SAID = []
def serve(): pass
def calls(seed, count, folder):
    """What random calls give, on names that meet often."""
    draw, files, said = random.Random(seed), [], []
    os.makedirs(folder, exist_ok=True)
    names = [folder + name for name in ("/a", "/b", "/c", "/f", "/f/a", "/f/b")]
    def name(): return draw.choice(names)
    def new(mode):
        files.append(open(name(), mode + "b", buffering=draw.choice((0, -1))))
        return files[-1].tell()
    def low(flags):
        fd = os.open(name(), flags)
        try: return os.write(fd, b"low") if flags & 3 else os.read(fd, 4)
        finally: os.close(fd)
    low_flags = [os.O_RDONLY, os.O_RDWR | os.O_CREAT, os.O_WRONLY | os.O_APPEND]
    low_flags.append(os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    does = {
        "open": lambda: new(draw.choice(("r", "w", "a", "x", "r+", "w+", "a+"))),
        "write": lambda: draw.choice(files).write(b"x" * draw.randrange(1, 6)),
        "read": lambda: draw.choice(files).read(draw.choice((2, -1))),
        "seek": lambda: draw.choice(files).seek(draw.randrange(9), draw.choice((0, 2))),
        "truncate": lambda: draw.choice(files).truncate(draw.randrange(8)),
        "flush": lambda: draw.choice(files).flush(),
        "low": lambda: low(draw.choice(low_flags)),
        "remove": lambda: os.remove(name()),
        "rename": lambda: os.rename(name(), name()),
        "replace": lambda: os.replace(name(), name()),
        "link": lambda: os.link(name(), name()),
        "mkdir": lambda: os.mkdir(folder + "/f"),
        "rmdir": lambda: os.rmdir(name()),
        "list": lambda: sorted(os.listdir(draw.choice((folder, name())))),
        "glob": lambda: sorted(one[len(folder):] for one in glob.glob(folder + "/**", recursive=True)),
        "stat": lambda: (lambda one: (one.st_nlink, one.st_size, os.path.isfile(names[0])))(os.stat(name()))
                        if draw.random() < 0.5 else os.path.isdir(name()),
        "same": lambda: os.path.samefile(name(), name()),
        "cut": lambda: os.truncate(name(), draw.randrange(6)),
    }
    for _ in range(count):
        what = draw.choice([*does])
        try: said.append((what, does[what]()))
        except (OSError, IndexError, ValueError) as error: said.append((what, type(error).__name__))
    for file in files:
        try: file.close()
        except OSError: pass
    return [str(one) for one in said]
def descriptors(seed, count, folder):
    """What random calls on descriptors give, also on copies and closed ones."""
    draw, said = random.Random(seed), []
    os.makedirs(folder, exist_ok=True)
    def name(): return folder + draw.choice(("/a", "/b"))
    def opened():
        flags = draw.choice((os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR)) | os.O_CREAT
        return os.open(name(), flags | draw.choice((0, 0, os.O_APPEND, os.O_TRUNC)))
    fds = [opened() for _ in range(3)]
    def fd(): return draw.choice(fds)
    def swap(new): os.close(fds.pop(draw.randrange(3))), fds.append(new)
    def closed(call):
        gone = os.dup(fd())
        os.close(gone)
        return call(gone)
    def through(own):
        with open(os.dup(fd()) if own else fd(), "rb", buffering=0, closefd=own) as file: return file.tell()
    does = {
        "open": lambda: swap(opened()),
        "dup": lambda: swap(os.dup(fd())),
        "write": lambda: os.write(fd(), b"xyz"[:draw.randrange(4)]),
        "read": lambda: os.read(fd(), draw.randrange(4)),
        "pwrite": lambda: os.pwrite(fd(), b"pq", draw.randrange(-1, 7)),
        "pread": lambda: os.pread(fd(), 3, draw.randrange(-1, 7)),
        "lseek": lambda: os.lseek(fd(), draw.randrange(-3, 7), draw.randrange(3)),
        "ftruncate": lambda: os.ftruncate(fd(), draw.randrange(-1, 7)),
        "fstat": lambda: (lambda one: (one.st_size, one.st_nlink))(os.fstat(fd())),
        "fsync": lambda: os.fsync(fd()),
        "remove": lambda: os.remove(name()),
        "closed": lambda: closed(draw.choice((os.close, os.fstat, os.fsync, lambda fd: os.write(fd, b"!")))),
        "file": lambda: through(draw.random() < 0.5),
    }
    for _ in range(count):
        what = draw.choice([*does])
        try: said.append((what, does[what]()))
        except OSError as error: said.append((what, type(error).__name__, error.errno))
    for one in fds: os.close(one)
    return [str(one) for one in said]
def locks(seed, count, folder):
    """What random calls of flock give, on open files and copies of their descriptors."""
    draw, said = random.Random(seed), []
    os.makedirs(folder, exist_ok=True)
    def opened():
        name = draw.choice(("/a", "/a", "/b", "", ""))
        return os.open(folder + name, os.O_RDWR | os.O_CREAT if name else os.O_RDONLY)
    fds = [opened() for _ in range(4)]
    for _ in range(count):
        at, what = draw.randrange(4), draw.choice(("SH", "SH", "EX", "EX", "UN", "open", "dup"))
        if not os.path.isdir(fds[at]): open(fds[at], "rb", closefd=False).close()
        if what.islower():
            fds.append(opened() if what == "open" else os.dup(draw.choice(fds)))
            os.close(fds.pop(at))
            continue
        try: said.append((at, what, fcntl.flock(fds[at], getattr(fcntl, "LOCK_" + what) | fcntl.LOCK_NB)))
        except OSError as error: said.append((at, what, error.errno))
    for fd in fds: os.close(fd)
    return [str(one) for one in said]
def tools(folder, there):
    """there: files that were made outside: `kept`, `gone`, `old`, `log`."""
    said = []
    with open(folder + "/log", "ab") as log: said.append(log.tell())
    with open(there + "/log", "a+") as log: said += [log.tell(), log.write("more"), log.seek(0), log.read()]
    with open(there + "/kept", "r+") as kept: said += [kept.read(), kept.write("!")]
    os.remove(there + "/gone"), os.replace(there + "/old", there + "/new")
    said.append(sorted(os.listdir(there)))
    said.append([open(there + "/" + one).read() for one in sorted(os.listdir(there))])
    for _ in range(2): shutil.copy(there + "/kept", folder + "/copy")
    shutil.move(there, folder + "/moved")
    said += [os.path.exists(there), sorted(os.listdir(folder + "/moved"))]
    said.append(abs(time.time() - os.path.getmtime(folder + "/copy")) < 60)
    said.append(os.stat(folder + "/copy").st_ino == os.stat(folder + "/log").st_ino)
    shutil.rmtree(folder + "/nothing", ignore_errors=True)
    with open(folder + "/log") as one, open(folder + "/log") as other:
        fcntl.flock(one, fcntl.LOCK_EX)
        try: fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError: said.append("locked")
        order = []
        def wait(): fcntl.flock(other, fcntl.LOCK_EX), order.append("other")
        waits = threading.Thread(target=wait)
        waits.start(), time.sleep(0.05), order.append("one")
        fcntl.flock(one, fcntl.LOCK_UN), waits.join()
        said.append(order)
    return [str(one) for one in said]
'''


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("program") / "filed.py"
    path.write_text(TEXT, "utf-8")
    return path


@pytest.fixture
def world(program: Path) -> Any:
    made = ThreadsWorld(
        {"n1": Program(f"{program}:serve")},
        observe=lambda threads, modules: modules["filed"].SAID,
        inputs={
            "do": lambda modules, args: modules["filed"].SAID.append(
                getattr(modules["filed"], args[0])(*args[1:])
            )
        },
    )
    made.reset(0)
    yield made
    made.close()


def do(world: ThreadsWorld, *args: Any) -> list[str]:
    """What a function of the program gives on the node."""
    before = len(world.observe().state(0))
    step = world.take(world.offer((External(Kind.INJECT, ("n1",), "do", [*args]),))[0])
    while not step.failure and world.enabled() and len(world.observe().state(0)) == before:
        step = world.take(world.enabled()[0])
    assert step.failure is None, step.failure
    return list(world.observe().state(0)[-1])


def by_hand(program: Path) -> dict[str, Any]:
    module: dict[str, Any] = {}
    exec(program.read_text("utf-8"), module)
    return module


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["calls", "descriptors", "locks"])
def test_random_calls_answer_as_on_linux(
    kind: str, program: Path, world: Any, tmp_path: Path
) -> None:
    module = by_hand(program)
    for seed in range(RUNS):
        expected = module[kind](seed, CALLS, f"{tmp_path}/{seed}")
        assert do(world, kind, seed, CALLS, f"/made/by/{seed}") == expected, seed


def test_the_usual_tools_work_and_change_nothing_here(
    program: Path, world: Any, tmp_path: Path
) -> None:
    for place in ("here", "node"):
        (tmp_path / place / "there").mkdir(parents=True)
        (tmp_path / place / "own").mkdir()
        for name in ("kept", "gone", "old", "log"):
            (tmp_path / place / "there" / name).write_text(name)
    expected = by_hand(program)["tools"](f"{tmp_path}/here/own", f"{tmp_path}/here/there")
    assert do(world, "tools", f"{tmp_path}/node/own", f"{tmp_path}/node/there") == expected
    assert sorted(os.listdir(tmp_path / "node/there")) == ["gone", "kept", "log", "old"]
    assert (tmp_path / "node/there/kept").read_text() == "kept"
    shutil.rmtree(tmp_path / "node")


@pytest.mark.slow
def test_random_waits_for_pipes_are_as_on_linux() -> None:
    """Without EPOLLET, which tells a thread of a change that it has not asked for, too."""
    path = Path(__file__).parent.parent / "waits.py"
    run = by_hand(path)["run"]
    expected = [run(seed, 0) for seed in range(RUNS)]
    said: list[str] = []
    inputs = {"run": lambda modules, seed: said.append(modules["waits"].run(seed, 0))}
    world = ThreadsWorld({"n1": Program(f"{path}:idle")}, inputs=inputs)
    try:
        for seed in range(RUNS):
            world.take(world.offer((External(Kind.INJECT, ("n1",), "run", seed),))[0])
            while world.enabled():  # `select` without descriptors is a sleep
                world.take(world.enabled()[0])
    finally:
        world.close()
    assert said == expected
