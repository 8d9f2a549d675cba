"""Choose the deciding step of a violation: the one step and line at which every view begins.

Each rule goes by something that the trace records, and the strongest evidence is asked first. If no rule
applies, there is no deciding step, and views say so.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from demi.core.events import INTERRUPT, Kind
from demi.core.locations import (
    CHANGES,
    DEADLOCKED,
    PREEMPTED,
    RAISED,
    READS,
    RESUMED,
    RUNS,
    SENT,
    UNREACHED,
    WAITING,
    WORKLOAD_CLIENT,
    WORKLOAD_FILE,
)
from demi.render.network import find_deciding_message, topology_of
from demi.render.payloads import shorten_sql
from demi.render.sequence import describe_step
from demi.render.sites import Site, location_of, statement_steps
from demi.render.timeline import LAST_LINE
from demi.render.value_story import cited_values
from demi.trace.deciding import Basis, DecidingStep
from demi.trace.locations import Location, SourceLine, failed_connections, locations_in
from demi.trace.model import DECIDES, DECIDING, Entry, Trace, stored_in_footer
from demi.trace.sequence import sequence_of

HISTORY_INVARIANTS = ("Linearizability", "Transactions")
FIELDS_MAX = 3
_OWN_KINDS = CHANGES, UNREACHED, PREEMPTED, RUNS, RESUMED
"""The kinds of location that say what a step's own node does, the most telling first."""


def stored_deciding_step(trace: Trace) -> DecidingStep | None:
    """Return the deciding step in a trace's footer, unless the steps no longer fit it."""
    stored = stored_in_footer(trace.footer, DECIDING, DecidingStep)
    if stored is None or trace.footer is None or not 0 <= stored.step <= trace.footer.steps:
        return None
    entries = trace.entries[stored.step - 1 : stored.step]
    return stored if all(entry.id == stored.event for entry in entries) else None


