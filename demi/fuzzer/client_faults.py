"""Enumerate the faults of a client: each effect at each kind of exchange, and then during the recovery.

The *first round* has every combination once. Later ones take the further moments of each kind, other
durations, and a second fault while the client recovers from the first.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest

from demi.core.connection_effects import Effect
from demi.interpose.random_stream import Stream
from demi.scheduler.strategies.client_faults import ClientFault, Exchange, Moment, Phase

Combination = tuple[ClientFault, ...]
"""The faults of one run."""
LONG_SECONDS = 45.0
"""A lasting fault outlasts the usual leases and sessions, which the client's timers do not show."""
LONGEST_SECONDS = 150.0
TIMEOUTS_OUTLASTED = 2.5
"""It also outlasts so many of the client's own timeouts, since a heartbeat may be missed twice."""
SHORTEST_SECONDS = 0.01
RECOVERY_MOMENTS = 8
"""A second fault hits one of so many moments after the first."""
BROKEN = Effect.RESET, Effect.RESTART, Effect.OUTAGE
"""The effects after which a client has to recover, and which differ in what it finds then."""
_IMPOSSIBLE = {
    Phase.CONNECTING: (Effect.PIECES, Effect.HALF_OPEN, Effect.TRUNCATE),
    Phase.RESPONSE: (),
    Phase.WAITING: (Effect.PIECES, Effect.TRUNCATE),
    Phase.IDLE: (Effect.PIECES, Effect.LATE, Effect.TRUNCATE),
}
_LASTING = Effect.LATE, Effect.SILENCE, Effect.OUTAGE


@dataclass(slots=True)
class FaultCount:
    """How many combinations a search knows of, and which it has run to their end."""

    known: int = 0
    first_round: int = 0
    tried_of_first_round: int = 0
    tried: set[Combination] = field(default_factory=set)


def in_turns[Item](columns: Iterable[Iterable[Item]]) -> Iterator[Item]:
    """Yield the first item of each column, then the second of each, and so on."""
    return (item for row in zip_longest(*columns) for item in row if item is not None)


class FaultCombinations:
    """The faults that a run without any has shown to be possible.

    Args:
        moments: Those of that run.
        end: The virtual time at which it has ended.
        effects: Those that may be used.
    """

    def __init__(
        self,
        moments: Sequence[Moment],
        end: float,
        seed: int,
        effects: Collection[Effect] = (*Effect,),
    ) -> None:
        self._end = end
        self._effects = [effect for effect in Effect if effect in effects]
        random = Stream(seed)
        counts = Counter(moment.exchange for moment in moments)
        # A request that a client repeats is its work, and one that it sends once mostly its set-up.
        self._moments = sorted(
            moments, key=lambda one: (one.nth, -counts[one.exchange], random.random())
        )
        self._seen_in_recovery: set[Exchange] = set()

    def first_round(self) -> list[Combination]:
        """Return one combination for each effect and kind of exchange. The effects take turns."""
        first = [moment for moment in self._moments if not moment.nth]
        return [(fault,) for fault in self._cross(first)]

    def later_rounds(self) -> list[Combination]:
        """Return the other single faults: those with other durations, and those at later moments."""
        first = [moment for moment in self._moments if not moment.nth]
        shorter = [
            ClientFault(effect, moment.exchange, 0, seconds)
            for rank in range(2)
            for moment in first
            for seconds in self._shorter_durations(moment)[rank : rank + 1]
            for effect in (Effect.OUTAGE, Effect.SILENCE)
            if effect in self._effects
        ]
        later = self._cross([moment for moment in self._moments if moment.nth])
        return [(fault,) for fault in in_turns([shorter, later])]

    def during_recovery(
        self, first: ClientFault, moments: Sequence[Moment]
    ) -> Iterator[tuple[int, Combination]]:
        """Yield the second faults for the moments that have followed a first one, each with its rank.

        Two resets come first, since they are the cheapest way to break a recovery. Then come all effects at
        the exchanges that no earlier recovery has had.
        """
        soon = [one for one in moments[:RECOVERY_MOMENTS] if not one.nth and first.effect in BROKEN]
        new = {moment.exchange for moment in soon} - self._seen_in_recovery
        self._seen_in_recovery |= new
        for second in self._cross(soon):
            are_resets = first.effect is second.effect is Effect.RESET
            yield 0 if are_resets else 1 if second.exchange in new else 2, (first, second)

    def during_any_recovery(self) -> list[Combination]:
        """Return second faults by position, for a search whose runs cannot learn from each other."""
        firsts = [first for (first,) in self.first_round() if first.effect in BROKEN[:2]]
        return [
            (first, ClientFault(effect, None, nth, LONG_SECONDS * (effect in _LASTING)))
            for effect in sorted(self._effects, key=lambda effect: effect is not Effect.RESET)
            for nth in range(RECOVERY_MOMENTS // 2)
            for first in firsts
        ]

    def _cross(self, moments: Sequence[Moment]) -> list[ClientFault]:
        columns = (
            [
                ClientFault(effect, moment.exchange, moment.nth, _long_duration(effect, moment))
                for moment in moments
                if effect not in _IMPOSSIBLE[moment.exchange.phase]
            ]
            for effect in self._effects
        )
        return [*in_turns(columns)]

    def _shorter_durations(self, moment: Moment) -> list[float]:
        """Return durations that leave the program time to recover, or that just exceed its next timeout."""
        durations = (self._end - moment.seconds) / 2, 1.2 * moment.timeout
        rounded = (float(f"{seconds:.2g}") for seconds in durations)
        return [*dict.fromkeys(one for one in rounded if SHORTEST_SECONDS <= one < LONG_SECONDS)]


def _long_duration(effect: Effect, moment: Moment) -> float:
    if effect not in _LASTING:
        return 0.0
    outlasting = float(round(TIMEOUTS_OUTLASTED * moment.timeout))
    return outlasting if LONG_SECONDS < outlasting <= LONGEST_SECONDS else LONG_SECONDS
