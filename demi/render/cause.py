"""Find what a trace shows of the cause of its violation, in terms of the program's source.

That is the racing statements, the places at which threads were preempted or tasks cancelled, and the
places at which they wait in the end. `cause_facts.py` puts them into words.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import PurePosixPath
from typing import NamedTuple

from demi.core.events import THREAD_STOPPED_PREFIX, Kind
from demi.core.invariant import Violation
from demi.core.locations import (
    CANCELLED,
    CHANGES,
    CITED,
    DEADLOCKED,
    EXPIRED,
    HANDLED,
    JVM_SUFFIXES,
    PREEMPTED,
    RAISED,
    READS,
    RESUMED,
    RUNS,
    SENT,
    TIMED_OUT,
    UNREACHED,
    WAITING,
    WORKLOAD_CLIENT,
    WORKLOAD_FILE,
)
from demi.databases.statements import written_tables
from demi.history.patterns import (
    CHECK_THEN_INSERT,
    LOCK_ORDER,
    LOST_UPDATE,
    RETRY_AFTER_LOST_RESPONSE,
    Pattern,
    recognize_race,
)
from demi.history.report_rows import RACE, TEXT_MAX
from demi.render.cells import brief, safe
from demi.render.client_story import (
    describe_message,
    disturbances,
    has_connection_fault,
    is_client_failure,
    last_requests,
)
from demi.render.clusters.chart.model import chart_of, name_position
from demi.render.clusters.value_story import has_value_story, summarize_story
from demi.render.conflicts import Conversations, data_access, is_http
from demi.render.deciding import choose_deciding_step, stored_deciding_step
from demi.render.latest import remember_latest
from demi.render.payloads import SCAN_MAX, sql_of
from demi.render.sites import STEPS_MAX, Site
from demi.render.stale_reads import RaceFinder
from demi.trace.clusters.calls import read_operations
from demi.trace.clusters.sequence import sequence_of
from demi.trace.deciding import CODE_LEADS, LEADS, DecidingStep
from demi.trace.locations import (
    Location,
    SourceLine,
    failed_connections,
    locations_in,
    own_line,
)
from demi.trace.masking import mask_trace
from demi.trace.model import DECIDING, Entry, Trace, with_footer_key

SITES_MAX = 8
STATEMENTS_MAX = 12
CANCELLATIONS_MAX = 3
WORDS_MAX = 4
"""So many words of a Redis command are shown."""
RESULT_MAX = 60
LISTENERS_MAX = 3
_LONG_ID = re.compile(r"\b([0-9a-f]{8})[0-9a-f-]{24,}")
_VERBS = {
    PREEMPTED: "is preempted",
    RESUMED: "resumes",
    SENT: "sent",
    CANCELLED: "is cancelled",
    TIMED_OUT: "stops waiting, because a timer expires,",
    EXPIRED: "expires that was set",
    HANDLED: "learns that a connection is lost; it was added",
    RAISED: "is raised",
    WAITING: "waits",
    DEADLOCKED: "waits for a lock",
}
_ACCESSES = (READS, CHANGES)
_ENDED_WAITS = (CANCELLED, TIMED_OUT, EXPIRED)
_AT_LOCKS = (
    ("takes a lock", " before taking a lock"),
    ("releasing a lock", " after releasing a lock"),
)
_RACING_REQUEST = re.compile(r"(request \d+|\w+):?\s*(?:(.+?):(\d{1,9})(?: (\S+))?(?: < .*)?)?")
"""The middle of a `race` row: `request 1  app.py:12` or `A: app.py:12 buy < app.py:30 post`."""
_WRONG_TABLE = re.compile(r": table (?:\w+\.)*(\w+)")
_STUB_NODE = "effects-rows"
"""The node that answers the outgoing calls of a web application that runs as processes."""
_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")


class Cause(NamedTuple):
    """The known pattern that a violation follows, if any, and its sites in the order of the run."""

    pattern: Pattern | None
    sites: Sequence[Site]
    deciding: DecidingStep | None = None
    """The step at which views begin, or None if the trace does not show one."""


def find_cause(trace: Trace) -> Cause:
    """Return what a trace shows of the cause. It is empty without a violation."""
    return _with_deciding_site(find_sites_and_step(trace))


@remember_latest
def find_sites_and_step(trace: Trace) -> Cause:
    """Like `find_cause`, but add no source site for the deciding step, which the caller shows itself."""
    pattern, sites, _ = find_sites(trace)
    deciding = stored_deciding_step(trace)
    if deciding is None and trace.violation is not None and len(trace):
        deciding = choose_deciding_step(trace, sites)
    return Cause(pattern, sites, deciding)


def _with_deciding_site(cause: Cause) -> Cause:
    """Add the deciding step to the sites of a cause, unless one of them has its line."""
    pattern, sites, deciding = cause
    if deciding is None or (line := deciding.line) is None:
        return cause
    if all(line not in site.frames for site in sites):
        frames = deciding.frames[deciding.helpers :]
        added = [Site(sentence, (), step=deciding.step) for sentence in deciding.prelude]
        doubt = " (only a lead)" if deciding.basis in LEADS else ""
        what = f"{deciding.what}{doubt},"
        if deciding.basis in CODE_LEADS:  # Its row tells the event.
            what = (
                f"{deciding.node} {'waits' if deciding.basis == 'blocked' else 'runs unusual code'}"
            )
        added += [Site(f"{deciding.when}: {what}", frames, step=deciding.step)]
        added += [Site(sentence, (), step=deciding.step) for sentence in deciding.sequel]
        earlier = sum(0 < site.step <= deciding.step for site in sites)
        sites = [*sites[:earlier], *added, *sites[earlier:]]
    return Cause(pattern, sites, deciding)


def with_deciding_step(trace: Trace) -> Trace:
    """Return a trace with its deciding step, found anew, in its footer."""
    if trace.violation is None or trace.footer is None or not len(trace):
        return trace
    # Its sentences shorten messages, and half a secret could not be recognized later.
    masked = mask_trace(trace)
    if (deciding := choose_deciding_step(masked, find_sites(masked).sites)) is not None:
        return with_footer_key(trace, DECIDING, deciding)
    extra = {key: value for key, value in trace.footer.extra.items() if key != DECIDING}
    return replace(trace, footer=replace(trace.footer, extra=extra))


def find_sites(trace: Trace) -> Cause:
    """Return the pattern and the sites of a violation, from which its deciding step is then chosen."""
    violation = trace.violation
    if violation is None or trace.footer is None:
        return Cause(None, ())
    if statements := racing_statements(trace):
        return Cause(listed_pattern(violation), statements)
    race = _race_in_messages(trace, violation)
    unit = name_position(chart_of(trace))
    story = [
        Site(f"{unit} {step}: {text}", (), step=step) for step, text in summarize_story(trace, unit)
    ]
    # Where threads sleep long after a value was lost says nothing about the loss.
    # A causal sequence with code has sorted out the waits that a healthy cluster has, too.
    has_code = (sequence := sequence_of(trace)) is not None and bool(
        sequence.leads or sequence.waits
    )
    unfinished = [] if has_code or has_value_story(trace) else locations_in(trace.footer.extra)
    # demi's own clients keep asking whatever happens, so where they wait explains nothing either.
    unfinished = [
        location
        for location in unfinished
        if all(frame.file != WORKLOAD_FILE for frame in location.frames)
        and (location.node in violation.detail.nodes or not (story or _is_in_jars(location)))
    ]
    cycle = [location for location in unfinished if location.kind == DEADLOCKED]
    waits = [_location_site(location) for location in cycle or unfinished if location.kind != CITED]
    if is_client_failure(violation):
        waits = _client_waits(trace, waits)
    racing = {site.step for site in race.sites}
    client = [site for site in list_client_sites(trace, violation) if site.step not in racing]
    steps = [*_interruptions(trace)][-(SITES_MAX - min(len(waits), SITES_MAX // 2)) :]
    steps = sorted([*steps, *race.sites, *story, *client], key=lambda site: site.step)
    pattern = race.pattern
    if sum(location.count for location in cycle) > 1:
        pattern = LOCK_ORDER
    elif retry := _find_blind_retry(trace.entries[-STEPS_MAX:], violation):
        first = max(0, len(trace) - STEPS_MAX)
        pattern = RETRY_AFTER_LOST_RESPONSE
        steps += [_request_site(trace, first + index + 1) for index in retry]
    return Cause(pattern, [*steps, *waits])


def _is_in_jars(location: Location) -> bool:
    """Return whether a thread of a JVM runs none of the project's code, like a broker's many idle ones."""
    return all(frame.external and frame.file.endswith(JVM_SUFFIXES) for frame in location.frames)


def list_client_sites(trace: Trace, violation: Violation) -> Iterator[Site]:
    """Yield, for a program that failed or hangs, the faults and the requests that they have hit."""
    if not (is_client_failure(violation) or has_connection_fault(trace)):
        return
    requests = set[int]()
    faults = disturbances(trace, violation.detail.nodes)
    for step in () if faults else last_requests(trace, violation.detail.nodes):
        yield _request_site(trace, step)._replace(is_write=False)
    for step, sentence, request, lost in faults:
        if request and request not in requests:
            site = _request_site(trace, request)
            yield site._replace(what=f"{site.what} awaits the response to", is_write=False)
        requests.add(request)
        waiting = f"; {describe_message(lost)} is in flight" if lost else ""
        yield Site(f"step {step}: {sentence}{waiting}", (), step=step)
    # Before any fault, a connection ends only because the program closes it.
    first = max(faults[0].step if faults else len(trace), len(trace) - STEPS_MAX)
    listeners = {  # Each is named once, with the last step that has called it.
        location.frames: _location_site(location, step)
        for step, entry in enumerate(trace.entries[first:], first + 1)
        for location in locations_in(entry.extra)
        if location.kind == HANDLED
    }
    yield from sorted(listeners.values(), key=lambda site: site.step)[-LISTENERS_MAX:]


def _client_waits(trace: Trace, waits: Sequence[Site]) -> list[Site]:
    """Return where a program that failed or hangs stands in the end, with each innermost line once."""
    last = locations_in(trace.entries[-1].extra) if trace.entries else []
    exits = [_location_site(location) for location in last if location.kind in (RAISED, WAITING)]
    sites: dict[SourceLine, Site] = {}
    for site in (*exits, *waits):
        sites.setdefault(site.frames[0], site)
    return [*sites.values()][: SITES_MAX // 2]


def racing_statements(trace: Trace) -> list[Site]:
    """Return the conflicting statements that a violation of a web application lists."""
    if trace.violation is None or trace.footer is None:
        return []
    texts = {
        (location.frames[0].file, location.frames[0].line): location.frames[0].text
        for location in locations_in(trace.footer.extra)
    }
    return _listed_statements(trace.violation, texts)


def listed_pattern(violation: Violation) -> Pattern | None:
    """Return the pattern of the racing statements that a violation lists, if they follow one."""
    return race_pattern(
        violation, [(site.what, site.statement) for site in _listed_statements(violation, {})]
    )


def _listed_statements(violation: Violation, texts: Mapping[tuple[str, int], str]) -> list[Site]:
    """Parse the racing statements in a violation's table into sites with their source lines."""
    sites = []
    for label, request, sql in violation.detail.rows:
        if label == RACE and (match := _RACING_REQUEST.fullmatch(request[:500])):
            place = match[2], int(match[3] or 0)
            frames = (
                [SourceLine(*place, match[4] or "", _text_at(*place, texts))] if match[2] else []
            )
            sites.append(
                Site(match[1], frames, sql[:2000], is_write=bool(written_tables(sql[:2000])))
            )
    return sites[:STATEMENTS_MAX]


