"""Say how far a minimization has got."""

from __future__ import annotations

from demi.core.formatting import count, plural
from demi.engine.events import MinimizeProgress

_REDUCING = {
    "list": "removing steps",
    "faults": "removing faults",
    "inputs": "removing inputs",
    "operations": "removing operations",
    "interruptions": "removing interruptions",
    "deviations": "simplifying the order",
    "turns": "simplifying the order",
    "halve": "shortening waits",
    "waits": "shortening waits",
}
"""Plain words for stages of the minimizer. Any other stage, such as a plugin's, is `_SIMPLIFYING`."""
_SIMPLIFYING = "simplifying the run"
_EXAMINING = {
    "settings": "testing which settings matter",
    "again": "repeating the failing run",
    "certify": "testing whether each event is needed",
    "verify": "repeating the smaller run",
    "steps": "testing which events matter",
    "variations": "trying other timings of the faults",
}
"""The same for stages that do not try to remove events."""


def describe_minimization(progress: MinimizeProgress, least_size: int) -> str:
    """Return words such as `removing faults  2 279 -> 1 344 events  7 replays`.

    `least_size` is the fewest events that the run has had so far. A cluster's run with fewer faults may have
    more events, which would look like a setback, so such a size is left out.
    """
    stage = progress.stage
    parts = [_EXAMINING.get(stage) or _REDUCING.get(stage, _SIMPLIFYING)]
    has_shrunk = progress.size < progress.original_size and progress.size <= least_size
    if has_shrunk and stage not in _EXAMINING:
        parts.append(f"{count(progress.original_size)} -> {plural(progress.size, 'event')}")
    return "  ".join([*parts, plural(progress.replays, "replay")])
