"""pdb inside a step of a replay, with `back`, `at`, `event`, `node` and `thread`.

Runs repeat, so a line that was reached is a number, counted over the program's lines in its
step, and going back to it is running there again.

While somebody types, no substitute of demi is awake; for an expression, those of the node are.  Leaving pdb
ends this process and never the program's thread, which would be a crash of its node.
"""

from __future__ import annotations

import dis
import inspect
import os
import pdb
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from types import FrameType, FunctionType
from typing import Any, NamedTuple

from demi.core.errors import nearest
from demi.debugger.program import ProgramFiles
from demi.interpose.python.inspection import Inside, Resting, asleep


class LinePlace(NamedTuple):
    """A line of the program in a run.  line: its number in the step, from 1; 0: before the step."""

    step: int
    line: int


class LineBefore(NamedTuple):
    """A line that has run.  thread: number of the outermost frame of the program.  depth: of the stack."""

    place: LinePlace
    thread: int
    depth: int


def line_before(past: Sequence[LineBefore]) -> LinePlace | None:
    """Where `back` leads from the last of these: in its function or the caller; else, whatever ran before."""
    if len(past) < 2:
        return None
    here = past[-1]
    for one in reversed(past[:-1]):
        if one.thread == here.thread and one.depth <= here.depth:
            return one.place
    return past[-2].place


PROMPT = "(demi) "


class TypedLines:
    """What is typed where nobody is at a keyboard: given commands; without any, standard input.

    That is read byte by byte, since the next process reads on.
    """

    def __init__(self, given: Sequence[str] | None, out: Any) -> None:
        self.given = None if given is None else list(given)
        self._out = out

    def readline(self) -> str:
        """The next line, shown behind the prompt; "" at the end."""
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


def _elsewhere() -> FrameType:
    return sys._getframe()


_CAN_WAIT = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_NOWHERE = _elsewhere()  # a frame in which nothing ever runs: pdb stops "there" when it goes on


