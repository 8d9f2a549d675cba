"""Give the services of a Compose file their meaning, as the fields of a `Server` for each."""

from __future__ import annotations

import os
import re
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import islice
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.processes.programs.containers import check_source
from demi.interpose.processes.programs.program import SHARED_VOLUME, STARTED, escape_braces
from demi.servers.compose_config import (
    LEFT_OUT,
    ComposeService,
    Config,
    Definition,
    environment_of,
    is_true,
)
from demi.servers.dotenv import VariableError, filled

FOR_ALL = frozenset(
    {
        "container_name",
        "depends_on",
        "healthcheck",
        "hostname",
        "links",
        "scale",
        "stop_grace_period",
        "stop_signal",
    }
)
"""The keys that also count for a service that runs an installed program. So do the aliases in `networks`."""
_FOR_IMAGES = FOR_ALL | {
    "configs",
    "init",
    "read_only",
    "restart",
    "tmpfs",
    "secrets",
    "user",
    "volumes",
}
_REFUSED = {
    "devices": "devices of the host",
    "device_cgroup_rules": "devices of the host",
    "gpus": "devices of the host",
    "use_api_socket": "Docker's socket",
    "provider": "a plug-in of Docker",
}
_SHARED = {"network_mode": "network", "pid": "processes"}
_REPLICAS_MAX = 100
_UNDEFINED = Definition(Path(), {}, None)
_LEAVE_OUT = "remove that key, or leave the service out with x-demi: { without: [%s] }"


def service_fields(config: Config, name: str) -> dict[str, Any]:
    """Return the names of a service, what it waits for, its health check, and how it stops."""
    service = config.services[name]
    fields = service.fields
    networks = (fields.get("networks") or {}).values()
    aliases = [
        service.replica_of,
        fields.get("container_name"),
        *(alias for one in networks for alias in one.get("aliases") or ()),
    ]
    for other in config.services.values():
        aliases += [alias for linked, alias in _links_of(other) if name in nodes_of(config, linked)]
        aliases += [
            alias
            for alias, address in _extra_hosts_of(other)
            if address in _fixed_addresses(service)
        ]
    needed: dict[str, Any] = {linked: {} for linked, _ in _links_of(service)}
    needed |= fields.get("depends_on") or {}
    return {
        "hostname": str(fields.get("hostname") or ""),
        "aliases": [*dict.fromkeys(map(str, filter(None, aliases)))],
        "depends_on": {
            node: how.get("condition", STARTED)
            for other, how in needed.items()
            for node in nodes_of(config, other)
        },
        "healthcheck": fields.get("healthcheck") or {},
        **{
            key: str(fields[key])
            for key in ("stop_signal", "stop_grace_period")
            if fields.get(key) is not None
        },
    }


def _links_of(service: ComposeService) -> list[tuple[str, str]]:
    return [str(link).partition(":")[::2] for link in service.fields.get("links") or ()]


def _extra_hosts_of(service: ComposeService) -> list[tuple[str, str]]:
    given = service.fields.get("extra_hosts") or ()
    lines = (
        [f"{name}:{address}" for name, address in given.items()]
        if isinstance(given, dict)
        else given
    )
    return [str(line).replace("=", ":").partition(":")[::2] for line in lines]


def nodes_of(config: Config, name: str) -> list[str]:
    """Return the nodes of a service: itself, its replicas, or none if it does not run."""
    return [node for node, one in config.services.items() if name in (node, one.replica_of)]


def expand_replicas(config: Config) -> None:
    """Replace each service that has several containers, or none, by `NAME-1`, `NAME-2` and so on."""
    found = {}
    for name, service in config.services.items():
        if (count := _count_replicas(name, service)) == 1:
            found[name] = service
        elif not count:
            config.notes.append(f"{name}: not started, because it has 0 replicas")
        for node in (f"{name}-{number + 1}" for number in range(count) if count > 1):
            if node in config.services:
                raise service.wrong(f"{node} is also a replica of {name}", "rename one", "")
            found[node] = replace(service, replica_of=name)
    config.services.clear()
    config.services.update(found)


def _count_replicas(name: str, service: ComposeService) -> int:
    fields = service.fields
    for key in (key for key in ("deploy", "scale") if key in service.unresolved):
        raise service.unresolved[key]
    key = "deploy" if "replicas" in (fields.get("deploy") or {}) else "scale"
    count = str(fields["deploy"]["replicas"] if key == "deploy" else fields.get("scale", 1))
    if not count.isdecimal() or int(count) > _REPLICAS_MAX:
        remedy = f"give a number up to {_REPLICAS_MAX}"
        raise service.wrong(f"{name} cannot have {count} replicas"[:200], remedy, key)
    return int(count)


