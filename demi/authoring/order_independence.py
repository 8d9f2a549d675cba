"""Does a consumer of messages end up in the same state in whichever order they come, and if one comes twice?

A consumer that is fed by several senders is right only if every order that the network
allows gives the same result, and that can be tried after a single run: feed what it got to fresh copies, in
other orders, and compare.  So the defect shows without the luck of the order that makes it harmful.

From one order to another there is a way of single swaps of neighbours, none of which changes the order of one
sender's messages.  Somewhere on it the result changes, and binary search finds the place; so what is reported
are two orders that differ by one swap.

    @target.quiescence
    def the_order_does_not_matter(view):
        found = demi.order_dependence(view["board"].got, make=Board, feed=Board.apply, observe=vars)
        return found and found.text

Not here: which messages a consumer got, which the caller says.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Generic, TypeVar

from demi.core.errors import TargetError
from demi.interpose.payload import to_json

C = TypeVar("C")
M = TypeVar("M")
ORDERS = 8  # other orders that are tried; the first is the farthest from that of the run
REPEATS_MAX = 20  # messages that are fed twice, the last ones
Order = tuple[int, ...]
"""Positions of messages."""


@dataclass(frozen=True, slots=True)
class Difference(Generic[M]):
    """first, second: what was fed.  at: where they part.  shown: what the consumer showed after each."""

    first: tuple[M, ...]
    second: tuple[M, ...]
    at: int
    shown: tuple[Any, Any]

    @property
    def text(self) -> str:
        if len(self.first) < len(self.second):
            return f"{self.second[-1]!r} twice gives {self.shown[1]!r}, once {self.shown[0]!r}"
        a, b = self.first[self.at : self.at + 2]
        return f"{a!r} before {b!r} gives {self.shown[0]!r}, behind it {self.shown[1]!r}"


def _after(
    messages: Iterable[M],
    make: Callable[[], C],
    feed: Callable[[C, M], Any],
    observe: Callable[[C], Any],
) -> Any:
    """What a fresh consumer shows after these messages."""
    consumer = make()
    for message in messages:
        made = feed(consumer, message)
        if inspect.iscoroutine(made):
            _finish(made)
    return to_json(observe(consumer))


def _finish(coroutine: Any) -> None:
    """Run a coroutine that has nothing to wait for.  Raises TargetError for one that does."""
    try:
        coroutine.send(None)
    except StopIteration:
        return
    except RuntimeError as error:
        if "no running event loop" not in str(error):
            raise
    coroutine.close()
    raise TargetError(
        f"{coroutine.__qualname__} waits for something, which a consumer that is fed alone never gets",
        remedy="feed the part of it that changes its state; or give it what it needs in make()",
    )


def order_dependence(
    messages: Sequence[M],
    *,
    make: Callable[[], C],
    feed: Callable[[C, M], Any],
    observe: Callable[[C], Any],
    sender: Callable[[M], Hashable] | None = None,
    orders: int = ORDERS,
    seed: int = 0,
) -> Difference[M] | None:
    """Two orders of these messages that differ by one swap and in their result, or None.

    make() -> a fresh consumer.  feed(consumer, message), which may be an async function that waits for
    nobody.  observe(consumer) -> what must be the same: a value that can be compared, or plain data.
    sender(message): messages of one sender keep their order; without it, every order is allowed.
    orders: how many others are tried.  None is no proof unless that is all of them.
    """
    senders = [sender(message) if sender else at for at, message in enumerate(messages)]

    def shown(order: Order) -> Any:
        return _after([messages[at] for at in order], make, feed, observe)

    found = one_swap(senders, shown, orders, seed)
    if found is None:
        return None
    first, second = _shorter(*found, shown)
    at = next(i for i, (a, b) in enumerate(zip(first, second, strict=True)) if a != b)
    return Difference(
        tuple(messages[i] for i in first), tuple(messages[i] for i in second), at,
        (shown(first), shown(second)),
    )  # fmt: skip


def repeat_dependence(
    messages: Sequence[M],
    *,
    make: Callable[[], C],
    feed: Callable[[C, M], Any],
    observe: Callable[[C], Any],
) -> Difference[M] | None:
    """The shortest beginning of these messages whose last one, fed twice, changes the result; or None."""
    for end in range(max(1, len(messages) - REPEATS_MAX + 1), len(messages) + 1):
        once = tuple(messages[:end])
        twice = (*once, once[-1])
        shown = _after(once, make, feed, observe), _after(twice, make, feed, observe)
        if shown[0] != shown[1]:
            return Difference(once, twice, end, shown)
    return None


def one_swap(
    senders: Sequence[Hashable], shown: Callable[[Order], Any], orders: int, seed: int
) -> tuple[Order, Order] | None:
    """Two allowed orders that differ by one swap and in their result, the first as usual; or None.

    senders: of each message.  shown(order) -> the result of the messages at these positions.
    """
    whole = tuple(range(len(senders)))
    usual = shown(whole)
    for other in _others(senders, orders, Random(seed)):
        if shown(other) != usual:
            return _swap(whole, other, usual, shown)
    return None


def _others(senders: Sequence[Hashable], most: int, random: Random) -> list[Order]:
    """Allowed orders: first the one with the senders turned round, then random ones, each once."""
    rows: dict[Hashable, list[int]] = {}
    for at, one in enumerate(senders):
        rows.setdefault(one, []).append(at)
    turned = tuple(at for row in reversed(list(rows.values())) for at in row)
    found = {tuple(range(len(senders))): None, turned: None}
    for _ in range(most * 2):  # some come twice
        left = [list(row) for row in rows.values()]
        made = []
        while left:
            row = left[random.randrange(len(left))]
            made.append(row.pop(0))
            left = [one for one in left if one]
        found[tuple(made)] = None
    return list(found)[1 : most + 1]


def _swap(
    start: Order, end: Order, usual: Any, shown: Callable[[Order], Any]
) -> tuple[Order, Order]:
    """Two neighbours on the way from `start` to `end` of which only the first gives the usual result."""
    place = {at: number for number, at in enumerate(end)}
    way = [start]
    row = list(start)
    for last in range(len(row) - 1, 0, -1):  # a bubble sort takes one swap after another
        for i in range(last):
            if place[row[i]] > place[row[i + 1]]:
                row[i], row[i + 1] = row[i + 1], row[i]
                way.append(tuple(row))
    same, other = 0, len(way) - 1
    while other - same > 1:
        middle = (same + other) // 2
        if shown(way[middle]) == usual:
            same = middle
        else:
            other = middle
    return way[same], way[other]


def _shorter(first: Order, second: Order, shown: Callable[[Order], Any]) -> tuple[Order, Order]:
    """Without the messages that the difference does not need."""
    for at in reversed(first):
        a, b = (tuple(one for one in order if one != at) for order in (first, second))
        if a != b and shown(a) != shown(b):
            first, second = a, b
    return first, second
