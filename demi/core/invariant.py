"""Invariants, violations and verdicts: what "wrong" means, checked at the start and after every step.

An invariant keeps what it remembers between steps in an immutable *memory* value that
it returns, so that a search may restore any earlier point.  A violation is identified by its *fingerprint*,
kind and role ("ElectionSafety"), never by node names or message text, so that minimizing neither changes to
another bug nor refuses a symmetric one.

Worlds show a node as a mapping, an object, a dataclass or a named tuple, and an invariant should not depend
on which; so a field is asked for as an attribute (`view["n1"].term`, `for node in view`), and a name that
does not exist is an error with the nearest name instead of a value that is silently absent.

Not here: what a node shows (`observe` of its world), linearizability of histories (`demi/history`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, NamedTuple, Protocol, runtime_checkable

from demi.core.calls import CallTree
from demi.core.errors import TargetError, nearest, user_line
from demi.core.events import FIRST_EXTERNAL, Event

CRASH = "crash"
"""The name of the built-in invariant that no handler raises."""
HANG = "hang"
"""Ends the fingerprint of an obligation that has made no progress within its limit."""


class Severity(StrEnum):
    """How a violation affects a search and its exit code, from the most to the least severe."""

    FAILURE = "failure"
    """Ends the search, with exit code 1."""
    POSSIBLE = "possible"
    """Needs a condition that the target did not choose. It is shown at once; the search continues."""
    NOTE = "note"
    """Is probably harmless. It is shown at the end of the search."""
    ACCEPTED = "accepted"
    """Is intended, as the user has declared. It is only counted, even in strict mode."""

    def fails(self, strict: bool = False) -> bool:
        """Tell whether a violation of this severity ends a search and makes it fail."""
        return self is Severity.FAILURE or (strict and self is not Severity.ACCEPTED)

    @property
    def label(self) -> str:
        """The word that introduces such a violation in the output."""
        return "VIOLATED" if self is Severity.FAILURE else self.name


@dataclass(frozen=True, slots=True)
class Detail:
    """Why an invariant does not hold.

    key: role part of the fingerprint (empty when the invariant has one way to fail); must not name
    nodes or values.  nodes: the nodes involved.  text: one line for people.
    loop: how many of the last steps a run can repeat for ever, 0 where that is not what is wrong.
    read: what the property had read when it failed, `n1.term`, the last one last; empty where unknown.
    rows: the same as the text, at length: (word, what was asked, what was answered).
    severity: see `Severity`.  rank: orders violations of one severity; the highest is shown first.
    condition: the assumption that the violation depends on, which makes a failure merely POSSIBLE.
    advice: shown verbatim below the finding, such as a configuration entry to paste.
    """

    nodes: tuple[str, ...]
    text: str
    key: str = ""
    loop: int = 0
    read: tuple[str, ...] = field(default=(), compare=False)
    rows: tuple[tuple[str, str, str], ...] = field(default=(), compare=False)
    severity: Severity = field(default=Severity.FAILURE, compare=False)
    rank: int = field(default=0, compare=False)
    condition: str = field(default="", compare=False)
    advice: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken invariant after step `step` (the index of the last event, from 0)."""

    invariant: str
    detail: Detail
    step: int

    @property
    def fingerprint(self) -> str:
        """`ElectionSafety` or `crash/KeyError@on_message:5f21`: equal for the same bug elsewhere."""
        return f"{self.invariant}/{self.detail.key}" if self.detail.key else self.invariant

    @property
    def severity(self) -> Severity:
        """How much this violation counts. A failure that has a condition is only possible."""
        conditional = self.detail.condition and self.detail.severity is Severity.FAILURE
        return Severity.POSSIBLE if conditional else self.detail.severity

    def with_condition(self, condition: str) -> Violation:
        """Return this violation as one that occurs only under a condition."""
        return replace(self, detail=replace(self.detail, condition=condition))


def worst_first(violation: Violation) -> tuple[int, int]:
    """Return the sort key that puts the most severe violation first."""
    return list(Severity).index(violation.severity), -violation.detail.rank


