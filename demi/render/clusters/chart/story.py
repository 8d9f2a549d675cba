"""Tell a cluster's failure in a few timed sentences. None of the text is escaped yet."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import count, groupby
from textwrap import wrap
from typing import NamedTuple

from demi.core.clusters.client_lines import FAILS, OK
from demi.core.clusters.effects import ACQUIRES
from demi.core.clusters.evidence import ISOLATION, CitedCall, Evidence
from demi.core.clusters.operations import Call
from demi.core.clusters.triggers import AtStep
from demi.core.error_lines import find_first_error
from demi.core.formatting import plural
from demi.core.invariant import CRASH
from demi.core.log_lines import classify_line
from demi.core.service_lines import OTHER_WORKER
from demi.faults.clusters.leader_terms import Term
from demi.faults.clusters.point_remarks import REMARK
from demi.faults.clusters.recorded_injections import RARE_COUNT
from demi.faults.clusters.roles import SHOWS_ROLE
from demi.faults.kinds import Role
from demi.faults.recognize import kind_of_entry
from demi.faults.sentences import describe
from demi.history.clusters.steps import INSTANT_SECONDS, WaitStep
from demi.history.workloads import announcements
from demi.render.cells import Row, clip, join_rows, safe, styled_row
from demi.render.clusters.chart.faults import FaultPeriod, join_words
from demi.render.clusters.chart.jobs import follow_job
from demi.render.clusters.chart.listed_steps import ListedSteps, Sentence
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.chart.points import PROGRAM_ENDED
from demi.render.clusters.log_messages import message_of
from demi.render.clusters.messages.observed_steps import ObservedSteps, find_awaited_step
from demi.render.clusters.messages.story_rows import (
    describe_late_messages,
    describe_lost_messages,
    describe_messages_before_faults,
    has_chosen_order,
)
from demi.render.clusters.value_story import find_unsynced
from demi.trace.clusters.sequence import sequence_of

NEAR_SECONDS = 0.5
TIME_CELLS = 10
ERROR_CELLS = 70
ERROR_ROWS = 3
TRANSACTION_CELLS = 64
MAX_WRITES = 3
MAX_SENT_ROWS = 3
MAX_NEEDED_ROWS = 48
"""A minimized run with more than two screens of them is hardly reduced, and is shortened like any other."""


class Rank(IntEnum):
    """A short screen keeps the events of the lowest ranks."""

    NEEDED = -2
    """A fault or an input of a minimized run, which no screen leaves out."""
    TRANSACTION = -1
    FAILURE = 0
    WRITE = 1
    FAULT = 2
    MESSAGE = 3
    LEADER = 4
    CLUE = 5
    CONTEXT = 6


class StoryEvent(NamedTuple):
    """A sentence about a step, which may go on in further lines."""

    step: int
    rank: Rank
    text: str
    more: Sequence[str] = ()
    number: int = 0
    """Which step of a reproducer it is, if any. The text then begins with that."""
    subject_step: int = 0
    """The step that shows what the sentence is about, if that is another one."""


class _LogLine(NamedTuple):
    step: int
    text: str


def tell_story(chart: Chart) -> list[StoryEvent]:
    """Return the faults, inputs, changes of leader, writes at issue and the failure, in their order."""
    assert chart.trace.violation is not None
    if chart.reproducer is not None:
        return _tell_reproducer(chart, ListedSteps(chart, chart.reproducer))
    wrong = chart.wrong and chart.wrong.operation
    writes = [one for one in chart.causes if one is not wrong][-MAX_WRITES:]
    roles = [*_describe_leaders(chart), *_describe_used_servers(chart)]
    events = [
        *(StoryEvent(step, Rank.WRITE, text) for step, text in follow_job(chart)),
        *_describe_inputs(chart),
        *_describe_faults(chart),
        *_describe_announcement(chart),
        *_describe_clues(chart, writes),
    ]
    if chart.trace.header.parent:
        events += _as_messages(describe_messages_before_faults(chart))
        events += _describe_awaited_steps(chart, _list_triggered_waits(chart), roles)
        events += _as_messages(describe_lost_messages(chart))
        events += _describe_late_messages(chart)
    else:
        events = [*roles, *events]
    detail = chart.trace.violation.detail
    if detail.evidence is not None and detail.evidence.symptom == ISOLATION:
        events += _describe_transactions(chart, detail.evidence, detail.rows)
    else:
        events += (_describe_write(chart, write) for write in writes)
        events += _describe_failure(chart, events)
    return sorted(events, key=lambda event: event.step)


def _tell_reproducer(chart: Chart, listed: ListedSteps) -> list[StoryEvent]:
    """Return the start, the numbered steps with the clues between them, and the confirmation."""

    def as_needed(sentences: Iterable[Sentence]) -> list[StoryEvent]:
        return [StoryEvent(step, Rank.NEEDED, text) for step, text in sentences]

    assert chart.trace.violation is not None
    detail = chart.trace.violation.detail
    anomaly = detail.evidence if detail.evidence and detail.evidence.symptom == ISOLATION else None
    assert chart.reproducer is not None
    start = listed.describe_start()
    roles = [*_describe_leaders(chart), *_describe_used_servers(chart)]
    waits = [step for step in chart.reproducer.steps if isinstance(step, WaitStep)]
    events = [
        *_as_messages(describe_messages_before_faults(chart)),
        *_describe_awaited_steps(chart, waits, roles),
        *(StoryEvent(step, Rank.WRITE, text) for step, text in follow_job(chart)),
        *_describe_inputs(chart),  # A kill within a fill follows that fill's writes.
        *_describe_faults(chart, listed),
        *as_needed(listed.describe_operations(with_cited=anomaly is None)),
        *as_needed(listed.describe_waits()),
        *_describe_late_messages(chart),
        *_describe_announcement(chart),
    ]
    if anomaly is None:
        events += _describe_failure(chart, events, start.step)
    else:
        events += _describe_transactions(chart, anomaly, detail.rows)
    events += _describe_clues(chart, chart.causes[-1:])
    events += _as_messages(describe_lost_messages(chart))
    events = [one for one in events if one.step > start.step or one.rank <= Rank.WRITE]
    numbers = count(1)
    told = as_needed([start])
    for event in sorted(events, key=lambda event: event.step):
        is_step = event.rank < Rank.FAILURE or (event.rank is Rank.FAILURE and anomaly is None)
        number = next(numbers) if is_step else 0
        label = f"{number}. " if number else "   "
        more = [" " * len(label) + line for line in event.more]
        told.append(event._replace(text=label + event.text, more=more, number=number))
    return sorted([*told, *as_needed(listed.describe_confirmation())], key=lambda one: one.step)


def _as_messages(sentences: Iterable[Sentence]) -> list[StoryEvent]:
    return [StoryEvent(step, Rank.MESSAGE, text) for step, text in sentences]


def _describe_late_messages(chart: Chart) -> Iterator[StoryEvent]:
    rank = Rank.NEEDED if has_chosen_order(chart) else Rank.MESSAGE
    for (step, text), own_step in describe_late_messages(chart):
        yield StoryEvent(step, rank, text, subject_step=own_step)


def _list_triggered_waits(chart: Chart) -> Iterator[WaitStep]:
    """Yield the waits for a kind of step in a run without a list of steps."""
    previous = None
    for position, entry in enumerate(chart.trace.entries):
        trigger = entry.external().cue if entry.is_external else None
        if trigger is not None and isinstance(trigger.after, AtStep) and trigger.step != previous:
            yield WaitStep.for_trigger(trigger, chart.times[position], position)
            previous = trigger.step


def _describe_awaited_steps(
    chart: Chart, waits: Iterable[WaitStep], roles: Sequence[StoryEvent]
) -> list[StoryEvent]:
    """Return the changes of `roles`, and what the servers have done in the steps for which a run waits."""
    told = {event.step: event for event in roles}
    claims = {term.first + 1 for term in chart.terms if _is_claimed(term)}
    waits = [wait for wait in waits if wait.event is None]
    observed = ObservedSteps(chart) if any(wait.trigger for wait in waits) else None
    sent = []
    for wait in waits:
        if observed and wait.trigger and isinstance(wait.trigger.after, AtStep):
            step = find_awaited_step(chart, wait.trigger, wait.position + 1)
            if step and not (step in claims and step in told):
                first, *more = observed.describe(step)[:MAX_SENT_ROWS]
                sent.append(StoryEvent(step, Rank.NEEDED, first, more))
                continue
        else:
            own = (
                term.first + 1 for term in (*chart.terms, *chart.used) if term.node == wait.leader
            )
            step = max((step for step in own if step <= wait.position), default=0)
        if step in told:
            told[step] = told[step]._replace(rank=Rank.NEEDED)
        else:
            sent.append(StoryEvent(wait.position, Rank.NEEDED, f"wait for {wait.leader}"))
    return [*told.values(), *sent]


def _is_claimed(term: Term) -> bool:
    return term.evidence.startswith("logs ")


def _describe_announcement(chart: Chart) -> Iterator[StoryEvent]:
    """Yield the line that the last one contradicts, if an `Agreement` is violated."""
    assert chart.trace.violation is not None
    for label, server, text in chart.trace.violation.detail.rows:
        if label != announcements.FIRST:
            continue
        for step, entry in enumerate(chart.trace.entries, 1):
            if entry.name.node == server and any(text in line for line in entry.log):
                yield StoryEvent(step, Rank.NEEDED, f'{server} logs "{text}"')
                return


def _describe_clues(chart: Chart, writes: Sequence[Call]) -> Iterator[StoryEvent]:
    yield from (StoryEvent(step, Rank.CLUE, text) for step, text in find_unsynced(chart.trace))
    yield from _describe_rare_line(chart, writes)
    yield from _describe_repeated_line(chart)


def _describe_leaders(chart: Chart) -> Iterator[StoryEvent]:
    first_fault = min((fault.step for fault in chart.faults), default=chart.failing_step)
    have_led = set()
    last_evidence = ""
    for term in chart.terms:
        step = term.first + 1
        if term.end + 1 < first_fault or chart.times[step] > chart.window.end:
            continue
        text = f"{term.node} {'logs that it leads' if _is_claimed(term) else 'leads'}"
        text += " again" if term.node in have_led else ""
        if rivals := [one.node for one in chart.terms if one.first < term.first < one.end]:
            text += f", while {rivals[0]} still does"
        have_led.add(term.node)
        evidence = "" if _is_claimed(term) else f": it {term.evidence}"
        is_context = step < first_fault or step > chart.failing_step
        # A short screen drops the first leader, so the next one repeats how it is known.
        text += evidence if evidence != last_evidence else ""
        last_evidence = "" if is_context else evidence
        yield StoryEvent(step, Rank.CONTEXT if is_context else Rank.LEADER, text)


def _describe_used_servers(chart: Chart) -> Iterator[StoryEvent]:
    for term in chart.used:
        if chart.times[term.first + 1] <= chart.window.end:
            rank = Rank.LEADER if term.first < chart.failing_step else Rank.CONTEXT
            yield StoryEvent(term.first + 1, rank, f"{term.node} {term.evidence}")


def _name_with_role(chart: Chart, node: str, step: int) -> str:
    if any(term.node == node and term.first < step - 1 <= term.end for term in chart.used):
        return f"{node} (used by the clients)"
    if node in chart.list_leaders(step) and not _may_be_deposed(chart, node, step):
        return f"{node} (leader)"
    if node in chart.list_leaders(step, with_doubtful=True):
        return f"{node} (last known leader)"
    return node  # It may follow, campaign, or still believe that it leads.


def _may_be_deposed(chart: Chart, leader: str, step: int) -> bool:
    """Return whether a fault or a repair has come since a leader's term began.

    Few servers say in known words that they step down.
    """
    term = next(
        term for term in chart.terms if term.node == leader and term.first < step - 1 <= term.end
    )
    if term.evidence == SHOWS_ROLE:
        return False
    entries = chart.trace.entries
    last_event = next((at for at in range(step - 1, 0, -1) if not entries[at - 1].is_external), 0)
    changes = (at for fault in chart.faults for at in (fault.step, fault.repair_step))
    return any(term.first + 1 < at < last_event for at in changes)


def _duration_of(chart: Chart, fault: FaultPeriod) -> str:
    if not fault.repair_step:
        return ""
    seconds = chart.times[fault.repair_step] - chart.times[fault.step]
    if fault.kind.needs_restart:
        return f", down for {seconds:.1f} s" if seconds >= 0.05 else ", and restarts at once"
    return f" for {seconds:.1f} s" if seconds >= 0.05 else " for an instant"


def _describe_repair(chart: Chart, fault: FaultPeriod, others: Sequence[str]) -> StoryEvent:
    entry = chart.trace.entries[fault.repair_step - 1]
    kind = kind_of_entry(entry)
    text = describe(kind, entry.external()) if kind and entry.name.nodes == fault.nodes else ""
    text = text or f"the {fault.noun} of {join_words(fault.nodes)} ends"
    text += f"; {join_words(others)} too" if others else ""
    return StoryEvent(fault.repair_step, Rank.NEEDED, text)


def _describe_faults(chart: Chart, listed: ListedSteps | None = None) -> Iterator[StoryEvent]:
    def likeness(fault: FaultPeriod) -> tuple[str, float, str, tuple[str, ...]]:
        link = fault.nodes if len(fault.nodes) > 1 else ()
        return fault.noun, chart.times[fault.step], _duration_of(chart, fault), link

    for _, group in groupby(chart.faults, likeness):
        fault, *same = group
        text = fault.sentence
        for node in fault.nodes:
            name = _name_with_role(chart, node, fault.step)
            text = name.join(re.split(rf"(?<![\w-]){re.escape(node)}(?![\w-])", text, maxsplit=1))
        nodes = dict.fromkeys(node for one in same for node in one.nodes if node not in fault.nodes)
        if listed is not None and listed.has_own_repair(fault):
            yield _describe_repair(chart, fault, [*nodes])
        else:
            text += _duration_of(chart, fault)
        if others := [_name_with_role(chart, node, fault.step) for node in nodes]:
            text += f"; {join_words(others)} too"
        is_idle = fault.kind.role is Role.SCHEDULING or fault.step > chart.failing_step
        rank = Rank.CONTEXT if is_idle else Rank.FAULT
        if listed is not None or chart.trace.header.parent:
            rank = Rank.NEEDED
        remarks = dict.fromkeys(f"  {one.remark}" for one in (fault, *same) if one.remark)
        yield StoryEvent(fault.step, rank, text, [*remarks])


def _describe_inputs(chart: Chart) -> Iterator[StoryEvent]:
    """Yield the inputs that the failure needs. The same one at the same server in a row is told once."""
    for sentence, group in groupby(chart.inputs, lambda one: one.sentence):
        first, *same = group
        name = _name_with_role(chart, first.node, first.step)
        text = name + sentence.removeprefix(first.node) if first.node in chart.servers else sentence
        if same:
            text += f" {len(same) + 1} times, until {chart.times[same[-1].step]:.1f} s"
        yield StoryEvent(first.step, Rank.NEEDED, text)


def _describe_write(chart: Chart, write: Call) -> StoryEvent:
    outcome = "is refused" if write.status == FAILS else "has an unknown outcome"
    text = f"{write.text} at {write.server} {outcome}"
    if write.status == OK:
        verb = "grants" if write.effect == ACQUIRES else "acknowledges"
        text = f"{chart.find_responder(write)} {verb} {write.text}"
    if chart.wrong is not None and (read := chart.wrong.last_right) is not None:
        text += f"; {chart.find_responder(read)} still reads it at {chart.times[read.step]:.1f} s"
    return StoryEvent(write.step, Rank.WRITE, text)


def _describe_transactions(
    chart: Chart, evidence: Evidence, rows: Sequence[tuple[str, str, str]]
) -> Iterator[StoryEvent]:
    """Yield each transaction of an anomaly at its end, and then the reasons why they cannot all be right."""
    ends = {CitedCall.of(call): call.step for call in chart.causes}
    for cited, (name, client, steps) in zip(evidence.causes, rows, strict=False):
        first, *more = _wrap_row(f"{name} by {client}: {steps}")
        yield StoryEvent(ends.get(cited, chart.failing_step), Rank.TRANSACTION, first, more)
    reasons = [
        line
        for order, sentence, _ in rows[len(evidence.causes) :]
        for line in _wrap_row(f"{order}: {sentence}" if order else sentence)
    ]
    if reasons:
        yield StoryEvent(chart.failing_step, Rank.FAILURE, reasons[0], reasons[1:])


def _wrap_row(text: str) -> list[str]:
    return wrap(text, TRANSACTION_CELLS, subsequent_indent="   ")


def _describe_rare_line(chart: Chart, writes: Sequence[Call]) -> Iterator[StoryEvent]:
    """Yield the line nearest to the last write, or else to the failure, that a healthy cluster lacks."""
    entries = chart.trace.entries
    times = chart.times
    anchor = writes[-1].step if writes else chart.failing_step
    logged = [
        (step, message_of(line))
        for step, entry in enumerate(entries, 1)
        if entry.log and entry.name.node in chart.servers
        for line in entry.log
        if not line.startswith((OTHER_WORKER, REMARK, PROGRAM_ENDED))
    ]
    kinds = {line: classify_line(line) for _, line in logged}
    counts = Counter(kinds[line] for _, line in logged)
    calm_until = min([times[anchor] - NEAR_SECONDS, *(times[one.step] for one in chart.faults)])
    routine = {kinds[line] for step, line in logged if times[step] < calm_until}
    told = {term.first + 1 for term in chart.terms}
    rare = [
        _LogLine(step, line)
        for step, line in logged
        if abs(times[step] - times[anchor]) <= NEAR_SECONDS
        and not (step in told or entries[step - 1].is_external or entries[step - 1].fail)
        and kinds[line] not in routine
        and counts[kinds[line]] <= RARE_COUNT
    ]
    if rare:
        step, line = min(rare, key=lambda one: abs(one.step - anchor))
        yield StoryEvent(step, Rank.CLUE, f"{entries[step - 1].name.node} logs: {line}")


def _describe_repeated_line(chart: Chart) -> Iterator[StoryEvent]:
    """Yield what a server keeps logging until the end, and preferably an error."""
    sequence = sequence_of(chart.trace)
    repeated = [
        (row, entry.name.node, line)
        for row in (sequence.rows if sequence else ())
        if row.repeats and (entry := chart.trace.entries[row.step - 1]).name.node in chart.servers
        for number, line in enumerate(entry.log)
        if number in row.lines
    ]
    errors = [(row, node, line) for row, node, line in repeated if find_first_error([line])]
    for row, node, line in (errors or repeated)[:1]:
        yield StoryEvent(
            row.step, Rank.CLUE, f"{node} logs {row.repeats} times: {message_of(line)}"
        )


def _describe_failure(
    chart: Chart, others: Sequence[StoryEvent], start: int = 0
) -> list[StoryEvent]:
    """Return the failure, after the beginning of its operation if other events come while that lasts."""
    if chart.wrong is None:
        return [_describe_violation(chart)]
    call = chart.wrong.operation
    server = chart.name_responder(call)
    steps = [event.step for event in others if event.rank < Rank.CLUE]
    steps += [fault.repair_step for fault in chart.faults]
    first, *rest = chart.wrong.difference
    if first.startswith(("- ", "+ ")):
        head = f"{server} {call.text}: "
        more = [" " * len(head) + line for line in rest]
    else:
        head = f"{server} {call.text} "
        more = wrap(" ".join(rest), ERROR_CELLS, max_lines=ERROR_ROWS, placeholder=" ...")
    end = StoryEvent(call.step, Rank.FAILURE, head + first, more)
    if not any(call.first_step < step < call.step for step in steps):
        return [end]
    # A client may turn to other servers than its own.
    text = f"{call.text} is sent to {server}" if server == call.server else f"{call.text} begins"
    if call.first_step < start:
        text = f"{call.text} has been waiting since {chart.times[call.first_step]:.1f} s"
    elif chart.times[call.step] - chart.times[call.first_step] > INSTANT_SECONDS:
        text += ", and waits"
    return [StoryEvent(max(call.first_step, start), Rank.NEEDED, text), end]


def _describe_violation(chart: Chart) -> StoryEvent:
    violation = chart.trace.violation
    step = chart.failing_step
    assert violation is not None
    if violation.invariant == CRASH:
        names = [_name_with_role(chart, node, step) for node in violation.detail.nodes]
        return StoryEvent(step, Rank.FAILURE, f"{join_words(names) or 'a program'} fails by itself")
    for label, server, text in violation.detail.rows:
        if label == announcements.SECOND:
            return StoryEvent(step, Rank.FAILURE, f'{server} logs "{text}"')
    rows = ["  ".join(row) for row in violation.detail.rows[-ERROR_ROWS:]]
    return StoryEvent(step, Rank.FAILURE, f"{violation.invariant} is violated", rows)


def shorten_story(events: Sequence[StoryEvent], rows: int) -> tuple[list[StoryEvent], str]:
    """Return the events that fit some rows, and a sentence on the faults that are left out, if any.

    A numbered story keeps its steps and the changes of leader between them, even if they do not fit.
    """
    is_numbered = any(event.number for event in events)
    if not is_numbered and sum(event.rank is Rank.NEEDED for event in events) > MAX_NEEDED_ROWS:
        events = [
            event._replace(rank=Rank.FAULT) if event.rank is Rank.NEEDED else event
            for event in events
        ]

    def is_kept(event: StoryEvent) -> bool:
        return event.rank <= Rank.FAILURE or (
            is_numbered and event.rank in (Rank.WRITE, Rank.LEADER)
        )

    def choose(room: int) -> list[StoryEvent]:
        chosen = []
        for event in sorted(
            events, key=lambda event: (not is_kept(event), event.rank, -event.step)
        ):
            room -= 1 + len(event.more)
            if room >= 0 or is_kept(event):
                chosen.append(event)
        return [event for event in events if event in chosen]

    faults = [event for event in events if event.rank is Rank.FAULT]
    kept = choose(rows)
    if all(fault in kept for fault in faults):
        return kept, ""
    kept = choose(rows - 1)
    hidden = [fault for fault in faults if fault not in kept]
    return kept, f"(after {plural(len(hidden), 'earlier row')} of faults)"


def format_story(chart: Chart, cells: int, rows: int, plain: bool = False) -> list[Row]:
    """Return the story in escaped rows, each after its time. See `shorten_story` for their number."""
    events, omission = shorten_story(tell_story(chart), rows)
    formatted = [styled_row(" " * TIME_CELLS + omission, "dim")] if omission else []
    for event in events:
        time = f"{chart.times[event.step]:6.1f} s"
        for line in (event.text, *event.more):
            text = clip(safe(line, plain), max(1, cells - TIME_CELLS), "~" if plain else "…")
            style = "bad" if event.rank is Rank.FAILURE else ""
            formatted.append(
                join_rows(styled_row(time.ljust(TIME_CELLS), "dim"), styled_row(text, style))
            )
            time = ""
    return formatted


def format_with_chart(chart: Chart, drawn: Sequence[Row], story: Sequence[Row]) -> list[Row]:
    """A story that is the whole reproducer comes first. Any other one comments on the chart."""
    return [*story, *drawn] if chart.reproducer else [*drawn, *story]
