"""Define the instructions of `ClusterExecutor`. Between them, a run follows the default schedule."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import dataclass
from math import inf

from demi.core.clusters.triggers import After
from demi.core.events import External, Item
from demi.core.target import Target
from demi.faults.clusters.run_recorder import Injection
from demi.history.clusters.steps import StepList

MESSAGE_PATIENCE_SECONDS = 30.0
"""A fault of a message waits for so long until one is in flight. It is a guess."""


@dataclass(frozen=True, slots=True)
class Inject:
    """Inject an input or fault. It fails if that is impossible now.

    Attributes:
        is_recorded: It repeats an event of an earlier run. If the target prescribes that, it keeps its id.
        patience: For how many seconds the fault of a message waits until its sender has sent one.
    """

    external: External
    is_recorded: bool = False
    patience: float = 0.0


@dataclass(frozen=True, slots=True)
class Until:
    """Go on until a recorded moment."""

    moment: After
    is_limit: bool = False
    """Stop before a timer that would take the clock beyond it."""


@dataclass(frozen=True, slots=True)
class Proceed:
    """Go on for so many virtual seconds. It succeeds as soon as a step has made `until` true."""

    seconds: float = inf
    until: Callable[[], bool] = bool
    is_limit: bool = False


ONE_STEP = Proceed(until=lambda: True)
"""It fails only if nothing can happen."""


@dataclass(frozen=True, slots=True)
class TakeSteps:
    """Go on for so many events, or for fewer if time would pass."""

    count: int


@dataclass(frozen=True, slots=True)
class Recover:
    """Go on for at least so long, and then until the cluster has recovered or `patience` is used up.

    It also fails once a missing job may be waiting for its lease, which `leases.py` lets pass at less cost.
    """

    seconds: float
    patience: float = inf


@dataclass(frozen=True, slots=True)
class Renew:
    """Go on until each client has finished its round and dropped its library object, if it has one."""


@dataclass(frozen=True, slots=True)
class FollowItems:
    """Execute the events and waits that a target prescribes, each event as soon as it is possible."""

    items: Sequence[Item]
    target: Target


@dataclass(frozen=True, slots=True)
class FollowSteps:
    """Follow a list of steps up to its confirmation.

    With `keeps_rounds`, the run notes if a result differs on which a later operation may depend.
    """

    steps: StepList
    keeps_rounds: bool = False
    renews_clients: bool = False
    """Whether the confirmation is made by new clients. They are renewed while they still rest, since a
    renewal voids the round of reads that it would otherwise have to wait for."""


@dataclass(frozen=True, slots=True)
class Branch:
    """Announce that other runs are the same up to here."""

    is_last: bool = False
    """No run will repeat what follows."""


@dataclass(frozen=True, slots=True)
class EndSharedStart:
    """Let the programs draw from the run's own seed from here on."""


Instruction = (
    Inject
    | Until
    | Proceed
    | TakeSteps
    | Recover
    | Renew
    | FollowItems
    | FollowSteps
    | Branch
    | EndSharedStart
)
type Instructions[Result] = Generator[Instruction, bool, Result]
"""A generator that reacts to its run. It is sent whether each instruction has succeeded."""


def exactly(injections: Iterable[Injection]) -> list[Instruction]:
    """Return the instructions that repeat injections at their moments."""
    instructions: list[Instruction] = []
    for injection in injections:
        instructions += Until(injection.moment), Inject(injection.external, is_recorded=True)
    return instructions
