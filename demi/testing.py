"""What the pytest plug-in does for a test: search, drive a run by hand, or replay a trace.

A test's search is the engine's `run_hunt`, as for `demi fuzz`, and its failure is built from the
same events. This module does not import pytest, and `pytest_plugin.py` imports it only when needed.
"""

from __future__ import annotations

import contextlib
import io
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from operator import attrgetter, methodcaller
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from demi.confinement.scope import ChildNeeded, confinable, own_process, refusing_to_fork
from demi.console.messages import command, command_lines
from demi.console.writer import HumanWriter, Line, format_lines
from demi.core.errors import DemiError, InconclusiveError, NothingTested, TargetError, UsageError
from demi.core.exercise import Gap
from demi.core.identity import TESTS_PREFIX
from demi.core.invariant import Invariant
from demi.core.same_failure import is_same_violation
from demi.core.secrets import Masker
from demi.core.target import EPISODES, Target, configure, configure_recorded
from demi.core.world import World
from demi.engine.api import is_vacuous_replay
from demi.engine.api import replay as replay_with_api
from demi.engine.drivers import driver_for
from demi.engine.events import FindingReported, HuntEvent, Notice, OldFailuresRetried
from demi.engine.loading.applications import loading_recorded
from demi.engine.loading.loader import load_recorded
from demi.engine.loading.project import (
    Project,
    changed_settings,
    make_recorded_subject,
    make_subject,
    parse_sets,
    target_options,
)
from demi.engine.loading.settings import RANDOM
from demi.engine.prepare import HuntMode, PreparedHunt, ViolationFilter, prepare_hunt
from demi.engine.rechecking.judgement import MAX_ORDERS
from demi.engine.rechecking.recheck import recheck
from demi.engine.rechecking.recheck_request import TEST_VARIATIONS
from demi.engine.searching.refinding import follow_older_trace, is_older
from demi.engine.verdict import find_unexcused
from demi.interpose.python.process_setup import require
from demi.render.lanes import render
from demi.scheduler.replay import Driver, follow, replay
from demi.scheduler.workers import Killed, Workers
from demi.trace.codec import load, save
from demi.trace.masking import mask_trace
from demi.trace.model import Trace

if TYPE_CHECKING:
    from demi.engine.searching.search import HuntFinished

PICTURE_WIDTH = 100
MAX_PICTURE_ROWS = 60
"""A longer picture would hide the rest of the report, so only its last rows are shown."""

DEFAULT_SEED = 0
"""A test makes the same runs each time, unless something chooses another seed."""

EXPECTED_RESULTS = ("passed", "violated")


@dataclass(frozen=True, slots=True)
class HuntRequest:
    """The arguments of `@demi.test`."""

    target: str | Target
    bug: str = ""
    set: Mapping[str, object] = field(default_factory=dict)
    """Settings of the target."""
    expect: str = ""
    given: Mapping[str, object] = field(default_factory=dict)
    """Settings of the search, by their names in `[tool.demi]`."""
    arguments: Mapping[str, object] = field(default_factory=dict)
    """The test's arguments. One that has the name of a setting of the target sets it."""


@dataclass(frozen=True, slots=True)
class PytestOptions:
    """The options of pytest's command line that concern demi."""

    root: Path
    profile: str = ""
    given: Mapping[str, object] = field(default_factory=dict)
    """Settings of the search, which win over the test's own."""
    update: bool = False
    """Record a trace again if it no longer replays exactly but still shows its violation."""


@dataclass(frozen=True, slots=True)
class FailedTest:
    """The report of a failing test."""

    message: str
    picture: str
    """The trace and the next commands, which pytest prints in a section of their own."""


@dataclass(frozen=True, slots=True)
class PassedTest:
    """The report of a search that found no failure."""

    notes: tuple[str, ...]
    """Lines for pytest's summary: what happened in the runs, and any advisories."""


@confinable
def hunt_for(
    request: HuntRequest,
    options: PytestOptions,
    invariants: Sequence[Invariant] | None = None,
    spec: str = "",
) -> FailedTest | PassedTest:
    """Run the search of a test. Raise DemiError if it cannot run or tests nothing.

    Args:
        request: The arguments of `@demi.test`.
        options: Those of pytest's command line.
        invariants: What the test function returned, to replace the target's invariants.
        spec: The name by which a command can find a target that was given as an object.
    """
    from demi.engine.searching.hunt import (
        run_hunt,  # not needed for tests that are merely collected
    )

    events: list[HuntEvent] = []

    def listen(event: HuntEvent) -> None:
        """Collect the warnings and findings that the search reports."""
        is_warning = isinstance(event, Notice) and event.is_warning
        if is_warning or isinstance(event, FindingReported | OldFailuresRetried):
            events.append(event)

    with contextlib.chdir(options.root):
        prepared = _prepare(request, options, invariants, spec)
        with prepared.subject:
            finished = run_hunt(prepared, listen)
            if finished.result.interrupted:
                raise KeyboardInterrupt
            if finished.findings:
                return _describe_failure(prepared, finished, events)
        finished.raise_error()
        return PassedTest(Masker(prepared.config).data(_describe_pass(finished)))


