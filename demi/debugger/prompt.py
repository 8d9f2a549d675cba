"""Run pdb inside a step of a replay, with the extra commands `back`, `at`, `event`, `node` and `thread`.

Because runs repeat, a moment is identified by its step and by the number of the program's lines that have
run in that step. Going back means running up to that moment again.

While the user types, all interception is suspended; to evaluate an expression, that of one node is
restored. Quitting ends this process rather than the program's thread, which would count as a crash of its
node.
"""

from __future__ import annotations

import dis
import inspect
import os
import pdb
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from types import FrameType, FunctionType, TracebackType
from typing import Any, NamedTuple, TextIO

from demi.core.errors import nearest
from demi.debugger.program import ProgramFiles
from demi.interpose.python.inspection import Inside, Resting, asleep


class LinePlace(NamedTuple):
    """A moment of a run: before the `line`-th line that runs in a step, or before the step for 0."""

    step: int
    line: int


class ExecutedLine(NamedTuple):
    """A line that has run, with a number that identifies its thread, and the depth of its stack."""

    place: LinePlace
    thread: int
    depth: int


def line_before(past: Sequence[ExecutedLine]) -> LinePlace | None:
    """Return the place that the `back` command goes to, given the lines executed so far: the previous
    line of the current function or of a caller. Return None if no line ran earlier.

    If there is none, it leads to whichever line ran before.
    """
    if len(past) < 2:
        return None
    here = past[-1]
    for earlier in reversed(past[:-1]):
        if earlier.thread == here.thread and earlier.depth <= here.depth:
            return earlier.place
    return past[-2].place


PROMPT = "(demi) "


class TypedLines:
    """The input of a debugger without a terminal: the `given` commands, or else standard input.

    Standard input is read byte by byte, because the process of the next visit continues reading it.
    """

    def __init__(self, given: Sequence[str] | None, out: TextIO) -> None:
        self.given = None if given is None else list(given)
        self._out = out

    def readline(self) -> str:
        """Return the next line, or "" at the end, and echo it after the prompt."""
        line = ""
        if self.given:
            line = self.given.pop(0) + "\n"
        elif self.given is None:
            found = b""
            while not found.endswith(b"\n") and (more := os.read(0, 1)):
                found += more
            line = found.decode("utf-8", "replace")
        self._out.write(PROMPT + line if line else "")
        self._out.flush()
        return line


def _make_unused_frame() -> FrameType:
    """Return a frame that has already finished, so that no line ever runs in it."""
    return sys._getframe()


_CAN_WAIT = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_NOWHERE = (
    _make_unused_frame()
)  # a frame in which nothing ever runs: pdb stops "there" when it goes on


