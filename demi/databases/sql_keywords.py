"""Guess the tables of an SQL statement from the words that follow its keywords.

This serves text that no parser accepts, such as the body of a trigger or a statement that a report has
shortened. The first race traces were recorded with these expressions, so they must not change.
"""

from __future__ import annotations

import re

_NAME = r"""(?:["`]?\w+["`]?\.)?(?:["`]([^"`]+)["`]|(\w+))"""
_WRITE = re.compile(
    r"\b(?:(INSERT|REPLACE|MERGE)\s+(?:OR\s+\w+\s+|IGNORE\s+)?INTO|(DELETE)\s+(?:\S+\s+)?FROM"
    r"|(?<!FOR )(?<!KEY )(?<!DO )(?<!THEN )(UPDATE)(?:\s+OR\s+\w+)?|^(TRUNCATE)(?:\s+TABLE)?)"
    r"\s+(?:ONLY\s+)?" + _NAME,
    re.IGNORECASE,
)
_READ = re.compile(
    r"\b(?:FROM|JOIN)\s+\(*" + _NAME + r"((?:(?:\s+AS)?(?:\s+\w+)?, [\w\"`.]+)*)", re.I
)


def guess_writes(text: str) -> list[tuple[str, str]]:
    """Return the verb and the table of each write."""
    return [
        (next(word for word in found.groups()[:4] if word).upper(), (found[5] or found[6]).lower())
        for found in _WRITE.finditer(text)
    ]


def guess_reads(text: str) -> list[str]:
    """Return the names of the tables in the FROM and JOIN clauses of a statement."""
    names = []
    for found in _READ.finditer(re.sub(r"FROM \(+SELECT", "SELECT", text, flags=re.IGNORECASE)):
        names.append(found[1] or found[2])
        names += [
            name.split(".")[-1].strip('"`') for name in re.findall(r", (\S+?)(?=[ ,]|$)", found[3])
        ]
    return [name.lower() for name in names if name.upper() != "SELECT"]


def guess_calls(text: str) -> frozenset[str]:
    """Return the names that follow CALL or precede a parenthesis, in lower case."""
    found = re.findall(rf"\bcall\s+{_NAME}|{_NAME}\s*\(", text.lower())
    return frozenset("".join(names) for names in found)
