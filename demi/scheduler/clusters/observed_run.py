"""Observe the repetition of a cluster's failing run, for its lines and for the copies of its values."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING

from msgspec.structs import replace

from demi.core.branching import share_start, starting_cold
from demi.core.clusters.client_lines import OK
from demi.core.clusters.evidence import ISOLATION, MISSING, REVIVED, Evidence
from demi.core.clusters.sightings import ACKNOWLEDGES, ValueLog, is_distinctive
from demi.core.errors import DemiError
from demi.core.events import Event
from demi.core.invariant import Violation
from demi.core.locations import CodePoint, SupportsCodeWatch, is_of_transport_library
from demi.core.world import Step, World, supports
from demi.faults.clusters.leader_terms import Term, find_terms
from demi.history.clusters.copy_rows import list_changes
from demi.history.clusters.copy_verdict import UNSEEN, CopyJudge, Look
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.outcome import Observers
from demi.scheduler.replay import StepCallback, StrictReplay, nothing, verdict_divergence
from demi.scheduler.run_code import LineLog, remember_lines
from demi.trace.clusters.copies import Copies, Place, RanFunction
from demi.trace.locations import SourceFiles, bare_function
from demi.trace.model import COPIES, Trace, with_footer_key
from demi.trace.redaction import redact_trace

if TYPE_CHECKING:
    from demi.interpose.processes.copies.watcher import CopyWatcher

MAX_VALUES = 4
MAX_FRAMES = 4
MAX_FUNCTIONS = 12
_CLOSURE_OR_INSTANCE = re.compile(r"(\.func\d|\.gowrap\d|::\{closure|\[).*")
"""The suffix of a closure or a generic instance, whose lines count for the function that declares it."""


def list_followed_values(violation: Violation | None) -> list[int]:
    """Return the latest of the written values that a violation names."""
    evidence = violation.detail.evidence if violation else None
    values = filter(is_distinctive, evidence.values if evidence else ())
    return [*dict.fromkeys(values)][-MAX_VALUES:]


def can_observe(subject: Subject) -> bool:
    return subject.world.capabilities.exact and supports(subject.world, SupportsCodeWatch)


class RunObserver:
    """Watches the servers from the first step on. The run gets no checkpoints."""

    def __init__(self, world: World, violation: Violation, after: StepCallback = nothing) -> None:
        """`violation` is the one in which the run is to end. `after` gets the number of each step."""
        self._world = world
        self._violation = violation
        self._evidence = violation.detail.evidence or Evidence("")
        self._after = after
        self._lines = LineLog(world)
        self._copies: CopyWatcher | None = None

    def began(self, boot: Step) -> None:
        from demi.interpose.processes.world import processes  # It needs Linux.

        self._lines.began(boot)
        values = list_followed_values(self._violation)
        if values and (programs := processes(self._world)) is self._world and programs is not None:
            self._copies = programs.watch_copies(values, self._evidence.wrong)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        self._lines.before(event, enabled)
        if self._copies is not None:
            self._copies.step += 1

    def after(self, step: Step) -> None:
        self._lines.after(step)
        self._after(len(self._lines.steps))

    def finish(self, trace: Trace) -> Trace:
        """Return the trace of the observed run with its copies, and remember its lines."""
        assert trace.violation is not None
        code_limits = self._lines.watch.list_limits()
        remember_lines(self._world, trace.header.seed, trace.violation, self._lines)
        if self._copies is None or not self._copies.logs:
            return trace
        # A read should have returned the latest acknowledged value, so the loss of that says the most.
        logs = sorted(self._copies.logs, key=lambda log: (log.write.status != OK, -log.write.ended))
        terms = find_terms(trace.entries, trace.header.nodes, trace.header.effects)
        described = [
            describe_copies(
                self._copies, log, self._evidence, terms, is_minimized=bool(trace.header.parent)
            )
            for log in logs
        ]
        described.sort(key=lambda copies: not copies.rule)
        best = described[0]
        if best.places and not best.places[0].line_count:
            described[0] = replace(best, limit="; ".join(filter(None, (best.limit, *code_limits))))
        return redact_trace(with_footer_key(trace, COPIES, described))


def describe_copies(
    watcher: CopyWatcher,
    log: ValueLog,
    evidence: Evidence,
    terms: Sequence[Term],
    *,
    is_minimized: bool = False,
) -> Copies:
    """Return the rows of a value, with a sentence and places if the wrong call is about that value."""
    log.sightings.sort(key=lambda one: one.at.order)  # A response is recognized when it arrives.
    is_lasting = evidence.symptom == MISSING
    judge = CopyJudge(log, watcher.servers, terms, is_minimized=is_minimized, is_lasting=is_lasting)
    acks = (one.at for one in log.sightings if one.kind == ACKNOWLEDGES)
    is_due = log.asked is not None and any(ack.order < log.asked.order for ack in acks)
    is_owed = evidence.symptom == MISSING or evidence.expected == str(log.value) or is_due
    is_unwanted = evidence.symptom == REVIVED or evidence.values == (log.value,)
    verdict = None
    if log.is_returned and is_unwanted:
        verdict = judge.explain_unexpected()
    elif not log.is_returned and is_owed and evidence.symptom != ISOLATION:
        verdict = judge.explain_missing()
    rows = {}
    for node in watcher.servers:
        own = (one for one in log.sightings if one.at.node == node)
        changes = list_changes(own, is_returned=log.is_returned, trusts_files=not log.file_limit)
        rows[node] = (*changes,)
    limit = _describe_limit(log, len(watcher.servers), verdict.rule if verdict else UNSEEN)
    if verdict is None:
        return Copies(log.value, rows, limit=limit)
    looks = {look.at.turn: look for look in reversed(verdict.looks)}
    places = (_locate(look, watcher) for look in verdict.looks if looks[look.at.turn] is look)
    return Copies(log.value, rows, verdict.rule, verdict.sentence, limit, (*places,))


def _describe_limit(log: ValueLog, servers: int, rule: str) -> str:
    limits = [log.file_limit] if log.file_limit else []
    # What a server hides while it has a visible copy changes nothing, and no other rule rests on that.
    hidden = (one for one in log.sightings if one.files.hidden and not one.files.written)
    if rule == UNSEEN and not limits and (first := next(hidden, None)):
        limits.append(f"demi cannot see into {first.files.hidden} of {first.at.node}")
    if servers > 1 and not log.sees_messages:
        limits.append("no message between the servers shows any written value")
    return "; ".join(limits)


def _locate(look: Look, watcher: CopyWatcher) -> Place:
    files = SourceFiles()
    turns = Counter(line for lines in watcher.lines.values() for line in set(lines))
    by_function = defaultdict[tuple[str, str], list[CodePoint]](list)
    for line in dict.fromkeys(watcher.lines.get(look.at.turn, ())):
        if not is_of_transport_library(line.path):
            by_function[line.path, _CLOSURE_OR_INSTANCE.sub("", line.function)].append(line)

    def rank(lines: Sequence[CodePoint]) -> tuple[bool, bool, float]:
        """The project's own code comes first, and then that with the most lines which seldom run."""
        first = files.source_line(lines[0])
        is_main_loop = _CLOSURE_OR_INSTANCE.sub("", bare_function(first)) in ("main", "<module>")
        return first.external, is_main_loop, -sum(1 / turns[line] for line in lines)

    ranked = sorted(by_function.values(), key=rank)
    functions = (
        RanFunction(files.source_line(lines[0]), (*sorted(line.line for line in lines),))
        for lines in ranked[:MAX_FUNCTIONS]
    )
    stack = map(files.source_line, look.stack[:MAX_FRAMES])
    line_count = sum(map(len, ranked))
    return Place(look.at.step, look.at.node, look.what, (*stack,), (*functions,), line_count)


def replay_observed(
    subject: Subject,
    trace: Trace,
    after: StepCallback = nothing,
    *,
    locate: bool = False,
    is_minimized: bool = False,
) -> Trace | None:
    """Replay a new trace from a cold start, and return it with its copies, or None if the run differs.

    With `locate`, return a new recording of it that has the source locations. If the trace `is_minimized`
    next, the world remembers the steps for the minimizer, which replays its own result from a cold start.
    """
    assert trace.violation is not None
    world = subject.world
    follower = StrictReplay(trace, world, len(trace), exact=True)
    observer = RunObserver(world, trace.violation, after)
    recordings = [Recording(subject)] if locate else []
    share_start(world, trace.header.shared_start)
    try:
        with nullcontext() if is_minimized else starting_cold(world):
            observers = Observers(follower, observer, *recordings)
            outcome = execute(subject, follower, trace.header.seed, observer=observers)
    except DemiError:
        return None
    if follower.divergence is not None or verdict_divergence(follower.trace, outcome) is not None:
        return None
    for recording in recordings:
        trace = recording.trace(outcome, trace.header.seed, trace.header.strategy)
    return observer.finish(trace)
