"""The heading of a race names its requests, and none of the settings that only a replay needs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from demi.engine.loading.loader import COMMAND_RACES_TARGET, RACES_TARGET
from demi.export import html, report
from demi.export.steps import Source
from demi.render.lanes import render
from demi.render.origin import describe_requests, user_settings
from demi.trace.codec import load
from demi.trace.model import Trace
from demi.webapp.scenes.pair import PairConfig

GENERATED = load(Path(__file__).parent / "cases" / "seats.min.jsonl")
TEST = "test_shop.py::test_buy"


def race(target: str = RACES_TARGET, **changes: object) -> Trace:
    config = PairConfig(test=TEST, request=2, partner_test=TEST, partner_request=2)
    settings = structs.replace(config, **changes).as_settings()
    return replace(GENERATED, header=replace(GENERATED.header, target=target, config=settings))


@pytest.mark.parametrize(
    ("changes", "ending"),
    [
        ({}, ", and B is the same."),
        ({"partner_request": 3}, ", and B is request 3."),
        ({"partner_test": "test_b.py::test_b"}, ", and B is request 2 of test_b.py::test_b."),
        ({"second_client": "session"}, ", and B is the same, in another session."),
        ({"second_client": "owner"}, ", and B is the same, from another user."),
        ({"partner_credentials": 1}, ", and B is the same, from another user."),
        ({"repeats": 2}, ", after 2 earlier copies, and B is the same."),
        ({"fault": "crash 1"}, "."),
    ],
)
def test_a_race_is_described_by_its_requests(changes: dict[str, object], ending: str) -> None:
    assert describe_requests(race(**changes).header) == f"A is request 2 of {TEST}{ending}"


def test_the_request_of_a_command_is_named_once() -> None:
    named = "request 2 to POST /buy in npm test"
    trace = race(COMMAND_RACES_TARGET, test=named, partner_test=named)
    assert describe_requests(trace.header) == f"A is {named}, and B is the same."


def test_no_output_lists_the_settings_of_a_replay() -> None:
    trace = race()
    outputs = "\n".join(render(trace, 100)), report.report([Source(trace, "race.jsonl")])
    for text in (
        *outputs,
        html.write(Source(trace)).partition("<header")[2].partition("</header>")[0],
    ):
        assert "A is request 2" in text
        assert [key for key in ("capture", "rules", "warm") if key in text] == []


def test_only_the_rules_of_a_web_application_are_hidden() -> None:
    assert GENERATED.header.config.keys() - user_settings(GENERATED.header).keys() == {"rules"}
    assert user_settings(replace(GENERATED.header, config={"rules": 3})) == {"rules": 3}


def test_a_page_names_the_requests_once() -> None:
    head = html.write(Source(race(), "race.jsonl")).partition("<noscript><pre>")[0]
    assert head.count("A is request 2") == 1
