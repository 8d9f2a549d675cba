"""Where a request is stopped, so that the other one overtakes it."""

import pytest

from demi.databases.statements import parse_sql
from demi.racing.schedules import Step, rank_stops

CHECK = "SELECT remaining FROM stock"
ORDER = "INSERT INTO orders (owner) VALUES (1)"
TAKE = "UPDATE stock SET remaining = remaining - 1"


def list_stops(texts, *, locks_database):
    """Return the statements before which a request is stopped. It writes in one transaction."""
    statements = [parse_sql(text) for text in texts]
    steps = []
    held = frozenset()
    for ordinal, statement in enumerate(statements):
        steps.append(Step(ordinal, statement, held, locks_database and bool(held)))
        held |= statement.locks
    return [texts[ordinal] for ordinal in rank_stops(steps, statements)]


@pytest.mark.parametrize(
    ("texts", "locks_database", "stops"),
    [
        ([CHECK, ORDER, TAKE], False, [TAKE]),
        ([CHECK, ORDER, TAKE], True, [ORDER]),
        ([CHECK, TAKE, ORDER], True, [TAKE]),
        ([ORDER, CHECK, TAKE], True, []),
    ],
)
def test_a_lock_on_the_whole_database_moves_a_stop_to_where_it_is_taken(
    texts, locks_database, stops
):
    assert list_stops(texts, locks_database=locks_database) == stops
