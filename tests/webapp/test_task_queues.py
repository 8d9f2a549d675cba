"""What task queues keep in Redis is neither the application's state nor a place for a switch."""

import pytest

from demi.databases.redis.rows import TABLE
from demi.webapp.multiprocess.recorded import state_results
from demi.webapp.multiprocess.traffic import (
    PreparedStatements,
    accesses_in_traffic,
    is_job_statement,
)


def test_waiting_jobs_are_compared_but_heartbeats_and_results_are_not():
    waiting = ["stock", "celery", "rq:queue:default", "arq:queue", "celery_prices"]
    bookkeeping = ["rq:worker:1f", "celery-task-meta-1f", "arq:queue:health-check", "unacked_index"]
    (state,) = state_results({TABLE: [{"key": key} for key in waiting + bookkeeping]})
    assert sorted(row["key"] for row in state.body) == sorted(waiting)


@pytest.mark.parametrize(
    ("words", "is_own", "is_access"),
    [
        (["GET", "stock"], True, True),
        (["RPUSH", "rq:queue:default", "1f"], False, True),
        (["HSET", "rq:worker:1f", "state", "idle"], False, False),
        (["BLPOP", "my-own-queue", "3"], False, True),
        (["PING"], False, False),
    ],
)
def test_the_commands_of_a_queue_are_told_from_the_applications_own(words, is_own, is_access):
    message = {"data": words, "to_server": True}
    assert is_job_statement(message) == is_own
    assert bool(list(accesses_in_traffic([message]))) == is_access


def test_a_prepared_statement_is_known_on_its_own_connection():
    def message(kind: bytes, body: bytes) -> bytes:
        return kind + (len(body) + 4).to_bytes(4, "big") + body

    prepared, bind = PreparedStatements(), message(b"B", b"\0s1\0\0\0") + message(b"S", b"")
    assert prepared.read(1, message(b"P", b"s1\0SELECT n FROM stock\0\0\0")) is None
    assert prepared.read(1, bind) == "SELECT n FROM stock"
    assert prepared.read(2, bind) is None
