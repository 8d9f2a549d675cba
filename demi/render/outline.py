"""Which steps of a run a picture shows, and which of them stand for several.

A reader needs a step for what comes of it, so steps of which nothing comes are one line
where they repeat each other.  Where a few chosen events made a run fail, steps that only open or end a
connection are left out, and of a long run idle timers, too.  If that is still too much, the chosen events,
the requests that overlap, the changes that the violation speaks of, and the messages that led to them say it,
with all that came of an input where that is little.

*Repeated*: timers that fire again and again, or threads that start, with nothing else in between, without a
change and without a message that arrives; two servers that poll in turn are one line, too.

Not here: the trace, which keeps every step; how a line looks (`demi/render/lanes.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from itertools import groupby
from typing import NamedTuple

from demi.core.events import NEXT_TURN, Kind, parse_id
from demi.core.locations import CANCELLED, PREEMPTED
from demi.machine.tcp import ACCEPTED, CONNECT
from demi.render.cause import racing_statements
from demi.render.cells import safe
from demi.render.conflicts import Conversations, unrelated_statements
from demi.render.stale_reads import RaceFinder
from demi.render.timeline import LAST_LINE, STREAM_ENDS, ends_stream, losses
from demi.trace.locations import locations_in
from demi.trace.model import Entry, Trace

SHOWN_MAX = 40  # steps: a screen
WHOLE_MAX = 2 * SHOWN_MAX  # steps: a second screen is better than a guess at what matters
REPEATED_MIN = 3  # steps that are worth a line of their own instead
INTERRUPTIONS_MAX = 8  # preemptions and cancellations that a long run keeps
NAMED_MAX = 2  # kinds of repeated steps that such a line names
RESUMES = ":resume"  # ends the name of an event by which a thread goes on

OPENING = {
    CONNECT: (ACCEPTED, "hello"),
    ACCEPTED: ("tls?", "gss?", "startup"),
    "gss?": ("no tls",), "tls?": ("no tls",), "no tls": ("tls?", "startup"),
    "startup": ("authentication",), "authentication": ("password",), "password": ("authentication",),
    "hello": ("login",), "login": ("password?", "ok login"), "password?": ("login",),
}  # fmt: skip
"""A message that opens a connection of TCP, PostgreSQL or MySQL -> those of its answers that do so, too."""
SETTINGS = frozenset(("settings", "settings ack"))  # frames that open a connection of HTTP/2
ENDING = (*STREAM_ENDS, "terminate", "quit")


class Outline(NamedTuple):
    """steps: those to show, counted from 1; none where all are.

    repeated: for a step that stands for those behind it as well, what they do.
    connections: all that is left out besides only opens or ends a connection.
    by_conflict: the steps were chosen because they conflict on shared data or lead to such steps.
    """

    steps: frozenset[int] = frozenset()
    repeated: Mapping[int, str] = {}
    connections: bool = False
    by_conflict: bool = False

    @property
    def told(self) -> str:
        """What is left out, "" for nothing."""
        said = ["without steps that only open or end a connection"] * self.connections
        said += ["repeated steps in one line"] * bool(self.repeated)
        if said:
            return ", ".join(said)
        if self.by_conflict:
            return f"showing {len(self.steps)}, the others folded"
        others = "the others in the ordinary order"
        return f"showing {len(self.steps)}, {others}" if self.steps else ""


def outline(trace: Trace) -> Outline:
    """Return the steps that a view shows at first."""
    shown = _repeated(trace) if trace.chosen is None else _telling(trace, trace.chosen)
    steps = shown.steps or frozenset(range(1, len(trace) + 1))
    racing = [site.statement for site in racing_statements(trace)]
    unrelated = unrelated_statements(trace, racing) & (steps - {len(trace)})
    return Outline(steps - unrelated, by_conflict=True) if len(unrelated) >= REPEATED_MIN else shown


def count_shown(trace: Trace) -> int:
    """Return how many steps a view shows at first."""
    return len(outline(trace).steps) or len(trace)


def _repeated(trace: Trace) -> Outline:
    entries, found = trace.entries, trace.violation
    arrives = {entry.id for entry in entries}
    last = found.step if found is not None else -1
    steps, repeated, at = set(range(1, len(entries) + 1)), {}, 0
    keys = ["" if i == last else _routine(one, arrives) for i, one in enumerate(entries)]
    for done in _rows(keys):
        count = done.total()
        if count >= REPEATED_MIN and "" not in done and min(done.values()) > (len(done) > 1):
            steps.difference_update(range(at + 2, at + count + 1))
            said = [
                key.format(count=number, times="once" if number == 1 else f"{number} times")
                for key, number in [*done.items()][:NAMED_MAX]
            ]
            more = [f"{len(done) - NAMED_MAX} others"] if len(done) > NAMED_MAX else []
            repeated[at + 1] = f"{safe(', '.join(said + more))}, to step {at + count}"
        at += count
    return Outline(frozenset(steps), repeated) if repeated else Outline()


def _rows(keys: Iterable[str]) -> Iterator[Counter[str]]:
    """Steps that follow each other and are alike; those that take turns are one row."""
    for routine, run in groupby(keys, key=bool):
        alike = [Counter(group) for _, group in groupby(run)]
        whole = sum(alike, Counter[str]())
        yield from [whole] if routine and len(whole) < len(alike) else alike


def _routine(entry: Entry, arrives: set[str]) -> str:
    """What several such steps in a row do, with a place for their number; "" for a step that matters."""
    if not entry.is_timer or entry.delta or entry.also or entry.fail or entry.log or entry.lost:
        return ""
    if _goes_on(entry) or _is_interrupted(entry) or not arrives.isdisjoint(entry.out):
        return ""
    node, label = (
        part.replace("{", "{{").replace("}", "}}") for part in (entry.name.node, entry.name.label)
    )
    if not label.endswith(RESUMES):
        return f"timer {label} of {node} fires {{times}}"
    return (
        f"{{count}} threads of {node} start"
        if entry.name.nth == 1
        else f"threads of {node} go on {{times}}"
    )


def _telling(trace: Trace, chosen: Sequence[str]) -> Outline:
    """The steps that tell how the chosen events made a run fail."""
    entries, found = trace.entries, trace.violation
    steps = {entry.id: step for step, entry in enumerate(entries, 1)}
    last = [min(found.step + 1, len(entries))] if found is not None else []
    needed = [*last, *(steps[one] for one in chosen if one in steps)]
    quiet = _connections(entries).difference(needed)
    if len(entries) <= SHOWN_MAX:
        whole = _repeated(trace)
        shown = frozenset(whole.steps or steps.values()) - quiet
        return Outline(shown, whole.repeated, connections=True) if quiet else whole
    arrives = set(steps)
    quiet |= {step for step, one in enumerate(entries, 1) if _routine(one, arrives)} - {*needed}
    rest = frozenset(steps.values()) - quiet
    if len(rest) > SHOWN_MAX and (around := _around_conflicts(trace, steps, needed, quiet)):
        return Outline(around, by_conflict=True)
    if len(rest) <= WHOLE_MAX:
        return Outline(rest) if quiet else Outline()
    work = [_work(entries, step) - quiet for step in needed if entries[step - 1].is_external]
    races = _nearest([*_races(entries, steps, set().union(*work))])[: SHOWN_MAX // 2]
    interrupted = [step for step, entry in enumerate(entries, 1) if _is_interrupted(entry)]
    order = [*needed, *interrupted[-INTERRUPTIONS_MAX:], *races, *_leading(trace, steps, last)]
    shown = frozenset([*dict.fromkeys(step for step in order if step not in quiet)][:SHOWN_MAX])
    for one in sorted(work, key=len):
        if len(one) <= SHOWN_MAX and len(shown | one) <= WHOLE_MAX:
            shown |= one
    return Outline(shown)


def _around_conflicts(
    trace: Trace, steps: Mapping[str, int], needed: Sequence[int], quiet: Set[int]
) -> frozenset[int]:
    """Return the accesses to shared data that conflict, with what leads to them; none if there are none.

    If they do not all fit, those nearest to the chosen events and to the violation are kept.
    """
    entries, conversations = trace.entries, Conversations(trace.entries)
    late = [step for step in needed[1:] if entries[step - 1].name.kind == Kind.DELIVER]
    neighbours = [one for step in late[:SHOWN_MAX] for one in conversations.neighbours(step)]
    accesses = conversations.conflicting()
    if not accesses or not needed:
        return frozenset()
    anchors = [step for step in needed if not entries[step - 1].is_external] or needed
    accesses.sort(key=lambda step: min(abs(step - anchor) for anchor in anchors))
    accesses = accesses[: SHOWN_MAX // 2]
    read = trace.violation.detail.read if trace.violation else ()
    judged = [
        step
        for step, entry in enumerate(entries, 1)
        if any(f"{entry.name.node}.{field}" in read for field in entry.delta)
    ]
    order = [
        *needed,
        *RaceFinder(entries, conversations).racing_steps(late),
        *_nearest([*_races(entries, steps, set())])[: SHOWN_MAX // 4],
        *accesses,
        *neighbours,
        *judged[-INTERRUPTIONS_MAX:],
        *conversations.context(sorted(accesses))[::-1],
        *(reply for step in accesses for reply in conversations.with_replies(step)),
    ]
    return frozenset([*dict.fromkeys(step for step in order if step not in quiet)][:SHOWN_MAX])


def _is_interrupted(entry: Entry) -> bool:
    """Return whether a step has preempted a thread or cancelled a task of the program."""
    return any(location.kind in (PREEMPTED, CANCELLED) for location in locations_in(entry.extra))


def _connections(entries: Sequence[Entry]) -> set[int]:
    """The steps that open or end a connection, and of which nothing else comes."""
    opening: dict[str, str] = {}  # id -> label
    found = set()
    for step, entry in enumerate(entries, 1):
        name = entry.name
        if name.kind != Kind.DELIVER:
            continue
        first = name.label == CONNECT and entry.msg is None
        first |= name.label == entry.msg and SETTINGS.issuperset(name.label.split("+"))
        if first or name.label in OPENING.get(opening.get(entry.cause, ""), ()):
            opening[entry.id] = name.label
        elif name.label not in ENDING or not all(map(ends_stream, entry.out)):
            continue
        stops = any(parse_id(timer).label == NEXT_TURN for timer in entry.armed)
        said = entry.delta or entry.also or entry.log or entry.decides or _is_interrupted(entry)
        if not (said or stops or entry.fail or entry.fell or losses(entry)):
            found.add(step)
    return found


def _leading(trace: Trace, steps: Mapping[str, int], last: Sequence[int]) -> list[int]:
    """The changes that the violation in `last` speaks of, the messages that led to them, other changes."""
    entries, found = trace.entries, trace.violation
    guilty = found.detail.nodes if found else ()
    changed = [step for step, entry in enumerate(entries, 1) if entry.delta.keys() - {LAST_LINE}]
    ends = [step for step in changed if entries[step - 1].name.node in guilty]
    ends = sorted({*ends, *last}, reverse=True)
    chains = [_chain(entries, steps, end) for end in ends]
    return [*ends, *_nearest(chains), *reversed(changed)]


def _races(
    entries: Sequence[Entry], steps: Mapping[str, int], asked: Set[int]
) -> Iterator[list[int]]:
    """Of each interruption: where it stops and goes on, what of `asked` comes between, and the answers."""
    for step, entry in enumerate(entries, 1):
        if not _goes_on(entry) or entry.cause not in steps:
            continue
        stop = steps[entry.cause]
        between = [
            at
            for at in range(stop + 1, step)
            if at in asked and entries[at - 1].name.node == entry.name.node
        ]
        race = [stop, step, *between[:1], *between[-1:]]
        sent = [steps[one] for at in race for one in entries[at - 1].out if one in steps]
        calls = {_call(entries[at - 1]) for at in race} - {""}
        answers = [at for at, one in enumerate(entries, 1) if _call(one) in calls]
        yield [*dict.fromkeys([*race, *answers, *sent, *between])]


def _goes_on(entry: Entry) -> bool:
    """Does what was interrupted go on in this step?"""
    return entry.is_timer and entry.name.label == NEXT_TURN


def _call(entry: Entry) -> str:
    """The id of the call that a message asks or answers; "" for none."""
    return str(entry.msg.get("call", "")) if isinstance(entry.msg, dict) else ""


def _work(entries: Sequence[Entry], step: int) -> set[int]:
    """An input and what came of it; of timers only those by which its node or a thread goes on."""
    node, found = entries[step - 1].name.node, {entries[step - 1].id: step}
    for at, entry in enumerate(entries[step:], step + 1):
        if entry.cause in found and (
            not entry.is_timer or entry.name.node == node or _goes_on(entry)
        ):
            found[entry.id] = at
    return {*found.values()}


def _chain(entries: Sequence[Entry], steps: Mapping[str, int], step: int) -> list[int]:
    """The messages that led to a step, the last first, back to a timer or to the outside."""
    found: list[int] = []
    while (step and not found) or (step and step < found[-1]):
        found.append(step)
        entry = entries[step - 1]
        step = 0 if entry.is_timer else steps.get(entry.cause, 0)
    return found


def _nearest(chains: Sequence[Sequence[int]]) -> list[int]:
    """The steps of all chains, those first that come first in theirs."""
    longest = max(map(len, chains), default=0)
    return [chain[at] for at in range(longest) for chain in chains if at < len(chain)]
