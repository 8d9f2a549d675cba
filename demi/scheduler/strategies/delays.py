"""Delay one message or ready thread, stall an event loop, or inject a fault, at a chosen moment.

Timeouts race with responses only if a response is late by about as long as the timeout. So a delay
lasts until one of the timers that are armed at that moment has fired.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Sequence
from itertools import filterfalse
from typing import Protocol, cast

from demi.core.events import FIRST_EXTERNAL, INTERRUPT, Event, Kind
from demi.core.world import SECONDS, TURNS, Step, World, due_of, node_time_of, now_of, supports
from demi.faults.recognize import is_repair
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.interruptions import MARGIN_SECONDS, HasDurations
from demi.scheduler.strategies.shape import track_timers
from demi.scheduler.strategies.wrappers import Anchor, InputNumbers, Inserter, Wrapper

MAX_DELAY_SECONDS = 300.0
"""A timeout that is longer than this is not raced against."""
LONGER_DELAYS_SECONDS = (0.1, 1.0, 2.0, 5.0, 10.0)
"""Added to some delays, for a timeout that is hidden behind an earlier timer or follows one."""
STALLS_SECONDS = (0.002, 0.02, 0.1, 1.0, 5.0)
"""The lengths of stalls, for a timeout of an event loop that no wait has shown yet."""

_OPENINGS = ("connect", "accepted")
_LOSSES = ("refused", "fin", "closed", "reset")
"""The labels of the messages with which a connection begins and ends."""
WITHOUT_DATA = (*_OPENINGS, *_LOSSES)
_FIRST_EXTERNAL: Event = (FIRST_EXTERNAL, -1, -1, -1)


class _TimerRacer(Inserter):
    """A base for strategies that track the armed timers and draw delays that end just after one fires."""

    def __init__(
        self, inner: Strategy, max_seconds: float, draws: Draws, numbers: InputNumbers
    ) -> None:
        """Wrap a strategy; `max_seconds` is the longest delay that is drawn."""
        super().__init__(inner, 1, draws, numbers)
        self._max_seconds = max_seconds
        self._timers: set[Event] = set()

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and note the timers that the start-up has armed."""
        track_timers(self._timers, boot)
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Update the armed timers with the last step, and then choose as usual."""
        if last is not None and self._budget:
            track_timers(self._timers, last)
        return super().choose(enabled, last)

    def _draw_delay(self, event: Event, nodes: Sequence[int]) -> float:
        """Return a delay in seconds after which a timer of one of the nodes has expired, or 0 if none can."""
        world = self._world
        draws = self._draws
        now = node_time_of(world, event[1])
        timers = [timer for timer in sorted(self._timers) if timer[1] in nodes and timer != event]
        waits = [max(0.0, due_of(world, timer) - now) for timer in timers]
        waits = [wait for wait in waits if wait <= self._max_seconds]
        if not waits:
            return 0.0
        extra = draws.choice(LONGER_DELAYS_SECONDS) if not draws.below(4) else 0.0
        return min(round(draws.choice(waits) + extra + MARGIN_SECONDS, 4), self._max_seconds)


class Delayer(_TimerRacer):
    """A strategy that delays one message or ready thread while all other events proceed.

    Attributes:
        anchor: Selects the event; None selects a thread that has been preempted.
        max_seconds: The longest delay. With 0, the event waits only until no other message is left.
        overrides_policy: Insert the input that lets `ordered` timers overtake the event.
        trusted: The nodes whose timers are not worth racing against, such as the ticks of a server.
    """

    def __init__(
        self,
        inner: Strategy,
        anchor: Anchor | None,
        max_seconds: float,
        overrides_policy: bool,
        draws: Draws,
        numbers: InputNumbers,
        trusted: Collection[int] = (),
    ) -> None:
        """Wrap `inner` to delay one event by up to `max_seconds`: the one at `anchor` or, for None, a
        preempted thread. With `overrides_policy`, even `ordered` timers may overtake it.
        """
        super().__init__(inner, max_seconds, draws, numbers)
        self._anchor = anchor
        self._overrides_policy = overrides_policy
        self._trusted = trusted
        self._preempted: set[Event] = set()
        self._held: Event | None = None
        self._until = 0.0
        self._waits_for_effects = bool(draws.below(3))  # of the last timer that overtakes it

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Note the threads that the last step preempted, and then choose as usual."""
        if last is not None:
            self._preempted.update(last.preempted)
        return super().choose(enabled, last)

    def _restrict(self, enabled: Sequence[Event]) -> Sequence[Event]:
        """Return the enabled events without the delayed one, for as long as its delay lasts."""
        held = self._held
        world = self._world
        if held is None:
            return enabled
        others = [
            event
            for event in enabled
            if event != held and (event[0] != Kind.TIMER or due_of(world, event) <= self._until)
        ]
        is_over = node_time_of(world, held[1]) >= self._until - 2 * MARGIN_SECONDS > 0
        can_proceed = others and others[0][0] < FIRST_EXTERNAL
        if held in enabled and can_proceed and (self._waits_for_effects or not is_over):
            return others
        self._held = None
        return enabled

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """If the chosen event is the one to delay, hold it back and return another."""
        world = self._world
        if not self._is_selected(event):
            return event
        ends = event[1:3] if event[0] == Kind.DELIVER else event[1:2]
        suspects = [node for node in ends if node not in self._trusted]
        seconds = self._draw_delay(event, suspects or ends) if self._max_seconds else 0.0
        if self._max_seconds and not seconds and len(suspects) < len(ends):
            # A client without a timeout can still be overtaken by another client of its server.
            rivals = [node for node in range(len(world.names)) if node not in self._trusted]
            seconds = self._draw_delay(event, rivals)
        if self._max_seconds and not seconds:
            return event  # No timer is armed yet, so a later step of this kind is delayed.
        self._held = event
        self._until = node_time_of(world, event[1]) + seconds if seconds else 0.0
        if self._overrides_policy:
            return self._offer(event[1], INTERRUPT, {SECONDS: seconds}) or event
        self._budget = 0
        return self._inner.choose(self._restrict(enabled), None) or event

    def _is_selected(self, event: Event) -> bool:
        """Return whether an event that is about to happen is the one to delay."""
        anchor = self._anchor
        return anchor.is_reached(self._world, event) if anchor else event in self._preempted


