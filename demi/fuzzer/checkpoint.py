"""Convert the result of a hunt to and from JSON data, so that the hunt can be resumed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from demi.core.errors import ContractError, UsageError
from demi.core.invariant import violation_from_json, violation_to_json
from demi.core.world import Reply
from demi.fuzzer.diagnostics import RunStats
from demi.fuzzer.results import Advisory, FoundRun, HuntResult, RefusedRuns
from demi.interpose.python.call_sites import EscapeError, MissingError

_ERRORS = {kind.__name__: kind for kind in (ContractError, EscapeError, MissingError)}


def to_data(result: HuntResult) -> dict[str, object]:
    """Convert the result of the finished runs of a search to JSON data."""
    activity = result.activity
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
                "kind": type(refused.error).__name__,
                "what": refused.error.what,
                "where": refused.error.where,
                "remedy": refused.error.remedy,
                "count": refused.count,
                "number": refused.number,
            }
            for refused in result.refused
        ],
        "activity": {
            "runs": activity.runs,
            "logged": activity.logged,
            "vacuous": activity.vacuous,
            "silent": activity.unobserved_nodes,
            "owed": activity.open_obligations,
            "possible": [[*what, count] for what, count in activity.possible.items()],
            "happened": [[*what, count] for what, count in activity.happened.items()],
            "states": [[*pair] for pair in activity.states.items()],
            "ways": [[*pair] for pair in activity.run_digests.items()],
            "answers": activity.response_counts,
            "restless": activity.never_quiescent_runs,
            "chose": activity.runs_with_choice,
            "failed": activity.failed_inputs,
            "empty": activity.inconclusive_reasons,
            "words": activity.last_log_lines,
            "waited": activity.startup_wait_seconds,
            "replies": [[*reply, count] for reply, count in activity.replies.items()],
            "out_of_reach": activity.loopback_only_listeners,
            "funnel": activity.funnel,
        },
    }


def from_data(data: Mapping[str, Any]) -> HuntResult:
    """Rebuild a search result from `to_data`'s output. Raises UsageError if the data is malformed."""
    try:
        activity = data["activity"]
        return HuntResult(
            int(data["runs"]),
            int(data["steps"]),
            tuple(map(_read_found_run, data["found"])),
            dict(data["others"]),
            refused=tuple(map(_read_refused_runs, data["refused"])),
            notices=tuple(data["notices"]),
            ends=dict(data["ends"]),
            advisories=tuple(
                Advisory(_read_found_run(entry), int(entry["count"]))
                for entry in data.get("advisories", ())
            ),
            activity=RunStats(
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
                funnel=dict(activity.get("funnel", {})),
            ),
        )
    except (KeyError, TypeError, ValueError) as error:
        raise UsageError(
            f"the saved state of the search is damaged: {type(error).__name__}",
            remedy="start it anew",
        ) from None


def _found_to_data(found: FoundRun) -> dict[str, object]:
    """Convert a violating run's number, seed, length and violation to JSON data."""
    return {
        "number": found.number,
        "seed": found.seed,
        "steps": found.steps,
        "violation": violation_to_json(found.violation),
    }


def _read_found_run(data: Mapping[str, Any]) -> FoundRun:
    """Rebuild a `FoundRun` from its JSON data."""
    violation = violation_from_json(data["violation"])
    return FoundRun(int(data["number"]), int(data["seed"]), violation, int(data["steps"]))


def _read_refused_runs(data: Mapping[str, Any]) -> RefusedRuns:
    """Rebuild a group of runs that ended in the same error from its JSON data."""
    kind = _ERRORS.get(data["kind"], ContractError)
    error = kind(data["what"], where=data["where"], remedy=data["remedy"])
    return RefusedRuns(error, int(data["count"]), int(data["number"]))
