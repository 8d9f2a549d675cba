"""Record the invocations and responses of clients, and pair them into operations."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, NamedTuple

from demi.core.errors import ContractError

INVOKE = "invoke"
OK = "ok"
FAIL = "fail"
INFO = "info"

TYPES = (INVOKE, OK, FAIL, INFO)


class ClientEvent(NamedTuple):
    """One entry of a history: the invocation or the completion of an operation.

    Attributes:
        process: The client.
        type: `invoke`, `ok` (it took effect), `fail` (it did not) or `info` (its outcome is
            unknown).
        f: The name of the operation.
        value: The argument of an invocation, or the result of a successful operation.
        key: The object that it applies to. Different keys are checked separately.
        at: The line of the file or the step of the run, for messages; 0 if unknown.
    """

    process: str
    type: str
    f: str
    value: Any = None
    key: object = None
    at: int = 0


_UNFINISHED = ClientEvent("", INFO, "")

CLIENT_EVENT = frozenset(ClientEvent._fields)
"""The keys that identify a client event in a trace."""


def describe_client_event(event: Mapping[str, object]) -> str:
    """Format a recorded client event for display, as in `write(x, 1) begins` or `read(x) ok 1`."""
    is_invocation = event["type"] == INVOKE
    arguments = [event["key"], event["value"] if is_invocation else None]
    call = f"{event['f']}({', '.join(brief(part) for part in arguments if part is not None)})"
    if is_invocation:
        return f"{call} begins"
    has_result = event["type"] == OK and (event["value"] is not None or event["f"] in READS)
    return f"{call} {event['type']}" + (f" {brief(event['value'])}" if has_result else "")


@dataclass(frozen=True, slots=True)
class Operation:
    """An invocation together with its completion.

    Attributes:
        process: The client that invoked it.
        f: The name of the operation.
        argument: Its argument.
        result: Its result, or None if it has none.
        status: `ok`, `fail`, or `info` if its outcome is unknown.
        call: The position of the invocation in the history.
        back: The position of the completion, or None if its outcome is unknown.
        key: The object that it applies to.
        at: The line or step of the invocation, for messages.
        ended_at: The line or step of the completion.
    """

    process: str
    f: str
    argument: Any
    result: Any
    status: str
    call: int
    back: int | None
    key: Any = None
    at: int = 0
    ended_at: int = 0

    @property
    def text(self) -> str:
        """The operation as text, such as `c2: read(x) -> 3`. An unknown outcome is shown as `-> ?`."""
        if self.f == "txn":
            steps = _format_steps(self.result or self.argument, is_unknown=self.status == INFO)
            return f"{self.process}: {steps}"
        inside = ", ".join(brief(part) for part in (self.key, self.argument) if part is not None)
        call = f"{self.process}: {self.f}({inside})"
        if self.status == INFO:
            return f"{call} -> ?"
        return (
            call
            if self.result is None and self.f not in READS
            else f"{call} -> {brief(self.result)}"
        )


READS = frozenset({"read", "get", "dequeue", "txn"})
"""Operations whose result is shown even if it is None."""
DIFFERS = "differs"
"""The operation of a register that finds another value than its argument."""


_MAX_VALUE_LENGTH = 60
_LAST_ELEMENTS = 3
_SCALARS = frozenset({int, str, float, bool, type(None)})


def _format_steps(steps: object, is_unknown: bool = False) -> str:
    """Format the steps of a transaction, as in `r x [1], append y 2`."""
    if not isinstance(steps, tuple) or not all(isinstance(step, tuple) for step in steps):
        return brief(steps)
    return ", ".join(" ".join(_format_part(part, is_unknown) for part in step) for step in steps)


def _format_part(part: object, is_unknown: bool) -> str:
    """Format a part of a step. Of a long list the end is kept, where the newest appends are."""
    if not isinstance(part, tuple):
        return "?" if part is None and is_unknown else brief(part)
    if len(repr([*part])) <= _MAX_VALUE_LENGTH or len(part) <= _LAST_ELEMENTS:
        return brief([*part])
    return f"[..., {brief([*part[-_LAST_ELEMENTS:]])[1:]}"


def brief(value: object) -> str:
    """Format a value for a message, shortened if it is long."""
    if isinstance(value, frozenset):
        text = "{" + ", ".join(sorted(brief(part) for part in value)) + "}"
    else:
        text = "nothing" if value is None else str(value) if isinstance(value, str) else repr(value)
    return text if len(text) <= _MAX_VALUE_LENGTH else text[: _MAX_VALUE_LENGTH - 3] + "..."


def hashable(value: object) -> object:
    """Convert lists, sets and dicts recursively into tuples and frozensets, for use in a model's state."""
    if type(value) in _SCALARS:
        return value
    if isinstance(value, (list, tuple)):
        if _SCALARS.issuperset(map(type, value)):  # A set's read can have 100,000 elements.
            return tuple(value)
        return tuple(hashable(part) for part in value)
    if isinstance(value, (set, frozenset)):
        return frozenset(hashable(part) for part in value)
    if isinstance(value, dict):
        return tuple(
            sorted(((str(k), hashable(v)) for k, v in value.items()), key=lambda kv: kv[0])
        )
    return value


