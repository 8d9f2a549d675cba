"""Fuzz, explore, replay and minimize as functions: targets and traces go in, values come out.

    found = demi.fuzz(bank, runs=500, seed=1)
    found.violations[0].minimized.save("bank.min.jsonl")
    assert demi.explore(bank, bounds={"steps": 12}).complete

A hunt is search, record, minimize, and each of the three already proves what the one
before it found (a violating run is recorded by running it again, and a minimized trace is replayed
strictly), so the functions only join the engines, which may not import each other.

Nothing is printed and no file is written.  Ctrl-C ends a search with what was found.
Not here: the values that they return (`outcomes.py`), settings of a project, reports in words (`demi/cli`).
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.core.errors import DemiError, NothingTested, TargetError, UsageError
from demi.core.events import External, Program
from demi.core.target import RUNS, Target, as_target, configure, configure_recorded, find, judging
from demi.engine.results import Exploration, Found, Hunt, Replay, Run
from demi.trace.model import Trace

if TYPE_CHECKING:
    from demi.minimizer.driver import Report as Shrinking
    from demi.minimizer.model import Budget
    from demi.scheduler.execute import Subject

FEW = 0.5  # of the events of a trace; when fewer happen, "no violation" says little
GROUP = "demi.targets"
Targets = Target | str | Any
"""A target, a builder of one (`demi.actors(...)`), the name of an installed one, or `file.py:NAME`."""
Recorded = Any
"""A recorded run: a `Run`, a trace, the path of a file of one, or the lines of such a file."""
Seconds = float | str
"""Seconds, or a text as on the command line: `"90s"`, `"2m"`."""
Report = Callable[[str, int], None]
"""Progress: what is being done, and how many runs or replays it has taken so far."""


def fuzz(
    target: Targets,
    *,
    runs: int = RUNS,
    seed: int = 0,
    bug: str = "",
    settings: Mapping[str, Any] | None = None,
    strategy: str = "",
    depth: int = 3,
    steps: int = 0,
    max_time: Seconds = 0.0,
    workers: int = 1,
    max_violations: int = 1,
    expect: str = "",
    invariants: Sequence[str] = (),
    ignore: Sequence[str] = (),
    each: bool = False,
    minimize: bool = True,
    progress: Report | None = None,
) -> Hunt:
    """Make many runs, each with other inputs and another order of events; minimize what was found.

    seed: run i uses seed + i, so the same call makes the same runs, however many workers there are.
    bug: a named bug of the target, settings: its settings.  strategy, steps: the target's own if empty.
    max_time: for the search, as 90 or "90s", 0 for no limit.
    expect: a fingerprint to look for; others are counted.
    invariants, ignore: names of those to check alone, or not at all.  each: make all runs, and keep one
    violation of each fingerprint, at most `max_violations` or 100 of them.
    Raises UsageError and TargetError for what cannot be run, DivergenceError where a run does not repeat and
    nothing else was found.
    """
    from demi.engine.hunt import (
        EACH_MAX,
        HuntEvent,
        HuntJob,
        KeptFinding,
        MinimizedViolation,
        Unsaved,
        hunt,
    )
    from demi.fuzzer.plan import make_plan
    from demi.fuzzer.results import HuntProgress
    from demi.fuzzer.run import drain_events, ends_process
    from demi.scheduler.execute import with_config

    seconds = _seconds(max_time)
    chosen = _judging(_target(target), bug, settings, invariants, ignore)
    found: list[Found] = []
    failures: list[DemiError] = []

    def shrink(path: Path, trace: Trace, wanted: bool) -> MinimizedViolation:
        exact = subject.world.capabilities.exact
        if not wanted or not exact or ends_process(trace.violation):  # that can only be recorded
            return MinimizedViolation((path, trace), path, trace)
        try:
            with with_config(subject, trace.header.config) as own:
                report = _shrink(own, trace, progress)
        except DemiError as error:
            return MinimizedViolation((path, trace), path, trace, failure=error)
        return MinimizedViolation((path, trace), path, report.trace, report.interrupted, report)

    def tell(event: HuntEvent | HuntProgress) -> None:
        if isinstance(event, HuntProgress) and progress is not None:
            progress("fuzz", event.runs)
        elif isinstance(event, KeptFinding):
            if event.small.failure is not None:
                failures.append(event.small.failure)
            else:
                small = event.small.trace if event.small.report else None
                found.append(_found(subject, event.small.original[1], small))
        elif isinstance(event, Unsaved):
            failures.append(event.error)

    with _subject(chosen, bug, settings) as subject:
        subject.check_expected(expect)
        plan = make_plan(
            chosen, subject.config, settings or (), strategy, depth, steps,
            seed=seed, wanted=expect, each=each,
        )  # fmt: skip
        keep = max(max_violations, EACH_MAX) if each else max_violations
        job = HuntJob(subject, plan, runs, seconds, keep, workers, inline=True, minimize=minimize)
        ended = drain_events(hunt(job, shrink), tell)
    if ended.failure is not None:
        failures.append(ended.failure)
    if failures and not found:
        raise failures[0]
    result = ended.result
    reason = str(result.refused[0].error) if result.refused else ""
    return Hunt(
        result.runs, result.steps, tuple(found), result.others, (result.lost, reason),
        result.interrupted, result.timed_out, result.ends, result.activity,
        tuple(dict.fromkeys(map(str, failures))), result.blind.why if result.blind else "",
    )  # fmt: skip


def explore(
    target: Targets,
    *,
    inputs: Sequence[External] | int = 2,
    bug: str = "",
    settings: Mapping[str, Any] | None = None,
    seed: int = 0,
    algorithm: str = "auto",
    bounds: Mapping[str, int] | None = None,
    max_executions: int = 0,
    max_time: Seconds = 0.0,
    max_violations: int = 1,
    invariants: Sequence[str] = (),
    ignore: Sequence[str] = (),
    all_states: bool = False,
    minimize: bool = True,
    progress: Report | None = None,
) -> Exploration:
    """Run every order in which the inputs, and all that follows from them, may happen, within bounds.

    inputs: the externals, or how many to draw from the target's profile with `seed`.
    bounds: by name (steps, timers, crashes, drops, duplicates, delays, ...), as `--bound` takes them.
    max_executions, max_time (seconds): 0 for no limit.  all_states: for invariants that compare several
    nodes at one moment.  invariants, ignore: as for `fuzz`.
    Raises UsageError and TargetError for what cannot be explored, DivergenceError for
    a target that does not repeat.
    """
    from demi.dpor.bounds import Bounds
    from demi.dpor.explore import explore as search
    from demi.fuzzer.plan import with_request
    from demi.scheduler.execute import record

    chosen = _judging(_target(target), bug, settings, invariants, ignore)
    try:
        limits = Bounds(**(bounds or {}))
    except TypeError as error:
        known = ", ".join(Bounds.__dataclass_fields__)
        raise UsageError(
            f"unknown bound in {dict(bounds or {})}", remedy=f"known: {known}"
        ) from error
    prefix: tuple[External, ...] = ()
    found = []
    with _subject(chosen, bug, settings) as subject:
        if isinstance(inputs, int):
            profile = replace(
                chosen.profile(subject.config), items=(inputs, inputs), spacing=(0, 0), postfix=()
            )
            drawn = tuple(with_request(subject, profile, seed).externals())
            first = len(tuple(Program(profile.prefix).externals()))
            prefix, inputs = drawn[:first], drawn[first:]
        result = search(
            subject, Program(tuple(inputs)), algorithm=algorithm, bounds=limits, seed=seed,
            prefix=prefix, max_executions=max_executions, seconds=_seconds(max_time), keep=max_violations,
            sound_for="global" if all_states else "local",
            progress=lambda now: progress("explore", now.executions) if progress else None,
        )  # fmt: skip
        for violation, choices in result.violations:
            run_seed = result.seeds.get(violation.fingerprint, seed)
            trace = record(subject, choices, run_seed, strategy=f"explore {result.algorithm}")
            shrunk = minimize and subject.world.capabilities.exact
            small = _shrink(subject, trace, progress).trace if shrunk else None
            found.append(_found(subject, trace, small))
    return Exploration(
        result.verdict, result.complete, result.limit, result.executions, result.states, tuple(found),
        result.sound, result.notes, result,
    )  # fmt: skip


def replay(
    run: Recorded,
    target: Targets | None = None,
    *,
    settings: Mapping[str, Any] | None = None,
    lenient: bool = False,
) -> Replay:
    """Repeat a recorded run, event for event; or leniently, where what is absent is skipped.

    target: by default that of the run, or the installed one that the trace names.  settings: instead of
    the recorded ones.  A lenient replay warns when it shows no violation and less than half of the events
    could happen: then the code has changed too much for this order of events to say anything.
    Raises TraceError for what is no trace, TargetError for an unknown target.
    """
    from demi.scheduler.execute import record
    from demi.scheduler.replay import follow
    from demi.scheduler.replay import replay as strictly

    trace, chosen = _trace(run, target)
    seed = trace.header.seed
    with _recorded_subject(chosen, trace, settings) as subject:
        if not lenient:
            done = strictly(subject, trace)
            again = record(subject, done.choices, seed, strategy=trace.header.strategy)
            differs = done.divergence
            return Replay(Run(again, chosen), differs.describe() if differs else "")
        again, absent = follow(subject, trace)
    followed = Replay(Run(again, chosen), absent=absent)
    if tests_nothing(trace, followed):
        happened = len(trace) - len(absent)
        warnings.warn(
            f"only {happened} of {len(trace)} events could happen on {chosen.name};"
            " this order no longer tests anything, find and minimize the bug again",
            NothingTested,
            stacklevel=2,
        )
    return followed


def tests_nothing(trace: Trace, again: Replay) -> bool:
    """Did a lenient replay miss the violation, and most of the events as well?"""
    return again.violation is None and len(trace) - len(again.absent) < FEW * len(trace)


def minimize(
    run: Recorded,
    target: Targets | None = None,
    *,
    pipeline: str = "default",
    max_replays: int = 0,
    max_time: Seconds = 0.0,
    progress: Report | None = None,
) -> Found:
    """The smallest run that shows the same violation, replayed strictly before it is returned.

    max_replays, max_time (seconds): the budget, 0 for none; the best run so far is returned when it is spent.
    Raises UsageError for a run without a violation, DivergenceError for one that does not replay.
    """
    from demi.minimizer.model import Budget

    trace, chosen = _trace(run, target)
    budget = Budget(max_replays, _seconds(max_time))
    with _recorded_subject(chosen, trace) as subject:
        report = _shrink(subject, trace, progress, pipeline, budget)
        return _found(subject, trace, report.trace)


def load(path: str | Path, target: Targets | None = None) -> Run:
    """A trace file as a run.  No code of a target runs.

    target: by default the installed one that the trace names.  Raises TraceError for a file that is no
    trace, naming the line, and TargetError for an unknown target.
    """
    return Run(*_trace(path, target))


def _seconds(given: Seconds) -> float:
    if not isinstance(given, str):
        return given
    from demi.engine.settings import parse

    return float(parse("max_time", given, "max_time"))


def _target(given: Targets) -> Target:
    if isinstance(given, str | Path):
        from demi.engine.loader import is_code, load_code

        spec = str(given)
        if is_code(spec):
            return load_code(spec, Path.cwd(), spec, spec).target
        given = find({}, GROUP, spec, "target")
    found = as_target(given)
    if found is None:
        raise TargetError(
            f"{type(given).__name__} is no target",
            remedy="pass what demi.actors, demi.services or demi.programs returned, a demi.Target, or a name",
        )
    return found


def _judging(
    target: Target, bug: str, settings: Mapping[str, Any] | None, only: Sequence[str],
    ignored: Sequence[str],
) -> Target:  # fmt: skip
    """The target with the invariants that were asked for."""
    return judging(target, configure(target, bug, settings or {}), only, ignored)


def _subject(target: Target, bug: str, settings: Mapping[str, Any] | None) -> Subject:
    return _under(target, configure(target, bug, settings or {}))


def _recorded_subject(
    target: Target, trace: Trace, settings: Mapping[str, Any] | None = None
) -> Subject:
    """The subject of a trace.  settings: instead of all recorded ones."""
    if settings is None:
        return _under(target, configure_recorded(target, trace.header.config))
    before = {k: v for k, v in target.since.items() if k not in trace.header.config}
    return _under(target, configure(target, "none", {**before, **settings}))


def _under(target: Target, config: dict[str, Any]) -> Subject:
    from demi.interpose.python.process_setup import require
    from demi.scheduler.execute import Subject

    require(target.hash_seed)
    return Subject(target, config)


def _trace(run: Recorded, target: Targets | None) -> tuple[Trace, Target]:
    """A trace and its target, which judges as the run did."""
    from demi.scheduler.execute import as_recorded
    from demi.trace.codec import load as read
    from demi.trace.codec import loads

    found = run.target if isinstance(run, Run) and target is None else target
    if isinstance(run, Run):
        run = run.trace
    elif not isinstance(run, Trace):
        file = isinstance(run, str | Path)
        run = read(Path(run)) if file else loads("".join(f"{line}\n" for line in run).encode())
    return run, as_recorded(_target(found or run.header.target), run.header)


def _found(subject: Subject, trace: Trace, small: Trace | None) -> Found:
    """A violation.  small: its minimized run, if there is one."""
    from demi.minimizer.certificate import minimality

    run, seed = Run(trace, subject.target), trace.header.seed
    if small is None:
        return Found(run, None, seed)
    return Found(run, Run(small, subject.target), seed, minimality(small))


def _shrink(
    subject: Subject, trace: Trace, progress: Report | None, pipeline: str = "default",
    budget: Budget | None = None,
) -> Shrinking:  # fmt: skip
    from demi.minimizer.driver import minimize as shrink

    def tell(stage: str, size: int, replays: int) -> None:
        if progress:
            progress(stage, replays)

    return shrink(subject, trace, pipeline=pipeline, budget=budget, progress=tell)
