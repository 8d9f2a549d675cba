"""Find the source lines that change what a violation depends on, by replaying a trace under a tracer.

- While a thread is preempted, these are the lines of other threads that change an object which it uses.
- Without a preemption, a thread or task may read a variable, wait, and then write it although another
  has written it meanwhile. These three lines are found.
- For an actor, they are the lines of its last step that change it.
"""

from __future__ import annotations

import dis
import sys
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, lru_cache
from itertools import groupby, islice, zip_longest
from pathlib import Path
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any, NamedTuple

import msgspec

from demi.core.errors import TargetError, is_user_file
from demi.core.locations import CANCELLED, CHANGES, PREEMPTED, READS, CodePoint, Suspension
from demi.debugger.step_lines import find_step_lines
from demi.debugger.tracing import Tracing
from demi.interpose.python.inspection import (
    Inside,
    ObservedNodes,
    WithoutTasks,
    inside,
    program_stack,
    stack_from,
)
from demi.render.cause import find_sites, racing_statements
from demi.scheduler.execute import Subject, with_config
from demi.scheduler.replay import replay
from demi.scheduler.sources import is_installed
from demi.trace.locations import LOCATIONS, Location, SourceFiles, locations_in
from demi.trace.model import Trace

NETWORK_STEPS_MAX = 5000
"""A controller's discovery alone takes hundreds of steps, but few of them run its application."""
STEPS_MAX = 500
"""Longer traces are left as they are."""
FRAMES_WATCHED = 4
WATCHES_MAX = 80
ELEMENTS_MAX = 64
CHECKS_MAX = 5000
"""After so many lines of one step, the rest of it runs unobserved."""
CHANGES_PER_STEP = 3
_CONTAINERS = (dict, list, set, deque)
_NO_FALL_THROUGH = (
    "JUMP_FORWARD",
    "JUMP_BACKWARD",
    "RETURN_VALUE",
    "RETURN_CONST",
    "RAISE",
    "RERAISE",
)


ChooseFrames = Callable[[int, Sequence[FrameType]], Sequence[FrameType]]


class _Finding(NamedTuple):
    """A source location that is to be added to a step of the trace."""

    step: int
    kind: str
    name: str
    stack: tuple[CodePoint, ...]


class _Watch(NamedTuple):
    """A variable, or an attribute of one. It is looked up anew each time, so it keeps nothing alive."""

    variables: Mapping[str, object]
    path: tuple[str, ...]
    user: FrameType | None = None
    """The suspended frame that uses the variable."""

    def read(self) -> dict[str, object]:
        """Return a change-detecting fingerprint of the watched value and of each of its attributes, keyed
        by dotted name such as `self.term`.
        """
        value = self.variables.get(self.path[0])
        for name in self.path[1:]:
            value = _attributes(value).get(name)
        label = ".".join(self.path)
        parts = {f"{label}.{name}": _identity(part) for name, part in _attributes(value).items()}
        return {label: _identity(value), **parts}


def _attributes(value: object) -> Mapping[str, object]:
    """Return an object's own attributes without running any of its code."""
    kind = type(value)
    if issubclass(kind, (type, ModuleType, FunctionType)) or kind.__module__.startswith(
        ("demi.interpose", "logging", "threading")
    ):
        return {}
    try:
        attributes = object.__getattribute__(value, "__dict__")
    except AttributeError:
        return {}
    return attributes if type(attributes) is dict else {}


def _identity(value: Any) -> object:
    """Return something that differs once a value has been replaced, or a container has been modified."""
    if type(value) in (int, float, str, bytes):
        return value
    kind = next((kind for kind in _CONTAINERS if issubclass(type(value), kind)), None)
    if kind is None:
        return id(value)
    elements = dict.values(value) if kind is dict else kind.__iter__(value)
    return id(value), kind.__len__(value), [*map(id, islice(elements, ELEMENTS_MAX))]


