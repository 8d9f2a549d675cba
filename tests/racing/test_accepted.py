"""The list of accepted anomalies in pyproject.toml."""

from __future__ import annotations

import pytest

from demi.core.errors import UsageError
from demi.core.invariant import Severity
from demi.racing.accepted import format_entry
from demi.racing.checker import RaceChecker
from demi.webapp.accepted import load_accepted
from racing.test_grading import Service, commit_and_refresh, lost_update, optimistic


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def load(text):
        (tmp_path / "pyproject.toml").write_text(text)
        return load_accepted(tmp_path)

    return load


def details_of(service, accepted):
    checker = RaceChecker(
        lambda scenario, order, variant: service.run(order, (), variant),
        accepted,
        seeded=True,
    )
    runs = (service.run((0, 1), schedule) for schedule in ((0, 0), (0, 1), (0, 1, 1), (1, 0)))
    return [found.detail for run in runs for found in checker.findings(service.scenario, run)]


def entry(grade="state", place="table main.n", operation="POST /lost_update"):
    head = f'[[tool.demi.accept]]\noperations = ["{operation}"]\n'
    return head + f'grade = "{grade}"\nplaces = ["{place}"]\nreason = "r"\n'


@pytest.mark.parametrize(
    "handler", [lost_update, commit_and_refresh, optimistic((409, None), audit=True)]
)
def test_the_printed_entry_settles_an_anomaly_and_the_others_are_unused(load, handler):
    service = Service(handler)
    accepted = load(format_entry(service.anomalies()[0]) + "\n" + entry(place="table other"))
    details = details_of(service, accepted)
    assert details
    assert Severity.FAILURE not in {detail.severity for detail in details}
    (unused,) = accepted.describe_unused(details)
    assert "pyproject.toml:6" in unused


@pytest.mark.parametrize(
    "text",
    [entry(grade="successes"), entry(place="table main.other"), entry(operation="POST /other")],
)
def test_an_entry_hides_no_worse_grade_and_no_other_place_or_operation(load, text):
    accepted = load(text)
    assert {detail.severity for detail in details_of(Service(lost_update), accepted)} == {
        Severity.FAILURE
    }


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (entry() + entry(grade="bad"), 6),
        (entry() + entry().replace('reason = "r"', 'reason = " "'), 6),
        (entry() + entry().replace("places", "place"), 6),
        (entry().replace('["table main.n"]', "[]"), 1),
        (entry().replace('["POST /lost_update"]', "3"), 1),
        ("[tool.demi]\n\naccept = 3\n", 3),
        (
            '[tool.demi]\naccept = [\n{grade = "note", places = "x", reason = "r"},\n{grade = "note"},\n]',
            4,
        ),
    ],
)
def test_a_malformed_entry_is_named_with_its_line(load, text, line):
    with pytest.raises(UsageError) as raised:
        load(text)
    assert raised.value.where == f"pyproject.toml:{line}"
