"""Remove inputs and faults from long runs of real clusters, whose later course depends on all earlier ones.

Without an early fault another node leads later, and every random timeout differs. Plain delta debugging
then removes almost nothing: the remaining faults hit the wrong node at the wrong moment. So these
candidates are chosen and replayed differently:

- Everything before the first change repeats exactly, and the recorded pauses stay, since a cluster may
  need them to recover. Cutting from the end therefore comes first.
- Equal faults in a row can act as one long fault, of which no part can be removed. They are joined.
- Where an episode begins, its nodes are renamed so that the busiest node plays the part that the busiest
  one played in the best run.
- A candidate that does not fail is tried again with its last episode varied, because failing is partly a
  matter of chance.

An episode is a stretch of inputs and faults that follows a pause in which no fault was in force.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from demi.core.branching import mark_branch_point
from demi.core.events import INTERRUPT, Event, External, Kind, number
from demi.core.invariant import View
from demi.core.target import EPISODES, Profile, offer
from demi.core.world import Step, World, now_of
from demi.interpose.network.faults import PAUSE, RESUME
from demi.machine.disk import CRASHES
from demi.minimizer.engine import Asking, Plans, Questioning
from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.minimizer.recovery import UntilRecovered, find_obligations
from demi.scheduler.run_log import is_fault, is_repair
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.deviate import Chosen
from demi.scheduler.strategies.roles import rename_nodes

PAUSE_SECONDS = 0.8
"""The least time without inputs or faults that separates two episodes."""
IDLE_START_SECONDS = 4.0
"""A candidate whose first event comes more than so much later than in the best run is moved forward."""
LONG_RUN_GROUPS = 16
"""With more inputs and faults, a run is treated as one in episodes whatever its target's strategy."""
CUT_ATTEMPTS, EPISODE_ATTEMPTS, LAST_ATTEMPTS = 3, 4, 4
"""How often a candidate is tried that lacks its end, its first episodes, and in the end one fault."""
DELAY_SECONDS = 0.137
"""The unit by which attempts delay events. It is no multiple of the usual periods of timers."""
EXTRA_PATIENCE_SECONDS = 6.0
"""A candidate may take so much longer than the original to fail after its last event."""
SAMPLES_PER_CHOICE = 64

Group = tuple[Chosen, ...]
"""Events that are removed together: a fault and its repair, or one event alone."""


class ByRole(UntilRecovered):
    """A strategy that replays planned inputs and faults, and redirects them so that they hit the node
    that now has the recorded role. Roles are judged by which node is busiest at the start of each
    episode.

    Args:
        plan: The events with their moments.
        steps: The step limit.
        patience: For how many virtual seconds the run goes on after the last planned event.
        peers: For each node, the nodes that may take its place, including itself.
        fixed: The ids of the events that the target prescribes, which are never renamed.
        rotation: By how many places the nodes other than the busiest are rotated in the last episode.
        is_owed: Tells whether an obligation is open, if the run may end once none is.
    """

    def __init__(
        self,
        plan: Sequence[Chosen],
        steps: int,
        patience: float,
        peers: Mapping[str, Sequence[str]],
        fixed: frozenset[str],
        rotation: int,
        is_owed: Callable[[View], bool] | None = None,
    ) -> None:
        """Compute the virtual time at which the run ends, and find the event that starts each episode."""
        super().__init__(plan, steps, is_owed)
        self._deadline = max((event.moment[0] for event in plan), default=0.0) + patience
        self._peers, self._fixed, self._rotation = peers, fixed, rotation
        drawn = [event for event in plan if event.name not in fixed]
        self._starts = [episode[0][0].name for episode in episodes_of(drawn)]

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Reset the renaming of nodes and the numbering of inputs for a new run."""
        self._names = {name: name for name in world.names}
        self._counts = Counter(name.rpartition("#")[0] for name in self._fixed)
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the next event, or None once the plan is finished and `patience` has run out."""
        is_over = self._at >= len(self._events) and now_of(self._world) > self._deadline
        return None if is_over else super().choose(enabled, last)

    def _adapt(self, planned: Chosen) -> Chosen:
        """Return a planned input or fault with its nodes renamed and its id renumbered. The renaming is
        updated first if the event starts an episode.
        """
        if planned.external is None or planned.name in self._fixed:
            return planned
        if planned.name in self._starts:
            if planned.name == self._starts[-1]:
                mark_branch_point(self._world)  # Variations of the last episode continue from here.
            rotation = self._rotation * (planned.name == self._starts[-1])
            self._follow_roles(planned.busiest, self._busiest(), rotation)
        external = rename_nodes(planned.external, self._names)
        self._counts[external.stem] += 1
        external = replace(external, nth=self._counts[external.stem])
        return replace(planned, name=external.id, choice=external)

    def _follow_roles(self, was_busiest: str, is_busiest: str, rotation: int) -> None:
        """Map the node that was busiest in the recording to the one that is busiest now, if they are
        interchangeable, and rotate the remaining peers.
        """
        names, peers = self._names, self._peers.get(was_busiest, ())
        if is_busiest in peers:
            displaced = next(name for name in peers if names[name] == is_busiest)
            names[displaced], names[was_busiest] = names[was_busiest], is_busiest
        others = [name for name in peers if name != was_busiest]
        places = [names[name] for name in others]
        for index, name in enumerate(others):
            names[name] = places[(index + rotation) % len(others)]


