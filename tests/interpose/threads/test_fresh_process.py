"""Each run of a threaded program behaves like a fresh Python process."""

from __future__ import annotations

import sys
import warnings

import pytest

import demi
from demi.interpose.notices import take_notices
from demi.scheduler.execute import Subject

PRELUDE = """
import atexit, collections, contextlib, ctypes, functools, io, itertools, os, queue, random, signal
import socket, sys, tempfile, threading, time, warnings, weakref, _thread
def together(*jobs):
    threads = [threading.Thread(target=job) for job in jobs]
    [thread.start() for thread in threads]
    [thread.join() for thread in threads]
"""


def target_of(folder, source, function=":main"):
    (folder / "fresh.py").write_text(PRELUDE + source)
    main = demi.Program(f"{folder}/fresh.py{function}", path=(str(folder),))
    return demi.programs("fresh", {"app": main}, timers="ordered")


def outputs(target, runs=3):
    """Return the lines that each of some runs prints, all made in one world."""
    found = []
    with Subject(target.target, {}) as subject:
        for seed in range(runs):
            session = subject.session(seed)
            steps = [session.start()]
            while session.violation is None and subject.world.enabled():
                steps.append(session.take(subject.world.enabled()[0]))
            assert session.violation is None, session.violation
            found.append([line.removeprefix("stdout: ") for step in steps for line in step.log])
    return found


def test_state_is_restored_wherever_it_hides(tmp_path):
    source = """
def counter():
    count = 0
    def bump():
        nonlocal count
        count += 1
        return count
    return bump
def default(seen=[]):
    seen.append(1)
    return len(seen)
def attribute():
    attribute.count = getattr(attribute, "count", 0) + 1
    return attribute.count
class Slotted:
    __slots__ = ("count",)
    def bump(self):
        self.count = getattr(self, "count", 0) + 1
        return self.count
class Patched:
    def first(self):
        Patched.first = lambda self: 2
        return 1
class Table(collections.OrderedDict):
    def bump(self):
        self[len(self)] = 1
        return len(self)
calls, generator = [], random.Random(1)
@functools.cache
def cached():
    calls.append(1)
first_draw = random.Random(1).random()
jobs = [counter(), default, attribute, Slotted().bump, Table().bump, itertools.count(1).__next__]
def main():
    cached()
    print(*[job() for job in jobs], Patched().first(), len(calls), int(generator.random() == first_draw))
"""
    assert outputs(target_of(tmp_path, source)) == [["1 1 1 1 1 1 1 1 1"]] * 3


WORKER = """
import queue, threading
jobs = queue.Queue()
def work():
    for job in iter(jobs.get, None):
        print(job)
threading.Thread(target=work).start()
"""


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "source",
    [
        WORKER + "def main(): jobs.put('done')",
        "import worker\ndef main(): worker.jobs.put('done')",
        "a, b = socket.socketpair()\ndef main(): a.send(b'done!'); print(b.recv(4).decode())",
        "path = tempfile.mkdtemp() + '/x'\ndef main(): open(path, 'x'); print('done')",
    ],
)
def test_an_import_may_start_threads_and_open_sockets_and_files(source, tmp_path):
    (tmp_path / "worker.py").write_text(WORKER)
    assert outputs(target_of(tmp_path, source)) == [["done"]] * 3


def test_a_script_runs_as_main_and_ends_as_in_the_interpreter(tmp_path):
    source = """
import concurrent.futures
atexit.register(print, "exit")
pool = concurrent.futures.ThreadPoolExecutor()
pool.submit(lambda: (time.sleep(1), print("pool")))
threading.Timer(2, print, ["timer"]).start()
if __name__ == "__main__":
    print(len(sys.argv))
    sys.exit()
"""
    assert outputs(target_of(tmp_path, source, "")) == [["1", "pool", "timer", "exit"]] * 3


def test_a_script_is_not_observed_before_it_has_defined_what_is_read(tmp_path):
    target, seen = target_of(tmp_path, "time.sleep(1)\nresult = 7", ""), set()
    target.observe(lambda program: {"result": program.result})
    target.invariant(
        lambda view: seen.add(view["app"].result if view["app"] else None), name="look"
    )
    outputs(target)
    assert seen == {None, 7}


