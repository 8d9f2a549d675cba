"""Calls of locks, clocks and output whose results depend on neither the schedule nor the date."""

import sys
import threading
import time


def in_thread(function):
    results = []
    thread = threading.Thread(target=lambda: results.append(outcome(function)))
    thread.start()
    thread.join()
    return results[0]


def held(lock):
    lock.acquire()
    return lock


def notified():
    condition, seen = threading.Condition(), []

    def notify():
        with condition:
            seen.append("notified")
            condition.notify()

    with condition, condition:  # waiting releases all levels
        threading.Thread(target=notify).start()
        return condition.wait_for(lambda: seen, 30)


def thread_local():
    class Counter(threading.local):
        def __init__(self, start):
            self.value = start

    counter = Counter(5)
    counter.value += 1
    return counter.value, in_thread(lambda: counter.value)


def release_twice(lock):
    with lock:
        lock.release()


CALLS = {
    "release a free lock": lambda: threading.Lock().release(),
    "release a free rlock": lambda: threading.RLock().release(),
    "release inside with": lambda: release_twice(threading.Lock()),
    "release a foreign lock": lambda: in_thread(held(threading.Lock()).release),
    "release a foreign rlock": lambda: in_thread(held(threading.RLock()).release),
    "acquire again": lambda: [held(make()).acquire(False) for make in lock_factories()],
    "acquire times out": lambda: held(threading.Lock()).acquire(timeout=0.001),
    "timeout without blocking": lambda: [
        outcome(make().acquire, False, 1) for make in lock_factories()
    ],
    "negative timeout": lambda: [outcome(make().acquire, True, -2) for make in lock_factories()],
    "huge timeout": lambda: [outcome(make().acquire, True, 1e100) for make in lock_factories()],
    "lock as a type": lambda: isinstance(threading.Lock(), type(threading.Lock())),
    "condition": notified,
    "wait without the lock": lambda: threading.Condition(threading.Lock()).wait(0),
    "thread-local": thread_local,
    "local with arguments": lambda: threading.local(1),
    "sleep": lambda: [outcome(time.sleep, value) for value in (0, -1, float("nan"), "1")],
    "nanoseconds": lambda: abs(time.time_ns() / 1e9 - time.time()) < 30,
    "real-time clock": lambda: abs(time.clock_gettime(time.CLOCK_REALTIME) - time.time()) < 30,
    "asctime reads the same clock": lambda: time.asctime()[-4:] == time.strftime("%Y"),
    "given times": lambda: (time.gmtime(0)[:3], time.strftime("%Y", time.gmtime(1e9))),
    "write text": lambda: sys.stdout.write("text\n"),
    "write bytes as text": lambda: sys.stdout.write(b"bytes\n"),
    "write bytes": lambda: sys.stdout.buffer.write(b"bytes\n"),
}


def lock_factories():
    return threading.Lock, threading.RLock


def outcome(function, *args):
    try:
        return function(*args)
    except Exception as error:
        return type(error).__name__


RESULTS = {}


def main():
    RESULTS.update({name: outcome(call) for name, call in CALLS.items()})
    return dict(RESULTS)
