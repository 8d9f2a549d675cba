"""Programs as written, on the substitutes: what they compute, what they may not reach."""

from __future__ import annotations

import ctypes.util
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from demi.core.errors import TargetError
from demi.core.world import Step
from demi.interpose.network.nodes import NodePorts
from demi.interpose.python import process_setup
from demi.interpose.python.call_sites import EscapeError, failure_of
from demi.interpose.threads.kernel import Kernel
from demi.interpose.threads.program import Image, Program
from demi.interpose.threads.watchdog import StuckError, WallBudget
from demi.interpose.threads.world import ThreadsWorld
from demi.machine.lanes import LaneNet


@pytest.fixture(autouse=True)
def _runs() -> Iterator[None]:
    process_setup.open_for_runs()
    yield
    process_setup.close_for_runs()


def begin(kernel: Kernel) -> None:
    """One node that has been switched on."""
    links = LaneNet([], [])  # Without a world, messages between nodes never arrive.
    links.step = Step((0, 0, 0, 0))
    kernel.network = NodePorts(kernel, links)
    kernel.network.begins(kernel.hosts[0])


def held(directory: Path, text: str, **options: Any) -> tuple[Kernel, Image]:
    path = directory / "held.py"
    path.write_text("OUT = []\n" + text)
    kernel = Kernel(["n1"])
    begin(kernel)
    return kernel, Image(Program(f"{path}:main", **options), kernel, kernel.hosts[0])


def run(kernel: Kernel, image: Image, seed: int = 1, wall: float = 30.0) -> list[Any]:
    """Run to the end of all timers; what the program put in OUT."""
    kernel.reset(seed)
    begin(kernel)
    image.reset()
    host = kernel.hosts[0]
    host.up = True
    with image.inside(), WallBudget(wall):
        kernel.spawn(host, image.main, name="main")
        kernel.settle(host)
        while (due := kernel.due()) is not None and kernel.clocks[0] < 1000:
            kernel.fire(*due)
            kernel.settle(host)
    out: list[Any] = image.modules["held"].OUT  # type: ignore[attr-defined]
    return list(out)


