"""Note which request of a concurrent run has sent each statement, and from which source line.

Nothing in the application says which request it is serving. But every event has a cause, so a message
belongs to the request whose event was being handled when it was sent. The lines are read from the stopped
process, so a run is the same with and without a witness.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from demi.core.events import Event, Kind
from demi.core.locations import SENT, CodePoint
from demi.core.world import Step
from demi.databases.statements import Statement as TableAccess
from demi.databases.statements import parse_redis, parse_sql
from demi.history.serial import Raised, Scenario, ServiceRun, Statement
from demi.webapp.config import CLIENTS
from demi.webapp.exceptions import own_frames, printed_exceptions
from demi.webapp.multiprocess.deployment import Deployment
from demi.webapp.multiprocess.project import original_of
from demi.webapp.multiprocess.task_queues import is_bookkeeping_key


class Witness:
    """Follows the events of one concurrent run of a scenario."""

    def __init__(self, world: Any, deployment: Deployment, scenario: Scenario) -> None:
        self._world = world
        self._deployment = deployment
        jobs = [index for index, request in enumerate(scenario.at_once) if "job" in request]
        self._job = jobs[0] if len(jobs) == 1 else None
        self._owners: dict[object, int] = {}
        """The request to which each pending event belongs, and that which last used each connection."""
        self._owner: int | None = None
        self._announced: dict[object, Statement] = {}
        self._statements: list[Statement] = []
        self._printed: dict[tuple[int, str], list[str]] = {}

    def before(self, event: Event, message: Mapping[str, object] | None) -> None:
        """Take note of an event. `message` is its content, if it is sent to a database."""
        world = self._world
        receiver = world.names[event[1]]
        self._owner = self._owners.pop(event, None)
        sites = [site for site in world.locate_before(event) if site.kind == SENT]
        if receiver in CLIENTS:
            self._owner = CLIENTS.index(receiver)
        if event[0] != Kind.DELIVER:
            return
        sender = world.names[event[2]]
        lane = world.links.lane_of(event)
        if sender in self._deployment.workers:
            self._owner = self._job
        elif sender not in (*CLIENTS, *self._deployment.services):
            # One request's COMMIT may make a server answer the statement of another, which has waited.
            self._owner = self._owners.get(lane.end, self._owner)
            if announced := self._announced.pop(lane.end, None):
                self._statements.append(announced)
            return
        if self._owner is None:
            return
        self._owners[lane.begin] = self._owner
        if message is not None and (access := _describe(message)):
            frames = in_project(point for site in sites for point in site.stack)
            statement = Statement(self._owner, access.text, frames, described=access)
            if receiver in self._deployment.databases:
                self._statements.append(statement)
            else:  # SQLite executes it only once its announcement has been answered.
                self._announced[lane.begin] = statement._replace(in_file=True)

    def after(self, step: Step) -> None:
        """Take note of what the event has caused."""
        self._world.locate_after(step)
        node = self._world.names[step.event[1]]
        if self._owner is not None:
            self._owners |= dict.fromkeys([*step.sent, *step.armed], self._owner)
            if node in self._deployment.services:
                self._printed.setdefault((self._owner, node), []).extend(step.log)

    def describe(self, run: ServiceRun) -> ServiceRun:
        """Return a run with its statements, and with the exceptions that its failed requests printed."""
        errors: dict[int, Raised] = {}
        for (position, node), lines in self._printed.items():
            result = run.at_once[position]
            for text, stack in printed_exceptions(lines) if result and result.is_error else ():
                points = (point._replace(path=self._copied(node, point.path)) for point in stack)
                errors[position] = Raised(text, in_project(points))
        return replace(run, statements=tuple(self._statements), errors=errors, is_inferred=True)

    def _copied(self, node: str, path: str) -> str:
        """Return the file from which a node's file was copied, given the name that the node has for it."""
        name = os.path.relpath(self._world.found_outside(path), self._world.folder_of(node))
        is_copied = os.path.isabs(path) and not name.startswith(os.pardir)
        return os.path.join(self._deployment.servers[node].folder, name) if is_copied else path


def _describe(message: Mapping[str, object]) -> TableAccess | None:
    """Return what a message to a database touches, or None unless that is the application's data."""
    sql = message.get("sql")
    words = message.get("data")
    if isinstance(words, list) and words:
        access = parse_redis([[*map(str, words)]])
        return None if all(map(is_bookkeeping_key, access.tables)) else access
    return parse_sql(sql) if isinstance(sql, str) and parse_sql(sql).tables else None


def in_project(stack: Iterable[CodePoint]) -> tuple[str, ...]:
    """Return the frames of the project's own code, under the names of its original files."""
    return own_frames(point._replace(path=original_of(point.path)) for point in stack)
