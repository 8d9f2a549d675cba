"""A traced replay finds the other half of a data race."""

from __future__ import annotations

import asyncio
import types
from pathlib import Path

import pytest

import demi
from demi.debugger.changes import _last_read, with_changing_lines
from demi.engine.loading.project import Project
from demi.render.cause import find_cause
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Driver, replay
from demi.trace.codec import digest, load

ROOT = Path(__file__).parents[2]


def lines_of(subject, trace):
    explained = with_changing_lines(subject, trace)
    assert digest(explained) == digest(trace)
    assert replay(subject, explained, exact=True).divergence is None
    assert with_changing_lines(subject, explained) == explained
    return [site.frames[0].text for site in find_cause(explained).sites]


@pytest.mark.parametrize(
    ("name", "path", "lines"),
    [
        ("raft", "raft/raft-45", ["self.received += (sender,)"]),
        (
            str(ROOT / "examples/bank.py"),
            "threads/bank",
            [
                "before = BALANCE[0]",
                "BALANCE[0] += int(line.split()[1])",
                "BALANCE[0] = before - amount",
            ],
        ),
    ],
    ids=["actor", "threads"],
)
def test_a_stored_trace_gets_its_lines(name, path, lines):
    trace = load(ROOT / f"traces/{path}.min.jsonl")
    with Subject(Project("").load(name).target, dict(trace.header.config)) as subject:
        assert lines_of(subject, trace) == lines


def test_an_overwrite_with_the_same_value_is_found():
    target = Project("").load(str(ROOT / "examples/counter.py")).target
    with Subject(target, dict(target.defaults)) as subject:
        driver = Driver(subject)
        driver.take("ext:add(client)#1")
        driver.take("ext:add(client)#2")
        while driver.violation is None:
            driver.take(driver.enabled[0])
        write = "self.value = value + 1"
        assert lines_of(subject, driver.trace()) == ["value = self.value", write, write]


RACING = """
import threading
class Counter:
    value = 0
    def increment(self):
        value = self.value
        self.value = value + 1
def main():
    counter = Counter()
    threads = [threading.Thread(target=counter.increment) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert counter.value == 2
"""


def test_a_preemption_is_followed_by_the_write_of_the_other_thread(tmp_path):
    (tmp_path / "racing.py").write_text(RACING)
    program = demi.Program(f"{tmp_path}/racing.py:main", switches=("racing",))
    target = demi.programs("race", {"app": program}).target
    with Subject(target, {}) as subject:
        driver = Driver(subject)
        driver.take("ext:interrupt(app)#1", {"at": "racing.Counter.increment+2"})
        while driver.violation is None:
            driver.take(max(driver.enabled, key=lambda event: event != "app!increment:resume#2"))
        assert lines_of(subject, driver.trace()) == ["self.value = value + 1"] * 2


async def read_in_another_branch(self):
    while True:
        if self.leads:
            print(self.term)
            continue
        await self.wait()


async def read_in_this_branch(self):
    while True:
        if not self.leads:
            term = self.term
        try:
            raise TimeoutError(term)
        except TimeoutError:
            await self.wait()


@pytest.mark.parametrize(
    ("function", "line"), [(read_in_another_branch, None), (read_in_this_branch, 3)]
)
def test_a_read_counts_only_if_it_leads_to_the_wait(function, line):
    node = types.SimpleNamespace(leads=False, term=1, wait=lambda: asyncio.sleep(0))
    coroutine = function(node)
    coroutine.send(None)
    read = _last_read(coroutine.cr_frame, "self.term")
    coroutine.close()
    assert (read and read.line - function.__code__.co_firstlineno) == line
