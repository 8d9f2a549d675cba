"""Define how runs share an expensive start, and the protocol of worlds that branch from checkpoints."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple, Protocol, runtime_checkable

from demi.core.world import World, supports

AFTER_BOOT = -1
"""As `SharedStart.inputs`: only the start of the programs is shared, and no event."""
ALL_INPUTS = 1_000_000
"""As `SharedStart.inputs`: more than any run has, so that no input ends the start."""


class SharedStart(NamedTuple):
    """The rule by which the runs of several seeds begin with the same random numbers.

    Only such runs can continue from one checkpoint. The rule holds with and without checkpoints, and a
    trace records it.
    """

    seeds: int
    """So many consecutive seeds begin alike; 0 for all of them."""
    inputs: int
    """So many external events belong to the start. With the next one, the nodes begin to draw from the
    run's own seed."""
    steps: int = 0
    """Unless it is 0, they do so after this many events at the latest, even in a run without faults."""
    stripped: int = 1
    """Whether Go programs without debug information do so too, as 1 or 0."""

    def seed_for(self, seed: int) -> int:
        """Return the seed with which the programs start in the run that has the given seed."""
        return seed - seed % self.seeds if self.seeds else 0


@runtime_checkable
class SupportsBranching(Protocol):
    """A world that skips the beginning of a run if it has a checkpoint of an equal beginning."""

    shared_start: SharedStart | None
    """The rule for the runs from the next reset on."""

    def mark_branch_point(self) -> None:
        """Announce that many runs will continue from the current state, so that it gets a checkpoint."""

    def end_shared_start(self, steps: int) -> None:
        """Switch to the run's own seed after the `steps` that it has taken, and enter that in the rule."""

    def take_over(self) -> None:
        """Checkpoint the current state and make sure that the live processes are in it, so that a
        debugger may modify them.

        The rest of the run leaves no checkpoints.
        """

    def starting_cold(self) -> AbstractContextManager[None]:
        """Return a context in which runs neither use nor take checkpoints."""

    def expect_power_loss(self, is_expected: bool) -> None:
        """Say whether the coming runs may lose power. A wrong answer costs only time."""

    def expect_repeats(self, seed: int) -> None:
        """Announce that the next run, which has this seed, will be repeated and needs checkpoints."""

    def recall_runs(self, is_allowed: bool) -> None:
        """Say whether a run that equals an earlier one may be answered without executing it.

        Such a run cannot show that the system is not deterministic.
        """

    def keep_few_checkpoints(self) -> None:
        """Lower the limit of checkpoints for good, because later runs seldom return to old ones."""

    def repeats_costly_boot(self) -> bool:
        """Return whether the programs have computed for long at their start, in a way that depends on the
        seed. The answer rests on real time, so no run may depend on it.
        """

    def count_processor_seconds(self) -> float:
        """Return the real CPU time that the living programs have used, which differs from run to run."""

    def count_system_calls(self) -> int:
        """Return the number of intercepted calls in this run, a measure of its cost that repeats."""


def shared_start_of(world: World) -> SharedStart | None:
    """Return the rule by which the world's runs begin, if they share their start."""
    return world.shared_start if supports(world, SupportsBranching) else None


def share_start(world: World, start: SharedStart | None) -> None:
    """Set which seeds' runs begin with the same random numbers, so that they can share a checkpoint; None
    turns sharing off. Worlds without branching ignore this.
    """
    if supports(world, SupportsBranching):
        world.shared_start = start


def mark_branch_point(world: World) -> None:
    """Ask for a checkpoint of the current state, if the world takes any."""
    if supports(world, SupportsBranching):
        world.mark_branch_point()


def end_shared_start(world: World, steps: int) -> None:
    """End a shared start whose length was not known when the run began."""
    if supports(world, SupportsBranching):
        world.end_shared_start(steps)


def expect_repeats(world: World, seed: int) -> None:
    """Announce that later runs will begin like the next one, which has this seed."""
    if supports(world, SupportsBranching):
        world.expect_repeats(seed)


def leave_shared_path(world: World) -> None:
    """Announce that no run will repeat the rest of this one, which a world then need not remember."""
    if supports(world, SupportsBranching) and hasattr(type(world), "leave_shared_path"):
        world.leave_shared_path()  # type: ignore[attr-defined]


def recall_runs(world: World, is_allowed: bool) -> None:
    """Let a world with checkpoints answer repeated runs from memory, or make it execute them again."""
    if supports(world, SupportsBranching):
        world.recall_runs(is_allowed)


def keep_few_checkpoints(world: World) -> None:
    """Make a world with checkpoints keep fewer of them from now on, to save memory."""
    if supports(world, SupportsBranching):
        world.keep_few_checkpoints()


def take_over(world: World) -> None:
    """Prepare the programs of a world for a debugger that attaches between two steps."""
    if supports(world, SupportsBranching):
        world.take_over()


def starting_cold(world: World) -> AbstractContextManager[None]:
    """Return a context in which every run really starts its programs, as a verification must."""
    return world.starting_cold() if supports(world, SupportsBranching) else nullcontext()


def estimate_cold_seconds(world: World) -> float:
    """Return the wall time that the latest repeated run takes from a cold start, or 0 if that is unknown."""
    estimate = getattr(type(world), "estimate_cold_seconds", None)
    return float(estimate(world)) if estimate else 0.0


def count_system_calls(world: World) -> int:
    """Return the system calls of the present run, or 0 if the world does not count them."""
    return world.count_system_calls() if supports(world, SupportsBranching) else 0
