"""What the pytest plugin does once a test asks for it: hunt, drive by hand, replay; and say what failed.

A failing test should end as a command of the same purpose does, so the hunt of a test
is the hunt of `demi fuzz` with its words caught, and only the picture is added.

Not here: pytest (`demi/pytest_plugin.py` imports this module only when it is needed).
"""

from __future__ import annotations

import contextlib
import io
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from demi.console.hunt import HuntReporter, job_of, prepare
from demi.console.hunt_store import HuntStore
from demi.console.hunt_summary import in_one_line
from demi.console.minimize import target_words
from demi.console.session import CommandSession, ViolationFilter, make_subject, not_default
from demi.console.writer import HumanWriter
from demi.core.errors import DemiError, NothingTested, UsageError
from demi.core.invariant import Invariant, same_bug
from demi.core.target import Target, as_target, configure, configure_recorded
from demi.core.world import World
from demi.engine.api import replay as again
from demi.engine.api import tests_nothing
from demi.engine.loader import LoadedTarget, load_recorded, load_target
from demi.engine.settings import RANDOM
from demi.interpose.python.process_setup import require
from demi.render.lanes import render
from demi.scheduler.replay import Driver, follow, replay
from demi.trace.codec import load, save
from demi.trace.model import Trace

CELLS = 100  # columns of the picture in a report

ROWS_MAX = 60  # a longer picture hides the rest of the report; the last rows matter

SEED = 0  # where nothing says otherwise: the same test does the same runs

EXPECTED = ("passed", "violated")


@dataclass(frozen=True, slots=True)
class HuntRequest:
    """What a test wants to hunt.  given: settings by name, as `[tool.demi]` spells them.

    arguments: of the test; those with the name of a setting of the target set it.
    """

    target: str | Target
    bug: str = ""
    set: Mapping[str, Any] = field(default_factory=dict)
    expect: str = ""
    given: Mapping[str, Any] = field(default_factory=dict)
    arguments: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PytestOptions:
    """The command line's: settings that win over the test's own, profile, root of the project.

    update: record traces again where that helps.
    """

    root: Path
    profile: str = ""
    given: Mapping[str, Any] = field(default_factory=dict)
    update: bool = False


@dataclass(frozen=True, slots=True)
class FailedTest:
    """Why a test fails: the words, and the picture with the commands to paste next."""

    words: str
    picture: str


def _invariants(returned: object) -> tuple[Invariant, ...]:
    """What the function of a test returned.  Raises UsageError for anything else."""
    own = tuple(returned) if isinstance(returned, Iterable) else ()
    if own and all(hasattr(one, "name") and hasattr(one, "doc") for one in own):
        return own
    raise UsageError(
        f"the test returned a {type(returned).__name__}, not a list of invariants",
        remedy="return nothing to check the invariants of the target",
    )


def hunt_for(
    wish: HuntRequest,
    options: PytestOptions,
    invariants: Sequence[Invariant] | None = None,
    spec: str = "",
    report: Callable[[str], object] = str,
) -> FailedTest | None:
    """Hunt; None when nothing was found.  invariants: instead of the target's own.

    spec: how a command finds a target that was given as an object.  report: gets a line that says what
    happened in the runs of a hunt that found nothing.  Raises DemiError.
    """
    from demi.fuzzer.run import drain_events  # few tests that are collected hunt

    buffer = io.StringIO()
    session = CommandSession(
        HumanWriter(buffer, buffer, "never"), quiet=True, profile=options.profile
    )
    with contextlib.chdir(options.root):
        loaded = find(session, wish.target, spec)
        if invariants is not None:
            own = _invariants(invariants)
            loaded = replace(loaded, target=replace(loaded.target, invariants=lambda config: own))
        given = {"workers": 1, **wish.given, **options.given}
        settings = session.settings(loaded.spec, given)
        free = settings.seed == RANDOM
        if free and "seed" not in given:
            settings = replace(settings, seed=SEED)
        drawn = {k: v for k, v in wish.arguments.items() if k in loaded.target.defaults}
        words = [f"{key}={value}" for key, value in {**wish.set, **drawn}.items()]
        job = prepare(session, loaded, settings, wish.bug, words, ViolationFilter(wish.expect))
        with job.subject:
            wanted = replace(job_of(session, job), resumable=False)
            memory = HuntStore(session, job, "fuzz")
            with HuntReporter(session, job, memory) as tell:
                result = drain_events(tell.stream(wanted, retry=free), tell).checked().result
        if result.interrupted:
            raise KeyboardInterrupt
        if not result.runs and result.timed_out:
            raise UsageError("the time was up within the first run", remedy="raise max_time=")
        if not result.runs:
            raise UsageError("nothing ran: the budget allows no run", remedy="raise runs=")
        if not tell.found and result.refused:
            raise result.refused[0].error
        if not tell.found and result.blind is not None and result.activity.chose:
            raise UsageError(f"tests nothing: {result.blind.why}", remedy=result.blind.remedy)
        if not tell.found:  # where nothing is a choice, one run may be all that the test wants
            report(in_one_line(result))
            return None
        return _failed(buffer.getvalue(), tell.found[0].trace)