def _watches_of(
    variables: Mapping[str, object], names: Iterable[str], user: FrameType | None = None
) -> Iterator[_Watch]:
    """Yield a watch for each named variable, and for each of its attributes that is itself an object."""
    for name in filter(variables.__contains__, names):
        yield _Watch(variables, (name,), user)
        for key, part in _attributes(variables[name]).items():
            if _attributes(part):
                yield _Watch(variables, (name, key), user)


def _last_read(frame: FrameType, name: str) -> CodePoint | None:
    """Return the last line that loads a variable or attribute on a way to where a frame stands."""
    code = frame.f_code
    last = name.rpartition(".")[2]
    for instruction in reversed([*dis.get_instructions(code)]):
        if (
            instruction.offset < frame.f_lasti
            and instruction.opname.startswith(
                ("LOAD_ATTR", "LOAD_METHOD") if "." in name else "LOAD"
            )
            and instruction.argval == last
            and instruction.positions is not None
            and _leads_to(code, instruction.offset, frame.f_lasti)
        ):
            return CodePoint(code.co_filename, instruction.positions.lineno or 0, code.co_qualname)
    return None


@lru_cache(maxsize=256)
def _leads_to(code: CodeType, start: int, goal: int) -> bool:
    """Return whether execution can get from one bytecode offset to a later one within one loop iteration.

    It cannot if `start` lies in a branch that ends with `continue` or `return`, or in the `if` whose
    `else` holds `goal`.
    """
    bytecode = dis.Bytecode(code)
    handlers = bytecode.exception_entries  # type: ignore[attr-defined]
    instructions = [*bytecode]
    successors: dict[int, list[int]] = {}
    for instruction, following in zip_longest(instructions, instructions[1:]):
        offset = instruction.offset
        targets = [handler.target for handler in handlers if handler.start <= offset < handler.end]
        if instruction.opcode in dis.hasjrel:
            targets.append(instruction.argval)
        if following is not None and not instruction.opname.startswith(_NO_FALL_THROUGH):
            targets.append(following.offset)
        successors[offset] = targets
    reached = {start}
    pending = [start]
    while pending:
        new = {target for target in successors[pending.pop()] if target > start} - reached
        reached |= new
        pending += new
    # `f_lasti` may point into the inline cache that follows an instruction.
    return max(offset for offset in successors if offset <= goal) in reached


def _writing_lines(code: CodeType, name: str) -> set[int | None]:
    """Return the lines that assign to a variable or attribute, or to an element of it."""
    opcodes: defaultdict[int | None, set[str]] = defaultdict(set)
    for instruction in dis.get_instructions(code):
        is_named = instruction.argval == name.rpartition(".")[2]
        if instruction.positions is not None and (is_named or instruction.opname == "STORE_SUBSCR"):
            opcodes[instruction.positions.lineno].add(instruction.opname)
    return {
        line
        for line, names in opcodes.items()
        if names & {"STORE_ATTR", "STORE_GLOBAL"} or ("STORE_SUBSCR" in names and len(names) > 1)
    }


class _Change(NamedTuple):
    """A line that has changed a watched object."""

    step: int
    name: str
    stack: tuple[CodePoint, ...]
    rank: int
    """The position of the watch. Those of a thread's innermost frame come first."""
    user: int
    """The id of the suspended frame that uses the object."""
    is_own: bool
    """Whether that frame's thread has resumed and made the change itself."""
    read: CodePoint | None
    """Where that frame has read the object before it was suspended."""


