"""The view of a test that hangs or leaks without a hold opens at the wait, with its stack."""

from __future__ import annotations

import sys

import pytest

from demi.render.cause import find_cause
from demi.trace.codec import load
from demi.trace.deciding import DecidingStep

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
