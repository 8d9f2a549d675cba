"""Give half of the runs more preemption points than the target asks for, by a setting of their own.

Threads are preempted between statements, even if the target names no `switches`. Without that, a search
misses every race that involves no lock, and its user would have to know the option. Since the target
has not asked for it, what such a run finds is only a possible violation.

In a third of their runs, asyncio services get `latency` in the same way, so that other events can happen
while they connect or await an executor.
"""

from __future__ import annotations

from collections.abc import Mapping
from weakref import WeakKeyDictionary

from demi.core.errors import DemiError
from demi.core.target import LATENCY, TRIED, TRY_SWITCHES, Profile
from demi.core.world import STATEMENTS, World, diagnostics_of
from demi.scheduler.execute import Subject

BLOCK_RUNS = 32
"""Blocks of so many seeds alternate between the target as it is and its instrumented variant."""
LATENCY_BLOCK_RUNS = 30
"""The same for `latency`. It is a multiple of the period in which runs arrange meetings."""
SOURCE_BYTES_MAX = 1_500_000
"""Instrumenting takes a few seconds for so much source. Larger packages are left out."""

_starts = WeakKeyDictionary[World, bool]()


def uninstrumented_modules(subject: Subject) -> Mapping[str, int]:
    """Return the source size of each module to which the `switches` setting could add preemption points.
    The result is empty unless the target runs Python threads.
    """
    has_threads = subject.world.capabilities.turns == STATEMENTS
    return diagnostics_of(subject.world).uninstrumented_modules if has_threads else {}


def modules_to_try(subject: Subject, profile: Profile) -> list[str]:
    """Return the modules to which a search adds preemption points without being asked, smallest first up
    to `SOURCE_BYTES_MAX` of source.
    """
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
    """Return a variant of the system under test with preemption points in the `modules_to_try`, or None
    if there are no such modules.
    """
    modules = modules_to_try(subject, profile)
    return subject.variant({TRY_SWITCHES: ",".join(modules)}) if modules else None


def instrumented_for_seed(subject: Subject, profile: Profile, seed: int) -> Subject:
    """Return the system under test for a seed. Blocks of seeds alternate between the plain one and its
    variant with extra preemption points.
    """
    return (
        build_instrumented_subject(subject, profile) if seed // BLOCK_RUNS % 2 else None
    ) or subject


def with_latency_for_seed(subject: Subject, seed: int) -> Subject:
    """Return the asyncio services for a seed. One block of seeds in three gets their variant with
    `latency`, unless the user has set that or the invariants rely on a start without it.
    """
    is_possible = LATENCY in subject.target.unlisted and LATENCY not in subject.config
    if not (is_possible and has_latency(seed)):
        return subject
    variant = subject.variant({LATENCY: TRIED})
    return variant if variant is not None and _can_start(variant) else subject


def has_latency(seed: int) -> bool:
    """Return whether a seed belongs to a block with latency."""
    return seed // LATENCY_BLOCK_RUNS % 3 == 1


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


def rank_in_variant(seed: int) -> int:
    """Return how many lower seeds are like this one in having latency or not."""
    block, position = divmod(seed, LATENCY_BLOCK_RUNS)
    rounds, index = divmod(block, 3)
    return (
        rounds if has_latency(seed) else 2 * rounds + index // 2
    ) * LATENCY_BLOCK_RUNS + position
