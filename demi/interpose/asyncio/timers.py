"""Timers of all hosts, armed by the loop's call_at and fired as events; and stops between turns of a loop.

A real loop fires the timers of its process in the order of their deadlines, so only the
earliest of each host is a choice; how far it may overtake messages is the policy.

A timer is named by the function that waits (`Shop.buy.sleep`), so that its name survives the removal of
other timers.  Timers due after `life` virtual seconds are beyond the end of the run and never fire, unless a
message is delayed for longer: then the run is longer by the delay.  A run that ends so is not at rest while a
timer waits that would have had its time, as the end is a limit of the run and no fact of the program; but a
server that its library wakes again and again, and that has found nothing to do, is.

*Turns*.  An event loop looks for messages and due timers only between two turns, and puts what it finds
behind what was ready before; so a handler that runs at once, at the end of a turn, is where the loop would
have run it, and stopping there is all that an interruption is.  A step runs its node to rest unless the node
has `Turns`, which come from an input `interrupt(node)` or from an exploration that bounds
interruptions.  What then waits is an event, `node!next turn#1`, that competes with all others.  Messages and
inputs are found before timers fire: one that comes after a timer waits for the next turn.

Not here: the policies' words (`demi/interpose/network/model.py`).
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import sys
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Sequence
from functools import cache
from math import inf
from types import FrameType
from typing import Any

from demi.core.events import NEXT_TURN, Event, Kind
from demi.core.world import Step
from demi.interpose.asyncio.host import Host, HostClock
from demi.interpose.network.faults import DURATIONS_MAX
from demi.interpose.network.model import TURN, TimerPolicy, timer_slot
from demi.machine import lanes

TIMER = int(Kind.TIMER)
ARRIVES = (int(Kind.DELIVER), int(Kind.INJECT))
_WAITS = {
    "_set_result_unless_cancelled": "sleep",
    "_on_timeout": "timeout",
    "_release_waiter": "timeout",
}
_HERE = os.path.dirname(__file__)
_RUNS = os.path.join(_HERE, "lifecycle.py")  # calls the program
_BETWEEN = tuple(os.path.dirname(one) + os.sep for one in (asyncio.__file__, _HERE, lanes.__file__))
_INSTALLED = f"{os.sep}site-packages{os.sep}"
_of_libraries: set[str] = set()  # names of timers


class LoopTimer:
    """One armed timer; what asyncio calls a TimerHandle.  `Timers.make` makes it.

    due, and delay from its arming on: in virtual seconds.
    """

    __slots__ = ("_timers", "args", "callback", "context", "delay", "due", "event", "host")

    _timers: Timers
    due: float
    delay: float
    callback: Any
    args: tuple[Any, ...]
    context: contextvars.Context
    host: Host
    event: Event

    def when(self) -> float:
        """The deadline, in the loop's time."""
        return self.due + self.host.ahead

    def cancel(self) -> None:
        if self.callback is not None:
            self.callback = None
            self.args = ()
            self._timers.disarm(self)

    def cancelled(self) -> bool:
        return self.callback is None


Due = tuple[float, int, Event]
"""(deadline, number of the arming at its host, event): the order in which a loop fires."""