CASES: dict[str, tuple[str, list[Any]]] = {
    "places in sets": (
        """
from concurrent.futures import Future
from threading import Thread
def main():
    made = [Thread(), Future(), Thread(), Future()]
    OUT.extend(hash(one) - hash(made[0]) for one in made)
""",
        [0, 1, 2, 3],
    ),
    "event": (
        """
import threading, time
def main():
 e=threading.Event()
 OUT.append((e.wait(3), time.monotonic()))
 threading.Timer(2, e.set).start()
 OUT.append((e.wait(3), time.monotonic()))
""",
        [(False, 3.0), (True, 5.0)],
    ),
    "queue": (
        """
import queue, threading, time
q=queue.Queue(1)
def feed():
 for i in range(3): q.put(i); OUT.append(('put', i, time.time()))
def main():
 threading.Thread(target=feed).start()
 for i in range(3): time.sleep(1); OUT.append(q.get())
 try: q.get(timeout=2)
 except queue.Empty: OUT.append(time.monotonic())
""",
        [
            ("put", 0, 1700000000.0),
            0,
            ("put", 1, 1700000001.0),
            1,
            ("put", 2, 1700000002.0),
            2,
            5.0,
        ],
    ),
    "condition": (
        """
import threading
c=threading.Condition()
def wait(i):
 with c:
  c.wait(); OUT.append(i)
def main():
 for i in range(3): threading.Thread(target=wait,args=(i,)).start()
 import time; time.sleep(1)
 with c: c.notify_all()
 for t in threading.enumerate():
  if t is not threading.current_thread() and t.name.startswith('Thread'): t.join()
 OUT.append('joined')
""",
        [0, 1, 2, "joined"],
    ),
    "barrier and semaphore": (
        """
import threading
b=threading.Barrier(2); s=threading.Semaphore(1)
def other():
 b.wait(); OUT.append(s.acquire(timeout=1));
def main():
 s.acquire(); threading.Thread(target=other).start(); b.wait()
 OUT.append('met')
""",
        ["met", False],
    ),
    "sockets": (
        """
import socket, threading
def serve(s):
 c,_=s.accept()
 with c.makefile('rwb') as f:
  for line in f: f.write(line.upper()); f.flush()
def main():
 s=socket.create_server(('localhost',0)); threading.Thread(target=serve,args=(s,)).start()
 c=socket.create_connection(s.getsockname()); c.sendall(b'hello\\nyou\\n'); f=c.makefile('rb')
 OUT.extend([f.readline(), f.readline()]); c.settimeout(1)
 try: c.recv(1)
 except TimeoutError as e: OUT.append(str(e))
 try: socket.create_connection(('localhost', 9))
 except ConnectionRefusedError: OUT.append('refused')
 c.close()
""",
        [b"HELLO\n", b"YOU\n", "timed out", "refused"],
    ),
    "selectors": (
        """
import selectors, socket
def main():
 a,b=socket.socketpair(); s=selectors.DefaultSelector()
 s.register(a, selectors.EVENT_READ, 'A'); OUT.append(s.select(1)); b.send(b'x')
 OUT.append([(k.data, m) for k,m in s.select(1)]); b.close(); a.recv(5); OUT.append(a.recv(5))
""",
        [[], [("A", 1)], b""],
    ),
    "select and poll": (
        """
import select, socket
def main():
 a,b=socket.socketpair(); p=select.poll(); p.register(a, select.POLLIN)
 OUT.append(p.poll(1000)); b.send(b'x'); OUT.append([m for _,m in p.poll()])
 OUT.append(select.select([a],[a],[],0)[0]==[a]); OUT.append(select.select([b],[],[],0.5))
""",
        [[], [1], True, ([], [], [])],
    ),
    "EPOLLET": (
        """
import select, socket, threading
def main():
 a,b=socket.socketpair(); p=select.epoll(); p.register(a, select.EPOLLIN | select.EPOLLET)
 b.send(b'xy'); OUT.append([len(p.poll(0)), len(p.poll(0))]); a.recv(1); OUT.append(len(p.poll(0)))
 threading.Timer(1, b.send, (b'z',)).start(); OUT.append([len(p.poll(5)), a.recv(9), len(p.poll(5))])
""",
        [[1, 0], 0, [1, b"yz", 0]],
    ),
    "pipes that do not wait": (
        """
import os
def main():
 r,w=os.pipe2(os.O_NONBLOCK)
 try: os.read(r, 1)
 except BlockingIOError: OUT.append('nothing')
 try: os.mkfifo('f')
 except AttributeError as e: OUT.append(str(e))
""",
        ["nothing", "held.main:8: os.mkfifo is not supported (use os.pipe, or a socket)"],
    ),
    "pipes": (
        """
import os, threading
def main():
 r,w=os.pipe()
 threading.Timer(1, os.write, (w, b'hi')).start()
 OUT.append(os.read(r, 10))
""",
        [b"hi"],
    ),
    "udp": (
        """
import socket
def main():
 a=socket.socket(type=socket.SOCK_DGRAM); a.bind(('localhost', 53))
 b=socket.socket(type=socket.SOCK_DGRAM); b.sendto(b'q', ('localhost', 53)); OUT.append(a.recvfrom(9)[0])
""",
        [b"q"],
    ),
    "shared ports": (
        """
import socket
def main():
 udp=[socket.socket(type=socket.SOCK_DGRAM) for _ in range(2)]
 tcp=[socket.socket() for _ in range(2)]
 for s in udp: s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1); s.bind(('', 53))
 for s in tcp: s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1); s.bind(('', 80)); s.listen()
 socket.socket(type=socket.SOCK_DGRAM).sendto(b'q', ('localhost', 53)); OUT.append(udp[1].recv(9))
 for _ in tcp: socket.create_connection(('localhost', 80)).sendall(b'h')
 OUT.append([s.accept()[0].recv(9) for s in tcp])
""",
        [b"q", [b"h", b"h"]],
    ),
    "nobody there, and no room": (
        """
import os, socket
def main():
 s=socket.socket(type=socket.SOCK_DGRAM); s.connect(('localhost', 9)); s.send(b'x')
 try: s.recv(9)
 except ConnectionRefusedError: OUT.append('refused')
 _, w=os.pipe(); os.set_blocking(w, False); n=0
 try:
  while True: n+=os.write(w, bytes(1000))
 except BlockingIOError: OUT.append(n)
""",
        ["refused", 64_000],
    ),
    "dates": (
        """
import datetime, time
def main():
 time.sleep(1.5)
 OUT.append(datetime.datetime.utcnow().isoformat())
""",
        ["2023-11-14T22:13:21.500000"],
    ),
    "executor": (
        """
from concurrent.futures import ThreadPoolExecutor
import time
def job(i):
 time.sleep(3-i); return i
def main():
 with ThreadPoolExecutor(3) as pool: OUT.extend(pool.map(job, range(3)))
 OUT.append(time.monotonic())
""",
        [0, 1, 2, 3.0],
    ),
}


