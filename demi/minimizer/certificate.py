"""Show that each event of a minimized run is needed, and explain what happens without it.

The certificate says what happens without each event. Each event is removed alone (an external together
with its atomic group), and the rest is replayed leniently in three ways: matching messages by content,
by type with the newest first, and by the event that sent them. Replays that a pass has already made are
reused (`model.py`). If a replay still fails like the original, it becomes the best run and
certification starts again. If none does, the run is 1-minimal.

The explanation lists the races whose reversal avoids the violation, and for each node of the violation,
the causal chain that led to its last event. `passes/forward_search.py` finds those races.

Both are stored in the trace, in the key `why` of each entry and the keys `minimality`, `bound` and
`explanation` of the footer (docs/reference/trace-format.md).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from demi.minimizer.engine import (
    Plans,
    Questioning,
    Way,
    exact,
    match_by_cause,
    match_newest,
    smaller_than,
)
from demi.minimizer.model import Bound, Candidate, DecidingRace, End, ShorterRun, States, Trial
from demi.minimizer.problem import Problem
from demi.scheduler.candidate import Match
from demi.trace.certificate import (
    ANOTHER,
    BOUND,
    LEFT_OUT,
    MINIMALITY,
    NO_VIOLATION,
    NOT_ENABLED,
    NOT_ESTABLISHED,
    NOT_JUDGED,
    ONE_MINIMAL,
    WHY,
    WITHIN_BOUND,
)
from demi.trace.model import Entry, Trace

VALUE_LENGTH_MAX = 60  # of an observed value as JSON; longer ones say nothing in a line


@dataclass(frozen=True, slots=True)
class RemovalResult:
    """What happens when one event is removed from a minimized run.

    Attributes:
        result: `no violation`, `another violation`, `not enabled`, or `not judged` if the target could
            not run the rest.
        fingerprint: The fingerprint of the other violation, if there is one.
        absent: The positions of later events that could no longer happen.
        by_type: Whether the remaining messages were matched by type instead of by content.
        ends: Where the final states differ: node to field to (value with the event, value without).
    """

    result: str
    fingerprint: str = ""
    absent: tuple[int, ...] = ()
    by_type: bool = False
    ends: Mapping[str, Mapping[str, tuple[object, object]]] = field(default_factory=dict)


def certify(problem: Problem) -> Questioning[tuple[RemovalResult, ...]]:
    """Show that the best run is 1-minimal by replaying it without each event, and return a
    `RemovalResult` for each. If a removal still fails, start again with that smaller run.
    """
    while True:
        whys = yield from _attempt(problem, problem.best)
        if whys is not None:
            return whys


def _attempt(problem: Problem, run: ShorterRun) -> Questioning[tuple[RemovalResult, ...] | None]:
    """Return the certificate of a run, or None if removing an event gave a smaller failing run."""

    def untried_positions(match: Match) -> list[int]:
        ends = (*contents.items(), *types.items())
        return sorted(
            contents.keys() - {position for position, end in ends if match in end.trial.same}
        )

    whole = problem.ending(run.plan)
    if whole.trial.run is None:
        return ()  # the best run does not repeat leniently: nothing can be said
    contents: dict[int, End] = {}
    types: dict[int, End] = {}
    if (
        (yield from _can_remove_any(problem, exact, range(len(run.plan)), contents))
        or (
            yield from _can_remove_any(
                problem, match_newest, untried_positions(Match.NEWEST), types
            )
        )
        or (
            not problem.proven
            and (
                yield from _can_remove_any(problem, match_by_cause, untried_positions(Match.CAUSE))
            )
        )
    ):
        return None
    # what was not judged and another bug are what a reader must know; else the run that came further
    rank = {NOT_JUDGED: 0, ANOTHER: 1}
    whys = []
    for index in range(len(run.plan)):
        both = [
            summarize_removal(
                ends[index].trial,
                positions_without(run, index),
                ends is types,
                whole.states,
                ends[index].states,
            )
            for ends in (contents, types)
            if index in ends
        ]
        whys.append(min(both, key=lambda why: (rank.get(why.result, 2), len(why.absent))))
    return tuple(whys)


def _can_remove_any(
    problem: Problem, way: Way, positions: Iterable[int], ends: dict[int, End] | None = None
) -> Questioning[bool]:
    """Return whether the best run still fails without one of these events.

    If so, also remove as many of the later events as possible, one at a time.
    """

    def plans_without_each(
        run: ShorterRun, positions: Iterable[int]
    ) -> Iterator[tuple[int, Candidate]]:
        return (
            (position, way(tuple([run.plan[i] for i in positions_without(run, position)])))
            for position in positions
        )

    # a higher oracle level, which is asked where no ends are wanted, may find a longer run
    fits = smaller_than(problem.best) if ends is None else None
    found = first = yield Plans(plans_without_each(problem.best, positions), fits=fits, ends=ends)
    while first is not None:
        run = problem.best
        first = yield Plans(
            plans_without_each(run, range(first.key, len(run.plan))), fits=smaller_than(run)
        )
    return found is not None


def positions_without(run: ShorterRun, position: int) -> tuple[int, ...]:
    """Return the positions that remain when the event at `position` and its atomic group are removed."""
    external = run.plan[position].external
    group = external.group if external is not None else ""
    kept = []
    for i, want in enumerate(run.plan):
        other = want.external
        together = bool(group) and other is not None and other.group == group
        if i != position and not together:
            kept.append(i)
    return tuple(kept)


def summarize_removal(
    trial: Trial, kept: Sequence[int], by_type: bool, end: States, seen: States
) -> RemovalResult:
    """Summarize a replay without one event as a `RemovalResult`.

    Args:
        kept: The position in the whole run of each event that was requested.
        end: The final states of the whole run.
        seen: The final states of this replay.
    """
    if trial.refusal:
        return RemovalResult(NOT_JUDGED, by_type=by_type)
    absent = tuple(kept[i] for i in trial.absent)
    ends = differences(end, seen)
    if trial.violation is not None:
        return RemovalResult(ANOTHER, trial.violation.fingerprint, absent, by_type, ends)
    return RemovalResult(NOT_ENABLED if absent else NO_VIOLATION, "", absent, by_type, ends)


def differences(end: States, seen: States) -> dict[str, dict[str, tuple[Any, Any]]]:
    """Compare two sets of final states: node to field to (value in `end`, value in `seen`).

    Long values are left out.
    """
    found: dict[str, dict[str, tuple[object, object]]] = {}
    for node, fields in end.items():
        other = seen.get(node, {})
        for name in [*fields, *(name for name in other if name not in fields)]:
            pair = fields.get(name), other.get(name)
            if pair[0] != pair[1] and all(_is_short(value) for value in pair):
                found.setdefault(node, {})[name] = pair
    return found


def _is_short(value: object) -> bool:
    """Return whether a value's JSON form is short enough to show."""
    try:
        return len(msgspec.json.encode(value)) <= VALUE_LENGTH_MAX
    except TypeError, ValueError:  # not JSON: an observed value of the target's own kind
        return False


