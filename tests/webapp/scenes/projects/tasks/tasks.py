"""Background tasks on one global SQLite connection."""

import contextlib
import os
import socket
import sqlite3
import threading
from http.client import HTTPSConnection

database = sqlite3.connect("tasks.db")
database.execute("create table if not exists jobs (id integer primary key, runs integer)")
TEST_PROCESS = os.getpid()
lock = threading.Lock()


def count_run():
    with lock, database:
        (runs,) = database.execute("select runs from jobs").fetchone()
        database.execute("update jobs set runs = ?", (runs + 1,))


def count_atomically():
    with database:
        database.execute("update jobs set runs = runs + 1")


def charge_once(headers):
    if database.execute("select runs from jobs").fetchone() == (0,):
        if os.getpid() != TEST_PROCESS:  # The test itself has no stub, and must reach nobody.
            provider = HTTPSConnection("payments.invalid")
            provider.request("POST", "/charges", b"{}", headers)
            provider.getresponse().read()
        with database:
            database.execute("update jobs set runs = 1")


def count_and_report(port):
    with open("report.txt", "a") as report:
        report.write("ran\n")
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
        pass
    count_atomically()


calls_in_process = []


def count_once_per_worker():
    """A worker that is reused skips the race."""
    if os.getpid() not in calls_in_process:
        calls_in_process.append(os.getpid())
        count_run()


def count_with_rate_limit():
    """A worker that is reused fails from its third call on, which is no race."""
    calls_in_process.append(os.getpid())
    if calls_in_process.count(os.getpid()) > 2:
        raise RuntimeError("too many calls")
    database.execute("select runs from jobs").fetchall()
    count_atomically()
