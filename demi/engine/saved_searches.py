"""Read a saved search, and decide whether its progress still holds.

Progress holds only under the rules by which it was made: a run that passed under older ones may fail now,
and a skipped order may matter. So a search with older rules starts over, and one with newer rules is refused.
A search of a program that has changed starts over too.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from demi.core.atomic_write import write
from demi.core.errors import UsageError
from demi.core.target import WORKLOAD_VERSION, Target
from demi.engine.program_digest import KEY, ProgramWatch
from demi.scheduler.execute import Subject

POINTS_FORMAT = 2
OUTCOMES_FORMAT = 3
"""The versions of the files of fault points and of a scenario's outcomes. That of orders is in `dpor`."""
MACHINE = "machine"
STARTS_OVER = "the search was saved under older rules of demi, so it starts over"
_ANOTHER_FILE = "name another file, or delete this one to start over"


def list_versions(target: Target, config: Mapping[str, Any]) -> dict[str, int]:
    """Return those settings of a configuration that state a version of demi's rules."""
    stated = {**target.since, **config}
    return {name: stated[name] for name in target.rules if type(stated[name]) is int}


def list_rules(subject: Subject) -> dict[str, int]:
    """Return the versions of the machine and of the settings by which a subject runs."""
    return {
        MACHINE: subject.world.capabilities.machine,
        **list_versions(subject.target, subject.config),
    }


def has_older_rules(stated: Mapping[str, object], todays: Mapping[str, int]) -> bool:
    """Return whether a saved search states an older version of a rule. Raises UsageError for a newer one."""
    is_older = False
    for name, today in todays.items():
        version = stated.get(name, today)
        if type(version) is not int:
            what = f"the saved search is damaged: its version of {name} is {version!r}"
            raise UsageError(what, where="--resume", remedy=_ANOTHER_FILE)
        if version > today:
            raise UsageError(
                f"the saved search has version {version} of {name}, and this demi only knows {today}",
                where="--resume",
                remedy="use the version of demi that saved it, or a later one",
            )
        is_older = is_older or version < today
    return is_older


def explain_other_program(saved: Mapping[str, object], program: ProgramWatch) -> str:
    """Return why a saved search starts over for the sake of its program, or "" if it can be resumed."""
    why = program.resume(saved.get(KEY))
    return why and f"the saved runs no longer count, since {why}; the search starts over"


def write_checkpoint(path: Path, state: object, program: ProgramWatch | None) -> None:
    """Save the state of an exploration, a mapping or a struct, with the digest of its program."""
    import msgspec

    data = {**msgspec.to_builtins(state), KEY: program and program.digest()}
    write(path, msgspec.json.encode(data))


def load_checkpoint(path: Path | None) -> dict[str, object] | None:
    """Read the state that an earlier exploration has saved, or return None if there is no such file.
    Raise UsageError if the file holds something else.
    """
    import msgspec

    if path is None or not path.exists():
        return None
    try:
        saved = msgspec.json.decode(path.read_bytes())
    except (OSError, msgspec.DecodeError) as error:
        what = f"this is not a saved exploration: {error}"
        raise UsageError(what, where=str(path), remedy=_ANOTHER_FILE) from None
    if not isinstance(saved, dict) or saved.get("demi") != "explore":
        raise UsageError("this is not a saved exploration", where=str(path), remedy=_ANOTHER_FILE)
    return saved


def config_of_saved(
    target: Target, config: Mapping[str, Any], saved: Mapping[str, object] | None
) -> dict[str, Any]:
    """Return a configuration in which each setting that a saved exploration lacks has its `since` value."""
    recorded = saved.get("config") if saved else None
    if not isinstance(recorded, dict):
        return dict(config)
    lacking = target.since.keys() - recorded.keys() - list_versions(target, recorded).keys()
    return {**config, **{name: target.since[name] for name in lacking}}


def is_outdated(saved: Mapping[str, Any], subject: Subject) -> bool:
    """Return whether a saved exploration was made under older rules. Raises UsageError for newer ones.

    The defaults here migrate the files of releases that did not state a version yet.
    """
    todays = list_rules(subject)
    if "points" in saved:
        stated = {"format": saved.get("version", 1), MACHINE: saved.get(MACHINE, 7)}
        stated |= _read_table(saved, "versions")
        todays["format"] = POINTS_FORMAT
    elif "scenario" in saved:
        stated = {"format": saved.get("version"), MACHINE: 10, WORKLOAD_VERSION: 7, "model": 6}
        stated |= _read_table(saved, "rules")
        todays["format"] = OUTCOMES_FORMAT
    else:
        from demi.dpor.resume import RULES, VERSION

        stated = {"format": saved.get("version"), MACHINE: saved.get(MACHINE, 1)}
        stated["exploration"] = saved.get("rules", 1)
        stated |= list_versions(subject.target, _read_table(saved, "config"))
        todays |= {"format": VERSION, "exploration": RULES}
    return has_older_rules(stated, todays)


def _read_table(saved: Mapping[str, Any], key: str) -> dict[str, Any]:
    """Return a dictionary in a saved exploration, or an empty one. Its reader reports any damage."""
    table = saved.get(key)
    return table if isinstance(table, dict) else {}


def count_trials(saved: Mapping[str, Any]) -> int:
    """Return how many trials of fault points a saved exploration has made."""
    further = saved.get("further")
    searches = [saved, *further] if isinstance(further, list) else [saved]
    results = (search.get("results") for search in searches if isinstance(search, dict))
    return sum(len(some) for some in results if isinstance(some, list))


def keep_original(path: Path) -> Path:
    """Copy a saved exploration that is about to be replaced, and return the copy. Raises UsageError."""
    try:
        content = path.read_bytes()
        copy = path.with_name(f"{path.name}.{zlib.crc32(content):08x}.orig")
        write(copy, content)
    except OSError as error:
        raise UsageError(
            f"the search has to start over, but its file cannot be copied first: {error.strerror}",
            where=str(path),
            remedy="allow writing in its folder, or name another file",
        ) from None
    return copy
