"""Let the runs of a search share an expensive start, so that they can branch from one checkpoint.

One trial run measures the start in system calls, a number that is the same in every process.

- If the system needs many calls to become ready, every run begins with the same *warm-up*: the events until
  then, in the default schedule. The system is ready at the end of the last wait in its target's `prefix`, or,
  without such a wait, when nothing new has happened for a while.
- A target without inputs does its work by itself, and that must not be taken for its start. The work begins
  when a program that is meant to end first reaches another node, or when an obligation opens.
- If only starting its programs is expensive, the runs share that, and all events are searched.
- Otherwise every run starts in its own way, unless its seed is one of `SHARING_SEEDS`.

Programs may also compute for long with few system calls. No measure of that repeats exactly, so it must not
decide what the run of a seed does. It decides two other things: `BranchingWorld` skips such a start where no
run can tell the difference, and a search that may choose its seeds moves to `SHARING_SEEDS`.

The runs are the same whether checkpoints are possible or not.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from copy import copy
from dataclasses import dataclass, replace
from weakref import WeakKeyDictionary

from demi.core.branching import (
    AFTER_BOOT,
    SharedStart,
    SupportsBranching,
    mark_branch_point,
    share_start,
    shared_start_of,
)
from demi.core.errors import DemiError, NotReadyError, TargetError
from demi.core.events import FIRST_EXTERNAL, Event, External, Item, Kind, Program, Wait, number
from demi.core.exercise import ANY_INPUT
from demi.core.locations import IMAGES
from demi.core.phase import STARTING, in_phase
from demi.core.target import EPISODES, Profile
from demi.core.world import (
    Step,
    SupportsDerivedSettings,
    World,
    batched_steps,
    diagnostics_of,
    now_of,
    supports,
)
from demi.faults.kinds import DISK_ERROR
from demi.faults.recognize import kind_of_choice, needs_syncs
from demi.fuzzer.addresses import find_address_mistake
from demi.fuzzer.goals import goals_of
from demi.fuzzer.hangs import is_hang_check
from demi.fuzzer.work import WorkWatch
from demi.interpose.notices import add_notice
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import ExitReason, Observer, Observers, Outcome
from demi.scheduler.script import NEVER, Script
from demi.scheduler.session import Session
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.deviate import OrdinaryOrder
from demi.scheduler.workers import send_interim

SEARCH_START = "search_start"
"""The setting that, if true, gives every run a start of its own and searches it, too."""
SHARE_START = "share_start"
"""The setting that, if true, shares the start of the programs however few system calls it makes."""
EXPENSIVE_BOOT_CALLS = 2_500
EXPENSIVE_START_CALLS = 20_000
LONG_START_CALLS = 200_000
"""A start that is not ready after so many calls, about ten CPU seconds, is not tried with another seed."""
SEEDS_PER_BOOT = 32
SHARING_SEEDS = range(9_000_000_000, 10_000_000_000)
"""The runs of these seeds always share the start of the programs, as with `share_start`."""
UNEVENTFUL_SECONDS = 12.0
"""A system is ready if it shows nothing new for this long, which exceeds the usual polling intervals."""
MAX_WARM_UP_STEPS = 20_000
_DIGITS = re.compile(r"[0-9a-f]*\d[0-9a-f]*")


class CostlyStart(DemiError):
    """Every run would repeat a long computation, so the search should begin again with `SHARING_SEEDS`."""


_may_change_seeds = ContextVar("may_change_seeds", default=False)


@contextmanager
def offering_other_seeds(is_offered: bool) -> Iterator[None]:
    """Let runs raise CostlyStart within this context, and in the workers that are forked in it."""
    _may_change_seeds.set(is_offered)
    try:
        yield
    finally:
        _may_change_seeds.set(False)


@dataclass(frozen=True, slots=True)
class Start:
    """The start-up that all runs of a search share, and the inputs and waits that it consists of."""

    shared: SharedStart | None = None
    warm_up: tuple[Item, ...] = ()
    """The inputs and waits of the warm-up."""
    prefix_items: int = 0
    """How many of these come from the beginning of the target's `prefix`."""
    found_steps: int = 0
    """The length of a warm-up that the target does not state, and that its step limit does not count."""
    is_left_to_seed: bool = False
    """Whether the programs start with few system calls, so that only `SHARING_SEEDS` share that."""

    def for_seed(self, seed: int) -> Start:
        """Return what the run of a seed shares with others."""
        is_shared = self.is_left_to_seed and seed in SHARING_SEEDS
        return Start(SharedStart(SEEDS_PER_BOOT, AFTER_BOOT)) if is_shared else self

    def with_shared_inputs(self, inputs: int) -> Start:
        """Return the start of runs that all have so many inputs and faults in common."""
        return replace(self, shared=SharedStart(0, inputs), is_left_to_seed=False)

    def after_warm_up(self, profile: Profile) -> Profile:
        """Return the fuzzing profile without the opening inputs and waits that the shared start-up has
        already executed.
        """
        return replace(profile, prefix=profile.prefix[self.prefix_items :])


