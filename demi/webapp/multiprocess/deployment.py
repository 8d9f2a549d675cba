"""Applications that are started by hand, beside the servers that keep their state: `demi fuzz compose.yaml`.

An application says itself which servers it needs, by their addresses; so nothing has to be
set up for it, but a world in which these addresses lead to such servers.  A host is the name of a node, and
`localhost` is shared by all.  Nothing else can be reached, whatever addresses its files have.

Clients are programs of their own (`http_client.py`).  What they are answered is judged by the service itself:
some order of the requests, one after the other, must give it (`demi/history/serial.py`).  The orders that
were tried are kept in the setting `orders` of a trace, so that a replay need not try them again.

Not here: what clients ask (`demi/webapp/scenarios.py`), the hunt, which starts all this once (`demi/fuzzer`).
"""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from types import MappingProxyType
from typing import Any

from demi.authoring.builder import TargetBuilder
from demi.authoring.programs import processes_in
from demi.confinement.scratch import ScratchFolder
from demi.core.errors import EnvironmentFailure, TargetError
from demi.core.events import External, Kind, valid_node_name
from demi.core.target import Choice, Config, Profile, Scope, Target
from demi.core.world import World
from demi.importers.api_document import read_api_document
from demi.interpose.processes.launch import missing
from demi.interpose.processes.program import Server, split_command
from demi.servers.data_folders import Data
from demi.servers.databases import DATABASES, DatabaseAddress, database_kind
from demi.webapp.config import CLIENTS, REQUEST_SETTINGS, SETTINGS, SINCE
from demi.webapp.multiprocess.environment import programs_in, sockets_in
from demi.webapp.multiprocess.recorded import ORDERS, RecordedSerialCheck, looks_into
from demi.webapp.routes import not_tried

_CLIENT = "http_client.py"


@dataclass(frozen=True, slots=True)
class DatabaseNode:
    """A node that is a database: of which kind, and what its first database is."""

    kind: str
    data: Data
    port: int = 0


@dataclass(frozen=True)
class Deployment:
    """An application with its servers.

    servers: all nodes but the clients.  service: the node that is asked.  databases: those whose rows are
    compared and put back.  document: OpenAPI; None: the service is asked for it.  one_machine: see
    `demi.processes`.
    """

    servers: Mapping[str, Server]
    service: str
    databases: Mapping[str, DatabaseNode]
    document: Mapping[str, Any] | None = None
    folder: Path = field(default_factory=Path)
    one_machine: bool = True

    @property
    def place(self) -> str:
        """Where an application in Python is, as in `shop:app`; "" for any other."""
        said = " ".join(self.servers[self.service].words)
        named = re.search(
            r"(?:uvicorn|gunicorn|hypercorn|flask|wsgiref).*?\s([\w.]+:[\w.()]+)", said, re.S
        )
        if named:
            return named[1] + "()" * ("--factory" in said)
        script = re.search(r"python[\d.]*\s+([\w/]+)\.py\b", said)
        return f"{script[1].replace('/', '.')}:app" if script and script[1] != "manage" else ""

    def routes(self) -> list[str]:
        """The command that prints the document of such an application; it runs beside the databases, too."""
        program = next((one for one in self.servers[self.service].words if one.startswith("/")), "")
        beside = Path(program).parent / "python"
        python = str(beside) if program and beside.exists() else sys.executable
        return [python, "-c", _PRINT_ROUTES, str(Path(__file__).parents[2]), self.place]

    @property
    def started(self) -> Target:
        """The target of a hunt, with clients that look into the databases, and nothing that judges."""
        return self._built(CLIENTS, self.databases).target

    def world(self, config: Config) -> World:
        """One that starts all servers for a run, with the clients that a recorded run has."""
        recorded = json.loads(config.get(ORDERS) or "{}")
        clients = CLIENTS[: recorded.get("clients", len(CLIENTS))]
        made = self._built(clients, recorded.get("databases", ())).target
        return made.make({name: config[name] for name in made.unlisted if name in config})

    def _built(
        self, clients: Sequence[str], looked_into: Sequence[str] | Mapping[str, Any]
    ) -> TargetBuilder:
        why, _ = missing()
        if why:  # black boxes would reach real servers
            raise TargetError(f"an application cannot be run beside its database here: {why}")
        host = "127.0.0.1" if self.one_machine else f"{{{self.service}}}"
        program = Path(__file__).with_name(_CLIENT).read_text("utf-8")
        client = Server([sys.executable, "-I", "-S", _CLIENT, host], files={_CLIENT: program})
        first = {
            name: self.servers[name] for name in self.databases
        }  # they listen when others start
        own = {
            name: replace(server, private_files=True)
            for name, server in self.servers.items()
            if name not in first
        }
        nodes: dict[str, Server] = {**first, **own, **dict.fromkeys(clients, client)}
        if looked_into is self.databases and self.place:  # only a hunt asks for them
            served = nodes[self.service]
            nodes[ROUTES] = replace(served, command="")
        for name in looked_into:
            stored = self.databases[name]
            words = database_kind(stored.kind).asking(f"{{{name}}}", stored.port, stored.data)
            nodes[looks_into(name)] = Server(words, shows={"rows": r"^\{.*\}$"})
        made = processes_in(
            self.folder, "stack", nodes, None, "ordered", {}, one_machine=self.one_machine
        )
        made.input(*clients, request=[PLACEHOLDER_REQUEST])(ask)
        if looked_into:  # an input is declared once, for all nodes that take it
            made.input(*map(looks_into, looked_into), line=[""])(look)
        if ROUTES in nodes:
            made.input(ROUTES, command=[[""]])(run)
        return made


