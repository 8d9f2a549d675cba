"""Describe the steps of a trace in the form that all exporters share.

A trace's strings come from the system under test, so they are sanitized once, here, and each format
adds only its own quoting. The module also reads the races in a minimized trace's `explanation`,
ignoring anything that does not have the shape given in docs/reference/trace-format.md.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from demi.core.clusters.guarantees import GuaranteeRow
from demi.core.errors import TraceError
from demi.core.events import REST, EventName, Kind
from demi.core.invariant import Violation
from demi.core.redaction import Redactor
from demi.core.secrets import Masker
from demi.render.cause import (
    describe_failed_connections,
    describe_locations,
    describe_sender,
    find_cause,
)
from demi.render.cause_facts import UNKNOWN_CAUSE
from demi.render.cells import UNICODE, brief, safe
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.code_leads import explain_lead
from demi.render.clusters.sequence import (
    describe_marks,
    describe_rows,
    describe_size,
    describe_story_rows,
)
from demi.render.crashes import describe_raised
from demi.render.differences import describe_changes
from demi.render.explanation import Explanation
from demi.render.fact_rows import TEXT_MAX
from demi.render.lanes import render
from demi.render.sites import describe_deciding
from demi.render.threads import thread_trace
from demi.render.timeline import StepDiff, losses, story_of, why_lost
from demi.trace.causality import Causality
from demi.trace.certificate import explanation
from demi.trace.clusters.calls import read_operations
from demi.trace.clusters.sequence import sequence_of
from demi.trace.codec import digest, load, stem
from demi.trace.deciding import CODE_LEADS
from demi.trace.home_folders import find_homes, hide_homes
from demi.trace.locations import SourceLine, locations_in, own_line
from demi.trace.masking import mask_trace, masker_for
from demi.trace.message_details import content_of
from demi.trace.message_names import message_name
from demi.trace.model import Entry, Trace
from demi.trace.threads import caption_of

PAYLOAD_MAX = 400  # characters of a payload that an export shows
OUTSIDE = "outside"  # where an event that names no node is drawn
CLIENT_ORDER = "demi directs its clients"
KNOWN_TEXT = "The baseline lists this finding."

CELLS = 110  # columns of the plain picture: what a mail or a ticket shows without folding


@dataclass(frozen=True, slots=True)
class Source:
    """A trace to export, with its secrets masked.

    Attributes:
        name: Its file name, for titles.
        original: The trace that it was minimized from, if known.
        path: Its file, relative to the current directory, for formats that refer to it.
        is_known: Whether the project's baseline lists its violation.
    """

    trace: Trace
    name: str = "trace.jsonl"
    original: Trace | None = None
    path: str = ""
    is_known: bool = False
    finding: int = 0
    """The number of its finding, if the store knows it."""
    state: str = ""
    """That finding's state: open, known or gone."""
    guarantees: Sequence[GuaranteeRow] = ()
    """The table of the latest search that has shown this finding."""
    masker: Masker = field(init=False, repr=False, compare=False)
    """Knows the trace's secrets, for masking the source that a page quotes."""
    homes: Redactor = field(init=False, repr=False, compare=False)
    """Hides the trace's home folders in that source."""

    @property
    def drawn(self) -> Trace:
        """The trace that diagrams show: for a flaky test, the lines of its threads."""
        return thread_trace(self.trace) or self.trace

    def explain(self) -> Explanation:
        """Return the description of the trace, with the steps that diagrams show."""
        return Explanation(self.drawn, self.trace, original=self.original)

    def __post_init__(self) -> None:
        """Mask the secrets and the home folders in both traces."""
        # Every export, report and page is made from a Source, so none can forget to mask.
        object.__setattr__(self, "masker", masker_for(self.trace.header, self.trace.entries))
        homes = find_homes(self.trace, self.name)
        object.__setattr__(self, "homes", homes)
        object.__setattr__(self, "name", homes.text(self.name))
        object.__setattr__(self, "trace", hide_homes(mask_trace(self.trace), homes))
        if self.original is not None:
            original = hide_homes(mask_trace(self.original), find_homes(self.original))
            object.__setattr__(self, "original", original)


def original_of(path: Path, parent: str) -> Path | None:
    """Return the file beside a minimized trace whose digest is `parent`, or None."""
    name = re.sub(r"\.min\d*$", "", stem(path))
    for beside in (path.with_name(name + end) for end in (".jsonl", ".jsonl.gz")):
        if parent and beside != path and beside.is_file():
            with suppress(TraceError):
                if digest(load(beside)) == parent:
                    return beside
    return None