class StepDebugger(pdb.Pdb):
    """A pdb that steps only through the program's own code, across the steps of a replay.

    Args:
        files: The files of the program.
        nodes: Gives access to the nodes.
        names: The names of the nodes.
        title: Returns the description of the current step.
        go: Ends this process in order to visit another moment. It returns if that does not exist.
        back: Does the same for the moment before the given one.
        restart: Does the same for the first stop.
        leave: Ends the session.
        typed: All commands, or None to read them from the user.
        out: The descriptor to print to.

    Attributes:
        lines: How many lines of the program have run in this step.
        searching: Whether the lines are being collected in `past`, in order to go back.
        armed: Whether the debugger may stop.
        stopped: Whether it has stopped at least once.
        first: The moment and the node of its first stop.
        evaluated: Whether the user has evaluated something, which may have changed the program.
    """

    def __init__(
        self,
        files: ProgramFiles,
        nodes: Inside,
        names: Sequence[str],
        title: Callable[[], str],
        go: Callable[[LinePlace], None],
        back: Callable[[LinePlace], None],
        restart: Callable[[], None],
        leave: Callable[[], None],
        typed: Sequence[str] | None = None,
        out: int = 1,
    ) -> None:
        """Set up pdb to write to the descriptor `out`, and to read the `typed` commands or else standard
        input.

        `title` describes the current step. `go`, `back` and `restart` start another replay that stops
        elsewhere, and `leave` ends the session.
        """
        super().__init__(nosigint=True, readrc=False)
        # not `sys.stdout`, which is the node's while its expressions are evaluated
        self.stdout = open(  # noqa: SIM115 - until the process ends
            out, "w", buffering=1, closefd=False, errors="backslashreplace"
        )
        self.typed = TypedLines(typed, self.stdout)
        self.stdin: Any = self.typed
        # On a terminal, pdb would use its own editor, which ignores the prompt, the `typed` commands and
        # the history that readline carries from one visit to the next.
        self.pyrepl_input = None
        self.use_rawinput = typed is None and os.isatty(0)
        self.prompt = PROMPT if self.use_rawinput else ""
        self._files = files
        self._nodes = nodes
        self._names = names
        self._title = title
        self._go = go
        self._back = back
        self._restart = restart
        self._leave = leave
        self._announced = ""
        self._here = os.getcwd() + os.sep
        self._wanted = 0
        self._goal: tuple[str, int] | None = None
        self._visits_left = 0
        self.lines = 0
        self.searching = False
        self.past: list[ExecutedLine] = []
        self._lives: dict[
            int, int
        ] = {}  # id of an outermost frame that has not ended -> its number
        self._count = 0
        self._step = 0
        self._node = 0
        self._suspended_stack: list[tuple[FrameType, int]] = []  # of a thread that waits
        self._waiting: Sequence[Resting] = ()
        self.armed = False
        self.stopped = False
        self.first = LinePlace(0, 0), ""
        self.evaluated = False

    # ---- steps

    def enter(self, step: int, node: int, wanted: int = 0) -> None:
        """Note that a step begins. If `wanted` is not 0, stop at that line of it."""
        self._step = step
        self._node = node
        self.lines = 0
        if wanted:
            self._wanted = wanted
            self.armed = True
            self.reset()
            self.set_step()

    def aim_at(self, file: str, line: int, nth: int) -> None:
        """Stop in this step when it reaches a line for the `nth` time, in place of the wanted one."""
        self._goal = (f"/{file}", line)
        self._visits_left = nth
        self._wanted = -1

    def _count_visit(self, frame: FrameType) -> None:
        """Make the line that is about to run the wanted one, if it is the awaited visit of the goal."""
        assert self._goal is not None
        file, line = self._goal
        if frame.f_lineno == line and f"/{frame.f_code.co_filename}".endswith(file):
            self._visits_left -= 1
            if not self._visits_left:
                self._goal, self._wanted = None, self.lines

    def trace_dispatch(self, frame: FrameType, event: str, arg: Any) -> Any:
        """Handle an event of `sys.settrace`. Only the program's own lines are counted and stepped through."""
        if not self._files.has(frame.f_code.co_filename) or not self._nodes.running():
            return None if event == "call" else self.trace_dispatch
        if (
            event == "return"
            and (self.searching or frame is self.stopframe)
            and not _is_suspending(frame)
        ):
            if self.searching:
                self._lives.pop(id(frame), None)
            elif frame.f_code.co_flags & _CAN_WAIT:
                self._leave_coroutine(frame)
        if event == "line":
            self.lines += 1
            if self._goal is not None:
                self._count_visit(frame)
            if self.searching:
                self.past.append(
                    ExecutedLine(LinePlace(self._step, self.lines), *self._stack_of(frame))
                )
        if not self._wanted:
            if not self.searching:
                super().trace_dispatch(frame, event, arg)
        elif event == "line" and self.lines == self._wanted:
            self._wanted = 0
            if self.searching:
                before = line_before(self.past)
                if before is None:
                    self.message("this is the beginning")
                self._go(before or self.past[-1].place)
            self.user_line(frame)
        return self.trace_dispatch

    def _leave_coroutine(self, frame: FrameType) -> None:
        """Choose the next stop when the coroutine of `n`, `until` or `r` returns.

        pdb would take the return for a suspension and run on. The next stop is in the caller that awaits
        it, or at the return itself for `r` and if there is no such caller.
        """
        stop: Any = self
        caller = None if stop.stoplineno == -1 else frame.f_back
        while caller is not None and not self._files.has(caller.f_code.co_filename):
            caller = None if _is_demi_frame(caller) else caller.f_back
        if caller is not None and caller.f_trace is None:
            caller.f_trace = self.trace_dispatch
        stop._set_stopinfo(caller, None)

    def _stack_of(self, frame: FrameType | None) -> tuple[int, int]:
        """Return a number that identifies the program's outermost frame, and the depth of its stack."""
        first = 0
        depth = 0
        while frame is not None and not _is_demi_frame(frame):
            if self._files.has(frame.f_code.co_filename):
                first = id(frame)
                depth = depth + 1
            frame = frame.f_back
        if first not in self._lives:  # another frame may have had the same id
            self._count += 1
            self._lives[first] = self._count
        return self._lives[first], depth

    def user_call(self, frame: FrameType, argument_list: object) -> None:
        """Do not stop at a call, but at the first line of the function."""

    def user_exception(
        self, frame: FrameType, exc_info: tuple[type[BaseException], BaseException, TracebackType]
    ) -> None:
        """Stop at an exception, except for the StopIteration by which an awaited coroutine ends."""
        if exc_info[0] not in (StopIteration, StopAsyncIteration) or exc_info[2] is not None:
            super().user_exception(frame, exc_info)

    def set_next(self, frame: FrameType) -> None:
        """Handle pdb's `next`. At a prompt between two steps, it acts as `step`."""
        if frame.f_code is _frame_of.__code__:  # no thread waits there
            self.set_step()
        else:
            super().set_next(frame)

    def set_return(self, frame: FrameType) -> None:
        """Handle pdb's `return`. In a frame that is already returning, it acts as `step`."""
        stop: Any = self
        if frame is stop.frame_returning:  # it is there already: on to the caller
            self.set_step()
        else:
            super().set_return(frame)

    def set_continue(self) -> None:
        """Handle pdb's `continue`: run on, and keep tracing only if there are breakpoints."""
        stop: Any = self
        stop._set_stopinfo(_NOWHERE, None, -1)  # `super` would end the tracing, which is ours
        self.armed = bool(self.breaks)

    def set_quit(self) -> None:
        """Handle pdb's `quit` by ending the debugging session."""
        self._leave()

    def do_EOF(self, arg: str) -> None:
        """End the session at the end of the input."""
        if self.use_rawinput:
            self.message("")
        self._leave()

    # ---- at the prompt

    def interaction(self, frame: Any, *traceback: Any) -> None:
        """Run the pdb prompt with all interception suspended, announcing the step if it is a new one."""
        if not self.stopped:
            self.first = LinePlace(self._step, self.lines), self._names[self._node]
        self.stopped = True
        with asleep():
            title = self._title()
            if title != self._announced:
                self._announced = title
                self.message(title)
            try:
                super().interaction(frame, *traceback or (None,))
            finally:
                self._suspended_stack = []

    def get_stack(
        self, f: FrameType | None, t: TracebackType | None
    ) -> tuple[list[tuple[FrameType, int]], int]:
        """Return the program's own frames, and the index of the current one."""
        if self._suspended_stack:
            return self._suspended_stack, len(self._suspended_stack) - 1
        stack, current = super().get_stack(f, t)
        inner = [number for number, pair in enumerate(stack[:current]) if _is_demi_frame(pair[0])]
        above = inner[-1] + 1 if inner else 0  # whoever called demi is no part of the program
        kept = [
            pair for pair in stack[above:] if self._files.has(pair[0].f_code.co_filename)
        ] or stack
        places = [number for number, pair in enumerate(kept) if pair is stack[current]]
        return kept, places[0] if places else len(kept) - 1

    def format_stack_entry(self, frame_lineno: tuple[FrameType, int], lprefix: str = ": ") -> str:
        """Format a stack frame for pdb with a relative path, or say that the node is idle."""
        if frame_lineno[0].f_code is _frame_of.__code__:
            return f"{self._names[self._node]} is idle between events; inspect its state through `self`"
        return super().format_stack_entry(frame_lineno, lprefix).replace(self._here, "")

    def _evaluation_context(self) -> AbstractContextManager[None]:
        """Return the context in which to evaluate the user's code, and note that it may change the run."""
        self.evaluated = True
        return self._nodes.looking(self._node) if self._node >= 0 else nullcontext()

    def default(self, line: str) -> Any:
        """Execute a line that is no pdb command as Python, in the context of the current node."""
        with self._evaluation_context():
            return super().default(line)

    def do_p(self, arg: str) -> bool | None:
        """p EXPRESSION: print its value."""
        with self._evaluation_context():
            return super().do_p(arg)

    def do_pp(self, arg: str) -> bool | None:
        """pp EXPRESSION: print its value over several lines."""
        with self._evaluation_context():
            return super().do_pp(arg)

    # ---- elsewhere in the run

    def do_back(self, arg: str) -> None:
        """back: go to the previous line of this function or its caller, even in an earlier step."""
        self._back(LinePlace(self._step, self.lines))

    def do_at(self, arg: str) -> None:
        """at N: go to the first line of step N."""
        if arg.isascii() and arg.isdigit() and int(arg[:18]):
            self._go(LinePlace(int(arg[:18]), 1))
        else:
            self.error("usage: at N, where N is the number of a step")

    def do_restart(self, arg: str) -> None:
        """restart: go to the first stop."""
        if arg:
            self.error("restart takes no arguments: the run is the recorded one")
        else:
            self._restart()

    do_run = do_restart

    def do_jump(self, arg: str) -> bool | None:
        """jump LINE: continue at that line of this function. The run may then differ from the recording."""
        self.evaluated = True
        return super().do_jump(arg)

    do_j = do_jump

    def do_event(self, arg: str) -> None:
        """event: show the event of the current step."""
        self.message(self._title())

    def do_node(self, arg: str) -> None:
        """node NAME: list the threads or tasks of a node, and where they wait."""
        if arg not in self._names:
            self.error(f"no node {arg!r}; {nearest(arg, self._names)}")
            return
        self._select_node(self._names.index(arg))
        self.stack, last = self._suspended_stack, len(self._suspended_stack) - 1
        self._suspended_stack = []
        self._select_frame(last)

    def do_thread(self, arg: str) -> None:
        """thread N: select another of the threads or tasks that `node` has listed."""
        if not (arg.isascii() and arg.isdigit() and int(arg[:9]) < len(self._waiting)):
            self.error("usage: thread N, where N is a number that `node NAME` has listed")
            return
        self.stack = self._frames(self._waiting[int(arg)])
        self._select_frame(len(self.stack) - 1)

    def rest_at(self, node: int) -> None:
        """Open the prompt on a node between two steps."""
        self._node = node
        self._announced = self._title()
        self.message("before " + self._announced)
        self._select_node(node)
        self.reset()
        self.armed = True
        self.interaction(None)
        self._announced = ""

    def _select_node(self, node: int) -> None:
        """List the threads of a node, and choose the frames of the first in the program's own code."""
        self._node = node
        self._waiting = self._nodes.resting(node)
        best: list[tuple[FrameType, int]] = []
        for number, thread in enumerate(self._waiting):
            frames = self._frames(thread)
            last = frames[-1][0]
            place = f"{os.path.basename(last.f_code.co_filename)}:{last.f_lineno}"
            self.message(f"{number:>3}  {thread.title}: {last.f_code.co_name} ({place})")
            if not best and self._files.has(last.f_code.co_filename):
                best = frames
        if not best:
            found = self._nodes.inside(node)
            name = self._names[node]
            if found is None:
                self.message(f"{name} is down")
            frame = _frame_of({**_globals(found), "self": found, name: found})
            best = [(frame, frame.f_lineno)]
        self._suspended_stack = best

    def _frames(self, resting: Resting) -> list[tuple[FrameType, int]]:
        """Return a thread's frames with their line numbers, only the program's own if it has any."""
        found = [(frame, frame.f_lineno) for frame in resting.frames]
        return [pair for pair in found if self._files.has(pair[0].f_code.co_filename)] or found


def _is_demi_frame(frame: FrameType) -> bool:
    """Return whether a frame runs demi's own code, not counting the bundled targets."""
    name = str(frame.f_globals.get("__name__"))
    return name.startswith("demi.") and not name.startswith("demi.targets.")


def _is_suspending(frame: FrameType) -> bool:
    """Return whether a coroutine or generator is being suspended rather than returning."""
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] == "YIELD_VALUE"


def _globals(node: object) -> Mapping[str, object]:
    """Return the globals of the module that defines a node's class."""
    module = sys.modules.get(type(node).__module__)
    return {} if module is None or isinstance(node, type(None)) else vars(module)


def _frame_of(names: dict[str, object] | None = None) -> FrameType:
    """Return a frame whose globals are these names."""
    if names is None:
        return sys._getframe()
    made = FunctionType(_frame_of.__code__, {**names, "sys": sys})
    found: FrameType = made(None)
    return found
