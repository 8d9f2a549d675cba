"""Define the trace: a header, one entry for each executed event, and a footer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, fields, replace
from typing import Any

import msgspec

from demi.core.branching import SharedStart
from demi.core.clusters.effects import Effects
from demi.core.conversion import convert
from demi.core.errors import TraceError
from demi.core.events import (
    REST,
    Drawn,
    EventName,
    External,
    parse_external,
    parse_id,
    valid_recorded_name,
)
from demi.core.fingerprint_migration import parse_release, translate
from demi.core.invariant import Verdict, Violation, violation_from_json
from demi.core.redaction import known_secrets
from demi.core.text_files import SAVE_AS_UTF_8, find_wrong_encoding
from demi.trace.clusters.stored_triggers import trigger_from_json

VERSION = 1


@dataclass(frozen=True, slots=True)
class RunHeader:
    """How a run was made. docs/reference/trace-format.md specifies the fields.

    Attributes:
        target: The name of the target.
        config: Its settings.
        nodes: The names of the nodes, in canonical order.
        network: The network model.
        lossy: Whether a FIFO link can lose messages.
        timers: The timer policy.
        strategy: The strategy that chose the events.
        seed: The seed of the run.
        hash_seed: PYTHONHASHSEED, for targets that need it pinned.
        tool: The version of demi.
        target_version: The version of the software under test.
        parent: For a minimized trace, the digest of the original.
        original: For a minimized trace, the violation's message in the original.
        versions: The versions of Python and of the distributions that the target imports.
        boot: What happened before the first event: the ids in `out` and `armed`, and each node's
            `state`.
        code: A digest of the target's sources, if known.
        extra: All other keys, which are preserved when the trace is written again.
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
        """The settings to show to users. Strings that hold a JSON object are internal to the target."""
        return {
            name: value
            for name, value in self.config.items()
            if not (isinstance(value, str) and value.startswith("{"))
        }

    @property
    def judged(self) -> tuple[str, ...] | None:
        """The names of the invariants that were checked, or None if all were."""
        found = self.extra.get(JUDGED)
        return tuple(map(str, found)) if isinstance(found, list) else None

    @property
    def secrets(self) -> tuple[str, ...]:
        """The variables whose values were taken out of the trace."""
        found = self.extra.get(SECRETS)
        return tuple(map(str, found)) if isinstance(found, list) else ()

    @property
    def discovery(self) -> tuple[int, int] | None:
        """The seed of the search that has found this run of a test, and the runs that it took."""
        match self.extra.get(DISCOVERY):
            case {"seed": int(seed), "runs": int(runs)} if seed >= 0 and runs > 0:
                return seed, runs
        return None

    @property
    def weights(self) -> dict[str, float]:
        """The relative probability that each kind of event had in this run."""
        found = self.extra.get(WEIGHTS)
        known = found.items() if isinstance(found, dict) else ()
        return {name: float(weight) for name, weight in known if isinstance(weight, int | float)}

    @property
    def effects(self) -> Effects:
        """What the operations of the run's workload do."""
        found = self.extra.get(EFFECTS)
        stated = found.items() if isinstance(found, dict) else ()
        return Effects(tuple((name, str(effect)) for name, effect in stated))

    @property
    def machine(self) -> int:
        """The version of the simulated machine, which determines enabled counts and state digests."""
        found = self.extra.get(MACHINE, 1)
        return found if isinstance(found, int) else 1

    @property
    def shared_start(self) -> SharedStart | None:
        """The parameters of the start-up that this run shared with the runs of other seeds, or None if it
        shared none.
        """
        found = self.extra.get(SHARED_START)
        stated = {"steps": 0, "stripped": 0, **found} if isinstance(found, dict) else {}
        numbers = [stated.get(name) for name in SharedStart._fields]
        is_valid = all(isinstance(number, int) for number in numbers)
        return SharedStart._make(numbers) if is_valid else None