class ExportedStep(msgspec.Struct, frozen=True):
    """One step of a trace, described for export. Texts are empty where they do not apply.

    Attributes:
        number: Its position, from 1.
        node: Where it happens, or `OUTSIDE`.
        sender: The sender of a delivered message.
        words: A short description, such as `deliver Vote#2 from n1` or `crash`.
        trouble: What was lost or raised in the step.
        why: What happens without it, according to the certificate.
        sent: The index of the step that sent the message or armed the timer, if known.
        causes: The indexes of its direct causes.
    """

    number: int
    id: str
    kind: Kind
    node: str
    sender: str
    label: str
    words: str
    payload: str
    changes: tuple[str, ...]
    log: tuple[str, ...]
    trouble: str
    why: str
    sent: int | None
    causes: tuple[int, ...]
    violates: bool
    locations: tuple[str, ...] = ()
    """Where the step resumes, preempts or cancels a thread or task."""
    sent_at: tuple[str, ...] = ()
    """The line that has sent its message, if that is known."""
    note: str = ""
    """What the causal sequence says about the step, beginning with its mark, if it is one of the rows."""
    decides: bool = False
    """Whether it is the deciding step."""
    line: SourceLine | None = None
    """The line of the program behind it, if that is known."""
    repeats: int = 0
    """The earlier step that has delivered the same message, or 0."""

    @property
    def text(self) -> str:
        """The step's description, changes, payload, locations and errors in one line."""
        parts = (
            self.note or self.words,
            *self.changes,
            self.payload,
            *self.locations,
            *self.sent_at,
            self.trouble,
        )
        return "  ".join(part for part in parts if part)


def lanes(trace: Trace) -> tuple[str, ...]:
    """Return the lane names: the nodes, followed by `OUTSIDE` if some event has no node."""
    homeless = any(not entry.name.nodes for entry in trace.entries)
    return (*trace.header.nodes, *((outside_lane_name(trace),) if homeless else ()))


def outside_lane_name(trace: Trace) -> str:
    """Return the name of the lane for events without a node, made distinct from all node names."""
    name = OUTSIDE
    while name in trace.header.nodes:
        name += "_"
    return name


def steps(trace: Trace, causality: Causality | None = None) -> list[ExportedStep]:
    """Describe every step of a trace as an `ExportedStep`."""
    order = causality or Causality(trace)
    last = trace.violation.step if trace.violation else -1
    nowhere = outside_lane_name(trace)
    sequence = sequence_of(trace)
    notes = describe_rows(trace, sequence) if sequence else {}
    if sequence and (chart := chart_of(trace)) is not None:
        notes = describe_story_rows(chart)
    code = (
        {row.step: row.code[0].frames[0] for row in sequence.rows if row.code} if sequence else {}
    )
    deciding = find_cause(trace).deciding
    if deciding is not None and notes:
        notes.setdefault(deciding.step, [deciding.what])
    has_orders = any(entry.is_external and entry.name.label == REST for entry in trace.entries)
    operations = (
        {call.first_step: call.text for call in read_operations(trace)} if has_orders else {}
    )
    found: list[ExportedStep] = []
    for index, (entry, name, diff) in enumerate(story_of(trace)):
        changes = describe_changes(diff.changes, UNICODE, False)
        label = safe(message_name(entry)) + (f"#{name.nth}" if name.label else "")
        caption = [*map(safe, caption_of(entry.extra))]
        if name.label == REST:  # Its name and its argument are internal to demi's own client.
            caption = [safe(operations.get(index + 1, CLIENT_ORDER))]
        decides = deciding is not None and deciding.step == index + 1
        lines = (own_line(location.frames) for location in locations_in(entry.extra))
        shown = entry.msg not in (None, {}, [])
        found.append(
            ExportedStep(
                number=index + 1,
                id=safe(entry.id),
                kind=name.kind,
                node=name.node or nowhere,
                sender=name.peer if name.kind == Kind.DELIVER else "",
                label=caption[0] if caption else label,
                words=caption[0] if caption else _describe_event(entry, name, label),
                payload=brief(content_of(entry), PAYLOAD_MAX) if shown else "",
                changes=tuple(changes),
                log=tuple(safe(line) for line in entry.log),
                trouble=_describe_trouble(entry, name, diff, trace.violation),
                why=safe(explanation(trace, index), scan=2000),
                sent=order.sources[index] if order.sources[index] >= 0 else None,
                causes=order.edges[index],
                violates=index == last,
                locations=tuple(
                    map(safe, [*describe_locations(entry), *describe_failed_connections(entry)])
                )
                + tuple(caption[1:]),
                sent_at=tuple(map(safe, describe_sender(entry))),
                note=safe("; ".join(line.strip() for line in notes.get(index + 1, ()))),
                decides=decides,
                repeats=diff.repeats,
                line=deciding.line
                if deciding and decides
                else code.get(index + 1) or next(lines, None),
            )
        )
    return found


