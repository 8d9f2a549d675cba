"""Keep the timers of all hosts, which fire as events, and preempt hosts between turns of their loop.

A real loop fires its timers in deadline order, so only the earliest of each host is a choice. The
timer policy (`network/model.py`) says how far it may overtake messages. A timer is named after the
function that waits, as in `Shop.buy.sleep`, so its name survives the removal of other timers.

Timers that are due after `life` virtual seconds never fire, unless a delayed message extends the run.
A run that ends with such a timer pending is not quiescent, because the limit is demi's and not the
program's. Periodic timers of libraries that have found nothing to do are the exception.

An event loop looks for messages and timers only between two turns, so these are the only points at
which a host can be preempted. Normally a step runs its host until it is quiescent. An `interrupt`
input, or an exploration with interruptions, gives the host `Turns`; the rest of its work then becomes
the event `node!next turn#1`, which competes with all others.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import sys
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Sequence
from functools import cache
from itertools import takewhile
from math import inf
from types import FrameType
from typing import Any

from demi.core.events import NEXT_TURN, Event, Kind
from demi.core.world import LoopTurn, Step
from demi.interpose.asyncio.busy_loops import run_until_idle
from demi.interpose.asyncio.host import Host, HostClock
from demi.interpose.network.faults import DURATIONS_MAX
from demi.interpose.network.model import TURN, TimerPolicy, timer_slot
from demi.machine import lanes

TIMER = int(Kind.TIMER)
ARRIVES = (int(Kind.DELIVER), int(Kind.INJECT))
EXECUTOR = "executor"
LOOKUP = "getaddrinfo"
"""The names of the timers that stand for `latency`."""
MAX_TURN_SECONDS = 0.01
"""A loop that loses more time between two turns is stalled, which is a condition of a violation."""
MAX_RECORDED_TURNS = MAX_STARTING_TURNS = 100
_WAITS = {
    "_set_result_unless_cancelled": "sleep",
    "_on_timeout": "timeout",
    "_release_waiter": "timeout",
}
_HERE = os.path.dirname(__file__)
_LIFECYCLE_FILE = os.path.join(_HERE, "lifecycle.py")  # calls the program
_LIBRARY_FOLDERS = tuple(
    os.path.dirname(file) + os.sep for file in (asyncio.__file__, _HERE, lanes.__file__)
)
_INSTALLED = f"{os.sep}site-packages{os.sep}"
_library_timer_names: set[str] = set()  # names of timers


class LoopTimer:
    """An armed timer, like `asyncio.TimerHandle`. `due` and `delay` are in virtual seconds."""

    __slots__ = (
        "_timers",
        "args",
        "callback",
        "context",
        "delay",
        "due",
        "event",
        "host",
        "is_cancelled",
        "step",
    )

    _timers: Timers
    due: float
    delay: float
    callback: Any
    args: tuple[object, ...]
    context: contextvars.Context
    host: Host
    event: Event
    is_cancelled: bool
    step: int
    """The loop's count of steps when it was armed."""

    def when(self) -> float:
        """Return the deadline in the loop's time."""
        return self.due + self.host.ahead

    def cancel(self) -> None:
        """Disarm the timer and drop its callback, unless that has happened already."""
        self.is_cancelled = True
        if self.callback is not None:
            self.callback = None
            self.args = ()
            self._timers.disarm(self)

    def cancelled(self) -> bool:
        """Return whether `cancel` has been called."""
        return self.is_cancelled

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """asyncio's own class, which programs test for with `isinstance`."""
        return asyncio.TimerHandle


Due = tuple[float, int, Event]
"""The deadline, sequence number and event of a timer. A loop fires its timers in this order."""


