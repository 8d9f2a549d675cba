"""Check whether a message consumer's result depends on the order of messages, or on duplicates.

The messages of a single run are fed to fresh consumers in other orders that keep each sender's own
order. If the result differs, binary search finds two orders that differ by one adjacent swap.

    @target.quiescence
    def the_order_does_not_matter(view):
        found = demi.order_dependence(view["board"].got, make=Board, feed=Board.apply, observe=vars)
        return found and found.text
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.payload import to_json

ORDERS = 8  # other orders that are tried; the first is the farthest from that of the run
REPEATS_MAX = 20  # messages that are fed twice, the last ones
Order = tuple[int, ...]
"""An order of messages, as their original positions."""


@dataclass(frozen=True, slots=True)
class Difference[M]:
    """Two message sequences that give different results.

    Attributes:
        first, second: The sequences.
        at: The position at which they diverge.
        shown: The consumer's observed state after each.
    """

    first: tuple[M, ...]
    second: tuple[M, ...]
    at: int
    shown: tuple[Any, Any]

    @property
    def text(self) -> str:
        """A one-line description of the swap or duplicate, and of both results."""
        if len(self.first) < len(self.second):
            return f"{self.second[-1]!r} twice gives {self.shown[1]!r}, once {self.shown[0]!r}"
        a, b = self.first[self.at : self.at + 2]
        return f"{a!r} before {b!r} gives {self.shown[0]!r}, behind it {self.shown[1]!r}"


def _state_after[M, C](
    messages: Iterable[M],
    make: Callable[[], C],
    feed: Callable[[C, M], object],
    observe: Callable[[C], object],
) -> object:
    """Feed the messages to a fresh consumer, and return its observed state as JSON."""
    consumer = make()
    for message in messages:
        made = feed(consumer, message)
        if inspect.iscoroutine(made):
            _finish(made)
    return to_json(observe(consumer))


def _finish(coroutine: Any) -> None:
    """Run a coroutine to completion without an event loop. Raises TargetError if it awaits anything."""
    try:
        coroutine.send(None)
    except StopIteration:
        return
    except RuntimeError as error:
        if "no running event loop" not in str(error):
            raise
    coroutine.close()
    raise TargetError(
        f"{coroutine.__qualname__} awaits something, but the check of order independence calls it"
        " without an event loop",
        remedy="pass only the part that changes its state as feed, or supply what it needs in make()",
    )


def order_dependence[M, C](
    messages: Sequence[M],
    *,
    make: Callable[[], C],
    feed: Callable[[C, M], object],
    observe: Callable[[C], object],
    sender: Callable[[M], Hashable] | None = None,
    orders: int = ORDERS,
    seed: int = 0,
) -> Difference[M] | None:
    """Find two orders of the messages that differ by one swap and give different results, or return None.

    Args:
        make: Returns a fresh consumer.
        feed: Gives a consumer one message. It may be async, but must not wait for anything.
        observe: Returns the consumer's state, as comparable or plain data.
        sender: Returns a message's sender, whose messages keep their order. By default, any order is
            allowed.
        orders: How many other orders to try. A result of None is no proof unless that covers all.
    """
    senders = [sender(message) if sender else index for index, message in enumerate(messages)]

    def result_of(order: Order) -> object:
        """Return the result of feeding the messages in this order."""
        return _state_after([messages[index] for index in order], make, feed, observe)

    found = one_swap(senders, result_of, orders, seed)
    if found is None:
        return None
    first, second = _minimize_orders(*found, result_of)
    position = next(i for i, (a, b) in enumerate(zip(first, second, strict=True)) if a != b)
    return Difference(
        tuple(messages[i] for i in first),
        tuple(messages[i] for i in second),
        position,
        (result_of(first), result_of(second)),
    )


def repeat_dependence[M, C](
    messages: Sequence[M],
    *,
    make: Callable[[], C],
    feed: Callable[[C, M], object],
    observe: Callable[[C], object],
) -> Difference[M] | None:
    """Find a prefix of the messages whose result changes if its last one is fed twice, or return None."""
    for end in range(max(1, len(messages) - REPEATS_MAX + 1), len(messages) + 1):
        once = tuple(messages[:end])
        twice = (*once, once[-1])
        shown = _state_after(once, make, feed, observe), _state_after(twice, make, feed, observe)
        if shown[0] != shown[1]:
            return Difference(once, twice, end, shown)
    return None


def one_swap(
    senders: Sequence[Hashable], shown: Callable[[Order], object], orders: int, seed: int
) -> tuple[Order, Order] | None:
    """Find two message orders that differ by one adjacent swap and give different results, or return
    None. Up to `orders` permutations are tried, all of which keep each sender's own order.

    Args:
        senders: The sender of each message.
        shown: Returns the result of an order. That of the first order returned equals the original's.
    """
    whole = tuple(range(len(senders)))
    usual = shown(whole)
    for other in _other_orders(senders, orders, Random(seed)):
        if shown(other) != usual:
            return _swap(whole, other, usual, shown)
    return None


def _other_orders(senders: Sequence[Hashable], most: int, random: Random) -> list[Order]:
    """Return up to `most` permutations of some messages that keep the order of each sender's own.

    `senders` has the sender of each message. The original order is left out; the first result has the
    senders reversed, and the rest are random.
    """
    rows: dict[Hashable, list[int]] = {}
    for index, sender in enumerate(senders):
        rows.setdefault(sender, []).append(index)
    turned = tuple(index for row in reversed(list(rows.values())) for index in row)
    found = {tuple(range(len(senders))): None, turned: None}
    for _ in range(most * 2):  # some come twice
        left = [list(row) for row in rows.values()]
        made = []
        while left:
            row = left[random.randrange(len(left))]
            made.append(row.pop(0))
            left = [remaining for remaining in left if remaining]
        found[tuple(made)] = None
    return list(found)[1 : most + 1]


def _swap(
    start: Order, end: Order, usual: object, shown: Callable[[Order], object]
) -> tuple[Order, Order]:
    """Binary-search the adjacent swaps from `start` to `end` for one that changes the result."""
    place = {index: number for number, index in enumerate(end)}
    way = [start]
    row = list(start)
    for last in range(len(row) - 1, 0, -1):  # a bubble sort takes one swap after another
        for i in range(last):
            if place[row[i]] > place[row[i + 1]]:
                row[i], row[i + 1] = row[i + 1], row[i]
                way.append(tuple(row))
    same = 0
    other = len(way) - 1
    while other - same > 1:
        middle = (same + other) // 2
        if shown(way[middle]) == usual:
            same = middle
        else:
            other = middle
    return way[same], way[other]


def _minimize_orders(
    first: Order, second: Order, shown: Callable[[Order], object]
) -> tuple[Order, Order]:
    """Remove from both orders the messages that their difference does not depend on."""
    for index in reversed(first):
        a, b = (
            tuple(kept_index for kept_index in order if kept_index != index)
            for order in (first, second)
        )
        if a != b and shown(a) != shown(b):
            first = a
            second = b
    return first, second