def telling_steps(described: list[ExportedStep]) -> list[ExportedStep]:
    """Return the rows of the causal sequence if the run has one, and otherwise all its steps."""
    return [step for step in described if step.note] or described


def legend(trace: Trace) -> list[str]:
    """Return how many of a trace's events matter and what their marks mean, or [] if that is unknown."""
    sequence = sequence_of(trace)
    if sequence is None:
        return []
    size = f"the steps that matter among {len(trace)} events: {describe_size(sequence)}"
    return [size, *map(safe, describe_marks(trace, sequence))]


def _describe_event(entry: Entry, name: EventName, label: str) -> str:
    """Describe an event briefly, such as `deliver Vote#2 from n1` or `timer election#1`."""
    if name.kind == Kind.DELIVER:
        return f"deliver {label} from {name.peer}"
    if name.kind == Kind.TIMER:
        return f"timer {label}"
    if name.kind == Kind.INJECT:
        return f"input {label}"
    return f"{name.kind.name.lower()} {safe(entry.id.partition('(')[2].partition(')')[0])}".strip()


def _describe_trouble(
    entry: Entry, name: EventName, diff: StepDiff, violation: Violation | None
) -> str:
    """Describe the messages that a step lost and the exception that it raised, or return ""."""
    parts = []
    if entry.fell:
        parts.append(f"lost: {why_lost(entry, name, diff)}")
    if entry.fail is not None:
        parts.append(safe(describe_raised(entry, violation), scan=TEXT_MAX))
    if lost := losses(entry):
        parts.append("lost " + " ".join(safe(gone) for gone in lost))
    return "; ".join(parts)


def violation_line(trace: Trace) -> str:
    """Return a line such as `VIOLATED ElectionSafety: two leaders`, or "" without a violation."""
    found = trace.violation
    if found is None:
        return ""
    return f"{found.severity.label} {safe(found.group)}: {safe(found.detail.text, scan=2000)}"


def cause_line(trace: Trace) -> str:
    """Return the deciding step in one line, or say that there is none; "" without a violation."""
    if trace.violation is None:
        return ""
    deciding = find_cause(trace).deciding
    if deciding is not None and deciding.basis in CODE_LEADS:
        return f"{safe(describe_deciding(deciding))} ({explain_lead(trace, deciding)})"
    return safe(describe_deciding(deciding)) if deciding else UNKNOWN_CAUSE


def title(source: Source) -> str:
    """Return a title such as `raft: ElectionSafety in 22 events`."""
    trace = source.trace
    if source.drawn is not trace:  # The rows are the lines of its threads, and not its few events.
        return f"{safe(trace.header.target)} fails if a thread is late"
    if chart_of(trace) is not None:
        return f"{safe(trace.header.target)}, seed {trace.header.seed}"
    about = safe(trace.violation.fingerprint) if trace.violation else _verdict(trace)
    count = f"{len(trace)} event{'' if len(trace) == 1 else 's'}"
    return f"{safe(trace.header.target)}: {about} in {count}"


def _verdict(trace: Trace) -> str:
    """Return the verdict of a trace as text, or `truncated` if it has no footer."""
    return trace.footer.verdict.of_run if trace.footer else "truncated"


RACES_MAX = 8  # told; the nearest runs come first, and the first ones say it


@dataclass(frozen=True, slots=True)
class Reversal:
    """A race that decides the outcome: if `second` happens before `first` at `node`, the run ends with
    `result`.

    Attributes:
        absent: The number of events that can then no longer happen.
    """

    node: str
    first: str
    second: str
    result: str
    absent: int

    @property
    def sentence(self) -> str:
        """Says which order avoids the violation."""
        gone = f"; {self.absent} of the events cannot happen then" if self.absent else ""
        return f"{self.second} before {self.first} at {self.node}: {self.result}{gone}"


def reversals(trace: Trace) -> list[Reversal]:
    """Return the outcome-deciding races in a trace's recorded explanation, the one nearest to a passing
    run first.
    """
    told = trace.footer.extra.get("explanation") if trace.footer else None
    races = told.get("races") if isinstance(told, dict) else None
    found = [_read(race) for race in races] if isinstance(races, list) else []
    return [race for race in found if race is not None][:RACES_MAX]


def _read(race: object) -> Reversal | None:
    """Parse one race of a trace's explanation, or return None if it is malformed."""
    if not isinstance(race, dict):
        return None
    words = [race.get(key) for key in ("node", "first", "second", "result")]
    absent = race.get("absent", 0)
    if not all(isinstance(word, str) for word in words) or not isinstance(absent, int):
        return None
    node, first, second, result = (safe(str(word)) for word in words)
    return Reversal(node, first, second, result, absent)


def picture(source: Source) -> str:
    """Return the text space-time diagram that `demi view` prints, without colour."""
    return "\n".join(line.rstrip() for line in render(source.trace, CELLS)) + "\n"
