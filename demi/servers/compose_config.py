"""Read the services of Compose files, as `docker-compose config` would resolve them.

Override files, `extends` and `include` differ only in what is merged into what, so one function merges
services, keeping each field's location. `USED` has the fields that define a process, and
`compose_services.py` says which of the others count.

Variables come only from `.env`. A variable without a value is an error, whereas Compose warns and uses
an empty string.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import date, datetime
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import TargetError, nearest
from demi.core.secrets import SECRETS_FOLDER
from demi.core.text_files import read_text
from demi.core.yaml_files import TaggedValue, read_yaml
from demi.interpose.processes.programs.program import split_command
from demi.servers.dotenv import VariableError, filled, read_variables

Table = Mapping[str, Any]
MAIN = split_command("compose.yaml compose.yml docker-compose.yml docker-compose.yaml")
OVERRIDES = split_command("""
    compose.override.yml compose.override.yaml docker-compose.override.yml docker-compose.override.yaml
""")
"""The override files that Compose reads besides a main file; the first that exists is used."""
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


class Mount(NamedTuple):
    """An entry of `volumes`. Its source is a path of the host, the name of a volume, or ""."""

    source: Path | str
    is_read_only: bool


class Definition(NamedTuple):
    """An entry of a section such as `secrets`, with the folder and the variables of its own file."""

    folder: Path
    variables: Mapping[str, str]
    fields: Any


@dataclass(slots=True)
class ComposeService:
    """One service of a Compose file.

    Attributes:
        fields: Its fields, with folders resolved to paths on this machine.
        places: The file and line of each field.
    """

    fields: dict[str, Any] = field(default_factory=dict)
    places: dict[str, str] = field(default_factory=dict)
    unresolved: dict[str, TargetError] = field(default_factory=dict)
    """The error for each field that could not be read, which matters only if a container runs."""
    variables: Mapping[str, str] = field(default_factory=dict)
    """Those of its own file, if that is included by another."""
    replica_of: str = ""
    """The service of the file, if this is one of its several containers."""

    def wrong(self, what: str, remedy: str, name: str) -> TargetError:
        """Return a TargetError located at the service's field `name`."""
        where = self.places.get(name) or next(iter(self.places.values()), "")
        return TargetError(what, where=where, remedy=remedy)


@dataclass(slots=True)
class Config:
    """A resolved Compose configuration.

    Attributes:
        services: The services that would run.
        content: The parsed main file.
        tree: Its YAML nodes, for line numbers.
        variables: The variables of `.env`.
        left_out: The fields that demi ignores.
        notes: Remarks on which other files and services were used or skipped.
    """

    services: dict[str, ComposeService]
    content: Table
    tree: Any
    variables: Mapping[str, str]
    left_out: set[str]
    notes: list[str]
    definitions: dict[tuple[str, str], Definition] = field(default_factory=dict)
    """Each entry of the sections `configs`, `secrets` and `networks`, by section and name."""
    files: set[Path] = field(default_factory=set)
    """The Compose files that were read, and the places of their `.env`."""


def read_config(
    path: Path,
    ours: str = "",
    around: Mapping[str, str] | None = None,
    without: Collection[str] = (),
) -> Config:
    """Read a Compose file with its includes, override file and `.env`; raise TargetError with file and
    line.

    Args:
        ours: The extension field with demi's settings; the services it names run whatever their
            profiles.
        around: The variables of the file that includes this one.
        without: The services that this file leaves out, which are not read.
    """
    file = path.parent / ".env"
    variables = dict(around or {})
    if file.is_file():
        own = read_variables(
            read_text(file, TargetError), os.path.relpath(file), TargetError, variables
        )
        variables = {**own, **variables}
    variables.setdefault("PWD", str(path.parent.resolve()))  # The shell would have set it.
    reader = _Reader(variables)
    content, tree = reader.document(path)
    named = (content.get(ours) or {}).get("without") or []
    reader.without = {*without, *map(str, named if isinstance(named, list) else [named])}
    found = Config({}, content, tree, variables, reader.left_out, [], reader.definitions)
    _include(found, path, variables, reader.without)
    for name, service in reader.services(path).items():
        if name in found.services:
            raise service.wrong(
                f"the service {name} is also defined in an included file", "rename one", ""
            )
        found.services[name] = service
    beside = [path.parent / name for name in OVERRIDES if path.name in MAIN]
    override = next((candidate for candidate in beside if candidate.is_file()), None)
    if override is not None:
        found.notes.append(f"{override.name} is merged into it, as Compose does")
        for name, service in reader.services(override).items():
            found.services[name] = merged(found.services.get(name, ComposeService()), service)
    found.files |= {file, *reader.documents}
    _choose(found, (content.get(ours) or {}).get("servers") or {})
    return found


