"""The steps that episodes and plain scripts are made of: working, injecting, repairing and recovering."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterator, Sequence
from dataclasses import replace

from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.target import Profile
from demi.core.world import Step, SupportsFunctions, due_of, now_of, supports
from demi.faults import kinds
from demi.faults.arguments import arguments_of, make_slow_disk
from demi.faults.recognize import is_repair, kind_of, kind_of_choice
from demi.fuzzer.clusters.episode_draws import Action, EpisodeDraws
from demi.fuzzer.hangs import DEFAULT_HANG_SECONDS, is_hang_check
from demi.machine.synced import SYNC_WAITS
from demi.scheduler.session import Session
from demi.scheduler.shutdown import awaits_shutdown
from demi.scheduler.strategies.base import Draws
from demi.scheduler.strategies.deviate import OrdinaryOrder
from demi.scheduler.strategies.roles import (
    RECENT_SENDS,
    RecentSenders,
)

AWAIT_SYNC_SECONDS = 2.5
"""For so long, half of the power losses wait for a sync into which they can fall."""
SYNC_SECONDS = 0.05, 0.3
"""How long that sync has then been under way, which is not unusual for a busy disk."""
QUICK_SYNCS = 0, 0, 0, 1, 2, 3
"""How many syncs return before that one. A step can have several, with a state of the disk after each."""
NAME_LOSS_INTERVAL = 4
"""One power loss in so many also takes the new files whose folders were not synced."""
CALM_SECONDS = 1.0, 5.0
"""The least time between two episodes, and the most that is spent waiting for enough traffic."""
STEP_SECONDS = 0.001
"""Each event counts as this much time, so that a loop of messages cannot stop an episode's clock."""
LAST_EPISODE_AT = 0.75
"""No episode begins after this share of the step limit."""


