"""Define the sequential models against which histories are checked: register, queue and others."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Protocol

from demi.core.errors import UsageError
from demi.history.operations import DIFFERS, Operation


class Refused(Exception):
    """Raised by an operation of a cluster that certainly had no effect, as on a server that does not lead.

    After any other exception, the outcome of the operation is unknown. A model of a history raises this too,
    if an operation cannot succeed in a state, such as a failing compare-and-set.
    """


class Model(Protocol):
    """The sequential specification of an object. Its states must be immutable and hashable.

    Attributes:
        name: The name by which `--model` selects it.
        functions: The names of its operations.
        pure: The operations that never change the state.
        initial: The initial state.
    """

    @property
    def name(self) -> str:
        """The name by which `--model` selects this model."""
        ...

    @property
    def functions(self) -> frozenset[str]:
        """The names of the model's operations."""
        ...

    @property
    def pure(self) -> frozenset[str]:
        """The operations that never change the state."""
        ...

    @property
    def initial(self) -> Any:
        """The object's initial state."""
        ...

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        """Apply the operation `f`, and return the new state and the result. May raise `Refused`."""

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """Return whether the model's result, `answer`, matches the one that the client received, `told`."""

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Return the (f, argument) pairs whose effect no operation observed.

        The checker ignores such operations if their outcome is unknown. An empty set is always
        correct, but can be slower.
        """


def _unobserved_writes(
    f: str, operations: Iterable[Operation], reads: frozenset[str]
) -> frozenset[tuple[str, object]]:
    """Return (f, argument) for each operation `f` whose value no read or compare-and-set observed."""
    known = list(operations)
    seen: set[object] = set()
    for operation in known:
        if operation.f in reads:
            seen.add(operation.result)
            if isinstance(operation.result, (tuple, frozenset)):
                seen.update(operation.result)
        elif operation.f == "cas" and isinstance(operation.argument, tuple) and operation.argument:
            seen.add(operation.argument[0])
    return frozenset(
        (f, operation.argument)
        for operation in known
        if operation.f == f and operation.argument not in seen
    )


@dataclass(frozen=True, slots=True)
class Register:
    """A register with `read`, `write v` and `cas (old, new)`. Record a failed `cas` as `fail`."""

    name: str = "register"
    functions: frozenset[str] = frozenset({"read", "write", "cas"})
    pure: frozenset[str] = frozenset({"read"})
    initial: Any = None

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        """Apply a read, write or compare-and-set, and return the new state and the result."""
        if f == "read":
            return state, state
        if f == "write":
            return argument, None
        old, new = argument
        if old != state:
            raise Refused
        return new, None

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """Return whether the client's result `told` matches the model's `answer`. Only reads have one."""
        return f != "read" or bool(answer == told)

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Return the writes whose value no operation observed."""
        return _unobserved_writes("write", operations, self.pure)


@dataclass(frozen=True, slots=True)
class ComparedRegister(Register):
    """A register that also has `differs v`: a `cas` which has failed because the value was not `v`."""

    functions: frozenset[str] = Register().functions | {DIFFERS}
    pure: frozenset[str] = Register().pure | {DIFFERS}

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        if f != DIFFERS:
            return Register.apply(self, state, f, argument)
        if argument == state:
            raise Refused
        return state, None

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Return no write, since any could be the reason why a value differs."""
        return frozenset()


@dataclass(frozen=True, slots=True)
class KeyValue:
    """One key of a store, with `get`, `put v`, `append v` and `delete`. A missing key reads as None or ""."""

    name: str = "kv"
    functions: frozenset[str] = frozenset({"get", "put", "append", "delete"})
    pure: frozenset[str] = frozenset({"get"})
    initial: Any = None

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        """Apply a get, put, append or delete, and return the new state and the result."""
        if f == "get":
            return state, state
        if f == "append" and state not in (None, ""):
            return state + argument, None
        return (None if f == "delete" else argument), None

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """Return whether the client's result `told` matches the model's `answer`, taking None and
        "" as equal.
        """
        return f != "get" or answer == told or (answer in (None, "") and told in (None, ""))

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Return the puts whose value nobody read, unless the history contains appends."""
        known = list(operations)
        if any(operation.f == "append" for operation in known):
            return frozenset()  # a value could be observed as part of a longer one
        return _unobserved_writes("put", known, self.pure)


@dataclass(frozen=True, slots=True)
class Queue:
    """A FIFO queue with `enqueue v` and `dequeue`, which returns None if the queue is empty."""

    name: str = "queue"
    functions: frozenset[str] = frozenset({"enqueue", "dequeue"})
    pure: frozenset[str] = frozenset()
    initial: Any = ()

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        """Apply an enqueue or dequeue, and return the new state and the result."""
        if f == "enqueue":
            return (*state, argument), None
        return (state[1:], state[0]) if state else (state, None)

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """Return whether the client's result `told` matches the model's `answer`. Only dequeues have one."""
        return f != "dequeue" or bool(answer == told)

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Return the operations that the checker may ignore: none, since any enqueue may affect the order."""
        return frozenset()  # an unread element still hides those behind it


@dataclass(frozen=True, slots=True)
class Set:
    """A set with `add v`, `remove v` and `read`, which returns all elements in any order."""

    name: str = "set"
    functions: frozenset[str] = frozenset({"add", "remove", "read"})
    pure: frozenset[str] = frozenset({"read"})
    initial: Any = frozenset()

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        """Apply an add, remove or read, and return the new state and the result."""
        if f == "read":
            return state, state
        return (state | {argument} if f == "add" else state - {argument}), None

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """Return whether the elements that a client read, `told`, equal the model's `answer` as a set."""
        if f != "read" or told is None:
            return f != "read" or not answer
        return isinstance(told, (tuple, frozenset)) and answer == frozenset(told)

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Return the adds whose element no read observed."""
        return _unobserved_writes("add", operations, self.pure)


@dataclass(frozen=True, slots=True)
class Counter:
    """A counter with `add n` and `read`, initially 0."""

    name: str = "counter"
    functions: frozenset[str] = frozenset({"add", "read"})
    pure: frozenset[str] = frozenset({"read"})
    initial: Any = 0

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        """Apply an add or read, and return the new state and the result."""
        return (state, state) if f == "read" else (state + argument, None)

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        """Return whether the client's result `told` matches the model's `answer`. Only reads have one."""
        return f != "read" or bool(answer == told)

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        """Return the operations that the checker may ignore: none, since any add may affect a later read."""
        return frozenset()  # every addition affects the sum


@dataclass(frozen=True, slots=True)
class Lock:
    """A lock with `acquire` and `release`. As in Knossos, any process may release it."""

    name: str = "lock"
    functions: frozenset[str] = frozenset({"acquire", "release"})
    pure: frozenset[str] = frozenset()
    initial: Any = "free"

    def apply(self, state: Any, f: str, argument: Any) -> tuple[Any, Any]:
        after = "held" if f == "acquire" else "free"
        if after == state:
            raise Refused
        return after, None

    def agrees(self, f: str, answer: Any, told: Any) -> bool:
        return True

    def spare(self, operations: Iterable[Operation]) -> frozenset[tuple[str, Any]]:
        return frozenset()


MODELS: dict[str, Model] = {
    model.name: model for model in (Register(), KeyValue(), Queue(), Set(), Counter(), Lock())
}


def find_model(name: str) -> Model:
    """Return the built-in model with this name. Raises UsageError if there is none."""
    if name not in MODELS:
        raise UsageError(f"unknown model {name!r}", remedy="known: " + ", ".join(sorted(MODELS)))
    return MODELS[name]
