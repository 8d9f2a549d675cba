"""Stop one native program at any moment of a replay, and move forwards and backwards from there.

Runs repeat exactly, so going back means replaying. A moment is identified by its step, the number of system
calls before it and the thread's registers and stack, which stay the same when breakpoints are added or
removed. Going back to the previous breakpoint takes replays to find that stop, and one more to reach
it. The previous instruction is found by single-stepping from the last system call.

A replay towards a known step runs without the debugger until that step, so it can continue from a
checkpoint. The previous breakpoint is therefore looked for in ever longer stretches of earlier steps.

A stop lies in the middle of a step, and `continue` resumes the recorded run of all nodes. `gdb_server.py`
serves gdb at a stop.
"""

from __future__ import annotations

import os
import signal
from collections import Counter, deque
from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import NamedTuple

from demi.core.branching import take_over
from demi.core.errors import DivergenceError, TargetError
from demi.debugger.breakpoints import Cause, TracedProgram
from demi.debugger.visits import title
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.kernel.signals import is_fatal
from demi.interpose.processes.tracer.processor import abi, gdb
from demi.interpose.processes.world import processes
from demi.linux.calls import NAMES
from demi.scheduler.execute import Subject
from demi.scheduler.replay import OtherOutput, Replayed, replay
from demi.trace.model import Trace

_FAULTS = frozenset({signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGABRT})
"""The signals that cause a stop even if the program handles them."""
_STACK = 512  # bytes
_PAST_MAX = 2_000  # instructions
_PAST_STACK = 4_096  # bytes
_COUNTED_MAX = 200_000  # instructions since a system call: some seconds
_STRETCH_GROWTH = (
    16  # Each stretch of steps in which a breakpoint is looked for is this much longer.
)
_CALLS_MAX = 8  # functions that gdb calls within one another
_EXITS = "exit", "exit_group"
_BLOCKED = "cannot step back across a system call; use reverse-continue"
_TOO_FAR = (
    f"cannot step back by instructions, since more than {_COUNTED_MAX:,} have run after the last system"
    " call; set a breakpoint, and use reverse-continue"
)
_STEPPED = signal.SIGTRAP << 8 | 0x7F  # the status of a thread behind one instruction
_BEGIN = "replaylog:begin;"
_END = "replaylog:end;"


class ResumeCommand(NamedTuple):
    """How the run continues after a stop.

    Attributes:
        back: Go to the previous stop.
        instruction: Go back by only one instruction.
        there: Go to the `EarlierState` instruction with this count, because gdb needs its memory.
        stepped: A thread to stop again after its next instruction outside of `span`.
        span: The addresses that such a step runs through.
        passes: Deliver the signal at which the thread has stopped.
    """

    back: bool = False
    instruction: bool = False
    there: int | None = None
    stepped: Thread | None = None
    span: range = range(0)
    passes: bool = False


class EarlierState(NamedTuple):
    """The state of a thread before one of its last instructions.

    `behind` is the number of instructions since its last system call, and `stack` starts at the address
    `below`.
    """

    behind: int
    registers: Sequence[int]
    floats: bytes
    below: int
    stack: bytes


class StopEvent(NamedTuple):
    """A stop of the debugged program, to be reported to gdb.

    Attributes:
        thread: The thread that has stopped.
        number: The signal, or 0.
        why: The reason, in the syntax of gdb's protocol.
        past: The thread's last instructions, oldest first.
        shows: Report the last of those as the position, instead of the real one.
        has_written: Report the previous instruction, since a watchpoint triggers after the write.
    """

    thread: Thread
    number: int = 0
    why: str = ""
    past: Sequence[EarlierState] = ()
    shows: bool = False
    has_written: bool = False


class ProgramMoment(NamedTuple):
    """A point in a native program's execution that can be found again in a replay.

    Attributes:
        step: The step that it lies in.
        calls: The number of system calls before it in that step.
        state: A digest of the thread's registers and stack, or b"" for the moment before the step.
        nth: Its number among the moments that agree in all of that.
        address: The address of its instruction.
    """

    step: int
    calls: int = -1
    state: bytes = b""
    nth: int = 1
    address: int = 0


