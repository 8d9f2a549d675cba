"""Group the calls of a survey into points, and list the trials that cover them, the likeliest first."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import NamedTuple

from demi.faults import kinds
from demi.faults.clusters.points import FIRST_START, IO_ERROR, NO_SPACE, AtDiskCall
from demi.fuzzer.clusters.points.point_trial import NEIGHBOURS, Group, PointTrial
from demi.fuzzer.clusters.points.request_selection import list_request_trials
from demi.fuzzer.clusters.points.survey import BOOT, MAX_PATTERNS, Survey, Visit
from demi.linux.disk_calls import (
    CREATE,
    RENAME,
    SYNC,
    TRUNCATE,
    UNLINK,
    DiskCall,
)

CHECKPOINT_STEPS = 100
"""The trials within so many steps share a checkpoint."""
FURTHER_VISIT_RANK = 3
SCRATCH_FILE_RANK = 4
MAX_LIKENESS_RANK = 3
"""What puts a trial off: its point has had one, its file lasts less than a step, or its like was tried."""


class _Candidate(NamedTuple):
    trial: PointTrial
    visit: Visit
    is_near_removal: bool
    is_scratch: bool


def number_points(visits: Sequence[Visit]) -> list[int]:
    """Return the index of each call's point.

    A point is a stack. One stack may serve all files, as in a pool of threads or an unknown runtime, so the
    patterns or else the suffixes of its files divide it, if there are only a few.
    """
    patterns = defaultdict[tuple[str, ...], set[str]](set)
    for visit in visits:
        patterns[visit.call.kind, *visit.stack].add(visit.call.pattern)
    parts = {place: _divide(own) for place, own in patterns.items()}
    indexes: dict[object, int] = {}
    points = []
    for visit in visits:
        place = visit.call.kind, *visit.stack
        points.append(indexes.setdefault((place, parts[place][visit.call.pattern]), len(indexes)))
    return points


def _divide(patterns: set[str]) -> dict[str, str]:
    if len(patterns) <= MAX_PATTERNS:
        return {pattern: pattern for pattern in patterns}
    suffixes = {pattern: os.path.splitext(pattern)[1] for pattern in patterns}
    return suffixes if len({*suffixes.values()}) <= MAX_PATTERNS else dict.fromkeys(patterns, "")


def list_trials(
    survey: Survey, is_wanted: Callable[[PointTrial], bool] = lambda trial: True
) -> list[PointTrial]:
    """Return the trials of a survey, in the order of their groups."""
    requests = filter(is_wanted, list_request_trials(survey, len(survey.visits)))
    trials = _with_checkpoints([*requests, *_list_disk_trials(survey, is_wanted)])
    return sorted(trials, key=lambda trial: [*Group].index(trial.group))


def _list_disk_trials(survey: Survey, is_wanted: Callable[[PointTrial], bool]) -> list[PointTrial]:
    """Return the trials at changes of files, with kills and errors in turn."""
    points = number_points(survey.visits)
    by_goal = defaultdict[object, list[_Candidate]](list)
    for node in filter(survey.may_kill, survey.declared):
        own = [at for at, visit in enumerate(survey.visits) if visit.node == node]
        visits = [survey.visits[at] for at in own]
        indexes = [points[at] for at in own]
        for goal, candidate in _list_candidates(visits, indexes, survey):
            if is_wanted(candidate.trial):
                by_goal[goal].append(candidate)
    ranks: dict[PointTrial, int] = {}
    alike = Counter[tuple[str, str, bool]]()
    for candidates in by_goal.values():
        first, *further = _choose_visits(candidates)
        assert isinstance(first.trial.point, AtDiskCall)
        if not (first.trial.is_kill or first.visit.phase == FIRST_START):
            early = replace(first.trial.point, stops_early=True)
            further.append(first._replace(trial=replace(first.trial, point=early)))
        likeness = first.trial.point.effect, first.trial.point.call, first.is_near_removal
        delay = min(alike[likeness], MAX_LIKENESS_RANK)
        if first.trial not in ranks:
            alike[likeness] += 1
        for candidate in first, *further:
            rank = _rank(candidate) + delay + (0 if candidate is first else FURTHER_VISIT_RANK)
            ranks[candidate.trial] = min(rank, ranks.get(candidate.trial, rank))
    ordered = sorted(ranks, key=lambda trial: (ranks[trial], trial.step))
    kills = [trial for trial in ordered if trial.is_kill]
    errors = [trial for trial in ordered if not trial.is_kill]
    return [trial for pair in zip_longest(kills, errors) for trial in pair if trial]


def _list_candidates(
    visits: Sequence[Visit], points: Sequence[int], survey: Survey
) -> Iterator[tuple[object, _Candidate]]:
    """Yield each possible trial of one server, once for each goal that it would meet."""
    scratch = _find_scratch_files(visits)
    syncs = list[int]()
    last_change: int | None = None
    for at, visit in enumerate(visits):
        call = visit.call
        following = visits[at + 1 : at + 1 + NEIGHBOURS]
        point = AtDiskCall(
            call.pattern,
            nth=visit.nth,
            phase=visit.phase,
            starts_anew=visit.step == BOOT,
            before=tuple(str(one.call) for one in visits[max(0, at - NEIGHBOURS) : at]),
            after=tuple(str(one.call) for one in following),
        )
        around = visit, visits[at if last_change is None else last_change]
        is_near = any(one.call.kind in (RENAME, UNLINK, TRUNCATE) for one in around)
        group = Group.READY_MADE if visit.node in survey.ready_made else Group.DISK
        trial = PointTrial(visit.node, visit.step, point, (points[at],), visit.stack, group=group)
        candidate = _Candidate(trial, visit, is_near, (visit.step, call.file) in scratch)
        if call.can_fail:
            declared = survey.declared[visit.node]
            error, is_declared = _choose_error(call, declared)
            failing = replace(point, effect=error, assumed=not is_declared)
            goal = error, points[at], call.fitting_bytes > 0
            yield goal, candidate._replace(trial=replace(trial, point=failing))
            may_lose_power = kinds.POWER_LOSS.name in declared
            if call.kind == SYNC and is_declared and may_lose_power and visit.phase != FIRST_START:
                unsaved = replace(trial, point=failing, loses_power=True)
                yield (kinds.POWER_LOSS.name, points[at]), candidate._replace(trial=unsaved)
        # A kill leaves the same disk before and after a sync.
        if call.kind == SYNC and following and following[0].step == visit.step:
            syncs.append(points[at])
            continue
        candidate = candidate._replace(trial=replace(trial, covers=(points[at], *syncs)))
        for covered in candidate.trial.covers:
            yield ("before", covered), candidate
        if last_change is not None:
            yield ("after", points[last_change]), candidate
        syncs = []
        last_change = None if call.kind == SYNC else at


def _choose_error(call: DiskCall, declared: set[str]) -> tuple[str, bool]:
    """Return the error of a call, and whether the target has declared it. A declared one is preferred."""
    has_io_errors = kinds.DISK_ERROR.name in declared
    if call.needs_room and kinds.DISK_FULL.name in declared:
        return NO_SPACE, True
    return (IO_ERROR if has_io_errors or not call.needs_room else NO_SPACE), has_io_errors


def _find_scratch_files(visits: Sequence[Visit]) -> set[tuple[int, str]]:
    """Return the files that are created and removed in one step, as when a server tests its folder."""
    created = set[tuple[int, str]]()
    scratch = set[tuple[int, str]]()
    for visit in visits:
        file = visit.step, visit.call.file
        if visit.call.kind == CREATE:
            created.add(file)
        elif visit.call.kind == UNLINK and file in created:
            scratch.add(file)
    return scratch


def _choose_visits(candidates: Sequence[_Candidate]) -> list[_Candidate]:
    """Return the first visit in each role and in the first start, and a few more around a removal.

    Whether a removal loses something depends on what the file holds at that moment.
    """
    ordered = sorted(candidates, key=lambda one: (one.visit.phase == FIRST_START, one.visit.step))
    firsts: dict[object, _Candidate] = {}
    for one in ordered:
        firsts.setdefault(
            FIRST_START if one.visit.phase == FIRST_START else one.visit.is_leader, one
        )
    near = [one for one in ordered if one.is_near_removal and one.visit.phase != FIRST_START]
    return [*firsts.values(), *near[:2], *near[len(near) // 2 :][:1], *near[-1:]]


def _rank(candidate: _Candidate) -> int:
    if candidate.is_scratch:
        return SCRATCH_FILE_RANK
    rank = 0 if candidate.is_near_removal else 1
    return rank + 1 if candidate.visit.phase == FIRST_START else rank


def _with_checkpoints(trials: Sequence[PointTrial]) -> list[PointTrial]:
    anchors: dict[int, int] = {}
    anchor = 0
    for step in sorted({trial.step for trial in trials}):
        anchors[step] = anchor = step if step > anchor + CHECKPOINT_STEPS else anchor
    users = Counter(anchors[trial.step] for trial in trials)
    return [
        replace(one, checkpoint_step=anchors[one.step]) if users[anchors[one.step]] > 2 else one
        for one in trials
    ]