def _prepare(
    request: HuntRequest, options: PytestOptions, invariants: object, spec: str
) -> PreparedHunt:
    """Load a test's target and combine its settings into a search that is ready to run."""
    project = Project(options.profile)
    loaded = project.load(request.target, spec)
    if invariants is not None:
        own = _check_invariants(invariants)
        loaded = replace(loaded, target=replace(loaded.target, invariants=lambda config: own))
    given = {"workers": 1, **request.given, **options.given}
    settings = project.settings(loaded.spec, given)
    seed_is_open = settings.seed == RANDOM
    if seed_is_open and "seed" not in given:
        settings = replace(settings, seed=DEFAULT_SEED)
    defaults = loaded.target.defaults
    values = {**request.set, **{k: v for k, v in request.arguments.items() if k in defaults}}
    # As on the command line, a value is converted to the type of its setting by way of its text.
    lists = {key: value for key, value in values.items() if isinstance(value, list)}
    texts = [f"{key}={value}" for key, value in values.items() if key not in lists]
    return prepare_hunt(
        project,
        loaded,
        settings,
        bug=request.bug,
        chosen={**parse_sets(loaded.target, texts), **lists},
        wanted=ViolationFilter(request.expect),
        mode=HuntMode(retry_old_failures=seed_is_open),
    )


def _check_invariants(returned: object) -> tuple[Invariant, ...]:
    """Return the invariants that a test function has returned. Raise UsageError for anything else."""
    items = tuple(returned) if isinstance(returned, Iterable) else ()
    if items and all(hasattr(item, "name") and hasattr(item, "doc") for item in items):
        return items
    raise UsageError(
        f"the test returned a {type(returned).__name__}, not a list of invariants",
        remedy="return a list of invariants, or None to check the target's own",
    )


def _describe_failure(
    prepared: PreparedHunt, finished: HuntFinished, events: Sequence[HuntEvent]
) -> FailedTest:
    """Build the report of a failing test from the events of its search."""
    from demi.console.hunt import retried_message
    from demi.console.messages import from_notice
    from demi.console.violation import next_commands, write_finding

    text = io.StringIO()
    writer = HumanWriter(text, text, "never", masker=Masker(prepared.config))
    for event in events:
        if isinstance(event, Notice):
            writer.emit(from_notice(event))
        elif isinstance(event, OldFailuresRetried):
            writer.emit(retried_message(event))
        elif isinstance(event, FindingReported):
            write_finding(writer, prepared.subject, event.finding, ())
    errors = [*finished.errors, *(found.error for found in finished.findings if found.error)]
    text.writelines(f"{error_text(error)}\n" for error in errors)
    worst = finished.findings[0]
    # A CI log is read on another machine, where a finding's number means nothing.
    commands = next_commands(prepared.loaded, prepared.subject, worst, by_number=False)
    return failed_test(text.getvalue().rstrip(), worst.trace, commands)


def _describe_pass(finished: HuntFinished) -> tuple[str, ...]:
    """Summarize a search without a failure. Raise DemiError if it is inconclusive."""
    from demi.console.activity import activity_in_one_line

    result = finished.result
    if not result.runs and result.timed_out:
        attempt = f"; in a first attempt, {why}" if (why := result.activity.unready) else ""
        raise InconclusiveError(
            f"the time ran out during the first run{attempt}", remedy="raise max_time="
        )
    if not result.runs:
        raise InconclusiveError(
            "nothing ran, because the budget allows no run", remedy="raise runs="
        )
    if result.refused:
        raise result.refused[0].error
    paths = {found.violation.fingerprint: found.path for found in finished.advisories}
    notes = []
    for advisory in result.advisories:
        violation = advisory.first.violation
        if violation.severity.fails(strict=True):
            path = paths.get(violation.fingerprint)
            notes.append(
                f"{violation.severity.label} {violation.fingerprint} ({violation.detail.text})"
                + (f", only if {violation.detail.condition}" if violation.detail.condition else "")
                + (f"; saved as {path}" if path else "")
            )
    # A test may want no more than that its single possible run passes.
    record = replace(result.activity, is_systematic=True)
    gap = result.blind
    if gap is not None and gap.gap is Gap.NO_CHOICE:
        gap = record.inconclusive
    if gap is None:
        return activity_in_one_line(result), *notes
    what = "\n".join([gap.why, *notes]) if gap.gap is Gap.POSSIBLE else f"tests nothing: {gap.why}"
    remedy = gap.remedy.replace("--strict", "strict=True")
    raise InconclusiveError(what, remedy=remedy.replace("--invariant crash", 'expect="crash"'))


