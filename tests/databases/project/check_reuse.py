"""Tasks whose workers remember things. Each counts the workers that it is run in."""

import json
import mmap
import os
import sqlite3
from contextlib import closing
from functools import cache
from pathlib import Path

import pytest

TASKS = ["plain", "caches_settings", "caches_stock", "in_session"]
workers = mmap.mmap(-1, len(TASKS))  # Forks share it.
counted = set()


def run(sql, *values):
    with closing(sqlite3.connect("shop.db", isolation_level=None)) as database:
        return database.execute(sql, values).fetchall()


@cache
def remembered(sql, process):
    return run(sql)


def take(name, table):
    if os.getpid() not in counted:
        counted.add(os.getpid())
        workers[TASKS.index(name)] += 1
    ((number,),) = run(f"select n from {table}")
    run(f"update {table} set n = ?", number - 1)


def plain():
    take("plain", "pens")


def caches_settings():
    remembered("select n from settings", os.getpid())
    take("caches_settings", "inks")


def caches_stock():
    remembered("select count(*) from pads", os.getpid())
    take("caches_stock", "pads")


def in_session():
    take("in_session", "sessions")


@pytest.fixture(scope="module", autouse=True)
def tables():
    for table in ("settings", "pens", "inks", "pads", "sessions"):
        run(f"create table if not exists {table} as select 5 as n")
    yield
    Path("workers.json").write_text(json.dumps(dict(zip(TASKS, workers[:], strict=True))))


@pytest.mark.parametrize("name", TASKS)
def test_task(demi_race, name):
    counted.clear()
    demi_race(globals()[name])
