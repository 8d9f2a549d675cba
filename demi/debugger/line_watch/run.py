"""Replay a trace once, and collect the answer to a question about some lines."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from demi.core.branching import starting_cold
from demi.core.errors import UsageError
from demi.core.locations import JVM_SUFFIXES, WORKLOAD_CLIENT
from demi.core.target import WORKLOAD_VERSION
from demi.debugger.line_watch.native import NativeWatch
from demi.debugger.line_watch.python import PythonWatch
from demi.debugger.line_watch.question import HitLog, LimitReached, Question
from demi.debugger.visits import require_program_node
from demi.interpose.processes.world import ProcessWorld
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Divergence, OtherOutput, replay
from demi.trace.model import Trace


class Answer(NamedTuple):
    """The hits of a replay, which has ended early if it has diverged or is not complete."""

    log: HitLog
    divergence: Divergence | None
    is_complete: bool


def list_servers(trace: Trace) -> list[str]:
    """Return the nodes of a run, without demi's own client."""
    has_own_client = WORKLOAD_VERSION in trace.header.config
    return [name for name in trace.header.nodes if not (has_own_client and name == WORKLOAD_CLIENT)]


def watch_lines(
    subject: Subject,
    world: ProcessWorld,
    trace: Trace,
    question: Question,
    on_other_output: Callable[[OtherOutput], object] | None = None,
) -> Answer:
    """Answer a question. Raise UsageError if no program has the lines, or an expression is refused."""
    file = question.place.file
    if file.endswith(JVM_SUFFIXES):
        raise UsageError(
            "demi cannot watch the lines of a program on the JVM",
            remedy="write a core file with demi shell --at STEP --core DIR, and open it with jhsdb",
        )
    nodes = question.nodes or [name for name in list_servers(trace) if name in world.names]
    for node in nodes:
        require_program_node(world.names, node)
    log = HitLog(question)
    watch = (PythonWatch if file.endswith(".py") else NativeWatch)(world, nodes, log)
    # A field must be found before the steps in which it changes.
    attach_step = 0 if question.follows_writes else question.first_step

    def begin_step(step: int) -> None:
        log.step = step
        if step == attach_step:
            watch.attach()

    try:
        with watch.installed(), starting_cold(subject.world):
            begin_step(0)
            done = replay(
                subject,
                trace,
                until=question.last_step,
                before=begin_step,
                on_other_output=on_other_output,
            )
    except LimitReached:
        return Answer(log, None, is_complete=False)
    if not log.code_lines and done.divergence is None:
        raise watch.explain_missing_file()
    return Answer(log, done.divergence, is_complete=True)