def as_columns(rows: Sequence[tuple[str, str, str]], width: int = 0) -> list[str]:
    """The rows of a `Detail` below each other, as lines of at most so many cells, 0 for any."""
    left = max((len(asked) for _, asked, told in rows if told), default=0)
    label = max([WORD, *(len(word) + 2 for word, _, _ in rows)])
    if width:
        most = max((len(told) for _, _, told in rows), default=0)
        left = min(left, max(width - label - 2 - most, LEFT))
    lines = []
    for word, asked, told in rows:
        text = f"{_cut(asked, left) if told and width else asked:<{left}}  {told}".rstrip()
        lines.append(_cut(f"{word:<{label}}{text}", width or len(text) + label))
    return lines


WORD, LEFT = 10, 40  # cells of the first column, and of the second one at least


def _cut(text: str, width: int) -> str:
    return text if len(text) <= width else text[: width - 1] + "…"


def same_bug(recorded: str, seen: str) -> bool:
    """Is a violation the one that a trace names?  recorded, seen: fingerprints.

    Older traces name a crash without its line, which any line of that function then is.
    """
    return recorded == seen or (
        recorded.startswith(CRASH + "/") and ":" not in recorded and seen.startswith(recorded + ":")
    )


class Verdict(StrEnum):
    """What a run or a search says; never just true or false.  Each is equal to its text."""

    VIOLATED = "violated"
    NOT_FOUND = "not found within the budget"
    EXHAUSTED = "exhausted"
    DIVERGED = "diverged"

    @property
    def of_run(self) -> str:
        """The same for a single run: one that breaks nothing is a passing run."""
        return "no violation" if self is Verdict.NOT_FOUND else self.value


def violation_to_json(violation: Violation) -> dict[str, Any]:
    """The footer form; see docs/trace-format.md."""
    detail = violation.detail
    loop = {"loop": detail.loop} if detail.loop else {}
    read = {"read": list(detail.read)} if detail.read else {}
    rows = {"rows": [list(row) for row in detail.rows]} if detail.rows else {}
    grading = {
        "severity": "" if violation.severity is Severity.FAILURE else violation.severity.value,
        "rank": detail.rank,
        "condition": detail.condition,
        "advice": detail.advice,
    }
    return {
        "invariant": violation.invariant,
        "key": violation.detail.key,
        "step": violation.step,
        "nodes": list(violation.detail.nodes),
        "text": violation.detail.text,
        **loop,
        **read,
        **rows,
        **{key: value for key, value in grading.items() if value},
    }


def violation_from_json(data: Mapping[str, Any]) -> Violation:
    """The inverse of `violation_to_json`."""
    detail = Detail(
        tuple(data["nodes"]), str(data["text"]), str(data["key"]), int(data.get("loop", 0)),
        tuple(map(str, data.get("read", ()))),
        tuple((str(word), str(asked), str(told)) for word, asked, told in data.get("rows", ())),
        Severity(data.get("severity", Severity.FAILURE)), int(data.get("rank", 0)),
        str(data.get("condition", "")), str(data.get("advice", "")),
    )  # fmt: skip
    return Violation(str(data["invariant"]), detail, int(data["step"]))


Duty = tuple[int, int, int, str]
"""What goes on in a system: messages of one type on one link, one timer, or one repair."""


class Moment(NamedTuple):
    """A state of a world, and how it came about, for properties of runs that never end.

    due: what may happen and, if it stays possible, sooner or later does: messages, timers, and the restart
    or heal that belongs to a fault; other inputs and faults need not come.  taken: what the last step was.
    state: a digest of all, b"" where it was not asked for; from equal states a run can go on alike.
    """

    due: tuple[Duty, ...]
    taken: Duty
    state: bytes


class NoField(TargetError, AttributeError):
    """A node does not show a field; `hasattr(node, FIELD)` is false, and `getattr` returns its default."""