def find(session: CommandSession, target: str | Target, spec: str = "") -> LoadedTarget:
    """A target by name, path or object."""
    made = as_target(target)
    if made is not None:
        loaded = LoadedTarget(made, spec or made.name, spec)
    else:
        loaded = load_target(str(target), session.configuration)
    require(loaded.target.hash_seed)
    return loaded


def _failed(said: str, trace: Trace) -> FailedTest:
    words, _, commands = said.partition("\nnext ")
    rows = render(trace, CELLS)
    if len(rows) > ROWS_MAX:
        rows = render(trace, CELLS, first=max(1, len(trace) - ROWS_MAX + 15))
    after = f"\n\nnext {commands.rstrip()}" if commands else ""
    return FailedTest(words.rstrip(), "\n".join(row.rstrip() for row in rows) + after)


# ---- by hand


class HandDriven:
    """`demi_world(target)`: a run to drive by event names; see `Driver`."""

    def __init__(self, driver: Driver, world: World) -> None:
        self._driver = driver
        self._world = world

    @property
    def enabled(self) -> tuple[str, ...]:
        """Ids of the deliveries and timers that may happen now."""
        return self._driver.enabled

    @property
    def violation(self) -> str | None:
        """The fingerprint of what broke, None so far."""
        found = self._driver.violation
        return found.fingerprint if found else None

    @property
    def trace(self) -> Trace:
        """The run so far."""
        return self._driver.trace()

    def take(self, *event_ids: str, args: object = None) -> None:
        """Let events happen, in this order.  args: the content of an input from outside."""
        for event_id in event_ids:
            self._driver.take(event_id, args)

    def state(self, node: str) -> Any:
        """What the target observes of a node; None while it is down."""
        names = list(self._world.names)
        if node not in names:
            raise UsageError(f"no node {node!r}", remedy="known: " + ", ".join(names))
        return self._world.observe().state(names.index(node))

    def close(self) -> None:
        """Release the world."""
        self._world.close()


def drive(
    target: str | Target, options: PytestOptions, seed: int, bug: str, sets: Any
) -> HandDriven:
    """A fresh run of a target.  Raises DemiError."""
    session = CommandSession(HumanWriter(io.StringIO(), io.StringIO()), quiet=True)
    with contextlib.chdir(options.root):
        loaded = find(session, target)
        subject = make_subject(loaded.target, configure(loaded.target, bug, sets))
    return HandDriven(Driver(subject, seed), subject.world)


def recorded(path: Path, options: PytestOptions, target: str, expect: str) -> FailedTest | None:
    """Replay a trace.  expect: `passed` (the bug is gone) or `violated` (it still reproduces).

    Raises DemiError when it cannot be replayed at all.
    """
    if expect not in EXPECTED:
        raise UsageError(f"expect may not be {expect!r}", remedy="passed or violated")
    session = CommandSession(HumanWriter(io.StringIO(), io.StringIO()), quiet=True)
    with contextlib.chdir(options.root):
        trace = load(path)
        require(trace.header.hash_seed)
        if expect == "violated":
            return _reproduces(session, trace, target, path if options.update else None)
        loaded = load_recorded(trace.header.target, target, session.configuration)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", NothingTested)  # it is said below
            done = again(trace, loaded.target, lenient=True)
        seen = done.violation
        shown = path.relative_to(options.root) if path.is_relative_to(options.root) else path
        words = " ".join(target_words(loaded, trace))
        tail = f" {words}" if words else ""
        if tests_nothing(trace, done):
            left = len(trace) - len(done.absent)
            said = (
                f"{shown} tests nothing any more: {left} of its {len(trace)} events can still happen,"
                f" without {done.absent[0]} and others.  Find the bug again, or delete the trace\n"
                f"next      demi fuzz {loaded.spec}\n          demi replay {shown} --lenient{tail}"
            )
            return _failed(said, trace)
        if seen is None:
            return None
        config = configure_recorded(loaded.target, trace.header.config)
        settings, today = not_default(loaded.target, config)
        mended = f"\nsettings  it has {settings}, which is not the default now" if settings else ""
        other = " ".join(["", "--lenient", *today]) if settings else ""
        said = (
            f"VIOLATED {seen.fingerprint} by {shown}: the {len(trace)} recorded events still break it"
            f"{mended}\n"
            f"next      demi view {shown}{tail}\n          demi replay {shown}{tail}{other}"
        )
        return _failed(said, trace)


def _reproduces(
    session: CommandSession, trace: Trace, target: str, update: Path | None
) -> FailedTest | None:
    """update: the file that is written anew where the violation can still be shown."""
    _, subject = session.recorded(trace, target)
    with subject:
        divergence = replay(subject, trace).divergence
        if divergence is None:
            return None
        now = follow(subject, trace)[0] if update is not None else trace
    want, got = trace.violation, now.violation
    if update is not None and want and got and same_bug(want.fingerprint, got.fingerprint):
        save(now, update)
        return None
    lost = "" if update is None else ", and its events no longer show the violation"
    said = f"the trace does not reproduce{lost}: {divergence.brief()}"
    return FailedTest(said, divergence.describe())


def error_text(error: DemiError) -> str:
    """An error of demi as the words of a failing test."""
    return f"demi: {error}"
