"""Follow the run of a cluster step by step, and keep its time, its servers' roles and its injections."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from math import inf

from demi.core.clusters.effects import UNSTATED_EFFECTS, Effects
from demi.core.clusters.triggers import After
from demi.core.events import FILL, REST, External
from demi.core.invariant import Fault
from demi.core.log_lines import kind_of_line
from demi.faults.arguments import duration_of
from demi.faults.clusters.roles import Message, Roles, RoleTracker
from demi.faults.in_force import faults_after
from demi.faults.recognize import is_disturbance

CALM_SECONDS = 0.8
"""A cluster is *calm* once it has had no input or fault for so long, and is healthy. It is a guess."""


@dataclass(frozen=True, slots=True)
class Injection:
    """A fault, a repair, an action or an input, at its moment of a run.

    Attributes:
        leader: The server that led then, if that was known.
        roles: Those of the servers, if the cluster was calm.
        lasted: The virtual seconds that a fill has taken.
    """

    external: External
    moment: After
    leader: str = field(default="", compare=False)
    roles: Roles | None = field(default=None, compare=False)
    lasted: float = field(default=0.0, compare=False)

    @property
    def name(self) -> str:
        return self.external.id

    @property
    def seconds(self) -> float:
        return self.moment.seconds


def classify_message(message: Message) -> Message:
    return Message(message.sender, message.receiver, kind_of_line(message.label))


def awaits_repair(faults: Iterable[Fault]) -> bool:
    """Return whether any of the faults in force lasts until it is repaired."""
    return any(fault.until == inf and not fault.is_final for fault in faults)


class RunRecorder:
    """Is told of each step of a run, first by one of the `begin` methods and then by `end_step`.

    Attributes:
        moment: The present.
        injections: Those that the target does not prescribe, without the instructions for its clients.
        period: How many of them have met a calm cluster. Each of those begins a *period* of faults.
        busy_until: The time of the last external event, or at which its effect ends by itself.
        faults_end: The same for the last of the `injections`.
    """

    def __init__(
        self,
        servers: Collection[str],
        fixed: Collection[str],
        now: float = 0.0,
        effects: Effects = UNSTATED_EFFECTS,
    ) -> None:
        """`fixed` has the ids of the events that the target prescribes."""
        self.tracker = RoleTracker(servers, effects)
        self.moment = After(now)
        self.injections: list[Injection] = []
        self.period = 0
        self.busy_until = self.faults_end = now
        self._fixed = fixed
        self._faults: tuple[Fault, ...] = ()
        self._is_calm = True
        self._is_filling = False

    def begin_message(self, message: Message) -> None:
        self.tracker.note_message(message, self.moment.seconds)

    def begin_injection(self, external: External) -> None:
        now = self.moment.seconds
        self.busy_until = max(self.busy_until, now + (duration_of(external) or 0))
        if external.id not in self._fixed and external.label != REST:
            roles = self.tracker.roles() if self._is_calm else None
            self.injections.append(
                Injection(external, self.moment, self.tracker.leader_name, roles)
            )
            self.period += self._is_calm
            self.faults_end = self.busy_until
            self._is_calm = False
            self._is_filling = external.label == FILL
        if is_disturbance(external):
            self._faults = faults_after(self._faults, external, now)
        self.tracker.note_external(external, now)

    def end_step(
        self, node: str, lines: Sequence[str], now: float, is_healthy: bool = True
    ) -> None:
        """Note what a step has logged, and the time after it."""
        if self._is_filling:
            self._is_filling = False
            self.busy_until = self.faults_end = max(self.busy_until, now)
            fill = self.injections[-1]
            self.injections[-1] = replace(fill, lasted=now - fill.seconds)
        self.moment = After(now, self.moment.events + 1 if now == self.moment.seconds else 0)
        if lines:
            self.tracker.note_output(node, lines, now)
        if is_healthy and not self._is_calm and now > self.busy_until + CALM_SECONDS:
            self._is_calm = not awaits_repair(self._faults)