@pytest.mark.slow_after(3)
@pytest.mark.parametrize("case", sorted(CASES))
def test_programs_run_as_written_under_virtual_time(case: str, tmp_path: Path) -> None:
    text, expected = CASES[case]
    kernel, image = held(tmp_path, text)
    assert run(kernel, image) == expected
    assert run(kernel, image) == expected  # nothing of the first run is left
    assert kernel.failures == []
    assert "held" not in sys.modules
    assert type(threading.Lock()).__module__ == "_thread"


def test_randomness_follows_the_seed_and_only_it(tmp_path: Path) -> None:
    text = (
        "import os, random, secrets, uuid\ndef main():\n"
        " OUT.extend([random.random(), random.Random().random(), random.Random(5).random(),"
        " os.urandom(4), secrets.token_hex(4), str(uuid.uuid4()), random.SystemRandom().random()])"
    )
    kernel, image = held(tmp_path, text)
    first, again, other = run(kernel, image, 1), run(kernel, image, 1), run(kernel, image, 2)
    assert first == again
    assert [a == b for a, b in zip(first, other, strict=True)] == [False, False, True] + [False] * 4


def test_state_of_modules_and_classes_is_put_back(tmp_path: Path) -> None:
    text = (
        "import itertools\nN = [0]\nclass Leader:\n    known = {}\n    term = 0\n"
        "def main():\n N[0] += 1; Leader.known[N[0]] = 1; Leader.term += 1; Leader.extra = 1\n"
        " OUT.append((N[0], dict(Leader.known), Leader.term))"
    )
    kernel, image = held(tmp_path, text)
    assert [run(kernel, image) for _ in range(3)] == [[(1, {1: 1}, 1)]] * 3


def test_state_is_put_back_that_changes_in_some_runs_only_or_only_in_its_order(
    tmp_path: Path,
) -> None:
    text = (
        "import collections, random\nRUNS = collections.OrderedDict(a=1, b=2, c=3)\nSEEN = {'x': 1}\n"
        "KIND = type('Kind', (), {'field': 1})\nSET, QUEUE = {1}, collections.deque([1])\n"
        "def main():\n"
        " OUT.append((list(RUNS), dict(SEEN), KIND.field, set(SET), list(QUEUE)))\n"
        " SEEN['x'] = 2; SEEN['x'] = 1\n"  # changed back: what it was
        " if random.random() < 0.5: RUNS.move_to_end('a'); SEEN['y'] = KIND.field = 2\n"
        " else: del SEEN['x']; SET.add(2); QUEUE.appendleft(0)"
    )
    kernel, image = held(tmp_path, text)
    first = [(["a", "b", "c"], {"x": 1}, 1, {1}, [1])]
    assert [run(kernel, image, seed) for seed in range(8)] == [first] * 8


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("body", "error"),
    [
        ("import subprocess; subprocess.Popen(['true'])", "a real subprocess escaped"),
        ("open('written', 'w')", "a real file escaped"),
        (
            "import time; time.pthread_getcpuclockid(1)",
            "time.pthread_getcpuclockid is not supported",
        ),
        ("import ssl; ssl.get_server_certificate(('a', 1))", "a real socket escaped"),
        (
            "import multiprocessing as m; m.get_context('spawn').Process(target=main).start()",
            "a real subprocess escaped",
        ),
        (
            "import multiprocessing; multiprocessing.Process(target=main).start()",
            "a real subprocess escaped",
        ),
        (
            "import _multiprocessing as m; m.sem_unlink('a')",
            "_multiprocessing.sem_unlink is refused",
        ),
    ],
)
def test_what_is_not_held_is_named_with_its_call_site(
    body: str, error: str, tmp_path: Path
) -> None:
    kernel, image = held(tmp_path, f"def main():\n {body}")
    run(kernel, image)
    (failure,) = [error for _, error in kernel.failures]
    assert isinstance(failure, EscapeError)
    assert error in failure.what
    assert failure.where.endswith("main:3") or "subprocess" in failure.where
    assert failure.remedy


