"""Word a transactional anomaly: its plain name, its numbered transactions, and a sentence for each edge."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import groupby
from math import inf
from typing import NamedTuple

from demi.history.cycles import RT, RW, WR, WW
from demi.history.lost_appends import DisputedAppends
from demi.history.operations import FAIL, INFO, Operation, brief
from demi.history.report_rows import Row
from demi.history.transactions import (
    APPEND,
    FRACTURED_READ,
    LOST_APPEND,
    READ,
    Anomaly,
    Edge,
    has_result,
    list_reads,
    steps_of,
)

LAST_VALUES_SHOWN = 2
_OUTCOMES = {FAIL: " (aborted)", INFO: " (outcome unknown)"}
_LOST_UPDATE = "Lost update", "two transactions change a key, and one misses the other"
_TITLES = {
    "G0": ("Write cycle", "the writes of transactions are interleaved"),
    "G1a": ("Aborted read", "a write of an aborted transaction is read"),
    "G1b": ("Intermediate read", "only a part of a transaction is read"),
    "G1c": ("Circular information flow", "transactions see each other's effects"),
    "G-single": ("Read skew", "a transaction misses one that it depends on"),
    "lost-update": _LOST_UPDATE,
    LOST_APPEND: ("Lost append", "a list has grown without an acknowledged value"),
    FRACTURED_READ: ("Fractured read", "a transaction sees only some writes of another"),
    "phantom": ("Unwritten value", "a read has a value that nobody has written"),
    "future-read": ("Future read", "a transaction reads what it writes only later"),
    "internal": ("Internal inconsistency", "a read contradicts its own transaction"),
    "duplicate-elements": ("Duplicate append", "a list has a value twice"),
    "incompatible-order": ("Incompatible orders", "two reads disagree on how a list begins"),
}


class AnomalyReport(NamedTuple):
    """`rows` has one row for each of the `transactions`, which are T1, T2 and so on, and then the reasons."""

    name: str
    """The class of the anomaly, such as G2."""
    title: str
    transactions: Sequence[Operation]
    rows: tuple[Row, ...]
    values: Sequence[object]
    """The written values at issue."""
    narrowest_class: str
    """Unlike `name`, which fingerprints contain, this does not depend on the isolation level."""


class _Dependency(NamedTuple):
    """An edge of a cycle. For two appends, `reader` is the transaction whose read is the reason."""

    source: Operation
    edge: Edge
    target: Operation
    reader: Operation | None


def report_anomaly(anomaly: Anomaly, history: Sequence[Operation]) -> AnomalyReport:
    """Return the report of an anomaly, or of the loss behind it. Transactions are numbered as they end."""
    anomaly = DisputedAppends(anomaly, history).find_loss() or anomaly
    cycle = [*_list_dependencies(anomaly, history)]
    members = [one for link in cycle for one in (link.source, link.reader) if one is not None]
    transactions = sorted(
        dict.fromkeys(members or (*anomaly.transactions, *anomaly.witnesses)),
        key=lambda one: (inf if one.back is None else one.back, one.call),
    )
    names = {one: f"T{number}" for number, one in enumerate(transactions, 1)}
    if cycle:
        first = min(range(len(cycle)), key=lambda at: transactions.index(cycle[at].source))
        cycle = cycle[first:] + cycle[:first]
        edges = [link.edge for link in cycle if link.edge.kind != RT]
        keys = [edge.key for edge in edges] + [edge.witness[1] for edge in edges if edge.witness]
        values = [one for edge in edges for one in (edge.value, edge.earlier) if one is not None]
        reasons = [
            (f"{names[link.source]} < {names[link.target]}", _explain_edge(link, names), "")
            for link in cycle
        ]
    else:
        keys = [anomaly.key]
        values = [*anomaly.values]
        reason = anomaly.reason.format(
            *(names[one] for one in (*anomaly.transactions, *anomaly.witnesses)),
            key=_format_key(anomaly.key),
            values=[*map(brief, values)],
        )
        reasons = [("", sentence, "") for sentence in reason.splitlines()]
    rows = [(names[one], one.process, _format_steps(one, keys, values)) for one in transactions]
    title = ": ".join(_choose_title(anomaly.name, cycle))
    return AnomalyReport(
        anomaly.name,
        title,
        transactions,
        (*rows, *reasons),
        [*dict.fromkeys(values)],
        _narrow_class(anomaly),
    )


def _narrow_class(anomaly: Anomaly) -> str:
    """A serializable level forbids every cycle of the class G2, and so does not look for its subclass."""
    kinds = [edge.kind for edge in anomaly.edges]
    if any(kinds[at - 1] == kind == RW for at, kind in enumerate(kinds)):
        return anomaly.name
    return anomaly.name.replace("G2", "G-nonadjacent")


def _list_dependencies(anomaly: Anomaly, history: Sequence[Operation]) -> Iterator[_Dependency]:
    """Yield the edges of a cycle, without the transactions that merely lie between two others in time."""
    edges = anomaly.edges
    kept = [at for at, edge in enumerate(edges) if not edges[at - 1].kind == edge.kind == RT]
    for at, following in zip(kept, kept[1:] + kept[:1], strict=True):
        edge = edges[at]
        reader = edge.witness[0] if edge.witness else None
        if edge.earlier is not None:
            reads = list_reads([*anomaly.transactions, *history], edge.key)
            reader = next(one for one, values in reads if _shows_edge(values, edge))
        yield _Dependency(anomaly.transactions[at], edge, anomaly.transactions[following], reader)


def _shows_edge(values: Sequence[object], edge: Edge) -> bool:
    if edge.earlier not in values:
        return False
    if edge.is_unread:
        return edge.value not in values
    return edge.value in values[values.index(edge.earlier) :]


def _choose_title(name: str, cycle: Sequence[_Dependency]) -> tuple[str, str]:
    """Return the usual name of an anomaly and its meaning. One of Adya's classes has several such names."""
    kinds = [link.edge.kind for link in cycle]
    neighbours = {(kinds[at - 1], kind) for at, kind in enumerate(kinds)}
    if name == FRACTURED_READ:
        return _TITLES[name]
    if name.endswith("-realtime"):
        if kinds.count(RW) == 1 and (RT, RW) in neighbours:
            return "Stale read", "a transaction misses what was committed before it began"
        return "Real-time violation", "transactions take effect out of their order in time"
    if len(cycle) == 2 and RW in kinds and cycle[0].edge.key == cycle[1].edge.key:
        if WR in kinds:
            return "Non-repeatable read", "a transaction sees two states of one key"
        return _LOST_UPDATE
    if neighbours == {(RW, RW)}:
        return "Write skew", "each transaction misses a write of another"
    if name in _TITLES:
        return _TITLES[name]
    if neighbours == {(RW, WR), (WR, RW)}:
        return "Long fork", "readers see independent writes in different orders"
    return "Anti-dependency cycle", "no serial order explains the missed writes"


