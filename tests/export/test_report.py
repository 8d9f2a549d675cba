"""Reports: complete and harmless."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest
from render.lane_samples import hostile, ring, tour

from demi.core.invariant import Severity
from demi.export.registry import FORMATS
from demi.export.report import report, summary
from demi.export.steps import Source
from demi.trace.codec import load
from demi.trace.model import Trace

ROOT = Path(__file__).parent.parent.parent


def raft() -> Trace:
    return load(ROOT / "traces/raft/raft-45.min.jsonl")


def enemy() -> Trace:
    trace = hostile()
    config = {"tag": "```\n</pre><script>alert(1)</script> | `x` @here [a](http://b) <img src=x>"}
    return replace(trace, header=replace(trace.header, config=config))


def test_the_way_of_each_leader_of_raft_45() -> None:
    text = report([Source(raft(), "raft-45.min.jsonl")])
    assert text.startswith(
        "# `raft`: `n1 and n2 are both leader of term 2`\n\n```text\nVIOLATED n1"
    )
    assert re.findall(r"(n\d) took VoteCandidate from (n\d) twice", text) == [
        ("n1", "n4"),
        ("n2", "n3"),
    ]
    assert "- `without n3>n2:VoteCandidate#2: no violation; n2 ends with role" in text
    assert text.endswith(
        "```console\n$ demi view raft-45.min.jsonl\n$ demi replay raft-45.min.jsonl\n"
        "$ demi export raft-45.min.jsonl --to html -o trace.html\n```\n"
    )


def explained(races: object) -> Trace:
    trace = raft()
    assert trace.footer is not None
    extra = {**trace.footer.extra, "explanation": {"races": races}}
    return replace(trace, footer=replace(trace.footer, extra=extra))


def test_the_races_that_matter_are_told() -> None:
    race = {"node": "n4", "first": "a>b:X#1", "second": "c>b:Y#1", "result": "no violation"}
    text = report([Source(explained([race, {**race, "second": "<b>", "absent": 3}]))])
    told = text.split("What would have avoided it")[1].split("The steps")[0]
    assert re.search("`c>b:Y#1 before a>b:X#1 at n4: no violation`", told)
    assert "3 of the events cannot happen then" in told
    page = FORMATS["html"].write(Source(explained([race])))
    assert "c&gt;b:Y#1 before a&gt;b:X#1 at n4: no violation" in page


@pytest.mark.parametrize("races", [None, 1, [1], [{}], [{"node": 1}], {"a": 1}, "text"])
def test_an_explanation_of_another_shape_is_left_out(races: object) -> None:
    assert "What would have avoided it" not in report([Source(explained(races))])


@pytest.mark.parametrize("make", [tour, raft, lambda: ring(4), enemy])
def test_each_step_is_there_once_in_the_table(make: type[Trace]) -> None:
    trace = make()
    text = report([Source(trace)])
    table = text.split("The steps")[1].split("Reproduce it")[0].split("Why each event")[0]
    rows = re.findall(r"^\| \d+", table, re.M)
    assert len(rows) == len(trace)
    assert text == report([Source(make())])


def test_several_traces_begin_with_an_overview() -> None:
    text = report([Source(raft(), "a.jsonl"), Source(ring(3), "b.jsonl")], "my.py:T")
    assert "2 traces" in text
    assert text.index("b.jsonl") < text.index("In one screen")
    assert "interrupted" in text
    assert "demi replay a.jsonl --target my.py:T" in text


def test_markdown_shows_text_of_an_enemy_as_code() -> None:
    text = report([Source(enemy(), "`a`.jsonl")])
    assert "```` tag=" in text or "````tag=" in text  # The span is longer than the backticks in it.
    bare = re.sub(r"(`+)(?!`).*?(?<!`)\1(?!`)", "", re.sub(r"(?ms)^(`{3,})\w+\n.*?^\1$", "", text))
    for mark in ("<", "[a]", "@", "`"):
        assert mark not in bare
    for row in re.findall(r"^\|.*\|$", text, re.M):
        assert len(re.findall(r"(?<!\\)\|", row)) == 5


def test_the_summary_of_a_job_is_short_and_harmless() -> None:
    assert summary([]) == "demi: no violation was recorded. This is not a proof.\n"
    text = summary([Source(raft(), "raft-45.min.jsonl")])
    assert text.startswith(
        "### demi: 1 violation\n\n<details><summary><b>ElectionSafety</b> in raft: n1 and n2 are both "
        "leader of term 2, 22 events</summary>\n\n```text\n"
    )
    assert "$ demi replay raft-45.min.jsonl" in text
    trace = enemy()
    header = replace(trace.header, target="</summary><script>x</script> @here")
    bad = summary([Source(replace(trace, header=header), "a")])
    assert "<script>" not in re.sub(r"^````*.*?^````*$", "", bad, flags=re.M | re.S)
    assert "@here" not in bad.split("</summary>")[0]


def test_the_summary_counts_notes_apart_from_violations() -> None:
    trace = raft()
    assert trace.violation is not None and trace.footer is not None
    detail = replace(trace.violation.detail, severity=Severity.NOTE)
    footer = replace(trace.footer, violation=replace(trace.violation, detail=detail))
    note = Source(replace(trace, footer=footer))
    assert summary([note]).startswith("### demi: 1 note\n\n<details><summary>NOTE <b>")
    assert summary([note, Source(trace), note]).startswith("### demi: 1 violation, 2 notes\n")
