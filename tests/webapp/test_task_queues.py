"""What task queues keep in Redis is neither the application's state nor a place for a switch."""

import pytest

from demi.servers.rows.redis import TABLE
from demi.webapp.multiprocess.recorded import state_results
from demi.webapp.multiprocess.traffic import accesses_in_traffic, is_job_statement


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
