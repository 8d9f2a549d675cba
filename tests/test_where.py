"""Where a violation stands: at what its property has read, and not where something moved last."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

import demi
from demi.core.invariant import View

Says = Callable[[Any], str | None]


class N(demi.Node):
    """a sends to b, b to c; each keeps what it got."""

    def __init__(self) -> None:
        self.got = 0
        self.sent = 0

    def on_start(self, ctx: Any) -> None:
        if ctx.name == "a":
            self.sent = 1
            ctx.send("b", 1)

    def on_message(self, ctx: Any, sender: str, msg: int) -> None:
        self.got = msg
        if ctx.name == "b":
            ctx.send("c", 2)


def one_by_name(view: Any) -> str | None:
    return "it has sent and got nothing" if view["a"].sent and not view["a"].got else None


def first_of_all(view: Any) -> str | None:
    return next(("somebody got 1" for node in view if node.got == 1), None)


def all_of_them(view: Any) -> str | None:
    total = sum(node.got for node in view)
    return f"{total} in all" if total == 3 else None


def named(view: Any) -> str | None:
    return "look at c" if view["a"].sent and view["b"].got else None


def a_detail(view: Any) -> Any:
    return demi.Detail(("c",), "says itself") if view["b"].got else None


CASES: dict[Says, tuple[tuple[str, ...], tuple[str, ...]]] = {
    one_by_name: (("a",), ("a.sent", "a.got")),
    first_of_all: (("b",), ("a.got", "b.got")),
    all_of_them: (("a", "b", "c"), ("a.got", "b.got", "c.got")),
    named: (("c",), ("a.sent", "b.got")),
    a_detail: (("c",), ("b.got",)),
}


@pytest.mark.parametrize("kind", ["quiescence", "eventually"])
@pytest.mark.parametrize("says", CASES, ids=lambda says: says.__name__)
def test_a_violation_stands_where_its_property_has_read(says: Says, kind: str) -> None:
    """The last thing that happens is a message to c."""
    target = demi.actors("chain", {"a": N, "b": N, "c": N}, items=(0, 0))
    getattr(target, kind)(says)
    (found,) = demi.fuzz(target, runs=1, minimize=False).violations
    nodes, read = CASES[says]
    if says is all_of_them:
        nodes = ("c",)  # of those it has read, the one that the last step changed
    assert (found.violation.detail.nodes, found.violation.detail.read) == (nodes, read)
    again = demi.replay(found.run).violation
    assert again is not None and again.detail.read == read


def test_what_asks_more_than_a_view_says_stands_where_something_moved() -> None:
    def odd(view: View) -> str | None:
        return "seen" if type(view).__name__ == "CachingView" and view["a"].sent else None

    target = demi.actors("chain", {"a": N, "b": N, "c": N}, items=(0, 0))
    target.quiescence(odd)
    (found,) = demi.fuzz(target, runs=1, minimize=False).violations
    assert (found.violation.detail.nodes, found.violation.detail.read) == (("c",), ())


class Counter(demi.Node):
    def __init__(self) -> None:
        self.seen: tuple[str, ...] = ()

    def on_message(self, ctx: Any, sender: str, msg: str) -> None:
        self.seen += (msg,)


def counting(**options: Any) -> Any:
    target = demi.actors("counting", {"a": Counter, "b": Counter}, **options)
    target.input(word=["one", "two"])(say)
    return target


def say(word: str) -> str:
    return word


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("strategy", ["mixed", "pct", "pos", "deviate", "fifo", "srcdstfifo"])
def test_what_a_run_begins_with_comes_first(strategy: str) -> None:
    first = [demi.input("a", "say", {"word": "first"}), demi.input("b", "say", {"word": "first"})]
    target = counting(
        prefix=[*first, demi.Wait(steps=1)], items=(3, 3), spacing=(0, 0), strategy=strategy
    )

    @target.invariant
    def begins(view: Any) -> str | None:
        others = sum(len(node.seen) for node in view if node.seen)
        firsts = sum("first" in node.seen for node in view)
        return "something came earlier" if others > firsts and firsts < 2 else None

    assert not demi.fuzz(target, runs=40)
