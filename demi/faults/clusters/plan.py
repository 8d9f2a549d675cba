"""Define the fault plan: which inputs and faults a run of a cluster had, for whom, and when.

A trace names servers and steps, which any edit of the program changes. A plan also knows the servers' roles
and the events that preceded each fault, so it can be run on another release, with another leader or with
other timers. `plan_recorder.py` makes it from a run, and `scheduler/clusters/executor.py` runs it.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from math import inf

from demi.core.clusters.cues import After, AtEvent, Cue
from demi.core.events import External
from demi.faults.clusters.roles import Roles
from demi.faults.in_force import ends
from demi.faults.kinds import FaultKind
from demi.faults.recognize import kind_of

NEVER = After(inf)


@dataclass(frozen=True, slots=True)
class Injection:
    """A fault, a repair, an action or an input.

    Attributes:
        moment: When it came in its run. Without its trigger, it comes by this time.
        leader: The server that led then, if that was known.
        trigger: If it has no cue, the event for which it is guessed to wait.
        last_line: The rare log line that has preceded it, even if that is not its trigger.
        lasted: The virtual seconds that a fill has taken.
    """

    external: External
    moment: After
    leader: str = field(default="", compare=False)
    trigger: AtEvent | None = field(default=None, compare=False)
    last_line: AtEvent | None = field(default=None, compare=False)
    lasted: float = field(default=0.0, compare=False)

    @property
    def name(self) -> str:
        return self.external.id

    @property
    def seconds(self) -> float:
        return self.moment.seconds

    @property
    def cue(self) -> Cue | None:
        return self.external.cue

    def shares_cue(self, other: Injection | None) -> bool:
        """Return whether two injections have come together, after the same event."""
        return bool(self.cue and other and other.cue and self.cue.step == other.cue.step)


@dataclass(frozen=True, slots=True)
class Episode:
    """The injections between two moments at which no fault was in force, with the roles before them."""

    injections: tuple[Injection, ...]
    start: float
    end: float = field(compare=False)
    roles: Roles = field(compare=False)


@dataclass(frozen=True, slots=True)
class FaultPlan:
    """The episodes of a run, which lasted until the virtual second `end`."""

    episodes: tuple[Episode, ...]
    end: float

    @property
    def injections(self) -> list[Injection]:
        return [injection for episode in self.episodes for injection in episode.injections]

    def with_repairs(self, delay: float, *, restarts_all: bool = False) -> FaultPlan:
        """Return a plan that repairs, so long after its end, the faults during which its run has ended.

        A node that was stopped for good, outside any group with a restart, returns only with `restarts_all`.
        """
        in_force: list[tuple[FaultKind, External]] = []
        for event in (injection.external for injection in self.injections):
            if (kind := kind_of(event)) is not None:
                in_force = [
                    (other, fault)
                    for other, fault in in_force
                    if not ends(kind, event.nodes, other, fault.nodes)
                ]
                in_force.append((kind, event))
        repairs = {
            (kind.repair, fault.nodes): kind.repair.at(*fault.nodes, group=fault.group)
            for kind, fault in in_force
            if kind.repair is not None and (restarts_all or fault.group or not kind.needs_restart)
        }
        if not repairs:
            return self
        end = self.end + delay
        last = self.episodes[-1]
        added = (Injection(repair, After(end, at)) for at, repair in enumerate(repairs.values()))
        last = replace(last, injections=(*last.injections, *added), end=end)
        return FaultPlan((*self.episodes[:-1], last), end)
