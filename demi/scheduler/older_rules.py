"""Tell whether a trace was recorded under older rules of demi, which may be why it diverges.

demi has one set of rules. Each part of them has a version, which a trace states: the simulated machine in
its header, and any other in one of the settings that `Target.rules` names. To change a part, increase that
number. `engine/searching/refinding.py` then serves the traces that no longer replay.
"""

from __future__ import annotations

from demi.core.errors import InconclusiveError
from demi.core.target import Target
from demi.core.world import World
from demi.trace.model import RunHeader


def has_older_rules(header: RunHeader, target: Target, world: World) -> bool:
    if header.machine < world.capabilities.machine:
        return True
    # The first traces of each kind of target did not state these settings.
    return any(header.config.get(name) != target.defaults[name] for name in target.rules)


def describe_older_rules(header: RunHeader) -> str:
    release = f"release {header.tool}" if header.tool else "an earlier release"
    return f"demi's rules have changed since {release} recorded the trace"


def make_unfollowed_error(header: RunHeader, what: str, remedy: str) -> InconclusiveError:
    """Return the error for an older trace that says nothing about today's program, and why."""
    return InconclusiveError(f"{describe_older_rules(header)}, and {what}", remedy=remedy)
