"""Group the requests of a survey into points, and list their trials, those of a job's handler first."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from statistics import median_low

from demi.faults import kinds
from demi.faults.clusters.points import KILL, KILL_AFTER, LOST_RESPONSE, PAUSE, AtRequest
from demi.fuzzer.clusters.points.handlers import name_handler
from demi.fuzzer.clusters.points.point_trial import NEIGHBOURS, Group, PointTrial
from demi.fuzzer.clusters.points.request_log import RequestVisit
from demi.fuzzer.clusters.points.survey import MAX_PATTERNS, STEADY_WORK, Survey
from demi.interpose.framing.request_names import UNKNOWN_REQUEST

JOB_DISTANCE = 2
JOB_SHARE = 0.25
"""A request without a value belongs to a job if it mostly follows one within so many writes, and has this
share of the visits of the commonest request with a value. Both are guesses, and decide only the order."""
_LOSES_RESPONSES = {kinds.CUT.name, kinds.FAIL_AFTER.name, kinds.RESET_MIDWAY.name}


def group_requests(visits: Sequence[RequestVisit]) -> list[list[RequestVisit]]:
    """Return the visits of each point. A point is a stack with a name, unless that stack generates names."""
    names = defaultdict[tuple[str, ...], set[str]](set)
    for visit in visits:
        names[visit.place].add(visit.names[0])
    points = defaultdict[object, list[RequestVisit]](list)
    for visit in visits:
        place = visit.place
        name = visit.names[0] if len(names[place]) <= MAX_PATTERNS else ""
        points[place, name, visit.sends_value].append(visit)
    return [*points.values()]


def list_request_trials(survey: Survey, first_index: int) -> list[PointTrial]:
    """Return the trials at requests, with all kills first. Their points count from `first_index`."""
    points = sorted(group_requests(survey.requests), key=_rank)
    jobs = max((sum(map(_has_value, visits)) for visits in points), default=0)
    trials = []
    for index, visits in enumerate(points, first_index):
        is_near = _distance_of(visits) <= JOB_DISTANCE and len(visits) >= JOB_SHARE * jobs
        group = Group.JOB if is_near or not jobs or any(map(_has_value, visits)) else Group.POLLING
        for effect, visit in _choose_visits(survey, visits):
            point = _make_point(survey.requests, visit, effect)
            trial = PointTrial(visit.node, visit.step, point, (index,), visit.callers.stack)
            handler = _find_handler(survey.requests, visit, effect)
            trials.append(replace(trial, group=group, handler=handler))
            if effect == PAUSE and visit.node in survey.brief_pauses:
                brief = replace(point, seconds=survey.brief_pauses[visit.node])
                trials.append(replace(trials[-1], point=brief))
    trials += _list_client_pauses(survey, first_index + len(points))
    return sorted(trials, key=lambda trial: trial.point.effect not in (KILL, KILL_AFTER))


def _list_client_pauses(survey: Survey, first_index: int) -> Iterator[PointTrial]:
    """Yield a brief pause before each further request with which one operation sends its value.

    A producer may well be slow, so this needs no declared fault.
    """
    visits = survey.client_requests
    further = [
        visit
        for previous, visit in pairwise(visits)
        if previous.sends_value and visit.sends_value and previous.place != visit.place
    ]
    for index, alike in enumerate(group_requests(further), first_index):
        visit = alike[:2][-1]  # The first may set things up.
        point = replace(_make_point(visits, visit, PAUSE), seconds=survey.brief_pauses[visit.node])
        stack = visit.callers.stack
        yield PointTrial(visit.node, visit.step, point, (index,), stack, group=Group.JOB)


def _find_handler(visits: Sequence[RequestVisit], visit: RequestVisit, effect: str) -> str:
    own = [one for one in visits if one.node == visit.node]
    is_sent = effect in (KILL_AFTER, LOST_RESPONSE)
    return name_handler(own, own.index(visit) - (0 if is_sent else 1))


def _has_value(visit: RequestVisit) -> bool:
    return visit.sends_value or visit.gets_value


def _distance_of(visits: Sequence[RequestVisit]) -> int:
    return median_low(visit.distance for visit in visits)


def _rank(visits: Sequence[RequestVisit]) -> tuple[bool, bool, bool, int]:
    first = visits[0]
    # The outermost frame may merely have started the library.
    is_of_handler = bool({*first.callers.own} - {*first.callers.stack[-1:]})
    return (
        not first.sends_value,
        not is_of_handler,
        not any(map(_has_value, visits)),
        _distance_of(visits),
    )


def _choose_visits(
    survey: Survey, visits: Sequence[RequestVisit]
) -> Iterator[tuple[str, RequestVisit]]:
    """Yield each declared effect with a visit: the second in a job, since the first may set things up."""
    near = [one for one in visits if one.distance <= JOB_DISTANCE]
    likely = [*filter(_has_value, visits)] or near
    for effect in KILL, KILL_AFTER, LOST_RESPONSE, PAUSE:
        for visit in *likely[1:], *likely[:1], *visits:
            if _is_declared(survey, visit, effect):
                yield effect, visit
                break


def _is_declared(survey: Survey, visit: RequestVisit, effect: str) -> bool:
    own = survey.declared[visit.node]
    if effect == LOST_RESPONSE:
        return bool(_LOSES_RESPONSES & own & survey.declared[visit.server])
    return kinds.PAUSE.name in own if effect == PAUSE else survey.may_kill(visit.node)


def list_undeclared(survey: Survey) -> dict[str, str]:
    """Return the faults that would add trials, each with what those would try."""
    optional = ("isolate", LOST_RESPONSE, "lost responses"), (kinds.PAUSE.name, PAUSE, "pauses")
    return {
        fault: what
        for fault, effect, what in optional
        if not any(_is_declared(survey, visit, effect) for visit in survey.requests)
    }


def name_visit(visit: RequestVisit) -> str:
    """Return the name of a request. In an unknown protocol, that is the name of its caller."""
    stack = visit.callers.own or visit.callers.stack
    if visit.names[0] != UNKNOWN_REQUEST or not stack:
        return visit.names[0]
    functions = (frame.rpartition(" (")[0].partition("+")[0] or frame for frame in stack[:2])
    return f"{UNKNOWN_REQUEST} in {' < '.join(functions)}"


def _make_point(visits: Sequence[RequestVisit], visit: RequestVisit, effect: str) -> AtRequest:
    own = [one for one in visits if one.node == visit.node]
    at = own.index(visit)
    before = own[max(0, at - NEIGHBOURS) : at]
    after = own[at + 1 : at + 1 + NEIGHBOURS]
    return AtRequest(
        name_visit(visit),
        effect,
        visit.nth,
        STEADY_WORK,
        (*map(name_visit, before),),
        (*map(name_visit, after),),
    )
