"""Compute the keys that identify states in a stateful search, optionally up to symmetry.

Each distinct part of a state is interned as a small number, so a state is a tuple of numbers. With
symmetry (`Target.portrait`), the key is the smallest over all renamings of nodes. Only nodes that look
alike are permuted (after Clarke, Emerson, Jha and Sistla, CAV 1998; Ip and Dill, FMSD 1996). Worlds
other than actors use their digest.
"""

from __future__ import annotations

import marshal
from collections.abc import Callable, Hashable, Mapping, Sequence
from hashlib import blake2b
from itertools import permutations, product
from typing import Any

from demi.core.errors import ContractError
from demi.core.invariant import Symmetric
from demi.dpor.state_stack import Space
from demi.interpose.actors.state import Anatomy
from demi.interpose.actors.world import ActorWorld, plain_actors
from demi.interpose.canonical import canonical, renamed
from demi.interpose.payload import Serialized

KEPT_MAX = 200_000  # The size of the cache by object identity, which is cleared when full.

Where = tuple[int, ...]
"""A renaming of nodes: node i becomes node where[i]."""


class Numbers:
    """Interns the parts of states as small numbers. `kept` caches immutable parts by object identity."""

    def __init__(self) -> None:
        self.kept: dict[int, tuple[object, int]] = {}
        self._texts: dict[str, int] = {}
        self._renamed: dict[Where, dict[int, int]] = {}

    def of_text(self, text: str) -> int:
        """Return the number of a canonical text, assigning a new one if needed."""
        return self._texts.setdefault(text, len(self._texts))

    def keep(self, part: object, text: str) -> int:
        """Return the number of an immutable part with this canonical text, and cache it by identity."""
        if len(self.kept) >= KEPT_MAX:
            self.kept.clear()
        number = self.of_text(text)
        self.kept[id(part)] = part, number
        return number

    def of(self, part: object) -> int:
        """Return the number of an immutable value, from the cache if possible."""
        known = self.kept.get(id(part))
        return self.keep(part, canonical(part)) if known is None else known[1]

    def renaming_cache(self, where: Where) -> dict[int, int]:
        """Return the mutable cache that maps numbers to their numbers under a renaming of nodes."""
        known = self._renamed.get(where)
        if known is None:
            known = self._renamed[where] = {}
        return known


# All permutations of six indistinguishable nodes. Beyond that, nodes keep their order.
RENAMINGS_MAX = 720

Flight = tuple[int, int, list[tuple[int, Any]]]
"""A channel's contents: (destination, source, [(number, packet)])."""


def key_of(space: Space) -> Callable[[], Hashable]:
    """Return a function that computes the key of the space's current state."""
    world = space.world
    known = plain_actors(world)
    if known is not None:
        return ActorKey(space, known)
    numbers = Numbers()

    def key() -> Hashable:
        """Combine the world's digest, the invariants' memory and the bounds' counters into a state key."""
        memory = tuple([numbers.of(remembered) for remembered in space.memory])
        gate = space.gate.save() if space.gate.active else None
        return world.digest(), memory, gate, space.violation is not None

    return key


