"""Answer the requests of the agent in Python programs, and keep programs waiting at the gate.

A request is a `readv` on a descriptor that cannot exist; `agent/demi_holds.py` describes it. It takes no
virtual time and does not count toward the thread's turn.

The *gate* is where a program waits until its test begins, and where a checkpoint can be taken. The agent
asks for it after collecting the tests. Any other program is made to execute such a request.
"""

from __future__ import annotations

import os
import struct

from msgspec.structs import replace

from demi.core.locations import JVM_SUFFIXES, CodePoint
from demi.interpose.processes.agent.demi_holds import DESCRIPTOR, PREPARE, SEPARATOR
from demi.interpose.processes.holds.model import Place, TakenHold, Visit, portable_name
from demi.interpose.processes.holds.node import SLICE_RANK, Announcement, NodeHolds, ToolStart
from demi.interpose.processes.holds.statements import find_loop_body, may_hold
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of
from demi.interpose.processes.tracer.processor import instructions
from demi.linux.calls import NUMBERS

_READV = NUMBERS["readv"]
_SLICE_SECONDS = 0.002
"""What the rounds of a time slice cost. The loop may be computing, so this stays near its real speed."""


def is_request(thread: Thread) -> bool:
    """Return whether a thread's trapped call is a request."""
    return thread.tracee.number == _READV and thread.tracee.argument(0) == DESCRIPTOR


def send_to_gate(holds: NodeHolds, thread: Thread) -> None:
    """Make a thread that is stopped at an instruction wait at the gate once it resumes."""
    tracee = thread.tracee
    process = thread.process
    holds.gate_state = tracee.save(), process.read(tracee.pc, len(instructions.SYSCALL))
    holds.is_open = False
    process.write(tracee.pc, instructions.SYSCALL)
    tracee.prepare_call(_READV)
    tracee.set_arguments([DESCRIPTOR, 0])
    thread.tracee.put()


def open_gate(holds: NodeHolds) -> None:
    """Let the thread at the gate go on."""
    assert holds.gate is not None
    holds.is_open = True
    holds.node.ready(holds.gate)


def answer_request(holds: NodeHolds, thread: Thread) -> int | None:
    """Answer a request. Return the status of the thread's next stop, or None if it waits."""
    tracee = thread.tracee
    process = thread.process
    if not tracee.argument(1):
        if _waits_at_gate(holds, thread):
            return None
        assert holds.gate_state is not None
        saved, code = holds.gate_state
        tracee.restore(saved)
        process.write(tracee.pc, code)
        return tracee.answer(tracee.result)
    at, size, reply_at, room = struct.unpack("<4Q", process.read(tracee.argument(1), 32))
    kind, *fields = os.fsdecode(process.read(at, size)).split(SEPARATOR)
    reply: list[str] = []
    if kind == "visit":
        return _answer_visit(holds, thread, fields)
    if kind == "slice":
        visit = Visit(Place(), "", 0, 0, "")
        return _hold(holds, thread, TakenHold(visit, _SLICE_SECONDS, SLICE_RANK))
    if kind == "next plan" and process.number in holds.up_to_date:
        holds.listeners += [thread] * (thread not in holds.listeners)
        thread.waits = True
        thread.result = None
        thread.signaled = False
        return None
    if kind in ("plan", "next plan"):
        process.has_agent = True
        holds.up_to_date.add(process.number)
        reply = _plan_of(holds, process)
    elif kind == "files":
        holds.loaded_files.update(dict.fromkeys(holds.locate(thread, path) for path in fields))
    elif kind in _ANNOUNCEMENTS:
        reply = _ANNOUNCEMENTS[kind](holds, fields)
    elif kind == "fixtures":
        holds.with_fixtures = frozenset(fields)
    elif kind in ("tests", "prepared"):
        _close_gate(holds, process, fields if kind == "tests" else None)
        if _waits_at_gate(holds, thread):
            return None
        reply = [holds.test, PREPARE if holds.is_preparing else str(holds.chance)]
    elif kind == "result":
        holds.result = fields
        holds.node.ended = "a result"
        return None
    data = os.fsencode(SEPARATOR.join(reply))[:room]
    process.write(reply_at, data)
    return tracee.answer(len(data))


def _close_gate(holds: NodeHolds, process: Process, tests: list[str] | None) -> None:
    """Close the gate when a runner first names its tests, or without any, has set up fixtures."""
    if tests is not None and holds.tests is None:
        holds.tests = tests
        holds.main = process
        holds.is_open = False
    elif tests is None and holds.is_preparing:
        holds.is_preparing = False
        holds.is_open = False


def _answer_runner(holds: NodeHolds, fields: list[str]) -> list[str]:
    """Note a test runner. The reply is empty if it is to wait at the gate."""
    runner, count, *names = fields
    broken = names[: int(count)]
    holds.runners.append(Announcement(runner, tuple(names[len(broken) :]), tuple(broken)))
    return [] if len(holds.runners) == holds.chosen_runner else ["skip"]


