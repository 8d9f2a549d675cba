"""A hunt on the command line: what it says of each event, and the progress while it searches.

Not here: the hunt (`demi/engine/hunt.py`), what a command asks for (`context.py`), the block of a violation
(`found.py`), the end of a hunt (`hunt_result.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.hunt_store import HuntStore, finding_message
from demi.console.hunt_summary import tell_notices, tell_refused, title
from demi.console.progress import ProgressLine, searching
from demi.console.session import CommandSession, PreparedHunt, on_cluster, trace_path, worker_count
from demi.console.violation import minimized, save_violating, show
from demi.core.errors import DivergenceError
from demi.core.formatting import plural
from demi.engine import hunt as hunting
from demi.engine.drivers import driver_for
from demi.engine.status import ProgressStats

if TYPE_CHECKING:
    from demi.fuzzer.results import HuntProgress, HuntResult
    from demi.trace.model import Trace


from demi.console.session import (
    ANY,
    ViolationFilter,
    draw_seed,
    make_subject,
    parse_sets,
    settings_words,
)
from demi.core.errors import UsageError
from demi.core.target import judging
from demi.engine.loader import LoadedTarget
from demi.engine.settings import DEFAULTS, RANDOM, Settings

Event = hunting.HuntEvent


def as_run(order: PreparedHunt, job: hunting.HuntJob) -> PreparedHunt:
    """What was asked for, with the seed and the number of runs of a search."""
    on = order.settings.on if job.engine else ""
    return replace(order, plan=job.plan, settings=replace(order.settings, runs=job.runs, on=on))


def job_of(session: CommandSession, order: PreparedHunt) -> hunting.HuntJob:
    """What was asked for, as the hunt takes it."""
    settings, plan = order.settings, order.plan
    keep = max(settings.max_violations, hunting.EACH_MAX) if plan.each else settings.max_violations
    engine = None
    if settings.on:
        engine = partial(on_cluster("hunt"), settings.on, order.loaded, order.config, keep=keep)
    return hunting.HuntJob(
        order.subject, plan, settings.runs, settings.max_time, keep, worker_count(settings),
        minimize=settings.minimize, new_only=order.new_only, cover=order.ui or session.watched,
        resumable=True, engine=engine, look=not settings.max_time,
    )  # fmt: skip


class HuntReporter:
    """Tells the events of a hunt.  found: the violations that count, so far.

    memory: of earlier hunts.  instead: tells an event itself, and then returns True.
    """

    def __init__(
        self,
        session: CommandSession,
        order: PreparedHunt,
        memory: HuntStore | None = None,
        instead: Callable[[Event], bool] = lambda event: False,
    ) -> None:
        self._session = session
        self._order = order
        self._memory = memory
        self._instead = instead
        self._there = set(trace_path(order.settings, "").parent.glob("*"))  # before this hunt
        self._screen = ExitStack()
        self._progress = ProgressLine(quiet=True)
        self._failed = False
        self.found: list[hunting.MinimizedViolation] = []

    def __enter__(self) -> HuntReporter:
        return self

    def __exit__(self, *error: object) -> None:
        self._screen.close()

    def stream(
        self, job: hunting.HuntJob, *, retry: bool = False, before: HuntResult | None = None
    ) -> hunting.Stream:
        """The hunt whose events are told here; its files are where the settings say."""

        def shrink(path: Path, trace: Trace, wanted: bool) -> hunting.MinimizedViolation:
            return minimized(
                self._session, self._order, path, trace, wanted=wanted, memory=self._memory
            )

        save = partial(save_violating, self._order.settings)
        return hunting.hunt(job, shrink, save=save, memory=self._memory, retry=retry, before=before)

    def __call__(self, event: Event | HuntProgress) -> None:
        match event:
            case hunting.Searching():
                self._searching(event.job)
            case hunting.Retried():
                self._retried(event)
            case hunting.Searched():
                self._screen.close()
                tell_notices(self._session, event.result.notices)
                tell_refused(self._session, as_run(self._order, event.job), event.result)
                self._instead(event)
            case hunting.Unsaved():
                self._unsaved(event)
            case hunting.KeptFinding():
                self._kept(event)
            case _:
                self._figures(event)

    def _searching(self, job: hunting.HuntJob) -> None:
        self._screen.close()
        on = self._order.settings.on if job.engine else ""
        name = title(self._order.loaded.target.name, job.plan, job.workers, on)
        self._progress = self._screen.enter_context(self._session.campaign(name, self._order.ui))
        self._job = job

    def _figures(self, now: HuntProgress) -> None:
        job, progress = self._job, self._progress
        progress.figures(figures(now, job, progress.elapsed))
        progress.tell(
            searching(
                self._order.loaded.target.name, now.runs, now.steps, progress.elapsed, job.plan.seed,
                job.seconds, job.runs,
            )
        )  # fmt: skip

    def _retried(self, event: hunting.Retried) -> None:
        from demi.console.messages import notice

        if event.seed is None:
            text = f"{plural(event.seeds + event.runs, 'run')} that failed before: no violation now"
            self._session.writer.note(notice("first", text, seeds=event.seeds, runs=event.runs))
            return
        text = f"seed {event.seed}, which failed before, fails again"
        if event.minimized:
            text = "a minimized run of an earlier hunt fails again"
        self._session.writer.note(notice("first", text, seed=event.seed))

    def _unsaved(self, event: hunting.Unsaved) -> None:
        """Say what was found all the same; the first failure ends the command, with commands for it."""
        from demi.console.messages import command, notice

        found, plan, spec = event.found, event.job.plan, self._order.loaded.spec
        repeats = not isinstance(event.error, DivergenceError)
        if repeats:
            text = f"{found.violation.fingerprint} with seed {found.seed}, but cannot save it"
            self._session.writer.note(notice("found", text, "bad", seed=found.seed))
        if self._failed:
            return
        self._failed = True
        words = [*self._order.words, "--strategy", plan.strategy, "--seed", found.seed, "-n", 1]
        check = command("check", spec, *self._session.words, "--seed", found.seed)
        self._session.again = (
            (command("fuzz", spec, *words, "--out", "ANOTHER/DIRECTORY"),)
            if repeats
            else (check, command("fuzz", spec, *words, "-j", 1))
        )

    def _kept(self, event: hunting.KeptFinding) -> None:
        small = event.small
        if event.counts:
            self.found.append(small)
            if not self._instead(event):
                show(self._session, as_run(self._order, event.job), small, last=event.last)
        elif small.place is not None:
            self._session.writer.detail(finding_message(small.place))
            for file in {small.original[0], small.path} - self._there:
                file.unlink(missing_ok=True)


def figures(now: HuntProgress, job: hunting.HuntJob, elapsed: float) -> ProgressStats:
    """Where a hunt stands, for its screen."""
    rate = now.runs / elapsed if elapsed > 0 else 0.0
    left = (job.runs - now.runs) / rate if rate else -1.0
    if job.seconds:
        rest = max(0.0, job.seconds - elapsed)
        left = min(left, rest) if left >= 0 else rest
    return ProgressStats(
        elapsed,
        {"runs": now.runs, "steps": now.steps, "classes": now.classes, "states": now.states},
        {"runs": job.runs},
        ("states", "classes") if now.classes < now.runs else ("states",),
        ("classes: runs that are not equivalent; states: different states of single nodes",),
        tuple(
            f"{one.violation.fingerprint}  run {one.number}, seed {one.seed}, step "
            f"{one.violation.step + 1}: {one.violation.detail.text}"
            for one in now.found
        ),
        left,
    )


def prepare(
    session: CommandSession,
    loaded: LoadedTarget,
    settings: Settings,
    bug: str = "",
    sets: list[str] | None = None,
    looked_for: ViolationFilter = ANY,
) -> PreparedHunt:
    """From the options of a hunt to its plan, also for `@demi.test`.

    Raises UsageError and TargetError before anything runs.
    """
    from demi.fuzzer.plan import make_plan

    config = session.config(loaded, bug, sets or [])
    target = judging(loaded.target, config, looked_for.only, looked_for.ignored)
    loaded = replace(loaded, target=target)
    known = target.bugs.get(bug) or target.bugs.get(f"{target.name}-{bug}")
    wanted = looked_for.expect or (known.finds if known else "")
    seed = driver_for(target).first_seed(
        draw_seed(settings), chosen_by_user=settings.seed != RANDOM
    )
    plan = make_plan(
        target, config, parse_sets(target, sets or []), settings.strategy, settings.depth, settings.steps,
        seed=seed, wanted=wanted, events_min=settings.min_events, each=looked_for.each,
        only=looked_for.only,
    )  # fmt: skip
    subject = make_subject(target, config)
    try:
        subject.check_expected(wanted)
    except UsageError:
        subject.world.close()
        raise
    words = [*settings_words(bug, sets or []), *looked_for.words]
    for key in ("depth", "steps", "min_events"):
        if getattr(settings, key) != getattr(DEFAULTS, key):
            words += ["--" + key.replace("_", "-"), str(getattr(settings, key))]
    return PreparedHunt(loaded, settings, config, subject, plan, bug, tuple(words))
