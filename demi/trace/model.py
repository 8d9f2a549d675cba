"""Define the trace: a header, one entry for each executed event, and a footer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, fields
from typing import Any

import msgspec

from demi.core.errors import TraceError
from demi.core.events import (
    Drawn,
    EventName,
    External,
    parse_external,
    parse_id,
    valid_recorded_name,
)
from demi.core.invariant import Verdict, Violation, violation_from_json

VERSION = 1


@dataclass(frozen=True, slots=True)
class RunHeader:
    """How the run was made.

    target, config, target_version: what ran.  nodes: names in canonical order.  network, timers: the
    models.  strategy, seed: who chose.  hash_seed: only for targets that need it pinned.
    tool: demi's version.  parent: digest of the trace this one was minimized from, "" otherwise.
    original: what the violation's text was before any minimization, "" otherwise.
    versions: of Python and of the distributions that the target imports; {} in older traces.
    boot: what happened before the first event: ids sent (`out`) and observed states (`state`).
    code: digest of the target's own sources, "" in older traces and where none is known.
    extra: keys of a later writer, kept.
    """

    target: str
    config: dict[str, Any]
    nodes: tuple[str, ...]
    network: str = "fifo"
    lossy: bool = False
    timers: str = "free"
    strategy: str = ""
    seed: int = 0
    hash_seed: str = ""
    tool: str = ""
    target_version: str = ""
    parent: str = ""
    original: str = ""
    versions: dict[str, str] = field(default_factory=dict)
    boot: dict[str, Any] = field(default_factory=dict)
    code: str = ""
    extra: dict[str, Any] = field(default_factory=dict)

    @property
    def settings(self) -> dict[str, Any]:
        """The settings that people read: what is JSON in a text is for the target alone."""
        return {
            name: value
            for name, value in self.config.items()
            if not (isinstance(value, str) and value.startswith("{"))
        }

    @property
    def judged(self) -> tuple[str, ...] | None:
        """The names of the invariants that counted in the run; None for all of the target."""
        found = self.extra.get(JUDGED)
        return tuple(map(str, found)) if isinstance(found, list) else None

    @property
    def weights(self) -> dict[str, float]:
        """How likely classes of events were when the run was made, compared with others."""
        found = self.extra.get(WEIGHTS)
        known = found.items() if isinstance(found, dict) else ()
        return {name: float(one) for name, one in known if isinstance(one, int | float)}

    @property
    def machine(self) -> int:
        """Which machine ran it: another one counts enabled events and digests states in another way."""
        found = self.extra.get(MACHINE, 1)
        return found if isinstance(found, int) else 1


JUDGED = "invariants"

"""The key of a header for the invariants that counted, where these were not all."""

MACHINE = "machine"

"""The key of a header for the machine that ran it, where that is not the first."""

WEIGHTS = "weights"

"""The key of a header for the weights of events by which a hunt chose, where these were not all 1."""

RECORDING = "recording"

"""The key of a header for the format that a trace was imported from; such a run cannot be repeated."""

ALSO = "also"

"""The key of an entry for changes of nodes besides its own."""

CHOSEN = "chosen"

"""The key of a footer for the ids of the events that made the run fail.

