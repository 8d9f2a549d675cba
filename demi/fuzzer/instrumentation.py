"""Run half of a search of threads on a variant of the target that can show more than the target asks for.

The variant preempts threads between statements even if the target names no `switches`, and notices
hangs and logged errors that no invariant asks about. Without it, a search misses every race without a
lock, and its user would have to know the option. Since the target has not asked for any of this, what
such a run finds is only a possible violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from demi.core.exercise import Exercise
from demi.core.target import (
    LATENCY,
    TIME_SLICES,
    TRIED,
    TRY_BEYOND,
    TRY_HANGS,
    TRY_IMPORTS,
    TRY_LOGS,
    TRY_SWITCHES,
)
from demi.core.world import STATEMENTS, diagnostics_of
from demi.fuzzer.hangs import is_hang_check
from demi.fuzzer.latency import can_start, with_latency_for_seed
from demi.fuzzer.plan import FuzzPlan, has_loop_tactics, with_drawn_settings
from demi.fuzzer.survey import is_closed, shape_of
from demi.fuzzer.tactics import LENGTH_MARGIN
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Observer

BLOCK_RUNS = 8
"""Blocks of so many seeds alternate between the target as it is and its variant. They are short, so that
a short search gets its share of both."""
IMPORT_RUNS = 2
"""So many runs of a variant's block let threads race in imports instead, if they import lazily."""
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
    total, chosen = 0, []
    for name in sorted(sizes, key=lambda name: (sizes[name], name)):
        total += sizes[name]
        if total <= SOURCE_BYTES_MAX:
            chosen.append(name)
    return chosen


def build_variant(subject: Subject, plan: FuzzPlan) -> Subject | None:
    """Return the variant of the system under test, or None if it needs none or cannot be built."""
    if not has_variant(subject, plan):
        return None
    shape, profile, settings = shape_of(subject, plan), plan.profile, {}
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
    # Among several nodes, a server whose loop starts late would refuse its clients.
    is_alone = len(subject.world.names) == 1 and LATENCY not in subject.config
    if settings and is_alone and shape.starts_event_loop:
        variant = subject.variant({**settings, LATENCY: TRIED})
        if variant is not None and can_start(variant):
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
        yield with_latency_for_seed(subject, plan.seed + number), plan
    elif not has_variant(subject, plan):
        yield subject, plan
    elif shape_of(subject, plan, observer).needs_time_slices:
        yield build_variant(subject, plan) or subject, plan
    else:
        yield _alternate(subject, plan, plan.seed + number)


def _alternate(subject: Subject, plan: FuzzPlan, seed: int) -> tuple[Subject, FuzzPlan]:
    """Return the system under test or its variant, by the seed's block, with the plan for that run."""
    pairs, is_odd = divmod(seed // BLOCK_RUNS, 2)
    has_import_turn = is_odd and seed % BLOCK_RUNS >= BLOCK_RUNS - IMPORT_RUNS
    if has_import_turn and (variant := build_import_variant(subject, plan)):
        skipped = seed - pairs * IMPORT_RUNS - seed % IMPORT_RUNS
        return variant, replace(plan, skipped_seeds=skipped, only_preempts=True)
    variant = build_variant(subject, plan) if pairs or is_odd else None
    if variant is None:
        return subject, plan
    if is_odd and (steps := extended_step_limit(subject, plan)):
        plan = replace(plan, steps=steps, profile=replace(plan.profile, steps=steps))
    skipped = (pairs + is_odd) * BLOCK_RUNS
    return (
        variant if is_odd else subject,
        replace(plan, skipped_seeds=skipped, only_preempts=bool(is_odd)),
    )
