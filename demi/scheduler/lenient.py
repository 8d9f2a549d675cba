"""Lenient replay: follow a plan as far as its events can still happen.

This is the oracle of STS (Scott et al., SIGCOMM 2014) and of DEMi's STSScheduler (NSDI 2016,
section 4.3). Requested events are processed in order. A request that matches nothing is *absent*
and is skipped, and a message that no request matches is never delivered. Skipping is what lets the
minimizer remove large parts of a run at once.

A message is matched on its link by content, by content after the target's mask, by type, or by
cause; see `Match`. Matching by cause finds a response whose content has changed: with one write
removed, a service may respond `3` instead of `4`. It also finds a timer whose thread number has
shifted.

On a lossy FIFO link, delivering a message from behind the head loses those that it overtakes. On a
reliable one only the head can be delivered, so a message that is no longer requested blocks the
link, unless `Match.BEHIND` delivers it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Hashable, Sequence
from typing import Any, ClassVar

from demi.core.events import Event, External, Kind, without_thread_number
from demi.core.redaction import known_secrets
from demi.core.world import Step, World
from demi.scheduler.candidate import (
    NOWHERE,
    Match,
    RequestedEvent,
    armed_timers,
    sent_messages,
    wait_kind,
)
from demi.scheduler.record import Namer

_Bucket = dict[Event, None]
"""An ordered set of events, oldest first."""


class PendingEvents:
    """An index of the messages in flight, by link and by the result of `key`.

    A message does not change while it is in flight, so it only needs to be indexed once.
    """

    __slots__ = ("_buckets", "_key", "_known", "_world")

    def __init__(self, world: World, key: Callable[[Event], Hashable]) -> None:
        self._world = world
        self._key = key
        self._known: dict[tuple[int, int], _Bucket] = {}
        self._buckets: dict[tuple[int, int, Hashable], _Bucket] = {}

    def oldest(self, dst: int, src: int, key: Hashable) -> Event | None:
        """Return the oldest enabled message on the link that has this key."""
        world = self._world
        flight = world.in_flight(dst, src)
        if not flight:
            return None
        head = flight[0]  # fast path: a replay usually wants the head of the link
        if self._key(head) == key and world.allowed(head):
            return head
        return self._find(flight, dst, src, key, newest=False)

    def newest(self, dst: int, src: int, key: Hashable) -> Event | None:
        """Return the newest enabled message on the link that has this key."""
        flight = self._world.in_flight(dst, src)
        return self._find(flight, dst, src, key, newest=True) if flight else None

    def _find(
        self, flight: Sequence[Event], dst: int, src: int, key: Hashable, newest: bool
    ) -> Event | None:
        """Return the oldest or newest enabled message on a link that has this key, or None."""
        self._index_new_messages(flight, dst, src)
        bucket = self._buckets.get((dst, src, key))
        if not bucket:
            return None
        found = None
        passed = 0
        for event in reversed(bucket) if newest else bucket:
            if self._world.allowed(event):
                found = event
                break
            passed += 1
        if passed:
            in_flight = set(flight)
            for event in [event for event in bucket if event not in in_flight]:
                del bucket[event]
        return found

    def _index_new_messages(self, flight: Sequence[Event], dst: int, src: int) -> None:
        """Index the messages that were sent since the last call. They are at the end of `flight`."""
        known = self._known.get((dst, src))
        if known is None:
            known = self._known[dst, src] = {}
        new = len(flight)
        while new and flight[new - 1] not in known:
            new -= 1
        for event in flight[new:]:
            known[event] = None
            self._buckets.setdefault((dst, src, self._key(event)), {})[event] = None


TIMER = int(Kind.TIMER)
BEHIND = Match.BEHIND
NOBODY = -2  # the position of an event that was executed without being requested


Mask = Callable[[str, Any], Any]
Arming = tuple[int, int, str, int]
"""Identifies a timer by the position of the event that set it, its node, its name and its index."""


class Lenient:
    """A strategy that follows a plan and skips the events that cannot happen.

    `watch` lists other ways of matching to evaluate alongside the plan's own. If one of them would
    have chosen the same events throughout, the minimizer need not run it.

    Attributes:
        used: The positions in the plan that were executed.
        absent: The positions that were skipped.
        apart: The watched ways of matching that would have chosen differently at some step.
        alone: Whether the strategy's fields fully determine the replay. Each subclass declares
            this.
        results: The names of the fields that describe how the replay went.
        taken: The requests behind the `chosen` steps, if they are not events of the plan.
    """

    name = "sts"
    offers = True
    alone = True
    results: ClassVar[Sequence[str]] = ("used", "absent", "apart")
    taken: Sequence[object] = ()

    def __init__(
        self, plan: Sequence[RequestedEvent], mask: Mask | None = None, watch: Sequence[Match] = ()
    ) -> None:
        """Prepare to follow `plan`. `mask` hides the parts of messages that matching may ignore, and
        `watch` lists other matching rules to evaluate alongside the plan's own.
        """
        self._plan = plan
        self._mask = mask
        self._watch = watch
        self._follows = Match.CAUSE in watch or any(w.match.by_cause for w in plan)
        self.used: list[int] = []
        self.absent: list[int] = []
        self.apart: list[Match] = []

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run at the first event of the plan."""
        self.resume(world, 0, [], [])
        self.apart = []
        self._sent: dict[tuple[int, int, int], Event] = {}
        self._armed: dict[Arming, Event] = {}
        self._place = -1
        if self._follows:
            self._remember(boot)
        return True

    @property
    def plan(self) -> Sequence[RequestedEvent]:
        """The requested events that this strategy follows."""
        return self._plan

    @property
    def chosen(self) -> tuple[int, ...] | None:
        """The positions of the run's steps that the plan requested, or None if it requested every step,
        as it does unless a subclass adds events.
        """
        return None

    def rule(self) -> object:
        """Return a comparable key for this strategy's message-matching settings, or None if its replays
        cannot be resumed from a checkpoint.

        A replay can resume from a checkpoint of another one with an equal rule (`prefix_cache.py`).
        """
        bare = type(self) is Lenient and not self._follows and not self._watch
        return (self._mask,) if bare else None

    def resume(self, world: World, position: int, used: list[int], absent: list[int]) -> None:
        """Continue in a world in which the plan has been replayed up to position `position`."""
        self._world = world
        self._at = position
        self.used = used
        self.absent = absent
        self._discard_indexes()

    def _discard_indexes(self) -> None:
        """Discard the indexes of messages in flight, after the world was reset or restored."""
        world = self._world
        self._typed = PendingEvents(world, world.label)
        self._alike = PendingEvents(
            world, lambda event: (world.label(event), world.fingerprint(event))
        )

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the next event of the plan that can happen, marking the skipped ones as absent."""
        plan = self._plan
        if self._follows and last is not None:
            self._remember(last)
        while self._at < len(plan):
            position = self._at
            if (
                plan[position].match is BEHIND
                and (first := self._blocking_message(plan[position])) is not None
            ):
                self._place, self.apart = NOBODY, list(self._watch)
                return first
            self._at = position + 1
            event = self._match(plan[position], enabled)
            if event is not None:
                self.used.append(position)
                self._place = plan[position].place
                return event
            self.absent.append(position)
        return None

    def draw(self, kind: str, bound: int) -> int:
        """Return 0, since this strategy makes no random choices."""
        return 0

    def equivalent_matchings(self) -> tuple[Match, ...]:
        """Return those matching rules in `watch` that would have selected the same messages at every step
        of the run.
        """
        return tuple([match for match in self._watch if match not in self.apart])

    def _remember(self, step: Step) -> None:
        """Record which messages and timers the last executed event created, for matching by cause."""
        sent = self._sent
        place = self._place
        for receiver, nth, event in sent_messages(step):
            sent[place, receiver, nth] = event
        for name, nth, event in armed_timers(self._world, step):
            self._armed[place, event[1], name, nth] = event

    def _match(self, want: RequestedEvent, enabled: Sequence[Event]) -> Event | None:
        """Return the enabled event that corresponds to a requested one, or None."""
        choice = want.choice
        if isinstance(choice, External):
            return self._offer_external(choice)
        if choice[0] == TIMER:
            return self._timer(want, choice, enabled)
        return self._delivery(want, choice)

    def _blocking_message(self, want: RequestedEvent) -> Event | None:
        """Return the oldest message that must be delivered before the requested one can be."""
        if isinstance(want.choice, External) or want.is_timer or self._world.capabilities.lossy:
            return None
        world, _, dst, src = self._world, *want.choice[:3]
        flight = list(world.in_flight(dst, src))
        typed = [event for event in flight if world.label(event) == want.label]
        sent = self._sent.get((want.source[0], dst, want.source[1])) if want.source else None
        wanted = sent if sent in typed else next(iter(typed), None)
        if wanted is None or world.allowed(wanted):
            return None
        return next(
            (earlier for earlier in flight[: flight.index(wanted)] if world.allowed(earlier)), None
        )

    def _offer_external(self, external: External) -> Event | None:
        """Offer an external and return its event; withdraw it and return None if it is not enabled."""
        event = self._world.offer((external,))[0]
        if self._world.allowed(event):
            return event
        self._world.withdraw(event)
        return None

    def _timer(self, want: RequestedEvent, choice: Event, enabled: Sequence[Event]) -> Event | None:
        """Match a timer by name or, when matching by cause, as the one that the same event set."""
        named = _enabled_timer(choice, enabled)
        if not self._follows or not want.source:
            return named
        place, nth = want.source
        armed = self._armed.get((place, choice[1], without_thread_number(want.label), nth))
        if armed is None or armed == named or not _is_enabled(armed, enabled):
            return named
        by_cause = want.match.by_cause
        for match in self._watch:
            if match.by_cause != by_cause and match not in self.apart:
                self.apart.append(match)
        return armed if by_cause else named

    def _delivery(self, want: RequestedEvent, choice: Event) -> Event | None:
        """Return the enabled message that matches a requested delivery, or None. Add to `apart` each rule
        in `watch` that would have selected differently.
        """
        event = self._message(want, choice, want.match)
        for match in self._watch:
            if match is want.match or match in self.apart:
                continue
            if self._message(want, choice, match) != event:
                self.apart.append(match)
        return event

    def _message(self, want: RequestedEvent, choice: Event, match: Match) -> Event | None:
        """Return the enabled message that `match` selects for a requested delivery, or None."""
        world, _, dst, src = self._world, *choice[:3]
        if match.by_cause and want.source:
            place, nth = want.source
            sent = self._sent.get((place, dst, nth))
            if sent is None or sent not in world.in_flight(dst, src):
                pass  # fall back to the newest message of its type
            elif match is Match.CAUSE or world.label(sent) == want.label:
                return sent if world.allowed(sent) else None
        if (
            match is Match.EXACT
        ):  # the key includes the type, since two types can have equal content
            found = self._alike.oldest(dst, src, (want.label, want.content))
            return found or self._match_masked(want, dst, src)
        if match is Match.OLDEST:
            return self._typed.oldest(dst, src, want.label)
        return self._typed.newest(dst, src, want.label)

    def _match_masked(self, want: RequestedEvent, dst: int, src: int) -> Event | None:
        """Return the first enabled message whose type and masked content equal the requested one's."""
        if self._mask is None:
            return None
        world = self._world
        mask = self._mask
        wanted = mask(want.label, want.content)
        for event in world.in_flight(dst, src):
            same_type = world.label(event) == want.label and world.allowed(event)
            if same_type and mask(want.label, world.fingerprint(event)) == wanted:
                return event
        return None


