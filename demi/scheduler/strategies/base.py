"""Define the `Strategy` protocol, the helpers that strategies share, and their registry."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Any, Protocol

from demi.core.events import FIRST_EXTERNAL, INTERRUPT, Event, External, Kind
from demi.core.target import Profile, find
from demi.core.world import CALLS, LOOP, Step, World
from demi.interpose.network.faults import PAUSE, WORKERS

GROUP = "demi.strategies"  # of the entry points by which other packages add strategies

STRATEGIES = {
    "deviate": "demi.scheduler.strategies.deviate:make_deviate",
    "fifo": "demi.scheduler.strategies.published:make_fifo",
    "random": "demi.scheduler.strategies.published:make_random",
    "srcdstfifo": "demi.scheduler.strategies.published:make_srcdstfifo",
    "pct": "demi.scheduler.strategies.published:make_pct",
    "pos": "demi.scheduler.strategies.published:make_pos",
    "switch": "demi.scheduler.strategies.switch:make_switch",
    "swarm": "demi.scheduler.strategies.swarm:make_swarm",
    "mixed": "demi.scheduler.strategies.swarm:make_mixed",
}

"""Name -> a function (profile, depth of the bug for PCT and deviate) -> Strategy."""

TIMER = int(Kind.TIMER)

PURPOSES_MAX = 8  # streams per seed: schedule 0, programs 1, the rest spare


class Strategy(Protocol):
    """Three verbs.  A strategy object may be reused: `begin` starts over.

    offers: it offers externals itself (replays), so it is asked even when nothing is enabled.
    """

    name: str
    offers: bool

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """A run starts; boot is what starting the nodes did.  False: nothing left to explore."""

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """The next event, given the last step; None ends the run."""

    def draw(self, kind: str, bound: int) -> int:
        """A choice in 0..bound-1 that is not an event."""


class Draws:
    """A stream of choices from one seed; each purpose has its own.

    `random.Random` underneath: its `random()` is one C call, and its sequence for an int seed is the
    same in every Python we support.
    """

    __slots__ = ("unit",)

    def __init__(self, seed: int, purpose: int = 0) -> None:
        self.unit: Callable[[], float] = Random(seed * PURPOSES_MAX + purpose).random

    def below(self, bound: int) -> int:
        """A number in 0..bound-1."""
        return int(self.unit() * bound)


RETRIES_MAX = 32  # a weight of 0.05 is refused 32 times in a row once in 5 runs; then it is taken


def weight_of(by_class: Mapping[str, float], name: str) -> float:
    """Of a class of events.  What a thread does next (`!sell.overtaken`) may be named alone, `!overtaken`."""
    found = by_class.get(name)
    if found is None and name[:1] == "!" and "." in name:
        found = by_class.get("!" + name.rpartition(".")[2])
    return 1.0 if found is None else found


class Weights:
    """Relative chance of events by class: message type, input label, `!timer`, or word of a fault.

    top: the highest.  only_timers: all other events weigh 1, and so does the heaviest.
    """

    __slots__ = ("_by_class", "_only_timers", "_timers", "_world", "only_timers", "top")

    def __init__(self, by_class: Mapping[str, float], world: World) -> None:
        self._by_class = dict(by_class)
        self._world = world
        self.top = max([1.0, *by_class.values()])
        self._timers: dict[int, float] = {}  # slot -> weight: a timer's name never changes
        self._only_timers = all(name.startswith("!") for name in by_class)
        self.only_timers = self._only_timers and self.top == 1.0

    def weight(self, event: Event) -> float:
        """The weight of an event's class."""
        if event[0] == TIMER:
            found = self._timers.get(event[2])
            if found is None:
                name = event_class(self._world, event)
                found = self._timers[event[2]] = weight_of(self._by_class, name)
            return found
        if self._only_timers:
            return 1.0
        return weight_of(self._by_class, event_class(self._world, event))

    def accepts(self, event: Event, draws: Draws) -> bool:
        """Keep this pick?  Rejection sampling keeps the cost independent of what is pending."""
        weight = self.weight(event)
        return weight >= self.top or draws.unit() * self.top < weight

    def priority(self, event: Event, draws: Draws) -> float:
        """A random priority in [0, 1) that is likelier to be high for a heavier class.

        u^(1/w) makes the chance to be the highest proportional to w (Efraimidis, Spirakis 2006).
        """
        if not self._by_class:
            return draws.unit()
        weight = self.weight(event)
        return draws.unit() ** (1.0 / weight) if weight > 0 else 0.0


