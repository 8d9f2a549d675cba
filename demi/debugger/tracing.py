"""Install a trace function in all simulated threads, during steps but not between them.

A simulated thread is a greenlet whose frames may be older than the tracer, so they are given the trace
function whenever it resumes. Code reports its lines only if a trace function was set
when it was entered. An empty one is therefore active from the start of the run.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any

import greenlet

_settrace = sys.settrace  # the real one: debuggers of others warn of whoever calls it
Trace = Callable[[FrameType, str, Any], Any]


def _ignore_event(frame: FrameType, event: str, arg: object) -> None:
    """Ignore a trace event."""


class Tracing:
    """Applies `trace`, a function as for `sys.settrace`, to the code for which `owns` is true.

    It must be created before the run begins.
    """

    def __init__(self, owns: Callable[[CodeType], bool], trace: Trace) -> None:
        self._owns = owns
        self._trace = trace
        self._on = False
        greenlet.settrace(self._on_greenlet_switch)
        _settrace(_ignore_event)

    def begin(self) -> None:
        """Start tracing at the beginning of a step."""
        self._on = True
        _settrace(self._trace)

    def pause(self) -> None:
        """Stop tracing until the next step."""
        self._on = False
        _settrace(_ignore_event)

    def end(self) -> None:
        """Remove all trace functions at the end of the run."""
        self._on = False
        greenlet.settrace(None)
        _settrace(None)

    def _on_greenlet_switch(self, event: str, greenlets: object) -> None:
        """Install the trace function in the greenlet that has just been switched to, and in its frames."""
        if not self._on:
            return
        frame = sys._getframe().f_back
        while frame is not None:
            if frame.f_trace is None and self._owns(frame.f_code):
                frame.f_trace = self._trace
            frame = frame.f_back
        _settrace(self._trace)


class LineTracing:
    """Calls `reached` with the frame whenever a node is about to run a line. `file` is a full path."""

    def __init__(
        self,
        file: str,
        line: int,
        running: Callable[[], bool],
        reached: Callable[[FrameType], None],
    ) -> None:
        """Prepare to call `reached` whenever a node is about to run this line of this file."""
        self._file = os.path.realpath(file)
        self._line = line
        self._running = running
        self._reached = reached
        self._known: dict[CodeType, bool] = {}
        tracing = Tracing(self._contains_line, self._on_trace_event)
        self.begin = tracing.begin
        self.rest = tracing.pause
        self.end = tracing.end

    def _contains_line(self, code: CodeType) -> bool:
        """Return whether a code object contains the watched line. The result is cached."""
        found = self._known.get(code)
        if found is None:
            same = os.path.realpath(code.co_filename) == self._file
            found = same and any(line == self._line for _, _, line in code.co_lines())
            self._known[code] = found
        return found

    def _on_trace_event(self, frame: FrameType, event: str, arg: object) -> object:
        """Handle a `sys.settrace` event, and call `reached` if a node is at the watched line."""
        if not self._contains_line(frame.f_code):
            return None
        if event == "line" and frame.f_lineno == self._line and self._running():
            self._reached(frame)
        return self._on_trace_event
