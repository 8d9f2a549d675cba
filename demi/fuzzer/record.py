"""Record the trace of a run that a search has found.

For speed, a search keeps only the seed of a violating run. Its trace is made in two steps: the run is
executed once more under the recorder, and that recording is replayed from a cold start, which proves
that it repeats. Between the two steps the trace is a *draft*. The long run of a cluster keeps its events
and its nodes' digests instead, so that one repetition both records and confirms it.

A run that kills its process is recorded by a child process, which sends each event before it happens.
It cannot be replayed or minimized, since either would kill demi as well.
"""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import replace
from itertools import count
from multiprocessing.connection import Connection

from demi.core.branching import SupportsBranching, starting_cold
from demi.core.clusters.going_past import list_passed
from demi.core.errors import DivergenceError
from demi.core.events import Event, External, Kind, Program, parse_id
from demi.core.invariant import CRASH, Detail, Verdict, Violation
from demi.core.target import (
    ASSUMED_RECOVERY,
    CHECK_SETTINGS,
    DEFAULT_HANG_SECONDS,
    EPISODES,
    HANG_LIMIT,
    OUTAGE_LIMIT,
)
from demi.core.world import Step, SupportsDerivedSettings, World, list_digests, supports
from demi.faults.recognize import needs_syncs
from demi.fuzzer.clusters.wrong_reads import is_named, with_violation, without_name
from demi.fuzzer.hangs import needs_hang_limit
from demi.fuzzer.instrumentation import drawn
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.recipe_run import execute_recipe
from demi.fuzzer.results import FoundRun
from demi.fuzzer.run import KEY, ends_process
from demi.fuzzer.survey import prepare_run
from demi.interpose.python.process_setup import begin_worker
from demi.scheduler.clusters.observed_run import (
    RunObserver,
    can_observe,
    list_followed_values,
    replay_observed,
)
from demi.scheduler.execute import Recording, Scripted, Subject, execute, usual_causes, with_config
from demi.scheduler.outcome import ExitReason, Observers, Outcome
from demi.scheduler.record import Taken
from demi.scheduler.replay import StepCallback, nondeterminism_error, nothing, replay, replay_cold
from demi.scheduler.strategies.mixed import weights_in
from demi.trace.clusters.stored_triggers import trigger_from_json, trigger_to_json
from demi.trace.codec import decode, entry_line, header_line
from demi.trace.model import WEIGHTS, Footer, Trace

TRIES = 5  # Black boxes do not repeat exactly, so they get so many attempts to fail again.


def record_run(
    subject: Subject,
    plan: FuzzPlan,
    number: int,
    look: Callable[[World], object] | None = None,
    *,
    confirms: bool = True,
    locate: bool = True,
    goes_past: int = 0,
) -> Trace:
    """Execute run `number` of a search again under the recorder, and return its trace.

    Args:
        look: Is called with the run's world afterwards. That is not `subject.world` if the run has
            settings of its own.
        confirms: Also replay the trace from a cold start, and raise DivergenceError if that differs.
        locate: Read source locations.
        goes_past: How many violations the run has before the one that is to end it.
    """
    with drawn(subject, plan, number) as (own, its):
        recording = Recording(own, locate)
        recipe, terrain = prepare_run(own, its, number)
        outcome = execute_recipe(own, recipe, terrain, recording, goes_past=goes_past)
        if needs_hang_limit(own, outcome.violation):
            # The trace must state the limit, so that a replay and the minimizer apply it, too.
            limit = {HANG_LIMIT: f"{DEFAULT_HANG_SECONDS:g}"}
            with with_config(subject, dict(sorted((subject.config | limit).items()))) as limited:
                return record_run(limited, plan, number, look, confirms=confirms, locate=locate)
        trace = recording.trace(outcome, recipe.seed, plan.strategy)
        classes = _classes(trace, recipe.program)
        weights = weights_in(its.profile, own.world, its.strategy, plan.seed + number, classes)
        if weights:
            header = trace.header
            extra = {**header.extra, WEIGHTS: weights}
            trace = replace(trace, header=replace(header, extra=extra))
        if confirms:
            with with_config(own, {**own.config, **outcome.checks}) as checked:
                _confirm(checked, trace)
        if look is not None:
            look(own.world)
    return trace


