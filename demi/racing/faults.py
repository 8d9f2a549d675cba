"""Choose the faults to inject into one request, and compare its effects with those of a run without any.

An *effect* is something that a crash cannot take back: a commit, an outgoing call, a mail or a published
job. Nothing here depends on how the application runs.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import NamedTuple

from demi.core.invariant import Detail, Severity
from demi.databases.statements import Statement
from demi.history.report_rows import RACE, RESULT, TEXT_MAX, Row
from demi.history.serial import OTHERS, OUTGOING, PLAIN, TABLE, Order, Scenario, ServiceRun
from demi.history.serial_runs import SequentialRuns
from demi.racing.accepted import AcceptedList
from demi.racing.anomaly import Anomaly, Difference, Grade
from demi.racing.cause import name_sources, source_of
from demi.racing.cost import Cost, cost_of_name
from demi.racing.excuses import EXCUSES, Evidence, find_excuse
from demi.racing.grading import describe_state
from demi.racing.outcomes import ScenarioRuns, state_names

LOST_RESPONSES_MAX = 3
CRASHES_MAX = 5
CRASHES_BETWEEN_COMMITS_MAX = 2
"""The most faults of each kind for one request. They are guesses."""
SITES_MAX = 8
OPERATION = "operation"
FAULTY = "with fault"
NORMAL = "without"
"""The labels of a report's rows."""
_PUBLISHES = re.compile(r"\b([LR]PUSH|XADD) [^;]+")
_OUTBOX = re.compile(r"outbox|(^|_)(pending|unsent|queued?|deliver(y|ies))(_|$)|eventdelivery")
_LOCK = re.compile(r"(?<![a-z])(locks?|mutex(es)?)(?![a-z])")
_CACHE = re.compile(r"^:n:|cache|throttl|rate_?limit")
"""Tables and Redis keys whose content can be lost. Django's cache keys begin with their version."""
_NOTIFICATION = re.compile(
    r"hook|notif|slack|message|mail|search|query|verify|validat|event|track|metric|ping|/logs?\b",
    re.I,
)


class EffectKind(StrEnum):
    """What an effect is."""

    COMMIT = "commit"
    CALL = "call"
    MAIL = "mail"
    JOB = "job"


class Effect(NamedTuple):
    """Something that a request has done for good."""

    kind: EffectKind
    name: str
    """What it is, as in `COMMIT of orders`, `POST pay.example/charges` or `job confirm`."""
    frames: Sequence[str] = ()
    request: int = 0
    """0 for the first attempt, and 1 for the retry."""
    key: str = ""
    """Effects with the same name and the same key are one."""
    tables: frozenset[str] = frozenset()
    """What a commit has written."""


class FaultKind(StrEnum):
    """What demi does to a request. The values are part of stored traces."""

    LOST_RESPONSE = "lost response"
    CRASH = "crash"
    EARLY_JOB = "early job"
    SECOND_DELIVERY = "second delivery"
    INCREMENT = "increment"


class Fault(NamedTuple):
    """A fault and its place: the index of an effect in the run without faults, or a table."""

    kind: FaultKind
    place: str = ""

    def __str__(self) -> str:
        return f"{self.kind}: {self.place}"

    @classmethod
    def parse(cls, text: str) -> Fault:
        """Read what `str` has written. Raises ValueError."""
        kind, _, place = text.partition(": ")
        return cls(FaultKind(kind), place)


@dataclass(frozen=True, slots=True)
class Attempts:
    """What a request, and its repetition if there was one, have done."""

    effects: Sequence[Effect]
    statuses: Sequence[int]
    """That of each attempt; 0 for one that crashed."""
    state: ServiceRun
    """The tables that they have left."""


class Sweep(NamedTuple):
    """What the application's periodic tasks do after a fault."""

    effects: Sequence[Effect] = ()
    tables: Collection[str] = ()
    """The tables in which they look for work."""


def commit_of(statement: Statement, tables: Collection[str]) -> Effect:
    """Return the effect of a statement that makes the writes to some tables final, or publishes a job."""
    published = _PUBLISHES.search(statement.text)
    listed = f"COMMIT of {', '.join(sorted(tables)[:3])}"
    name = published[0] if published else listed if statement.ends_transaction else statement.label
    return Effect(
        EffectKind.JOB if published else EffectKind.COMMIT, name, tables=frozenset(tables)
    )