All others came in the ordinary order (`scheduler/strategies/deviate.py`).
"""

DECIDES = "decides"

"""The key of an entry that decided the failure: percent of random orders that fail before it, and after."""

DRAWN = "drawn"

"""The key of an entry for how its arguments were drawn."""


class Entry(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One event that happened.  A msgspec struct without garbage collection (it is in no cycle): recording
    makes hundreds of thousands a second.

    id: structural id.  cause: id of the event that created it (sent the message, armed the timer); ""
    for externals and what existed at the start.  msg: JSON payload or args.  out: ids it sent.
    armed: ids of timers it armed.  lost: ids of messages it lost.  en: enabled internal events before
    it.  st: digest of the touched node after it.  fell: the message reached nobody.  fail: the handler
    raised (error, place, text).  delta: observed fields of the node that changed; a tuple that grew is
    `{"+": [new items]}`.  log: lines the node logged.  group: atomic group of an external.
    """

    id: str
    cause: str = ""
    msg: Any = None
    out: tuple[str, ...] = ()
    armed: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()
    en: int = 0
    st: str = ""
    fell: bool = False
    fail: dict[str, str] | None = None
    delta: dict[str, Any] = msgspec.field(default_factory=dict)
    log: tuple[str, ...] = ()
    group: str = ""
    extra: dict[str, Any] = msgspec.field(default_factory=dict)

    @property
    def name(self) -> EventName:
        """The parsed id."""
        return parse_id(self.id)

    @property
    def decides(self) -> str:
        """`54 → 100 %` for a step that decided the failure (`demi why`), else ""."""
        match self.extra.get(DECIDES):
            case [int(before), int(after)]:
                return f"{before} → {after} %"
        return ""

    @property
    def also(self) -> dict[str, dict[str, Any]]:
        """Changes of other nodes, as `delta`: by a wide step (a link that is cut has two ends)."""
        found = self.extra.get(ALSO)
        return found if found else {}

    @property
    def touched(self) -> tuple[str, ...]:
        """The nodes whose order the event takes part in; the first is its home."""
        nodes = self.name.nodes or ("",)
        return (*nodes, *(node for node in self.also if node not in nodes)) if self.extra else nodes

    @property
    def is_external(self) -> bool:
        """Does the event come from outside?"""
        return self.id.startswith("ext:")

    @property
    def is_timer(self) -> bool:
        return not self.is_external and "!" in self.id and ":" not in self.id.split("!", 1)[0]

    def external(self) -> External:
        """The External behind an external entry.  Raises TraceError for another kind."""
        drawn = self.extra.get(DRAWN)
        behind = Drawn(drawn["choice"], drawn["number"], tuple(drawn["draws"])) if drawn else None
        return parse_external(self.id, self.msg, self.group, behind)


@dataclass(frozen=True, slots=True)
class Footer:
    """How the run ended.  reason: why it stopped.  steps: events recorded."""

    verdict: Verdict
    reason: str = ""
    steps: int = 0
    violation: Violation | None = None
    extra: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Trace:
    """A recorded run.  footer is None when the writer was interrupted; the entries are still good."""

    header: RunHeader
    entries: tuple[Entry, ...]
    footer: Footer | None = None

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries)

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def violation(self) -> Violation | None:
        """The violation it ends in, if any."""
        return self.footer.violation if self.footer else None

    @property
    def chosen(self) -> tuple[str, ...] | None:
        """The ids of the events that made the run fail, where the others came in the ordinary order."""
        found = self.footer.extra.get(CHOSEN) if self.footer else None
        return tuple(map(str, found)) if isinstance(found, list) else None

    @property
    def deliveries(self) -> int:
        """Messages, timers and inputs delivered: the size that the literature reports."""
        return sum(1 for entry in self.entries if counts_as_delivery(entry))

    @property
    def externals(self) -> int:
        """How many entries come from outside."""
        return sum(1 for entry in self.entries if entry.is_external)


def original_text(header: RunHeader, violation: Violation | None) -> str:
    """What the original run said was wrong, where a minimized one says something else; else ""."""
    if violation is None or violation.detail.text == header.original:
        return ""
    return header.original


def counts_as_delivery(entry: Entry) -> bool:
    """A message, a timer or an injected input; faults are not deliveries."""
    return not entry.is_external or bool(parse_external(entry.id).label)


NESTING_MAX = 100  # deeper values would exhaust the stack of whoever walks them

NODES_MAX = 1000  # every clock and every picture has a place per node

SAID_MAX = 80  # characters of a file's own text that an error message repeats


_REMEDY = "the file is corrupt from this line on; record it again or restore it"

_decode = msgspec.json.Decoder().decode

HEADER_KEYS = tuple(f.name for f in fields(RunHeader) if f.name != "extra")

ENTRY_KEYS = tuple(name for name in Entry.__struct_fields__ if name != "extra")

FOOTER_KEYS = ("verdict", "reason", "steps", "violation")

_LISTS = ("out", "armed", "lost", "log", "nodes")

