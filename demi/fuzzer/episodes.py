"""Search a cluster in episodes: short, dense bursts of inputs and faults, with recovery between them.

The bugs of a mature cluster need several things to go wrong around the same nodes within a second or two.
Inputs and faults that are drawn independently before the run rarely meet, and they hit nodes by name,
before anybody leads. An episode is drawn while the run goes on:

- It involves a pair of nodes, usually the busiest one and another.
- It uses a random subset of the target's inputs and faults (swarm testing; Groce et al., ISSTA 2012).
- Its gaps are log-uniform in virtual time. Its faults last from milliseconds to seconds, and usually only
  one or two are in force at once, so that the rest of the cluster moves on.
- A rare kind of log line marks a change of state, and may be a reason to act at once.

Afterwards all faults are repaired, and the next episode waits until the target's obligations are met.
Messages and timers always follow the default schedule.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass, replace

from demi.core.events import FIRST_EXTERNAL, Event, External, Item, Kind, Program, number
from demi.core.target import EPISODES, Choice, Profile, Target, offer
from demi.core.world import (
    FUNCTION,
    SECONDS,
    STALL,
    Step,
    SupportsFunctions,
    World,
    now_of,
    supports,
)
from demi.fuzzer.hangs import DEFAULT_HANG_SECONDS, is_hang_check
from demi.fuzzer.plan import pick_choice
from demi.scheduler.run_log import is_repair
from demi.scheduler.script import NEVER, Script
from demi.scheduler.session import Session
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.deviate import OrdinaryOrder
from demi.scheduler.strategies.roles import RECENT_SENDS, RecentSenders, string_arguments

EPISODE_SECONDS = 1.0, 10.0
LONGEST_GAP_SECONDS = 0.2, 3.0
FAULT_SECONDS = 0.02, 10.0
MAX_FAULTS = 1, 1, 2, 4
STALL_SECONDS = 0.5, 8.0
OVERTIME_SECONDS = 5.0
"""How long a fault may outlast its episode."""
CALM_SECONDS = 1.0, 5.0
"""The least time between two episodes, and the most that is spent waiting for enough traffic."""
STEP_SECONDS = 0.001
"""Each event counts as this much time, so that a loop of messages cannot stop an episode's clock."""
RARE_LINE_STEPS = 200
"""A kind of log line is rare if it has appeared less than once in so many steps."""
LAST_EPISODE_AT = 0.75
"""No episode begins after this share of the step limit."""
AIMING_DRAWS = 8
"""How often an input or fault is drawn to find one that concerns the episode's nodes."""

_NUMBERS = re.compile(r"\w*\d\w*")


@dataclass(frozen=True, slots=True)
class _Episode:
    """The randomly drawn parameters of one episode: its focus nodes, actions, duration and intensity."""

    focus: str
    partner: str
    choices: Sequence[Choice]
    end: float
    longest_gap: float
    max_faults: int
    """How many faults may await their repairs at the same time."""
    eagerness: float
    """The probability of acting at once after a rare log line."""