def _text_at(file: str, line: int, texts: Mapping[tuple[str, int], str]) -> str:
    """Return a recorded line. A file above the working folder is recorded by its place in its package."""
    if not file.startswith("../"):
        return texts.get((file, line), "")
    found = (text for (name, at), text in texts.items() if at == line and file.endswith(f"/{name}"))
    return next(found, "")


def _race_in_messages(trace: Trace, violation: Violation) -> Cause:
    """Return the racing statements among the messages between programs and their data stores."""
    first = max(0, len(trace) - STEPS_MAX)
    entries = trace.entries[first:]
    chosen = set(trace.chosen or ())
    stores = {entry.name.node for entry in entries if any(data_access(entry))}
    if not stores:
        return Cause(None, ())
    conversations = Conversations(entries)
    delayed = [step for step, entry in enumerate(entries, 1) if entry.id in chosen]
    steps = RaceFinder(entries, conversations).racing_steps(delayed)
    activities = [*dict.fromkeys(map(conversations.sender, steps))]
    senders = {conversations.sender(step): entries[step - 1].name.peer for step in steps}
    # A workload's clients conflict on purpose, and a store only passes their commands on to replicas.
    if {*senders.values()} <= {WORKLOAD_CLIENT, *stores} and read_operations(trace):
        return Cause(None, ())
    sites = []
    statements = []
    for step in steps:
        entry = entries[step - 1]
        activity = conversations.sender(step)
        who = senders[activity]
        if len(set(senders.values())) < len(senders):
            who = f"request {activities.index(activity) + 1} on {who}"
        reads, writes = data_access(entry)
        replies = conversations.with_replies(step)[1:2] if reads else []
        result = "".join(_describe_rows(entries[reply - 1].msg) for reply in replies)
        frames = _sending_frames(entry)
        what = f"step {first + step}, {who}"
        sites.append(
            Site(what, frames, _describe_statement(entry), result, bool(writes), first + step)
        )
        statements.append((str(activity), sql_of(entry.msg)))
    # The commands of a test's own clients, such as redis-cli, conflict on purpose.
    if not any(site.frames for site in sites) and not any(sql for _, sql in statements):
        return Cause(None, ())
    return Cause(race_pattern(violation, statements), sites)


