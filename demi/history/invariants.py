"""The invariants `Linearizable` and `Transactional`, and the checks of transaction histories.

Both invariants are checked during a run, whenever an operation completes. The run therefore stops
at the shortest failing prefix, and the minimizer treats it like any other violation. Clients record
their operations in a `Journal`. A client that restarts counts as a new client, and the operation
that it had in progress may take effect at any time. Once a key needs more than `CONFIGURATIONS_MAX`
configurations, it is no longer checked.

Transactions either append to lists or write registers, as in Jepsen's tests. Anomalies are found as
dependency cycles (`dependencies.py`, `cycles.py`). At the serializable levels, a search for a valid
order then settles what the cycles leave open. Predicate reads and values that are written twice
are not supported.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from demi.core.errors import TargetError, UsageError
from demi.core.invariant import Detail, View
from demi.history.anomaly_report import report_anomaly
from demi.history.cycles import (
    COMMITTED,
    LEVELS,
    SERIALIZABLE,
    STRICT,
    UNCOMMITTED,
    find_cycles,
    topological_order,
)
from demi.history.dependencies import LISTS, REGISTERS, ListAppend, RwRegister
from demi.history.effort import STEPS_PER_SECOND
from demi.history.just_in_time import PendingOperation, Sweep, initial_sweep
from demi.history.linearizability import (
    Judgement,
    PartFinding,
    check_linearizable,
    combine_verdicts,
    explain_failure,
)
from demi.history.models import Model
from demi.history.operations import FAIL, INVOKE, OK, ClientEvent, Journal, Operation, pair
from demi.history.register_order import RegisterOrderSearch
from demi.history.report_rows import ANOMALY
from demi.history.transactions import (
    APPEND,
    FRACTURED_READ,
    READ,
    WRITE,
    Anomaly,
    has_result,
    steps_of,
)

LIST_APPEND = "list-append"
RW_REGISTER = "rw-register"
WORKLOADS = (LIST_APPEND, RW_REGISTER)


def workload_of(operations: Sequence[Operation]) -> str:
    """Return whether the transactions use lists or registers. Raises UsageError for neither or both."""
    used: set[str] = set()
    lists = False
    for operation in operations:
        for f, _, value in steps_of(operation):
            used.add(f)
            lists = lists or (f == READ and isinstance(value, tuple))
    if used <= {APPEND, READ} and (APPEND in used or lists or WRITE not in used):
        return LIST_APPEND
    if used <= {WRITE, READ}:
        return RW_REGISTER
    raise UsageError(
        f"demi cannot check transactions that mix these operations: {', '.join(sorted(used))}",
        remedy=f"use {APPEND} and {READ} for {LIST_APPEND}, or {WRITE} and {READ} for {RW_REGISTER}",
    )


def find_anomalies(
    operations: Sequence[Operation], level: str = STRICT, workload: str = ""
) -> list[Anomaly]:
    """Return the anomalies that `level` forbids, with at most one cycle per strongly connected component.

    `workload` is one of `WORKLOADS`, or empty to detect it. Raises UsageError for an unknown level
    or malformed transactions.
    """
    if level == UNCOMMITTED:
        anomalies = find_anomalies(operations, COMMITTED, workload)
        return [anomaly for anomaly in anomalies if not anomaly.name.startswith("G1")]
    if level not in LEVELS:
        known = ", ".join((UNCOMMITTED, *LEVELS))
        raise UsageError(f"unknown level {level!r}", remedy=f"known: {known}")
    if (workload or workload_of(operations)) == LIST_APPEND:
        lists = ListAppend(operations)
        found = find_cycles(operations, lists.graph(level), level, LISTS)
        return [*lists.faults(), *found, *lists.lost_updates(level)]
    registers = RwRegister(operations)
    found = find_cycles(operations, registers.graph(level), level, REGISTERS)
    return [*registers.faults(level), *found]


def find_write_cycles(operations: Sequence[Operation]) -> list[Anomaly]:
    """Return the cycles of writes (G0) that follow if a write of a register comes after what it has read."""
    graph = RwRegister(operations).graph(SERIALIZABLE)
    cycles = find_cycles(operations, graph, COMMITTED, REGISTERS)
    return [cycle for cycle in cycles if cycle.name == "G0"]


def find_fractured_reads(operations: Sequence[Operation], level: str) -> list[Anomaly]:
    """Return the cycles that follow if each transaction sees all writes of another or none.

    The history must be one in which `find_anomalies` has found nothing. That covers lists already.
    """
    if level in (UNCOMMITTED, COMMITTED) or workload_of(operations) == LIST_APPEND:
        return []
    registers = RwRegister(operations)
    graph = registers.graph(level)
    registers.add_atomic_reads(graph)
    return [
        replace(cycle, name=FRACTURED_READ, text=cycle.text.replace(cycle.name, FRACTURED_READ, 1))
        for cycle in find_cycles(operations, graph, level, REGISTERS)
    ]


@dataclass(frozen=True, slots=True)
class Database:
    """A model of all keys as one object, whose state is a set of (key, value) pairs."""

    name: str = "database"
    functions: frozenset[str] = frozenset({"txn"})
    pure: frozenset[str] = frozenset()
    initial: object = frozenset()

    def apply(self, state: Any, f: str, argument: Any) -> tuple[object, object]:
        """Apply a transaction. Its result lists the value that each step read, or None for a write."""
        values = dict(state)
        answer = []
        for step, key, value in argument or ():
            if step == READ:
                answer.append(values.get(key))
                continue
            values[key] = value if step == WRITE else (*values.get(key, ()), value)
            answer.append(None)
        return frozenset(values.items()), answer

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """Compare the reads of a transaction. A missing list may be read as None or as empty."""
        return told is None or all(
            step != READ or value == found or (value in (None, ()) and found in (None, ()))
            for (step, _, value), found in zip(told, answer, strict=True)
        )

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, object]]:
        """Return the transactions that the search may leave out, because none of their writes were read."""
        known = list(operations)
        read: set[tuple[object, object]] = set()
        for operation in known:
            for f, key, value in steps_of(operation) if has_result(operation) else ():
                if f == READ:
                    read.update(
                        (key, part) for part in (value if isinstance(value, tuple) else (value,))
                    )
        return frozenset(
            (operation.f, operation.argument)
            for operation in known
            if not any(
                f != READ and (key, value) in read for f, key, value in operation.argument or ()
            )
        )


def find_order(operations: Sequence[Operation], seconds: float) -> PartFinding:
    """Decide strict serializability: does one order that respects real time explain every read?

    A topological order of the dependency graph is tried first, and succeeds for every valid
    list-append history. Otherwise, groups of keys that no transaction uses together are searched
    separately.
    """
    happened = [entry for entry in operations if entry.status != FAIL]
    if _dependency_order_is_valid(happened, STRICT):
        return PartFinding(Judgement.YES, operations=len(happened))
    parts = _group_by_shared_keys(happened)
    whole = [
        replace(entry, key=parts[index], argument=steps_of(entry))
        for index, entry in enumerate(happened)
    ]
    found = check_linearizable(Database(), whole, seconds=seconds)
    answer = combine_verdicts(found)
    return replace(next(entry for entry in found if entry.answer is answer), key=None)


def find_serial_order(operations: Sequence[Operation], seconds: float) -> Judgement:
    """Decide whether any order explains every read, in a history without anomalies at that level."""
    happened = [entry for entry in operations if entry.status != FAIL]
    if _dependency_order_is_valid(happened, SERIALIZABLE):
        return Judgement.YES
    if workload_of(happened) == LIST_APPEND:
        shift = max(entry.call for entry in happened) + 1
        concurrent = [
            entry if entry.back is None else replace(entry, back=entry.back + shift)
            for entry in happened
        ]
        return find_order(concurrent, seconds).answer
    exists = RegisterOrderSearch(happened).run(int(seconds / 2 * STEPS_PER_SECOND))
    if exists is not None:
        return Judgement.YES if exists else Judgement.NO
    # Real time leaves far fewer orders to try, and most databases respect it.
    is_strict = find_order(happened, seconds / 2).answer is Judgement.YES
    return Judgement.YES if is_strict else Judgement.UNKNOWN


def _dependency_order_is_valid(operations: Sequence[Operation], level: str) -> bool:
    """Return whether running the transactions in dependency order reproduces every read."""
    lists = workload_of(operations) == LIST_APPEND
    workload = ListAppend(operations) if lists else RwRegister(operations)
    state: dict[Hashable, Any] = {}
    missing = {index for index, operation in enumerate(operations) if operation.status == OK}
    for index in topological_order(operations, workload.graph(level)):
        operation = operations[index]
        if operation.status != OK and not workload.took_effect(index):
            continue
        missing.discard(index)
        for f, key, value in steps_of(operation):
            if f == WRITE:
                state[key] = value
            elif f == APPEND:
                state.setdefault(key, []).append(value)
            elif has_result(operation):
                now = state.get(key)
                if (tuple(now) if isinstance(now, list) else now) != (
                    value or None if lists else value
                ):
                    return False
    return not missing


def _group_by_shared_keys(operations: Sequence[Operation]) -> list[int]:
    """Return a group number for each transaction, such that different groups share no keys (union-find)."""
    parents = list(range(len(operations)))

    def find_root(index: int) -> int:
        """Return the representative of a transaction's group, compressing the path."""
        while parents[index] != index:
            parents[index] = index = parents[parents[index]]
        return index

    first: dict[Hashable, int] = {}
    for index, operation in enumerate(operations):
        for _, key, _ in steps_of(operation):
            parents[find_root(index)] = find_root(first.setdefault(key, index))
    return [find_root(index) for index in range(len(operations))]


