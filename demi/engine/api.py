"""The Python API: fuzz, explore, replay and minimize as functions that return values.

    found = demi.fuzz(bank, runs=500, seed=1)
    found.violations[0].minimized.save("bank.min.jsonl")
    assert demi.explore(bank, bounds={"steps": 12}).complete

These functions call the same engine as the commands, and accept the same names of targets. They
print nothing and write no file, and they take their budgets from their arguments alone, never from
pyproject.toml or the environment. Ctrl-C ends a search with what it has found.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.confinement.scope import share
from demi.core.errors import NothingTested, TargetRequiredError, UnknownTargetError, UsageError
from demi.core.events import External, Program
from demi.core.flags import parses_flags
from demi.core.target import RUNS, Config, Target, configure, configure_recorded
from demi.engine.events import HuntEvent, Listener, MinimizeProgress
from demi.engine.loading.applications import loading_recorded
from demi.engine.loading.confined import confined_call, remember_origin
from demi.engine.loading.loader import LoadedTarget, is_code, load_code, load_recorded
from demi.engine.loading.project import Project
from demi.engine.loading.settings import NOWHERE, Configuration, Settings, parse, read_configuration
from demi.engine.prepare import HuntMode, ViolationFilter, prepare_hunt
from demi.engine.results import Exploration, Found, Hunt, Replay, Run
from demi.interpose.python.process_setup import require
from demi.trace.model import Trace

if TYPE_CHECKING:
    from demi.scheduler.execute import Subject

Targets = Target | str | Any
"""A target, a builder of one (`demi.actors(...)`), or a name in any form that the commands accept."""
Recorded = Any
"""A recorded run: a `Run`, a trace, the path of a file of one, or the lines of such a file."""
Seconds = float | str
"""A number of seconds, or a string as on the command line: `"90s"`, `"2m"`."""
Report = Callable[[str, int], None]
"""Receives the name of the current stage, and the number of runs or replays that it has made."""


@confined_call
@parses_flags
def fuzz(
    target: Targets,
    *,
    runs: int = RUNS,
    seed: int = 0,
    bug: str = "",
    settings: Config | None = None,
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
    strict: bool = False,
) -> Hunt:
    """Run a target many times with random inputs and schedules, and minimize what it finds.

    Args:
        target: The target, its builder, or its name.
        runs: The largest number of runs.
        seed: Run i uses `seed + i`, so a call makes the same runs with any number of workers.
        bug: The name of a known bug of the target, to switch on and look for.
        settings: Settings of the target.
        strategy: How events are chosen. By default, the target decides.
        depth: The bug depth for the strategy `pct`.
        steps: The largest number of events in a run. By default, the target decides.
        max_time: The time limit of the search, such as 90 or "90s", or 0 for none.
        workers: The number of processes.
        max_violations: The number of violations after which the search ends.
        expect: A fingerprint to look for. Other violations are only counted.
        invariants: Check only the invariants with these names.
        ignore: Do not check the invariants with these names.
        each: Make all runs, and keep one violation of each fingerprint.
        minimize: Minimize each violation, if the target is deterministic.
        progress: Called with the current stage and its number of runs or replays.
        strict: Count possible violations and notes as violations, instead of as `advisories`.

    Raises:
        UsageError, TargetError: The target cannot be run with these arguments.
        DivergenceError: A violating run did not repeat, and nothing else was found.
    """
    from demi.engine.searching.hunt import decide_result, run_hunt, verdict_of

    project, loaded = _load(target)
    options = Settings(
        runs=runs,
        max_time=_seconds(max_time),
        strategy=strategy,
        depth=depth,
        seed=seed,
        workers=max(1, workers),
        steps=steps,
        max_violations=max_violations,
        minimize=minimize,
        store=NOWHERE,
        strict=strict,
        given=frozenset(["runs"] if runs != RUNS else []),
    )
    prepared = prepare_hunt(
        project,
        loaded,
        options,
        bug=bug,
        chosen=settings,
        wanted=ViolationFilter(expect, tuple(invariants), tuple(ignore), each),
        mode=HuntMode(in_memory=True),
    )
    with prepared.subject:
        finished = run_hunt(prepared, _forward_progress(progress))
    errors = [*finished.errors, *(found.error for found in finished.findings if found.error)]
    violations, advisories = (
        tuple(
            _make_found(
                prepared.loaded.target, found.original, found.trace if found.report else None
            )
            for found in group
        )
        for group in (
            [found for found in finished.findings if not found.error],
            finished.advisories,
        )
    )
    if errors and not violations:
        raise errors[0]
    result = finished.result
    gap = None if violations else decide_result(finished.result).gap
    return Hunt(
        result.runs,
        result.steps,
        violations,
        result.others,
        (result.lost, str(result.refused[0].error) if result.refused else ""),
        result.interrupted,
        result.timed_out,
        result.ends,
        result.activity,
        tuple(dict.fromkeys(map(str, errors))),
        gap.why if gap else "",
        advisories,
        int(verdict_of(finished).exit_code),
    )


@confined_call
@parses_flags
def explore(
    target: Targets,
    *,
    inputs: Sequence[External] | int = 2,
    bug: str = "",
    settings: Config | None = None,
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
    scenario: str = "",
) -> Exploration:
    """Run every order in which the inputs, and all that follows from them, can happen within bounds.

    For a target of `demi.replicated`, try its fault points instead, as `demi explore` does. With other than
    the default `inputs`, `algorithm`, `bounds` or `all_states`, it still explores orders.

    Args:
        target: The target, its builder, or its name.
        inputs: The inputs and faults, or how many to generate from the target's profile.
        bug: The name of a known bug of the target to switch on.
        settings: Settings of the target.
        seed: The seed from which inputs are generated.
        algorithm: The name of the algorithm, as for `--algorithm`.
        bounds: Limits by name, such as steps, timers, crashes or delays, as for `--bound`.
        max_executions: The largest number of executions, or 0 for no limit.
        max_time: The time limit, such as 90 or "90s", or 0 for none.
        max_violations: The number of different violations after which the exploration ends.
        invariants: Check only the invariants with these names.
        ignore: Do not check the invariants with these names.
        all_states: Cover invariants that compare several nodes at one moment.
        minimize: Minimize each violation, if the target is deterministic.
        progress: Called with the current stage and its number of executions or replays.
        scenario: Run this scenario of a cluster, and list the `outcomes` of its last concurrent operations.
            With `max_violations=0`, that goes on after a violation. Nothing is minimized, since each
            outcome comes in the order with the fewest delays.

    Raises:
        UsageError, TargetError: The target cannot be explored with these arguments.
        DivergenceError: The target is not deterministic.
    """
    from demi.dpor.bounds import Bounds
    from demi.dpor.tally import SearchProgress
    from demi.engine import explore as engine

    project, loaded = _load(target)
    config = project.configure(loaded, bug, settings or {})
    loaded = ViolationFilter("", tuple(invariants), tuple(ignore)).apply(loaded, config)
    try:
        limits = Bounds(**(bounds or {}))
    except TypeError as error:
        known = ", ".join(Bounds.__dataclass_fields__)
        raise UsageError(
            f"unknown bound in {dict(bounds or {})}", remedy=f"known: {known}"
        ) from error
    procedure = engine.Procedure(
        algorithm, 1, max_executions, _seconds(max_time), all_states, keep=max_violations
    )

    def on_progress(now: SearchProgress | engine.ParallelProgress) -> None:
        """Pass the number of executions so far to the caller's `progress` function."""
        if progress is not None and isinstance(now, SearchProgress):
            progress("explore", now.executions)

    found = []
    asks_for_orders = inputs != 2 or algorithm != "auto" or bounds or all_states
    with _build_subject(loaded.target, config) as subject:
        if scenario:
            from demi.engine.clusters.outcome_api import explore_outcomes  # It needs Linux.
            from demi.engine.clusters.outcome_exploration import OutcomeExploration, choose_method

            if inputs != 2 or all_states:
                raise UsageError("a scenario cannot be explored with inputs or all_states")
            method = choose_method(algorithm, limits)
            exploration = OutcomeExploration(subject, scenario, seed, procedure, method)
            return explore_outcomes(subject, exploration, progress)
        if engine.has_fault_points(subject) and not asks_for_orders:
            from demi.engine.clusters.point_api import explore_points  # It needs Linux.

            def make_found(own: Subject, trace: Trace) -> Found:
                minimized = _minimize(own, trace, progress) if minimize else None
                return _make_found(loaded.target, trace, minimized)

            points = explore_points(subject, settings or {}, seed, procedure, make_found, progress)
            if points is not None:
                return points
        if isinstance(inputs, int):
            job = engine.explore_target(loaded, subject, seed, inputs)
        else:
            job = engine.ExplorationJob(loaded, subject, Program(tuple(inputs)), (), seed)
        result = engine.run_exploration(job, procedure, limits, on_progress)
        gap = engine.record_exercise(job, limits, result).inconclusive
        for trace in engine.record_violations(job, result):
            can_minimize = minimize and subject.world.capabilities.exact
            minimized = _minimize(subject, trace, progress) if can_minimize else None
            found.append(_make_found(loaded.target, trace, minimized))
    return Exploration(
        result.verdict,
        result.complete,
        result.limit,
        result.executions,
        result.states,
        tuple(found),
        result.sound,
        result.notes,
        result,
        gap.why
        if gap
        else ""
        if result.depth or found
        else "no event is enabled within these bounds",
    )


