"""Define the world of `demi test --with SERVER`, in which a test is a client whose connections can fail."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from demi.core.events import Event
from demi.core.world import Step
from demi.flaky.commands import Program
from demi.flaky.outcomes import Ending, Outcome, innermost_own
from demi.flaky.world import NODE, RunInput, SuiteWorld
from demi.interpose.processes.faults.client_faults import DEFECTS, GIVES_UP, NO_TIMEOUT
from demi.interpose.processes.holds.breakpoints import Stack
from demi.interpose.processes.holds.requests import open_gate
from demi.interpose.processes.inspection import pending_awaits
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.languages.node_sites import (
    AGENT_FILE,
    LINES_AGENT_FILE,
    NodeSites,
    agent_source,
    lines_agent_source,
    read_last_sites,
    with_agent,
)
from demi.interpose.processes.output.printed_errors import find_printed_error
from demi.interpose.processes.programs.launch import Command
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.syscalls.startup_state import StartupState
from demi.interpose.processes.world import ProcessWorld

_SLOW_STARTERS = "node", "nodejs", "java"


class FaultWorld(SuiteWorld):
    """A `SuiteWorld` whose limits and outcomes allow for faults.

    Args:
        expects_faults: Whether to prepare the program for many runs with faults. Node then gets the agent
            that notes its awaits and writes, and runs share the start of Node and Java.
    """

    def __init__(
        self,
        program: Program,
        project: str,
        servers: Mapping[str, Server],
        start_date: str,
        prepared_test: str,
        expects_faults: bool,
    ) -> None:
        super().__init__(program, project, servers, start_date, prepared_test)
        self._starts_early = expects_faults and os.path.basename(program.words[0]) in _SLOW_STARTERS
        for host in self.kernel.hosts:
            host.saves_syncs = False  # No server loses power here.
        if expects_faults and with_agent(program.words):
            own, *others = self._servers
            self._servers = [replace(own, files={AGENT_FILE: agent_source()}), *others]

    @contextmanager
    def listing_node_lines(self) -> Iterator[bool]:
        """Let the runs in this block list the code that a Node script runs. Yield whether it is one.

        V8 must count from the start of the program, so the shared start is made anew.
        """
        servers = self._servers
        starts_early = self._starts_early
        if not self._has_agent(0):
            yield False
            return
        files = {**servers[0].files, LINES_AGENT_FILE: lines_agent_source()}
        self._drop_checkpoint()
        self._servers = [replace(servers[0], files=files), *servers[1:]]
        try:
            yield True
        finally:
            self._drop_checkpoint()
            self._servers = servers
            self._starts_early = starts_early

    def reset(self, seed: int) -> Step:
        step = super().reset(seed)
        step.sent = sorted(self.links.flight) or ()
        return step

    def _start_cold(self, seed: int) -> None:
        """Also run the program up to its first wait, which for Node and Java is most of a run's cost."""
        super()._start_cold(seed)
        if not self._starts_early:
            return
        with self.batch():
            open_gate(self.holds)
            self.settle(0)
            self._log.clear()
        if self.outcome is not None:  # It never waits, so its run has to show how it ends.
            self._starts_early = False
            super()._start_cold(seed)

    def _launch(self, host: ProcessNode, command: Command, startup: StartupState) -> Process:
        if self._has_agent(host.index):
            folder = f"{self.workspace.seen_as}/{NODE}"
            agents = self._servers[0].files
            required = " ".join(f'--require "{folder}/{agent}"' for agent in agents)
            options = f"{required} {command.environment.get('NODE_OPTIONS', '')}"
            command = replace(command, environment={**command.environment, "NODE_OPTIONS": options})
        return super()._launch(host, command, startup)

    # ---- limits

    def _take(self, event: Event) -> Step:
        self._calls_before_step = self.kernel.traps
        self._was_in_force = self.client_faults.in_force is not None
        return super()._take(event)

    def _advance_time(self, node: int) -> None:
        """Stop at every visible step of a fault, since the next may have to end it."""
        if self._was_in_force:
            ProcessWorld._advance_time(self, node)
        else:
            super()._advance_time(node)

    def _check_limits(self, run: RunInput) -> Outcome | None:
        """Count the limits from the end of the last fault, and without the work of the servers."""
        if not self.client_faults.has_begun:
            return super()._check_limits(run)
        is_down = not all(host.up for host in self.kernel.hosts)
        if self._was_in_force or self.client_faults.in_force or is_down:
            self._began, self._calls_at_start = self.now, self.kernel.traps
            return None
        if self.current.event[1]:
            self._calls_at_start += self.kernel.traps - self._calls_before_step
            self._calls_before_step = self.kernel.traps
        return super()._check_limits(run)

    # ---- outcomes

    def stacks(self) -> list[Stack]:
        return self._awaits(self._script_sites(0)) or super().stacks()

    def _awaits(self, sites: NodeSites | None) -> list[Stack]:
        """Return where the tasks of a Node script wait, the deepest first."""
        stacks = sorted(pending_awaits(sites), key=len, reverse=True) if sites else []
        return [("a task", stack) for stack in stacks]

    def _describe_hang(self) -> Outcome:
        outcome = super()._describe_hang()
        return replace(outcome, doubt=NO_TIMEOUT) if self._awaits_forgotten_peer() else outcome

    def _awaits_forgotten_peer(self) -> bool:
        """Return whether the program still has a connection that its server has forgotten."""
        return self.client_faults.has_forgotten and self.tcp_timers.has_half_open(self._host)

    def _handle_exit(self, node: int) -> None:
        super()._handle_exit(node)
        outcome = self.outcome
        if node or outcome is None or outcome.ending is not Ending.FAILED:
            return
        if self._has_agent(node):
            outcome = self._describe_node_error(outcome)
        has_given_up = outcome.ending is Ending.FAILED and not DEFECTS.match(outcome.error)
        if has_given_up and self.client_faults.is_unanswered and not outcome.doubt:
            outcome = replace(outcome, doubt=GIVES_UP)
        self.outcome = outcome

    def _describe_node_error(self, outcome: Outcome) -> Outcome:
        """Return why a Node script has failed: an await that nothing can end, or an uncaught error."""
        lines = self.outputs[0].lines
        if any(line.endswith("an await of the script can never end") for line in lines[-3:]):
            stacks = self._awaits(read_last_sites(self.folder_of(NODE)))
            point = innermost_own(stacks[0][1] if stacks else (), self.project)
            return Outcome(Ending.HANG, "hang", "an await can never end", point, (*stacks,))
        if (printed := find_printed_error(lines)) is None:
            return outcome
        error, _, message = printed.text.partition(": ")
        return Outcome(Ending.FAILED, error, message, innermost_own(printed.stack, self.project))
