"""Convert the result of a hunt to and from JSON data, so that the hunt can be resumed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from demi.core.errors import ContractError, DivergenceError, TargetError, UsageError
from demi.core.exercise import FAULT, INPUT, Exercise
from demi.core.invariant import violation_from_json, violation_to_json
from demi.core.reach import Reach
from demi.core.world import Reply
from demi.faults.kinds import BY_LABEL, Role
from demi.fuzzer.results import Advisory, FoundRun, HuntResult, RefusedRuns, ShareState
from demi.interpose.python.call_sites import EscapeError, MissingError
from demi.trace.codec import encode, loads

_ERRORS = {
    kind.__name__: kind
    for kind in (ContractError, EscapeError, MissingError, TargetError, DivergenceError)
}


def to_data(result: HuntResult) -> dict[str, object]:
    """Convert the result of the finished runs of a search to JSON data."""
    return {
        "runs": result.runs,
        "steps": result.steps,
        "others": result.others,
        "ends": result.ends,
        "notices": list(result.notices),
        "found": [_found_to_data(found) for found in result.found],
        "advisories": [
            {**_found_to_data(advisory.first), "count": advisory.count}
            for advisory in result.advisories
        ],
        "refused": [
            {
                "kind": refused.error.kind,
                "what": refused.error.what,
                "where": refused.error.where,
                "remedy": refused.error.remedy,
                "count": refused.count,
                "number": refused.number,
                "later": list(refused.later_numbers),
            }
            for refused in result.refused
        ],
        "exercise": result.activity.to_saved(),
        "reach": msgspec.json.encode(result.reach).decode(),
        "work": result.work,
        "share": msgspec.to_builtins(result.share),
    }


def from_data(data: Mapping[str, Any]) -> HuntResult:
    """Rebuild a search result from `to_data`'s output. Raises UsageError if the data is malformed."""
    try:
        return HuntResult(
            int(data["runs"]),
            int(data["steps"]),
            tuple(map(_read_found_run, data["found"])),
            dict(data["others"]),
            refused=tuple(map(_read_refused_runs, data["refused"])),
            reach=msgspec.json.decode(data.get("reach", "{}"), type=Reach),
            work=int(data.get("work", 0)),
            share=msgspec.convert(data.get("share", {}), ShareState),
            notices=tuple(data["notices"]),
            ends=dict(data["ends"]),
            advisories=tuple(
                Advisory(_read_found_run(entry), int(entry["count"]))
                for entry in data.get("advisories", ())
            ),
            activity=Exercise.from_saved(data["exercise"])
            if "exercise" in data
            else _migrate_activity(data["activity"]),
        )
    except (KeyError, TypeError, ValueError, msgspec.DecodeError) as error:
        raise UsageError(
            f"the saved state of the search is damaged: {type(error).__name__}",
            remedy="start it anew",
        ) from None


def _migrate_activity(activity: Mapping[str, Any]) -> Exercise:
    """Convert the statistics of a search that a release up to 0.3.0 has interrupted."""
    record = Exercise(
        int(activity["runs"]),
        {(kind, name): int(count) for kind, name, count in activity["possible"]},
        {(kind, name): int(count) for kind, name, count in activity["happened"]},
        dict(activity["logged"]),
        dict(activity["vacuous"]),
        {int(state): int(first) for state, first in activity["states"]},
        dict(activity.get("silent", {})),
        dict(activity.get("owed", {})),
        int(activity.get("restless", 0)),
        int(activity.get("chose", 1)),
        {int(way): int(count) for way, count in activity.get("ways", ())},
        dict(activity.get("answers", {})),
        int(activity.get("failed", 0)),
        dict(activity.get("empty", {})),
        dict(activity.get("words", {})),
        {Reply(*fields): int(count) for *fields, count in activity.get("replies", ())},
        dict(activity.get("out_of_reach", {})),
        float(activity.get("waited", 0)),
    )
    faults = {label for label, (kind, *_) in BY_LABEL.items() if kind.role is not Role.SCHEDULING}
    record.injected = {
        name: count
        for (kind, name), count in record.happened.items()
        if kind == FAULT or (kind == INPUT and name in faults)
    }
    return record


def _found_to_data(found: FoundRun) -> dict[str, object]:
    """Convert a violating run's number, seed, length and violation to JSON data."""
    # No seed repeats the run of a turn.
    trace = {"trace": encode(found.trace).decode()} if found.trace and found.is_of_turn else {}
    return {
        **trace,
        "number": found.number,
        "seed": found.seed,
        "steps": found.steps,
        **({"checks": {**found.checks}} if found.checks else {}),
        "violation": violation_to_json(found.violation),
    }


def _read_found_run(data: Mapping[str, Any]) -> FoundRun:
    """Rebuild a `FoundRun` from its JSON data."""
    violation = violation_from_json(data["violation"])
    trace = loads(data["trace"].encode()) if "trace" in data else None
    number = int(data["number"])
    seed = int(data["seed"])
    steps = int(data["steps"])
    checks = {str(name): str(value) for name, value in dict(data.get("checks", {})).items()}
    return FoundRun(
        number, seed, violation, steps, trace, is_of_turn=trace is not None, checks=checks
    )


def _read_refused_runs(data: Mapping[str, Any]) -> RefusedRuns:
    """Rebuild a group of runs that ended in the same error from its JSON data."""
    kind = _ERRORS.get(data["kind"], ContractError)
    error = kind(data["what"], where=data["where"], remedy=data["remedy"])
    return RefusedRuns(error, int(data["count"]), int(data["number"]), tuple(data.get("later", ())))
