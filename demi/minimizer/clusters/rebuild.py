"""Replace the faults of a run by fewer others, which no edit of its list of steps can do (`operations.py`).

Removals cannot reach the one long fault that has the effect of a storm, if the run never had it. So the
episodes are replaced by the target's own faults, from the last to the first.

An early episode often plants damage, which the last one reveals by chance. So the last one is made small
first. It then serves as a probe: after each change to an earlier episode it gets its roles anew, and is
tried a few times from one checkpoint.

This is for targets without a workload, and for runs of which no list fails. Those first lose halves of their
faults in place, while the steady clients work.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile
from random import Random

from demi.core.clusters.cues import After
from demi.core.events import External
from demi.core.target import EPISODES
from demi.faults.clusters.plan import Episode, Injection
from demi.faults.recognize import is_interrupt, is_request
from demi.minimizer.clusters.best_run import (
    MAX_VAIN_STEPS,
    confirm_best,
    follows_steps,
    is_listed,
    is_scripted,
    make_candidate_settings,
    profile_of,
)
from demi.minimizer.clusters.candidate import (
    WATCH_SECONDS,
    CandidateRun,
    CandidateSettings,
    RunSummary,
    injections_of,
)
from demi.minimizer.clusters.groups import (
    Group,
    groups_of,
    join_repeats,
)
from demi.minimizer.clusters.same_cause import should_return_to
from demi.minimizer.clusters.script_trials import GAP_SECONDS, ScriptTrials
from demi.minimizer.engine import Asking, Questioning
from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.orders import (
    AssignRoles,
    AwaitEvent,
    Branch,
    Inject,
    Order,
    Proceed,
    Recover,
    Until,
    await_cue,
    exactly,
)
from demi.scheduler.strategies.long_faults import LONG_SECONDS, LongFault, find_long_faults

LONG_RUN_GROUPS = 16
"""With more inputs and faults, a run is treated as one in episodes whatever its target's strategy."""
PROBES = 3
"""How often the last episode is tried after an earlier one has changed."""
PLAIN_PAIRS = 5
"""How many pairs of long faults a round tries."""
MAX_ROUNDS = 6
SMALL_INJECTIONS = 4
SMALL_GROUPS = 2
"""Only a run with more of both gets rounds, and a second one even if the first has gained nothing."""


def _has_requests(injections: Iterable[Injection]) -> bool:
    return any(is_request(injection.external) for injection in injections)


def rebuild_episodes(problem: Problem, run: ShorterRun) -> Asking:
    """Remove and replace the inputs and faults of a run in episodes."""
    injections = injections_of(run.moments)
    groups = groups_of(
        [injection for injection in injections if not is_interrupt(injection.external)]
    )
    is_long = profile_of(problem).strategy == EPISODES or len(groups) > LONG_RUN_GROUPS
    has_clock = bool(injections) and injections[-1].seconds > 0
    if not (is_long and has_clock) or is_listed(run):
        return problem.best
    settings = make_candidate_settings(problem)
    # Deviations from the default order do not carry over to another run, so this one may pass.
    ending = Recover(problem.known.seconds_to_fail + WATCH_SECONDS)
    observed = CandidateRun([*exactly(injections), ending], settings)
    if (summary := problem.best.course) is None:
        problem.experiment(observed)
        summary = observed.summarize()
    if summary.plan.episodes:
        short = replace(
            settings, known_hangs=(problem.fingerprint,), hang_seconds=problem.short_wait_seconds
        )
        rebuilder = _Rebuilder(problem, short, summary)
        yield from rebuilder.rebuild()
        rebuilder.prefer_original_cause()
    # A workload's run is confirmed only once its operations are minimized too.
    is_final = profile_of(problem).steady_clients is None or not is_scripted(problem)
    if is_final and not confirm_best(problem):
        return (yield from rebuild_episodes(problem, problem.best))
    return problem.best


