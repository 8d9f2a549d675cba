"""The call tree: who asked whom for what, and what came of it."""

from __future__ import annotations

from typing import Any

import pytest

from demi.core.invariant import Detail, Verdict, Violation
from demi.render.call_tree import CallPicture, call_rows
from demi.trace.model import Entry, Footer, RunHeader, Trace


def entry(event: str, call: Any) -> Entry:
    return Entry(event, msg={"call": call, "body": {"call": "x/1"}})


ENTRIES = (
    entry("web>shop:POST /buy#1", "web/1"),
    entry("shop>pay:POST /charge#1", "web/1/2"),
    entry("shop>stock:GET /left#1", "web/1/1"),
    entry("web>shop:POST /buy#2", "web/10"),
    entry("web>shop:POST /buy#3", "web/2"),
    Entry("shop>stock:closed#1"),
    entry("stock>shop:200 GET /left#1", "web/1/1"),
    entry("shop>pay:POST /charge#2", "web/1/2"),
    entry("pay>shop:504 POST /charge#1", "web/1/2"),
    entry("pay>shop:200 POST /charge#1", "web/1/2"),
    entry("shop>web:503 POST /buy#1", "web/2"),
    Entry("ext:buy(web)#1", msg={"call": "web/9"}),
)


def trace(entries: tuple[Entry, ...], step: int | None = None) -> Trace:
    header = RunHeader("shop", {}, ("web", "shop", "stock", "pay"))
    found = None if step is None else Violation("Sold", Detail(("pay",), "twice"), step)
    verdict = Verdict.NOT_FOUND if found is None else Verdict.VIOLATED
    return Trace(header, entries, Footer(verdict, violation=found))


def test_the_trees_are_in_the_order_of_time_and_tell_every_delivery() -> None:
    assert [row.text for row in call_rows(trace(ENTRIES), 80)] == [
        "asked  answered  call",
        "    1         -  POST /buy  web → shop  no answer",
        "    3         7    GET /left  shop → stock  200",
        "  2,8      9,10    POST /charge  shop → pay  504 200",
        "    4         -  POST /buy  web → shop  no answer",
        "    5        11  POST /buy  web → shop  503",
    ]


def test_the_call_that_violates_says_so_and_ascii_is_ascii() -> None:
    rows = call_rows(trace(ENTRIES, step=3), 44, ascii=True)
    assert rows[-2].text == "    4         -  POST /b~  web -> shop  VIOL"
    assert rows[-2].step == 4
    assert all(row.text.isascii() and len(row.text) <= 44 for row in rows)


def test_an_answer_without_its_request_is_a_call() -> None:
    tree = CallPicture(trace((entry("shop>web:503 POST /buy#1", "web/1"),)))
    (one,) = tree.calls
    assert (one.caller, one.server, one.label) == ("web", "shop", "POST /buy")
    assert (tree.request_steps(one), tree.data(one)["answers"]) == ([], [[1, "503"]])


@pytest.mark.parametrize(
    "call", ["", "web", "web/x", "/1", "web/1/", "web/1\n", 7, None, "a/" + "9" * 99]
)
def test_what_is_no_call_id_is_left_out(call: Any) -> None:
    assert call_rows(trace((entry("web>shop:POST /buy#1", call),)), 80) == []