def run(command: list[str]) -> list[str]:
    """A command beside the service."""
    return command


ROUTES = "routes"
_PRINT_ROUTES = """
import importlib, json, sys, types
sys.path.insert(0, "")
for name, folder in (("demi", ""), ("demi.core", "/core"), ("demi.webapp", "/webapp")):
    sys.modules[name] = types.ModuleType(name)
    sys.modules[name].__path__ = [sys.argv[1] + folder]
module, _, path = sys.argv[2].partition(":")
app = importlib.import_module(module)
for name in path.split("."):
    app = getattr(app, name.removesuffix("()"))
    app = app() if name.endswith("()") else app
print(json.dumps(importlib.import_module("demi.webapp.routes").document_of(app), default=str), flush=True)
"""
"""Reads routes with the interpreter of the application, which need not have what demi needs."""
PLACEHOLDER_REQUEST = {"method": "GET", "path": "/", "port": 8000}
STEPS = 100_000  # of a run: servers look at their clocks


def deployment_target(
    name: str,
    stack_of: Callable[[Config], Deployment],
    project: Path,
    settings: Mapping[str, Any] = MappingProxyType({}),
) -> Target:
    """The target that every command works on; each of its runs begins with a start of all servers.

    settings: those besides `api` (a file with the document), `login` (USER:PASSWORD) and `skip` (a pattern of
    requests that no client sends).  project: the folder of the application.
    """

    def look_in(draw: Any, names: Any, number: int) -> list[External]:
        return [External(Kind.INJECT, (CLIENTS[0],), "ask", {"request": PLACEHOLDER_REQUEST})]

    profile = Profile(
        choices=(Choice("ask", 1.0, look_in),),
        items=(1, 1),
        steps=STEPS,
        strategy="switch",
        interruptions=0,
    )
    return Target(
        name,
        "a service and its databases",
        make=lambda config: stack_of(config).world(config),
        invariants=lambda config: [RecordedSerialCheck(config)],
        profile=lambda config: profile,
        defaults={**SETTINGS, **settings},
        since=SINCE,
        unlisted=(ORDERS, *REQUEST_SETTINGS),
        files=programs_in(project),
        scope=Scope(lambda config: not_tried(sockets_in(project)), lambda config, seed, runs: ""),
        pipeline="deviations",
        started=lambda config: _documented(stack_of(config), config),
    )


def _documented(stack: Deployment, config: Config) -> Deployment:
    """The stack with the document that a setting names."""
    if not config.get("api"):
        return stack
    return replace(stack, document=read_api_document(Path(config["api"]), config.get("host", "")))


def ask(request: dict[str, Any]) -> dict[str, Any]:
    """A request, as `http_client.py` reads it."""
    return request


def look(line: str) -> str:
    """A question to a database."""
    return line


# ---- an application by its command


def application(
    name: str,
    command: str | Sequence[str],
    folder: Path,
    addresses: Sequence[str],
    environment: Mapping[str, str] | None = None,
    document: Mapping[str, Any] | None = None,
) -> Target:
    """The target of an application; see `stack_of`."""
    stack = stack_of(split_command(command), folder, addresses, environment or {}, document)
    return deployment_target(name, lambda config: stack, folder)