class _ChangeTracer:
    """Compares the objects that suspended frames use after each line of the program.

    `choose_frames` selects those frames, given a step and the frames of a thread from the innermost on.
    Without it, the node itself is watched in the last step.
    """

    def __init__(
        self,
        trace: Trace,
        nodes: Inside,
        choose_frames: ChooseFrames | None,
        is_traced: Callable[[str], bool],
    ) -> None:
        """Prepare to trace a replay of `trace`, in the files for which `is_traced` is true."""
        self._trace = trace
        self._nodes = nodes
        self._choose_frames = choose_frames
        self._is_traced = cache(is_traced)
        self._tracing = Tracing(
            lambda code: self._is_traced(code.co_filename), self._on_trace_event
        )
        self._watches: list[_Watch] = []
        self._line: tuple[FrameType, int] | None = None  # the line that is running
        self._step = self._checks = 0
        self._last_steps: dict[int, int] = {}  # by node
        self.changes: list[_Change] = []
        self.suspended_in: dict[int, int] = {}
        """The step in which each frame, by its id, came to the line at which it was last seen."""
        self._overwrites: dict[tuple[int, int | None], str] = {}  # by a frame's id and a line
        self._positions: dict[int, tuple[CodeType, int]] = {}

    def before(self, step: int) -> None:
        """Before a step runs, choose the variables to watch on its node, record their values, and start
        tracing if there are any.
        """
        names = self._trace.header.nodes
        name = self._trace.entries[step - 1].name.node
        if name not in names:
            return
        node = names.index(name)
        self._watches = [*islice(self._watches_in(step, node), WATCHES_MAX)]
        self._step = step
        self._checks = 0
        self._last_steps[node] = step
        self._values = [watch.read() for watch in self._watches]
        self._outer_frames = set(stack_from(sys._getframe()))
        if self._watches:
            self._tracing.begin()

    def _watches_in(self, step: int, node: int) -> Iterator[_Watch]:
        """Yield the variables to watch during a step.

        These are the ones that the node's suspended frames use or, for an actor, the actor itself in
        the last step.
        """
        if self._choose_frames is None:
            if step == len(self._trace):
                yield from _watches_of({"self": self._nodes.inside(node)}, ["self"])
            return
        for thread in self._nodes.resting(node):
            frames = [
                frame for frame in thread.frames[::-1] if is_user_file(frame.f_code.co_filename)
            ]
            for frame in self._choose_frames(step, frames)[:FRAMES_WATCHED]:
                if self._positions.get(id(frame)) != (frame.f_code, frame.f_lineno):
                    self._positions[id(frame)] = frame.f_code, frame.f_lineno
                    self.suspended_in[id(frame)] = self._last_steps.get(node, step)
                variables = dict(frame.f_locals)
                yield from _watches_of(variables, variables, frame)
                yield from _watches_of(frame.f_globals, frame.f_code.co_names, frame)

    def after(self, step: int) -> None:
        """Stop watching, and let go of the program's objects."""
        self._tracing.pause()
        self._check()
        self._watches = []
        self._line = None
        self._outer_frames = set()

    def end(self) -> None:
        """Remove the tracer."""
        self._tracing.end()

    def _on_trace_event(self, frame: FrameType, event: str, argument: object) -> object:
        """Handle a `sys.settrace` event in the user's code: check what the previous line has changed."""
        if self._checks > CHECKS_MAX:
            self._line = None
        elif self._watches and self._is_traced(frame.f_code.co_filename):
            self._check()
            # A lost update often writes the very value that is there, which no comparison would show.
            if event == "line" and (name := self._overwrites.pop((id(frame), frame.f_lineno), "")):
                stack = program_stack([frame])
                self.changes.append(_Change(self._step, name, stack, 0, id(frame), True, None))
            # What untraced code changes is attributed to the traced line that has called it.
            current = frame.f_back if event == "return" else frame
            while current is not None and not self._is_traced(current.f_code.co_filename):
                current = current.f_back
            if current in self._outer_frames:
                current = None
            self._line = (current, current.f_lineno) if current is not None else None
            return self._on_trace_event
        return None

    def _check(self) -> None:
        """Attribute any change of a watched object to the line that has just run."""
        self._checks += 1
        for rank, watch in enumerate(self._watches):
            old = self._values[rank]
            new = watch.read()
            self._values[rank] = new
            if new == old or self._line is None:
                continue
            frame, line = self._line
            frames = [caller for caller in stack_from(frame) if caller not in self._outer_frames]
            stack = program_stack(frames)
            if stack:
                stack = (stack[0]._replace(line=line), *stack[1:])
            name = next(key for key in (*new, *old) if old.get(key) != new.get(key))
            is_own = watch.user in frames
            read = _last_read(watch.user, name) if watch.user and not is_own else None
            if watch.user is not None and read is not None:
                for number in _writing_lines(watch.user.f_code, name):
                    self._overwrites[id(watch.user), number] = name
            if stack:
                self.changes.append(
                    _Change(self._step, name, stack, rank, id(watch.user), is_own, read)
                )