DISCOVERY = "discovery"
"""The header key of `RunHeader.discovery`."""
SECRETS = "secrets"
"""The header key of `RunHeader.secrets`."""
JUDGED = "invariants"
"""The header key that lists the invariants that were checked, unless all were."""

EFFECTS = "effects"
"""The header key for `Effects.stated`, unless that is empty."""

MACHINE = "machine"
"""The header key for the version of the simulated machine, unless it is 1."""

SHARED_START = "shared_start"
"""The header key for the fields of the run's `SharedStart`, if it had one."""

WEIGHTS = "weights"
"""The header key for the event weights of the run, unless all were 1."""

MINIMIZED = "minimized"
"""The strategy in the header of the minimizer's result."""

RECORDING = "recording"
"""The header key for the format that a trace was imported from. Such a trace cannot be replayed."""

ALSO = "also"
"""The entry key for the changes that an event made to other nodes than its own."""

STORY = "story"
"""The footer key that repeats the chosen events if they explain the violation by themselves."""

CHOSEN = "chosen"
"""The footer key for the events that made the run fail, if all others follow the default schedule."""

REPLACED = "replaced"
"""The footer key that says that the minimizer has put other faults in the place of the original's."""

COPIES = "copies"
"""The footer key for what has become of the values that a cluster's violation names."""
RAN_LINES = "ran_lines"
"""The footer key with checksums of the source lines that the servers of a cluster have run."""
VARIATIONS = "variations"
"""The footer key for how many variations of a cluster's fault plan were run, and which of them failed."""

UNSYNCED = "unsynced"
"""The entry key for what a power loss has taken from the disk, each item in a few words."""

DECIDES = "decides"
"""The entry key for the percentages of random continuations that fail before and after the event."""

SENDER = "sender"
"""The entry key for the function that has sent a message of an unknown protocol."""
DECODED = "decoded"
"""The entry key for the `name` and the `content` of a binary message that describes itself."""
UNDELIVERED = "undelivered"
"""The entry key for the messages that the event has sent and that never arrive; see `list_undelivered`."""
TIME = "time"
"""The entry key for the virtual seconds after the event, if they differ from those before it."""

DECIDING = "deciding"
THREADS = "threads"
TOPOLOGY = "topology"
"""The footer keys for the deciding step, the lines that a test's threads have run, and the network."""
REACTION = "reaction"
"""The footer key for the code that runs only because of a fault."""

IS_INPUT = "is_input"
"""The entry key that tells an input from a fault, if the target has an input with the label of one."""

CUE = "cue"
"""The entry key for the event that an injection has waited for; see `core/clusters/triggers.py`."""

DRAWN = "drawn"
"""The entry key for the random choices behind a generated input."""