def _describe_statement(entry: Entry) -> str:
    """Return the Redis command or SQL statement that a step delivers, or else its label and receiver."""
    message = entry.msg
    if isinstance(message, list):
        return _LONG_ID.sub(r"\1...", " ".join(str(word)[:200] for word in message[:WORDS_MAX]))
    label = entry.name.label
    node = entry.name.node
    if is_http(entry, "method"):  # The label has only the beginning of a long path.
        request = f"{message['method']} {str(message.get('path', '')).partition('?')[0]}"
        label = request[:200] if request.startswith(label) else label
    return sql_of(message) or f"{label} to {'an outside service' if node == _STUB_NODE else node}"


def _describe_rows(reply: object) -> str:
    """Summarize the rows in a database response, or return "" if it is not a query result."""
    if isinstance(reply, dict) and reply.get("done") == "SQLITE":
        return ""  # demi only acknowledges a process's SQLite statement, and does not see its rows
    rows = reply.get("rows", []) if isinstance(reply, dict) and "done" in reply else None
    return "" if rows is None else brief(rows, RESULT_MAX, "...") if rows else "no rows"


def race_pattern(violation: Violation, statements: Sequence[tuple[str, str]]) -> Pattern | None:
    """Return the pattern of racing statements, given as (request, SQL), if it explains a violation."""
    key = violation.detail.group or violation.detail.key
    if any(len(sql) in (TEXT_MAX, SCAN_MAX) for _, sql in statements):
        return None  # the part that was cut off may hold a lock or a condition
    pattern = recognize_race(statements)
    written = {table for _, sql in statements for table in written_tables(sql)}
    wrong_table = _WRONG_TABLE.search(key)
    if pattern == LOST_UPDATE and wrong_table and wrong_table[1].lower() not in written:
        return None  # something was overwritten, but that is not what went wrong
    if key.startswith("error"):
        # A request that fails has overwritten nothing, but it may have run into a unique constraint.
        return pattern if pattern == CHECK_THEN_INSERT and "locked" not in key else None
    return None if key.startswith("note") else pattern


