"""The services of Compose files, as `docker-compose config` gives them.

An override file, `extends` and `include` differ only in what is merged into what, so a
service is its fields with the place of each, and merging is one function.  Of the fields, only those that
make a process are read; all others are only named.

Variables come from `.env` alone.  A variable without a value is an error, where Compose takes an empty text
and warns.  Not here: the target that is made of it (`compose_files.py`).
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import date, datetime
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError, nearest
from demi.core.text_files import read_text
from demi.core.yaml_files import Tagged, read_yaml
from demi.interpose.processes.program import split_command
from demi.servers.dotenv import VariableError, filled, read_variables

Table = Mapping[str, Any]
MAIN = split_command("compose.yaml compose.yml docker-compose.yml docker-compose.yaml")
OVERRIDES = split_command("""
    compose.override.yml compose.override.yaml docker-compose.override.yml docker-compose.override.yaml
""")
"""What Compose reads besides one of the main files, the first that there is."""
_TOP = split_command("name version services include networks volumes configs secrets models")
USED = split_command(
    "build command entrypoint env_file environment extends image profiles working_dir"
)
LEFT_OUT = split_command("""
    annotations attach blkio_config cap_add cap_drop cgroup cgroup_parent configs container_name
    cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset
    credential_spec depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname
    driver_opts expose external_links extra_hosts gpus group_add healthcheck hostname init ipc
    isolation label_file labels links logging mac_address mem_limit mem_reservation mem_swappiness
    memswap_limit models network_mode networks oom_kill_disable oom_score_adj pid pids_limit platform ports
    post_start pre_stop privileged provider pull_policy read_only restart runtime scale secrets
    security_opt shm_size stdin_open stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits
    use_api_socket user userns_mode uts volumes volumes_from