class Timers:
    """The armed timers of a run.

    Attributes:
        step: The step in which armed and cancelled timers are recorded.
        turns: The event that resumes each preempted host, by host index.
        durations: The delays that timers have been given so far, in seconds.
        paused: The hosts whose timers do not fire.
        calm: The (host, slot) of timers that have fired without effect since the last other event.
        runnable: The events that resume threads; see `ThreadTimers`.
        overtakes_until: The timers that are due by then may overtake messages beyond the policy's bound.
        condition: What this run has assumed beyond its target, or "".
        forced_at: When a timer last expired only because of such an assumption.
    """

    __slots__ = (
        "_count",
        "_due",
        "_life",
        "_nth",
        "_past_limit",
        "_policy",
        "armed",
        "calm",
        "condition",
        "durations",
        "forced_at",
        "names",
        "overtakes_until",
        "paused",
        "runnable",
        "step",
        "turns",
    )

    def __init__(self, policy: TimerPolicy, life: float, hosts: int) -> None:
        """Start with no timers on any of the `hosts`; none fires after `life` virtual seconds."""
        self._policy = policy
        self._life = life
        self._due: list[list[Due]] = [[] for _ in range(hosts)]
        self._past_limit: dict[Event, LoopTimer] = {}  # due after the end of the run
        self.calm: set[tuple[int, int]] = set()
        self._count = 0
        self.armed: dict[Event, LoopTimer] = {}
        self._nth: dict[tuple[int, int], int] = {}
        self.names: dict[int, str] = {}
        self.turns: dict[int, LoopTimer] = {}
        self.durations: set[float] = set()
        self.paused: set[int] = set()
        self.runnable: set[Event] = set()
        self.overtakes_until = self.forced_at = -inf
        self.condition = ""
        self.step: Step  # set when one begins

    def make(
        self,
        host: Host,
        slot: int,
        when: float,
        callback: Callable[..., object],
        args: tuple[object, ...],
        context: contextvars.Context,
    ) -> LoopTimer:
        """Create a timer that is due at the virtual time `when`, without arming it. `slot` is the number
        that stands for its name, and each timer of a slot gets the next sequence number.
        """
        key = host.index, slot
        self._nth[key] = n = self._nth.get(key, -1) + 1
        timer = LoopTimer()
        timer._timers = self
        timer.host = host
        timer.event = (TIMER, host.index, slot, n)
        timer.due = when
        timer.delay = when - host.clock.now
        timer.callback = callback
        timer.args = args
        timer.context = context
        timer.step = host.loop.steps
        timer.is_cancelled = False
        return timer

    def arm(
        self,
        host: Host,
        name: str,
        when: float,
        callback: Callable[..., object],
        args: tuple[object, ...],
        context: contextvars.Context,
    ) -> LoopTimer:
        """Arm a timer of a host. `when` is in virtual seconds."""
        slot = timer_slot(name)
        self.names[slot] = name
        timer = self.make(host, slot, when, callback, args, context)
        if len(self.durations) < DURATIONS_MAX:
            self.durations.add(timer.delay)
        if when > self._life:
            self._past_limit[timer.event] = timer
        else:
            self._put(timer)
        return timer

    def allow_overtaking(self, now: float, seconds: float) -> None:
        """Let the timers that are due within some seconds overtake messages, if a bound forbids that."""
        if self._policy.word == "bounded" and seconds > self._policy.horizon:
            self.overtakes_until = now + seconds
            self.extend_horizon(inf, seconds)  # What follows the delay needs its time, too.

    def assume(self, condition: str) -> None:
        """Add to what this run has assumed beyond its target."""
        if condition not in self.condition:
            self.condition = ", and ".join(filter(None, (self.condition, condition)))

    def note_lateness(self, timer: LoopTimer, since: float | None) -> None:
        """Set `condition` if a timer that is about to fire needs a stalled loop, or a message that is
        later than the policy allows. The oldest deliverable message has waited `since` then.
        """
        host = timer.host
        horizon = self._policy.horizon
        if self._policy.word != "bounded":
            return
        lost = timer.due - host.clock.now
        if host.between_turns and host.turns.budget < 0:
            # What began the step may have come just before the timeout, unless it is a timer itself.
            needs_stall = host.turns.has_fired_timer or timer.step == host.loop.steps
            if needs_stall and lost > MAX_TURN_SECONDS:
                self.assume(f"the event loop of {host.name} stalls between two turns")
                self.forced_at = timer.due
            elif lost > horizon:
                since = host.clock.now
        if since is not None and since + horizon < timer.due <= self.overtakes_until:
            self.assume(f"a timer of {host.name} overtakes a message by more than {horizon:g} s")
            self.forced_at = timer.due

    def is_about_to_expire(self, host: Host) -> bool:
        """Return whether the program of a host has a timer that could expire during a turn of its loop."""
        limit = host.clock.now + MAX_TURN_SECONDS
        soon = takewhile(lambda due: due[0] <= limit, self._due[host.index])
        return any(self.names[event[2]] not in (EXECUTOR, LOOKUP) for _, _, event in soon)

    def names_of(self, index: int) -> list[str]:
        """Return the names of a host's armed timers, the earliest first."""
        return [self.names[event[2]] for _, _, event in self._due[index]]

    def fired(self, event: Event, idle: bool) -> None:
        """Record that a timer has fired. idle: it did nothing except arm itself again."""
        if idle:
            self.calm.add(event[1:3])
        else:
            self.calm.clear()

    def cut_off(self) -> list[str]:
        """Return the sorted names (`host!timer`) of the timers that did not fire only because they are
        due after the run's time limit.
        """
        return sorted(
            f"{timer.host.name}!{self.names[event[2]]}"
            for event, timer in self._past_limit.items()
            if timer.delay <= self._life
            and not (event[1:3] in self.calm and self.names[event[2]] in _library_timer_names)
        )

    def _put(self, timer: LoopTimer) -> None:
        """Insert a timer into its host's deadline queue, and record it in the current step."""
        event = timer.event
        step = self.step
        self._count += 1
        self.armed[event] = timer
        insort(self._due[timer.host.index], (timer.due, self._count, event))
        step.armed = [*step.armed, event]

    def extend_horizon(self, when: float, delay: float) -> None:
        """Extend the run's time limit by `delay` if a delayed message arrives after it, at `when`.

        Timers that now fall within the limit become eligible to fire.
        """
        if when <= self._life:
            return
        self._life += delay
        for timer in [late for late in self._past_limit.values() if late.due <= self._life]:
            del self._past_limit[timer.event]
            self._put(timer)

    def arm_turn(self, host: Host) -> None:
        """Add the event that resumes a preempted host."""
        if host.index in self.turns:
            return
        self.names[TURN] = NEXT_TURN
        timer = self.make(host, TURN, host.clock.now, _resume, (), host.context)
        self.armed[timer.event] = self.turns[host.index] = timer
        step = self.step
        step.armed = [*step.armed, timer.event]

    def disarm_turn(self, host: Host) -> None:
        """Cancel the event that would resume a preempted host, because another event has already run the
        host until it was quiescent.
        """
        if host.index in self.turns:
            self.disarm(self.turns[host.index])

    def disarm(self, timer: LoopTimer) -> None:
        """Cancel a timer."""
        if self.armed.pop(timer.event, None) is None:
            self._past_limit.pop(timer.event, None)
            return
        self._forget(timer)
        step = self.step
        if (
            step.armed and timer.event in step.armed
        ):  # armed in this very step, so it leaves no trace
            step.armed.remove(timer.event)
        else:
            step.cancelled = [*step.cancelled, timer.event]

    def _forget(self, timer: LoopTimer) -> None:
        """Remove a timer from its host's deadline queue."""
        if self.turns and self.turns.get(timer.host.index) is timer:
            del self.turns[timer.host.index]
            return
        due = self._due[timer.host.index]
        position = bisect_left(due, (timer.due, 0, timer.event))
        while due[position][2] != timer.event:
            position += 1
        del due[position]

    def take(self, event: Event) -> LoopTimer:
        """Remove and return the timer of an event that is about to fire."""
        timer = self.armed.pop(event)
        self._forget(timer)
        return timer

    def shift(self, index: int, seconds: float) -> None:
        """Move the timers of a host whose clock has jumped forwards by some seconds."""
        for _, _, event in self._due[index]:
            self.armed[event].due -= seconds
        self._due[index] = [(when - seconds, n, event) for when, n, event in self._due[index]]
        for timer in self._past_limit.values():
            if timer.host.index == index:
                timer.due -= seconds

    def drop_host(self, index: int) -> None:
        """Cancel all timers of a crashed host."""
        if index in self.turns:
            self.disarm(self.turns[index])
        for _, _, event in tuple(self._due[index]):
            self.disarm(self.armed[event])
        self._past_limit = {
            e: timer for e, timer in self._past_limit.items() if timer.host.index != index
        }

    def forget(self) -> None:
        """Break the reference cycles between timers and their callbacks, when the run is over."""
        for timers in (self.armed, self._past_limit):
            if timers:
                for timer in timers.values():
                    timer.callback = None
                    timer.args = ()
                timers.clear()

    def enabled(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None = None
    ) -> list[Event]:
        """Return the timers that may fire, sorted.

        Args:
            clocks: The clock of each host. They are all the same object, except under free timers.
            deliveries: Whether a message can be delivered.
            since: When the oldest such message began to wait, if the policy needs to know.
        """
        if self.paused:
            return self._enabled_without_paused(clocks, deliveries, since)
        if self._policy.word == "free":
            return sorted(self.armed)
        if not self.turns:
            return self._by_deadline(clocks, deliveries, since)
        due = [
            self._due[index][0][2]
            for index in self.turns
            if self._due[index] and self._due[index][0][0] <= clocks[index].now
        ]
        resumes = [timer.event for timer in self.turns.values()]
        return sorted({*self._by_deadline(clocks, True, since), *due, *resumes})

    def _enabled_without_paused(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None
    ) -> list[Event]:
        """Return what `enabled` would if the paused hosts had no timers."""
        due = self._due
        paused = self.paused
        self._due = [[] if host in paused else timers for host, timers in enumerate(due)]
        self.paused = set()
        try:
            return [
                event for event in self.enabled(clocks, deliveries, since) if event[1] not in paused
            ]
        finally:
            self._due = due
            self.paused = paused

    def _by_deadline(
        self, clocks: Sequence[HostClock], deliveries: bool, since: float | None
    ) -> list[Event]:
        """Return the timers that the `ordered` or `bounded` policy allows to fire."""
        word = self._policy.word
        if deliveries and word == "ordered":
            return []
        # Time may pass up to the horizon, and without a waiting message to the earliest timer.
        limit = -inf
        if word == "bounded":
            limit = (clocks[0].now if since is None else since) + self._policy.horizon
            limit = max(limit, self.overtakes_until) if deliveries else limit
        found = []
        earliest = inf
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
        """Return the earliest timer of one host or, for None, of all hosts."""
        queues = self._due if host is None else [self._due[host]]
        return min((due[0] for due in queues if due), default=None)

    def waiting(self, clocks: Sequence[HostClock]) -> list[tuple[int, str, float]]:
        """Return the (host, name, seconds left) of all armed timers, sorted, for digests."""
        return sorted(
            (event[1], self.names[event[2]], round(timer.due - clocks[event[1]].now, 9))
            for event, timer in self.armed.items()
        )