def _replay_traced(
    subject: Subject,
    trace: Trace,
    nodes: Inside,
    choose_frames: ChooseFrames | None,
    is_traced: Callable[[str], bool] = is_user_file,
) -> _ChangeTracer:
    """Replay a trace under a `_ChangeTracer` and return it.

    If the replay diverges, its changes are dropped.
    """
    outer_tracer = sys.gettrace()  # such as that of a coverage tool
    tracer = _ChangeTracer(trace, nodes, choose_frames, is_traced)
    try:
        if replay(subject, trace, before=tracer.before, after=tracer.after).divergence is not None:
            tracer.changes.clear()
    finally:
        tracer.end()
        sys.settrace(outer_tracer)
    return tracer


def _preempted_during(trace: Trace) -> dict[int, set[tuple[int, str]]]:
    """Return, by step, the lines and functions at which other threads of its node are preempted."""
    stops: dict[int, set[tuple[int, str]]] = {}
    waiting: list[tuple[Location, Sequence[str]]] = []  # with the events that may resume them
    for step, entry in enumerate(trace.entries, 1):
        locations = locations_in(entry.extra)
        if any(location.kind == CANCELLED for location in locations):
            waiting.clear()  # The cancellation is the conflict.
        waiting = [(location, armed) for location, armed in waiting if entry.id not in armed]
        frames = [location.frames[0] for location, _ in waiting if location.node == entry.name.node]
        if frames:
            stops[step] = {(frame.line, frame.function) for frame in frames}
        for location in locations:
            if location.kind == PREEMPTED:
                own = [timer for timer in entry.armed if f"!{location.task}:resume" in timer]
                waiting.append((location, own or entry.armed))
    return stops


def _changes_during_preemption(
    subject: Subject, trace: Trace, nodes: Inside, stops: Mapping[int, set[tuple[int, str]]]
) -> Iterator[_Finding]:
    """Yield the lines that change the variables of another thread while that thread is preempted."""

    def choose_frames(step: int, frames: Sequence[FrameType]) -> Sequence[FrameType]:
        """Select a thread's frames only if it stands at a line where it was preempted."""
        place = (frames[0].f_lineno, frames[0].f_code.co_qualname) if frames else None
        return frames if place in stops.get(step, ()) else ()

    changes = _replay_traced(subject, trace, nodes, choose_frames).changes
    for _, in_step in groupby(changes, key=lambda change: change.step):
        others = [change for change in in_step if not change.is_own]
        yield from _first_of_each(others, key=lambda change: (change.read is None, change.rank))


def _find_lost_update(subject: Subject, trace: Trace, nodes: Inside) -> Iterator[_Finding]:
    """Yield the last read, foreign write and own write of one variable in a function of the project."""

    def is_in_project(file: str) -> bool:
        return is_user_file(file) and not is_installed(Path(file))

    def choose_frames(step: int, frames: Sequence[FrameType]) -> Sequence[FrameType]:
        return [frame for frame in frames if is_in_project(frame.f_code.co_filename)]

    # Comparing after each line of a web framework and an HTTP client would take half a minute.
    tracer = _replay_traced(subject, trace, nodes, choose_frames, is_in_project)
    foreign: dict[tuple[int, str], _Change] = {}
    found: list[_Finding] = []
    for change in tracer.changes:
        key = change.user, change.name
        if not change.is_own:
            foreign[key] = change
        elif (other := foreign.pop(key, None)) and other.read:
            read_step = min(tracer.suspended_in[change.user], other.step)
            found = [
                _Finding(read_step, READS, change.name, (other.read,)),
                *(
                    _Finding(write.step, CHANGES, write.name, write.stack)
                    for write in (other, change)
                ),
            ]
    yield from found