_starts = WeakKeyDictionary[World, Start]()
_failed_starts = WeakKeyDictionary[World, TargetError]()


def start_of(subject: Subject, observer: Observer | None = None) -> Start:
    """Return the start-up that all runs of a system can share, which may be empty. The first call
    measures it in a trial run, which `observer` sees.
    """
    world = subject.world
    if not supports(world, SupportsBranching) or subject.target.is_recorded:
        return Start()
    if subject.world in _failed_starts:
        raise copy(_failed_starts[subject.world])
    if subject.world not in _starts:
        world.expect_power_loss(_may_lose_power(subject.target.profile(subject.config)))
        if _is_set(subject, SEARCH_START):
            return _starts.setdefault(subject.world, Start())
        with keeping_start_rule(subject.world), in_phase(STARTING):
            try:
                _starts[subject.world] = _measure_start(subject, world, observer)
            except NotReadyError as error:
                if mistake := find_address_mistake(diagnostics_of(subject.world), error.what):
                    _failed_starts[subject.world] = mistake
                    raise copy(mistake) from None
                if world.count_system_calls() >= LONG_START_CALLS or _has_images(subject.world):
                    remedy = (
                        f"{error.remedy}; --set {SEARCH_START}=true tries the starts of other seeds"
                    )
                    _failed_starts[subject.world] = NotReadyError(error.what, remedy=remedy)
                    raise copy(_failed_starts[subject.world]) from None
                # Another seed may get further. If none does, the time may be up before a run says so.
                add_notice(world, f"in a trial run, {error.what}")
                send_interim(error.what)
                _starts[subject.world] = Start()
            except DemiError as error:
                if isinstance(error, TargetError) and (
                    world.count_system_calls() >= EXPENSIVE_BOOT_CALLS
                    or world.count_processor_seconds() > 1
                ):
                    _failed_starts[subject.world] = copy(
                        error
                    )  # Its traceback would keep the world.
                    raise
                return Start()  # The search will meet the same error, and report it with its seed.
    start = _starts[subject.world]
    if start.is_left_to_seed and _may_change_seeds.get() and world.repeats_costly_boot():
        raise CostlyStart("the programs compute for long at their start")
    return start


def _has_images(world: World) -> bool:
    return supports(world, SupportsDerivedSettings) and IMAGES in world.derived_settings()


def _is_set(subject: Subject, setting: str) -> bool:
    return str(subject.config.get(setting, "")).lower() == "true"


def _may_lose_power(profile: Profile) -> bool:
    """Return whether a target names a power loss. One of its own scenarios may still have one."""
    fixed = [item for item in (*profile.prefix, *profile.postfix) if isinstance(item, External)]
    declared = filter(None, map(kind_of_choice, profile.choices))
    if any(choice.name == "power_loss_all" for choice in profile.choices):
        return True
    return any(map(needs_syncs, fixed)) or any(one.disk or one is DISK_ERROR for one in declared)


@contextmanager
def keeping_start_rule(world: World) -> Iterator[None]:
    """Restore, when the `with` block ends, the world's setting for sharing a start-up between runs."""
    rule = shared_start_of(world)
    try:
        yield
    finally:
        share_start(world, rule)