def _resume() -> None:
    """Do nothing: this is the callback of the event that resumes a preempted host."""


def timer_name(callback: object) -> str:
    """Name a timer as `function.sleep`, after the innermost waiting function outside asyncio."""
    how = getattr(callback, "__name__", "") or type(callback).__name__
    frame: FrameType | None = sys._getframe(2)
    while frame is not None:
        if (
            frame.f_globals.get("__package__") != "asyncio"
        ):  # reading `f_code` triggers an audit event
            code = frame.f_code
            if name := _name_of(code.co_filename, code.co_qualname, how):
                return name
        frame = frame.f_back
    return _WAITS.get(how, how)


@cache
def _name_of(file: str, function: str, how: str) -> str:
    """Return the name of a timer that a function waits for, or "" if its caller should name it."""
    how = _WAITS.get(how, how)
    if file == _LIFECYCLE_FILE:  # no function of the program is on the stack
        return how
    if file.startswith(_LIBRARY_FOLDERS) or "async_timeout" in file:
        return ""
    name = f"{function.replace('<locals>.', '')[-48:]}.{how}"
    if _INSTALLED in file:
        _library_timer_names.add(name)
    return name


BEFORE_INPUT = -1
"""A stop after the first turn, which an input joins before the tasks run that a timer has woken."""


