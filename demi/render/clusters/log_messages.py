"""Reduce a server's log line to what it says."""

from __future__ import annotations

import re

from demi.core.error_lines import without_colours
from demi.core.log_lines import without_prefix

_STRUCTURED = re.compile(r'\b(?:msg|message|error)"?[:=] ?"((?:[^"\\]|\\.)+)"')
_JAVA_LOGGER = re.compile(r"^[A-Z]{4,5} +(?:\w+\.)+[\w$]+ - ")


def message_of(line: str) -> str:
    """Return what a log line says, without its time, its level and most fields of a structured one."""
    line = without_colours(line)
    return ": ".join(_STRUCTURED.findall(line)) or _JAVA_LOGGER.sub(
        "", without_prefix(line).strip()
    )