def event_class(world: World, event: Event) -> str:
    """`AppendEntries`, `client`, `!election`, `crash`: how weights and stages name kinds of events."""
    kind = event[0]
    if kind == Kind.TIMER:
        return "!" + world.label(event)
    if kind in (Kind.DELIVER, Kind.INJECT):
        return world.label(event)
    return Kind(kind).name.lower()


def make_strategy(name: str, profile: Profile, depth: int = 3) -> Strategy:
    """The strategy of that name.  depth: PCT's d.  Raises UsageError with the nearest match."""
    made: Strategy = find(STRATEGIES, GROUP, name, "strategy")(profile, depth)
    return made


RUNS = (Kind.DELIVER, Kind.TIMER, Kind.INJECT)  # what runs code of the program


class Beginning:
    """`inner`, which sees nothing of what is offered behind the first `count` externals until these have
    happened.

    One that cannot happen yet, such as the restart of a node that is up, holds nothing back.
    """

    def __init__(self, inner: Strategy, count: int) -> None:
        self.name, self.offers = inner.name, inner.offers
        self._inner, self._count = inner, count

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._left = self._count
        return self._inner.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if not self._left:
            return self._inner.choose(enabled, last)
        if any(one[0] >= FIRST_EXTERNAL and one[2] < self._count for one in enabled):
            enabled = [one for one in enabled if one[0] < FIRST_EXTERNAL or one[2] < self._count]
        event = self._inner.choose(enabled, last)
        if event is not None and event[0] >= FIRST_EXTERNAL and event[2] < self._count:
            self._left -= 1
        return event

    def draw(self, kind: str, bound: int) -> int:
        return self._inner.draw(kind, bound)


class _Inserting:
    """`inner`, and at most `most` inputs of its own.  known: externals of the run, so that names differ."""

    def __init__(self, inner: Strategy, most: int, draws: Draws, known: Iterable[External]) -> None:
        self.name = inner.name
        self.offers = inner.offers
        self._inner = inner
        self._left = most
        self._draws = draws
        self._named = Counter([external.stem for external in known])
        self._next: list[Event] = []

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._world: Any = world
        return self._inner.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        while self._next:
            planned = self._next.pop()
            if self._world.allowed(planned):
                return planned
        event = self._inner.choose(enabled, last)
        return event if not self._left or event is None else self._before(event, enabled)

    def _before(self, event: Event, enabled: Sequence[Event]) -> Event:
        """The event, or what comes in its place."""
        raise NotImplementedError

    def _insert(self, node: int, label: str, args: Mapping[str, Any], after: list[Event]) -> Event:
        """The input, with what follows it (last first); the next event where the node is down."""
        one = External(Kind.INJECT, (self._world.names[node],), label, dict(args))
        self._named[one.stem] += 1
        one = External(one.kind, one.nodes, one.label, one.args, self._named[one.stem])
        event: Event = self._world.offer((one,))[0]
        if not self._world.allowed(event):
            self._world.withdraw(event)
            return after[-1]
        self._left -= 1
        self._next = after
        return event

    def draw(self, kind: str, bound: int) -> int:
        return self._inner.draw(kind, bound)


CALM = 4  # of so many runs, one has none

TURNS_MAX = 4  # after which one comes; few are likelier, and more come by what another event takes

WAITS = 0.9  # how likely the slow node lets others go first while it has one thing to do


class Interrupting(_Inserting):
    """`inner` with interruptions.  node: which has them, "" for any."""

    def __init__(self, *args: Any, node: str = "") -> None:
        super().__init__(*args)
        self._node = node

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        names = world.names
        self._slow = names.index(self._node) if self._node else self._draws.below(len(names))
        return super().begin(world, seed, boot)

    def _before(self, event: Event, enabled: Sequence[Event]) -> Event:
        if event[1] != self._slow or event[0] not in RUNS:
            return event
        draws = self._draws
        others = [one for one in enabled if one[1] == event[1] and one != event]
        if others:
            second = others[draws.below(len(others))]
            turns = 1 + draws.below(1 + draws.below(TURNS_MAX))
            return self._insert(event[1], INTERRUPT, {"turns": turns}, [second, event])
        elsewhere = [one for one in enabled if one[1] != event[1]]
        if not others and elsewhere and draws.unit() < WAITS:
            return elsewhere[draws.below(len(elsewhere))]
        return event


