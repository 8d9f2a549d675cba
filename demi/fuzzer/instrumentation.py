"""Build the variants of a target, on which a search makes some of its runs.

A variant is the same system with settings that let it do more than the target asks for. `recipe.py`
deals the variants to the runs, and this module finds out which settings each one needs:

- For asyncio services, `latency` lets other events happen while a service connects or awaits an executor.
- For processes, `holds` lets single threads wait before their source lines.
- For Python threads, the variant preempts between statements even if the target names no `switches`, and
  notices hangs and logged errors that no invariant asks about. Without it, a search would miss every race
  in code without locks, unless its user knew that option.

The user has not chosen these settings, so what only a variant shows is reported as a possible violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from weakref import WeakKeyDictionary

from demi.core.errors import DemiError
from demi.core.exercise import Exercise
from demi.core.target import (
    EPISODES,
    HOLDS,
    LATENCY,
    TIME_SLICES,
    TRIED,
    TRY_BEYOND,
    TRY_HANGS,
    TRY_IMPORTS,
    TRY_LOGS,
    TRY_SWITCHES,
)
from demi.core.world import CALLS, STATEMENTS, World, diagnostics_of
from demi.fuzzer import tactics
from demi.fuzzer.hangs import is_hang_check
from demi.fuzzer.plan import FuzzPlan, has_loop_tactics, with_drawn_settings
from demi.fuzzer.recipe import LENGTH_MARGIN, choose_holding, choose_variant
from demi.fuzzer.survey import is_closed, shape_of
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer

IMPORTED_BYTES_MAX = 1_500_000
"""Each of these runs repeats the imports, which takes a fraction of a second for so much source."""
SOURCE_BYTES_MAX = 1_500_000
"""Instrumenting takes a few seconds for so much source. The limit applies once to whole packages, and
once to the single modules of other packages."""


def uninstrumented_modules(subject: Subject) -> Mapping[str, int]:
    """Return the source size of each module to which the `switches` setting could add preemption points.
    The result is empty unless the target runs Python threads.
    """
    has_threads = subject.world.capabilities.turns == STATEMENTS
    return diagnostics_of(subject.world).uninstrumented_modules if has_threads else {}


def has_variant(subject: Subject, plan: FuzzPlan) -> bool:
    """Return whether a search may run a variant of this system under test."""
    is_possible = TRY_SWITCHES in subject.target.unlisted and TRY_SWITCHES not in subject.config
    return is_possible and plan.profile.interruptions > 0 and not plan.vary


def modules_to_try(subject: Subject, plan: FuzzPlan) -> list[str]:
    """Return the modules to which a search adds preemption points without being asked.

    These are the packages that the programs import themselves, and of all other packages, and of those
    that are too large, the modules whose code ordinary runs execute.
    """
    if not has_variant(subject, plan):
        return []
    packages = _smallest(uninstrumented_modules(subject))
    executed = shape_of(subject, plan).executed_modules
    others = {name: size for name, size in executed.items() if name.split(".")[0] not in packages}
    return sorted({*packages, *_smallest(others)})


def _smallest(sizes: Mapping[str, int]) -> list[str]:
    """Return the smallest modules that together have at most `SOURCE_BYTES_MAX` of source."""
    total = 0
    chosen = []
    for name in sorted(sizes, key=lambda name: (sizes[name], name)):
        total += sizes[name]
        if total <= SOURCE_BYTES_MAX:
            chosen.append(name)
    return chosen


def _variant_settings(subject: Subject, plan: FuzzPlan) -> dict[str, str]:
    """Return the settings that the variant of a threaded system adds, if it needs one."""
    if not has_variant(subject, plan):
        return {}
    shape = shape_of(subject, plan)
    profile = plan.profile
    settings = {}
    if modules := modules_to_try(subject, plan):
        settings[TRY_SWITCHES] = ",".join(modules)
        # After an input or a fault, a program may have a good reason to wait or to log an error.
        has_no_inputs = is_closed(profile)
        if has_no_inputs and not subject.invariants and not shape.logs_errors:
            settings[TRY_LOGS] = ",".join(shape.finished_programs)
        if not any(map(is_hang_check, subject.invariants)):
            settings[TRY_HANGS] = ",".join(shape.finished_programs if has_no_inputs else ())
    if shape.steps_to_end:
        settings[TRY_BEYOND] = str(plan.steps)
    if shape.needs_time_slices:
        settings[TIME_SLICES] = "true"
    return settings


def build_variant(subject: Subject, plan: FuzzPlan) -> Subject | None:
    """Return the variant of a threaded system, or None if it needs none or cannot be built."""
    settings = _variant_settings(subject, plan)
    # Among several nodes, a server whose loop starts late would refuse its clients.
    is_alone = len(subject.world.names) == 1 and LATENCY not in subject.config
    if settings and is_alone and shape_of(subject, plan).starts_event_loop:
        variant = subject.variant({**settings, LATENCY: TRIED})
        if variant is not None and _can_start(variant):
            return variant
    return subject.variant(settings) if settings else None


def extended_step_limit(subject: Subject, plan: FuzzPlan) -> int:
    """Return the step limit of the variant's runs if the program needs more than the plan's, or else 0."""
    return (
        int(LENGTH_MARGIN * shape_of(subject, plan).steps_to_end)
        if has_variant(subject, plan)
        else 0
    )


def build_import_variant(subject: Subject, plan: FuzzPlan) -> Subject | None:
    """Return the variant in which threads race in lazy imports, or None if there are none to race in."""
    sizes = shape_of(subject, plan).contested_imports
    packages = sorted(name for name, size in sizes.items() if size <= IMPORTED_BYTES_MAX)
    variant = subject.variant({TRY_IMPORTS: ",".join(packages)}) if packages else None
    if variant is None:
        return None
    shape = shape_of(variant, plan)
    # A module that cannot be executed twice in one process fails in every run but the first.
    return variant if shape.crashed_runs < shape.runs - 1 else None


def record_failed_variants(subject: Subject) -> Exercise:
    """Return the record that a part of the search is missing, because its variant could not be built."""
    return Exercise(failed_tactics=dict(subject.failed_variants))


@contextmanager
def drawn(
    subject: Subject, plan: FuzzPlan, number: int, observer: Observer | None = None
) -> Iterator[tuple[Subject, FuzzPlan]]:
    """Yield, as a context manager, the system under test and the plan for run `number`.

    Args:
        observer: Sees the ordinary runs that decide on the variant, if they have not been made yet.
    """
    if plan.vary:
        with with_drawn_settings(subject, plan, number) as own:
            yield own
    elif has_loop_tactics(subject.world, plan):
        yield _deal_latency(subject, plan, plan.seed + number)
    elif HOLDS in subject.target.unlisted:
        yield _deal_holds(subject, plan, plan.seed + number, observer)
    elif not has_variant(subject, plan):
        yield subject, plan
    elif shape_of(subject, plan, observer).needs_time_slices:  # No plain run could end.
        variant = build_variant(subject, plan)
        yield (
            (variant, replace(plan, variant=tactics.STATEMENTS.name))
            if variant
            else (subject, plan)
        )
    else:
        yield _deal_statements(subject, plan, plan.seed + number)


def _deal_latency(subject: Subject, plan: FuzzPlan, seed: int) -> tuple[Subject, FuzzPlan]:
    """Return the system and the plan for a run of asyncio services: with latency if its seed is dealt that.

    If the user has set `latency`, every run keeps that setting.
    """
    if LATENCY not in subject.target.unlisted or LATENCY in subject.config:
        return subject, plan
    dealt = choose_variant(plan, seed, tactics.PLAIN, tactics.LATENCY)
    if dealt.variant == tactics.PLAIN.name:
        return subject, dealt
    variant = subject.variant({LATENCY: TRIED})
    return (variant, dealt) if variant is not None and _can_start(variant) else (subject, plan)


def _deal_holds(
    subject: Subject, plan: FuzzPlan, seed: int, observer: Observer | None
) -> tuple[Subject, FuzzPlan]:
    """Return the system and the plan for a run of processes: with holds if its seed is dealt them."""
    given = str(subject.config.get(HOLDS, "")).lower()
    can_preempt = subject.world.capabilities.turns == CALLS and plan.profile.interruptions > 0
    if given == "false" or not can_preempt or plan.strategy == EPISODES:
        return subject, plan
    if (dealt := choose_holding(plan, seed, is_asked_for=bool(given))) is None:
        return subject, plan
    variant: Subject | None = subject
    if not given:
        # The variant needs a start of its own, so it is made only for threads that have lines.
        nodes = {
            subject.world.names[at] for at in shape_of(subject, plan, observer).nodes_with_lines
        }
        has_lines = nodes - {*plan.profile.installed_servers}
        variant = subject.variant({HOLDS: TRIED}) if has_lines else None
    if variant is None or not _has_lines(variant, plan, observer):
        return subject, plan
    return variant, dealt


def _has_lines(subject: Subject, plan: FuzzPlan, observer: Observer | None) -> bool:
    """Return whether the survey of a system with holds has seen source lines at which threads can wait.

    To report its lines, a program has to load code of demi's. If the survey then fails, the answer is
    False, and the search goes on without holds.
    """
    if subject.world not in _starts:
        try:
            _starts[subject.world] = bool(shape_of(subject, plan, observer).lines)
        except DemiError:
            _starts[subject.world] = False
    return _starts[subject.world]


def _deal_statements(subject: Subject, plan: FuzzPlan, seed: int) -> tuple[Subject, FuzzPlan]:
    """Return a threaded system or one of its variants, with the plan for that run."""
    if not _variant_settings(subject, plan):
        return subject, plan
    imports = [tactics.IMPORTS] if shape_of(subject, plan).contested_imports else []
    dealt = choose_variant(plan, seed, tactics.PLAIN, tactics.STATEMENTS, *imports)
    if dealt.variant == tactics.PLAIN.name:
        return subject, dealt
    if dealt.variant == tactics.IMPORTS.name and (variant := build_import_variant(subject, plan)):
        return variant, dealt
    if (variant := build_variant(subject, plan)) is None:
        return subject, plan
    if steps := extended_step_limit(subject, plan):
        dealt = replace(dealt, steps=steps, profile=replace(plan.profile, steps=steps))
    return variant, replace(dealt, variant=tactics.STATEMENTS.name)


_starts = WeakKeyDictionary[World, bool]()


def _can_start(subject: Subject) -> bool:
    """Return whether a system starts without an error, such as that of an invariant which reads a state
    that is not there yet.
    """
    if subject.world not in _starts:
        try:
            subject.session(0).start()
        except DemiError:
            _starts[subject.world] = False
        else:
            _starts[subject.world] = True
    return _starts[subject.world]
