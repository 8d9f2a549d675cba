"""Classify and count the lines that programs log, without knowing their format."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache

LINES_MAX = 1000
_NUMBER = re.compile(r"0x[0-9a-f]+|\d+|#")
NUMBERS = re.compile(r"\b[^\W\d]*+\d\w*")
"""A word with a digit, such as a time, an address, an id or the name of a node."""
_UNSPACED = r"[\u0e00-\u0eff\u2e80-\u9fff\uac00-\ud7af]"
_SEAM = re.compile(rf"(?<={_UNSPACED})(?=[0-9A-Za-z])|(?<=[0-9A-Za-z])(?={_UNSPACED})")
"""In Thai, Lao, Chinese, Japanese and Korean, no space sets a number or a name apart from the text."""
CITED_CHARACTERS_MIN = 6
"""A shorter word with a digit is the name of a node or a count, and would match by chance."""
COMMON_WORDS_SHARE = 0.75
"""Two lines are of one kind if they share so many of their words. Generated names may lack a digit."""
_MONTH = r"(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) +(?=\d)"
_LOG_PREFIX = re.compile(rf"^.*?(?:\[[A-Za-z]{{3,7}}\]:?|\b[A-Z]>) +|^(?:\S*\d\S* +|{_MONTH})+")
"""What comes before the text of a line: all up to its level, or else the times and ids."""


def without_prefix(line: str) -> str:
    """Return the text of a log line without its time, its level and the ids before it."""
    return _LOG_PREFIX.sub("", line.strip()) or line


def distinctive_values(text: str) -> set[str]:
    """Return the words of a text that identify something, such as a written value or a hash."""
    return {word for word in NUMBERS.findall(text) if len(word) >= CITED_CHARACTERS_MIN}


@lru_cache(1024)
def kind_of_line(line: str) -> str:
    """Return what a line has in common with the others that the same statement has logged."""
    return NUMBERS.sub("", line if line.isascii() else _SEAM.sub("  ", line))


class LogLineCounter:
    """Counts log lines in `counts`. Lines that differ only in numbers are merged, with # for those."""

    def __init__(self, counts: dict[str, int]) -> None:
        """Continue counting in `counts`, which is updated in place."""
        self._counts = counts
        self._known = {_NUMBER.sub("0", line): line for line in counts}

    def add(self, line: str, count: int = 1) -> None:
        """Count further occurrences of a line."""
        same = self._known.get(kind := _NUMBER.sub("0", line))
        if same is None:
            if len(self._counts) >= LINES_MAX:
                return
            same = self._known[kind] = line
        elif same != line:
            numbers = iter(_NUMBER.findall(line))
            both = _NUMBER.sub(lambda match: match[0] if match[0] == next(numbers) else "#", same)
            count += self._counts.pop(same)
            same = self._known[kind] = both
        self._counts[same] = self._counts.get(same, 0) + count


def classify_line(line: str) -> str:
    """Return the kind of a log line, as a trigger names it."""
    return kind_of_line(without_prefix(line))


def has_line(kinds: Iterable[str], wanted: str) -> bool:
    words = {*wanted.split()}
    others = ({*kind.split()} for kind in kinds)
    return any(len(words & other) >= COMMON_WORDS_SHARE * len(words | other) for other in others)