class NodeView:
    """What a node shows now.  It is false while the node is down or starts, and then has no fields.

    `node.name` is the node's name; `node.FIELD` and `node["FIELD"]` are what it shows, the second also for a
    field that is called `name`, for a key that is no word, and for a position in a tuple.
    Raises TargetError for a field that the node does not show, or while it is down.
    """

    __slots__ = ("_name", "_state")

    def __init__(self, name: str, state: Any) -> None:
        self._name = name
        self._state = state

    @property
    def name(self) -> str:
        return self._name

    def __bool__(self) -> bool:
        return self._state is not None

    def __getattr__(self, field: str) -> Any:
        if field.startswith("__"):  # asked by Python itself (copy, pickle), not by an invariant
            raise AttributeError(field)
        state = self._up(field)
        if isinstance(state, Mapping):
            if field in state:
                return state[field]
        elif hasattr(state, field):
            return getattr(state, field)
        raise self._unknown(field, state)

    def __getitem__(self, key: Any) -> Any:
        state = self._up(key)
        if isinstance(state, Mapping):
            if key in state:
                return state[key]
        elif isinstance(key, str):
            if hasattr(state, key):
                return getattr(state, key)
        elif isinstance(state, Sequence) and key in range(-len(state), len(state)):
            return state[key]
        raise self._unknown(key, state)

    def __repr__(self) -> str:
        return f"<{self._name} {self._state!r}>" if self else f"<{self._name} down>"

    def _up(self, field: object) -> Any:
        if self._state is None:
            raise NoField(
                f"{field!r} of {self._name} was read while {self._name} is not up",
                where=user_line(),
                remedy=f'test `if view["{self._name}"]` first; `for node in view` passes over nodes '
                "that are down or still start",
            )
        return self._state

    def _unknown(self, field: object, state: Any) -> NoField:
        known = _fields(state)
        remedy = (
            f"{nearest(str(field), known)}; what a property or method computes, @target.observe can show"
            if known
            else "a node shows the attributes of self, a service those of what it returns or of host.state:"
            " set them before it first waits"
        )
        yet = "" if known else " yet"
        return NoField(
            f"{self._name} shows no field {field!r}{yet}", where=user_line(), remedy=remedy
        )


class Fault(NamedTuple):
    """A fault that is in force, as listed by `View.faults`."""

    kind: str
    """`crash`, `cut`, `pause`, `delay` and so on."""
    nodes: tuple[str, ...]
    until: float
    """The virtual time at which it ends by itself; infinite if it needs a repair."""
    is_final: bool = False
    """It is a crash that no restart will follow."""


class RunFacts(Protocol):
    """What the scheduler knows about the run that a view shows."""

    steps: int

    def now(self) -> float:
        """Return the virtual time in seconds: that of the latest clock, if each node has one."""

    def faults(self) -> Sequence[Fault]:
        """Return the faults that are in force."""

    def steps_since_fault(self) -> int:
        """Return how many steps have been taken since a fault last began or was repaired."""

    def printed(self, node: int) -> list[str]:
        """Return the lines that a node has printed."""

    def enabled(self) -> Sequence[Event]:
        """Return the events that may happen now."""

    def due(self, timer: Event) -> float:
        """Return the virtual time at which an armed timer is due."""