@confined_call
@parses_flags
def replay(
    run: Recorded,
    target: Targets | None = None,
    *,
    settings: Config | None = None,
    lenient: bool = False,
) -> Replay:
    """Repeat a recorded run, event for event.

    Args:
        run: A `Run`, a trace, the path of a trace file, or its lines.
        target: By default the run's own target, or the installed one that the trace names.
        settings: Settings of the target that replace all recorded ones.
        lenient: Skip events that cannot happen. If no violation appears and fewer than half of the
            events could happen, a `NothingTested` warning says that the replay proves nothing. A cluster
            gets some variations of its faults, and the result is one that fails, if any does.

    Raises:
        TraceError: `run` is not a trace.
        TargetError: The target is unknown.
        InconclusiveError: demi's rules have changed since the recording, whose steps cannot be followed. If
            they can, the result is a new run with its violation, and `divergence` says why.
    """
    from demi.engine.clusters.fault_recheck import needs_variations
    from demi.engine.searching import refinding
    from demi.scheduler.execute import record
    from demi.scheduler.replay import follow
    from demi.scheduler.replay import replay as strictly

    trace, chosen = _load_trace_and_target(run, target)
    seed = trace.header.seed
    with _build_recorded_subject(chosen, trace, settings) as subject:
        if not lenient:
            done = strictly(subject, trace)
            differs = done.divergence
            if differs and refinding.is_older(subject, trace):
                again = refinding.follow_older_trace(subject, trace)
            else:
                again = record(subject, done.choices, seed, strategy=trace.header.strategy)
            return Replay(Run(again, chosen), differs.describe() if differs else "")
        if needs_variations(subject, trace) and (varied := _vary_faults(subject, trace)):
            return Replay(Run(varied, chosen))
        again, absent = follow(subject, trace)
        has_passed_older = again.violation is None and refinding.find_older_divergence(
            subject, trace
        )
        if has_passed_older and (found := refinding.find_in_older_trace(subject, trace, absent)):
            return Replay(Run(found, chosen))
        followed = Replay(Run(again, chosen), absent=absent)
    if is_vacuous_replay(trace, followed):
        happened = len(trace) - len(absent)
        warnings.warn(
            f"only {happened} of {len(trace)} events could happen on {chosen.name};"
            " this order no longer tests anything, find and minimize the bug again",
            NothingTested,
            stacklevel=6,  # past the wrappers of the decorators
        )
    return followed