_TYPES: dict[str, tuple[type, ...]] = {
    "id": (str,), "cause": (str,), "out": (list,), "armed": (list,), "lost": (list,), "en": (int,),
    "st": (str,), "fell": (bool,), "fail": (dict, type(None)), "delta": (dict,), "log": (list,),
    "group": (str,), "target": (str,), "config": (dict,), "nodes": (list,), "network": (str,),
    "lossy": (bool,), "timers": (str,), "strategy": (str,), "seed": (int,), "hash_seed": (str,),
    "tool": (str,), "target_version": (str,), "parent": (str,),
    "original": (str,), "versions": (dict,), "code": (str,), "boot": (dict,),
    "verdict": (str,), "reason": (str,), "steps": (int,), "violation": (dict, type(None)),
}  # fmt: skip


def read_object(line: bytes, where: str) -> dict[str, Any]:
    """One line as a JSON object whose known keys have their types."""
    try:
        data = _decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise TraceError(f"not JSON: {error}", where=where, remedy=_REMEDY) from error
    if not isinstance(data, dict):
        raise TraceError("a line must be a JSON object", where=where, remedy=_REMEDY)
    if line.count(b"[") + line.count(b"{") > NESTING_MAX and _depth_exceeds(data, NESTING_MAX):
        raise TraceError(f"nested deeper than {NESTING_MAX}", where=where, remedy=_REMEDY)
    for key, value in data.items():
        want = _TYPES.get(key)
        if want and (type(value) not in want or (type(value) is int and abs(value) > 2**63)):
            names = " or ".join(t.__name__ for t in want)
            raise TraceError(f"{key!r} must be {names}", where=where, remedy=_REMEDY)
        if key in _LISTS and not _strings(value):
            raise TraceError(f"{key!r} must be a list of strings", where=where, remedy=_REMEDY)
    return data


def _depth_exceeds(value: Any, limit: int) -> bool:
    level = [value]
    for _ in range(limit + 1):
        level = [
            part
            for one in level
            if isinstance(one, (dict, list))
            for part in (one.values() if isinstance(one, dict) else one)
        ]
    return bool(level)


def _strings(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(part, str) for part in value)


def said(value: Any) -> str:
    """A value out of the file, safe and short enough for a message."""
    return ascii(value)[:SAID_MAX]


def read_header(data: dict[str, Any], where: str) -> RunHeader:
    """The first line; refuses another version by name."""
    if data.get("demi") != "trace":
        raise TraceError("not a demi trace: the first line has no header", where=where)
    version = data.get("version")
    if type(version) is not int or version != VERSION:
        raise TraceError(
            f"written as demi-trace version {said(version)}, this demi reads version {VERSION}",
            where=where,
            remedy=f"install the demi that wrote it (tool {said(data.get('tool'))}) or a newer one:"
            " pip install --upgrade demi-debugger",
        )
    for key in ("target", "config", "nodes"):
        if key not in data:
            raise TraceError(f"the header has no {key!r}", where=where, remedy=_REMEDY)
    bad = [name for name in data["nodes"] if not valid_recorded_name(name)]
    if bad:
        raise TraceError(f"not a node name: {said(bad[0])}", where=where, remedy=_REMEDY)
    if len(set(data["nodes"])) != len(data["nodes"]):
        raise TraceError("a node is listed twice", where=where, remedy=_REMEDY)
    if len(data["nodes"]) > NODES_MAX:
        raise TraceError(f"more than {NODES_MAX} nodes", where=where, remedy=_REMEDY)
    if not all(isinstance(version, str) for version in data.get("versions", {}).values()):
        raise TraceError("'versions' must hold strings", where=where, remedy=_REMEDY)
    _check_boot(data.get("boot", {}), where)
    known = {key: data[key] for key in HEADER_KEYS if key in data}
    known["nodes"] = tuple(known["nodes"])
    extra = {k: v for k, v in data.items() if k not in HEADER_KEYS and k not in ("demi", "version")}
    return RunHeader(**known, extra=extra)


def _check_boot(boot: dict[str, Any], where: str) -> None:
    states = boot.get("state", {})
    lists = _strings(boot.get("out", [])) and _strings(boot.get("armed", []))
    if not lists or type(states) is not dict or any(type(s) is not dict for s in states.values()):
        raise TraceError(
            "'boot' must hold lists of ids and states by node", where=where, remedy=_REMEDY
        )