# ---- in the trace


def add_certificate(
    trace: Trace, whys: Sequence[RemovalResult | None], bound: Bound | None = None
) -> Trace:
    """Return the trace with its certificate added; an incomplete one is marked `not established`.

    An item of `whys` is None for an event that was not tested because it happens in the default order.
    """
    assert trace.footer is not None  # it was recorded, not read
    complete = len(whys) == len(trace)  # also of a run without events, which needs none
    judged = complete and all(why is None or why.result != NOT_JUDGED for why in whys)
    extra = {**trace.footer.extra, MINIMALITY: ONE_MINIMAL if judged else NOT_ESTABLISHED}
    if judged and whys and bound is not None and bound.events == len(trace):
        if bound.anchor == 0:
            extra[MINIMALITY] = WITHIN_BOUND
        extra[BOUND] = {
            "events": bound.events,
            "anchor": bound.anchor,
            "states": bound.states,
            "steps": bound.steps,
            "ordered": int(bound.ordered),
            LEFT_OUT: 1,
        }
    footer = replace(trace.footer, extra=extra)
    entries = trace.entries
    if complete:
        entries = tuple(
            entry
            if why is None
            else msgspec.structs.replace(
                entry, extra={**entry.extra, WHY: _json(why, trace.entries)}
            )
            for entry, why in zip(trace.entries, whys, strict=True)
        )
    return replace(trace, entries=entries, footer=footer)


