"""Define a workload as one value: its operations, a generator and a checker."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, NamedTuple

from demi.authoring.workloads.client.rounds import Round
from demi.core.clusters.effects import Effects, find_plain_effect


class OperationKind(NamedTuple):
    """An operation: the names of its arguments, its result (see `client/results.py`) and its effect."""

    arguments: tuple[str, ...] = ()
    result: str = "nothing"
    effect: str = ""


class Traits(NamedTuple):
    """What demi knows about a kind of workload, beside the effects of its operations.

    Attributes:
        keeps_data: Whether its checks must notice that all disks were erased.
        may_hide_values: Whether a value may stay unread until the lease of a lost consumer has expired.
        has_dependent_operations: Whether an operation may make sense only after the others of its round.
        can_renew: Whether a client may drop its library object between two rounds.
        retry_rounds: The rounds within which a client tries each of its operations.
    """

    keeps_data: bool = True
    may_hide_values: bool = False
    has_dependent_operations: bool = False
    can_renew: bool = True
    retry_rounds: int = 1


_OWN_TRAITS = Traits(keeps_data=False, has_dependent_operations=True)
"""Nobody knows what the user's own workload must keep, or how its operations belong together."""


@dataclass(frozen=True, slots=True)
class Workload:
    """What the clients of `demi.replicated` do, and what must hold for their results.

    It does not say how an operation is performed, so one workload serves any system and any client.

    Attributes:
        operations: The names of each operation's arguments, as in `{"deposit": ["amount"], "read": []}`.
            Arguments and results must be JSON. An operation whose name begins with `read` changes nothing.
        generate: A generator function that takes a `demi.Round`, and yields the calls of that round. Every
            operation should come every few rounds, since a server has recovered once it has served all.
        check: Takes all `demi.Operation`s so far, whenever one has ended. It returns None, or a sentence
            that says what is wrong, or that sentence and the operations that prove it.
        eventually: Like `check`, for what may be wrong for a while, but not `recovery` seconds after the
            last repair.
        is_concurrent: Whether a server may have several clients at a time.
    """

    operations: Mapping[str, Sequence[str] | OperationKind]
    generate: Callable[[Round], Any]
    check: Callable[..., object]
    _: KW_ONLY
    eventually: Callable[..., object] | None = None
    is_concurrent: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class BuiltInWorkload(Workload):
    """A row of a table of kinds."""

    traits: Traits = field(default_factory=Traits)


def traits_of(workload: Workload) -> Traits:
    return workload.traits if isinstance(workload, BuiltInWorkload) else _OWN_TRAITS


def describe_kinds(workload: Workload) -> dict[str, dict[str, Any]]:
    """Return the arguments, the result and the effect of each operation, for the client's plan."""
    described = {}
    for name, given in workload.operations.items():
        kind = given if isinstance(given, OperationKind) else OperationKind(tuple(given), "json")
        described[name] = {**kind._asdict(), "effect": kind.effect or find_plain_effect(name)}
    return described


def effects_of(workload: Workload) -> Effects:
    kinds = describe_kinds(workload)
    return Effects.from_declared({name: kind["effect"] for name, kind in kinds.items()})
