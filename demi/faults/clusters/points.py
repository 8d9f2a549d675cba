"""Define the fault point: a fault at one call that changes a server's disk, or at one request of a worker.

A point is a single external event, which sets it. The machine does the rest when the call comes, including
the server's restart, so no part of it can be removed or moved alone. It logs both moments.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from typing import ClassVar, NamedTuple, Protocol

from demi.core.errors import TargetError
from demi.core.events import External
from demi.core.invariant import Fault, PointFacts, Violation
from demi.faults import kinds
from demi.faults.clusters.point_remarks import OVER, REACHED, has_remark
from demi.faults.recognize import StoredEvent, kind_of, kind_of_entry
from demi.linux.disk_calls import SYNC, pattern_of

KILL = "kill"
IO_ERROR = "EIO"
NO_SPACE = "ENOSPC"
KILL_AFTER = "kill after"
LOST_RESPONSE = "lost response"
PAUSE = "pause"
_AT_DISK_CALL = {KILL: "is killed before", IO_ERROR: "gets EIO from", NO_SPACE: "gets ENOSPC from"}
_AT_REQUEST = {
    KILL: "is killed before",
    KILL_AFTER: "is killed after",
    LOST_RESPONSE: "loses the response to",
    PAUSE: "is paused before",
}
FIRST_START = "the first start"
ANY_PAIR = "*"
RISKY_PAIR = "!"
"""As `AtDiskCall.call`, these mean a change of the disk that forms a new pair with the change before it. A
pair is risky if both concern one file, or one of them renames, cuts or removes a file."""
PAIR_SEPARATOR = "` and `"
IN_ONE_STEP = "changes of files in one step: "
IN_TWO_STEPS = "changes of files in two steps: "
"""These begin the lines of a point with `AtDiskCall.only_lists`. A pair follows."""
ENDS_DRAFT = "a temporary file gets its name: "
"""This begins a line with a pair that is not risky, but at which a kill leaves a whole temporary file."""
COULD_FAIL = "a call could fail with "
"""This begins the further lines of such a point. An error and the pattern of a write or a sync follow."""
AFTER_ERROR_SECONDS = 3.0
"""For so long a server goes on after an error, and may acknowledge writes that its restart will lose."""
EARLY_STOP_SECONDS = 0.1
LATEST_STOP_SECONDS = 30.0
"""For so long after an error, a kill waits for the call that it is to precede. It is a guess."""
MAX_SECONDS = 60.0
"""A point suspends deadlines for at most so long. Only a pause lasts longer, and never beyond a deadline."""


@dataclass(frozen=True, slots=True)
class AtDiskCall:
    """The arguments of a point at a disk. It names no address or line, so it fits a rebuilt program.

    Saved explorations have a digest of its `repr`, so a new field must stay out of that.

    Attributes:
        call: The kind of call and the pattern of its file, such as `rename log.# to old`.
        nth: Which of the next such calls is meant.
        phase: What the server did at that call in the survey.
        starts_anew: The server begins its first start once more, since that precedes every event. Its
            random names then change, so `nth` counts all calls of the kind.
        assumed: The target has not declared this error.
        stops_early: The server is killed right after the error, before later work can cover its damage.
        before: The calls that preceded it in the survey, or the pairs that are not new.
        after: Those that followed it there.
        stops_at_change: If positive, the kill after the error precedes this one of the later changes of
            the disk, and so does not depend on the program's speed.
        routine_steps: The pairs of so many steps that change the disk are not new.
        pair: If given, only this pair counts, as `read_pair` returns it.
        in_one_step: That pair counts only if one step makes both of its changes.
        only_lists: The point is never reached, and logs each risky pair, write and sync instead.
        is_relayed: The error is one of a relay, which restarts the server itself. It cuts an append in half.
    """

    call: str
    effect: str = KILL
    nth: int = 1
    phase: str = ""
    starts_anew: bool = False
    assumed: bool = False
    stops_early: bool = False
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    stops_at_change: int = field(default=0, repr=False)
    routine_steps: int = field(default=0, repr=False)
    pair: str = field(default="", repr=False)
    in_one_step: bool = field(default=False, repr=False)
    only_lists: bool = field(default=False, repr=False)
    is_relayed: bool = field(default=False, repr=False)

    @property
    def is_between_changes(self) -> bool:
        return self.call in (ANY_PAIR, RISKY_PAIR)

    @property
    def seconds_after_error(self) -> float:
        if self.stops_at_change or self.is_relayed:
            return LATEST_STOP_SECONDS
        return EARLY_STOP_SECONDS if self.stops_early else AFTER_ERROR_SECONDS

    def at(self, node: str) -> External:
        return kinds.DISK_POINT.at(node, args=_to_arguments(self))

    def describe(self, node: str, call: str = "") -> str:
        if self.is_between_changes:
            return f"{node} is killed between " + (
                f"`{call}`" if call else "two changes of its files"
            )
        return f"{node} {_AT_DISK_CALL[self.effect]} `{call or self.call}`"


class FailingCall(NamedTuple):
    """A write or a sync that a relay can fail, such as `write log.#`, with the error that fits it."""

    pattern: str
    effect: str

    @classmethod
    def from_line(cls, line: str) -> FailingCall:
        effect, _, pattern = line.removeprefix(COULD_FAIL).partition(": ")
        return cls(pattern, effect)

    def to_line(self) -> str:
        return f"{COULD_FAIL}{self.effect}: {self.pattern}"

    @property
    def is_sync(self) -> bool:
        return self.pattern.startswith(SYNC)

    @property
    def file(self) -> str:
        return self.pattern.partition(" ")[2]

    def to_point(self, *, assumed: bool = False) -> AtDiskCall:
        return AtDiskCall(self.pattern, self.effect, assumed=assumed, is_relayed=True)


@dataclass(frozen=True, slots=True)
class AtRequest:
    """The arguments of a point at a request, such as `INSERT charges`. A pause lasts for `seconds`.

    The other fields mean what they do in `AtDiskCall`.
    """

    call: str
    effect: str = KILL
    nth: int = 1
    phase: str = ""
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    seconds: float = 0.0
    starts_anew: ClassVar[bool] = False
    assumed: ClassVar[bool] = False

    def at(self, node: str) -> External:
        return kinds.REQUEST_POINT.at(node, args=_to_arguments(self))

    def describe(self, node: str) -> str:
        return f"{node} {_AT_REQUEST[self.effect]} `{self.call}`"


FaultPoint = AtDiskCall | AtRequest


class LoggedEvent(StoredEvent, Protocol):
    @property
    def id(self) -> str: ...

    @property
    def log(self) -> Sequence[str]: ...


def _to_arguments(point: FaultPoint) -> dict[str, object]:
    fields = asdict(point) | {"before": [*point.before], "after": [*point.after]}
    return {key: one for key, one in fields.items() if one}


def state_facts(point: FaultPoint, stack: Sequence[str], waiting: Sequence[str] = ()) -> PointFacts:
    call = f"{point.call}, during {point.phase}" if point.phase else point.call
    return PointFacts(call, (*stack,), (*waiting,), (*point.before,), (*point.after,))


def parse_point(event: External) -> FaultPoint:
    """Return the arguments of a fault point. Raises TargetError if they are invalid."""
    import msgspec  # Every target imports this module.

    remedy = "let demi explore find the point again"
    is_request = kind_of(event) is kinds.REQUEST_POINT
    try:
        point = (
            msgspec.convert(event.args, AtRequest)
            if is_request
            else msgspec.convert(event.args, AtDiskCall)
        )
    except msgspec.ValidationError as error:
        raise TargetError(f"invalid fault point: {error}", where=event.id, remedy=remedy) from None
    effects = _AT_REQUEST if is_request else _AT_DISK_CALL
    if point.effect not in effects or point.nth < 1:
        what = f"a fault point needs a positive nth, and one of the effects {', '.join(effects)}"
        raise TargetError(what, where=event.id, remedy=remedy)
    if isinstance(point, AtRequest) and not 0 <= point.seconds < 1e9:
        raise TargetError(f"a pause of {point.seconds} seconds", where=event.id, remedy=remedy)
    return point


def find_point(entries: Iterable[StoredEvent]) -> FaultPoint | None:
    """Return the fault point of a trace that has tried one call. A relay's points are faults among others."""
    events = (one.external() for one in entries if kind_of_entry(one) in kinds.POINTS)
    return next((one for one in map(parse_point, events) if not _is_of_relay(one)), None)


