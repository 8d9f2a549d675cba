"""Turn a Docker Compose file into a target of processes: `demi fuzz compose.yaml`.

A Compose service is a command with an environment and a folder, so the file can be run wherever its
programs are installed. What only demi needs goes under `x-demi`, which Compose ignores, with the field
names of `servers/toml_targets.py`:

    services:
      server: { image: "redis:7", command: redis-server --port 6379 }
    x-demi:
      servers: { c1: {} }      # a client, or more about a service
      inputs: { add: { to: [c1], run: "redis-cli -h server incr x" } }

With `images: [images.tar]` there, each service runs from its image instead. The user is told what is ignored.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Any

from demi.authoring.builder import TargetBuilder
from demi.authoring.command_folder import CLIENTS, find_image_commands, with_image_commands
from demi.core.errors import TargetError, nearest
from demi.core.target import Target
from demi.interpose.processes.assertions import OUTPUT_FILE, OUTPUT_VARIABLE
from demi.interpose.processes.programs.containers import with_images
from demi.interpose.processes.programs.program import Server
from demi.servers.compose_config import (
    ComposeService,
    Config,
    Table,
    environment_of,
    found_at,
    read_config,
)
from demi.servers.compose_services import (
    FOR_ALL,
    container_fields,
    describe_ignored,
    expand_replicas,
    image_of,
    nodes_of,
    paths_of,
    service_fields,
)
from demi.servers.databases import DATABASES
from demi.servers.images import data_of, image_name, program_in, server_of, source_in
from demi.servers.toml_targets import TargetFile
from demi.webapp.config import SETUP, WORKER, lines_of_setting
from demi.webapp.loading import is_sql_hook
from demi.webapp.multiprocess.deployment import (
    DatabaseNode,
    Deployment,
    deployment_target,
    when_ready,
    with_workers_and_hooks,
)
from demi.webapp.multiprocess.project import base_environment, copy_project, with_preparation

OURS = "x-demi"
MAX_COMMAND_STEPS = 20_000  # A guess. The start of a cluster counts, too.
_ONCE = '"$0" "$@"; while :; do sleep 10000; done'
_BRACES = re.compile(r"(?<!\$)\{([\w.\-]+)\}")  # a service, or something that the program is to see


def read_compose(path: Path, shell: Mapping[str, str] = os.environ) -> tuple[TargetBuilder, str]:
    """Return the target of a Compose file and a note on what was ignored; raises TargetError."""
    return _Compose(path, shell).read()


def read_stack(path: Path, shell: Mapping[str, str] = os.environ) -> tuple[Target, str] | None:
    """Return the web test of a Compose file's service and database, and a note on what was ignored.

    The service is checked against its own sequential runs, so it needs no inputs or invariants. Returns
    None if the file has an `x-demi` section or no such service.
    """
    if read_config(path, OURS, shell).content.get(OURS):
        return None
    # The shell's variables often name a developer's own database.
    return _Compose(path, {}).stack()


def paths_named_by(path: Path) -> set[Path]:
    """Return the files and folders that a Compose file needs. A relative name begins with its folder."""
    config = read_config(path, OURS)
    if not (archives := (config.content.get(OURS) or {}).get("images")):
        return config.files
    names = archives if isinstance(archives, list) else [archives]
    relative = (str(name) for name in names if not os.path.isabs(str(name)))
    return paths_of(config) | {path.parent / name for name in relative}


class _Compose:
    """Builds targets from one Compose file."""

    def __init__(self, path: Path, shell: Mapping[str, str]) -> None:
        self._path = path
        self._folder = path.parent
        self._config: Config = read_config(path, OURS, shell)
        self._ours = dict(self._config.content.get(OURS) or {})
        self._services = self._config.services

    def read(self) -> tuple[TargetBuilder, str]:
        """Return the target that the services and `x-demi` define, and a note on what was ignored."""
        ours = self._ours
        config = self._config
        more = ours.get("servers") or {}
        for name in self._take_list("without"):
            if self._services.pop(name, None) is None:
                where = f"{os.path.relpath(self._path)}:{self._line_of_ours(('without',))}"
                raise TargetError(
                    f"there is no service {name}", where=where, remedy=nearest(name, self._services)
                )
        archives = ours["images"] = self._take_list("images")
        more = self._expand_replicas(more)
        contained = [
            name for name in self._services if archives and image_of(config, name, self._folder)
        ]
        self._check_programs(more, contained)
        servers = {
            name: {
                **service_fields(config, name),
                **(
                    container_fields(config, name, self._folder)
                    if name in contained
                    else self._server(service, more.get(name) or {})
                ),
                **(more.get(name) or {}),
            }
            for name, service in self._services.items()
        }
        for name, service in self._services.items():
            added = (more.get(name) or {}).get("environment")
            if isinstance(added, dict):
                servers[name]["environment"] = environment_of(service, config.variables) | added
        ours["servers"] = {**{name: entry or {} for name, entry in more.items()}, **servers}
        ours.setdefault("name", config.content.get("name", self._path.stem))
        commands = self._add_test_commands(contained)
        file = TargetFile(self._path, ours, self._line_of_ours)
        finish = partial(with_image_commands, commands=commands, nodes=[*ours["servers"]])
        made = file.target(finish) if commands else file.target()
        if archives:
            return made, "; ".join([*describe_ignored(config), *config.notes])
        given = config.left_out - FOR_ALL
        if all(
            {*(one.fields.get("deploy") or ())} <= {"replicas"} for one in self._services.values()
        ):
            given.discard("deploy")
        given |= {"image" for service in self._services.values() if service.fields.get("image")}
        left_out = [f"{', '.join(sorted(given))}: no container runs"] if given else []
        return made, "; ".join([*left_out, *config.notes])

    def _expand_replicas(self, more: Table) -> Table:
        """Make a node of each replica, for which all counts that `x-demi` says about its service."""
        services, workload = {*self._services}, self._ours.get("workload")
        expand_replicas(self._config)

        def nodes(name: str) -> list[str]:
            return nodes_of(self._config, name) if name in services else [name]

        if isinstance(workload, dict) and isinstance(given := workload.get("endpoints"), list):
            endpoints = [node for name in given for node in nodes(str(name))]
            self._ours["workload"] = {**workload, "endpoints": endpoints}
        if isinstance(faults := self._ours.get("faults"), dict):
            self._ours["faults"] = {
                kind: [node for name in how for node in nodes(str(name))]
                if isinstance(how, list)
                else how
                for kind, how in faults.items()
            }
        return {node: entry for name, entry in more.items() for node in nodes(name)}

    def _add_test_commands(self, contained: Sequence[str]) -> dict[str, list[str]]:
        """Return the test commands in the images of a file without other work, and add their clients."""
        ours = self._ours
        template = "".join(self._take_list("test_template"))
        if "workload" in ours or "inputs" in ours:
            return {}
        servers = ours["servers"]
        bare = {
            name: Server(image=str(servers[name]["image"]), images=ours["images"])
            for name in contained
        }
        commands = find_image_commands(with_images(bare, self._folder), template)
        if not commands:
            return {}
        for name in (name for name in CLIENTS if name in servers):
            raise TargetError(
                f"{name} is the name of a client that runs test commands", remedy="rename it"
            )
        tested = [
            name for name in servers if all(name != words[1] for words in commands.values())
        ] or [*servers]
        ours.setdefault("faults", {"cut": [*tested, CLIENTS[0]], "pause": tested})
        ours.setdefault("steps", MAX_COMMAND_STEPS)
        ours.setdefault("strategy", "deviate")
        ours.setdefault("timers", "ordered")
        servers |= {name: {} for name in CLIENTS}
        for server in servers.values():
            server["environment"] = {OUTPUT_VARIABLE: OUTPUT_FILE, **server.get("environment", {})}
        return commands

    def _take_list(self, key: str) -> list[str]:
        """Remove a key of `x-demi`, and return its value as a list."""
        given = self._ours.pop(key, [])
        return [*map(str, given if isinstance(given, list) else [given])]

    def stack(self) -> tuple[Target, str] | None:
        """Return the web test of the services with their databases and a note, or None."""
        databases = {
            name: DatabaseNode(kind.name, data_of(environment_of(entry, self._config.variables)))
            for name, entry in self._services.items()
            if not entry.fields.get("build")
            and (kind := DATABASES.get(image_name(entry.fields.get("image") or ""))) is not None
        }
        words = {
            name: found
            for name, entry in self._services.items()
            if name not in databases and (found := self._started_by(entry))
        }
        if self._ours or not databases or not words:
            return None
        asked = max(words, key=lambda name: self._likely(name, databases))
        self._check_is_web_service(asked, databases)
        workers = [name for name in words if name != asked and _is_worker(name, words[name])]
        others = [
            name
            for name in words
            if name not in (asked, *workers) and self._serves_api(name, databases)
        ]
        build = cache(partial(self._deployment, words, databases, tuple(workers)))
        started = build((asked, *others)).servers
        idle = [name for name in self._services if name not in started]
        reason = f"{asked} does not need them" if not others else "no web service needs them"
        said = [f"{', '.join(idle)}: not started, because {reason}"] * bool(idle)

        def deployment_of(config: Mapping[str, Any]) -> Deployment:
            """Return the deployment for some settings."""
            return _with_options(build((asked, *others)), config)

        name = self._config.content.get("name") or self._path.resolve().parent.name
        made = deployment_target(str(name), deployment_of, self._folder)
        return made, "; ".join([*said, *self._config.notes])

    def _deployment(
        self,
        words: Mapping[str, Sequence[str]],
        databases: Mapping[str, DatabaseNode],
        workers: tuple[str, ...],
        services: tuple[str, ...],
    ) -> Deployment:
        """Return the deployment of some web services with all that they need. `words` has the commands."""
        wanted = [*services, *(name for service in services for name in self._needed(service))]
        needed = [name for name in dict.fromkeys(wanted) if name in words and name not in workers]
        servers = {name: self._served(name, words[name], databases) for name in needed}
        for name in needed[1:]:  # what is done once, such as migrations, may end
            servers[name] = replace(
                servers[name], command=["sh", "-c", _ONCE, *servers[name].words]
            )
        servers |= {
            name: self._served(name, words[name], databases, is_worker=True) for name in workers
        }
        for name in databases:
            fields = self._installed(self._services[name]) or {
                "command": _words_of(self._services[name])
            }
            servers[name] = Server(**fields)
        return Deployment(
            servers, services[0], databases, workers=workers, other_services=services[1:]
        )

    def _serves_api(self, name: str, databases: Iterable[str]) -> bool:
        """Return whether a service publishes a port, and either uses a database or is built here."""
        is_no_page, uses_database, has_ports = self._likely(name, databases)
        is_own = bool(self._services[name].fields.get("build"))
        return has_ports and (uses_database or (is_own and is_no_page))

    def _check_is_web_service(self, name: str, databases: Collection[str]) -> None:
        """Raise TargetError if the best service with a command is a sidecar of one without a command."""
        services = self._config.content.get("services") or {}
        others = [other for other in self._services if other not in databases and other != name]
        published = [other for other in others if all(self._likely(other, databases))]
        if published and not (services.get(name) or {}).get("ports"):
            raise self._services[published[0]].wrong(
                f"the program of {published[0]} is in its image, which demi does not read",
                f"give the service a command, or run: demi fuzz 'COMMAND' --with {','.join(databases)}",
                "command",
            )

    def _started_by(self, service: ComposeService) -> list[str]:
        """Return a service's command or its Dockerfile's, without reload and worker options; [] if
        unknown.
        """
        words = [*(_words_of(service) or _program_in(service))]
        if "--workers" in words:  # one has all orders that several have, but for state in memory
            del words[(index := words.index("--workers")) : index + 2]
        return [
            re.sub(r"\s--(reload|workers[ =]\d+)\b", "", word)
            for word in words
            if word != "--reload"
        ]

    def _needed(self, name: str) -> list[str]:
        """Return the services that `name` depends on, transitively, and those that run migrations."""
        services = self._config.content.get("services") or {}
        found = [
            service for service in services if re.search("migrat|init", service) and service != name
        ]
        left = [name]
        while left:
            needs = (services.get(left.pop()) or {}).get("depends_on") or ()
            new = [
                needed_name
                for needed_name in needs
                if needed_name not in found and needed_name != name
            ]
            found = [*found, *new]
            left = [*left, *new]
        return found

    def _likely(self, name: str, databases: Iterable[str]) -> tuple[bool, bool, bool]:
        """Rank how likely a service is the web API: by its name, a database dependency, and
        published ports.
        """
        said = (self._config.content.get("services") or {}).get(name) or {}
        needs = set(said.get("depends_on") or ()) & set(databases)
        page = re.search("front|web-?ui|client|proxy|nginx|worker|celery|beat|migrat", name)
        return page is None, bool(needs), bool(said.get("ports"))

    def _served(
        self,
        name: str,
        words: Sequence[str],
        databases: Mapping[str, DatabaseNode],
        is_worker: bool = False,
    ) -> Server:
        """Return the `Server` for a service that is not a database; it starts once its databases listen."""
        service = self._services[name]
        environment = {**base_environment(), **environment_of(service, self._config.variables)}
        source = (self._path.parent / (self._source(service) or ".")).resolve()
        build = service.fields.get("build") or {}
        if build:
            source = source_in(source / build.get("dockerfile", "Dockerfile"), source)
        words = [_BRACES.sub(r"{{\1}}", word) for word in words]  # which the program is to see
        words = words if is_worker else with_preparation(words, source)
        return Server(
            when_ready(words, databases), environment=environment, folder=copy_project(source)
        )

    def _line_of_ours(self, fields: tuple[str, ...]) -> int:
        """Return the line of a target field, which may be under `x-demi` or under its service."""
        places = [(OURS, *fields), ("services", *fields[1:])][
            : 2 if fields[:1] == ("servers",) else 1
        ]
        return max(found_at(self._config.tree, place) for place in places)[1]

    def _check_programs(self, more: Table, contained: Collection[str]) -> None:
        """Raise TargetError listing all services whose command is known only to their image."""
        unknown = {
            name: _program_of(service)
            for name, service in self._services.items()
            if name not in contained
            and "command" not in (more.get(name) or {})
            and not self._has_program(service)
        }
        if not unknown:
            return
        is_single = len(unknown) == 1
        ways = ", ".join(f"{name}: {{ command: {hint} }}" for name, hint in unknown.items())
        raise self._services[next(iter(unknown))].wrong(
            f"{'the program of' if is_single else 'the programs of'} {', '.join(unknown)} "
            f"{'is in the image' if is_single else 'are in the images'}",
            "run `demi init compose` to use the images, or "
            f"name {'it' if is_single else 'them'}: {OURS}: {{ servers: {{ {ways} }} }}",
            "command",
        )

    def _has_program(self, service: ComposeService) -> bool:
        """Return whether a service's program is named in the file or is a known database server."""
        words = _words_of(service)
        return (bool(words) and not words[0].startswith("-")) or self._installed(
            service
        ) is not None

    def _installed(self, service: ComposeService) -> Table | None:
        """Return the `Server` fields for a service whose image is a known database server, else None."""
        if service.fields.get("entrypoint") or service.fields.get("build"):
            return None
        environment = environment_of(service, self._config.variables)
        try:
            return server_of(service.fields.get("image") or "", _words_of(service), environment)
        except TargetError as error:
            raise service.wrong(error.what, error.remedy, "image") from None

    def _server(self, service: ComposeService, more: Table) -> Table:
        """Return a service's `Server` fields, overridden by its `x-demi` entry `more`."""
        # The name of a service with several replicas is an alias, which has no single address.
        replicated = {f"{{{one.replica_of}}}" for one in self._services.values()}
        words = [
            _BRACES.sub(lambda found: found[1] if found[0] in replicated else found[0], word)
            for word in _words_of(service)
        ]
        words = [
            _BRACES.sub(
                lambda found: found[0] if found[1] in self._services else f"{{{found[0]}}}", word
            )
            for word in words
        ]
        environment = environment_of(service, self._config.variables)
        made = {"command": words, "environment": environment, "folder": self._source(service)}
        installed = None if "command" in more else self._installed(service)
        return {**made, **(installed or {}), **more}

    def _source(self, service: ComposeService) -> str:
        """Return the folder with a service's files: its build context or working directory, or ""."""
        context = (service.fields.get("build") or {}).get("context", "")
        for folder in (context, service.fields.get("working_dir") or ""):
            place = (self._folder / folder).resolve()
            if place.is_dir() and not self._folder.resolve().is_relative_to(place):
                return os.path.relpath(place, self._folder)
        return ""