class Entry(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One executed event.

    Recording creates hundreds of thousands of entries a second, so this is a msgspec struct that
    the garbage collector does not track. That is safe because entries are never part of a reference
    cycle.

    Attributes:
        id: The structural id of the event.
        cause: The id of the event that sent the message or set the timer, if there is one.
        msg: The message's payload or the input's arguments, as JSON.
        out: The ids of the messages that it sent.
        armed: The ids of the timers that it set.
        lost: The ids of the messages that it lost.
        en: The number of deliveries and timers that were enabled before it.
        st: A digest of the node's state after it.
        fell: Whether the message reached nobody.
        fail: If the handler raised an exception, its `error`, `where` and `text`.
        delta: The observed fields that changed. A tuple that grew is `{"+": [new items]}`.
        log: The lines that the node logged.
        group: The atomic group of an external event.
        extra: All other keys.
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
        """The event's id, parsed into its parts, such as its kind, label and nodes."""
        return parse_id(self.id)

    @property
    def decides(self) -> str:
        """The failure rates before and after this step as `demi why` measured them, such as `54 → 100 %`,
        or "".
        """
        match self.extra.get(DECIDES):
            case [int(before), int(after)]:
                return f"{before} → {after} %"
        return ""

    @property
    def time(self) -> float | None:
        """The virtual seconds after this step, if time has passed in it and that was recorded."""
        found = self.extra.get(TIME)
        if found is None:
            return None
        return float(found) if isinstance(found, int | float) and 0 <= found < 1e15 else None

    @property
    def also(self) -> dict[str, dict[str, Any]]:
        """The deltas of other nodes that this event changed, such as the far end of a cut link."""
        found = self.extra.get(ALSO)
        return found if found else {}

    @property
    def touched(self) -> tuple[str, ...]:
        """The nodes that this event involves or changes, starting with the one at which it happens."""
        nodes = self.name.nodes or ("",)
        return (*nodes, *(node for node in self.also if node not in nodes)) if self.extra else nodes

    @property
    def is_external(self) -> bool:
        """Whether the event is an input or a fault."""
        return self.id.startswith("ext:")

    @property
    def is_timer(self) -> bool:
        """Whether the event is a timer firing."""
        return not self.is_external and "!" in self.id and ":" not in self.id.split("!", 1)[0]

    def external(self) -> External:
        """Rebuild the `External` of an input or fault. Raises TraceError for any other entry."""
        drawn = self.extra.get(DRAWN)
        behind = Drawn(drawn["choice"], drawn["number"], tuple(drawn["draws"])) if drawn else None
        arguments = known_secrets().originals.data(self.msg)
        external = parse_external(self.id, arguments, self.group, behind)
        if CUE in self.extra:
            external = replace(external, cue=trigger_from_json(self.extra[CUE]))
        is_input = self.extra.get(IS_INPUT)
        return replace(external, is_input=is_input) if isinstance(is_input, bool) else external


@dataclass(frozen=True, slots=True)
class Footer:
    """How a run ended: its verdict, why it stopped, its number of events, and its violation."""

    verdict: Verdict
    reason: str = ""
    steps: int = 0
    violation: Violation | None = None
    extra: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Trace:
    """A recorded run. `footer` is None if the recording was interrupted; the entries are still valid."""

    header: RunHeader
    entries: tuple[Entry, ...]
    footer: Footer | None = None

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries)

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def violation(self) -> Violation | None:
        """The violation that the run ends in, if any."""
        return self.footer.violation if self.footer else None

    @property
    def chosen(self) -> tuple[str, ...] | None:
        """The ids of the events that made the run fail, if all others follow the default schedule."""
        found = self.footer.extra.get(CHOSEN) if self.footer else None
        return tuple(map(str, found)) if isinstance(found, list) else None

    @property
    def has_replaced_faults(self) -> bool:
        """Whether it has faults that the run from which it was minimized did not have."""
        return self.footer is not None and bool(self.footer.extra.get(REPLACED))

    @property
    def deliveries(self) -> int:
        """The number of messages, timers and inputs, which is how the literature measures a trace."""
        return sum(1 for entry in self.entries if counts_as_delivery(entry))

    @property
    def externals(self) -> int:
        """The number of inputs and faults."""
        return sum(1 for entry in self.entries if entry.is_external and entry.name.label != REST)


def stored_in_footer[Stored](footer: Footer | None, key: str, kind: type[Stored]) -> Stored | None:
    """Return the value of a footer's key, or None if it is missing or has another shape."""
    if footer is None or key not in footer.extra:
        return None
    try:
        return convert(footer.extra[key], kind)
    except msgspec.ValidationError, UnicodeError:  # A later version has written it.
        return None


def as_stored(value: object) -> Any:
    """Return a value as a reader of the file will get it, with lists and dictionaries."""
    return msgspec.json.decode(msgspec.json.encode(value))