def expect_replays(world: World, trace: Trace) -> None:
    """Announce that a trace is about to be replayed many times, so that the first replay leaves
    checkpoints for the others.
    """
    if supports(world, SupportsBranching):
        world.expect_power_loss(
            any(needs_syncs(entry.external()) for entry in trace if entry.is_external)
        )
        world.expect_repeats(trace.header.seed)


def _confirm(
    subject: Subject, trace: Trace, after: StepCallback = nothing, is_minimized: bool = False
) -> None:
    """Replay a new trace, and raise DivergenceError if it differs; see `confirm_draft`."""
    if subject.world.capabilities.how == "black box":  # It only has to fail again.
        return
    expect_replays(subject.world, trace)
    if is_minimized:
        divergence = replay(subject, trace, exact=True, after=after).divergence
    else:
        divergence = replay_cold(subject, trace, after)
    if divergence is not None:
        raise nondeterminism_error(subject, trace, divergence)


def confirm_draft(
    subject: Subject, draft: Trace, after: StepCallback = nothing, *, is_minimized: bool = False
) -> Trace:
    """Replay a trace that a worker has recorded from a cold start; raise DivergenceError if it differs.

    Return it with what that replay has shown of a cluster. `after` is called with the number of each step, to
    show progress. If any other trace `is_minimized` next, this replay leaves the minimizer's checkpoints; the
    minimizer replays its own result without any.
    """
    # Beside the settings of the run, a trace has those that the world has derived.
    world = subject.world
    derived = world.derived_settings() if supports(world, SupportsDerivedSettings) else {}
    recorded = draft.header.config
    config = {
        **subject.config,
        **{name: recorded[name] for name in CHECK_SETTINGS if name in recorded},
    }
    with with_config(subject, config if recorded == {**config, **derived} else recorded) as own:
        if list_followed_values(draft.violation) and can_observe(own):
            expect_replays(own.world, draft)
            observed = replay_observed(own, draft, after, is_minimized=is_minimized)
            if observed is not None:
                return observed
        _confirm(own, draft, after, is_minimized)
    return draft


def records_in_workers(subject: Subject) -> bool:
    """Return whether the worker that finds a violation should record it, too.

    It already has a checkpoint of the started system, which the coordinator would have to make anew.
    """
    return subject.world.capabilities.exact and supports(subject.world, SupportsBranching)


def _classes(trace: Trace, program: Program) -> set[str]:
    """Return the labels of all events that happened or were pending in a trace, spelled as in scheduling
    weights (`!name` for a timer).
    """
    ids = {external.id for external in program.externals()}
    ids.update(event_id for entry in trace for event_id in (entry.id, *entry.out, *entry.armed))
    for sent in ("out", "armed"):
        ids.update(trace.header.boot.get(sent, ()))
    found = set()
    for name in map(parse_id, ids):
        label = name.label or name.kind.name.lower()
        found.add(f"!{label}" if name.kind == Kind.TIMER else label)
    return found


def record_found(subject: Subject, plan: FuzzPlan, found: FoundRun) -> Trace:
    """Return the confirmed trace of a violating run. Raise DivergenceError if it does not fail again."""
    if found.trace is not None:
        return found.trace
    if ends_process(found.violation):
        return _record_end(subject, plan, found)
    return _record_again(subject, plan, found, confirms=True)


