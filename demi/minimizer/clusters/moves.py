"""Cut the injections of a chain into moves, and make the scripts that repeat some of them.

A *move* here is all that has come after one cue: repairs, faults and requests for operations. A script waits
for each cue and follows its roles, so the moves close up when one is left out.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from random import Random

from demi.core.clusters.cues import AtStep
from demi.core.events import QUIET
from demi.faults.arguments import arguments_of
from demi.faults.clusters.load import quiet_clients
from demi.faults.clusters.plan import Episode, Injection
from demi.faults.clusters.roles import Roles
from demi.faults.recognize import is_fault, is_repair
from demi.minimizer.clusters.groups import Group, groups_of
from demi.scheduler.clusters.orders import (
    AssignRoles,
    Branch,
    Inject,
    Order,
    Proceed,
    Until,
    await_cue,
    exactly,
)
from demi.scheduler.clusters.variations import TOGETHER_SECONDS

MAX_TAIL_MOVES = 8
"""A longer tail seldom meets the same elections. Lengths are drawn evenly on a logarithmic scale."""
SKIP_CHANCES = 0.0, 0.25
"""Half of the tails are whole, and the others lack about one move in four."""
OPENING_MOVES = 0, 1, 1, 2
"""How many earlier moves with a fault precede a tail."""
REACTION_QUANTILE = 0.8
LEAST_REACTION_SECONDS = 1.0
"""All of these numbers were chosen in a simulation of the Raft store of `benchmarks/clusters/mistakes.py`."""

Move = Sequence[Injection]


def follows_steps(injections: Sequence[Injection]) -> bool:
    """Return whether some injections are those of a chain."""
    return any(one.cue and isinstance(one.cue.after, AtStep) for one in injections)


def estimate_reaction_seconds(injections: Sequence[Injection]) -> float:
    """Return how long the servers take to react to a move. The longer waits of a chain are elections."""
    waits = sorted({one.cue.step: one.cue.waited for one in injections if one.cue}.values())
    return max(LEAST_REACTION_SECONDS, waits[int(REACTION_QUANTILE * len(waits))])


class Moves:
    """The moves of a run that has ended at a virtual time, without the inputs that keep its clients quiet."""

    def __init__(self, injections: Sequence[Injection], end: float) -> None:
        self._injections = injections
        self._quiet = [one for one in injections if one.external.label == QUIET]
        self.injections = [one for one in injections if one.external.label != QUIET]
        self.moves: list[list[Injection]] = []
        for one in self.injections:
            if self.moves and _is_together(self.moves[-1][-1], one):
                self.moves[-1].append(one)
            else:
                self.moves.append([one])
        # A chain also wakes its clients in between, to see whether a standstill lasts.
        later = (quiet for quiet in self._quiet if quiet.moment >= self.injections[-1].moment)
        resumed = [quiet.seconds for quiet in later if not _quiet_seconds(quiet)]
        self.was_cut_short = not resumed
        self._closing_seconds = max(0.0, min([*resumed, end]) - self.injections[-1].seconds)

    def select(self, first: int, end: int) -> list[Injection]:
        """Return the faults and requests that begin in a range of moves, with their repairs."""
        begun = {one.name for move in self.moves[first:end] for one in move}
        kept = {
            one.name
            for group in groups_of(self.injections)
            if group[0].name in begun
            for one in group
        }
        return [one for one in self.injections if one.name in kept]

    def list_last_faults(self) -> list[Group]:
        """Return the last fault of each sort with its repair, the latest first."""
        last: dict[str, Group] = {}
        for group in reversed(groups_of(self.injections)):
            if _has_fault(group):
                faults = [one.external for one in group if is_fault(one.external)]
                last.setdefault(repr([(one.kind, one.label, one.args) for one in faults]), group)
        return [*last.values()]

    def draw_short_chain(self, random: Random) -> list[Injection]:
        """Return some of the last moves, after a few earlier ones.

        A tail often needs a state that a healthy cluster lacks, such as a server that has missed an
        election. Any earlier move may bring that about, and more simply than the one that did.
        """
        begun = [group[0] for group in groups_of(self.injections)]
        moves = [own for move in self.moves if (own := [one for one in move if one in begun])]
        last = len(moves) - 1
        chance = random.choice(SKIP_CHANCES)
        first = max(0, len(moves) - round(MAX_TAIL_MOVES ** random.random()))
        tail = [*(at for at in range(first, last) if random.random() >= chance), last]
        earlier = [at for at in range(first) if _has_fault(moves[at])]
        count = max(random.choice(OPENING_MOVES), not _has_fault(moves[tail[0]]))
        starts = [*sorted(random.sample(earlier, min(count, len(earlier)))), tail[0]]
        # The step that a move answers is often due to the operation just before it.
        requests = [at - 1 for at in starts[1:] if not _has_fault(moves[at - 1])]
        return self._join([moves[at] for at in sorted({*starts, *requests, *tail})])

    def _join(self, moves: Sequence[Move]) -> list[Injection]:
        """Return the injections of some moves, with each repair put off until the next of their faults."""
        begun = {one.name for move in moves for one in move}
        faults = [move[0] for move in moves if _has_fault(move)]
        joined: list[Injection] = []
        for group in groups_of(self.injections):
            for one in group if group[0].name in begun else ():
                is_alone = all(
                    is_repair(other.external) for other in group if _is_together_with(one, other)
                )
                later = [fault for fault in faults if fault.moment > one.moment]
                joined.append(_put_before(one, later[0]) if is_alone and later else one)
        return sorted(joined, key=lambda one: one.moment)

    def write_in_place(self, kept: Sequence[Injection]) -> list[Order]:
        """Return the script that repeats the run up to the first injection that is not `kept`."""
        names = {one.name for one in kept}
        gone = next(one for one in self.injections if one.name not in names)
        before = self._injections[: self._injections.index(gone)]
        later = [one for one in kept if one not in before]
        is_shortened = not kept or kept[-1] is not self.injections[-1]
        script = [*exactly(before), Until(gone.moment), Branch(), *self._follow(later, gone)]
        return [*script, *self._close(0.0 if is_shortened else self._closing_seconds)]

    def write_on_healthy(
        self, kept: Sequence[Injection], attempt: int, load_seconds: float = 0.0
    ) -> list[Order]:
        """Return the script that begins some moves `load_seconds` after the run's first has begun.

        No step of a healthy cluster would set the first one off, so it comes at once and aims at the leader.
        """
        first = kept[0]
        count = next(
            (at for at in range(1, len(kept)) if not _is_together(first, kept[at])), len(kept)
        )
        quiet = [Inject(one.external, is_recorded=True) for one in self._quiet[:1]]
        return [
            Until(self._injections[0].moment),
            Branch(),
            *([Proceed(load_seconds)] if load_seconds else []),
            *quiet,
            _aim_at_leader(kept, attempt),
            *map(_inject_at_once, kept[:count]),
            *self._follow(kept[count:], first),
            *self._close(self._closing_seconds),
        ]

    def write_lone_fault(self, fault: Group, seconds: float) -> list[Order]:
        """Return the script that holds one fault on the leader of the healthy cluster."""
        return [
            Until(self._injections[0].moment),
            Branch(),
            _aim_at_leader(fault, 0),
            *(_inject_at_once(one) for one in fault if not is_repair(one.external)),
            Proceed(seconds),
            *(_inject_at_once(one) for one in fault if is_repair(one.external)),
        ]

    def _follow(self, injections: Sequence[Injection], previous: Injection) -> Iterator[Order]:
        """`previous` stands for the injections that have come together with it."""
        for one in injections:
            if one.cue is not None and not one.shares_cue(previous):
                yield await_cue(one.cue, one.seconds)
            elif not _is_together(previous, one):
                yield Proceed(self._count_seconds_before(one))
            yield Inject(one.external, is_recorded=True)
            previous = one

    def _count_seconds_before(self, injection: Injection) -> float:
        """Return for how long nothing was injected before a move without a cue."""
        moments = ([one.moment for one in move] for move in self.moves)
        index = next(at for at, own in enumerate(moments) if injection.moment in own)
        return injection.seconds - self.moves[index - 1][-1].seconds if index else 0.0

    def _close(self, seconds: float) -> list[Order]:
        return [Proceed(seconds), *([Inject(quiet_clients(0))] if self._quiet else [])]


def _quiet_seconds(quiet: Injection) -> object:
    return arguments_of(quiet.external).get("seconds")


def _is_together(earlier: Injection, later: Injection) -> bool:
    if earlier.cue is None and later.cue is None:
        return later.seconds - earlier.seconds < TOGETHER_SECONDS
    return later.shares_cue(earlier)


def _is_together_with(one: Injection, other: Injection) -> bool:
    return _is_together(*sorted((one, other), key=lambda injection: injection.moment))


def _has_fault(move: Move) -> bool:
    return any(is_fault(one.external) for one in move)


def _put_before(repair: Injection, fault: Injection) -> Injection:
    """A stable sort keeps it before the fault, since its group has begun earlier."""
    return Injection(replace(repair.external, cue=fault.cue), fault.moment)


def _inject_at_once(injection: Injection) -> Inject:
    return Inject(replace(injection.external, cue=None), is_recorded=True)


def _aim_at_leader(injections: Sequence[Injection], attempt: int) -> AssignRoles:
    seconds = injections[0].seconds
    roles = Roles(_find_subject(injections), Counter())
    return AssignRoles(Episode((), seconds, seconds, roles), attempt)


def _find_subject(injections: Sequence[Injection]) -> str:
    """Return the server that the first of some moves cuts off, or else calls."""
    move = [one.external for one in injections if _is_together(injections[0], one)]
    faults = [external for external in move if is_fault(external)]
    hits = Counter(node for one in faults if one.group == faults[0].group for node in one.nodes)
    called = (str(arguments_of(one).get("server", one.nodes[0])) for one in move)
    return max(hits, key=hits.__getitem__) if hits else next(called)