def test_what_is_only_imported_is_not_refused(tmp_path: Path) -> None:
    text = """
import _thread, multiprocessing, os, socket, uuid
from _thread import interrupt_main
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import Process, Queue
from multiprocessing.managers import BaseManager
from ssl import SSLContext, get_server_certificate
class Manager(BaseManager): pass
class Table: kinds = {"tcp": socket.AF_INET, "unix": socket.AF_UNIX}
class Worker(Process): pass
class Context(SSLContext): pass
def main():
    open(os.devnull, "w").write("nothing")
    OUT.extend([multiprocessing.cpu_count(), len(os.sched_getaffinity(0)), str(uuid.uuid1())])
    OUT.append(hasattr(_thread, "none"))
"""
    kernel, image = held(tmp_path, text)
    first = run(kernel, image)
    assert kernel.failures == image.missed() == image.guard.seen == []
    assert (first[:2], first[3]) == ([4, 4], False)
    assert first[2].endswith("-020000000000")
    assert run(kernel, image) == first


SEMAPHORES = """
import multiprocessing, threading, time
slots, mutex = multiprocessing.Semaphore(2), multiprocessing.RLock()
def work(name):
    with slots:
        OUT.append(name)
        time.sleep(0.02)
def refused(call):
    try:
        call()
    except (AssertionError, ValueError) as error:
        OUT.append(type(error).__name__)
def main():
    threads = [threading.Thread(target=work, args=(name,)) for name in "xxx"]
    for thread in threads:
        thread.start()
    time.sleep(0.01)
    OUT.extend([slots.get_value(), slots.acquire(False), slots.acquire(timeout=0.001)])
    for thread in threads:
        thread.join()
    OUT.extend([slots.get_value(), slots.acquire(), mutex.acquire(), mutex.acquire()])
    for job in (lambda: OUT.append(mutex.acquire(timeout=0.01)), lambda: refused(mutex.release)):
        other = threading.Thread(target=job)
        other.start()
        other.join()
    refused(multiprocessing.Lock().release)
    done = multiprocessing.Event()
    threading.Timer(0.01, done.set).start()
    OUT.append(done.wait(1))
"""


def test_the_locks_of_multiprocessing_exclude_threads_and_are_reset_between_runs(
    tmp_path: Path,
) -> None:
    kernel, image = held(tmp_path, SEMAPHORES)
    expected = ["x", "x", 0, False, False, "x", 2, True, True, True, False]
    expected += ["AssertionError", "ValueError", True]
    assert run(kernel, image) == expected
    assert kernel.failures == image.missed() == image.guard.seen == []
    assert run(kernel, image) == expected


def test_a_thread_that_raises_surfaces(tmp_path: Path) -> None:
    text = (
        "import threading\ndef bad(): 1/0\n"
        "def main():\n t = threading.Thread(target=bad); t.start(); t.join(); OUT.append(1)"
    )
    kernel, image = held(tmp_path, text)
    assert run(kernel, image) == [1]
    assert [type(error) for _, error in kernel.failures] == [ZeroDivisionError]


def test_a_loop_on_the_clock_is_made_to_wait_and_named(tmp_path: Path) -> None:
    kernel, image = held(
        tmp_path,
        "import time\ndef main():\n while time.time() < 1700000000.1: pass\n OUT.append(1)",
    )
    assert run(kernel, image) == [1]
    assert kernel.spun
    assert kernel.spun[0].endswith("held.main:4")