def _location_site(location: Location, step: int = 0, entry: Entry | None = None) -> Site:
    """Describe a recorded source location as a `Site`: when, on which node, and what the task did."""
    when = f"step {step}" if step else "in the end"
    others = f" (and {location.count - 1} more)" if location.count > 1 else ""
    what = f"{location.task}{others} {_VERBS.get(location.kind, location.kind)}"
    if location.kind == RAISED:  # The heading quotes the error.
        what = "the error is raised"
    elif entry is not None and location.kind in _ACCESSES:
        what = f"{location.task} is {'read' if location.kind == READS else 'changed'}"
    elif entry is not None and location.kind == PREEMPTED:
        stops = (line for line in entry.log if line.startswith(THREAD_STOPPED_PREFIX))
        what += next((words for stop in stops for part, words in _AT_LOCKS if part in stop), "")
    return Site(
        f"{when}, on {location.node}: {what}", location.frames, step=step, location=location
    )


def _interruptions(trace: Trace) -> Iterator[Site]:
    """Yield the source locations near the end of a trace that may explain a race: the last task
    cancellations, the preemptions after which other work ran, and the recorded accesses to state.
    """
    first = max(0, len(trace) - STEPS_MAX)
    entries = trace.entries[first:]
    found = [
        (index, location)
        for index, entry in enumerate(entries)
        for location in locations_in(entry.extra)
    ]
    cancelled = [pair for pair in found if pair[1].kind in _ENDED_WAITS][-CANCELLATIONS_MAX:]
    cancelled_next = {(index - 1, location.task) for index, location in cancelled}
    for index, location in found:
        is_overtaken = (
            location.kind == PREEMPTED
            and (index, location.task) not in cancelled_next  # which says more exactly where
            and _runs_other_work_next(entries, index)
        )
        if is_overtaken or location.kind in _ACCESSES or (index, location) in cancelled:
            yield _location_site(location, first + index + 1, entries[index])


