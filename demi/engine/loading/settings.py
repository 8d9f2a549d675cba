"""Define the settings of a search, parse their values, and decide which source wins.

An option, a `DEMI_*` variable and a key of `[tool.demi]` are three spellings of one field, and
share one parser. In order of precedence, the sources are: the command line, the environment, the
profile that `--profile` names, `[tool.demi.targets.NAME]`, `[tool.demi]`, and the defaults.
"""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

from demi.core.errors import UsageError, nearest
from demi.core.flags import TRUTH_WORDS
from demi.core.text_files import read_text
from demi.core.toml_files import parse_toml

OPTIONS_OF_OTHER_COMMANDS = {
    "baseline": "demi test and demi races have --baseline; demi fuzz has --new-only",
    "new-only": "demi fuzz has --new-only; demi test and demi races have --baseline",
    "on": "--on is for demi fuzz and demi explore; demi test and demi races have --shard",
}
"""Advice for an option that is given to a command which lacks it, by the option's name."""

RANDOM = -1  # as the seed: choose one at random
AUTO = 0  # as many workers as physical cores
UNLIMITED = 2**31  # as the number of runs: more than any search makes
SEED_MAX = 2**62  # run i uses seed + i, and a trace holds 64 bits
WORKERS_MAX = 256  # more than any one machine helps; a typing error should not fork a thousand


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a search. docs/reference/configuration.md describes each.

    max_time: the limit in seconds of wall time, or 0 for none.
    strategy: how events are chosen, or "" for the target's own strategy.
    steps: the largest number of events in a run, or 0 for the target's own limit.
    max_replays: the limit of one minimization, or 0 for none.
    out: the directory for traces.
    on: the address of a cluster's scheduler, or "" for this machine.
    store: the directory of the findings database, or "none" to store nothing.
    strict: whether possible violations and notes count as failures.
    given: the names of the settings that some source has set. It is no setting itself.
    """

    runs: int = 1000
    max_time: float = 0.0
    strategy: str = ""
    depth: int = 3
    seed: int = RANDOM
    workers: int = AUTO
    steps: int = 0
    min_events: int = 0
    max_violations: int = 1
    minimize: bool = True
    max_replays: int = 0
    out: str = "traces"
    on: str = ""
    store: str = ".demi"
    strict: bool = False
    given: frozenset[str] = field(default=frozenset(), compare=False)


DEFAULTS = Settings()
NOWHERE = "none"  # as the setting `store`: store no findings


def _integer_parser(low: int, high: int = 2**31) -> Callable[[Any], int]:
    """Return a parser that accepts whole numbers from `low` to `high`."""

    def parse(value: Any) -> int:
        """Convert a value to an integer within the range, or raise ValueError."""
        if isinstance(value, (bool, float)) or not low <= int(value) <= high:
            raise ValueError(f"a whole number from {low} to {high}")
        return int(value)

    return parse


def seconds(value: object) -> float:
    """Parse a duration such as `90`, `1.5`, `"60s"`, `"2m"` or `"1h"` into seconds."""
    match = re.fullmatch(r"\s*(\d+(?:\.\d+)?)\s*([smh]?)\s*", str(value), re.ASCII)
    if match is None or isinstance(value, bool):
        raise ValueError("a time such as 30s, 2m or 1h")
    return float(match[1]) * {"": 1, "s": 1, "m": 60, "h": 3600}[match[2]]


def _parse_seed(value: object) -> int:
    """Parse a seed, which is a non-negative integer or "random". Raise ValueError otherwise."""
    if value == "random":
        return RANDOM
    try:
        return _integer_parser(0, SEED_MAX)(value)
    except ValueError:
        raise ValueError('a whole number from 0, or "random"') from None


def _parse_runs(value: object) -> int:
    """Parse a number of runs, which may be "unlimited". Raise ValueError otherwise."""
    try:
        return UNLIMITED if value == "unlimited" else _integer_parser(0, UNLIMITED)(value)
    except ValueError:
        raise ValueError(f'a whole number from 0 to {UNLIMITED}, or "unlimited"') from None


def format_runs(runs: int) -> str:
    """Spell a number of runs as `--runs` takes it."""
    return "unlimited" if runs >= UNLIMITED else str(runs)


def _parse_workers(value: object) -> int:
    """Parse a number of workers, which may be "auto". Raise ValueError if it is out of range."""
    try:
        return AUTO if value == "auto" else _integer_parser(1, WORKERS_MAX)(value)
    except ValueError:
        raise ValueError(f'a number from 1 to {WORKERS_MAX}, or "auto"') from None


def _parse_bool(value: object) -> bool:
    """Parse a word for yes or no, in any letter case. Raise ValueError otherwise."""
    if str(value).lower() not in TRUTH_WORDS:
        raise ValueError("true or false")
    return TRUTH_WORDS[str(value).lower()]


def _parse_string(value: object) -> str:
    """Return a non-empty string as it is, and raise ValueError for anything else."""
    if not isinstance(value, str) or not value:
        raise ValueError("a non-empty string")
    return value


_PARSERS: dict[str, Callable[[Any], object]] = {
    "runs": _parse_runs,
    "max_time": seconds,
    "strategy": _parse_string,
    "depth": _integer_parser(1, 1000),
    "seed": _parse_seed,
    "workers": _parse_workers,
    "steps": _integer_parser(1),
    "min_events": _integer_parser(0),
    "max_violations": _integer_parser(1),
    "minimize": _parse_bool,
    "max_replays": _integer_parser(0),
    "out": _parse_string,
    "on": _parse_string,
    "store": _parse_string,
    "strict": _parse_bool,
}


def parse(key: str, value: object, where: str) -> Any:
    """Parse the value of a setting from any source. Raise a UsageError that names `where`."""
    try:
        return _PARSERS[key](value)
    except (ValueError, TypeError) as error:
        wanted = str(error) if "from" in str(error) or "such" in str(error) else ""
        raise UsageError(
            f"{key.replace('_', '-')} may not be {value!r}"[:120],
            where=where,
            remedy=f"it must be {wanted or _describe_type(key)}",
        ) from None


def _describe_type(key: str) -> str:
    """Describe the type of value that a setting expects, for an error message."""
    return {bool: "true or false", str: "a non-empty string"}.get(
        type(getattr(DEFAULTS, key)), "a whole number"
    )


ENV = "DEMI_"
_EMPTY: Mapping[str, Any] = MappingProxyType({})
KEYS = tuple(_PARSERS)
TARGET_KEYS = (*KEYS, "path", "set")
WEBAPP_KEYS = ("accept", "stubs")
"""Keys of `[tool.demi]` that the `webapp` package reads and checks itself."""


@dataclass(frozen=True, slots=True)
class Configuration:
    """The validated `[tool.demi]` table of one pyproject.toml.

    folder: the directory of the file, or "" if there is none.
    values: the settings for all targets.
    targets, profiles: the settings for each target and profile, by name.
    paths: the `path` of each target that the file defines.
    sets: the `set` table of each target, which holds the target's own settings.
    """

    folder: str = ""
    values: Mapping[str, Any] = field(default_factory=lambda: _EMPTY)
    targets: Mapping[str, Mapping[str, Any]] = field(default_factory=lambda: _EMPTY)
    profiles: Mapping[str, Mapping[str, Any]] = field(default_factory=lambda: _EMPTY)
    paths: Mapping[str, str] = field(default_factory=lambda: _EMPTY)
    sets: Mapping[str, Mapping[str, Any]] = field(default_factory=lambda: _EMPTY)

    def settings(self, target: str, given: Mapping[str, object], profile: str = "") -> Settings:
        """Return the settings for a target. Options in `given` are None if they were not given."""
        chosen: dict[str, Any] = {}
        for _, values in self.layers(target, given, profile):
            chosen.update(values)
        return replace(DEFAULTS, **chosen, given=frozenset(chosen))

    def store_folder(self, settings: Settings) -> Path | None:
        """Return the directory of the findings store, by default beside pyproject.toml, or None."""
        if settings.store == NOWHERE:
            return None
        inside = Path(self.folder) if settings.store == DEFAULTS.store else Path()
        return inside / settings.store

    def layers(
        self, target: str, given: Mapping[str, object], profile: str = ""
    ) -> list[tuple[str, dict[str, object]]]:
        """Return the name and the settings of each source, from the weakest to the strongest.

        Raise UsageError for an unknown profile or an invalid value.
        """
        if profile and profile not in self.profiles:
            raise UsageError(
                f"there is no profile {profile!r}, because pyproject.toml has no table"
                f" [tool.demi.profiles.{profile}]",
                where="--profile",
                remedy=nearest(profile, self.profiles) if self.profiles else "none is configured",
            )
        options = {
            key: parse(key, value, "--" + key.replace("_", "-"))
            for key, value in given.items()
            if value is not None
        }
        file = os.path.relpath(Path(self.folder) / "pyproject.toml") if self.folder else ""
        return [
            (f"{file} [tool.demi]", dict(self.values)),
            (f"{file} [tool.demi.targets.{target}]", dict(self.targets.get(target, {}))),
            (f"{file} [tool.demi.profiles.{profile}]", dict(self.profiles.get(profile, {}))),
            ("environment", from_environment(os.environ)),
            ("command line", options),
        ]


def from_environment(environ: Mapping[str, str]) -> dict[str, object]:
    """Read the `DEMI_*` variables. A misspelled name is an error; an unrelated one is ignored."""
    chosen: dict[str, object] = {}
    for name in sorted(environ):
        if not name.startswith(ENV):
            continue
        key = name.removeprefix(ENV).lower()
        if key in KEYS:
            chosen[key] = parse(key, environ[name], name)
        elif difflib.get_close_matches(key, KEYS, n=1, cutoff=0.75):
            names = [ENV + known.upper() for known in KEYS]
            raise UsageError(
                f"the environment variable {name} is not a setting of demi",
                remedy=nearest(name, names),
            )
    return chosen


def read_configuration(start: Path) -> Configuration:
    """Read `[tool.demi]` from the nearest pyproject.toml in `start` or above it.

    Raise a UsageError that names the file and line of an unknown key or an invalid value.
    """
    for folder in (start, *start.parents):
        path = folder / "pyproject.toml"
        if path.is_file():
            return _read_file(path)
    return Configuration()


def _read_file(path: Path) -> Configuration:
    """Read and validate the `[tool.demi]` table of a file."""
    name = os.path.relpath(path)
    text = read_text(path, UsageError)
    table = parse_toml(text, path, UsageError).get("tool", {}).get("demi", {})
    if not isinstance(table, dict):
        raise UsageError("[tool.demi] must be a table", where=name)
    lines = _LineFinder(name, text)
    table = {key: value for key, value in table.items() if key not in WEBAPP_KEYS}
    targets = table.pop("targets", {})
    profiles = table.pop("profiles", {})
    values = _read_table(table, KEYS, "tool.demi", lines, path.parent)
    per_target = {}
    paths = {}
    sets = {}
    if not isinstance(targets, dict):
        raise UsageError(
            "this section must have one table for each target",
            where=lines.find("tool.demi", "targets"),
        )
    for target, section in targets.items():
        if not isinstance(section, dict):
            raise UsageError(
                "this entry must be a table", where=lines.find("tool.demi.targets", target)
            )
        head = f"tool.demi.targets.{target}"
        own = _read_table(section, TARGET_KEYS, head, lines, path.parent)
        if "path" in own:
            paths[target] = own.pop("path")
        sets[target] = own.pop("set", {})
        per_target[target] = own
    per_profile = _read_profiles(profiles, lines, path.parent)
    return Configuration(str(path.parent), values, per_target, per_profile, paths, sets)


def _read_profiles(profiles: Any, lines: _LineFinder, folder: Path) -> dict[str, dict[str, Any]]:
    """Validate the `[tool.demi.profiles]` tables and return their settings by profile name."""
    if not isinstance(profiles, dict):
        raise UsageError(
            "this section must have one table for each profile",
            where=lines.find("tool.demi", "profiles"),
        )
    checked = {}
    for name, section in profiles.items():
        if not isinstance(section, dict):
            raise UsageError(
                "this entry must be a table", where=lines.find("tool.demi.profiles", name)
            )
        checked[name] = _read_table(section, KEYS, f"tool.demi.profiles.{name}", lines, folder)
    return checked


def _read_table(
    table: Mapping[str, object], known: tuple[str, ...], head: str, lines: _LineFinder, folder: Path
) -> dict[str, Any]:
    """Validate one table, and return its parsed values."""
    chosen: dict[str, Any] = {}
    for key, value in table.items():
        where = lines.find(head, key)
        if key not in known:
            extra = ["targets", "profiles", *WEBAPP_KEYS] if head == "tool.demi" else []
            raise UsageError(
                f"[{head}] has no key {key!r}",
                where=where,
                remedy=nearest(key, [*known, *extra]),
            )
        if key == "path":
            chosen[key] = str(value)
        elif key == "set":
            if not isinstance(value, dict):
                raise UsageError("'set' must be a table of settings", where=where)
            chosen[key] = value
        elif key in ("out", "store") and value != NOWHERE:
            chosen[key] = os.path.relpath(folder / parse(key, value, where))
        else:
            chosen[key] = parse(key, value, where)
    return chosen


@dataclass(frozen=True, slots=True)
class _LineFinder:
    """Finds the line of a key in a TOML file, which tomllib does not report."""

    name: str
    text: str

    def find(self, head: str, key: str) -> str:
        """Return a location such as `pyproject.toml:12`, or that of the table if the key is not found."""
        section = ""
        table_line = 0
        for number, line in enumerate(self.text.splitlines(), 1):
            heading = re.match(r"\s*\[\s*([^\[\]]+?)\s*\]", line)
            if heading:
                section = heading[1].replace('"', "").replace("'", "").replace(" ", "")
                if section == f"{head}.{key}":
                    return f"{self.name}:{number}"
                table_line = number if section == head else table_line
            elif section == head and re.match(rf"\s*[\"']?{re.escape(key)}[\"']?\s*[=.]", line):
                return f"{self.name}:{number}"
        return f"{self.name}:{table_line}" if table_line else self.name


def advise_on_option(option: str) -> str:
    """Return advice for an option that belongs to another command, or else ""."""
    return OPTIONS_OF_OTHER_COMMANDS.get(option.removeprefix("--"), "")