@pytest.mark.slow
def test_a_loop_that_never_waits_is_set_aside_and_named(tmp_path: Path) -> None:
    text = """
import threading
def loop():
 while True:
  try:
   while True: pass
  except BaseException: pass
"""
    kernel, image = held(
        tmp_path, text + "def main():\n threading.Thread(target=loop).start(); OUT.append(1)"
    )
    assert run(kernel, image, wall=0.5) == [1]
    (error,) = [error for _, error in kernel.failures]
    assert isinstance(error, StuckError)
    assert str(error) == "thread loop never waits; it began in held.loop"
    assert run(kernel, image, wall=0.5) == [1]  # and the next run is none the worse


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "body",
    [
        "QUEUE.get()",
        "time.sleep(9)",
        "time.sleep(0)",
        "with QUEUE.not_empty: QUEUE.not_empty.wait()",
        "ENDS or time.sleep(9)",  # from its end on it never waits
    ],
)
def test_a_thread_that_does_not_end_with_its_run_is_left(tmp_path: Path, body: str) -> None:
    text = f"""
import queue, threading, time
QUEUE = queue.Queue()
ENDS = []
def loop():
 while True:
  try:
   {body}
  except BaseException: ENDS.append(1)
def main():
 OUT.append(1)
 for _ in range(2): threading.Thread(target=loop).start()
"""
    kernel, image = held(tmp_path, text)
    began = time.process_time()
    for _ in range(20):
        kernel.reset(1)
        image.reset()
        with image.inside():
            kernel.spawn(kernel.hosts[0], image.main, name="main")
            kernel.settle(kernel.hosts[0], 20)
        assert image.modules["held"].OUT == [1]  # type: ignore[attr-defined]
    kernel.reset(1)
    assert kernel.failures == []
    assert time.process_time() - began < 3  # each of the 40 threads had 0.3 s, and two used them


@pytest.mark.slow
def test_where_the_clock_stops_a_thread_is_no_part_of_its_failure(tmp_path: Path) -> None:
    """It differs from run to run; the failure must not."""
    text = """
import threading
LOCK = threading.Lock()
def loop():
 while True:
  with LOCK: pass
  deep()
def deep():
 for _ in range(9): LOCK.locked()
def main():
 threading.Thread(target=loop).start(); OUT.append(1)
"""
    kernel, image = held(tmp_path, text)
    seen = []
    for wall in (0.1, 0.13, 0.17, 0.2):
        assert run(kernel, image, wall=wall) == [1]
        (error,) = [error for _, error in kernel.failures]
        seen.append(failure_of("n1", error))
        assert kernel.spun[0].startswith("thread loop was stopped in held.")
    assert set(seen) == {seen[0]}
    assert (seen[0].where, seen[0].message) == (
        "loop:5",
        "thread loop never waits; it began in held.loop",
    )


def test_programs_that_cannot_be_held_are_refused(tmp_path: Path) -> None:
    for text, error in (
        ("import no_such_module", "ModuleNotFoundError"),
        (
            "import threading; l = threading.Lock(); l.acquire(); l.acquire()",
            "outside the node's simulated threads",
        ),
        ("main = 3", "no function 'main'"),
    ):
        with pytest.raises(Exception, match=error):
            held(tmp_path, text)
    with pytest.raises(TargetError, match="module:function"):
        Image(Program("held"), Kernel(["n1"]), Kernel(["n1"]).hosts[0])
    import socketserver  # the real one, as somebody would who imports the program first

    kernel = Kernel(["n1"])
    with pytest.raises(EscapeError, match=r"imported too early: socketserver\.\w+"):
        Image(Program(socketserver.ThreadingMixIn), kernel, kernel.hosts[0])  # type: ignore[arg-type]


LACKING = {
    "import subprocess\ndef main(): subprocess.run(['true'], capture_output=True)": "a real subprocess",
    "import socket\ndef main(): socket.socketpair()[0].dup()": "the descriptor of a socket is",
    "import socket\ndef main(): socket.socket(socket.AF_INET, socket.SOCK_RAW)": "family 2 and type 3 is",
    "import socket\ndef main(): socket.socket(socket.AF_UNIX)": "a Unix socket is",
}


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("text", LACKING)
def test_what_a_substitute_lacks_is_refused_and_no_failure_of_the_program(
    text: str, tmp_path: Path
) -> None:
    (tmp_path / "lacks.py").write_text("OUT = []\n" + text)
    with pytest.raises(EscapeError, match=LACKING[text]):
        ThreadsWorld({"a": Program(f"{tmp_path / 'lacks.py'}:main")})