Read = Callable[[Any], Sequence[ClientEvent]]
"""A function that extracts the journal's events from a node's observed state."""


def history_of(state: object) -> Sequence[ClientEvent]:
    """Return the events in a node's field `history`, which may hold a journal or its events."""
    found = state.get("history", ()) if isinstance(state, dict) else getattr(state, "history", ())
    return found.events if isinstance(found, Journal) else found


class _Progress(NamedTuple):
    """How far a node's journal has been read (`read`), and how often a crash or restart has discarded
    that journal (`life`).
    """

    read: int = 0
    life: int = 0


def read_new_events(
    view: View, progress: tuple[_Progress, ...], read: Read
) -> tuple[tuple[_Progress, ...], list[tuple[str, ClientEvent]]]:
    """Read the events that the last step added to the journals.

    Returns the updated progress, and the new events with their nodes. Each event's `process` is
    qualified with the name of its node.
    """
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
                progress = _with_progress(progress, node, _Progress(0, seen.life + 1))
            continue
        events = read(state)
        if len(events) == seen.read:
            continue
        if len(events) < seen.read:  # the node restarted with a new journal
            seen = _Progress(0, seen.life + 1)
        name = view.names[node] + "'" * seen.life
        for event in events[seen.read :]:
            process = f"{name}/{event.process}" if event.process else name
            found.append((view.names[node], event._replace(process=process)))
        progress = _with_progress(progress, node, _Progress(len(events), seen.life))
    return progress, found