class StepDebugger(pdb.Pdb):
    """title(): which event happens.  leave(): ends this process for good.  typed: all commands, or
    None: somebody types.  out: the descriptor on which it prints.

    go(place): ends it for another place, where this returns there is none.  back(place): for the one before.
    restart(): for the first stop; `first`: where this visit has first stopped, and at which node.
    lines: of the program that ran in this step so far.  past: all lines of the run, where `searching`.
    armed: may it stop?  stopped: has it?  evaluated: was something evaluated at the prompt?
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
        super().__init__(nosigint=True, readrc=False)
        # not `sys.stdout`, which is the node's while its expressions are evaluated
        self.stdout = open(  # noqa: SIM115 - until the process ends
            out, "w", buffering=1, closefd=False, errors="backslashreplace"
        )
        self.typed = TypedLines(typed, self.stdout)
        self.stdin: Any = self.typed
        self.use_rawinput = typed is None and os.isatty(0)
        self.prompt = PROMPT if self.use_rawinput else ""
        self._files, self._nodes, self._names = files, nodes, names
        self._title, self._go, self._back = title, go, back
        self._restart, self._leave = restart, leave
        self._told = ""
        self._here = os.getcwd() + os.sep
        self._wanted = 0
        self.lines = 0
        self.searching = False
        self.past: list[LineBefore] = []
        self._lives: dict[
            int, int
        ] = {}  # id of an outermost frame that has not ended -> its number
        self._count = 0
        self._step = 0
        self._node = 0
        self._still: list[tuple[FrameType, int]] = []  # of a thread that waits
        self._waiting: Sequence[Resting] = ()
        self.armed = False
        self.stopped = False
        self.first = LinePlace(0, 0), ""
        self.evaluated = False

    # ---- steps

    def enter(self, step: int, node: int, wanted: int = 0) -> None:
        """A step begins.  wanted: stop at this line of it."""
        self._step, self._node, self.lines = step, node, 0
        if wanted:
            self._wanted = wanted
            self.armed = True
            self.reset()
            self.set_step()

    def trace_dispatch(self, frame: FrameType, event: str, arg: Any) -> Any:
        """For `sys.settrace`: only the program's own code is stepped through, and its lines count."""
        if not self._files.has(frame.f_code.co_filename) or not self._nodes.running():
            return None if event == "call" else self.trace_dispatch
        if event == "return" and (self.searching or frame is self.stopframe) and not _waits(frame):
            if self.searching:
                self._lives.pop(id(frame), None)
            elif frame.f_code.co_flags & _CAN_WAIT:
                self._leave_coroutine(frame)
        if event == "line":
            self.lines += 1
            if self.searching:
                self.past.append(
                    LineBefore(LinePlace(self._step, self.lines), *self._stack_of(frame))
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
        """The function of `n`, `until` or `r` returns, and pdb would run on, as a coroutine may only wait.

        The next stop is in whoever awaits it; for `r`, or without one, at this return.
        """
        stop: Any = self
        caller = None if stop.stoplineno == -1 else frame.f_back
        while caller is not None and not self._files.has(caller.f_code.co_filename):
            caller = None if _is_demis(caller) else caller.f_back
        if caller is not None and caller.f_trace is None:
            caller.f_trace = self.trace_dispatch
        stop._set_stopinfo(caller, None)

    def _stack_of(self, frame: FrameType | None) -> tuple[int, int]:
        """The number of the outermost frame of the program, and how many there are."""
        first, depth = 0, 0
        while frame is not None and not _is_demis(frame):
            if self._files.has(frame.f_code.co_filename):
                first, depth = id(frame), depth + 1
            frame = frame.f_back
        if first not in self._lives:  # another frame may have had the same id
            self._count += 1
            self._lives[first] = self._count
        return self._lives[first], depth

    def user_call(self, frame: FrameType, argument_list: Any) -> None:
        """A call is no stop; the first line of the function is."""

    def user_exception(self, frame: FrameType, exc_info: Any) -> None:
        """The end of something awaited is an exception that nobody raised, and no stop."""
        if exc_info[0] not in (StopIteration, StopAsyncIteration) or exc_info[2] is not None:
            super().user_exception(frame, exc_info)

    def set_next(self, frame: FrameType) -> None:
        if frame.f_code is _frame_of.__code__:  # no thread waits there
            self.set_step()
        else:
            super().set_next(frame)

    def set_return(self, frame: FrameType) -> None:
        stop: Any = self
        if frame is stop.frame_returning:  # it is there already: on to the caller
            self.set_step()
        else:
            super().set_return(frame)

    def set_continue(self) -> None:
        stop: Any = self
        stop._set_stopinfo(_NOWHERE, None, -1)  # `super` would end the tracing, which is ours
        self.armed = bool(self.breaks)

    def set_quit(self) -> None:
        self._leave()

    def do_EOF(self, arg: str) -> None:
        """The end of what is typed."""
        if self.use_rawinput:
            self.message("")
        self._leave()

    # ---- at the prompt

    def interaction(self, frame: Any, *traceback: Any) -> None:
        if not self.stopped:
            self.first = LinePlace(self._step, self.lines), self._names[self._node]
        self.stopped = True
        with asleep():
            title = self._title()
            if title != self._told:
                self._told = title
                self.message(title)
            try:
                super().interaction(frame, *traceback or (None,))
            finally:
                self._still = []

    def get_stack(self, f: Any, t: Any) -> tuple[list[tuple[FrameType, int]], int]:
        """The program's own frames."""
        if self._still:
            return self._still, len(self._still) - 1
        stack, at = super().get_stack(f, t)
        inner = [number for number, one in enumerate(stack[:at]) if _is_demis(one[0])]
        above = inner[-1] + 1 if inner else 0  # whoever called demi is no part of the program
        kept = [one for one in stack[above:] if self._files.has(one[0].f_code.co_filename)] or stack
        places = [number for number, one in enumerate(kept) if one is stack[at]]
        return kept, places[0] if places else len(kept) - 1

    def format_stack_entry(self, frame_lineno: Any, lprefix: str = ": ") -> str:
        if frame_lineno[0].f_code is _frame_of.__code__:
            return f"{self._names[self._node]} waits for its next event; `self` is the node"
        return super().format_stack_entry(frame_lineno, lprefix).replace(self._here, "")

    def _evaluating(self) -> AbstractContextManager[None]:
        self.evaluated = True
        return self._nodes.looking(self._node) if self._node >= 0 else nullcontext()

    def default(self, line: str) -> Any:
        with self._evaluating():
            return super().default(line)

    def do_p(self, arg: str) -> Any:
        """p EXPRESSION: print its value."""
        with self._evaluating():
            return super().do_p(arg)

    def do_pp(self, arg: str) -> Any:
        """pp EXPRESSION: print its value over several lines."""
        with self._evaluating():
            return super().do_pp(arg)

    # ---- elsewhere in the run

    def do_back(self, arg: str) -> None:
        """back: to the line before this one in its function or the caller, also in an earlier step."""
        self._back(LinePlace(self._step, self.lines))

    def do_at(self, arg: str) -> None:
        """at N: to the first line of step N."""
        if arg.isascii() and arg.isdigit() and int(arg[:18]):
            self._go(LinePlace(int(arg[:18]), 1))
        else:
            self.error("at N: to the first line of step N")

    def do_restart(self, arg: str) -> None:
        """restart: to the first stop."""
        if arg:
            self.error("restart takes no arguments: the run is the recorded one")
        else:
            self._restart()

    do_run = do_restart

    def do_jump(self, arg: str) -> Any:
        """jump LINE: go on there, in this function; the run may be another one then."""
        self.evaluated = True
        return super().do_jump(arg)

    do_j = do_jump

    def do_event(self, arg: str) -> None:
        """event: which event happens."""
        self.message(self._title())

    def do_node(self, arg: str) -> None:
        """node NAME: the threads or tasks of a node, and where they wait."""
        if arg not in self._names:
            self.error(f"no node {arg!r}; {nearest(arg, self._names)}")
            return
        self._look(self._names.index(arg))
        self.stack, last = self._still, len(self._still) - 1
        self._still = []
        self._select_frame(last)

    def do_thread(self, arg: str) -> None:
        """thread N: the frames of another thread or task of the node."""
        if not (arg.isascii() and arg.isdigit() and int(arg[:9]) < len(self._waiting)):
            self.error("thread N: one of those that `node NAME` lists")
            return
        self.stack = self._frames(self._waiting[int(arg)])
        self._select_frame(len(self.stack) - 1)

    def rest_at(self, node: int) -> None:
        """Look at a node between two steps."""
        self._node = node
        self._told = self._title()
        self.message("before " + self._told)
        self._look(node)
        self.reset()
        self.armed = True
        self.interaction(None)
        self._told = ""

    def _look(self, node: int) -> None:
        """List the threads of a node, and choose the frames of the first in the program's own code."""
        self._node = node
        self._waiting = self._nodes.resting(node)
        best: list[tuple[FrameType, int]] = []
        for number, one in enumerate(self._waiting):
            frames = self._frames(one)
            last = frames[-1][0]
            place = f"{os.path.basename(last.f_code.co_filename)}:{last.f_lineno}"
            self.message(f"{number:>3}  {one.title}: {last.f_code.co_name} ({place})")
            if not best and self._files.has(last.f_code.co_filename):
                best = frames
        if not best:
            found = self._nodes.inside(node)
            name = self._names[node]
            if found is None:
                self.message(f"{name} is down")
            frame = _frame_of({**_globals(found), "self": found, name: found})
            best = [(frame, frame.f_lineno)]
        self._still = best

    def _frames(self, one: Resting) -> list[tuple[FrameType, int]]:
        found = [(frame, frame.f_lineno) for frame in one.frames]
        return [pair for pair in found if self._files.has(pair[0].f_code.co_filename)] or found


def _is_demis(frame: FrameType) -> bool:
    """Is it demi that runs there, and no target of its own?"""
    name = str(frame.f_globals.get("__name__"))
    return name.startswith("demi.") and not name.startswith("demi.targets.")


def _waits(frame: FrameType) -> bool:
    """Does a coroutine or generator leave its frame to come back?"""
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] == "YIELD_VALUE"


def _globals(node: object) -> Mapping[str, Any]:
    """Those of the module in which the class of a node is."""
    module = sys.modules.get(type(node).__module__)
    return {} if module is None or isinstance(node, type(None)) else vars(module)


def _frame_of(names: dict[str, Any] | None = None) -> FrameType:
    """A frame that has these names."""
    if names is None:
        return sys._getframe()
    made = FunctionType(_frame_of.__code__, {**names, "sys": sys})
    found: FrameType = made(None)
    return found