def with_footer_key(trace: Trace, key: str, value: object) -> Trace:
    """Return a finished trace with one more key in its footer."""
    assert trace.footer is not None
    extra = {**trace.footer.extra, key: as_stored(value)}
    return replace(trace, footer=replace(trace.footer, extra=extra))


def original_text(header: RunHeader, violation: Violation | None) -> str:
    """Return the violation's message before minimization if it has changed, and otherwise ""."""
    if violation is None or violation.detail.text == header.original:
        return ""
    return header.original


def counts_as_delivery(entry: Entry) -> bool:
    """Return whether an entry is a message, a timer or an injected event, as opposed to a crash or cut."""
    return not entry.is_external or bool(parse_external(entry.id).label)


NESTING_MAX = 100  # deeper values would overflow the stack of recursive code

NODES_MAX = 1000  # vector clocks and diagrams grow with the number of nodes

MAX_QUOTED_LENGTH = 80  # the longest excerpt of a file that an error message quotes


_CORRUPT_REMEDY = "the file is corrupt from this line on; record it again or restore it"

_decode = msgspec.json.Decoder().decode

HEADER_KEYS = tuple(f.name for f in fields(RunHeader) if f.name != "extra")

ENTRY_KEYS = tuple(name for name in Entry.__struct_fields__ if name != "extra")
_ENTRY_KEY_SET = frozenset(ENTRY_KEYS)

FOOTER_KEYS = ("verdict", "reason", "steps", "violation")

_STRING_LIST_KEYS = ("out", "armed", "lost", "log", "nodes")

_KEY_TYPES: dict[str, tuple[type, ...]] = {
    "id": (str,),
    "cause": (str,),
    "out": (list,),
    "armed": (list,),
    "lost": (list,),
    "en": (int,),
    "st": (str,),
    "fell": (bool,),
    "fail": (dict, type(None)),
    "delta": (dict,),
    "log": (list,),
    "group": (str,),
    "target": (str,),
    "config": (dict,),
    "nodes": (list,),
    "network": (str,),
    "lossy": (bool,),
    "timers": (str,),
    "strategy": (str,),
    "seed": (int,),
    "hash_seed": (str,),
    "tool": (str,),
    "target_version": (str,),
    "parent": (str,),
    "original": (str,),
    "versions": (dict,),
    "code": (str,),
    "boot": (dict,),
    "verdict": (str,),
    "reason": (str,),
    "steps": (int,),
    "violation": (dict, type(None)),
}


def read_object(line: bytes, where: str) -> dict[str, Any]:
    """Parse one line as a JSON object, and check the types of its known keys."""
    try:
        data = _decode(line)
    except (msgspec.DecodeError, RecursionError) as error:
        if problem := find_wrong_encoding(line):
            raise TraceError(problem[1], where=where, remedy=SAVE_AS_UTF_8) from error
        raise TraceError(f"not JSON: {error}", where=where, remedy=_CORRUPT_REMEDY) from error
    if not isinstance(data, dict):
        raise TraceError("a line must be a JSON object", where=where, remedy=_CORRUPT_REMEDY)
    if line.count(b"[") + line.count(b"{") > NESTING_MAX and _depth_exceeds(data, NESTING_MAX):
        raise TraceError(
            f"the line is nested more than {NESTING_MAX} levels deep",
            where=where,
            remedy=_CORRUPT_REMEDY,
        )
    for key, value in data.items():
        want = _KEY_TYPES.get(key)
        if want and (type(value) not in want or (type(value) is int and abs(value) > 2**63)):
            names = " or ".join(t.__name__ for t in want)
            raise TraceError(f"{key!r} must be {names}", where=where, remedy=_CORRUPT_REMEDY)
        if key in _STRING_LIST_KEYS and not _is_string_list(value):
            raise TraceError(
                f"{key!r} must be a list of strings", where=where, remedy=_CORRUPT_REMEDY
            )
    return data