class PreemptionDelayer(Delayer):
    """A strategy that keeps preempted threads waiting until a timer has fired, several times in a run."""

    def __init__(
        self, inner: Strategy, max_seconds: float, times: int, draws: Draws, numbers: InputNumbers
    ) -> None:
        super().__init__(inner, None, max_seconds, True, draws, numbers)
        self._budget = times
        self._waits_for_effects = False  # The preempter decides how much else happens first.


class Overtaker(Wrapper):
    """A strategy that holds back a message of one request until a later request has been served.

    The inputs with the label `later` wait until the message at `anchor` is in flight. That message then
    waits until one of them has been served. All other requests are served one at a time, so that those
    which remain can observe the result, such as a stale entry in a cache.
    """

    def __init__(self, inner: Strategy, anchor: Anchor, later: str) -> None:
        super().__init__(inner)
        self._anchor = anchor
        self._later = later
        self._held: Event | None = None
        self._has_overtaker = False

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Let the inner strategy choose among the most urgent events. No time passes while any is left."""
        world = self._world
        if self._held is None:
            self._held = next((e for e in enabled if self._anchor.is_reached(world, e)), None)
        elif last is not None and self._is_later(last.event):
            self._has_overtaker = True
        work = [event for event in enabled if event != self._held and self._is_due(event)]
        inputs = [event for event in enabled if event[0] >= FIRST_EXTERNAL]
        if self._held is None:
            first = [*filterfalse(self._is_later, inputs)]
        elif self._held in enabled:
            first = [] if self._has_overtaker else [*filter(self._is_later, inputs)]
            first = first or [self._held]
        else:
            first = []
        return self._inner.choose(work or first or inputs or enabled, last)

    def _is_later(self, event: Event) -> bool:
        return event[0] == Kind.INJECT and self._world.label(event) == self._later

    def _is_due(self, event: Event) -> bool:
        """Return whether an event is a message, or a timer that has expired."""
        if event[0] == Kind.TIMER:
            return due_of(self._world, event) <= node_time_of(self._world, event[1])
        return event[0] == Kind.DELIVER


class _HasReadyThreads(Protocol):
    """A world of event loops that knows which events resume their threads."""

    def ready_threads(self) -> Collection[Event]:
        """Return the events that resume the threads which are ready to run."""


class ThreadDelayer(Delayer):
    """A strategy that keeps one thread of an asyncio service from running until a timeout has expired."""

    def __init__(
        self, inner: Strategy, max_seconds: float, draws: Draws, numbers: InputNumbers
    ) -> None:
        """Wrap a strategy, and draw the probability of delaying a thread, by up to `max_seconds`."""
        super().__init__(inner, None, max_seconds, True, draws, numbers)
        self._probability = 0.5 ** draws.below(6)

    def _is_selected(self, event: Event) -> bool:
        """Decide at random whether to delay an event, if it resumes a ready thread."""
        ready = cast(_HasReadyThreads, self._world).ready_threads()
        self._timers.difference_update(ready)  # These are no timeouts.
        return event in ready and self._draws.unit() < self._probability


class LoopStaller(_TimerRacer):
    """A strategy that stalls a node before one iteration of its event loop, so that a timer
    fires there.
    """

    def __init__(
        self,
        inner: Strategy,
        anchor: Anchor,
        turn: int,
        max_seconds: float,
        draws: Draws,
        numbers: InputNumbers,
    ) -> None:
        """Wrap a strategy to stall the loop iteration `turn` of the anchor's step, by up to `max_seconds`."""
        super().__init__(inner, max_seconds, draws, numbers)
        self._anchor = anchor
        self._turn = turn

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        """If the chosen event is the step to stall, return an input that stalls the event loop and plan
        the event after it. Otherwise return the event.
        """
        if not self._anchor.is_reached(self._world, event):
            return event
        seconds = self._draw_delay(event, event[1:2])
        if supports(self._world, HasDurations):
            seconds = self._draw_stall(seconds)
        elif (
            event[0] == Kind.TIMER
        ):  # The world shows only a node's first timer, which is this one.
            seconds = min(self._draws.choice(LONGER_DELAYS_SECONDS), self._max_seconds)
        if not seconds:
            return event
        return self._insert(INTERRUPT, {TURNS: self._turn, SECONDS: seconds}, event)

    def _draw_stall(self, until_timer: float) -> float:
        """Return for how many seconds a threaded program's loop stalls.

        The world sees only the loop's earliest timer, which expires after `until_timer` seconds if that
        is not 0. The others probably last as long as some wait that the run has had.
        """
        draws = self._draws
        if until_timer and draws.below(2):
            return until_timer
        waits = cast(HasDurations, self._world).durations()
        seconds = draws.choice(waits if waits and draws.below(2) else STALLS_SECONDS)
        return min(round(seconds + MARGIN_SECONDS, 4), self._max_seconds)


