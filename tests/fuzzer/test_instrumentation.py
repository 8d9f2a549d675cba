"""Without any option, a search of threads finds races and hangs that the target has not prepared for."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

import demi
from demi.core.invariant import Severity
from demi.fuzzer.instrumentation import build_import_variant, modules_to_try
from demi.fuzzer.plan import TACTICS_VARIABLE, make_plan
from demi.fuzzer.survey import shape_of
from demi.interpose.threads import watchdog
from demi.interpose.threads.visits import VisitRecorder
from demi.scheduler.execute import Subject
from tests.fuzzer.test_tactics import AUGMENTED, interrupts, program

RUNS = 32


@pytest.fixture(autouse=True)
def _only_variants(monkeypatch):
    monkeypatch.setenv(TACTICS_VARIABLE, "-plain")


def possible(target, runs=RUNS):
    """Return the minimized run of what the first runs of the variant find, which must be only possible."""
    (found,) = demi.fuzz(target, runs=runs, strict=True).violations
    assert found.best.violation.severity is Severity.POSSIBLE
    return found.best


@pytest.mark.slow
def test_only_unprotected_uses_of_one_object_race(tmp_path):
    source = """
class Tally:
    def __init__(self):
        self.count, self.lock = 0, threading.Lock()
    def add(self):
        self.count = 1
        pass
shared, guarded = Tally(), Tally()
class Private(Tally):
    def add(self):
        self.count = 1
        pass
class Guarded(Tally):
    def add(self):
        with self.lock:
            pass
            self.count = 1
guarded = Guarded()
def work():
    Private().add()
    guarded.add()
    shared.add()
def main():
    together(work, work)
"""
    target = program(tmp_path, source, switches=("racing",)).target
    with Subject(target, {}) as subject:
        places = shape_of(subject, make_plan(target, {}, (), "", 3, 0)).places
    assert "racing.Tally.add+1" in places[0, "racing.Tally.add+1"].rivals
    assert not places[0, "racing.Private.add+1"].rivals
    assert not places[0, "racing.Guarded.add+3"].rivals


@pytest.mark.slow
@pytest.mark.parametrize(
    ("use", "place"),
    [
        ("return box.item and box.item.upper()", "racing.use+1 part 1"),
        ("return box.item.upper() if box.item else ''", "racing.use+1 part 1"),
        (
            "del box.table[next(iter(box.table), 0) if box.table else box.table.setdefault(0, 0)]",
            "part",
        ),
    ],
)
def test_a_thread_is_preempted_inside_a_statement(use, place, tmp_path):
    source = f"""
class box:
    item, table = "a", {{1: 1}}
def use():
    {use}
def clear():
    box.item, box.table = None, {{}}
def main():
    together(use, clear)
"""
    assert place in interrupts(possible(program(tmp_path, source)))[-1]["at"]


@pytest.mark.slow
def test_a_divided_augmented_assignment_is_possible_and_says_so(tmp_path):
    assert "without the GIL" in possible(program(tmp_path, AUGMENTED)).violation.detail.text


@pytest.mark.slow
def test_the_modules_that_run_are_instrumented_whoever_imports_them(tmp_path):
    (tmp_path / "inner").mkdir()
    (tmp_path / "inner/__init__.py").write_text(
        "from inner import idle, used\ndef call(): used.f()"
    )
    (tmp_path / "inner/used.py").write_text("def f(): pass")
    (tmp_path / "inner/idle.py").write_text("def f(): pass")
    (tmp_path / "outer.py").write_text("import inner\njobs = [inner.call] * 2")
    source = "from outer import jobs\ndef main():\n    together(*jobs)\n"
    target = program(tmp_path, source, path=(str(tmp_path),)).target
    with Subject(target, {}) as subject:
        modules = modules_to_try(subject, make_plan(target, {}, (), "", 3, 0))
    assert modules == ["inner.__init__", "inner.used", "outer", "racing"]


DEADLOCK = """
a, b = threading.Lock(), threading.Lock()
def one():
    with a, b: pass
def other():
    with b, a: pass
def main():
    for job in (one, other):
        threading.Thread(target=job).start()
"""
LOST_WAKE_UP = """
changed, state = threading.Condition(), []
def wait():
    if not state:
        with changed:
            changed.wait()