class Journal:
    """An append-only record of the operations of one client, or of several clients on one node.

    Call `invoke` before an operation starts, and `ok`, `fail` or `info` when it ends.

    Attributes:
        events: The history so far. Expose it in the field `history` of the node's observed state.
    """

    def __init__(self) -> None:
        self.events: tuple[ClientEvent, ...] = ()
        self._open: tuple[ClientEvent, ...] = ()

    def invoke(
        self, f: str, value: object = None, *, key: Hashable = None, process: str = ""
    ) -> None:
        """Record the start of the operation `f`. `process` names the client if the node has several."""
        if any(pending.process == process for pending in self._open):
            raise ContractError(
                f"client {process or 'of this node'} began {f!r} before its last operation ended",
                remedy=(
                    "end that operation with the journal's ok, fail or info first, or give each"
                    " concurrent client a process name"
                ),
            )
        event = ClientEvent(process, INVOKE, f, hashable(value), hashable(key))
        self.events += (event,)
        self._open += (event,)

    def ok(self, value: object = None, *, process: str = "") -> None:
        """Record that the operation succeeded with the result `value`."""
        self._end(OK, value, process)

    def fail(self, *, process: str = "") -> None:
        """Record that the operation had no effect and never will."""
        self._end(FAIL, None, process)

    def info(self, *, process: str = "") -> None:
        """Record that the outcome is unknown: the operation may have taken effect, or may do so later."""
        self._end(INFO, None, process)

    @property
    def busy(self) -> bool:
        """Whether an operation is in progress."""
        return bool(self._open)

    def _end(self, kind: str, value: object, process: str) -> None:
        """Record the completion of a client's open operation. Raises ContractError if it has none."""
        begun = next((pending for pending in self._open if pending.process == process), None)
        if begun is None:
            raise ContractError(
                f"client {process or 'of this node'} ended an operation that it had not begun",
                remedy="begin the operation with the journal's invoke first",
            )
        self.events += (ClientEvent(process, kind, begun.f, hashable(value), begun.key),)
        self._open = tuple(pending for pending in self._open if pending is not begun)


def list_by_return(operations: Sequence[Operation]) -> list[tuple[int, Operation]]:
    """Return the operations that have returned, in that order, each after the position of its return."""
    returns = [(entry.back, entry) for entry in operations if entry.back is not None]
    return sorted(returns, key=itemgetter(0))


def pair(events: Sequence[ClientEvent]) -> list[Operation]:
    """Pair invocations with their completions, in order of invocation. Stray completions are ignored."""
    open_: dict[str, int] = {}
    ends: dict[int, int | None] = {}  # the position of each invocation, and that of its completion
    for position, event in enumerate(events):
        if event.type == INVOKE:
            open_[event.process] = position
            ends[position] = None
        elif event.process in open_:
            ends[open_.pop(event.process)] = position
    found = []
    for call, end in ends.items():
        process, _, f, argument, key, at = events[call]
        ending = _UNFINISHED if end is None else events[end]
        status = ending.type
        result = ending.value if status == OK else None
        back = None if status == INFO else end
        found.append(
            Operation(process, f, argument, result, status, call, back, key, at, ending.at)
        )
    return found
