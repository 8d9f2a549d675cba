"""Describe a web application with its database servers and workers, all run as traced processes.

The database URLs in the application's configuration determine which servers are started. Each host name
becomes a node and `localhost` is shared, so the application needs no change and cannot reach a real database.
Clients are programs of their own (`http_client.py`).
"""

from __future__ import annotations

import json
import re
import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

from demi.authoring.builder import TargetBuilder
from demi.authoring.programs import processes_in
from demi.core.errors import TargetError
from demi.core.events import External, Kind, valid_node_name
from demi.core.target import Choice, Config, Profile, Scope, Target
from demi.core.world import World
from demi.importers.api_document import read_api_document
from demi.interpose.processes.programs.launch import missing
from demi.interpose.processes.programs.program import Server, split_command
from demi.servers.data_folders import Data
from demi.servers.databases import DATABASES, DatabaseAddress, database_kind
from demi.webapp.config import CLIENTS, OPTIONAL_SETTINGS, RULES, SETTINGS, SINCE
from demi.webapp.loading import is_shell_hook, is_sql_hook
from demi.webapp.multiprocess.effects import EFFECTS, add_effects_node
from demi.webapp.multiprocess.environment import programs_in, sockets_in
from demi.webapp.multiprocess.project import (
    after_listening,
    base_environment,
    copy_project,
    find_root,
    in_subfolder,
    is_server_command,
    server_command,
    with_preparation,
)
from demi.webapp.multiprocess.recorded import ORDERS, RecordedSerialCheck, looks_into
from demi.webapp.routes import not_tried
from demi.webapp.setup_files import read_sql_file

_CLIENT = "http_client.py"


@dataclass(frozen=True, slots=True)
class DatabaseNode:
    """A database node of a deployment: its kind of server, initial data and port (0 for the default)."""

    kind: str
    data: Data
    port: int = 0


@dataclass(frozen=True, slots=True)
class SetupScript:
    """An SQL file of `--setup`, and the command that runs it on the set-up node."""

    name: str
    """The name of its copy in that node's folder."""
    content: bytes
    command: Sequence[str]