def plan_faults(effects: Sequence[Effect], is_retried: bool = True) -> tuple[list[Fault], bool]:
    """Return the faults to try, and whether these are all. Without a retry, any crash loses work."""
    calls = {
        effect.name: index for index, effect in enumerate(effects) if effect.kind is EffectKind.CALL
    }
    relevant = [index for index, effect in enumerate(effects) if not _is_bookkeeping(effect)]
    beside_outside = []
    between_commits = []
    for before, index in zip(relevant, relevant[1:] if is_retried else (), strict=False):
        first = effects[before]
        second = effects[index]
        if first.kind is second.kind is EffectKind.COMMIT:
            between_commits.append((-max(map(cost_of_name, (first.name, second.name))), index))
        elif first.name != second.name:
            beside_outside.append(index)
    chosen = [index for _, index in sorted(between_commits)[:CRASHES_BETWEEN_COMMITS_MAX]]
    faults = [
        Fault(FaultKind.LOST_RESPONSE, str(n)) for n in [*calls.values()][:LOST_RESPONSES_MAX]
    ]
    # A lock that a crash leaves behind expires only with time, which does not pass here.
    locks = [n for n, effect in enumerate(effects) if any(map(_LOCK.search, effect.tables))]
    crashes = [n for n in (*beside_outside, *chosen) if not (locks and locks[0] < n <= locks[-1])]
    faults += [Fault(FaultKind.CRASH, str(n)) for n in crashes[:CRASHES_MAX]]
    return faults, len(faults) == len(calls) + len(beside_outside) + len(between_commits)


def _is_excused(difference: Difference) -> bool:
    """Return whether a difference concerns only sessions, a cache or an audit trail."""
    has_excuse = find_excuse(difference, Evidence((), True, ()), EXCUSES) is not None
    return has_excuse or _CACHE.search(difference.table) is not None


def _is_bookkeeping(effect: Effect) -> bool:
    """Return whether an effect commits only sessions, a cache or an audit trail."""
    changes = [Difference(Grade.STATE, TABLE + table, "") for table in effect.tables]
    return effect.kind is EffectKind.COMMIT and all(map(_is_excused, changes))


def count_sent(effects: Sequence[Effect]) -> Counter[str]:
    """Count the calls, mails and jobs by their names. Those with the same idempotency key are one."""
    outside = (entry for entry in enumerate(effects) if entry[1].kind is not EffectKind.COMMIT)
    distinct = dict.fromkeys((effect.name, effect.key or index) for index, effect in outside)
    return Counter(name for name, _ in distinct)


def lines_of(first: Sequence[str], second: Sequence[str]) -> tuple[str, str]:
    """Return a frame of each of two stacks, both in the innermost function in which they part.

    A helper through which both pass would give them the same line.
    """
    for frame in first:
        function = re.sub(r":\d+ ", " ", frame)
        others = (other for other in second if re.sub(r":\d+ ", " ", other) == function)
        other = next(others, "") if frame not in second else ""
        is_helper = (frame, other) == (first[0], "".join(second[:1])) and first[1:] != second[1:]
        if other and not is_helper:
            return frame, other
    return "".join(first[:1]), "".join(second[:1])


def at(frame: str) -> str:
    """Return ` at file:line` for a frame, or "" for none."""
    return f" at {source_of(frame)}" if frame else ""


def within(frame: str) -> str:
    """Return the end of a headline that names a frame's line, or "" for none."""
    return f" in {name_sources([source_of(frame)])}" if frame else ""


def describe_crash(node: str, before: Effect, after: Effect | None) -> str:
    """Tell between which effects a node has crashed, without a full stop."""
    first, second = lines_of(before.frames, after.frames if after else ())
    ending = f", before {after.name}{at(second)}" if after else ""
    return f"{node} crashed after {before.name}{at(first)}{ending}"


def _matters(name: str) -> bool:
    """Return whether a call, mail or job is more than a notification, which may be lost or repeated."""
    return cost_of_name(name) > Cost.OUTSIDE_EFFECT or not _NOTIFICATION.search(name)


def _times(count: int) -> str:
    """Return how often something happens, in words."""
    return {0: "never", 1: "once", 2: "twice"}.get(count, f"{count} times")