def _json(why: RemovalResult, entries: Sequence[Entry]) -> dict[str, object]:
    data: dict[str, object] = {"result": why.result}
    if why.fingerprint:
        data["fingerprint"] = why.fingerprint
    if why.absent:
        data["absent"] = [entries[position].id for position in why.absent]
    if why.by_type:
        data["by_type"] = True
    if why.ends:
        data["ends"] = {
            node: {name: list(pair) for name, pair in fields.items()}
            for node, fields in why.ends.items()
        }
    return data


# ---- the explanation


def chains(run: ShorterRun, homes: Sequence[str]) -> list[tuple[str, tuple[int, ...]]]:
    """Return, for each node of the violation, the positions in the causal chain of its last event."""
    found = []
    for node in run.violation.detail.nodes:
        position = max((i for i, home in enumerate(homes) if home == node), default=-1)
        chain = []
        while position >= 0:
            chain.append(position)
            position = run.causes[position]
        if chain:
            found.append((node, tuple(reversed(chain))))
    return found


def build_explanation(
    run: ShorterRun, homes: Sequence[str], found: Sequence[DecidingRace], entries: Sequence[Entry]
) -> dict[str, object]:
    """Build the `explanation` key of a trace's footer from causal chains and deciding races."""
    ids = [entry.id for entry in entries]
    lines = [
        chain_line(node, [entries[position] for position in chain])
        for node, chain in chains(run, homes)
    ]
    lines += race_lines([(ids[r.second], ids[r.first], r.node, r.result, r.absent) for r in found])
    return {
        "races": [
            {
                "node": race.node,
                "first": ids[race.first],
                "second": ids[race.second],
                "result": race.result,
                "absent": race.absent,
            }
            for race in found
        ],
        "chains": [
            {"node": node, "events": [ids[position] for position in chain]}
            for node, chain in chains(run, homes)
        ],
        "text": lines,
    }


CHAIN_MAX = 9  # events of a chain that are named; of a longer one the middle is counted
HEAD = 2  # of them at the beginning
OTHERS_MAX = 3  # races named beside the nearest
FIELDS_MAX = 2  # changes told of an event
VALUE_MAX = 16  # characters of a value


def chain_line(node: str, chain: Sequence[Entry]) -> str:
    """Format a causal chain, as in `n2: n2!election#2 [role candidate] -> n2>n3:RequestVote#1`."""
    texts = [_format_event(entry) for entry in chain]
    if len(texts) > CHAIN_MAX:
        tail = CHAIN_MAX - HEAD - 1
        middle = f"({len(texts) - HEAD - tail} more)"
        texts = [*texts[:HEAD], middle, *texts[-tail:]]
    return f"{node}: " + " -> ".join(texts)


def _format_event(entry: Entry) -> str:
    """Format an event's id with a summary of what it changed."""
    changed = summarize_changes(entry)
    return f"{entry.id} [{', '.join(changed)}]" if changed else entry.id


def summarize_changes(entry: Entry) -> list[str]:
    """Summarize the state changes of an event in a few words each, such as `role leader` or `log +1`."""
    texts = []
    for name, value in entry.delta.items():
        if isinstance(value, dict) and isinstance(value.get("+"), list) and len(value) == 1:
            texts.append(f"{name} +{len(value['+'])}")
        elif isinstance(value, str | int | float) and len(str(value)) <= VALUE_MAX:
            texts.append(f"{name} {_format_short_value(value)}")
    return texts[:FIELDS_MAX]


def _format_short_value(value: object) -> str:
    """Format a short value, with booleans in lower case and an empty string as `""`."""
    return {True: "true", False: "false"}[value] if isinstance(value, bool) else str(value) or '""'


def race_lines(found: Sequence[tuple[str, str, str, str, int]]) -> list[str]:
    """Describe the deciding races, given as (second, first, node, result, absent), one per line."""
    lines: list[str] = []
    for second, first, node, result, absent in found[: OTHERS_MAX + 1]:
        which = "so does one with" if lines else "the nearest run that passes has"
        if result == ANOTHER:
            which = "another violation comes with"
        lost = f"; {absent} later event{'s' if absent > 1 else ''} then absent" if absent else ""
        lines.append(f"{which} {second} before {first} at {node}{lost}")
    more = len(found) - OTHERS_MAX - 1
    if more > 0:
        lines.append(f"and {more} more race{'s' if more > 1 else ''} as close")
    return lines