def choose_deciding_step(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """Return the deciding step of a trace that has a violation and steps, given the sites of its cause."""
    rules: Sequence[Callable[[], DecidingStep | None]] = (
        lambda: _held_line(trace),
        lambda: _racing_write(trace, sites),
        lambda: _exception(trace, sites),
        lambda: _network_message(trace),
        lambda: _measured_step(trace),
        lambda: _failed_send(trace),
        lambda: _wrong_response(trace),
        lambda: _interruption(trace, sites),
        lambda: _tested_step(trace),
        lambda: _failed_test(trace),
        lambda: _endless_wait(trace, sites),
        lambda: _last_change(trace),
    )
    return next(filter(None, (rule() for rule in rules)), None)


def _at(
    trace: Trace, step: int, basis: Basis, what: str, location: Location | None
) -> DecidingStep:
    entry = trace.entries[step - 1]
    if location is None or not _is_of_program(location):
        return DecidingStep(step, entry.id, basis, what, entry.name.node)
    return DecidingStep(step, entry.id, basis, what, location.node, location.frames)


def _is_of_program(location: Location) -> bool:
    """Return whether a stack is that of the system under test, and not of a client that demi provides."""
    files = [frame.file for frame in location.frames]
    return WORKLOAD_FILE not in files and not all(file.startswith("demi/webapp/") for file in files)


def _line_of_step(trace: Trace, step: int) -> Location | None:
    """Return where a step's own node runs: in the step itself, or to send one of its messages."""
    entry = trace.entries[step - 1]
    effects = (later for later in trace.entries[step:] if later.id in entry.out)
    senders = (location_of(effect, SENT) for effect in effects)
    return location_of(entry, *_OWN_KINDS) or next(filter(None, senders), None)


def _last_step(trace: Trace) -> int:
    assert trace.violation is not None
    return min(trace.violation.step + 1, len(trace))


def _held_line(trace: Trace) -> DecidingStep | None:
    """A thread was held before a line, as in a flaky test."""
    for armed, entry in enumerate(trace.entries, 1):
        hold = entry.msg if entry.is_external and isinstance(entry.msg, dict) else {}
        file, line = hold.get("file"), hold.get("line")
        if entry.name.label not in ("hold", INTERRUPT) or not isinstance(line, int) or not file:
            continue
        for step, later in enumerate(trace.entries[armed - 1 :], armed):
            for said in (text for text in later.log if f"{file}:{line} in " in text):
                stops = (one for one in locations_in(later.extra) if one.kind == PREEMPTED)
                frames = next((one.frames for one in stops if one.frames[0].line == line), ())
                frames = frames or (SourceLine(str(file), line, str(hold.get("function", ""))),)
                return DecidingStep(step, later.id, "held", said, entry.name.node, frames)
    return None


def _racing_write(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """Requests have raced in a database, or one was repeated. The last write completes the damage."""
    statements = [site for site in sites if site.statement]
    listed = [site for site in statements if not site.step]
    writes = [site for site in statements if site.is_write] or listed
    if not writes:
        return None
    last = next((site for site in reversed(writes) if site.frames), writes[-1])
    steps = (step for step, site in statement_steps(trace, listed).items() if site is last)
    step = last.step or next(steps, _last_step(trace))
    entry = trace.entries[step - 1]
    who = last.what.removeprefix(f"step {step}, ")
    what = f"{who} sends {shorten_sql(last.statement)}"
    node = entry.name.peer or entry.name.node
    return DecidingStep(step, entry.id, "race", what, node, tuple(last.frames))


def _exception(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A handler has raised an exception, or a program has ended with an error."""
    step = _last_step(trace)
    entry = trace.entries[step - 1]
    if entry.fail is None:
        return None
    raised = location_of(entry, RAISED)
    where = entry.fail.get("where", "?")
    if raised is None and (where.startswith("?") or not where or _interruption(trace, sites)):
        return None  # The exit of a process says less than what has led to it.
    place = "" if raised else f" in {where}"
    what = f"{entry.name.node} fails{place} with {entry.fail.get('error')}"
    return _at(trace, step, "raised", what, raised)


def _network_message(trace: Trace) -> DecidingStep | None:
    """A controller has sent the flow entry or the packet-out that breaks its network."""
    topology = topology_of(trace)
    return find_deciding_message(trace, topology) if topology else None


def _measured_step(trace: Trace) -> DecidingStep | None:
    """`demi why` has found the step that raises the failure rate most."""
    rates = [(entry.extra[DECIDES], step) for step, entry in enumerate(trace, 1) if entry.decides]
    if not rates:
        return None
    (before, after), step = max(rates, key=lambda rate: rate[0][1] - rate[0][0])
    what = f"{describe_step(trace, step)}, after which {after} % of runs fail instead of {before} %"
    return _at(trace, step, "measured", what, _line_of_step(trace, step))


def _failed_send(trace: Trace) -> DecidingStep | None:
    """A server had a value, could not connect to the one that lacks it, and has never sent it there."""
    assert trace.violation is not None
    lacking, values = trace.violation.detail.nodes, sorted(cited_values(trace))
    if not values or not any(failed_connections(entry.extra) for entry in trace):
        return None
    received: dict[str, str] = {}
    found = None
    for step, entry in enumerate(trace, 1):
        node = entry.name.node
        if entry.name.kind == Kind.DELIVER and not entry.fell and node != WORKLOAD_CLIENT:
            text = str(entry.msg)
            for value in (value for value in values if value in text):
                received.setdefault(node, value)
        for failure in failed_connections(entry.extra) if node in received and not found else ():
            if failure.task in lacking:
                what = f"{node} has {received[node]}, but cannot connect to {failure.task}"
                found = _at(trace, step, "unsent", what, failure)
    return found if received.keys().isdisjoint(lacking) else None


def _wrong_response(trace: Trace) -> DecidingStep | None:
    """A client has got a response that makes its history impossible, such as a stale read."""
    assert trace.violation is not None
    step = _last_step(trace)
    entry = trace.entries[step - 1]
    if trace.violation.invariant not in HISTORY_INVARIANTS or entry.name.kind != Kind.DELIVER:
        return None
    server, sender = entry.name.peer, location_of(entry, SENT)
    what = f"{server} sends the response {entry.name.label} to {entry.name.node}"
    return DecidingStep(step, entry.id, "response", what, server, sender.frames if sender else ())


def _interruption(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A thread was preempted or a task cancelled, or lines have raced for a variable."""
    located = [(site, site.location) for site in sites if site.location and site.step]
    located = [(site, location) for site, location in located if _is_of_program(location)]
    stops = [pair for pair in located if pair[1].kind not in (READS, CHANGES)]
    writes = [pair for pair in located if pair[1].kind == CHANGES]
    basis: Basis
    if stops:
        (site, location), basis = stops[-1], "stopped"
    elif writes and any(location.kind == READS for _, location in located):
        (site, location), basis = writes[-1], "race"
    elif writes:
        (site, location), basis = writes[0], "state"
    else:
        return None
    what = f"on {location.node}, {site.what.partition(': ')[2]}"
    return _at(trace, site.step, basis, what, location)


def _tested_step(trace: Trace) -> DecidingStep | None:
    """Experiments have singled out steps of a cluster. The last one during the faults does the harm."""
    sequence = sequence_of(trace)
    rows = sequence.rows if sequence else ()
    steps = [row.step for row in rows if row.evidence == "deciding"]
    steps = [step for step in steps if trace.entries[step - 1].name.node != WORKLOAD_CLIENT]
    if not steps:
        return None
    calm = max((row.step for row in rows if trace.entries[row.step - 1].is_external), default=0)
    step = max((step for step in steps if step < calm), default=steps[0])
    location = _line_of_step(trace, step) or location_of(trace.entries[step - 1], SENT)
    others = f" (one of {len(steps)} tested steps)" if len(steps) > 1 else ""
    return _at(trace, step, "tested", describe_step(trace, step) + others, location)


def _failed_test(trace: Trace) -> DecidingStep | None:
    """The violation itself names a line, such as the assertion of a test that fails without a hold."""
    assert trace.violation is not None
    step = _last_step(trace)
    entry = trace.entries[step - 1]
    for file, line, function, text in trace.violation.detail.sites[:1]:
        frames = (SourceLine(file, line, function),)
        return DecidingStep(step, entry.id, "raised", text, entry.name.node, frames)
    return None


def _endless_wait(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A thread is part of a deadlock, or nothing can ever wake it."""
    assert trace.violation is not None
    is_stuck = trace.violation.detail.key.rpartition("/")[2] == "deadlock"
    kinds = (DEADLOCKED, WAITING) if is_stuck else (DEADLOCKED,)
    for site in sites:
        if site.location and site.location.kind in kinds and _is_of_program(site.location):
            node = site.location.node
            steps = (step for step, entry in enumerate(trace, 1) if entry.name.node == node)
            what = f"on {node}, {site.what.partition(': ')[2]} from here on"
            return _at(trace, max(steps, default=len(trace)), "stopped", what, site.location)
    return None


def _last_change(trace: Trace) -> DecidingStep | None:
    """A step has been the last to change something that the invariant has read."""
    assert trace.violation is not None
    detail = trace.violation.detail
    words = set(re.findall(r"[\w.\-]+", detail.text[:2000])) - set(trace.header.nodes)

    def is_judged(node: str, name: str, value: object) -> bool:
        if detail.read:
            return f"{node}.{name}" in detail.read
        # Early traces do not say what was read, but their messages name it.
        return node in detail.nodes and (
            value in words if isinstance(value, str) else name in words
        )

    def changed(entry: Entry) -> list[str]:
        fields = ((name, value) for name, value in entry.delta.items() if name != LAST_LINE)
        return [name for name, value in fields if is_judged(entry.name.node, name, value)]

    for step in range(_last_step(trace), 0, -1):
        entry = trace.entries[step - 1]
        if entry.name.node != WORKLOAD_CLIENT and (fields := changed(entry)):
            what = f"{describe_step(trace, step)}, which changes {', '.join(fields[:FIELDS_MAX])}"
            return _at(trace, step, "state", what, location_of(entry, CHANGES))
    return None
