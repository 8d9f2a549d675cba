"""A minimized finding keeps its list of steps, and everything that repeats it takes that list."""

from dataclasses import replace

import pytest

from demi.core.errors import TraceError
from demi.core.events import Kind
from demi.engine.clusters.cluster_recheck import recheck_cluster
from demi.engine.loading.project import Project
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.history.clusters.calibration import (
    Calibration,
    TriedVariation,
    read_calibration,
    with_calibration,
)
from demi.history.clusters.reader import derive_steps, read_steps
from demi.history.clusters.stored_steps import STEP_LIST
from demi.scheduler.execute import Subject
from demi.store.findings import UNCLEAR
from demi.trace.codec import save
from demi.trace.model import VARIATIONS, with_footer_key
from tests.minimizer.reproducers.journal_cluster import RESTART, WORK, load_result, search

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    return search(tmp_path_factory.mktemp("found"), "forgets", WORK, RESTART)


@pytest.fixture(scope="module")
def trace(found):
    return load_result(found)


def with_list(trace, **fields):
    return with_footer_key(trace, STEP_LIST, {**trace.footer.extra[STEP_LIST], **fields})


def test_the_stored_list_has_the_steps_of_the_events(trace):
    steps = read_steps(trace)
    assert [step.external.kind for step in steps.injections] == [Kind.CRASH, Kind.RESTART]
    assert not steps.has_steady_clients
    assert steps.steps == derive_steps(trace).steps


def test_the_stored_list_is_read_and_not_derived(trace):
    assert read_steps(with_list(trace, steps=[])).steps == ()


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"version": 2}, "a newer release"),
        ({"steps": [{"type": "injection", "event": 10**6}]}, "no event of the trace"),
        ({"steps": "crash"}, "damaged"),
        ({"end": [1, 1e30]}, "a time exceeds"),
    ],
)
def test_an_unusable_list_leaves_a_fixed_finding_unclear(found, trace, monkeypatch, fields, cause):
    damaged = with_list(trace, **fields)
    with pytest.raises(TraceError, match=cause):
        read_steps(damaged)
    monkeypatch.chdir(found.folder)
    target = Project().load("target.py").target
    with Subject(target, dict(target.defaults)) as subject:
        result = recheck_cluster(subject, damaged, RecheckRequest())
    assert (result.verdict, result.runs) == (UNCLEAR, 0)
    assert cause in result.describe()


@pytest.mark.parametrize(
    ("failed", "counts_listed", "counts_steady"), [([3, 6], True, False), ([1, 2], False, True)]
)
def test_an_older_calibration_counts_for_the_form_that_has_failed(
    trace, failed, counts_listed, counts_steady
):
    listed = read_steps(trace)
    older = with_footer_key(trace, VARIATIONS, {"runs": 6, "failed": failed})
    calibration = read_calibration(older, listed)
    assert calibration.has_failed(listed) == counts_listed
    assert calibration.has_failed(replace(listed, has_steady_clients=True)) == counts_steady


@pytest.mark.parametrize(("has_failed", "code"), [(True, 0), (False, 5)])
def test_a_scenario_whose_steps_never_failed_is_no_success(found, trace, has_failed, code):
    tried = (TriedVariation(number, False, has_failed) for number in range(1, 7))
    save(with_calibration(trace, Calibration(tuple(tried))), found.folder / "tried.jsonl")
    assert found.demi(f"export tried.jsonl --to scenario -o exit_{code}.py") == code
    assert ("may never fail" in found.text) == (not has_failed)
