"""Published strategies: a random walk, PCT, POS, FIFO and SrcDstFIFO.

*Random walk* picks uniformly among the enabled events (DEMi's FullyRandom, NSDI 2016, section 4.1).

*PCT* (Burckhardt et al., ASPLOS 2010) gives each channel, timer and input a random priority and runs
the highest enabled one. At d - 1 random steps, the running one drops to the bottom. With n of them and
k steps, it hits a bug of depth d with probability at least 1 / (n * k^(d-1)). In a long run, two nodes
would talk while the others starve, so all priorities are redrawn at an interval of log-uniform length.
Half of the long runs give priorities to the message types at each node instead of to channels.

*POS*, partial-order sampling (Yuan, Yang and Gu, CAV 2018), gives each pending event a random priority
and runs the highest. The other events at that node then get new priorities, so that the randomness is
spent on the order of dependent events. Long runs redraw all priorities, as for PCT.

*FIFO* runs the event that has been enabled longest.

*SrcDstFIFO* (used for DEMi's published Raft runs) picks a timer or external event in proportion to
their share of all pending events. Otherwise it delivers the oldest message of a random channel, so that
a busy link does not crowd out the others.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Mapping, Sequence
from itertools import pairwise

from demi.core.events import Event, Kind
from demi.core.target import Profile
from demi.core.world import Step, World
from demi.scheduler.strategies.base import RETRIES_MAX, Draws, Weights


class RandomWalk:
    """Picks any enabled event, with a probability in proportion to its weight."""

    name = "random"
    offers = False

    def __init__(self, weights: Mapping[str, float] | None = None) -> None:
        self._by_class = weights or {}

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run with a random stream derived from the seed."""
        self._draws = Draws(seed)
        self._unit = self._draws.unit
        self._weights = Weights(self._by_class, world) if self._by_class else None
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Draw an enabled event: uniformly, or by rejection sampling if classes have weights."""
        if self._weights is None:
            return enabled[int(self._unit() * len(enabled))]
        draws = self._draws
        for _ in range(RETRIES_MAX):
            event = enabled[draws.below(len(enabled))]
            if self._weights.accepts(event, draws):
                break
        return event

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_random(profile: Profile, depth: int) -> RandomWalk:
    """Return the `random` strategy with a profile's event weights."""
    return RandomWalk(profile.weights)


Process = tuple[int | str, ...]
WHOLE = 300  # steps; in longer runs all priorities are drawn anew after some steps
SHORTEST = 10  # of these


def _span(length: int, draws: Draws) -> int:
    """Draw the steps after which all priorities are reassigned, so that nothing starves for a whole
    run.
    """
    return length if length <= WHOLE else int(SHORTEST * (length / SHORTEST) ** draws.unit())


class Pct:
    """Probabilistic concurrency testing (PCT): always run the enabled event with the highest priority.

    `depth` is the bug depth, whose priority change points are spread over `length` steps.

    A class with a higher weight is likelier to get a high priority; without weights this is the
    algorithm of the paper.
    """

    name = "pct"
    offers = False

    def __init__(
        self, depth: int = 3, length: int = 1000, weights: Mapping[str, float] | None = None
    ) -> None:
        """Set the bug depth, the expected number of steps of a run, and the weights of event classes."""
        self._by_class = weights or {}
        self._depth = depth
        self._length = length

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and draw its priority change points."""
        self._draws = draws = Draws(seed)
        self._world = world
        self._weights = Weights(self._by_class, world)
        self._links = self._length <= WHOLE or draws.below(2) == 1
        self._span = _span(self._length, draws)
        self._process: dict[Event, Process] = {}
        self._draw_anew()
        return True

    def _draw_anew(self) -> None:
        """Forget all priorities, and draw new priority change points."""
        self._priority: dict[Process, float] = {}
        self._step = 0
        self._changes = {self._draws.below(self._span): -float(i) for i in range(1, self._depth)}

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the enabled event with the highest priority, lowering that first at a change point."""
        if self._step >= self._span:
            self._draw_anew()
        best: Event | None = None
        top = -float("inf")
        for event in enabled:
            found = self._priority_of(event)
            if found > top:
                best = event
                top = found
        if best is not None and self._step in self._changes:
            self._priority[self._process[best]] = self._changes.pop(self._step)
            return self.choose(enabled, last)
        self._step += 1
        if best is not None and best[0] == Kind.TIMER:
            # a re-arming timer would otherwise run alone for ever: timers yield after firing
            self._priority[self._process[best]] = self._weights.priority(best, self._draws)
        return best

    def _priority_of(self, event: Event) -> float:
        """Return the priority of the channel, timer or input to which an event belongs, drawing it
        on first use.
        """
        process = self._process.get(event)
        if process is None:
            process = self._process[event] = self._process_of(event)
        found = self._priority.get(process)
        if found is None:
            found = self._priority[process] = self._weights.priority(event, self._draws) + 1.0
        return found

    def _process_of(self, event: Event) -> Process:
        """Return the key of what PCT treats as the event's process: its channel, message type,
        timer or input.
        """
        kind, node, peer, _ = event
        if kind == Kind.DELIVER and not self._links:
            return self._world.label(event), node
        return (kind, node, peer) if kind in (Kind.DELIVER, Kind.TIMER) else (kind, peer)

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_pct(profile: Profile, depth: int) -> Pct:
    """Return the `pct` strategy for a profile, with the bug depth `depth`."""
    return Pct(depth, profile.steps, profile.weights)


