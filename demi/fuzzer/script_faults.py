"""Search the scripts of a target with the faults of `client_faults.py`, as far as it declares them.

`cut` between a script and a server stands for all that their connections can do, and `crash` of a server
for its restarts and outages. Such a run has no other fault. Each combination is tried under the default
schedule, and those of the first round also beside the tactics that change it.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import Wait
from demi.core.exercise import FAULT, FIRST_ROUND, LATER_ROUND, Exercise
from demi.core.target import Profile, Target
from demi.faults import kinds
from demi.faults.declared import list_events
from demi.faults.recognize import is_repair
from demi.fuzzer.client_faults import Combination, FaultCombinations, in_turns
from demi.scheduler.session import Session
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.client_faults import ClientFault, FaultFollower, Moment

WORDS = kinds.CRASH.name, kinds.CUT.name
Place = frozenset[str]
"""A node that may crash, or the two ends of a link that may be cut."""


def declared_places(
    profile: Profile, names: Sequence[str], words: Sequence[str] = WORDS
) -> set[Place]:
    """Return where the faults `crash` and `cut` of a target with scripts and installed servers can hit."""
    if not (profile.scripts and profile.installed_servers):
        return set()
    events = list_events((choice for choice in profile.choices if choice.name in words), names)
    return {frozenset(event.nodes) for event in events if is_repair(event)}


def follow_faults(
    inner: Strategy, target: Target, profile: Profile, session: Session, faults: Combination = ()
) -> FaultFollower:
    """Return the strategy that injects some faults once the programs are ready."""
    waits = [item.condition for item in profile.prefix if isinstance(item, Wait) and item.condition]

    def is_ready() -> bool:
        return all(target.conditions[name](session.view) for name in waits)

    return FaultFollower(inner, profile.scripts, profile.installed_servers, faults, is_ready)


def enumerate_faults(
    moments: Sequence[Moment], end: float, places: set[Place]
) -> tuple[list[Combination], list[Combination]]:
    """Return the first round and the later ones, without the faults that the target does not declare."""

    def is_declared(faults: Combination) -> bool:
        exchange = faults[0].exchange
        assert exchange is not None
        return all(_place_of(one, exchange.client, exchange.server) in places for one in faults)

    combinations = FaultCombinations(moments, end, seed=0)
    later = in_turns([combinations.during_any_recovery(), combinations.later_rounds()])
    return [*filter(is_declared, combinations.first_round())], [*filter(is_declared, later)]


def find_enumerated_choices(
    profile: Profile, names: Sequence[str], first_round: Sequence[Combination]
) -> frozenset[str]:
    """Return the faults of a target that a first round has in every place where they can hit."""
    if {*names} - {*profile.scripts, *profile.installed_servers}:
        return frozenset()  # The exchanges of other programs, such as a worker, are not enumerated.
    covered = {
        _place_of(fault, fault.exchange.client, fault.exchange.server)
        for (fault,) in first_round
        if fault.exchange is not None
    }
    places = {word: declared_places(profile, names, [word]) for word in WORDS}
    return frozenset(word for word in WORDS if places[word] and places[word] <= covered)


def count_combination(
    faults: Combination, rounds: Sequence[Sequence[Combination]], injected: int, has_ended: bool
) -> Exercise:
    """Return the record of a run that was to have some faults, of which so many have begun."""
    first_round, later = rounds
    record = Exercise(fault_rounds=(len(first_round), len(later)))
    record.goals = {(FAULT, fault.effect.value) for fault in faults[:injected]}
    if has_ended:
        record.reached |= record.goals
    if has_ended and injected == len(faults):
        kind, among = (FIRST_ROUND, first_round) if faults in first_round else (LATER_ROUND, later)
        record.reached.add((kind, str(among.index(faults))))
    return record


def _place_of(fault: ClientFault, client: str, server: str) -> Place:
    return frozenset([server] if fault.effect.stops_server else [client, server])
