"""Follow the default schedule, except for a few deviations.

A server boots, elects a leader and serves only when nearly everything goes well, and its bugs need a
few things to go wrong at the right moment. So a run of a thousand events can be described by its
inputs, the few events that came out of turn, and their moments. The default schedule takes the oldest
message, or else the earliest timer. Delay-bounded scheduling counts deviations in the same way (Emmi,
Qadeer and Rakamaric, POPL 2011).

`Deviate` is the strategy. At a few random steps it holds back a channel, fires a timer early, or lets
a message overtake, and it delays each external event by anything from a few steps to half a run.
`Deviations` finds the events that came out of turn in any run, and `Scheduled` replays some of them,
possibly at other moments. A moment is a virtual time, so leaving out one event moves no other. In a
world without a shared clock it is the number of events.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from heapq import heapify, heappop, heappush

from demi.core.clusters.client_lines import BURST_BEGINNING, BURST_END
from demi.core.events import BURST, FIRST_EXTERNAL, REST, Event, External, Kind
from demi.core.log_lines import kind_of_line
from demi.core.target import Profile
from demi.core.world import Step, World, due_of, now_of
from demi.faults.clusters.load import read_backlog_order, read_delayed, read_shuffling
from demi.faults.clusters.roles import Message
from demi.faults.recognize import RELEASING_KINDS, kind_of
from demi.machine.lanes import LANE_BITS
from demi.scheduler.lenient import Lenient
from demi.scheduler.record import Namer, Taken
from demi.scheduler.strategies.base import RETRIES_MAX, Draws, Weights

_TIMERS: Event = (int(Kind.TIMER), -1, -1, -1)
_OUTSIDE: Event = (int(Kind.START), -1, -1, -1)


MAX_OVERTAKERS = 256
"""In a burst of clients, most messages are overtaken by a few others, and some by up to so many. A guess."""
_LATE = 1 << 40
_NEVER = 1 << 62
_TIMER = int(Kind.TIMER)
Due = tuple[bool, float, int]


class OrdinaryOrder:
    """Computes the default schedule, in which events happen oldest first. It must be given every step."""

    __slots__ = (
        "_age",
        "_backlog_order",
        "_count",
        "_delayed",
        "_delays",
        "_shuffling",
        "_world",
        "met_delays",
    )

    def __init__(self, world: World, boot: Step) -> None:
        self._world = world
        self._count = 0
        self._age: dict[Event, int] = {}
        self._delays: Draws | None = None
        self._backlog_order: list[tuple[str, ...]] | None = None
        self._delayed: Sequence[Message] = ()
        self._shuffling: int | None = None
        self.met_delays: set[Message] = set()
        """The kinds to delay of which a message has been sent."""
        self.note(boot)

    def note(self, step: Step) -> None:
        """Record the events that a step has created and removed."""
        self._age.pop(step.event, None)
        for gone in (*step.lost, *step.cancelled):
            self._age.pop(gone, None)
        if step.log and (self._delays is not None or step.event[0] == Kind.INJECT):
            self._follow_burst(step)
        for event in (*step.sent, *step.armed):
            self._count += 1
            self._age[event] = self._count
            if self._delays is not None and event[0] == Kind.DELIVER:
                self._age[event] += int(MAX_OVERTAKERS ** (self._delays.unit() ** 2)) - 1
            if self._delayed and event[0] == Kind.DELIVER and event not in step.lost:
                self._age[event] += _LATE * self._rank_delay(event)
        if step.event[0] >= FIRST_EXTERNAL:
            self._note_external(step)

    def _rank_delay(self, message: Event) -> int:
        """Return the position of a message's kind among the delayed ones, from 1, or else 0."""
        _, receiver, sender, _ = message
        names = self._world.names
        for rank, kind in enumerate(self._delayed, 1):
            is_on_link = kind.sender in ("", names[sender]) and kind.receiver in (
                "",
                names[receiver],
            )
            if is_on_link and kind_of_line(self._world.label(message)).startswith(kind.label):
                self.met_delays.add(kind)
                return rank
        return 0

    def is_delayed(self, event: Event) -> bool:
        return _LATE <= self.age(event) < _NEVER

    def _note_external(self, step: Step) -> None:
        order = self._backlog_order
        self._backlog_order = None
        if step.event[0] == Kind.INJECT and self._world.label(step.event) == REST:
            external = self._world.external(step.event)
            self._backlog_order = read_backlog_order(external)
            if (delayed := read_delayed(external)) is not None:
                self._delayed = delayed
            if (number := read_shuffling(external)) is not None:
                self._shuffling = number
        elif not self._ends_a_wait(step.event):
            return
        elif order is None:
            self._shuffle_backlog(step.sent)
        else:
            self._sort_backlog(step.sent, order)

    def _list_waiting(self, new: Sequence[Event]) -> list[Event]:
        return [one for one in self.pending() if one[0] == Kind.DELIVER and one not in new]

    def _sort_backlog(self, new: Sequence[Event], links: Sequence[tuple[str, ...]]) -> None:
        def rank(message: Event) -> int:
            link = self._world.names[message[2]], self._world.names[message[1]]
            return links.index(link) if link in links else len(links)

        waiting = self._list_waiting(new)
        self._age.update(zip(sorted(waiting, key=rank), [*map(self.age, waiting)], strict=True))

    def _follow_burst(self, step: Step) -> None:
        """The delays depend only on a number that the client logs, so they belong to the default schedule."""
        if BURST_END in step.log:
            self._delays = None
        elif step.event[0] == Kind.INJECT and self._world.label(step.event) in (BURST, REST):
            for line in step.log:
                if (number := line.removeprefix(BURST_BEGINNING)).isdecimal():
                    self._delays = Draws(int(number))

    def _ends_a_wait(self, event: Event) -> bool:
        """Return whether an event lets processes get the messages that have waited for them."""
        world = self._world
        is_boot = event[1] < 0 or event[0] == Kind.START
        if is_boot or world.capabilities.how != "processes":
            return False
        return kind_of(world.external(event)) in RELEASING_KINDS

    def _shuffle_backlog(self, new: Sequence[Event]) -> None:
        """In half of the cases, let the connections deliver their waiting messages in a random order.

        On Linux all sockets are then ready together, and a program reads them in an order of its own. The
        order depends only on the time, so that it stays part of the default schedule. After the input
        `shuffle_backlogs`, the connections always take turns at random, message by message.
        """
        draws = Draws(round(now_of(self._world) * 1e6) + (self._shuffling or 0))
        if self._shuffling is None and draws.below(2):
            return
        waiting = self._list_waiting(new)
        lanes: dict[tuple[int, int, int], list[Event]] = {}
        for message in waiting:
            _, receiver, sender, number = message
            lanes.setdefault((receiver, sender, number >> LANE_BITS), []).append(message)
        if self._shuffling is None:
            in_turn = draws.shuffled(lanes.values())
            shuffled = [one for lane in in_turn for one in lane]
        else:
            shuffled = _interleave([*lanes.values()], draws)
        self._age.update(zip(shuffled, [*map(self.age, waiting)], strict=True))

    def pending(self) -> list[Event]:
        """Return the messages and timers that have not happened yet, oldest first."""
        return sorted(self._age, key=self.age)

    def age(self, event: Event) -> int:
        """Return the position of an event in the order of creation; older events have lower ones."""
        return self._age.get(event, _NEVER)

    def due(self, event: Event) -> Due:
        """Return the key that sorts events into the default schedule."""
        timer = event[0] == _TIMER
        return timer, due_of(self._world, event) if timer else 0.0, self.age(event)

    def first(self, messages: Sequence[Event], timers: Sequence[Event]) -> Event | None:
        """Return the next event of the default schedule."""
        if messages:
            return min(messages, key=self.age)
        return min(timers, key=self.due, default=None)