def notify():
    with changed:
        state.append(1)
        changed.notify()
def main():
    together(notify, wait)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "words"), [(DEADLOCK, "wait for each other"), (LOST_WAKE_UP, "has not returned")]
)
def test_a_hang_is_possible_without_an_obligation(source, words, tmp_path):
    violation = possible(program(tmp_path, source)).violation
    assert violation.fingerprint == "threads_end/deadlock"
    assert words in violation.detail.text


@pytest.mark.slow
def test_a_main_function_that_always_waits_is_no_hang(tmp_path):
    source = "def main():\n    together(int, int)\n    threading.Event().wait()\n"
    assert not demi.fuzz(program(tmp_path, source), runs=8, strict=True)


@pytest.mark.slow
def test_a_finalizer_runs_in_a_thread_that_holds_its_lock(tmp_path):
    source = """
import queue
returned = queue.{}()
class Lease:
    def __del__(self):
        returned.put(1)
def main():
    together(int)
    lease = Lease()
    lease.me = lease
    del lease
    returned.put(0)
"""
    run = possible(program(tmp_path, source.format("Queue")))
    assert "garbage collector" in run.violation.detail.condition
    reentrant = program(tmp_path, source.format("SimpleQueue"))
    assert not demi.fuzz(reentrant, runs=RUNS, strict=True)


SPINNING = """
import time
table, is_over = {}, False
def hammer():
    while not is_over:
        table[1] = 1
        %s
def main():
    global is_over
    for _ in range(2):
        threading.Thread(target=hammer).start()
    time.sleep(0.1)
    is_over = True
"""


def spinning(folder, source):
    (folder / "spinning.py").write_text("import threading\n" + source)
    return demi.programs("spin", {"app": f"{folder}/spinning.py:main"}, wall=0.2)


@pytest.mark.slow
def test_threads_that_never_wait_get_time_slices(tmp_path):
    assert not demi.fuzz(spinning(tmp_path, SPINNING % "table.pop(1, 0)"), runs=5, strict=True)
    assert possible(spinning(tmp_path, SPINNING % "del table[1]")).violation.detail.key.startswith(
        "KeyError"
    )


def test_the_watchdog_never_leaves_a_thread_inside_the_profile_function(monkeypatch):
    class Overdue:
        stops = 0

        def tick(self, frame):
            return True

        def stop(self, frame):
            self.stops += 1

    monkeypatch.setattr(watchdog._ALARM, "step", step := Overdue())
    for code in (VisitRecorder._note_call.__code__, possible.__code__):
        frame = SimpleNamespace(f_code=code, f_back=None, f_globals={})
        watchdog._tick(0, frame)
    assert step.stops == 1


@pytest.mark.slow
def test_a_thread_that_loops_for_ever_alone_still_fails(tmp_path, monkeypatch):
    monkeypatch.setenv(TACTICS_VARIABLE, "none")  # After a preemption it is only possible.
    source = (
        "def loop():\n    while True: pass\ndef main():\n    t = threading.Thread(target=loop)\n"
    )
    target = spinning(tmp_path, source + "    t.start()\n    t.join()\n")
    (found,) = demi.fuzz(target, runs=2, minimize=False).violations
    assert found.violation.detail.key.startswith("StuckError")


LOGGING = """
import logging
table = {%s}
def take():
    try:
        if table:
            table.popitem()
        %s
    except KeyError:
        logging.exception("failed")
def main():
    together(take, take)
"""


@pytest.mark.slow
def test_an_error_that_is_only_logged_is_possible_unless_ordinary_runs_log_one(tmp_path):
    violation = possible(program(tmp_path, LOGGING % ("1: 1", ""))).violation
    assert violation.fingerprint.startswith("logged_error/KeyError@take")
    usual = program(tmp_path, LOGGING % ("", "table[1]"))
    assert not demi.fuzz(usual, runs=8, strict=True)


@pytest.mark.slow
def test_a_weakref_finalizer_runs_in_a_thread_that_holds_its_lock(tmp_path):
    source = """
import queue, weakref
returned = queue.Queue()
def main():
    together(int)
    def lease(): pass
    lease.me = lease
    weakref.finalize(lease, returned.put, 1)
    del lease
    returned.put(0)
"""
    assert "garbage collector" in possible(program(tmp_path, source)).violation.detail.condition