def failed_test(message: str, trace: Trace, commands: Sequence[str]) -> FailedTest:
    """Return a report with a picture of the trace, followed by the commands to run next."""
    trace = mask_trace(trace)
    rows = render(trace, PICTURE_WIDTH)
    if len(rows) > MAX_PICTURE_ROWS:
        rows = render(trace, PICTURE_WIDTH, first=max(1, len(trace) - MAX_PICTURE_ROWS + 15))
    picture = "\n".join(row.rstrip() for row in rows)
    return FailedTest(message, f"{picture}\n\n{format_lines(command_lines(commands))}".rstrip())


class HandDriven:
    """A run that a test drives by event ids, as the fixture `demi_world` returns it."""

    def __init__(self, driver: Driver, world: World) -> None:
        self._driver = driver
        self._world = world

    @property
    def enabled(self) -> tuple[str, ...]:
        """The ids of the deliveries and timers that can happen now."""
        return self._driver.enabled

    @property
    def violation(self) -> str | None:
        """The fingerprint of the violation, or None if there has been none."""
        found = self._driver.violation
        return found.fingerprint if found else None

    @property
    def trace(self) -> Trace:
        """The run so far."""
        return self._driver.trace()

    def take(self, *event_ids: str, args: object = None) -> None:
        """Execute events in this order. `args` is the content of an external input."""
        for event_id in event_ids:
            self._driver.take(event_id, args)

    def state(self, node: str) -> Any:
        """Return the observed state of a node, or None while it is down."""
        names = list(self._world.names)
        if node not in names:
            raise UsageError(f"no node {node!r}", remedy="known: " + ", ".join(names))
        return self._world.observe().state(names.index(node))

    def close(self) -> None:
        """Release the world."""
        self._world.close()


def drive(
    target: str | Target,
    options: PytestOptions,
    seed: int,
    bug: str,
    settings: Mapping[str, object],
) -> HandDriven:
    """Start a run of a target that the test drives by hand. Raise DemiError."""
    start = partial(_drive_here, target, options, seed, bug, settings)
    try:
        with refusing_to_fork():
            return start()
    except ChildNeeded:
        return _DrivenInWorker(start)


class _DrivenInWorker(HandDriven):
    """A run of a target that must be confined, and therefore takes place in another process."""

    def __init__(self, start: Callable[[], HandDriven]) -> None:
        def begin() -> Callable[[Callable[[HandDriven], Any]], object]:
            """Start the run in the worker process, and return the function that executes calls on it."""
            own_process()
            driven = start()
            return lambda question: question(driven)

        self._worker: Workers[Callable[[HandDriven], Any], Any] = Workers(1, begin)
        try:
            self._ask(attrgetter("enabled"))  # A target that cannot start fails now.
        except BaseException:
            self.close()
            raise

    def _ask(self, question: Callable[[HandDriven], object]) -> Any:
        """Call a function on the run in the worker process, and return its result."""
        self._worker.submit(question)
        while not (answers := self._worker.answers(1.0)):
            pass
        if isinstance(answer := answers[0][1], Killed):
            raise TargetError(f"the process that ran the target ended with {answer.text}")
        return answer

    @property
    def enabled(self) -> tuple[str, ...]:
        """The ids of the deliveries and timers that can happen now."""
        return tuple(self._ask(attrgetter("enabled")))

    @property
    def violation(self) -> str | None:
        """The fingerprint of the violation, or None if there has been none."""
        return cast(str | None, self._ask(attrgetter("violation")))

    @property
    def trace(self) -> Trace:
        """The run so far."""
        return cast(Trace, self._ask(attrgetter("trace")))

    def take(self, *event_ids: str, args: object = None) -> None:
        """Execute events by id in the worker process."""
        self._ask(methodcaller("take", *event_ids, args=args))

    def state(self, node: str) -> Any:
        """Return the observed state of a node, or None while it is down."""
        return self._ask(methodcaller("state", node))

    def close(self) -> None:
        """Stop the worker process."""
        self._worker.__exit__()


def _drive_here(
    target: str | Target,
    options: PytestOptions,
    seed: int,
    bug: str,
    settings: Mapping[str, object],
) -> HandDriven:
    """Load a target, and start a hand-driven run of it in this process."""
    with contextlib.chdir(options.root):
        loaded = Project().load(target)
        subject = make_subject(loaded.target, configure(loaded.target, bug, settings))
    return HandDriven(Driver(subject, seed), subject.world)