def _include(
    found: Config, path: Path, variables: Mapping[str, str], without: Collection[str]
) -> None:
    """Add the services of the files that a Compose file includes."""
    given = found.content.get("include") or []
    for entry in given if isinstance(given, list) else [given]:
        paths = entry.get("path", []) if isinstance(entry, dict) else entry
        for name in [paths] if isinstance(paths, str) else paths:
            place = path.parent / filled(name, variables)
            if place == path:
                raise TargetError("the file includes itself", where=os.path.relpath(path))
            inner = read_config(place, around=variables, without=without)
            for service in inner.services.values():
                service.variables = service.variables or inner.variables
            found.services.update(inner.services)
            found.left_out |= inner.left_out
            found.notes += inner.notes
            found.files |= inner.files
            found.definitions.update(inner.definitions)


def _choose(found: Config, wanted: Table) -> None:
    """Remove the services whose profiles are not active, unless they are in `wanted`."""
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
            f"{','.join(idle)}: not started, because COMPOSE_PROFILES in .env does not enable "
            "its profile"
        )


class _Reader:
    """Parses Compose files and their services, substituting variables and resolving `extends`."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self._variables = variables
        self.documents: dict[Path, tuple[Table, object]] = {}
        self.left_out: set[str] = set()
        self.without: set[str] = set()
        self.definitions: dict[tuple[str, str], Definition] = {}

    def document(self, path: Path) -> tuple[Table, Any]:
        """Return the parsed content of a Compose file and its YAML node tree, reading it only once."""
        found = self.documents.get(path)
        if found is None:
            where = os.path.relpath(path)
            content, tree = read_yaml(
                read_text(path, TargetError), where, TargetError, compose=True
            )
            services = content.get("services") if isinstance(content, dict) else None
            if not isinstance(content, dict) or not isinstance(services, dict | None):
                raise TargetError(
                    "the file defines no services",
                    where=where,
                    remedy="check that it is a Docker Compose file",
                )
            if services is None and "include" not in content:
                raise TargetError(
                    "the file defines no services",
                    where=where,
                    remedy="check that it is a Docker Compose file",
                )
            self._know(content, _TOP, path, tree)
            self.left_out |= {name for name in _TOP[4:] if name in content}
            for section in ("configs", "secrets", "networks"):
                if isinstance(entries := content.get(section), dict):
                    self.definitions.update(
                        {
                            (section, key): Definition(path.parent, self._variables, one)
                            for key, one in entries.items()
                        }
                    )
            found = self.documents[path] = content, tree
        return found

    def _know(self, given: Table, known: list[str], path: Path, tree: Any, *fields: str) -> None:
        """Raise TargetError for a field that is not `known` and not an `x-` extension."""
        for name in given:
            if name not in known and not str(name).startswith("x-"):
                where = f"{os.path.relpath(path)}:{found_at(tree, (*fields, name))[1]}"
                raise TargetError(
                    f"unknown field {name!r}", where=where, remedy=nearest(name, known)
                )

    def services(self, path: Path) -> dict[str, ComposeService]:
        """Return the services of one file, each merged with what it extends."""
        return {
            name: ComposeService() if name in self.without else self.service(path, name)
            for name in self.document(path)[0].get("services") or {}
        }

    def service(
        self, path: Path, name: str, below: tuple[tuple[Path, str], ...] = ()
    ) -> ComposeService:
        """Return one service merged with what it extends; `below` lists its extenders, to detect cycles."""
        content, tree = self.document(path)
        given = (content.get("services") or {}).get(name)
        line = found_at(tree, ("services", name))[1]
        where = f"{os.path.relpath(path)}:{line}"
        if not isinstance(given, dict):
            what = "has no fields" if name in (content.get("services") or {}) else "does not exist"
            raise TargetError(f"the service {name} {what}", where=where)
        self._know(given, [*USED, *LEFT_OUT], path, tree, "services", name)
        self.left_out |= {item for item in given if item in LEFT_OUT}
        own = ComposeService({}, {"": where})
        for entry in given:
            if entry in USED or entry in LEFT_OUT:
                own.places[entry] = (
                    f"{os.path.relpath(path)}:{found_at(tree, ('services', name, entry))[1]}"
                )
                try:
                    own.fields[entry] = self._read(own, entry, given[entry], path.parent)
                except TargetError as error:
                    if entry in USED:
                        raise
                    own.unresolved[entry] = error
        extends = own.fields.pop("extends", None)
        if extends is None:
            return own
        other = {"service": extends} if isinstance(extends, str) else extends
        base = path.parent / other["file"] if other.get("file") else path
        if (base, other.get("service")) in (*below, (path, name)):
            raise own.wrong(f"the service {name} extends itself", "", "extends")
        return merged(self.service(base, str(other.get("service")), (*below, (path, name))), own)

    def _read(self, own: ComposeService, name: str, value: Any, folder: Path) -> Any:
        """Normalize the value of a service's field, substituting variables and resolving paths."""
        if isinstance(value, TaggedValue):
            return TaggedValue(value.tag, self._read(own, name, value.value, folder))
        try:
            if name == "deploy" and isinstance(value, dict):  # Its other variables need no value.
                return {
                    key: _in_texts(part, self._variables) if key == "replicas" else part
                    for key, part in value.items()
                }
            value = _in_texts(value, self._variables)
        except VariableError as error:
            remedy = "set it in .env beside the file, or give a default: ${NAME:-VALUE}"
            raise own.wrong(str(error), remedy, name) from None
        if name in ("command", "entrypoint"):
            return None if value is None else split_command(value)
        if name == "environment":
            return dict(_pairs(value))
        if name == "env_file":
            files = value if isinstance(value, list) else [value]
            return [
                (
                    folder / (entry if isinstance(entry, str) else entry["path"]),
                    _is_needed(entry),
                    own.places[name],
                )
                for entry in files
                if entry
            ]
        if name == "build":
            build = value if isinstance(value, dict) else {"context": value}
            return {
                **build,
                **({"context": folder / build["context"]} if build.get("context") else {}),
            }
        try:
            return _long_form(name, value, folder)
        except (AttributeError, KeyError, TypeError):
            raise own.wrong(
                f"{name} cannot be {value!r}"[:200], "check it with `docker compose config`", name
            ) from None


