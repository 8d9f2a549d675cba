"""The terminal's report, `view --plain`, the viewer, the page and the ticket tell the same finding."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from marks import mostly_slow

from demi.cli.commands.view import render_trace_messages
from demi.console.messages import violation_message
from demi.console.writer import layout
from demi.export.html import write
from demi.export.report import report
from demi.export.steps import Source
from demi.render.explanation import Explanation
from demi.render.facts import Fact
from demi.trace.codec import load
from demi.viewer.comparison import open_trace
from demi.viewer.model import ViewerModel
from demi.viewer.panes import cause_content

ROOT = Path(__file__).parents[2]
TRACES = sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("traces/*/*.jsonl*"))
RAFT = "traces/raft/raft-45.min.jsonl"
CONTROLLER = "traces/sdn/failover.min.jsonl"
CLUSTER = "traces/processes/jetstream.jsonl.gz"
RACE = "tests/render/cases/seats.min.jsonl"
COPIES = "tests/render/cases/unsynced-snapshot.jsonl.gz"
WIDE = 200


def squeeze(text: str) -> str:
    """Views wrap and align their text differently."""
    return "".join(text.split())


@cache
def show_views(name: str) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the description in `--json`, and the text of each view."""
    path = ROOT / name
    trace = load(path)
    assert trace.violation is not None
    message = violation_message(trace, trace.violation)
    plain = render_trace_messages(trace, WIDE)
    assert plain[-1].data["description"] == message.data["description"]
    model = ViewerModel(open_trace(path))
    while model.pump(lambda: True):
        pass
    pane = cause_content(model, WIDE)
    header = write(Source(trace)).partition("<header")[2].partition("</header>")[0]
    views = {
        "terminal": "\n".join(row for line in message.lines for row in layout(line)),
        "plain": "\n".join(line.text for part in plain for line in part.lines),
        "viewer": "\n".join([pane.title, *(row.text for row in pane.rows)]),
        "page": html.unescape(re.sub(r"<[^>]*>", "", header)),
        "ticket": report([Source(trace)]),
    }
    return message.data["description"], views


def list_statements(description: dict[str, Any]) -> Iterator[str]:
    yield description["grade"]
    yield description["headline"]
    for sentence in description["story"]:
        yield (sentence["time"] or "") + "".join(sentence["lines"])
    for fact in description["facts"]:
        yield fact["label"] + fact["text"]


@pytest.mark.parametrize(
    "name", mostly_slow([*TRACES, RACE, COPIES], RAFT, CONTROLLER, RACE, COPIES)
)
def test_each_view_states_the_grade_the_headline_the_story_and_every_fact(name: str) -> None:
    description, views = show_views(name)
    labels = {fact["label"] for fact in description["facts"]}
    assert len(labels & {"cause", "lead"}) == 1 and ("look at" in labels) == (name == COPIES)
    for view, text in views.items():
        assert [
            one for one in list_statements(description) if squeeze(one) not in squeeze(text)
        ] == [], view
        other_label = "lead" if "cause" in labels else "cause"
        assert not re.search(rf"^{other_label}  ", text, re.M), view


@pytest.mark.parametrize(
    ("name", "headline", "sentence", "deciding"),
    [
        (
            RAFT,
            "n1 and n2 are both leader of term 2",
            "n2 took VoteCandidate from n3 twice, in steps 21 and 22",
            "lead step 22: n2 gets VoteCandidate",
        ),
        (
            CONTROLLER,
            "Packets from h2 to h1 are lost at s2 for good",
            "s2: port 2 down, seen at step 18",
            "cause step 17: c1 installs",
        ),
        pytest.param(
            CLUSTER,
            "An acknowledged write is lost: 700009",
            "10.0 s 4. add(700009) on n1: ok",
            "lead raft.go:2841 in processAppendEntry",
            marks=pytest.mark.slow,
        ),
    ],
)
def test_known_findings_are_told_rightly(
    name: str, headline: str, sentence: str, deciding: str
) -> None:
    for view, text in show_views(name)[1].items():
        for statement in ("VIOLATED", headline, sentence, deciding):
            assert squeeze(statement) in squeeze(text), view


@pytest.mark.parametrize(
    "name", mostly_slow([RAFT, "tests/viewer/findings/cluster.jsonl.gz"], RAFT)
)
def test_a_fact_that_is_added_to_the_description_appears_in_every_view(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    facts = Explanation.facts.func
    added = Fact("n3", "has not synced the value")
    monkeypatch.setattr(Explanation, "facts", property(lambda self: [*facts(self), added]))
    description, views = show_views.__wrapped__(name)
    assert {"label": "n3", "text": added.text, "priority": "essential"} in description["facts"]
    assert [
        view for view, text in views.items() if squeeze("n3" + added.text) not in squeeze(text)
    ] == []
