"""Find a line of the program for each step of a run, by replaying it under a tracer.

That is the last line of the function which has run most lines in the step, as a handler usually does.
"""

from __future__ import annotations

import sys
from collections import Counter
from types import CodeType, FrameType
from typing import Any

from demi.core.locations import RAISED, RUNS, CodePoint
from demi.debugger.program import ProgramFiles
from demi.debugger.tracing import Tracing
from demi.interpose.python.inspection import Inside, stack_from
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.trace.model import Trace

LINES_MAX = 20_000
"""A step that runs more lines is not followed to its end, and gets no line."""
Stack = tuple[CodePoint, ...]
StepLine = tuple[int, str, str, Stack]
"""A step, a kind of location, what stands in place of a task, and a stack."""


class _LineTracer:
    """Notes the last line of each function in a step, and where the exception of a step was raised."""

    def __init__(self, trace: Trace, nodes: Inside, files: ProgramFiles) -> None:
        self._trace = trace
        self._nodes = nodes
        self._files = files
        self.tracing = Tracing(lambda code: files.has(code.co_filename), self._on_trace_event)
        self.found: list[StepLine] = []

    def before(self, step: int) -> None:
        self._outer_frames = set(stack_from(sys._getframe()))
        self._last: dict[CodeType, Stack] = {}
        self._counts = Counter[CodeType]()
        self._raised: Stack = ()
        self._exception_id = self._lines = 0
        self._error = (self._trace.entries[step - 1].fail or {}).get("error")
        self.tracing.begin()

    def after(self, step: int) -> None:
        self.tracing.pause()
        self._outer_frames = set()
        if self._trace.entries[step - 1].name.node not in self._trace.header.nodes:
            return
        if self._raised:
            self.found.append((step, RAISED, str(self._error), self._raised))
        elif self._last and self._lines <= LINES_MAX:
            ((busiest, _),) = self._counts.most_common(1)
            self.found.append((step, RUNS, "", self._last[busiest]))

    def _on_trace_event(self, frame: FrameType, event: str, argument: Any) -> object:
        if not self._files.has(frame.f_code.co_filename):
            return None
        if event == "line" and self._lines <= LINES_MAX and self._nodes.running():
            self._lines += 1
            self._counts[frame.f_code] += 1
            self._last[frame.f_code] = self._stack(frame)
        elif event == "exception" and argument[0].__name__ == self._error:
            is_new = id(argument[1]) != self._exception_id  # It is reported again in each caller.
            self._exception_id = id(argument[1])
            self._raised = self._stack(frame) if is_new else self._raised
        return self._on_trace_event

    def _stack(self, frame: FrameType) -> Stack:
        """Return the program's frames from the innermost on."""
        points = []
        caller: FrameType | None = frame
        while caller is not None and caller not in self._outer_frames:
            code = caller.f_code
            if self._files.has(code.co_filename):
                points.append(CodePoint(code.co_filename, caller.f_lineno, code.co_qualname))
            caller = caller.f_back
        return tuple(points)


def find_step_lines(subject: Subject, trace: Trace, nodes: Inside) -> list[StepLine]:
    """Return the lines of a trace's steps, or none if its replay diverges."""
    outer_tracer = sys.gettrace()  # such as that of a coverage tool
    tracer = _LineTracer(trace, nodes, ProgramFiles(subject.target, nodes))
    try:
        replayed = replay(subject, trace, before=tracer.before, after=tracer.after)
    finally:
        tracer.tracing.end()
        sys.settrace(outer_tracer)
    return tracer.found if replayed.divergence is None else []