def _expect_journals(view: View) -> None:
    """Raise TargetError if all nodes are up and none exposes a journal, since nothing would be checked."""
    states = [view.state(node) for node in range(len(view.names))]
    for state in states:
        shown = state if isinstance(state, dict) else dir(state)
        if state is None or "history" in shown:
            return
    raise TargetError(
        "an invariant checks the clients' history, but no node exposes a field `history`",
        remedy="keep a demi.Journal as self.history in the clients, and return it from observe",
    )


def has_completed_operation(view: View, read: Read = history_of) -> bool:
    """Return whether an operation has completed on one of the nodes that the last step touched."""
    states = [view.state(node) for node in view.touched if node >= 0]
    return any(
        event.type != INVOKE for state in states if state is not None for event in read(state)
    )


def _with_progress(
    progress: tuple[_Progress, ...], node: int, now: _Progress
) -> tuple[_Progress, ...]:
    """Return the per-node progress with one node's entry replaced."""
    return (*progress[:node], now, *progress[node + 1 :])


class _Key(NamedTuple):
    """The checker's state for one key: its configurations, and each client's pending operation and slot."""

    key: object
    sweep: Sweep
    open: tuple[tuple[str, int, ClientEvent], ...] = ()


class _HistoryInvariant:
    """The base of the invariants on client histories."""

    __slots__ = ()
    read: Read
    uses_real_time_order = True

    def premise(self, view: View) -> bool:
        """Return whether there is anything to check yet; see `demi.core.invariant.Conditional`."""
        return has_completed_operation(view, self.read)

    def start(self) -> object:
        """Return the initial memory: no events read, and no checker state."""
        return (), ()


