"""Perform the operations that a scenario yields, beside those of the steady clients or in their place."""

from __future__ import annotations

import json
from typing import NamedTuple

from demi.core.clusters.client_lines import (
    FIRST_GIVEN_VALUE,
    FIRST_REQUEST_CLIENT,
    GENERATED,
    LISTED,
    REQUEST_CLIENTS,
    SECOND,
)
from demi.core.clusters.effects import REMOVES
from demi.core.clusters.operations import list_scalars
from demi.core.errors import TargetError, nearest
from demi.core.target import SteadyClients
from demi.faults.clusters.load import ListedOperation, delay_messages, switch_load
from demi.faults.clusters.roles import Message
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.scheduler.clusters.given_calls import RESPONSE_SECONDS, GivenCall, GivenCalls
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed

MAX_CLIENTS = FIRST_REQUEST_CLIENT + REQUEST_CLIENTS
"""An exported scenario can name every client that a search has used on a server."""


class ClientStep(NamedTuple):
    """An operation, a kind of message to delay, or else the beginning or the end of the clients' rest."""

    operation: ListedOperation | None = None
    waits: bool = True
    delayed: Message | None = None
    ends_rest: bool = False


class ScenarioOperations:
    """The operations of one run."""

    def __init__(self, run: ClusterRun) -> None:
        self._run = run
        self._calls = GivenCalls(run.session, run.profile.effects)
        self._next_value = FIRST_GIVEN_VALUE
        self._unwritten: list[int] = []
        self.is_resting = False
        self._delayed: list[Message] = []
        self._last: GivenCall | None = None

    def require_clients(self) -> SteadyClients:
        clients = self._run.profile.steady_clients
        if clients is None:
            remedy = "use demi.replicated, or yield one of the target's inputs"
            raise TargetError("the target has no workload with operations", remedy=remedy)
        return clients

    def new_value(self) -> int:
        self._unwritten.append(self._next_value)
        self._next_value += 1
        return self._unwritten[-1]

    def make(
        self, name: str, arguments: tuple[object, ...], server: str, client: int
    ) -> ListedOperation:
        """Raise TargetError for an operation that no client could perform, or no checker judge."""
        clients = self.require_clients()
        kinds = dict(clients.operations)
        if name not in kinds:
            raise TargetError(f"there is no operation {name!r}", remedy=nearest(str(name), kinds))
        if type(client) is not int or not 1 <= client <= MAX_CLIENTS:
            raise TargetError(f"client={client!r}", remedy=f"give 1 to {MAX_CLIENTS}")
        usage = f"{name} takes ({', '.join(kinds[name])}), as JSON"
        try:
            arguments = tuple(json.loads(json.dumps(arguments)))
            named = dict(zip(kinds[name], arguments, strict=True))
        except TypeError, ValueError:
            raise TargetError(f"{name} cannot take {arguments!r}"[:200], remedy=usage) from None
        if not (clients.has_dependent_operations or clients.effects.find(name) == REMOVES):
            self._use_values(named)
        mark = ("", SECOND)[client - 1] if client <= 2 else f"{SECOND}{client - 1}"
        return ListedOperation(server + mark, name, arguments)

    def _use_values(self, named: dict[str, object]) -> None:
        """The built-in checkers tell writes apart by their values."""
        appended = (one for one in list_scalars(named.get("steps")) if isinstance(one, int))
        for value in [named["value"]] if "value" in named else appended:
            if not (isinstance(value, int) and value in self._unwritten):
                remedy = "give each write a run.new_value() of its own"
                raise TargetError(f"{value!r} is not a new value"[:200], remedy=remedy)
            self._unwritten.remove(value)

    def take(self, step: ClientStep) -> Instructions[str]:
        """Carry out a step, and return why that has failed, if it has."""
        if step.delayed is not None:
            self._delayed.append(step.delayed)
            yield Inject(delay_messages(self._delayed))
            return ""
        if step.ends_rest:
            yield from self.end_rest()
            return ""
        if (operation := step.operation) is None:
            self.is_resting = True
            yield Inject(switch_load(LISTED))
            return ""
        if (given := self._calls.give(operation)) is None:
            return f"{operation.client} has not read the value that it is to remove"
        self._last = given
        yield Inject(operation.to_input())

        def is_far_enough() -> bool:
            self._calls.read_output()
            return given.has_ended if step.waits else given.call is not None

        if is_far_enough() or (yield Proceed(RESPONSE_SECONDS, is_far_enough)):
            return ""
        return f"the client {operation.client} did not get to {operation.name}"

    def has_last_ended(self) -> bool:
        self._calls.read_output()
        return self._last is None or self._last.has_ended

    def end_rest(self) -> Instructions[None]:
        """End the delays, and let the steady clients return, since only they can show a recovery."""
        if self._delayed:
            self._delayed.clear()
            yield Inject(delay_messages(()))
        if self.is_resting:
            self.is_resting = False
            yield Inject(switch_load(GENERATED))
