"""Order findings by what they are likely to cost. Names are the only evidence, so this hides nothing."""

from __future__ import annotations

import re
from enum import IntEnum

from demi.core.invariant import Detail, Severity, Violation
from demi.history.serial import OUTGOING
from demi.racing.accepted import places_in
from demi.racing.anomaly import Grade


def _any_word(words: str) -> re.Pattern[str]:
    """Return a pattern that finds one of some words, also inside `snake_case`, `camelCase` or a path."""
    return re.compile(rf"(?:(?<![a-zA-Z])|(?=[A-Z]))(?i:(?:{words})s?)(?![a-z])")


_MONEY = _any_word(
    "balance|amount|price|credit|debit|cent|fund|wallet|payment|pay|paid|charge|refund|invoice|ledger"
    "|payout|spend|withdraw|deposit|transfer|checkout|order"
)
_STOCK = _any_word(
    "stock|stockrecord|inventory|quantity|allocated|allocation|reserved|reservation|seat|quota|capacity"
    "|booking|remaining|ticket|fulfillment"
)
_ONE_TIME = _any_word(
    "coupon|voucher|giftcard|redeem|redeemed|redemption|invite|invitation|t?otp|nonce|token|grant|code"
    "|refreshtoken|accesstoken|recovery"
)
_STATISTICS = _any_word(
    "analytic|statistic|stat|view|hit|visit|metric|score|seen|click|last|updated|modified|dirty"
)
_DUPLICATE = re.compile(r"Integrity|Unique|Duplicate|MultipleObjects")


class Cost(IntEnum):
    """What a finding puts at risk, from the least to the most."""

    DOUBLE_SUBMIT = 0
    """A constraint holds, and only the status is wrong: 500 in place of 409."""
    STATISTICS = 1
    ERROR = 2
    DATA = 3
    OUTSIDE_EFFECT = 4
    ONE_TIME_VALUE = 5
    STOCK = 6
    MONEY = 7

    @property
    def label(self) -> str:
        """The word for it in a summary."""
        return self.name.lower().replace("one_time", "one-time").replace("_", " ")


def cost_of_name(name: str) -> Cost:
    """Return what is at risk if a column, table, call or operation of this name goes wrong."""
    for pattern, cost in (
        (_MONEY, Cost.MONEY),
        (_STOCK, Cost.STOCK),
        (_ONE_TIME, Cost.ONE_TIME_VALUE),
    ):
        if pattern.search(name):
            return cost
    return Cost.OUTSIDE_EFFECT if OUTGOING in name else Cost.DATA


def cost_of(detail: Detail) -> Cost:
    """Return the cost of a finding about a web application, judging by the places that differ."""
    if detail.rank == Grade.ERROR:
        return Cost.DOUBLE_SUBMIT if _DUPLICATE.search(detail.group or detail.key) else Cost.ERROR
    costs = (
        Cost.STATISTICS
        if _STATISTICS.search(place) and OUTGOING not in place
        else cost_of_name(place)
        for place in places_in(detail)
    )
    return max(costs, default=Cost.DATA)


def costliest_first(violation: Violation) -> tuple[int, int, int]:
    """Return the sort key that puts what fails first, and within a severity what costs most."""
    severity = list(Severity).index(violation.severity)
    return severity, -cost_of(violation.detail), -violation.detail.rank