def _long_form(name: str, value: Any, folder: Path) -> Any:
    """Return a field that has several forms as a dictionary, so that it merges by its keys."""
    if name in ("depends_on", "networks"):
        entries = dict.fromkeys(value) if isinstance(value, list) else value or {}
        return {str(key): {**(options or {})} for key, options in entries.items()}
    if name == "volumes":
        return dict(_mount(entry, folder) for entry in value or ())
    if name in ("configs", "secrets"):
        named = [{"source": one} if isinstance(one, str) else one for one in value or ()]
        home = SECRETS_FOLDER if name == "secrets" else "/"
        return {
            os.path.join(home, one.get("target", one["source"])): one["source"] for one in named
        }
    return {**(value or {})} if name in ("healthcheck", "deploy") else value


def _mount(entry: Any, folder: Path) -> tuple[str, Mount]:
    if isinstance(entry, str):
        source, target, *mode = entry.split(":") if ":" in entry else ("", entry)
        is_bind, is_read_only = source.startswith((".", "/", "~")), "ro" in "".join(mode).split(",")
    else:
        source, target = entry.get("source", ""), entry["target"]
        is_bind, is_read_only = entry.get("type") == "bind", bool(entry.get("read_only"))
    place = (folder / os.path.expanduser(source)).absolute() if is_bind else str(source)
    return os.path.normpath(target), Mount(place, is_read_only)