def stack_of(
    words: Sequence[str],
    folder: Path,
    addresses: Sequence[str],
    environment: Mapping[str, str],
    document: Mapping[str, Any] | None = None,
) -> Deployment:
    """An application that a command starts in its folder, and the servers that it looks for.

    addresses: of its databases, as it has them: `postgresql://ann:secret@localhost/shop`.  environment: what
    it finds besides the usual.  document: OpenAPI; None: the service is asked for it.
    Raises TargetError for a server that is not installed, or is none that demi knows.
    """
    found: dict[str, list[DatabaseAddress]] = {}
    for text in addresses:
        address = DatabaseAddress.of(text)
        if address is None:
            raise TargetError(
                f"no server is known for {text.partition('://')[0]}://",
                remedy=f"known: {', '.join(sorted(DATABASES))}",
            )
        local = address.host == "localhost" or not valid_node_name(address.host)
        found.setdefault(address.kind if local else address.host, []).append(address)
    databases = {node: _stored_in(given) for node, given in found.items()}
    servers = {
        node: database_kind(one.kind).server(one.data, port=one.port)
        for node, one in databases.items()
    }
    found_there = {**base_environment(), **environment}
    words = when_ready(with_migrations(words, folder), databases)
    servers[SERVICE] = Server(words, environment=found_there, folder=copy_project(folder))
    return Deployment(servers, SERVICE, databases, document, folder)


def _stored_in(given: Sequence[DatabaseAddress]) -> DatabaseNode:
    """One server for all addresses of its host; the first says whose rows are compared."""
    first = given[0]
    data = first.data if first.data.database else replace(first.data, database="app")
    users = {one.data.user for one in given} - {data.user, "", "postgres"}
    names = {one.data.database for one in given} - {data.database, "", "postgres"}
    more = [f'create role "{one}" superuser login' for one in sorted(users)]
    more += [f'create database "{one}"' for one in sorted(names)]
    if more and first.kind == "postgres":
        data = replace(data, schema="; ".join(more))
    return DatabaseNode(first.kind, data, first.port)


def with_migrations(words: Sequence[str], folder: Path) -> list[str]:
    """A command that makes the tables first, where a project has migrations and it does not do so itself."""
    said = " ".join(words)
    beside = os.path.dirname(words[0]) + "/" if words[0].startswith("/") else ""
    if (folder / "alembic.ini").is_file():
        first = f"{beside}alembic upgrade head"
    elif (folder / "manage.py").is_file():
        first = f"{beside}python manage.py migrate --noinput"
    else:
        return [*words]
    if re.search(r"alembic|migrate|\.sh\b", said):
        return [*words]
    return ["sh", "-c", f'{first}; exec "$0" "$@"', *words]


def when_ready(words: Sequence[str], databases: Mapping[str, DatabaseNode]) -> list[str]:
    """A command that waits for databases which do not listen in their first step."""
    late = [
        f"{{{node}}}:{one.port or database_kind(one.kind).port}"
        for node, one in databases.items()
        if database_kind(one.kind).slow
    ]
    if not late:
        return [*words]
    return [sys.executable, "-I", "-S", "-c", _WAIT, str(len(late)), *late, *words]


SERVICE = "api"
_WAIT = """
import os, socket, sys, time
late = int(sys.argv[1])
for place in sys.argv[2 : 2 + late]:
    host, _, port = place.rpartition(":")
    while True:
        try:
            socket.create_connection((host, int(port))).close()
            break
        except OSError:
            time.sleep(0.5)
os.execvp(sys.argv[2 + late], sys.argv[2 + late :])
"""
"""Starts a program when others listen: their number, each as HOST:PORT, and the command."""


def base_environment() -> dict[str, str]:
    """What each application finds.  PATH: what it calls may be installed beside demi."""
    path = os.pathsep.join([os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)])
    return {"PATH": path, "PYTHONUNBUFFERED": "1"}


_LEFT_OUT = (
    ".git", ".hg", "__pycache__", ".tox", ".nox", ".mypy_cache", ".pytest_cache", ".ruff_cache", ".demi",
    "traces",
)  # fmt: skip
_LINKED = "node_modules", ".venv", "venv"  # packages, which are many files and are only read


def copy_project(folder: Path) -> str:
    """The folder of a node that begins with the files of a project."""
    return str(_sources(folder.resolve()))


@cache
def _sources(folder: Path) -> Path:
    """A copy of a project for each start to copy, without what it does not need."""
    made = ScratchFolder("demi-sources-").path  # It holds `.env`, so it must not outlast a kill.
    leave = shutil.ignore_patterns(*_LEFT_OUT, *_LINKED)
    try:
        shutil.copytree(folder, made, symlinks=True, ignore=leave, dirs_exist_ok=True)
    except OSError as error:
        raise EnvironmentFailure.from_os_error("copy the project", error, str(made)) from None
    for name in _LINKED:
        if (folder / name).is_dir():
            (made / name).symlink_to(folder / name)
    return made