@dataclass(frozen=True)
class Deployment:
    """A web application with its database servers and workers.

    Attributes:
        servers: All nodes except the clients.
        service: The node that receives the requests.
        databases: The nodes whose rows are compared and restored.
        document: Its OpenAPI document; with None, the application is asked for it.
        one_machine: Whether all nodes share one loopback interface.
    """

    servers: Mapping[str, Server]
    service: str
    databases: Mapping[str, DatabaseNode]
    document: Mapping[str, object] | None = None
    folder: Path = field(default_factory=Path)
    one_machine: bool = True
    subfolder: Path = field(default_factory=Path)
    """Where the project lies in the folder of its nodes."""
    workers: tuple[str, ...] = ()
    """The nodes that run background jobs."""
    other_services: tuple[str, ...] = ()
    """Further nodes that serve HTTP. They get the requests of their own API documents."""
    setup: Mapping[str, SetupScript] = field(default_factory=dict)
    """The SQL files of `--setup` by their path. They are run once the application has started."""
    crashes: tuple[str, ...] = ()
    """The nodes that a search crashes after each write."""
    reason: str = ""
    """Why the application does not run inside demi, if that is not a database server."""
    is_guess: bool = False
    """Whether only the project's drivers suggest these databases. A search first tries without them."""

    @property
    def services(self) -> tuple[str, ...]:
        """All nodes that receive requests."""
        return self.service, *self.other_services

    @property
    def has_own_server(self) -> bool:
        """Whether the application is served by demi's own `server.py`."""
        return is_server_command(self.servers[self.service].words)

    def describe(self) -> str:
        """Return a phrase that says with which database servers and workers the application runs as a
        process, and why.
        """
        beside = [
            name if name == node.kind else f"{node.kind} as {name}"
            for name, node in self.databases.items()
        ]
        text = "the application runs as a process"
        if self.is_guess:
            text += f", and gets demi's own {', '.join(beside)} only if it turns out to need that"
        elif beside:
            text += f" beside demi's own {', '.join(beside)}"
        else:
            text += " without a database server"
        text += f", together with {', '.join(self.other_services)}" if self.other_services else ""
        text += f", with the workers {', '.join(self.workers)}" if self.workers else ""
        return text + (f", because {self.reason}" if self.reason else "")

    @property
    def place(self) -> str:
        """The `module:attribute` of a Python application that its own command serves, or ""."""
        said = "" if self.has_own_server else " ".join(self.servers[self.service].words)
        # An address such as `127.0.0.1:8000` has a colon too, but no name begins with a digit.
        application = r"(?!\d)[\w.]+:(?!\d)[\w.()]+(?![\w.()/:])"
        named = re.search(
            rf"(?:uvicorn|gunicorn|hypercorn|flask).*?\s(?!unix:)({application})", said, re.S
        )
        if named:
            return named[1] + "()" * ("--factory" in said)
        if module := re.search(r"flask.*?--app[ =](\w[\w.]*?)(?:\.py)?\s", said):
            return f"{module[1]}:app"
        script = re.search(r"python[\d.]*\s+([\w/]+)\.py\b", said)
        return f"{script[1].replace('/', '.')}:app" if script and script[1] != "manage" else ""

    @property
    def module(self) -> str:
        """The dotted name of the module of a Python application, or "" if its command does not say."""
        words = list(self.servers[self.service].words)
        place = words[words.index("serve") + 1] if self.has_own_server else self.place
        return place.partition(":")[0]

    def routes(self) -> list[str]:
        """Return the command that prints a Python application's API document."""
        program = next(
            (word for word in self.servers[self.service].words if word.startswith("/")), ""
        )
        beside = Path(program).parent / "python"
        python = str(beside) if program and beside.exists() else sys.executable
        return in_subfolder(server_command(python, "document", self.place), self.subfolder)

    @property
    def started(self) -> Target:
        """The target that a search runs: with clients that can query the databases, and no invariants."""
        return self._built(CLIENTS, self.databases).target

    def world(self, config: Config) -> World:
        """Build the world for a recorded run, with the clients and stores that it used."""
        recorded = json.loads(config.get(ORDERS) or "{}")
        clients = CLIENTS[: recorded.get("clients", len(CLIENTS))]
        made = self._built(clients, recorded.get("databases", ())).target
        return made.make({name: config[name] for name in made.unlisted if name in config})

    def _built(
        self, clients: Sequence[str], looked_into: Sequence[str] | Mapping[str, object]
    ) -> TargetBuilder:
        """Return the builder of all nodes: the servers, `clients`, and a client for each store to read."""
        why, _ = missing()
        if why:  # black boxes would reach real servers
            raise TargetError(f"an application cannot be run beside its database here: {why}")
        host = "127.0.0.1" if self.one_machine else f"{{{self.service}}}"
        program = Path(__file__).with_name(_CLIENT).read_text("utf-8")
        # Two services may listen at the same port, so each is reached by its own address.
        named = [self.service, *self.other_services] if self.other_services else []
        hosts = [
            f"{{{self.service}}}" if named else host,
            *(f"{name}={{{name}}}" for name in named),
        ]
        client = Server([sys.executable, "-I", "-S", _CLIENT, *hosts], files={_CLIENT: program})
        first = {
            name: self.servers[name] for name in self.databases
        }  # they listen when others start
        own = {
            name: replace(server, private_files=True, shared_folders=("/",))
            for name, server in self.servers.items()
            if name not in first
        }
        nodes: dict[str, Server] = {**first, **own, **dict.fromkeys(clients, client)}
        if looked_into is self.databases and self.place:  # only a hunt asks for them
            served = nodes[self.service]
            nodes[ROUTES] = replace(served, command="")
        if self.setup:
            files = {script.name: script.content for script in self.setup.values()}
            nodes[SETUP_NODE] = Server(environment=base_environment(), files=files)
        stores = [name for name in looked_into if name != EFFECTS]
        for name in stores:
            stored = self.databases[name]
            words = database_kind(stored.kind).asking(f"{{{name}}}", stored.port, stored.data)
            nodes[looks_into(name)] = Server(words, shows={"rows": r"^\{.*\}$"})
        nodes = add_effects_node(nodes, self.service, [*self.servers], self.databases)
        stores.append(EFFECTS)
        made = processes_in(
            self.folder, "stack", nodes, None, "ordered", {}, one_machine=self.one_machine
        )
        made.input(*clients, request=[PLACEHOLDER_REQUEST])(ask)
        # An input is declared once, for all nodes that take it.
        made.input(*map(looks_into, stores), line=[""])(look)
        if runners := [
            name for name in (ROUTES, SETUP_NODE) if name in nodes and name not in self.servers
        ]:
            made.input(*runners, command=[[""]])(run)
        return made