class FaultPlacer(Wrapper):
    """Holds back the drawn faults until a chosen moment, and injects the first one there.

    Args:
        moment: An anchor, or the number of a step.
        is_fault: Recognizes the external events that are held back.
    """

    def __init__(
        self, inner: Strategy, moment: Anchor | int, is_fault: Callable[[Event], bool]
    ) -> None:
        super().__init__(inner)
        self._moment: Anchor | int | None = moment
        self._is_fault = is_fault
        self._steps = 0

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Let the inner strategy choose without the faults until the moment comes, then return a fault."""
        moment = self._moment
        if moment is None:
            return self._inner.choose(enabled, last)
        self._steps += 1
        externals = enabled[bisect_left(enabled, _FIRST_EXTERNAL) :]
        faults = [event for event in externals if self._is_fault(event)]
        others = [event for event in enabled if event not in faults]
        event = self._inner.choose(others or enabled, last)
        if event is None or event[0] >= FIRST_EXTERNAL:
            return event
        if isinstance(moment, Anchor):
            has_come = moment.is_reached(self._world, event)
        else:
            has_come = self._steps > moment
        if not (has_come and faults):
            return event
        self._moment = None
        return min(faults, key=lambda fault: fault[2])


class RecoveryBreaker(Wrapper):
    """Holds the second fault of a run back until the first is repaired and some messages have followed.

    A client that reconnects is in states that no ordinary run has, and only for a few steps, which a
    fault at a random moment hardly ever hits.

    Args:
        messages: How many with data arrive in between. Only those count that were sent after a node had
            learned of a lost connection, since older ones are no part of the recovery.
        is_fault: Recognizes the faults and their repairs among the external events.
    """

    def __init__(self, inner: Strategy, messages: int, is_fault: Callable[[Event], bool]) -> None:
        super().__init__(inner)
        self._messages_left = messages
        self._is_fault = is_fault
        self._has_failed = self._is_repaired = self._is_noticed = False
        self._sent_since: set[Event] = set()

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if self._messages_left < 0:
            return self._inner.choose(enabled, last)
        if last is not None and self._is_noticed:
            self._sent_since.update(last.sent)
        world = self._world
        drawn = [*filter(self._is_fault, enabled[bisect_left(enabled, _FIRST_EXTERNAL) :])]
        faults = [event for event in drawn if not is_repair(world.external(event))]
        others = [event for event in enabled if not (self._has_failed and event in faults)]
        event = self._inner.choose(others or enabled, last)
        if event in drawn:
            self._is_repaired |= self._has_failed and event not in faults
            self._has_failed = True
        elif self._has_failed and event is not None and event[0] == Kind.DELIVER:
            label = world.label(event)
            self._is_noticed |= label in _LOSSES
            if self._is_repaired and event in self._sent_since:
                self._messages_left -= label not in (*_OPENINGS, *_LOSSES)
            if self._messages_left < 0 and faults:
                return min(faults, key=lambda fault: fault[2])
        return event


class OutageKeeper(Wrapper):
    """Holds the first repair of a run back for some virtual seconds, unless nothing else can happen."""

    def __init__(self, inner: Strategy, seconds: float) -> None:
        super().__init__(inner)
        self._seconds = seconds
        self._until: float | None = None

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        world = self._world
        first = bisect_left(enabled, _FIRST_EXTERNAL)
        repairs = [event for event in enabled[first:] if is_repair(world.external(event))]
        if repairs and self._until is None:
            self._until = now_of(world) + self._seconds
        if repairs and first and now_of(world) < (self._until or 0.0):
            enabled = [event for event in enabled if event not in repairs]
        return self._inner.choose(enabled, last)
