"""In some runs of a scenario, vary the order of its concurrent operations and of its faults' backlogs."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.clusters.client_lines import server_of
from demi.core.events import External
from demi.faults.clusters.load import ListedOperation, let_overtake, shuffle_backlogs
from demi.faults.clusters.roles import Message
from demi.faults.recognize import RELEASING_KINDS, kind_of
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.scenario_operations import ClientStep, ScenarioOperations
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed

MAX_HEAD_START_STEPS = 8
HEAD_START_SECONDS = 0.1
"""An operation may get so far before the next one begins, or else to its end. Both are guesses."""
_NUMBERS = 10_000


class ScenarioReordering:
    """Is told of each step before it is taken. It lets no time pass while a fault is in force."""

    def __init__(self, run: ClusterRun, operations: ScenarioOperations) -> None:
        self._run = run
        self._operations = operations
        self._draws = run.draws
        self._previous: ListedOperation | None = None
        self._is_reordering = self._shuffles_backlogs = False

    def precede(self, step: object) -> Instructions[None]:
        previous = self._previous
        is_concurrent = isinstance(step, ClientStep) and not step.waits
        self._previous = step.operation if isinstance(step, ClientStep) and is_concurrent else None
        if previous is None:
            self._is_reordering = False
        elif is_concurrent:
            yield from self._reorder_messages(server_of(previous.client))
            yield from self._give_head_start()
        events = step if isinstance(step, list | tuple) else [step]
        yield from self._shuffle_backlogs([one for one in events if isinstance(one, External)])

    def _reorder_messages(self, server: str) -> Instructions[None]:
        """Let the messages to one peer be late, or all overtake each other.

        The minimizer can repeat the second only in a run whose steady clients rest.
        """
        if self._is_reordering:
            return
        self._is_reordering = True
        peers = [one for one in self._operations.require_clients().servers if one != server]
        if self._operations.is_resting and not (peers and self._draws.below(4)):
            yield Inject(let_overtake(self._draws.below(_NUMBERS)))
        elif peers:
            late = Message(server, self._draws.choice(peers), "")
            yield from self._operations.take(ClientStep(delayed=late))

    def _give_head_start(self) -> Instructions[None]:
        session = self._run.session
        has_ended = self._operations.has_last_ended
        if session.log.faults():
            return
        if self._draws.below(2):
            yield Proceed(self._operations.require_clients().timeout_seconds, has_ended)
        elif steps := self._draws.below(MAX_HEAD_START_STEPS):
            end = session.steps + steps
            yield Proceed(
                HEAD_START_SECONDS, lambda: session.steps >= end or has_ended(), is_limit=True
            )

    def _shuffle_backlogs(self, events: Sequence[External]) -> Instructions[None]:
        if self._shuffles_backlogs or self._run.profile.steady_clients is None:
            return
        if any(kind_of(event) in RELEASING_KINDS for event in events):
            self._shuffles_backlogs = True
            yield Inject(shuffle_backlogs(self._draws.below(_NUMBERS)))