def groups_of(events: Sequence[Chosen]) -> list[Group]:
    """Partition events into their atomic groups, such as a fault and its repair, ordered by each group's
    first event.
    """
    groups: dict[str, list[Chosen]] = {}
    for event in events:
        group = event.external.group if event.external is not None else ""
        groups.setdefault(group or event.name, []).append(event)
    return [tuple(group) for group in groups.values()]


def pair_faults(events: Sequence[Chosen]) -> list[Group]:
    """Partition events so that each fault is with its own repair alone, as one link of a partition is."""
    pairs: list[list[Chosen]] = []
    in_force: dict[tuple[object, ...], list[Chosen]] = {}
    for event in events:
        external = event.external
        assert external is not None
        place = external.nodes, external.one_way
        if is_repair(external) and (begun := in_force.pop((_family(external), place), None)):
            begun.append(event)
        else:
            pairs.append([event])
            if is_fault(external) and not is_repair(external):
                in_force[_family(external), place] = pairs[-1]
    return [tuple(pair) for pair in pairs]


def _family(external: External) -> str:
    """Return what a fault has in common with the repair that ends it."""
    if external.kind in (Kind.CUT, Kind.HEAL):
        return "link"
    if external.kind in (Kind.CRASH, Kind.RESTART) or external.label in CRASHES:
        return "node"
    return PAUSE if external.label in (PAUSE, RESUME) else "other"


def episodes_of(events: Sequence[Chosen]) -> list[list[Group]]:
    """Split inputs and faults at the pauses in which no fault is in force."""
    episodes: list[list[Group]] = []
    end = -PAUSE_SECONDS
    for group in groups_of(events):
        if group[0].moment[0] - end >= PAUSE_SECONDS:
            episodes.append([])
        episodes[-1].append(group)
        end = max(end, group[-1].moment[0])
    return episodes


def interchangeable_nodes(profile: Profile, names: Sequence[str]) -> dict[str, list[str]]:
    """Return for each node those that get the same kinds of inputs and faults."""
    draws, kinds = Draws(0), {name: set[str]() for name in names}
    for choice in profile.choices:
        for _ in range(SAMPLES_PER_CHOICE):
            for external in offer(choice, draws.below, names, 0):
                for node in external.nodes:
                    kinds[node].add(choice.name)
    return {name: [other for other in names if kinds[other] == kinds[name]] for name in names}


