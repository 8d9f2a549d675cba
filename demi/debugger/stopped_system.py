"""Inspect a system as it was after a step: its files, its memory, and its responses to new queries.

A replay that ends early leaves all nodes stopped in the middle of the run. A query continues from there,
and so leaves the recorded run.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

from demi.core.errors import DivergenceError, TargetError, UsageError, nearest
from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.invariant import Failure
from demi.core.world import Step, SupportsPrograms, World, due_of, now_of, supports
from demi.debugger.breakpoints import program_of
from demi.debugger.core_file import write_core
from demi.debugger.http_question import HttpQuestion
from demi.debugger.visits import require_program_node
from demi.interpose.processes.programs.program import split_command, unknown_names
from demi.interpose.processes.world import ProcessWorld, processes
from demi.machine.disk import Disk
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.scheduler.strategies.deviate import OrdinaryOrder
from demi.trace.model import Trace

_TIMER = int(Kind.TIMER)
_QUESTION = "asked"  # the label of a request as an input
SOON = 0.1  # virtual seconds: a short sleep on the way to an answer, rather than a timeout
EVENTS_MAX = 5_000  # of another future, in which a command does not end


@dataclass(frozen=True, slots=True)
class CoreFile:
    """A written core file, with the path of its program, its number of threads and its bytes on disk."""

    path: Path
    program: str
    threads: int
    size: int


@dataclass(frozen=True, slots=True)
class AskedCommand:
    """The result of a command or request that was run against a stopped system.

    Attributes:
        code: The exit code of the command or the HTTP status, or None without a response.
        events: How many events have happened meanwhile.
        failures: The failures of nodes in those events.
        released: How many of them were pending in the recorded run, and had to precede the response.
    """

    code: int | None
    events: int
    failures: tuple[Failure, ...] = ()
    released: int = 0


@runtime_checkable
class SupportsDisks(Protocol):
    """A world whose nodes have files in memory."""

    def disk_of(self, node: int) -> Disk | None:
        """Return the disk of a node, or None if it uses real files."""


@runtime_checkable
class SupportsNewInputs(Protocol):
    """A world of asyncio services that accepts new inputs during a run, which is how a stopped system is
    queried.
    """

    current: Step

    def add_input(self, label: str, call: Callable[[Any, Any], Any]) -> None:
        """Register a new input named `label`, which runs `call(host, args)` on the node that it is
        injected into.
        """


def _as_queryable_world(world: World) -> ProcessWorld | SupportsNewInputs | None:
    """Return the world if it is of a kind that can answer queries, or else None."""
    if supports(world, SupportsPrograms):  # A query would be no event of such a world.
        return None
    return processes(world) or (world if isinstance(world, SupportsNewInputs) else None)


class StoppedSystem:
    """All nodes, stopped after a step until the world is closed or reset.

    Raises DivergenceError if the replay differs from the recording before that step.
    """

    def __init__(self, subject: Subject, trace: Trace, step: int) -> None:
        """Replay a trace up to `step`, and leave its nodes stopped there."""
        self._subject = subject
        self._order = list[OrdinaryOrder]()
        done = replay(subject, trace, until=step, before=self._before_step, after=self._after_step)
        if done.divergence is not None:
            raise DivergenceError(done.divergence.brief(), remedy=done.divergence.causes)

    def _before_step(self, step: int) -> None:
        """Before the first step, start tracking the order in which the world's events become pending."""
        world = _as_queryable_world(self._subject.world)
        if world is not None and not self._order:
            self._order.append(OrdinaryOrder(self._subject.world, world.current))

    def _after_step(self, step: int) -> None:
        """Update the tracked order of pending events after a step."""
        world = _as_queryable_world(self._subject.world)
        if world is not None:
            self._order[0].note(world.current)

    @property
    def world(self) -> ProcessWorld:
        """The world of processes. Raises TargetError if the nodes are not processes."""
        world = processes(self._subject.world)
        if world is None:
            raise TargetError(
                f"{self._subject.target.name} runs no processes, so only its files can be seen here",
                remedy="use demi debug or demi watch to inspect its nodes",
            )
        return world

    @property
    def default_query_node(self) -> str:
        """The node on which queries run by default: one without a program of its own, if there is one."""
        hosts = self.world.kernel.hosts
        return next((host.name for host in hosts if host.up and host.main is None), hosts[0].name)

    def copy_files(self, node: str, to: Path) -> None:
        """Copy the files that a node has written, or a process's whole folder. Raises TargetError without
        any.
        """
        world = self._subject.world
        programs = processes(self._subject.world)
        if programs is not None:
            require_program_node(programs.names, node)
            programs.copy_files_of(node, to)
            return
        disk = world.disk_of(world.names.index(node)) if isinstance(world, SupportsDisks) else None
        if disk is None:
            raise TargetError(
                f"{node} has no files of its own", remedy="use demi debug to inspect it"
            )
        to.mkdir()
        disk.save(str(to))

    def write_cores(self, node: str, folder: Path) -> list[CoreFile]:
        """Write a core file for each process of a node. Raises TargetError if it has none."""
        require_program_node(self.world.names, node)
        host = self.world.kernel.hosts[self.world.index[node]]
        if not host.processes:
            raise TargetError(f"no program runs on {node} after this step")
        folder.mkdir(parents=True, exist_ok=True)
        made = []
        for process in host.processes:
            program = self.world.found_outside(program_of(process), node)
            path = folder / f"{node}-{process.number}.core"
            if program.startswith(str(self.world.workspace.path)):  # it will be gone
                program = str(shutil.copy(program, folder))
            made.append(CoreFile(path, program, len(process.threads), write_core(process, path)))
        return made

    def ask(self, node: str, question: str, told: Callable[[str], object]) -> AskedCommand:
        """Run a command on a node until it ends, and call `told` with each line of its output.

        For asyncio services the query is an HTTP request; see `http_question.py`. An empty `node` selects
        a suitable one. The rest of the system is held still; see `_run_until_response`.
        """
        if isinstance(self._subject.world, SupportsNewInputs):
            return self._send_http_request(self._subject.world, node, HttpQuestion(question), told)
        world = self.world
        if not self._order:
            remedy = "use demi debug or demi watch to inspect the controller"
            raise UsageError("no command can run in a network", where="--ask", remedy=remedy)
        words = split_command(question)
        names = unknown_names(words, world.names)
        if names:
            remedy = nearest(names[0], world.names)
            raise UsageError(f"the system has no node {names[0]!r}", where="--ask", remedy=remedy)
        process = world.begin_command(world.index[node or self.default_query_node], words, told)
        result = self._run_until_response(world.current, lambda: process.ended is not None)
        ended = process.ended
        return replace(result, code=None if ended is None else ended >> 8 or ended)

    def _send_http_request(
        self,
        world: SupportsNewInputs,
        node: str,
        question: HttpQuestion,
        told: Callable[[str], object],
    ) -> AskedCommand:
        """Send an HTTP request from a node, pass the response's lines to `told`, and return the result."""
        names = self._subject.world.names
        if question.host not in names:
            remedy = nearest(question.host, names)
            raise UsageError(
                f"the system has no node {question.host!r}", where="--ask", remedy=remedy
            )
        sender = node or next((name for name in names if name != question.host), question.host)
        world.add_input(_QUESTION, question)
        asked = External(Kind.INJECT, (sender,), _QUESTION, None, 1)
        (event,) = self._subject.world.offer((asked,))
        result = self._run_until_response(
            self._subject.world.take(event), lambda: question.status != 0
        )
        for line in question.body.splitlines():
            told(line)
        return replace(result, code=question.status if question.status > 0 else None)

    def _run_until_response(self, start: Step, is_answered: Callable[[], bool]) -> AskedCommand:
        """Execute the events that a question causes, until it is answered.

        What was pending in the recorded run stays pending, so that the answer describes the state
        at the chosen step. Only if the question cannot proceed, as when it waits for a lock, are
        such events released, one at a time.
        """
        world = self._subject.world
        order = self._order[0]
        order.note(start)
        own = {*start.sent, *start.armed}
        taken = 0
        released = 0
        failures = []
        while not is_answered() and taken < EVENTS_MAX:
            enabled = [event for event in world.enabled() if event[0] < FIRST_EXTERNAL]
            event = self._choose_next_event([event for event in enabled if event in own], enabled)
            if event is None:
                break
            step = world.take(event)
            order.note(step)
            taken += 1
            if event in own:
                own.remove(event)
            else:
                released += 1
            # After a release, whatever follows may be what the question is waiting for.
            own.update(step.sent, step.armed if not released else ())
            if step.failure is not None:
                failures.append(step.failure)
        return AskedCommand(None, taken, tuple(failures), released)

    def _choose_next_event(self, own: list[Event], enabled: list[Event]) -> Event | None:
        """Choose the next event while a query awaits its answer: one of the query's `own` messages or due
        timers, else any enabled message, else a timer. Return None if there is none.
        """
        order = self._order[0]
        messages = [event for event in own if event[0] != _TIMER]
        # A timer of the question's is its turn to run if it is due now, and a timeout otherwise.
        now = now_of(self._subject.world)
        due = [e for e in own if e[0] == _TIMER and due_of(self._subject.world, e) <= now + SOON]
        return order.first(messages, due) or order.first(
            [event for event in enabled if event[0] != _TIMER],
            [event for event in enabled if event[0] == _TIMER],
        )
