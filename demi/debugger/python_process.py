"""Debug a Python program that runs as a traced process, with pdb inside that process.

`processes/agent/demi_pdb.py` is the part that runs there. This side replays the trace, says where to stop,
and connects pdb to the terminal. Going back means replaying the run and the commands typed so far;
that replay continues from a checkpoint before the step of the first stop.
"""

from __future__ import annotations

import os
import re
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from demi.core.branching import take_over
from demi.core.errors import DivergenceError
from demi.core.invariant import CRASH
from demi.core.locations import SENT
from demi.debugger.program import require_code, split_breakpoint, split_line
from demi.debugger.program_visit import VisitOver
from demi.debugger.python_agents import PythonAgents, may_run_python
from demi.debugger.visiting import VisitEnd
from demi.debugger.visits import Start, Visit, title
from demi.faults.sentences import held_place
from demi.interpose.processes.holds.model import parse_hold
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.languages.stacks import python_frames
from demi.interpose.processes.world import ProcessWorld
from demi.render.cause import find_cause
from demi.scheduler.execute import Subject
from demi.scheduler.replay import OtherOutput, replay
from demi.trace.locations import locations_in
from demi.trace.model import Trace

PROMPT = "(demi) "
_MOVES = re.compile(r"(c|cont|continue|n|next|s|step|r|return|unt|until|j|jump)\b(?!\s*=)")
_HELP = """\
Besides the commands of pdb (help pdb):
  back       undo the last command that moved forwards
  at N       go to step N of the trace
  event      show the current step
  node NAME  show where the Python threads of a node stand
"""


class Mode(StrEnum):
    """The kinds of event at which demi's pdb agent inside a Python process asks whether to stop. The
    agent receives these values as strings.
    """

    LINE = "line"
    """At the start of the line, or of any line of the project if none is given."""
    STATEMENT = "statement"
    """At the start of the line, or inside it if it has begun already."""
    EXCEPTION = "exception"
    """At an uncaught exception that ends the program."""


class Goal(NamedTuple):
    """The first stop: the `nth` time, from `step` on, that one of the nodes reaches a line."""

    nodes: tuple[str, ...]
    step: int = 0
    file: str = ""
    line: int = 0
    nth: int = 1
    mode: Mode = Mode.LINE


def goal_at_line(world: ProcessWorld, node: str, place: str) -> Goal:
    """Return the goal for `FILE:LINE[:NTH]`, on one node or, if `node` is empty, on any."""
    place, nth = split_breakpoint(place)
    file, line = split_line(place)
    if os.path.isfile(file):
        require_code(file, line, place, with_top_level=True)
    file = (
        os.path.relpath(file) if Path(file).is_relative_to(Path.cwd()) else os.path.normpath(file)
    )
    candidates = (
        name
        for name in world.names
        if may_run_python(world, name) or not world.command_of_node(name)
    )
    return Goal((node,) if node else tuple(candidates), 0, file, line, nth)


def goal_at_step(
    world: ProcessWorld, trace: Trace, visit: Visit, node_is_chosen: bool
) -> Goal | None:
    """Return where to stop for a step, or None if no Python program takes part in it.

    For a message such as a SQL statement, that is the line which has sent it.
    """
    entry = trace.entries[visit.step - 1]
    for location in locations_in(entry.extra):
        frame = location.frames[0]
        is_wanted = location.node == visit.node or not node_is_chosen
        is_request = not may_run_python(world, visit.node) or location.node == visit.node
        if location.kind == SENT and frame.file.endswith(".py") and is_wanted and is_request:
            steps = (
                step
                for step, candidate in enumerate(trace.entries, 1)
                if candidate.id == entry.cause
            )
            return Goal((location.node,), next(steps, 0), frame.file, frame.line, 1, Mode.STATEMENT)
    return Goal((visit.node,), visit.step) if may_run_python(world, visit.node) else None