def run(command: list[str]) -> list[str]:
    """The input that runs a command on a helper node."""
    return command


ROUTES = "routes"
SERVICE = "api"
SETUP_NODE = "setup"
_SQL_SERVERS = ("postgres", "mariadb", "mysql")
PLACEHOLDER_REQUEST = {"method": "GET", "path": "/", "port": 8000}
STEPS = 100_000  # of a run: servers look at their clocks


def deployment_target(
    name: str,
    stack_of: Callable[[Config], Deployment],
    project: Path,
    settings: Mapping[str, object] = MappingProxyType({}),
) -> Target:
    """Return the target of a deployment, in which each run starts all servers.

    Args:
        name: The name of the target.
        stack_of: Returns the deployment for a configuration.
        project: The application's folder.
        settings: Further settings besides `api`, `login` and `skip`.
    """

    def look_in(draw: object, names: object, number: int) -> list[External]:
        """Return a placeholder request as the only generated input."""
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
        rules=(RULES,),
        unlisted=(ORDERS, *(name for name in OPTIONAL_SETTINGS if name not in settings)),
        files=programs_in(project),
        scope=Scope(
            lambda config: [stack_of(config).describe(), *not_tried(sockets_in(project))],
            lambda config, seed, runs: "",
        ),
        pipeline="deviations",
        started=lambda config: _documented(stack_of(config), config),
    )


def _documented(stack: Deployment, config: Config) -> Deployment:
    """Return the deployment with the API document that the `api` setting names, if any."""
    if not config.get("api"):
        return stack
    return replace(stack, document=read_api_document(Path(config["api"]), config.get("host", "")))


def ask(request: dict[str, object]) -> dict[str, object]:
    """The input that makes a client send a request, in the form that `http_client.py` reads."""
    return request


def look(line: str) -> str:
    """The input that sends one query to a database's client."""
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
    """Return the target of an application that a command starts; see `stack_of`."""
    stack = stack_of(split_command(command), folder, addresses, environment or {}, document)
    return deployment_target(name, lambda config: stack, folder)


