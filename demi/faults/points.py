"""Define the fault point: a kill or an error at one of the system calls that change a server's disk.

A point is a single external event, which sets it. The machine does the rest when the call comes, including
the server's restart, so no part of it can be removed or moved alone. It logs both moments.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass

from demi.core.errors import TargetError
from demi.core.events import External
from demi.core.invariant import Fault
from demi.faults import kinds
from demi.faults.point_remarks import OVER, REACHED, has_remark
from demi.faults.recognize import StoredEvent, kind_of_entry

KILL, IO_ERROR, NO_SPACE = "kill", "EIO", "ENOSPC"
FIRST_START = "the first start"
FACT_LABELS = "point", "callers", "follows", "precedes"
AFTER_ERROR_SECONDS = 3.0
"""For so long a server goes on after an error, and may acknowledge writes that its restart will lose."""
EARLY_STOP_SECONDS = 0.1
MAX_SECONDS = 60.0
"""A point that has been reached is over long before this."""


@dataclass(frozen=True, slots=True)
class AtDiskCall:
    """The arguments of a fault point. It names no address or line, so it fits a rebuilt program.

    Attributes:
        call: The kind of call and the pattern of its file, such as `rename log.# to old`.
        nth: Which of the next such calls is meant.
        phase: What the server did at that call in the survey.
        starts_anew: The server begins its first start once more, since that precedes every event. Its
            random names then change, so `nth` counts all calls of the kind.
        assumed: The target has not declared this error.
        stops_early: The server is killed right after the error, before later work can cover its damage.
        before: The calls that preceded it in the survey.
        after: Those that followed it there.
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

    @property
    def seconds_after_error(self) -> float:
        return EARLY_STOP_SECONDS if self.stops_early else AFTER_ERROR_SECONDS

    def at(self, node: str) -> External:
        fields = asdict(self) | {"before": [*self.before], "after": [*self.after]}
        return kinds.DISK_POINT.at(node, args={key: one for key, one in fields.items() if one})

    def describe(self, node: str, call: str = "") -> str:
        what = "is killed before" if self.effect == KILL else f"gets {self.effect} from"
        return f"{node} {what} `{call or self.call}`"

    def list_facts(self, stack: Sequence[str]) -> list[str]:
        """Return the lines, each with one of `FACT_LABELS`, that the advice of a violation gets."""
        call = f"{self.call}, during {self.phase}" if self.phase else self.call
        texts = call, " < ".join(stack), "; ".join(self.before), "; ".join(self.after)
        return [f"{label}: {text}" for label, text in zip(FACT_LABELS, texts, strict=True) if text]


def parse_point(event: External) -> AtDiskCall:
    """Return the arguments of a fault point. Raises TargetError if they are invalid."""
    import msgspec  # Every target imports this module.

    remedy = "let demi explore find the point again"
    try:
        point = msgspec.convert(event.args, AtDiskCall)
    except msgspec.ValidationError as error:
        raise TargetError(f"invalid fault point: {error}", where=event.id, remedy=remedy) from None
    if point.effect not in (KILL, IO_ERROR, NO_SPACE) or point.nth < 1:
        what = (
            f"a fault point needs a positive nth, and the effect {KILL}, {IO_ERROR} or {NO_SPACE}"
        )
        raise TargetError(what, where=event.id, remedy=remedy)
    return point


def find_point(entries: Iterable[StoredEvent]) -> AtDiskCall | None:
    """Return the fault point of a trace, if it has one."""
    events = (one.external() for one in entries if kind_of_entry(one) is kinds.DISK_POINT)
    return next(map(parse_point, events), None)


def read_fact(line: str) -> tuple[str, str] | None:
    """Return the label and the text of a line of advice, if it comes from `list_facts`."""
    label, _, text = line.partition(": ")
    return (label, text) if label in FACT_LABELS else None


def read_callers(advice: str) -> list[tuple[str, int, str]]:
    """Return the file, line and function of those callers of a point that have a line, innermost first."""
    facts = dict(filter(None, map(read_fact, advice.splitlines())))
    frames = re.findall(r"(\S+) \((\S+):(\d+)\)", facts.get("callers", ""))
    return [(file, int(line), function) for function, file, line in frames]


def is_under_way(faults: Iterable[Fault]) -> bool:
    """Return whether a point has been reached, and its server has yet to be started again."""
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
