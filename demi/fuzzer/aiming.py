"""Choose the moments at which the tactics of a run act, from the shape of ordinary runs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import TypeVar

from demi.core.events import INTERRUPT, Event, External
from demi.core.world import LOOP, World
from demi.scheduler.run_log import is_request
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.delays import FaultPlacer
from demi.scheduler.strategies.shape import RunShape, StepKind
from demi.scheduler.strategies.wrappers import Anchor

_Item = TypeVar("_Item")

# Each purpose draws from a random stream of its own.
INTERRUPTION_STREAM, PAUSE_STREAM, WORKER_STREAM, FAULT_STREAM, PATIENCE_STREAM = 2, 3, 4, 5, 6


def is_drawn_fault(external: External) -> bool:
    """Return whether an external event is a fault, or the end of one, that the search has drawn."""
    return external.optional and not is_request(external)


def take_turn(rotation: Sequence[_Item], index: int) -> tuple[_Item, int]:
    """Return the item at an index of an endless repetition of `rotation`, and how often it came before."""
    rounds, position = divmod(index, len(rotation))
    item = rotation[position]
    return item, rounds * rotation.count(item) + rotation[:position].count(item)


def deal_turn(deck: Sequence[_Item], index: int) -> tuple[_Item, int]:
    """Like `take_turn`, but shuffle the deck for each pass after the first.

    A rotation would stay in step with every other whose length has a common divisor with its own, such as
    that of the strategies, so that most of their combinations would never run.
    """
    passes = index // len(deck)
    unit = Random(passes).random
    return take_turn(sorted(deck, key=lambda _: unit()) if passes else deck, index)


def pick_in_turn(items: Sequence[_Item], turn: int) -> _Item:
    """Return the item whose turn it is in a rotation that is reshuffled for each pass."""
    passes, index = divmod(turn, len(items))
    unit = Random(passes).random
    order = sorted(range(len(items)), key=lambda _: unit())
    return items[order[index]]


def draw_anchor(shape: RunShape, kind: StepKind, below: Callable[[int], int]) -> Anchor:
    """Choose at random before which step of a kind to act; the first such step is the likeliest."""
    return Anchor(kind, below(shape.kinds[kind].count) if below(3) else 0)


def places_faults(seed: int) -> bool:
    """Return whether the run with this seed is one of those for which `place_faults` chooses a moment."""
    return not Draws(seed, FAULT_STREAM).below(2)


def place_faults(
    strategy: Strategy, world: World, shape: RunShape, kinds: Sequence[StepKind], seed: int
) -> Strategy:
    """In half of the runs, or for event loops in three of four, put the first fault before a step of one of
    `kinds`, or after the start-up.
    """
    draws = Draws(seed, FAULT_STREAM)
    if not kinds or draws.unit() >= (0.75 if world.capabilities.turns == LOOP else 0.5):
        return strategy

    def is_fault(event: Event) -> bool:
        """Return whether an event is a drawn fault other than an interruption."""
        external = world.external(event)
        is_aimed = external.label == INTERRUPT  # It waits for a request by itself.
        return is_drawn_fault(external) and not is_aimed

    if draws.below(2):
        return FaultPlacer(strategy, draw_anchor(shape, draws.choice(kinds), draws.below), is_fault)
    step = shape.startup + draws.below(max(1, shape.length - shape.startup))
    return FaultPlacer(strategy, step, is_fault)
