"""Complete the record of a search with what none of its runs can tell."""

from __future__ import annotations

from dataclasses import replace

from demi.core.errors import DemiError
from demi.core.exercise import MIN_RUNS_FOR_VERDICT, STEPS_FACTOR, Exercise
from demi.core.invariant import CRASH
from demi.core.world import diagnostics_of
from demi.fuzzer.instrumentation import modules_to_try
from demi.fuzzer.plan import FuzzPlan, generate, without_faults
from demi.fuzzer.survey import INPUT_SPREAD_STEPS
from demi.fuzzer.tactics import STATEMENTS
from demi.fuzzer.warm_up import execute_from_start, keeping_start_rule, start_of
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import ExitReason
from demi.scheduler.session import Session
from demi.scheduler.strategies.deviate import Deviate

MIN_PROBE_STEPS = 300
"""The default step limit, which even a search with a far lower one can afford for a single run."""
EXAMPLES = ("raft", "sdn")
"""The built-in targets whose plain command runs corrected code."""


def lacks_invariant(subject: Subject, wanted: str = "") -> bool:
    """Return whether the target checks nothing, although the user does not look only for crashes."""
    checks = [one for one in subject.invariants if getattr(one, "can_be_violated", True)]
    is_meant = wanted or CRASH in (subject.target.judged or ())
    return not (checks or is_meant or subject.world.capabilities.fatal_lines)


def complete_record(
    subject: Subject, plan: FuzzPlan, record: Exercise, control: Exercise | None = None
) -> Exercise:
    """Return the record of a search that has ended without a failure, ready for its verdict.

    A workload gets its control now, unless the result of that is given.
    """
    record = replace(record, lacks_invariant=lacks_invariant(subject, plan.wanted))
    has_statements = record.runs < MIN_RUNS_FOR_VERDICT and modules_to_try(subject, plan)
    if (
        has_statements
        and record.runs
        and STATEMENTS.name not in record.tactics
        and not subject.failed_variants
    ):
        reason = "only some of the runs have it, so make more"
        record.left_out = {**record.left_out, "preemption between statements": reason}
    overdue = record.overdue_faults if record.runs >= MIN_RUNS_FOR_VERDICT else []
    missed = (f"the fault {name}" for name in record.missed_faults if name not in overdue)
    record.left_out = record.left_out | dict.fromkeys(missed, "not completed in so few runs")
    if hint := _suggest_bug(subject):
        record.left_out = {**record.left_out, "its known bugs": hint}
    if record.step_limit and plan.profile.program is None:
        usual = subject.target.profile(subject.config).steps
        record.usual_steps = usual if plan.steps < usual else 0
        record.steps_to_end = _steps_to_missed_end(subject, plan, record)
    if plan.profile.steady_clients is not None:
        from demi.fuzzer.clusters.control import complete_evidence  # Only clusters need it.

        record = complete_evidence(subject, plan.profile, plan.seed, record, control)
    return record


def _suggest_bug(subject: Subject) -> str:
    """Say how to switch on a bug of an example in which no setting of any bug is changed, or return ""."""
    target = subject.target
    if target.name not in EXAMPLES or not target.bugs:
        return ""
    settings = {*target.programs, *(name for bug in target.bugs.values() for name in bug.config)}
    if any(subject.config.get(name) != target.defaults.get(name) for name in settings):
        return ""
    return (
        f"this was the corrected code; try demi fuzz {target.name} --bug {next(iter(target.bugs))},"
        f" or another bug that demi targets {target.name} lists"
    )


def _steps_to_missed_end(subject: Subject, plan: FuzzPlan, record: Exercise) -> int:
    """Return after how many steps an ordinary run ends, if that is beyond the limit that has cut off all
    runs of a search. Return 0 for a system that goes on, for which being cut off is normal.
    """
    world = subject.world
    limit = max(MIN_PROBE_STEPS, subject.target.profile(subject.config).steps)
    if world.capabilities.how == "in process":  # Elsewhere, steps are too expensive.
        limit = max(limit, STEPS_FACTOR * plan.steps)
    if limit <= plan.steps:
        return 0
    program = without_faults(generate(plan.profile, world.names, plan.seed))
    strategy = Deviate(0, INPUT_SPREAD_STEPS)
    session = Session(world, (), plan.seed)
    try:
        with keeping_start_rule(world):
            start = start_of(subject)
            outcome = execute_from_start(
                subject, start, strategy, session, program=program, steps=limit
            )
    except DemiError:
        return session.steps  # An error beyond the limit is something that the search has not seen.
    facts = diagnostics_of(world)
    has_ended = outcome.reason is not ExitReason.STEPS and not facts.timers_past_horizon
    has_ended |= not {*facts.finished_programs} <= {*record.ended_programs}
    steps = outcome.steps - start.found_steps
    return steps if has_ended and steps > plan.steps else 0
