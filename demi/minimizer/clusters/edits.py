"""List the edits by which `shrink.py` makes a cluster's list of steps smaller.

A *move* is a set of faults that begin together. Steps are *cited* if the violation names their operations.
A *window* is a stretch of moves that is tried on a healthy cluster, from its *head* up to its *tail*.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import cache
from itertools import pairwise, product

from demi.core.clusters.client_lines import is_for_requests, is_read_only
from demi.faults.recognize import is_fault
from demi.history.clusters.steps import (
    INSTANT_SECONDS,
    LONG_WAIT_SECONDS,
    InjectionStep,
    Step,
    StepList,
    WaitStep,
    measure_gap,
)
from demi.minimizer.clusters.plain_window import make_plain
from demi.minimizer.clusters.shrink import Edit, Edits, count_writes, list_fills

SHORT_WAIT_SECONDS = 1.0
"""What is left of a wait that the failure does not need."""
TOLD_WAIT_SECONDS = 20.0
WAIT_CUT_SHARES = 0.5, 0.2
"""A longer wait hints at a limit of the servers, so these shares are cut off while it still fails.

Two limits that differ by less are taken for one.
"""
REACHES = 0, 1, 2, 3, 5, 8, 13, 21, 34
"""A window has so many moves before, or after, the operations that the violation cites."""
MAX_ROLLS = 2
"""A window of a chain fails only if the right servers win its elections. So it is retried up to so often
before its price doubles. More retries would delay the longer windows, which fail more often."""
STRIDE_FACTOR = 4
"""Each stride of the search for a chain's damage is so much longer, so that four cross the longest chain."""
LOOKS = 3
"""What one server lacks may show only while it leads. So a chain counts as harmless up to a move only if
the clients have also seen nothing after the next ones, each of which changes who leads."""
MAX_PARTS = 16
"""A list is cut into halves, then quarters and so on, up to so many parts. More steps are a load."""
FILL_SHARES = 0.0, 0.5, 0.75, 0.875
"""These shares of a fill's writes are tried, so the result has at most a seventh too many."""
SPARE_FILL_WRITES = 64
"""A fill that replaces several stops at the compaction, which lacks their reads and so may come later."""


def list_in_place(run: StepList, cited: Collection[str]) -> Edits:
    """Yield the edits that only take steps away, and leave the others at their times."""
    operations = [step.group for step in _list_first_steps(run.operations)]
    yield from list_removals(run, "operations", operations, cited)
    # Few failures need no fault at all, but many need only the cited operations.
    yield Edit("only cited", leave_out(run, [group for group in operations if group not in cited]))
    yield from _list_refusals(run, cited)
    injections = [step.group for step in _list_first_steps(run.injections)]
    yield from list_removals(run, "injections", injections, cited)
    # Without a fill, all later compactions move, so the faults between the fills also go by themselves.
    yield from list_removals(run, "faults", list_faults(run), cited)
    yield from _list_narrowings(run)
    yield from _list_smaller_fills(run)
    # Up to its end, such a list meets the same elections as the one that has failed. So its first try
    # is likelier to fail than that of other edits, and a miss says more.
    for tail in _list_tails(run, cited):
        yield Edit(("end", tail.position), _end_before(run, tail), doubt=-1, rolls=1 / 3)


def list_all(run: StepList, cited: Collection[str]) -> Edits:
    yield from (edit._replace(is_in_place=True) for edit in list_in_place(run, cited))
    yield from _list_waits(run)
    yield from list_windows(run, cited, may_end_early=False)
    yield from _list_splices(run, cited)


def leave_out(run: StepList, groups: Collection[str]) -> StepList:
    """Return a list without some groups. The later steps do not wait for a fill that is gone."""
    rest = run.without([*groups])
    for fill in list_fills(run.steps):
        if fill.group in groups:
            rest = rest.shifted(fill.position, -fill.lasted)
    return rest


def _list_first_steps(steps: Sequence[Step]) -> list[Step]:
    """Return the step with which each group begins."""
    firsts = {step.group: step for step in reversed(steps)}
    return sorted(firsts.values(), key=lambda step: step.position)


# ---- removals


def list_faults(run: StepList) -> list[str]:
    """Return the groups of a list that begin a fault."""
    return [*dict.fromkeys(step.group for step in run.injections if is_fault(step.external))]


