"""Export the finding of a cluster as a scenario, and run a scenario as a regression test."""

from __future__ import annotations

import contextlib
import inspect
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from demi.core.errors import DemiError, UsageError
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.core.invariant import same_bug
from demi.core.target import Config, Scenario, Target, configure, restrict_invariants
from demi.engine.clusters.cluster_recheck import ATTEMPTS_PER_PASS, Calibration, count_failures
from demi.engine.drivers import is_cluster
from demi.engine.loading.confined import confined_call
from demi.engine.loading.project import Project, make_subject
from demi.engine.rechecking.recheck import Reproduction
from demi.engine.rechecking.recheck_request import TEST_VARIATIONS
from demi.export.scenario import SCENARIO, write_scenario, write_steps
from demi.faults.clusters.points import find_point
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.fuzzer.clusters.trials import PATIENT_WATCH_SECONDS, read_failing_run, run_scenario
from demi.history.clusters.reproducer import reproducer_of
from demi.scheduler.clusters.variations import find_marked_fault
from demi.scheduler.execute import Subject
from demi.store.findings import STILL, UNCLEAR
from demi.trace.masking import mask_trace
from demi.trace.model import Trace


def find_scenario_obstacle(trace: Trace) -> str:
    """Return why a scenario with the steps of a trace would pass although the bug is there, or ""."""
    if find_point(trace.entries):  # It would pass whenever its call does not come.
        return "a scenario cannot have a fault point"
    steps = reproducer_of(trace)
    if steps is not None and steps.keeps_reading and not steps.has_confirmation:
        return "a scenario cannot let the clients only read, and a write may end this failure"
    return ""


def export_scenario(subject: Subject, trace: Trace) -> str:
    """Return the source of the scenario that has a trace's faults. Raise UsageError for other targets."""
    _require_cluster(subject)
    if obstacle := find_scenario_obstacle(trace):
        raise UsageError(obstacle, remedy="demi minimize --emit-test writes a test of this finding")
    source = read_failing_run(subject, mask_trace(trace), subject.config)
    # Only a burst lets messages overtake each other in a scenario.
    if (steps := source.reproducer) and steps.operations and steps.overtaking is None:
        return write_steps(steps, source.watch_seconds)
    return write_scenario(source.plan, source.watch_seconds)


def export_patient_scenario(subject: Subject, trace: Trace) -> str:
    """Return the function `patient`, whose last fault waits for its log line, or "" without such a line."""
    source = read_failing_run(subject, mask_trace(trace), subject.config)
    if (marked := find_marked_fault(source.plan)) is None:
        return ""
    _, _, body = write_scenario(source.plan, source.watch_seconds, marked).partition("\n")
    return f'def patient(run):\n    """Allow for an edit that only puts the faulty code off."""\n{body}'


def _require_cluster(subject: Subject) -> None:
    if not is_cluster(subject):
        remedy = "for any other target, use demi minimize --emit-test"
        raise UsageError("only a cluster that is searched in episodes has scenarios", remedy=remedy)


def calibrate_scenario(
    target: Target, settings: Config, source: str, fingerprint: str
) -> Calibration:
    """Run an exported scenario with the seeds 1, 2 and so on, until some runs have shown its violation."""
    names: dict[str, Any] = {}
    exec(f"import demi\n{source}", names)  # All that a trace has put into it is quoted.
    scenario = Scenario(SCENARIO, names[SCENARIO])
    today = replace(target, is_recorded=False, shared_start=None)

    def fails(subject: Subject, seed: int) -> bool:
        seen = run_scenario(subject, scenario, seed).violation
        return seen is not None and same_bug(fingerprint, seen.fingerprint)

    try:
        with make_subject(today, configure(today, "", settings)) as subject:
            return count_failures(partial(fails, subject))
    except DemiError:
        return Calibration()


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
