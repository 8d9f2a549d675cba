"""Services with databases: started once for all runs; what is found happens again after another start."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from demi.core.target import Target, configure
from demi.fuzzer.plan import make_plan
from demi.fuzzer.results import HuntResult
from demi.fuzzer.run import drain_events, search
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.webapp.multiprocess.deployment import application, stack_of
from demi.webapp.multiprocess.search import service_engine

pytestmark = [
    pytest.mark.needs("ptrace"),
    pytest.mark.needs("redis"),
]
HERE = Path(__file__).parent


def hunted(form: str, folder: Path, runs: int) -> tuple[Target, HuntResult]:
    (folder / "kiosk.py").write_text((HERE / "kiosk.py").read_text("utf-8"), "utf-8")
    command = [sys.executable, "-S", "kiosk.py"]
    target = application("kiosk", command, folder, ["redis://localhost"], {"FORM": form})
    subject = Subject(target, configure(target))
    plan = make_plan(target, subject.config, (), "", 3, 0)
    engine = service_engine(subject, plan, 1, 1, True)
    return target, drain_events(
        search(lambda: subject, plan, runs=runs, seconds=0, engine=engine), bool
    )


@pytest.mark.slow
@pytest.mark.parametrize(("form", "why"), [("closed", "401"), ("chance", "get other answers")])
def test_where_nothing_can_be_judged_that_is_the_answer(
    form: str, why: str, tmp_path: Path
) -> None:
    """In place of "not found"."""
    result = hunted(form, tmp_path, 2)[1]
    assert not result.found
    assert result.blind is not None and why in result.blind.why


@pytest.mark.slow
@pytest.mark.parametrize(("form", "found"), [("wrong", 1), ("right", 0)])
def test_a_lost_update_is_found_and_a_right_form_is_not(
    form: str, found: int, tmp_path: Path
) -> None:
    target, result = hunted(form, tmp_path, 4)
    assert len(result.found) == found
    assert result.activity.response_counts["200 POST /items/{name}/buy"] > 1
    for one in result.found:
        assert one.violation.fingerprint.endswith("POST /items/{name}/buy")
        assert one.trace is not None
        words = [word for word, _, _ in one.violation.detail.rows]
        assert words.count("concurrent") == words.count("sequential") == 2
        with Subject(target, dict(one.trace.header.config)) as own:
            assert replay(own, one.trace, exact=True).divergence is None


def test_each_of_two_databases_can_be_queried(tmp_path: Path) -> None:
    addresses = ["redis://localhost", "redis://cache"]
    deployment = stack_of([sys.executable, "-S", "kiosk.py"], tmp_path, addresses, {})
    assert list(deployment.databases) == ["redis", "cache"]
    assert deployment.started.name == "stack"