class Timers:
    """The armed timers of a run.  step: where armings are noted.

    turns: of hosts that were stopped between two turns, by index.  durations: what timers were asked to wait,
    in seconds.  paused: hosts whose timers do not fire.
    calm: (host, slot) of those that have fired for nothing since anything else happened.
    """

    __slots__ = (
        "_beyond", "_count", "_due", "_life", "_nth", "_policy", "armed", "calm", "durations", "names",
        "paused", "step", "turns",
    )  # fmt: skip

    def __init__(self, policy: TimerPolicy, life: float, hosts: int) -> None:
        self._policy = policy
        self._life = life
        self._due: list[list[Due]] = [[] for _ in range(hosts)]
        self._beyond: dict[Event, LoopTimer] = {}  # due after the end of the run
        self.calm: set[tuple[int, int]] = set()
        self._count = 0
        self.armed: dict[Event, LoopTimer] = {}
        self._nth: dict[tuple[int, int], int] = {}
        self.names: dict[int, str] = {}
        self.turns: dict[int, LoopTimer] = {}
        self.durations: set[float] = set()
        self.paused: set[int] = set()
        self.step: Step  # set when one begins

    def make(
        self, host: Host, slot: int, when: float, callback: Any, args: Any, context: contextvars.Context
    ) -> LoopTimer:  # fmt: skip
        """The next timer of a slot of a host, not yet armed.  when: in virtual seconds."""
        key = host.index, slot
        self._nth[key] = n = self._nth.get(key, -1) + 1
        timer = LoopTimer()
        timer._timers, timer.host, timer.event = self, host, (TIMER, host.index, slot, n)
        timer.due, timer.delay = when, when - host.clock.now
        timer.callback, timer.args, timer.context = callback, args, context
        return timer

    def arm(
        self, host: Host, name: str, when: float, callback: Any, args: Any, context: contextvars.Context
    ) -> LoopTimer:  # fmt: skip
        """Arm a timer of a host.  when: in virtual seconds."""
        slot = timer_slot(name)
        self.names[slot] = name
        timer = self.make(host, slot, when, callback, args, context)
        if len(self.durations) < DURATIONS_MAX:
            self.durations.add(timer.delay)
        if when > self._life:
            self._beyond[timer.event] = timer
        else:
            self._put(timer)
        return timer

    def fired(self, event: Event, idle: bool) -> None:
        """A timer has fired.  idle: that did nothing but arm it again."""
        if idle:
            self.calm.add(event[1:3])
        else:
            self.calm.clear()

    def cut_off(self) -> list[str]:
        """The timers, as `host!name`, that only the end of the run keeps from doing something, sorted."""
        return sorted(
            f"{timer.host.name}!{self.names[event[2]]}"
            for event, timer in self._beyond.items()
            if timer.delay <= self._life
            and not (event[1:3] in self.calm and self.names[event[2]] in _of_libraries)
        )

    def _put(self, timer: LoopTimer) -> None:
        event, step = timer.event, self.step
        self._count += 1
        self.armed[event] = timer
        insort(self._due[timer.host.index], (timer.due, self._count, event))
        step.armed = [*step.armed, event]

    def last_until(self, when: float, delay: float) -> None:
        """A message comes `delay` seconds late, at `when`: if that is after the end, the end is as late."""
        if when <= self._life:
            return
        self._life += delay
        for timer in [one for one in self._beyond.values() if one.due <= self._life]:
            del self._beyond[timer.event]
            self._put(timer)

    def arm_turn(self, host: Host) -> None:
        """What is ready at a host waits; that it goes on is an event."""
        if host.index in self.turns:
            return
        self.names[TURN] = NEXT_TURN
        timer = self.make(host, TURN, host.clock.now, _go_on, (), host.context)
        self.armed[timer.event] = self.turns[host.index] = timer
        step = self.step
        step.armed = [*step.armed, timer.event]

    def disarm_turn(self, host: Host) -> None:
        """The host has come to rest by another event."""
        if host.index in self.turns:
            self.disarm(self.turns[host.index])

    def disarm(self, timer: LoopTimer) -> None:
        """It will not fire."""
        if self.armed.pop(timer.event, None) is None:
            self._beyond.pop(timer.event, None)
            return
        self._forget(timer)
        step = self.step
        if step.armed and timer.event in step.armed:  # armed and disarmed in one step: it never was
            step.armed.remove(timer.event)
        else:
            step.cancelled = [*step.cancelled, timer.event]

    def _forget(self, timer: LoopTimer) -> None:
        if self.turns and self.turns.get(timer.host.index) is timer:
            del self.turns[timer.host.index]
            return
        due = self._due[timer.host.index]
        at = bisect_left(due, (timer.due, 0, timer.event))
        while due[at][2] != timer.event:
            at += 1
        del due[at]

    def take(self, event: Event) -> LoopTimer:
        timer = self.armed.pop(event)
        self._forget(timer)
        return timer

    def shift(self, index: int, seconds: float) -> None:
        """The clock of a host has jumped: its timers are due so much earlier."""
        for _, _, event in self._due[index]:
            self.armed[event].due -= seconds
        self._due[index] = [(when - seconds, n, event) for when, n, event in self._due[index]]
        for timer in self._beyond.values():
            if timer.host.index == index:
                timer.due -= seconds

    def drop_host(self, index: int) -> None:
        if index in self.turns:
            self.disarm(self.turns[index])
        for _, _, event in tuple(self._due[index]):
            self.disarm(self.armed[event])
        self._beyond = {e: one for e, one in self._beyond.items() if one.host.index != index}

    def forget(self) -> None:
        """The run is over: who waits for a timer has it, and the timer has whom it would call."""
        for timers in (self.armed, self._beyond):
            if timers:
                for timer in timers.values():
                    timer.callback, timer.args = None, ()
                timers.clear()

    def enabled(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None = None
    ) -> list[Event]:
        """The timers that may fire, sorted.  clocks: of each host, all the same one but for `free`.

        since: when the oldest message that can arrive began to wait, where that matters.
        """
        if self.paused:
            return self._awake(clocks, deliveries, since)
        if self._policy.word == "free":
            return sorted(self.armed)
        if not self.turns:
            return self._by_deadline(clocks, deliveries, since)
        due = [
            self._due[index][0][2]
            for index in self.turns
            if self._due[index] and self._due[index][0][0] <= clocks[index].now
        ]
        goes_on = [timer.event for timer in self.turns.values()]
        return sorted({*self._by_deadline(clocks, True, since), *due, *goes_on})

    def _awake(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None
    ) -> list[Event]:
        """`enabled`, as if the paused hosts had no timers."""
        due, paused = self._due, self.paused
        self._due = [[] if host in paused else one for host, one in enumerate(due)]
        self.paused = set()
        try:
            return [one for one in self.enabled(clocks, deliveries, since) if one[1] not in paused]
        finally:
            self._due, self.paused = due, paused

    def _by_deadline(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None
    ) -> list[Event]:
        word = self._policy.word
        if deliveries and word == "ordered":
            return []
        # Where a message waits, time may pass up to the horizon; else up to the earliest timer at least.
        limit = -inf
        if word == "bounded":
            limit = (clocks[0].now if since is None else since) + self._policy.horizon
        found, earliest = [], inf
        for due in self._due:  # by host, and so sorted
            if due:
                when, _, event = due[0]
                if when <= limit:
                    found.append(event)
                elif when < earliest:
                    earliest = when
        if found or (deliveries and word == "bounded"):
            return found
        return [due[0][2] for due in self._due if due and due[0][0] == earliest]

    def next_due(self, host: int | None) -> Due | None:
        """The earliest timer of a host, or of all."""
        queues = self._due if host is None else [self._due[host]]
        return min((due[0] for due in queues if due), default=None)

    def waiting(self, clocks: Sequence[HostClock]) -> list[tuple[int, str, float]]:
        """For digests: (host, name, seconds to go)."""
        return sorted(
            (event[1], self.names[event[2]], round(timer.due - clocks[event[1]].now, 9))
            for event, timer in self.armed.items()
        )


