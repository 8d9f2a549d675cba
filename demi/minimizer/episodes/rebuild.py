"""Rebuild a failing run from its last episode to its first, by removing faults and by replacing them.

Leaving out faults cannot reach the one long fault that has the effect of a storm, if the run never had
it. So an episode is first replaced by one of the target's own faults, and thinned out only if that passes.

An early episode often plants damage, which the last one reveals by chance. So the last one is made small
first. It then serves as a probe: after each change to an earlier episode it gets its roles anew, and is
tried a few times from one checkpoint.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import combinations, islice, pairwise, takewhile
from random import Random

from demi.core.events import External, number
from demi.core.target import EPISODES, Profile
from demi.faults.recognize import is_disturbance, is_interrupt, is_request
from demi.minimizer.engine import Asking, Plans, Questioning
from demi.minimizer.episodes.groups import group_repeats, groups_of, join_repeats, pair_faults
from demi.minimizer.episodes.roles import find_replicas
from demi.minimizer.episodes.script import (
    CALM_SECONDS,
    Branch,
    Cast,
    Course,
    Directed,
    Do,
    Episode,
    Order,
    Recover,
    Setting,
    Until,
    exactly,
)
from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.strategies.deviate import Chosen
from demi.scheduler.strategies.long_faults import LONG_SECONDS, LongFault, find_long_faults
from demi.scheduler.strategies.roles import rank_by_traffic

LONG_RUN_GROUPS = 16
"""With more inputs and faults, a run is treated as one in episodes whatever its target's strategy."""
PROBES = 3
"""How often the last episode is tried after an earlier one has changed."""
GAP_SECONDS = 2.0
"""The least time between two episodes."""
PLAIN_PAIRS, RETIMINGS = 5, 8
"""How many pairs of long faults, and how many new timings of one episode, a round tries."""
MAX_RETIMED_ACTS = 8
MAX_ROUNDS = 6
SMALL_ACTS = 4
"""Only a larger run gets further rounds, and a second one even if the first has gained nothing."""
MAX_ORIGINAL_SUBSETS = 24
"""A result with replaced faults is compared with so many smaller subsets of the original's faults."""
SHORTER_SHARES = 0.3, 0.6, 0.8, 1.0
"""To these shares of its duration an episode is shortened, while the run is longer than its original."""
EXTRA_STEPS = 3000
"""A candidate may take so many steps more than twice the original."""


def setting_of(problem: Problem) -> Setting:
    """Return what the scripts of a minimization have in common."""
    profile = profile_of(problem)
    items = number((*profile.prefix, *profile.postfix))
    fixed = frozenset(item.id for item in items if isinstance(item, External))
    replicas = find_replicas(profile, problem.subject.world.names)
    return Setting(replicas, fixed, 2 * len(problem.first.plan) + EXTRA_STEPS)


def profile_of(problem: Problem) -> Profile:
    return problem.subject.target.profile(problem.subject.config)


def is_scripted(problem: Problem) -> bool:
    """Return whether the best run is one in episodes that needs only inputs and faults, and no other
    order of messages or threads.
    """
    best = problem.best
    if best.chosen is None or profile_of(problem).strategy != EPISODES:
        return False
    return all(act.external and not _is_preemption(act.external) for act in best.moments)


def _is_preemption(external: External) -> bool:
    return is_interrupt(external) and not is_disturbance(external)


def _has_requests(acts: Iterable[Chosen]) -> bool:
    return any(act.external and is_request(act.external) for act in acts)


def rebuild_episodes(problem: Problem, run: ShorterRun) -> Asking:
    """Remove and replace the inputs and faults of a run in episodes."""
    acts = [act for act in run.moments if act.external is not None]
    groups = groups_of([act for act in acts if act.external and not is_interrupt(act.external)])
    is_long = profile_of(problem).strategy == EPISODES or len(groups) > LONG_RUN_GROUPS
    has_clock = bool(acts) and acts[-1].moment[0] > 0
    if not (is_long and has_clock):
        return problem.best
    setting = setting_of(problem)
    asked: set[str] = set()
    yield from _rebuild_best(problem, setting, asked)
    if is_scripted(problem):
        has_grown = problem.has_grown
        problem.forbid_growth()
        if has_grown:
            short = replace(setting, steps=len(problem.first.plan))
            yield from _rebuild_best(problem, short, asked)
    return problem.best