def default_goal(world: ProcessWorld, trace: Trace, start: Start) -> Goal | None:
    """Return where to stop if the user has not said: at a hold, a crash, or the line of the deciding step."""
    violation = trace.violation
    for step, entry in enumerate(trace.entries, 1):
        if str(held_place(entry).get("file")).endswith(".py"):
            hold = parse_hold(entry.external())
            return Goal((entry.name.node,), step, hold.file, hold.line, hold.visit or 1)
    deciding = find_cause(trace).deciding
    line = start.line
    is_exit = deciding is None or deciding.basis in ("raised", "stopped", "waits") or line is None
    if violation is not None and violation.invariant == CRASH and is_exit:
        node = trace.entries[violation.step].name.node
        is_python = may_run_python(world, node)
        return Goal((node,), violation.step + 1, mode=Mode.EXCEPTION) if is_python else None
    if line is not None and line.file.endswith(".py"):
        return Goal((start.node,), start.step, line.file, line.line, 1, Mode.STATEMENT)
    return Goal((start.node,), start.step) if may_run_python(world, start.node) else None


def read_from_terminal() -> str:
    """Show the prompt and return a command. Ctrl-C only discards what has been typed."""
    with suppress(ImportError):
        import readline  # noqa: F401 - gives `input` a history
    while True:
        try:
            return input(PROMPT)
        except KeyboardInterrupt:
            print()


def make_command_reader(
    commands: Sequence[str], write: Callable[[str], object]
) -> Callable[[], str]:
    """Return a function that gives one command after the other, and echoes it as if it were typed."""
    remaining = deque(commands)

    def read() -> str:
        """Echo and return the next command. Raise EOFError when none is left."""
        if not remaining:
            raise EOFError
        write(f"{PROMPT}{remaining[0]}\n")
        return remaining.popleft()

    return read


class _Restart(Exception):
    """The run must begin again, in order to reach an earlier stop."""