@dataclass(frozen=True, slots=True)
class Linearizable(_HistoryInvariant):
    """The invariant that every operation appears to take effect atomically between its call and its return.

    Attributes:
        model: The sequential specification of one key, such as `demi.Register()`.
        name: The name of the violation.
        doc: A one-line description of the invariant.
        read: Extracts the journal's events from a node's observed state. By default, they are in
            its field `history`.
    """

    model: Model
    name: str = "Linearizability"
    doc: str = "one order of the clients' operations explains what they were told"
    read: Read = history_of

    def check(self, view: View, memory: Any) -> tuple[Any, Detail | None]:
        """Feed the new journal events to the checker of each key, and report the first inexplicable
        result.
        """
        progress, keys = memory
        progress, events = read_new_events(view, progress, self.read)
        if not events:
            return (memory if progress is memory[0] else (progress, keys)), None
        keys, detail = self.check_events(keys, events)
        return ((progress, keys) if detail is None else memory), detail

    def why_stopped(self, memory: Any) -> str:
        """Return why a key is no longer checked in this run, or ""; see `StopsChecking`."""
        has_given_up = any(key.sweep.lost for key in memory[1])
        return "too many operations overlapped or had an unknown outcome" if has_given_up else ""

    def check_events(
        self, keys: tuple[_Key, ...], events: Sequence[tuple[str, ClientEvent]]
    ) -> tuple[tuple[_Key, ...], Detail | None]:
        """Advance the state of each key, which is () at first, by the events of some nodes."""
        for node, event in events:
            index = next((i for i, entry in enumerate(keys) if entry.key == event.key), len(keys))
            before = (
                keys[index] if index < len(keys) else _Key(event.key, initial_sweep(self.model))
            )
            after, detail = self._apply_event(before, node, event)
            if detail is not None:
                return keys, detail
            keys = (*keys[:index], after, *keys[index + 1 :])
        return keys, None

    def _apply_event(self, key: _Key, node: str, event: ClientEvent) -> tuple[_Key, Detail | None]:
        """Update one key's checker with a client event, and return it with any violation."""
        sweep = key.sweep
        if event.type == INVOKE:
            if event.f not in self.model.functions:
                known = ", ".join(sorted(self.model.functions))
                raise TargetError(
                    f"the journal of {node} has the operation {event.f!r}, which the model "
                    f"{self.model.name} does not know",
                    remedy=f"known: {known}; or check another model, or give a set-up input weight=0;"
                    " see docs/targets/histories.md",
                )
            slot = sweep.free_slot()
            begun = sweep.after_invoke(PendingOperation(slot, event.f, event.value))
            return _Key(key.key, begun, (*key.open, (event.process, slot, event))), None
        found = next((pending for pending in key.open if pending[0] == event.process), None)
        if found is None:
            return key, None
        _, slot, call = found
        if event.type == OK:
            after = sweep.after_return(slot, event.value)
        else:
            after = sweep.after_failure(slot) if event.type == FAIL else sweep.after_timeout(slot)
        if not after.configurations and not after.lost:
            operation = Operation(
                event.process, call.f, call.value, event.value, event.type, 0, 1, event.key
            )
            return key, Detail((node,), explain_failure(operation, sweep), self.model.name)
        return _Key(key.key, after, tuple(o for o in key.open if o is not found)), None


@dataclass(frozen=True, slots=True)
class Transactional(_HistoryInvariant):
    """The invariant that the clients' transactions, recorded as `txn`, satisfy an isolation level.

    Attributes:
        level: `read-committed`, `snapshot-isolation`, `strong-snapshot-isolation`, `serializable` or
            `strict-serializable`.
        name: The name of the violation.
        doc: A one-line description of the invariant.
        read: Extracts the journal's events from a node's observed state.
    """

    level: str = "strict-serializable"
    name: str = "Transactions"
    doc: str = "a serial order of the clients' transactions explains what they read"
    read: Read = history_of

    def check(self, view: View, memory: Any) -> tuple[Any, Detail | None]:
        """Add the new journal events and, if a transaction has ended, check the history for anomalies."""
        progress, so_far = memory
        progress, events = read_new_events(view, progress, self.read)
        if not events:
            return (memory if progress is memory[0] else (progress, so_far)), None
        known = (*so_far, *(event for _, event in events))
        if any(event.type in (OK, FAIL) for _, event in events):
            history = pair(known)
            anomalies = find_anomalies(history, self.level)
            if anomalies:
                first = anomalies[0]
                nodes = tuple(
                    dict.fromkeys(
                        operation.process.split("/")[0] for operation in first.transactions
                    )
                )
                report = report_anomaly(first, history)
                rows = (ANOMALY, report.title, ""), *report.rows
                return memory, Detail(nodes, first.sentence, first.name, rows=rows)
        return (progress, known), None