class View:
    """What invariants see of a world; one persistent object per run, valid until the next step.

    names: of the nodes, which other methods know by their index.  touched: indices of the nodes that the last
    step may have changed; before the first step, of all.  Worlds inherit it.
    """

    __slots__ = ("facts",)

    names: Sequence[str]
    touched: Sequence[int]
    facts: RunFacts
    """Set by the session that runs the world."""

    def run_facts(self) -> RunFacts:
        """Return the facts of the run. They change with every step, so every step is then checked."""
        if not hasattr(self, "facts"):
            raise TargetError("this view belongs to no run, so it has no time, faults or output")
        self.ask_every_step()
        return self.facts

    @property
    def now(self) -> float:
        """The virtual seconds since the run began."""
        return self.run_facts().now()

    @property
    def events(self) -> int:
        """The number of events that have happened."""
        return self.run_facts().steps

    @property
    def faults(self) -> Sequence[Fault]:
        """The faults that are in force: crashes, cuts, pauses, delays and failing disks."""
        return self.run_facts().faults()

    def printed(self, name: str) -> list[str]:
        """Return every line that a node has printed or logged, including those before a restart."""
        return self.run_facts().printed(self.names.index(self[name].name))

    def state(self, node: int) -> Any:
        """What the target's `observe` says of a node now; None while it is down or not started."""
        raise NotImplementedError

    def __getitem__(self, name: str) -> NodeView:
        """A node by name: `view["n1"].term`.  Raises TargetError for a name that no node has."""
        names = self.names
        if name not in names:
            raise TargetError(
                f"no node {name!r}", where=user_line(), remedy=nearest(str(name), list(names))
            )
        return NodeView(name, self.state(names.index(name)))

    def __iter__(self) -> Iterator[NodeView]:
        """The nodes that are up, in the order of `names`."""
        for node, name in enumerate(self.names):
            state = self.state(node)
            if state is not None:
                yield NodeView(name, state)

    def finished_nodes(self) -> Collection[int]:
        """Return the indices of the nodes whose program has exited normally.

        Such a node keeps showing its final output, although nothing runs there any more.
        """
        return ()

    def has_finished(self, name: str) -> bool:
        """Return whether the program of a node has exited normally (`Server(ends=True)`)."""
        return self.names.index(self[name].name) in self.finished_nodes()

    def quiescent(self) -> bool:
        """Can nothing happen now by itself: no message arrive, no timer fire?

        Raises TargetError in a world that does not say.
        """
        raise TargetError(
            "this world does not say when nothing can happen any more",
            remedy="check the invariant after every step instead",
        )

    @property
    def calls(self) -> CallTree:
        """The calls between services so far.  Raises TargetError in a world that knows of none."""
        raise TargetError(
            "this world does not know which request causes which",
            where=user_line(),
            remedy="calls are known between services that speak HTTP/1.1",
        )

    def moment(self, whole: bool = True) -> Moment | None:
        """This state as a `Moment`; None in a world that cannot say whether it was there before.

        whole: with the digest of the state, which takes as long as some steps.
        """
        return None

    def asks_every_step(self) -> bool:
        """Does somebody watch for quiescence, as far as is known?"""
        return True

    def ask_every_step(self) -> None:
        """From now on a step that changes nothing of what its node shows counts as touching it, too.

        What watches for quiescence needs that: the step that reaches it may change nothing else.
        """


class _ReadNode(NodeView):
    """A `NodeView` that notes which fields are read."""

    __slots__ = ("_read",)

    def __init__(self, name: str, state: Any, read: dict[tuple[str, str], None]) -> None:
        super().__init__(name, state)
        self._read = read

    def _up(self, field: object) -> Any:
        key = self._name, str(field)
        self._read.pop(key, None)  # the last one last
        self._read[key] = None
        return super()._up(field)


class ViewWrapper(View):
    """A view that forwards everything to another one; subclasses change a part of it."""

    def __init__(self, view: View) -> None:
        self._view = view
        self.names, self.touched = view.names, view.touched

    def state(self, node: int) -> Any:
        return self._view.state(node)

    def run_facts(self) -> RunFacts:
        return self._view.run_facts()

    def finished_nodes(self) -> Collection[int]:
        return self._view.finished_nodes()

    def quiescent(self) -> bool:
        return self._view.quiescent()

    @property
    def calls(self) -> CallTree:
        return self._view.calls

    def moment(self, whole: bool = True) -> Moment | None:
        return self._view.moment(whole)


class ReadView(ViewWrapper):
    """A view that notes what is read.  read: (node, field), in order."""

    def __init__(self, view: View) -> None:
        super().__init__(view)
        self.read: dict[tuple[str, str], None] = {}

    def __getitem__(self, name: str) -> NodeView:
        found = self._view[name]
        return _ReadNode(found._name, found._state, self.read)

    def __iter__(self) -> Iterator[NodeView]:
        for node in self._view:
            yield _ReadNode(node._name, node._state, self.read)


