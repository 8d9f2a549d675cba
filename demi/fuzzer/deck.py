"""Deal the choices of a search to consecutive runs, so that even a few runs get their share of each.

Independent random draws would leave some choices out of a short search. A fixed rotation would stay in
step with every other whose length has a common divisor with its own, so that most combinations never run.
A deck avoids both: each pass spreads its cards evenly, at offsets that are drawn anew for that pass.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from random import Random


def deal[Item](
    name: str,
    weights: Mapping[Item, int],
    index: int,
    *,
    opens: bool = False,
    row: int = 1,
    regular: Collection[Item] = (),
) -> tuple[Item, int]:
    """Return the card at an index of a deck, and how often that card was dealt before.

    Decks with different names are independent. The count can be the index into a further deck. With
    `opens`, the first card is dealt as early as its share allows in the first pass. Each card is dealt to
    `row` consecutive indices. The `regular` cards come at equal distances, whatever the others do.
    """
    index, place_in_row = divmod(index, row)
    counts = tuple(weights.values())
    passes, position = divmod(index, sum(counts))
    fixed = tuple(which for which, card in enumerate(weights) if card in regular)
    which, earlier = _shuffle(name, counts, passes, opens and not passes, fixed)[position]
    return [*weights][which], (passes * counts[which] + earlier) * row + place_in_row


@lru_cache(maxsize=64)
def _shuffle(
    name: str, counts: tuple[int, ...], passes: int, opens: bool, fixed: tuple[int, ...]
) -> list[tuple[int, int]]:
    """Return one pass, as the kind of each card and its rank among those of that kind."""
    unit = Random(f"{name} {passes}").random
    opening_offsets = [0.99 if which else 0.0 for which in range(len(counts))]
    offsets = opening_offsets if opens else [unit() for _ in counts]
    cards = [(which, rank) for which, count in enumerate(counts) for rank in range(count)]
    places = {(which, rank): (rank + offsets[which]) / counts[which] for which, rank in cards}
    order = sorted((card for card in cards if card[0] not in fixed), key=lambda card: places[card])
    positions = {
        card: (card[1] + 0.5) * len(cards) / counts[card[0]] for card in cards if card[0] in fixed
    }
    earliest = 0
    for card in sorted(positions, key=lambda card: positions[card]):
        earliest = max(earliest, int(positions[card]))
        order.insert(earliest, card)
        earliest += 1
    return order


def pick_in_turn[Item](items: Sequence[Item], turn: int) -> Item:
    """Return the item whose turn it is, where each has one turn in every pass."""
    passes, index = divmod(turn, len(items))
    unit = Random(passes).random
    order = sorted(range(len(items)), key=lambda _: unit())
    return items[order[index]]
