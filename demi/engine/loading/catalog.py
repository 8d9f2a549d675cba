"""List the installed and configured targets with a description, without importing any of them."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from demi.engine.loading.importing import missing_packages
from demi.engine.loading.loader import known_targets
from demi.engine.loading.module_source import find_module_file
from demi.engine.loading.settings import Configuration

_HEAD_BYTES = 4096
_DOCSTRING = re.compile(r'\A(?:\s*#.*\n)*\s*r?"""\s*((?s:.*?))(?:\n\s*\n|""")')
_NAME_PREFIX = re.compile(r"^The target `[^`]+`: ")


@dataclass(frozen=True, slots=True)
class CatalogEntry:
    """A target that can be named on the command line."""

    name: str
    source: str
    """Its `module:attribute` or its path."""
    description: str
    """The first paragraph of its module's docstring, or "" if there is none."""
    missing_packages: list[str]


def list_targets(configuration: Configuration) -> list[CatalogEntry]:
    """Return all known targets, sorted by name."""
    return [
        CatalogEntry(
            name,
            source,
            _read_description(source, Path(configuration.folder)),
            missing_packages(name),
        )
        for name, source in known_targets(configuration).items()
    ]


def _read_description(source: str, folder: Path) -> str:
    """Return the first paragraph of a target module's docstring, without importing it."""
    module = source.partition(":")[0]
    file = folder / module if module.endswith(".py") else find_module_file(module, folder)
    if file is None:
        return ""
    try:
        with file.open("rb") as opened:
            match = _DOCSTRING.match(opened.read(_HEAD_BYTES).decode("utf-8-sig", "replace"))
    except OSError:
        return ""
    text = _NAME_PREFIX.sub("", " ".join(match[1].split())) if match else ""
    return text.replace("`", "")
