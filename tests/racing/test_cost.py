"""Findings are ordered by what they cost."""

import json

import pytest

from demi.core.invariant import Detail
from demi.racing.anomaly import Grade
from demi.racing.cost import Cost, cost_of


@pytest.mark.parametrize(
    ("key", "grade", "place", "cost"),
    [
        ("", Grade.STATE, "table account.balance", Cost.MONEY),
        ("", Grade.SUCCESSES, "status of POST /graphql#orderRefund", Cost.MONEY),
        ("", Grade.STATE, "table partner_stockrecord.num_allocated", Cost.STOCK),
        ("", Grade.STATE, "table vouchers", Cost.ONE_TIME_VALUE),
        ("", Grade.STATE, "outgoing mail", Cost.OUTSIDE_EFFECT),
        ("", Grade.STATE, "table recorder.payload", Cost.DATA),
        ("", Grade.STATE, "table product.num_views", Cost.STATISTICS),
        ("error: OperationalError in pay:1", Grade.ERROR, "status of POST /pay", Cost.ERROR),
        ("error: IntegrityError in pay:1", Grade.ERROR, "status of POST /pay", Cost.DOUBLE_SUBMIT),
    ],
)
def test_the_cost_follows_from_what_differs(key, grade, place, cost):
    detail = Detail((), "", key, rank=grade, advice=f"places = {json.dumps([place])}")
    assert cost_of(detail) is cost