def _is_enabled(event: Event, enabled: Sequence[Event]) -> bool:
    """Return whether an event is in the sorted sequence of enabled events."""
    index = bisect_left(enabled, event)
    return index < len(enabled) and enabled[index] == event


def _enabled_timer(choice: Event, enabled: Sequence[Event]) -> Event | None:
    """Return the enabled instance of this timer, regardless of how often it has been set."""
    index = bisect_left(enabled, (TIMER, choice[1], choice[2], -1))
    if index < len(enabled) and enabled[index][:3] == choice[:3]:
        return enabled[index]
    return None


class FollowRecorded(Lenient):
    """A strategy that replays the events of a saved trace on possibly changed code, skipping those that
    can no longer happen. Its plan comes from `trace_to_candidate`.

    It must also be the run's observer, so that it can assign ids to new events. If no timer has a
    recorded name any more, it takes the n-th timer with that kind of wait at that node.

    Attributes:
        alike: The positions in the plan that were matched by type only.
    """

    def __init__(self, plan: Sequence[RequestedEvent], world: World) -> None:
        super().__init__(plan)
        self.alike: list[int] = []
        self._observed = world
        self._namer: Namer | None = None
        self._slots: set[tuple[int, int]] = set()  # the node and slot of every timer so far
        self._kinds: dict[
            tuple[int, str], list[Event]
        ] = {}  # the timers so far, by node and kind of wait

    def give_up(self) -> None:
        """Count the remaining events as absent. Inputs and faults are still possible in another run."""
        rest = range(self._at, len(self._plan))
        self.absent += (at for at in rest if not isinstance(self._plan[at].choice, External))
        self._at = len(self._plan)

    # observer

    def began(self, boot: Step) -> None:
        """Start assigning ids to events, and index the timers of the start-up."""
        self.alike = []
        self._namer = Namer(self._observed, boot)
        self._slots.clear()
        self._kinds.clear()
        self._note_timers(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Do nothing, since new events are known only after a step."""

    def after(self, step: Step) -> None:
        """Assign ids to the events that a step created, and index its timers."""
        assert self._namer is not None  # `began` comes first
        self._namer.happened(step)
        self._note_timers(step)

    def _note_timers(self, step: Step) -> None:
        """Index the timers that a step set, by node and kind of wait."""
        for event in step.armed:
            kind = event[1], wait_kind(self._observed.label(event))
            self._slots.add(event[1:3])
            self._kinds.setdefault(kind, []).append(event)

    # the order of matching

    def _timer(self, want: RequestedEvent, choice: Event, enabled: Sequence[Event]) -> Event | None:
        """Match a recorded timer by its id, or else by its position among its node's similar waits."""
        # Two waits at one place can be enabled together, and only their ids tell them apart.
        named = self._namer.find(want.name) if self._namer is not None else None
        if named is not None and named[:3] == choice[:3] and _is_enabled(named, enabled):
            return named
        if choice[1:3] in self._slots or not want.arming:
            return super()._timer(want, choice, enabled)
        alike = self._kinds.get((choice[1], wait_kind(want.label)), ())
        if len(alike) < want.arming:
            return None
        found = _enabled_timer(alike[want.arming - 1], enabled)
        if found is not None:
            self.alike.append(self._at - 1)
        return found

    def _delivery(self, want: RequestedEvent, choice: Event) -> Event | None:
        """Match a recorded delivery among the messages of its type on its link.

        Prefer equal content, then the same id, then the oldest.
        """
        world = self._world
        if NOWHERE in choice[1:3]:
            return None
        pending = [e for e in world.in_flight(choice[1], choice[2]) if world.allowed(e)]
        masks = known_secrets().masks
        same = [e for e in pending if masks.text(world.label(e)) == masks.text(want.label)]
        assert self._namer is not None
        named = self._namer.find(want.name)
        # Among equal messages, prefer the recorded id: two database sessions both get `ok SELECT`.
        for event in (named, *same) if named in same else same:
            if masks.data(world.payload(event)) == masks.data(want.content):
                return event
        found = named if named in same else next(iter(same), None)
        if found is not None:
            self.alike.append(self._at - 1)
        return found