def _depth_exceeds(value: object, limit: int) -> bool:
    """Return whether JSON data is nested more than `limit` levels deep."""
    level = [value]
    for _ in range(limit + 1):
        level = [
            part
            for container in level
            if isinstance(container, (dict, list))
            for part in (container.values() if isinstance(container, dict) else container)
        ]
    return bool(level)


def _is_string_list(value: object) -> bool:
    """Return whether a value is a list that contains only strings."""
    return isinstance(value, list) and all(isinstance(part, str) for part in value)


def quote_value(value: object) -> str:
    """Quote a value from a file so that it is short and safe to show in a message."""
    return ascii(value)[:MAX_QUOTED_LENGTH]


def read_header(data: dict[str, Any], where: str) -> RunHeader:
    """Validate the first line of a trace. Raises TraceError, also for another format version."""
    if data.get("demi") != "trace":
        raise TraceError("not a demi trace: the first line has no header", where=where)
    version = data.get("version")
    if type(version) is not int or version != VERSION:
        raise TraceError(
            f"the trace has format version {quote_value(version)}, but this demi reads version {VERSION}",
            where=where,
            remedy=f"install the demi that wrote it (tool {quote_value(data.get('tool'))}) or a newer one:"
            " pip install --upgrade demi-debugger",
        )
    for key in ("target", "config", "nodes"):
        if key not in data:
            raise TraceError(f"the header has no {key!r}", where=where, remedy=_CORRUPT_REMEDY)
    bad = [name for name in data["nodes"] if not valid_recorded_name(name)]
    if bad:
        raise TraceError(
            f"{quote_value(bad[0])} is not a valid node name", where=where, remedy=_CORRUPT_REMEDY
        )
    if len(set(data["nodes"])) != len(data["nodes"]):
        raise TraceError("the trace header lists a node twice", where=where, remedy=_CORRUPT_REMEDY)
    if len(data["nodes"]) > NODES_MAX:
        raise TraceError(
            f"the trace has more than {NODES_MAX} nodes", where=where, remedy=_CORRUPT_REMEDY
        )
    if not all(isinstance(version, str) for version in data.get("versions", {}).values()):
        raise TraceError("'versions' must hold strings", where=where, remedy=_CORRUPT_REMEDY)
    _check_boot(data.get("boot", {}), where)
    known = {key: data[key] for key in HEADER_KEYS if key in data}
    known["nodes"] = tuple(known["nodes"])
    extra = {k: v for k, v in data.items() if k not in HEADER_KEYS and k not in ("demi", "version")}
    return RunHeader(**known, extra=extra)


def _check_boot(boot: dict[str, Any], where: str) -> None:
    """Raise TraceError unless the header's `boot` record is well formed."""
    states = boot.get("state", {})
    lists = _is_string_list(boot.get("out", [])) and _is_string_list(boot.get("armed", []))
    if not lists or type(states) is not dict or any(type(s) is not dict for s in states.values()):
        raise TraceError(
            "'boot' must hold lists of ids and states by node", where=where, remedy=_CORRUPT_REMEDY
        )


def read_entry(data: dict[str, Any], nodes: frozenset[str], where: str) -> Entry:
    """Validate one event of a trace whose header lists these nodes."""
    if "id" not in data:
        raise TraceError("an event in the trace has no id", where=where, remedy=_CORRUPT_REMEDY)
    try:
        name = parse_id(data["id"])
    except TraceError as error:
        raise TraceError(error.what, where=where, remedy=_CORRUPT_REMEDY) from error
    unknown = [node for node in (*name.nodes, name.peer) if node and node not in nodes]
    if unknown:
        raise TraceError(
            f"event {quote_value(data['id'])} names node {quote_value(unknown[0])}, "
            "which the header does not list",
            where=where,
            remedy=_CORRUPT_REMEDY,
        )
    known: dict[str, Any] = {}
    extra: dict[str, Any] = {}
    for key, value in data.items():
        (known if key in _ENTRY_KEY_SET else extra)[key] = value
    for key in ("out", "armed", "lost", "log"):
        if key in known:
            known[key] = tuple(known[key])
    if known.get("fail") and not all(isinstance(v, str) for v in known["fail"].values()):
        raise TraceError("'fail' must hold strings", where=where, remedy=_CORRUPT_REMEDY)
    _check_also(data.get(ALSO, {}), nodes, where)
    _check_drawn(data.get(DRAWN), where)
    return Entry(**known, extra=extra)