def _explain_edge(link: _Dependency, names: dict[Operation, str]) -> str:
    edge = link.edge
    source = names[link.source]
    target = names[link.target]
    key = _format_key(edge.key)
    value = brief(edge.value)
    if edge.kind == RW:
        return f"{source} read {key} without {target}'s {value}."
    if edge.kind == WR:
        return f"{target} read {source}'s {value} in {key}."
    if edge.witness is not None:
        reader, seen_key = edge.witness
        seen = f"{names[reader]} read {source}'s value of {_format_key(seen_key)}"
        return f"{seen}, but {target}'s {value} in {key}, which both wrote."
    if link.reader is not None:
        read = f"{names[link.reader]} read {source}'s {brief(edge.earlier)} in {key}"
        if edge.is_unread:
            return f"{read} without {target}'s {value}, which is later or lost."
        return f"{read} before {target}'s {value}."
    if edge.kind == WW and edge.real_time:
        return f"{source}'s value of {key} was in use before {target}'s {value} was."
    if edge.kind == WW:
        return f"{target} read {source}'s value of {key}, and replaced it with {value}."
    return f"{source} had ended before {target} began."


def _format_key(key: object) -> str:
    """Jepsen's keys are numbers, which would look like values."""
    return brief(key) if isinstance(key, str) else f"key {brief(key)}"


def _format_steps(
    transaction: Operation, keys: Collection[object], values: Collection[object]
) -> str:
    """Return the steps on some keys, and the number of the others."""
    steps = steps_of(transaction)
    texts = []
    for verb, key, value in steps:
        if key not in keys:
            continue
        if verb != READ:
            texts.append(
                f"{APPEND if verb == APPEND else 'write'} {brief(value)} to {_format_key(key)}"
            )
        else:
            result = _format_read(value, values) if has_result(transaction) else "?"
            texts.append(f"read {_format_key(key)} = {result}")
    others = f" (+{len(steps) - len(texts)} on other keys)" if len(texts) < len(steps) else ""
    return ", ".join(texts) + others + _OUTCOMES.get(transaction.status, "")


def _format_read(result: object, at_issue: Collection[object]) -> str:
    """Return a value, or of a list its end and the values at issue."""
    if not isinstance(result, tuple):
        return brief(result)
    shown = {*result[-LAST_VALUES_SHOWN:], *at_issue}
    parts = (
        " ".join(map(brief, values)) if is_shown else "..."
        for is_shown, values in groupby(result, shown.__contains__)
    )
    return f"[{' '.join(parts)}]"
