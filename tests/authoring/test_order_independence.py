"""Consumers that depend on the order of messages are told by two orders that differ by one swap."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

import demi
from demi.authoring.order_independence import Order, one_swap

SEEN = list[tuple[str, int]]


def last_wins(state: dict[str, int], message: tuple[str, int]) -> None:
    state["value"] = message[1]


def adds(state: dict[str, int], message: tuple[str, int]) -> None:
    state["value"] = state.get("value", 0) + message[1]


async def adds_later(state: dict[str, int], message: tuple[str, int]) -> None:
    adds(state, message)


async def waits(state: dict[str, int], message: tuple[str, int]) -> None:
    await asyncio.sleep(1)


MESSAGES: SEEN = [("a", 1), ("a", 2), ("b", 3), ("b", 4), ("c", 5)]


def test_two_orders_that_differ_by_one_swap() -> None:
    found = demi.order_dependence(MESSAGES, make=dict, feed=last_wins, observe=dict)
    assert found is not None
    assert (found.first, found.second) == ((("a", 1), ("c", 5)), (("c", 5), ("a", 1)))
    assert found.text == "('a', 1) before ('c', 5) gives {'value': 5}, behind it {'value': 1}"


def test_messages_of_one_sender_keep_their_order() -> None:
    one = [("a", 1), ("a", 2), ("a", 3)]

    def look(messages: SEEN) -> Any:
        return demi.order_dependence(
            messages, make=dict, feed=last_wins, observe=dict, sender=lambda message: message[0]
        )

    assert look(one) is None
    found = look([*one, ("b", 4)])
    assert found is not None and found.first == (("a", 3), ("b", 4))


def test_what_commutes_is_independent_and_not_idempotent() -> None:
    for feed in (adds, adds_later):
        assert demi.order_dependence(MESSAGES, make=dict, feed=feed, observe=dict) is None
        found = demi.repeat_dependence(MESSAGES, make=dict, feed=feed, observe=dict)
        assert found is not None and (len(found.first), len(found.second)) == (1, 2)
    assert demi.repeat_dependence(MESSAGES, make=dict, feed=last_wins, observe=dict) is None


def test_a_consumer_that_waits_for_others_is_refused() -> None:
    with pytest.raises(demi.TargetError, match="awaits something"):
        demi.order_dependence(MESSAGES, make=dict, feed=waits, observe=dict)


@pytest.mark.slow
@given(st.text("abc", max_size=8), st.integers(0, 3))
def test_a_difference_is_one_swap_of_two_senders(senders: str, seed: int) -> None:
    def last(order: Order) -> Order:
        return order[-1:]

    found = one_swap(senders, last, 200, seed)
    if found is None:
        assert len(set(senders)) < 2
        return
    first, second = found
    at = next(at for at in range(len(first)) if first[at] != second[at])
    assert second == (*first[:at], first[at + 1], first[at], *first[at + 2 :])
    assert last(first) == (len(senders) - 1,) != last(second)
    for order in found:
        for sender in "abc":
            of_sender = [place for place in order if senders[place] == sender]
            assert of_sender == sorted(of_sender)


@pytest.mark.slow
@given(st.text("abc", max_size=8))
def test_what_each_sender_said_last_does_not_depend_on_the_order(senders: str) -> None:
    def latest(order: Order) -> dict[str, int]:
        return {senders[place]: place for place in order}

    assert one_swap(senders, latest, 20, 0) is None