def _vary_faults(subject: Subject, trace: Trace) -> Trace | None:
    """Return a failing variation of a cluster's plan, or else a passing one. Warn if they test nothing."""
    from demi.engine.clusters.fault_recheck import recheck_faults
    from demi.engine.rechecking.recheck_request import TEST_VARIATIONS, RecheckRequest
    from demi.scheduler.older_rules import has_older_rules, make_unfollowed_error

    request = RecheckRequest(variations=TEST_VARIATIONS)
    result = recheck_faults(subject, trace, request, records_pass=True)
    if result.obstacle and result.violation is None:
        if has_older_rules(trace.header, subject.target, subject.world):
            what = f"its faults could not be tested: {result.obstacle}"
            raise make_unfollowed_error(trace.header, what, "search again with demi fuzz")
        warnings.warn(result.obstacle, NothingTested, stacklevel=7)
    return result.run


def is_vacuous_replay(trace: Trace, again: Replay) -> bool:
    """Return whether a lenient replay missed the violation and also most of the events."""
    return again.violation is None and 2 * len(again.absent) > len(trace)


@confined_call
def minimize(
    run: Recorded,
    target: Targets | None = None,
    *,
    pipeline: str = "default",
    max_replays: int = 0,
    max_time: Seconds = 0.0,
    progress: Report | None = None,
) -> Found:
    """Return the smallest run that shows the same violation, verified by a strict replay.

    Args:
        run: A `Run`, a trace, the path of a trace file, or its lines.
        target: By default the run's own target, or the installed one that the trace names.
        pipeline: The name of the sequence of passes, as for `--pipeline`.
        max_replays: The largest number of replays, or 0 for no limit.
        max_time: The time limit, or 0 for none. When a limit is reached, the best run so far counts.
        progress: Called with the name of the current pass and the number of replays.

    Raises:
        UsageError: The run has no violation.
        DivergenceError: The run does not replay.
        InconclusiveError: demi's rules have changed since the recording, whose failure is not found again.
    """
    from demi.engine.searching.refinding import find_older_divergence, follow_older_trace
    from demi.scheduler.execute import as_recorded

    trace, chosen = _load_trace_and_target(run, target)
    with ExitStack() as stack:
        subject = stack.enter_context(_build_recorded_subject(chosen, trace))
        if trace.violation and find_older_divergence(subject, trace):
            trace = follow_older_trace(subject, trace)
            stack.close()
            chosen = as_recorded(chosen, trace.header)
            subject = stack.enter_context(_build_recorded_subject(chosen, trace))
        minimized = _minimize(subject, trace, progress, pipeline, max_replays, _seconds(max_time))
    return _make_found(chosen, trace, minimized)