class PythonProcessDebugger:
    """A pdb session on the Python processes of a recorded run, which replays the trace and talks to an
    agent inside each process.

    Args:
        subject: The target.
        world: Its world.
        trace: The run.
        read: Returns the next command, after showing a prompt. It raises EOFError at the end.
        write: Shows text.
    """

    def __init__(
        self,
        subject: Subject,
        world: ProcessWorld,
        trace: Trace,
        read: Callable[[], str],
        write: Callable[[str], object],
    ) -> None:
        """Prepare a session on `trace`. `read` returns the user's next command, and `write` shows output."""
        self._subject = subject
        self._world = world
        self._trace = trace
        self._read = read
        self._show = write
        self._history: list[str] = []  # the commands that pdb has got since the goal
        self._repeated: deque[str] = deque()  # those to type again, silently, after a restart
        self._has_stopped = False
        self._way_back: tuple[Goal, deque[str]] | None = None  # in case `at` finds no stop
        self.has_seen_python = False
        self._kernel = world.kernel
        self._agents = PythonAgents(world, self._handle_agent_request)
        self._has_warned = False
        self._first_stops: dict[Goal, tuple[int, int]] = {}
        """For each goal that was reached: the step, and how often its line was hit in earlier steps."""

    def run(self, goal: Goal, is_step_chosen: bool = False, *, is_strict: bool = False) -> VisitEnd:
        """Stop at a goal, and follow the user's commands until they leave or the run ends.

        Raises DivergenceError if the user has chosen the goal's step, and that does not happen. With
        `is_strict`, any divergence before the first stop does so.
        """
        self._goal = goal
        self._is_step_chosen = is_step_chosen
        self._is_strict = is_strict
        while True:
            try:
                ended = self._replay()
                if self._way_back is None:
                    return ended
                self._show(f"*** no line of the project runs from step {self._goal.step} on\n")
                self._goal, self._repeated = self._way_back
                self._way_back = None
            except _Restart:
                self._repeated = deque(self._history)
                self._history = []
            except VisitOver:
                return VisitEnd(left=True)

    def _replay(self) -> VisitEnd:
        """Replay the trace once with the pdb agent installed, and return how the run ended."""
        self._step = 0
        self._announced_step = -1
        self._hits = 0
        self._earlier_hits = 0
        self._attach_step, self._skipped_hits = (
            (self._goal.step, 0) if self._goal.step else self._first_stops.get(self._goal, (0, 0))
        )
        self._differs = self._is_silent = False
        # An agent learns at its start where to stop, so a checkpoint only suits goals that agree in that.
        setup = self, self._goal._replace(step=min(self._goal.step, 1))
        with self._agents.install(self._goal.nodes, setup if self._attach_step else None):
            self._agents.arm(self._goal.step == 0)
            result = replay(
                self._subject,
                self._trace,
                before=self._before_step,
                after=self._after_step,
                changed=self._note_difference,
                on_other_output=self._warn_of_output,
            )
        if result.divergence is not None and self._is_strict and not self._has_stopped:
            raise DivergenceError(result.divergence.brief(), remedy=result.divergence.causes)
        violation = result.outcome.violation
        return VisitEnd(
            violation=violation.fingerprint if violation else "",
            divergence=result.divergence,
            changed=True,
            absent=len(result.absent),
            stopped=self._has_stopped,
        )

    def _warn_of_output(self, other: OtherOutput) -> None:
        if not self._has_warned:  # Going back would repeat it.
            self._has_warned = True
            self._show(f"*** {other.describe()}\n")

    def _note_difference(self) -> bool:
        """Note that the replay differs from the recording, and return whether it is to continue."""
        self._differs = True
        return self._has_stopped or not self._is_strict

    def _before_step(self, step: int) -> None:
        """Note that a step begins, and arm the agents if it is the goal's step."""
        previous = self._step  # A run that has diverged leaves out steps.
        if previous < self._goal.step < step and self._is_step_chosen and not self._has_stopped:
            raise DivergenceError(
                f"step {self._goal.step} of the recording does not happen here",
                remedy="choose an earlier step, or use --break FILE:LINE",
            )
        if previous < self._attach_step <= step:
            take_over(self._subject.world)
            self._hits = self._skipped_hits
        self._step, self._earlier_hits = step, self._hits
        if previous < self._goal.step <= step:
            self._agents.arm(True)

    def _after_step(self, step: int) -> None:
        """If a step ends while pdb is still executing a command, undo that command by restarting."""
        if self._agents.is_hiding and self._history:
            self._show(f"*** {self._history.pop()!r} waits for another node, and was undone\n")
            raise _Restart

    def _handle_agent_request(self, thread: Thread, kind: str, text: str) -> str:
        """Return the reply to one request of the agent, such as `hello`, `hit`, `read` or `write`."""
        goal = self._goal
        host = self._kernel.hosts[thread.process.host.index]
        if kind == "hello":
            self.has_seen_python = True
            return f"{goal.mode} {goal.line} {goal.file}"
        if kind == "hit":
            self._hits += 1
            if self._step >= goal.step and goal.step:  # a step has only one first line
                self._agents.arm(False)
            return "stop" if self._hits >= goal.nth else ""
        if kind == "read":
            return self._next_command()
        if kind == "stop":
            self._enter_prompt(thread)
        elif kind == "resume" and self._agents.is_hiding:
            self._agents.reveal()
            self._is_silent = bool(self._repeated)
        elif kind == "write" and not self._is_silent:
            self._show(self._shorten_paths(text, host))
        return ""

    def _enter_prompt(self, thread: Thread) -> None:
        """Note that a node has stopped at the pdb prompt, and announce the step if it is a new one."""
        if self._agents.is_hiding:
            return
        self._agents.hide(thread)
        self._first_stops.setdefault(self._goal, (self._step, self._earlier_hits))
        self._has_stopped, self._is_silent, self._way_back = True, bool(self._repeated), None
        if not self._is_silent and self._step != self._announced_step:
            self._announced_step = self._step
            self._show(f"{title(self._trace, min(self._step, len(self._trace)))}\n")
            if self._differs:
                self._show("before this point, the run has diverged from the recording\n")

    def _shorten_paths(self, text: str, host: ProcessNode) -> str:
        """Name files relative to the project, also those that were copied into a node's folder."""
        copies = rf"(?<![\w.])/[^\s()]*?/{re.escape(host.name)}/"
        for prefix in set(re.findall(copies, text)):
            if Path(self._world.found_outside(prefix)) == self._world.folder_of(host.name):
                text = text.replace(prefix, "")
        return text.replace(f"{Path.cwd()}/", "")

    def _next_command(self) -> str:
        """Return the next command for pdb, after carrying out those that are demi's own."""
        if self._repeated:
            command = self._repeated.popleft()
        else:
            self._is_silent = False
            while not (command := self._read_command()):
                pass
        self._history.append(command)
        return command

    def _read_command(self) -> str:
        """Read one command. Return it if it is for pdb, or else carry it out and return ""."""
        try:
            command = self._read().strip() or (self._history or [""])[-1]
        except EOFError:
            raise VisitOver from None
        match command.split():
            case ["q" | "quit" | "exit" | "EOF"]:
                raise VisitOver
            case ["event"]:
                self._show(f"{title(self._trace, min(self._step, len(self._trace)))}\n")
            case ["node", *names]:
                self._show_threads(names)
            case ["at", *numbers]:
                self._go_to_step(" ".join(numbers))
            case ["back"]:
                self._go_back()
            case ["restart" | "run"]:
                self._history.clear()
                raise _Restart
            case ["help" | "h"]:
                self._show(_HELP)
            case ["backtrace", *_]:
                return "where"
            case _:
                return command
        return ""

    def _show_threads(self, names: Sequence[str]) -> None:
        """Carry out `node NAME`: print the Python threads of that node."""
        if len(names) != 1 or names[0] not in self._world.names:
            self._show(f"*** name one of these nodes: {', '.join(self._world.names)}\n")
            return
        self._show("".join(f"  {line}\n" for line in describe_threads(self._world, names[0])))

    def _go_to_step(self, number: str) -> None:
        """Carry out `at N`: restart the replay with that step as its goal, or say why that is impossible."""
        if not (number.isascii() and number.isdigit() and 0 < int(number[:18]) <= len(self._trace)):
            self._show(f"*** the trace has steps from 1 to {len(self._trace)}\n")
            return
        visit = Visit(int(number), self._trace.entries[int(number) - 1].name.node)
        goal = goal_at_step(self._world, self._trace, visit, False)
        if goal is None:
            self._show(f"*** no Python program runs in step {number}\n")
            return
        self._way_back = (self._goal, deque(self._history))
        self._goal = goal
        self._history.clear()
        raise _Restart

    def _go_back(self) -> None:
        """Carry out `back`: restart the replay, and repeat the commands before the last one that moved."""
        moves = [index for index, command in enumerate(self._history) if _MOVES.match(command)]
        if not moves:
            self._show("*** this is the first stop; `at N` goes to an earlier step\n")
            return
        del self._history[moves[-1] :]
        while self._history and not _MOVES.match(self._history[-1]):
            self._history.pop()  # so that the run ends up at a stop, which pdb then shows
        raise _Restart


def describe_threads(world: ProcessWorld, node: str) -> list[str]:
    """Return a line for each Python thread of a node, with its innermost frames."""
    lines = [
        f"thread {thread.number}: {' < '.join(frames)}"
        for process in world.kernel.hosts[world.index[node]].processes
        for thread in process.threads.values()
        if not thread.gone and (frames := python_frames(thread))
    ]
    return lines or [f"no Python code runs on {node}"]