def remove_episodes(problem: Problem, run: ShorterRun) -> Asking:
    """Cut the end, join repeated faults, and remove whole episodes, kinds and ever smaller stretches."""
    profile = problem.subject.target.profile(problem.subject.config)
    externals = [event for event in run.moments if event.external is not None]
    kinds = [kind for kind in map(_kind_of, groups_of(externals)) if kind != f"ext:{INTERRUPT}"]
    is_long = profile.strategy == EPISODES or len(kinds) > LONG_RUN_GROUPS
    has_clock = bool(externals) and externals[-1].moment[0] > 0
    if not (is_long and has_clock):
        return run
    remover = _Remover(problem, profile)
    yield from remover.cut_end()
    yield from remover.join_repeats()
    yield from remover.remove_whole_episodes(EPISODE_ATTEMPTS)
    attempts = 2
    while attempts <= LAST_ATTEMPTS:
        size = problem.best.size[0]
        yield from remover.remove_kinds(attempts)
        yield from remover.remove_stretches(groups_of, attempts)
        yield from remover.remove_stretches(pair_faults, attempts)
        if problem.best.size[0] < size:
            yield from remover.join_repeats()
            yield from remover.remove_whole_episodes(attempts)
        else:
            attempts *= 2
    return problem.best


class _Remover:
    """Proposes the candidates of `remove_episodes`. Each begins with the best run so far."""

    def __init__(self, problem: Problem, profile: Profile) -> None:
        """Find the interchangeable nodes, and the fixed first and last inputs of `profile`, which are
        never removed.
        """
        self._problem = problem
        self._peers = interchangeable_nodes(profile, problem.subject.world.names)
        items = number((*profile.prefix, *profile.postfix))
        self._fixed = frozenset(item.id for item in items if isinstance(item, External))
        self._tried: set[tuple[object, ...]] = set()
        self._is_owed = find_obligations(problem)

    def _drawn(self) -> list[Chosen]:
        """Return the best run's randomly generated inputs and faults. Scheduling deviations are left out,
        because they do not carry over to another run.
        """
        moments = self._problem.best.moments
        return [event for event in moments if event.external and event.name not in self._fixed]

    def cut_end(self) -> Questioning[None]:
        """Keep as few of the first inputs and faults as possible, by bisection."""
        low = 0
        while (high := len(groups := groups_of(self._drawn()))) - low > 1:
            if not (yield from self._try(groups[: (low + high) // 2], CUT_ATTEMPTS)):
                low = (low + high) // 2

    def join_repeats(self) -> Questioning[None]:
        """Join equal faults of one episode into one long fault: all of them, the last two, the first two."""
        for index in reversed(range(len(episodes_of(self._drawn())))):
            for attempts, part in (LAST_ATTEMPTS, slice(None)), (2, slice(-1, None)), (2, slice(1)):
                episode = episodes_of(self._drawn())[index : index + 1]
                repeats: dict[str, list[Group]] = {}
                for pair in pair_faults(_in_order([e for one in episode for g in one for e in g])):
                    if len(pair) == 2:
                        repeats.setdefault(pair[0].name.rpartition("#")[0], []).append(pair)
                gaps = [[(a[1], b[0]) for a, b in pairwise(pairs)] for pairs in repeats.values()]
                gone = {event.name for some in gaps for gap in some[part] for event in gap}
                rest = [event for event in self._drawn() if event.name not in gone]
                yield from self._try([_as_one_group(pair) for pair in pair_faults(rest)], attempts)

    def remove_whole_episodes(self, attempts: int) -> Questioning[None]:
        """Keep as few of the last episodes as possible, and then remove single ones from among them."""
        episodes, kept = episodes_of(self._drawn()), 1
        while kept < len(episodes):
            if (yield from self._try([g for one in episodes[-kept:] for g in one], attempts)):
                break
            kept *= 2
        index = 0
        while index < len(episodes := episodes_of(self._drawn())) > 1:
            rest = [group for at, one in enumerate(episodes) if at != index for group in one]
            index += not (yield from self._try(rest, min(attempts, 2)))

    def remove_kinds(self, attempts: int) -> Questioning[None]:
        """Remove all inputs or faults of one kind at a time, the most frequent kind first."""
        for kind, count in Counter(map(_kind_of, groups_of(self._drawn()))).most_common():
            rest = [group for group in groups_of(self._drawn()) if _kind_of(group) != kind]
            if count > 1:
                yield from self._try(rest, attempts)

    def remove_stretches(
        self, partition: Callable[[Sequence[Chosen]], list[Group]], attempts: int
    ) -> Questioning[None]:
        """Try to remove each half of the parts that `partition` makes, then each quarter, and so on, with
        up to `attempts` replays each. Late ones come first, since the run before them stays the same.
        """
        length = len(partition(self._drawn()))
        if partition is not groups_of and length == len(groups_of(self._drawn())):
            return
        while length := length // 2:
            end = len(partition(self._drawn()))
            while end > 0:
                groups, start = partition(self._drawn()), max(0, end - length)
                yield from self._try(groups[:start] + groups[end:], attempts)
                end = start

    def _try(self, groups: Sequence[Group], attempts: int) -> Questioning[bool]:
        """Replay only these groups of inputs and faults, in up to `attempts` variations, and return
        whether the best run got smaller.
        """
        best = self._problem.best
        if sum(map(len, groups)) >= len(self._drawn()):
            return False
        steps = 2 * len(self._problem.first.plan)
        patience = self._problem.known.seconds_to_fail + EXTRA_PATIENCE_SECONDS

        def follow(attempt: tuple[list[Chosen], int]) -> ByRole:
            """Build the replay strategy for one (plan, rotation) attempt."""
            plan, rotation = attempt
            return ByRole(plan, steps, patience, self._peers, self._fixed, rotation, self._is_owed)

        yield Plans(self._attempts(groups, attempts), follow=follow)
        return self._problem.best.size[0] < best.size[0]

    def _attempts(
        self, groups: Sequence[Group], count: int
    ) -> Iterator[tuple[None, tuple[list[Chosen], int]]]:
        """Yield up to `count` untried (plan, rotation) variations of these groups. They differ only in the
        last episode: in its start, in when its last faults are repaired, and in the rotation of nodes.
        """
        fixed = [event for event in self._problem.best.moments if event.name in self._fixed]
        events = _start_at(_in_order([e for group in groups for e in group]), self._drawn()[0])
        episodes = episodes_of(events)
        last = [event for episode in episodes[-1:] for group in episode for event in group]
        last_fault = max(
            (e.moment for e in last if e.external and not is_repair(e.external)), default=()
        )
        for attempt in range(count if events else 1):
            if attempt % 3 == 1:
                later, delay = [e for e in last if e.moment > last_fault], attempt * DELAY_SECONDS
            else:
                later, delay = last, attempt // 2 * DELAY_SECONDS
            rotation = attempt % 2 if attempt > 1 or len(episodes) > 1 or not later else 0
            plan = _in_order([*fixed, *(_moved(e, delay) if e in later else e for e in events)])
            key = (rotation, *((event.name, event.moment) for event in plan))
            if key not in self._tried:
                self._tried.add(key)
                yield None, (plan, rotation)


def _kind_of(group: Group) -> str:
    """Return the kind of a group's first input or fault: its id up to the opening parenthesis."""
    return group[0].name.partition("(")[0]


def _in_order(events: Sequence[Chosen]) -> list[Chosen]:
    """Sort events by the moment at which they are scheduled."""
    return sorted(events, key=lambda event: event.moment)


def _moved(event: Chosen, seconds: float) -> Chosen:
    """Return the event shifted by `seconds` of virtual time, which may be negative."""
    return replace(event, moment=(event.moment[0] + seconds, 0)) if seconds else event


def _start_at(events: Sequence[Chosen], first: Chosen) -> list[Chosen]:
    """Return the events moved to the time of `first`, the best run's first input or fault, if they begin
    much later. The cluster was ready then, and the pauses between the events stay.
    """
    gap = events[0].moment[0] - first.moment[0] if events else 0.0
    return [_moved(event, -gap if gap > IDLE_START_SECONDS else 0.0) for event in events]


def _as_one_group(pair: Group) -> Group:
    """Return a fault and the repair that now ends it, in the fault's atomic group."""
    fault, *repairs = pair
    assert fault.external is not None
    group = fault.external.group
    return fault, *(
        replace(e, choice=replace(e.external, group=group)) for e in repairs if e.external
    )