class ClusterRun:
    """One run of a cluster. Its methods yield events, each of which is executed before the next is asked for.

    Attributes:
        stem_counts: How many external events of each name the run has had.
    """

    def __init__(
        self, session: Session, profile: Profile, draws: Draws, episodes: EpisodeDraws, boot: Step
    ) -> None:
        self.session, self.world, self.profile = session, session.world, profile
        self.draws, self.episodes, self.last_step = draws, episodes, boot
        self.senders, self.stem_counts = RecentSenders(), Counter[str]()
        self._order = OrdinaryOrder(self.world, boot)
        self._has_stalls = kinds.STALL in map(kind_of_choice, profile.choices)
        self._group_count = 0

    def note(self, step: Step) -> None:
        """Take note of the step that has just been executed."""
        self.last_step = step
        self._order.note(step)
        self.senders.note(step)

    def work(self, seconds: float) -> Iterator[Event]:
        """Yield the default schedule's events for so many virtual seconds."""
        end = self.now() + seconds
        while self.now() < end and (event := self.next_in_order()) is not None:
            yield event

    def recover(self) -> Iterator[Event]:
        """Yield the default schedule's events until all liveness obligations are met and enough traffic
        has shown the busiest node, or a time limit passes.
        """
        session, began, sent = self.session, self.now(), self.senders.count
        if self._has_stalls and supports(self.world, SupportsFunctions):
            self.world.watch_functions()
        obligations = [at for at, check in enumerate(session.invariants) if is_hang_check(check)]
        limits = (getattr(session.invariants[at], "limit_seconds", 0.0) for at in obligations)
        patience = 2 * max(DEFAULT_HANG_SECONDS, *limits, 0.0)
        while (elapsed := self.now() - began) < patience:
            is_calm = elapsed >= CALM_SECONDS[self.senders.count - sent < RECENT_SENDS]
            if is_calm and all(session.memory[at] is None for at in obligations):
                return
            if (event := self.next_in_order()) is None:
                return
            yield event

    def begin_action(self, action: Action, limit: float) -> Generator[Event, None, list[External]]:
        """Yield the events that start an input or fault, and return the events that will repair it.
        Return [] if it could not start, as when the fault is already in force. `limit` is the
        step by which all must be repaired.
        """
        action = self.episodes.with_unused_number(action)
        if self.world.capabilities.how == "processes":
            action = yield from self._prepare_power_losses(action, limit)
        if len(action) > 1:
            self._group_count += 1
            action = [replace(event, group=f"fault#{self._group_count}") for event in action]
        has_begun, repairs = False, []
        for external in action:
            if is_repair(external) and not is_repair(action[0]):
                repairs.append(external)
                continue
            for event in self.take(external):
                has_begun = True
                yield event
        return repairs if has_begun else []

    def _prepare_power_losses(self, action: Action, limit: float) -> Generator[Event, None, Action]:
        """Decide how harsh the power losses of an action are, and return the action accordingly.

        A sync usually ends within the step that began it, so the power could never fail during one.
        """
        kind = kind_of(action[0]) if action else None
        if kind is None or not kind.loses_power:
            return action
        losses = [event for event in action if kind_of(event) is kind]
        if self.draws.below(2):
            yield from self._enter_sync(
                [event.nodes[0] for event in losses], limit - 2 * len(action)
            )
        if kind is not kinds.POWER_LOSS or self.draws.below(NAME_LOSS_INTERVAL):
            return action
        return [
            replace(event, args={**arguments_of(event), kinds.LOSES_NAMES: True})
            if event in losses
            else event
            for event in action
        ]

    def _enter_sync(self, nodes: Sequence[str], limit: float) -> Iterator[Event]:
        """Slow some nodes' disks down, and yield events until a sync has been under way for a moment."""
        last_step = min(limit - len(nodes) - 16, self.session.steps + self.profile.steps)
        if self.session.steps >= last_step:
            return
        quick_syncs = self.draws.choice(QUICK_SYNCS)
        for node in nodes:
            yield from self.take(make_slow_disk(node, quick_syncs))
        yield from self.await_sync(last_step)

    def await_sync(self, last_step: float) -> Generator[Event, None, bool]:
        """Yield events until a sync on a slow disk has been under way for a moment. Return whether one is."""
        end, is_syncing = self.now() + AWAIT_SYNC_SECONDS, False
        while self.now() < end and self.session.steps < last_step:
            if (event := self.next_in_order()) is None:
                break
            # The next timer may be far away, and the sync would then have hung for that long.
            if is_syncing and event[0] == Kind.TIMER and self._is_due_after(event, end):
                break
            yield event
            if not is_syncing and SYNC_WAITS in self.last_step.log:
                end, is_syncing = self.now() + self.draws.choice(SYNC_SECONDS), True
        return is_syncing

    def _is_due_after(self, timer: Event, end: float) -> bool:
        return (due_of(self.world, timer) or 0.0) + STEP_SECONDS * self.session.steps > end

    # ---- single events

    def now(self) -> float:
        """Return the virtual time plus `STEP_SECONDS` per step, so that time passes even if the clock
        stands still.
        """
        return now_of(self.world) + STEP_SECONDS * self.session.steps

    def next_in_order(self) -> Event | None:
        """Return the next message or timer of the default schedule, or None."""
        enabled = self.world.enabled()
        if len(enabled) == 1 and enabled[0][0] < FIRST_EXTERNAL:  # So it is in most steps.
            return enabled[0]
        return self._order.first(
            [event for event in enabled if event[0] == Kind.DELIVER],
            [event for event in enabled if event[0] == Kind.TIMER],
        )

    def await_shutdown(self, restart: External) -> Iterator[Event]:
        """Yield the default schedule's events until the program that is to be restarted has ended."""
        while awaits_shutdown(self.session, restart) and (event := self.next_in_order()):
            yield event

    def take(self, external: External) -> Iterator[Event]:
        """Yield the event of an input or fault, unless it is impossible now."""
        yield from self.await_shutdown(external)
        nth = self.stem_counts[external.stem] + 1
        (event,) = self.world.offer((replace(external, nth=nth),))
        if self.world.allowed(event):
            self.stem_counts[external.stem] = nth
            yield event
        else:
            self.world.withdraw(event)
