"""Show the states of nodes to invariants, observing each node only when it has changed.

A step changes one node, so the observations of all others are kept. If the node shows the same state
after the step as before, no invariant has to be checked at all.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from demi.core.errors import ContractError
from demi.core.events import Event
from demi.core.invariant import Moment, View, is_quiescent

UNREAD = object()
"""Stands for the state of a node that has not been observed since it changed."""


class CachingView(View):
    """A view that calls `observe(node)` once per change of a node.

    Args:
        nodes: The live nodes by index; None for one that is down.
        enabled: Returns the events that may happen now, sorted.
        moment: Implements `View.moment`.
        immutable: Returns whether an observed tuple can never change, so that comparing it with a
            later observation tells whether the node has changed.
    """

    __slots__ = (
        "_always",
        "_cache",
        "_enabled",
        "_fixed",
        "_immutable",
        "_moment",
        "_nodes",
        "_observe",
        "names",
        "touched",
    )

    def __init__(
        self,
        names: Sequence[str],
        nodes: Sequence[object | None],
        observe: Callable[[Any], object],
        enabled: Callable[[], Sequence[Event]],
        moment: Callable[[bool], Moment | None] = lambda whole: None,
        immutable: Callable[[Any], bool] = lambda seen: False,
    ) -> None:
        self.names = names
        self._immutable = immutable
        self._always = False
        self._moment = moment
        self._enabled = enabled
        self.touched: Sequence[int] = ()
        self._nodes = nodes
        self._observe = observe
        self._cache: list[object] = [UNREAD] * len(names)
        self._fixed: list[object] = [UNREAD] * len(names)

    def state(self, node: int) -> object:
        """Return a node's observed state, from the cache if it is unchanged, or None while it is down."""
        try:
            seen = self._cache[node]
        except IndexError:
            raise ContractError(
                f"an invariant or selector reads node number {node}, but there are only {len(self.names)}"
                " nodes",
                remedy="use range(len(view.names))",
            ) from None
        if seen is UNREAD:
            alive = self._nodes[node]
            seen = self._cache[node] = None if alive is None else self._observe(alive)
        return seen

    def stepped(self, node: int) -> None:
        """Update the view after a node has run a handler."""
        cache = self._cache
        actor = self._nodes[node]
        before = cache[node]
        if before is UNREAD:  # no invariant reads it
            self.touched = (node,)
            return
        if actor is None or not (before is self._fixed[node] or self._is_fixed(node, before)):
            cache[node] = UNREAD
            self.touched = (node,)
            return
        observe = self._observe  # calling a local is faster than calling a slot
        now = observe(actor)
        if now == before:
            self.touched = ()
        else:
            cache[node] = now
            self.touched = (node,)

    def shows(self, node: int, seen: object, always: bool) -> None:
        """Update the view after a cached step, whose resulting state is known or `UNREAD`.

        always: mark the node as touched even if its state is the same as before.
        """
        before = self._cache[node]
        if not always and seen == before and self._is_fixed(node, before):
            self.touched = ()
        else:
            self._cache[node] = seen
            self.touched = (node,)

    def _is_fixed(self, node: int, seen: object) -> bool:
        """Return whether a comparison can tell if the node still has this observed state."""
        if self._always or not isinstance(seen, tuple) or not self._immutable(seen):
            return False
        self._fixed[node] = seen
        return True

    def asks_every_step(self) -> bool:
        """Return whether invariants must be checked even after steps that change no observed state."""
        return self._always

    def ask_every_step(self) -> None:
        """From now on, check invariants even after steps that change no observed state."""
        if not self._always:
            self._always = True
            self._fixed = [UNREAD] * len(self.names)

    def quiescent(self) -> bool:
        """Return whether no message can arrive and no timer can fire."""
        self.ask_every_step()
        return is_quiescent(self._enabled())

    def moment(self, whole: bool = True) -> Moment | None:
        """Return the world's current state as a `Moment`, for livelock detection."""
        self.ask_every_step()
        return self._moment(whole)

    def forget(self, node: int) -> None:
        """Discard the cached observation of a node."""
        self._cache[node] = UNREAD