class Turns:
    """Tracks after which turns (iterations of the event loop) one host is preempted, and the callbacks
    that it has yet to run.

    Attributes:
        stops: For each of the host's next events, the number of turns after which it is preempted, or
            `BEFORE_INPUT`.
        budget: How often the host may still be preempted. While it is positive, every turn is an
            event.
        left: The callbacks that were ready when the host was preempted.
        ran: The number of turns since its last event.
        has_fired_timer: A timer has expired since the host was last quiescent.
        starting_turns: For so many more turns of its start, the host stops if a timer is about to expire.
        records: Receives a record of each turn, unless it is None.
    """

    __slots__ = (
        "_event",
        "_has_sent",
        "_host",
        "_stop",
        "_takes_input",
        "_timed",
        "budget",
        "has_fired_timer",
        "left",
        "ran",
        "records",
        "starting_turns",
        "stops",
    )

    def __init__(self, host: Any, budget: int = -1) -> None:
        """Allow the host to be preempted `budget` times."""
        self._host = host
        self.budget = budget
        self.stops: list[int] = []
        self.left: deque[Any] = deque()
        self.ran = self.starting_turns = 0
        self._stop = 0
        self._event: Event = (-1, -1, -1, -1)
        self._timed = self._takes_input = False
        self._has_sent = self.has_fired_timer = False
        self.records: list[LoopTurn] | None = None

    def begin(self, event: Event) -> None:
        """Prepare a host for an event: requeue the callbacks that a preemption has left, and decide after
        how many loop iterations to preempt it next.
        """
        loop = self._host.loop
        left = self.left
        self._event = event
        self._has_sent = self._has_sent and len(left) > 0
        resumes = event[0] == TIMER and event[2] == TURN
        if left:
            loop.ready.extend(left)
            left.clear()
            if not resumes:
                self._interrupted(event)
        if not resumes:
            self.ran = 0
        stop = self.stops.pop(0) if self.stops else int(self.budget > 0)
        self._takes_input = stop == BEFORE_INPUT
        self._stop = 1 if self._takes_input else stop

    def _interrupted(self, event: Event) -> None:
        """Record that an event has interrupted the preempted host, in the host's digest and its
        preemption budget.
        """
        host = self._host
        host.mix(b"after %d turns" % self.ran)
        if self.budget > 0:
            self.budget -= 1
        if self._timed and self._takes_input and event[0] == Kind.INJECT:
            host.mix(b"in the same turn")
            host.loop.timers.assume(f"an input of {host.name} comes in the same turn as a timer")
        elif self._timed and event[0] in ARRIVES:  # A loop polls before it runs its timers.
            host.loop.drain(len(host.loop.ready))

    def run(self) -> None:
        """Continue after the event's handler, until the host is quiescent or is preempted."""
        host = self._host
        event = self._event
        loop = host.loop
        ready = loop.ready
        if not self._stop and not (self.starting_turns and self._start_until_timer()):
            if self.budget == 0 and ready:
                loop.timers.step.hurried = True
            if self.records is not None:
                self._record_turns(self.records)
            run_until_idle(host)
        resumes = event[0] == TIMER and event[2] == TURN
        self._timed = event[0] == TIMER and not resumes and self._stop == 1
        self.ran += not resumes
        for _ in range(self._stop - (not resumes)):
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
            self.has_fired_timer = False
            self.starting_turns = 0
            loop.timers.disarm_turn(host)

    def _start_until_timer(self) -> bool:
        """Run turns of the host's start, and return True if it stops because a timer could expire now.

        The start comes before all events, so no `interrupt` input can reach it.
        """
        host = self._host
        loop = host.loop
        while loop.ready and self.starting_turns:
            self.starting_turns -= 1
            loop.drain(len(loop.ready))
            if loop.ready and loop.timers.is_about_to_expire(host):
                loop.has_waited = True
                return True
        return False

    def _record_turns(self, records: list[LoopTurn]) -> None:
        """Run the first turns of a step one by one, and add a record of each."""
        host = self._host
        loop = host.loop
        for _ in range(MAX_RECORDED_TURNS):
            records.append(LoopTurn(loop.timers.names_of(host.index), loop.has_cancelled))
            loop.has_cancelled = False
            if not loop.ready:
                break
            loop.drain(len(loop.ready))

    def has_sent(self, step: Step) -> bool:
        """Return whether the host has sent anything since it was last quiescent."""
        self._has_sent = self._has_sent or len(step.sent) > 0
        return self._has_sent

    def text(self) -> str:
        """Describe the preemption state for digests; "" if there is none."""
        ahead = f"~{self.stops}" if self.stops else ""
        return f"{ahead}~{self.ran}{'+' * self._takes_input}" if self.left else ahead