def _repeat_by_role(injections: Iterable[Injection], previous: Injection) -> list[Order]:
    """Return the orders that repeat injections at their times, after earlier ones have been left out.

    Another server may lead now. And an exchange of messages that a fault has interrupted, such as a
    reconnection, takes milliseconds and may have moved by seconds. An injection with a cue waits only for
    that, and so closes the gap. The run has reached `previous`, even if that was left out.
    """
    orders: list[Order] = []
    for injection in injections:
        trigger = injection.trigger
        if injection.cue is not None:
            if not injection.shares_cue(previous):
                orders += Proceed(injection.cue.pause), await_cue(injection.cue, injection.seconds)
        elif (
            trigger is not None
            and injection.seconds > previous.seconds
            and not trigger.delay.seconds
        ):
            orders.append(Until(After(injection.seconds - trigger.delay.seconds - WATCH_SECONDS)))
            orders.append(AwaitEvent(trigger, 2 * WATCH_SECONDS, injection.seconds))
        else:
            orders.append(Until(injection.moment))
        orders.append(Inject(injection.external, is_recorded=True, leader=injection.leader))
        previous = injection
    return orders


class _Rebuilder:
    """Proposes the candidates of `rebuild_episodes`. Each is made from the best run so far."""

    def __init__(self, problem: Problem, settings: CandidateSettings, summary: RunSummary) -> None:
        self._problem = problem
        self._settings = settings
        self._trials = ScriptTrials(problem, settings, summary)
        self._original, self._first_moment = self._injections, self._trials.first_moment
        profile = profile_of(problem)
        # Another strategy may limit the faults of a run in ways that a replacement would ignore.
        choices = profile.choices if profile.strategy == EPISODES else ()
        self._long_faults = find_long_faults(choices, problem.subject.world.names)
        self._tried: set[object] = set()
        self._random = Random(0)
        self._round = 0
        self._new_groups: set[str] = set()
        self._in_place: ShorterRun | None = None
        self._was_replaced = problem.known.is_replaced

    @property
    def _episodes(self) -> Sequence[Episode]:
        return self._trials.summary.plan.episodes

    @property
    def _injections(self) -> list[Injection]:
        return self._trials.injections

    @property
    def _size(self) -> int:
        return len(self._injections)

    def _is_plain(self) -> bool:
        return all(len(groups_of(episode.injections)) == 1 for episode in self._episodes)

    def _is_small(self) -> bool:
        """Return whether two long faults in the place of the run's own would be no fewer."""
        is_short = self._size <= SMALL_INJECTIONS
        has_few = len(groups_of(self._injections)) <= SMALL_GROUPS
        return (is_short or has_few) and is_scripted(self._problem)

    def rebuild(self) -> Questioning[None]:
        """Remove faults in place, and then replace those that remain."""
        if not is_scripted(self._problem):  # Its deviations may be needless.
            yield from self._trials.try_scripts([exactly(self._injections)])
        if is_scripted(self._problem):
            is_chain = follows_steps(self._injections)
            yield from self._remove_in_place()
            if is_chain:  # It has no episodes.
                return
            self._in_place = self._problem.best
        if not self._is_small():
            yield from self._make_rounds()
        if self._is_small():
            yield from self._try_single_faults()
        # With a single group, the certificate makes the run without any fault.
        if len(groups_of(self._injections)) > 1:
            yield from self._trials.try_scripts([[Until(After(self._episodes[-1].end))]])

    def _remove_in_place(self) -> Questioning[None]:
        """Leave out halves of all faults, then quarters and so on, late ones first."""
        length = len(groups_of(self._injections))
        vain_steps = 0
        while length > 1:
            length = (length + 1) // 2
            for end in range(len(groups_of(self._injections)), 0, -length):
                groups = groups_of(self._injections)
                if len(groups) > length and vain_steps < MAX_VAIN_STEPS:
                    script = self._leave_out(groups[:end][-length:])
                    if not (yield from self._trials.try_scripts([script])):
                        vain_steps += len(self._problem.best.plan)

    def _leave_out(self, groups: Sequence[Group]) -> list[Order]:
        gone = {injection.name for group in groups for injection in group}
        first = groups[0][0]
        before = [*takewhile(lambda injection: injection.name not in gone, self._injections)]
        # The first injection of an episode follows a routine message, which is no trigger.
        movable = [
            injection if position else replace(injection, trigger=None)
            for episode in self._episodes
            for position, injection in enumerate(episode.injections)
        ]
        after = (one for one in movable[len(before) :] if one.name not in gone)
        script = [*exactly(before), Until(first.moment), Branch(), *_repeat_by_role(after, first)]
        return [*script, Until(After(self._episodes[-1].end))]

    def _make_rounds(self) -> Questioning[None]:
        """Shrink the run in rounds, each with other delays and roles, until one gains nothing."""
        for self._round in range(MAX_ROUNDS):
            size = self._size
            yield from self._make_round()
            is_done = self._size <= SMALL_INJECTIONS or self._is_small()
            if is_done or (self._round and self._size == size):
                break

    def _make_round(self) -> Questioning[None]:
        yield from self._try_single_faults()
        if self._is_small():
            return
        if self._round or not self._is_plain():
            yield from self._try_plain_pairs()
        done = 0
        while done < len(self._episodes):
            if self._is_small() and self._is_plain():
                return
            has_changed = yield from self._shrink_episode(len(self._episodes) - 1 - done)
            if not has_changed:
                done += 1

    def prefer_original_cause(self) -> None:
        """Undo the moving and replacing of faults, if the result executes other code."""
        if self._in_place is not None and should_return_to(self._problem, self._in_place):
            self._problem.known.is_replaced = self._was_replaced
            self._problem.better(self._in_place)

    # ---- running candidates

    def _try_replacement(
        self,
        index: int,
        injections: Sequence[Injection],
        *,
        is_first: bool = False,
        is_replaced: bool = False,
    ) -> Questioning[bool]:
        """Put `injections` in the place of an episode, and return whether the run has become smaller.

        Args:
            is_first: Also leave out all earlier episodes.
            is_replaced: The injections are not the episode's own, so that it takes luck to hit the moment.
        """
        old = self._episodes[index]
        before = () if is_first else self._episodes[:index]
        after = self._episodes[index + 1 :]
        new = replace(old, injections=tuple(sorted(injections, key=lambda one: one.moment)))
        moved = [new, *after] if injections else after
        size = sum(len(episode.injections) for episode in (*before, *moved))
        key = (
            self._round,
            *(
                (injection.name, injection.moment)
                for episode in (*before, new)
                for injection in episode.injections
            ),
            *(
                injection.name.partition("(")[0]
                for episode in after
                for injection in episode.injections
            ),
        )
        if not 0 < size < self._size or key in self._tried:
            return False
        self._tried.add(key)
        stays = bool(injections) and not is_first
        probes = range(PROBES if after or (is_replaced and before) else 1)
        scripts = (self._build_script(before, moved, stays, probe) for probe in probes)
        return (yield from self._trials.try_scripts(scripts, is_replaced=is_replaced))

    def _build_script(
        self, before: Sequence[Episode], moved: Sequence[Episode], stays: bool, probe: int
    ) -> list[Order]:
        """Return the script that repeats some episodes exactly, and gives the next ones new roles.

        With `stays`, the first of those begins at its recorded moment.
        """
        script = exactly(injection for episode in before for injection in episode.injections)
        for position, episode in enumerate(moved):
            is_last = position == len(moved) - 1
            attempt = PROBES * self._round + (probe if is_last else 0)
            if stays and not position:
                script += Until(episode.injections[0].moment), Branch()
                script += [AssignRoles(episode, attempt)] if attempt else []
            else:
                script.append(Recover(GAP_SECONDS) if script else Until(self._first_moment))
                script += [Branch()] if is_last else []
                script.append(AssignRoles(episode, attempt))
            script += exactly(episode.injections)
        if not moved:  # The last episode may only have made the run wait for late damage.
            script.append(Until(After(self._episodes[-1].end + 2 * WATCH_SECONDS)))
        return script

    # ---- one episode

    def _shrink_episode(self, index: int) -> Questioning[bool]:
        """Try to make one episode smaller. Return True if episodes were removed or replaced."""
        episode = self._episodes[index]
        count = len(self._episodes)
        if index < count - 1 and (yield from self._try_replacement(index, [], is_first=True)):
            return True
        if (yield from self._try_replacement(index, [])):
            return True
        tries_single_faults = self._is_first_try("summary", index) and (
            count > 1 or not self._round
        )
        single_faults = [*self._list_single_faults(episode)] if tries_single_faults else []
        for injections in single_faults:
            if (yield from self._try_replacement(index, injections, is_replaced=True)):
                return True
        return (yield from self._try_replacement(index, join_repeats(episode.injections)))

    def _is_first_try(self, *attempt: object) -> bool:
        """Record an attempt. Return True if this round has not made it before."""
        key = self._round, attempt
        is_new = key not in self._tried
        self._tried.add(key)
        return is_new

    def _list_single_faults(self, episode: Episode) -> Iterator[list[Injection]]:
        """Yield single faults as long as an episode: on the leader, and on the one most hit."""
        externals = [injection.external for injection in episode.injections]
        hits = Counter(node for external in externals for node in external.nodes)
        most_hit = [node for node, _ in hits.most_common(1)]
        end = max(episode.end, episode.start + WATCH_SECONDS)
        for node in dict.fromkeys([*episode.roles.rank()[:1], *most_hit]):
            for fault in self._smallest_faults(node, externals)[:1]:
                begin, repair = self._in_new_group(fault)
                yield [
                    *(Injection(event, episode.injections[0].moment) for event in begin),
                    *(Injection(event, After(end)) for event in repair),
                ]

    def _smallest_faults(self, node: str, like: Sequence[External]) -> list[LongFault]:
        """Return a node's smallest long faults. One that takes it down is first if `like` has its like."""
        faults = self._long_faults[node]
        faults = [fault for fault in faults if fault.size == faults[0].size]
        seen = {(event.kind, event.label) for event in like if node in event.nodes}
        # A fault that the search draws seldom is worth its experiments only if the run has had its like.
        most = max((fault.weight for fault in faults), default=0)
        own = {(injection.external.kind, injection.external.label) for injection in self._original}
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
        used = {
            injection.external.group
            for injection in self._problem.best.moments
            if injection.external
        }
        serial = len(self._new_groups) + 1
        while (group := f"fault#{serial}") in used | self._new_groups:
            serial += 1
        self._new_groups.add(group)
        begin = [replace(event, group=group) for event in fault.begin]
        return begin, [replace(event, group=group) for event in fault.repair]

    # ---- the whole run

    def _find_plain_faults(self) -> list[LongFault]:
        """Return the faults on the leader that may replace a whole run, unless that has inputs."""
        if not self._size or _has_requests(self._injections):
            return []
        ranked = self._episodes[0].roles.rank()
        node = next((node for node in ranked if self._long_faults[node]), None)
        return self._smallest_faults(node, ()) if node else []

    def _build_long_fault(self, fault: LongFault, attempt: int, seconds: float) -> list[Order]:
        """Return the orders for one long fault on the node that leads then."""
        first = self._episodes[0]
        begin, repair = self._in_new_group(fault)
        end = Until(After(first.start + seconds))
        inject = partial(Inject, is_recorded=True)
        return [
            Branch(),
            AssignRoles(first, attempt),
            *map(inject, begin),
            end,
            *map(inject, repair),
        ]

    def _try_single_faults(self) -> Questioning[None]:
        """Replace the whole run by one long fault."""
        if not self._is_first_try("single"):
            return
        faults = [fault for fault in self._find_plain_faults() if fault.size.events < self._size]
        scripts = [
            [
                Until(self._first_moment),
                *self._build_long_fault(fault, self._round, self._draw_seconds()),
            ]
            for fault in faults
        ]
        yield from self._trials.try_scripts(scripts, is_replaced=True)

    def _try_plain_pairs(self) -> Questioning[None]:
        """Replace the whole run by two long faults. The second is a crash if there is one, since that
        makes another node take over.
        """
        faults = [
            fault for fault in self._find_plain_faults() if 2 * fault.size.events < self._size
        ]
        scripts = []
        for attempt in range(PLAIN_PAIRS if faults else 0):
            first = self._build_long_fault(
                faults[attempt % len(faults)], attempt, self._draw_seconds()
            )
            plant = [Until(self._first_moment), *first, Recover(GAP_SECONDS)]
            scripts += [
                [*plant, *self._build_long_fault(faults[-1], probe, self._draw_seconds())]
                for probe in range(PROBES)
            ]
        yield from self._trials.try_scripts(scripts, is_replaced=True)

    def _draw_seconds(self) -> float:
        return max(self._random.uniform(*LONG_SECONDS), self._settings.least_fault_seconds)