class RunningOnlyView(ViewWrapper):
    """A view in which a node whose program has finished is down, like one that has crashed."""

    def state(self, node: int) -> Any:
        return None if node in self._view.finished_nodes() else self._view.state(node)


def is_quiescent(enabled: Sequence[Event]) -> bool:
    """Is no message or timer among the enabled events?  What only the outside does does not count."""
    return not enabled or enabled[0][0] >= FIRST_EXTERNAL


def _fields(state: Any) -> list[str]:
    if isinstance(state, Mapping):
        return [str(key) for key in state]
    named = getattr(state, "_fields", None) or [
        *getattr(state, "__dict__", ()),
        *getattr(type(state), "__slots__", ()),
    ]
    return [name for name in named if not name.startswith("_")]


Memory = Any


class Invariant(Protocol):
    """A property of every reachable state.

    name: CamelCase, the first part of the fingerprint.  doc: one line.
    """

    @property
    def name(self) -> str: ...

    @property
    def doc(self) -> str: ...

    def start(self) -> Memory:
        """The memory of a run without steps; immutable."""

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Look at the touched nodes; return the new memory and, when broken, why.

        Called at the start, and after every step that touched a node.
        """


@runtime_checkable
class Symmetric(Protocol):
    """An invariant that does not tell nodes apart and can say what it remembers of renamed ones."""

    def permuted(self, memory: Memory, where: Sequence[int]) -> Memory:
        """The memory if node i were node `where[i]`."""


@runtime_checkable
class Local(Protocol):
    """An invariant that says whether one order of independent steps shows all it can see.

    local: it looks at one node at a time, or at what nodes ever were (two leaders of a term, ever),
    never at what several nodes are at one moment.
    """

    local: bool


@runtime_checkable
class Conditional(Protocol):
    """An invariant that says when it has something to judge, so that a hunt can tell that it never had.

    premise(view): is it so now?  None: always.
    """

    @property
    def premise(self) -> Callable[[View], bool] | None: ...


@dataclass(frozen=True, slots=True)
class StateInvariant:
    """An invariant without memory from a plain function `look(view) -> Detail | None`.

    local: see `Local`.  premise: see `Conditional`.
    """

    name: str
    doc: str
    look: Callable[[View], Detail | None]
    local: bool = False
    premise: Callable[[View], bool] | None = None

    def start(self) -> Memory:
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        return memory, self.look(view)

    def permuted(self, memory: Memory, where: Sequence[int]) -> Memory:
        """See `Symmetric`."""
        return memory


@dataclass(frozen=True, slots=True)
class Failure:
    """A handler raised: the node is down from here on.

    where: function and line, never a path.  function: where it was raised.  line: a short digest of the text
    of the program's own line, "" where there is none; unlike its number it survives edits elsewhere.
    """

    node: str
    error: str
    where: str
    message: str
    function: str = ""
    line: str = ""

    def detail(self) -> Detail:
        """As the violation of kind `crash`."""
        where = "" if self.where.startswith("?") else f" in {self.where}"
        text = f"{self.node} raised {self.error}{where}: {self.message}"
        place = f"{self.function}:{self.line}" if self.line else self.function
        return Detail((self.node,), text, f"{self.error}@{place}")


def memories(invariants: Sequence[Invariant]) -> list[Memory]:
    """The starting memories of several invariants."""
    return [invariant.start() for invariant in invariants]


def check_start(
    invariants: Sequence[Invariant], view: View
) -> tuple[list[Memory], Violation | None]:
    """Check the starting state: the memories from there on, and what is broken before any step."""
    memory = memories(invariants)
    return memory, check_all(invariants, view, memory, 0)


def check_all(
    invariants: Sequence[Invariant], view: View, memory: list[Memory], step: int
) -> Violation | None:
    """Check each invariant in order, updating `memory` in place; the first broken one wins.

    A step that touched no node shows an invariant nothing new, so nobody is asked.
    """
    if not view.touched:
        return None
    for position, invariant in enumerate(invariants):
        memory[position], detail = invariant.check(view, memory[position])
        if detail is not None:
            return Violation(invariant.name, detail, step)
    return None