class InStep(NamedTuple):
    """A place for the debugger to stop: the first instruction that the program executes in a step, or the
    end of the step if there is none. With `is_at_point`, it is the call that a fault point hits instead.

    Step 0 stands for the moment before the first step in which the program is running.
    """

    step: int
    is_at_point: bool = False


Goal = ProgramMoment | InStep


class LastBefore(NamedTuple):
    """The goal of a reverse continue: the last breakpoint hit before the moment `here`. The next replay
    searches the preceding `steps` steps for it.
    """

    here: ProgramMoment
    steps: int = 1


class Instruction(NamedTuple):
    """The moment at which a thread has executed `behind` instructions since a system call.

    If `behind` is None, this means the instruction before `here`, whose count is not known yet.
    """

    here: ProgramMoment
    thread: int
    behind: int | None = None


class VisitOver(Exception):
    """The user has ended the debugging session."""


class BreakpointNotReached(Exception):
    """The run has ended while the debugger was looking for a breakpoint."""


class _RestartReplay(Exception):
    """The replay must start over."""


class _SavedCallState(NamedTuple):
    """The state of a thread before gdb made it call a function."""

    registers: bytes
    others: bytes
    traps: int
    here: ProgramMoment


class ProgramVisit:
    """Replays a trace, and stops the program of one node where the debugger wants to.

    Args:
        subject: The target.
        trace: The run.
        node: The node whose program is debugged.
        tell: Is called at each stop with a message, and returns how to continue.
        interrupted: Returns whether the user wants to stop now.
        lenient: Skip events that cannot happen.

    Attributes:
        step: The current step.
        changed: Whether the debugger has modified the program, so that the run may differ.
        only_writes: Stop only at watchpoints, and end the session with the run.
        seeks_breakpoint: Pass over exits, signals and fault points, and raise BreakpointNotReached at
            the end of the run.
    """

    only_writes = seeks_breakpoint = False

    def __init__(
        self,
        subject: Subject,
        trace: Trace,
        node: str,
        tell: Callable[[StopEvent, str], ResumeCommand],
        interrupted: Callable[[], bool] = lambda: False,
        lenient: bool = False,
    ) -> None:
        world = processes(subject.world)
        assert world is not None  # else there are no programs to stop
        self._subject = subject
        self._trace = trace
        self._tell = tell
        self._interrupted = interrupted
        self._lenient = lenient
        self._kernel = world.kernel
        self._name = node
        self._node = world.kernel.hosts[world.index[node]]
        self.program = TracedProgram(self._node)
        self.step = 0
        self.changed = False
        self._goal: Goal | LastBefore | Instruction | None = None  # None: every stop is told
        self._counted: Instruction | None = None  # where the last stop is, if it was reached so
        self._found: ProgramMoment | None = None  # the last stop on the way to a moment
        self._last: ProgramMoment | None = None  # of the program, where it ended
        self._here = ProgramMoment(0)
        self._seen: Counter[bytes] = Counter()
        self._seen_at = -1
        self._first = self._announced_step = self._attach_step = 0
        self._hidden = 0  # a breakpoint that marks where somebody was
        self._arriving = self._ending = self._seeks_end = self._is_kept = self._has_stopped = False
        self._obstacle = ""  # why the way back by instructions has ended
        self._stopped: Thread | None = None
        self._aside: Thread | None = None  # runs a function between two steps
        self._counting: Thread | None = None  # goes on instruction by instruction
        self._called: list[_SavedCallState] = []
        self._command = ResumeCommand()
        self._stops_at_crash = self._has_other_output = False
        self._warning = ""  # is reported at the next stop
        self._difference = (
            ""  # is reported at the next stop, if the program was down when the run ended
        )

    def run(self, goal: Goal | None) -> None:
        """Stop at a goal, or at the end of the run for None, and continue until `tell` raises VisitOver.

        Raises TargetError if no program runs at that moment.
        """
        self._goal = goal if goal is not None else ProgramMoment(len(self._trace) + 1)
        last = self._trace.entries[-1] if len(self._trace) else None
        self._stops_at_crash = bool(
            goal is None and last and last.fail and last.name.node == self._name
        )
        self._node.debug_setup = self
        try:
            while True:
                self._begin()
                try:
                    self._handle_end(
                        replay(
                            self._subject,
                            self._trace,
                            before=self._before_step,
                            after=self._after_step,
                            changed=lambda: self.changed or self._lenient,
                            on_other_output=self._note_other_output,
                        )
                    )
                except _RestartReplay:
                    continue
        except VisitOver:
            pass
        finally:
            self._node.debugger = self._node.debug_setup = self._kernel.watch = None

    def go_to(self, goal: Goal) -> None:
        """Make the next command that resumes the run lead to this goal."""
        self._goal = goal

    def _note_other_output(self, other: OtherOutput) -> None:
        if not self._has_other_output:  # Going back would repeat it.
            self._has_other_output, self._warning = True, other.describe()

    def _begin(self) -> None:
        """Reset the state of the visit for a new replay from the start."""
        self._attach_step = self._first_step_to_see()
        self._node.debugger = None if self._attach_step else self
        self._first = self._kernel.traps
        self.step = 0
        self._seen_at = -1
        self._arriving = self._ending = False
        self._stopped = self._aside = self._found = self._counting = None
        self._kernel.watch = None
        self._called.clear()
        self.changed = self._is_kept = False

    def _first_step_to_see(self) -> int:
        """Return the step before which the next replay needs the debugger, or 0 for the start."""
        goal = self._goal
        if goal is None or not self._has_stopped:
            return 0
        step = goal.step if isinstance(goal, Goal) else goal.here.step
        return max(1, step - goal.steps + 1) if isinstance(goal, LastBefore) else step

    def _attach(self) -> None:
        """Take over the node's programs, unless the debugger has them already."""
        if self._node.debugger is None:
            take_over(self._subject.world)
            self._node.debugger = self
            self.program.attach()

    # ---- steps

    def _before_step(self, step: int) -> None:
        """Prepare for a step: insert the breakpoints, and arrange to stop if the goal lies in this step."""
        if step < self._attach_step:
            return
        self._attach()
        self.step, self._first = step, self._kernel.traps
        self._seen.clear()
        if not self._has_stopped and self._node.processes:
            self.program.choose()
        self.program.insert_breakpoints()  # where a library was mapped meanwhile
        self.program.save_watched_values()
        goal = self._goal
        if self._is_up():
            self._last = ProgramMoment(step)
        marked = goal.here if isinstance(goal, LastBefore) else goal if self._obstacle else None
        if isinstance(marked, ProgramMoment) and marked.step == step and marked.state:
            if marked.address not in self.program.points:
                self._hidden = marked.address
                self.program.points.add(self._hidden)
                self.program.insert_breakpoints()
        elif isinstance(goal, LastBefore) and goal.here.step == step:
            self._turn_back()
        elif isinstance(goal, Instruction) and goal.here.step == step:
            self._kernel.watch = self._after_system_call
            self._after_system_call()
        elif goal == ProgramMoment(step):
            self._stop_between_steps(
                text=f"{self._name} ends in this step" if self._seeks_end else ""
            )
        elif goal == InStep(step) and self._trace.entries[step - 1].name.node == self._name:
            self._set_single_stepping(True)
        elif goal == InStep(step) or (goal == InStep(0) and self._node.processes):
            self._stop_between_steps()
        elif goal is None and self._interrupted():
            self._stop_between_steps(signal.SIGINT)

    def _after_step(self, step: int) -> None:
        """Stop after a step if the goal was its first instruction, but the program executed none."""
        if self._arriving:
            self._set_single_stepping(False)
            self._stop_between_steps(text=f"{self._name} executes no instruction in this step")

    def _handle_end(self, done: Replayed) -> None:
        """Handle the end of a replay, which may have diverged."""
        self._attach()
        self.step = min(max(self.step, done.outcome.steps) + 1, len(self._trace) + 1)
        if isinstance(self._goal, LastBefore):
            self._turn_back()
        if isinstance(self._goal, Instruction):
            self._goal = self._goal.here
            self._obstacle = _BLOCKED
            raise _RestartReplay
        if self.only_writes:
            if done.divergence is not None:  # what was written is not known of the recorded run
                raise DivergenceError(done.divergence.brief(), remedy=done.divergence.causes)
            raise VisitOver
        if self.seeks_breakpoint:
            if done.divergence is not None and not self._lenient:
                raise DivergenceError(done.divergence.brief(), remedy=done.divergence.causes)
            raise BreakpointNotReached
        if done.divergence is not None and not self._has_stopped:
            is_step_wanted = isinstance(self._goal, InStep)
            if is_step_wanted or not self._lenient:  # Any stop would be at another place.
                raise DivergenceError(done.divergence.brief(), remedy=done.divergence.causes)
        text = self._describe_end(done)
        while self._is_up():
            self._stop_between_steps(why=_END, text=text)
            text = ""
        if self._last is None:
            raise TargetError(
                f"no program is running on {self._name} at the chosen step",
                remedy=(
                    "choose another node with --node, or use --at to choose a step in which a"
                    " program starts there"
                ),
            )
        if self._seeks_end:
            raise TargetError(
                "the run does not repeat: the program does not end at the same point again",
                remedy="run demi check TARGET to find out why",
            )
        self._goal = self._last
        self._seeks_end = True
        self._difference = text if done.divergence is not None else ""

    def _describe_end(self, done: Replayed) -> str:
        """Describe how a replay has ended: its violation, and whether it differed from the recording."""
        seen = done.outcome.violation
        known = self._trace.violation
        away = done.divergence
        ended = seen.fingerprint if seen else "no violation"
        if away is None:
            return f"the run has ended{f': {ended}' if seen else ''}"
        if not self.changed:
            more = (
                f"; it has ended with {ended}" if self._lenient else "; use --lenient to continue"
            )
            return f"the run differs from the recording: {away.title}{more}\n{away.causes}"
        recorded = known.fingerprint if known else "no violation"
        as_before = "as before" if ended == recorded else f"not {recorded}"
        return (
            f"the program was changed, and the run differs from the recording at {away.title};"
            f" it has ended with {ended}, {as_before}"
        )

    def _is_up(self) -> bool:
        """Return whether any process of the debugged program is running."""
        return bool(self.program.processes)

    def _set_single_stepping(self, on: bool) -> None:
        """Switch single-stepping on or off for all threads of the program."""
        self._arriving = on
        for thread in self.program.threads:
            if not thread.gone:
                thread.tracee.step_singly(on)

    def _stop_between_steps(self, number: int = 0, why: str = "", text: str = "") -> None:
        """Stop between two steps, and show the program where it waits."""
        if not self.program.processes:
            self.program.choose()
        thread = self.program.threads[0]
        if not thread.gone:
            thread.tracee.refresh()
        self._here = ProgramMoment(self.step)
        address = thread.tracee.pc
        self._stop(StopEvent(thread, number, why), text)
        if thread.tracee.pc != address:  # gdb calls a function, and the thread is in a call
            self._run_aside(thread)

    def _run_aside(self, thread: Thread) -> None:
        """Run a function that gdb calls between two steps. Afterwards the thread waits as before."""
        self._aside, traps = thread, self._kernel.traps
        thread.begun = False
        self._node.ready(thread)
        self._kernel.settle(self._node)
        self._aside = None
        self._kernel.traps = traps

    # ---- what the node tells

    def loaded(self, process: Process) -> None:
        """Note that a process has loaded a program, which may be the debugged one starting again."""
        if not self._has_stopped:
            self.program.choose()
        self.program.on_program_loaded(process)
        if self._arriving:
            self._set_single_stepping(True)

    def mapped_code(self, process: Process, addresses: range) -> None:
        """Do nothing, since gdb finds libraries by its own breakpoint in the loader."""

    def born(self, thread: Thread, lent: bool) -> None:
        """Give a new process the breakpoints, unless it still borrows its parent's memory after `vfork`."""
        if lent:
            assert thread.process.parent is not None
            self.program.lift_breakpoints(thread.process.parent)
        else:
            self.program.on_thread_created(thread)

    def returned(self, process: Process) -> None:
        """Restore the breakpoints of a process whose `vfork` child has released its memory."""
        self.program.insert_breakpoints()

    def trapped(self, thread: Thread) -> int:
        """Report or skip a SIGTRAP, and return the status of the thread's next stop."""
        tracee = thread.tracee
        program = self.program
        if thread is self._counting:
            return self._step_to_instruction(thread)
        if not program.includes(thread.process):
            return tracee.go_on()
        cause, address = program.cause(thread)
        if cause is Cause.OWN:
            return tracee.go_on()
        is_breakpoint = cause is Cause.BREAKPOINT
        if not self.step or (self.only_writes and is_breakpoint):  # the start is no step
            return program.pass_over(thread) if is_breakpoint else tracee.go_on()
        if cause is Cause.STEP:
            is_arrived = self._arriving
            if is_arrived:
                self._set_single_stepping(False)
            elif thread is not self._command.stepped or self._goal is not None:
                tracee.step_singly(False)
                return tracee.go_on()
            elif address in self._command.span:
                return tracee.go_on()
            self._here = self._moment(thread, is_seen=False)
            self._stop(StopEvent(thread, 0 if is_arrived else signal.SIGTRAP))
            return self._resume(thread)
        program.insert_breakpoints()
        moment = self._moment(thread)
        is_back = isinstance(self._goal, ProgramMoment)
        if cause is Cause.WATCHED:
            is_nothing = not program.has_watched_value_changed(
                thread.process, address
            ) and not program.watches_reads(address)
        else:
            is_nothing = address == self._hidden or program.in_loader(thread.process, address)
        if not self._is_due(moment, is_nothing=is_nothing):
            return program.pass_over(thread) if is_breakpoint else tracee.go_on()
        self._here = moment
        program.show_earlier(is_back and cause is Cause.WATCHED)
        why = "swbreak:;" if is_breakpoint else program.watch_reason(address)
        if self.only_writes:  # gdb has no watchpoint of its own, and would go on
            why = ""
        self._stop(StopEvent(thread, signal.SIGTRAP, why, has_written=self.only_writes))
        return self._resume(thread)

    def signalled(self, thread: Thread, number: int) -> int | None:
        """Stop at a fault, at a fatal signal, or at the return of a function that gdb has called."""
        if not self.program.includes(thread.process):
            return None
        fatal = is_fatal(thread.masks(), number)
        if self._passes_ends or not (fatal or number in _FAULTS):
            return None
        moment = self._moment(thread)
        if fatal and self.program.is_main(thread.process):
            self._note_end(moment)
        if self._is_due(moment, is_nothing=True):
            self._here = moment
            self._stop(StopEvent(thread, number))
            if not self._command.passes:
                return self._resume(thread)
        if fatal and self.program.is_main(thread.process):
            self._last = moment
        return None

    def ends(self, process: Process, status: int) -> None:
        """Stop at the program's exit, while its stack still shows what has caused that."""
        leaving = [
            thread
            for thread in process.threads.values()
            if not thread.gone and NAMES.get(thread.tracee.number) in _EXITS
        ]
        is_main = self.program.is_main(process)
        if is_main and leaving and not self._passes_ends:
            self._last = moment = self._moment(leaving[0])
            self._note_end(moment)
            if not isinstance(self._goal, LastBefore) and self._is_due(moment):
                self._here = moment
                self._ending = True
                self._stop(StopEvent(leaving[0]), f"{self._name} ends here: exit {status >> 8}")
                self._ending = False
        self.program.on_process_exit(process)

    def reaches_point(self, thread: Thread, remark: str) -> None:
        if self._passes_ends or not self.program.includes(thread.process):
            return
        moment = self._moment(thread)
        if self._goal == InStep(self.step, is_at_point=True) or self._is_due(moment):
            # The thread has entered its call, so it cannot run a function for gdb.
            self._here = moment
            self._ending = True
            self._stop(StopEvent(thread), remark)
            self._ending = False

    @property
    def _passes_ends(self) -> bool:
        """Whether exits, signals and fault points cause no stop."""
        return self.only_writes or self.seeks_breakpoint

    def _note_end(self, moment: ProgramMoment) -> None:
        """Make the program's end the goal if it is the crash that ends the run, which saves a replay."""
        if self._stops_at_crash and not self._has_stopped and self.step == len(self._trace):
            self._goal = moment

    # ---- one instruction back

    def _after_system_call(self, *_: object) -> None:
        """Begin single-stepping if this system call is the last one before the wanted instruction."""
        goal = self._goal
        if isinstance(goal, Instruction) and self._kernel.traps - self._first == goal.here.calls:
            self._kernel.watch = None
            for thread in self.program.threads:
                if thread.number == goal.thread:
                    self._counting = thread
                    thread.tracee.step_singly(True)
            for process in self.program.processes:
                self.program.lift_breakpoints(process)

    def _step_to_instruction(self, thread: Thread) -> int:
        """Single-step to the wanted instruction, and return the status of the thread's next stop."""
        goal = self._goal
        tracee = thread.tracee
        past = deque[EarlierState](maxlen=_PAST_MAX)
        assert isinstance(goal, Instruction)
        status = _STEPPED
        made = 0
        while status == _STEPPED and not self._has_reached(thread, goal, made):
            if made == _COUNTED_MAX:
                self._goal = goal.here
                self._obstacle = _TOO_FAR
                raise _RestartReplay
            below = tracee.sp - abi.RED_ZONE
            stack = os.pread(thread.process.memory, _PAST_STACK, below)
            past.append(
                EarlierState(made, tracee.save(), gdb.floats_of(thread.tracee), below, stack)
            )
            status = tracee.go_on()
            made += 1
        tracee.step_singly(False)
        self._counting = None
        self.program.insert_breakpoints()
        if status != _STEPPED:
            return status  # the run is at its end without it
        self._here = self._moment(thread, is_seen=False)
        self._counted = goal._replace(behind=made)
        looked_for = goal.behind is None
        is_blocked = (looked_for and not past) or (goal.behind or 0) < 0
        self._obstacle = _BLOCKED if is_blocked else ""
        shows = looked_for and bool(past)
        self._stop(StopEvent(thread, signal.SIGTRAP, "", past, shows))
        return self._resume(thread)

    def _has_reached(self, thread: Thread, goal: Instruction, made: int) -> bool:
        """Return whether a thread is at the goal instruction after `made` single steps."""
        if goal.behind is not None:
            return made >= goal.behind
        here = goal.here
        is_near = thread.tracee.pc == here.address
        return is_near and self._moment(thread, is_seen=False).state == here.state

    def _instruction_before(self, thread: Thread, counted: Instruction | None) -> Instruction:
        """Return the goal one instruction before this stop. `counted` is this stop's count, if it is
        known.
        """
        if counted is None or counted.behind is None:
            return Instruction(self._here, thread.number)
        return counted._replace(behind=counted.behind - 1)

    # ---- moments

    def _moment(self, thread: Thread, *, is_seen: bool = True) -> ProgramMoment:
        """Identify a thread's current point of execution by the step, the system calls and a state digest.

        If `is_seen` is true, this counts as a visit to that state.
        """
        tracee = thread.tracee
        calls = self._kernel.traps - self._first
        if calls != self._seen_at:
            self._seen.clear()
            self._seen_at = calls
        stack = os.pread(thread.process.memory, _STACK, tracee.sp)
        words = [thread.number, *tracee.identify_moment()]
        state = blake2b(repr(words).encode() + stack, digest_size=8).digest()
        nth = self._seen[state] + 1
        if is_seen:
            self._seen[state] = nth
        return ProgramMoment(self.step, calls, state, nth, tracee.pc)

    def _is_due(self, moment: ProgramMoment, *, is_nothing: bool = False) -> bool:
        """Return whether to report a stop. While searching backwards, raise _RestartReplay at the starting
        moment.

        `is_nothing` marks a stop that is skipped when going backwards.
        """
        goal = self._goal
        if isinstance(goal, LastBefore):
            if moment == goal.here or moment[:2] > goal.here[:2]:
                self._turn_back()
            if not is_nothing:
                self._found = moment
            return False
        return goal is None or moment == goal

    def _turn_back(self) -> None:
        """End one pass of a backward search by raising _RestartReplay. The next replay goes to the last
        stop that was found or, without one, searches earlier steps or stops at the start of the run.
        """
        assert isinstance(self._goal, LastBefore)
        if self._found is None and self._attach_step > 1:
            steps = _STRETCH_GROWTH * self._goal.steps
            self._goal = LastBefore(ProgramMoment(self._attach_step), steps)
        else:
            self._goal = self._found or ProgramMoment(1)
        self._remove_hidden_breakpoint()
        raise _RestartReplay

    def _remove_hidden_breakpoint(self) -> None:
        """Remove the internal breakpoint that marked the goal's address, if there is one."""
        if self._hidden:
            self.program.remove(self._hidden)
            self._hidden = 0

    # ---- stops

    def _stop(self, stopped: StopEvent, text: str = "") -> None:
        """Report a stop to the debugger, and wait for its command to resume. Raise _RestartReplay if the
        user goes to an earlier moment.
        """
        at_start = self._goal == ProgramMoment(1) and not text
        counted = self._counted
        self._counted = None
        self._goal = None
        self._stopped = stopped.thread
        self._seeks_end = self._is_kept = False
        self._remove_hidden_breakpoint()
        if at_start:
            stopped = stopped._replace(why=_BEGIN)
        lines = [*filter(None, (text, self._difference, self._warning))]
        self._difference = self._warning = ""
        if not self._has_stopped and stopped.number not in (0, signal.SIGTRAP):
            lines.append(f"{self._name} gets {signal.Signals(stopped.number).name} here")
        if self.step != self._announced_step and self.step <= len(self._trace):
            lines.insert(0, title(self._trace, self.step))
        self._announced_step = self.step
        self._has_stopped = True
        if self._command.stepped is not None and not self._command.stepped.gone:
            self._command.stepped.tracee.step_singly(False)
        if self._obstacle:
            stopped = stopped._replace(why=_BEGIN)
            lines.append(self._obstacle)
        order = self._tell(stopped, "\n".join(lines))
        while order.instruction and not self._here.state:
            order = self._tell(StopEvent(stopped.thread, 0, _BEGIN), _BLOCKED)
        self._command = order
        self._obstacle = ""
        self._stopped = None
        self.program.show_earlier(False)
        if order.there is not None and counted is not None:
            self._goal = counted._replace(behind=order.there)
        elif self._goal is None and order.back:
            by_instruction = order.instruction
            self._goal = (
                self._instruction_before(stopped.thread, counted)
                if by_instruction
                else LastBefore(self._here)
            )
        if self._goal is not None:
            raise _RestartReplay
        if order.stepped is not None:
            order.stepped.tracee.step_singly(True)

    def _resume(self, thread: Thread) -> int:
        """Resume a thread after a stop, and return the status of its next one."""
        tracee = thread.tracee
        if thread is self._aside and not self._called:  # back in its call, which is made again
            tracee.restart()
            tracee.put()
        return tracee.go_on()

    def set_registers(self, thread: Thread, registers: bytes) -> str:
        """Set registers, as gdb does around a function call. Return the reason if refused, or else ""."""
        if thread is not self._stopped or self._ending:
            return (
                "only the stopped thread can call a function, and not at an exit or a fault point"
            )
        if not self._is_kept:
            now = (
                gdb.registers_of(thread.tracee),
                gdb.read_extended_state(thread.tracee),
                self._kernel.traps,
                self._here,
            )
            self._called.append(_SavedCallState(*now))
            del self._called[:-_CALLS_MAX]
            self._is_kept = self.changed = True
        gdb.put_registers(thread.tracee, registers)
        thread.tracee.put()
        for n, before in enumerate(self._called):
            if before.registers == registers:
                gdb.put_extended(thread.tracee, before.others)
                self._kernel.traps = before.traps
                self._here = before.here
                del self._called[n:]
                self._is_kept = False
                break
        return ""