@confined_call
def load(path: str | Path, target: Targets | None = None) -> Run:
    """Read a trace file as a `Run`, without replaying it.

    Args:
        path: The file.
        target: By default the installed target that the trace names.

    Raises:
        TraceError: The file is not a trace. The error names the line.
        TargetError: The target is unknown.
    """
    return Run(*_load_trace_and_target(path, target))


class _UnknownName(UnknownTargetError, UsageError):
    """An unknown target name, which callers of these functions may catch as either kind of error."""


@contextmanager
def _convert_unknown_names() -> Iterator[None]:
    """Turn errors about an unknown target inside the context into `_UnknownName`."""
    try:
        yield
    except (UnknownTargetError, TargetRequiredError) as error:
        raise _UnknownName(error.what, where=error.where, remedy=error.remedy) from None


def _seconds(given: Seconds) -> float:
    """Convert a time limit given as a number or as text such as `2m` to seconds."""
    return float(parse("max_time", given, "max_time")) if isinstance(given, str) else given


def _configured_targets() -> Configuration:
    """Return the targets that pyproject.toml defines, without its settings for searches."""
    try:
        whole = read_configuration(Path.cwd())
    except UsageError:  # a mistake in the file must not break a call that does not need it
        return Configuration()
    sets = {name: whole.sets[name] for name in whole.paths}
    return Configuration(whole.folder, paths=whole.paths, sets=sets)