""")


@dataclass(slots=True)
class ComposeService:
    """fields: what it says, with folders as they are on this machine.  places: file and line of each."""

    fields: dict[str, Any] = field(default_factory=dict)
    places: dict[str, str] = field(default_factory=dict)

    def wrong(self, what: str, remedy: str, name: str) -> TargetError:
        """The error at one of its fields."""
        where = self.places.get(name) or next(iter(self.places.values()), "")
        return TargetError(what, where=where, remedy=remedy)


@dataclass(slots=True)
class Config:
    """services: those that run.  content, tree: of the main file.  variables: of `.env`.

    left_out: fields of services and of files that make no process.  notes: what else was read, or was not.
    """

    services: dict[str, ComposeService]
    content: Table
    tree: Any
    variables: Mapping[str, str]
    left_out: set[str]
    notes: list[str]


def read_config(path: Path, ours: str = "", around: Mapping[str, str] | None = None) -> Config:
    """The services of a file, with what belongs to it.  Raises TargetError with file and line.

    ours: the field of the file that names more about services, which run then whatever their profiles are.
    around: variables of the file that includes it.
    """
    file = path.parent / ".env"
    variables = dict(around or {})
    if file.is_file():
        own = read_variables(
            read_text(file, TargetError), os.path.relpath(file), TargetError, variables
        )
        variables = {**own, **variables}
    reader = _Reader(variables)
    content, tree = reader.document(path)
    found = Config({}, content, tree, variables, reader.left_out, [])
    _include(found, path, variables)
    for name, service in reader.services(path).items():
        if name in found.services:
            raise service.wrong(f"the service {name} is in an included file, too", "rename one", "")
        found.services[name] = service
    beside = [path.parent / name for name in OVERRIDES if path.name in MAIN]
    override = next((one for one in beside if one.is_file()), None)
    if override is not None:
        found.notes.append(f"{override.name} is merged into it, as Compose does")
        for name, service in reader.services(override).items():
            found.services[name] = merged(found.services.get(name, ComposeService()), service)
    _choose(found, (content.get(ours) or {}).get("servers") or {})
    return found


def _include(found: Config, path: Path, variables: Mapping[str, str]) -> None:
    """Add the services of the files that the file names."""
    given = found.content.get("include") or []
    for one in given if isinstance(given, list) else [given]:
        paths = one.get("path", []) if isinstance(one, dict) else one
        for name in [paths] if isinstance(paths, str) else paths:
            place = path.parent / filled(name, variables)
            if place == path:
                raise TargetError("the file includes itself", where=os.path.relpath(path))
            inner = read_config(place, around=variables)
            found.services.update(inner.services)
            found.left_out |= inner.left_out


def _choose(found: Config, wanted: Table) -> None:
    """Leave out the services whose profile nobody asked for."""
    active = set(found.variables.get("COMPOSE_PROFILES", "").split(","))
    idle = [
        name
        for name, service in found.services.items()
        if (profiles := service.fields.get("profiles"))
        and not active & {*profiles, "*"}
        and name not in wanted
    ]
    for name in idle:
        del found.services[name]
    if idle:
        found.notes.append(
            f"{', '.join(idle)}: not started, since COMPOSE_PROFILES in .env has no profile of it"
        )


class _Reader:
    def __init__(self, variables: Mapping[str, str]) -> None:
        self._variables = variables
        self._documents: dict[Path, tuple[Table, Any]] = {}
        self.left_out: set[str] = set()

    def document(self, path: Path) -> tuple[Table, Any]:
        """The content of a file and the tree of its nodes."""
        found = self._documents.get(path)
        if found is None:
            where = os.path.relpath(path)
            content, tree = read_yaml(
                read_text(path, TargetError), where, TargetError, compose=True
            )
            services = content.get("services") if isinstance(content, dict) else None
            if not isinstance(content, dict) or not isinstance(services, dict | None):
                raise TargetError("no services in it", where=where, remedy="is it for Compose?")
            if services is None and "include" not in content:
                raise TargetError("no services in it", where=where, remedy="is it for Compose?")
            self._know(content, _TOP, path, tree)
            self.left_out |= {name for name in _TOP[4:] if name in content}
            found = self._documents[path] = content, tree
        return found

    def _know(self, given: Table, known: list[str], path: Path, tree: Any, *fields: str) -> None:
        for name in given:
            if name not in known and not str(name).startswith("x-"):
                where = f"{os.path.relpath(path)}:{found_at(tree, (*fields, name))[1]}"
                raise TargetError(
                    f"unknown field {name!r}", where=where, remedy=nearest(name, known)
                )

    def services(self, path: Path) -> dict[str, ComposeService]:
        """Those of one file, each with what it extends."""
        return {
            name: self.service(path, name) for name in self.document(path)[0].get("services") or {}
        }

    def service(
        self, path: Path, name: str, below: tuple[tuple[Path, str], ...] = ()
    ) -> ComposeService:
        """One service.  below: those that extend it."""
        content, tree = self.document(path)
        given = (content.get("services") or {}).get(name)
        line = found_at(tree, ("services", name))[1]
        where = f"{os.path.relpath(path)}:{line}"
        if not isinstance(given, dict):
            what = "has no fields" if name in (content.get("services") or {}) else "is not there"
            raise TargetError(f"the service {name} {what}", where=where)
        self._know(given, [*USED, *LEFT_OUT], path, tree, "services", name)
        self.left_out |= {one for one in given if one in LEFT_OUT}
        own = ComposeService({}, {"": where})
        for one in given:
            if one in USED:
                own.places[one] = (
                    f"{os.path.relpath(path)}:{found_at(tree, ('services', name, one))[1]}"
                )
                own.fields[one] = self._read(own, one, given[one], path.parent)
        extends = own.fields.pop("extends", None)
        if extends is None:
            return own
        other = {"service": extends} if isinstance(extends, str) else extends
        base = path.parent / other["file"] if other.get("file") else path
        if (base, other.get("service")) in (*below, (path, name)):
            raise own.wrong(f"the service {name} extends itself", "", "extends")
        return merged(self.service(base, str(other.get("service")), (*below, (path, name))), own)

    def _read(self, own: ComposeService, name: str, value: Any, folder: Path) -> Any:
        """A field in the one form that it has from here on."""
        if isinstance(value, Tagged):
            return Tagged(value.tag, self._read(own, name, value.value, folder))
        try:
            value = _in_texts(value, self._variables)
        except VariableError as error:
            remedy = "set it in .env beside the file, or give a default: ${NAME:-VALUE}"
            raise own.wrong(str(error), remedy, name) from None
        if name in ("command", "entrypoint"):
            return split_command(value or "")
        if name == "environment":
            return dict(_pairs(value))
        if name == "env_file":
            files = value if isinstance(value, list) else [value]
            return [
                (
                    folder / (one if isinstance(one, str) else one["path"]),
                    _is_needed(one),
                    own.places[name],
                )
                for one in files
                if one
            ]
        if name == "build":
            build = value if isinstance(value, dict) else {"context": value}
            return {
                **build,
                **({"context": folder / build["context"]} if build.get("context") else {}),
            }
        return value


def merged(base: ComposeService, over: ComposeService) -> ComposeService:
    """What `over` says counts more: tables and lists of files are joined, all else is replaced."""
    fields = dict(base.fields)
    for name, value in over.fields.items():
        old = fields.get(name)
        if isinstance(value, Tagged):
            fields[name] = None if value.tag == "!reset" else value.value
        elif isinstance(old, dict) and isinstance(value, dict):
            fields[name] = {**old, **value}
        elif name == "env_file" and old:
            fields[name] = [*old, *value]
        else:
            fields[name] = value
    return ComposeService(fields, {**base.places, **over.places})


def environment_of(service: ComposeService, variables: Mapping[str, str]) -> dict[str, str]:
    """What its program finds: the variables of its files, then its own.

    A name without a value stands for the variable of `.env`, and hides that of a file.
    """
    found: dict[str, str] = {}
    for path, needed, where in service.fields.get("env_file") or ():
        if path.is_file():
            text = read_text(path, TargetError)
            found |= read_variables(
                text, os.path.relpath(path), TargetError, {**variables, **found}
            )
        elif needed:
            remedy = "write the file, or say { path: FILE, required: false }"
            raise TargetError(f"{os.path.relpath(path)} is not there", where=where, remedy=remedy)
    for name, value in (service.fields.get("environment") or {}).items():
        said = variables.get(name) if value is None else value
        if said is None:
            found.pop(name, None)
        else:
            found[name] = said
    return found


def _is_needed(file: Any) -> bool:
    return isinstance(file, str) or file.get("required", True) is not False


def _pairs(given: Any) -> Iterator[tuple[str, str | None]]:
    """Both forms of an environment: a table, and a list of NAME=VALUE."""
    if isinstance(given, dict):
        yield from ((str(name), _said(value)) for name, value in given.items())
        return
    for one in given or ():
        name, equals, value = str(one).partition("=")
        yield name, value if equals else None


def _said(value: Any) -> str | None:
    """A value of YAML as Compose writes it into an environment."""
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, date):
        when = (
            value if isinstance(value, datetime) else datetime(value.year, value.month, value.day)
        )
        return f"{when:%Y-%m-%d %H:%M:%S} +0000 UTC"
    if isinstance(value, int) and abs(value) >= 1 << 64:
        value = float(value)
    if isinstance(value, float) and value.is_integer() and abs(value) < 1e21:
        value = int(value)
    return str(value)


def _in_texts(value: Any, variables: Mapping[str, str]) -> Any:
    """With the values of variables in each text; one without a value is refused."""
    if isinstance(value, dict):
        return {name: _in_texts(one, variables) for name, one in value.items()}
    if isinstance(value, list):
        return [_in_texts(one, variables) for one in value]
    return filled(value, variables, missing=None) if isinstance(value, str) else value


def found_at(tree: Any, fields: tuple[str, ...]) -> tuple[int, int]:
    """(how many of the fields are found, the line of the last of them)."""
    line = 1
    for depth, name in enumerate(fields):
        pairs = tree.value if tree is not None and isinstance(tree.value, list) else []
        found = [pair for pair in pairs if isinstance(pair, tuple) and pair[0].value == name]
        if not found:
            return depth, line
        line, tree = found[0][0].start_mark.line + 1, found[0][1]
    return len(fields), line
