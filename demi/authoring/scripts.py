"""Describe the client scripts of ready-made servers, and what a target adds for them.

A script is written to be run by hand beside a server that is already up. So the servers start first, the
other programs once those are ready, and each script has to end with status 0.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import Any

from demi.authoring.faults import start
from demi.authoring.liveness import Obligation
from demi.authoring.properties import Property
from demi.authoring.readiness import Readiness
from demi.core.errors import TargetError, nearest, user_line
from demi.core.events import Item, Wait
from demi.core.invariant import SCRIPTS_END, Detail, View
from demi.interpose.processes.compose_runtime import IS_UP, WAITS
from demi.interpose.processes.languages.node_sites import AGENT_FILE, agent_source, with_agent
from demi.interpose.processes.programs.program import STARTED, DataServer, Server, split_command

READY = "ready"
"""The field of `Server.shows` whose line says that a program has finished starting."""
END_SECONDS = 120.0  # A guess: twice the usual heartbeat of RabbitMQ and read timeout of proxies.
READY_SECONDS = 600.0  # A search of the start-up may hold a start back for five idle minutes.
SCRIPT_FIELDS = (
    "files",
    "environment",
    "shows",
    "fatal",
    "folder",
    "user",
    "private_files",
    "shared_folders",
    "real_folders",
)


@dataclass(frozen=True, slots=True)
class ReadyMadeServer(DataServer):
    """An installed server that demi knows how to start; see `demi.server`."""

    client_environment: Mapping[str, str] = field(default_factory=dict)
    """The variables that tell its clients where it is. `{host}` stands for its address."""


@dataclass(frozen=True, slots=True)
class ClientScript(Server):
    """A program that has to end with status 0; see `demi.script`."""

    within: float = END_SECONDS


def script(
    command: str | Sequence[str], *, ready: str = "", within: float = END_SECONDS, **options: Any
) -> Server:
    """Describe a program that does its work and exits, as a node of `demi.processes`.

    A crash, an exit status other than 0 and a hang are violations, so the target needs no invariant. A
    script that fails in a run without any fault or reordering ends the search with an error instead.

    Args:
        command: Its command line. Files beside the target that it names are copied to the node.
        ready: A regular expression for the line that it prints when it is set up. Faults begin only after
            that line.
        within: The virtual seconds in which it has to end, counted from the end of the last fault.
        options: Further fields of `demi.Server`, such as `environment`, `files` or `fatal`.
    """
    for name in options.keys() - SCRIPT_FIELDS:
        known = ("ready", "within", *SCRIPT_FIELDS)
        raise TargetError(
            f"a script has no option called {name!r}",
            where=user_line(),
            remedy=nearest(name, known),
        )
    if isinstance(within, bool) or not isinstance(within, int | float) or not 0 < within < inf:
        remedy = "give a number of virtual seconds, as in within=300"
        raise TargetError(f"within={within!r}"[:200], where=user_line(), remedy=remedy)
    if not isinstance(command, str | list | tuple) or not split_command(command):
        remedy = 'as in demi.script("python client.py")'
        raise TargetError(
            f"the command of a script is {command!r}"[:200], where=user_line(), remedy=remedy
        )
    if ready:
        options["shows"] = {**options.get("shows", {}), READY: ready}
    if loading := with_agent(split_command(command)):
        command = loading
        options["files"] = {**options.get("files", {}), AGENT_FILE: agent_source()}
    return ClientScript(command, ends=True, within=within, **options)


class Roles:
    """Sorts the programs of a target into ready-made servers, scripts, and those that start later."""

    def __init__(self, programs: Mapping[str, Server]) -> None:
        self._programs = programs
        self.servers = {
            name: program
            for name, program in programs.items()
            if isinstance(program, ReadyMadeServer)
        }
        self.scripts = {
            name: program for name, program in programs.items() if isinstance(program, ClientScript)
        }
        others = [name for name, one in programs.items() if one.words and name not in self.servers]
        self.late = others if self.servers else []
        """The programs that start once the servers are ready."""

    def with_addresses(self) -> dict[str, Server]:
        """Return the programs with the variables that name the servers. Of two alike, the first counts."""
        variables = {
            variable: value.replace("{host}", f"{{{name}}}")
            for name, server in reversed(self.servers.items())
            for variable, value in server.client_environment.items()
        }
        return {
            name: replace(program, environment={**variables, **program.environment})
            if variables and name not in self.servers
            else program
            for name, program in self._programs.items()
        }

    def readiness(self) -> list[Readiness]:
        """Return the checks that the servers, and then the other programs, become ready."""
        clients = dict.fromkeys((*self.late, *self.scripts))
        announcing = [name for name in clients if READY in self._programs[name].shows]
        checks = [self._readiness("servers_ready", [*self.servers])] if self.servers else []
        if self.late or announcing:
            checks.append(self._readiness("programs_ready", announcing))
        if any(
            {*one.depends_on.values()} - {STARTED} or (one.image and one.healthcheck)
            for one in self._programs.values()
        ):
            judge = Property("services_ready", "the services start", _waiting_service, "")
            checks.append(Readiness(judge, READY_SECONDS))
        return checks

    def _readiness(self, name: str, nodes: Sequence[str]) -> Readiness:
        patterns = {node: self._programs[node].shows[READY] for node in nodes}
        judge = Property(name, "the programs become ready", partial(_unready, patterns), "")
        return Readiness(
            judge, READY_SECONDS, has_begun=lambda view: all(view[node] for node in nodes)
        )

    def conditions(self) -> dict[str, Callable[[View], bool]]:
        """Return the conditions that `prefix` waits for. Settings may change the programs, so the names
        include what is awaited.
        """
        awaited = {name: one.shows.get(READY) for name, one in self._programs.items()}
        return {f"{check.name} {awaited}": check.holds for check in self.readiness()}

    def prefix(self) -> list[Item]:
        """Return the waits and starts with which every run begins."""
        waits: list[Item] = [Wait(condition=name) for name in self.conditions()]
        return [*waits[:1], *map(start, self.late), *waits[1:]]

    def obligations(self) -> list[Obligation]:
        """Return the obligation that the scripts end, if there are any."""
        if not self.scripts:
            return []
        judge = Property(SCRIPTS_END, "every script ends", partial(_running, [*self.scripts]), "")
        limit = max(one.within for one in self.scripts.values())
        # The state of a process is its whole history, so it never repeats and no loop can be seen.
        return [Obligation(judge, loops=False, limit_seconds=limit, awaits_repairs=True)]


def _unready(patterns: Mapping[str, str], view: View) -> str | None:
    """Describe the first of some nodes that has neither printed a line with its pattern nor ended."""
    for name, pattern in patterns.items():
        lines = view.printed(name)  # The state is not used, since an observer may replace it.
        if not (view.has_finished(name) or any(re.search(pattern, line) for line in lines)):
            last = " / ".join(lines[-3:]) or "nothing"
            return f"{name} has printed no line with {pattern!r}, but {last[-400:]}"
    return None


def _waiting_service(view: View) -> str | None:
    """Describe a service that waits for another one, or for its own health check."""
    for name in view.names:
        lines = (line for line in reversed(view.printed(name)) if line.startswith((WAITS, IS_UP)))
        if (last := next(lines, IS_UP)) != IS_UP:
            return f"{name} waits for {last.removeprefix(WAITS)}"
    return None


def _running(scripts: Sequence[str], view: View) -> Detail | None:
    """Describe the scripts that are up and have not ended."""
    names = tuple(name for name in scripts if view[name] and not view.has_finished(name))
    verb = "has" if len(names) == 1 else "have"
    return Detail(names, f"{' and '.join(names)} {verb} not ended") if names else None