class Pos:
    """Partial order sampling (POS): always run the enabled event with the highest random priority.

    The events of the node that has just run get new priorities.
    """

    name = "pos"
    offers = False

    def __init__(self, length: int = 1000, weights: Mapping[str, float] | None = None) -> None:
        """Set the expected number of steps of a run, and the weights of event classes."""
        self._by_class = weights or {}
        self._length = length

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run in which no event has a priority yet."""
        self._draws = Draws(seed)
        self._weights = Weights(self._by_class, world)
        self._priority: dict[Event, float] = {}
        self._span = self._left = _span(self._length, self._draws)
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Redraw the priorities at the node that just ran, and return the event with the highest one."""
        priority = self._priority
        weights = self._weights
        draws = self._draws
        self._left -= 1
        if self._left < 0:
            self._priority = priority = {}
            self._left = self._span
        if last is not None:
            node = last.event[1]
            kept = {e: priority[e] for e in enabled if e[1] != node and e in priority}
            self._priority = priority = kept  # gone and racing events forget their priorities
        best: Event | None = None
        top = -1.0
        for event in enabled:
            found = priority.get(event)
            if found is None:
                found = priority[event] = weights.priority(event, draws)
            if found > top:
                best = event
                top = found
        return best

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_pos(profile: Profile, depth: int) -> Pos:
    """Return the `pos` strategy with a profile's run length and event weights."""
    return Pos(profile.steps, profile.weights)


class FifoOrder:
    """Takes events in the order in which they were sent, armed or offered."""

    name = "fifo"
    offers = False

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run with the start-up's messages and timers in the queue."""
        self._draws = Draws(seed)
        self._queue: deque[Event] = deque([*boot.sent, *boot.armed])
        self._known = set(self._queue)
        self._taken: Event | None = None
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Queue the events that are new since the last step, and return the oldest enabled one."""
        queue = self._queue
        known = self._known
        if last is not None:
            known.difference_update((last.event, *last.lost, *last.cancelled))
            nudged = enabled if last.event != self._taken else ()  # a step that we were not shown
            for event in (*last.sent, *last.armed, *nudged):
                if event not in known:
                    queue.append(event)
                    known.add(event)
        first = bisect_left(enabled, (int(Kind.START), -1, -1, -1))
        for event in enabled[first:]:  # what the outside offers is announced by being enabled
            if event not in known:
                queue.append(event)
                known.add(event)
        self._taken = self._next(enabled)
        return self._taken

    def _next(self, enabled: Sequence[Event]) -> Event:
        """Remove and return the oldest enabled event of the queue."""
        queue = self._queue
        known = self._known
        for _ in range(len(queue)):
            event = queue.popleft()
            if event not in known:
                continue
            index = bisect_left(enabled, event)
            if index < len(enabled) and enabled[index] == event:
                known.discard(event)
                return event
            queue.append(event)
        return enabled[0]

    def draw(self, kind: str, bound: int) -> int:
        """Return 0, since this strategy makes no random choices."""
        return 0


_DELIVER = int(Kind.DELIVER)
_TIMER = int(Kind.TIMER)
_TIMERS: Event = (_TIMER, -1, -1, -1)
_RETRIES = range(RETRIES_MAX)


class SrcDstFifo:
    """A random walk that is uniform over channels rather than over messages, as in DEMi."""

    name = "srcdstfifo"
    offers = False

    def __init__(self, weights: Mapping[str, float] | None = None) -> None:
        self._by_class = weights or {}

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and begin counting the messages in flight."""
        self._draws = Draws(seed)
        self._world = world
        self._unit = self._draws.unit
        self._one_each = world.capabilities.network == "fifo"
        self._weights = Weights(self._by_class, world) if self._by_class else None
        self._sure = self._weights is None or self._weights.only_timers
        self._flying = len(boot.sent)
        self._taken: Event | None = None
        return True

    def _count(self, last: Step) -> None:
        """Update the number of messages in flight after a step."""
        if last.event != self._taken:  # a nudge: a step we were not shown
            world = self._world
            self._flying = sum(len(world.in_flight(*channel)) for channel in world.channels())
        else:
            self._flying += len(last.sent) - len(last.lost) - (last.event[0] == Kind.DELIVER)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Draw the next event. This is a hot path, so the helpers of `Draws` are inlined."""
        if last is not None:
            if last.event is self._taken:
                self._flying += len(last.sent) - len(last.lost) - (last.event[0] == _DELIVER)
            else:
                self._count(last)
        heads = bisect_left(enabled, _TIMERS)
        others = len(enabled) - heads
        unit = self._unit
        weights = self._weights
        pending = others + self._flying
        for _ in _RETRIES:
            if not heads or int(unit() * pending) < others:
                event = enabled[heads + int(unit() * others)]
            elif self._one_each:
                event = enabled[int(unit() * heads)]
            else:
                event = self._channel_head(enabled, heads)
            if weights is None or (self._sure and event[0] != _TIMER):  # no second draw
                break
            weight = weights.weight(event)
            if weight >= weights.top or unit() * weights.top < weight:
                break
        self._taken = event
        return event

    def _channel_head(self, enabled: Sequence[Event], heads: int) -> Event:
        """Draw a channel and return its oldest enabled message. Messages are sorted by channel."""
        oldest = [
            event
            for before, event in pairwise([(0, -1, -1, -1), *enabled[:heads]])
            if before[1:3] != event[1:3]
        ]
        return oldest[self._draws.below(len(oldest))]

    def draw(self, kind: str, bound: int) -> int:
        """Return a random number below `bound`, from the run's seeded stream."""
        return self._draws.below(bound)


def make_fifo(profile: Profile, depth: int) -> FifoOrder:
    """Return the `fifo` strategy, which needs neither the profile nor the depth."""
    return FifoOrder()


def make_srcdstfifo(profile: Profile, depth: int) -> SrcDstFifo:
    """Return the `srcdstfifo` strategy with a profile's event weights."""
    return SrcDstFifo(profile.weights)