def list_removals(run: StepList, sort: str, groups: Sequence[str], cited: Collection[str]) -> Edits:
    """Leave out halves of the groups of one sort, then quarters and so on, down to single ones."""
    if len(groups) <= MAX_PARTS:
        for group in reversed(groups):
            yield Edit(group, leave_out(run, [group]), is_proof=True, doubt=2 * (group in cited))
    others = [group for group in groups if group not in cited]
    # Each move of a chain builds on those before it. So a short chain seldom fails without several of its
    # faults at once, and single removals, windows and splices are tried first.
    doubt = 2 * (run.follows_steps and sort != "operations" and len(groups) <= MAX_PARTS)
    parts = 2
    # Of few, each is tried alone anyway.
    while parts <= MAX_PARTS and 2 * parts <= len(others):
        for part in reversed(range(parts)):
            gone = others[part * len(others) // parts : (part + 1) * len(others) // parts]
            yield Edit((sort, parts, part), leave_out(run, gone), doubt=doubt)
        parts *= 2


def _list_refusals(run: StepList, cited: Collection[str]) -> Edits:
    """Leave out the refused attempts of a round, as for a lock, since they tie it to that of the holder."""
    refused = [step for step in run.operations if step.call.result is False]
    for group in dict.fromkeys(step.group for step in refused if step.group not in cited):
        steps = tuple(step for step in run.steps if step.group != group or step not in refused)
        yield Edit(("refused", group), replace(run, steps=steps))


def _list_narrowings(run: StepList) -> Edits:
    """Leave one server or link out of a fault that has several, once few faults are left."""
    groups = [step.group for step in _list_first_steps(run.injections)]
    for group in groups if len(groups) <= MAX_PARTS // 4 else ():
        own = [step for step in run.injections if step.group == group]
        faults = [step for step in own if is_fault(step.external)]
        for fault in faults if len(faults) > 1 else ():
            gone = [step for step in own if step.external.nodes == fault.external.nodes]
            steps = tuple(step for step in run.steps if step not in gone)
            yield Edit(("narrow", fault.position), replace(run, steps=steps), doubt=1)


def _list_smaller_fills(run: StepList) -> Edits:
    """Put one quick fill in the place of those that follow each other, with as many writes or fewer.

    A failure may need only the time that they take, as until the kernel has written the first files back.
    """
    fills = list_fills(run.steps)
    for group in dict.fromkeys(fill.group for fill in fills):
        own = [fill for fill in fills if fill.group == group]
        if sum(fill.lasted for fill in own) > LONG_WAIT_SECONDS:
            yield Edit(("time of fill", group), run.without([group]))
        writes = sum(map(count_writes, own))
        # One that is stopped at a compaction has no write to spare, if that compaction is needed at all.
        is_stopped = own[-1].is_stopped
        shares = FILL_SHARES[:1] if is_stopped else FILL_SHARES
        counts = [max(1, round(share * writes)) for share in shares]
        is_plain = len(own) == 1 and not own[0].external.args["pause"]
        if not is_plain:
            counts.append(writes + SPARE_FILL_WRITES * is_stopped)
        for count in dict.fromkeys(counts):
            if count != writes or not is_plain:
                yield Edit(("fill", group, count), _replace_fills(run, own, count))


def _replace_fills(run: StepList, fills: Sequence[InjectionStep], writes: int) -> StepList:
    """Put one fill in the place of several. A run waits for it, so its time needs no estimate."""
    last = fills[-1]
    arguments = {**last.external.args, "writes": writes, "pause": 0.0}
    total = sum(fill.writes for fill in fills)
    new = replace(
        last,
        external=replace(last.external, args=arguments),
        writes=min(writes, total),
        is_stopped=last.is_stopped and writes > total,
    )
    kept = (step for step in run.steps if step not in fills[:-1])
    rest = replace(run, steps=tuple(new if step is last else step for step in kept))
    for fill in fills[:-1]:
        rest = rest.shifted(fill.position, -fill.lasted)
    return rest


def _list_waits(run: StepList) -> Edits:
    """Cut the long waits short, with or without the events that they await."""
    timed = [step for step in (run.start, *run.steps, run.end) if not isinstance(step, WaitStep)]
    at_once = run
    for earlier, later in pairwise(timed):
        at = later.position
        waits = [step for step in run.steps if earlier.position <= step.position <= at]
        waits = [step for step in waits if isinstance(step, WaitStep)]
        seconds = measure_gap(earlier, later)
        if seconds <= LONG_WAIT_SECONDS:
            continue
        plain = replace(run, steps=tuple(step for step in run.steps if step not in waits))
        yield Edit(("wait", at), plain.shifted(at, SHORT_WAIT_SECONDS - seconds))
        if waits:
            seconds = later.seconds - waits[-1].seconds
        if seconds > LONG_WAIT_SECONDS:
            at_once = at_once.shifted(at, SHORT_WAIT_SECONDS - seconds)
            yield Edit(("rest of wait", at), run.shifted(at, SHORT_WAIT_SECONDS - seconds))
        for share in WAIT_CUT_SHARES if seconds > TOLD_WAIT_SECONDS else ():
            yield Edit(("cut", at, round(seconds), share), run.shifted(at, -share * seconds))
    if at_once is not run:
        yield Edit("all waits", at_once)


# ---- parts of a run, on a healthy cluster


def _list_moves(run: StepList) -> list[Step]:
    """Return the first step of each move. One message, which takes no time, may separate two of a chain."""
    triggers = [step.position for step in run.steps if isinstance(step, WaitStep) and step.trigger]

    def is_new(before: Step, step: Step) -> bool:
        has_waited = any(before.position <= position < step.position for position in triggers)
        return has_waited or step.seconds - before.seconds > INSTANT_SECONDS

    pairs = pairwise([None, *_list_first_steps(run.injections)])
    return [step for before, step in pairs if step and (not before or is_new(before, step))]


def _find_anchor(run: StepList, cited: Collection[str]) -> Step | None:
    """Return the first cited step, or else the last move."""
    return next(
        (step for step in run.steps if step.group in cited), next(reversed(_list_moves(run)), None)
    )


def _list_tails(run: StepList, cited: Collection[str]) -> list[Step]:
    """Return the steps before which the damage may have been done. The clients may notice it much later."""
    if (anchor := _find_anchor(run, cited)) is None or not run.has_confirmation:
        return []
    last = max(step.position for step in (anchor, *run.injections))
    later = [step for step in _list_moves(run) if step.position > anchor.position]
    later += [step for step in run.operations if step.position > last][:1]
    return [*(later[reach] for reach in REACHES if reach < len(later) - 1), *later[-1:]]


def list_windows(
    run: StepList, cited: Collection[str], *, may_end_early: bool, has_failed: bool = True
) -> Edits:
    """Keep only some moves before the cited steps or before the last move, and begin them at once.

    Unless `run` itself `has_failed` as a list, it is an original chain, whose windows get more tries.
    """
    if (anchor := _find_anchor(run, cited)) is None:
        return
    moves = _list_moves(run)
    heads = [*_list_heads(moves, anchor), None]
    # The last moves of a chain may lose any write, and not only the cited one.
    if moves and not has_failed:
        heads[:0] = _list_heads(moves, moves[-1])
    tails = _list_tails(run, cited) if may_end_early else []
    steady_work = _list_steady_work(run, cited)
    for head, tail, (load, gone) in product(heads, [*tails, None], steady_work.items()):
        if head and tail and tail.position <= head.position:
            continue
        window = _begin_at(_end_before(run.without([*gone]), tail), head)
        if len(window.steps) == len(run.steps):
            continue
        name = head and head.position, tail and tail.position, load
        is_loaded = load != "none" and run.follows_steps
        doubt = 2 * is_loaded or (load == "all" and bool(run.operations[MAX_PARTS:]))
        # In a short chain, removals and splices are likelier to fail than a window's retries.
        is_long_chain = run.follows_steps and not (has_failed and len(moves) <= MAX_PARTS // 2)
        rolls = max(1, min(len(_list_moves(window)), MAX_ROLLS)) if is_long_chain else 1
        if not has_failed and (plain := make_plain(window)).steps:
            yield Edit((*name, "plain"), plain, doubt=doubt, rolls=rolls)
            doubt += 1
        yield Edit(name, window, doubt=doubt, rolls=rolls)


def _list_heads(moves: Sequence[Step], anchor: Step) -> list[Step]:
    earlier = [step for step in reversed(moves) if step.position <= anchor.position]
    if not earlier or anchor.seconds - earlier[0].seconds > INSTANT_SECONDS:
        earlier.insert(0, anchor)
    return [earlier[reach] for reach in REACHES if reach < len(earlier)]


def cut_after_damage(
    run: StepList, cited: Collection[str], is_damaged_before: Callable[[Step], bool]
) -> StepList:
    """Leave out the moves of a chain that only let the clients notice the damage.

    That is mostly done soon after the cited steps, so the search takes growing strides from there.
    """
    anchor = _find_anchor(run, cited)
    later = [move for move in _list_moves(run) if anchor and move.position > anchor.position]
    is_damaged = cache(lambda at: is_damaged_before(later[at]))
    passing = -1
    failing = len(later)
    stride = 1
    while failing - passing >= 2 * LOOKS:
        first = min(passing + stride, (passing + failing) // 2)
        tried = range(first, min(first + LOOKS, failing))
        shown = next(filter(is_damaged, tried), None)
        if shown is None:
            passing = tried[-1]
            stride *= STRIDE_FACTOR
        else:
            failing = shown
    # Each move that stays would be a part of every window.
    failing = next(filter(is_damaged, range(passing + 1, failing)), failing)
    return _end_before(run, later[failing] if failing < len(later) else None)


def _list_steady_work(run: StepList, cited: Collection[str]) -> dict[str, set[str]]:
    """Return the groups to leave out for less of the steady clients' work. A chain's requests were aimed."""
    steady = {step.group for step in run.operations if not is_for_requests(step.operation.client)}
    writes = {step.group for step in run.operations if not is_read_only(step.operation.name)}
    return {"none": steady - {*cited}, "writes": steady - {*cited, *writes}, "all": set()}


def _begin_at(run: StepList, head: Step | None) -> StepList:
    """Drop the steps before `head`. The healthy cluster's leader takes the part of the one that led then."""
    if head is None:
        return run
    rest = run.without([step.group for step in run.steps if step.position < head.position])
    leader = head.leader or run.start.leader
    return replace(rest, start=replace(run.start, seconds=head.seconds, leader=leader))


def _end_before(run: StepList, tail: Step | None) -> StepList:
    """Drop the steps from `tail` on, except for the repairs of earlier faults."""
    if tail is None:
        return run
    begun = {step.group for step in run.steps if step.position < tail.position}
    rest = leave_out(run, {step.group for step in run.steps} - begun)
    last = rest.steps[-1] if rest.steps else rest.start
    seconds = rest.end.seconds - measure_gap(last, rest.end) + SHORT_WAIT_SECONDS
    return replace(rest, end=replace(rest.end, seconds=min(seconds, rest.end.seconds)))


def _list_splices(run: StepList, cited: Collection[str]) -> Edits:
    """Let a move come in the place of one of the two before it, and answer the step that that one did."""
    moves = _list_moves(run)
    if len(moves) > MAX_PARTS or not run.follows_steps:
        return
    for first, later in (*pairwise(moves), *zip(moves, moves[2:], strict=False)):
        before = [step for step in run.steps if step.position < first.position]
        between = [step for step in run.steps if first.position <= step.position < later.position]
        gone = {step.group for step in between} - {step.group for step in before}
        if not gone.isdisjoint(cited):
            continue
        if all(isinstance(step, WaitStep) for step in before):
            # Without its first moves the list is a window, which may have been run already.
            yield Edit((later.position, None, "none"), _begin_at(run, later))
            continue
        old = _find_trigger(before, first)
        new = _find_trigger(between, later)
        if old and old.trigger and new and new.trigger:
            trigger = old.trigger._replace(actor=new.trigger.actor, source=new.trigger.source)
            before[before.index(old)] = replace(old, trigger=trigger)
        rest = (step for step in run.steps[len(before) :] if step.group not in gone)
        spliced = replace(run, steps=(*before, *rest))
        name = "splice", first.position, later.position
        yield Edit(name, spliced.shifted(later.position, first.seconds - later.seconds))


def _find_trigger(earlier: Sequence[Step], move: Step) -> WaitStep | None:
    waits = (step for step in reversed(earlier) if isinstance(step, WaitStep) and step.trigger)
    return next((step for step in waits if move.seconds - step.seconds < INSTANT_SECONDS), None)
