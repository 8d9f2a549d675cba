"""Put the operations and waits of a reproducer into words."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from itertools import groupby, pairwise
from typing import NamedTuple

from demi.core.clusters.client_lines import BEGINS, FAILS, FIRST_GIVEN_VALUE, OK, parse_ranges
from demi.core.clusters.operations import Call, list_scalars
from demi.core.clusters.triggers import AtStep
from demi.core.formatting import plural
from demi.faults.recognize import is_repair
from demi.history.clusters.steps import (
    INSTANT_SECONDS,
    LONG_WAIT_SECONDS,
    InjectionStep,
    OperationStep,
    StepList,
    WaitStep,
    measure_gap,
)
from demi.render.clusters.chart.faults import FaultPeriod, join_words
from demi.render.clusters.chart.model import Chart

MAX_IN_A_ROW = 4
"""More operations without another step between them are only counted, unless the violation cites them."""
RESULT_CELLS = 40
_RANGES = re.compile(r"[\d -]*")


class Sentence(NamedTuple):
    step: int
    text: str


def describe_wait(step: WaitStep) -> str:
    """Return the sentence on a wait for a log line or a message."""
    triggers = (*step.trigger.earlier, step.trigger) if step.trigger else ()
    # The kind of a step is only a guess.
    events = (
        f"{trigger.actor} to act" if isinstance(trigger.after, AtStep) else trigger.after
        for trigger in triggers
    )
    return f"wait for {', and then for '.join(dict.fromkeys(map(str, events))) or step.event}"


class ListedSteps:
    """The sentences on one run. `values` has the written values that they mention."""

    def __init__(self, chart: Chart, reproducer: StepList) -> None:
        self._chart = chart
        self._reproducer = reproducer
        self._cited = {call.began for call in chart.causes}
        self._wrong = chart.wrong.operation.began if chart.wrong else 0
        self._rows = [*self._group_calls()]
        told = [*chart.causes, *(row[0] for row in self._rows if len(row) == 1)]
        values = (
            value
            for call in sorted(told, key=lambda call: call.began)
            for value in list_scalars(call.arguments)
            if isinstance(value, int) and value >= FIRST_GIVEN_VALUE
        )
        self.values = [*dict.fromkeys(values)]

    def _group_calls(self) -> Iterator[list[Call]]:
        def is_plain(step: object) -> bool:
            special = {*self._cited, self._wrong}
            return isinstance(step, OperationStep) and step.call.began not in special

        for may_fold, steps in groupby(self._reproducer.steps, is_plain):
            calls = [step.call for step in steps if isinstance(step, OperationStep)]
            if may_fold and len(calls) > MAX_IN_A_ROW:
                yield calls
            else:
                yield from ([call] for call in calls)

    def describe_start(self) -> Sentence:
        chart = self._chart
        start = self._reproducer.start
        earlier = [call for call in chart.operations if call.first_step <= start.position]
        text = f"start: {plural(len(earlier), 'operation')}"
        if cited := [call.text for call in earlier if call.began in self._cited]:
            text += f", with {cited[-1]}"
        if leaders := chart.list_leaders(start.position + 1):
            text += f"; {leaders[-1]} leads"
        return Sentence(start.position, text)

    def describe_confirmation(self) -> Iterator[Sentence]:
        chart = self._chart
        if self._reproducer.has_confirmation:
            since = chart.times[chart.failing_step] if chart.wrong else self._reproducer.end.seconds
            # A wrong result that ends its run has not been seen to last.
            if seconds := round(chart.times[-1] - since):
                text = f"confirmed: it lasts for {seconds} s, while the clients work again"
                yield Sentence(len(chart.trace), text)

    def describe_operations(self, *, with_cited: bool) -> Iterator[Sentence]:
        """Yield all but the wrong one. A cited one that was not listed has come with the confirmation."""
        late = [
            [one]
            for one in self._chart.causes
            if one.first_step >= self._reproducer.end.position - 1
        ]
        rows = {row[0].began: row for row in (*late, *self._rows)}
        for first, *others in rows.values():
            if others:
                counts = Counter(call.name for call in (first, *others))
                parts = [f"{count} times {name}" for name, count in counts.items()]
                yield Sentence(first.first_step, join_words(parts))
            elif first.began != self._wrong and (with_cited or first.began not in self._cited):
                server = self._chart.name_responder(first)
                text = f"{first.text} on {server}: {self._describe_outcome(first)}"
                yield Sentence(first.first_step, text)

    def _describe_outcome(self, call: Call) -> str:
        if call.status == BEGINS or call.reason.startswith("no response"):
            return "no response"
        if call.status != OK:
            return "refused" if call.status == FAILS else "unknown"
        text = OK if call.result is None else call.response.strip('"')
        if isinstance(call.result, str) and _RANGES.fullmatch(call.result):
            runs = parse_ranges(call.result)
            present = [str(value) for value in self.values if any(value in run for run in runs)]
            text = f"has {join_words(present)}" if present else OK
        text = text if len(text) <= RESULT_CELLS else f"{text[:RESULT_CELLS]}..."
        overlaps = any(call.first_step < one.position < call.step for one in self._reproducer.steps)
        seconds = self._chart.times[call.step] - self._chart.times[call.first_step]
        if overlaps and seconds > INSTANT_SECONDS:
            return f"{text} after {seconds:.2f} s"
        injections = self._reproducer.injections
        if any(call.first_step < injection.position < call.step for injection in injections):
            return f"{text} after {seconds * 1000:.0f} ms"  # A fault has come before the response.
        return text

    def describe_waits(self) -> Iterator[Sentence]:
        """Yield the waits, except those for a server's step, and those told as the duration of a fault."""
        chart = self._chart
        reproducer = self._reproducer
        told = [fault for fault in chart.faults if not self.has_own_repair(fault)]
        reading = ", while the clients read" if reproducer.keeps_reading else ""
        failure = chart.failing_step
        wrong = chart.wrong.operation if chart.wrong else None
        # A brief operation has begun after a long wait, and not before it.
        if wrong and chart.times[wrong.step] - chart.times[wrong.first_step] < LONG_WAIT_SECONDS:
            failure = min(failure, wrong.first_step)
        for earlier, step in pairwise([reproducer.start, *reproducer.steps, reproducer.end]):
            if isinstance(step, WaitStep):
                if step.event is not None:
                    yield Sentence(step.position, describe_wait(step))
                continue
            seconds = measure_gap(earlier, step)
            is_told = any(one.step < step.position <= one.repair_step for one in told)
            if seconds > LONG_WAIT_SECONDS and not is_told:
                before = min(step.position, failure) - 1
                yield Sentence(max(earlier.position, before), f"wait {seconds:.1f} s{reading}")

    def has_own_repair(self, fault: FaultPeriod) -> bool:
        """Return whether the repair of a fault is a step of its own, since others come in between."""
        repairs = (one.position for one in self._reproducer.injections if is_repair(one.external))
        if fault.repair_step not in repairs:
            return False
        if self._chart.wrong is not None:
            call = self._chart.wrong.operation
            if call.first_step < fault.repair_step and fault.step < call.step:
                return True
        times = self._chart.times
        first = times[fault.step] + INSTANT_SECONDS
        last = times[fault.repair_step] - INSTANT_SECONDS
        return any(
            not isinstance(step, InjectionStep) or first < step.seconds < last
            for step in self._reproducer.steps
            if fault.step < step.position < fault.repair_step
        )


def list_told_values(chart: Chart) -> list[int]:
    """Return the written values that the story of a reproducer mentions."""
    return ListedSteps(chart, chart.reproducer).values if chart.reproducer else []