RARE = 6  # a thread is stopped in one step of 2, 4, 8 ... 64, which is drawn for each run


class Preempting(_Inserting):
    """`inner` with threads that are stopped between two statements; who was stopped goes on late (PCT).

    Most steps are over before the place where they were to stop, so some of those do not count.
    """

    misses = 12  # in one run

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._often = 0.5 ** (1 + self._draws.below(RARE))
        self._late: set[Event] = set()
        self._aimed: Event | None = None
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if last is not None and last.stopped:
            self._late.update(last.armed)
        elif last is not None and last.event == self._aimed and self.misses:
            self.misses -= 1
            self._left += 1
        event = super().choose(enabled, last)
        if event in self._late and self._draws.unit() < WAITS:
            others = [one for one in enabled if one not in self._late]
            return others[self._draws.below(len(others))] if others else event
        return event

    def _before(self, event: Event, enabled: Sequence[Event]) -> Event:
        if event[0] not in RUNS or self._draws.unit() >= self._often:
            return event
        turns = 1 + self._draws.below(self._world.turns(event, self._draws.below))
        first = self._insert(event[1], INTERRUPT, {"turns": turns}, [event])
        self._aimed = None if first == event else event
        return first


HALVES = 3  # a thread of a server is set aside in all requests, a half or a quarter of them

MOST_CALLS = 6  # before one of the first 2, 4, 8 ... 64 calls that others can notice


class Overlapping(Preempting):
    """`inner` with threads of servers that are set aside before a system call that others can notice.

    How many of them a request leads to is not known before, and the first request is often the one that
    matters; so each power of two is as likely as another.
    """

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        begun = super().begin(world, seed, boot)
        self._often = 0.5 ** self._draws.below(HALVES)
        return begun

    def _before(self, event: Event, enabled: Sequence[Event]) -> Event:
        if not self._world.overlaps(event) or self._draws.unit() >= self._often:
            return event
        turns = 1 + self._draws.below(2 << self._draws.below(MOST_CALLS))
        return self._insert(event[1], INTERRUPT, {"turns": turns}, [event])


class Spreading(_Inserting):
    """`inner` with connections that go to another worker of a server than the one whose turn it is."""

    def __init__(self, inner: _Inserting, most: int, draws: Draws) -> None:
        super().__init__(inner, most, draws, ())
        self._named = inner._named  # both number inputs of one name

    def _before(self, event: Event, enabled: Sequence[Event]) -> Event:
        workers = self._world.workers(event)
        passed = self._draws.below(workers) if workers > 1 else 0
        return self._insert(event[1], INTERRUPT, {WORKERS: passed}, [event]) if passed else event


PAUSES = 0.1  # how likely a pause comes before a message or an input

JUST = 0.001  # seconds, by which a pause is longer than a time that the program knows

ROUND = (1.0, 60.0, 3600.0)  # seconds, for what a program compares only with its clock


class Late(_Inserting):
    """`inner` with pauses: only how one compares with the times that the program knows can matter."""

    def _before(self, event: Event, enabled: Sequence[Event]) -> Event:
        if event[0] not in (Kind.DELIVER, Kind.INJECT) or self._draws.unit() >= PAUSES:
            return event
        known = {round(one + JUST, 3) for one in (*self._world.durations(), *ROUND)}
        seconds = sorted(known)[self._draws.below(len(known))]
        return self._insert(event[1], PAUSE, {"seconds": seconds}, [event])


def with_interruptions(
    inner: Strategy, turns: str, profile: Profile, seed: int, known: Iterable[External]
) -> Strategy:
    """The strategy of the run with that seed: `inner` itself in one run of `CALM`.  turns: of the world."""
    draws, most = Draws(seed, 2), profile.interruptions
    if not most or not draws.below(CALM):
        return inner
    given = inner, 1 + draws.below(most), draws, known
    if turns == LOOP:
        return Interrupting(*given, node=profile.interrupted)
    if turns != CALLS:
        return Preempting(*given)
    return Spreading(Overlapping(*given), most, Draws(seed, 4))


def with_pauses(inner: Strategy, most: int, seed: int, known: Iterable[External]) -> Strategy:
    """The strategy of the run with that seed, in a world whose nodes have a clock each: `inner` itself in
    one run of two."""
    draws = Draws(seed, 3)
    return Late(inner, 1 + draws.below(most), draws, known) if most and draws.below(2) else inner