class Episodes:
    """The strategy of one run in episodes. It offers the prefix and the postfix itself.

    Args:
        session: The run, whose obligations say when the cluster has recovered.
        target: Has the conditions that the prefix and the postfix may wait for.
        profile: The inputs and faults to draw from, and the step limit.
        warm_up_items: How many items of the prefix have been executed when the strategy begins.
    """

    name = EPISODES
    offers = True

    def __init__(
        self, session: Session, target: Target, profile: Profile, warm_up_items: int
    ) -> None:
        self._warm_up_items = warm_up_items
        self._session, self._target, self._profile = session, target, profile
        self._has_stalls = any(choice.name == STALL for choice in profile.choices)

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._world, self._draws = world, Draws(seed)
        self._order, self._senders = OrdinaryOrder(world, boot), RecentSenders()
        self._line_counts, self._stem_counts = Counter[str](), Counter[str]()
        self._saw_rare_line = False
        self._actions = 0
        self._events = self._run()
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if last is not None:
            self._order.note(last)
            self._senders.note(last)
            self._saw_rare_line = False
            for line in last.log if last.event[0] < FIRST_EXTERNAL else ():
                self._line_counts[kind := _NUMBERS.sub("", line)] += 1
                if self._line_counts[kind] * RARE_LINE_STEPS < self._session.steps:
                    self._saw_rare_line = True
        return next(self._events, None)

    def draw(self, kind: str, bound: int) -> int:
        return self._draws.below(bound)

    # ---- the parts of a run

    def _run(self) -> Iterator[Event]:
        """Yield the events of the whole run: the prefix, episodes with recovery between them, and
        the postfix.
        """
        profile = self._profile
        fixed = number((*profile.prefix, *profile.postfix))
        self._stem_counts.update(item.stem for item in fixed if isinstance(item, External))
        yield from self._follow(fixed[self._warm_up_items : len(profile.prefix)])
        yield from self._recover()
        while profile.choices:
            steps_before = self._session.steps
            yield from self._act(self._draw_episode())
            yield from self._recover()
            if not steps_before < self._session.steps < LAST_EPISODE_AT * profile.steps:
                break
        if profile.postfix:
            yield from self._follow(fixed[len(profile.prefix) :])
            yield from iter(self._next_in_order, None)

    def _follow(self, items: Sequence[Item]) -> Iterator[Event]:
        """Offer the fixed items of a run, and take each external event as soon as it is possible."""
        session = self._session
        script = Script(Program(tuple(items)), self._world, self._target)
        while True:
            if session.steps >= script.due or (script.condition and script.condition(session.view)):
                event = script.advance(session.steps)
            elif offered := [one for one in self._world.enabled() if one[0] >= FIRST_EXTERNAL]:
                event = min(offered, key=lambda one: one[2])
            elif script.due == NEVER:
                return
            elif (event := self._next_in_order()) is None:
                script.due = session.steps  # Quiescence ends every wait.
            if event is not None:
                yield event

    def _recover(self) -> Iterator[Event]:
        """Run undisturbed until no obligation is open, and there is traffic to find the busiest node by."""
        session, began, sent = self._session, self._now(), self._senders.count
        if self._has_stalls and supports(self._world, SupportsFunctions):
            self._world.watch_functions()
        obligations = [at for at, check in enumerate(session.invariants) if is_hang_check(check)]
        limits = (getattr(session.invariants[at], "limit_seconds", 0.0) for at in obligations)
        patience = 2 * max(DEFAULT_HANG_SECONDS, *limits, 0.0)
        while (elapsed := self._now() - began) < patience:
            is_calm = elapsed >= CALM_SECONDS[self._senders.count - sent < RECENT_SENDS]
            if is_calm and all(session.memory[at] is None for at in obligations):
                return
            if (event := self._next_in_order()) is None:
                return
            yield event

    def _act(self, episode: _Episode) -> Iterator[Event]:
        """Carry out one episode, up to the repair of its last fault."""
        repairs: list[tuple[float, External]] = []
        previous: Sequence[External] = ()
        due, skipped = 0.0, 0.0
        while True:
            now = self._now() + skipped
            # Before the step limit everything is repaired, because a hang is only judged without faults.
            is_last_chance = self._session.steps + 2 * len(repairs) + 8 >= self._profile.steps
            is_over = now >= episode.end or is_last_chance
            for entry in [entry for entry in repairs if entry[0] <= now or is_last_chance]:
                repairs.remove(entry)
                yield from self._take(entry[1])
            if is_over and not repairs:
                return
            is_eager = self._saw_rare_line and self._draws.unit() < episode.eagerness
            if not is_over and (now >= due or is_eager):
                due = now + self._draw_seconds(episode.longest_gap / 30, episode.longest_gap)
                repeats = len(previous) == 1 and not self._draws.below(4)
                previous = previous if repeats else self._draw_action(episode)
                in_force = len({repair.group for _, repair in repairs})
                if len(previous) == 1 or in_force < episode.max_faults:
                    until = min(now + self._draw_duration(), episode.end + OVERTIME_SECONDS)
                    later = yield from self._begin_action(previous)
                    repairs += [(until, repair) for repair in later]
            elif (following := self._next_in_order()) is not None:
                yield following
            else:  # Nothing can happen, so the clock stands still until the next action or repair.
                moments = [moment for moment, _ in repairs] + [due] * (not is_over)
                skipped += min(moments) - now + STEP_SECONDS

    def _begin_action(self, action: Sequence[External]) -> Generator[Event, None, list[External]]:
        """Take an action's events, and return its repairs. One that is in force already keeps its own."""
        has_begun, repairs = False, []
        for external in action:
            if is_repair(external) and not is_repair(action[0]):
                repairs.append(external)
                continue
            for event in self._take(external):
                has_begun = True
                yield event
        return repairs if has_begun else []

    # ---- drawing

    def _draw_episode(self) -> _Episode:
        """Draw the parameters of the next episode, usually focused on the busiest node."""
        draws, names = self._draws, self._world.names
        busiest = self._senders.busiest(names)
        focus = busiest if busiest and draws.below(5) else draws.choice(names)
        choices = [choice for choice in self._profile.choices if draws.below(2)]
        return _Episode(
            focus,
            draws.choice([name for name in names if name != focus] or names),
            choices or self._profile.choices,
            self._now() + self._draw_seconds(*EPISODE_SECONDS),
            self._draw_seconds(*LONGEST_GAP_SECONDS),
            draws.choice(MAX_FAULTS),
            draws.choice((0.0, 0.2, 0.6)),
        )

    def _draw_action(self, episode: _Episode) -> list[External]:
        """Draw an input, or a fault with its repair, that concerns the episode's nodes if it can."""
        draws, names = self._draws, self._world.names
        choice = pick_choice(episode.choices, draws)
        subject = episode.focus if draws.below(4) else episode.partner
        others = set(names) - {episode.focus, episode.partner}

        def misses(action: Sequence[External]) -> tuple[bool, bool]:
            """Return whether an action misses the node that it should hit, and whether it names
            unrelated nodes.
            """
            named = (name for one in action for name in (*one.nodes, *string_arguments(one)))
            return any(subject not in one.nodes for one in action), not others.isdisjoint(named)

        candidates = [offer(choice, draws.below, names, self._actions) for _ in range(AIMING_DRAWS)]
        self._actions += 1
        action = min(candidates, key=misses)
        group = f"{choice.name}#{self._actions}" * (len(action) > 1)
        return [self._aim_stall(replace(one, group=group or one.group, among=())) for one in action]

    def _aim_stall(self, external: External) -> External:
        """Give a stall at any function one of those that its node has entered lately."""
        world = self._world
        is_open = isinstance(external.args, dict) and external.args.get(FUNCTION) == ""
        if not is_open or not supports(world, SupportsFunctions):
            return external
        functions = world.recent_functions(self._world.names.index(external.nodes[0]))
        args = {
            FUNCTION: self._draws.choice(functions) if functions else "",
            SECONDS: self._draw_seconds(*STALL_SECONDS),
        }
        return replace(external, args=args, drawn=None)

    def _draw_duration(self) -> float:
        """Draw how long a fault lasts. Half are uniform, since most timeouts take a second or more."""
        if self._draws.below(2):
            return self._draw_seconds(*FAULT_SECONDS)
        return self._draws.unit() * FAULT_SECONDS[1]

    def _draw_seconds(self, least: float, most: float) -> float:
        """Draw a log-uniform duration."""
        return round(float(least * (most / least) ** self._draws.unit()), 3)

    # ---- single events

    def _now(self) -> float:
        return now_of(self._world) + STEP_SECONDS * self._session.steps

    def _next_in_order(self) -> Event | None:
        """Return the next message or timer of the default schedule, or None."""
        enabled = self._world.enabled()
        return self._order.first(
            [event for event in enabled if event[0] == Kind.DELIVER],
            [event for event in enabled if event[0] == Kind.TIMER],
        )

    def _take(self, external: External) -> Iterator[Event]:
        """Yield the event of an input or fault, unless it is impossible now."""
        nth = self._stem_counts[external.stem] + 1
        (event,) = self._world.offer((replace(external, nth=nth),))
        if self._world.allowed(event):
            self._stem_counts[external.stem] = nth
            yield event
        else:
            self._world.withdraw(event)