def _runs_other_work_next(entries: Sequence[Entry], index: int) -> bool:
    """Return whether the next step of a preempted node does anything but resume it."""
    node = entries[index].name.node
    armed = entries[index].armed
    following = next((entry for entry in entries[index + 1 :] if entry.name.node == node), None)
    if following is None or following.id not in armed:
        return True
    resumed = {
        location.task for location in locations_in(following.extra) if location.kind == RESUMED
    }
    preempted = {
        location.task
        for location in locations_in(entries[index].extra)
        if location.kind == PREEMPTED
    }
    return bool(resumed - preempted)


def _request_site(trace: Trace, step: int) -> Site:
    """Return the `Site` of the request that a step delivers, with the source lines that sent it."""
    entry = trace.entries[step - 1]
    what = f"step {step}, {entry.name.peer}"
    return Site(what, _sending_frames(entry), _describe_statement(entry), is_write=True, step=step)


def _sending_frames(entry: Entry) -> Sequence[SourceLine]:
    """Return the stack frames that sent a step's message, if the trace has them."""
    return next(
        (location.frames for location in locations_in(entry.extra) if location.kind == SENT), ()
    )


def _find_blind_retry(entries: Sequence[Entry], violation: Violation) -> tuple[int, ...]:
    """Find a request that a violating node receives twice because its response was lost.

    Return the indices of the steps.
    """
    read = (field.rpartition(".")[0] for field in violation.detail.read)
    guilty = {*violation.detail.nodes, *read}
    position = {entry.id: index for index, entry in enumerate(entries)}
    origins: dict[str, str] = {}  # for each event, the input that it descends from
    unanswered: dict[str, tuple[int, object]] = {}  # by call: its step and its content
    for index, entry in enumerate(entries):
        origins[entry.id] = entry.id if entry.is_external else origins.get(entry.cause, "")
        message = entry.msg
        name = entry.name
        if name.kind != Kind.DELIVER or entry.fell or not isinstance(message, dict):
            continue
        call = str(message.get("call", ""))
        if "status" in message:
            unanswered.pop(call, None)
        elif call and message.get("method", "GET") not in _SAFE_METHODS and name.node in guilty:
            # A call's id extends that of the call which caused it: `ann/1/2` is made for `ann/1`.
            parent = call.rpartition("/")[0]
            purpose = parent if "/" in parent else origins[entry.id]
            content = name.peer, name.node, purpose, {**message, "call": ""}
            sent = position.get(entry.cause, -1)
            for earlier, other in unanswered.values() if purpose else ():
                if earlier < sent and other == content:
                    return earlier, index
            unanswered[call] = index, content
    return ()


