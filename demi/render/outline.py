"""Choose the steps that a view shows at first, and fold the others.

Timers that fire repeatedly without any effect, and threads that start one after the other, become one
line. In a minimized run, steps that only open or close a connection are hidden. If more than a screen
remains, the view keeps the minimizer's chosen events, the accesses to shared data that conflict, the
changes that the violation mentions, and the messages that led to them. Of a cluster's long run, it keeps
the causal sequence that the minimizer has stored, or else the turning points.
A run that fits on two screens loses only polls without an effect, and timers that lead to nothing shown.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from itertools import groupby
from typing import NamedTuple

from demi.core.events import NEXT_TURN, REST, Kind, parse_id
from demi.core.locations import CANCELLED, PREEMPTED
from demi.machine.tcp import ACCEPTED, CONNECT
from demi.render.cause import find_cause, racing_statements
from demi.render.cells import safe
from demi.render.clusters.chart.model import Chart, chart_of
from demi.render.clusters.chart.story import Rank, tell_story
from demi.render.clusters.messages.lines import MessageLine, MessageRows, describe_messages
from demi.render.clusters.messages.observed_steps import ObservedSteps
from demi.render.clusters.sequence import (
    STORY_MARK,
    describe_marks,
    describe_rows,
    describe_size,
    describe_story_rows,
    rank_decisive_rows,
)
from demi.render.clusters.turning_points import find_turning_points
from demi.render.clusters.value_story import has_value_story
from demi.render.conflicts import Conversations, unrelated_statements
from demi.render.headline import has_earned_place
from demi.render.stale_reads import RaceFinder
from demi.render.timeline import LAST_LINE, STREAM_ENDS, ends_stream, losses
from demi.trace.clusters.sequence import sequence_of
from demi.trace.deciding import DecidingStep
from demi.trace.locations import locations_in
from demi.trace.model import STORY, Entry, Trace

SHOWN_MAX = 40
"""The steps that fit on one screen."""
WHOLE_MAX = 2 * SHOWN_MAX
"""Up to so many steps are all shown, since a second screen is better than a guess at what matters."""
CLUSTER_STEPS_MIN = 200
CLUSTER_SERVERS_MIN = 3
LOGGING_STEPS_MIN = 5
"""A run counts as that of a cluster if it is so long, and so many nodes log in so many steps each."""
REPEATED_MIN = 3
"""The fewest repeated steps that are folded into one line."""
INTERRUPTIONS_MAX = 8
"""The most preemptions and cancellations that are kept of a long run."""
NAMED_MAX = 2
"""The most kinds of repeated steps that such a line names."""
FOLDED_MIN = 10
RESUMES = ":resume"
"""The suffix of the label of an event that resumes a thread."""

OPENING = {
    CONNECT: (ACCEPTED, "hello"),
    ACCEPTED: ("tls?", "gss?", "startup"),
    "gss?": ("no tls",),
    "tls?": ("no tls",),
    "no tls": ("tls?", "startup"),
    "tls handshake": ("startup",),
    "tls ticket": ("startup",),
    "startup": ("authentication",),
    "authentication": ("password",),
    "password": ("authentication",),
    "hello": ("login",),
    "login": ("password?", "ok login"),
    "password?": ("login",),
}
"""For each message of a TCP, PostgreSQL or MySQL handshake, the replies that continue the handshake."""
SETTINGS = frozenset(("settings", "settings ack"))  # frames that open a connection of HTTP/2
TLS_OPENING = ("tls", "tls handshake", "tls ticket")
ENDING = (*STREAM_ENDS, "terminate", "quit", "tls close")


class Outline(NamedTuple):
    """The steps that a view shows.

    Attributes:
        steps: The steps, counted from 1. It is empty if all are shown.
        repeated: A description for each step that also stands for the similar ones after it.
        connections: Whether all other hidden steps only open or close a connection.
        by_conflict: Whether the steps were chosen because they conflict on shared data or lead to such
            steps.
        notes: For each turning point of a cluster's long run, the lines that say what happens there.
        opening: The step at which a viewer opens, or 0 for that of the violation.
        sequence: The size of the causal sequence in words, if the steps are its rows.
        legend: What the marks in the notes of such a sequence mean.
    """

    steps: frozenset[int] = frozenset()
    repeated: Mapping[int, str] = {}
    connections: bool = False
    by_conflict: bool = False
    notes: Mapping[int, Sequence[str]] = {}
    opening: int = 0
    sequence: str = ""
    legend: Sequence[str] = ()
    decisive: Sequence[int] = ()
    """If a causal sequence has code, its steps in the order in which a small screen keeps them."""
    reproducer: frozenset[int] = frozenset()
    """The steps of a numbered story, which even a small screen keeps with all their lines."""
    messages: MessageRows = MessageRows()
    pinned: frozenset[int] = frozenset()
    """The steps in which the wrong operation reaches its server and is answered. No screen folds them."""

    @property
    def is_prose(self) -> bool:
        """Whether the text of each row says all, so that the lanes need no labels."""
        return bool(self.reproducer or self.messages.lines)

    def list_lines(self, step: int) -> list[MessageLine]:
        """Return the lines of a step with messages: what arrives, its notes, and what it sends in vain."""
        lines = self.messages.lines.get(step, ())
        lost = [line for line in lines if line.receivers and {*line.missed} == {*line.receivers}]
        notes = [MessageLine(note, "") for note in self.notes.get(step, ())] if lines else []
        return [*(line for line in lines if line not in lost), *notes, *lost]

    @property
    def description(self) -> str:
        """A phrase that says what is hidden, or "" if nothing is."""
        phrases = ["steps that only open or close a connection are hidden"] * self.connections
        phrases += ["repetitions are folded"] * bool(self.repeated)
        if phrases:
            return ", ".join(phrases)
        if self.sequence:
            return f"showing the steps that matter: {self.sequence}"
        if self.notes:
            return f"showing {len(self.steps)}: inputs, faults, rare log lines and new values"
        if self.by_conflict:
            return f"showing {len(self.steps)}, the others folded"
        others = "the others come in the usual order"
        return f"showing {len(self.steps)}, {others}" if self.steps else ""


def outline(trace: Trace, with_times: bool = True) -> Outline:
    """Return the steps that a view shows at first, which always include the deciding one.

    `with_times` is false for a view that has a column of times itself.
    """
    shown = _choose_steps(trace, with_times)
    deciding = find_cause(trace).deciding
    if (chart := chart_of(trace)) is not None and (shown.notes or trace.chosen is None):
        return _with_story(shown, chart, deciding, with_times)
    if chart is not None and shown.steps:
        pinned = frozenset(step for step, _ in ObservedSteps(chart).describe_wrong_call())
        shown = shown._replace(steps=shown.steps | pinned, pinned=pinned)
    if deciding is None or not deciding.step:
        return shown
    if not shown.steps or deciding.step in shown.steps:
        return shown._replace(opening=deciding.step)
    notes = {**shown.notes, deciding.step: [deciding.what]} if shown.notes else {}
    return shown._replace(steps=shown.steps | {deciding.step}, notes=notes, opening=deciding.step)


def with_messages(shown: Outline, trace: Trace) -> Outline:
    """Add the messages between the servers to the outline of a cluster's failure."""
    chart = chart_of(trace)
    if chart is None or not shown.notes:
        return shown
    messages = describe_messages(chart, shown.notes.keys())
    if not messages.lines:
        return shown
    story = [event.step for event in tell_story(chart)]
    sequence = sequence_of(trace)
    tested = [row.step for row in sequence.rows if row.evidence == "deciding"] if sequence else []
    repairs = [fault.repair_step for fault in chart.faults if fault.repair_step in shown.steps]
    return shown._replace(
        steps=shown.steps.union(messages.lines),
        messages=messages,
        legend=[*shown.legend, f"arrows without a mark: {messages.description}"],
        decisive=[
            *shown.decisive[: len(story)],
            *repairs,
            *tested,
            *messages.lines,
            *shown.decisive,
        ],
    )