def _fixed_addresses(service: ComposeService) -> list[str]:
    networks = (service.fields.get("networks") or {}).values()
    return [str(network["ipv4_address"]) for network in networks if "ipv4_address" in network]


def _subnet_of(config: Config, network: str) -> IPv4Network | None:
    """Return the IPv4 subnet that the file states for a network."""
    found = config.definitions.get(("networks", network), _UNDEFINED)
    with suppress(AttributeError, LookupError, TypeError, ValueError):
        pools = found.fields["ipam"]["config"]
        subnets = (filled(pool["subnet"], found.variables) for pool in pools)
        return next((IPv4Network(one, strict=False) for one in subnets if ":" not in one), None)
    return None


def addresses_of(config: Config) -> dict[str, list[str]]:
    """Return the fixed addresses of each service, or else a free one of its network's subnet, if any."""
    found = {name: _fixed_addresses(service) for name, service in config.services.items()}
    taken = {address for addresses in found.values() for address in addresses}
    for name in (name for name in found if not found[name]):
        networks = config.services[name].fields.get("networks") or ["default"]
        subnets = filter(None, (_subnet_of(config, network) for network in networks))
        # The first address of a subnet is that of its gateway.
        hosts = (str(host) for subnet in subnets for host in islice(subnet.hosts(), 1, None))
        found[name] = [*islice((host for host in hosts if host not in taken), 1)]
        taken.update(found[name])
    return found


def _full_name(config: Config, name: str, folder: Path) -> str:
    """Return a name after that of the project, as Compose calls its images and containers."""
    project = (
        config.variables.get("COMPOSE_PROJECT_NAME")
        or filled(str(config.content.get("name") or ""), config.variables)
        or folder.resolve().name
    )
    return f"{re.sub(r'[^a-z0-9_-]', '', project.lower())}-{name}"


def image_of(config: Config, name: str, folder: Path) -> str:
    """Return the image of a service, the name that Compose gives to one that it builds, or ""."""
    service = config.services[name]
    if service.fields.get("image") or not service.fields.get("build"):
        return str(service.fields.get("image") or "")
    return _full_name(config, service.replica_of or name, folder)


def container_fields(config: Config, name: str, folder: Path) -> dict[str, Any]:
    """Return the fields of a service that runs from its image. Raises TargetError if it cannot."""
    service = config.services[name]
    _refuse_unsupported(service.replica_of or name, service)
    fields = service.fields
    aliases = service_fields(config, name)["aliases"]
    if not fields.get("container_name"):
        aliases.append(_full_name(config, name if service.replica_of else f"{name}-1", folder))
    made: dict[str, Any] = {
        key: [*map(escape_braces, fields[key])]
        for key in ("command", "entrypoint")
        if fields.get(key) is not None
    }
    mounts = fields.get("volumes") or {}
    tmpfs = [os.path.normpath(str(one).partition(":")[0]) for one in fields.get("tmpfs") or ()]
    tmpfs += [
        path
        for path, mount in mounts.items()
        if mount.is_tmpfs or _is_in_memory(config, mount.source)
    ]
    read_only = [path for path, mount in mounts.items() if mount.is_read_only]
    if is_true(fields.get("read_only")):
        read_only.append("/")
    volumes = _volumes_of(config, name)
    files = {}
    for section in ("configs", "secrets"):
        for path, source in (fields.get(section) or {}).items():
            if isinstance(content := _definition_of(config, service, section, source), Path):
                volumes[path] = str(content)
                read_only.append(path)
            else:
                files[path] = content
    return made | {
        "image": image_of(config, name, folder),
        "environment": environment_of(service, config.variables),
        "aliases": aliases,
        "addresses": addresses_of(config)[name],
        "user": "" if fields.get("user") is None else str(fields["user"]),
        "working_dir": fields.get("working_dir") or "",
        "restart": fields.get("restart") or "no",
        "volumes": volumes,
        "read_only": read_only,
        "tmpfs": tmpfs,
        "init": is_true(fields.get("init")),
        "sources": str(Path((fields.get("build") or {}).get("context", folder)).absolute()),
        "files": files,
    }


def _refuse_unsupported(name: str, service: ComposeService) -> None:
    fields = service.fields
    remedy = _LEAVE_OUT % name
    for key, error in service.unresolved.items():
        if key in (*_FOR_IMAGES, *_REFUSED, *_SHARED, "networks"):
            raise error
    for key, what in _REFUSED.items():
        if fields.get(key):
            raise service.wrong(f"{name} needs {what}, which no node gets", remedy, key)
    for key, what in _SHARED.items():
        if (mode := str(fields.get(key))) == "host" or mode.startswith(("service:", "container:")):
            owner = mode.partition(":")[2] or "the host"
            raise service.wrong(
                f"{name} needs the {what} of {owner}, but each node has its own", remedy, key
            )
    deploy = fields.get("deploy") or {}
    if "'devices'" in str(deploy.get("resources")):
        raise service.wrong(
            f"{name} needs devices of the host, which no node gets", remedy, "deploy"
        )
    if fields.get("volumes_from"):
        raise service.wrong(
            "volumes_from is not supported", "name the volumes in both services", "volumes_from"
        )