def _interleave(lanes: Sequence[Sequence[Event]], draws: Draws) -> list[Event]:
    """Return the messages of some connections in a random order in which those of each keep theirs."""
    queues = [deque(lane) for lane in lanes]
    merged = []
    while queues:
        index = draws.below(len(queues))
        merged.append(queues[index].popleft())
        if not queues[index]:
            del queues[index]
    return merged


Moment = tuple[float, int]
"""A point in a run: the virtual time in seconds, and the number of events since that time was reached."""


@dataclass(frozen=True, slots=True)
class Chosen:
    """An event that a schedule executes at a fixed moment, instead of in the default order.

    `name` is its id, and `choice` is the `External` or the event of the run that it came from.
    """

    name: str
    choice: Taken
    moment: Moment

    @property
    def external(self) -> External | None:
        """The input or fault that was chosen, or None for a delivery or a timer."""
        return self.choice if isinstance(self.choice, External) else None


class _Clock:
    """Tracks the current point of a run, as its virtual time and the number of events since that time was
    reached.
    """

    __slots__ = ("_world", "moment")

    def __init__(self, world: World) -> None:
        self._world = world
        self.moment: Moment = (now_of(world), 0)

    def count_event(self) -> None:
        """Count one more event."""
        time = now_of(self._world)
        count = self.moment[1] + 1
        self.moment = (time, count if time == self.moment[0] else 0)


