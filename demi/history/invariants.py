"""What histories of clients must satisfy: an order of all operations, or of all transactions.

*Linearizable* and *Transactional* are invariants, judged while the run goes on, at the step where an
operation ends.  Just-in-time configurations are an immutable value, so they *are* the
memory of the invariant; the run stops at the first return that no order explains, which is the smallest
failing prefix, and the minimizer then works on it as on any other violation.

The clients note what they do in a `Journal` and let `observe` show its `events`.  A client that comes back
after a crash is a new client; what it had under way may happen at any time.  Once a key needs more than
`CONFIGURATIONS_MAX` configurations nothing more is claimed about it.

*Transactions* are lists of steps (function, key, value): `append` with reads of whole lists, or `w` with
reads of single values, as Jepsen's tests write them.  Cycles explain what is wrong (`workloads.py`,
`cycles.py`); where there is none, a search for an order settles what cycles leave open, for the strictest
level only: a whole database is one object whose operations are transactions.  Not here: predicates, or
values that are written twice (they are refused).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from demi.core.errors import TargetError, UsageError
from demi.core.invariant import Detail, View
from demi.history.cycles import LEVELS, STRICT, cycles, in_order
from demi.history.just_in_time import PendingOperation, Sweep, beginning
from demi.history.linearizability import Judgement, PartFinding, check_linearizable, why, worst
from demi.history.models import Model
from demi.history.operations import FAIL, INVOKE, OK, ClientEvent, Journal, Operation, pair
from demi.history.transactions import APPEND, READ, WRITE, Anomaly, steps_of, was_told
from demi.history.workloads import LISTS, REGISTERS, ListAppend, RwRegister

LIST_APPEND, RW_REGISTER = "list-append", "rw-register"
WORKLOADS = (LIST_APPEND, RW_REGISTER)


def workload_of(operations: Sequence[Operation]) -> str:
    """The kind of transactions that these are.  Raises UsageError when they are neither or both."""
    used: set[str] = set()
    lists = False
    for one in operations:
        for f, _, value in steps_of(one):
            used.add(f)
            lists = lists or (f == READ and isinstance(value, tuple))
    if used <= {APPEND, READ} and (APPEND in used or lists or WRITE not in used):
        return LIST_APPEND
    if used <= {WRITE, READ}:
        return RW_REGISTER
    raise UsageError(
        f"no checker knows transactions with all of: {', '.join(sorted(used))}",
        remedy=f"{LIST_APPEND}: {APPEND}, {READ}; {RW_REGISTER}: {READ}, {WRITE}",
    )


def find_anomalies(
    operations: Sequence[Operation], level: str = STRICT, workload: str = ""
) -> list[Anomaly]:
    """What is wrong at that level: at most one cycle per component.  Raises UsageError.

    workload: one of `WORKLOADS`, "" for what the operations look like.
    """
    if level not in LEVELS:
        raise UsageError(f"unknown level {level!r}", remedy="known: " + ", ".join(LEVELS))
    if (workload or workload_of(operations)) == LIST_APPEND:
        lists = ListAppend(operations)
        found = cycles(operations, lists.graph(level), level, LISTS)
        return [*lists.faults(), *found, *lists.lost_updates(level)]
    registers = RwRegister(operations)
    found = cycles(operations, registers.graph(level), level, REGISTERS)
    return [*registers.faults(level), *found]


@dataclass(frozen=True, slots=True)
class Database:
    """All keys as one object; its state is the set of (key, value) that are there."""

    name: str = "database"
    functions: frozenset[str] = frozenset({"txn"})
    pure: frozenset[str] = frozenset()
    initial: Any = frozenset()

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        """The answer: what each step read, None for one that writes."""
        values, answer = dict(state), []
        for step, key, value in argument or ():
            if step == READ:
                answer.append(values.get(key))
                continue
            values[key] = value if step == WRITE else (*values.get(key, ()), value)
            answer.append(None)
        return frozenset(values.items()), answer

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """A list that is not there may be read as nothing or as an empty one."""
        return told is None or all(
            step != READ or value == found or (value in (None, ()) and found in (None, ()))
            for (step, _, value), found in zip(told, answer, strict=True)
        )

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Those of which no value was read."""
        known = list(operations)
        read: set[tuple[Any, Any]] = set()
        for one in known:
            for f, key, value in steps_of(one) if was_told(one) else ():
                if f == READ:
                    read.update(
                        (key, part) for part in (value if isinstance(value, tuple) else (value,))
                    )
        return frozenset(
            (one.f, one.argument)
            for one in known
            if not any(f != READ and (key, value) in read for f, key, value in one.argument or ())
        )