def _measure_start(subject: Subject, meter: SupportsBranching, observer: Observer | None) -> Start:
    """Make a trial run to measure a system's start-up, and decide how much of it the runs will share."""
    world = subject.world
    profile = subject.target.profile(subject.config)
    waits = [index for index, item in enumerate(profile.prefix) if isinstance(item, Wait)]
    stated = number(profile.prefix[: waits[-1] + 1]) if waits else ()
    shared = SharedStart(0, sum(isinstance(item, External) for item in stated))
    share_start(world, shared)
    watch = _ReadinessWatch(world, meter)
    works_alone = not stated and ANY_INPUT not in goals_of(profile, world.names)
    # The check behind a wait enforces the limit on the start, and says what is still missing.
    awaited = {item.condition for item in stated if isinstance(item, Wait)}
    checks = [
        check
        for check in subject.invariants
        if check.name in awaited or (works_alone and is_hang_check(check))
    ]
    session = Session(world, checks, 0)
    work = WorkWatch(session)
    observers: list[Observer] = [watch, work] if works_alone else [watch]
    trial = _WarmUp(subject, session, Observers(*observers, *filter(None, [observer])))
    if profile.program is not None or profile.beginning is not None:
        # Such a target draws even its first inputs.
        start = Start()
        calls = 0
    elif stated:
        # A step limit that nobody has chosen is meant for the work, not for the start of a server.
        is_free = profile.has_default_steps and (
            bool(profile.scripts) or profile.strategy == EPISODES
        )
        is_ready = trial.follow(stated, MAX_WARM_UP_STEPS if is_free else profile.steps)
        if is_free and not is_ready and find_address_mistake(diagnostics_of(world), ""):
            raise NotReadyError(f"the system was not ready after {trial.session.steps:,} events")
        if profile.steady_clients is not None:
            shared = shared._replace(steps=trial.session.steps)
        start = Start(shared, stated, len(stated), trial.session.steps if is_free else 0)
        # Nothing may disturb scripts before they are ready, so their start is shared however cheap it is.
        least_calls = EXPENSIVE_START_CALLS if profile.scripts else 0
        start_calls = max(meter.count_system_calls(), least_calls)
        calls = start_calls if is_ready else 0
    else:
        while watch.may_be_starting(profile.steps) and trial.take_next() and not work.has_begun():
            pass
        steps = trial.session.steps
        start = Start(shared, (Wait(steps=steps),) if steps else (), 0, steps)
        # A script that has ended, or a violation, was work although nothing marked its beginning.
        is_over = session.violation or diagnostics_of(world).finished_programs
        calls = 0 if works_alone and is_over else watch.calls_until_last_new
    if calls < EXPENSIVE_START_CALLS:
        if watch.boot_calls >= EXPENSIVE_BOOT_CALLS or _is_set(subject, SHARE_START):
            return Start(SharedStart(SEEDS_PER_BOOT, AFTER_BOOT))
        if meter.repeats_costly_boot() and not _may_change_seeds.get():
            add_notice(
                world,
                "the programs compute for long at their start, and draw random numbers there; with a"
                f" seed from {SHARING_SEEDS.start} on or --set {SHARE_START}=true, {SEEDS_PER_BOOT} runs"
                " share one start and those numbers",
            )
        return Start(is_left_to_seed=True)
    mark_branch_point(world)
    if trial.session.steps:
        add_notice(
            world,
            f"all runs share their first {trial.session.steps:,} events, until the system is ready after"
            f" {now_of(world):.0f} s; --set {SEARCH_START}=true searches these too, from a cold start",
        )
    return start