class Deviations:
    """An observer that finds a small set of out-of-turn events which explains a run."""

    def __init__(self, world: World) -> None:
        self._world = world

    def began(self, boot: Step) -> None:
        """Start tracking the default order, the clock and the event ids of a new run."""
        self._order, self._clock = OrdinaryOrder(self._world, boot), _Clock(self._world)
        self._namer = Namer(self._world, boot)
        self._events: list[Chosen] = []
        self._passed: list[tuple[int, Event]] = []  # position of an event, one that it overtook
        self._at: dict[Event, int] = {}

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Record the chosen event with its moment, and the older events that it overtakes."""
        here = len(self._events)
        order = self._order
        choice: Taken = event
        if event >= _OUTSIDE:
            choice = self._world.external(event)
        else:
            mine = order.due(event)
            inside = enabled[: bisect_left(enabled, _OUTSIDE)]
            self._passed += [
                (here, overtaken) for overtaken in inside if order.due(overtaken) < mine
            ]
            self._at[event] = here
        self._events.append(Chosen(self._namer.name(event), choice, self._clock.moment))

    def after(self, step: Step) -> None:
        """Update the default order, the clock and the event ids with a finished step."""
        self._order.note(step)
        self._clock.count_event()
        self._namer.happened(step)

    @property
    def events(self) -> Sequence[Chosen]:
        """All events of the run, each with its moment."""
        return self._events

    def found(self) -> list[tuple[int, Chosen]]:
        """Return the external and the out-of-turn events, each with its position in the run."""
        pairs = [(early, self._at.get(late, early)) for early, late in self._passed]
        late = _cover(pairs)
        return [
            (index, event)
            for index, event in enumerate(self._events)
            if event.external is not None or index in late
        ]


def _cover(pairs: list[tuple[int, int]]) -> set[int]:
    """Return a small set that contains one member of each pair, by the greedy rule for vertex covers."""
    others: dict[int, list[int]] = {}  # -> the other one of each of its pairs
    for first, other in pairs:
        others.setdefault(first, []).append(other)
        if other != first:
            others.setdefault(other, []).append(first)
    left = {
        vertex: len(ends) for vertex, ends in others.items()
    }  # of its pairs, those without one so far
    queue = [(-count, vertex) for vertex, count in left.items()]
    heapify(queue)
    found: set[int] = set()
    while queue:
        count, most = heappop(queue)
        if -count != left[most]:  # others have taken some of its pairs since
            heappush(queue, (-left[most], most))
        elif count:
            found.add(most)
            for other in others[most]:
                if other not in found:
                    left[other] -= 1
    return found


class Scheduled(Lenient):
    """A strategy that follows the default schedule, except that the events of `plan` happen at their
    moments.

    A planned event waits for its moment, and is skipped if it does not exist by then. After a run,
    `taken` holds those that happened, with their actual moments, and `positions` their steps.
    """

    name = "ordinary"
    alone = True
    results = (*Lenient.results, "taken", "positions")

    def __init__(self, plan: Sequence[Chosen], steps: int) -> None:
        """Store the planned events, and the limit on the steps of a run."""
        super().__init__(())
        self._events = plan
        self._most = steps
        self._waits = {planned.name for planned in plan if planned.external is None}

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run at the first planned event, with a fresh default order and clock."""
        self._order, self._clock = OrdinaryOrder(world, boot), _Clock(world)
        self._namer = Namer(world, boot) if self._waits else None
        self.taken: list[Chosen] = []
        self.positions: list[int] = []
        self._done = -1
        return super().begin(world, seed, boot)

    @property
    def chosen(self) -> tuple[int, ...] | None:
        """The positions in the run at which planned events were executed."""
        return tuple(self.positions)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the next planned event if its moment has come, or else the default schedule's next."""
        self._done += 1
        if last is not None:
            self._note(last)
        if self._done >= self._most:
            return None
        ordinary = self._ordinary(enabled)
        while self._at < len(self._events):
            planned = self._events[self._at]
            if ordinary is not None and planned.moment > self._clock.moment:
                return ordinary
            self._waits.discard(planned.name)
            planned = self._adapt(planned)
            event = self._find(planned, enabled)
            (self.absent if event is None else self.used).append(self._at)
            self._at += 1
            if event is not None:
                self.taken.append(Chosen(planned.name, planned.choice, self._clock.moment))
                self.positions.append(self._done)
                return event
            ordinary = self._ordinary(enabled)
        return ordinary

    def _adapt(self, planned: Chosen) -> Chosen:
        """Return the event to execute for a planned one that is now due. This returns it unchanged;
        subclasses may substitute another.
        """
        return planned

    def _note(self, step: Step) -> None:
        """Update the event order, the clock and the event names with a step."""
        self._order.note(step)
        self._clock.count_event()
        if self._namer is not None:
            self._namer.happened(step)

    def _ordinary(self, enabled: Sequence[Event]) -> Event | None:
        """Return the next event of the default schedule that is not part of the plan."""
        middle = bisect_left(enabled, _TIMERS)
        messages = enabled[:middle]
        timers = enabled[middle : bisect_left(enabled, _OUTSIDE, middle)]
        if self._waits:
            messages = self._free(messages)
            timers = self._free(timers)
        return self._order.first(messages, timers)

    def _free(self, events: Sequence[Event]) -> list[Event]:
        """Return those events that are not waiting for a planned moment."""
        assert self._namer is not None  # some event waits
        return [event for event in events if self._namer.name(event) not in self._waits]

    def _find(self, chosen: Chosen, enabled: Sequence[Event]) -> Event | None:
        """Return the event of this run that corresponds to a planned one, or None if it cannot happen now."""
        if isinstance(chosen.choice, External):
            return self._offer_external(chosen.choice)
        assert self._namer is not None  # it was asked for
        event = self._namer.find(chosen.name)
        return event if event is not None and self._world.allowed(event) else None


