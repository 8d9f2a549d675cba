"""What counts as a difference when a stored trace happens again, and what today's code only says besides."""

from __future__ import annotations

from typing import Any

import pytest

import demi
from demi.core.target import configure_recorded
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.trace.compare import Comparison, ExactComparison, format_both
from demi.trace.model import Entry, RunHeader

BOOT = {"out": [], "armed": ["n!f.sleep#1"], "state": {"n": {"term": 0}, "m": {"term": 0}}}
HEADER = RunHeader("t", {}, ("n", "m"), boot=BOOT)
DOWN = {"up": False}


def entry(**changes: Any) -> Entry:
    """A message to n that changed its term."""
    return Entry(
        **{
            "id": "m>n:vote#1",
            "msg": {"term": 1},
            "en": 2,
            "st": "aa",
            "delta": {"term": 1},
            **changes,
        }
    )


SAME = {
    "a key of a message": ({"msg": {"term": 1, "call": "c1"}}, ("messages have call",)),
    "a key in a list in it": ({"msg": {"term": [{"n": 1, "more": 2}]}}, ("messages have more",)),
    "a field": ({"st": "bb", "delta": {"term": 1, "match": 3}}, ("n shows match",)),
    "a field of another node": ({"extra": {"also": {"m": {"match": 3}}}}, ("m shows match",)),
    "a key in a field": ({"st": "bb", "delta": {"term": 1, "log": {"a": 1}}}, ("n shows log",)),
    "the line of an exception": ({"fail": {"error": "E", "where": "f:9", "text": "x"}}, ()),
}
OTHER = {
    "the content": ({"msg": {"term": 2}}, "msg"),
    "less content": ({"msg": {}}, "msg"),
    "what was sent": ({"out": ("n>m:yes#1",)}, "out"),
    "a number of timers": ({"armed": ("n!f.sleep#2",)}, "armed"),
    "enabled events": ({"en": 3}, "en"),
    "a field": ({"st": "bb", "delta": {"term": 2}}, "st"),
    "a field beside a new one": ({"st": "bb", "delta": {"term": 2, "match": 3}}, "st"),
    "what nobody sees of a node": ({"st": "bb"}, "st"),
    "a node that is down": ({"st": "bb", "delta": DOWN}, "st"),
    "another exception": ({"fail": {"error": "E", "where": "g:9", "text": "x"}}, "fail"),
}


@pytest.mark.parametrize("name", SAME)
def test_what_is_said_besides_is_no_difference(name: str) -> None:
    changes, new = SAME[name]
    recorded = entry()
    if "fail" in changes:
        recorded = entry(fail={**changes["fail"], "where": "f:8"})
    if "list" in name:
        recorded = entry(msg={"term": [{"n": 1}]})
    comparison = Comparison(HEADER, [recorded])
    assert comparison.start(BOOT) is None
    assert comparison.entry(recorded, entry(**changes)) is None
    assert comparison.new == new
    if new:  # the same code would have said it at once
        difference = ExactComparison(HEADER).entry(recorded, entry(**changes))
        assert difference is not None or "extra" in changes


@pytest.mark.parametrize("name", OTHER)
def test_what_the_trace_names_must_be_as_it_was(name: str) -> None:
    changes, part = OTHER[name]
    recorded = (
        entry(fail={"error": "E", "where": "f:8", "text": "x"}) if part == "fail" else entry()
    )
    found = Comparison(HEADER, [recorded]).entry(recorded, entry(**changes))
    assert found is not None
    assert found[0] == part


def test_a_timer_is_found_by_who_armed_it() -> None:
    comparison = Comparison(HEADER, [entry()])
    assert comparison.start({**BOOT, "armed": ["n!Client.f.sleep#1"]}) is None
    assert comparison.current_id("n!f.sleep#1") == "n!Client.f.sleep#1"
    assert comparison.new == ("the timer n!f.sleep is n!Client.f.sleep",)
    assert comparison.entry(Entry("n!f.sleep#1"), Entry("n!Client.f.sleep#1")) is None
    assert comparison.entry(Entry("n!f.sleep#1"), Entry("n!g.sleep#1")) is not None


LIBRARY = """import asyncio
async def {name}(seconds): await asyncio.sleep(seconds)
"""


def services(wait: str, shows: tuple[str, ...], **options: Any) -> demi.TargetBuilder:
    """A service that waits in a function of a library, which has this name."""
    import asyncio

    library: dict[str, Any] = {}
    exec(LIBRARY.format(name=wait), library)

    async def main(host: demi.Host) -> None:
        host.state = state = dict.fromkeys(shows, 0)
        for _ in range(3):
            await asyncio.gather(library[wait](0.1), library[wait](0.2))
            state["rounds"] += 1

    return demi.services("waits", {"a": main, "b": main}, **options)


@pytest.mark.slow
def test_a_trace_outlives_another_release_of_a_library_and_of_its_target() -> None:
    old = services("pause", ("rounds",))
    trace = demi.fuzz(_failing(old), runs=1, minimize=False).violations[0].run.trace
    assert len([one for one in trace if one.is_timer]) >= 3
    new = _failing(services("_wait_for", ("rounds", "more")))
    again = replay(Subject(new.target, {}), trace)
    assert again.divergence is None
    assert "a shows more" in again.new
    assert "the timer a!pause.sleep is a!_wait_for.sleep" in again.new
    followed = demi.replay(trace, new, lenient=True)
    assert followed.absent == ()
    assert followed.violation is not None


def _failing(target: demi.TargetBuilder) -> demi.TargetBuilder:
    @target.invariant
    def unfinished(view: demi.View) -> str | None:
        """Nobody does three rounds."""
        done = [node.name for node in view if getattr(node, "rounds", 0) == 3]
        return f"{done[0]} has done three" if done else None

    return target


def test_a_setting_that_is_newer_than_a_trace_has_its_value_from_before() -> None:
    class Node(demi.Node):
        def __init__(self, answers: int) -> None:
            self.answers = answers

    settings = {"size": 3, "answers": 2}
    made = demi.actors("t", {"n": Node}, settings=settings, since={"answers": 1})
    assert configure_recorded(made.target, {"size": 5}) == {"answers": 1, "size": 5}
    assert configure_recorded(made.target, {"size": 5, "answers": 4})["answers"] == 4
    assert configure_recorded(made.target, {"size": 5}, {"answers": "7"})["answers"] == 7
    trace = demi.fuzz(made, runs=1).runs and RunHeader("t", {"size": 5}, ("n",))
    assert isinstance(trace, RunHeader)
    with pytest.raises(demi.TargetError, match="since refers to the unknown setting 'answer'"):
        demi.actors("t", {"n": Node}, settings=settings, since={"answer": 1})


def test_a_field_that_the_trace_names_elsewhere_is_no_news() -> None:
    """It is read from all entries, also where they were equal so far."""
    first = entry(id="m>n:vote#2", delta={"voted": "m"})
    comparison = Comparison(HEADER, [first, entry()])
    assert comparison.entry(first, first) is None
    found = comparison.entry(entry(), entry(st="bb", delta={"term": 1, "voted": "n"}))
    assert found is not None and found[0] == "st"


def test_long_values_are_shown_where_they_differ():
    expected, seen = format_both("x" * 900 + "rss:1", "x" * 900 + "rss:2")
    assert expected.endswith("xrss:1'") and seen.endswith("xrss:2'") and len(seen) < 100
