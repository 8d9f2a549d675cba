"""Read the services of Compose files, as `docker-compose config` would resolve them.

Override files, `extends` and `include` differ only in what is merged into what, so one function merges
services, keeping each field's location. `USED` has the fields that define a process, and
`compose_services.py` says which of the others count.

Variables come from the shell and from `.env`. One without a value is an error, whereas Compose warns and uses
an empty string.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import TargetError, nearest
from demi.core.secrets import SECRETS_FOLDER
from demi.core.text_files import read_text
from demi.core.yaml_files import TaggedValue, read_yaml
from demi.interpose.processes.programs.health_checks import TRUE_WORDS
from demi.interpose.processes.programs.program import split_command
from demi.servers.compose_merge import RESET, merge_values
from demi.servers.dotenv import VariableError, filled, layered, read_variables

Table = Mapping[str, Any]
MAIN = split_command("compose.yaml compose.yml docker-compose.yml docker-compose.yaml")
OVERRIDES = split_command("""
    compose.override.yml compose.override.yaml docker-compose.override.yml docker-compose.override.yaml
""")
"""The override files that Compose reads besides a main file; the first that exists is used."""
_QUOTED = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\"""", re.S)
_ESCAPE = re.compile(r"""(\\["\\])|\\(.)""", re.S)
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
    is_tmpfs: bool = False


class VariableFile(NamedTuple):
    """An entry of `env_file`, with its place in the Compose file."""

    path: Path
    is_needed: bool
    where: str
    is_raw: bool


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
        variables: The variables of the shell and of `.env`.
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
    """Each entry of the sections `configs`, `secrets`, `networks` and `volumes`, by section and name."""
    files: set[Path] = field(default_factory=set)
    """The Compose files that were read, and the places of their `.env`."""


def read_config(
    path: Path,
    ours: str = "",
    shell: Mapping[str, str] = os.environ,
    without: Collection[str] = (),
) -> Config:
    """Read a Compose file with its includes, override file and `.env`; raise TargetError with file and
    line.

    Args:
        ours: The extension field with demi's settings; the services it names run whatever their
            profiles.
        shell: The variables of the environment.
        without: Further services that are left out, and so not read.
    """
    defaults = {"PWD": str(path.parent.resolve())}
    variables = layered(_with_files(shell, [path.parent / ".env"]), defaults)
    reader = _Reader(variables)
    content = reader.document(path)[0]
    name = filled(str(content.get("name") or ""), variables) or path.resolve().parent.name
    defaults["COMPOSE_PROJECT_NAME"] = re.sub(r"[^a-z0-9_-]", "", name.lower())
    named = (content.get(ours) or {}).get("without") or []
    reader.without = {*without, *map(str, _as_list(named))}
    found = _read_project(reader, _files_of(path, variables), ())
    found.content, found.tree = reader.document(path)
    found.files.add(path.parent / ".env")
    _choose(found, (content.get(ours) or {}).get("servers") or {})
    return found


def _with_files(known: Mapping[str, str], files: Sequence[Path]) -> Mapping[str, str]:
    """Return some variables, and behind them those of the files that exist."""
    own: dict[str, str] = {}
    for file in filter(Path.is_file, files):
        text = read_text(file, TargetError)
        where = os.path.relpath(file)
        own |= read_variables(text, where, TargetError, layered(known, own))
    return layered(known, own)


def _files_of(path: Path, variables: Mapping[str, str]) -> list[Path]:
    """Return the files that Compose merges when it is started without `--file` beside a main file."""
    if path.name not in MAIN:
        return [path]
    if names := variables.get("COMPOSE_FILE"):
        listed = [
            path.parent / one for one in names.split(variables.get("COMPOSE_PATH_SEPARATOR") or ":")
        ]
        if path.resolve() in map(Path.resolve, listed):
            return listed
    overrides = [path.parent / name for name in OVERRIDES if (path.parent / name).is_file()]
    return [path, *overrides[:1]]