def _with_story(
    shown: Outline, chart: Chart, deciding: DecidingStep | None, with_times: bool
) -> Outline:
    """Add the story of a cluster to its outline. A small screen keeps the story and the lead."""
    notes = {**shown.notes, **describe_story_rows(chart, with_times)}
    story = sorted(tell_story(chart), key=lambda event: (event.rank, -event.step))
    pinned = dict(ObservedSteps(chart).describe_wrong_call())
    for step, text in pinned.items():
        time = f" {chart.times[step]:.1f}s" if with_times else ""
        is_told = any(event.step == step and event.rank is not Rank.MESSAGE for event in story)
        mark = notes[step][0][0] if step in notes else STORY_MARK
        notes[step] = [*notes[step], f"  {text}"] if is_told else [f"{mark}{time} {text}"]
    opening = chart.failing_step
    if deciding is not None and deciding.step:
        notes.setdefault(deciding.step, [deciding.what])
        opening = deciding.step if has_earned_place(deciding) else opening
    steps = frozenset([*(shown.steps if shown.notes else ()), *notes, len(chart.trace)])
    decisive = [*(event.step for event in story), *shown.decisive, *sorted(steps)]
    whole = frozenset(
        event.step for event in story if chart.reproducer and event.rank <= Rank.FAILURE
    )
    return shown._replace(
        steps=steps,
        repeated={},
        notes=notes,
        opening=opening,
        decisive=decisive,
        reproducer=whole,
        pinned=frozenset(pinned),
    )


