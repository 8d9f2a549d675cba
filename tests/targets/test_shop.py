"""The shop of eight services: each defect has its run, and the repaired service does not fail in it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

pytest.importorskip("aiohttp")
pytest.importorskip("fastapi")
pytest.importorskip("uvicorn")


from marks import mostly_slow
from systems import hunt

from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.scheduler.candidate import trace_to_candidate
from demi.scheduler.execute import Subject, as_recorded, execute
from demi.scheduler.lenient import FollowRecorded
from demi.scheduler.replay import replay
from demi.targets.shop import TARGET as BUILDER
from demi.trace.codec import load
from demi.trace.model import Trace

TARGET = BUILDER.target
TRACES = Path(__file__).parent.parent.parent / "traces" / "shop"
EXTERNALS_MAX = 3


def minimal(bug: str) -> Trace:
    """The recorded run; skips where it was recorded on other releases."""
    from demi.scheduler.sources import versions_of

    trace = load(TRACES / f"{bug}.min.jsonl")
    here = versions_of(TARGET)
    for name in set(trace.header.versions) & set(here):
        if trace.header.versions[name] != here[name]:
            pytest.skip(f"recorded on {name} {trace.header.versions[name]}, here is {here[name]}")
    return trace


@pytest.fixture(scope="module")
def repaired() -> Iterator[Subject]:
    made = Subject(TARGET, configure(TARGET))
    yield made
    made.world.close()


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "bug", mostly_slow(TARGET.bugs, "retry-storm", "poison-message", "stale-read")
)
def test_a_defect_shows_in_its_run_and_the_repaired_service_does_not_fail_there(
    bug: str, repaired: Subject
) -> None:
    trace = minimal(bug)
    subject = Subject(as_recorded(TARGET, trace.header), configure(TARGET, bug))
    try:
        assert replay(subject, trace).divergence is None
        assert trace.violation is not None
        assert trace.violation.invariant == TARGET.bugs[bug].finds
        assert trace.externals <= EXTERNALS_MAX
    finally:
        subject.world.close()
    plan = FollowRecorded(trace_to_candidate(trace, repaired.world.names), repaired.world)
    outcome = execute(repaired, plan, trace.header.seed, observer=plan)
    assert outcome.violation is None and outcome.steps > trace.externals


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "runs"),
    [
        ("", 100),
        pytest.param("", 500, marks=pytest.mark.soak),
        *((bug, 2000) for bug in TARGET.bugs),
    ],
)
def test_a_hunt_finds_each_defect_and_none_in_the_repaired_shop(bug: str, runs: int) -> None:
    subject = Subject(TARGET, configure(TARGET, bug))
    profile = TARGET.profile(subject.config)
    wanted = TARGET.bugs[bug].finds if bug else ""
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps)
    try:
        found = (
            outcome.violation.invariant
            for _, outcome in hunt(subject, plan, iter(range(runs)))
            if outcome.violation is not None
        )
        assert wanted in found if bug else not list(found)  # `in` stops at the first find.
    finally:
        subject.world.close()