def _read_project(reader: _Reader, paths: Sequence[Path], above: tuple[Path, ...]) -> Config:
    """Merge some files in their order, each with what it includes. `above` have included these."""
    found = Config({}, {}, None, reader.variables, reader.left_out, [], reader.definitions)
    found.notes += [f"{path.name} is merged into it, as Compose does" for path in paths[1:]]
    for path in paths:
        if path.resolve() in above:
            raise TargetError("the file includes itself", where=os.path.relpath(path))
        reader.folders.setdefault(path, reader.folders.get(paths[0], path.parent))
        content = reader.document(path, may_be_empty=path != paths[0])[0]
        for entry in _as_list(content.get("include")):
            _include(found, reader, path, entry, (*above, path.resolve()))
        for name, given in (content.get("services") or {}).items():
            if isinstance(given, TaggedValue):
                found.services.pop(name, None)
                if given.tag == RESET:
                    continue
            service = ComposeService() if name in reader.without else reader.service(path, name)
            found.services[name] = merged(found.services.get(name, ComposeService()), service)
    found.files |= reader.documents.keys()
    return found


def _include(
    found: Config, outer: _Reader, path: Path, entry: Any, above: tuple[Path, ...]
) -> None:
    """Add the services of one entry of `include`, which is a project of its own."""
    options = entry if isinstance(entry, dict) else {"path": entry}

    def read_paths(key: str) -> list[Path]:
        names = _as_list(options.get(key))
        return [outer.folders[path] / filled(str(name), outer.variables) for name in names]

    paths = read_paths("path")
    if not paths:
        raise TargetError("an entry of include has no path", where=os.path.relpath(path))
    folder = next(iter(read_paths("project_directory")), paths[0].parent)
    for file in read_paths("env_file"):
        read_text(file, TargetError)  # This reports a missing file.
    files = read_paths("env_file") or [folder / ".env"]
    reader = _Reader(_with_files(outer.variables, files))
    reader.without = outer.without
    reader.folders[paths[0]] = folder
    found.files.update(files)
    inner = _read_project(reader, paths, above)
    for service in inner.services.values():
        service.variables = service.variables or inner.variables
    found.services.update(inner.services)
    found.left_out |= inner.left_out
    found.notes += inner.notes
    found.files |= inner.files
    found.definitions.update(inner.definitions)


def _as_list(given: Any) -> list[Any]:
    return given if isinstance(given, list) else [*filter(None, [given])]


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
        self.variables = variables
        self.folders: dict[Path, Path] = {}
        """For each file of the project, the folder from which its relative paths start."""
        self.documents: dict[Path, tuple[Table, object]] = {}
        self.left_out: set[str] = set()
        self.without: set[str] = set()
        self.definitions: dict[tuple[str, str], Definition] = {}

    def document(self, path: Path, may_be_empty: bool = False) -> tuple[Table, Any]:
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
            if services is None and "include" not in content and not may_be_empty:
                raise TargetError(
                    "the file defines no services",
                    where=where,
                    remedy="check that it is a Docker Compose file",
                )
            self._know(content, _TOP, path, tree)
            self.left_out |= {name for name in _TOP[4:] if name in content}
            for section in ("configs", "secrets", "networks", "volumes"):
                if isinstance(entries := content.get(section), dict):
                    self._define(section, entries, self.folders.get(path, path.parent))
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

    def _define(self, section: str, entries: Table, folder: Path) -> None:
        for key, given in entries.items():
            known = self.definitions.get((section, key))
            fields = merge_values(known.fields if known else None, given)
            self.definitions[section, key] = Definition(folder, self.variables, fields)

    def service(
        self, path: Path, name: str, below: tuple[tuple[Path, str], ...] = ()
    ) -> ComposeService:
        """Return one service merged with what it extends; `below` lists its extenders, to detect cycles."""
        content, tree = self.document(path)
        given = (content.get("services") or {}).get(name)
        given = given.value if isinstance(given, TaggedValue) else given
        folder = self.folders.get(path, path.parent)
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
                    own.fields[entry] = self._read(own, entry, given[entry], folder)
                except TargetError as error:
                    if entry in USED:
                        raise
                    own.unresolved[entry] = error
        extends = own.fields.pop("extends", None)
        if extends is None:
            return own
        other = {"service": extends} if isinstance(extends, str) else extends
        base = folder / other["file"] if other.get("file") else path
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
                    key: _in_texts(part, self.variables) if key == "replicas" else part
                    for key, part in value.items()
                }
            value = _in_texts(value, self.variables)
        except VariableError as error:
            remedy = (
                "set it in the shell or in .env beside the file, or give a default: ${NAME:-VALUE}"
            )
            raise own.wrong(str(error), remedy, name) from None
        if name in ("command", "entrypoint"):
            return None if value is None else _split_words(value)
        if name == "environment":
            return dict(_pairs(value))
        if name == "env_file":
            files = [
                {"path": one} if isinstance(one, str) else one for one in _as_list(value) if one
            ]
            return [
                VariableFile(
                    folder / one["path"],
                    is_true(one.get("required", True)),
                    own.places[name],
                    is_raw=one.get("format") == "raw",
                )
                for one in files
            ]
        if name == "build":
            build = value if isinstance(value, dict) else {"context": value}
            return {
                **build,
                **({"context": folder / build["context"]} if build.get("context") else {}),
            }
        try:
            return _long_form(name, value, folder)
        except AttributeError, KeyError, TypeError:
            raise own.wrong(
                f"{name} cannot be {value!r}"[:200], "check it with `docker compose config`", name
            ) from None