def _answer_tool(holds: NodeHolds, fields: list[str]) -> list[str]:
    """Note a build tool, whose request has a number of variables before its command line."""
    folder, count, *rest = fields
    variables = dict(one.partition("=")[::2] for one in rest[: int(count)])
    holds.tools.append(ToolStart(folder, tuple(rest[int(count) :]), variables))
    return []


def _answer_installer(holds: NodeHolds, fields: list[str]) -> list[str]:
    holds.installers += fields
    return []


def _answer_failure(holds: NodeHolds, fields: list[str]) -> list[str]:
    """Note that the test has failed. The reply is empty if its cleanup is to run."""
    holds.has_failed = True
    return ["end"] if holds.ends_at_failure else []


_ANNOUNCEMENTS = {
    "failure": _answer_failure,
    "runner": _answer_runner,
    "tool": _answer_tool,
    "installer": _answer_installer,
}


def find_python_loop(holds: NodeHolds, thread: Thread) -> Place | None:
    """Return where a round begins of the loop that keeps a Python thread busy, if others wait for it."""
    runtime = runtime_of(thread.process)
    if runtime is None or sum(len(process.threads) for process in holds.node.processes) < 2:
        return None
    for point in runtime.stack(thread):
        is_wanted = not is_standard_library(point) and "/processes/agent/" not in point.path
        if (
            is_wanted
            and not point.path.endswith(JVM_SUFFIXES)
            and (line := find_loop_body(point.path, point.line))
        ):
            return Place(portable_name(point.path, holds.project), line, point.function)
    return None


def _waits_at_gate(holds: NodeHolds, thread: Thread) -> bool:
    """Make a thread wait in its request unless the gate is open, and return whether it does."""
    holds.gate = None if holds.is_open else thread
    thread.waits = not holds.is_open
    thread.result = None
    thread.signaled = False
    return thread.waits


def _plan_of(holds: NodeHolds, process: Process) -> list[str]:
    """Return which visits the agent of a process must report."""
    if holds.lacks_plan:
        return [PREPARE]
    prefix = holds.prefix_of(process)
    plan = ["survey"] * (holds.survey is not None)
    if holds.survey is not None and holds.survey.timeline is not None:
        plan.append("timeline")
    plan += [f"line {place.line} {place.function}" for place in holds.armed if place.is_line]
    plan += [f"file {hold.line} {hold.file}" for hold in holds.unresolved]
    plan += [f"loop {place.line} {place.function}" for place in holds.spin_loops]
    threads = (hold.thread for hold in holds.yielding if hold.thread.startswith(prefix))
    return [*plan, *(f"thread {name.removeprefix(prefix)}" for name in threads)]


def _answer_visit(holds: NodeHolds, thread: Thread, fields: list[str]) -> int | None:
    """Hold a Python thread at the line that it reports, if that is due."""
    name, path, line, function, nth, overall, flags = fields
    path = holds.locate(thread, path)
    taken = None
    is_place = may_hold(path, int(line), function, has_gil="g" in flags)
    name = holds.prefix_of(thread.process) + name
    place = Place(portable_name(path, holds.project), int(line), function)
    stacks = holds.survey.stacks if holds.survey else None
    if stacks is not None and (point := CodePoint(path, int(line), function)) not in stacks:
        stacks[point] = _stack_of(thread)
    if not is_place and holds.survey is not None and holds.survey.timeline is not None:
        holds.note_moment("runs", Visit(place, name, int(nth), int(overall), name, path))
        return thread.tracee.answer(1)
    if is_place:
        for hold in [
            one for one in holds.unresolved if one.line == place.line and one.is_in_file(path)
        ]:
            holds.unresolved.remove(hold)
            visit = hold.visit + int(overall) - 1  # The count goes on from an earlier hold.
            holds.arm(replace(hold, file=place.file, function=function, visit=visit))
        facts = "c" in flags, "s" in flags, "t" in flags
        taken = holds.visit(Visit(place, name, int(nth), int(overall), name, path, *facts))
    if taken is None:
        return thread.tracee.answer(int(is_place))
    if holds.survey and (timeline := holds.survey.timeline):
        timeline[-1] = timeline[-1]._replace(stack=_stack_of(thread))
    return _hold(holds, thread, taken)


def _stack_of(thread: Thread) -> list[CodePoint]:
    """Return the frames of a Python thread that are not those of the standard library or of the agent."""
    runtime = runtime_of(thread.process)
    points = runtime.stack(thread) if runtime else ()
    return [point for point in points if not is_standard_library(point)]


def _hold(holds: NodeHolds, thread: Thread, taken: TakenHold) -> int | None:
    """Answer a thread's request, but leave it stopped."""
    tracee = thread.tracee
    tracee.skip()
    tracee.result = 1
    holds.suspend_at_instruction(taken, thread)
    return None
