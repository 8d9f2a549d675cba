"""What a thread waits for: a deadlock is only what nobody can end."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

DEADLOCK = "a lock, in a deadlock"
PROGRAM = """
import queue, threading, time

def start():
    for number in range(3):
        threading.Thread(target=time.sleep, args=(number,)).start()

def worker():
    jobs = queue.Queue()
    threading.Thread(target=jobs.get, name="idle").start()
    time.sleep(9)
    jobs.put(1)

def cross(patience):
    first, second = threading.Lock(), threading.Lock()

    def take(one, other):
        with one:
            time.sleep(1)
            if other.acquire(timeout=patience):
                other.release()

    for pair in ((first, second), (second, first)):
        threading.Thread(target=take, args=pair).start()

def crossed():
    cross(-1)

def patient():
    cross(5)

def twice():
    lock = threading.Lock()
    lock.acquire()
    lock.acquire()
"""


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("name", "stuck"), [("start", 0), ("worker", 0), ("patient", 0), ("crossed", 2), ("twice", 1)]
)
def test_a_deadlock_is_what_nobody_can_end(tmp_path: Path, name: str, stuck: int) -> None:
    (tmp_path / "waits.py").write_text(PROGRAM)
    world = ThreadsWorld(
        {"n1": Program(f"{tmp_path / 'waits.py'}:{name}")},
        observe=lambda threads, modules: list(threads.values()),
    )
    world.reset(1)
    seen = [world.observe().state(0)]
    while world.enabled():
        world.take(world.enabled()[0])
        seen.append(world.observe().state(0))
    world.close()
    assert max(waits.count(DEADLOCK) for waits in seen) == seen[-1].count(DEADLOCK) == stuck
