"""Compute the chart of a cluster's run: who leads, the faults and the clients' results over time."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from operator import attrgetter
from typing import NamedTuple

from demi.core.clusters.client_lines import OK
from demi.core.clusters.effects import ACQUIRES
from demi.core.clusters.operations import Call
from demi.core.events import FILL, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.target import EPISODES
from demi.faults import kinds
from demi.faults.clusters.leader_terms import Term, find_terms
from demi.faults.clusters.roles import IS_USED, SHOWS_ROLE
from demi.faults.kinds import Scope
from demi.history.clusters.reader import listed_steps_of
from demi.history.clusters.steps import StepList
from demi.render.clusters.chart.faults import FaultPeriod, Input, find_faults, list_inputs
from demi.render.clusters.chart.operations import Disturbances, WrongResult, find_wrong_result
from demi.render.clusters.chart.points import with_effects_of_points
from demi.render.latest import remember_latest
from demi.trace.clusters.calls import find_cited, find_evidence, read_operations
from demi.trace.clusters.sequence import SEQUENCE
from demi.trace.model import Trace

MARGIN_SHARE = 0.25
"""Of the time from the first fault to the failure, so much is shown before the one and after the other."""
MIN_MARGIN_SECONDS = 5.0
DOUBTFUL_FAILURES = 2
"""A single write may fail at a leader for many reasons, such as a connection that a fault has broken."""


class State(Enum):
    """What a server does or suffers. A later member is drawn over an earlier one."""

    LEADS = "leads"
    USED = "clients use it"
    DISTURBED = "other fault"
    CUT = "cut"
    PAUSED = "paused"
    DOWN = "down"
    ACTION = "action"
    INPUT = "input"


class Span(NamedTuple):
    """A period of one server, in virtual seconds, and the step that begins it."""

    node: str
    state: State
    start: float
    end: float
    step: int
    text: str


class Window(NamedTuple):
    """A period in virtual seconds."""

    start: float
    end: float


@dataclass(frozen=True, slots=True)
class Chart:
    """What the views draw. All times are virtual seconds since the start of the run."""

    trace: Trace
    servers: Sequence[str]
    times: Sequence[float]
    """The time after each step, with that of the start at index 0."""
    terms: Sequence[Term]
    faults: Sequence[FaultPeriod]
    operations: Sequence[Call]
    wrong: WrongResult | None
    confirmed: Sequence[Term]
    """The terms as they are drawn: without the periods in which their leaders keep failing writes."""
    used: Sequence[Term] = ()
    """The periods in which one server has answered the writes of all clients."""
    inputs: Sequence[Input] = ()
    """Those of a minimized run, which the failure needs. Of the many of an original, only the fills."""
    causes: Sequence[Call] = ()
    """The operations that the wrong result contradicts."""
    reproducer: StepList | None = None

    @property
    def failing_step(self) -> int:
        """The step of the first wrong result, or else the last one."""
        return self.wrong.operation.step if self.wrong else len(self.trace)

    @property
    def failing_servers(self) -> Sequence[str]:
        """The servers that get the mark of a violation which is no wrong result, such as a crash."""
        violation = self.trace.violation
        named = violation.detail.nodes if violation and not self.wrong else ()
        return [node for node in named if node in self.servers]

    @property
    def window(self) -> Window:
        """The period that is drawn. It leaves out most of a long start, and of the wait for the verdict."""
        steps = [self.failing_step, *(one.step for one in self.faults)]
        steps += [one.step for one in self.inputs]
        steps += [one.position for one in self.reproducer.operations] if self.reproducer else []
        steps += [fault.repair_step for fault in self.faults if fault.repair_step]
        first = self.times[min(steps)]
        last = self.times[max(steps)]
        margin = max(MIN_MARGIN_SECONDS, MARGIN_SHARE * (last - first))
        start = float(int(first - margin)) if self.faults and first > 2 * margin else 0.0
        return Window(start, max(min(last + margin, self.times[-1]), start + 0.001))

    def list_leaders(self, step: int, *, with_doubtful: bool = False) -> list[str]:
        """Return who leads just before a step, or else was the last to lead."""
        terms = self.terms if with_doubtful else self.confirmed
        return [term.node for term in terms if term.first < step - 1 <= term.end]

    def find_responder(self, call: Call) -> str:
        """Return the server whose message has ended a call. A client need not call the one it was given."""
        name = self.trace.entries[call.step - 1].name
        is_response = call.step and name.kind == Kind.DELIVER and name.peer in self.servers
        return name.peer if is_response else call.server

    def name_responder(self, call: Call) -> str:
        """Return who has given the result of a call. If several servers may have granted a lock, that is
        the client, which has counted their answers.
        """
        if call.effect == ACQUIRES:
            names = (entry.name for entry in self.trace.entries[call.first_step : call.step])
            received = (
                one for one in names if one.kind == Kind.DELIVER and one.node == WORKLOAD_CLIENT
            )
            if len({one.peer for one in received}) > 1:
                return f"client {call.client}"
        return self.find_responder(call)

    def list_spans(self) -> list[Span]:
        """Return the periods of all servers, in the order in which they are drawn."""
        spans = (span for span in self._make_spans() if span.node in self.servers)
        return sorted(spans, key=lambda span: [*State].index(span.state))

    def _make_spans(self) -> Iterator[Span]:
        times = self.times
        for term in *self.confirmed, *self.used:
            step = term.first + 1
            end = times[min(term.end + 1, len(self.trace))]
            state = State.LEADS
            text = f"{term.node} leads: it {term.evidence}"
            if term.evidence == IS_USED:
                state = State.USED
                text = f"{term.node} {IS_USED}"
            yield Span(term.node, state, times[step], end, step, text)
        for fault in self.faults:
            state = _state_of(fault)
            start = times[fault.step]
            end = start if state is State.ACTION else start + fault.seconds
            if fault.repair_step:
                end = times[fault.repair_step]
            elif fault.kind.repair is not None or fault.kind.stops_node:
                end = times[-1]
            for node in fault.nodes:
                yield Span(node, state, start, end, fault.step, fault.sentence)
        for step, node, _, sentence in self.inputs:
            yield Span(node, State.INPUT, times[step], times[step], step, sentence)


def _state_of(fault: FaultPeriod) -> State:
    kind = fault.kind
    if kind.needs_restart:
        return State.DOWN
    if kind.scope is Scope.LINK and kind.repair is not None:
        return State.CUT
    return {kinds.PAUSE: State.PAUSED, kinds.ADMIN: State.ACTION}.get(kind.family, State.DISTURBED)


def list_servers(trace: Trace) -> list[str]:
    """Return the nodes of a run, without the client of its workload."""
    return [node for node in trace.header.nodes if node != WORKLOAD_CLIENT]


def name_position(chart: Chart | None) -> str:
    """Return what a screen calls a position in a run. Beside a numbered story, only that has steps."""
    return "event" if chart and chart.reproducer else "step"


@remember_latest
def chart_of(trace: Trace) -> Chart | None:
    """Return the chart of a cluster's failing run, or None for any other trace or one without times."""
    violation = trace.violation
    servers = list_servers(trace)
    if violation is None or trace.footer is None or not servers:
        return None
    operations = read_operations(trace)
    if not (operations or trace.header.strategy == EPISODES or SEQUENCE in trace.footer.extra):
        return None
    times = [0.0]
    for entry in trace.entries:
        seconds = entry.time
        times.append(max(times[-1], seconds) if seconds else times[-1])
    if not times[-1]:
        return None
    faults = with_effects_of_points(trace, find_faults(trace, servers))
    reproducer = listed_steps_of(trace)
    disturbances = Disturbances(
        [fault.repair_step or fault.step for fault in faults],
        reproducer.start.position if reproducer else 0,
    )
    evidence = find_evidence(violation, operations)
    causes = find_cited(evidence.causes, operations) if evidence else []
    wrong = evidence and find_wrong_result(violation, evidence, operations, disturbances)
    # Whoever has led before anything worked has led something else, such as the cluster's metadata.
    ready = next((one.step for one in operations if one.status == OK), 0)
    effects = trace.header.effects
    terms = [
        term for term in find_terms(trace.entries, trace.header.nodes, effects) if term.end >= ready
    ]
    used = [term for term in terms if term.evidence == IS_USED]
    terms = [term for term in terms if term.evidence != IS_USED]
    writes = [one for one in operations if effects.is_write(one.name)]
    confirmed = [part for term in terms for part in _split_at_outages(term, writes)]
    inputs = [one for one in list_inputs(trace) if trace.header.parent or one.label == FILL]
    return Chart(
        trace,
        servers,
        times,
        terms,
        faults,
        operations,
        wrong,
        confirmed,
        used,
        inputs,
        causes,
        reproducer,
    )


def _split_at_outages(term: Term, writes: Sequence[Call]) -> Iterator[Term]:
    """Yield a term without the periods in which its leader keeps failing writes, and no server accepts one.

    It may have stepped down then, which few servers log in words that demi could know.
    """
    start, end = (bisect_right(writes, at, key=attrgetter("step")) for at in (term.first, term.end))
    first = term.first
    failed = list[Call]()
    for write in writes[start:end] if term.evidence != SHOWS_ROLE else ():
        if write.status == OK:
            if len(failed) >= DOUBTFUL_FAILURES:
                yield term._replace(first=first, end=failed[0].step - 1)
                first = write.step - 1
            failed.clear()
        elif write.server == term.node and write.first_step > term.first:
            failed.append(write)
    is_doubtful = len(failed) >= DOUBTFUL_FAILURES
    yield term._replace(first=first, end=failed[0].step - 1 if is_doubtful else term.end)
