"""Threads that are stopped between two statements of chosen modules."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.events import External, Kind, number
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld
from demi.minimizer.driver import minimize
from demi.scheduler.execute import Subject

COUNTER = '''
"""Adds without a lock."""
import adding
from adding import TOTAL, CALLS
def serve(): pass
def add():
    CALLS[0] += 1
    adding.add()
'''
ADDING = '''
TOTAL, CALLS, LOG = [0], [0], []
def add():
    """Reads, then writes."""
    seen = TOTAL[0]
    TOTAL[0] = seen + 1

def all_kinds(n):
    class Inner:
        "A class within."
        x = n
        def get(self):
            return self.x
    def numbers():
        for i in range(n):
            yield i
        else:
            yield -1
    try:
        LOG.append(Inner().get())
        raise ValueError(n)
    except ValueError as error:
        LOG.append(error.__traceback__.tb_lineno)
    finally:
        with open("x", "w") as file:
            file.write("x")
    match n:
        case 3:
            LOG.append(list(numbers()))
    while n:
        n -= 1
        if n == 1:
            break
    LOG.append(add.__doc__)
'''


def world(folder: Path, switches: tuple[str, ...]) -> ThreadsWorld:
    (folder / "counter.py").write_text(COUNTER)
    (folder / "adding.py").write_text(ADDING)
    program = Program(f"{folder / 'counter.py'}:serve", path=(str(folder),), switches=switches)
    return ThreadsWorld(
        {"n": program},
        observe=lambda threads, modules: (modules["adding"].CALLS[0], modules["adding"].TOTAL[0]),
        inputs={
            "add": lambda modules, args: modules["counter"].add(),
            "all": lambda modules, args: modules["adding"].all_kinds(3),
        },
    )


def calls(label: str, count: int) -> tuple[External, ...]:
    return number((External(Kind.INJECT, ("n",), label),) * count)


def stop(turns: int) -> External:
    return External(Kind.INJECT, ("n",), "interrupt", {"turns": turns}, 1)


def total(world: ThreadsWorld, turns: int) -> tuple[int, tuple[int, int]]:
    """Events, and (calls, total) after two additions, of which the first is interrupted."""
    world.reset(1)
    count = 0
    for event in world.offer((stop(turns), *calls("add", 2))):
        world.take(event)
    while events := world.enabled():
        world.take(events[0])
        count += 1
    return count, world.observe().state(0)


def test_an_update_is_lost_between_its_two_statements(tmp_path: Path) -> None:
    held = world(tmp_path, ("adding",))
    try:
        outcomes = [total(held, turns) for turns in range(1, 5)]
        assert outcomes == [(1, (2, 2)), (1, (2, 1)), (0, (2, 2)), (0, (2, 2))]
        assert [total(held, turns) for turns in range(1, 5)] == outcomes
    finally:
        held.close()


@pytest.mark.slow
def test_all_statements_mean_what_they_did(tmp_path: Path) -> None:
    logs = []
    for switches in ((), ("adding", "counter")):
        held = world(tmp_path, switches)
        try:
            held.reset(1)
            held.take(held.offer(calls("all", 1))[0])
            logs.append(list(held._images[0].modules["adding"].LOG))
        finally:
            held.close()
    assert logs[0] == logs[1] == [3, 21, [0, 1, 2, -1], "Reads, then writes."]


READERS = """
import socket, threading, time
TOOK = []
def serve():
    peer, _ = socket.create_server(("", 700)).accept()
    while data := peer.recv(1):
        peer.sendall(data)
def idle(): pass
class Connection:
    def __init__(self):
        self.peer = socket.create_connection(("server", 700))
        self.reads, self.came, self.answers = threading.Lock(), threading.Condition(), set()
    def read(self, timeout):
        with self.came:
            if not self.reads.acquire(False):
                self.came.wait(timeout)
                return
        self.peer.settimeout(timeout)
        try:
            self.answers.add(self.peer.recv(1))
        except TimeoutError:
            pass
        self.reads.release()
        with self.came:
            self.came.notify_all()
    def ask(self, word):
        began = time.monotonic()
        self.peer.sendall(word)
        while word not in self.answers:  # another thread may read the answer now
            self.read(30)
        TOOK.append(time.monotonic() - began)
