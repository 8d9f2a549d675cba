"""Choose the deciding step of a violation: the one step and line at which every view begins.

Each rule goes by something that the trace records, and the strongest evidence is asked first. If no rule
applies, there is no deciding step, and views say so.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import takewhile

from msgspec.structs import replace

from demi.core.clusters.guarantees import CLIENT_STALE, CLIENT_STUCK
from demi.core.events import Kind
from demi.core.invariant import LOST_EVERYWHERE
from demi.core.locations import (
    CHANGES,
    HANDLED,
    PREEMPTED,
    RAISED,
    READS,
    RESUMED,
    SENT,
    UNREACHED,
    WORKLOAD_CLIENT,
)
from demi.faults.clusters.point_remarks import REACHED
from demi.faults.clusters.points import find_point, read_callers
from demi.faults.sentences import held_place
from demi.render.cells import brief
from demi.render.client_story import disturbances, has_connection_fault
from demi.render.clusters.chart.jobs import find_job
from demi.render.clusters.code_leads import find_code_lead, find_place_of_copies
from demi.render.clusters.sequence import describe_step
from demi.render.clusters.value_story import cited_values
from demi.render.crashes import name_failed_node
from demi.render.judged_state import find_forgotten_state, find_last_change, find_last_progress
from demi.render.network import find_deciding_message, topology_of
from demi.render.payloads import shorten_sql
from demi.render.reaction import find_reacting_line
from demi.render.sites import (
    Site,
    deciding_at,
    is_of_program,
    location_of,
    other_line_of,
    short_place,
    statement_steps,
    violating_step,
)
from demi.render.waits import find_endless_wait, find_failing_wait, find_wait_after_cancellation
from demi.trace.clusters.sequence import sequence_of
from demi.trace.deciding import Basis, DecidingStep
from demi.trace.locations import Location, SourceLine, failed_connections, locations_in
from demi.trace.message_names import count_helpers
from demi.trace.model import DECIDES, DECIDING, Trace, stored_in_footer

HISTORY_INVARIANTS = ("Linearizability", "Transactions")
CONTENT_MAX = 90
_OWN_KINDS = CHANGES, UNREACHED, PREEMPTED, RESUMED
"""The kinds of location that say what a step's own node does, the most telling first."""


def stored_deciding_step(trace: Trace) -> DecidingStep | None:
    """Return the deciding step in a trace's footer, unless it does not fit the steps."""
    stored = stored_in_footer(trace.footer, DECIDING, DecidingStep)
    if stored is None or trace.footer is None or not 0 <= stored.step <= trace.footer.steps:
        return None
    entries = trace.entries[stored.step - 1 : stored.step]
    for entry in entries:
        is_raised_here = stored.basis == "raised" and entry.fail is not None
        failed_node = name_failed_node(entry, trace.violation)
        blames_another = is_raised_here and not stored.what.startswith(f"{failed_node} ")
        if entry.id != stored.event or blames_another:
            return None
    return stored