class ActorKey:
    """Computes state keys for an actor world. `symmetric` says whether nodes are interchangeable."""

    def __init__(self, space: Space, world: ActorWorld) -> None:
        subject = space.setup.subject
        portrait = subject.target.portrait(subject.config)
        free = world.capabilities.timers == "free"
        self.symmetric = (
            portrait is not None
            and free
            and world.capabilities.network != "causal"
            and all(isinstance(invariant, Symmetric) for invariant in subject.invariants)
        )
        self._portrait = portrait
        self._space = space
        self._world = world
        self._numbers = Numbers()
        self._same: Where = tuple(range(len(world.names)))
        # The renamings to try, by the nodes' numbers.
        self._sorted: dict[tuple[int, ...], list[Where]] = {}
        self._maps: dict[Where, dict[str, str]] = {}
        self._masks = [
            {other: "@" if index == node else "*" for index, other in enumerate(world.names)}
            for node in self._same
        ]

    def __call__(self) -> bytes:
        """Return a 16-byte hash of the current state, minimized over symmetric renamings."""
        parts = self._world.anatomy()
        numbers = self._numbers
        nodes = self._nodes(parts)
        kept = numbers.kept
        flight = []
        for dst, src, packets in parts.flight:
            numbered = []
            for packet in packets:
                known = kept.get(id(packet))
                number = numbers.keep(packet, _packet_text(packet)) if known is None else known[1]
                numbered.append((number, packet))
            flight.append((dst, src, numbered))
        memory = [numbers.of(remembered) for remembered in self._space.memory]
        if not self.symmetric:
            least = marshal.dumps(self._numbered_state(parts, nodes, flight, memory), 2)
        else:
            least, *others = [
                marshal.dumps(self._renamed_state(where, parts, nodes, flight, memory), 2)
                for where in self._renamings(parts, nodes)
            ]
            if others:
                least = min(least, *others)
        return blake2b(least, digest_size=16).digest()

    def _nodes(self, parts: Anatomy) -> list[int]:
        """Return the interned number of each node's state."""
        numbers = self._numbers
        world = self._world
        nodes = []
        for node, saved in enumerate(parts.saved):
            known = None if saved is None else numbers.kept.get(id(saved))
            if known is not None:
                nodes.append(known[1])
            elif saved is None:
                nodes.append(numbers.of_text(world.node_text(node)))
            else:
                nodes.append(numbers.keep(saved, world.node_text(node)))
        return nodes

    def _numbered_state(
        self, parts: Anatomy, nodes: list[int], flight: list[Flight], memory: list[int]
    ) -> tuple[Any, ...]:
        """Return the whole state as nested numbers, so that equal states serialize to equal bytes."""
        numbers = self._numbers
        space = self._space
        return (
            nodes,
            [(dst, src, *[number for number, _ in packets]) for dst, src, packets in flight],
            memory,
            numbers.of_text(canonical(parts.order)) if parts.order else 0,
            sorted(parts.timers),
            sorted(parts.cut),
            self._externals(parts, {}),
            [round(clock, 9) for clock in parts.clocks],
            space.gate.counters(self._same) if space.gate.active else (),
            space.violation is not None,
        )

    def _renamed_state(
        self,
        where: Where,
        parts: Anatomy,
        nodes: list[int],
        flight: list[Flight],
        memory: list[int],
    ) -> tuple[Any, ...]:
        """Return the state as `_numbered_state` does, but with the nodes renamed by `where`."""
        numbers = self._numbers
        space = self._space
        names = self._names(where)
        known = numbers.renaming_cache(where)
        moved = [0] * len(where)
        for node, position in enumerate(where):
            number = nodes[node]
            if number not in known:
                known[number] = numbers.of_text(self._text(node, names, parts))
            moved[position] = known[number]
        sent = []
        for dst, src, packets in flight:
            lane = [where[dst], where[src]]
            for number, packet in packets:
                if number not in known:
                    known[number] = numbers.of_text(_packet_text(packet, names))
                lane.append(known[number])
            sent.append(lane)
        sent.sort()
        remembered = []
        for i, number in enumerate(memory):
            known = numbers.renaming_cache((i, *where))
            if number not in known:
                known[number] = numbers.of_text(self._memory(i, where))
            remembered.append(known[number])
        clocks = [0.0] * len(parts.clocks)
        for node, clock in enumerate(parts.clocks):
            clocks[where[node]] = round(clock, 9)
        return (
            moved,
            sent,
            remembered,
            self._order(parts.order, where),
            sorted([(where[node], *rest) for node, *rest in parts.timers]),
            sorted([(where[src], where[dst]) for src, dst in parts.cut]),
            self._externals(parts, names),
            clocks,
            space.gate.counters(where) if space.gate.active else (),
            space.violation is not None,
        )

    # ---- the parts

    def _text(self, node: int, names: dict[str, str], parts: Anatomy) -> str:
        """Return a node's canonical state with node names replaced.

        Raises ContractError if it uses randomness.
        """
        actor = parts.nodes[node]
        context = parts.contexts[node]
        assert self._portrait is not None
        if actor is not None and context.drawn() is not None:
            raise ContractError(
                "the target declares its nodes interchangeable, but "
                f"{self._world.names[node]} draws from its own ctx.random",
                where=f"portrait of {self._space.setup.subject.target.name}",
                remedy=(
                    "remove that declaration by returning None from the target's `portrait`"
                    " function"
                ),
            )
        durable = dict(context.durable) if len(context.durable) else ()
        shown = None if actor is None else self._portrait(actor)
        return renamed((actor is None, shown, durable), names)

    def _externals(self, parts: Anatomy, names: dict[str, str]) -> list[int]:
        """Return the sorted numbers of the pending external events, ignoring their sequence numbers."""
        return sorted(
            [
                self._numbers.of_text(
                    renamed(
                        (
                            external.kind,
                            external.nodes,
                            external.label,
                            external.args,
                            external.one_way,
                        ),
                        names,
                    )
                )
                for external in parts.open
            ]
        )

    def _memory(self, invariant: int, where: Where) -> str:
        """Return the canonical text of an invariant's memory, with the nodes renamed."""
        watcher = self._space.setup.subject.invariants[invariant]
        assert isinstance(watcher, Symmetric)
        moved = watcher.permuted(self._space.memory[invariant], where)
        return renamed(moved, self._names(where))

    def _order(self, order: Any, where: Where) -> tuple[object, ...]:
        """Return the order of senders in each node's mailbox, with the nodes renamed."""
        if not order:
            return ()
        moved: list[object] = [()] * len(where)
        for dst, sources in enumerate(order):
            moved[where[dst]] = tuple([where[src] for src in sources])
        return tuple(moved)

    # ---- renamings

    def _names(self, where: Where) -> dict[str, str]:
        """Return the map from old to new node names for a renaming."""
        known = self._maps.get(where)
        if known is None:
            names = self._world.names
            known = self._maps[where] = {name: names[where[i]] for i, name in enumerate(names)}
        return known

    def _renamings(self, parts: Anatomy, nodes: list[int]) -> list[Where]:
        """Return the (cached) renamings that sort the nodes by their name-independent state."""
        key = tuple(nodes)
        found = self._sorted.get(key)
        if found is None:
            if len(self._sorted) >= KEPT_MAX:
                self._sorted.clear()
            found = self._sorted[key] = self._sorting_renamings(parts, nodes)
        return found

    def _sorting_renamings(self, parts: Anatomy, nodes: list[int]) -> list[Where]:
        """Group the nodes that look alike, and return every renaming that permutes only within groups."""
        alike: dict[int, list[int]] = {}
        for node, mask in enumerate(self._masks):
            looks = self._numbers.of_text(self._text(node, mask, parts))
            alike.setdefault(looks, []).append(node)
        groups = [alike[looks] for looks in sorted(alike)]
        places: list[list[int]] = []
        for group in groups:
            start = sum(map(len, places))
            places.append(list(range(start, start + len(group))))
        count = 1
        for group in groups:
            for size in range(2, len(group) + 1):
                count *= size
        if count > RENAMINGS_MAX:
            return [tuple(self._build_renaming(groups, places))]
        return [
            tuple(self._build_renaming(groups, list(choice)))
            for choice in product(*[list(permutations(place)) for place in places])
        ]

    def _build_renaming(
        self, groups: Sequence[Sequence[int]], places: Sequence[Sequence[int]]
    ) -> list[int]:
        """Return the renaming that sends the nodes of each group to the given positions."""
        where = [0] * len(self._same)
        for group, place in zip(groups, places, strict=True):
            for node, position in zip(group, place, strict=True):
                where[node] = position
        return where


def _packet_text(packet: object, names: Mapping[str, str] | None = None) -> str:
    """Return the canonical text of a message, optionally with node names replaced."""
    value = packet.open() if type(packet) is Serialized else packet
    return canonical(value) if names is None else renamed(value, names)