def _is_of_relay(point: FaultPoint) -> bool:
    return isinstance(point, AtDiskCall) and (point.is_between_changes or point.is_relayed)


def find_disk_error(event: External) -> AtDiskCall | None:
    """Return the fault point of an event, if that fails a call at a disk."""
    point = parse_point(event) if kind_of(event) is kinds.DISK_POINT else None
    return point if isinstance(point, AtDiskCall) and point.effect != KILL else None


def list_relay_points(entries: Iterable[LoggedEvent]) -> dict[str, str]:
    """Return the id of each point of a relay, with the pair of changes or the call that it has hit, or ""."""
    kills = {}
    latest = {}
    for entry in entries:
        if kind_of_entry(entry) is kinds.DISK_POINT and _is_of_relay(parse_point(entry.external())):
            kills[entry.id] = ""
            latest[entry.external().nodes[0]] = entry.id
        for line in entry.log if latest else ():
            if line.startswith(REACHED):
                kills[latest[line.removeprefix(REACHED).split()[0]]] = read_pair(line)
    return kills


def read_pair(remark: str) -> str:
    """Return the pair of changes at which a point was reached, as `AtDiskCall.before` has it."""
    return pattern_of(remark.partition("`")[2].rpartition("`")[0])


def read_callers(violation: Violation | None) -> list[tuple[str, int, str]]:
    """Return the file, line and function of those callers of a point that have a line, innermost first."""
    facts = violation.detail.point if violation else None
    stack = " ".join(facts.waiting or facts.callers) if facts else ""
    frames = re.findall(r"(\S+) \((\S+):(\d+)\)", stack)
    return [(file, int(line), function) for function, file, line in frames]


def is_under_way(faults: Iterable[Fault]) -> bool:
    """Return whether a point has been reached, and is not over. Both kinds are in force under one name."""
    return any(fault.kind == kinds.DISK_POINT.name for fault in faults)


def faults_after_remarks(
    faults: tuple[Fault, ...], node: str, remarks: Sequence[str], now: float
) -> tuple[Fault, ...]:
    """Return the faults that are in force after a step in which the machine has logged these lines."""
    name = kinds.DISK_POINT.name
    if has_remark(remarks, OVER):
        return tuple(one for one in faults if (one.kind, one.nodes) != (name, (node,)))
    if has_remark(remarks, REACHED):
        return *faults, Fault(name, (node,), now + MAX_SECONDS)
    return faults
