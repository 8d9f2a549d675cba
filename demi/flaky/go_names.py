"""Read and narrow the patterns by which Go selects tests and subtests."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence


def _split(pattern: str, separator: str) -> list[str]:
    """Split a pattern where a separator stands outside all brackets, as the package `testing` does."""
    parts = [""]
    depth = 0
    for token in re.findall(r"\\.|\[(?:\\.|[^\]])*\]|.", pattern, re.S):
        depth += (token == "(") - (token == ")")
        if token == separator and not depth:
            parts.append("")
        else:
            parts[-1] += token
    return parts


def top_level(pattern: str) -> str:
    """Return the pattern for the tests that a pattern of `-run` selects or has subtests of."""
    return "|".join(_split(one, "/")[0] for one in _split(pattern, "|")) or "."


def only(test: str, pattern: str) -> str:
    """Return the pattern for one test, with those of its subtests that a pattern of `-run` selects."""
    chosen = []
    for alternative in _split(pattern, "|"):
        first, *subtests = _split(alternative, "/")
        try:
            is_match = bool(re.search(first, test))
        except re.error:  # Only Go knows this syntax.
            is_match = True
        if is_match:
            chosen.append("/".join([f"^{test}$", *subtests]))
    return "|".join(dict.fromkeys(chosen)) or f"^{test}$"


def listed_tests(lines: Sequence[str], symbols: Collection[str]) -> Iterator[str]:
    """Yield the names in the output of `-list`. `TestMain` may have printed in front of the first."""
    functions = {symbol.rpartition(".")[2] for symbol in symbols}
    for line in lines:
        endings = re.findall(r"(?=((?:Test|Example|Fuzz)\w*)$)", line)
        names = (name for name in endings if name == line or name in functions)
        if (name := next(names, "")) and name != "TestMain":
            yield name
