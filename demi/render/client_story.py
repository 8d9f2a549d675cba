"""Tell what has disturbed a client program that failed or hangs: each fault, and the request that it hit."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from demi.core.connection_effects import CONNECTION_FAULT
from demi.core.events import Kind
from demi.core.invariant import FATAL_LINE, SCRIPTS_END, Violation
from demi.core.locations import RAISED
from demi.faults import kinds
from demi.faults.in_force import repairs
from demi.faults.kinds import Role
from demi.faults.recognize import kind_of_entry
from demi.faults.sentences import describe
from demi.trace.locations import locations_in
from demi.trace.model import Entry, Trace

FAULTS_MAX = 3
REQUESTS_MAX = 4
LAST_MESSAGES_MAX = 3
_ENDLESS_AWAIT = "an await of the script can never end"  # as demi's recorder in Node prints it
_CONTROL = ("connect", "accepted", "refused", "fin", "reset", "room")


class Disturbance(NamedTuple):
    """A fault or a late message. Steps are counted from 1."""

    step: int
    sentence: str
    request_step: int
    """The step that delivered the request which was unanswered then, or 0."""
    lost: str
    """Otherwise the id of a request that had been sent and had not arrived, if there is one."""


def is_client_failure(violation: Violation) -> bool:
    """Return whether a violation is the exit or the hang of a program."""
    detail = violation.detail
    has_ended = detail.has_exited or detail.has_signal or detail.error == FATAL_LINE
    return has_ended or violation.invariant == SCRIPTS_END


def has_connection_fault(trace: Trace) -> bool:
    """Return whether a search has tried one of the effects of a connection on a client."""
    return any(kind_of_entry(entry) is kinds.CONNECTION_FAULT for entry in trace)


def describe_exit(trace: Trace, violation: Violation) -> str:
    """Return `app ends with exit 1: KeyError: 'n'` for a program that has printed its error, or else "".

    The text of such a violation quotes the last lines of output, which are mostly parts of a stack.
    """
    status = violation.detail.error
    if not violation.detail.has_exited or not trace.entries:
        return ""
    locations = locations_in(trace.entries[-1].extra)
    # Where only the place of an exit is known, its location has the status instead of an error.
    raised = [place.task for place in locations if place.kind == RAISED and place.task != status]
    if _ENDLESS_AWAIT in violation.detail.text:
        raised = [_ENDLESS_AWAIT]
    return f"{', '.join(violation.detail.nodes)} ends with {status}: {raised[0]}" if raised else ""


def disturbances(trace: Trace, clients: Sequence[str]) -> list[Disturbance]:
    """Return the last faults of a trace, each with what one of `clients` was waiting for."""
    return [*_all_disturbances(trace.entries, clients)][-FAULTS_MAX:]


def last_requests(trace: Trace, clients: Sequence[str]) -> list[int]:
    """Return the steps that deliver the last requests of some clients.

    Without a fault, their order is what a race has changed.
    """
    return [
        step
        for step, entry in enumerate(trace.entries, 1)
        if entry.name.kind == Kind.DELIVER and entry.name.peer in clients
        if entry.msg and entry.msg != entry.name.label  # as that of a ping or a handshake is
    ][-REQUESTS_MAX:]


def _all_disturbances(entries: Sequence[Entry], clients: Sequence[str]) -> Iterator[Disturbance]:
    unanswered = 0
    unsent = list[str]()
    for step, entry in enumerate(entries, 1):
        name = entry.name
        # The crash of a server that is down or restarts is part of that fault.
        is_told = name.kind == Kind.CRASH and entry.group.startswith(CONNECTION_FAULT)
        if entry.is_external and not is_told and (sentence := describe_fault(entries, step)):
            if name.kind == Kind.CRASH and name.node not in clients:
                sentence += _describe_last_messages(entries[:step], name.node, clients)
            yield Disturbance(step, sentence, unanswered, "" if unanswered else "".join(unsent[:1]))
        elif name.kind == Kind.DELIVER and name.node in clients:
            unanswered = 0  # The client has got an answer, or has learned that none will come.
        elif name.kind == Kind.DELIVER and name.peer in clients and name.label not in _CONTROL:
            unanswered = 0 if entry.fell else unanswered or step
        unsent = [sent for sent in unsent if sent != entry.id and sent not in entry.lost]
        if name.node in clients:
            unsent += [sent for sent in entry.out if _label_of(sent) not in _CONTROL]


def _describe_last_messages(entries: Sequence[Entry], worker: str, clients: Sequence[str]) -> str:
    """Return how far a worker had come when it crashed, or "" for a server, which answers the clients."""
    sent = [
        entry.name
        for entry in entries
        if entry.name.kind == Kind.DELIVER and entry.name.peer == worker and not entry.fell
    ]
    labels = [name.label for name in sent if name.label not in (*_CONTROL, "chunk", "part")]
    if not labels or any(name.node in clients for name in sent):
        return ""
    last = [*dict.fromkeys(reversed(labels))][:LAST_MESSAGES_MAX]
    return f"; it had last sent {', then '.join(reversed(last))}"


def _label_of(message: str) -> str:
    return message.partition(":")[2].rpartition("#")[0]


def describe_message(message: str) -> str:
    """Return `GET to redis` for the id of a message."""
    return f"{_label_of(message)} to {message.partition(':')[0].partition('>')[2]}"


def describe_fault(entries: Sequence[Entry], step: int, unit: str = "step") -> str:
    """Return the fault of a step in a sentence, or "" if the step is no fault.

    `unit` is the screen's word for a position in the run.
    """
    entry = entries[step - 1]
    kind = kind_of_entry(entry)
    if kind is None or kind.role is Role.REPAIR:
        return ""
    sentence = describe(kind, entry.external())
    if kind.logs_effect:
        return ", and ".join([sentence, *entry.log[-1:]])
    is_repaired = sentence and entry.group and kind.repair
    # Of two equal faults in one run, either one's repair may end the first.
    for later, other in enumerate(entries[step:] if is_repaired else (), step + 1):
        repair = kind_of_entry(other)
        if repair is not None and repairs(repair, other.name.nodes, kind, entry.name.nodes):
            verb = ", and restarts in" if kind.needs_restart else " until"
            return f"{sentence}{verb} {unit} {later}"
    return sentence