class _ReadinessWatch:
    """An observer that notes when a new kind of message or of log line last appeared."""

    def __init__(self, world: World, meter: SupportsBranching) -> None:
        self._world = world
        self._meter = meter
        self._seen: set[object] = set()
        self._steps = 0
        self._last_new_time = 0.0
        self.boot_calls = self.calls_until_last_new = 0

    def began(self, boot: Step) -> None:
        """Record how many system calls it took to start the programs."""
        self.boot_calls = self.calls_until_last_new = self._meter.count_system_calls()

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Count one more step of the trial run."""
        self._steps += 1

    def after(self, step: Step) -> None:
        """If a step showed a new kind of message or log line, record the time and the system calls so far."""
        texts = [(-1, line) for line in step.log]
        texts += [(sent[1], self._world.label(sent)) for sent in step.sent]
        kinds = {(step.event[1], receiver, _DIGITS.sub("", text)) for receiver, text in texts}
        if not kinds <= self._seen:
            self._seen |= kinds
            self._last_new_time = now_of(self._world)
            self.calls_until_last_new = self._meter.count_system_calls()

    def may_be_starting(self, steps_of_a_run: int) -> bool:
        """Return whether the trial run should continue, because the system showed something new recently
        and steps remain. A system that starts cheaply gets only `steps_of_a_run` steps.
        """
        is_expensive = self.calls_until_last_new >= EXPENSIVE_START_CALLS
        if self._steps >= (MAX_WARM_UP_STEPS if is_expensive else steps_of_a_run):
            return False
        return now_of(self._world) - self._last_new_time < UNEVENTFUL_SECONDS


class _WarmUp:
    """Starts a run, and continues it in the default schedule with every input as early as possible."""

    def __init__(self, subject: Subject, session: Session, observer: Observer | None) -> None:
        """Start the session, and report its start to the observer."""
        self._subject = subject
        self.session = session
        self._observer = observer
        self._boot = session.start()
        if observer is not None:
            observer.began(self._boot)
        self._order = OrdinaryOrder(session.world, self._boot)

    def follow(self, items: Sequence[Item], max_steps: int) -> bool:
        """Execute inputs and waits. Return whether their end was reached without a violation."""
        session = self.session
        world = self.session.world
        script = Script(Program(tuple(items)), world, self._subject.target)
        with batched_steps(world):
            while session.violation is None and session.steps < max_steps:
                nudge = None
                while nudge is None and (
                    session.steps >= script.due
                    or (script.condition is not None and script.condition(session.view))
                ):
                    nudge = script.advance(session.steps)
                if nudge is None and script.due == NEVER:
                    return True
                if not self.take_next(nudge):
                    script.due = session.steps  # Quiescence ends every wait.
        return False

    def take_next(self, event: Event | None = None) -> bool:
        """Execute the given event, or else the next one. Return False if there is none."""
        enabled = self.session.world.enabled()
        timers = bisect_left(enabled, (int(Kind.TIMER),))
        externals = bisect_left(enabled, (FIRST_EXTERNAL,))
        event = event or min(enabled[externals:], key=lambda offered: offered[2], default=None)
        event = event or self._order.first(enabled[:timers], enabled[timers:externals])
        if event is None or self.session.violation is not None:
            return False
        if self._observer is not None:
            self._observer.before(event, enabled)
        step = self.session.take(event)
        if self._observer is not None:
            self._observer.after(step)
        self._order.note(step)
        return True

    def summarize(self) -> Step:
        """Return a synthetic boot step that lists all pending messages and timers, oldest first, so that
        a strategy can take over from here.
        """
        pending = self._order.pending()
        sent = [event for event in pending if event[0] == Kind.DELIVER]
        armed = [event for event in pending if event[0] == Kind.TIMER]
        return Step(self._boot.event, sent=sent, armed=armed)


def execute_from_start(
    subject: Subject,
    start: Start,
    strategy: Strategy,
    session: Session,
    *,
    program: Program,
    steps: int,
    observer: Observer | None = None,
    late_observer: Observer | None = None,
    overtime: Callable[[], int] = int,
) -> Outcome:
    """Execute a run like `execute`, but let the strategy begin only after the shared start.

    Args:
        observer: Sees the whole run.
        late_observer: Sees, like the strategy, only what follows the shared start.
    """
    world = subject.world
    seed = session.seed
    both = (
        Observers(observer, late_observer)
        if observer and late_observer
        else observer or late_observer
    )
    head = program.items[: start.prefix_items]
    rest = program.items[start.prefix_items :]
    if head and head != start.warm_up[: start.prefix_items]:  # The caller has replaced the prefix.
        start = Start()
    start = start.for_seed(seed)
    share_start(world, start.shared)
    if start.shared is None:
        return execute(
            subject,
            strategy,
            seed,
            program=program,
            steps=steps,
            observer=both,
            session=session,
            overtime=overtime,
        )
    steps += start.found_steps
    warm_up = _WarmUp(subject, session, observer)
    if warm_up.follow(start.warm_up, steps + 1):
        mark_branch_point(world)
        summary = warm_up.summarize()
        if late_observer is not None:
            late_observer.began(summary)
        if not strategy.begin(world, seed, summary):
            return Outcome(ExitReason.STRATEGY, session.steps)
    # Where the warm-up has failed or used up all steps, this only reports it.
    return execute(
        subject,
        strategy,
        seed,
        program=Program(rest),
        steps=steps,
        observer=both,
        session=session,
        overtime=overtime,
    )