class FaultChecker:
    """Compares the runs of one request under a fault with its runs without any.

    Args:
        operation: The request's operation.
        run: Sends the request without a fault, as often as the order is long, in a variant.
        accepted: The project's accepted anomalies.
        nodes: The nodes of the first attempt and of the second.
    """

    def __init__(
        self,
        operation: str,
        run: Callable[[Order, int], Attempts],
        accepted: AcceptedList,
        nodes: tuple[str, ...],
    ) -> None:
        self._operation = operation
        self._run = run
        self._accepted = accepted
        self._nodes = nodes
        self._scenario = Scenario((), ({"operation": operation},) * 2)
        # One repetition shows which values are generated.
        self._cache = SequentialRuns(lambda _, order, n: run(order, min(n, OTHERS[0])).state)
        self._runs = ScenarioRuns(self._cache, self._scenario, seeded=False)

    def differences(self, state: ServiceRun, order: Order) -> list[Difference]:
        """Return how the tables of a run differ from those after some requests without a fault."""
        seen = self._cache.share_rows(state)
        expected = self._runs.get(order)
        names = [name for name in state_names(seen, expected) if name.startswith(TABLE)]
        if not self._runs.compare_exactly(seen, expected).differing(names):
            return []
        comparison = self._runs.compare(seen, expected, order, any_duration=True)
        found = (
            difference
            for name in comparison.differing(names)
            for difference in describe_state(name, comparison, seen, expected)
        )
        return [difference for difference in found if not _is_excused(difference)]

    def check(
        self, fault: Fault, seen: Attempts, sweep: Callable[[], Sweep] = Sweep
    ) -> Detail | None:
        """Return the worst result of a crash or a lost response. `sweep` is called if work is missing."""
        once = self._run((0,), PLAIN)
        index = int(fault.place)
        if not 0 <= index < len(once.effects):
            return None
        effect = once.effects[index]
        is_retried = len(seen.statuses) > 1
        crash_line = None
        if fault.kind is FaultKind.CRASH:
            earlier = [entry for entry in once.effects[:index] if not _is_bookkeeping(entry)]
            if not earlier or seen.statuses[0]:
                return None
            story = describe_crash(self._operation, earlier[-1], effect)
            crash_line = lines_of(earlier[-1].frames, effect.frames)[1]
            condition = "the process dies at that point, and the request is then sent again"
        else:
            story = f"The response to {effect.name}{at(''.join(effect.frames[:1]))} was lost"
            condition = "that call takes effect although its response is lost"
            condition += ", and the failed request is then sent again" * is_retried
        story += ". After the retry" if is_retried else ". In the end"
        found = [*self._doubled(story, once, seen)]
        if is_retried:
            found += self._unfinished(story, once, seen, sweep, crash_line)
        details = (
            self.describe(replace(entry, condition=condition), seen, once) for entry in found
        )
        return min(details, key=lambda detail: [*Severity].index(detail.severity), default=None)

    def _doubled(self, story: str, once: Attempts, seen: Attempts) -> Iterator[FaultFinding]:
        """Yield the calls, mails and jobs that were sent more often than without the fault."""
        expected = count_sent(once.effects)
        sent = count_sent(seen.effects)
        for name in sent - expected:
            effect = next((entry for entry in once.effects if entry.name == name), None)
            if effect is not None:
                # Receivers of jobs usually bear a repetition.
                yield FaultFinding(
                    f"sent twice: {name}{within(''.join(effect.frames[:1]))}",
                    f"{story} {name} had been sent {_times(sent[name])}, not {_times(expected[name])}.",
                    Severity.POSSIBLE
                    if effect.kind is EffectKind.CALL and _matters(name)
                    else Severity.NOTE,
                    [Difference(Grade.STATE, OUTGOING + name, "")],
                    "Send an idempotency key that is the same in every attempt, such as the order's id.",
                )

    def _unfinished(
        self,
        story: str,
        once: Attempts,
        seen: Attempts,
        sweep: Callable[[], Sweep],
        crash_line: str | None,
    ) -> Iterator[FaultFinding]:
        """Yield what the first attempt has begun and the retry has not completed.

        `crash_line` is the frame before which it has crashed, or None if it has lost a response.
        """
        from_once = self.differences(seen.state, (0,))
        from_twice = self.differences(seen.state, (0, 1)) if from_once else []
        # A request that is not idempotent does its work again. Each of the two must then be complete.
        is_repeated = bool(from_once) and not from_twice
        expected = count_sent((self._run((0, 1), PLAIN) if is_repeated else once).effects)
        missing = expected - count_sent(seen.effects)
        stored = {table for entry in seen.effects if not entry.request for table in entry.tables}
        is_half_done = bool(from_once and from_twice and stored) and crash_line is not None
        if not missing and not is_half_done:
            return
        costly = [
            entry
            for entry in (*from_once, *from_twice)
            if entry.field and cost_of_name(entry.field) >= Cost.STOCK
        ]
        is_refused = not 0 < seen.statuses[-1] < 400
        is_stuck = is_refused and any(
            cost_of_name(entry.place) >= Cost.STOCK for entry in from_once
        )
        lost = [entry for entry in once.effects if entry.name in missing]
        # The client has then got a complete second one, and never heard of the first.
        is_harmless = is_repeated and max(map(cost_of_name, [*stored, *missing])) < Cost.MONEY
        serious = [entry for entry in lost if _matters(entry.name) and not is_harmless]
        swept = sweep() if serious or (is_half_done and (costly or is_stuck)) else Sweep()
        outbox = sorted(table for table in stored if _OUTBOX.search(table) or table in swept.tables)
        unsent = missing - count_sent(swept.effects)
        if missing and not unsent:
            return
        excuse = (
            f" This is only a note, because a later task may finish what table {outbox[0]} holds."
            if outbox
            else ""
        )
        for effect in (entry for entry in lost if entry.name in unsent):
            how = "had not been sent" + " for the first attempt" * is_repeated
            yield FaultFinding(
                f"never sent: {effect.name}{within(''.join(effect.frames[:1]))}",
                f"{story} {effect.name} {how}.{excuse}",
                Severity.POSSIBLE if effect in serious and not outbox else Severity.NOTE,
                [Difference(Grade.STATE, OUTGOING + effect.name, "")],
                "Store it in an outbox table in the same transaction, and let a periodic task send it.",
            )
        if is_half_done:
            # What the first attempt has left says more than what the retry has not done.
            left = [entry for entry in (*costly, *from_once) if entry.table in stored]
            first = (left or costly or from_once)[0]
            refusal = f", which got status {seen.statuses[-1]}," * is_refused
            is_possible = bool(costly or is_stuck) and not outbox
            yield FaultFinding(
                f"half done: {first.part}{within(crash_line or '')}",
                f"{story}{refusal} {first.place} was as after neither one nor two complete requests.{excuse}",
                Severity.POSSIBLE if is_possible else Severity.NOTE,
                [*dict.fromkeys([first, *from_once])],
                "Make both writes in one transaction.",
            )

    def describe(self, finding: FaultFinding, seen: Attempts, expected: Attempts) -> Detail:
        """Word a finding, with the effects of the faulty run and of the one that it is compared with."""
        title = finding.headline.partition(":")[0]
        # An entry that accepts this must not also accept a race at the same place.
        differences = tuple(
            replace(entry, part=f"{title}: {entry.part}") for entry in finding.differences
        )
        accepted = tuple(
            entry for entry in differences if self._accepted.accepts(entry, [self._operation])
        )
        remaining = tuple(entry for entry in differences if entry not in accepted)
        anomaly = Anomaly(
            self._scenario, seen.state, (0,), expected.state, remaining or accepted, accepted
        )
        values = [
            *{entry.part: entry.values for entry in finding.differences if entry.values}.items()
        ][:3]
        rows: list[Row] = [(OPERATION, self._operation, "")]
        for label, side, attempts in (FAULTY, 0, seen), (NORMAL, 1, expected):
            statuses = ", then ".join(f"status {n}" if n else "crash" for n in attempts.statuses)
            sent = count_sent(attempts.effects).items()
            rows.append((label, statuses, ", ".join(f"{name} {_times(n)}" for name, n in sent)))
            rows += [(RESULT, part, both[side]) for part, both in values]
        shown = finding.sites or [
            entry for entry in seen.effects if entry.name and not _is_bookkeeping(entry)
        ]
        rows += [
            (
                RACE,
                f"{self._nodes[entry.request]}: {' < '.join(entry.frames[:2])}".removesuffix(": "),
                entry.name,
            )
            for entry in shown[:SITES_MAX]
        ]
        advice = [] if anomaly.is_accepted else [finding.remedy]
        return Detail(
            tuple(dict.fromkeys(self._nodes)),
            finding.text,
            finding.headline,
            rows=tuple((label, left[:TEXT_MAX], right[:TEXT_MAX]) for label, left, right in rows),
            severity=Severity.ACCEPTED if anomaly.is_accepted else finding.severity,
            rank=int(Grade.STATE),
            condition=finding.condition,
            advice="\n".join([*advice, self._accepted.advice_on(anomaly)]),
            behaviour=replace(anomaly, differences=tuple(finding.differences)).behaviour(
                title, "fault"
            ),
        )


@dataclass(frozen=True, slots=True)
class FaultFinding:
    """What a fault has shown, before it is worded as a `Detail`."""

    headline: str
    text: str
    severity: Severity
    differences: Sequence[Difference]
    remedy: str
    condition: str = ""
    sites: Sequence[Effect] = ()
    """What the report lists as the cause, if not all effects."""
