"""The version of the simulated machine, which every trace states.

Increase it with each change that a program can observe. demi simulates only this version. A trace was
recorded under other rules if `header.machine < world.capabilities.machine`, and so may diverge although
its program is unchanged. The world has to be asked, since worlds that simulate no machine, such as those
of actors, state a lower number of their own.
"""

from __future__ import annotations

from demi.core.errors import NewerRulesError

MACHINE_VERSION = 12


def refuse_newer_machine(recorded: int) -> None:
    """Raise TargetError if a later release of demi has recorded a run."""
    if recorded > MACHINE_VERSION:
        raise NewerRulesError(
            f"the run was recorded with machine version {recorded}, but this demi supports "
            f"only up to {MACHINE_VERSION}",
            remedy="use the version of demi that recorded it, or a later one",
        )
