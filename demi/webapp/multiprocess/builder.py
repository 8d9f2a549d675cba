"""Add invariants and crashes to an application that runs beside database servers."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError, nearest, user_line
from demi.core.invariant import Detail, Invariant, Memory, View
from demi.core.target import Config, Target
from demi.history.serial import TABLE, HttpResult
from demi.interpose.processes.programs.program import split_command
from demi.webapp.config import WITH, WORKER
from demi.webapp.multiprocess.command import deployments, python_server
from demi.webapp.multiprocess.deployment import SERVICE, deployment_target
from demi.webapp.multiprocess.recorded import ORDERS, RecordedSerialCheck, looks_into, state_results

Tables = Mapping[str, Sequence[Mapping[str, Any]]]


@dataclass(frozen=True, slots=True)
class StoredData:
    """The stored tables that an invariant of an application with database servers sees."""

    tables: Tables
    """The rows of each table, as dictionaries."""

    @classmethod
    def of(cls, state: Sequence[HttpResult]) -> StoredData:
        """Collect the tables among the results of a run."""
        tables = (entry for entry in state if entry.operation.startswith(TABLE))
        return cls(_Tables({entry.operation.removeprefix(TABLE): entry.body for entry in tables}))


class _Tables(dict[str, Any]):
    """The tables by name; a missing name raises TargetError with a suggestion."""

    def __missing__(self, name: str) -> object:
        raise TargetError(
            f"an invariant reads the table {name!r}, which does not exist",
            remedy=nearest(name, self),
        )


@dataclass(frozen=True)
class StoredDataInvariant:
    """A user's rule about the stored data, checked when all requests and jobs have ended."""

    name: str
    doc: str
    rule: Callable[[StoredData], str | Detail | None]
    stores: Sequence[str] = ()
    local = False

    def start(self) -> Memory:
        """Return None: this invariant keeps no memory."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Evaluate the rule once the rows of every store are visible."""
        shown = [view[looks_into(name)].rows for name in self.stores]
        if not (shown and all(shown)):
            return memory, None
        return memory, self.evaluate(
            [entry for text in shown for entry in state_results(json.loads(text))]
        )

    def evaluate(self, state: Sequence[HttpResult]) -> Detail | None:
        """Return what is wrong with the state that a run has left, or None."""
        problem = self.rule(StoredData.of(state))
        return (
            problem
            if problem is None or isinstance(problem, Detail)
            else Detail((SERVICE,), str(problem))
        )


class DeploymentBuilder:
    """The target of an application with database servers, to which invariants and crashes can be added."""

    def __init__(
        self, name: str, place: str, servers: Sequence[str], workers: Sequence[str]
    ) -> None:
        """Describe an application given as a command or as `module:name`, with its database servers and
        the commands of its workers.
        """
        self.name = name
        self._folder = Path.cwd()
        self._words = split_command(place) if " " in place else python_server(place, self._folder)
        self._settings = {WITH: ",".join(servers), WORKER: "\n".join(workers)}
        self._nodes = [SERVICE, *(f"worker{number}" for number in range(1, len(workers) + 1))]
        self._invariants: list[StoredDataInvariant] = []
        self._crashes: list[str] = []
        self._checks_serial = False

    def check(self, *invariants: Invariant) -> None:
        """Turn on the comparison with sequential runs; raise TargetError for anything but `demi.Serial()`."""
        if not all(getattr(invariant, "of_application", False) for invariant in invariants):
            raise TargetError(
                "with database servers, check() takes only demi.Serial()",
                where=user_line(),
                remedy="write other rules about the stored rows with @target.invariant",
            )
        self._checks_serial |= bool(invariants)

    def invariant[Rule: Callable[..., Any]](self, function: Rule, /) -> Rule:
        """Require that the decorated function returns None once all requests and jobs have ended.

        It gets a view whose `tables` maps names to rows, and returns a text if these are wrong.
        """
        self._invariants.append(
            StoredDataInvariant(function.__name__, inspect.getdoc(function) or "", function)
        )
        return function

    quiescence = invariant

    def fault(self, word: str, *nodes: str) -> None:
        """Crash and restart `api` or a worker (`worker1`, ...) after each write that a request causes."""
        if word != "crash":
            raise TargetError(
                f"an application with database servers has no fault {word!r}",
                where=user_line(),
                remedy="use 'crash'; demi.processes offers the other faults",
            )
        for node in (node for node in nodes if node not in self._nodes):
            raise TargetError(
                f"there is no node {node!r}", where=user_line(), remedy=nearest(node, self._nodes)
            )
        self._crashes += nodes or self._nodes

    @cached_property
    def target(self) -> Target:
        """The finished target. Raises TargetError if nothing would be checked."""
        if not self._invariants and (self._crashes or not self._checks_serial):
            raise TargetError(
                "runs with a crash are checked only by invariants"
                if self._crashes
                else "nothing is checked",
                remedy="add a function with @target.invariant, or target.check(demi.Serial())",
            )
        choose = deployments(self._words, self._folder)
        plain = deployment_target(
            self.name,
            lambda config: replace(choose(config), crashes=tuple(self._crashes)),
            self._folder,
            self._settings,
        )
        return replace(plain, invariants=self._list_invariants)

    def __demi_target__(self) -> Target:
        return self.target

    def _list_invariants(self, config: Config) -> list[Invariant]:
        """Return the invariants for a search, or those that apply to a recorded run."""
        recorded = json.loads(config.get(ORDERS) or "{}")
        # A trace that violates one of the user's invariants has no sequential runs to compare with.
        is_serial = self._checks_serial and (not recorded or "gave" in recorded)
        own: list[Any] = [
            replace(entry, stores=recorded.get("databases", ())) for entry in self._invariants
        ]
        serial: list[Any] = [RecordedSerialCheck(config)] if is_serial else []
        return serial if "gave" in recorded else [*serial, *own]