def read_entry(data: dict[str, Any], nodes: frozenset[str], where: str) -> Entry:
    """One event; `nodes` are those of the header."""
    if "id" not in data:
        raise TraceError("an event without an id", where=where, remedy=_REMEDY)
    try:
        name = parse_id(data["id"])
    except TraceError as error:
        raise TraceError(error.what, where=where, remedy=_REMEDY) from error
    unknown = [node for node in (*name.nodes, name.peer) if node and node not in nodes]
    if unknown:
        raise TraceError(
            f"event {said(data['id'])} names node {said(unknown[0])}, which the header does not list",
            where=where,
            remedy=_REMEDY,
        )
    known: dict[str, Any] = {key: data[key] for key in ENTRY_KEYS if key in data}
    for key in ("out", "armed", "lost", "log"):
        if key in known:
            known[key] = tuple(known[key])
    if known.get("fail") and not all(isinstance(v, str) for v in known["fail"].values()):
        raise TraceError("'fail' must hold strings", where=where, remedy=_REMEDY)
    _check_also(data.get(ALSO, {}), nodes, where)
    _check_drawn(data.get(DRAWN), where)
    return Entry(**known, extra={k: v for k, v in data.items() if k not in ENTRY_KEYS})


def _check_also(also: Any, nodes: frozenset[str], where: str) -> None:
    if type(also) is not dict or any(type(delta) is not dict for delta in also.values()):
        raise TraceError(f"{ALSO!r} must hold changes by node", where=where, remedy=_REMEDY)
    for node in also:
        if node not in nodes:
            raise TraceError(
                f"an event changes node {said(node)}, which the header does not list",
                where=where,
                remedy=_REMEDY,
            )


def _check_drawn(drawn: Any, where: str) -> None:
    if drawn is None:
        return
    sound = type(drawn) is dict and type(drawn.get("choice")) is str
    numbers = [drawn.get("number"), *_list(drawn.get("draws"))] if sound else [None]
    if not all(type(number) is int and 0 <= number < 2**63 for number in numbers):
        raise TraceError(
            f"{DRAWN!r} must hold 'choice', 'number' and a list 'draws' of numbers",
            where=where,
            remedy=_REMEDY,
        )


def _list(value: Any) -> list[Any]:
    return value if type(value) is list else [None]


def read_footer(data: dict[str, Any], where: str, steps: int) -> Footer:
    """The last line, after `steps` events."""
    try:
        verdict = Verdict(data["verdict"])
    except ValueError as error:
        raise TraceError(f"no such verdict: {said(data['verdict'])}", where=where) from error
    counted = data.get("steps", steps)
    if counted != steps:
        raise TraceError(
            f"the verdict counts {counted} events, the file has {steps}", where=where,
            remedy="lines are missing; record it again",
        )  # fmt: skip
    raw = data.get("violation")
    violation = _violation(raw, steps, where) if raw else None
    extra = {k: v for k, v in data.items() if k not in FOOTER_KEYS}
    return Footer(verdict, data.get("reason", ""), counted, violation, extra)


def _violation(raw: dict[str, Any], steps: int, where: str) -> Violation:
    texts = all(type(raw.get(key)) is str for key in ("invariant", "key", "text"))
    step = raw.get("step")
    whole = type(step) is int and type(raw.get("loop", 0)) is int
    if not texts or not _strings(raw.get("nodes")) or not whole:
        raise TraceError(
            "a violation needs 'invariant', 'key', 'step', 'nodes' and 'text'",
            where=where,
            remedy=_REMEDY,
        )
    assert type(step) is int
    if not 0 <= step < max(1, steps):
        raise TraceError(
            f"the violation is at step {said(step)} of {steps}", where=where, remedy=_REMEDY
        )
    try:
        return violation_from_json(raw)
    except (TypeError, ValueError, OverflowError):
        raise TraceError(
            "the violation has an invalid 'rows', 'read', 'severity' or 'rank'",
            where=where,
            remedy=_REMEDY,
        ) from None