def merged(base: ComposeService, over: ComposeService) -> ComposeService:
    """Merge `over` into `base`: mappings and `env_file` lists are combined, and other fields replaced."""
    fields = dict(base.fields)
    for name, value in over.fields.items():
        old = fields.get(name)
        if isinstance(value, TaggedValue):
            fields[name] = None if value.tag == "!reset" else value.value
        elif isinstance(old, dict) and isinstance(value, dict):
            fields[name] = {**old, **value}
        elif name == "env_file" and old:
            fields[name] = [*old, *value]
        else:
            fields[name] = value
    unresolved = base.unresolved | over.unresolved
    return ComposeService(fields, base.places | over.places, unresolved, base.variables)


def environment_of(service: ComposeService, variables: Mapping[str, str]) -> dict[str, str]:
    """Return a service's environment: its `env_file` variables, overridden by its `environment`.

    A name without a value takes the value from `.env`, or is removed if that has none.
    """
    found: dict[str, str] = {}
    variables = service.variables or variables
    for path, needed, where in service.fields.get("env_file") or ():
        if path.is_file():
            text = read_text(path, TargetError)
            found |= read_variables(
                text, os.path.relpath(path), TargetError, {**variables, **found}
            )
        elif needed:
            remedy = "write the file, or say { path: FILE, required: false }"
            raise TargetError(f"{os.path.relpath(path)} does not exist", where=where, remedy=remedy)
    for name, value in (service.fields.get("environment") or {}).items():
        said = variables.get(name) if value is None else value
        if said is None:
            found.pop(name, None)
        else:
            found[name] = said
    return found


def _is_needed(file: Any) -> bool:
    """Return whether an `env_file` entry is required."""
    return isinstance(file, str) or file.get("required", True) is not False


def _pairs(given: Any) -> Iterator[tuple[str, str | None]]:
    """Yield the (name, value) pairs of an environment given as a mapping or as a list of NAME=VALUE."""
    if isinstance(given, dict):
        yield from ((str(name), _said(value)) for name, value in given.items())
        return
    for entry in given or ():
        name, equals, value = str(entry).partition("=")
        yield name, value if equals else None


def _said(value: object) -> str | None:
    """Format a YAML value as Compose writes it into an environment variable."""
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


def _in_texts(value: object, variables: Mapping[str, str]) -> object:
    """Substitute variables in every string of a value; raise VariableError for one without a value."""
    if isinstance(value, dict):
        return {name: _in_texts(child, variables) for name, child in value.items()}
    if isinstance(value, list):
        return [_in_texts(child, variables) for child in value]
    return filled(value, variables, missing=None) if isinstance(value, str) else value


def found_at(tree: Any, fields: tuple[str, ...]) -> tuple[int, int]:
    """Follow a path of keys in a YAML node tree; return (how many were found, the line of the last)."""
    line = 1
    for depth, name in enumerate(fields):
        pairs = tree.value if tree is not None and isinstance(tree.value, list) else []
        found = [pair for pair in pairs if isinstance(pair, tuple) and pair[0].value == name]
        if not found:
            return depth, line
        line, tree = found[0][0].start_mark.line + 1, found[0][1]
    return len(fields), line