def replay_as_test(
    path: Path, options: PytestOptions, target: str, expect: str
) -> FailedTest | None:
    """Check a trace as a regression test. Raise DemiError if it cannot be replayed at all.

    If its replay passes but proves nothing, its inputs are searched anew, as by `demi again`.

    Args:
        path: The trace.
        options: The options of pytest's command line.
        target: The name of the trace's target, or "" if its header identifies it.
        expect: "passed" if the bug must be gone, or "violated" if it must still reproduce.
    """
    if expect not in EXPECTED_RESULTS:
        raise UsageError(f"expect may not be {expect!r}", remedy="use 'passed' or 'violated'")
    failure: FailedTest | None
    failure, needs_search = _replay_as_test(path, options, target, expect)
    if not needs_search:
        return failure
    result = recheck(path, target, folder=options.root, variations=TEST_VARIATIONS)
    if result.passes:
        return None
    shown = path.relative_to(options.root) if path.is_relative_to(options.root) else path
    arguments = [shown, *(["--target", target] if target else [])]
    commands = [command("replay", *arguments, "--lenient", "--orders", MAX_ORDERS)]
    return failed_test(f"{shown}: {result.verdict}: {result.reason}", load(path), commands)


@confinable
def _replay_as_test(
    path: Path, options: PytestOptions, target: str, expect: str
) -> tuple[FailedTest | None, bool]:
    """Return how the replay of a trace fails its test, and whether only a new search can tell."""
    with contextlib.chdir(options.root):
        trace = load(path)
        require(trace.header.hash_seed)
        project = Project(options.profile)
        # Not `Project.load_recorded`: a test must not depend on the findings of this machine.
        with loading_recorded(trace.header):
            loaded = load_recorded(trace.header.target, target, project.configuration)
        if expect == "violated":
            loaded = project.load_recorded(trace.header, loaded.spec)
            return _check_reproduces(loaded.target, trace, path if options.update else None), False
        config = configure_recorded(loaded.target, trace.header.config)
        if trace.violation is not None and loaded.target.profile(config).strategy == EPISODES:
            return None, True
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", NothingTested)  # it is reported below
            replayed = replay_with_api(trace, loaded.target, lenient=True)
        is_strict = project.settings(loaded.spec, options.given).strict
        is_unexcused = any(find_unexcused(filter(None, [replayed.violation])))
    shown = path.relative_to(options.root) if path.is_relative_to(options.root) else path
    arguments = [shown, *target_options(loaded, trace)]
    seen = replayed.violation
    if seen is None and trace.violation is not None:
        # An edit moves the lines of a test's holds, and changes the statements of a race.
        names_source = trace.header.target.startswith(TESTS_PREFIX)
        names_source = names_source or driver_for(loaded.target).recheck_replaces_replay
        return None, names_source or bool(replayed.absent)
    if is_vacuous_replay(trace, replayed):
        message = (
            f"{shown} tests nothing any more: {replayed.absent[0]} and most other events are absent"
        )
        return failed_test(message, trace, [command("replay", *arguments, "--lenient")]), False
    # A trace of a note or a possible violation that is kept as a test is meant to fail.
    was_kept_for = (
        seen is not None and trace.violation and trace.violation.severity is seen.severity
    )
    if seen is None or not (seen.severity.fails(bool(is_strict or was_kept_for)) or is_unexcused):
        return None, False
    changed, today = changed_settings(loaded.target, config)
    message = (
        f"{seen.severity.label} {seen.fingerprint} by {shown}:"
        f" the {len(trace)} recorded events still break it"
    )
    if changed:
        used = Line("settings", f"this test uses the trace's recorded {changed}", wrap=False)
        advice = Line("", "the target's defaults differ; the replay command below tries those")
        message += "\n" + format_lines([used, advice])
    replay_options = ["--lenient", *today] if changed else []
    commands = [command("view", *arguments), command("replay", *arguments, *replay_options)]
    return failed_test(message, trace, commands), False


def _check_reproduces(target: Target, trace: Trace, update: Path | None) -> FailedTest | None:
    """Replay strictly. If only a lenient replay shows the violation, write that to `update`."""
    with make_recorded_subject(target, trace, {}) as subject:
        divergence = replay(subject, trace).divergence
        if divergence is None:
            return None
        if is_older(subject, trace):
            found = follow_older_trace(subject, trace)
            if update is not None:
                save(found, update)
            return None
        replayed = follow(subject, trace)[0] if update is not None else trace
    wanted = trace.violation
    seen = replayed.violation
    if update is not None and wanted and seen and is_same_violation(wanted, seen):
        save(replayed, update)
        return None
    lost = "" if update is None else ", and its events no longer show the violation"
    message = f"the trace does not reproduce{lost}: {divergence.brief()}"
    return FailedTest(message, divergence.describe())


def error_text(error: DemiError) -> str:
    """Format an error of demi as the message of a failing test."""
    return f"demi: {error}"
