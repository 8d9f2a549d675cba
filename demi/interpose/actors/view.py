"""What invariants see of a world of actors.

A step changes one node, so what was observed of every other node is kept, and a step after
which its node shows what it showed before needs no invariant to look.

Not here: what a node shows, which the target says; `View`, of which this is one (`demi/core/invariant.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from demi.core.errors import ContractError
from demi.core.events import Event
from demi.core.invariant import Moment, View, is_quiescent
from demi.interpose.actors.node import Node

UNREAD = object()


class ActorView(View):
    """What invariants see: `observe(node)` of each node, computed once per change.

    enabled() -> the events that may happen now, sorted.  moment(whole): see `View.moment`.
    A step after which a node shows what it showed before touches no node, where that can be told: what
    is observed is an immutable tuple, and nobody asks every step.  `_fixed`: the last such tuple.
    """

    __slots__ = (
        "_always", "_cache", "_enabled", "_fixed", "_immutable", "_moment", "_nodes", "_observe",
        "names", "touched",
    )  # fmt: skip

    def __init__(
        self,
        names: Sequence[str],
        nodes: list[Node | None],
        observe: Callable[[Any], Any],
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
        self._cache: list[Any] = [UNREAD] * len(names)
        self._fixed: list[Any] = [UNREAD] * len(names)

    def state(self, node: int) -> Any:
        try:
            seen = self._cache[node]
        except IndexError:
            raise ContractError(
                f"an invariant or selector reads node {node}, there are {len(self.names)}",
                remedy="use range(len(view.names))",
            ) from None
        if seen is UNREAD:
            alive = self._nodes[node]
            seen = self._cache[node] = None if alive is None else self._observe(alive)
        return seen

    def stepped(self, node: int) -> None:
        """The node has run a handler."""
        cache, actor = self._cache, self._nodes[node]
        before = cache[node]
        if before is UNREAD:  # nobody looks
            self.touched = (node,)
            return
        if actor is None or not (before is self._fixed[node] or self._is_fixed(node, before)):
            cache[node] = UNREAD
            self.touched = (node,)
            return
        observe = self._observe  # a local, as in `Context.send`
        now = observe(actor)
        if now == before:
            self.touched = ()
        else:
            cache[node] = now
            self.touched = (node,)

    def shows(self, node: int, seen: Any, always: bool) -> None:
        """The node has made a step after which it is known to show this, or `UNREAD`: nobody knows.

        always: the step touches the node even if that is what it showed before.
        """
        before = self._cache[node]
        if not always and seen == before and self._is_fixed(node, before):
            self.touched = ()
        else:
            self._cache[node] = seen
            self.touched = (node,)

    def _is_fixed(self, node: int, seen: Any) -> bool:
        """Can it be told by comparing whether the node still shows this?"""
        if self._always or not isinstance(seen, tuple) or not self._immutable(seen):
            return False
        self._fixed[node] = seen
        return True

    def asks_every_step(self) -> bool:
        return self._always

    def ask_every_step(self) -> None:
        if not self._always:
            self._always = True
            self._fixed = [UNREAD] * len(self.names)

    def quiescent(self) -> bool:
        self.ask_every_step()
        return is_quiescent(self._enabled())

    def moment(self, whole: bool = True) -> Moment | None:
        self.ask_every_step()
        return self._moment(whole)

    def forget(self, node: int) -> None:
        self._cache[node] = UNREAD