def project_lines(trace: Trace) -> list[tuple[SourceLine, str]]:
    """Return the project's source lines that take part in a violation, the most relevant first.

    Each comes with an escaped sentence. The line of the deciding step comes first.
    """
    _, sites, deciding = find_cause(trace)
    if trace.violation is not None and trace.violation.detail.sites:
        sites = [
            Site(text, [SourceLine(file, line, function)])
            for file, line, function, text in trace.violation.detail.sites
        ]
        if deciding is not None and deciding.basis == "reacts":  # The violation does not name it.
            sites.append(Site(deciding.what, deciding.frames))
    elif any(site.statement for site in sites):
        sites = sorted(sites, key=lambda site: site.is_write)[::-1]
    found = []
    for site in sites:
        frame = next((frame for frame in site.frames if not frame.external), None)
        if frame is not None and frame.line > 0 and is_in_project(frame):
            sentence = f"{site.what}: {site.statement}" if site.statement else site.what
            found.append((frame, safe(sentence.rstrip(","))))
    line = deciding.line if deciding else None
    return sorted(
        found, key=lambda one: not line or (one[0].file, one[0].line) != (line.file, line.line)
    )


def is_in_project(frame: SourceLine) -> bool:
    """Return whether a frame's file is the project's, with a relative path that stays inside it."""
    path = PurePosixPath(frame.file)
    return not frame.external and not path.is_absolute() and ".." not in path.parts


def describe_locations(entry: Entry) -> list[str]:
    """Return a short phrase for each thread that a step stops or resumes. They are not yet escaped."""
    return [
        _describe_location(location)
        for location in locations_in(entry.extra)
        if location.kind not in (SENT, HANDLED, RUNS, UNREACHED, *_ACCESSES)
    ]


def describe_failed_connections(entry: Entry) -> list[str]:
    """Return a phrase, not yet escaped, for each node to which a step could not connect."""
    phrases = []
    for failure in failed_connections(entry.extra):
        line = own_line(failure.frames)
        place = f" at {line.file.rpartition('/')[2]}:{line.line}" if line else ""
        phrases.append(f"{failure.node} cannot connect to {failure.task}{place}")
    return phrases


def describe_sender(entry: Entry) -> list[str]:
    """Return the phrase for the line that has sent a step's message, if that is known."""
    return [
        _describe_location(location)
        for location in locations_in(entry.extra)
        if location.kind == SENT
    ]


def _describe_location(location: Location) -> str:
    """Return a short phrase for what a thread does at a location, with the file, line and source text."""
    frame = location.frames[0]
    verb = _VERBS.get(location.kind, location.kind)
    place = f"{verb.removeprefix('is ')} at {frame.file.rpartition('/')[2]}:{frame.line}"
    return f"{place}: {frame.code}" if frame.text else place


def describe_pattern(pattern: Pattern) -> str:
    """Return the name of a pattern and its usual fix in one line."""
    return f"{pattern.name}: {pattern.fix}."


def _frame_data(frame: SourceLine) -> dict[str, object]:
    keys = "file", "line", "function", "text", "external"
    return {**{key: getattr(frame, key) for key in keys}, "text": frame.code}


def cause_data(trace: Trace) -> dict[str, object]:
    """Return the cause as JSON data."""
    cause = find_cause(trace)
    name, fix = cause.pattern or (None, None)
    sites = [
        {
            "what": site.what,
            "step": site.step or None,
            "statement": site.statement,
            "result": site.result,
            "frames": [_frame_data(frame) for frame in site.frames],
        }
        for site in cause.sites
    ]
    deciding = cause.deciding and {
        "step": cause.deciding.step or None,
        "basis": cause.deciding.basis,
        "is_lead": cause.deciding.basis in LEADS,
        "what": cause.deciding.what,
        "line": cause.deciding.line and _frame_data(cause.deciding.line),
    }
    return {"pattern": name, "fix": fix, "sites": sites, "deciding": deciding}
