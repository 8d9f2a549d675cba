"""The view of a test opens at its hold, or else at the wait that hangs or leaks, with the stack."""

from __future__ import annotations

import sys

import pytest

from demi.render.cause import find_cause
from demi.trace.codec import load
from demi.trace.deciding import DecidingStep
from demi.trace.model import THREADS, stored_in_footer
from demi.trace.threads import ThreadLine

from .conftest import Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

AWAITS = """\
import asyncio
lock = asyncio.Lock()
async def release():
    await lock.acquire()
async def connect():
    async with lock:
        await release()
asyncio.run(connect())
"""
ONCE = """\
made = []
def get(make):
    if not made:
        made.append(make())
"""
SESSIONS = """\
import sys, threading
sys.path.append("site-packages")
import once
def make():
    return object()
threads = [threading.Thread(target=once.get, args=[make]) for _ in range(2)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
assert len(once.made) == 1
"""
LEAKS = """\
package leak
import "testing"
//go:noinline
func send(results chan int) {
	results <- 1
}
//go:noinline
func work() {
	send(make(chan int))
	println("sent")
}
func TestLeak(t *testing.T) {
	go work()
}
"""


def deciding_step(project: Project) -> DecidingStep:
    (file,) = project.folder.glob("traces/*.jsonl")
    return find_cause(load(file)).deciding


def test_an_event_loop_gives_way_to_its_task(project: Project) -> None:
    project.add("awaits.py", AWAITS)
    assert project.search(sys.executable, "awaits.py").finding["oracle"] == "hang"
    found = deciding_step(project)
    assert (found.basis, found.line.text) == ("waits", "await lock.acquire()")
    assert [frame.function for frame in found.frames] == ["release", "connect"]


@pytest.mark.needs("go")
def test_a_leaked_goroutine_has_its_callers(project: Project) -> None:
    project.add("leak_test.go", LEAKS)
    assert project.search("go", "test", options="--leaks all").finding["oracle"] == "leak"
    found = deciding_step(project)
    assert found.basis == "waits"
    assert [frame.text for frame in found.frames[:2]] == ["results <- 1", "send(make(chan int))"]


def test_a_hold_in_a_callback_names_the_library_that_has_called_it(project: Project) -> None:
    (library := project.folder / "site-packages").mkdir()
    (library / "once.py").write_text(ONCE)
    project.add("sessions.py", SESSIONS)
    project.search(sys.executable, "sessions.py")
    (file,) = project.folder.glob("traces/*.jsonl")
    lines = stored_in_footer(load(file).footer, THREADS, list[ThreadLine]) or []
    (hold,) = (line for line in lines if line.action == "held")
    assert [frame.function for frame in (hold.frame, *hold.callers)] == ["make", "get"]
