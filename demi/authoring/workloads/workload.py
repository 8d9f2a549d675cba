"""Define a workload as one value: its operations, a generator and a checker."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, NamedTuple

from demi.authoring.workloads.client.rounds import Round


class OperationKind(NamedTuple):
    """The names of an operation's arguments, and the shape of its result; see `client/results.py`."""

    arguments: tuple[str, ...] = ()
    result: str = "nothing"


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


def describe_kinds(workload: Workload) -> dict[str, dict[str, Any]]:
    """Return the arguments and the result of each operation, for the client's plan."""
    return {
        name: (
            kind if isinstance(kind, OperationKind) else OperationKind(tuple(kind), "json")
        )._asdict()
        for name, kind in workload.operations.items()
    }