@pytest.mark.slow
def test_a_timeout_that_the_search_forces_is_only_a_note(tmp_path):
    source = """
import queue
def main():
    answers = queue.Queue()
    threading.Timer(1, answers.put, [1]).start()
    threading.Thread(target=answers.put, args=[1]).start()
    answers.get(timeout=0.5)
"""
    hunt = demi.fuzz(program(tmp_path, source), runs=RUNS, strict=True, minimize=False)
    assert [found.violation.severity for found in hunt.violations] == [Severity.NOTE]


def test_a_check_and_its_action_are_a_window_but_the_set_up_does_not_race(tmp_path):
    source = """
class box:
    item = limit = None
def use():
    if box.item:
        print(box.item)
    pass
    print(box.limit)
def clear():
    box.item = None
def main():
    box.item = box.limit = 1
    together(use, clear)
"""
    target = program(tmp_path, source, switches=("racing",)).target
    with Subject(target, {}) as subject:
        places = shape_of(subject, make_plan(target, {}, (), "", 3, 0)).places
    assert [place.name for place in places.values() if place.is_window] == ["racing.use+2"]
    assert not places[0, "racing.use+4"].rivals


@pytest.mark.slow
@pytest.mark.parametrize(
    ("check", "is_racy"), [("'treasury.taxes' not in sys.modules", True), ("1", False)]
)
def test_threads_race_in_lazy_imports_under_the_locks_of_modules(check, is_racy, tmp_path):
    (tmp_path / "treasury").mkdir()
    (tmp_path / "treasury/__init__.py").write_text("")
    (tmp_path / "treasury/base.py").write_text("")
    (tmp_path / "treasury/taxes.py").write_text("import treasury.base\nVAT = 2")
    source = f"""
import sys
def tax():
    if {check}:
        __import__("treasury.taxes")
    import treasury
    sys.modules["treasury.taxes"].VAT
def main():
    together(tax, tax)
"""
    target = program(tmp_path, source, path=(str(tmp_path),))
    with Subject(target.target, {}) as subject:
        variant = build_import_variant(subject, make_plan(target.target, {}, (), "", 3, 0))
        settings = {**variant.config, "try_switches": ""}
    found = demi.fuzz(target, runs=40, settings=settings, strict=True).violations
    assert [each.best.violation.severity for each in found] == [Severity.POSSIBLE] * is_racy


@pytest.mark.slow
def test_a_program_gets_the_steps_that_it_needs_unless_a_limit_is_chosen(tmp_path):
    source = """
import time
def main():
    for _ in range(400):
        time.sleep(0.01)
    raise KeyError
"""
    target = program(tmp_path, source)
    (found,) = demi.fuzz(target, runs=1, strict=True, minimize=False).violations
    assert "300 steps" in found.violation.detail.condition
    assert not demi.fuzz(target, runs=1, strict=True, steps=300)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("container", "read", "write"),
    [
        ("{1: 1, 2: 2}", "copy.deepcopy(shared)", "shared[3] = 3"),
    ],
)
def test_a_container_changes_while_the_standard_library_iterates(container, read, write, tmp_path):
    source = f"""
import copy
shared = {container}
def read():
    {read}
def write():
    {write}
def main():
    together(read, write)
"""
    assert "changed size" in possible(program(tmp_path, source), runs=200).violation.detail.text


@pytest.mark.slow
def test_a_finalizer_may_take_a_reentrant_lock_that_its_thread_holds(tmp_path):
    source = """
lock = threading.RLock()
class Lease:
    def __del__(self):
        with lock: pass
def main():
    together(int)
    lease = Lease()
    lease.me = lease
    del lease
    with lock: pass
"""
    assert not demi.fuzz(program(tmp_path, source), runs=16, strict=True)


@pytest.mark.slow
def test_a_single_thread_with_a_finalizer_is_searched_beyond_the_first_identical_runs(tmp_path):
    source = """
lock = threading.Lock()
class Lease:
    def __del__(self):
        with lock: pass
def main():
    lease = Lease()
    lease.me = lease
    del lease
    with lock: pass
"""
    (found,) = demi.fuzz(program(tmp_path, source), seed=0, runs=100, strict=True).violations
    assert found.violation.fingerprint == "threads_end/deadlock"