def _is_worker(name: str, words: Sequence[str]) -> bool:
    """Return whether a service's name or command marks it as a background worker.

    Schedulers and dashboards are no workers: they act by the clock, not because of a request.
    """
    text = " ".join([name, *words]).lower()
    is_periodic = re.search(r"flower|dashboard|cron|(?<!-)\b(beat|scheduler)\b", text) is not None
    return (
        not is_periodic
        and re.search(r"worker\b(?!-)|\b(arq|dramatiq|huey\w*|consumer|qcluster)\b", text)
        is not None
    )


def _with_options(deployment: Deployment, config: Mapping[str, object]) -> Deployment:
    """Add the workers and SQL set-up files of `--worker` and `--setup` to a Compose deployment."""
    hooks = lines_of_setting(config, SETUP)
    for hook in (hook for hook in hooks if not is_sql_hook(hook)):
        raise TargetError(
            "with a Compose file, --setup takes only SQL files",
            where=f"--setup {hook}",
            remedy=(
                f"run other set-up commands in a Compose service on which {deployment.service}"
                " depends"
            ),
        )
    return with_workers_and_hooks(deployment, lines_of_setting(config, WORKER), hooks)


def _words_of(service: ComposeService) -> list[str]:
    """Return a service's entrypoint followed by its command."""
    return [*(service.fields.get("entrypoint") or ()), *(service.fields.get("command") or ())]


def _program_in(service: ComposeService) -> list[str]:
    """Return the command of a service's Dockerfile, or [] if it has none."""
    build = service.fields.get("build") or {}
    place = Path(build.get("context") or "") / build.get("dockerfile", "Dockerfile")
    return program_in(place, build.get("target", "")) if build else []


def _program_of(service: ComposeService) -> str:
    """Return the Dockerfile's command as JSON for a suggestion, or the placeholder `PROGRAM`."""
    words = _program_in(service)
    return json.dumps(words) if words else "PROGRAM"
