"""Let a debugger inspect actors; see `python/inspection.py`."""

from __future__ import annotations

import os
import sys
from types import FrameType
from typing import Any

from demi.interpose.actors.node import Node
from demi.interpose.node_view import CachingView
from demi.interpose.python.inspection import WithoutTasks

_VIEW = CachingView.state.__code__.co_filename
_CALLERS = _VIEW, os.path.join(os.path.dirname(__file__), "world.py")


class ActorsInside(WithoutTasks):
    """The part of `ActorWorld` that implements `Inside`."""

    __slots__ = ()
    _nodes: list[Node | None]
    _saved: list[Any]
    _marks: list[bytes | None]

    def inside(self, node: int) -> object:
        """Return a node's live object for a debugger, and invalidate its cached state."""
        self._saved[node] = self._marks[node] = None  # the debugger may change the node
        return self._nodes[node]

    def running(self) -> bool:
        """Return whether a handler is running, as opposed to a target's `observe` function."""
        frame: FrameType | None = sys._getframe(1)
        while frame is not None:
            if frame.f_code.co_filename in _CALLERS:
                return frame.f_code.co_filename != _VIEW
            frame = frame.f_back
        return True