def _go_on() -> None:
    """Nothing of its own: the host goes on with what is ready."""


def timer_name(callback: Any) -> str:
    """`function.sleep`: the innermost function outside asyncio that waits, and how.  Asked by the loop."""
    how = getattr(callback, "__name__", "") or type(callback).__name__
    frame: FrameType | None = sys._getframe(2)
    while frame is not None:
        if frame.f_globals.get("__package__") != "asyncio":  # asking for its code would be audited
            code = frame.f_code
            if name := _name_of(code.co_filename, code.co_qualname, how):
                return name
        frame = frame.f_back
    return _WAITS.get(how, how)


@cache
def _name_of(file: str, function: str, how: str) -> str:
    """What a timer is called that this function waits for; "" where its caller names it."""
    how = _WAITS.get(how, how)
    if file == _RUNS:  # nothing of the program called that
        return how
    if file.startswith(_BETWEEN) or "async_timeout" in file:
        return ""
    name = f"{function.replace('<locals>.', '')[-48:]}.{how}"
    if _INSTALLED in file:
        _of_libraries.add(name)
    return name


class Turns:
    """The turns of one host.

    stops: after how many turns each of the next events stops.  budget: how often something may still come
    between; while it lasts, every turn is an event.  left: callbacks that wait.  ran: turns since the last
    event.  _told: it has sent something since it was last at rest.
    """

    __slots__ = ("_event", "_host", "_stop", "_timed", "_told", "budget", "left", "ran", "stops")

    def __init__(self, host: Any, budget: int = -1) -> None:
        self._host = host
        self.budget = budget
        self.stops: list[int] = []
        self.left: deque[Any] = deque()
        self.ran = 0
        self._stop = 0
        self._event: Event = (-1, -1, -1, -1)
        self._timed = False
        self._told = False

    def begin(self, event: Event) -> None:
        """An event comes to the host, at rest or between two turns."""
        loop, left = self._host.loop, self.left
        self._event = event
        self._told = self._told and len(left) > 0
        goes_on = event[0] == TIMER and event[2] == TURN
        if left:
            loop.ready.extend(left)
            left.clear()
            if not goes_on:
                self._interrupted(event)
        if not goes_on:
            self.ran = 0
        self._stop = self.stops.pop(0) if self.stops else int(self.budget > 0)

    def _interrupted(self, event: Event) -> None:
        host = self._host
        host.mix(b"after %d turns" % self.ran)
        if self.budget > 0:
            self.budget -= 1
        if self._timed and event[0] in ARRIVES:
            host.loop.drain(len(host.loop.ready))

    def run(self) -> None:
        """The handler has run: go on to rest, or to where the step stops."""
        host, event = self._host, self._event
        loop = host.loop
        ready = loop.ready
        if not self._stop:
            if self.budget == 0 and ready:
                loop.timers.step.hurried = True
            loop.drain()
        goes_on = event[0] == TIMER and event[2] == TURN
        self._timed = event[0] == TIMER and not goes_on and self._stop == 1
        self.ran += not goes_on
        for _ in range(self._stop - (not goes_on)):
            if not ready:
                break
            loop.drain(len(ready))
            self.ran += 1
        self._stop = 0
        if ready:
            loop.timers.step.stopped = True
            self.left.extend(ready)
            ready.clear()
            loop.timers.arm_turn(host)
        else:
            loop.timers.disarm_turn(host)

    def told(self, step: Step) -> bool:
        """Can others know what the host has done since it was last at rest?"""
        self._told = self._told or len(step.sent) > 0
        return self._told

    def text(self) -> str:
        """For digests: where the host is, empty at rest with nothing ahead."""
        ahead = f"~{self.stops}" if self.stops else ""
        return f"{ahead}~{self.ran}" if self.left else ahead