def _count_mounts(config: Config, *, only_writable: bool = False) -> Counter[Path | str]:
    mounts = (
        mount
        for service in config.services.values()
        for mount in (service.fields.get("volumes") or {}).values()
    )
    return Counter(mount.source for mount in mounts if not (only_writable and mount.is_read_only))


def _read_volume(config: Config, source: Path | str) -> dict[str, Any]:
    fields = config.definitions.get(("volumes", str(source)), _UNDEFINED).fields
    return fields if isinstance(fields, dict) else {}


def _is_in_memory(config: Config, source: Path | str) -> bool:
    """Return whether a named volume is the tmpfs of one service. A shared one would outlast a restart."""
    options = _read_volume(config, source).get("driver_opts")
    is_tmpfs = isinstance(options, dict) and options.get("type") in ("tmpfs", "ramfs")
    return is_tmpfs and _count_mounts(config)[source] == 1


def _volumes_of(config: Config, name: str) -> dict[str, str]:
    service = config.services[name]
    users = _count_mounts(config)
    found = {}
    for path, (source, *_) in (service.fields.get("volumes") or {}).items():
        if isinstance(source, Path):
            try:
                check_source(name, source)
            except TargetError as error:
                raise service.wrong(error.what, _LEAVE_OUT % name, "volumes") from None
            found[path] = str(source)
        else:
            found[path] = SHARED_VOLUME + source if source and users[source] > 1 else ""
    return found


def _definition_of(config: Config, service: ComposeService, section: str, name: str) -> Path | str:
    """Return the file or the text of a config or a secret."""
    found = config.definitions.get((section, name), _UNDEFINED)
    folder = found.folder
    variables = found.variables
    given = found.fields if isinstance(found.fields, dict) else {}
    try:
        if "content" in given:
            return filled(str(given["content"]), variables, missing=None)
        if str(given.get("environment")) in variables:
            return variables[given["environment"]]
        file = folder / filled(str(given.get("file", "")), variables, missing=None)
    except VariableError as error:
        raise service.wrong(f"{name}: {error}", "set it in .env beside the file", section) from None
    if "file" in given and file.exists():
        return file.absolute()
    remedy = (
        f"under `{section}`, give it a `file` that exists, or an `environment` variable of .env"
    )
    raise service.wrong(f"the content of {name} is unknown", remedy, section)


def paths_of(config: Config) -> set[Path]:
    """Return the files and folders of the host that the services need."""
    found = {*config.files, *(one for one in _count_mounts(config) if isinstance(one, Path))}
    for service in config.services.values():
        found |= {file.path for file in service.fields.get("env_file") or ()}
        for section in ("configs", "secrets"):
            sources = (service.fields.get(section) or {}).values()
            given = (_definition_of(config, service, section, source) for source in sources)
            found |= {one for one in given if isinstance(one, Path)}
    return found


def describe_ignored(config: Config) -> list[str]:
    """Name each key that has no effect on services that run from images, and what differs from Docker."""
    given = {key for one in config.services.values() for key in one.places if key in LEFT_OUT}
    for service in config.services.values():
        given |= {f"deploy.{key}" for key in service.fields.get("deploy") or ()}
    notes = []
    if keys := sorted(given - _FOR_IMAGES - {"deploy", "deploy.replicas", "networks"}):
        notes.append(f"{', '.join(keys)}: ignored")
    if "networks" in given:
        notes.append("networks: all services share one")
    writers = _count_mounts(config, only_writable=True)
    for source, count in _count_mounts(config).items():
        volume = _read_volume(config, source)
        has_options = volume.get("driver_opts") or volume.get("driver", "local") != "local"
        if has_options and not _is_in_memory(config, source):
            notes.append(f"{source}: driver and driver_opts are ignored, so it lies on the disk")
        if isinstance(source, Path) and count > 1 and writers[source] and not source.is_file():
            notes.append(
                f"{source.name}: each service has its own copy, unlike that of a named volume"
            )
        elif isinstance(source, str) and source and count > 1:
            notes.append(
                f"{source}: of the faults of a disk, only power losses hit a shared volume"
            )
    for name, service in config.services.items():
        for variable, text in environment_of(service, config.variables).items():
            if named := [other for other in config.services if f"{{{other}}}" in text]:
                notes.append(
                    f"{variable} of {name}: {{{named[0]}}} becomes the address of that service"
                )
    return notes
