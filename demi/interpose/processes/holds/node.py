"""Decide which visits of a node's threads are held, and when the held ones resume."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal, NamedTuple

from demi.core.locations import CodePoint
from demi.core.world import PlaceVisit
from demi.interpose.processes.agent.demi_holds import kind_of
from demi.interpose.processes.holds.go_draws import DrawLog
from demi.interpose.processes.holds.model import (
    ENTRY,
    EVERY_VISIT,
    LOOPBACK,
    MAX_REPEATS,
    Hold,
    Place,
    TakenHold,
    Visit,
    is_in_project,
)
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread

MAX_YIELDS = 1500
"""A thread that gives way at every place does so at most this often in a run."""
MAX_SURVEYED_VISITS = 20_000
_SLICE_VISITS = 8
_FIRST_SLICE_SECONDS = 1e-6
_MAX_SLICE_DOUBLINGS = 20
SLICE_RANK = 1 << 30
_MOMENT_SECONDS = 0.001
"""In a target, a hold without a length lasts this long. Timers that were set one after the other then all
expire in it, and messages reach a Go program, whose goroutines would otherwise resume once it is idle.
"""


class Moment(NamedTuple):
    """A thread `runs` a line, is `held` before it, or `resumes` there, at a virtual time."""

    action: Literal["runs", "held", "resumes"]
    visit: Visit
    nanoseconds: int
    stack: Sequence[CodePoint] = ()
    """That of a Python thread which is held, innermost first."""


@dataclass(slots=True)
class Survey:
    """Collects the visits of one run.

    Attributes:
        known: Places in machine code that need no breakpoint, since an earlier run has reached them.
        timeline: If it is given, it receives all visits in their order, also of lines that are no places.
        full_since: When the first place in machine code had all the visits that a survey follows.
        stacks: If it is given with a timeline, it receives the stack of each Python line that it lacks.
    """

    visits: list[Visit] = field(default_factory=list)
    known: frozenset[Place] = frozenset()
    timeline: list[Moment] | None = None
    full_since: float | None = None
    stacks: dict[CodePoint, Sequence[CodePoint]] | None = None


class Announcement(NamedTuple):
    """A test runner has collected its tests. `broken` names the modules that it could not load."""

    runner: str
    tests: tuple[str, ...]
    broken: tuple[str, ...]


class ToolStart(NamedTuple):
    """A wrapper has started `go test` or `cargo test`."""

    folder: str
    words: tuple[str, ...]
    environment: dict[str, str]


class _Waiting(NamedTuple):
    """Something that is held. These sort in the order in which those that are due resume."""

    rank: int
    number: int
    due: int
    resume: Callable[[], object]
    taken: TakenHold


class NodeHolds:
    """The holds of one node. It is also an alarm of the node, which rings for one held thread at a time.

    Timers fire only once all threads wait and all messages have arrived. An alarm that is due at once
    therefore rings exactly when nothing else can run.

    Attributes:
        project: The folder relative to which source files are named.
        has_lines: Says by its path whether a compiled program gets places at its source lines. While it is
            None, there are only stalls and this object is false, so that the node runs at full speed.
        locate: Returns the original of a Python file, of which the node's folder may have a copy.
        has_agents: Whether the node's Python programs start an agent that listens for holds.
        is_in_target: False under `demi test`. A target counts no hang while a hold lasts.
        unresolved: The holds at Python lines that a user has named, and no thread has reached yet.
        listeners: The agents' threads that wait for a change of the plan.
        spin_loops: A place in each loop that never waits.
        taken: The holds that have taken effect, in order.
        main: The process whose threads are named without a prefix.
        is_open: Whether programs may pass the gate; see `requests.py`.
        runners: The test runners that have announced themselves before the gate.
        tools: The build tools that have announced themselves instead of running their tests.
        installers: The names of the tools that have started and install packages, such as tox.
        lost_runners: The commands of the runners that have started without the agents, during a listing.
        chosen_runner: The number of the runner that waits at the gate, counted from 1, or 0 if none does.
        with_fixtures: The tests that use a fixture of the project's whose scope is a module or more.
        is_preparing: Whether the test is to stop at the gate again, once it has those fixtures.
        lacks_plan: Whether fixtures have run, but the test has not begun. Their processes wait for it.
        chance: If it is not 0, the seed for the test's random numbers.
        may_skip_idle_rounds: Whether the node's program needs no attention while it has no holds.
        began: The virtual time at which the test began, in nanoseconds.
        since: How many seconds after that the visits of places in machine code begin to count.
        is_early: Whether that time is still to come.
        has_failed: Whether the test has told its runner of a failure. Its cleanup may still be running.
        ends_at_failure: Whether the run is to end at that moment.
    """

    def __init__(
        self, node: ProcessNode, project: str, has_lines: Callable[[str], bool] | None = None
    ) -> None:
        self.node = node
        self.project = project
        self.has_lines = has_lines
        self.locate: Callable[[Thread, str], str] = _as_it_is
        self.has_agents = False
        self.is_in_target = True
        self.unresolved: list[Hold] = []
        self.loaded_files: dict[str, None] = {}
        self.listeners: list[Thread] = []
        self.up_to_date: set[int] = set()  # the numbers of the processes whose agents have the plan
        self.at: int | None = None
        self.armed: dict[Place, list[Hold]] = {}
        self.yielding: list[Hold] = []
        self.spin_loops: tuple[Place, ...] = ()
        self.survey: Survey | None = None
        self.taken: list[TakenHold] = []
        self.main: Process | None = None
        self.is_open = True
        self.watches_calls = False
        self.stops = 0  # at breakpoints so far, which is part of a run's cost
        self.counts: dict[object, int] = {}
        self.gate: Thread | None = None
        self.gate_state: tuple[list[Any], bytes] | None = None
        self.tests: list[str] | None = None
        self.runners: list[Announcement] = []
        self.tools: list[ToolStart] = []
        self.installers: list[str] = []
        self.lost_runners: list[str] = []
        self.chosen_runner = 1
        self.with_fixtures: frozenset[str] = frozenset()
        self.is_preparing = False
        self.lacks_plan = False
        self.chance = 0
        self.may_skip_idle_rounds = False
        self.began = 0
        self.since = 0.0
        self.is_early = False
        self.test = ""
        self.result: list[str] | None = None
        self.has_failed = False
        self.ends_at_failure = False
        self.draw_log: DrawLog | None = None
        self.checks_leaks = False
        self.leaks: list[Any] = []
        self._waiting: list[_Waiting] = []
        self._last_thread = ""
        node.alarms.append(self)

    def __bool__(self) -> bool:
        return self.has_lines is not None

    @property
    def needs_every_stop(self) -> bool:
        """Whether the machine-code loop must stay off, since it would pass places unnoticed."""
        if not self.may_skip_idle_rounds:
            return bool(self)
        has_holds = self.armed or self.yielding or self.spin_loops
        return bool(has_holds or self.survey or self.checks_leaks)

    @property
    def elapsed(self) -> float:
        """The virtual seconds since the test began."""
        return (self.node.time.now - self.began) / 1e9

    def arm(self, hold: Hold) -> None:
        """Let a hold take effect when its visit comes."""
        if hold.file:
            self.armed.setdefault(hold.place, []).append(hold)
        else:
            self.yielding.append(hold)

    def prefix_of(self, process: Process) -> str:
        """Return how the names of a process's threads begin."""
        return "" if process is (self.main or self.node.main) else f"process {process.ordinal}: "

    def count(self, key: object) -> int:
        """Count a visit, and return its number."""
        self.counts[key] = nth = self.counts.get(key, 0) + 1
        return nth

    def is_switch(self, thread: str) -> bool:
        """Note that a thread runs, and return whether another one did before."""
        last = self._last_thread
        self._last_thread = thread
        return last != thread

    def visit(self, visit: Visit) -> TakenHold | None:
        """Record a visit, and return the hold that takes effect at it. The caller makes the thread wait."""
        if self.survey is not None and len(self.survey.visits) < MAX_SURVEYED_VISITS:
            is_own = is_in_project(visit.path, self.project)
            self._record(self.survey, visit._replace(is_own=is_own, seconds=self.elapsed))
        hold = self._find_hold(visit)
        self.note_moment("runs" if hold is None else "held", visit)
        if hold is None:
            return None
        taken = TakenHold(visit, hold.seconds, hold.rank)
        self.taken.append(taken)
        self.node.past.append((visit.place, visit.thread, visit.nth))
        self.node.stall_notes.append(taken.describe())
        if taken.seconds and self.is_in_target:
            self.node.stalled.append((self.due_of(taken), ""))
        return taken

    def note_moment(self, action: Literal["runs", "held", "resumes"], visit: Visit) -> None:
        """Add to the survey's timeline, if it has one."""
        if self.survey is not None and self.survey.timeline is not None:
            self.survey.timeline.append(Moment(action, visit, self.node.time.now))

    def _record(self, survey: Survey, visit: Visit) -> None:
        survey.visits.append(visit)
        if self.node.visits is not None and visit.place.is_line:
            # A message from another node can give any thread a rival.
            line = visit._replace(is_contended=True)
            self.node.visits.append(PlaceVisit(self.node.index, str(visit.place), 0, line=line))

    def stall(self, function: str, who: str, end: int) -> TakenHold:
        """Return the hold of a thread or goroutine that enters a function whose stall lasts until `end`."""
        visit = Visit(Place(ENTRY, 0, function), "", 1, 1, f"a {who}")
        self.taken.append(taken := TakenHold(visit, (end - self.node.time.now) / 1e9, 0))
        self.node.stall_notes.append(f"a {who} waits {taken.seconds:.3g} s before {function}")
        self.node.stalled.append((end, f"the stalled {who} may now enter {function}"))
        return taken

    def end_stalls(self) -> list[str]:
        """Forget the holds whose time is over, and return the lines about them for the log of this step."""
        node = self.node
        ended = [note for end, note in node.stalled if note and end <= node.time.now]
        node.stalled = [stall for stall in node.stalled if stall[0] > node.time.now]
        return ended

    def _find_hold(self, visit: Visit) -> Hold | None:
        for hold in self.armed.get(visit.place, ()):
            nth = visit.nth if hold.thread else visit.overall
            is_due = nth == hold.visit or (hold.visit == EVERY_VISIT and nth <= MAX_REPEATS)
            if is_due and hold.thread in ("", visit.thread):
                return hold
        if visit.is_contended and len(self.taken) < MAX_YIELDS:
            for hold in self.yielding:
                if hold.thread in (visit.thread, kind_of(visit.thread)):
                    return hold
        return None

    def end_slice(self, visit: Visit) -> TakenHold | None:
        """Return the wait that ends the time slice of a thread in a spin loop, if that is due.

        A real scheduler would preempt it, too. The waits grow, so that what it waits for soon happens.
        """
        if visit.place not in self.spin_loops or visit.nth % _SLICE_VISITS:
            return None
        seconds = _FIRST_SLICE_SECONDS * 2 ** min(visit.nth // _SLICE_VISITS, _MAX_SLICE_DOUBLINGS)
        return TakenHold(visit, seconds, SLICE_RANK)

    def is_awaited(self, place: Place, visits: int) -> bool:
        """Return whether a hold may still take effect at a place that has had so many visits."""
        holds = self.armed.get(place, ())
        return place in self.spin_loops or any(
            visits < (hold.visit or MAX_REPEATS) for hold in holds
        )

    def due_of(self, taken: TakenHold) -> int:
        """Return the virtual time at which a hold that begins now may end."""
        is_line = self.is_in_target and taken.visit.place.is_line and not self.yielding
        return self.node.time.now + round((taken.seconds or _MOMENT_SECONDS * is_line) * 1e9)

    def note_resumption(self, taken: TakenHold) -> None:
        """Log that a hold has ended."""
        if taken.rank == SLICE_RANK or taken.visit.place.file == ENTRY:
            return
        self.note_moment("resumes", taken.visit)
        verb = "arrives" if taken.visit.place.file == LOOPBACK else "resumes"
        self.node.stall_notes.append(f"{taken.visit.who} {verb}")

    def suspend(self, taken: TakenHold, resume: Callable[[], object]) -> None:
        """Call `resume` when a hold is over."""
        number = self.count("suspensions")
        self._waiting.append(_Waiting(taken.rank, number, self.due_of(taken), resume, taken))
        self.at = min(waiting.due for waiting in self._waiting)

    def suspend_thread(self, taken: TakenHold, thread: Thread) -> None:
        """Leave a thread stopped until its hold is over."""
        self.suspend(taken, partial(_resume, self.node, thread))

    def suspend_at_instruction(self, taken: TakenHold, thread: Thread) -> None:
        """The same for a thread that goes on from its registers, and not from a trapped system call."""
        thread.tracee.put()
        thread.aside = True
        self.suspend_thread(taken, thread)

    def ring(self, now: int) -> None:
        """End one of the holds that are due, if any is. Stalls end together."""
        while due := [waiting for waiting in self._waiting if waiting.due <= now]:
            first = min(due)
            self._waiting.remove(first)
            self.at = min((waiting.due for waiting in self._waiting), default=None)
            self.note_resumption(first.taken)
            first.resume()
            if first.taken.visit.place.file != ENTRY:
                return


def _as_it_is(thread: Thread, path: str) -> str:
    return path


def _resume(node: ProcessNode, thread: Thread) -> None:
    """Queue a held thread, unless it has gone with its process or in an `exec`."""
    if thread.process.threads.get(thread.tracee.tid) is thread:
        node.ready(thread)
