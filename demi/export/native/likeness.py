"""Decide whether an attempt has failed in the way that the finding has.

This file is copied into exported folders, so it imports only the standard library.
"""

from __future__ import annotations

import calendar
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any

_CRASH = re.compile(r"\S+ raised (?P<exit>.*?) in .*?: (?P<output>.*)", re.DOTALL)
_EXIT = re.compile(r"exit \d+|SIG\w+")
_REMARKS = re.compile(r" \(it (?:asked for|writes) .*")
_TELLING = re.compile(r"error|exception|panic|fatal|assert", re.IGNORECASE)
_DATES = {*calendar.month_abbr, *calendar.day_abbr, "AM", "PM"}


def describe_crash(text: str) -> dict[str, Any]:
    """Return how the program of a recorded crash has ended, and those of its last lines that say why."""
    found = _CRASH.fullmatch(text)
    if found is None:
        return {"exit": "", "errors": []}
    output = _REMARKS.sub("", found["output"])
    lines = [] if output == "no output" else re.split(r" / | \.\.\. ", output)
    errors = [line for line in lines[:-1] if _TELLING.search(line)] + lines[-1:]
    return {"exit": found["exit"] if _EXIT.fullmatch(found["exit"]) else "", "errors": errors}


def is_same_crash(
    recorded: Mapping[str, Any], ended: str, output: Iterable[str], nodes: Collection[str]
) -> bool:
    """Return whether a program has ended as the recorded one, and has printed its errors.

    `ended` is empty for a program that has printed a fatal line.
    """
    if recorded["exit"] and ended and ended != recorded["exit"]:
        return False
    printed = [_lasting_words(line, nodes) for line in output]
    errors = filter(None, (_lasting_words(line, nodes) for line in recorded["errors"]))
    return all(any(error <= line for line in printed) for error in errors)


def _lasting_words(line: str, nodes: Collection[str]) -> set[str]:
    """Return the words of a line that are the same in every run: no numbers, paths, dates or nodes."""
    words = (word for word in re.findall(r"[\w/]+", line) if not re.search(r"[\d/]", word))
    return {word for word in words if word not in nodes and word not in _DATES}