def test_redirected_streams_and_warning_filters_stay_in_their_run(tmp_path):
    source = """
def hide():
    with contextlib.redirect_stdout(io.StringIO()), warnings.catch_warnings():
        warnings.simplefilter("error")
        time.sleep(1)
def main():
    time.sleep(1)
    weakref.ref(sys.stdout)
    print(warnings.filters[0] == ("error", None, Warning, None, 0))
    together(hide, hide)
"""
    warnings.simplefilter("default")
    before = sys.stdout, [*warnings.filters]
    assert outputs(target_of(tmp_path, source)) == [["False"]] * 3
    assert (sys.stdout, warnings.filters) == before


def test_exceptions_reach_threads_from_signals_and_from_other_threads(tmp_path):
    source = """
def nap():
    try:
        while True:
            time.sleep(1)
    except BaseException as error:
        print(type(error).__name__)
def main():
    threading.Timer(1.5, os.kill, (os.getpid(), signal.SIGINT)).start()
    nap()
    threading.Timer(1.5, _thread.interrupt_main).start()
    nap()
    (thread := threading.Thread(target=nap)).start()
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident), ctypes.py_object(KeyError))
    thread.join()
    signal.raise_signal(signal.SIGINT)
"""
    expected = [*["KeyboardInterrupt"] * 2, "KeyError", "ended its own process: signal 2"]
    assert outputs(target_of(tmp_path, source), 1) == [expected]


def test_thread_local_data_ends_with_its_thread(tmp_path):
    source = """
local = threading.local()
def use():
    local.data = threading.Event()
    weakref.finalize(local.data, print, "freed")
def main():
    together(use)
    print("joined")
"""
    assert outputs(target_of(tmp_path, source), 1) == [["freed", "joined"]]


@pytest.mark.slow
def test_threads_can_share_the_buffered_file_of_a_socket(tmp_path):
    source = """
def main():
    a, b = socket.socketpair()
    file = b.makefile("rb")
    threading.Timer(1, a.sendall, [b"x\\nx\\n"]).start()
    together(*[lambda: print(file.readline().decode().strip())] * 2)
"""
    assert outputs(target_of(tmp_path, source), 1) == [["x", "x"]]


def test_a_cached_property_is_computed_by_each_thread_that_finds_it_missing(tmp_path):
    source = """
class Lazy:
    @functools.cached_property
    def value(self):
        print("computed")
        time.sleep(1)
def main():
    lazy = Lazy()
    together(*[lambda: lazy.value] * 2)
"""
    assert outputs(target_of(tmp_path, source), 2) == [["computed"] * 2] * 2


@pytest.mark.parametrize(
    ("parameter", "count"), [("host='server'", 1), ("*, host='server'", 0), ("name", 0)]
)
def test_a_default_that_the_node_name_replaces_is_pointed_out(parameter, count, tmp_path):
    with Subject(target_of(tmp_path, f"def main({parameter}): pass").target, {}) as subject:
        assert len([text for text in take_notices(subject.world) if "'server'" in text]) == count


def test_what_a_late_import_adds_to_other_modules_stays(tmp_path):
    (tmp_path / "plugins").mkdir()
    (tmp_path / "plugins/__init__.py").write_text(
        "names, kinds, calls = [], {}, []\nclass Base: pass"
    )
    (tmp_path / "plugins/late.py").write_text(
        "from plugins import *\nnames.append('a')\nkinds['b'] = Base.c = 1"
    )
    source = """
import plugins
def main():
    plugins.calls.append(1)
    __import__("plugins.late")
    print(plugins.late.names, plugins.kinds, plugins.Base.c, plugins.calls)
    plugins.kinds.clear()
    time.sleep(1)
"""
    assert {lines[0] for lines in outputs(target_of(tmp_path, source))} == {"['a'] {'b': 1} 1 [1]"}


def test_a_target_can_be_its_own_program_and_import_a_library(tmp_path, monkeypatch):
    (tmp_path / "early_library.py").write_text(
        "import threading\ncalls = []\n"
        "def start(): calls.append(1); threading.Timer(1, print, calls).start()"
    )
    (tmp_path / "both.py").write_text(
        "import demi, early_library\ndef main(): early_library.start()\n"
        "target = demi.programs('both', {'app': 'both.py:main'})"
    )
    monkeypatch.syspath_prepend(tmp_path)
    try:
        assert outputs(__import__("both").target) == [["1"]] * 3
    finally:
        del sys.modules["both"], sys.modules["early_library"]