@_convert_unknown_names()
def _load(target: Targets) -> tuple[Project, LoadedTarget]:
    """Load a target given by name, path or object, and return it with its project."""
    is_name = isinstance(target, str | Path)
    project = Project(configuration=_configured_targets() if is_name else Configuration())
    loaded = project.load(target)
    share(loaded.target)
    if is_name:
        remember_origin(loaded)
    return project, loaded


def _build_subject(target: Target, config: dict[str, object]) -> Subject:
    """Build a target's world, after checking that this process has the hash seed it needs."""
    from demi.scheduler.execute import Subject

    require(target.hash_seed)
    return Subject(target, config)


def _build_recorded_subject(
    target: Target, trace: Trace, settings: Mapping[str, object] | None = None
) -> Subject:
    """Build the world of a trace. If `settings` are given, they replace all recorded ones."""

    if settings is None:
        return _build_subject(target, configure_recorded(target, trace.header.config))
    newer = {key: value for key, value in target.since.items() if key not in trace.header.config}
    return _build_subject(target, configure(target, "none", {**newer, **settings}))


@_convert_unknown_names()
def _load_trace_and_target(run: Recorded, target: Targets | None) -> tuple[Trace, Target]:
    """Return a trace, and its target with the invariants that it was recorded with."""
    from demi.scheduler.execute import as_recorded
    from demi.trace.codec import load as read
    from demi.trace.codec import loads

    if isinstance(run, Run):
        trace = run.trace
        target = target or run.target
    elif isinstance(run, Trace):
        trace = run
    elif isinstance(run, str | Path):
        trace = read(Path(run))
    else:
        trace = loads("".join(f"{line}\n" for line in run).encode())
    name = trace.header.target
    with loading_recorded(trace.header):
        loaded = _load_recorded(name, target)
    share(loaded.target)
    if not target or isinstance(target, str | Path):
        remember_origin(loaded)
    return trace, as_recorded(loaded.target, trace.header)


def _load_recorded(name: str, target: Targets | None) -> LoadedTarget:
    """Load the target for a trace: the given `target`, or else the one that the trace names."""
    if target:
        is_name = isinstance(target, str | Path)
        configuration = _configured_targets() if is_name else Configuration()
        # Reading a trace needs no particular hash seed; building its world checks it.
        return Project("", lambda seed: None, configuration).load(target)
    if is_code(name):  # a web application's trace is named `module:attribute`
        return load_code(name, Path.cwd(), name, name)
    # Never `load_target`, which would run a name that looks like a command.
    return load_recorded(name, "", _configured_targets())


def _make_found(target: Target, trace: Trace, minimized: Trace | None) -> Found:
    """Wrap a violating trace and its minimized form, if any, as a `Found`."""
    from demi.trace.certificate import minimality

    run = Run(trace, target)
    seed = trace.header.seed
    if minimized is None:
        return Found(run, None, seed)
    return Found(run, Run(minimized, target), seed, minimality(minimized))


def _minimize(
    subject: Subject,
    trace: Trace,
    progress: Report | None,
    pipeline: str = "default",
    max_replays: int = 0,
    seconds: float = 0.0,
) -> Trace:
    """Minimize a trace in memory and return the minimized trace."""
    from demi.engine.searching.minimize import minimize_trace
    from demi.minimizer.model import Budget

    budget = Budget(max_replays, seconds)
    listener = _forward_progress(progress)
    return minimize_trace(subject, trace, None, budget, listener, pipeline=pipeline).report.trace


def _forward_progress(progress: Report | None) -> Listener:
    """Return a listener that passes the engine's progress to the caller's function."""
    from demi.fuzzer.results import HuntProgress

    def listen(event: HuntEvent) -> None:
        """Pass the progress of the search or of the minimizer to the caller's function."""
        if progress is not None and isinstance(event, HuntProgress):
            progress("fuzz", event.runs)
        elif progress is not None and isinstance(event, MinimizeProgress):
            progress(event.stage, event.replays)

    return listen