def find_order(operations: Sequence[Operation], seconds: float) -> PartFinding:
    """Is there one order of all transactions, in real time, that explains every read?

    What must come before what gives an order, which is tried first: it explains all histories of lists that
    have one.  Where it does not, keys that no transaction uses together are searched apart.
    """
    happened = [one for one in operations if one.status != FAIL]
    if _explains(happened):
        return PartFinding(Judgement.YES, operations=len(happened))
    parts = _parts(happened)
    whole = [replace(one, key=parts[at], argument=steps_of(one)) for at, one in enumerate(happened)]
    found = check_linearizable(Database(), whole, seconds=seconds)
    answer = worst(found)
    return replace(next(one for one in found if one.answer is answer), key=None)


def _explains(operations: Sequence[Operation]) -> bool:
    """Does the order that follows from what was read give every read?"""
    lists = workload_of(operations) == LIST_APPEND
    made = ListAppend(operations) if lists else RwRegister(operations)
    state: dict[Any, Any] = {}
    missing = {at for at, one in enumerate(operations) if one.status == OK}
    for at in in_order(operations, made.graph(STRICT)):
        one = operations[at]
        if one.status != OK and not made.happened(at):
            continue
        missing.discard(at)
        for f, key, value in steps_of(one):
            if f == WRITE:
                state[key] = value
            elif f == APPEND:
                state.setdefault(key, []).append(value)
            elif was_told(one):
                now = state.get(key)
                if (tuple(now) if isinstance(now, list) else now) != (
                    value or None if lists else value
                ):
                    return False
    return not missing


def _parts(operations: Sequence[Operation]) -> list[int]:
    """For each transaction the part that its keys are in: none uses keys of two parts."""
    above = list(range(len(operations)))

    def top(at: int) -> int:
        while above[at] != at:
            above[at] = at = above[above[at]]
        return at

    first: dict[Any, int] = {}
    for at, one in enumerate(operations):
        for _, key, _ in steps_of(one):
            above[top(at)] = top(first.setdefault(key, at))
    return [top(at) for at in range(len(operations))]


Read = Callable[[Any], Sequence[ClientEvent]]
"""From what `observe` says of a node to the events of its journal."""


def history_of(state: Any) -> Sequence[ClientEvent]:
    """The field `history`, a journal or its events; nothing for a node that has none."""
    found = state.get("history", ()) if isinstance(state, dict) else getattr(state, "history", ())
    return found.events if isinstance(found, Journal) else found


class _Progress(NamedTuple):
    """How much of a node's journal was read.  life: how often it came back with a new one."""

    read: int = 0
    life: int = 0


def fresh(
    view: View, progress: tuple[_Progress, ...], read: Read
) -> tuple[tuple[_Progress, ...], list[tuple[str, ClientEvent]]]:
    """What the touched nodes noted since: (progress, [(node, event with its full process name)])."""
    found: list[tuple[str, ClientEvent]] = []
    if not progress:
        progress = tuple(_Progress() for _ in view.names)
        if read is history_of:
            _expect_journals(view)
    for node in view.touched:
        if node < 0:
            continue
        state = view.state(node)
        seen = progress[node]
        if state is None:
            if seen.read:
                progress = _put(progress, node, _Progress(0, seen.life + 1))
            continue
        events = read(state)
        if len(events) == seen.read:
            continue
        if len(events) < seen.read:  # another object: it crashed and is back
            seen = _Progress(0, seen.life + 1)
        name = view.names[node] + "'" * seen.life
        for event in events[seen.read :]:
            process = f"{name}/{event.process}" if event.process else name
            found.append((view.names[node], event._replace(process=process)))
        progress = _put(progress, node, _Progress(len(events), seen.life))
    return progress, found


def _expect_journals(view: View) -> None:
    """Raises TargetError when all nodes are up and none shows a journal: nothing would ever be judged."""
    states = [view.state(node) for node in range(len(view.names))]
    for state in states:
        shown = state if isinstance(state, dict) else dir(state)
        if state is None or "history" in shown:
            return
    raise TargetError(
        "an invariant judges the history of the clients, and no node shows a field `history`",
        remedy="keep a demi.Journal as self.history in the clients, and let observe show it",
    )