def _changes_in_last_step(subject: Subject, trace: Trace, nodes: Inside) -> Iterator[_Finding]:
    """Replay a trace, and yield the source lines in its last step that make the first change to the
    actor's state or change a field that the violated invariant has read.
    """
    changes = _replay_traced(subject, trace, nodes, None).changes
    fields = (
        {field.rpartition(".")[2] for field in trace.violation.detail.read}
        if trace.violation
        else ()
    )
    telling = changes[:1] + [
        change for change in changes[1:] if change.name.rpartition(".")[2] in fields
    ]
    yield from _first_of_each(telling, key=lambda change: 0)


def _first_of_each(changes: Sequence[_Change], key: Callable[[_Change], Any]) -> Iterator[_Finding]:
    """Yield findings for up to `CHANGES_PER_STEP` changes, preferring those with the lowest `key`, with
    at most one for each source line and each variable. They keep their original order.
    """
    kept: list[_Change] = []
    for change in sorted(changes, key=key):
        if not any(
            change.name == earlier.name or change.stack[0] == earlier.stack[0] for earlier in kept
        ):
            kept.append(change)
    for change in sorted(kept[:CHANGES_PER_STEP], key=changes.index):
        yield _Finding(change.step, CHANGES, change.name, change.stack)


def with_changing_lines(subject: Subject, trace: Trace) -> Trace:
    """Return a violating trace with locations for the lines that change what the violation depends on."""
    nodes = inside(subject.world)
    if nodes is None or trace.violation is None or not 0 < len(trace) <= STEPS_MAX:
        return trace
    if stops := _preempted_during(trace):
        findings = _changes_during_preemption(subject, trace, nodes, stops)
    elif find_sites(trace).sites:
        return trace
    elif isinstance(nodes, WithoutTasks):
        findings = _changes_in_last_step(subject, trace, nodes)
    else:
        findings = _find_lost_update(subject, trace, nodes)
    return _with_findings(trace, findings)


def with_step_lines(subject: Subject, trace: Trace) -> Trace:
    """Return a violating trace with a line for each step, and the stack of its exception."""
    nodes = inside(subject.world)
    is_network = isinstance(nodes, ObservedNodes) and nodes.is_network
    most = NETWORK_STEPS_MAX if is_network else STEPS_MAX
    if nodes is None or trace.violation is None or not 0 < len(trace) <= most:
        return trace
    if racing_statements(trace):  # They say more, and tracing a web framework is slow.
        return trace
    if not is_network:
        return _with_findings(trace, map(_Finding._make, find_step_lines(subject, trace, nodes)))
    # The minimizer may have made the network smaller.
    with suppress(TargetError), with_config(subject, trace.header.config) as own:
        lines = find_step_lines(own, trace, ObservedNodes(own.world))
        return _with_findings(trace, map(_Finding._make, lines))
    return trace


def _with_findings(trace: Trace, findings: Iterable[_Finding]) -> Trace:
    """Return a trace with further locations."""
    entries = [*trace.entries]
    files = SourceFiles()
    names = trace.header.nodes
    for step, kind, name, stack in findings:
        entry = entries[step - 1]
        (location,) = files.encode(
            [Suspension(kind, names.index(entry.name.node), name, stack)], names
        )
        if location not in (known := entry.extra.get(LOCATIONS, [])):
            extra = {**entry.extra, LOCATIONS: [*known, location]}
            entries[step - 1] = msgspec.structs.replace(entry, extra=extra)
    return replace(trace, entries=tuple(entries))
