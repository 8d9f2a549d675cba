"""Export the finding of a cluster as a scenario, and run a scenario as a regression test."""

from __future__ import annotations

import contextlib
import inspect
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import UsageError
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.core.target import Config, Scenario, Target, configure, restrict_invariants
from demi.engine.clusters.cluster_recheck import ATTEMPTS_PER_PASS
from demi.engine.drivers import is_cluster
from demi.engine.loading.confined import confined_call
from demi.engine.loading.project import Project, make_subject
from demi.engine.rechecking.recheck_request import TEST_VARIATIONS
from demi.engine.rechecking.reproduction import Reproduction
from demi.export.scenario import write_scenario
from demi.faults.clusters.points import find_disk_error, find_point, list_relay_points
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.fuzzer.clusters.failing_run import read_forms
from demi.fuzzer.clusters.recheck_runs import PATIENT_WATCH_SECONDS, run_scenario
from demi.history.clusters.steps import InjectionStep, StepList
from demi.scheduler.execute import Subject
from demi.store.findings import STILL, UNCLEAR
from demi.trace.masking import mask_trace
from demi.trace.model import Trace

REFUTING_RUNS = 5
"""If a third of its runs failed, a form would pass so many in a row once in eight times."""


class ExportedScenario(NamedTuple):
    """`doubt` says why it will probably pass although the bug is there, if demi has seen a reason."""

    source: str
    doubt: str = ""


def export_scenario(subject: Subject, trace: Trace) -> ExportedScenario:
    """Print the steps of a trace in a form that was seen to fail. Raises UsageError if none can be."""
    _require_cluster(subject)
    remedy = "demi minimize --emit-test writes a test of this finding"
    if find_point(trace.entries):  # It would pass whenever its call does not come.
        raise UsageError("a scenario cannot have a fault point", remedy=remedy)
    trace = mask_trace(trace)
    forms = read_forms(subject, trace, subject.config)
    own = forms.runs[0].steps
    if own.keeps_reading and not own.has_confirmation:
        what = "a scenario cannot let the clients only read, and a write may end this failure"
        raise UsageError(what, remedy=remedy)
    # The minimizer has seen its own form fail, and an older calibration may never have tried that.
    untried = [] if forms.calibration.count_runs(own) else forms.runs[:1]
    preferred = *untried, *forms.counting, *forms.runs
    # Only a burst lets messages overtake each other in a scenario.
    printable = (run for run in preferred if run.steps.overtaking is None)
    run = next(printable)
    try:
        source = write_scenario(_with_aimed_kills(run.steps, trace), run.watch_seconds)
    except UsageError as error:
        raise UsageError(error.what, remedy=remedy) from None
    tried = forms.calibration.count_runs(run.steps)
    # The calibration ends as soon as one form has failed twice, and then says little about the other.
    is_refuted = tried >= REFUTING_RUNS and not forms.calibration.has_failed(run.steps)
    doubt = f"its steps have passed in all {tried} runs that demi made with the bug there"
    return ExportedScenario(source, doubt if is_refuted else "")


def _with_aimed_kills(steps: StepList, trace: Trace) -> StepList:
    """Name the two changes of files between which each kill has come, and drop those that never came."""
    pairs = list_relay_points(trace.entries)

    def aim(step: InjectionStep) -> InjectionStep:
        pair = pairs.get(step.external.id)
        if not pair or find_disk_error(step.external):
            return step
        arguments = {**step.external.args, "pair": pair}
        return replace(step, external=replace(step.external, args=arguments))

    return steps.without([name for name, pair in pairs.items() if not pair]).changing(
        InjectionStep, aim
    )


def _require_cluster(subject: Subject) -> None:
    if not is_cluster(subject):
        remedy = "for any other target, use demi minimize --emit-test"
        raise UsageError("only a cluster that is searched in episodes has scenarios", remedy=remedy)


@confined_call
def check_scenario(
    scenario: Callable[[Any], object],
    target: str | Target,
    *,
    folder: str | Path = ".",
    settings: Config | None = None,
    variations: int = TEST_VARIATIONS,
    only: tuple[str, ...] = (),
    patient: Callable[[Any], object] | None = None,
) -> Reproduction:
    """Run a scenario on a cluster until so many runs have passed, each with another seed, or one fails.

    A run passes only if it completes the scenario, its actions succeed, and the cluster recovers.
    Together, the runs need the same evidence as a search. A test asserts `passes` of the result.
    One further run goes on for a minute after the scenario, since an edit may only postpone the damage.

    Args:
        scenario: A generator function, as for `@target.scenario`.
        target: The target, or its name or file.
        folder: The project's folder.
        settings: Settings of the target.
        only: The invariants to check, if not all.
        patient: Another scenario for that further run, such as one that waits longer for a line.

    Raises:
        DemiError: The target is no cluster or does not start, or the scenario has a mistake.
    """
    last: Any = patient or scenario
    if (
        not all(map(inspect.isgeneratorfunction, (scenario, last)))
        or type(variations) is not int
        or variations < 1
    ):
        raise UsageError("check_scenario needs a generator function, and at least one variation")

    def watch_for_longer(run: Any) -> Iterator[object]:
        yield from last(run)
        yield run.seconds(PATIENT_WATCH_SECONDS)

    runs = [scenario] * variations + [watch_for_longer]
    with contextlib.chdir(folder):
        loaded = Project().load(target).target
        config = configure(loaded, "", settings or {})
        with make_subject(restrict_invariants(loaded, config, only), config) as subject:
            _require_cluster(subject)
            return _run_variations(subject, [Scenario(scenario.__name__, one) for one in runs])


def _run_variations(subject: Subject, scenarios: Sequence[Scenario]) -> Reproduction:
    """Run each scenario until it counts. The last one is the patient run."""
    variations = len(scenarios) - 1
    flaws = Counter[str]()
    seed = 0
    records = list[Exercise]()
    while (passes := seed - flaws.total()) < len(scenarios):
        seed += 1
        found = run_scenario(subject, scenarios[passes], seed)
        if (seen := found.violation) is not None:
            reason = f"variation {seed} shows {seen.fingerprint}: {seen.detail.text}"
            return Reproduction(STILL, reason, severity=seen.severity)
        assert found.record is not None
        records.append(found.record)
        if found.record.unjudged:
            break
        flaws.update(filter(None, [found.flaw]))
        if flaws.total() > ATTEMPTS_PER_PASS * (1 + seed - flaws.total()):
            ((flaw, runs),) = flaws.most_common(1)
            return Reproduction(UNCLEAR, f"{runs} of {seed} runs do not count: {flaw}")
    if gap := weigh_chosen_runs(subject, seed, records).inconclusive:
        return Reproduction(UNCLEAR, gap.why, gap.remedy)
    reason = f"no failure occurred in {plural(variations, 'variation')} of the scenario"
    return Reproduction(UNCLEAR, reason, counts={"variations": variations}, is_sample=True)
