"""Work out what a container image would run: an installed database server, or a Dockerfile's command.

A database image amounts to its server, a fresh data folder, and a few variables that name the first
database and user. The locally installed server with a cached data folder does the same.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError
from demi.core.text_files import read_text
from demi.servers.data_folders import Data
from demi.servers.databases import DATABASES

Table = Mapping[str, Any]


def server_of(image: str, words: Sequence[str], environment: Table) -> Table | None:
    """Return the `Server` fields for a database image; None if it is unknown or `words` run something else.

    `words` is the service's command. Raises TargetError if the server is not installed.
    """
    kind = DATABASES.get(image_name(image))
    if kind is None or (words and not words[0].startswith("-") and words[0] != kind.program):
        return None
    named = bool(words) and words[0] == kind.program
    if named and kind.initialize is None:
        return None  # the file says it all
    server = kind.server(data_of(environment), words[1:] if named else words)
    fields = ("command", "folder", "user", "isolation_arguments")
    return {name: getattr(server, name) for name in fields}


def image_name(image: str) -> str:
    """Return the bare name of an image: `postgres` for `docker.io/library/postgres:16-alpine`."""
    return re.sub(r"[:@].*", "", image.rpartition("/")[2])


def data_of(environment: Table) -> Data:
    """Return the initial user and database that a database image's environment variables name."""

    def said(*names: str) -> str:
        """Return the value of the first of these variables that is set, or ""."""
        return next((str(environment[name]) for name in names if environment.get(name)), "")

    return Data(
        said("POSTGRES_USER", "MARIADB_USER", "MYSQL_USER"),
        said("POSTGRES_DB", "MARIADB_DATABASE", "MYSQL_DATABASE"),
    )


_STEP = re.compile(r"^[ \t]*(FROM|CMD|ENTRYPOINT)[ \t]+(.+?)[ \t]*$", re.M | re.I)
_STAGE = re.compile(r"(?:--\S+\s+)*(\S+)(?:\s+as\s+(\S+))?", re.I)


def program_in(dockerfile: Path, target: str = "") -> list[str]:
    """Return the ENTRYPOINT and CMD of a Dockerfile's stage `target` (by default the last), or []."""
    if not dockerfile.is_file():
        return []
    text = re.sub(r"\\[ \t]*\n", " ", read_text(dockerfile, TargetError))
    stages: dict[str, dict[str, list[str]]] = {}
    said: dict[str, list[str]] = {}
    for word, rest in _STEP.findall(text):
        if word.upper() != "FROM":
            said[word.upper()] = _words(rest)
            continue
        match = _STAGE.match(rest)
        base, name = (match[1], match[2]) if match else (rest, "")
        if target and target in stages:
            break
        said = dict(stages.get(base, {}))
        stages[name or str(len(stages))] = said
    said = stages.get(target, said)
    return [*said.get("ENTRYPOINT", []), *said.get("CMD", [])]


_COPY = re.compile(r"^[ \t]*(COPY|ADD|WORKDIR)[ \t]+((?:--\S+[ \t]+)*)(.+?)[ \t]*$", re.M | re.I)


def source_in(dockerfile: Path, context: Path) -> Path:
    """Return the folder of the build context that a Dockerfile copies to its working directory."""
    if not dockerfile.is_file():
        return context
    works_in = "/"
    found = context
    for word, options, rest in _COPY.findall(read_text(dockerfile, TargetError)):
        *given, to = rest.split()
        if word.upper() == "WORKDIR":
            works_in = rest
        elif "--from" not in options and to.rstrip("/") in (".", works_in.rstrip("/")):
            folders = [context / source for source in given if (context / source).is_dir()]
            found = folders[0] if len(given) == len(folders) == 1 else found
    return found


def _words(text: str) -> list[str]:
    """Parse the argument of CMD or ENTRYPOINT: a JSON list, or a line for the shell."""
    try:
        found = json.loads(text)
    except ValueError:
        found = None
    return [str(word) for word in found] if isinstance(found, list) else ["sh", "-c", text]