def stack_of(
    words: Sequence[str],
    folder: Path,
    addresses: Sequence[str],
    environment: Mapping[str, str],
    document: Mapping[str, object] | None = None,
    *,
    workers: Sequence[str] = (),
    hooks: Sequence[str] = (),
) -> Deployment:
    """Return the deployment of an application that a command starts in a folder.

    Args:
        words: The command.
        folder: The project.
        addresses: The URLs of its databases, such as `postgresql://ann:secret@localhost/shop`.
        environment: Its variables.
        document: Its OpenAPI document; without one, the application is asked.
        workers: The commands of its background workers.
        hooks: The values of `--setup`.

    Raises TargetError for a server that is unknown or not installed.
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
        node: database_kind(database.kind).server(database.data, port=database.port)
        for node, database in databases.items()
    }
    has_sql_server = any(node.kind in _SQL_SERVERS for node in databases.values())
    sql_files = [
        hook
        for hook in hooks
        if is_sql_hook(hook) and (has_sql_server or not is_server_command(words))
    ]
    others = [hook for hook in hooks if hook not in sql_files]
    for hook in filter(
        is_sql_hook, others
    ):  # The application's process runs it, and cannot explain.
        read_sql_file(folder, hook)
    if is_server_command(words):  # it runs Python hooks itself, with the application imported
        words = [*words, *(hook for hook in others if not is_shell_hook(hook))]
        others = [hook for hook in others if is_shell_hook(hook)]
    commands = [
        f"python {shlex.quote(hook)}" if hook.endswith(".py") and " " not in hook else hook
        for hook in others
    ]
    root = find_root(folder)
    subfolder = folder.resolve().relative_to(root)
    words = when_ready(
        in_subfolder(with_preparation(words, folder, commands), subfolder), databases
    )
    variables = {**base_environment(), **environment}
    servers[SERVICE] = Server(words, environment=variables, folder=copy_project(folder, root))
    deployment = Deployment(servers, SERVICE, databases, document, folder, subfolder=subfolder)
    return with_workers_and_hooks(deployment, workers, sql_files, subfolder)


def _stored_in(given: Sequence[DatabaseAddress]) -> DatabaseNode:
    """Return one database node for all addresses of a host; the first names the database to compare."""
    first = given[0]
    data = first.data if first.data.database else replace(first.data, database="app")
    users = {database.data.user for database in given} - {data.user, "", "postgres"}
    names = {database.data.database for database in given} - {data.database, "", "postgres"}
    more = [f'create role "{user}" superuser login' for user in sorted(users)]
    more += [f'create database "{name}"' for name in sorted(names)]
    if more and first.kind == "postgres":
        data = replace(data, schema="; ".join(more))
    return DatabaseNode(first.kind, data, first.port)


def when_ready(words: Sequence[str], databases: Mapping[str, DatabaseNode]) -> list[str]:
    """Return a command that waits for the databases that do not listen after their first step."""
    slow = {name: node for name, node in databases.items() if database_kind(node.kind).slow}
    ports = {name: node.port or database_kind(node.kind).port for name, node in slow.items()}
    return after_listening(words, [f"{{{name}}}:{port}" for name, port in ports.items()])


def with_workers_and_hooks(
    deployment: Deployment,
    workers: Sequence[str],
    sql_files: Sequence[str],
    subfolder: Path = Path(),
) -> Deployment:
    """Add the commands of `--worker`, which run like the service, and the SQL files of `--setup`."""
    service = deployment.servers[deployment.service]
    names = [
        name for number in range(1, 100) if (name := f"worker{number}") not in deployment.servers
    ]
    commands = (in_subfolder(split_command(command), subfolder) for command in workers)
    added = {
        name: replace(service, command=when_ready(words, deployment.databases))
        for name, words in zip(names, commands, strict=False)
    }
    return replace(
        deployment,
        servers={**deployment.servers, **added},
        workers=(*deployment.workers, *added),
        setup={
            file: _sql_script(deployment, file, f"{number}.sql")
            for number, file in enumerate(sql_files, 1)
        },
    )


def _sql_script(deployment: Deployment, file: str, copy: str) -> SetupScript:
    """Return an SQL file with the command that sends its `copy` to the deployment's first SQL server."""
    content = read_sql_file(deployment.folder, file).encode()  # In a text, braces would name nodes.
    for name, node in deployment.databases.items():
        if node.kind in _SQL_SERVERS:
            client = database_kind(node.kind).asking(f"{{{name}}}", node.port, node.data)
            return SetupScript(copy, content, ["sh", "-c", f"{shlex.join(client)} < {copy} 2>&1"])
    raise TargetError(
        "the SQL file of --setup cannot be run, because demi starts no SQL server for this"
        " application",
        where=f"--setup {file}",
        remedy=f"name one with --with postgres, or give a command: --setup 'sqlite3 FILE < {file}'",
    )