def _rebuild_best(problem: Problem, setting: Setting, asked: set[str]) -> Questioning[None]:
    acts = [act for act in problem.best.moments if act.external is not None]
    # Deviations from the default order do not carry over to another run, so this one may pass.
    observed = Directed([*exactly(acts), Recover(_seconds_to_fail(problem))], setting)
    if (course := problem.best.course) is None:
        problem.experiment(observed)
        course = observed.course
    if course.episodes:
        rebuilder = _Rebuilder(problem, setting, course, asked)
        yield from rebuilder.rebuild()
        yield from rebuilder.prefer_original_faults()
        yield from rebuilder.shorten_faults()


def _seconds_to_fail(problem: Problem) -> float:
    return problem.known.seconds_to_fail + CALM_SECONDS


def _shorten(episode: Episode, share: float) -> Episode:
    """Return an episode in which the times between the inputs and faults have a share of their length."""
    start = episode.start
    acts = (
        replace(act, moment=(start + share * (act.moment[0] - start), act.moment[1]))
        for act in episode.acts
    )
    return replace(episode, acts=tuple(acts))


class _Rebuilder:
    """Proposes the candidates of `rebuild_episodes`. Each is made from the best run so far."""

    def __init__(self, problem: Problem, setting: Setting, course: Course, asked: set[str]) -> None:
        """`asked` has the scripts that have been run, as text. None of them is run again."""
        self._problem, self._setting, self._asked = problem, setting, asked
        self._episodes, self._calm = course.episodes, course.calm_seconds
        self._original = self._acts
        self._healthy = course.episodes[0].acts[0].moment
        fixed = [act for act in problem.best.moments if act.name in setting.fixed]
        self._prefix = [act for act in fixed if act.moment < self._healthy]
        self._postfix = [act for act in fixed if act.moment >= self._healthy]
        profile = profile_of(problem)
        # Another strategy may limit the faults of a run in ways that a replacement would ignore.
        choices = profile.choices if profile.strategy == EPISODES else ()
        self._long_faults = find_long_faults(choices, problem.subject.world.names)
        self._tried: set[object] = set()
        self._random = Random(0)
        self._round = 0
        self._new_groups: set[str] = set()
        self._was_replaced = problem.known.is_replaced

    @property
    def _acts(self) -> list[Chosen]:
        return [act for episode in self._episodes for act in episode.acts]

    @property
    def _size(self) -> int:
        return len(self._acts)

    def _is_plain(self) -> bool:
        return all(len(groups_of(episode.acts)) == 1 for episode in self._episodes)

    def rebuild(self) -> Questioning[None]:
        """Shrink the run in rounds, each with other delays and roles, until one gains nothing."""
        if not is_scripted(self._problem):  # Its deviations may be needless.
            yield from self._ask([exactly(self._acts)])
        for self._round in range(MAX_ROUNDS):
            size = self._size
            yield from self._make_round()
            if self._size <= SMALL_ACTS or (self._round and self._size == size):
                break
        # With a single group, the certificate makes the run without any fault.
        if len(groups_of(self._acts)) > 1:
            yield from self._ask([[Until((self._episodes[-1].end, 0))]])

    def _make_round(self) -> Questioning[None]:
        yield from self._try_episodes_alone()
        # Of faults that are plain already, one is more likely needless than all are replaceable.
        index = 0
        while index < len(self._episodes) - 1 and self._is_plain():
            index += not (yield from self._attempt(index, []))
        yield from self._try_single_faults()
        if len(self._episodes) > 1 and (self._round or not self._is_plain()):
            yield from self._try_plain_pairs()
        done = 0
        while done < len(self._episodes):
            done += not (yield from self._improve(len(self._episodes) - 1 - done))
        yield from self._retime(self._episodes)

    def prefer_original_faults(self) -> Questioning[None]:
        """Try the subsets of the original's inputs and faults that are smaller than a result with
        replaced ones, the smallest first. A replacement may have ended the removal of faults too early.
        """
        if not any(act.external and act.external.group in self._new_groups for act in self._acts):
            return
        groups, size = groups_of(self._original), self._size
        # Late faults come first, since they are nearest to the violation.
        usable = [group for group in reversed(groups) if len(group) < size]
        most = (size - 1) // min(map(len, usable), default=size)
        subsets = (
            sorted((act for group in subset for act in group), key=lambda act: act.moment)
            for count in range(1, most + 1)
            for subset in islice(combinations(usable, count), MAX_ORIGINAL_SUBSETS**2)
        )
        distinct: dict[tuple[str, ...], list[Chosen]] = {}
        for acts in (acts for acts in subsets if len(acts) < size):
            distinct.setdefault(tuple(act.name.rpartition("#")[0] for act in acts), acts)
        smaller = islice(distinct.values(), MAX_ORIGINAL_SUBSETS)
        if (yield from self._ask(map(exactly, smaller))):
            self._problem.known.is_replaced = self._was_replaced

    def shorten_faults(self) -> Questioning[None]:
        """Shorten the episodes, the last one first, until the run has no more events than its original."""
        done = 0
        while self._problem.has_grown and done < len(self._episodes):
            index = len(self._episodes) - 1 - done
            before, (episode, *after) = self._episodes[:index], self._episodes[index:]
            can_move = bool(before) or episode.acts[0].moment > self._healthy
            scripts = (
                self._write(before, [_shorten(episode, share), *after], stays, 0)
                for share in SHORTER_SHARES
                for stays in ((False, True) if can_move else (True,))
            )
            done += not (yield from self._ask(scripts))

    # ---- asking

    def _ask(self, scripts: Iterable[list[Order]], is_replaced: bool = False) -> Questioning[bool]:
        """Run scripts until one gives a smaller failing run, and return whether one did."""
        ending: list[Order] = [Recover(self._calm)]
        if self._postfix:
            first = self._postfix[0].moment[0]
            postfix = Episode((), first, first, Counter())
            ending = [Recover(GAP_SECONDS), Cast(postfix), *exactly(self._postfix), *ending]
        whole = ([*exactly(self._prefix), *script, *ending] for script in scripts)
        plans = {text: orders for orders in whole if (text := repr(orders)) not in self._asked}
        known = self._problem.known
        # A smaller run is saved before this method hears of it.
        known.is_replacing = is_replaced
        best = self._problem.best
        found = yield Plans(
            plans.items(),
            fits=lambda plan, run: self._problem.best is not best,
            follow=lambda orders: Directed(orders, self._setting),
        )
        known.is_replacing = False
        if found is None:
            self._asked.update(plans)
            return False
        self._asked.update(takewhile(found.key.__ne__, plans))
        self._episodes, self._calm = found.run.course.episodes, found.run.course.calm_seconds
        return True

    def _attempt(
        self,
        index: int,
        acts: Sequence[Chosen],
        *,
        is_first: bool = False,
        is_replaced: bool = False,
        times: int = 1,
        roles: Episode | None = None,
    ) -> Questioning[bool]:
        """Put `acts` in the place of an episode, and return whether the run has become smaller.

        Args:
            is_first: Also leave out all earlier episodes.
            is_replaced: The acts are not the episode's own, so that it takes luck to hit the moment.
            times: The number of episodes to make of them.
            roles: The episode whose times and nodes the acts refer to, if it is another.
        """
        old = roles or self._episodes[index]
        before = () if is_first else self._episodes[:index]
        after = self._episodes[index + 1 :]
        new = [replace(old, acts=tuple(sorted(acts, key=lambda act: act.moment)))] * times
        moved = [*(new if acts else ()), *after]
        size = sum(len(episode.acts) for episode in (*before, *moved))
        key = (
            self._round,
            *((act.name, act.moment) for episode in (*before, *new) for act in episode.acts),
            *(act.name.partition("(")[0] for episode in after for act in episode.acts),
        )
        if not 0 < size < self._size or key in self._tried:
            return False
        self._tried.add(key)
        stays = bool(acts) and not is_first
        probes = range(PROBES if after or (is_replaced and before) else 1)
        scripts = (self._write(before, moved, stays, probe) for probe in probes)
        return (yield from self._ask(scripts, is_replaced))

    def _write(
        self, before: Sequence[Episode], moved: Sequence[Episode], stays: bool, probe: int
    ) -> list[Order]:
        """Return the script that repeats some episodes exactly, and gives the next ones new roles.

        With `stays`, the first of those begins at its recorded moment.
        """
        script = exactly(act for episode in before for act in episode.acts)
        for position, episode in enumerate(moved):
            is_last = position == len(moved) - 1
            roll = PROBES * self._round + (probe if is_last else 0)
            if stays and not position:
                script += Until(episode.acts[0].moment), Branch()
                script += [Cast(episode, roll)] if roll else []
            else:
                script.append(Recover(GAP_SECONDS) if script else Until(self._healthy))
                script += [Branch()] if is_last else []
                script.append(Cast(episode, roll))
            script += exactly(episode.acts)
        if not moved:  # The last episode may only have made the run wait for late damage.
            script.append(Until((self._episodes[-1].end + 2 * CALM_SECONDS, 0)))
        return script

    # ---- one episode

    def _improve(self, index: int) -> Questioning[bool]:
        """Make one episode smaller, and return whether the episodes have changed as a whole."""
        episode, count = self._episodes[index], len(self._episodes)
        if index < count - 1 and (yield from self._attempt(index, [], is_first=True)):
            return True
        is_before_last = index == count - 2
        if (
            is_before_last
            and self._is_new("retime")
            and (yield from self._retime(self._episodes[-1:]))
        ):
            return True
        if (yield from self._attempt(index, [])):
            return True
        is_summarized = self._is_new("summary", index) and (count > 1 or not self._round)
        summaries = [*self._summarize(episode)] if is_summarized else []
        # Two faults may stand for a storm, but hardly for inputs.
        doubled = () if _has_requests(episode.acts) else summaries[:1]
        for acts, times in [*((acts, 1) for acts in summaries), *((acts, 2) for acts in doubled)]:
            if (yield from self._attempt(index, acts, is_replaced=True, times=times)):
                return True
        if (yield from self._attempt(index, join_repeats(episode.acts))):
            return True
        return (yield from self._thin(index))

    def _is_new(self, *attempt: object) -> bool:
        """Return True once in each round."""
        key = self._round, attempt
        is_new = key not in self._tried
        self._tried.add(key)
        return is_new

    def _thin(self, index: int) -> Questioning[bool]:
        """Leave out halves of an episode, then quarters and so on, late ones first. Return True as soon
        as that changes the number of episodes.
        """
        count = len(self._episodes)
        for split in group_repeats, groups_of, pair_faults:
            length = len(split(self._episodes[index].acts))
            while length > 1:
                length = (length + 1) // 2
                end = len(split(self._episodes[index].acts))
                while end > 0 and len(parts := split(self._episodes[index].acts)) > length:
                    start = max(0, end - length)
                    rest = [act for part in (*parts[:start], *parts[end:]) for act in part]
                    yield from self._attempt(index, rest)
                    if len(self._episodes) != count:
                        return True
                    end = start
        return False

    def _summarize(self, episode: Episode) -> Iterator[list[Chosen]]:
        """Yield single faults as long as an episode: on the busiest server, and on the one most hit."""
        externals = [act.external for act in episode.acts if act.external]
        hits = Counter(node for external in externals for node in external.nodes)
        most_hit = [node for node, _ in hits.most_common(1)]
        end = max(episode.end, episode.start + CALM_SECONDS)
        for node in dict.fromkeys([*rank_by_traffic(episode.traffic)[:1], *most_hit]):
            for fault in self._smallest_faults(node, externals)[:1]:
                begin, repair = self._in_new_group(fault)
                yield [
                    *(Chosen(event.id, event, episode.acts[0].moment) for event in begin),
                    *(Chosen(event.id, event, (end, 0)) for event in repair),
                ]

    def _smallest_faults(self, node: str, like: Sequence[External]) -> list[LongFault]:
        """Return a node's smallest long faults. One that takes it down is first if `like` has its like."""
        faults = self._long_faults[node]
        faults = [fault for fault in faults if fault.size == faults[0].size]
        seen = {(event.kind, event.label) for event in like if node in event.nodes}
        # A fault that the search draws seldom is worth its experiments only if the run has had its like.
        most = max((fault.weight for fault in faults), default=0)
        own = {(act.external.kind, act.external.label) for act in self._original if act.external}
        faults = [
            one
            for one in faults
            if one.weight == most or (one.begin[0].kind, one.begin[0].label) in own
        ]

        def rank(fault: LongFault) -> int:
            if not fault.stops_node:
                return 1
            return 0 if (fault.begin[0].kind, fault.begin[0].label) in seen else 2

        return sorted(faults, key=rank)

    def _in_new_group(self, fault: LongFault) -> tuple[list[External], list[External]]:
        """Return the beginning and the repair of a fault in an atomic group that the run does not have."""
        used = {act.external.group for act in self._problem.best.moments if act.external}
        serial = len(self._new_groups) + 1
        while (group := f"fault#{serial}") in used | self._new_groups:
            serial += 1
        self._new_groups.add(group)
        begin = [replace(event, group=group) for event in fault.begin]
        return begin, [replace(event, group=group) for event in fault.repair]

    # ---- the whole run

    def _try_episodes_alone(self) -> Questioning[None]:
        """Replace the whole run by its last episode, or else by another. Those runs are short."""
        count = len(self._episodes)
        if count < 2 or (yield from self._attempt(count - 2, [], is_first=True)):
            return
        # `_try_single_faults` has the plain ones.
        others = [one for one in self._episodes[-2::-1] if len(groups_of(one.acts)) > 1]
        yield from self._ask(
            self._write((), [episode], False, probe)
            for probe in range(PROBES)
            for episode in others
        )

    def _retime(self, episodes: Sequence[Episode]) -> Questioning[bool]:
        """Try the largest of some episodes alone, with its gaps drawn anew, if it is small."""
        template = max(episodes[::-1], key=lambda episode: len(episode.acts), default=None)
        if template is None or len(self._episodes) < 2:
            return False
        for _ in range(RETIMINGS if 2 < len(template.acts) <= MAX_RETIMED_ACTS else 0):
            acts = [template.acts[0]]
            for earlier, act in pairwise(template.acts):
                gap = act.moment[0] - earlier.moment[0]
                if gap > 0.001:  # What happened together stays together.
                    gap = gap * 2 ** self._random.uniform(-1.5, 0.5) + self._random.uniform(0, 0.5)
                acts.append(replace(act, moment=(acts[-1].moment[0] + gap, acts[-1].moment[1])))
            last = len(self._episodes) - 1
            if (yield from self._attempt(last, acts, is_first=True, roles=template)):
                return True
        return False

    def _find_plain_faults(self) -> list[LongFault]:
        """Return the faults on the busiest node that may replace a whole run, unless that has inputs."""
        if not self._size or _has_requests(self._acts):
            return []
        ranked = rank_by_traffic(self._episodes[0].traffic)
        node = next((node for node in ranked if self._long_faults[node]), None)
        return self._smallest_faults(node, ()) if node else []

    def _hold(self, fault: LongFault, roll: int, seconds: float) -> list[Order]:
        """Return the orders for one long fault on the node that is then the busiest."""
        first = self._episodes[0]
        begin, repair = self._in_new_group(fault)
        end = Until((first.start + seconds, 0))
        return [Branch(), Cast(first, roll), *map(Do, begin), end, *map(Do, repair)]

    def _try_single_faults(self) -> Questioning[None]:
        """Replace the whole run by one long fault."""
        faults = [fault for fault in self._find_plain_faults() if fault.size[0] < self._size]
        scripts = [
            [Until(self._healthy), *self._hold(fault, self._round, self._draw_seconds())]
            for fault in faults
        ]
        yield from self._ask(scripts, is_replaced=True)

    def _try_plain_pairs(self) -> Questioning[None]:
        """Replace the whole run by two long faults. The second is a crash if there is one, since that
        makes another node take over.
        """
        faults = [fault for fault in self._find_plain_faults() if 2 * fault.size[0] < self._size]
        scripts = []
        for roll in range(PLAIN_PAIRS if faults else 0):
            first = self._hold(faults[roll % len(faults)], roll, self._draw_seconds())
            plant = [Until(self._healthy), *first, Recover(GAP_SECONDS)]
            scripts += [
                [*plant, *self._hold(faults[-1], probe, self._draw_seconds())]
                for probe in range(PROBES)
            ]
        yield from self._ask(scripts, is_replaced=True)

    def _draw_seconds(self) -> float:
        return self._random.uniform(*LONG_SECONDS)
