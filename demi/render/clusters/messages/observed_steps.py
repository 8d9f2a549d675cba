"""Say what a server was seen to do in a step: whom it has sent what. No text is escaped yet.

A trigger also has the kind of its step, such as "votes". That is a guess from the step's shape, by which a
refusal is a vote as well. It steers the search, and is never told.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from demi.core.clusters.operations import Call, list_scalars
from demi.core.clusters.triggers import Trigger
from demi.core.events import Kind, parse_id
from demi.core.locations import WORKLOAD_CLIENT
from demi.machine.tcp import CONNECT, WITHOUT_DATA
from demi.render.clusters.chart.faults import join_words
from demi.render.clusters.chart.model import Chart
from demi.render.clusters.log_messages import message_of
from demi.render.clusters.messages.lines import LABELS_OF_ANY_DATA, LineWriter
from demi.render.clusters.messages.peers import CALL_ID, find_messages
from demi.render.clusters.messages.selection import list_values_at_issue
from demi.trace.message_details import CUT_OFF, content_of, list_undelivered
from demi.trace.model import Entry

MAX_POSSIBLE_REQUESTS = 3
_ROUNDING_SECONDS = 1e-4


class CallSteps(NamedTuple):
    """The steps in which a server has got a call's request, and has answered it, or else 0.

    There are several `requests` if those of concurrent calls look alike.
    """

    requests: list[int]
    answer: int


def find_awaited_step(chart: Chart, trigger: Trigger, injection_step: int) -> int:
    """Return the step for which an injection has waited, or 0 if it is no longer in the run.

    Minimizing may have removed earlier events, so the trigger's own number can be outdated.
    """
    seconds = chart.times[injection_step] - trigger.after.delay.seconds
    own = [
        step
        for step, entry in enumerate(chart.trace.entries[: injection_step - 1], 1)
        if not entry.is_external and entry.name.node == trigger.actor
        if chart.times[step] <= seconds + _ROUNDING_SECONDS
    ]
    if trigger.step in own and chart.times[trigger.step] >= seconds - _ROUNDING_SECONDS:
        return trigger.step
    return own[-1] if own else 0


def find_call_steps(chart: Chart, call: Call) -> CallSteps:
    """Return where a server has handled a call."""
    entries = chart.trace.entries
    server = chart.find_responder(call)
    steps = {entry.id: step for step, entry in enumerate(entries[: call.step], 1)}
    last = entries[call.step - 1]
    answer = steps.get(last.cause, 0) if _is_data(last, server, WORKLOAD_CLIENT) else 0
    requests = [
        step
        for step in range(call.first_step + 1, (answer or call.step) + 1)
        if _is_data(entries[step - 1], WORKLOAD_CLIENT, server)
        and steps.get(entries[step - 1].cause, 0) >= call.first_step
    ]
    others = [
        other
        for other in chart.operations
        if other is not call and server in (other.server, chart.find_responder(other))
        if other.first_step <= call.step and call.first_step <= (other.step or call.step)
    ]
    if not others:
        return CallSteps(requests[:1], answer)
    words = [str(word) for word in list_scalars(call.arguments)]
    fitting = [
        step
        for step in requests
        if all(word in str(content_of(entries[step - 1])) for word in words)
    ]
    direct = [step for step in fitting if steps[entries[step - 1].cause] == call.first_step]
    paired = [step for step in requests if _are_paired(entries[step - 1], last)]
    return CallSteps((paired or direct or fitting or requests)[-MAX_POSSIBLE_REQUESTS:], answer)


def _are_paired(request: Entry, response: Entry) -> bool:
    """Return whether demi has given both one id, as it does for the protocols that it knows."""
    ids = [entry.msg.get(CALL_ID) for entry in (request, response) if isinstance(entry.msg, dict)]
    return len(ids) == 2 and ids[0] is not None and ids[0] == ids[1]


def _is_data(entry: Entry, sender: str, receiver: str) -> bool:
    name = entry.name
    is_on_link = name.kind == Kind.DELIVER and (name.peer, name.node) == (sender, receiver)
    return is_on_link and name.label not in WITHOUT_DATA


class ObservedSteps:
    """The sentences on the steps of one run."""

    def __init__(self, chart: Chart) -> None:
        self._chart = chart
        messages = [*find_messages(chart)]
        self._messages = {message.entry.id: message for message in messages}
        self._writer = LineWriter(chart, messages, list_values_at_issue(chart))

    def describe(self, step: int) -> list[str]:
        """Return a row for each different message that a step sends, or else one on what it gets or logs."""
        entry = self._chart.trace.entries[step - 1]
        server = entry.name.node
        sender = entry.name.peer if entry.name.kind == Kind.DELIVER else ""
        receivers: dict[str, dict[str, None]] = {}
        answers_client = False
        for sent in _list_sent(entry):
            receiver = parse_id(sent).node
            if receiver in self._chart.servers:
                receivers.setdefault(self._describe_message(sent), {})[receiver] = None
            answers_client |= receiver == WORKLOAD_CLIENT
        rows = [
            f"answers {sender}{text}"
            if [*names] == [sender]
            else f"sends to {join_words(sorted(names))}{text}"
            for text, names in receivers.items()
        ]
        if callees := sorted(
            {parse_id(sent).node for sent in entry.out if parse_id(sent).label == CONNECT}
        ):
            rows.append(f"connects to {join_words(callees)}")
        if answers_client:
            rows.append("answers a client" + ("" if rows else self._describe_occasion(entry)))
        if not rows and entry.log:
            rows = [f"logs: {message_of(entry.log[0])}"]
        if not rows and sender:
            rows = [f"gets from {sender}{self._describe_message(entry.id)}"]
        first, *others = rows or ["wakes up"]
        return [f"{server} {first}", *(f"and {row}" for row in others)]

    def describe_wrong_call(self) -> Iterator[tuple[int, str]]:
        """Yield the steps in which the wrong operation reaches its server, and is answered."""
        if self._chart.wrong is None:
            return
        call = self._chart.wrong.operation
        server = self._chart.find_responder(call)
        requests, answer = find_call_steps(self._chart, call)
        if requests == [answer]:
            yield answer, f"{server} gets {call.text}, and answers it"
            return
        what = call.text if len(requests) == 1 else f"a request that may belong to {call.text}"
        yield from ((step, f"{server} gets {what}") for step in requests if step != answer)
        if answer:
            occasion = self._describe_occasion(self._chart.trace.entries[answer - 1])
            yield answer, f"{server} answers {call.text}{occasion}"

    def _describe_occasion(self, entry: Entry) -> str:
        if entry.name.kind == Kind.TIMER:
            return " when a timer fires"
        if entry.name.kind == Kind.DELIVER and entry.name.peer in self._chart.servers:
            return f" after a message from {entry.name.peer}{self._describe_message(entry.id)}"
        return ""

    def _describe_message(self, event_id: str) -> str:
        """Return a colon and the content of a message. A trace may lack that of one that never arrives."""
        if event_id in self._messages:
            return f": {self._writer.quote(self._messages[event_id])}"
        label = parse_id(event_id).label
        return "" if label in LABELS_OF_ANY_DATA else f": {label}"


def _list_sent(entry: Entry) -> list[str]:
    """Return the ids of the messages with data that a step sends."""
    cut_off = [message.id for message in list_undelivered(entry) if CUT_OFF in message.extra]
    names = {sent: parse_id(sent) for sent in (*entry.out, *cut_off)}
    return [
        sent
        for sent, name in names.items()
        if name.kind == Kind.DELIVER and name.label not in WITHOUT_DATA
    ]