def some_ended(view: View, read: Read = history_of) -> bool:
    """Has an operation of a client at one of the touched nodes ended?"""
    states = [view.state(node) for node in view.touched if node >= 0]
    return any(
        event.type != INVOKE for state in states if state is not None for event in read(state)
    )


def _put(progress: tuple[_Progress, ...], node: int, now: _Progress) -> tuple[_Progress, ...]:
    return (*progress[:node], now, *progress[node + 1 :])


class _Key(NamedTuple):
    """One key: where it may be, and which slot each client's operation has."""

    key: Any
    sweep: Sweep
    open: tuple[tuple[str, int, ClientEvent], ...] = ()


class _OfClients:
    """An invariant that begins with no operation."""

    __slots__ = ()
    read: Read

    def premise(self, view: View) -> bool:
        """See `demi.invariant.Conditional`."""
        return some_ended(view, self.read)

    def start(self) -> Any:
        return (), ()


@dataclass(frozen=True, slots=True)
class Linearizable(_OfClients):
    """Every operation seems to happen at one moment between its begin and its end.

    model: of one key.  read: where a node's journal is.
    """

    model: Model
    name: str = "Linearizability"
    doc: str = "one order of the clients' operations explains what they were told"
    read: Read = history_of

    def check(self, view: View, memory: Any) -> tuple[Any, Detail | None]:
        progress, keys = memory
        progress, events = fresh(view, progress, self.read)
        if not events:
            return (memory if progress is memory[0] else (progress, keys)), None
        for node, event in events:
            at = next((i for i, one in enumerate(keys) if one.key == event.key), len(keys))
            before = keys[at] if at < len(keys) else _Key(event.key, beginning(self.model))
            after, detail = self._take(before, node, event)
            if detail is not None:
                return memory, detail
            keys = (*keys[:at], after, *keys[at + 1 :])
        return (progress, keys), None

    def _take(self, key: _Key, node: str, event: ClientEvent) -> tuple[_Key, Detail | None]:
        sweep = key.sweep
        if event.type == INVOKE:
            if event.f not in self.model.functions:
                known = ", ".join(sorted(self.model.functions))
                raise TargetError(
                    f"the journal of {node} has the operation {event.f!r}, which the model "
                    f"{self.model.name} does not know",
                    remedy=f"known: {known}; or check another model, see docs/histories.md",
                )
            slot = sweep.free_slot()
            begun = sweep.invoked(PendingOperation(slot, event.f, event.value))
            return _Key(key.key, begun, (*key.open, (event.process, slot, event))), None
        found = next((one for one in key.open if one[0] == event.process), None)
        if found is None:
            return key, None
        _, slot, call = found
        if event.type == OK:
            after = sweep.returned(slot, event.value)
        else:
            after = sweep.failed(slot) if event.type == FAIL else sweep.abandoned(slot)
        if not after.configurations and not after.lost:
            one = Operation(
                event.process, call.f, call.value, event.value, event.type, 0, 1, event.key
            )
            return key, Detail((node,), why(one, sweep), self.model.name)
        return _Key(key.key, after, tuple(o for o in key.open if o is not found)), None


@dataclass(frozen=True, slots=True)
class Transactional(_OfClients):
    """No cycle that `level` forbids among the clients' transactions (f = "txn"), of lists or of registers."""

    level: str = "strict-serializable"
    name: str = "Transactions"
    doc: str = "a serial order of the clients' transactions explains what they read"
    read: Read = history_of

    def check(self, view: View, memory: Any) -> tuple[Any, Detail | None]:
        progress, so_far = memory
        progress, events = fresh(view, progress, self.read)
        if not events:
            return (memory if progress is memory[0] else (progress, so_far)), None
        known = (*so_far, *(event for _, event in events))
        if any(event.type in (OK, FAIL) for _, event in events):
            anomalies = find_anomalies(pair(known), self.level)
            if anomalies:
                first = anomalies[0]
                nodes = tuple(
                    dict.fromkeys(one.process.split("/")[0] for one in first.transactions)
                )
                return memory, Detail(nodes, first.sentence, first.name)
        return (progress, known), None