def _choose_steps(trace: Trace, with_times: bool) -> Outline:
    if (sequence := sequence_of(trace)) is not None:
        notes = describe_rows(trace, sequence, with_times)
        legend = describe_marks(trace, sequence)
        return Outline(
            frozenset(notes),
            notes=notes,
            sequence=describe_size(sequence),
            legend=legend,
            decisive=rank_decisive_rows(trace, sequence),
        )
    shown = (
        _fold_repeated_steps(trace)
        if trace.chosen is None
        else _outline_explanation(trace, trace.chosen)
    )
    steps = shown.steps or frozenset(range(1, len(trace) + 1))
    racing = [site.statement for site in racing_statements(trace)]
    unrelated = unrelated_statements(trace, racing) & (steps - {len(trace)})
    if len(unrelated) < REPEATED_MIN:
        return shown
    return Outline(steps - unrelated, by_conflict=True, opening=shown.opening)


def least_folded(shown: Outline, steps: int) -> int:
    """Return how many hidden steps in a row get a row that stands for them, in a view that can unfold it."""
    if shown.is_prose:  # Every other row would be a fold.
        return steps + 1
    return 1 if shown.sequence else steps + 1 if shown.repeated else FOLDED_MIN


def count_shown(trace: Trace) -> int:
    """Return how many steps a view shows at first."""
    return len(outline(trace).steps) or len(trace)


def _fold_repeated_steps(trace: Trace) -> Outline:
    """Return the outline that only folds repeated steps."""
    entries = trace.entries
    found = trace.violation
    arrives = {entry.id for entry in entries}
    last = found.step if found is not None else -1
    steps = set(range(1, len(entries) + 1))
    repeated = {}
    position = 0
    keys = [
        "" if i == last else _routine_template(entry, arrives) for i, entry in enumerate(entries)
    ]
    for done in _group_routine(keys):
        count = done.total()
        if count >= REPEATED_MIN and "" not in done and min(done.values()) > (len(done) > 1):
            steps.difference_update(range(position + 2, position + count + 1))
            phrases = [
                key.format(count=number, times="once" if number == 1 else f"{number} times")
                for key, number in [*done.items()][:NAMED_MAX]
            ]
            more = [f"{len(done) - NAMED_MAX} others"] if len(done) > NAMED_MAX else []
            repeated[position + 1] = (
                f"{safe(', '.join(phrases + more))}, to step {position + count}"
            )
        position += count
    return Outline(frozenset(steps), repeated) if repeated else Outline()


