"""Put the values that the shell gives in the place of the stand-ins of secrets, for one attempt.

This file is copied into exported folders, so it imports only the standard library.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any


def _read_values(plan: Mapping[str, Any]) -> dict[str, str]:
    """Return the given value of each stand-in, the longest first, since one may begin with another."""
    words = sorted(plan.get("stand_ins", ()), key=len, reverse=True)
    return {word: os.environ[word] for word in words if word in os.environ}


def fill_plan(plan: dict[str, Any]) -> dict[str, Any]:
    text = json.dumps({**plan, "stand_ins": []})
    for word, value in _read_values(plan).items():
        text = text.replace(word, json.dumps(value)[1:-1])
    return {**json.loads(text), "stand_ins": plan.get("stand_ins", [])}


def fill_files(plan: Mapping[str, Any], folder: Path, nodes: Collection[str]) -> None:
    """Change the files of some nodes in the attempt's own copy of their folder."""
    for word, value in _read_values(plan).items():
        for name in plan["files_with_stand_ins"]:
            if Path(name).parts[0] in nodes:
                path = folder / name
                path.write_bytes(path.read_bytes().replace(word.encode(), os.fsencode(value)))