def call():
    shared = Connection()
    for word in (b"a", b"b"):
        threading.Thread(target=shared.ask, args=(word,)).start()
"""


@pytest.mark.slow
def test_a_check_in_front_of_a_lock_is_found_though_no_module_is_named(tmp_path: Path) -> None:
    path = tmp_path / "readers.py"
    path.write_text(READERS)
    nodes = {"server": f"{path}:serve", "client": f"{path}:idle"}
    shared = demi.programs("readers", nodes, items=(1, 1))

    @shared.input("client")
    def call(program: Any) -> None:
        program.call()

    @shared.observe
    def seen(program: Any) -> dict[str, float]:
        return {"slowest": max(program.TOOK, default=0.0)}

    @shared.invariant
    def soon(view: Any) -> str | None:
        late = [node.name for node in view if node.slowest > 9]
        return f"an answer came late at {late[0]}" if late else None

    subject = Subject(shared.target, {})
    try:
        plan = FuzzPlan(shared.target.profile({"timers": "ordered"}), "mixed")
        plan = replace(plan, tactics=("plain",))
        found = next(n for n in range(300) if one_run(subject, plan, n).violation)
        small = minimize(subject, record_run(subject, plan, found)).trace
        assert sum(entry.id.startswith("ext:interrupt(client)") for entry in small) == 1
    finally:
        subject.world.close()


@pytest.mark.slow
def test_a_hunt_finds_it_and_the_result_has_one_interruption(tmp_path: Path) -> None:
    (tmp_path / "counter.py").write_text(COUNTER)
    (tmp_path / "adding.py").write_text(ADDING)
    program = demi.Program(
        f"{tmp_path / 'counter.py'}:serve", path=(str(tmp_path),), switches=("adding",)
    )
    counter = demi.programs("counter", {"n": program}, prefix=calls("add", 2))

    @counter.input
    def add(program: Any) -> None:
        program.add()

    @counter.observe
    def seen(program: Any) -> tuple[int, int]:
        return program.CALLS[0], program.TOTAL[0]

    @counter.quiescence
    def counted(view: Any) -> str | None:
        called, total = view.state(0)
        return None if called == total else f"{called} calls, total {total}"

    subject = Subject(counter.target, {})
    try:
        plan = FuzzPlan(counter.target.profile({}), "random")
        found = next(n for n in range(200) if one_run(subject, plan, n).violation)
        small = minimize(subject, record_run(subject, plan, found)).trace
        assert [entry.id.split("#")[0] for entry in small] == [
            "ext:interrupt(n)",
            "ext:add(n)",
            "ext:add(n)",
            "n!add:resume",
        ]
    finally:
        subject.world.close()


DEEP = (
    """
import socket, threading
COUNT, GOT = [0], []
def handle(client):
    client.recv(9)
"""
    + "    pass\n" * 5
    + """
    seen = COUNT[0]
"""
    + "    pass\n" * 6
    + """
    COUNT[0] = seen + 1
    client.sendall(b"%d" % seen)
def serve():
    server = socket.create_server(("0.0.0.0", 7000))
    while True: threading.Thread(target=handle, args=(server.accept()[0],)).start()
def idle(): pass
def ask():
    with socket.create_connection(("server", 7000)) as made:
        made.sendall(b"add")
        GOT.append(made.recv(9))
"""
)


@pytest.mark.slow
def test_a_race_deep_in_a_request_is_found_behind_short_steps(tmp_path: Path) -> None:
    path = tmp_path / "deep.py"
    path.write_text(DEEP)
    server = Program(f"{path}:serve", path=(str(tmp_path),), switches=("deep",))
    target = demi.programs("deep", {"server": server, "client": f"{path}:idle"}, items=(2, 3))

    @target.input("client")
    def ask(program):
        program.ask()

    @target.observe("client")
    def got(program):
        return {"got": tuple(program.GOT)}

    @target.invariant
    def unique(view):
        return None if len({*view["client"].got}) == len(view["client"].got) else "twice"

    with Subject(target.target, {}) as subject:
        plan = FuzzPlan(target.target.profile({}), "mixed")
        assert any(one_run(subject, plan, n).violation for n in range(1000))
