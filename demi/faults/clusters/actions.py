"""Follow each administrative action from its event to its end, in a live run or in a trace."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from demi.core.clusters.client_lines import BEGINS, LEFT_OUT, OK, OPERATOR
from demi.core.clusters.membership import Standing, parse_standing
from demi.core.clusters.operations import parse_event
from demi.core.events import External, Kind
from demi.faults import kinds
from demi.faults.arguments import action_of, arguments_of

_LEFT_OUT = re.compile(rf"the action (\w+) {LEFT_OUT}: (.*)")


def is_offline(external: External) -> bool:
    """Return whether an event is an action on the files of a stopped server."""
    return bool(action_of(external) and arguments_of(external).get(kinds.OFFLINE))


@dataclass(slots=True)
class ActionRun:
    """What has become of one action.

    Attributes:
        server: Where its first attempt has run.
        status: Empty until it begins, and then that of its call, or `LEFT_OUT`.
        changes_addressee: It adds or removes the server to which it was sent, and so has to run on another.
    """

    external: External
    name: str
    server: str = ""
    status: str = ""
    reason: str = ""
    changes_addressee: bool = False

    @property
    def is_open(self) -> bool:
        return self.status in ("", BEGINS)

    @property
    def has_failed(self) -> bool:
        return not self.is_open and self.status != OK


class ActionTracker:
    """It must be given every external event, and the lines of the workload's client."""

    def __init__(self) -> None:
        self.runs: list[ActionRun] = []
        self._standings: dict[str, Standing] = {}

    @property
    def is_changing_members(self) -> bool:
        return any(standing.is_changing for standing in self._standings.values())

    def list_open(self) -> list[ActionRun]:
        return [run for run in self.runs if run.is_open]

    def holds_up(self, external: External) -> bool:
        """Return whether an event has to wait for an action that is under way."""
        if action_of(external):
            return kinds.SEQUENTIAL in arguments_of(external) and bool(self.list_open())
        tools = (run.external.nodes for run in self.list_open() if is_offline(run.external))
        return external.kind == Kind.RESTART and external.nodes in tools

    def note_external(self, external: External) -> None:
        if name := action_of(external):
            self.runs.append(ActionRun(external, name))

    def note_lines(self, lines: Iterable[str]) -> None:
        if self.runs:
            for line in lines:
                self._note_line(line)

    def _note_line(self, line: str) -> None:
        server, standing = parse_standing(line)
        if standing is not None:
            self._standings[server] = standing
        elif left_out := _LEFT_OUT.fullmatch(line):
            if run := self._find(left_out[1], ""):
                run.status = LEFT_OUT
                run.reason = left_out[2]
        elif (event := parse_event(line)) is None or event.mark != OPERATOR:
            return
        elif event.arguments:  # A change of members is being repeated.
            failed = [run for run in self.runs if run.name == event.name and run.server]
            if failed and event.status == OK:
                failed[-1].status = OK
                failed[-1].reason = ""
        elif event.status != BEGINS:
            if run := self._find(event.name, BEGINS, event.server):
                run.status = event.status
                run.reason = event.detail
        elif run := self._find(event.name, "", event.server):
            run.status = BEGINS
            run.server = event.server
            run.changes_addressee = self._standings.get(
                run.external.nodes[0], Standing.MEMBER
            ).is_changing

    def _find(self, name: str, status: str, server: str = "") -> ActionRun | None:
        """Return the oldest such action, preferably one of this server."""
        runs = (run for run in self.runs if (run.name, run.status) == (name, status))
        return min(
            runs, key=lambda run: (run.server or run.external.nodes[0]) != server, default=None
        )
