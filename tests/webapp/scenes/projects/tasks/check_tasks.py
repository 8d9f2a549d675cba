import os
from functools import partial

import pytest
import tasks


@pytest.fixture(autouse=True)
def job():
    with tasks.database:
        tasks.database.execute("insert or replace into jobs values (1, 0)")


def test_racy(demi_race):
    demi_race(tasks.count_run)


def test_atomic(demi_race):
    assert demi_race(tasks.count_atomically, lambda: 7) == (None, 7)


def test_failing(demi_race):
    demi_race(tasks.count_run)
    raise AssertionError


def test_effects(demi_race):
    demi_race(partial(tasks.count_and_report, int(os.environ["REPORT_PORT"])))


@pytest.mark.parametrize("headers", [{}, {"Idempotency-Key": "job-1"}], ids=["bare", "keyed"])
def test_charge(demi_race, headers):
    demi_race(partial(tasks.charge_once, headers))


def test_without_requests():
    tasks.count_run()


def test_remembering(demi_race):
    demi_race(tasks.count_once_per_worker)


def test_rate_limit(demi_race):
    demi_race(tasks.count_with_rate_limit)