def _check_also(also: object, nodes: frozenset[str], where: str) -> None:
    """Raise TraceError unless an event's `also` maps known nodes to their changes."""
    if type(also) is not dict or any(type(delta) is not dict for delta in also.values()):
        raise TraceError(f"{ALSO!r} must hold changes by node", where=where, remedy=_CORRUPT_REMEDY)
    for node in also:
        if node not in nodes:
            raise TraceError(
                f"an event changes node {quote_value(node)}, which the header does not list",
                where=where,
                remedy=_CORRUPT_REMEDY,
            )


def _check_drawn(drawn: Any, where: str) -> None:
    """Raise TraceError unless an input's `drawn` record is well formed."""
    if drawn is None:
        return
    well_formed = type(drawn) is dict and type(drawn.get("choice")) is str
    numbers = [drawn.get("number"), *_as_list(drawn.get("draws"))] if well_formed else [None]
    if not all(type(number) is int and 0 <= number < 2**63 for number in numbers):
        raise TraceError(
            f"{DRAWN!r} must hold 'choice', 'number' and a list 'draws' of numbers",
            where=where,
            remedy=_CORRUPT_REMEDY,
        )


def _as_list(value: object) -> list[object]:
    """Return a list unchanged, or [None] for anything else so that validation fails."""
    return value if type(value) is list else [None]


def read_footer(data: dict[str, Any], where: str, header: RunHeader, steps: int) -> Footer:
    """Validate the last line of a trace that has `steps` events."""
    try:
        verdict = Verdict(data["verdict"])
    except ValueError as error:
        raise TraceError(
            f"the trace ends with an unknown verdict: {quote_value(data['verdict'])}", where=where
        ) from error
    counted = data.get("steps", steps)
    if counted != steps:
        raise TraceError(
            f"the trace's last line counts {counted} events, but the file has {steps}",
            where=where,
            remedy="lines are missing; record it again",
        )
    raw = data.get("violation")
    violation = _read_violation(raw, steps, where) if raw else None
    if violation is not None:
        names = translate(violation.fingerprint, parse_release(header.tool))
        violation = replace(violation, later_names=names)
    extra = {k: v for k, v in data.items() if k not in FOOTER_KEYS}
    return Footer(verdict, data.get("reason", ""), counted, violation, extra)


def _read_violation(raw: dict[str, Any], steps: int, where: str) -> Violation:
    """Validate and decode the violation in a footer. Raises TraceError."""
    texts = all(type(raw.get(key)) is str for key in ("invariant", "key", "text"))
    step = raw.get("step")
    whole = type(step) is int and type(raw.get("loop", 0)) is int
    if not texts or not _is_string_list(raw.get("nodes")) or not whole:
        raise TraceError(
            "a violation needs 'invariant', 'key', 'step', 'nodes' and 'text'",
            where=where,
            remedy=_CORRUPT_REMEDY,
        )
    assert type(step) is int
    if not 0 <= step < max(1, steps):
        raise TraceError(
            f"the violation refers to step {quote_value(step)}, but the trace has {steps} events",
            where=where,
            remedy=_CORRUPT_REMEDY,
        )
    try:
        return violation_from_json(raw)
    except TypeError, ValueError, OverflowError:
        raise TraceError(
            "the violation has an invalid 'rows', 'read', 'severity' or 'rank'",
            where=where,
            remedy=_CORRUPT_REMEDY,
        ) from None
