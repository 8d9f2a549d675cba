"""Preempt threads between statements in half of the runs, even if the target names no `switches`.

Without that, a search misses every race that involves no lock, and its user would have to know the
option. Since the target has not asked for it, what such a run finds is only a possible violation.
"""

from __future__ import annotations

from collections.abc import Mapping

from demi.core.target import TRY_SWITCHES, Profile
from demi.core.world import STATEMENTS, diagnostics_of
from demi.scheduler.execute import Subject

BLOCK_RUNS = 32
"""Blocks of so many seeds alternate between the target as it is and its instrumented variant."""
SOURCE_BYTES_MAX = 1_500_000
"""Instrumenting takes a few seconds for so much source. Larger packages are left out."""


def uninstrumented_modules(subject: Subject) -> Mapping[str, int]:
    """Return what `switches` could name, with sizes. Other worlds have no diagnostics before a run."""
    has_threads = subject.world.capabilities.turns == STATEMENTS
    return diagnostics_of(subject.world).uninstrumented_modules if has_threads else {}


def modules_to_try(subject: Subject, profile: Profile) -> list[str]:
    """Return the modules that a search instruments by itself, the smallest ones first if not all."""
    is_possible = TRY_SWITCHES in subject.target.unlisted and TRY_SWITCHES not in subject.config
    if not (is_possible and profile.interruptions):
        return []
    sizes, total, chosen = uninstrumented_modules(subject), 0, []
    for name in sorted(sizes, key=sizes.__getitem__):
        total += sizes[name]
        if total <= SOURCE_BYTES_MAX:
            chosen.append(name)
    return sorted(chosen)


def build_instrumented_subject(subject: Subject, profile: Profile) -> Subject | None:
    """Return the variant of a subject with those modules instrumented, if there is one."""
    modules = modules_to_try(subject, profile)
    return subject.variant({TRY_SWITCHES: ",".join(modules)}) if modules else None


def instrumented_for_seed(subject: Subject, profile: Profile, seed: int) -> Subject:
    """Return the subject in which the run of a seed takes place."""
    return (
        build_instrumented_subject(subject, profile) if seed // BLOCK_RUNS % 2 else None
    ) or subject