def choose_deciding_step(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """Return the deciding step of a trace that has a violation and steps, given the sites of its cause."""
    if trace.violation and trace.violation.detail.kind in (CLIENT_STUCK, CLIENT_STALE):
        return None  # Only the servers' code is watched, and that has worked for a fresh client.
    rules: Sequence[Callable[[], DecidingStep | None]] = (
        lambda: _held_line(trace),
        lambda: (
            None if find_point(trace.entries) or find_job(trace) else _racing_write(trace, sites)
        ),
        lambda: _exception(trace, sites),
        lambda: _fault_point(trace),
        lambda: _network_message(trace),
        lambda: _measured_step(trace),
        lambda: _failed_send(trace),
        lambda: _wrong_response(trace),
        lambda: find_wait_after_cancellation(trace, sites),
        lambda: find_reacting_line(trace, sites),
        lambda: _interruption(trace, sites),
        lambda: find_place_of_copies(trace),
        lambda: find_code_lead(trace),
        lambda: find_last_progress(trace),
        lambda: _tested_step(trace),
        lambda: find_failing_wait(trace),
        lambda: _disturbed_request(trace, sites),
        lambda: _failed_test(trace),
        lambda: find_endless_wait(trace, sites),
        lambda: find_forgotten_state(trace),
        lambda: _last_response(trace),
        lambda: find_last_change(trace),
    )
    return next(filter(None, (rule() for rule in rules)), None)


def _line_of_step(trace: Trace, step: int) -> Location | None:
    """Return where a step's own node acts: in the step itself, or to send one of its messages.

    A library's line that sends is left out, since all messages pass through it.
    """
    entry = trace.entries[step - 1]
    effects = (later for later in trace.entries[step:] if later.id in entry.out)
    senders = (location_of(effect, SENT) for effect in effects)
    # Go names the files of its modules as if they were the project's, but they have no text.
    own = (one for one in senders if one and one.frames[0].text and not one.frames[0].external)
    sequence = sequence_of(trace)
    rows = (row for row in (sequence.rows if sequence else ()) if row.step == step and row.code)
    return location_of(entry, *_OWN_KINDS) or next((row.code[0] for row in rows), next(own, None))


def _held_line(trace: Trace) -> DecidingStep | None:
    """A thread was held before a line, as in a flaky test."""
    for armed, entry in enumerate(trace.entries, 1):
        hold = held_place(entry)
        file = hold.get("file")
        line = hold.get("line")
        if not file or not isinstance(line, int):
            continue
        for step, later in enumerate(trace.entries[armed - 1 :], armed):
            for said in (text for text in later.log if f"{file}:{line} in " in text):
                stops = (one for one in locations_in(later.extra) if one.kind == PREEMPTED)
                frames = next((one.frames for one in stops if one.frames[0].line == line), ())
                frames = frames or (SourceLine(str(file), line, str(hold.get("function", ""))),)
                return DecidingStep(step, later.id, "held", said, entry.name.node, frames)
    return None


def _fault_point(trace: Trace) -> DecidingStep | None:
    """A fault has hit a call that changes a server's disk, or a request of a worker."""
    for step, entry in enumerate(trace.entries, 1):
        for said in (text.removeprefix(REACHED) for text in entry.log if text.startswith(REACHED)):
            recorded = {
                (frame.file.rpartition("/")[2], frame.line): frame
                for location in locations_in(entry.extra)
                for frame in location.frames
            }
            callers = read_callers(trace.violation)
            frames = tuple(recorded.get(caller[:2], SourceLine(*caller)) for caller in callers)
            return DecidingStep(step, entry.id, "disturbed", said, said.split()[0], frames)
    return None


def _racing_write(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """Requests have raced in a database, or one was repeated. The last write completes the damage.

    With a crash, it is the last before that, since the retry only meets the damage.
    """
    statements = [site for site in sites if site.statement]
    listed = [site for site in statements if not site.step]
    writes = [site for site in statements if site.is_write] or listed
    if not writes:
        return None
    last = next((site for site in reversed(writes) if site.frames), writes[-1])
    steps = (step for step, site in statement_steps(trace, listed).items() if site is last)
    step = last.step or next(steps, violating_step(trace))
    crashes = (number for number, entry in enumerate(trace) if entry.name.kind == Kind.CRASH)
    before_crash = statement_steps(trace, writes, until=next(crashes, 0))
    if before_crash:
        step = max(before_crash)
        last = next(site for site in writes if site.statement == before_crash[step].statement)
    entry = trace.entries[step - 1]
    who = last.what.removeprefix(f"step {step}, ")
    what = f"{who} sends {shorten_sql(last.statement)}"
    node = entry.name.peer or entry.name.node
    prelude = _reads_elsewhere(trace, listed, last)
    found = DecidingStep(step, entry.id, "race", what, node, tuple(last.frames), prelude=prelude)
    earlier = [site for site in statements if 0 < site.step < last.step]
    own = [site for site in earlier if trace.entries[site.step - 1].name.peer == node]
    for depth, frame in enumerate(takewhile(lambda frame: frame.external, last.frames)):
        # A function of a library has sent both, so the project's line that calls it is not at fault.
        if any(other_line_of(frame, site.frames) for site in own):
            return replace(found, helpers=depth, is_exact=True)
    return found


def _reads_elsewhere(trace: Trace, listed: Sequence[Site], write: Site) -> tuple[str, ...]:
    """Return a sentence on the last read of a write's request, if another function has sent that.

    The function that writes may then be only a helper.
    """
    earlier = takewhile(lambda site: site is not write, listed)
    reads = [site for site in earlier if site.what == write.what and not site.is_write]
    if not (reads and reads[-1].frames and write.frames):
        return ()
    read = reads[-1]
    frame = reads[-1].frames[0]
    if frame.function == write.frames[0].function:
        return ()
    steps = (step for step, site in statement_steps(trace, listed).items() if site is read)
    when = "".join(f"step {step}: " for step in steps)
    return (f"{when}{read.what} reads in {short_place(frame)}: {shorten_sql(read.statement)}",)


def _exception(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A handler has raised an exception, or a program has ended with an error."""
    step = violating_step(trace)
    entry = trace.entries[step - 1]
    if entry.fail is None:
        return None
    raised = location_of(entry, RAISED)
    if raised is None and (lead := find_code_lead(trace, step)) is not None:
        return lead
    where = entry.fail.get("where", "?")
    if raised is None and (where.startswith("?") or not where or _interruption(trace, sites)):
        return None  # The exit of a process says less than what has led to it.
    place = "" if raised else f" in {where}"
    node = name_failed_node(entry, trace.violation)
    what = f"{node} fails{place} with {entry.fail.get('error')}"
    return replace(deciding_at(trace, step, "raised", what, raised), node=node)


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
    return deciding_at(trace, step, "measured", what, _line_of_step(trace, step))


def _failed_send(trace: Trace) -> DecidingStep | None:
    """A server had a value, could not connect to the one that lacks it, and has never sent it there."""
    assert trace.violation is not None
    # If the sender has lost the value too, its failed connection does not explain that.
    if trace.violation.detail.kind in LOST_EVERYWHERE:
        return None
    lacking = trace.violation.detail.nodes
    values = sorted(cited_values(trace))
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
                found = deciding_at(trace, step, "unsent", what, failure)
    return found if received.keys().isdisjoint(lacking) else None


def _wrong_response(trace: Trace) -> DecidingStep | None:
    """A client has got a response that makes its history impossible, such as a stale read."""
    assert trace.violation is not None
    step = violating_step(trace)
    entry = trace.entries[step - 1]
    if trace.violation.invariant not in HISTORY_INVARIANTS or entry.name.kind != Kind.DELIVER:
        return None
    server = entry.name.peer
    # A client may learn that a response is complete only when the connection is closed.
    parts = (
        number
        for number in range(step, 0, -1)
        if (part := trace.entries[number - 1]).msg
        and (part.cause, part.name.peer) == (entry.cause, server)
    )
    step = next(parts, step)
    response = trace.entries[step - 1]
    request = next((one for one in trace.entries[:step] if one.id == response.cause), None)
    what = f"{server} sends the response {response.name.label} to {response.name.node}"
    if request is not None and request.name.peer == response.name.node:
        what = f"{server} answers the request {request.name.label}"
    content = response.msg.get("body") if isinstance(response.msg, dict) else None
    what += f" with {brief(content, CONTENT_MAX, '...')}" if content else ""
    sender = location_of(response, SENT)
    frames = sender.frames if sender else ()
    return DecidingStep(step, response.id, "response", what, server, frames)


def _last_response(trace: Trace) -> DecidingStep | None:
    """A workload's client has noticed the failure, and its own code says nothing about that."""
    assert trace.violation is not None
    guilty = {*trace.violation.detail.nodes} - {WORKLOAD_CLIENT}
    for step in range(violating_step(trace), 0, -1) if sequence_of(trace) else ():
        entry = trace.entries[step - 1]
        sender = location_of(entry, SENT) if entry.name.node == WORKLOAD_CLIENT else None
        if sender is not None and (sender.node in guilty or not guilty):
            what = f"{sender.node} sends {entry.name.label} to the client"
            senders = filter(None, (location_of(other, SENT) for other in trace))
            stacks = {(*map(short_place, one.frames),) for one in senders}
            helpers = count_helpers((*map(short_place, sender.frames),), stacks)
            return replace(deciding_at(trace, step, "answered", what, sender), helpers=helpers)
    return None


def _interruption(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A thread was preempted or a task cancelled, or lines have raced for a variable."""
    located = [(site, site.location) for site in sites if site.location and site.step]
    located = [(site, location) for site, location in located if is_of_program(location)]
    stops = [pair for pair in located if pair[1].kind not in (READS, CHANGES)]
    writes = [pair for pair in located if pair[1].kind == CHANGES]
    basis: Basis
    if stops:
        site, location = stops[-1]
        basis = "stopped"
    elif writes and any(location.kind == READS for _, location in located):
        site, location = writes[-1]
        basis = "race"
    elif writes:
        site, location = writes[0]
        basis = "state"
    else:
        return None
    what = f"on {location.node}, {site.what.partition(': ')[2]}"
    if location.kind == HANDLED:
        # Every listener of a connection learns of its loss, so a wait that fails says more.
        if (wait := find_failing_wait(trace)) is not None:
            return wait
        what += " here"
    what += " (the last of several interruptions)" if len(stops) > 1 else ""
    return deciding_at(trace, site.step, basis, what, location)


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
    location = _line_of_step(trace, step)
    others = f" (one of {len(steps)} tested steps)" if len(steps) > 1 else ""
    return deciding_at(trace, step, "tested", describe_step(trace, step) + others, location)


def _disturbed_request(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A test's assertion fails after a fault of a connection, and so only shows the result of it."""
    assert trace.violation is not None
    detail = trace.violation.detail
    if not (detail.is_assertion and has_connection_fault(trace)):
        return None
    for fault in reversed(disturbances(trace, detail.nodes)):
        for site in sites:
            if site.step == fault.request_step and site.statement and site.frames:
                entry = trace.entries[site.step - 1]
                client = entry.name.peer
                what = f"{client} sends {site.statement}"
                return DecidingStep(site.step, entry.id, "disturbed", what, client, (*site.frames,))
    return None


def _failed_test(trace: Trace) -> DecidingStep | None:
    """The violation itself names a line, such as the assertion of a test that fails without a hold."""
    assert trace.violation is not None
    step = violating_step(trace)
    entry = trace.entries[step - 1]
    for file, line, function, text in trace.violation.detail.sites[:1]:
        frames = (SourceLine(file, line, function),)
        return DecidingStep(step, entry.id, "raised", text, entry.name.node, frames)
    return None