def draft_found(
    subject: Subject, plan: FuzzPlan, found: FoundRun, is_minimized: bool = False
) -> Trace:
    """Return the trace of a violating run as a *draft*: recorded, but not yet replayed by `confirm_draft`.

    If the long run of a cluster `is_minimized` next, only the result gets source locations.
    """
    locate = not (is_minimized and plan.strategy == EPISODES)
    return _record_again(subject, plan, found, confirms=False, locate=locate)


def draft_in_worker(
    subject: Subject, plan: FuzzPlan, found: FoundRun, is_minimized: bool
) -> Trace | None:
    """Return a draft, or None if `record_schedule` will make the trace at less cost."""
    if _has_schedule(subject, found, is_minimized):
        return None
    return draft_found(subject, plan, found, is_minimized)


def _has_schedule(subject: Subject, found: FoundRun, is_minimized: bool) -> bool:
    """Without digests a repetition proves less, which suffices only if the minimizer replays its result."""
    schedule = found.schedule
    if schedule is None or schedule.config != subject.config:
        return False
    return is_minimized or bool(schedule.digests)


def record_schedule(
    subject: Subject, plan: FuzzPlan, found: FoundRun, after: StepCallback, *, is_minimized: bool
) -> Trace | None:
    """Record a found run from its events. Return its trace if they lead to the same violation and digests.

    The same run yields the servers' lines and the copies of the values at issue. Unless the trace
    `is_minimized` next, it starts cold and reads the source locations; a minimizer does both for its result.
    """
    world = subject.world
    schedule = found.schedule
    if schedule is None or not _has_schedule(subject, found, is_minimized):
        return None
    if not supports(world, SupportsBranching) or needs_hang_limit(subject, found.violation):
        return None
    schedule = replace(schedule, choices=tuple(map(_with_stored_cue, schedule.choices)))
    externals = (choice for choice in schedule.choices if isinstance(choice, External))
    # Otherwise the world would begin the run again at that fault, and the observer would lose its programs.
    world.expect_power_loss(any(map(needs_syncs, externals)))
    world.expect_repeats(found.seed)
    world.shared_start = schedule.start
    starting = nullcontext() if is_minimized else starting_cold(subject.world)
    with with_config(subject, {**subject.config, **found.checks}) as own, starting:
        recording = Recording(own, locate=not is_minimized)
        observer = RunObserver(own.world, found.violation, after)
        observers = Observers(observer, recording)
        outcome = execute(own, Scripted(schedule.choices), found.seed, observer=observers)
        if outcome.violation != without_name(found.violation):
            return None
        if schedule.digests and schedule.digests != list_digests(own.world):
            return None
        trace = _with_name(recording.trace(outcome, found.seed, plan.strategy), found)
        return observer.finish(trace)


def _with_name(trace: Trace, found: FoundRun) -> Trace:
    """Give a recording what the search has found out after its end."""
    return with_violation(trace, found.violation) if is_named(found.violation) else trace


def _record_again(
    subject: Subject, plan: FuzzPlan, found: FoundRun, *, confirms: bool, locate: bool = True
) -> Trace:
    """Repeat a found run with recording, and raise DivergenceError unless it fails in the same way."""
    exact = subject.world.capabilities.exact
    goes_past = len({*list_passed(found.checks)} - {*list_passed(subject.config)})
    # With these the run ends at its violation, and need not wait for minutes once more.
    limits = {
        name: one for name, one in found.checks.items() if name in (OUTAGE_LIMIT, ASSUMED_RECOVERY)
    }
    for _ in range(1 if exact else TRIES):
        with with_config(subject, dict(sorted({**subject.config, **limits}.items()))) as own:
            trace = record_run(
                own, plan, found.number, confirms=confirms, locate=locate, goes_past=goes_past
            )
        seen = trace.violation
        if seen == without_name(found.violation):
            return _with_name(trace, found)
        if (
            seen is not None
            and (not exact or needs_hang_limit(subject, found.violation))
            and seen.fingerprint == without_name(found.violation).fingerprint
        ):
            return trace
    shown = seen.fingerprint if seen else "no violation"
    raise DivergenceError(
        f"the run does not repeat: during the search it showed {found.violation.fingerprint}, but"
        f" when demi repeated it, it showed {shown}",
        where=f"seed {found.seed}, step {found.violation.step + 1}",
        remedy=usual_causes(subject.world),
    )


