"""Take a cluster through one run: its start, the disturbance of some kind of run, and the target's postfix.

Messages and timers always follow the default schedule. `scheduler/clusters/ending.py` ends the run.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf

from demi.core.events import Event, number
from demi.core.exercise import Exercise
from demi.core.target import EPISODES, Profile, Target
from demi.core.world import Step, World
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.scheduler.clusters.executor import InstructedStrategy
from demi.scheduler.clusters.instructions import FollowItems, Instruction, Instructions, Proceed
from demi.scheduler.clusters.roles import Cluster, list_fixed, list_upgradable
from demi.scheduler.outcome import Outcome
from demi.scheduler.session import Session

Disturbance = Callable[[ClusterRun], Instructions[None]]
"""What a run does to a cluster that has started. It may leave faults in force for the ending."""


def follow_prefix(target: Target, profile: Profile, done: int) -> list[Instruction]:
    """Return the opening of a run whose shared start has executed some items of the target's prefix."""
    fixed = number((*profile.prefix, *profile.postfix))
    return [FollowItems(fixed[done : len(profile.prefix)], target)]


class ClusterStrategy(InstructedStrategy):
    """The strategy of each run that chooses its faults while it goes on.

    Args:
        opening: The orders for what is left of the target's prefix.
        final_seconds: For how long the run goes on after a postfix. A search lets its step limit decide.

    Attributes:
        run: It exists once the cluster has started.
        on_overdue: See `OverdueWatch.on_missed`.
    """

    name = EPISODES

    def __init__(
        self,
        session: Session,
        target: Target,
        profile: Profile,
        opening: Sequence[Instruction],
        disturb: Disturbance,
        final_seconds: float = inf,
    ) -> None:
        cluster = Cluster(list_fixed(profile), (), list_upgradable(profile), profile.steady_clients)
        super().__init__(session, cluster)
        self._target = target
        self._profile = profile
        self._opening = opening
        self._disturb = disturb
        self._final_seconds = final_seconds
        self.run: ClusterRun | None = None
        self.on_overdue: Callable[[Outcome], None] = lambda outcome: None

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        super().begin(world, seed, boot)
        self.executor.overdue.on_missed = self.on_overdue
        self.run = ClusterRun(self.executor, self._profile)
        return True

    @property
    def may_overrun(self) -> bool:
        """Whether the run is in a part to which a step limit that nobody has chosen gives way."""
        return self.run is not None and self.run.may_overrun

    def record_elections(self) -> Exercise:
        """Return the elections of a run that has ended, if it has got beyond its start."""
        count = self.executor.triggers.elections if self.run else None
        if count is None or not (count.seen or self._profile.steady_clients):
            return Exercise()
        return Exercise(elections={"seen": count.seen, "interrupted": count.interrupted})

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        assert self.run is not None
        if last is not None:
            self.run.note_step(last)
        return self.executor.choose(last)

    def draw(self, kind: str, bound: int) -> int:
        """Return a seeded random integer below `bound` for a random choice of the program."""
        assert self.run is not None
        return self.run.draws.below(bound)

    def instructions(self) -> Instructions[None]:
        assert self.run is not None
        profile = self._profile
        yield from (order for order in self._opening)  # A list could not be sent their results.
        yield from self._disturb(self.run)
        if profile.postfix:
            fixed = number((*profile.prefix, *profile.postfix))
            yield FollowItems(fixed[len(profile.prefix) :], self._target)
            yield Proceed(self._final_seconds)
            yield from self.run.recover()