@pytest.mark.parametrize("wrong", ["socket.socket().sendal(b'x')", "object().__name__", "socket.x"])
def test_an_attribute_that_nobody_has_is_a_failure_of_the_program(
    wrong: str, tmp_path: Path
) -> None:
    (tmp_path / "wrong.py").write_text(f"import socket\ndef main(): {wrong}")
    world = ThreadsWorld({"a": Program(f"{tmp_path / 'wrong.py'}:main")})
    failure = world.reset(1).failure
    assert failure is not None and failure.error == "AttributeError"
    world.close()


def test_pipes_can_be_opened_as_files_and_streams_be_set_up(tmp_path: Path) -> None:
    text = """
import os, sys
def main():
 sys.stdout.reconfigure(line_buffering=True)
 os.write(sys.stdout.fileno(), b"said\\n")
 r, w = os.pipe()
 with os.fdopen(w, "w") as out: out.write("one\\ntwo")
 with os.fdopen(r) as file: OUT.extend(file)
"""
    kernel, image = held(tmp_path, text)
    assert run(kernel, image) == ["one\n", "two"]
    assert list(image.lines) == ["stdout: said"]
    assert not kernel.hosts[0].fds


def test_messages_of_several_buffers_are_sent_as_one(tmp_path: Path) -> None:
    text = """
import socket
def main():
 a, b = socket.socketpair()
 OUT.append(a.sendmsg([b"one ", b"two"]))
 OUT.append(b.recvmsg(100)[0])
"""
    kernel, image = held(tmp_path, text)
    assert run(kernel, image) == [7, b"one two"]


def test_a_thread_that_waits_for_a_signal_gets_that_of_its_own_program(tmp_path: Path) -> None:
    text = """
import os, signal, threading
def main():
 threading.Timer(1, lambda: os.kill(os.getpid(), signal.SIGTERM)).start()
 OUT.append(signal.sigwait([signal.SIGTERM]))
"""
    kernel, image = held(tmp_path, text)
    assert run(kernel, image) == [15]


ALARMS = """
import os, queue, signal, threading, time
def late(number, frame): raise TimeoutError(threading.current_thread() is threading.main_thread())
def main():
 begin, rings, passed = time.monotonic(), [], lambda: round(time.monotonic() - begin, 1)
 signal.signal(signal.SIGALRM, lambda number, frame: rings.append(passed()))
 signal.setitimer(signal.ITIMER_REAL, .1, .2)
 time.sleep(.6)
 OUT.extend([passed(), rings[:], round(signal.setitimer(signal.ITIMER_REAL, 0)[1], 1), signal.alarm(0)])
 signal.signal(signal.SIGALRM, late)
 signal.alarm(1)
 try: queue.Queue().get()
 except TimeoutError as error: OUT.extend([passed(), error.args[0]])
 signal.alarm(5)
 OUT.append(signal.alarm(0))
 time.sleep(.1)
 threading.Timer(.1, os.kill, [os.getpid(), signal.SIGALRM]).start()
 try: threading.Event().wait(5)
 except TimeoutError as error: OUT.extend([passed(), error.args[0]])
 threading.Timer(.1, signal.raise_signal, [signal.SIGALRM]).start()
 try: threading.Event().wait(1)
 except TimeoutError as error: OUT.extend([passed(), error.args[0]])
"""


def test_an_alarm_interrupts_the_main_thread(tmp_path: Path) -> None:
    """The values are those of Linux, where a signal that a thread sends to itself disturbs no other."""
    kernel, image = held(tmp_path, ALARMS)
    assert run(kernel, image) == [0.6, [0.1, 0.3, 0.5], 0.2, 0, 1.6, True, 5, 1.8, True, 2.8, True]


def test_the_name_of_a_library_is_found_as_without_demi(tmp_path: Path) -> None:
    text = "import ctypes.util\ndef main(): OUT.append(ctypes.util.find_library('c'))"
    kernel, image = held(tmp_path, text)
    assert run(kernel, image) == [ctypes.util.find_library("c")]


def test_the_temporary_folder_can_be_asked_for_at_import(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", None)
    text = "import tempfile\nFOLDER = tempfile.gettempdir()\ndef main(): OUT.append(FOLDER)"
    assert run(*held(tmp_path, text)) == ["/tmp"]