def _record_end(subject: Subject, plan: FuzzPlan, found: FoundRun) -> Trace:
    """Return the trace of a run that kills its process, by recording it in a child process."""
    context = multiprocessing.get_context("fork")
    ours, theirs = context.Pipe(duplex=False)
    given = (theirs, os.getpid(), subject, plan, found.number)
    process = context.Process(target=_report, args=given, daemon=True)
    process.start()
    theirs.close()
    lines: list[bytes] = []  # the header; then each event twice, before and after it happened
    try:
        while True:
            line = ours.recv_bytes()
            if line:
                lines.append(line)
            else:  # Another run begins.
                lines.clear()
    except EOFError:
        process.join()
    if len(lines) % 2 or not lines:
        raise DivergenceError(
            f"the run does not repeat: during the search {found.violation.detail.text}, but the"
            " process survived when demi repeated the run to record it",
            where=f"seed {found.seed}",
            remedy=(
                "check whether it runs out of memory, or whether something else on this machine "
                "kills processes"
            ),
        )
    trace = decode([lines[0], *lines[2::2], lines[-1]], f"seed {found.seed}")
    last = trace.entries[-1]
    detail = Detail(last.touched[:1], f"{found.violation.detail.text}, in {last.id}", KEY)
    violation = Violation(CRASH, detail, len(trace) - 1)
    return replace(
        trace, footer=Footer(Verdict.VIOLATED, ExitReason.VIOLATION.value, len(trace), violation)
    )


class _StreamingRecording(Recording):
    """A recording that streams each event to a pipe, so that the trace survives the death of its process.

    It sends each event before and after it happens, and an empty line when a run begins.
    """

    def __init__(
        self, subject: Subject, pipe: Connection, plan: FuzzPlan, seeds: Iterator[int]
    ) -> None:
        super().__init__(subject)
        self._pipe = pipe
        self._plan = plan
        self._seeds = seeds

    def began(self, boot: Step) -> None:
        """Start the recording, and send the trace's header through the pipe."""
        super().began(boot)
        self._pipe.send_bytes(b"")
        nothing = Outcome(ExitReason.STOPPED, 0)
        self._pipe.send_bytes(
            header_line(self.trace(nothing, next(self._seeds), self._plan.strategy).header)
        )

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Send an entry for the event before it runs, in case the process dies in it."""
        super().before(event, enabled)
        self._pipe.send_bytes(entry_line(self.recorder.pending_entry()))

    def after(self, step: Step) -> None:
        """Send the complete entry of a finished step through the pipe."""
        super().after(step)
        self._pipe.send_bytes(entry_line(self.entries[-1]))


def _report(pipe: Connection, parent: int, subject: Subject, plan: FuzzPlan, number: int) -> None:
    """In a child process, repeat a run and stream its events to the parent."""
    begin_worker(parent)
    subject = Subject(subject.target, subject.config)
    # It may be one of the survey's runs, whose seeds count from 0, that ends the process.
    survey = _StreamingRecording(subject, pipe, plan, count())
    with drawn(subject, plan, number, survey) as (own, its):
        survey = _StreamingRecording(own, pipe, plan, count())
        recipe, terrain = prepare_run(own, its, number, survey)
        execute_recipe(
            own, recipe, terrain, _StreamingRecording(own, pipe, plan, count(recipe.seed))
        )


def _with_stored_cue(choice: Taken) -> Taken:
    """A trace rounds the times of a trigger, and its replay finds only checkpoints behind the same one."""
    if isinstance(choice, External) and choice.cue is not None:
        return replace(choice, cue=trigger_from_json(trigger_to_json(choice.cue)))
    return choice
