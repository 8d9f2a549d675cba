"""The fault points get a bounded share of a random search, with one result for any number of workers."""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

import demi
from demi.core.errors import TargetError
from demi.core.target import configure
from demi.engine.clusters import point_share
from demi.faults.clusters.points import KILL, find_point
from demi.fuzzer import checkpoint, run, share
from demi.fuzzer.clusters.points import survey
from demi.fuzzer.clusters.points.survey import STEADY_WORK, Survey, Visit
from demi.fuzzer.clusters.points.trial import PointResult, SurveyTask
from demi.fuzzer.plan import make_plan
from demi.fuzzer.results import NOTHING, FoundRun
from demi.linux.disk_calls import DiskCall
from demi.scheduler.execute import Subject
from demi.trace.codec import digest

RUN_CALLS = 1000


def store(defects="", faults=("crash",), **options):
    server = demi.Server("python3 -S points/store.py", files={"defects": defects})
    operations = {name: f"points/operations.py:{name}" for name in ("add", "read")}
    return demi.replicated(
        "store", {"n1": server}, **operations, faults=[*faults], recovery=5, **options
    )


class Model:
    """Stands for the servers, of which the turns know only the costs."""

    def __init__(self, monkeypatch):
        self.survey_calls, self.error, self.effects = 2000, None, set()
        monkeypatch.setattr(run, "fill_block", self.fill_block)
        monkeypatch.setattr(point_share, "perform", self.perform)

    def fill_block(self, subject, plan, block, *_):
        block.work = [(number, RUN_CALLS) for number in range(block.first, block.last)]
        block.done = block.last

    def perform(self, subject, task):
        if not isinstance(task, SurveyTask):
            self.effects.add(task.trial.point.effect)
            return PointResult(calls=100 + 7 * task.trial.step, calls_before=task.trial.step)
        if self.error or 0 < task.max_calls < self.survey_calls:
            return self.error
        call = DiskCall("write", "log", needs_room=True)
        visits = [Visit(STEADY_WORK, at, "n1", call, (str(at),), 1, False) for at in range(99)]
        return Survey({"n1": {*self.faults}}, visits, calls=self.survey_calls)

    def search(self, runs, faults=("crash",), **options):
        self.faults, target = faults, store(faults=faults).target
        plan = make_plan(target, configure(target), (), "", 3, 0)
        subject = SimpleNamespace(world=SimpleNamespace(names=["n1", "client"]))
        turns = point_share.make_share(SimpleNamespace(plan=plan, subject=subject))
        make = partial(Subject, target, configure(target))
        return run.drain_events(
            run.search(make, plan, runs=runs, seconds=0, share=turns, **options)
        )


@pytest.fixture
def model(monkeypatch):
    return Model(monkeypatch)


pytestmark = pytest.mark.needs("ptrace")


def test_a_short_search_has_only_ordinary_runs(model):
    result = model.search(share.FIRST_TURN)
    assert (result.work, result.share) == (share.FIRST_TURN * RUN_CALLS, NOTHING.share)


@pytest.mark.parametrize("survey_calls", [500, 3000, 8000])
def test_the_share_stays_below_a_quarter_and_tends_to_a_sixth(model, survey_calls):
    model.survey_calls = survey_calls
    for runs in 13, 20, 40, 300:
        result = model.search(runs)
        part = result.share.spent / (result.share.spent + result.work)
        assert part < 1 / 4
    assert result.share.trials and part == pytest.approx(1 / 6, abs=0.01)


@pytest.mark.slow
def test_workers_and_a_resume_change_nothing(model):
    whole = model.search(40)
    saved = checkpoint.from_data(checkpoint.to_data(model.search(25)))
    assert 0 < saved.share.trials < whole.share.trials
    for other in model.search(40, workers=3), model.search(40, before=saved):
        assert (other.runs, other.work, other.share) == (40, whole.work, whole.share)


@pytest.mark.parametrize(
    ("faults", "effects"),
    [
        (["pause"], set()),
        (["crash"], {KILL}),
        (["crash", "disk_error"], {KILL, "EIO"}),
        (["crash", "disk_full"], {KILL, "ENOSPC"}),
    ],
)
def test_only_declared_faults_are_tried(model, faults, effects):
    model.search(40, faults)
    assert model.effects == effects


def test_a_survey_that_fails_leaves_the_search_alone(model):
    model.error = TargetError("it is broken")
    result = model.search(30)
    assert result.runs == 30 and any("it is broken" in text for text in result.notices)


@pytest.mark.slow
def test_a_search_finds_what_only_a_point_shows(monkeypatch):
    monkeypatch.setenv("DEMI_TACTICS", "-relay")  # Its kills would find it too.
    monkeypatch.setattr(survey, "QUIET_SECONDS", 3.0)
    monkeypatch.setattr(share.Share, "has_turn", lambda self, number: number == 1)
    monkeypatch.setattr("demi.engine.searching.search.FIRST_TURN", 1)
    monkeypatch.setattr(point_share, "SHARE", 20.0)
    monkeypatch.setattr(point_share, "MAX_SHARE", 20.0)
    (found,) = demi.fuzz(store("steady_work"), seed=1, runs=2, minimize=False).violations
    trace = found.run.trace
    assert find_point(trace.entries).call == "write table"
    # No seed repeats it, so the saved state of a search has its trace.
    turn = FoundRun(1, 1, trace.violation, len(trace), trace, is_of_turn=True)
    (saved,) = checkpoint.from_data(checkpoint.to_data(replace(NOTHING, found=(turn,)))).found
    assert digest(saved.trace) == digest(trace)
