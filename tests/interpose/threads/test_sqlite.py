"""Threaded programs use SQLite files, of which each run has its own copy."""

from __future__ import annotations

import sqlite3

import pytest

import demi
from tests.interpose.threads.test_fresh_process import outputs, target_of

OPEN = """
import sqlite3
def connect(**options):
    return sqlite3.connect(%r, isolation_level=None, **options)
def stock():
    return connect().execute("SELECT count FROM stock").fetchone()[0]
"""


def shop(folder, source):
    with sqlite3.connect(folder / "shop.db") as database:
        database.executescript("CREATE TABLE stock (count); INSERT INTO stock VALUES (2)")
    database.close()
    return target_of(folder, OPEN % str(folder / "shop.db") + source)


@pytest.mark.slow
def test_a_lost_update_is_found_and_the_real_file_stays_as_it_is(tmp_path):
    source = """
def sell():
    count = stock()
    connect().execute("UPDATE stock SET count = ?", (count - 1,))
def main():
    together(sell, sell)
    assert stock() == 0
"""
    target = shop(tmp_path, source)
    before = (tmp_path / "shop.db").read_bytes()
    (found,) = demi.fuzz(target, runs=30).violations
    assert any("executes UPDATE" in line for entry in found.best.trace for line in entry.log)
    assert (tmp_path / "shop.db").read_bytes() == before


def test_a_thread_waits_for_a_locked_database_in_virtual_time(tmp_path):
    source = """
def sell(timeout):
    database = connect(timeout=timeout)
    try:
        database.execute("BEGIN IMMEDIATE")
    except sqlite3.OperationalError as error:
        return print(time.monotonic(), error)
    time.sleep(60)
    database.execute("UPDATE stock SET count = count - 1")
    database.commit()
def main():
    together(lambda: sell(1), lambda: sell(1), lambda: sell(100))
    print(time.monotonic(), stock())
"""
    assert outputs(shop(tmp_path, source), 2) == [["1.0 database is locked", "120.0 0"]] * 2


def test_a_connection_belongs_to_its_thread(tmp_path):
    source = """
database = connect()
def use():
    try:
        database.execute("SELECT 1")
    except sqlite3.ProgrammingError:
        print("refused")
def main():
    use()
    together(use)
"""
    assert outputs(shop(tmp_path, source), 2) == [["refused"]] * 2


@pytest.mark.slow
def test_a_crash_releases_the_locks_of_a_transaction(tmp_path):
    source = """
def main():
    database = connect()
    database.execute("BEGIN IMMEDIATE")
    assert stock() == 2
    database.execute("UPDATE stock SET count = 0")
    time.sleep(1000)
"""
    target = shop(tmp_path, source)
    target.fault("crash")
    assert not demi.fuzz(target, runs=10, expect="crash")