def _long_form(name: str, value: Any, folder: Path) -> Any:
    """Return a field that has several forms as a dictionary, so that it merges by its keys."""
    if name in ("depends_on", "networks"):
        entries = dict.fromkeys(value) if isinstance(value, list) else value or {}
        return {
            str(key): options if isinstance(options, TaggedValue) else {**(options or {})}
            for key, options in entries.items()
        }
    if name == "tmpfs":
        return _as_list(value)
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
        is_bind = source.startswith((".", "/", "~"))
        is_read_only = "ro" in "".join(mode).split(",")
    else:
        source = entry.get("source", "")
        target = entry["target"]
        is_bind = entry.get("type") == "bind"
        is_read_only = is_true(entry.get("read_only"))
    place = (folder / os.path.expanduser(source)).absolute() if is_bind else str(source)
    is_tmpfs = not isinstance(entry, str) and entry.get("type") == "tmpfs"
    return os.path.normpath(target), Mount(place, is_read_only, is_tmpfs)


def is_true(value: object) -> bool:
    """Return whether Compose takes a value for true. One that a variable supplies is a text."""
    return str(value).lower() in TRUE_WORDS


def _split_words(command: Any) -> list[str]:
    """Split a command as Compose does, for which a backslash in double quotes escapes any character."""
    if not isinstance(command, str):
        return split_command(command)

    def unescape(part: re.Match[str]) -> str:
        return _ESCAPE.sub(r"\1\2", part[0]) if part[0].startswith('"') else part[0]

    return split_command(_QUOTED.sub(unescape, command))


def merged(base: ComposeService, over: ComposeService) -> ComposeService:
    """Return a service with the fields of another merged into it."""
    fields = merge_values(base.fields, over.fields)
    unresolved = base.unresolved | over.unresolved
    return ComposeService(fields, base.places | over.places, unresolved, base.variables)


def environment_of(service: ComposeService, variables: Mapping[str, str]) -> dict[str, str]:
    """Return a service's environment: its `env_file` variables, overridden by its `environment`.

    A name without a value takes the value from `.env`, or is removed if that has none.
    """
    found: dict[str, str] = {}
    variables = service.variables or variables
    for file in service.fields.get("env_file") or ():
        where = os.path.relpath(file.path)
        if not file.path.is_file():
            if file.is_needed:
                remedy = "write the file, or say { path: FILE, required: false }"
                raise TargetError(f"{where} does not exist", where=file.where, remedy=remedy)
        elif file.is_raw:
            found.update(
                re.findall(r"^[ \t]*([^\s#=]+)=(.*)$", read_text(file.path, TargetError), re.M)
            )
        else:
            known = layered(variables, found)
            found |= read_variables(read_text(file.path, TargetError), where, TargetError, known)
    for name, value in (service.fields.get("environment") or {}).items():
        said = variables.get(name) if value is None else value
        if said is None:
            found.pop(name, None)
        else:
            found[name] = said
    return found


def _pairs(given: Any) -> Iterator[tuple[str, object]]:
    """Yield the (name, value) pairs of an environment given as a mapping or as a list of NAME=VALUE."""
    if isinstance(given, dict):
        yield from ((str(name), _said(value)) for name, value in given.items())
        return
    for entry in given or ():
        name, equals, value = str(entry).partition("=")
        yield name, value if equals else None


def _said(value: object) -> str | TaggedValue | None:
    """Format a YAML value as Compose writes it into an environment variable."""
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, TaggedValue):
        return value._replace(value=_said(value.value))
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
    if isinstance(value, TaggedValue):
        return value._replace(value=_in_texts(value.value, variables))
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
        line = found[0][0].start_mark.line + 1
        tree = found[0][1]
    return len(fields), line
