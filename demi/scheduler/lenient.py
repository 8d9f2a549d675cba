"""Lenient replay: the STS oracle (Scott et al., SIGCOMM 2014; STSScheduler of DEMi, NSDI 2016, section 4.3).

The requested events are walked in order.  Each is matched against what is in flight, by steps: the same
content on the same link (oldest first); content that is equal after the target's mask; and, where the
request is a wildcard, the newest or oldest message of the same type on the link.  What matches nothing is
absent and skipped; what is in flight and not requested is never delivered.

A subsequence of a failing run is a *request*, not a schedule; skipping what it lost is
what lets large parts of a run be cut at once.

By cause, an answer is found though it says something else now: where a write less came before, a service
answers `3` and not `4`, which may well be the name of the message.

Timers of equal threads or tasks are told apart by a number (`serve.2`), which is another one after a thread
less; by cause, a timer is found as the one that the same event armed, whatever its number.

On a lossy fifo channel a match behind the head loses what it overtakes, and order is kept.  On a strict
one only the head can match, so one message that is no longer requested blocks all behind it; `Match.BEHIND`
delivers it.  Messages in flight do not change, so each is read once and found by its content or type.
Not here: choosing which subsequences to try (`demi/minimizer`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Hashable, Sequence
from typing import Any, ClassVar

from demi.core.events import Event, External, Kind
from demi.core.world import Step, World
from demi.scheduler.candidate import (
    NOWHERE,
    Match,
    RequestedEvent,
    arms,
    sends,
    unnumbered,
    wait_of,
)
from demi.scheduler.record import Namer

Shelf = dict[Event, None]
"""Events, oldest first."""


class PendingEvents:
    """The messages of one run, each on the shelf of its channel and of what `key` says of it."""

    __slots__ = ("_key", "_known", "_shelves", "_world")

    def __init__(self, world: World, key: Callable[[Event], Hashable]) -> None:
        self._world = world
        self._key = key
        self._known: dict[tuple[int, int], Shelf] = {}
        self._shelves: dict[tuple[int, int, Hashable], Shelf] = {}

    def oldest(self, dst: int, src: int, key: Hashable) -> Event | None:
        """The oldest with this key that may happen now."""
        world = self._world
        flight = world.in_flight(dst, src)
        if not flight:
            return None
        head = flight[0]  # what follows a run finds most messages there
        if self._key(head) == key and world.allowed(head):
            return head
        return self._find(flight, dst, src, key, newest=False)

    def newest(self, dst: int, src: int, key: Hashable) -> Event | None:
        """The newest with this key that may happen now."""
        flight = self._world.in_flight(dst, src)
        return self._find(flight, dst, src, key, newest=True) if flight else None

    def _find(
        self, flight: Sequence[Event], dst: int, src: int, key: Hashable, newest: bool
    ) -> Event | None:
        self._read(flight, dst, src)
        shelf = self._shelves.get((dst, src, key))
        if not shelf:
            return None
        found, passed = None, 0
        for event in reversed(shelf) if newest else shelf:
            if self._world.allowed(event):
                found = event
                break
            passed += 1
        if passed:
            there = set(flight)
            for event in [event for event in shelf if event not in there]:
                del shelf[event]
        return found

    def _read(self, flight: Sequence[Event], dst: int, src: int) -> None:
        """What was sent since the last look stands at the end of what is in flight."""
        known = self._known.get((dst, src))
        if known is None:
            known = self._known[dst, src] = {}
        new = len(flight)
        while new and flight[new - 1] not in known:
            new -= 1
        for event in flight[new:]:
            known[event] = None
            self._shelves.setdefault((dst, src, self._key(event)), {})[event] = None


TIMER = int(Kind.TIMER)
BEHIND = Match.BEHIND
NOBODY = -2  # the place of what no plan asks for


Mask = Callable[[str, Any], Any]
Arming = tuple[int, int, str, int]
"""Which arming a timer is: place of the event that armed it, node, name, and which of those it was."""


class Lenient:
    """A strategy that follows a plan.  used: positions that matched; absent: positions skipped.

    watch: ways of matching to compare with the one of the plan as it runs; apart: those of them that
    would have chosen another message somewhere.  By one that is not apart the plan runs the same.
    alone: nothing but its fields decides a replay; each class says so for itself.  results: fields that
    say how it went.  taken: of `chosen` steps, what was asked for, where that is none of a plan's events.
    """

    name = "sts"
    offers = True
    alone = True
    results: ClassVar[Sequence[str]] = ("used", "absent", "apart")
    taken: Sequence[Any] = ()

    def __init__(
        self, plan: Sequence[RequestedEvent], mask: Mask | None = None, watch: Sequence[Match] = ()
    ) -> None:
        self._plan = plan
        self._mask = mask
        self._watch = watch
        self._follows = Match.CAUSE in watch or any(w.match.by_cause for w in plan)
        self.used: list[int] = []
        self.absent: list[int] = []
        self.apart: list[Match] = []

    def begin(self, world: World, seed: int, boot: Step) -> bool:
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
        return self._plan

    @property
    def chosen(self) -> tuple[int, ...] | None:
        """The steps that the plan asked for; None where it asks for all."""
        return None

    def rule(self) -> object:
        """What decides, besides the plan, how events are matched; None: more than can be told.

        Where it is equal, one replay may go on from a state of another (`prefix_cache.py`).
        """
        bare = type(self) is Lenient and not self._follows and not self._watch
        return (self._mask,) if bare else None

    def resume(self, world: World, at: int, used: list[int], absent: list[int]) -> None:
        """Begin in a world where the plan before `at` has been replayed."""
        self._world = world
        self._at, self.used, self.absent = at, used, absent
        self._look_again()

    def _look_again(self) -> None:
        """What is in flight is not what it was."""
        world = self._world
        self._typed = PendingEvents(world, world.label)
        self._alike = PendingEvents(
            world, lambda event: (world.label(event), world.fingerprint(event))
        )

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        plan = self._plan
        if self._follows and last is not None:
            self._remember(last)
        while self._at < len(plan):
            at = self._at
            if plan[at].match is BEHIND and (first := self._in_the_way(plan[at])) is not None:
                self._place, self.apart = NOBODY, list(self._watch)
                return first
            self._at = at + 1
            event = self._match(plan[at], enabled)
            if event is not None:
                self.used.append(at)
                self._place = plan[at].place
                return event
            self.absent.append(at)
        return None

    def draw(self, kind: str, bound: int) -> int:
        return 0

    def same(self) -> tuple[Match, ...]:
        """The watched ways by which the run would have been the same."""
        return tuple([match for match in self._watch if match not in self.apart])

    def _remember(self, step: Step) -> None:
        """What the event that matched last sent and armed in this replay."""
        sent, place = self._sent, self._place
        for receiver, nth, event in sends(step):
            sent[place, receiver, nth] = event
        for name, nth, event in arms(self._world, step):
            self._armed[place, event[1], name, nth] = event

    def _match(self, want: RequestedEvent, enabled: Sequence[Event]) -> Event | None:
        choice = want.choice
        if isinstance(choice, External):
            return self._outside(choice)
        if choice[0] == TIMER:
            return self._timer(want, choice, enabled)
        return self._delivery(want, choice)

    def _in_the_way(self, want: RequestedEvent) -> Event | None:
        """The oldest message that has to arrive before the wanted one can."""
        if isinstance(want.choice, External) or want.is_timer or self._world.capabilities.lossy:
            return None
        world, _, dst, src = self._world, *want.choice[:3]
        flight = list(world.in_flight(dst, src))
        typed = [event for event in flight if world.label(event) == want.label]
        sent = self._sent.get((want.source[0], dst, want.source[1])) if want.source else None
        wanted = sent if sent in typed else next(iter(typed), None)
        if wanted is None or world.allowed(wanted):
            return None
        return next((one for one in flight[: flight.index(wanted)] if world.allowed(one)), None)

    def _outside(self, external: External) -> Event | None:
        event = self._world.offer((external,))[0]
        if self._world.allowed(event):
            return event
        self._world.withdraw(event)
        return None

    def _timer(self, want: RequestedEvent, choice: Event, enabled: Sequence[Event]) -> Event | None:
        """By name; by cause, first what the same event armed."""
        named = _current(choice, enabled)
        if not self._follows or not want.source:
            return named
        place, nth = want.source
        armed = self._armed.get((place, choice[1], unnumbered(want.label), nth))
        if armed is None or armed == named or not _among(armed, enabled):
            return named
        by_cause = want.match.by_cause
        for match in self._watch:
            if match.by_cause != by_cause and match not in self.apart:
                self.apart.append(match)
        return armed if by_cause else named

    def _delivery(self, want: RequestedEvent, choice: Event) -> Event | None:
        event = self._message(want, choice, want.match)
        for match in self._watch:
            if match is want.match or match in self.apart:
                continue
            if self._message(want, choice, match) != event:
                self.apart.append(match)
        return event

    def _message(self, want: RequestedEvent, choice: Event, match: Match) -> Event | None:
        world, _, dst, src = self._world, *choice[:3]
        if match.by_cause and want.source:
            place, nth = want.source
            sent = self._sent.get((place, dst, nth))
            if sent is None or sent not in world.in_flight(dst, src):
                pass  # as the newest of its type
            elif match is Match.CAUSE or world.label(sent) == want.label:
                return sent if world.allowed(sent) else None
        if match is Match.EXACT:  # by type too: records of two types may be equal
            found = self._alike.oldest(dst, src, (want.label, want.content))
            return found or self._masked(want, dst, src)
        if match is Match.OLDEST:
            return self._typed.oldest(dst, src, want.label)
        return self._typed.newest(dst, src, want.label)

    def _masked(self, want: RequestedEvent, dst: int, src: int) -> Event | None:
        if self._mask is None:
            return None
        world, mask = self._world, self._mask
        wanted = mask(want.label, want.content)
        for event in world.in_flight(dst, src):
            same_type = world.label(event) == want.label and world.allowed(event)
            if same_type and mask(want.label, world.fingerprint(event)) == wanted:
                return event
        return None


def _among(event: Event, enabled: Sequence[Event]) -> bool:
    at = bisect_left(enabled, event)
    return at < len(enabled) and enabled[at] == event


def _current(choice: Event, enabled: Sequence[Event]) -> Event | None:
    """The current arming of that timer: its generation is masked, always."""
    at = bisect_left(enabled, (TIMER, choice[1], choice[2], -1))
    if at < len(enabled) and enabled[at][:3] == choice[:3]:
        return enabled[at]
    return None


class FollowRecorded(Lenient):
    """Lenient replay of a plan made by `trace_to_candidate`; also an Observer, since it names what it sees.

    alike: positions that were matched by type only.  A timer whose name no timer has any more is found as the
    n-th of its kind at its node.
    """

    def __init__(self, plan: Sequence[RequestedEvent], world: World) -> None:
        super().__init__(plan)
        self.alike: list[int] = []
        self._observed = world
        self._namer: Namer | None = None
        self._slots: set[tuple[int, int]] = set()  # node and name of all timers so far
        self._kinds: dict[tuple[int, str], list[Event]] = {}  # node and kind -> all so far

    # observer

    def began(self, boot: Step) -> None:
        self.alike = []
        self._namer = Namer(self._observed, boot)
        self._slots.clear()
        self._kinds.clear()
        self._note_timers(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Nothing."""

    def after(self, step: Step) -> None:
        assert self._namer is not None  # `began` comes first
        self._namer.happened(step)
        self._note_timers(step)

    def _note_timers(self, step: Step) -> None:
        for event in step.armed:
            kind = event[1], wait_of(self._observed.label(event))
            self._slots.add(event[1:3])
            self._kinds.setdefault(kind, []).append(event)

    # the order of matching

    def _timer(self, want: RequestedEvent, choice: Event, enabled: Sequence[Event]) -> Event | None:
        if choice[1:3] in self._slots or not want.arming:
            return super()._timer(want, choice, enabled)
        alike = self._kinds.get((choice[1], wait_of(want.label)), ())
        if len(alike) < want.arming:
            return None
        found = _current(alike[want.arming - 1], enabled)
        if found is not None:
            self.alike.append(self._at - 1)
        return found

    def _delivery(self, want: RequestedEvent, choice: Event) -> Event | None:
        world = self._world
        if NOWHERE in choice[1:3]:
            return None
        pending = [e for e in world.in_flight(choice[1], choice[2]) if world.allowed(e)]
        same = [e for e in pending if world.label(e) == want.label]
        assert self._namer is not None
        named = self._namer.find(want.name)
        # Of equal messages the one of that name: two sessions of a database get the same `ok SELECT`.
        for event in (named, *same) if named in same else same:
            if world.payload(event) == want.content:
                return event
        found = named if named in same else next(iter(same), None)
        if found is not None:
            self.alike.append(self._at - 1)
        return found