def _group_routine(keys: Iterable[str]) -> Iterator[Counter[str]]:
    """Group consecutive equal keys. Routine steps that alternate form one group."""
    for routine, run in groupby(keys, key=bool):
        alike = [Counter(group) for _, group in groupby(run)]
        whole = sum(alike, Counter[str]())
        yield from [whole] if routine and len(whole) < len(alike) else alike


def _routine_template(entry: Entry, arrives: set[str]) -> str:
    """Return a template that describes several such steps in a row, or "" if the step has an effect."""
    if not entry.is_timer or entry.delta or entry.also or entry.fail or entry.log or entry.lost:
        return ""
    if _is_resumption(entry) or _is_interrupted(entry) or not arrives.isdisjoint(entry.out):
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


def _outline_explanation(trace: Trace, chosen: Sequence[str]) -> Outline:
    """Return the outline that explains how the chosen events have led to the violation."""
    entries = trace.entries
    found = trace.violation
    steps = {entry.id: step for step, entry in enumerate(entries, 1)}
    last = [min(found.step + 1, len(entries))] if found is not None else []
    needed = [*last, *(steps[chosen_id] for chosen_id in chosen if chosen_id in steps)]
    needed = [step for step in needed if entries[step - 1].name.label != REST]
    if trace.footer is not None and trace.footer.extra.get(STORY) == [*chosen]:
        # Such a violation shows only when demi reads the stored data, which tells the user nothing.
        return Outline(frozenset(needed), opening=min(needed, default=0))
    quiet = _connection_steps(entries).difference(needed)
    if len(entries) <= SHOWN_MAX:
        whole = _fold_repeated_steps(trace)
        shown = frozenset(whole.steps or steps.values()) - quiet
        return Outline(shown, whole.repeated, connections=True) if quiet else whole
    arrives = set(steps)
    quiet |= {
        step for step, entry in enumerate(entries, 1) if _routine_template(entry, arrives)
    } - {*needed}
    rest = frozenset(steps.values()) - quiet
    if len(rest) > WHOLE_MAX and has_value_story(trace):
        notes = _cluster_turning_points(trace)
        return Outline(frozenset([*needed, *notes]), notes=notes)
    if len(rest) > SHOWN_MAX and (around := _conflict_steps(trace, steps, needed, quiet)):
        return Outline(around, by_conflict=True)
    if len(rest) <= WHOLE_MAX:
        if len(rest) > SHOWN_MAX:
            rest -= _idle_steps(entries, steps, quiet).difference(needed)
        return Outline(rest) if len(rest) < len(entries) else Outline()
    work = [
        _effects_of_input(entries, step) - quiet for step in needed if entries[step - 1].is_external
    ]
    races = _interleave([*_preemption_steps(entries, steps, set().union(*work))])[: SHOWN_MAX // 2]
    interrupted = [step for step, entry in enumerate(entries, 1) if _is_interrupted(entry)]
    if not races and not interrupted and (notes := _cluster_turning_points(trace)):
        return Outline(frozenset([*needed, *notes]), notes=notes)
    order = [
        *needed,
        *interrupted[-INTERRUPTIONS_MAX:],
        *races,
        *_steps_leading_to_violation(trace, steps, last),
    ]
    shown = frozenset([*dict.fromkeys(step for step in order if step not in quiet)][:SHOWN_MAX])
    for effects in sorted(work, key=len):
        if len(effects) <= SHOWN_MAX and len(shown | effects) <= WHOLE_MAX:
            shown |= effects
    return Outline(shown)


def _idle_steps(entries: Sequence[Entry], steps: Mapping[str, int], quiet: Set[int]) -> set[int]:
    """Return the polls, and the timers whose rows would be empty because all that they send is hidden."""
    polls = _polling_steps(entries, steps)
    shown = {
        event_id for event_id, step in steps.items() if step not in polls and step not in quiet
    }
    return polls | {
        step for step, entry in enumerate(entries, 1) if _routine_template(entry, shown)
    }


def _polling_steps(entries: Sequence[Entry], steps: Mapping[str, int]) -> set[int]:
    """Return the steps of polls that lead to nothing, such as the pings of a monitor.

    A poll consists of the messages that are sent to one node after a timer or on a new connection, and
    their replies. One of these messages must recur in the run, none may have a visible effect, and nothing
    may follow from the replies.
    """
    effects: defaultdict[str, list[Entry]] = defaultdict(list)
    batches: defaultdict[tuple[str, str], list[Entry]] = defaultdict(list)
    for entry in entries:
        if entry.name.kind == Kind.DELIVER:
            batches[entry.cause, entry.name.node].append(entry)
        if not entry.is_timer or _is_resumption(entry):
            effects[entry.cause].append(entry)

    def content(entry: Entry) -> tuple[str, str, str]:
        """Return what two deliveries have in common if one repeats the other."""
        return entry.name.peer, entry.name.label, repr(entry.msg)

    counts = Counter(content(entry) for batch in batches.values() for entry in batch)
    found = set()
    for (cause, _), batch in batches.items():
        origin = entries[steps[cause] - 1] if cause in steps else None
        if origin is None or _is_resumption(origin):
            continue
        if not (origin.is_timer or origin.name.label == ACCEPTED):
            continue
        replies = [reply for entry in batch for reply in effects[entry.id]]
        if (
            any(counts[content(entry)] >= REPEATED_MIN for entry in batch)
            and all(effects[entry.id] for entry in batch)
            and all(reply.name.node == batch[0].name.peer for reply in replies)
            and not any(effects[reply.id] for reply in replies)
            and not any(map(_has_effect, batch + replies))
        ):
            found |= {steps[entry.id] for entry in batch + replies}
    return found


def _has_effect(entry: Entry) -> bool:
    """Return whether a step has visibly done more than receive and send messages."""
    stops = any(parse_id(timer).label == NEXT_TURN for timer in entry.armed)
    changes = entry.delta or entry.also or entry.log or entry.decides or _is_interrupted(entry)
    return bool(changes or stops or entry.fail or entry.fell or losses(entry))


def _cluster_turning_points(trace: Trace) -> Mapping[int, Sequence[str]]:
    """Return the notable steps and their descriptions if the trace is a long run in which several servers
    write log lines, and otherwise {}.
    """
    first_input = next((step for step, entry in enumerate(trace, 1) if entry.is_external), 0)
    logging_steps = Counter(entry.name.node for entry in trace if entry.log)
    servers = [node for node, count in logging_steps.items() if count >= LOGGING_STEPS_MIN]
    is_cluster = len(trace) >= CLUSTER_STEPS_MIN and len(servers) >= CLUSTER_SERVERS_MIN
    return find_turning_points(trace, first_input) if is_cluster or has_value_story(trace) else {}


def _conflict_steps(
    trace: Trace, steps: Mapping[str, int], needed: Sequence[int], quiet: Set[int]
) -> frozenset[int]:
    """Return the accesses to shared data that conflict, with what leads to them; none if there are none.

    If they do not all fit, those nearest to the chosen events and to the violation are kept.
    """
    entries = trace.entries
    conversations = Conversations(trace.entries)
    late = [step for step in needed[1:] if entries[step - 1].name.kind == Kind.DELIVER]
    neighbours = [
        neighbour for step in late[:SHOWN_MAX] for neighbour in conversations.neighbours(step)
    ]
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
        *_interleave([*_preemption_steps(entries, steps, set())])[: SHOWN_MAX // 4],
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


def _connection_steps(entries: Sequence[Entry]) -> set[int]:
    """Return the steps that open or close a connection and have no other effect."""
    opening: dict[str, str] = {}  # id -> label
    found = set()
    for step, entry in enumerate(entries, 1):
        name = entry.name
        if name.kind != Kind.DELIVER:
            continue
        first = name.label == CONNECT and entry.msg is None
        first |= name.label == entry.msg and SETTINGS.issuperset(name.label.split("+"))
        first |= name.label in TLS_OPENING
        if first or name.label in OPENING.get(opening.get(entry.cause, ""), ()):
            opening[entry.id] = name.label
        elif name.label not in ENDING or not all(map(ends_stream, entry.out)):
            continue
        if not _has_effect(entry):
            found.add(step)
    return found


def _steps_leading_to_violation(
    trace: Trace, steps: Mapping[str, int], last: Sequence[int]
) -> list[int]:
    """Return the changes of the violation's nodes, then the messages that led to them, then other changes."""
    entries = trace.entries
    found = trace.violation
    guilty = found.detail.nodes if found else ()
    changed = [step for step, entry in enumerate(entries, 1) if entry.delta.keys() - {LAST_LINE}]
    ends = [step for step in changed if entries[step - 1].name.node in guilty]
    ends = sorted({*ends, *last}, reverse=True)
    chains = [_chain(entries, steps, end) for end in ends]
    return [*ends, *_interleave(chains), *reversed(changed)]


def _preemption_steps(
    entries: Sequence[Entry], steps: Mapping[str, int], asked: Set[int]
) -> Iterator[list[int]]:
    """Yield for each preemption its step, its resumption, the `asked` steps in between, and the responses."""
    for step, entry in enumerate(entries, 1):
        if not _is_resumption(entry) or entry.cause not in steps:
            continue
        stop = steps[entry.cause]
        between = [
            between_step
            for between_step in range(stop + 1, step)
            if between_step in asked and entries[between_step - 1].name.node == entry.name.node
        ]
        race = [stop, step, *between[:1], *between[-1:]]
        sent = [
            steps[event_id]
            for racing_step in race
            for event_id in entries[racing_step - 1].out
            if event_id in steps
        ]
        calls = {_call(entries[racing_step - 1]) for racing_step in race} - {""}
        answers = [number for number, entry in enumerate(entries, 1) if _call(entry) in calls]
        yield [*dict.fromkeys([*race, *answers, *sent, *between])]


def _is_resumption(entry: Entry) -> bool:
    """Return whether a step resumes something that was preempted."""
    return entry.is_timer and entry.name.label == NEXT_TURN


def _call(entry: Entry) -> str:
    """Return the id of the call that a request or response belongs to, or ""."""
    return str(entry.msg.get("call", "")) if isinstance(entry.msg, dict) else ""


def _effects_of_input(entries: Sequence[Entry], step: int) -> set[int]:
    """Return an input and its effects. Timers count only on its own node, or if they resume a thread."""
    node = entries[step - 1].name.node
    found = {entries[step - 1].id: step}
    for number, entry in enumerate(entries[step:], step + 1):
        if entry.cause in found and (
            not entry.is_timer or entry.name.node == node or _is_resumption(entry)
        ):
            found[entry.id] = number
    return {*found.values()}


def _chain(entries: Sequence[Entry], steps: Mapping[str, int], step: int) -> list[int]:
    """Return a step and the messages that led to it, last first, back to a timer or an input."""
    found: list[int] = []
    while (step and not found) or (step and step < found[-1]):
        found.append(step)
        entry = entries[step - 1]
        step = 0 if entry.is_timer else steps.get(entry.cause, 0)
    return found


def _interleave(chains: Sequence[Sequence[int]]) -> list[int]:
    """Interleave some chains: the first step of each, then the second of each, and so on."""
    longest = max(map(len, chains), default=0)
    return [chain[depth] for depth in range(longest) for chain in chains if depth < len(chain)]