class Deviate:
    """A strategy that follows the default schedule with up to `deviations` random deviations.

    They fall within the first `length` steps, and their events are picked by `weights`.
    """

    name = "deviate"
    offers = False

    def __init__(
        self, deviations: int = 3, length: int = 1000, weights: Mapping[str, float] | None = None
    ) -> None:
        """Allow up to `deviations` deviations within the first `length` steps of a run."""
        self._most = deviations
        self._length = length
        self._by_class = weights or {}

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and draw the steps at which it deviates from the default schedule."""
        self._world, self._draws = world, Draws(seed)
        self._weights = Weights(self._by_class, world)
        self._step = 0
        self._order = OrdinaryOrder(world, boot)
        self._held: dict[tuple[int, int], int] = {}  # (receiver, sender) -> until this step
        self._outside: dict[int, int] = {}  # number of what is offered -> when it happens
        count = 1 + self._draws.below(self._most) if self._most else 0
        points = [self._draws.below(self._length) for _ in range(count)]
        self._points = sorted(points, reverse=True)
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return an input that is due, a deviation if one is planned here, or else the default event."""
        if last is not None:
            self._order.note(last)
        self._step += 1
        middle = bisect_left(enabled, _TIMERS)
        end = bisect_left(enabled, _OUTSIDE, middle)
        external = self._external(enabled, end)
        if external is not None:
            return external
        if self._points and self._points[-1] < self._step:
            self._points.pop()
            other = self._deviation(enabled, middle, end)
            if other is not None:
                return other
        messages = enabled[:middle]
        if self._held and middle:
            free = [event for event in messages if self._held.get(event[1:3], 0) <= self._step]
            messages = free or ([] if end > middle else messages)
        return self._order.first(messages, enabled[middle:end])

    def _span(self) -> int:
        """Draw a number of steps, half of the time uniformly and otherwise log-uniformly."""
        if self._draws.below(2):
            return int(self._length ** self._draws.unit())
        return 1 + self._draws.below(self._length // 2 or 1)

    def _delay(self) -> int:
        """Draw the steps until an external event happens, so that it falls within the run."""
        steps = self._span() - 1
        left = max(1, self._length - self._step)
        return steps if steps < left else self._draws.below(left)

    def _external(self, enabled: Sequence[Event], first: int) -> Event | None:
        """Return the external event that is due, or the next one if nothing else can happen."""
        offered = enabled[first:]
        if not offered:
            return None
        outside = self._outside
        for _, _, number, _ in offered:
            if number not in outside:
                outside[number] = self._step + self._delay()
        event = min(offered, key=lambda event: (outside[event[2]], event))
        if outside[event[2]] > self._step and first:
            return None
        del outside[event[2]]
        return event

    def _deviation(self, enabled: Sequence[Event], middle: int, end: int) -> Event | None:
        """Return an event to take out of turn, or hold back its channel and return None."""
        draws = self._draws
        for _ in range(RETRIES_MAX):
            event = enabled[draws.below(end)]
            if self._weights.accepts(event, draws):
                break
        if event[0] == Kind.DELIVER and draws.below(2):
            self._held[event[1], event[2]] = self._step + self._span()
            return None
        return event

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_deviate(profile: Profile, depth: int) -> Deviate:
    """Return the `deviate` strategy for a profile, with at most `depth` deviations in a run."""
    return Deviate(depth, profile.steps, profile.weights)
